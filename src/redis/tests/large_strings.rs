//! Commands on a string in pages. The comparison with Redis covers strings in one piece, so those are the reference here.

use crate::testing::{Store, words};
use bytes::Bytes;
use fastrand::Rng;
use synod_engine::kv::testing::{large_string, put_of, wrong_index};
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

const PAGE_BYTES: usize = 2048;

fn store() -> Store {
    let mut store = Store::default();
    store.log.upgrade(PROTOCOL_VERSION_MAX);
    store
}

/// A position at or beside the edge of a page, in units of which a page has `per_page`.
fn edge(per_page: usize, rng: &mut Rng) -> usize {
    (per_page * rng.usize(..12) + rng.usize(..19)).saturating_sub(9)
}

fn command(rng: &mut Rng) -> String {
    let [byte, last_byte] = [(); 2].map(|()| edge(PAGE_BYTES, rng));
    let [bit, last_bit] = [(); 2].map(|()| edge(8 * PAGE_BYTES, rng));
    let wanted = rng.u8(..2);
    match rng.u8(..16) {
        0 => format!("SETBIT k {bit} {wanted}"),
        1 => format!("SETRANGE k {byte} overwritten"),
        2 => "APPEND k tail".into(),
        3 => format!("BITFIELD k INCRBY i37 {bit} -77 GET u63 {last_bit}"),
        4 => format!("GETBIT k {bit}"),
        5 => format!("GETRANGE k {byte} {last_byte}"),
        6 => format!("BITCOUNT k {bit} {last_bit} BIT"),
        7 => format!("BITCOUNT k {byte} -1"),
        8 => format!("BITPOS k {wanted} {bit} {last_bit} BIT"),
        9 => format!("BITPOS k 1 {byte}"),
        10 => format!("BITOP {} result other k", ["AND", "OR", "XOR"][rng.usize(..3)]),
        11 => "MGET k result".into(),
        12 => ["GET k", "STRLEN k", "DUMP k", "TYPE k", "OBJECT ENCODING k", "MEMORY USAGE k"][rng.usize(..6)].into(),
        13 => ["INCR k", "INCRBYFLOAT k 1", "PFCOUNT k", "PFADD k a", "LPUSH k a", "SORT k"][rng.usize(..6)].into(),
        14 => ["SORT list BY nosort GET *", "SET k new IFEQ other", "BITOP NOT result k"][rng.usize(..3)].into(),
        _ => "GETEX k EX 900".into(),
    }
}

#[test]
fn replies_ignore_the_form_of_a_string() {
    let seed = 7;
    println!("seed {seed}");
    let rng = &mut Rng::with_seed(seed);
    let mut paged = store();
    let mut flat = store();
    for line in ["SETRANGE k 20000 x", "SETRANGE other 21000 y", "SETRANGE other 2040 across-an-edge", "RPUSH list k"] {
        assert_eq!(paged.ask(line), flat.ask(line));
    }

    for _ in 0..400 {
        let value = flat.log.state.get(b"k").unwrap().value;
        assert!(paged.log.state.get(b"k").unwrap().value == value);
        flat.log.write(put_of("k", value));
        paged.ask("PERSIST k"); // as that put does; MEMORY USAGE counts a TTL

        let line = command(rng);
        assert!(paged.ask(&line) == flat.ask(&line), "{line}");
    }
    assert!(large_string(&paged.log.state, b"k").is_some_and(|string| string.is_paged));
    assert_eq!(wrong_index(&paged.log.state), None);

    let value: Bytes = paged.log.state.get(b"k").unwrap().value;
    assert_eq!(paged.call([words("DELIFEQ k"), vec![value]].concat()).to_string(), ":1");
}

#[test]
fn unit_pays_once_for_each_page() {
    let mut store = store();
    store.ask("SETRANGE k 1000000 x");
    store.ask("SETRANGE small 100 x");
    let mut steps = |key: &str, stride: usize| {
        store.steps_of((0..100).map(|index| words(&format!("SETRANGE {key} {} y", index * stride))).collect())
    };

    let of_small = steps("small", 1);
    let of_one_page = steps("k", 1);
    let of_many_pages = steps("k", PAGE_BYTES);
    assert!(of_one_page < of_small + 500, "{of_one_page} steps against {of_small}");
    assert!(of_many_pages > of_small + 10_000, "{of_many_pages} steps against {of_small}");
}
