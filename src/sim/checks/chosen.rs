//! Two steps of the proofs in `docs/internals/safety.md`, checked on what each disk would report after a restart:
//! * `every-quorum-has-chosen`: no quorum of disks lacks a chosen entry.
//! * `recovered-disk-has-chosen`: a recovered disk lacks no entry that was chosen before its loss.
//!
//! Both fail without the crash and the election that would turn the fault into a lost write. They are checked only where
//! they can become false: for one slot when it is chosen or written again, and for one disk when it starts or recovers.

use super::verdict::CheckResult;
use super::{Checks, DiskState, Votes};
use synod_paxos::{Ballot, Configuration, Member, NodeId, Replica, Slot};

impl DiskState {
    /// Whether a promise from this disk would keep every other entry out of `slot`, for which `quorum` has voted. The entry
    /// alone is not enough: at a lower ballot, it can lose to another one in phase 1.
    fn has_chosen(&self, slot: Slot, quorum: &Votes) -> bool {
        let is_known_as_chosen = || slot <= self.marked || self.learned.contains(&slot);
        let is_enough =
            |(at, crc): &(Ballot, u32)| *crc == quorum.crc && (*at >= quorum.ballot || is_known_as_chosen());
        slot <= self.base || self.held.get(&slot).is_some_and(is_enough)
    }
}

impl Checks {
    /// The quorum with the highest ballot that had chosen `slot` after this number of choices. A new leader may choose an
    /// entry again. The proofs hold for each such ballot, and the highest one demands the most.
    fn highest_quorum(&self, slot: Slot, choices: u64) -> Option<&Votes> {
        let quorums =
            self.slot(slot)?.votes.iter().filter(|votes| votes.choice.is_some_and(|choice| choice <= choices));
        quorums.max_by_key(|votes| votes.ballot)
    }

    /// Checks the disks of the voters of `slot`, if it is chosen.
    pub(super) fn check_quorums_have(&self, slot: Slot) -> CheckResult {
        let Some(quorum) = self.highest_quorum(slot, self.choices) else { return Ok(()) };
        let Some(configuration) = self.configurations.numbered(quorum.ballot.config()) else { return Ok(()) };

        let voters = configuration.members.iter().filter(|member| member.is_voter());
        let lacking = voters.clone().filter(|voter| {
            !self.disks[usize::from(voter.node.0) - 1].has_chosen(slot, quorum) && self.could_vote(voter, configuration)
        });
        let is_majority_lacking = 2 * lacking.clone().count() > voters.count();
        if !is_majority_lacking {
            return Ok(());
        }

        let names = Vec::from_iter(lacking.map(|voter| voter.node.to_string())).join(" ");
        let text =
            format!("slot {slot} is chosen at {}, and the disks of {names} would not report that", quorum.ballot);
        self.report("every-quorum-has-chosen", text)
    }

    /// Whether a voter's disk could vote in `configuration` without a recovery.
    fn could_vote(&self, voter: &Member, configuration: &Configuration) -> bool {
        let disk = &self.disks[usize::from(voter.node.0) - 1];
        // The first configuration names no incarnation, but means the directories of the founding.
        let is_replaced = voter.incarnation.is_none() && self.choices_at_loss.contains_key(&voter.node);
        !self.has_lost_state(voter.node)
            && self.is_entitled(voter.node, configuration)
            && (!is_replaced || disk.recovered_in == Some(configuration.number))
    }

    /// Checks all slots that a node's snapshot does not cover.
    pub(super) fn check_disk_has_chosen(&self, node: NodeId) -> CheckResult {
        let disk = &self.disks[usize::from(node.0) - 1];
        self.check_recovery(node, disk.base, |slot, quorum| disk.has_chosen(slot, quorum))?;
        self.slots_above(disk.base).try_for_each(|slot| self.check_quorums_have(slot))
    }

    /// Checks a replica that has started from a copy of the directory of `node`, instead of the records of that disk.
    pub(super) fn check_copy_has_chosen(&self, node: NodeId, replica: &Replica) -> CheckResult {
        self.check_recovery(node, replica.learner().chosen_upto(), |slot, quorum| {
            let vote = replica.acceptor().and_then(|acceptor| acceptor.vote(slot));
            replica.learner().knows(slot)
                || vote.is_some_and(|vote| vote.ballot >= quorum.ballot && vote.entry.crc == quorum.crc)
        })
    }

    /// If `node` has recovered, checks that it `has` each slot above `base` that was chosen before its loss.
    fn check_recovery(&self, node: NodeId, base: Slot, has: impl Fn(Slot, &Votes) -> bool) -> CheckResult {
        let Some(choices) = self.choices_at_loss.get(&node) else { return Ok(()) };
        let recovered_in = self.disks[usize::from(node.0) - 1].recovered_in;
        if self.has_lost_state(node) {
            return Ok(()); // an old copy may hold the record of an earlier recovery
        }

        for slot in self.slots_above(base) {
            if let Some(quorum) = self.highest_quorum(slot, *choices)
                && recovered_in >= Some(quorum.ballot.config())
                && !has(slot, quorum)
            {
                let text = format!(
                    "slot {slot} was chosen at {} before {node} lost its disk, and its recovered disk would not report that",
                    quorum.ballot
                );
                return self.report("recovered-disk-has-chosen", text);
            }
        }
        Ok(())
    }

    /// Whether a disk holds an entry from before its loss only at a lower ballot than the one that chose it.
    pub(super) fn has_stale_copy(&self, node: NodeId) -> bool {
        let disk = &self.disks[usize::from(node.0) - 1];
        let choices = self.choices_at_loss.get(&node).copied().unwrap_or_default();
        disk.held.range(disk.base.next()..).any(|(slot, (ballot, _))| {
            let is_lower = self.highest_quorum(*slot, choices).is_some_and(|quorum| *ballot < quorum.ballot);
            is_lower && !disk.learned.contains(slot)
        })
    }

    fn slots_above(&self, slot: Slot) -> impl Iterator<Item = Slot> {
        (slot.0 + 1..=self.slots.len() as u64).map(Slot)
    }
}
