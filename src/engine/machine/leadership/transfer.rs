//! The course of a hand-over: the leader holds new writes until its successor has all chosen entries.

use crate::machine::clients::{Requester, reply};
use crate::machine::consensus::Consensus;
use crate::machine::io::Directive;
use crate::machine::refusals::{not_done, refuse};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Role, Slot};
use synod_proto::wire::{Code, Outcome};

/// Why a leader hands over.
#[derive(Debug)]
pub(in crate::machine) enum Cause {
    /// An operator has named the successor.
    Request(Requester),
    Preference,
    /// Voters complain, as the text explains.
    Complaints(String),
    SlowDisk,
    FullDisk,
    Shutdown,
}

/// A hand-over in progress.
#[derive(Debug)]
pub(in crate::machine) struct Transfer {
    to: NodeId,
    /// When the leader stops waiting. A healthy one then resumes. Any other hands over anyway, because the open writes may
    /// be waiting for its disk or its links.
    pub(super) until: Time,
    /// The last watermark that a heartbeat has asked the successor to confirm.
    announced: Option<Slot>,
    cause: Cause,
}

impl Transfer {
    pub(in crate::machine) fn new(now: Time, to: NodeId, cause: Cause, election_timeout: Duration) -> Transfer {
        // A shutdown has already waited for the open writes, and a full disk may have no space for them.
        let until = if matches!(cause, Cause::Shutdown | Cause::FullDisk) { now } else { now + election_timeout };
        Transfer { to, until, announced: None, cause }
    }

    /// Waits until everything proposed is applied, and the successor knows that it is chosen. Returns whether leadership can
    /// then be handed over, and [`Transfer::end`] must follow; `None`: the transfer goes on.
    pub(in crate::machine) fn advance(
        &mut self,
        now: Time,
        applied: Slot,
        consensus: &mut Consensus,
    ) -> Option<Result<(), Outcome>> {
        let Transfer { to, until, .. } = *self;
        let Consensus { replica, out, .. } = consensus;
        let is_drained = replica.first_open() == applied.next();
        let peers = replica.peer_progress();
        let has_all = peers.iter().any(|(node, peer)| *node == to && peer.chosen_upto >= applied);
        if !matches!(replica.role(), Role::Leader(_)) {
            Some(Err(not_done(Code::NotLeader)))
        } else if is_drained && has_all || now >= until && !matches!(self.cause, Cause::Request(_) | Cause::Preference)
        {
            Some(Ok(()))
        } else if now >= until {
            let reason = format!("{to} did not catch up within the election timeout: try again under less load");
            Some(Err(refuse(Code::Refused, reason)))
        } else {
            if is_drained && self.announced.replace(applied) != Some(applied) {
                replica.begin_round(now, out);
            }
            None
        }
    }

    /// Hands over if `result` is a success. An operator gets either outcome.
    pub(in crate::machine) fn end(
        self,
        now: Time,
        result: Result<Outcome, Outcome>,
        consensus: &mut Consensus,
        directives: &mut Vec<Directive>,
    ) {
        match (&result, &self.cause) {
            (Ok(_), Cause::Complaints(why)) => consensus.replica.step_aside(now, self.to, why, &mut consensus.out),
            (Ok(_), _) => consensus.replica.hand_over_to(now, self.to, &mut consensus.out),
            (Err(_), _) => {}
        }
        if let (Cause::Request(requester), Ok(outcome) | Err(outcome)) = (self.cause, result) {
            reply(requester, outcome, &consensus.agreement(), directives);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::{CLIENT, Parts};

    #[test]
    fn requested_transfer_ends_after_an_election_timeout() {
        let mut parts = Parts::leading();
        let timeout = Duration::from_millis(300);
        let applied = parts.state.applied();
        let mut transfer = Transfer::new(parts.now, NodeId(2), Cause::Request(CLIENT), timeout);
        assert!(transfer.advance(parts.now, applied, &mut parts.consensus).is_none());
        let refusal = transfer.advance(parts.now + timeout, applied, &mut parts.consensus).unwrap().unwrap_err();
        transfer.end(parts.now + timeout, Err(refusal), &mut parts.consensus, &mut parts.directives);
        assert!(matches!(parts.outcomes()[..], [Outcome::NotDone { code: Code::Refused, .. }]));
        assert!(parts.consensus.replica.role().keeps_clients());
    }
}
