//! Due fields before and during their sweep, which the comparison with Redis cannot time.

use crate::program::{Body, Outcome};
use crate::sweep;
use crate::testing::{Store, words};
use bytes::Bytes;

/// The hash `h` has the lasting fields `b` and `d`, and `due` further ones that have just expired, among them `c0`.
fn with_due_fields(due: usize) -> Store {
    let mut store = Store::default();
    store.ask("HSET h b 1 d 2");
    let pairs = String::from_iter((0..due).map(|field| format!(" c{field} 7")));
    assert_eq!(store.ask(&format!("HSETEX h PX 10 FIELDS {due}{pairs}")), ":1");
    store.log.now.0 += 9;
    assert_eq!(store.ask("HLEN h"), format!(":{}", due + 2));
    store.log.now.0 += 1;
    store
}

/// Runs sweeps until nothing is due, and returns their number.
fn sweep_all(store: &mut Store) -> usize {
    let mut is_done = || {
        let units = sweep::parts(&store.log.state, store.log.now).next().unwrap_or_default();
        store.run(units.into_iter().map(|unit| unit.body).collect()).is_empty()
    };
    (0..100).find(|_| is_done()).expect("the sweeps end")
}

#[test]
fn due_fields_count_as_deleted() {
    let lines = "HGET h c0,HMGET h b c0,HEXISTS h c0,HSTRLEN h c0,HLEN h,HGETALL h,HKEYS h,HVALS h,HSCAN h 0 COUNT 999,\
        HRANDFIELD h 999 WITHVALUES,HTTL h FIELDS 2 b c0,SORT keys BY nosort GET *->c0,HSET h c0 1,HSETNX h c0 1,\
        HINCRBY h c0 1,HINCRBYFLOAT h c0 1,HDEL h c0 b,HPERSIST h FIELDS 1 c0,HEXPIRE h 9 FIELDS 1 c0,\
        HGETEX h PERSIST FIELDS 1 c0,HGETDEL h FIELDS 1 c0,HSETEX h FXX FIELDS 1 c0 1,HSETEX h KEEPTTL FIELDS 1 c0 1";
    // Few due fields among many are searched, and others are found in one pass.
    for (due, lasting) in [(1, 0), (2, 100), (150, 0)] {
        for line in lines.split(',') {
            let [hidden, swept] = [false, true].map(|is_swept| {
                let mut store = with_due_fields(due);
                store.ask("RPUSH keys h");
                store.ask(&(0..lasting).fold("HSET h b 1".into(), |line: String, field| format!("{line} e{field} 1")));
                if is_swept {
                    sweep_all(&mut store);
                }
                [line, "HGETALL h", "HTTL h FIELDS 1 c0"].map(|line| store.ask(line))
            });
            assert_eq!(hidden, swept, "{line}, {due} due");
        }
    }
}

#[test]
fn sweeps_leave_a_plain_hash() {
    let mut store = with_due_fields(10_000);
    assert_eq!(sweep_all(&mut store), 3);
    store.ask("HSET plain b 1 d 2");
    let stored = |key: &[u8]| store.log.state.visible(key).unwrap().collection();
    assert_eq!(stored(b"h"), stored(b"plain"));
}

#[test]
fn wholly_due_hash_takes_one_sweep() {
    let mut store = with_due_fields(10_000);
    store.ask("HPEXPIRE h 1 FIELDS 2 b d");
    store.log.now.0 += 1;
    assert_eq!(sweep_all(&mut store), 1);
    assert_eq!(store.ask("EXISTS h"), ":0");
}

#[test]
fn sweep_follows_moved_keys() {
    let mut store = with_due_fields(1);
    assert_eq!(["COPY h copy", "MOVE copy 3", "RENAME h new"].map(|line| store.ask(line)), [":1", ":1", "+OK"]);
    assert_eq!(store.log.state.due_hashes(store.log.now).count(), 2);
    sweep_all(&mut store);
    assert_eq!(store.log.state.next_field_expiry(), None);
}

#[test]
fn flushed_hash_takes_one_sweep() {
    let mut store = with_due_fields(1);
    store.log.upgrade(8);
    let pairs = String::from_iter((0..5_000).map(|key| format!(" a{key} 1")));
    assert_eq!([&format!("MSET{pairs}"), "FLUSHDB"].map(|line| store.ask(line)), ["+OK", "+OK"]);
    assert_eq!(sweep_all(&mut store), 1);
}

#[test]
fn last_live_field_takes_the_key() {
    let mut store = with_due_fields(3);
    assert_eq!(["HDEL h b d", "EXISTS h"].map(|line| store.ask(line)), [":2", ":0"]);
}

#[test]
fn due_field_aborts_a_watch() {
    let mut store = with_due_fields(1);
    let is_aborted = |store: &mut Store| {
        let watched = vec![("h".into(), store.log.state.revision())];
        store.run(vec![Body::Transaction { watched, commands: vec![words("HLEN h")] }]) == [Outcome::Aborted]
    };
    assert!(is_aborted(&mut store));
    store.ask("HSETEX h PX 10 FIELDS 1 c0 7");
    assert!(!is_aborted(&mut store));
}

#[test]
fn indexes_are_out_of_reach() {
    let mut store = with_due_fields(1);
    let index = Bytes::from([&[0xff; 16][..], b"dc0"].concat());
    let mut ask = |line: &str| {
        let words = words(line).into_iter().map(|word| if word == "?" { index.clone() } else { word });
        store.call(words.collect()).to_string()
    };
    assert_eq!(["HEXISTS h ?", "HDEL h ?", "HSET plain ? 1 a 1"].map(&mut ask), [":0", ":0", ":2"]);
    for line in ["HSET h ? 1", "HINCRBY h ? 1", "HSETEX new EX 9 FIELDS 1 ? 1", "HEXPIRE plain 9 FIELDS 1 a"] {
        assert!(ask(line).contains("sixteen bytes 0xFF"), "{line}");
    }
    assert_eq!(["HLEN h", "HLEN plain", "EXISTS new"].map(ask), [":2", ":2", ":0"]);
}

#[test]
fn only_conditional_ttls_count_as_locks() {
    let mut store = with_due_fields(1);
    assert_eq!(store.log.state.timeline().guarded_until.0, 0);
    store.ask("HSETEX h FNX PX 500 FIELDS 1 lock me");
    assert_eq!(store.log.state.timeline().guarded_until.0, store.log.now.0 + 500);
}

#[test]
fn large_backlog_delays_no_other_hash() {
    let mut store = with_due_fields(10_000);
    store.ask("HSETEX later PX 1 FIELDS 1 f v");
    store.log.now.0 += 1;
    let units = sweep::parts(&store.log.state, store.log.now).next().unwrap();
    store.run(units.into_iter().map(|unit| unit.body).collect());
    assert_eq!(store.ask("EXISTS later"), ":0");
}

#[test]
fn random_field_costs_little_among_due_ones() {
    let mut store = with_due_fields(5_000);
    store.ask(&(0..5_000).fold("HSET h".into(), |line: String, field| format!("{line} e{field} 1")));
    assert!(store.steps_of(vec![words("HRANDFIELD h")]) < 5_000);
    assert!(!store.ask("HRANDFIELD h -50").contains('c'));
}

#[test]
fn date_reads_back_despite_a_clock_error() {
    for error_ms in [-400, -1, 1, 400] {
        let mut store = with_due_fields(1);
        store.ask("HEXPIREAT h 4000000000 FIELDS 1 b");
        store.log.unix_ms = store.log.unix_ms.saturating_add_signed(error_ms);
        assert_eq!(store.ask("HEXPIRETIME h FIELDS 1 b"), "*[:4000000000 ]", "{error_ms} ms");
    }
}

#[test]
fn httl_rounds_up() {
    let mut store = with_due_fields(1);
    store.ask("HPEXPIRE h 1001 FIELDS 1 b");
    assert_eq!(store.ask("HTTL h FIELDS 1 b"), "*[:2 ]");
}
