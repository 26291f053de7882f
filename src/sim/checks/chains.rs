//! Which chains take effect (`chain-is-atomic`), computed from the chosen log alone, and where snapshots may end
//! (`snapshot-precedes-chain`).

use super::Checks;
use super::verdict::{CheckResult, fail};
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::{EntryContent, Part};
use synod_proto::wire::body;

/// How the chains of a run have ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChainCounts {
    pub(super) begun: u64,
    pub(super) whole: u64,
    /// Those whose last part has the last slot of a configuration.
    pub(super) before_switch: u64,
    /// Those that were unbroken until their configuration ended.
    pub(super) cut_by_switch: u64,
}

impl Checks {
    /// Follows the chains when the chosen prefix has reached `slot`. If a whole chain ends there, its batch becomes the
    /// content of the slot.
    pub(super) fn join_chain(&mut self, slot: Slot) -> CheckResult {
        let Some(part) = self.part_in(slot) else { return Ok(()) };
        let first = part.first;
        let last = part.last;
        self.chains.begun += u64::from(slot == first);
        // A chain takes no effect if another entry interrupts it, or if a new configuration begins inside it.
        if !self.is_unbroken(slot) || self.configurations.begins_within(first.next()..=slot) {
            return Ok(());
        }

        let is_switch_next = self.configurations.begins_within(slot.next()..=slot.next());
        if slot != last {
            self.chains.cut_by_switch += u64::from(is_switch_next);
            return Ok(());
        }
        self.chains.before_switch += u64::from(is_switch_next);

        let parts = (first.0..=last.0).filter_map(|slot| self.part_in(Slot(slot)));
        let joined = body::join(parts.flat_map(|part| part.bytes.to_vec()).collect());
        match joined.and_then(|batch| body::decode(&batch)) {
            Ok(decoded) => {
                let state = self.slot_mut(slot);
                (state.stamp, state.content) = decoded;
                self.chains.whole += 1;
                Ok(())
            }
            Err(error) => fail("chain-is-atomic", format!("slots {first} to {last} hold no batch: {error}")),
        }
    }

    /// `node` has a snapshot of `slot` of this cluster's log.
    pub(crate) fn check_snapshot_slot(&self, node: NodeId, slot: Slot) -> CheckResult {
        let next = slot.next();
        let is_inside = self.part_in(slot).is_some_and(|part| slot < part.last)
            && self.is_unbroken(slot)
            && self.part_in(slot).is_some_and(|part| !self.configurations.begins_within(part.first.next()..=next));
        if is_inside {
            fail("snapshot-precedes-chain", format!("{node} has a snapshot of slot {slot}, inside a chain"))
        } else {
            Ok(())
        }
    }

    fn part_in(&self, slot: Slot) -> Option<&Part> {
        match &self.slot(slot)?.content {
            EntryContent::Part(part) => Some(part),
            _ => None,
        }
    }

    /// Whether `slot` and those before it hold one chain from its first part on, and no earlier entry makes it void.
    fn is_unbroken(&self, slot: Slot) -> bool {
        let ballot = |slot: u64| self.slot(Slot(slot)).map(|state| state.stamp.ballot);
        let name = |slot: u64| self.part_in(Slot(slot)).map(|part| (ballot(slot), part.first, part.last));
        name(slot.0).is_some_and(|(created, first, _)| {
            (first.0..slot.0).all(|earlier| name(earlier) == name(slot.0))
                && (1..first.0).all(|earlier| ballot(earlier) <= created)
        })
    }
}
