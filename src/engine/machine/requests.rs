//! What happens to a request before a component takes it: it is joined from its parts, checked, and given its date. A watch
//! begins or ends here, and requests and watches that this node can no longer serve are ended.
//!
//! Not here: the queues and the replies (`clients`), and whether this node serves at all (`admission::availability`).

use super::admission::availability::{Availability, not_yet};
use super::admission::{self, delays};
use super::clients::{Clients, Requester, reply};
use super::consensus::Consensus;
use super::io::{Directive, RequestId};
use super::refusals::{not_done, not_member};
use super::upgrade::Upgrade;
use super::watches::Watches;
use crate::kv::State;
use synod_paxos::NodeId;
use synod_paxos::message::HeartbeatId;
use synod_paxos::time::Time;
use synod_proto::kv::{Moment, Query};
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Served};

/// Returns the request that a peer forwards, once it is whole. `forward-is-recent`: a write in parts is as old as its last part.
///
/// # Errors
/// The reply to the peer.
#[inline]
pub(super) fn take_forwarded(
    now: Time,
    from: NodeId,
    request: Request,
    heartbeat: Option<HeartbeatId>,
    state: &State,
    consensus: &Consensus,
    clients: &mut Clients,
) -> Result<Request, Outcome> {
    let request = clients.assemble(now, from, request, state)?;
    if request.op.write().is_some() && consensus.replica.role().keeps_clients() {
        delays::check_forward(heartbeat.is_none_or(|named| consensus.time.is_recent(named)))?;
    }
    Ok(request)
}

/// Whether a request is valid, this node serves it, and the cluster's protocol version has it.
#[inline]
pub(super) fn check(request: &Request, availability: &Availability<'_>, upgrade: Upgrade<'_>) -> Result<(), Outcome> {
    availability.check_request(request)?;
    if availability.state.has(request.needs()) && !upgrade.is_below_floor() {
        Ok(())
    } else {
        upgrade.refusal(request).map_or(Ok(()), Err)
    }
}

/// `dates-by-majority`: turns a relative time in a request, such as "five minutes ago", into a date. It counts back
/// from the current date of the log, so only a leader can do this.
#[inline]
pub(super) fn resolve_date(request: &mut Request, state: &State, consensus: &Consensus) -> Result<(), Outcome> {
    if let RequestOp::Query(Query::RevisionAt(moment)) = &mut request.op
        && let Moment::Ago(ms) = *moment
        && consensus.replica.role().keeps_clients()
    {
        let unix_ms = consensus.time.date_of_next_change(state);
        let unix_ms = unix_ms.ok_or_else(|| not_yet("the leader does not know the date yet"))?;
        *moment = Moment::Date(unix_ms.saturating_sub(ms));
    }
    Ok(())
}

/// Begins or ends a watch. `is_gapless`: the rule `watch-without-gaps`.
pub(super) fn on_watch(
    now: Time,
    requester: Requester,
    request: Request,
    is_gapless: bool,
    availability: &Availability<'_>,
    watches: &mut Watches,
    directives: &mut Vec<Directive>,
) {
    let checked = admission::check(&request).and_then(|()| availability.check_own_state());
    let agreement = availability.consensus.agreement();

    match (requester, request.op) {
        (Requester::Client(id), RequestOp::Watch { range, after }) => {
            // With the rule turned off, as in a lesson, a resumed watch wrongly begins at the current revision, and
            // misses the changes in between. A watch from revision 0 is not affected.
            let begins_there = is_gapless || after == 0;
            let after = if begins_there { after } else { availability.state.revision() };
            let begun = checked.and_then(|()| watches.begin(now, id, range, after, availability.state));
            // A watch that has begun gets its first reply from `report_changes`, in this turn.
            if let Err(outcome) = begun {
                let reply = Reply { outcome, leader: agreement.leader_hint() };
                directives.push(Directive::WatchReply { id, reply });
            }
        }
        (Requester::Client(RequestId { connection, .. }), RequestOp::Unwatch { request_id: request }) => {
            watches.end(RequestId { connection, request });
            reply(requester, Outcome::Done(Served::Unwatched), &agreement, directives);
        }
        _ => reply(requester, not_done(Code::BadRequest), &agreement, directives), // nodes forward no watch
    }
}

/// Clients learn of a change of leader, and of a state that differs from a quorum's.
pub(super) fn follow_agreement(
    now: Time,
    consensus: &Consensus,
    clients: &mut Clients,
    watches: &mut Watches,
    directives: &mut Vec<Directive>,
) {
    let agreement = consensus.agreement();
    let replica = &consensus.replica;
    let is_kept = |slot, entry: &_| replica.open_entry(slot) == Some(entry) || replica.learner().knows(slot);
    clients.on_agreement(now, &agreement, is_kept, directives);
    if !consensus.is_sound() {
        clients.refuse_all(Code::Diverged, &agreement, directives);
        watches.refuse_all(&not_done(Code::Diverged), directives);
    } else if !consensus.identity.is_member() {
        watches.refuse_all(&not_member(), directives);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::{Parts, small_write};

    #[test]
    fn a_forwarded_write_must_name_a_recent_heartbeat_but_a_read_need_not() {
        let mut parts = Parts::leading();
        let mut take = |request, heartbeat| {
            take_forwarded(parts.now, NodeId(2), request, heartbeat, &parts.state, &parts.consensus, &mut parts.clients)
        };
        let unknown = Some(HeartbeatId::default());
        assert!(matches!(take(small_write(1), unknown), Err(Outcome::NotDone { code: Code::Busy, .. })));
        assert!(take(small_write(1), None).is_ok(), "it names no heartbeat");
        assert!(take(Request::without_session(RequestOp::Get { key: "k".into() }), unknown).is_ok());
    }

    #[test]
    fn only_a_leader_turns_a_time_ago_into_a_date() {
        let resolved = |parts: Parts| {
            let mut request = Request::without_session(RequestOp::Query(Query::RevisionAt(Moment::Ago(500))));
            resolve_date(&mut request, &parts.state, &parts.consensus).unwrap();
            let RequestOp::Query(Query::RevisionAt(moment)) = request.op else { panic!("{request:?}") };
            (moment, parts.consensus.time.date_of_next_change(&parts.state))
        };
        assert_eq!(resolved(Parts::of(3)).0, Moment::Ago(500));
        let (moment, date) = resolved(Parts::leading());
        assert_eq!(moment, Moment::Date(date.unwrap() - 500));
    }
}
