//! Tasks against the real state machine, which others change between any two operations.

use super::Task;
use super::count::Count;
use super::level::{Child, Folders, Level};
use super::removal::Removal;
use super::scan::{Scan, Update};
use super::sorted::{Snapshot, SortedScan};
use crate::outcome::{Cause, Failure};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use synod_engine::kv::testing::{ClientLog, put_of};
use synod_paxos::ids::{LogTime, Slot};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{Action, Answer, Done, Op, Page, Query, Range, RangeContent, Ttl, Txn};
use synod_proto::wire::{Code, RequestOp, Served};

/// Sixty values of this size fill a page.
const VALUE_BYTES: usize = 17 << 10;

/// A store, and others that write to it.
struct Cluster {
    log: ClientLog,
    rng: Rng,
    /// Every change: revision, key, and the version of the key, or `None` if it was removed.
    history: Vec<(u64, Bytes, Option<u64>)>,
    /// Writes between two operations of the task, at most.
    writes: usize,
    /// Of one hundred queries for changes, this number finds them forgotten.
    forgotten: u8,
    operations: usize,
}

impl Cluster {
    fn new(seed: u64, keys: usize) -> Cluster {
        let mut cluster = Cluster {
            log: ClientLog::new(),
            rng: Rng::with_seed(seed),
            history: Vec::new(),
            writes: 0,
            forgotten: 0,
            operations: 0,
        };
        for number in 0..keys {
            cluster.put(number * 2);
        }
        cluster
    }

    fn put(&mut self, number: usize) {
        self.write(put_of(key(number), vec![b'v'; VALUE_BYTES]));
    }

    /// Applies a write, and notes what it changed, with the keys that expired in the same entry.
    fn write(&mut self, op: Op) -> Done {
        let after = self.log.state.revision();
        let done = self.log.write(op);
        let range = Range { content: RangeContent::Keys, ..Range::default() };
        let changes = self.log.state.query(&Query::Changes { range, after }, LogTime(0));
        let revision = self.log.state.revision();
        let set = changes.entries.into_iter();
        self.history.extend(set.map(|entry| (revision, entry.key, Some(entry.value.version))));
        let removed = changes.removed.into_iter();
        self.history.extend(removed.map(|key| (revision, key, None)));
        done
    }

    fn change_something(&mut self) {
        let number = self.rng.usize(0..400);
        self.log.now.0 += self.rng.u64(0..10);
        match self.rng.u8(0..4) {
            0 | 1 => self.put(number),
            2 => {
                let keys = number..number + self.rng.usize(1..5);
                let txn = Txn::default().then(keys.map(|number| Action::del(key(number))));
                self.write(Op::Txn(Box::new(txn)));
            }
            _ => {
                let short = Action::put_with_ttl(key(number), "short", Ttl::After(50));
                self.write(Op::Txn(Box::new(Txn::of(short))));
            }
        }
    }

    fn serve(&mut self, op: RequestOp) -> Served {
        self.operations += 1;
        assert!(self.operations < 10_000, "the task never ends");
        op.check().expect("a legal request");
        for _ in 0..self.rng.usize(0..=self.writes) {
            self.change_something();
        }
        match op {
            RequestOp::Write(op) => Served::Done(self.write(op)),
            RequestOp::Query(query) => {
                let is_forgotten = matches!(query, Query::Changes { .. }) && self.rng.u8(0..100) < self.forgotten;
                let page = if is_forgotten {
                    Page { is_compacted: true, ..Page::default() }
                } else {
                    self.log.state.query(&query, LogTime(0))
                };
                self.page(page)
            }
            op => panic!("a task sends no {}", op.name()),
        }
    }

    fn page(&self, page: Page) -> Served {
        Served::Done(Done {
            slot: self.log.state.applied(),
            revision: self.log.state.revision(),
            answer: Answer::Page(page.into()),
        })
    }

    fn run(&mut self, task: &mut impl Task) -> Result<(), Failure> {
        while let Some(op) = task.next_op() {
            let served = self.serve(op);
            task.receive(served)?;
        }
        Ok(())
    }

    fn scan(&mut self, range: Range) -> Snapshot {
        let mut scan = SortedScan::new(range);
        self.run(&mut scan).expect("it ends");
        scan.into_snapshot().expect("it is complete")
    }

    /// The keys of a range with their versions, as of a revision.
    fn as_of(&self, revision: u64, range: &Range) -> Vec<(Bytes, u64)> {
        let mut keys = BTreeMap::new();
        for (_, key, version) in self.history.iter().filter(|(at, ..)| *at <= revision) {
            keys.insert(key.clone(), *version);
        }
        let is_in_range = |key: &Bytes| *key >= range.start && (range.end.is_empty() || *key < range.end);
        let keys = keys.into_iter().filter(|(key, _)| is_in_range(key));
        let mut keys: Vec<(Bytes, u64)> = keys.filter_map(|(key, version)| Some((key, version?))).collect();
        if range.reverse {
            keys.reverse();
        }
        if range.limit > 0 {
            keys.truncate(range.limit as usize);
        }
        keys
    }
}

fn key(number: usize) -> Bytes {
    Bytes::from(format!("{number:04}"))
}

fn versions(entries: &[Entry]) -> Vec<(Bytes, u64)> {
    let entries = entries.iter();
    entries.map(|entry| (entry.key.clone(), entry.value.version)).collect()
}

fn ranges() -> Vec<Range> {
    let bounds = [("", ""), ("0100", ""), ("0050", "0301")];
    let mut ranges = Vec::new();
    for (start, end) in bounds {
        for limit in [0, 1, 90] {
            for reverse in [false, true] {
                ranges.push(Range { start: start.into(), end: end.into(), limit, reverse, ..Range::default() });
            }
        }
    }
    ranges
}

#[test]
fn a_scan_is_exact_at_its_revision_whatever_changes_meanwhile() {
    for (seed, range) in (0..).zip(ranges().into_iter().cycle().take(54)) {
        let mut cluster = Cluster::new(seed, 150);
        cluster.writes = [0, 3, 40][seed as usize % 3];
        cluster.forgotten = if seed % 2 == 0 { 30 } else { 0 };
        let found = cluster.scan(range.clone());
        assert_eq!(versions(&found.entries), cluster.as_of(found.revision, &range), "seed {seed}: {range:?}");
    }
}

#[test]
fn a_range_at_rest_needs_no_corrections() {
    let mut cluster = Cluster::new(1, 150);
    let found = cluster.scan(Range::default());
    assert_eq!((found.entries.len(), cluster.operations), (150, 3));
}

#[test]
fn the_steps_of_a_scan_add_up_to_the_same() {
    for seed in 0..20 {
        let mut cluster = Cluster::new(seed, 150);
        cluster.writes = 20;
        cluster.forgotten = 20;
        let mut scan = Scan::new(Range::default());
        let mut table = BTreeMap::new();
        while let Some(op) = scan.next_op() {
            let served = cluster.serve(op);
            match scan.receive(served).expect("a page") {
                Update::Read(page) | Update::Changed(page) => {
                    table.extend(versions(&page.entries));
                    table.retain(|key, _| !page.removed.contains(key));
                }
                Update::Restart => table.clear(),
            }
        }
        let revision = scan.revision().expect("it is complete");
        let table: Vec<(Bytes, u64)> = table.into_iter().collect();
        assert_eq!(table, cluster.as_of(revision, &Range::default()), "seed {seed}");
    }
}

/// The reads of a scan of 18 pages, while `revisions` pass between two of them: `r` for a page, `c` for changes.
fn reads(revisions: u64) -> String {
    let mut scan = SortedScan::new(Range::default());
    let mut reads = String::new();
    while let Some(op) = scan.next_op() {
        let is_page = matches!(op, RequestOp::Query(Query::Range(_)));
        reads.push(if is_page { 'r' } else { 'c' });
        let pages = reads.matches('r').count();
        let page =
            Page { next: (is_page && pages < 18).then(|| Bytes::from(format!("{pages:02}"))), ..Page::default() };
        let done =
            Done { slot: Slot(1), revision: 1 + revisions * reads.len() as u64, answer: Answer::Page(page.into()) };
        scan.receive(Served::Done(done)).expect("it goes on");
    }
    reads
}

#[test]
fn a_long_scan_asks_for_changes_between_its_pages() {
    assert_eq!(reads(0), "r".repeat(18));
    assert_eq!(reads(1), format!("{}crrc", "r".repeat(16)));
    assert_eq!(reads(8_000), format!("rr{}", "cr".repeat(16) + "c"));
}

#[test]
fn a_scan_that_the_nodes_always_forget_gives_up() {
    let mut cluster = Cluster::new(1, 150);
    cluster.writes = 20;
    cluster.forgotten = 100;
    let failure = cluster.run(&mut SortedScan::new(Range::default())).expect_err("no end");
    assert_eq!(failure.cause, Cause::Code(Code::Busy));
}

#[test]
fn a_count_is_exact_at_its_revision() {
    for (seed, range) in (0..).zip(ranges()) {
        let mut cluster = Cluster::new(seed, 150);
        cluster.writes = [0, 1, 10][seed as usize % 3];
        let mut count = Count::new(range.clone());
        cluster.run(&mut count).expect("it ends");
        let (keys, revision) = count.into_count().expect("it is complete");
        assert_eq!(keys as usize, cluster.as_of(revision, &range).len(), "seed {seed}: {range:?}");
    }
}

#[test]
fn prefix_is_deleted_in_transactions_if_the_cluster_cannot_do_better() {
    let mut log = ClientLog::new();
    for number in 0..2_500 {
        log.write(put_of(format!("tmp/{number}"), "v"));
    }
    log.write(put_of("tmp", "stays"));
    let before = log.state.revision();
    let mut cluster = Cluster::new(1, 0);
    cluster.log = log;
    let mut removal = Removal::new(Range::of_prefix("tmp/"));
    assert_eq!(removal.next_op(), Some(RequestOp::Write(Op::DelPrefix { prefix: "tmp/".into() })));
    assert!(!removal.on_refused(Code::Forbidden) && removal.on_refused(Code::NotSupported));

    cluster.run(&mut removal).expect("it ends");
    assert_eq!((removal.removed(), cluster.log.state.keys()), (2_500, 1));
    assert_eq!(removal.revisions(), [before + 1, before + 2, before + 3]);
}

#[test]
fn only_a_whole_prefix_is_one_write() {
    let is_one_write = |range| Removal::new(range).next_op().is_some_and(|op| op.write().is_some());
    assert!(is_one_write(Range::default()));
    assert!(!is_one_write(Range { limit: 5, ..Range::of_prefix("a/") }));
    assert!(!is_one_write(Range { start: "a".into(), ..Range::default() }));
    assert!(!is_one_write(Range::of_key("a")));
}

#[test]
fn an_answer_of_another_kind_ends_a_task() {
    let wrong = || Served::Status("{}".into());
    let keys = Range { content: RangeContent::Keys, ..Range::default() };
    assert_eq!(SortedScan::new(keys.clone()).receive(wrong()).map_err(|failure| failure.cause), Err(Cause::Protocol));
    assert_eq!(Removal::new(keys).receive(wrong()).map_err(|failure| failure.cause), Err(Cause::Protocol));
}

#[test]
fn a_level_has_each_key_and_folder_once() {
    for seed in 0..40 {
        let mut cluster = Cluster::new(seed, 0);
        let mut rng = Rng::with_seed(seed);
        let mut word = |most| Bytes::from_iter((0..rng.usize(..=most)).map(|_| b"ab/\xff"[rng.usize(..4)]));
        let mut keys = Vec::from_iter((0..300).map(|_| word(7)).filter(|key| !key.is_empty()));
        for key in &keys {
            cluster.log.write(put_of(key.clone(), "v"));
        }
        let prefix = word(1);
        let delimiter = word(2);

        keys.retain(|key| key.starts_with(&prefix));
        keys.sort();
        let ends = |key: &Bytes, end: usize| !delimiter.is_empty() && key[prefix.len()..end].ends_with(&delimiter);
        let folder = |key: &Bytes| (prefix.len()..=key.len()).find(|end| ends(key, *end)).map(|end| key.slice(..end));
        let mut expected =
            Vec::from_iter(keys.iter().map(|key| folder(key).map_or((key.clone(), false), |folder| (folder, true))));
        expected.dedup();

        for limit in [0, 3] {
            let range = Range { limit, ..Range::of_prefix(prefix.clone()) };
            let mut level = Level::new(range, Folders::new(prefix.len(), delimiter.clone()));
            cluster.run(&mut level).expect("it ends");
            let children = level.take_children().into_iter();
            let found = Vec::from_iter(children.map(|child| (child.name().clone(), matches!(child, Child::Folder(_)))));
            expected.truncate(if limit == 0 { usize::MAX } else { limit as usize });
            assert_eq!(found, expected, "seed {seed}");
        }
    }
}

#[test]
fn a_level_skips_large_folders_and_reads_flat_parts_in_growing_pages() {
    let mut cluster = Cluster::new(1, 0);
    for number in 0..2000 {
        cluster.log.write(put_of(format!("a/{number}"), "v"));
        cluster.log.write(put_of(format!("b{number}"), "v"));
    }
    let mut level = Level::of_prefix(Bytes::new(), "/".into());
    cluster.run(&mut level).expect("it ends");
    assert_eq!((level.take_children().len(), cluster.operations), (2001, 7));
}
