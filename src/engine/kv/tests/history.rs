//! Old reads and previous values, compared with a copy of the map after each revision.

use crate::kv::testing::{Programs, put_of};
use crate::kv::*;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_proto::kv::query::{PAGE_BYTES, PAGE_KEYS_MAX, next_key};

fn key(rng: &mut Rng) -> Bytes {
    ["a", "b", "c", "d", "e", "f, which is longer than most keys are"][rng.usize(..6)].into()
}

fn transact(log: &mut Programs, actions: impl IntoIterator<Item = Action>) {
    log.try_write(Op::Txn(Box::new(Txn::default().then(actions)))).ok();
}

struct Model {
    log: Programs,
    /// By revision, with tagged values.
    copies: Vec<BTreeMap<Bytes, Versioned>>,
}

impl Model {
    fn step(&mut self, rng: &mut Rng) {
        let log = &mut self.log;
        let one = key(rng);
        let other = key(rng);
        let ttl = Duration::from_millis(rng.u64(1..30));
        let value = vec![rng.u8(..); [0, 3, 3, 1025][rng.usize(..4)]];
        match rng.u8(..10) {
            0 => transact(log, [Action::del(one), Action::put(other, value)]),
            1 => transact(log, [Action::put_with_ttl(one, value, ttl), Action::del(other)]),
            2 => transact(log, [Action::grant("l", ttl), Action::attach(one, "l"), Action::attach(other, "l")]),
            3 => transact(log, [Action::revoke("l")]),
            4 => drop(log.run(|view| view.emit(Effect::Create { key: &one, kind: rng.u8(1..4) }))),
            5 | 6 => log.run(|view| {
                view.emit(Effect::Insert { key: &one, subkey: &value, value: b"" }).unwrap();
                view.emit(Effect::Remove { key: &other }).unwrap();
            }),
            7 => {
                log.now.0 += 10;
                log.entry(&[]);
            }
            _ => drop(log.write(put_of(one, value))),
        }
        // Only expiries take several revisions in one entry.
        let state = &log.state;
        for revision in self.copies.len() as u64..state.revision() {
            let mut copy = self.copies.last().unwrap().clone();
            let expired = state.changes_after(revision - 1).unwrap().filter(|change| change.revision() == revision);
            for change in expired {
                copy.remove(change.key());
            }
            self.copies.push(copy);
        }
        let entries = state.query(&Query::Range(Range::default().with_types()), log.now).entries;
        self.copies.resize(state.revision() as usize + 1, entries.into_iter().map(|it| (it.key, it.value)).collect());
    }

    /// Reads all pages, a few records at a time, while writes go on. `None`: compacted.
    fn read(&mut self, revision: u64, query: Query, rng: &mut Rng) -> Option<Vec<(Bytes, Versioned)>> {
        let mut searches = Searches::default();
        let mut read = OldRead::new(revision, query, 0, &self.log.state);
        let mut entries = Vec::new();
        loop {
            let Some(filled) = read.advance(&self.log.state, &mut rng.usize(..9), rng.usize(1..200)) else {
                // With a write after every few records, the search would barely gain on the changes that it must scan.
                if rng.u8(..3) == 0 {
                    self.step(rng);
                }
                continue;
            };
            searches.keep(&mut read, &filled, &self.log.state);
            let Filled { page, .. } = filled;
            assert_eq!(page.is_compacted, revision < self.log.state.oldest_revision());
            assert!(page.entries.iter().all(|entry| entry.ttl_ms.is_none()));
            entries.extend(page.entries.iter().map(|entry| (entry.key.clone(), entry.value.clone())));
            match read.query().after(&page) {
                Some(next) => read = OldRead::new(revision, next, 0, &self.log.state),
                None => return (!page.is_compacted).then_some(entries),
            }
            searches.resume(&mut read, &self.log.state);
        }
    }

    /// A query, and its entries at `revision`.
    fn draw_query(&self, revision: u64, rng: &mut Rng) -> (Query, Vec<(Bytes, Versioned)>) {
        let mut entries = Vec::from_iter(self.copies[revision as usize].clone());
        if rng.bool() {
            let keys = vec![key(rng), key(rng), key(rng)];
            for (_, Versioned { value, .. }) in &mut entries {
                *value = if value[0] == 0 { value.slice(1..) } else { Bytes::new() };
            }
            let found = keys.iter().filter_map(|key| entries.iter().find(|entry| entry.0 == key)).cloned().collect();
            return (Query::Keys(keys), found);
        }
        let mut bound = || if rng.bool() { key(rng) } else { Bytes::new() };
        let start = bound();
        let end = bound();
        let range = Range {
            start,
            end,
            limit: rng.u32(..4),
            reverse: rng.bool(),
            content: RangeContent::Tagged,
            ..Range::default()
        };
        entries.retain(|(key, _)| range.contains(key));
        if range.reverse {
            entries.reverse();
        }
        entries.truncate(if range.limit == 0 { usize::MAX } else { range.limit as usize });
        (Query::Range(range), entries)
    }
}

#[test]
fn old_reads_and_previous_values_are_those_of_the_model() {
    for seed in 0..90 {
        let rng = &mut Rng::with_seed(seed);
        let budget = [700, 8_000, HISTORY_BYTES][seed as usize % 3];
        let mut model = Model { log: Programs::new(), copies: vec![BTreeMap::new()] };
        model.log.state.set_history_budget(budget);
        for round in 0..60 {
            model.step(rng);
            let state = &mut model.log.state;
            if round == 30 {
                state.begin_snapshot();
            }
            state.link_history(round % 3);
            let oldest = state.oldest_revision();
            assert!(state.history_bytes() <= budget && (oldest == 0 || budget < HISTORY_BYTES), "seed {seed}");
            let revision = rng.u64(oldest.saturating_sub(1)..=state.revision());
            let (query, expected) = model.draw_query(revision, rng);
            if let Some(entries) = model.read(revision, query.clone(), rng) {
                assert_eq!(entries, expected, "seed {seed}: {query:?} at {revision}");
            }
        }
        for _ in 0..model.log.state.revision() {
            model.log.state.link_history(3);
        }
        let state = &model.log.state;
        let changes = Vec::from_iter(state.changes_after(state.oldest_revision()).unwrap());
        let listed = Vec::from_iter(state.past_changes(state.oldest_revision()).unwrap());
        assert_eq!(listed.len(), changes.len(), "seed {seed}");
        for (change, listed) in changes.into_iter().zip(listed) {
            let revision = change.revision();
            assert_eq!(listed.position(), (revision, change.key()), "seed {seed}");
            let got = state.step(listed, false).unwrap().into_change().transition().unwrap();
            let [old, new] = [revision - 1, revision].map(|at| model.copies[at as usize].get(change.key()).cloned());
            assert_eq!(got.previous.map(|entry| entry.value), old, "seed {seed}");
            assert_eq!((got.change.value, got.created), new.map(|new| (new.value, new.created)).unzip(), "seed {seed}");
        }
    }
}

#[test]
fn deletes_within_the_capacity_are_all_kept() {
    for seed in 0..60 {
        let rng = &mut Rng::with_seed(seed);
        let budget = [8_000, 100_000, 700_000][seed as usize % 3];
        let mut log = Programs::new();
        log.state.set_history_budget(budget);
        let hour = Duration::from_secs(3600);
        transact(&mut log, [Action::grant("lease", hour)]);

        // The keys together exceed the budget, and the history is full of earlier changes.
        let value_bytes_max = budget / rng.usize(10..100);
        let keys = Vec::from_iter((0..300).map(|number| Bytes::from(format!("key {number}"))));
        for key in keys.iter().chain(&keys).cloned() {
            let value = vec![0; rng.usize(..value_bytes_max)];
            let put = match rng.u8(..3) {
                0 => Action::put(key, value),
                1 => Action::put_with_ttl(key, value, hour),
                _ => Action::PutWithLease { key, value: value.into(), lease: "lease".into() },
            };
            transact(&mut log, [put]);
        }

        let before = log.state.revision();
        let mut cost = 0;
        for key in keys {
            let (_, stored) = log.state.stored_from(&key).next().unwrap();
            cost += log.state.history_cost_bytes(stored);
            transact(&mut log, [Action::del(key)]);

            let is_kept = log.state.oldest_revision() <= before;
            assert!(is_kept || cost > log.state.history_capacity_bytes(), "seed {seed}: {cost} bytes are lost");
            assert!(!is_kept || cost <= budget, "seed {seed}: {cost} bytes are more than was charged");
        }
        assert!(log.state.oldest_revision() > before, "seed {seed}: the deletes never filled the history");
        assert!(log.state.history_capacity_bytes() > budget * 2 / 3, "seed {seed}");
    }
}

#[test]
fn pages_are_bounded_among_many_deleted_and_newer_keys() {
    let mut log = Programs::new();
    log.state.set_history_budget(HISTORY_BYTES);
    let keys =
        |prefix| Vec::from_iter((0..PAGE_KEYS_MAX + 5).map(|number| Bytes::from(format!("{prefix}{number:05}"))));
    let mut write = |prefix, action: fn(Bytes) -> Action| {
        for keys in keys(prefix).chunks(1_000) {
            transact(&mut log, keys.iter().cloned().map(action));
        }
        log.state.revision()
    };
    let revision = write("a", |key| Action::put(key, ""));
    write("a", Action::del);
    write("b", |key| Action::put(key, ""));
    for (reverse, expected) in [(false, [10_000, 5, 0]), (true, [0, 10_000, 5])] {
        let mut next = Some(Query::Range(Range { reverse, ..Range::default() }).at(revision));
        let mut counts = Vec::new();
        let mut found = Vec::new();
        while let Some(query) = next {
            let page = log.state.query_page(&query, log.now, PAGE_BYTES).page;
            next = query.after(&page);
            counts.push(page.count);
            found.extend(page.entries.into_iter().map(|entry| entry.key));
        }
        found.sort();
        assert_eq!(counts, expected);
        assert!(found == keys("a"));
    }
}

#[test]
fn the_gap_of_a_restore_has_no_history() {
    let mut store = store::Store::default();
    store.history.set_budget(HISTORY_BYTES);
    for _ in 0..2 {
        store.commit(store::single::Change::Set { key: b"k", value: b"v" });
    }
    store.set_revision(REVISION_GAP);
    assert_eq!(store.history.bytes(), 0);
    store.commit(store::single::Change::Remove { key: b"k" });
    assert_eq!(store.history.oldest(store.revision()), REVISION_GAP);
}

/// One program that gives `count` keys this value.
fn set_keys(log: &mut Programs, count: usize, value: &[u8]) {
    log.run(|view| {
        for key in (0..count).map(|number| format!("k{number:05}")) {
            view.emit(Effect::Put { key: key.as_bytes(), value, deadline: Deadline::Never }).unwrap();
        }
    });
}

#[test]
fn read_inside_a_large_write_shows_all_of_it() {
    let mut log = Programs::new();
    log.state.set_history_budget(HISTORY_BYTES);
    log.write(put_of("before", "v"));
    set_keys(&mut log, 3_000, b"v");
    log.write(put_of("after", "v"));

    let count_at = |revision| log.state.query(&Query::Range(Range::default()).at(revision), log.now).count;
    assert_eq!([1, 2, 3, 4, 5].map(count_at), [1, 3_001, 3_001, 3_001, 3_002]);
}

#[test]
fn pages_of_an_old_read_share_one_search() {
    const KEYS: usize = 5_000;
    // The smaller history has all records, but a quarter of it holds only half of the found ones.
    for (history_bytes, searches_max) in [(HISTORY_BYTES, 1), (800 << 10, 2)] {
        for reverse in [false, true] {
            let mut log = Programs::new();
            log.state.set_history_budget(history_bytes);
            set_keys(&mut log, KEYS, b"old");
            let revision = log.state.revision();
            set_keys(&mut log, KEYS, b"new");

            let mut searches = Searches::default();
            let mut records_left = usize::MAX;
            let mut keys = Vec::new();
            let mut next = Some(Range { limit: 100, reverse, ..Range::default() });
            while let Some(range) = next {
                let mut read = OldRead::new(revision, Query::Range(range.clone()), 0, &log.state);
                searches.resume(&mut read, &log.state);
                let filled = read.advance(&log.state, &mut records_left, PAGE_BYTES).unwrap();
                searches.keep(&mut read, &filled, &log.state);

                assert!(filled.page.entries.iter().all(|entry| entry.value.value == "old"));
                let last = filled.page.entries.last().map(|entry| entry.key.clone());
                keys.extend(filled.page.entries.into_iter().map(|entry| entry.key));
                next = last.map(|last| {
                    if reverse {
                        Range { end: last, ..range }
                    } else {
                        Range { start: next_key(&last), ..range }
                    }
                });
            }

            assert!(keys.len() == KEYS && keys.is_sorted_by(|one, next| one != next && (one > next) == reverse));
            assert_eq!(usize::MAX - records_left, searches_max * KEYS, "{history_bytes} bytes");
        }
    }
}
