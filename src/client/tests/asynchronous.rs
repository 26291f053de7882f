//! The async client against nodes without agreement, and without a runtime.

use super::blocking::{PATIENCE, cluster, options, wait_until};
use super::node::FakeNode;
use crate::asynchronous::{BACKLOG_BYTES_MAX, CALLS_MAX, Cas, Client, Entries, Error, Lease, Lock, Settled, Watch};
use crate::blocking::{self, LockOptions};
use crate::{Cause, Options};
use futures_core::FusedStream;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;
use synod_proto::kv::query::KEYS_MAX;
use synod_proto::kv::{Expect, Range, Ttl, TypedValue};
use synod_proto::wire::RequestOp;

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Unpark>) {
        self.0.unpark();
    }
}

/// Runs a future on this thread, and fails if it is not woken in time.
pub(super) fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return output;
        }
        let parked = synod_platform::boottime();
        thread::park_timeout(PATIENCE);
        assert!(synod_platform::boottime() - parked < PATIENCE, "nothing woke the future");
    }
}

/// Polls a future once, which starts its call. It must not be ready, so the node must be silent or the line long.
fn start<F: Future>(future: F) -> Pin<Box<F>> {
    let mut future = Box::pin(future);
    let polled = future.as_mut().poll(&mut Context::from_waker(Waker::noop()));
    assert!(polled.is_pending());
    future
}

fn connect(options: Options) -> (FakeNode, Client) {
    let (mut nodes, addresses) = cluster(1);
    (nodes.remove(0), Client::connect(&addresses, options).unwrap())
}

/// Options for a node that is silent for a while.
fn persistent() -> Options {
    Options { attempt_timeout: Duration::from_millis(200), ..options() }
}

fn cause<T: std::fmt::Debug>(result: Result<T, Error>) -> Cause {
    match result {
        Err(Error::NotDone(failure)) => failure.cause,
        other => panic!("{other:?}"),
    }
}

#[test]
fn handles_and_streams_can_move_between_threads() {
    fn is_shared<T: Send + Sync + Unpin + 'static>() {}
    is_shared::<Client>();
    is_shared::<Watch>();
    is_shared::<Entries>();
    is_shared::<Lock>();
    is_shared::<Lease>();
    let no_endpoints: [&str; 0] = [];
    assert!(Client::connect(&no_endpoints, options()).is_err());
}

#[test]
fn a_program_uses_keys_and_ranges() {
    let (_node, client) = connect(options());
    block_on(async {
        let version = client.put("a", "1").await.unwrap();
        assert!(!client.put_if_absent("a", "2").await.unwrap());
        let swapped = client.cas("a", Expect::Version(version), "3").await.unwrap();
        assert!(matches!(swapped, Cas::Swapped { version: next } if next > version));
        assert_eq!(client.incr("a", 4).await.unwrap(), 7);
        let typed = client.scan(Range::of_key("a").with_types()).await.unwrap().entries;
        assert_eq!(typed[0].typed_value(), TypedValue::String("7".into()));

        client.put_with_ttl("b", "x", Ttl::After(9_000)).await.unwrap();
        assert_eq!(client.ttl("b").await.unwrap(), Some(Ttl::After(9_000)));
        assert!(matches!(cause(client.incr("b", 1).await), Cause::Rejected(_)));

        let keys = (0..KEYS_MAX).map(|number| number.to_string());
        let found = client.get_many(keys.chain(["b".into(), "c".into()])).await.unwrap();
        let places: Vec<usize> = (0..found.len()).filter(|place| found[*place].is_some()).collect();
        assert_eq!((places, found.len()), (vec![KEYS_MAX], KEYS_MAX + 2));

        // Several pages.
        for key in ["c", "d", "e"] {
            client.put(key, vec![0; 600_000]).await.unwrap();
        }
        let mut entries = client.entries(Range::default());
        let mut keys = Vec::new();
        while let Some(entry) = entries.next().await {
            keys.push(entry.unwrap().key);
        }
        assert_eq!(keys, ["a", "b", "c", "d", "e"]);
        assert_eq!(client.del_range(Range::default()).await.unwrap(), 5);
        assert_eq!(client.count(Range::default()).await.unwrap(), 0);

        let range = Range::default();
        let after = 0;
        let refused = client.call(RequestOp::Watch { range, after }).await;
        assert_eq!(cause(refused).name(), "bad_request");
    });
}

#[test]
fn calls_beyond_the_limit_wait_in_line_and_only_those_can_be_withdrawn() {
    let (node, client) = connect(persistent());
    node.conduct.is_silent.store(true, SeqCst);
    let mut sent: Vec<_> = (0..CALLS_MAX).map(|_| start(client.incr("sent", 1))).collect();
    let waiting: Vec<_> = (0..10).map(|_| start(client.incr("waiting", 1))).collect();
    let withdrawn = start(client.incr("withdrawn", 1));
    wait_until("all were sent", || node.conduct.requests.load(SeqCst) >= CALLS_MAX as u64);
    assert_eq!(node.state.lock().unwrap().state.get(b"waiting"), None);
    drop(withdrawn);
    sent.truncate(10);
    node.conduct.is_silent.store(false, SeqCst);

    for call in sent.into_iter().chain(waiting) {
        block_on(call).unwrap();
    }
    block_on(client.close());
    let state = &node.state.lock().unwrap().state;
    assert_eq!(state.get(b"sent").unwrap().value, CALLS_MAX.to_string());
    assert_eq!(state.get(b"waiting").unwrap().value, "10");
    assert_eq!(state.get(b"withdrawn"), None);
    assert_eq!(state.clients().len(), 1, "all calls belong to one client");
}

#[test]
fn a_call_that_waits_for_its_whole_timeout_is_refused() {
    let timeout = Duration::from_millis(300);
    let (node, client) = connect(Options { timeout, ..options() });
    node.conduct.is_deaf.store(true, SeqCst);
    // Which calls get a place depends on when the thread runs. All cannot, because each keeps it for the timeout.
    let calls: Vec<_> = (0..16 * CALLS_MAX).map(|_| start(client.get("k"))).collect();
    let causes: Vec<_> = calls.into_iter().map(|call| cause(block_on(call))).collect();
    assert!(causes.contains(&Cause::TooManyOperations), "{causes:?}");
}

#[test]
fn an_unknown_write_is_settled_by_the_token_in_its_error() {
    let timeout = Duration::from_millis(800);
    let (node, client) = connect(Options { timeout, ..options() });
    node.conduct.is_silent.store(true, SeqCst);
    // Until the client is connected, a write is certainly not done.
    let write = std::iter::repeat_with(|| block_on(client.put("k", "1")).unwrap_err())
        .find_map(|error| error.unknown_write())
        .unwrap();
    wait_until("the node has the write", || node.state.lock().unwrap().state.get(b"k").is_some());
    node.conduct.is_silent.store(false, SeqCst);
    let other = Client::connect(&[&node.address], options()).unwrap();
    assert!(matches!(block_on(other.settle(write)), Ok(Settled::Done(_))));
}

/// This node reports changes only when a watch begins, so the later ones prove that the watch was resumed.
#[test]
fn a_watch_that_is_not_read_pauses_and_resumes_without_a_gap() {
    let (node, client) = connect(options());
    let put = |number: u8| block_on(client.put("k", vec![number; BACKLOG_BYTES_MAX / 4])).unwrap();
    let mut revisions: Vec<u64> = (0..4).map(put).collect();
    let mut watch = block_on(client.watch(Range::default(), Some(0))).unwrap();
    wait_until("it was paused", || node.conduct.unwatches.load(SeqCst) == 1);
    revisions.extend((4..6).map(put));
    assert!(watch.backlog_bytes() < BACKLOG_BYTES_MAX * 5 / 4);
    assert_eq!(watch.revision(), revisions[0] - 1);

    for (number, revision) in revisions.into_iter().enumerate() {
        let change = block_on(watch.next()).unwrap().unwrap();
        assert_eq!((change.revision, change.value.unwrap()[0]), (revision, number as u8));
    }
    assert_eq!(block_on(watch.outage()), None);
    drop(watch);
    wait_until("it was cancelled", || node.conduct.unwatches.load(SeqCst) == 2);
}

#[test]
fn a_watch_returns_its_changes_before_its_error_and_then_ends() {
    let (node, client) = connect(options());
    node.conduct.is_forgetful.store(true, SeqCst);
    block_on(async {
        client.put("k", "v").await.unwrap();
        let mut watch = client.watch(Range::default(), Some(0)).await.unwrap();
        assert_eq!(watch.next().await.unwrap().unwrap().key, "k");
        assert_eq!(cause(watch.next().await.unwrap()), Cause::Compacted);
        assert!(watch.is_terminated() && watch.next().await.is_none());
    });
}

#[test]
fn holders_outlive_their_watches_and_open_new_ones() {
    // The node ends each watch after the changes so far, and no renewal is due during the test.
    let (node, client) = connect(options());
    node.conduct.is_forgetful.store(true, SeqCst);
    let long = LockOptions { ttl: 10 * PATIENCE, ..LockOptions::default() };
    let blocking = blocking::Client::connect(&[&node.address], options()).unwrap();
    let mut first = blocking.lock("first", &long).unwrap().unwrap();
    let second = block_on(client.lock("second", &long)).unwrap().unwrap();

    let requests = node.conduct.requests.load(SeqCst);
    wait_until("both watch again", || {
        first.renew().unwrap();
        node.conduct.requests.load(SeqCst) >= requests + 4
    });
    assert!(!second.time_left().is_zero());

    for key in ["lock/first", "lock/second"] {
        block_on(client.del(key)).unwrap();
    }
    wait_until("the blocking holder notices", || first.renew().is_err());
    assert_eq!(block_on(second.lost()).cause, Cause::LockLost);
}

#[test]
fn closing_ends_the_watches_and_later_calls_of_all_clones() {
    let (node, client) = connect(options());
    let clone = client.clone();
    let mut watch = block_on(clone.watch(Range::default(), None)).unwrap();
    drop(node);
    wait_until("an outage", || block_on(watch.outage()).is_some());
    block_on(async {
        client.close().await;
        assert_eq!(cause(watch.next().await.unwrap()), Cause::Closed);
        assert_eq!(cause(clone.put("k", "v").await), Cause::Closed);
        assert_eq!(watch.outage().await, None);
        clone.close().await;
    });
}

#[test]
fn dropping_the_last_handle_closes_the_connection() {
    let (nodes, addresses) = cluster(1);
    let connections = || nodes[0].conduct.connections.load(SeqCst);
    let client = Client::connect(&addresses, options()).unwrap();
    block_on(client.clone().put("k", "v")).unwrap();
    assert!(connections() > 0);
    drop(client);
    wait_until("the connection was closed", || connections() == 0);
}
