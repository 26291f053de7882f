//! Random requests and replies of both versions of the protocol.

use super::members;
use super::values::{count, node, slot};
use crate::kv::query::Entry;
use crate::kv::{
    Action, ActionAnswer, ActionError, Answer, Command, Comparison, Condition, Done, Expect, KeyChange, KeyChanges,
    LeaseQuery, Op, Page, Previous, Query, Range, RangeContent, SessionRef, Test, Ttl, Txn, TxnAnswer, Versioned,
    Writer,
};
use crate::wire::nodes::{NodeList, NodeRecord, NodeRole};
use crate::wire::{Code, Outcome, Reply, Request, RequestOp, Served};
use bytes::Bytes;
use proptest::collection::{btree_map, vec};
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use std::sync::Arc;
use synod_paxos::LogTime;

pub(super) fn bytes(max: usize) -> impl Strategy<Value = Bytes> {
    vec(any::<u8>(), 0..max).prop_map(Bytes::from)
}

fn session() -> impl Strategy<Value = SessionRef> {
    (any::<u128>(), slot()).prop_map(|(id, opened)| SessionRef { id, opened })
}

fn expect() -> impl Strategy<Value = Expect> {
    prop_oneof![bytes(40).prop_map(Expect::Value), any::<u64>().prop_map(Expect::Version)]
}

/// The writes that both versions have.
fn op_on_key() -> BoxedStrategy<Op> {
    let put = (bytes(20), bytes(80), any::<bool>(), any::<bool>())
        .prop_map(|(key, value, if_absent, want_previous)| Op::Put { key, value, if_absent, want_previous });
    let del = (bytes(20), any::<bool>()).prop_map(|(key, want_previous)| Op::Del { key, want_previous });
    let cas = (bytes(20), expect(), bytes(80), any::<bool>()).prop_map(|(key, expect, value, want_previous)| Op::Cas {
        key,
        expect,
        value,
        want_previous,
    });
    prop_oneof![put, del, cas].boxed()
}

fn op_in_session() -> BoxedStrategy<Op> {
    prop_oneof![1 => Just(Op::Open), 1 => Just(Op::Close), 3 => op_on_key()].boxed()
}

fn ttl() -> impl Strategy<Value = Ttl> {
    prop_oneof![Just(Ttl::Never), Just(Ttl::Keep), count().prop_map(Ttl::After), count().prop_map(Ttl::At)]
}

fn action() -> BoxedStrategy<Action> {
    prop_oneof![
        bytes(20).prop_map(|key| Action::Get { key }),
        bytes(20).prop_map(|key| Action::Del { key }),
        (bytes(20), bytes(40), ttl()).prop_map(|(key, value, ttl)| Action::Put { key, value, ttl }),
        (bytes(20), ttl()).prop_map(|(key, ttl)| Action::Expire { key, ttl }),
        (bytes(20), any::<i64>()).prop_map(|(key, by)| Action::Add { key, by }),
        (bytes(20), bytes(40)).prop_map(|(key, by)| Action::AddDecimal { key, by }),
        (bytes(20), bytes(40)).prop_map(|(key, suffix)| Action::Append { key, suffix }),
        (bytes(20), any::<u32>(), bytes(40)).prop_map(|(key, offset, part)| Action::SetRange { key, offset, part }),
        prop_oneof![
            (bytes(20), count()).prop_map(|(lease, ttl_ms)| Action::Grant { lease, ttl_ms }),
            bytes(20).prop_map(|lease| Action::KeepAlive { lease }),
            bytes(20).prop_map(|lease| Action::Revoke { lease }),
            (bytes(20), bytes(40), bytes(20)).prop_map(|(key, value, lease)| Action::put_with_lease(key, value, lease)),
            (bytes(20), bytes(20)).prop_map(|(key, lease)| Action::Attach { key, lease }),
        ],
    ]
    .boxed()
}

fn txn() -> BoxedStrategy<Txn> {
    let test = prop_oneof![
        Just(Test::Absent),
        Just(Test::Exists),
        bytes(40).prop_map(Test::Value),
        any::<u64>().prop_map(Test::Version),
        (select(&Comparison::ALL), any::<i64>()).prop_map(|(comparison, value)| Test::Number { comparison, value }),
        Just(Test::Lease),
    ];
    let condition = (bytes(20), test).prop_map(|(key, test)| Condition { key, test });
    (vec(condition, 0..4), vec(action(), 0..6), vec(action(), 0..3))
        .prop_map(|(conditions, then, otherwise)| Txn {
            is_divisible: then.len() % 2 == 1,
            conditions,
            then,
            otherwise,
        })
        .boxed()
}

fn op_of_client() -> BoxedStrategy<Op> {
    let txn = txn().prop_map(|txn| Op::Txn(Box::new(txn)));
    prop_oneof![2 => op_on_key(), 1 => Just(Op::Settle), 3 => txn].boxed()
}

/// A command of version 1, in a session.
pub(super) fn command() -> impl Strategy<Value = Command> {
    (session(), count(), count(), op_in_session()).prop_map(|(session, number, low, op)| Command {
        writer: session.into(),
        number,
        low,
        op,
    })
}

/// A command of version 2, of a client without a session.
pub(super) fn command_of_client() -> impl Strategy<Value = Command> {
    let numbers = (count(), count(), count());
    (any::<u128>(), numbers, op_of_client()).prop_map(|(id, (until, number, low), op)| {
        let valid_until = LogTime(until);
        let writer = if low == 0 {
            Writer::Keyed { id, valid_until }
        } else {
            Writer::Client { id, valid_until }
        };
        let op = if op == Op::Settle && until == 1 { Op::Release } else { op };
        Command { writer, number, low, op }
    })
}

fn range() -> BoxedStrategy<Range> {
    let content = select(vec![
        RangeContent::Values,
        RangeContent::Keys,
        RangeContent::Count,
        RangeContent::Transitions,
        RangeContent::Details,
        RangeContent::DetailedTransitions,
    ]);
    let range = (bytes(20), bytes(20), any::<u32>(), content, any::<bool>());
    let range = range.prop_map(|(start, end, limit, content, reverse)| Range {
        start,
        end,
        limit,
        content,
        reverse,
        ..Range::default()
    });
    range.boxed()
}

fn query() -> BoxedStrategy<Query> {
    prop_oneof![
        vec(bytes(20), 0..5).prop_map(Query::Keys),
        range().prop_map(Query::Range),
        any::<u64>().prop_map(|ms| Query::RevisionAt(if ms % 2 == 0 {
            crate::kv::Moment::Date(ms)
        } else {
            crate::kv::Moment::Ago(ms)
        })),
        (range(), count()).prop_map(|(range, revision)| Query::Range(range).at(revision)),
        (vec(bytes(20), 0..5), count()).prop_map(|(keys, revision)| Query::Keys(keys).at(revision)),
        (range(), count()).prop_map(|(range, after)| Query::Changes { range, after }),
        range().prop_map(|range| LeaseQuery::Range(range).into()),
        (bytes(20), bytes(20)).prop_map(|(lease, start)| LeaseQuery::Keys { lease, start }.into()),
        vec(bytes(20), 0..5).prop_map(|keys| LeaseQuery::OfKeys(keys).into()),
    ]
    .boxed()
}

pub(super) fn request() -> BoxedStrategy<Request> {
    let asked = prop_oneof![
        4 => op_in_session().prop_map(RequestOp::Write),
        1 => bytes(20).prop_map(|key| RequestOp::Get { key }),
        1 => (bytes(20), slot()).prop_map(|(key, at_least)| RequestOp::GetStale { key, at_least }),
        1 => query().prop_map(RequestOp::Query),
        1 => (query(), slot()).prop_map(|(query, at_least)| RequestOp::QueryStale { query, at_least }),
        1 => select(vec![RequestOp::Status, RequestOp::FinishUpgrade, RequestOp::Nodes]),
        1 => members::request().prop_map(|request| RequestOp::Members(Box::new(request))),
        1 => super::cluster_config::request().prop_map(|request| RequestOp::ClusterConfig(Box::new(request))),
        1 => members::init().prop_map(|request| RequestOp::Init(Box::new(request))),
        1 => (range(), any::<bool>(), count()).prop_map(|(range, reports_emptied, after)| RequestOp::Watch {
            range: Range { reports_emptied, ..range },
            after,
        }),
        1 => any::<u64>().prop_map(|request_id| RequestOp::Unwatch { request_id }),
    ];
    let in_session =
        (any::<u32>(), session(), count(), count(), asked).prop_map(|(deadline_ms, session, number, low, op)| {
            Request { deadline_ms, writer: session.into(), number, low, op }
        });
    let of_client =
        (any::<u32>(), command_of_client()).prop_map(|(deadline_ms, Command { writer, number, low, op })| Request {
            deadline_ms,
            writer,
            number,
            low,
            op: RequestOp::Write(op),
        });
    prop_oneof![3 => in_session, 1 => of_client].boxed()
}

fn versioned() -> impl Strategy<Value = Versioned> {
    (bytes(60), count(), count()).prop_map(|(value, created, version)| Versioned { value, created, version })
}

fn txn_answer() -> BoxedStrategy<TxnAnswer> {
    let error = select(&ActionError::ALL);
    let answer = prop_oneof![
        Just(ActionAnswer::Done),
        Just(ActionAnswer::Absent),
        (versioned(), option::of(count())).prop_map(|(value, ttl_ms)| ActionAnswer::Found { value, ttl_ms }),
        any::<i64>().prop_map(ActionAnswer::Number),
        bytes(20).prop_map(ActionAnswer::Decimal),
        count().prop_map(ActionAnswer::Length),
        error.prop_map(ActionAnswer::Failed),
    ];
    (any::<bool>(), vec(answer, 0..6)).prop_map(|(held, answers)| TxnAnswer { held, answers }).boxed()
}

fn page() -> BoxedStrategy<Page> {
    let entry =
        (bytes(20), versioned(), option::of(count())).prop_map(|(key, value, ttl_ms)| Entry { key, value, ttl_ms });
    let ends = (count(), option::of(bytes(20)), any::<bool>());
    (vec(entry, 0..4), vec(bytes(20), 0..3), ends)
        .prop_map(|(entries, removed, (count, next, is_compacted))| Page {
            entries,
            removed,
            count,
            next,
            is_compacted,
        })
        .boxed()
}

pub(super) fn answer() -> BoxedStrategy<Answer> {
    let previous = prop_oneof![Just(Previous::NotAsked), Just(Previous::Absent), versioned().prop_map(Previous::Was),];
    prop_oneof![
        slot().prop_map(|opened| Answer::Opened { opened }),
        Just(Answer::Closed),
        previous.prop_map(|previous| Answer::Written { previous }),
        versioned().prop_map(|current| Answer::Exists { current }),
        Just(Answer::NotFound),
        option::of(versioned()).prop_map(|current| Answer::CasFailed { current }),
        versioned().prop_map(Answer::Found),
        txn_answer().prop_map(Answer::Txn),
        page().prop_map(|page| Answer::Page(page.into())),
        Just(Answer::Never),
        any::<u16>().prop_map(Answer::Version),
    ]
    .boxed()
}

fn node_list() -> BoxedStrategy<NodeList> {
    let role = select(vec![NodeRole::Unknown, NodeRole::Leader, NodeRole::Follower]);
    let nodes = btree_map(node(), (role, ".{0,20}", ".{0,20}", ".{0,20}"), 0..5);
    (any::<u16>(), count(), count(), nodes)
        .prop_map(|(version, log_time, config, nodes)| {
            let record = |(node, (role, advertise, debug, redis))| NodeRecord { node, role, advertise, debug, redis };
            NodeList { version, log_time: LogTime(log_time), config, nodes: nodes.into_iter().map(record).collect() }
        })
        .boxed()
}

fn key_changes() -> impl Strategy<Value = KeyChanges> {
    let change = (count(), bytes(20), option::of(bytes(40))).prop_map(|(revision, key, value)| KeyChange {
        revision,
        key,
        value,
    });
    let write = (1..9u64, 0..9u64, any::<bool>()).prop_map(|(first, more, is_divisible)| crate::kv::WriteSpan {
        first,
        last: first + more,
        is_divisible,
    });
    let emptied =
        (count(), bytes(20), bytes(20)).prop_map(|(revision, start, end)| crate::kv::Emptied { revision, start, end });
    (count(), any::<u32>(), vec(change, 0..4), vec(write, 0..2), vec(emptied, 0..2)).prop_map(
        |(revision, age_ms, changes, writes, emptied)| KeyChanges {
            revision,
            age_ms,
            changes,
            writes: writes.into(),
            emptied: emptied.into(),
        },
    )
}

fn served() -> BoxedStrategy<Served> {
    let done = (slot(), count(), answer()).prop_map(|(slot, revision, answer)| Done { slot, revision, answer }).boxed();
    let stale = (slot(), count(), any::<u32>(), option::of(versioned()))
        .prop_map(|(slot, revision, age_ms, found)| Served::Stale { slot, revision, age_ms, found });
    prop_oneof![
        4 => done.clone().prop_map(Served::Done),
        1 => (done, any::<u32>()).prop_map(|(done, age_ms)| Served::StaleDone { done, age_ms }),
        1 => stale,
        1 => ".{0,50}".prop_map(Served::Status),
        1 => node_list().prop_map(Served::Nodes),
        1 => members::view().prop_map(|view| Served::Members(Box::new(view))),
        1 => super::cluster_config::stored().prop_map(|stored| Served::ClusterConfig(stored.into())),
        1 => key_changes().prop_map(Served::Changes),
        1 => count().prop_map(|after| Served::Compacted { after }),
        1 => Just(Served::Unwatched),
    ]
    .boxed()
}

pub(super) fn reply() -> BoxedStrategy<Reply> {
    let code = |unknown: bool| select(Code::ALL.into_iter().filter(|c| c.is_unknown() == unknown).collect::<Vec<_>>());
    let outcome = prop_oneof![
        3 => served().prop_map(Outcome::Done),
        1 => (code(false), option::of(select(crate::wire::RefusalCause::ALL.to_vec())), any::<u32>(), ".{0,20}").prop_map(|(code, cause, retry_after_ms, detail)| Outcome::NotDone {
            code,
            retry_after_ms,
            detail, cause }),
        1 => code(true).prop_map(|code| Outcome::Unknown { code }),
    ];
    (outcome, option::of((node(), ".{0,20}".prop_map(Arc::from))))
        .prop_map(|(outcome, leader)| Reply { outcome, leader })
        .boxed()
}
