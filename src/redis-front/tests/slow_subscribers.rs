//! Subscribers with a backlog, in a node that has 8 MiB for its connections unless a test says otherwise.

use super::resp;
use super::{Bench, found};
use std::time::Duration;
use synod_gateway::Port;
use synod_gateway::limits::SLOW_READER_TIMEOUT;

const SECOND: Duration = Duration::from_secs(1);

/// A new subscriber. Its subscription is confirmed in the next turn.
fn subscribed(bench: &mut Bench) -> u64 {
    let id = bench.connect(Port::Redis, "alice");
    bench.watch(id, Port::Redis);
    bench.pass(Duration::ZERO);
    id
}

/// A subscriber that has just stopped reading, with about this many KiB of output. Replies to PING stand for its messages.
fn stalled(bench: &mut Bench, kibibytes: usize) -> u64 {
    let id = subscribed(bench);
    for _ in 0..kibibytes / 50 {
        bench.send(id, &resp(&["PING", &"m".repeat(50 << 10)]));
    }
    bench.block(id);
    id
}

#[test]
fn backlog_holds_up_no_watch() {
    let mut bench = Bench::new(None);
    let watcher = bench.connect(Port::Binary, "alice");
    let paused = stalled(&mut bench, 7_500);
    bench.pass(Duration::ZERO);
    assert!(bench.gateway.has_room(watcher) && bench.is_open(paused));
}

#[test]
fn backlog_holds_up_a_large_reply_only_for_a_short_pause() {
    for (pause, is_sent) in [(2 * SECOND, false), (5 * SECOND, true)] {
        let mut bench = Bench::new(None);
        let reader = bench.connect(Port::Redis, "alice");
        let paused = stalled(&mut bench, 6_500);
        bench.pass(pause);
        bench.get(reader, Port::Redis);
        for (asked, _) in bench.requests() {
            bench.reply(asked, found(&"v".repeat(1_000_000)));
        }
        assert_eq!(bench.output(reader).starts_with(b"$1000000"), is_sent, "{pause:?}");
        assert!(bench.is_open(paused), "{pause:?}");
    }
}

#[test]
fn limit_spares_a_subscriber_that_holds_almost_nothing() {
    let mut bench = Bench::new(None);
    let subscriber = subscribed(&mut bench);
    bench.send(subscriber, &resp(&["PING", "m"]));
    bench.block(subscriber);
    bench.hold(8 << 20);
    bench.pass(SECOND);
    assert!(bench.is_open(subscriber));
}

#[test]
fn long_pause_ends_a_subscriber_only_near_the_limit() {
    for (kibibytes, is_kept) in [(20_000, true), (30_000, false)] {
        let mut bench = Bench::with(None, |config| config.buffer_bytes = 32 << 20);
        let paused = stalled(&mut bench, kibibytes);
        bench.pass(SLOW_READER_TIMEOUT - SECOND);
        assert!(bench.is_open(paused), "{kibibytes} KiB");
        bench.pass(SECOND);
        assert_eq!(bench.is_open(paused), is_kept, "{kibibytes} KiB");
    }
}

#[test]
fn limit_ends_the_subscriber_that_is_most_to_blame() {
    let mut bench = Bench::new(None);
    let small = stalled(&mut bench, 100);
    bench.pass(SECOND);
    let large = stalled(&mut bench, 2_000);
    bench.pass(SECOND);
    let reading = stalled(&mut bench, 5_000);
    bench.hold(2 << 20);
    bench.pass(Duration::ZERO);
    assert_eq!([small, large, reading].map(|id| bench.is_open(id)), [true, false, true]);
}

#[test]
fn reading_subscriber_may_finish_a_burst_above_the_limit() {
    let mut bench = Bench::new(None);
    let subscriber = stalled(&mut bench, 5_000);
    bench.hold(4 << 20);
    bench.pass(Duration::from_millis(100));
    assert!(bench.is_open(subscriber));
    bench.pass(SECOND);
    assert!(!bench.is_open(subscriber), "it has stopped reading");
}
