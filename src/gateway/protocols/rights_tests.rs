//! Every operation of every port, for every kind of user. The examples follow from the operations: each `match` below
//! leads from one variant to the next, so a new variant does not compile until it has an example.

use super::api::testing::{answers, call, open_channel, routes};
use super::debug::Command;
use super::http::request::Page;
use crate::access::Right;
use crate::access::{Denied, Identity, SecretHash, Users};
use crate::rights::*;
use crate::testing::Bench;
use bytes::Bytes;
use synod_command::{DataCommand, FaultCommand};
use synod_paxos::NodeId;
use synod_paxos::Slot;
use synod_proto::cluster_config::ConfigRequest;
use synod_proto::kv::{self, Action, Condition, LeaderLoad, LeaseQuery, LoadStep, Op, Query, Txn};
use synod_proto::kv::{Answer, Done, Entry, Expect, Range, Test, Ttl, Versioned};
use synod_proto::wire::channel::Call;
use synod_proto::wire::{Frame, Outcome, RequestOp, Served};
use synod_proto::wire::{InitRequest, MembersOp, MembersRequest};
use synod_proto::wire::{Request, Secret, frame};

/// All keys in the examples begin with this, and nothing else contains it.
const PREFIX: &[u8] = b"app/";
const KEY: Bytes = Bytes::from_static(b"app/x");
const VALUE: Bytes = Bytes::from_static(b"value");

/// The examples that a chain of variants gives.
fn all<T>(next: impl Fn(Option<&T>) -> Option<T>) -> Vec<T> {
    let mut all: Vec<T> = Vec::new();
    while let Some(more) = next(all.last()) {
        all.push(more);
    }
    all
}

fn next_action(last: Option<&Action>) -> Option<Action> {
    let key = KEY;
    let lease = KEY;
    let ttl = Ttl::Never;
    Some(match last {
        None => Action::Get { key },
        Some(Action::Get { .. }) => Action::Put { key, value: VALUE, ttl },
        Some(Action::Put { .. }) => Action::Del { key },
        Some(Action::Del { .. }) => Action::Expire { key, ttl },
        Some(Action::Expire { .. }) => Action::Add { key, by: 1 },
        Some(Action::Add { .. }) => Action::AddDecimal { key, by: VALUE },
        Some(Action::AddDecimal { .. }) => Action::Append { key, suffix: VALUE },
        Some(Action::Append { .. }) => Action::SetRange { key, offset: 0, part: VALUE },
        Some(Action::SetRange { .. }) => Action::Grant { lease, ttl_ms: 1 },
        Some(Action::Grant { .. }) => Action::KeepAlive { lease },
        Some(Action::KeepAlive { .. }) => Action::Revoke { lease },
        Some(Action::Revoke { .. }) => Action::PutWithLease { key, value: VALUE, lease },
        Some(Action::PutWithLease { .. }) => Action::Attach { key, lease },
        Some(Action::Attach { .. }) => return None,
    })
}

fn next_write(last: Option<&Op>) -> Option<Op> {
    let key = KEY;
    let value = VALUE;
    let want_previous = false;
    Some(match last {
        None => Op::Open,
        Some(Op::Open) => Op::Close,
        Some(Op::Close) => Op::Put { key, value, if_absent: false, want_previous },
        Some(Op::Put { .. }) => Op::Del { key, want_previous },
        Some(Op::Del { .. }) => Op::DelPrefix { prefix: key },
        Some(Op::DelPrefix { .. }) => Op::Cas { key, expect: Expect::Version(1), value, want_previous },
        Some(Op::Cas { .. }) => Op::Settle,
        Some(Op::Settle) => Op::Release,
        Some(Op::Release) => Op::Txn(Box::default()),
        Some(Op::Txn(_)) => Op::Load(Box::new(kv::Load {
            key,
            kind: 1,
            continues: None,
            if_absent: false,
            ttl: Ttl::Never,
            elements: Vec::new(),
        })),
        Some(Op::Load(_)) => Op::LeaderLoad(Box::new(LeaderLoad {
            key,
            step: LoadStep::Measure,
            if_absent: false,
            ttl: Ttl::Never,
            elements: Vec::new(),
        })),
        // No client's frame decodes to a program or to effects.
        Some(Op::LeaderLoad(_) | Op::Program(_) | Op::Effects(_)) => return None,
    })
}

/// Transactions with one key each, in every place where a transaction can name one.
fn transactions() -> Vec<Txn> {
    let condition = Condition { key: KEY, test: Test::Absent };
    let conditional = Txn { conditions: vec![condition], ..Txn::default() };
    let then = all(next_action).into_iter().map(Txn::of);
    let otherwise = all(next_action).into_iter().map(|action| Txn { otherwise: vec![action], ..Txn::default() });
    [conditional].into_iter().chain(then).chain(otherwise).collect()
}

fn next_query(last: Option<&Query>) -> Option<Query> {
    let range = Range::of_prefix(PREFIX);
    Some(match last {
        None => Query::Keys(vec![KEY]),
        Some(Query::Keys(_)) => Query::Range(range),
        Some(Query::Range(_)) => Query::Changes { range, after: 1 },
        Some(Query::Changes { .. }) => LeaseQuery::Range(range).into(),
        Some(Query::Leases(LeaseQuery::Range(_))) => LeaseQuery::keys(KEY).into(),
        Some(Query::Leases(LeaseQuery::Keys { .. })) => LeaseQuery::OfKeys(vec![KEY]).into(),
        Some(Query::Leases(LeaseQuery::OfKeys(_))) => Query::Keys(vec![KEY]).at(1),
        Some(Query::At { query, .. }) if matches!(**query, Query::Keys(_)) => Query::Range(range).at(1),
        Some(Query::At { revision: 1, .. }) => Query::Range(range.with_details()).at(2),
        // The revision at a time names no key.
        Some(Query::At { .. } | Query::RevisionAt(_)) => return None,
    })
}

fn next_request(last: Option<&RequestOp>) -> Option<RequestOp> {
    let key = KEY;
    let at_least = Slot(1);
    Some(match last {
        None => RequestOp::Write(Op::Open),
        Some(RequestOp::Write(_)) => RequestOp::Get { key },
        Some(RequestOp::Get { .. }) => RequestOp::GetStale { key, at_least },
        Some(RequestOp::GetStale { .. }) => RequestOp::Query(Query::Keys(vec![key])),
        Some(RequestOp::Query(_)) => RequestOp::QueryStale { query: Query::Keys(vec![key]), at_least },
        Some(RequestOp::QueryStale { .. }) => RequestOp::Watch { range: Range::of_key(key), after: 1 },
        Some(RequestOp::Watch { .. }) => RequestOp::Unwatch { request_id: 1 },
        Some(RequestOp::Unwatch { .. }) => RequestOp::Elements { key, version: 0, rank: 0 },
        Some(RequestOp::Elements { .. }) => RequestOp::Status,
        Some(RequestOp::ReadProgram(_) | RequestOp::ReplyPart { .. } | RequestOp::WritePart(_)) => {
            unreachable!("only nodes send it")
        }
        Some(RequestOp::Status) => RequestOp::Nodes,
        Some(RequestOp::Nodes) => RequestOp::FinishUpgrade,
        Some(RequestOp::FinishUpgrade) => members(MembersOp::List),
        Some(RequestOp::Members(request)) => match request.op {
            MembersOp::List => members(MembersOp::Change { add: Vec::new(), remove: vec![NodeId(1)] }),
            MembersOp::Change { .. } => members(MembersOp::Cancel),
            MembersOp::Cancel => members(MembersOp::Prefer(Vec::new())),
            MembersOp::Prefer(_) => members(MembersOp::Leader(NodeId(1))),
            MembersOp::Leader(_) => RequestOp::Init(Box::new(InitRequest { is_trial: true, founders: Vec::new() })),
        },
        Some(RequestOp::Init(_)) => {
            RequestOp::ClusterConfig(Box::new(ConfigRequest { as_voter: false, voter: None, replacement: None }))
        }
        Some(RequestOp::ClusterConfig(_)) => return None,
    })
}

fn members(op: MembersOp) -> RequestOp {
    RequestOp::Members(Box::new(MembersRequest { config: 0, op }))
}

fn is_for_admins(op: &RequestOp) -> bool {
    matches!(op, RequestOp::FinishUpgrade | RequestOp::Init(_) | RequestOp::ClusterConfig(_))
        || matches!(op, RequestOp::Members(request) if request.op != MembersOp::List)
}

/// Every request, with every write and every query in it.
fn requests() -> Vec<RequestOp> {
    let writes = all(next_write).into_iter();
    let writes = writes.chain(transactions().into_iter().map(|txn| Op::Txn(Box::new(txn))));
    let writes = writes.map(RequestOp::Write);
    let queries = all(next_query).into_iter().flat_map(|query| {
        let stale = RequestOp::QueryStale { query: query.clone(), at_least: Slot(1) };
        [RequestOp::Query(query), stale]
    });
    all(next_request).into_iter().chain(writes).chain(queries).collect()
}

/// Whether the bytes of a request contain a key.
fn names_keys(op: &RequestOp) -> bool {
    let request = Frame::Request(Request::without_session(op.clone()));
    let bytes = frame::encode_to_bytes(&request, 1);
    bytes.windows(PREFIX.len()).any(|window| window == PREFIX)
}

fn changes_keys(op: &RequestOp) -> bool {
    op.write().is_some_and(|op| match op {
        Op::Txn(txn) => txn.may_write(),
        Op::Open
        | Op::Settle
        | Op::Put { .. }
        | Op::Del { .. }
        | Op::Cas { .. }
        | Op::Release
        | Op::DelPrefix { .. }
        | Op::Load(_)
        | Op::LeaderLoad(_)
        | Op::Program(_)
        | Op::Effects(_) => true,
        Op::Close => false,
    })
}

fn identity(byte: u8) -> Identity {
    Identity::Secret(SecretHash::of(&Secret::of_bits([byte; 20])))
}

fn users() -> Users {
    let hash = |byte| SecretHash::of(&Secret::of_bits([byte; 20]));
    let lines = [
        format!("other {} write=other/ read=apple", hash(1)),
        format!("reader {} read=app/", hash(2)),
        format!("writer {} write=app/", hash(3)),
        format!("admin {} admin", hash(4)),
    ];
    lines.join("\n").parse().unwrap()
}

const NOBODY: Identity = Identity::Nobody;

/// Stands in for the store. It asserts that `user` may make this request, independently of the code under test.
fn serve(user: u8, op: &RequestOp) {
    let is_admin = user == 4;
    assert!((1..=4).contains(&user), "{op:?} of a stranger");
    assert!(user != 1 || !names_keys(op), "{op:?} of a user with another prefix");
    assert!(user != 2 || !changes_keys(op), "{op:?} of a user who may only read");
    assert!(is_admin || !is_for_admins(op), "{op:?} of a user who is no admin");
}

#[test]
fn attaching_needs_the_right_to_write_both_the_key_and_the_lease() {
    let users = users();
    for (key, lease, is_allowed) in
        [("other/k", "other/l", true), ("other/k", "apple", false), ("apple", "other/l", false)]
    {
        for action in [Action::attach(key, lease), Action::put_with_lease(key, "", lease)] {
            let op = RequestOp::Write(Op::Txn(Box::new(Txn::of(action))));
            let verdict = of_request(&op, &mut |needed| users.judge(&identity(1), needed));
            assert_eq!(verdict.is_ok(), is_allowed, "{op:?}");
        }
    }
}

#[test]
fn page_of_a_lease_needs_the_right_to_every_key_that_it_shows() {
    let stale = RequestOp::QueryStale { query: LeaseQuery::keys(KEY).into(), at_least: Slot(1) };
    assert!(lists_lease_keys(&stale) && !lists_lease_keys(&RequestOp::Query(Query::Keys(vec![KEY]))));

    let users = users();
    for (key, next, is_allowed) in [("app/1", "app/2", true), ("a", "app/2", false), ("app/1", "staff/1", false)] {
        let value = Versioned { value: Bytes::new(), created: 1, version: 1 };
        let entries = vec![Entry { key: key.into(), value, ttl_ms: None }];
        let page = kv::Page { entries, next: Some(next.into()), ..kv::Page::default() };
        let done = Done { slot: Slot(1), revision: 1, answer: Answer::Page(Box::new(page)) };
        for served in [Served::Done(done.clone()), Served::StaleDone { done, age_ms: 0 }] {
            let verdict = of_lease_keys(&Outcome::Done(served), &mut |needed| users.judge(&identity(2), needed));
            assert_eq!(verdict.is_ok(), is_allowed, "{key} {next}");
        }
    }
}

#[test]
fn every_request_needs_the_right_to_every_key_that_it_names() {
    let users = users();
    let judge = |identity: &Identity, op: &RequestOp| -> Result<(), Denied> {
        of_request(op, &mut |needed| users.judge(identity, needed))
    };
    for op in requests() {
        assert!(judge(&NOBODY, &op).is_err(), "{op:?}");
        for user in 0..=4 {
            // User 0 has a secret that is not in the file.
            let verdict = judge(&identity(user), &op);
            if verdict.is_ok() {
                serve(user, &op);
            }
            let is_for_admins = is_for_admins(&op);
            let expected = match user {
                0 => false,
                1 => !names_keys(&op) && !is_for_admins,
                2 => !changes_keys(&op) && !is_for_admins,
                3 => !is_for_admins,
                _ => true,
            };
            assert_eq!(verdict.is_ok(), expected, "user {user}: {op:?}: {verdict:?}");
        }
    }
}

#[test]
fn owner_may_do_in_its_prefix_what_a_writer_may() {
    let users: Users = "owner no-secret own=app/\nwriter no-secret write=app/\nother no-secret own=b/".parse().unwrap();
    for op in requests() {
        let [owner, writer, other] = ["owner", "writer", "other"].map(|name| {
            of_request(&op, &mut |needed| users.judge(&Identity::Certificate(name.into()), needed)).is_ok()
        });
        assert_eq!(owner, writer, "{op:?}");
        assert_eq!(other, writer && !names_keys(&op), "{op:?}");
    }
}

#[test]
fn a_request_for_keys_of_several_prefixes_needs_the_right_to_all_of_them() {
    let users = users();
    let own = KEY;
    let foreign = Bytes::from_static(b"other/x");
    let put = |key: &Bytes| Action::Put { key: key.clone(), value: VALUE, ttl: Ttl::Never };
    let txn =
        |keys: [&Bytes; 2]| RequestOp::Write(Op::Txn(Box::new(Txn { then: keys.map(put).into(), ..Txn::default() })));
    let range = |start: &'static [u8], end: &'static [u8]| {
        RequestOp::Query(Query::Range(Range {
            start: Bytes::from_static(start),
            end: Bytes::from_static(end),
            ..Range::default()
        }))
    };
    let keys = |keys: [&Bytes; 2]| RequestOp::Query(Query::Keys(keys.map(Bytes::clone).into()));
    for (op, is_permitted) in [
        (txn([&own, &own]), true),
        (txn([&own, &foreign]), false),
        (txn([&foreign, &own]), false),
        (keys([&own, &own]), true),
        (keys([&own, &foreign]), false),
        (range(b"app/a", b"app/b"), true),
        (range(b"app/a", b"b"), false),
        (range(b"", b""), false),
    ] {
        let verdict = of_request(&op, &mut |needed| users.judge(&identity(3), needed));
        assert_eq!(verdict.is_ok(), is_permitted, "{op:?}: {verdict:?}");
    }
}

/// A valid call of a route, for keys with the prefix. `None`: the route names no key.
fn call_of(method: &'static str, path: &str) -> Option<Call> {
    // The lease lock/app/x/1, with the lock since revision 3.
    const HOLD: &str = "AAAAAAAAAAMAAQABAApsb2NrL2FwcC94LzE";

    let (fixed, _) = path.split_once('{').unwrap_or((path, ""));
    Some(match (method, fixed) {
        (_, "/v1" | "/v1/members" | "/v1/openapi.json") => return None,
        (_, "/v1/keys/" | "/v1/leases/") => call(method, fixed, "app/x", ""),
        (_, "/v1/holds/") => call(method, fixed, HOLD, ""),
        (_, "/v1/locks/") => call(method, fixed, "app/x", r#"{"lease":"lock/app/x/1"}"#),
        (_, "/v1/renewals") => call(method, fixed, "", &format!(r#"{{"holds":["{HOLD}"]}}"#)),
        (_, "/v1/txn") => call(method, fixed, "", r#"{"then":[{"op":"delete","key":"app/x"}]}"#),
        ("POST", "/v1/leases") => call(method, fixed, "", r#"{"ttl_ms":1,"prefix":"app/"}"#),
        (_, "/v1/elements") => call(method, "/v1/elements?key=app/x", "", ""),
        _ => call(method, &format!("{fixed}?prefix=app/"), "", ""),
    })
}

#[test]
fn every_call_on_a_channel_needs_the_rights_to_its_keys() {
    let users = "other no-secret own=other/\nreader no-secret read=app/ read=lock/app/\nowner no-secret own=app/";
    for call in routes().filter_map(|(method, path)| call_of(method, path)) {
        for (user, is_allowed) in [("other", false), ("reader", call.method == "GET"), ("owner", true)] {
            let mut bench = Bench::new(Some(users));
            let id = open_channel(&mut bench, user);
            bench.send(id, &call.encode(1));
            let is_refused = answers(&mut bench, id).iter().any(|(head, _)| head.status == 403);
            assert_eq!(is_refused, !is_allowed, "{user}: {call:?}");
            assert!(is_allowed || bench.requests().is_empty(), "{user}: {call:?}");
        }
    }
}

#[test]
fn channel_closes_when_its_user_loses_a_right() {
    let mut bench = Bench::new(Some("ann no-secret write=app/\nbob no-secret write=app/"));
    let [ann, bob] = ["ann", "bob"].map(|user| open_channel(&mut bench, user));
    bench.set_users("ann no-secret read=app/\nbob no-secret write=app/");
    assert_eq!([ann, bob].map(|id| bench.is_open(id)), [false, true]);
}

fn next_command(last: Option<&Command>) -> Option<Command> {
    Some(match last {
        None => Command::Help,
        Some(Command::Help) => Command::Ping,
        Some(Command::Ping) => Command::Ready,
        Some(Command::Ready) => Command::Auth { secret: Secret::of_bits([0; 20]) },
        Some(Command::Auth { .. }) => Command::Quit,
        Some(Command::Quit) => Command::Data(DataCommand::FinishUpgrade),
        Some(Command::Data(_)) => Command::Status,
        Some(Command::Status) => Command::Du(Default::default()),
        Some(Command::Du(_)) => Command::Peers,
        Some(Command::Peers) => Command::Ballots,
        Some(Command::Ballots) => Command::Slots { from: None, count: 1 },
        Some(Command::Slots { .. }) => Command::Digests { from: None, count: 1 },
        Some(Command::Digests { .. }) => Command::Entries { from: Slot(1), last: Slot(1) },
        Some(Command::Entries { .. }) => Command::Archived,
        Some(Command::Archived) => Command::Sessions { count: 1 },
        Some(Command::Sessions { .. }) => Command::Top,
        Some(Command::Top) => Command::Timers,
        Some(Command::Timers) => Command::Config,
        Some(Command::Config) => Command::Metrics,
        Some(Command::Metrics) => Command::Snapshot,
        Some(Command::Snapshot) => Command::Scrub { now: true },
        Some(Command::Scrub { .. }) => Command::Tail { count: 1 },
        Some(Command::Tail { .. }) => Command::Follow,
        Some(Command::Follow) => Command::TailAfter { seen: 0 },
        Some(Command::TailAfter { .. }) => Command::On { node: NodeId(2), line: b"ping".into() },
        Some(Command::On { .. }) => Command::Report { events: 1, rows: (1, 1) },
        Some(Command::Report { .. }) => Command::ElectionReport,
        Some(Command::ElectionReport) => Command::Trace { events: 1 },
        Some(Command::Trace { .. }) => Command::Fault(FaultCommand::Clear),
        Some(Command::Fault(_)) => return None,
    })
}

#[test]
fn the_debug_port_is_for_admins_except_for_a_few_commands() {
    let users = users();
    for (place, command) in all(next_command).into_iter().enumerate() {
        // The first six commands show nothing private, or are authorized later as a request. Every user may run
        // `status`, and `du`, which checks its prefix later.
        let expected = match place {
            0..6 => [true; 4],
            6 | 7 => [false, false, true, true],
            _ => [false, false, false, true],
        };
        let who = [NOBODY, identity(0), identity(3), identity(4)];
        let verdicts = who.map(|who| users.judge(&who, command.right()).is_ok());
        assert_eq!(verdicts, expected, "{command:?}");
    }
}

#[test]
fn monitor_gains_only_diagnostic_commands() {
    let commands = all(next_command).into_iter().filter(|command| command.right() == Right::Monitor);
    let expected = [
        Command::Peers,
        Command::Top,
        Command::Metrics,
        Command::On { node: NodeId(2), line: b"ping".into() },
        Command::Report { events: 1, rows: (1, 1) },
        Command::ElectionReport,
        Command::Trace { events: 1 },
    ];
    assert_eq!(Vec::from_iter(commands), expected);
}

#[test]
fn probes_need_no_user_and_measurements_have_a_port_of_their_own() {
    for page in [Page::Index, Page::Live, Page::Ready] {
        assert_eq!([true, false].map(|is_public| page.right(is_public)), [Right::Nothing; 2]);
    }
    assert_eq!(Page::Metrics.right(true), Right::Nothing);
    assert_eq!(Page::Metrics.right(false), Right::Monitor);
}
