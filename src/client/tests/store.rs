//! What a node answers, without agreement: the real state machine applies each request at once.

use bytes::Bytes;
use synod_engine::kv::State;
use synod_engine::kv::testing::ClientLog;
use synod_paxos::{Incarnation, LogTime, NodeId};
use synod_proto::kv::{Answer, KeyChange, KeyChanges, Range};
use synod_proto::wire::hello::{NodeHello, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use synod_proto::wire::{Hello, HelloKind, Outcome, Request, RequestOp, Served};

/// A store whose cluster uses the newest version of the protocol.
pub(crate) fn state() -> ClientLog {
    let mut log = ClientLog::new();
    log.now = LogTime(1);
    log.upgrade(PROTOCOL_VERSION_MAX);
    log
}

/// The answer to a request at this log time. A write is applied.
pub(crate) fn answer(request: Request, log: &mut ClientLog, now: LogTime) -> Outcome {
    log.now = now;
    match request.op {
        RequestOp::Status => Outcome::Done(Served::Status("{}".into())),
        RequestOp::FinishUpgrade => Outcome::Done(Served::Done(log.state.done(Answer::Version(log.state.version())))),
        _ => log.answer(&request),
    }
}

/// The changes of a range so far, as the first reply to a watch.
pub(crate) fn changes(state: &State, range: &Range, after: u64) -> Outcome {
    let known = state.changes_after(after).expect("a small store forgets nothing");
    let changes = known.filter(|change| range.contains(change.key()));
    Outcome::Done(Served::Changes(KeyChanges {
        revision: state.revision(),
        age_ms: 0,
        changes: changes
            .map(|change| KeyChange {
                revision: change.revision(),
                key: Bytes::copy_from_slice(change.key()),
                value: change.to_bytes(),
            })
            .collect(),
        ..KeyChanges::default()
    }))
}

/// The HELLO of a node whose log clock shows `log_time`.
pub(crate) fn hello(node: u16, log_time: LogTime) -> Hello {
    Hello {
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION_MAX,
        features: 0,
        kind: HelloKind::Node(Box::new(NodeHello {
            founded: true,
            listed: vec![NodeId(node)],
            version: PROTOCOL_VERSION_MAX,
            log_time,
            ..NodeHello::new(NodeId(node), Incarnation::default(), "")
        })),
        cluster_name: "synod".into(),
        cluster_id: 1,
    }
}
