//! The clients with sockets, against nodes without agreement.

use super::node::FakeNode;
use super::{script, store};
use crate::blocking::{Cas, Client, Error, Pipeline, Settled};
use crate::probe::NoStatus;
use crate::{Cause, ClientMachine, Completion, End, Options, Pool, Security};
use bytes::Bytes;
use std::io::{self, Write};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;
use synod_proto::kv::command::IN_FLIGHT_MAX;
use synod_proto::kv::{Action, ActionAnswer, Answer, Condition, Expect, Op, Range, Ttl, Txn};
use synod_proto::wire::RequestOp;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_proto::wire::message::ErrorCode;

/// Time limit for whatever must happen in the end. `make test` runs these tests at the lowest priority.
pub(super) const PATIENCE: Duration = Duration::from_secs(120);

/// Options with which a slow node causes no failure, and no request is sent twice.
pub(super) fn options() -> Options {
    Options {
        timeout: PATIENCE,
        connect_timeout: PATIENCE,
        attempt_timeout: PATIENCE,
        ..Options::random().expect("randomness")
    }
}

#[track_caller]
pub(super) fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let began = synod_platform::boottime();
    while !is_so() {
        assert!(synod_platform::boottime() - began < PATIENCE, "never: {what}");
        thread::sleep(Duration::from_millis(2));
    }
}

pub(super) fn cluster(count: u16) -> (Vec<FakeNode>, Vec<String>) {
    let state = Arc::new(Mutex::new(store::state()));
    let nodes: Vec<FakeNode> = (1..=count).map(|node| FakeNode::start(node, state.clone())).collect();
    let addresses = nodes.iter().map(|node| node.address.clone()).collect();
    (nodes, addresses)
}

#[test]
fn a_program_puts_gets_compares_and_deletes() {
    let (_nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    assert_eq!(client.get("k").expect("read"), None);
    let version = client.put("k", "a").expect("put");
    assert!(!client.put_if_absent("k", "b").expect("put"));
    let swapped = client.cas("k", Expect::Version(version), "c").expect("cas");
    assert!(matches!(swapped, Cas::Swapped { version: next } if next > version));
    let missed = client.cas("k", Expect::Value(Bytes::from_static(b"a")), "d").expect("cas");
    assert!(matches!(missed, Cas::Mismatch(Some(current)) if current.value == "c"));
    assert!(client.del("k").expect("del"));
    assert!(!client.del("k").expect("del"));
    client.close().expect("closes");
}

#[test]
fn a_write_of_a_new_process_is_one_log_entry() {
    let (nodes, addresses) = cluster(1);
    let applied = || nodes[0].state.lock().expect("state").state.applied().0;
    let before = applied();
    let mut client = Client::connect(&addresses, options()).expect("a client");
    client.put("k", "v").expect("put");
    client.close().expect("closes");
    wait_until("the node has read all", || nodes[0].conduct.connections.load(Ordering::SeqCst) == 0);
    assert_eq!(applied() - before, 1);
}

#[test]
fn pipeline_has_no_space_for_a_write_without_a_number() {
    let (nodes, addresses) = cluster(1);
    let conduct = &nodes[0].conduct;
    let mut client = Client::connect(&addresses, options()).expect("a client");
    let mut pipeline = Pipeline::new(&client);

    // The first write gets no answer. The second one shows that the node has got past it.
    conduct.is_silent.store(true, Ordering::SeqCst);
    for count in 1..=2 {
        pipeline.submit(&mut client, script::put(), ());
        wait_until("the node has the write", || {
            pipeline.poll(&mut client).expect("a poll");
            conduct.requests.load(Ordering::SeqCst) == count
        });
    }
    conduct.is_silent.store(false, Ordering::SeqCst);

    for _ in 2..IN_FLIGHT_MAX {
        assert!(pipeline.has_space());
        pipeline.submit(&mut client, script::put(), ());
        pipeline.wait(&mut client).expect("a poll");
    }
    assert!(!pipeline.has_space());
}

#[test]
fn a_program_watches_keys_until_the_nodes_have_forgotten_changes() {
    let (nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    for (key, value) in [("a/1", "x"), ("b", "y"), ("a/2", "z")] {
        client.put(key, value).expect("put");
    }
    let mut watch = client.watch(Range::of_prefix("a/"), Some(0)).expect("a watch");
    let first = watch.next_within(PATIENCE).expect("it goes on");
    assert_eq!(first.map(|change| change.revision), Some(1));
    assert_eq!(watch.revision(), 2, "the change at 3 was not returned yet");
    // What has arrived needs no time.
    let second = watch.next_within(Duration::ZERO).expect("it goes on").expect("a change");
    assert_eq!((second.revision, second.value), (3, Some(Bytes::from_static(b"z"))));
    assert_eq!(watch.next_within(Duration::from_millis(1)).expect("it goes on"), None);
    assert_eq!(watch.revision(), 3);

    // The changes before the end come first, even if both arrive together.
    nodes[0].conduct.is_forgetful.store(true, Ordering::SeqCst);
    let watch = client.watch(Range::of_prefix("a/"), Some(0)).expect("a watch");
    let seen: Vec<String> = watch
        .map(|change| change.map_or_else(|error| error.to_string(), |change| change.revision.to_string()))
        .collect();
    assert_eq!(seen[..2], ["1", "3"]);
    assert!(seen.len() == 3 && seen[2].contains("after revision 7"), "{seen:?}");
}

#[test]
fn a_program_uses_times_to_live_and_counters() {
    let (_nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    let half_minute = Duration::from_secs(30);
    let version = client.put_with_ttl("k", "a", half_minute).expect("put");
    assert_eq!(client.ttl("k").expect("ttl"), Some(Ttl::After(30_000)));
    assert!(!client.put_if_absent_with_ttl("k", "b", half_minute).expect("put"));
    let missed = client.cas_with_ttl("k", Expect::Version(version + 1), "c", half_minute);
    assert!(matches!(missed, Ok(Cas::Mismatch(Some(current))) if current.value == "a"));
    let swapped = client.cas_with_ttl("k", Expect::Version(version), "c", Ttl::Keep);
    assert!(matches!(swapped, Ok(Cas::Swapped { version: next }) if next > version));
    assert!(client.expire("k", Ttl::Never).expect("expire"));
    assert_eq!(client.ttl("k").expect("ttl"), Some(Ttl::Never));
    assert!(!client.expire("none", Ttl::Never).expect("expire"));
    assert_eq!(client.ttl("none").expect("ttl"), None);

    assert_eq!(client.incr("n", 5).expect("incr"), 5);
    assert_eq!(client.incr("n", -7).expect("incr"), -2);
    let error = client.incr("k", 1).expect_err("a word is no number");
    let text = "not done: not_a_number: the value is not a whole number; 1 attempt";
    assert_eq!(error.to_string(), text);
    assert!(!error.is_maybe_done() && !error.is_retryable());
    let error = client.put_with_ttl("k", "v", Duration::ZERO).expect_err("no time at all");
    assert!(error.to_string().contains("a TTL must be above zero"), "{error}");
    assert_eq!(client.finish_upgrade().expect("it is finished"), PROTOCOL_VERSION_MAX);
}

#[test]
fn a_program_changes_two_keys_together() {
    let (_nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    let version = client.put("from", "10").expect("put");
    let transfer = Txn::when([Condition::version("from", version), Condition::absent("to")])
        .then([Action::incr("from", -3), Action::incr("to", 3)])
        .otherwise([Action::get("from")]);
    let done = client.txn(transfer.clone()).expect("txn");
    assert_eq!((done.held, done.revision), (true, version + 1));
    assert_eq!(done.answers, [ActionAnswer::Number(7), ActionAnswer::Number(3)]);
    let repeated = client.txn(transfer).expect("txn");
    assert!(!repeated.held);
    assert!(matches!(&repeated.answers[..], [ActionAnswer::Found { value, .. }] if value.value == "7"));
}

#[test]
fn a_program_reads_counts_and_deletes_ranges() {
    let (_nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    let value = "v".repeat(600 << 10);
    for key in ["a/1", "a/2", "a/3", "a/4", "b"] {
        client.put(key, value.clone()).expect("put");
    }
    let range = Range::of_prefix("a/");
    let keys: Result<Vec<Bytes>, Error> = client.entries(range.clone()).map(|entry| Ok(entry?.key)).collect();
    assert_eq!(keys.expect("pages"), ["a/1", "a/2", "a/3", "a/4"]);
    let snapshot = client.scan(range.clone()).expect("scan");
    assert_eq!((snapshot.revision, snapshot.entries.len()), (5, 4));
    let mut updates = client.updates(range.clone());
    assert_eq!(updates.by_ref().filter(Result::is_ok).count(), 2, "two pages, nothing to correct");
    assert_eq!(updates.revision(), Some(5));
    assert_eq!(client.count(range.clone()).expect("count"), 4);
    let found = client.get_many(["b", "none", "a/1", "b"]).expect("values");
    let found: Vec<bool> = found.iter().map(Option::is_some).collect();
    assert_eq!(found, [true, false, true, true]);
    assert_eq!(client.del_range(range.clone()).expect("del"), 4);
    assert_eq!(client.count(Range::default()).expect("count"), 1);
}

#[test]
fn an_unknown_write_is_named_and_another_client_settles_it() {
    for applied in [true, false] {
        let (nodes, addresses) = cluster(1);
        let mut other = Client::connect(&addresses, options()).expect("a client");
        other.put("k", "0").expect("put");
        let timeout = Duration::from_millis(300);
        let mut client = Client::connect(&addresses, Options { timeout, ..options() }).expect("a client");
        let conduct = &nodes[0].conduct;
        conduct.is_silent.store(true, Ordering::SeqCst);
        conduct.is_deaf.store(!applied, Ordering::SeqCst);
        // Until the client is connected, a write is certainly not done.
        let mut errors = std::iter::repeat_with(|| client.put("k", "1").expect_err("no answer"));
        let error = errors.find(Error::is_maybe_done).expect("there is no end");
        let write = client.unknown_write().expect("it has a name");
        assert!(matches!(&error, Error::Unknown(_)), "{error}");
        assert!(error.to_string().contains(&write.to_string()), "{error}");
        drop(client);
        wait_until("the node has read all", || conduct.connections.load(Ordering::SeqCst) == 1);
        conduct.is_silent.store(false, Ordering::SeqCst);
        conduct.is_deaf.store(false, Ordering::SeqCst);

        let settled = other.settle(write).expect("it is decided");
        assert_eq!(matches!(&settled, Settled::Done(done) if matches!(done.answer, Answer::Written { .. })), applied);
        assert_eq!(settled == Settled::Never, !applied);
        let found = other.get("k").expect("get").expect("there");
        assert_eq!(found.value, if applied { "1" } else { "0" });
    }
}

#[test]
fn clients_with_the_same_options_write_under_names_of_their_own() {
    let (nodes, addresses) = cluster(1);
    let options = options();
    for value in ["one", "two"] {
        let mut client = Client::connect(&addresses, options.clone()).expect("a client");
        client.put("k", value).expect("put");
        let found = client.get("k").expect("get").expect("there");
        assert_eq!(found.value, value);
    }
    assert_eq!(nodes[0].state.lock().expect("state").state.clients().len(), 2);
}

#[test]
fn a_forked_process_does_not_use_the_connections_of_its_parent() {
    let (nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    client.put("k", "parent").expect("put");
    client.pretend_to_be_forked();
    client.put("k", "child").expect("put");
    assert_eq!(nodes[0].state.lock().expect("state").state.clients().len(), 2);
}

#[test]
fn an_operation_is_interrupted_and_the_client_goes_on() {
    let (nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    let interrupt = Arc::new(AtomicBool::new(false));
    client.interrupt_by(interrupt.clone());
    client.put("k", "0").expect("put");
    nodes[0].conduct.is_silent.store(true, Ordering::SeqCst);
    let interrupter = thread::spawn({
        let interrupt = interrupt.clone();
        let conduct = nodes[0].conduct.clone();
        let before = conduct.requests.load(Ordering::SeqCst);
        move || {
            wait_until("the write was sent", || conduct.requests.load(Ordering::SeqCst) > before);
            interrupt.store(true, Ordering::SeqCst);
        }
    });
    let error = client.put("k", "1").expect_err("no answer");
    assert!(error.is_maybe_done(), "{error}");
    assert!(matches!(error, Error::Io(error) if error.kind() == io::ErrorKind::Interrupted));
    interrupter.join().expect("it ends");

    interrupt.store(false, Ordering::SeqCst);
    nodes[0].conduct.is_silent.store(false, Ordering::SeqCst);
    client.put("k", "2").expect("put");
    assert_eq!(client.get("k").expect("get").expect("there").value, "2");
}

#[test]
fn a_value_of_the_largest_size_passes() {
    let (_nodes, addresses) = cluster(1);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    let value = Bytes::from(vec![7; 1 << 20]);
    client.put("large", value.clone()).expect("put");
    assert_eq!(client.get("large").expect("get").expect("there").value, value);
}

#[test]
fn a_write_whose_answer_is_cut_off_takes_effect_once() {
    let (nodes, addresses) = cluster(2);
    let mut client = Client::connect(&addresses, options()).expect("a client");
    client.put("k", "0").expect("put");
    for node in &nodes {
        // The next write is applied, and its answer is lost, whichever node gets it.
        let seen = 3;
        node.conduct.cut_at.store(seen, Ordering::SeqCst);
    }
    let version = client.put("k", "1").expect("put");
    let found = client.get("k").expect("get").expect("there");
    assert_eq!((found.version, found.created), (version, version - 1));
}

#[test]
fn nobody_there_is_certainly_not_done_and_named() {
    let mut options = options();
    options.give_up_unreachable = Some(Duration::from_millis(100));
    let mut client = Client::connect(&["127.0.0.1:1"], options).expect("a client");
    let error = client.put("k", "v").expect_err("nobody listens there");
    assert!(!error.is_maybe_done() && error.is_retryable(), "{error}");
    assert!(matches!(error, Error::NotDone(failure) if failure.cause == Cause::NoEndpoint));
}

#[test]
fn a_port_that_speaks_another_protocol_is_named_at_once() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("bound").to_string();
    let thread = thread::spawn(move || {
        let (mut stream, _) = listener.accept().expect("a connection");
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").expect("written");
    });
    let mut client = Client::connect(&[address], options()).expect("a client");
    let error = client.get("k").expect_err("no node");
    assert!(matches!(&error, Error::NotDone(failure) if failure.cause == Cause::Protocol), "{error}");
    thread.join().expect("the server");
}

#[test]
fn many_clients_share_one_loop_and_every_operation_ends_once() {
    const CLIENTS: usize = 50;
    const EACH: u64 = 40;
    let (nodes, addresses) = cluster(3);
    nodes[1].conduct.cut_at.store(100, Ordering::SeqCst);
    let mut pool = Pool::new().expect("a pool");
    for _ in 0..CLIENTS {
        pool.add(ClientMachine::new(addresses.clone(), options()));
    }
    let submit = |pool: &mut Pool, client: usize, token: u64| {
        let op = RequestOp::Write(Op::Put {
            key: Bytes::from(format!("{client}-{token}")),
            value: Bytes::from_static(b"v"),
            if_absent: false,
            want_previous: false,
        });
        let now = pool.now();
        pool.submit(now, client, token, op, PATIENCE);
        now
    };
    let mut begun = Vec::new();
    for client in 0..CLIENTS {
        begun.push(submit(&mut pool, client, 1));
    }
    let mut ended = vec![0; CLIENTS];
    let mut completions: Vec<Completion> = Vec::new();
    while ended.iter().any(|count| *count < EACH) {
        pool.turn(None, &mut completions).expect("a turn");
        for completion in completions.drain(..) {
            let client = completion.client;
            assert!(matches!(completion.end, End::Done(_)), "{}", completion.end);
            assert!(completion.ended > begun[client]);
            ended[client] += 1;
            assert_eq!(completion.token, ended[client]);
            if ended[client] < EACH {
                begun[client] = submit(&mut pool, client, completion.token + 1);
            }
        }
    }
    pool.close(PATIENCE, &mut completions).expect("closes");
    let log = || nodes[0].state.lock().expect("state");
    assert_eq!(log().state.revision(), CLIENTS as u64 * EACH);
}

#[test]
fn a_write_of_a_client_that_is_turned_away_is_not_done() {
    for code in [ErrorCode::NotAllowed, ErrorCode::TooManyConnections, ErrorCode::ShuttingDown] {
        let (nodes, addresses) = cluster(1);
        *nodes[0].conduct.turns_away.lock().expect("no thread panicked") = Some(code);
        let timeout = Duration::from_millis(300);
        let mut client = Client::connect(&addresses, Options { timeout, ..options() }).expect("a client");
        let put = client.put("k", "v");
        assert!(matches!(put, Err(Error::NotDone(_))), "{code}: {put:?}");
    }
}

#[test]
fn status_timeout_is_no_refusal() {
    // The system accepts connections to this port, but nobody reads them, as with a paused node.
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let endpoints = [listener.local_addr().expect("it is bound").to_string()];

    let answers = Security::default().node_statuses(&endpoints, &options(), Duration::from_millis(50));
    let why = answers.expect("a poll").remove(0).expect_err("nobody answers");
    assert!(matches!(why, NoStatus::TimedOut(_)) && why.refusal().is_none(), "{why:?}");

    assert_eq!(NoStatus::NoAnswer("forbidden: no such user".into()).refusal(), Some("forbidden: no such user"));
}
