//! The values of the examples for version 3.

use super::values::{ballot, from_leader, read};
use super::version_2::UNIX_MS;
use synod::kv::Stamp;
use synod::paxos::message::HeartbeatId;
use synod::paxos::{Entry, LogTime, MemberRole, NodeId};
use synod::wire::members::{MemberView, NewMember};
use synod::wire::{Frame, MembersOp, MembersRequest, MembersView, Outcome, RequestOp, Served, body};

/// `frames`: the examples of the earlier versions.
pub(super) fn frames(frames: &[(&'static str, u64, Frame)]) -> Vec<(&'static str, u64, Frame)> {
    let found = frames.iter().find(|(name, ..)| *name == "forward");
    let (_, relay, mut forward) = found.expect("there is such an example").clone();
    if let Frame::Forward { heartbeat, .. } = &mut forward {
        let (ballot, round) = (ballot(1, 1), 512);
        *heartbeat = Some(HeartbeatId { ballot, round });
    }
    [vec![("forward-with-heartbeat", relay, forward)], members()].concat()
}

pub(super) fn bodies() -> Vec<(&'static str, Entry)> {
    let barrier = Stamp {
        ballot: ballot(2, 3),
        ..Stamp::default()
    };
    let stamp = Stamp {
        time: LogTime(61_000),
        latest_unix_ms: UNIX_MS + 3,
        ..barrier
    };
    vec![
        ("body-barrier", body::stamped_noop(barrier, 0)),
        ("body-noop-3", body::stamped_noop(stamp, UNIX_MS)),
    ]
}

/// Adding n2 to a cluster of one node.
fn members() -> Vec<(&'static str, u64, Frame)> {
    let address = |id: u16| format!("127.0.0.1:700{id}");
    let new = NewMember {
        node: NodeId(2),
        address: address(2),
        role: MemberRole::Voter,
    };
    let (add, remove) = (vec![new], Vec::new());
    let request = MembersRequest {
        config: 1,
        op: MembersOp::Change { add, remove },
    };
    let member = |id, role, lag, problem: &str| MemberView {
        node: NodeId(id),
        address: address(id),
        role,
        target: Some(MemberRole::Voter),
        is_preferred: false,
        has_outdated_list: false,
        lag,
        problem: problem.into(),
    };
    let view = MembersView {
        config: 2,
        is_complete: false,
        leader: Some(NodeId(1)),
        waits_for: "n2 is not connected".into(),
        members: vec![
            member(1, MemberRole::Voter, Some(0), ""),
            member(2, MemberRole::Learner, None, "is not connected"),
        ],
    };
    let reply = from_leader(Outcome::Done(Served::Members(Box::new(view))));
    vec![
        (
            "request-members",
            31,
            Frame::Request(read(RequestOp::Members(Box::new(request)))),
        ),
        ("reply-members", 31, Frame::Reply(reply)),
    ]
}
