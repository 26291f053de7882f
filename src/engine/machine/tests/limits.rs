//! What a limit counts, and which writes it refuses.

use super::chains::record_pauses;
use super::cluster::NEWEST;
use super::eviction::{SOON, Store, txn};
use super::programs::{answer, hold_votes, program, reply};
use crate::kv::testing::put_of;
use crate::kv::{Action, Command, Op, Overheads, State, Txn, Writer};
use crate::machine::admission::limits::{OpenGrowth, growth_of};
use std::time::Duration;
use synod_paxos::LogTime;
use synod_proto::cluster_config::{ConfigRequest, Limit, Replacement, Scope};
use synod_proto::wire::{Code, Outcome, RequestOp};

/// Ten keys of [`Store::fill`] fit this limit, and eleven do not.
const LIMIT: u64 = 100_000;

fn prefix(text: &'static str) -> Scope {
    Scope::Prefix(text.into())
}

fn del(key: &'static str) -> Op {
    Op::Del { key: key.into(), want_previous: false }
}

impl Store {
    /// A cluster in which `shop/` has reached its limit.
    fn with_full_shop() -> Store {
        let mut store = Store::start(NEWEST);
        store.limit([(prefix("shop/"), LIMIT)]);
        store.fill("shop/", 10);
        store
    }

    fn limit<const N: usize>(&mut self, limits: [(Scope, u64); N]) {
        let limits = limits.map(|(scope, bytes)| Limit { scope, bytes });
        self.cluster.machine_mut(self.leader).state.set_limits(&limits);
    }

    fn run(&mut self, text: &str) -> String {
        let request = self.cluster.write(self.leader, program(text));
        self.cluster.run(SOON);
        reply(&self.cluster, request)
    }

    /// The message that refuses `op`.
    fn refusal(&mut self, op: Op) -> String {
        let request = self.cluster.write(self.leader, op);
        self.cluster.run(SOON);
        match &self.cluster.reply(request).unwrap().outcome {
            Outcome::NotDone { code: Code::NoSpace, detail, .. } => detail.clone(),
            other => panic!("{other:?}"),
        }
    }

    fn assert_counts_match(&self) {
        for limited in self.state().limits() {
            let keys = self.state().stored_from(b"").filter(|(key, _)| limited.covers(key));
            let sum: u64 = keys.map(|(_, stored)| stored.usage(Overheads::NEWEST)).sum();
            assert_eq!(limited.used_bytes, sum, "{limited:?}");
        }
    }
}

#[test]
fn full_prefix_refuses_growth() {
    let mut store = Store::with_full_shop();
    let value = || vec![0; 5_000];
    let otherwise = Txn { otherwise: vec![Action::put("shop/new", value())], ..Txn::of(Action::put("other", "v")) };
    for op in [
        put_of("shop/new", value()),
        put_of("shop/000", vec![0; 15_000]),
        txn([Action::put("other", "v"), Action::put("shop/new", value())]),
        txn([Action::Append { key: "shop/000".into(), suffix: value().into() }]),
        txn([Action::SetRange { key: "shop/000".into(), offset: 15_000, part: "x".into() }]),
        Op::Txn(Box::new(otherwise)),
    ] {
        assert!(store.refusal(op).starts_with("limit of shop/: "));
    }
    assert!(store.run("fill shop/new 5000").starts_with("limit of shop/: "));
    assert_eq!((store.count("shop/"), store.count("other")), (10, 0));
}

#[test]
fn other_prefixes_notice_nothing() {
    let mut store = Store::with_full_shop();
    store.fill("shop", 11);
    let replies = store.run("fill before 5000;fill shop/new 5000;fill shop0 5000");
    assert!(replies.starts_with(";limit of shop/") && replies.ends_with("`;;"), "{replies}");
    assert_eq!(store.cluster.machine(store.leader).quota_refusals(), 0);
}

#[test]
fn writes_that_do_not_grow_pass_an_exceeded_limit() {
    let mut store = Store::with_full_shop();
    store.limit([(prefix("shop/"), LIMIT / 2)]);
    for op in [
        put_of("shop/000", vec![1; 9_800]),
        txn([Action::Del { key: "shop/001".into() }, Action::put("shop/new", vec![0; 9_000])]),
        del("shop/002"),
    ] {
        assert_eq!(store.write(op), Ok(()));
    }
    assert!(!store.run("fill shop/003 10;take shop/004 0").contains("limit"));
    store.assert_counts_match();
}

#[test]
fn first_ttl_uses_the_reserve() {
    let mut store = Store::with_full_shop();
    store.limit([(prefix("shop/"), store.state().limits()[0].used_bytes)]);
    let ttl = crate::kv::Ttl::After(60_000);
    assert_eq!(store.write(txn([Action::Expire { key: "shop/000".into(), ttl }])), Ok(()));
    assert!(!store.run("expire shop/001 60000").contains("limit"));
    assert_eq!(store.state().expiring_keys(), 2);
}

#[test]
fn shrinking_elsewhere_buys_no_space() {
    let mut store = Store::with_full_shop();
    store.fill("other", 1);
    let moved = txn([Action::Del { key: "other000".into() }, Action::put("shop/new", vec![0; 5_000])]);
    assert!(store.refusal(moved).starts_with("limit of shop/"));
}

#[test]
fn open_writes_count() {
    let mut store = Store::start(NEWEST);
    store.limit([(prefix("shop/"), LIMIT)]);
    hold_votes(&mut store.cluster);
    let mut requests = Vec::new();
    for key in 0..10 {
        requests.push(store.cluster.write(store.leader, put_of(format!("shop/n{key}"), vec![0; 9_800])));
        requests.push(store.cluster.write(store.leader, program(&format!("fill shop/p{key} 9800"))));
        store.cluster.run(Duration::from_millis(1));
    }
    store.cluster.release();
    store.cluster.run(20 * SOON);
    assert_eq!(store.count("shop/"), 10);
    assert_eq!(answer(&store.cluster, requests[18]).map(drop), Err(Code::Busy));

    // They no longer count once they are applied.
    store.write(del("shop/n0")).unwrap();
    store.fill("shop/", 1);
}

#[test]
fn freed_key_is_credited_once() {
    let mut store = Store::start(NEWEST);
    store.limit([(prefix("shop/"), LIMIT)]);
    store.write(put_of("shop/old", vec![0; 90_000])).unwrap();
    hold_votes(&mut store.cluster);
    for key in 0..5 {
        let actions = [Action::Del { key: "shop/old".into() }, Action::put(format!("shop/{key}"), vec![0; 90_000])];
        store.cluster.write(store.leader, txn(actions));
    }
    store.cluster.run(SOON);
    store.cluster.release();
    store.cluster.run(20 * SOON);
    assert_eq!((store.count("shop/0"), store.count("shop/")), (1, 1));
}

#[test]
fn open_delete_makes_a_refusal_transient() {
    for delete in [del("shop/000"), program("take shop/000 0"), Op::DelPrefix { prefix: "shop/00".into() }] {
        let mut store = Store::with_full_shop();
        hold_votes(&mut store.cluster);
        store.cluster.write(store.leader, delete);
        assert_eq!(store.write(put_of("shop/new", vec![0; 9_000])), Err(Code::Busy));
        assert_eq!(store.write(put_of("shop/new", vec![0; 101_000])), Err(Code::NoSpace));
        store.cluster.release();
        store.cluster.run(20 * SOON);
        assert_eq!(store.write(put_of("shop/new", vec![0; 9_000])), Ok(()));
    }
}

#[test]
fn locks_count_below_their_names() {
    let mut store = Store::with_full_shop();
    for key in ["lock/shop/x", "lock-queue/shop/x"] {
        assert!(store.refusal(put_of(key, vec![0; 5_000])).starts_with("limit of shop/"));
    }
    store.write(put_of("lock/team/x", vec![0; 5_000])).unwrap();

    // A real lock uses the reserve.
    store.limit([(prefix("shop/"), store.state().limits()[0].used_bytes), (prefix("team/"), LIMIT)]);
    store.write(txn([Action::put_with_ttl("lock/shop/x", "holder", Duration::from_secs(60))])).unwrap();
    assert!(store.state().limits()[1].used_bytes > 5_000);
    store.assert_counts_match();
}

#[test]
fn leases_count_below_their_ids() {
    let mut store = Store::start(NEWEST);
    let grant = |id: &'static str, ms| Action::grant(id, Duration::from_millis(ms));
    let used = |store: &Store| store.state().limits()[0].used_bytes;
    store.write(txn([grant("shop/1", 60_000), Action::put_with_lease("shop/k", "v", "shop/1")])).unwrap();
    store.limit([(prefix("shop/"), 600)]);
    assert_eq!(used(&store), (6 + 160) + (7 + 80 + 136));

    store.write(txn([grant("shop/2", 1_000), grant("team/1", 60_000)])).unwrap();
    assert!(store.refusal(txn([grant("shop/3", 60_000)])).starts_with("limit of shop/"));
    store.write(txn([Action::keep_alive("shop/1")])).unwrap();

    store.write(txn([Action::revoke("shop/1")])).unwrap();
    store.cluster.run(Duration::from_secs(3));
    assert_eq!(used(&store), 0);
}

#[test]
fn only_own_flushed_keys_make_a_refusal_transient() {
    for (flushed, code) in [("shop/many/", Code::Busy), ("team/", Code::NoSpace)] {
        let mut state = State::new();
        state.raise_version(NEWEST);
        state.set_limits(&[Limit { scope: prefix("shop/"), bytes: LIMIT }]);
        let many = |part| txn((0..1_000).map(|key| Action::put(format!("{flushed}{part}/{key}"), "")));
        let rest = [put_of("shop/full", vec![0; 99_000]), Op::DelPrefix { prefix: flushed.into() }];
        for (number, op) in (1..).zip((0..3).map(many).chain(rest)) {
            let writer = Writer::Client { id: 7, valid_until: LogTime(1_000) };
            let command = Command { writer, number, low: number, op };
            state.apply(state.applied().next(), LogTime(1), &[command], &mut Vec::new());
        }
        assert!(state.has_flushed_keys());

        let (growth, allowance) = growth_of(&put_of("shop/new", vec![0; 5_000]), &state);
        let shortage = OpenGrowth::default().check(&state, &growth, allowance).unwrap_err();
        assert!(matches!(Outcome::from(shortage), Outcome::NotDone { code: found, .. } if found == code));
    }
}

#[test]
fn nested_limits_both_apply() {
    let mut store = Store::start(NEWEST);
    store.limit([(Scope::Database(0), 2 * LIMIT), (prefix("a/b/"), LIMIT), (Scope::Database(1), LIMIT)]);
    for name in ["a/b/", "a/", "__db1__:"] {
        store.fill(name, 10);
    }
    for (key, scope) in [("a/b/c", "a/b/"), ("z", "db=0"), ("__db1__:z", "db=1")] {
        assert!(store.refusal(put_of(key, vec![0; 5_000])).starts_with(&format!("limit of {scope}: ")));
    }
    store.fill("__db2__:", 11);
    store.assert_counts_match();
}

#[test]
fn new_limit_counts_the_keys_that_exist() {
    let mut store = Store::start(NEWEST);
    store.limit([(prefix("shop/"), LIMIT)]);
    store.fill("shop/", 2);
    store.run("add shop/a/list x;add shop/a/list y;field shop/hash 60000;fill team/k 10;expire team/k 50");
    store.limit([(prefix("shop/"), 1), (prefix("shop/a/"), 1), (prefix("team/"), 1), (Scope::Database(0), 1)]);
    assert!(store.state().limits().iter().all(|limited| limited.used_bytes > 0));
    store.assert_counts_match();

    store.cluster.run(Duration::from_millis(500));
    store.run("pop shop/a/list");
    assert_eq!(store.count("team/"), 0);
    store.assert_counts_match();

    store.limit([]);
    store.fill("shop/more", 1);
}

#[test]
fn only_a_new_limit_needs_a_pause() {
    let mut store = Store::start(NEWEST);
    store.fill("shop/", 1);
    // One key then counts as a million.
    store.cluster.machine_mut(store.leader).change_limits(|settings| settings.byte_scale = 1_000_000);
    let pauses = record_pauses(&mut store.cluster);

    for (bytes, is_new) in [(LIMIT, true), (2 * LIMIT, false)] {
        let stored = store.state().cluster_config().unwrap();
        let mut config = stored.config.clone();
        config.settings.limits = vec![Limit { scope: prefix("shop/"), bytes }];
        let replacement = Some(Replacement { slot: stored.slot, config: config.into() });
        let request = ConfigRequest { as_voter: false, voter: None, replacement };
        store.cluster.request(store.leader, RequestOp::ClusterConfig(request.into()));
        store.cluster.run(20 * SOON);

        assert_eq!(pauses.take().contains_key(&store.leader), is_new);
        assert_eq!(store.state().limits()[0].limit.bytes, bytes);
        store.assert_counts_match();
    }
}

#[test]
fn refused_write_evicts_nothing() {
    let mut store = Store::with_full_shop();
    store.fill("cache:", 60);
    assert!(store.refusal(put_of("shop/large", vec![0; 500_000])).starts_with("limit of shop/"));
    assert_eq!(store.count("cache:"), 60);
}

#[test]
fn ending_evictions_frees_a_waiting_write() {
    let mut store = Store::start(NEWEST);
    hold_votes(&mut store.cluster);
    let write = |key| store.cluster.write(store.leader, put_of(format!("cache:{key}"), vec![0; 50_000]));
    let requests = Vec::from_iter((0..30).map(write));
    store.cluster.run(SOON);
    let machine = store.cluster.machine_mut(store.leader);
    assert!(machine.evictor().holds_writes());

    machine.clients.writes.evictor.set_prefixes(Vec::new(), &mut machine.state);
    store.cluster.release();
    store.cluster.run(20 * SOON);
    assert_eq!(answer(&store.cluster, requests[29]).map(drop), Err(Code::NoSpace));
    assert_eq!(store.cluster.machine(store.leader).evictor().evicted_keys(), 0);
}
