//! What the comparison with `redis-server` cannot show: large collections, clocks and randomness. Also a sample of each
//! type, which runs without that server.

use crate::Executor;
use crate::program::{Body, Outcome};
use crate::testing::{Store, words};
use bytes::Bytes;
use std::collections::BTreeSet;

/// Each line is a request, ` -> ` and the reply without quotes and dollar signs.
fn play(store: &mut Store, script: &str) {
    for line in script.lines() {
        let (request, reply) = line.trim().split_once(" -> ").unwrap();
        assert_eq!(store.ask(request).replace("$\"", "").replace('"', ""), reply, "{request}");
    }
}

fn numbered(count: usize, word: impl Fn(usize) -> String) -> String {
    (0..count).map(word).collect::<Vec<_>>().join(" ")
}

#[test]
fn each_type_keeps_its_elements_and_ends_with_the_last_one() {
    let script = "HSET h b 1 a 2 b 3 -> :2
        HINCRBYFLOAT h a 0.1 -> 2.1
        HGETALL h -> *[a 2.1 b 3 ]
        HDEL h a b c -> :2
        SADD s 10 9 -1 9 -> :3
        SMEMBERS s -> *[-1 9 10 ]
        SORT s DESC STORE l -> :3
        LINSERT l AFTER 9 x -> :4
        LMOVE l l LEFT RIGHT -> 10
        RPOP l 9 -> *[10 -1 x 9 ]
        ZADD z 2 a 1 b 2 c -> :3
        ZINCRBY z 0.5 b -> 1.5
        ZRANGE z +inf (1.5 BYSCORE REV LIMIT 1 5 -> *[a ]
        ZUNIONSTORE z 2 z s WEIGHTS 2 3 -> :6
        ZREMRANGEBYSCORE z -inf 3 -> :4
        ZPOPMIN z 9 -> *[a 4 c 4 ]
        SDIFFSTORE s s s -> :0
        XADD x MAXLEN 0 7 f v -> 7-0
        OBJECT REFCOUNT x -> :1
        OBJECT IDLETIME none -> $-1
        KEYS * -> *[x ]";
    play(&mut Store::default(), script);
}

#[test]
fn a_consumer_that_polls_is_seen_once_a_second_and_active_only_with_entries() {
    let mut store = Store::default();
    let start = store.log.unix_ms;
    let poll = "XREADGROUP GROUP g c STREAMS x >";
    play(&mut store, "XGROUP CREATE x g 0 MKSTREAM -> +OK");
    for (later_ms, request, idle, inactive) in [
        (0, poll, 0, -1),
        (999, poll, 999, -1),
        (1, poll, 0, -1),
        (5, "XADD x 1 f v", 5, -1),
        (5, poll, 0, 0),
        (2000, poll, 0, 2000),
    ] {
        store.log.unix_ms += later_ms;
        store.ask(request);
        let found = store.ask("XINFO CONSUMERS x g");
        assert!(found.contains(&format!("idle\" :{idle} $\"inactive\" :{inactive} ")), "{found}");
    }
    assert!(store.ask("XINFO STREAM x FULL").contains(&format!("active-time\" :{} ", start + 1010)));
}

#[test]
fn stream_ids_follow_the_clock_and_never_go_back() {
    let mut store = Store::default();
    let now = store.log.unix_ms;
    let script = format!(
        "XADD x * f v -> {now}-0
         XADD x * f v -> {now}-1
         XADD x 9{now}-18446744073709551615 f v -> 9{now}-18446744073709551615
         XADD x * f v -> 9{}-0",
        now + 1
    );
    play(&mut store, &script);
}

#[test]
fn a_pending_entry_is_claimed_once_it_has_been_idle() {
    let mut store = Store::default();
    let delivery = "XGROUP CREATE x g $ MKSTREAM -> +OK
        XADD x 1 f v -> 1-0
        XREADGROUP GROUP g ann STREAMS x > -> *[*[x *[*[1-0 *[f v ] ] ] ] ]
        XAUTOCLAIM x g bob 500 - -> *[0-0 *[] *[] ]";
    play(&mut store, delivery);
    store.log.unix_ms += 500;
    let claim = "XPENDING x g - + 9 -> *[*[1-0 ann :500 :1 ] ]
        XAUTOCLAIM x g bob 500 - -> *[0-0 *[*[1-0 *[f v ] ] ] *[] ]
        XPENDING x g - + 9 ann -> *[]
        XPENDING x g - + 9 bob -> *[*[1-0 bob :0 :2 ] ]
        XACK x g 1 1 -> :1
        XPENDING x g -> *[:0 $-1 $-1 *-1 ]";
    play(&mut store, claim);
}

#[test]
fn approximate_trimming_removes_whole_blocks() {
    let mut store = Store::default();
    for _ in 0..350 {
        store.ask("XADD x * f v");
    }
    let script = "XTRIM x MAXLEN ~ 300 -> :0
        XTRIM x MAXLEN ~ 10 LIMIT 150 -> :100
        XTRIM x MAXLEN ~ 10 -> :200
        XTRIM x MAXLEN 10 -> :40";
    play(&mut store, script);
}

#[test]
fn a_scan_returns_every_lasting_member_while_others_come_and_go() {
    for seed in 0..4 {
        let mut store = Store::default();
        let mut rng = fastrand::Rng::with_seed(seed);
        let name = |index| format!("member:{index:04}");
        store.ask(&format!("SADD s {}", numbered(1000, name)));
        let mut seen = BTreeSet::new();
        let mut cursor = Bytes::from("0");
        let mut pages = 0;
        while pages == 0 || cursor != "0" {
            let page = store.call([words("SSCAN s"), vec![cursor], words("COUNT 50")].concat()).strings();
            cursor = page[0].clone();
            seen.extend(page[1..].iter().cloned());
            // Even members last.
            for verb in ["SREM", "SADD"] {
                let odd: Vec<String> = (0..20).map(|_| name(rng.usize(..500) * 2 + 1)).collect();
                store.ask(&format!("{verb} s {}", odd.join(" ")));
            }
            if seed > 0 {
                store.executor = Executor::default(); // the next page comes from another node
            }
            pages += 1;
            assert!(pages < if seed > 0 { 200 } else { 22 }, "seed {seed}");
        }
        assert!((0..500).all(|half| seen.contains(name(2 * half).as_bytes())), "seed {seed}");
    }
}

#[test]
fn a_scan_of_a_sorted_set_is_not_disturbed_by_new_scores() {
    let mut store = Store::default();
    store.ask(&format!("ZADD z {}", numbered(200, |index| format!("{index} m{index}"))));
    let first = store.call(words("ZSCAN z 0 COUNT 150")).strings();
    store.ask("ZUNIONSTORE z 1 z WEIGHTS -1");
    let second = store.call([words("ZSCAN z"), first[..1].to_vec(), words("COUNT 150")].concat()).strings();
    assert_eq!(second[0], "0");
    let members: BTreeSet<_> = first[1..].iter().chain(&second[1..]).step_by(2).collect();
    assert_eq!((members.len(), first.len() + second.len()), (200, 402));
}

#[test]
fn random_members_are_distinct_and_all_get_their_turn() {
    let mut store = Store::default();
    store.ask(&format!("SADD s {}", numbered(10, |index| index.to_string())));
    let mut seen = BTreeSet::new();
    for _ in 0..50 {
        let chosen: BTreeSet<Bytes> = store.call(words("SRANDMEMBER s 4")).strings().into_iter().collect();
        assert_eq!(chosen.len(), 4);
        seen.extend(chosen);
    }
    assert_eq!(seen.len(), 10);
    let mut all = [store.call(words("SPOP s 6")).strings(), store.call(words("SMEMBERS s")).strings()].concat();
    all.sort();
    assert_eq!(all, Vec::from_iter(seen));
}

#[test]
fn a_page_of_sort_without_sorting_costs_no_more_in_a_large_collection() {
    let steps = |length| {
        let mut store = Store::default();
        store.ask(&format!("RPUSH l {}", numbered(length, |index| index.to_string())));
        assert_eq!(store.call(words("SORT_RO l BY nosort LIMIT 1 2")).strings(), ["1", "2"]);
        store.log.run(|view| {
            store.executor.run_program(&store.program, view); // the same again
            view.steps_left()
        })
    };
    assert_eq!(steps(5), steps(500));
}

#[test]
fn a_pipeline_on_large_collections_sees_its_own_changes() {
    let mut store = Store::default();
    // Large enough for searches to be prefetched.
    store.ask(&format!("ZADD z {}", numbered(5_000, |n| format!("{} m{n}", n * 7 % 5_000))));
    assert_eq!(store.ask("ZUNIONSTORE copy 3 z z z"), ":5000");
    let lines = (0..30).map(|n| format!("ZADD copy {n} m{}", n % 20 * 1_777 % 10_000));
    let outcomes = store.run(lines.map(|line| Body::Command(words(&line))).collect());
    let added = |n: usize| if n < 20 && n * 1_777 % 10_000 >= 5_000 { ":1\r\n" } else { ":0\r\n" };
    assert_eq!(outcomes, Vec::from_iter((0..30).map(|n| Outcome::Reply(added(n).into()))));
    play(&mut store, "ZSCORE copy m1 -> 21\nZSCORE copy m1777 -> 21");
}
