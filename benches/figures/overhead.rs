//! What a feature costs the other clients: TLS, the history, an open web UI, and watches.

use crate::background::{Work, answer_all, beside};
use crate::cluster::{Cluster, TIMEOUT};
use crate::driver::Bound::{AtLeast, AtMost};
use crate::driver::{Driver, Row};
use crate::failover::{self, Failure};
use crate::figure::{Figures, Latencies, millis};
use crate::now;
use crate::reference::Shape;
use crate::settings::Settings;
use crate::support::{self, TLS, http_get};
use std::sync::Mutex;
use std::time::{Duration, Instant};
use synod::client::{End, Pool};
use synod::kv::{KeyChange, Range};
use synod::wire::{RequestOp, Served};

/// Events of each node in a trace of the web UI.
const TRACE_EVENTS: usize = 400;
const CHANGE_EVERY: Duration = Duration::from_millis(10);
/// A watch ends with its client.
const FOREVER: Duration = Duration::from_secs(3600);
const WATCHED: &str = "watched/";

pub(crate) fn tls(settings: &Settings, driver: &mut Driver) {
    let both = &mut [("TLS", Cluster::start(settings, &[TLS])), ("plain", Cluster::start(settings, &[]))];
    let (rounds, shape) = (settings.rounds_or(10), Shape::of(settings.clients_or(64), 1));
    let rows = [("put", &[("plain", AtLeast(0.85))]), ("get", &[("plain", AtLeast(0.7))])];
    let rows = rows.map(|(load, targets)| Row { name: format!("{load}, {shape}"), load, targets });
    driver.rows(rounds, both, &rows, |cluster, preset| cluster.measure(preset, shape, settings.span_or(2.0)));
    let clients = settings.connections.unwrap_or(1_000);
    driver.row(rounds, both, (&format!("{clients} clients connect at once"), &[]), |cluster| {
        let mut pool = cluster.pool(clients);
        let begun = now();
        answer_all(&mut pool, (0..clients).map(|_| RequestOp::Get { key: "key".into() }), 2 * TIMEOUT);
        Figures::of("all are answered, ms", millis(begun.elapsed()))
    });
    let kills = settings.kills.unwrap_or(10);
    driver.row(kills, both, ("leader killed", &[]), |cluster| failover::fail(cluster, Failure::LeaderKilled));
}

pub(crate) fn history(settings: &Settings, driver: &mut Driver) {
    let off = Cluster::start(settings, &["--history-bytes", "0"]);
    let both = &mut [("history", Cluster::start(settings, &[])), ("none", off)];
    let shape = Shape::of(settings.clients_or(64), 1);
    let row = (&*format!("put, {shape}"), &[("none", AtLeast(0.95))][..]);
    driver.row(settings.rounds_or(20), both, row, |cluster| cluster.measure("put", shape, settings.span_or(2.0)));
}

/// Puts beside a background client may be 5% slower than without it. `with` runs them beside that client.
fn puts_beside(
    (settings, driver): (&Settings, &mut Driver),
    (name, cluster): (&'static str, &Cluster),
    mut with: impl FnMut(&dyn Fn() -> Figures) -> Figures,
) {
    let puts = || cluster.measure("put", Shape::of(64, 1), settings.span_or(2.0));
    let (subjects, row) = (&mut [(name, true), ("alone", false)], ("put, 64 clients", &[("alone", AtLeast(0.95))][..]));
    driver.row(settings.rounds_or(40), subjects, row, |is_with| if *is_with { with(&puts) } else { puts() });
}

/// A reader requests a trace from a follower each second, as the web UI does. That node joins the reports of all nodes.
pub(crate) fn page(settings: &Settings, driver: &mut Driver) {
    let mut cluster = Cluster::start(settings, &[]);
    let follower = cluster.follower();
    let (address, path) = (cluster.debug_address(follower), format!("/trace.json?events={TRACE_EVENTS}"));
    let (mut longest_ms, mut bytes_max) = (0.0, 0);
    puts_beside((settings, driver), ("web UI open", &cluster), |puts| {
        let read = || {
            let (code, trace) = http_get(address, &path, "localhost");
            assert_eq!(code, 200, "{trace}");
            bytes_max = bytes_max.max(trace.len());
        };
        let (traces, figures) = beside(|work| work.probe(Duration::from_secs(1), read), puts);
        longest_ms = traces.at(1.0).max(longest_ms);
        figures
    });
    driver.note("slowest trace, ms", longest_ms);
    driver.note("largest trace, bytes", bytes_max as f64);
}

pub(crate) fn watch(settings: &Settings, driver: &mut Driver) {
    let (cluster, connections) = (Cluster::start(settings, &[]), settings.connections.unwrap_or(100));
    puts_beside((settings, driver), ("idle watches", &cluster), |puts| {
        let ranges = (0..settings.watches).map(|key| Range::of_key(format!("quiet{key:011}")));
        let pool = begin_watches(&cluster, connections, ranges);
        beside(|work| receive(pool, work, |_, _| {}), puts).1
    });
    let (watches, changes) = (settings.watches.div_ceil(10), settings.changes.unwrap_or(500));
    let delivery = driver.alone(1, &format!("a change reaches {watches} watches"), || {
        let pool = begin_watches(&cluster, connections, (0..watches).map(|_| Range::of_prefix(WATCHED)));
        deliver(&cluster, pool, watches, changes)
    });
    driver.check("longest delay of a change, ms", delivery.spread("longest, ms").max(), AtMost(50.0));
}

/// How long after its put each watch has each change.
fn deliver(cluster: &Cluster, pool: Pool, watches: usize, changes: usize) -> Figures {
    let (sent, delays) = (Mutex::new(Vec::<Instant>::new()), Mutex::new(Vec::new()));
    let on_change = |at: Instant, change: &KeyChange| {
        let number: usize = String::from_utf8_lossy(&change.key[WATCHED.len()..]).parse().expect("a number");
        let delay = at - sent.lock().expect("no thread has failed")[number];
        delays.lock().expect("no thread has failed").push(delay);
    };
    let (mut client, first) = (cluster.client(), now());
    let received = || delays.lock().expect("no thread has failed").len();
    let change_all = || {
        for number in 0..changes {
            std::thread::sleep((first + CHANGE_EVERY * number as u32).saturating_duration_since(now()));
            sent.lock().expect("no thread has failed").push(now());
            client.put(format!("{WATCHED}{number}"), "changed").expect("the cluster takes it");
        }
        support::wait_for("every watch has every change", || received() >= changes * watches);
    };
    beside(|work| receive(pool, work, on_change), change_all);
    assert_eq!(received(), changes * watches, "each watch has each change once");
    Latencies::from_iter(delays.into_inner().expect("no thread has failed")).figures(first.elapsed())
}

fn begin_watches(cluster: &Cluster, connections: usize, ranges: impl ExactSizeIterator<Item = Range>) -> Pool {
    let (mut pool, after) = (cluster.pool(connections), cluster.client().revision().expect("the cluster answers"));
    answer_all(&mut pool, ranges.map(|range| RequestOp::Watch { range, after }), FOREVER);
    pool
}

/// Passes on each change with the time of its arrival, while the work lasts.
fn receive(mut pool: Pool, work: &Work, on_change: impl Fn(Instant, &KeyChange)) {
    let mut completions = Vec::new();
    while work.lasts() {
        pool.turn(Some(pool.now() + Duration::from_millis(100)), &mut completions).expect("the poll works");
        let at = now();
        for completion in completions.drain(..) {
            let End::Done(Served::Changes(changes)) = completion.end else {
                panic!("a watch has ended: {}", completion.end);
            };
            changes.changes.iter().for_each(|change| on_change(at, change));
        }
    }
}
