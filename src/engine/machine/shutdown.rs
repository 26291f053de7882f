//! A clean end: finish open requests, hand leadership over, and wait for the successor, all within a second.

use super::clients::Clients;
use super::consensus::Consensus;
use super::io::Directive;
use crate::kv::State;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// Longest time for open requests to finish before leadership is handed over.
const FINISH: Duration = Duration::from_millis(500);
/// Longest time that a former leader waits for its successor, to redirect clients to it.
const SUCCEED: Duration = Duration::from_millis(300);

/// A clean end in progress.
#[derive(Clone, Copy, Debug)]
pub(super) enum Shutdown {
    /// Open requests may finish until this time.
    Draining(Time),
    /// The node waits until its successor leads, at most until this time. `None`: it has handed nothing over.
    Leaving(Option<NodeId>, Time),
    Finished,
}

impl Shutdown {
    pub(super) fn begin(now: Time) -> Shutdown {
        Shutdown::Draining(now + FINISH)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match *self {
            Shutdown::Draining(until) | Shutdown::Leaving(_, until) => Some(until),
            Shutdown::Finished => None,
        }
    }

    /// Whether a leader must hand over now. [`Shutdown::leave`] follows at any node.
    pub(super) fn is_drained(self, now: Time, clients: &Clients) -> bool {
        matches!(self, Shutdown::Draining(until) if now >= until || clients.is_idle())
    }

    pub(super) fn leave(now: Time, successor: Option<NodeId>) -> Shutdown {
        Shutdown::Leaving(successor, now + SUCCEED)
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
        let Shutdown::Leaving(successor, until) = *self else { return };
        if now >= until || successor.is_none() || successor == consensus.agreement().leader {
            *self = Shutdown::Finished;
            clients.shut_down(&consensus.agreement(), directives);
            consensus.replica.record_chosen_upto(&mut consensus.out);
            consensus.drain(state, directives);
            directives.push(Directive::Finished);
        }
    }
}
