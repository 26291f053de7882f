//! Requests and replies that take long to cross their link: their progress, and the time that it gains them.
//!
//! Not here: the timeout of a single attempt (`operation`).

use super::ClientMachine;
use crate::operation::Operation;
use synod_paxos::time::Time;

/// Only this many attempts can postpone a deadline. Otherwise a long request that is always refused would never end.
const POSTPONING_TRIES_MAX: u32 = 3;

impl ClientMachine {
    /// A part of a long frame was sent or received, so the attempts that wait for it are not lost.
    pub(crate) fn on_progress(&mut self, now: Time, endpoint: usize) {
        self.links.on_progress(endpoint, now);
    }

    /// When the connection last made progress towards the answer to an operation's attempt.
    pub(super) fn progress_of(&self, serial: u64) -> Option<Time> {
        let attempt = self.operations.get(serial)?.attempt()?;
        self.links.get(attempt.endpoint).progress_since(attempt.sent)
    }

    /// Whether an operation waits only for a link that is still carrying data.
    pub(super) fn is_moving(&self, now: Time, serial: u64) -> bool {
        self.progress_of(serial).is_some_and(|at| now.since(at) < self.options.attempt_timeout)
    }

    /// Counts the timeout of each operation from its last progress, if this client waits for transfers.
    pub(super) fn postpone_deadlines(&mut self) {
        for (serial, progressed) in self.transfers() {
            if let Some(operation) = self.operations.get_mut(serial) {
                operation.postpone(progressed + self.options.timeout);
            }
        }
    }

    /// The latest progress that postpones a deadline.
    pub(crate) fn last_transfer(&self) -> Option<Time> {
        self.transfers().into_iter().map(|(_, progressed)| progressed).max()
    }

    /// The serials of the operations whose timeout counts from their last progress, each with the time of that.
    fn transfers(&self) -> Vec<(u64, Time)> {
        if !self.waits_for_transfers {
            return Vec::new();
        }

        let may_postpone = |operation: &Operation| operation.slow_tries() <= POSTPONING_TRIES_MAX;
        let serials = self.operations.find(may_postpone).into_iter();
        serials.filter_map(|serial| Some((serial, self.progress_of(serial)?))).collect()
    }
}
