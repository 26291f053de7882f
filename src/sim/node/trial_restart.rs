//! A restart at the moments when a node's disk is most likely to lack something. Its open votes are chosen within
//! milliseconds, so a random crash would hardly ever meet them. The restart uses a copy of the directory, and so does not
//! change the run.

use super::SimNode;
use crate::report::Violation;
use crate::shared::Shared;
use synod_engine::machine::Note;
use synod_engine::recover::recover;
use synod_paxos::Slot;

/// What a turn has done to the log, as its notes tell.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogChanges {
    is_truncated: bool,
    is_repaired: bool,
}

impl LogChanges {
    pub(crate) fn on_note(&mut self, note: &Note) {
        self.is_truncated |= matches!(note, Note::LogTruncated { .. });
        self.is_repaired |= matches!(note, Note::DamageRepaired { file, .. } if file.ends_with(".log"));
    }
}

impl SimNode {
    /// If the last turn has ended a recovery, or has removed segments in a repair or while it votes after a gap, checks
    /// what the node would report after a power failure.
    pub(crate) fn check_trial_restart(&mut self, shared: &Shared) -> Result<(), Violation> {
        let Some(process) = &mut self.process else { return Ok(()) };
        let changes = std::mem::take(&mut process.env.log_changes);
        let replica = process.turn.machine().replica();
        let votes = || replica.acceptor().into_iter().flat_map(|acceptor| acceptor.votes_from(Slot::ZERO));
        let is_behind = || votes().any(|(slot, _)| slot > replica.learner().chosen_upto().next());

        let (moment, event) = if shared.checks.borrow_mut().take_recovery(self.id) {
            ("recovery", votes().any(|(_, vote)| vote.is_copy).then_some("restarts with copies"))
        } else if changes.is_repaired {
            ("repair", votes().next().map(|_| "repairs with open votes"))
        } else if changes.is_truncated && is_behind() {
            ("truncation", Some("truncates while behind"))
        } else {
            return Ok(());
        };

        // With damaged files, a start may lose the log.
        if !self.has_whole_files() || self.has_lost_block {
            return Ok(());
        }

        if let Some(event) = event {
            shared.counts.borrow_mut().mark(event);
        }
        let checked = self.restart_copy(shared).map_err(|Violation { rule, text }| Violation {
            rule,
            text: format!("if the power failed directly after this {moment}: {text}"),
        });
        shared.checks.borrow().unless_ignored(checked)
    }

    /// Starts a copy of the directory as a power failure would leave it, and compares its acceptor with the synced records.
    fn restart_copy(&self, shared: &Shared) -> Result<(), Violation> {
        let Some(machine) = self.machine() else { return Ok(()) };
        let disk = self.disk.fork();
        disk.crash();
        disk.set_capacity(u64::MAX);

        let settings = machine.settings().clone();
        match recover(disk, &self.storage_options(settings.seed), settings, |_| {}) {
            Ok((turn, _)) => shared.checks.borrow().check_restarted_copy(self.id, turn.machine().replica()),
            Err(why) if self.is_told_to_upgrade(&why.to_string()) => Ok(()),
            Err(why) => {
                Err(Violation { rule: "sound-disk-starts", text: format!("{} would not start: {why}", self.id) })
            }
        }
    }
}
