//! SCAN whose pages are served by different nodes, on its own and in a script.

use super::*;
use std::collections::BTreeSet;
use synod_redis::Executor;

const KEYS: usize = 1500;

fn filled() -> (Store, Client) {
    let mut store = Store::new();
    let mut client = Client::new();
    let pairs: String = (0..KEYS).map(|number| format!(" k{number:04} v")).collect();
    assert_eq!(client.talk(&mut store, &format!("MSET a v z v{pairs}")), "+OK");
    (store, client)
}

/// The cursor and the keys of the next page.
fn page(store: &mut Store, client: &mut Client, call: &str, cursor: &str) -> (String, Vec<String>) {
    let reply = client.talk(store, &format!("{call} {cursor} MATCH k* COUNT 10"));
    let words: Vec<&str> = reply.split(' ').collect();
    assert!(words[0] == "*2" && words[2].len() <= 14, "{reply}");
    (words[2].into(), words[4..].iter().skip(1).step_by(2).map(ToString::to_string).collect())
}

const CALLS: [&str; 2] = ["SCAN", "EVAL \"return redis.call('SCAN', unpack(ARGV))\" 0"];

#[test]
fn scans_that_alternate_between_nodes_read_each_key_a_few_times_also_while_they_delete() {
    for call in CALLS {
        let (mut store, mut client) = filled();
        let mut cursor = "0".to_string();
        let mut keys = Vec::new();
        let mut other = Executor::default();
        while keys.is_empty() || cursor != "0" {
            let found;
            (cursor, found) = page(&mut store, &mut client, call, &cursor);
            assert_eq!(client.talk(&mut store, &format!("DEL {}", found[found.len() - 1])), ":1");
            keys.extend(found);
            std::mem::swap(&mut store.shared.cursors, &mut store.peer.cursors);
            std::mem::swap(&mut store.executor, &mut other);
        }
        assert_eq!((keys.len(), BTreeSet::from_iter(&keys).len()), (KEYS, KEYS), "{call}");
        assert!(store.paged_keys < 8 * KEYS, "{} keys were read", store.paged_keys);
    }
}

#[test]
fn a_scan_skips_no_key_if_its_cursor_is_earlier_than_expected_or_its_key_is_gone() {
    for call in CALLS {
        let (mut store, mut client) = filled();
        let first = page(&mut store, &mut client, call, "0").0;
        let second = page(&mut store, &mut client, call, &first).0;
        let third = page(&mut store, &mut client, call, &second).0;
        client.talk(&mut store, "DEL k0020");
        assert_eq!(page(&mut store, &mut client, call, &second).1[0], "k0021", "this node remembers the key");

        (store.shared, store.executor) = Default::default();
        assert_eq!(page(&mut store, &mut client, call, &third).1[0], "k0030");
        assert_eq!(page(&mut store, &mut client, call, &first).1[0], "k0010", "the search wraps around");
        assert_eq!(page(&mut store, &mut client, call, &second).1[0], "k0000", "it starts again");
    }
}

#[test]
fn a_script_pages_through_keys_in_linear_time_with_a_cursor_that_was_a_number() {
    let (mut store, mut client) = filled();
    // A search from the first key for each page would exceed the limit of steps.
    let script = "local at, n = '0', 0 repeat local page = redis.call('SCAN', at, 'COUNT', 1) \
                  n, at = n + #page[2], tostring(tonumber(page[1])) until at == '0' return n";
    assert_eq!(client.talk(&mut store, &format!("EVAL \"{script}\" 0")), format!(":{}", KEYS + 2));
}

/// The number of calls after which a scan ends, if it does. After each page of 50, the 60 oldest of 1,000 names are replaced
/// by ones that sort last.
fn calls_beside_a_faster_writer(scan: &str, add: &str, remove: &str) -> Option<usize> {
    let mut store = Store::new();
    let mut client = Client::new();
    let names = |first: usize, count: usize, value: &str| {
        String::from_iter((first..first + count).map(|number| format!(" k{number:06}{value}")))
    };
    client.talk(&mut store, &format!("{add}{}", names(0, 1_000, " v")));

    let mut cursor = "0".to_string();
    (0..100).find(|call| {
        let reply = client.talk(&mut store, &format!("{scan} {cursor} COUNT 50"));
        cursor = reply.split(' ').nth(2).unwrap().into();
        let oldest = 60 * call;
        client
            .talk(&mut store, &format!("{add}{} | {remove}{}", names(oldest + 1_000, 60, " v"), names(oldest, 60, "")));
        cursor == "0"
    })
}

#[test]
fn scan_overtakes_a_faster_writer() {
    for (scan, add, remove) in [("HSCAN h", "HSET h", "HDEL h"), ("SCAN", "MSET", "DEL")] {
        assert!(calls_beside_a_faster_writer(scan, add, remove).is_some(), "{scan}");
    }
}

#[test]
fn pages_keep_their_length_while_the_client_deletes_them() {
    for call in CALLS {
        let (mut store, mut client) = filled();
        let mut cursor = "0".to_string();
        for _ in 0..KEYS / 10 {
            let keys;
            (cursor, keys) = page(&mut store, &mut client, call, &cursor);
            assert_eq!(client.talk(&mut store, &format!("DEL {}", keys.join(" "))), ":10", "{call}");
        }
        assert_eq!(cursor, "0");
    }
}
