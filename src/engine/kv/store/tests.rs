//! The store against `BTreeMap`, while keys change their form and a snapshot reads them.

use super::Store;
use crate::kv::collection::Collection;
use crate::kv::data::expiry::Expiry;
use crate::kv::data::item::ItemRef;
use crate::kv::data::stored::{Content, Stored};
use crate::kv::store::update::{Removal, Succession};
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Bound::Unbounded;
use synod_paxos::LogTime;

/// A string, or the elements of a collection.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    version: u64,
    expiry: Option<Expiry>,
    value: Vec<u8>,
    elements: Vec<(Vec<u8>, Vec<u8>)>,
}

type Model = BTreeMap<Vec<u8>, Entry>;

fn entry_of(stored: &Stored) -> Entry {
    let elements = stored.collection().into_iter().flat_map(|collection| collection.elements().iter());
    let elements = elements.map(|(key, value)| (key.to_vec(), value.to_vec())).collect();
    Entry { version: stored.version(), expiry: stored.expiry(), value: stored.string().contiguous().into(), elements }
}

/// The lengths lie on both sides of those of an inline key and of a key in a block.
fn drawn_key(rng: &mut Rng) -> Vec<u8> {
    let number = rng.u16(..700);
    let mut key = number.to_be_bytes().to_vec();
    key.resize([2, 22, 23, 255, 256][usize::from(number % 5)], b'k');
    key
}

fn set_drawn(store: &mut Store, model: &mut Model, rng: &mut Rng) {
    let key = drawn_key(rng);
    let expiry = rng.bool().then(|| Expiry::new(LogTime(rng.u64(..1_000)), 0));
    let mut collection = (rng.u8(..4) == 0).then(|| Collection::new(1));
    let mut entry = Entry { version: store.revision, expiry, value: Vec::new(), elements: Vec::new() };
    if let Some(collection) = &mut collection {
        entry.elements = (0..rng.u8(30..36)).map(|index| (vec![index], vec![rng.u8(..)])).collect();
        for (key, value) in &entry.elements {
            collection.insert(&[(key, value)]);
        }
    } else {
        entry.value = vec![rng.u8(..); [0, 5, 5, 1024, 1025][rng.usize(..5)]];
    }
    let succession = if rng.bool() { Succession::Recreation } else { Succession::Replacement };
    store.set(&key, &entry.value, collection.map(Content::Collection), expiry, succession);
    model.insert(key, entry);
}

/// Reads the next slice of the snapshot. Returns whether there is another.
fn read_slice(store: &mut Store, read: &mut Vec<(Vec<u8>, Entry)>) -> bool {
    store.next_of_capture(3, &mut |item| {
        let entry =
            |version, expiry, value: &[u8]| Entry { version, expiry, value: value.into(), elements: Vec::new() };
        match item {
            ItemRef::Key { key, value, expiry } => read.push((key.into(), entry(value.version, expiry, value.value))),
            ItemRef::Collection { key, head } => read.push((key.into(), entry(head.version, head.expiry, b""))),
            ItemRef::Element { subkey, value } => {
                read.last_mut().unwrap().1.elements.push((subkey.into(), value.into()));
            }
            _ => {}
        }
        1
    })
}

#[test]
fn snapshot_is_unaffected_by_changes_of_form() {
    for seed in 0..8 {
        println!("seed {seed}");
        let rng = &mut Rng::with_seed(seed);
        let mut store = Store::seeded(seed);
        // The revisions grow by a byte during the run.
        store.set_revision((1_u64 << (8 * seed)).saturating_sub(3_000));
        let mut model = Model::new();
        let mut at_begin = Model::new();
        let mut read = Vec::new();
        let mut snapshots = 0;
        for step in 0..9_000 {
            store.revision += 1;
            if rng.u8(..10) < if step % 3_000 < 1_500 { 9 } else { 1 } {
                set_drawn(&mut store, &mut model, rng);
            } else {
                let key = drawn_key(rng);
                assert_eq!(store.remove(&key, Removal::Write), model.remove(&key).is_some());
            }
            if read_slice(&mut store, &mut read) {
                continue;
            }
            assert!(read.drain(..).eq(at_begin));
            let present = store.range((Unbounded, Unbounded)).map(|(key, stored)| (key.to_vec(), entry_of(stored)));
            assert!(present.eq(model.clone()));
            assert_eq!(store.wrong_index(), None);
            at_begin = model.clone();
            store.begin_capture();
            snapshots += usize::from(model.len() > 200);
        }
        assert!(snapshots >= 2, "only {snapshots} snapshots had several runs of keys");
    }
}
