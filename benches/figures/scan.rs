//! A scan of many keys while others write at a part of the highest rate, in the same pages as from etcd.
//!
//! Writes have intended starts that do not depend on answers, and their latency counts from there.

use crate::background::{Work, beside};
use crate::cluster::{Cluster, KEYS};
use crate::conditions::Delays;
use crate::driver::Bound::{AtLeast, AtMost};
use crate::driver::Driver;
use crate::etcd::{self, Etcd};
use crate::figure::{Figures, Latencies, RATE};
use crate::generator::Role;
use crate::now;
use crate::reference::Shape;
use crate::settings::{Settings, Store};
use bytes::Bytes;
use std::time::Duration;
use synod::kv::{Answer, Done, Query, Range};
use synod::wire::{RequestOp, Served};

/// All scanned keys begin with this. Writes change other keys.
const PREFIX: &str = "s";
/// The first key after them.
const END: &str = "t";
const PAGE_KEYS: u32 = 3_000;
/// Rate of the writes, as a share of the highest.
const WRITE_SHARE: f64 = 0.3;
/// Connections that write.
const WRITERS: usize = 64;
const P99_ALONE: &str = "p99 of puts alone, ms";
const P99_BESIDE: &str = "p99 beside the scan, ms";

/// Reads the page that begins at a key. Returns its number of keys, and where the next one begins.
type Reader = Box<dyn FnMut(&[u8]) -> (u64, Option<Vec<u8>>) + Send>;

/// A store with the keys to scan.
struct Subject {
    read: Reader,
    /// Writes at a rate, and returns the p99 in milliseconds.
    write: Box<dyn FnMut(f64) -> f64>,
    best_rate: f64,
}

pub(crate) fn scan(settings: &Settings, driver: &mut Driver) {
    let (keys, value_bytes, span) = (settings.keys_or(1_000_000), settings.size_or(256), settings.span_or(2.0));
    let mut subjects = vec![("Synod", synod(settings, keys, value_bytes, span))];
    subjects.extend(settings.stores.contains(&Store::Etcd).then(|| ("etcd", etcd(settings, keys, value_bytes, span))));
    let name = format!("{keys} keys of {value_bytes} bytes, in pages of {PAGE_KEYS}");
    let measured = driver.row(settings.rounds_or(5), &mut subjects, (&name, &[("etcd", AtLeast(5.0))]), |subject| {
        let rate = subject.best_rate * WRITE_SHARE;
        let alone = (subject.write)(rate);
        let (scanned, p99) = beside(|work| scan_repeatedly(&mut subject.read, work), || (subject.write)(rate));
        Figures::of("scanned keys/s", scanned).and("puts/s", rate).and(P99_ALONE, alone).and(P99_BESIDE, p99)
    });
    let times = measured.spread(P99_BESIDE).median() / measured.spread(P99_ALONE).median();
    driver.check("p99 of puts beside the scan, times that without", times, AtMost(1.5));
}

/// Returns the keys per second.
fn scan_repeatedly(read: &mut Reader, work: &Work) -> f64 {
    let (begun, mut keys, mut start) = (now(), 0, None);
    while work.lasts() {
        let (count, next) = read(start.as_deref().unwrap_or(PREFIX.as_bytes()));
        (keys, start) = (keys + count, next);
    }
    keys as f64 / begun.elapsed().as_secs_f64()
}

/// The first key after `key`.
fn after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

fn synod(settings: &Settings, keys: usize, value_bytes: usize, span: Duration) -> Subject {
    let cluster = Cluster::start(settings, &[]);
    cluster.fill(PREFIX, keys, value_bytes, "");
    let (mut client, best_rate) = (cluster.client(), cluster.best_rate(span));
    let read = move |start: &[u8]| {
        let range =
            Range { start: Bytes::copy_from_slice(start), end: END.into(), limit: PAGE_KEYS, ..Range::default() };
        let served = client.call(RequestOp::Query(Query::Range(range))).expect("the cluster answers");
        let Served::Done(Done { answer: Answer::Page(page), .. }) = served else { panic!("no page: {served:?}") };
        let last = page.entries.last().filter(|_| page.count == u64::from(PAGE_KEYS));
        (page.count, page.next.map(Vec::from).or(last.map(|last| after(&last.key))))
    };
    let shape = Shape { clients: WRITERS, pipeline: 16, value_bytes };
    let write =
        move |rate: f64| cluster.offer("put", shape, rate.ceil() as usize, span).summary.all().quantile_us(0.99) / 1e3;
    Subject { read: Box::new(read), write: Box::new(write), best_rate }
}

fn etcd(settings: &Settings, keys: usize, value_bytes: usize, span: Duration) -> Subject {
    let (etcd, value) = (Etcd::start(&settings.etcd, Delays::default()), vec![b'v'; value_bytes]);
    let mut client = etcd.client(Role::Leader).expect("etcd has a leader");
    in_parallel(&etcd, |number, client| {
        for key in (number..keys).step_by(WRITERS) {
            client.put(format!("{PREFIX}{key:015}").as_bytes(), &value).expect("etcd takes it");
        }
    });
    let read = move |start: &[u8]| {
        let page = client.range(start, END.as_bytes(), PAGE_KEYS.into()).expect("etcd answers");
        (page.keys, page.has_more.then(|| after(&page.last)))
    };
    let best_rate = write_to_etcd(&etcd, &value, None, span).get(RATE);
    let write = move |rate| write_to_etcd(&etcd, &value, Some(rate), span).get("p99, ms");
    Subject { read: Box::new(read), write: Box::new(write), best_rate }
}

/// Connects the writers, and then runs each in a thread of its own.
fn in_parallel<T: Send>(etcd: &Etcd, write: impl Fn(usize, &mut etcd::Client) -> T + Sync) -> Vec<T> {
    let clients = Vec::from_iter((0..WRITERS).map(|_| etcd.client(Role::Leader).expect("etcd has a leader")));
    std::thread::scope(|scope| {
        let write = &write;
        let threads = (0..).zip(clients).map(|(number, mut client)| scope.spawn(move || write(number, &mut client)));
        Vec::from_iter(threads).into_iter().map(|thread| thread.join().expect("etcd answers")).collect()
    })
}

/// Writes at a rate, or as fast as answers arrive.
fn write_to_etcd(etcd: &Etcd, value: &[u8], rate: Option<f64>, span: Duration) -> Figures {
    let took = in_parallel(etcd, |number, client| {
        let (begun, mut took) = (now(), Vec::new());
        loop {
            let due = |rate| Duration::from_secs_f64((took.len() * WRITERS + number) as f64 / rate);
            let intended = rate.map_or(begun.elapsed(), due);
            if intended >= span {
                return took;
            }
            std::thread::sleep(intended.saturating_sub(begun.elapsed()));
            client.put(format!("{:016}", fastrand::usize(..KEYS)).as_bytes(), value).expect("etcd takes it");
            took.push(begun.elapsed().saturating_sub(intended));
        }
    });
    Latencies::from_iter(took.concat()).figures(span)
}
