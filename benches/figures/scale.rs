//! Clusters with many keys: their speed, memory, snapshots and restarts, and keys that expire together.

use crate::background::{Work, Writes, beside};
use crate::cluster::{self, Cluster, TIMEOUT};
use crate::driver::{Bound::AtMost, Driver};
use crate::figure::{Latencies, MIB};
use crate::now;
use crate::settings::{Settings, list_or};
use crate::support;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use synod::kv::{Action, Op, Ttl, Txn};
use synod::paxos::Slot;
use synod::wire::RequestOp;
use synod_workload::generator::KEY_BYTES;

/// Growth of the log between two snapshots, and the default of `--disk-reserve`.
const SNAPSHOT_MIB: f64 = 64.0;
const RESERVE_MIB: f64 = 16.0;
/// Interval of measuring directories and memory.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Target: no turn is longer while keys expire. The nodes count their turns up to this bound, in seconds.
const TURN_MAX: &str = "0.02";
/// Expiring keys that one transaction writes.
const KEYS_OF_TXN: usize = 1_000;

fn data_mib(keys: usize, value_bytes: usize) -> f64 {
    (keys * (KEY_BYTES + value_bytes)) as f64 / MIB
}

/// Starts a node that was killed. Returns the seconds until it has caught up.
fn restart(cluster: &mut Cluster, node: u16, meanwhile: impl FnMut(&Cluster)) -> f64 {
    let started = now();
    cluster.start_node(node).expect("the node can be started");
    cluster.catch_up(node, meanwhile);
    started.elapsed().as_secs_f64()
}

/// Fills one cluster step by step. Ten million keys take some minutes and 10 GiB.
pub(crate) fn keys(settings: &Settings, driver: &mut Driver) {
    let (mut cluster, value_bytes) = (Cluster::start(settings, &[]), settings.size_or(64));
    for &keys in list_or(&settings.keys, &[10_000, 100_000, 1_000_000]) {
        cluster.fill("k", keys, value_bytes, "");
        for (verb, words) in [("put", "$k $v"), ("get", "$k")] {
            let script = format!(
                "param warmup 1s\nparam duration 1s\nkeys k uniform {keys} prefix k\nvalues v unique {value_bytes}\n\
                 warmup $warmup\nclients 64 c\nfor $duration\n{verb} {words}\nend\nend\n"
            );
            let run = || cluster::figures(&cluster.run(&script, &[], Some(settings.span_or(2.0))));
            driver.alone(settings.rounds_or(1), &format!("{verb}, {keys} keys"), run);
        }
        let (resident, follower) = (cluster.resident_mib(), cluster.follower());
        driver.note(format!("{keys} keys: a node's memory, MiB"), resident);
        driver.note(format!("{keys} keys: the same, times the data"), resident / data_mib(keys, value_bytes));
        cluster.kill(follower);
        driver.note(format!("{keys} keys: a restart, s"), restart(&mut cluster, follower, |_| {}));
    }
}

/// The growth of the largest node. The first keys fill the buffers and caches, whose size is fixed.
pub(crate) fn memory(settings: &Settings, driver: &mut Driver) {
    let (mut cluster, keys, bytes) =
        (Cluster::start(settings, &[]), settings.keys_or(1_000_000), settings.size_or(256));
    let [before, after, with_ttl] = [("a", ""), ("b", ""), ("c", "--ttl 1day")].map(|(prefix, flags)| {
        cluster.fill(prefix, keys, bytes, flags);
        cluster.resident_mib()
    });
    let growth = after - before;
    driver.note(format!("{keys} more keys with values of {bytes} bytes, MiB"), growth);
    driver.check("the same, times the data", growth / data_mib(keys, bytes), AtMost(1.5));
    driver.check("bytes per TTL", (with_ttl - after - growth) * MIB / keys as f64, AtMost(48.0));
}

/// The highest values on any node so far, in bytes.
#[derive(Default)]
struct Peaks {
    directory: f64,
    resident: f64,
    data: f64,
}

impl Peaks {
    fn look(&mut self, cluster: &Cluster) {
        for id in cluster.ids() {
            let files = std::fs::read_dir(cluster.data_dir(id)).into_iter().flatten().flatten();
            let bytes: u64 = files.map(|file| file.metadata().map_or(0, |data| data.len())).sum();
            self.directory = self.directory.max(bytes as f64);
        }
        self.resident = self.resident.max(cluster.highest("resident_bytes"));
        self.data = self.data.max(cluster.highest("data_bytes"));
    }

    fn watch(&mut self, cluster: &mut Cluster, span: Duration) {
        let until = now() + span;
        while now() < until {
            cluster.rest(LOOK_EVERY);
            self.look(cluster);
        }
    }
}

/// A sample of `/metrics` or of the debug command `metrics`.
fn sample(page: &str, name: &str) -> f64 {
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
    value.unwrap_or_else(|| panic!("the node reports no {name}"))
}

/// The highest value of a counter of microseconds on any node.
fn longest_ms(cluster: &Cluster, counter: &str) -> f64 {
    let of = |id| sample(&cluster.ask(id, "metrics").expect("the node answers"), counter) / 1e3;
    cluster.ids().into_iter().map(of).fold(0.0, f64::max)
}

/// Writes go on while a follower is away, comes back, and comes back with an empty disk. The data is 1 GiB.
pub(crate) fn snapshots(settings: &Settings, driver: &mut Driver) {
    let mut cluster = Cluster::start(settings, &[&format!("--snapshot-bytes={SNAPSHOT_MIB}MiB")]);
    let (keys, value_bytes, span) = (settings.keys_or(1 << 18), settings.size_or(4096), settings.span_or(20.0));
    cluster.fill(Writes::PREFIX, keys, value_bytes, "");
    let (pool, mut peaks) = (cluster.pool(settings.clients_or(64)), Peaks::default());
    let phases = || {
        let mut phases = vec![("all nodes are up", now())];
        peaks.watch(&mut cluster, span);
        driver.check("longest slice of a snapshot, ms", longest_ms(&cluster, "snapshot_us_longest"), AtMost(20.0));
        driver.note("longest sync of the log, ms", longest_ms(&cluster, "sync_us_longest"));
        let follower = cluster.follower();
        phases.push(("a node is away", now()));
        cluster.kill(follower);
        peaks.watch(&mut cluster, span);
        phases.push(("it comes back", now()));
        driver.note("restart to voting without lag, s", restart(&mut cluster, follower, |cluster| peaks.look(cluster)));
        phases.push(("it comes back with an empty disk", now()));
        cluster.kill(follower);
        // The old directory is renamed, not removed: freeing gigabytes would keep the disk busy for seconds.
        let directory = cluster.data_dir(follower);
        std::fs::rename(&directory, directory.with_extension("aside")).expect("the directory exists");
        driver.note("the same with an empty disk, s", restart(&mut cluster, follower, |cluster| peaks.look(cluster)));
        phases.push(("", now()));
        phases
    };
    let (writes, phases) = beside(|work| Writes::run(pool, keys, value_bytes, work), phases);
    for (&(name, from), &(_, to)) in phases.iter().zip(&phases[1..]) {
        driver.alone(1, name, || writes.latencies(from, to).figures(to - from));
    }
    let slice = longest_ms(&cluster, "snapshot_us_longest");
    driver.check("longest slice with a snapshot being sent and loaded, ms", slice, AtMost(20.0));
    let (data, log) = (peaks.data / MIB, 6.0 * SNAPSHOT_MIB);
    driver.note("data, MiB", data);
    driver.check("largest directory, MiB", peaks.directory / MIB, AtMost(4.0 * data + log + RESERVE_MIB));
    driver.check("most resident memory, MiB", peaks.resident / MIB, AtMost(2.0 * data + log + 64.0));
    driver.note("failed writes", writes.failed.into());
}

/// Nodes measure the turns of their event loops. Stale reads show what a client sees of them, beside a busy machine.
pub(crate) fn expiry(settings: &Settings, driver: &mut Driver) {
    let (mut cluster, keys) = (Cluster::start(settings, &[]), settings.keys_or(1_000_000));
    let lead = settings.ttl.unwrap_or(Duration::from_secs(60));
    #[expect(clippy::disallowed_methods, reason = "the keys expire at a time of the real clock")]
    let (due, due_unix) = (now() + lead, (SystemTime::now() + lead).duration_since(UNIX_EPOCH).expect("a set clock"));
    let put = |number: usize| Action::Put {
        key: format!("{number:016}").into(),
        value: vec![b'v'; settings.size_or(256)].into(),
        ttl: Ttl::At(due_unix.as_millis() as u64 + number as u64 % 1_000),
    };
    let mut client = cluster.client();
    for first in (0..keys).step_by(KEYS_OF_TXN) {
        let txn = Txn::default().then((first..keys.min(first + KEYS_OF_TXN)).map(put));
        client.call(RequestOp::Write(Op::Txn(Box::new(txn)))).expect("the cluster takes the keys");
    }
    cluster.rest(due.checked_duration_since(now() + Duration::from_secs(2)).expect("a longer TTL is needed"));
    let (ballot, turns, addresses, begun) = (cluster.ballot(), long_turns(&cluster), cluster.addresses(), now());
    let read_all = |work: &Work| {
        std::thread::scope(|scope| {
            let readers = Vec::from_iter(addresses.iter().map(|address| scope.spawn(|| read_stale(address, work))));
            Vec::from_iter(readers.into_iter().map(|reader| reader.join().expect("the node answers")))
        })
    };
    let (reads, ()) = beside(read_all, || {
        while cluster.highest("keys") > 0.0 {
            assert!(begun.elapsed() < 2 * TIMEOUT, "the keys do not expire");
            cluster.rest(Duration::from_millis(100));
        }
    });
    let gone = now();
    let took = gone.checked_duration_since(due).expect("the keys stay until they are due");
    for (node, latencies) in (1..).zip(reads) {
        driver.alone(1, &format!("stale reads at node {node}"), || latencies.figures(gone - begun));
    }
    driver.note(format!("from the first expiry until {keys} keys are gone, s"), took.as_secs_f64());
    driver.check(format!("turns of more than {TURN_MAX} s"), long_turns(&cluster) - turns, AtMost(0.0));
    driver.check("elections", f64::from(cluster.ballot() != ballot), AtMost(0.0));
}

fn read_stale(address: &str, work: &Work) -> Latencies {
    let mut client = support::client(&[address.into()], TIMEOUT);
    work.probe(Duration::from_millis(2), || {
        client.call(RequestOp::GetStale { key: "absent".into(), at_least: Slot::ZERO }).expect("the node answers");
    })
}

/// The number of turns of all nodes that took longer than [`TURN_MAX`].
fn long_turns(cluster: &Cluster) -> f64 {
    let of_node = |id| {
        let (_, page) = support::http_get(cluster.debug_address(id), "/metrics", "localhost");
        let short = sample(&page, &format!("synod_turn_duration_seconds_bucket{{le=\"{TURN_MAX}\"}}"));
        sample(&page, "synod_turn_duration_seconds_count") - short
    };
    cluster.ids().into_iter().map(of_node).sum()
}
