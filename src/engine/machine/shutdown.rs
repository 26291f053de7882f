//! A clean end: finish open requests, hand leadership over, and wait for the successor, all within a second.

use super::clients::Clients;
use super::consensus::Consensus;
use super::io::Directive;
use crate::kv::State;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Outbox, Replica, Role};

/// Longest time for open requests to finish before leadership is handed over.
const FINISH: Duration = Duration::from_millis(500);
/// Longest time that a former leader waits for its successor, to redirect clients to it.
const SUCCEED: Duration = Duration::from_millis(300);

/// A clean end in progress.
#[derive(Debug)]
pub(super) struct Shutdown {
    begun: Time,
    handed_over: Option<(NodeId, Time)>,
    is_finished: bool,
}

impl Shutdown {
    pub(super) fn begin(now: Time) -> Shutdown {
        Shutdown { begun: now, handed_over: None, is_finished: false }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self.handed_over {
            _ if self.is_finished => None,
            Some((_, at)) => Some(at + SUCCEED),
            None => Some(self.begun + FINISH),
        }
    }

    /// Called after each step. At the end, the remaining clients get their replies, and the process may exit.
    pub(super) fn advance(
        &mut self,
        now: Time,
        state: &State,
        consensus: &mut Consensus,
        clients: &mut Clients,
        directives: &mut Vec<Directive>,
    ) {
        self.go_on(now, clients.is_idle(), &mut consensus.replica, &mut consensus.out);
        if self.ends_now(now, &consensus.replica) {
            clients.shut_down(&consensus.agreement(), directives);
            consensus.replica.record_chosen_upto(&mut consensus.out);
            consensus.drain(state, directives);
            directives.push(Directive::Finished);
        }
    }

    /// Hands leadership over once no request is open, or [`FINISH`] has passed.
    fn go_on(&mut self, now: Time, is_idle: bool, replica: &mut Replica, out: &mut Outbox) {
        let is_due = is_idle || now >= self.begun + FINISH;
        if is_due && self.handed_over.is_none() && matches!(replica.role(), Role::Leader(_)) {
            self.handed_over = replica.hand_over(now, out).map(|to| (to, now));
        }
        if self.handed_over.is_none() && is_due {
            self.begun = self.begun.min(now - FINISH); // there is no successor to wait for
        }
    }

    /// Returns `true` once, when the process may end.
    fn ends_now(&mut self, now: Time, replica: &Replica) -> bool {
        let is_over = match self.handed_over {
            Some((to, at)) => now >= at + SUCCEED || replica.leader().is_some_and(|ballot| ballot.node == to),
            None => now >= self.begun + FINISH,
        };
        is_over && !std::mem::replace(&mut self.is_finished, true)
    }
}
