//! The values of the examples for version 3.

use super::values::{ballot, from_leader, read};
use super::version_2::{UNIX_MS, write};
use std::time::Duration;
use synod::kv::{Action, Command, Comparison, Condition, Deadline, Effect, Effects, Op, Stamp, Txn, Writer};
use synod::paxos::message::HeartbeatId;
use synod::paxos::{Entry, LogTime, MemberRole, NodeId, Slot};
use synod::wire::effect::EffectWriter;
use synod::wire::members::{MemberView, NewMember};
use synod::wire::{Frame, MembersOp, MembersRequest, MembersView, Outcome, RequestOp, Served, body};

/// `frames`: the examples of the earlier versions.
pub(super) fn frames(frames: &[(&'static str, u64, Frame)]) -> Vec<(&'static str, u64, Frame)> {
    let found = frames.iter().find(|(name, ..)| *name == "forward");
    let (_, relay, mut forward) = found.expect("there is such an example").clone();
    if let Frame::Forward { heartbeat, .. } = &mut forward {
        let ballot = ballot(1, 1);
        let round = 512;
        *heartbeat = Some(HeartbeatId { ballot, round });
    }
    [vec![("forward-with-heartbeat", relay, forward), ("request-lease", 42, lease())], members()].concat()
}

fn lease() -> Frame {
    let txn = Txn::when([Condition::number("size", Comparison::Greater, 0)])
        .then([Action::grant("l1", Duration::from_secs(10)), Action::put_with_lease("color", "blue", "l1")])
        .otherwise([Action::keep_alive("l1")]);
    Frame::Request(write(5, Op::Txn(Box::new(txn))))
}

pub(super) fn bodies() -> Vec<(&'static str, Entry)> {
    let barrier = Stamp { ballot: ballot(2, 3), ..Stamp::default() };
    let stamp = Stamp { time: LogTime(61_000), latest_unix_ms: UNIX_MS + 3, ..barrier };
    vec![
        ("body-barrier", body::stamped_noop(barrier, 0)),
        ("body-noop-3", body::stamped_noop(stamp, UNIX_MS)),
        ("body-effects", effects(stamp)),
        (
            "body-part",
            body::part(stamp.ballot, &synod_proto::kv::Part { first: Slot(9), last: Slot(12), bytes: b"blue" }),
        ),
    ]
}

/// A program has created a set that expires.
fn effects(stamp: Stamp) -> Entry {
    let key = b"tags";
    let deadline = Deadline::At(LogTime(91_000));
    let mut writer = EffectWriter::default();
    for effect in [
        Effect::Create { key, kind: 2 },
        Effect::Insert { key, subkey: b"blue", value: b"" },
        Effect::SetDeadline { key, deadline },
    ] {
        writer.push(effect).expect("it is within the limits");
    }
    let mut batch = body::Batch::new(stamp, Some(UNIX_MS), 0);
    batch.push(&Command {
        writer: Writer::Client { id: 0x0123_4567_89ab_cdef_fedc_ba98_7654_3210, valid_until: LogTime(66_250) },
        number: 4,
        low: 3,
        op: Op::Effects(Effects {
            base: Slot(8),
            is_conditional: false,
            is_divisible: false,
            may_touch_strings: writer.may_touch_strings(),
            encoded: writer.finish(),
            reply: None,
        }),
    });
    batch.seal()
}

/// Adding n2 to a cluster of one node.
fn members() -> Vec<(&'static str, u64, Frame)> {
    let address = |id: u16| format!("127.0.0.1:700{id}");
    let new = NewMember { node: NodeId(2), address: address(2), role: MemberRole::Voter };
    let add = vec![new];
    let remove = Vec::new();
    let request = MembersRequest { config: 1, op: MembersOp::Change { add, remove } };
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
    let founder = synod::wire::RosterEntry {
        node: NodeId(1),
        incarnation: synod::paxos::Incarnation { generation: 1, token: 0x1111_1111_1111_1111 },
        base: Default::default(),
    };
    let init = synod::wire::InitRequest { is_trial: false, founders: vec![(founder, "127.0.0.1:7001".into())] };
    vec![
        ("request-members", 31, Frame::Request(read(RequestOp::Members(Box::new(request))))),
        ("reply-members", 31, Frame::Reply(reply)),
        ("request-init", 32, Frame::Request(read(RequestOp::Init(Box::new(init))))),
    ]
}
