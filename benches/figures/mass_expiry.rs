//! How long the writes of one client wait, while a million other keys or hash fields expire in the same millisecond.

use crate::background::{Work, beside};
use crate::cluster::Cluster;
use crate::conditions::Delays;
use crate::driver::Driver;
use crate::figure::{Figures, Latencies};
use crate::now;
use crate::redis::ask;
use crate::redis_server::connect;
use crate::settings::Settings;
use std::net::TcpStream;
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime};
use synod_cluster::local::REDIS_ADDRESS;

/// A name, and the commands that write a group of items: their beginning, and the part for each item. `@` stands for
/// the number of the group, `#` for that of the item, and `!` for the deadline.
type Load = (&'static str, &'static str, &'static str);

const LOADS: [Load; 3] = [
    ("keys", "", "SET key:# 0123456789abcdef PXAT !\n"),
    ("one-hash", "HSET hash survivor 1\nHSETEX hash PXAT ! FIELDS 100", " item# 0123456789abcdef"),
    ("many-hashes", "HSETEX hash:@ PXAT ! FIELDS 100", " item# 0123456789abcdef"),
];
const GROUP_ITEMS: usize = 100;
const PIPELINED_GROUPS: usize = 10;
/// The client also writes for this long before the deadline, and after the items are gone.
const MARGIN: Duration = Duration::from_secs(1);
/// The end of the removal is noticed up to this late.
const POLL_EVERY: Duration = Duration::from_millis(50);
const REMOVAL_MAX: Duration = Duration::from_secs(600);

pub(crate) fn mass_expiry(settings: &Settings, driver: &mut Driver) {
    for load @ (name, ..) in LOADS {
        if settings.selects(name) {
            driver.alone(settings.rounds_or(3), name, || measure(settings, load));
        }
    }
}

fn measure(settings: &Settings, load: Load) -> Figures {
    let flags =
        settings.flags(&["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "30s", "--snapshot-bytes", "4GiB"]);
    let mut cluster = Cluster::start_build(&settings.synodd(), settings.nodes[0], Delays::default(), &flags);
    cluster.wait_until_settled();
    let leader = cluster.wait_for_leader();
    let socket = connect(cluster.redis_address(leader));
    let count = settings.keys_or(1_000_000);

    // The first pass shows how far ahead the deadline must be.
    let begun = now();
    fill(&socket, load, count, Duration::from_secs(86_400));
    let ttl = 3 * (begun.elapsed() + MARGIN);
    let deadline = now() + ttl;
    fill(&socket, load, count, ttl);
    let full_bytes = cluster.highest("quota_used_bytes");
    cluster.rest(deadline.checked_duration_since(now() + MARGIN).expect("the items are written before they expire"));

    let wait_for_removal = || {
        while cluster.highest("quota_used_bytes") > full_bytes / 100.0 {
            assert!(deadline.elapsed() < REMOVAL_MAX, "the expired items are not removed");
            cluster.rest(POLL_EVERY);
        }
        let removed = now();
        cluster.rest(MARGIN);
        removed
    };
    let (writes, removed) = beside(|work| keep_writing(&socket, work), wait_for_removal);

    let waits = waits_during(&writes, deadline..removed);
    Figures::of("median wait, ms", waits.at(0.5))
        .and("p99, ms", waits.at(0.99))
        .and("longest wait, ms", waits.at(1.0))
        .and("99% are freed after, s", (removed - deadline).as_secs_f64())
}

/// Writes `count` items, which all expire `ttl` from now.
fn fill(socket: &TcpStream, (_, head, item): Load, count: usize, ttl: Duration) {
    #[expect(clippy::disallowed_methods, reason = "PXAT takes a Unix time")]
    let deadline = (SystemTime::now() + ttl).duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970");
    let [head, item] = [head, item].map(|text| text.replace('!', &deadline.as_millis().to_string()));
    let groups = Vec::from_iter((0..count / GROUP_ITEMS).map(|group| {
        let items = (0..GROUP_ITEMS).map(|index| item.replace('#', &format!("{:012}", group * GROUP_ITEMS + index)));
        head.replace('@', &group.to_string()) + &String::from_iter(items)
    }));
    for pipeline in groups.chunks(PIPELINED_GROUPS) {
        ask(socket, &pipeline.join("\n"));
    }
}

/// The wait of the write that was open at each millisecond of `span`. If each write counted once, the many quick ones at the
/// edges of the span would hide the slow ones.
pub(crate) fn waits_during(writes: &[Range<Instant>], span: Range<Instant>) -> Latencies {
    let mut waits = Latencies::new();
    let mut moment = span.start;
    for write in writes {
        while moment < write.end.min(span.end) {
            waits.add(write.end - write.start);
            moment += Duration::from_millis(1);
        }
    }
    waits
}

/// Returns when each write began and ended.
pub(crate) fn keep_writing(socket: &TcpStream, work: &Work) -> Vec<Range<Instant>> {
    let mut writes = Vec::new();
    while work.lasts() {
        let begun = now();
        ask(socket, "INCR other");
        writes.push(begun..now());
    }
    writes
}
