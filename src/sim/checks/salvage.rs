//! What a salvage must find (`salvage-keeps-acknowledged`).

use super::Checks;
use std::collections::BTreeMap;
use synod_engine::salvage::Salvaged;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, NodeId, Slot};

/// The result of one salvage, with the entry's checksum and the state's digest for each slot that it applied.
pub(crate) struct Replay {
    pub salvaged: Salvaged,
    pub slots: BTreeMap<Slot, (u32, u64)>,
}

impl Checks {
    /// The highest slot in any reply so far.
    pub(crate) fn last_acknowledged(&self) -> Slot {
        self.acknowledged.by(Time(u64::MAX))
    }

    /// A node whose disk holds another entry than the chosen one, in a slot of the chosen prefix after `slot`.
    pub(crate) fn outvoted_after(&self, slot: Slot) -> Option<NodeId> {
        let place = (slot.0 + 1..=self.chosen_upto.0).map(Slot).find_map(|slot| {
            let (_, entry) = self.chosen(slot)?;
            let mut disks = self.disks.iter();
            disks.position(|disk| disk.held.get(&slot).is_some_and(|(_, crc)| *crc != entry.crc))
        });
        place.map(|place| NodeId(place as u16 + 1))
    }

    /// Checks that a salvage has every chosen entry, which a leader may acknowledge at any moment, and that it has passed
    /// through the cluster's state after the last acknowledged slot.
    pub(crate) fn check_salvaged(&self, replay: &Replay) -> Result<(), String> {
        let acknowledged = self.last_acknowledged();
        let state = &replay.salvaged.state;
        if state.applied() < acknowledged {
            return Err(format!("slot {acknowledged} was acknowledged, and the salvage ends at {}", state.applied()));
        }

        let is_wrong =
            |(slot, (crc, _)): &(&Slot, &(u32, u64))| self.chosen(**slot).is_some_and(|(_, entry)| entry.crc != *crc);
        if let Some((slot, _)) = replay.slots.iter().find(is_wrong) {
            return Err(format!("slot {slot} has another entry than the chosen one"));
        }
        if state.applied() < self.chosen_upto {
            return Err(format!("slot {} is chosen, and the salvage ends at {}", self.chosen_upto, state.applied()));
        }

        if state.applied() <= self.reference.applied() {
            self.tables.check_state(state).map_err(|text| format!("the salvage {text}"))?;
        }

        // The snapshot may be newer than the last reply.
        let (slot, digest) = match replay.slots.range(acknowledged..).next() {
            Some((slot, (_, digest))) => (*slot, *digest),
            None => (state.applied(), state.digest()),
        };
        match self.digests.get(slot.0 as usize - 1) {
            Some((expected, _)) if *expected != digest => {
                Err(format!("the state after slot {slot} is not the cluster's"))
            }
            _ => Ok(()),
        }
    }

    /// Checks that a salvage of one directory has every acknowledged entry that its node helped to choose, or has
    /// learned. Returns the number of those that the directory holds only as votes.
    pub(crate) fn check_own_votes(&self, node: NodeId, replay: &Replay) -> Result<u64, String> {
        let salvaged = &replay.salvaged;
        let mut votes = 0;
        let snapshot = Slot(salvaged.state.applied().0 - replay.slots.len() as u64);
        let held = self.disks[usize::from(node.0) - 1].held.range(snapshot.next()..);

        for (slot, (ballot, _)) in held.take_while(|(slot, _)| **slot <= self.last_acknowledged()) {
            let Some((chosen_at, entry)) = self.chosen(*slot) else {
                continue;
            };
            // A vote below the ballot that chose the slot did not help to choose it. `Ballot::ZERO` marks a learned
            // entry.
            if *ballot != Ballot::ZERO && ballot < chosen_at {
                continue;
            }
            if replay.slots.get(slot).is_none_or(|(crc, _)| *crc != entry.crc) {
                return Err(format!("{node} voted for the acknowledged slot {slot}, and its salvage lacks it"));
            }
            votes += u64::from(*slot > salvaged.sources[0].chosen_upto);
        }
        Ok(votes)
    }
}
