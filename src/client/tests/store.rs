//! What a node answers, without agreement: the real state machine applies each request at once.

use bytes::Bytes;
use synod_engine::kv::{State, testing};
use synod_paxos::{Incarnation, LogTime, NodeId, Start};
use synod_proto::kv::{Answer, Applied, Command, EntryContent, KeyChange, KeyChanges, Range, Refusal, Writer};
use synod_proto::wire::hello::{Base, NodeHello};
use synod_proto::wire::{Code, Hello, HelloKind, Outcome, Request, RequestOp, Served};

/// A store whose cluster uses this version of the protocol.
pub(crate) fn state(version: u16) -> State {
    let mut state = State::new();
    if version > 1 {
        upgrade(&mut state, LogTime(1));
    }
    state
}

/// Changes the cluster to version 2 of the protocol.
pub(crate) fn upgrade(state: &mut State, now: LogTime) {
    let content: EntryContent = EntryContent::Version(2);
    state.apply_entry(state.applied().next(), now, &content, &mut Vec::new());
}

/// The answer to a request at this log time. A write is applied.
pub(crate) fn answer(request: Request, state: &mut State, now: LogTime) -> Outcome {
    if let Some(outcome) = testing::read(state, &request.op, now) {
        return outcome;
    }
    let writer = request.writer();
    match request.op {
        RequestOp::Write(op) | RequestOp::WriteOnce { op, .. } => {
            let command =
                Command { writer: writer.expect("a write has a writer"), number: request.number, low: request.low, op };
            apply(command, state, now)
        }
        RequestOp::Status => Outcome::Done(Served::Status("{}".into())),
        RequestOp::FinishUpgrade => Outcome::Done(Served::Done(state.done(Answer::Version(state.version())))),
        other => panic!("no test sends {}", other.name()),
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
                value: change.value().cloned(),
            })
            .collect(),
    }))
}

fn apply(command: Command, state: &mut State, now: LogTime) -> Outcome {
    let is_new = matches!(command.writer, Writer::Client { .. });
    if is_new && state.version() == 1 {
        return refuse(Code::NotSupported);
    }
    let mut applied = Vec::new();
    let content =
        EntryContent::Commands { unix_ms: (state.version() > 1).then_some(1_700_000_000_000), commands: vec![command] };
    state.apply_entry(state.applied().next(), now, &content, &mut applied);
    let code = match applied.remove(0) {
        Applied::Done(done) => return Outcome::Done(Served::Done(done)),
        Applied::Refused(Refusal::Busy) => Code::Busy,
        Applied::Refused(Refusal::SessionExpired) => Code::SessionExpired,
        Applied::Refused(Refusal::NumberForgotten) => Code::NumberForgotten,
        Applied::Refused(Refusal::NumberReused) => Code::NumberReused,
        Applied::Refused(Refusal::TooLate) => Code::TooLate,
        Applied::Refused(Refusal::WrongType) => Code::WrongType,
        Applied::Refused(Refusal::TooLarge) => Code::TooLarge,
    };
    refuse(code)
}

fn refuse(code: Code) -> Outcome {
    Outcome::NotDone { code, retry_after_ms: 0, detail: String::new() }
}

/// The HELLO of a node whose cluster uses this version of the protocol, and whose log clock shows `log_time`.
pub(crate) fn hello(node: u16, version: u16, log_time: LogTime) -> Hello {
    Hello {
        version_min: 1,
        version_max: version,
        features: 0,
        kind: HelloKind::Node(Box::new(NodeHello {
            config: None,
            receiver: None,
            node: NodeId(node),
            incarnation: Incarnation::default(),
            start: Start::default(),
            remembered: None,
            founded: true,
            advertise: String::new(),
            debug: String::new(),
            listed: vec![NodeId(node)],
            base: Base::default(),
            roster: Vec::new(),
            lease_ms: 0,
            version,
            log_time,
            redis: Default::default(),
        })),
        cluster_name: "synod".into(),
        cluster_id: 1,
    }
}
