//! `promise-survives-restart`, `votes-survive-restart`: what an acceptor would report, against its durable records.
//!
//! After each start and sync, the acceptor must have what the disk has. If no further record waits, the disk must also
//! have what the acceptor has. Neither comparison needs an election to show a loss.

use super::Checks;
use super::verdict::CheckResult;
use synod_engine::machine::Machine;
use synod_paxos::{Ballot, NodeId, Replica};

impl Checks {
    /// Checks a node's acceptor after its turn.
    pub(super) fn check_acceptor(&mut self, node: NodeId, machine: &Machine) -> CheckResult {
        let replica = machine.replica();
        if replica.acceptor().is_none() {
            self.disk_mut(node).is_compared = false;
            return Ok(());
        }
        self.check_promise_is_kept(node, replica)?;

        // The votes are compared only once after each start and each sync.
        if std::mem::replace(&mut self.disk_mut(node).is_compared, true) {
            return Ok(());
        }
        self.check_votes_are_kept(node, replica)?;

        if machine.consensus().is_synced(machine.consensus().last_record()) {
            self.check_all_is_durable(node, replica)
        } else {
            Ok(())
        }
    }

    /// Whether the end of a node's recovery has become durable since the last call.
    pub(crate) fn take_recovery(&mut self, node: NodeId) -> bool {
        std::mem::take(&mut self.disk_mut(node).has_just_recovered)
    }

    /// Checks a replica that has started from a copy of a node's directory.
    pub(crate) fn check_restarted_copy(&self, node: NodeId, replica: &Replica) -> CheckResult {
        self.check_promise_is_kept(node, replica)?;
        self.check_votes_are_kept(node, replica)?;
        self.check_copy_has_chosen(node, replica)
    }

    fn check_promise_is_kept(&self, node: NodeId, replica: &Replica) -> CheckResult {
        let promised = replica.promised();
        let durable = self.disks[usize::from(node.0) - 1].promised;
        if promised >= durable {
            return Ok(());
        }
        self.report("promise-survives-restart", format!("{node} has promised {promised}, on its disk {durable}"))
    }

    /// Checks that a promise would list each durable vote or copy, unless a later vote or the chosen entry has replaced
    /// it.
    fn check_votes_are_kept(&self, node: NodeId, replica: &Replica) -> CheckResult {
        let first = replica.learner().chosen_upto().next();
        let reported = replica.reported_from(first);

        for (slot, (ballot, crc)) in self.disks[usize::from(node.0) - 1].held.range(first..) {
            let is_kept = reported.binary_search_by_key(slot, |vote| vote.slot).is_ok_and(|place| {
                let vote = &reported[place];
                let is_learned = *ballot == Ballot::ZERO;
                let is_same = vote.ballot == *ballot && vote.entry.crc == *crc;
                vote.chosen || is_same || (!is_learned && vote.ballot > *ballot)
            });
            if !is_kept {
                let text = format!("{node} has synced slot {slot} at {ballot}, and a promise would not list it");
                self.report("votes-survive-restart", text)?;
            }
        }
        Ok(())
    }

    /// Checks that the disk has all that the acceptor has. Call it only if no record waits for a sync.
    fn check_all_is_durable(&self, node: NodeId, replica: &Replica) -> CheckResult {
        let disk = &self.disks[usize::from(node.0) - 1];
        if replica.promised() > disk.promised {
            let text = format!("{node} has promised {}, and has written only {}", replica.promised(), disk.promised);
            self.report("promise-survives-restart", text)?;
        }

        for vote in replica.reported_from(replica.learner().chosen_upto().next()) {
            let held = disk.held.get(&vote.slot);
            let is_written =
                held.is_some_and(|(ballot, crc)| *crc == vote.entry.crc && (vote.chosen || *ballot == vote.ballot));
            if !is_written {
                let text = format!("{node} holds slot {} at {}, and has not written it", vote.slot, vote.ballot);
                self.report("votes-survive-restart", text)?;
            }
        }
        Ok(())
    }
}
