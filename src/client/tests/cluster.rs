//! A client stays with one cluster: scenarios of the machine, and then the clients with sockets.

use super::asynchronous::block_on;
use super::blocking::{PATIENCE, options, wait_until};
use super::node::FakeNode;
use super::script::{CLUSTER, Script, done, get, hello_of, not_done};
use super::store;
use crate::census::Verdict;
use crate::options::FAULT_RETRY;
use crate::probe::{DebugError, Survey};
use crate::{Cause, ClientMachine, ClusterId, End, Input, Pool, Security, asynchronous, blocking};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::Answer;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Frame, HelloKind, Outcome, Served};

const OTHER: u64 = 0xc2;

fn id(number: u64) -> ClusterId {
    ClusterId::new(number).expect("not 0")
}

impl Script {
    fn pinned(endpoints: &[&str]) -> Script {
        let mut script = Script::new(endpoints);
        script.client = script.client.of_cluster(CLUSTER);
        script
    }

    /// A client without a pin, whose read waits for a census.
    fn undecided(endpoints: &[&str]) -> Script {
        let mut script = Script::new(endpoints);
        script.client.await_census();
        script.submit(1, get());
        assert_eq!(script.did(), "connect a");
        script
    }

    fn greets(&mut self, name: &str, cluster_id: u64) {
        self.connected(name);
        self.frame(name, 0, Frame::Hello(hello_of(1, cluster_id)));
    }

    fn census(&mut self, verdict: &Verdict) {
        assert!(self.client.needs_census());
        let mut effects = Vec::new();
        self.client.on_census(self.now, verdict, &mut effects);
        for effect in effects {
            self.note(effect);
        }
        self.step(Input::Deadline);
    }

    fn census_finds(&mut self, cluster_id: u64, name: &str) {
        let node = (self.endpoint(name), SocketAddr::from(([127, 0, 0, 1], 1)));
        self.census(&Verdict::Cluster(id(cluster_id), vec![node]));
    }

    fn detail(&self) -> &str {
        let (_, end) = self.ends.last().expect("an operation has ended");
        &end.failure().expect("it has failed").detail
    }
}

#[test]
fn a_pinned_client_names_both_clusters_and_the_next_step() {
    let first_release = Frame::Error {
        code: ErrorCode::WrongCluster,
        detail: "this is cluster 00000000000000c2, not 00000000000000c1".into(),
    };
    for answer in [Frame::Hello(hello_of(1, OTHER)), first_release] {
        let mut script = Script::pinned(&["a"]);
        script.put(1);
        script.connected("a");
        script.frame("a", 0, answer);
        assert_eq!(script.did(), "connect a; a< HELLO; close a; 1: not_done protocol");
        for words in ["00000000000000c1", "00000000000000c2", "it has a new id, so pin that one"] {
            assert!(script.detail().contains(words), "{}", script.detail());
        }
    }
}

/// It could be founded as another cluster before the request arrives.
#[test]
fn a_bound_client_sends_nothing_to_an_unfounded_node_and_waits_for_it() {
    for cluster_id in [0, CLUSTER, OTHER] {
        let mut script = Script::pinned(&["a"]);
        script.put(1);
        script.connected("a");
        let mut hello = hello_of(1, cluster_id);
        if let HelloKind::Node(node) = &mut hello.kind {
            node.founded = false;
        }
        script.frame("a", 0, Frame::Hello(hello));
        assert_eq!(script.did(), "connect a; a< HELLO; close a");
        script.wait_until_it_acts();
        script.greets("a", CLUSTER);
        assert_eq!(script.did(), "connect a; a< HELLO; a< put!1 low=1");
    }
}

#[test]
fn binding_closes_the_connection_to_an_unfounded_node() {
    let mut script = Script::new(&["a", "b"]);
    script.submit(1, get());
    script.greets("a", 0);
    script.answer("a", not_done(Code::NotFounded));
    script.greets("b", CLUSTER);
    script.wait(20);
    script.did();
    script.answer("b", done(1, Answer::NotFound));
    assert_eq!(script.did(), "close a; 1: done");
}

#[test]
fn a_stale_read_binds_a_client_too() {
    let mut script = Script::new(&["a"]);
    script.submit(1, get());
    script.greets("a", CLUSTER);
    let stale = Served::Stale { slot: Slot(1), revision: 1, age_ms: u32::MAX, found: None };
    script.answer("a", Outcome::Done(stale));
    script.lost("a");
    script.wait(60_000);
    script.submit(2, get());
    script.did();
    script.greets("a", OTHER);
    assert_eq!(script.did(), "a< HELLO; close a; 2: not_done protocol");
    assert!(script.detail().ends_with("so restart this client"));
}

#[test]
fn no_request_is_sent_before_the_census_and_then_only_to_its_cluster() {
    let mut script = Script::undecided(&["a", "b", "c"]);
    script.greets("a", OTHER);
    assert_eq!(script.did(), "a< HELLO");
    script.census_finds(CLUSTER, "b");
    script.greets("b", CLUSTER);
    assert_eq!(script.did(), "close a; connect b; b< HELLO; b< get");
}

#[test]
fn a_silent_first_endpoint_is_left_when_the_census_ends() {
    let mut script = Script::undecided(&["a", "b", "c"]);
    script.census_finds(CLUSTER, "c");
    script.greets("c", CLUSTER);
    assert_eq!(script.did(), "connect c; c< HELLO; c< get");
}

#[test]
fn a_split_ends_the_operations_and_the_next_one_asks_again() {
    let mut script = Script::undecided(&["a", "b"]);
    script.greets("a", CLUSTER);
    script.put(2);
    script.census(&Verdict::Split("two clusters".into()));
    let expected = "a< HELLO; close a; 1: not_done protocol; 2: not_done protocol";
    assert_eq!((script.did().as_str(), script.detail()), (expected, "two clusters"));
    assert!(!script.client.needs_census());
    script.submit(3, get());
    script.greets("b", OTHER);
    script.census_finds(OTHER, "b");
    assert_eq!(script.did(), "connect b; b< HELLO; b< get");
}

#[test]
fn nodes_that_appear_after_a_census_without_an_answer_are_counted_again() {
    let mut script = Script::undecided(&["a", "b"]);
    script.census(&Verdict::Nobody);
    script.greets("a", CLUSTER);
    assert_eq!(script.did(), "a< HELLO");
    assert!(script.client.needs_census());
}

/// While the cluster starts, only a node with a misplaced directory answers.
#[test]
fn a_census_does_not_tie_a_client_to_a_cluster_that_never_serves() {
    let mut script = Script::undecided(&["a", "b"]);
    script.greets("a", OTHER);
    script.census_finds(OTHER, "a");
    script.answer("a", not_done(Code::NoQuorum));
    script.did();
    script.greets("b", CLUSTER);
    assert!(script.did().starts_with("b< HELLO; close b"));
    script.wait(FAULT_RETRY.as_millis() as u64);
    script.lost("a");
    script.did();
    script.submit(2, get());
    script.greets("b", CLUSTER);
    script.census_finds(CLUSTER, "b");
    assert!(script.did().ends_with("b< HELLO; b< get"));
}

#[test]
fn a_census_leaves_a_hasty_operation_half_of_its_time() {
    let mut script = Script::undecided(&["a", "b"]);
    assert_eq!(script.client.census_times(script.now).1, Duration::from_millis(250));
    let op = get();
    let deadline = script.now + Duration::from_millis(100);
    script.step(Input::Submit { token: 2, op, deadline });
    assert_eq!(script.client.census_times(script.now).1, Duration::from_millis(50));
}

/// A node of each of these clusters.
fn nodes<const COUNT: usize>(clusters: [u64; COUNT]) -> [FakeNode; COUNT] {
    clusters.map(|cluster| {
        let node = FakeNode::start(1, Arc::new(Mutex::new(store::state())));
        node.conduct.cluster_id.store(cluster, SeqCst);
        node
    })
}

/// One read by each of several clients whose only endpoint is a name with these addresses.
fn read_by_name(addresses: &[&str], security: Security) -> Vec<Result<ClusterId, String>> {
    let mut pool = Pool::with_security(security).expect("a pool");
    let addresses = addresses.iter().map(|address| address.parse().expect("an address"));
    pool.add_host("db.test:1", addresses.collect());
    for _ in 0..3 {
        let client = pool.add(ClientMachine::new(vec!["db.test:1".into()], options()));
        pool.submit(pool.now(), client, 1, get(), PATIENCE);
    }
    let mut completions = Vec::new();
    while completions.len() < 3 {
        pool.turn(None, &mut completions).expect("a turn");
    }
    let results = completions.into_iter().map(|completion| match completion.end {
        End::Done(_) => Ok(pool.machine(completion.client).cluster_id().expect("bound")),
        end => Err(end.to_string()),
    });
    results.collect()
}

#[test]
fn every_address_of_a_name_counts_in_any_order() {
    let nodes = nodes([CLUSTER, CLUSTER, OTHER]);
    let [a, b, other] = nodes.each_ref().map(|node| node.address.as_str());
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let silent = &listener.local_addr().expect("bound").to_string();
    for addresses in [[other, a, b], [a, b, other], [silent, a, b]] {
        assert_eq!(read_by_name(&addresses, Security::default()), vec![Ok(id(CLUSTER)); 3]);
    }
    for addresses in [[a, other], [other, a]] {
        for result in read_by_name(&addresses, Security::default()) {
            assert!(result.unwrap_err().contains("the endpoints lead to 2 clusters"));
        }
        let pinned = Security::default().with_cluster_id(id(CLUSTER));
        assert_eq!(read_by_name(&addresses, pinned), vec![Ok(id(CLUSTER)); 3]);
    }
    assert_eq!(nodes[2].conduct.requests.load(SeqCst), 0);
}

#[test]
fn a_lookup_that_outlasts_the_connect_timeout_is_awaited_and_not_repeated() {
    for (clusters, expected) in [([CLUSTER, CLUSTER], "done"), ([CLUSTER, OTHER], "lead to 2 clusters")] {
        let nodes = nodes(clusters);
        let mut pool = Pool::new().expect("a pool");
        let mut completions = Vec::new();
        pool.names_after(Duration::ZERO).held = Some(0);
        let client = pool.add(ClientMachine::new(vec!["db.test:1".into()], options()));
        pool.submit(pool.now(), client, 1, get(), 3 * PATIENCE);
        pool.names_after(PATIENCE);
        pool.turn(Some(pool.now()), &mut completions).expect("a turn");
        let addresses = nodes.iter().map(|node| node.address.parse().expect("an address"));
        pool.names_after(Duration::ZERO).answer("db.test:1", addresses.collect());
        pool.turn(Some(pool.now()), &mut completions).expect("a turn");
        while completions.is_empty() {
            assert_eq!(pool.names_after(Duration::ZERO).held, Some(1), "lookups");
            pool.turn(None, &mut completions).expect("a turn");
        }
        let words = completions[0].end.failure().map_or("done", |failure| &failure.detail);
        assert!(words.contains(expected), "{words}");
    }
}

#[test]
fn a_pool_leaves_a_pinned_machine_with_its_cluster() {
    let nodes = nodes([CLUSTER, OTHER]);
    let shared = Security::default().with_shared_cluster();
    shared.share_cluster(id(OTHER));
    for security in [shared, Security::default().with_cluster_id(id(OTHER))] {
        let mut pool = Pool::with_security(security).expect("a pool");
        let mut completions = Vec::new();
        let endpoints = nodes.iter().map(|node| node.address.clone()).collect();
        let client = pool.add(ClientMachine::new(endpoints, options()).of_cluster(CLUSTER));
        pool.submit(pool.now(), client, 1, get(), PATIENCE);
        while completions.is_empty() {
            pool.turn(None, &mut completions).expect("a turn");
        }
    }
    assert_eq!(nodes.map(|node| node.conduct.requests.load(SeqCst)), [2, 0]);
}

#[test]
fn a_survey_shows_every_cluster_behind_a_name() {
    let start = |(node, cluster)| {
        let node = FakeNode::start(node, Arc::new(Mutex::new(store::state())));
        node.conduct.cluster_id.store(cluster, SeqCst);
        node.conduct.refuses_tools.store(true, SeqCst);
        node
    };
    let nodes = [(1, CLUSTER), (2, CLUSTER), (1, OTHER)].map(start);
    let [a, b, other] = nodes.each_ref().map(|node| node.address.as_str());
    let refusing = TcpListener::bind("127.0.0.1:0").and_then(|listener| TcpStream::connect(listener.local_addr()?));
    let refusing = refusing.expect("a port that is in use, and does not listen");
    let dead = &refusing.local_addr().expect("bound").to_string();
    let survey = |addresses: &[&str], security: &Security| {
        Survey::begin(&[addresses.join("+")], PATIENCE, security).expect("threads")
    };
    let rows = |addresses: &[&str], security: &Security| {
        let rows = survey(addresses, security).statuses().expect("threads").into_iter();
        let (strays, own): (Vec<_>, Vec<_>) =
            rows.filter(|row| !row.address.is_empty()).partition(|row| row.stray.is_some());
        (own.len(), strays.into_iter().map(|row| row.address).collect::<Vec<_>>())
    };
    let free = Security::default();
    let pinned = Security::default().with_cluster_id(id(CLUSTER));
    assert_eq!(rows(&[a, other, b, dead], &free), (2, vec![other.into()]));
    assert_eq!(rows(&[other, a], &pinned), (1, vec![other.into()]));
    assert_eq!(rows(&[other, a], &free).1.len(), 1, "a tie");
    let localhost = survey(&[dead, a], &free).statuses().expect("threads");
    assert!(localhost[0].address == format!("{dead}+{a}") && localhost[0].id.is_some());
    assert_eq!(rows(&[dead, a], &free), (1, vec![]));

    for endpoints in [vec![format!("{a}+{other}")], vec![a.into(), other.into()]] {
        wait_until("both answer in time", || {
            let found = Survey::find(&endpoints, NodeId(1), PATIENCE, &free).expect("threads");
            matches!(found, Err(DebugError::SeveralClusters(words)) if words.contains(other))
        });
    }
}

#[test]
fn locks_and_watches_stay_with_the_cluster_of_their_client() {
    let [node] = nodes([CLUSTER]);
    let endpoints = [&node.address];
    let mut client = blocking::Client::connect(&endpoints, options()).expect("a client");
    let async_client = asynchronous::Client::connect(&endpoints, options()).expect("a client");
    assert_eq!((client.cluster_id(), async_client.cluster_id()), (None, None));
    client.put("k", "v").expect("done");
    block_on(async_client.put("k", "v")).expect("done");
    assert_eq!([client.cluster_id(), async_client.cluster_id()], [Some(id(CLUSTER)); 2]);

    node.conduct.cluster_id.store(OTHER, SeqCst); // for new connections
    let cause = |error| match error {
        blocking::Error::NotDone(failure) => failure.cause,
        other => panic!("{other}"),
    };
    let lock_options = blocking::LockOptions::default();
    assert_eq!(cause(client.lock("job", &lock_options).unwrap_err()), Cause::Protocol);
    let refusal = block_on(async_client.lock("job", &lock_options)).unwrap_err();
    assert_eq!(cause(refusal), Cause::Protocol);
    let mut watch = client.watch(Default::default(), Some(0)).expect("it connects later");
    assert_eq!(cause(watch.next_within(PATIENCE).unwrap_err()), Cause::ClusterReplaced);

    client.pretend_to_be_forked();
    assert_eq!(cause(client.get("k").unwrap_err()), Cause::Protocol);
    assert_eq!(node.conduct.requests.load(SeqCst), 2);
}

#[test]
fn the_async_client_obeys_a_pin() {
    let nodes = nodes([OTHER, OTHER, CLUSTER]);
    let endpoints = nodes.each_ref().map(|node| &node.address);
    let pinned = Security::default().with_cluster_id(id(CLUSTER));
    let client = asynchronous::Client::connect_with(&endpoints, options(), pinned);
    block_on(client.expect("a client").put("k", "v")).expect("done");
    assert_eq!(nodes.map(|node| node.conduct.requests.load(SeqCst)), [0, 0, 1]);
}

/// A read whose first node refuses it with `forbidden` and this cause.
fn forbidden_read(cause: Option<crate::RefusalCause>) -> (Script, Outcome) {
    let refusal = Outcome::NotDone { code: Code::Forbidden, retry_after_ms: 0, detail: String::new(), cause };
    let mut script = Script::new(&["a", "b"]);
    script.submit(1, get());
    script.up("a", 1);
    script.did();
    script.answer("a", refusal.clone());
    (script, refusal)
}

#[test]
fn unknown_user_tries_every_node() {
    for cause in [crate::RefusalCause::UnknownSecret, crate::RefusalCause::UnknownCertificate] {
        for is_known_elsewhere in [true, false] {
            let (mut script, refusal) = forbidden_read(Some(cause));
            assert_eq!(script.did(), "connect b");
            script.up("b", 2);
            script.wait(100);

            if is_known_elsewhere {
                script.answer("b", done(1, Answer::NotFound));
                assert!(script.did().ends_with("1: done"));
            } else {
                script.answer("b", refusal);
                assert!(script.did().ends_with("1: not_done forbidden"));
            }
        }
    }
}

#[test]
fn missing_right_is_final_at_once() {
    let (mut script, _) = forbidden_read(None);
    assert_eq!(script.did(), "1: not_done forbidden");
}
