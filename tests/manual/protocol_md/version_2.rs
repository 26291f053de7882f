//! The values in the hex blocks of `protocol.md` that only version 2 of the protocol has.

use super::values::{SESSION_ID, from_leader, read, versioned};
use bytes::Bytes;
use synod::kv::query::Entry as PageEntry;
use synod::kv::{
    Action, ActionAnswer, ActionError, Answer, Command, Condition, Done, EntryContent, KeyChange, KeyChanges, Op, Page,
    Query, Range, RangeContent, Test, Ttl, Txn, TxnAnswer, Writer,
};
use synod::paxos::{Entry, LogTime, NodeId, Slot};
use synod::wire::nodes::{NodeList, NodeRecord, NodeRole};
use synod::wire::{Code, Frame, Outcome, Reply, Request, RequestOp, Served, body};
use synod_engine::kv::State;

pub(super) const VALID_UNTIL: LogTime = LogTime(66_250);
pub(super) const UNIX_MS: u64 = 1_767_225_600_000; // 2026-01-01

fn color() -> Bytes {
    Bytes::from_static(b"color")
}

fn bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

pub(super) fn write(number: u64, op: Op) -> Request {
    Request {
        deadline_ms: 5000,
        writer: Writer::Client { id: SESSION_ID, valid_until: VALID_UNTIL },
        number,
        low: 3,
        op: RequestOp::Write(op),
    }
}

fn put() -> Op {
    Op::Put { key: color(), value: bytes("blue"), if_absent: false, want_previous: false }
}

/// Puts a key for 30 s if it is absent, and reads it otherwise.
fn put_or_get() -> Op {
    Op::Txn(Box::new(Txn {
        conditions: vec![Condition { key: color(), test: Test::Absent }],
        then: vec![Action::Put { key: color(), value: bytes("blue"), ttl: Ttl::After(30_000) }],
        otherwise: vec![Action::Get { key: color() }],
        is_divisible: false,
    }))
}

/// Every condition, action and time to live.
fn txn_of_all() -> Op {
    let key = || bytes("k");
    let condition = |test| Condition { key: key(), test };
    Op::Txn(Box::new(Txn {
        conditions: vec![
            condition(Test::Absent),
            condition(Test::Exists),
            condition(Test::Value(bytes("7"))),
            condition(Test::Version(12)),
        ],
        then: vec![
            Action::Get { key: key() },
            Action::Put { key: key(), value: bytes("7"), ttl: Ttl::Never },
            Action::Del { key: key() },
            Action::Expire { key: key(), ttl: Ttl::At(UNIX_MS) },
            Action::Add { key: key(), by: -1 },
            Action::AddDecimal { key: key(), by: bytes("0.5") },
            Action::Append { key: key(), suffix: bytes("8") },
            Action::SetRange { key: key(), offset: 2, part: bytes("9") },
        ],
        otherwise: vec![Action::Put { key: key(), value: bytes("7"), ttl: Ttl::Keep }],
        is_divisible: false,
    }))
}

fn range() -> Range {
    Range { limit: 100, ..Range::of_prefix("co") }
}

fn requests() -> Vec<(&'static str, u64, Request)> {
    let all = Range { content: RangeContent::Keys, ..Range::default() };
    let watched = Range::of_prefix("co");
    let changes = RequestOp::QueryStale { at_least: Slot(8), query: Query::Changes { range: all, after: 14 } };
    vec![
        ("request-write-once", 20, write(4, put())),
        ("request-txn", 21, write(5, put_or_get())),
        ("request-settle", 22, write(4, Op::Settle)),
        ("request-keys", 23, read(RequestOp::Query(Query::Keys(vec![color(), bytes("size")])))),
        ("request-range", 24, read(RequestOp::Query(Query::Range(range())))),
        ("request-at", 43, read(RequestOp::Query(Query::Keys(vec![color()]).at(14)))),
        ("request-changes", 25, read(changes)),
        ("request-finish-upgrade", 26, read(RequestOp::FinishUpgrade)),
        ("request-nodes", 27, read(RequestOp::Nodes)),
        ("request-watch", 29, read(RequestOp::Watch { range: watched, after: 14 })),
        ("request-unwatch", 30, read(RequestOp::Unwatch { request_id: 29 })),
    ]
}

fn done(slot: u64, answer: Answer) -> Done {
    Done { slot: Slot(slot), revision: 15, answer }
}

fn replies() -> Vec<(&'static str, u64, Reply)> {
    let served = |served| from_leader(Outcome::Done(served));
    let txn = |held, answers| Answer::Txn(TxnAnswer { held, answers });
    let blue = || versioned("blue", 13, 15);
    let page = Page {
        entries: vec![PageEntry { key: color(), value: blue(), ttl_ms: Some(29_950) }],
        count: 1,
        next: Some(bytes("cost")),
        ..Page::default()
    };
    let changes = Page { removed: vec![bytes("size")], count: 1, ..Page::default() };
    let all = vec![
        ActionAnswer::Done,
        ActionAnswer::Absent,
        ActionAnswer::Found { value: blue(), ttl_ms: None },
        ActionAnswer::Number(-1),
        ActionAnswer::Decimal(bytes("7.5")),
        ActionAnswer::Length(3),
        ActionAnswer::Failed(ActionError::Overflow),
    ];
    let stale = Served::StaleDone { done: done(12, Answer::Page(changes.into())), age_ms: 75 };
    let node = |node, role| NodeRecord {
        node: NodeId(node),
        role,
        advertise: format!("127.0.0.1:700{node}"),
        debug: format!("127.0.0.1:710{node}"),
        redis: format!("127.0.0.1:720{node}"),
    };
    let nodes = NodeList {
        version: 8,
        log_time: LogTime(61_250),
        config: 1,
        nodes: vec![node(1, NodeRole::Leader), node(2, NodeRole::Follower)],
    };
    let change = |revision, key, value| KeyChange { revision, key: bytes(key), value };
    let watched = KeyChanges {
        revision: 17,
        age_ms: 4,
        changes: vec![change(15, "color", Some(bytes("blue"))), change(17, "cost", None)],
        ..KeyChanges::default()
    };
    let to_watch = |served| Reply { outcome: Outcome::Done(served), leader: None };
    let too_late = Outcome::NotDone { code: Code::TooLate, retry_after_ms: 0, detail: String::new(), cause: None };
    vec![
        ("reply-txn", 21, served(Served::Done(done(12, txn(true, vec![ActionAnswer::Done]))))),
        ("reply-txn-all", 28, served(Served::Done(done(12, txn(true, all))))),
        ("reply-never", 22, served(Served::Done(done(13, Answer::Never)))),
        ("reply-page", 24, served(Served::Done(done(12, Answer::Page(page.into()))))),
        ("reply-changes", 25, served(stale)),
        ("reply-version", 26, served(Served::Done(done(14, Answer::Version(8))))),
        ("reply-nodes", 27, served(Served::Nodes(nodes))),
        ("reply-too-late", 20, from_leader(too_late)),
        ("reply-watched", 29, to_watch(Served::Changes(watched))),
        ("reply-compacted", 29, to_watch(Served::Compacted { after: 20 })),
        ("reply-unwatched", 30, served(Served::Unwatched)),
    ]
}

/// The frames, with their request ids.
pub(super) fn frames() -> Vec<(&'static str, u64, Frame)> {
    let mut frames = Vec::new();
    for (name, id, request) in requests() {
        assert_eq!(request.check(), Ok(()), "{name} is an example of what a node takes");
        frames.push((name, id, Frame::Request(request)));
    }
    frames.extend(replies().into_iter().map(|(name, id, reply)| (name, id, Frame::Reply(reply))));
    frames
}

fn command(number: u64, op: Op) -> Command {
    Command { writer: Writer::Client { id: SESSION_ID, valid_until: VALID_UNTIL }, number, low: 3, op }
}

pub(super) fn bodies() -> Vec<(&'static str, Entry)> {
    let mut batch = body::Batch::new(LogTime(61_250), Some(UNIX_MS), 0);
    batch.push(&command(4, put()));
    batch.push(&command(5, txn_of_all()));
    batch.push(&command(6, Op::Settle));
    vec![("body-version", body::version(LogTime(61_000), 2)), ("body-batch-2", batch.seal())]
}

/// The state in the document's snapshot of format 2: a client has written one key, which expires.
pub(super) fn state_of_two_slots() -> State {
    let mut state = State::new();
    let write = EntryContent::Commands { unix_ms: Some(UNIX_MS), commands: vec![command(4, put_or_get())] };
    let mut applied = Vec::new();
    state.apply_entry(Slot(1), LogTime(61_000), &EntryContent::<Bytes>::Version(2, None), &mut applied);
    state.apply_entry(Slot(2), LogTime(61_001), &write, &mut applied);
    state
}
