//! A restart directly after a recovery. The votes that a node has copied are chosen within milliseconds, so a random
//! crash would hardly ever meet them. The restart uses a copy of the directory, and so does not change the run.

use super::SimNode;
use crate::report::Violation;
use crate::shared::Shared;
use synod_engine::recover::recover;
use synod_paxos::Slot;

impl SimNode {
    /// If the node has just recovered, checks what it would report after a power failure.
    pub(crate) fn check_restart_after_recovery(&self, shared: &Shared) -> Result<(), Violation> {
        let mut checks = shared.checks.borrow_mut();
        // With damaged files, a start may lose the log.
        let is_due = checks.take_recovery(self.id) && self.has_whole_files() && !self.has_lost_block;
        let Some(machine) = self.machine().filter(|_| is_due) else { return Ok(()) };
        let disk = self.disk.fork();
        disk.crash();
        disk.set_capacity(u64::MAX);
        let settings = machine.settings().clone();
        let turn = match recover(disk, &self.storage_options(settings.seed), settings, |_| {}) {
            Ok((turn, _)) => turn,
            Err(why) if self.is_told_to_upgrade(&why.to_string()) => return Ok(()),
            Err(why) => {
                let text = format!("{} would not start directly after its recovery: {why}", self.id);
                return checks.unless_ignored(Err(Violation { rule: "sound-disk-starts", text }));
            }
        };
        let replica = turn.machine().replica();
        let mut votes = replica.acceptor().into_iter().flat_map(|acceptor| acceptor.votes_from(Slot::ZERO));
        shared.counts.borrow_mut().marks("restarts with copies", votes.any(|(_, vote)| vote.is_copy).into());
        checks.check_restarted_copy(self.id, replica).map_err(|Violation { rule, text }| Violation {
            rule,
            text: format!("if the power failed directly after this recovery: {text}"),
        })
    }
}
