//! Commands on many elements or bytes: their results, and their charges.

use crate::Executor;
use crate::program::Body;
use crate::reply::Protocol;
use crate::testing::{Store, words};
use synod_proto::kv::Effect;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

/// Elements are inserted in runs, which end after 256 KiB or after 1,024 elements.
#[test]
fn bulk_inserts_keep_every_element() {
    for (count, bytes) in [(150, 4_000), (2_100, 4)] {
        let elements = Vec::from_iter((0..count).map(|number| format!("{number:0bytes$}")));
        let mut store = Store::default();
        store.log.upgrade(PROTOCOL_VERSION_MAX);
        let expect_all = |store: &mut Store, read: &str| {
            let stored = store.call(words(read)).strings();
            assert!(stored == elements, "{read}: {} of {count} elements", stored.len());
        };

        for (command, pattern, read) in [
            ("RPUSH list", "#", "LRANGE list 0 -1"),
            ("SADD set", "#", "SMEMBERS set"),
            ("HSET hash", "# v", "HKEYS hash"),
            ("ZADD zset", "0 #", "ZRANGE zset 0 -1"),
            (&format!("HSETEX expiring EX 100 FIELDS {count}"), "# v", "HKEYS expiring"),
        ] {
            let arguments = Vec::from_iter(elements.iter().map(|element| pattern.replace('#', element)));
            let reply = store.call(words(&format!("{command} {}", arguments.join(" "))));
            assert!(reply.integer().is_some(), "{command}: {reply}");
            expect_all(&mut store, read);
        }

        for (command, read) in [
            ("SORT list ALPHA STORE copy", "LRANGE copy 0 -1"),
            ("SUNIONSTORE copy set", "SMEMBERS copy"),
            ("ZUNIONSTORE copy 1 zset", "ZRANGE copy 0 -1"),
        ] {
            assert_eq!(store.ask(command), format!(":{count}"));
            expect_all(&mut store, read);
        }
    }
}

#[test]
fn many_arguments_equal_single_commands() {
    for (seed, protocol) in [(1, Protocol::Resp2), (2, Protocol::Resp3)] {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut together = Store::default();
        let mut single = Store::default();
        together.program.protocol = protocol;
        single.program.protocol = protocol;
        for (command, element, read) in [
            ("HSET h", "# %", "HGETALL h"),
            ("HDEL h", "#", "HGETALL h"),
            ("SADD s", "#", "SMEMBERS s"),
            ("SREM s", "#", "SMEMBERS s"),
            ("ZADD z XX", "% #", "EXISTS z"),
            ("ZADD z", "% #", "ZRANGE z 0 -1 WITHSCORES"),
            ("ZADD z GT CH", "%.5 #", "ZRANGE z 0 -1 WITHSCORES"),
            ("ZREM z", "#", "ZRANGE z 0 -1 WITHSCORES"),
            ("ZADD z NX", "% #", "ZSCAN z 0 COUNT 9999"),
        ] {
            let random = |_| element.replace('#', &rng.u32(..900).to_string()).replace('%', &rng.u8(..4).to_string());
            let elements = Vec::from_iter((0..if seed == 1 { 1100 } else { 60 }).map(random));
            let count = |store: &mut Store, arguments: &str| {
                store.call(words(&format!("{command} {arguments}"))).integer().unwrap()
            };
            let sum: i64 = elements.iter().map(|element| count(&mut single, element)).sum();
            assert_eq!(count(&mut together, &elements.join(" ")), sum, "seed {seed}: {command}");
            assert_eq!(together.ask(read), single.ask(read), "seed {seed}: {command}");
        }
    }
}

#[test]
fn script_gets_the_reply_that_a_client_gets() {
    let mut store = Store::default();
    for line in ["HSET h f a\r\nb", "SADD s ''", "ZADD z -inf a 1.5 b", "XADD x 1 f v", "SET k v"] {
        store.ask(line);
    }
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        store.program.protocol = protocol;
        let reads = "HGETALL h,HGETALL none,SMEMBERS s,ZRANGE z 0 -1 WITHSCORES,ZSCAN z 0,XREAD STREAMS x 0,MGET k k,HKEYS none";
        for read in reads.split(',') {
            let script = format!("EVAL redis.setresp({})return(redis.call(unpack(ARGV))) 0 {read}", protocol.number());
            assert_eq!(store.ask(&script), store.ask(read), "{read} in {protocol:?}");
        }
    }
}

#[test]
fn bitmap_commands_are_charged_for_the_bytes_that_they_read() {
    let mut store = Store::default();
    store.ask("SETBIT b 8000000 1");
    for (line, reply, steps) in [
        ("BITCOUNT b", ":1", 5_000..20_000),
        ("BITCOUNT b -9 -1", ":1", 0..200),
        ("BITPOS b 1", ":8000000", 5_000..20_000),
        ("BITPOS b 0", ":0", 0..200),
    ] {
        assert_eq!(store.ask(line), reply);
        let charged = store.steps_of(vec![words(line)]);
        assert!(steps.contains(&charged), "{line}: {charged} steps");
    }
}

#[test]
fn pfcount_is_remembered_until_the_value_changes() {
    let mut store = Store::default();
    let dense = format!("PFADD p {}", Vec::from_iter((0..3000).map(|number| number.to_string())).join(" "));
    for change in ["PFADD p a", "PFADD p b", &dense, "PFADD p c d e f g", "SETRANGE p 9000 xxxxxxxx"] {
        store.ask(change);
        let first = store.steps_of(vec![words("PFCOUNT p")]);
        let second = store.steps_of(vec![words("PFCOUNT p")]);
        assert!(5 * second < first, "{first} steps, and then {second}");
        let remembered = store.ask("PFCOUNT p");
        store.executor = Executor::default();
        assert_eq!(remembered, store.ask("PFCOUNT p"));
    }
    store.ask("APPEND p x");
    assert!(store.ask("PFCOUNT p").starts_with("-WRONGTYPE"));
}

#[test]
fn change_of_the_longest_string_is_no_slow_unit() {
    let mut store = Store::default();
    store.log.upgrade(6); // each change still hashes the whole string
    for line in ["SETBIT b 134217727 1", "SETBIT b 7 1", "EXPIRE b 100"] {
        let charged = store.steps_of(vec![words(line)]);
        assert!((500_000..1_000_000).contains(&charged), "{line}: {charged} steps");
    }
}

#[test]
fn summed_string_is_charged_for_the_changed_page() {
    let mut store = Store::default();
    store.log.upgrade(PROTOCOL_VERSION_MAX);
    let created = store.steps_of(vec![words("SETBIT b 134217727 1")]);
    assert!((500_000..1_000_000).contains(&created), "{created} steps");

    for line in ["SETBIT b 7 1", "EXPIRE b 100"] {
        let charged = store.steps_of(vec![words(line)]);
        assert!(charged < 1_000, "{line}: {charged} steps");
    }
}

#[test]
fn scattered_changes_are_charged_for_their_searches() {
    let mut store = Store::default();
    let fields = |step, value| String::from_iter((0..3000).step_by(step).map(|field| format!(" {field}{value}")));
    store.ask(&format!("HSET h{}", fields(1, " v")));
    for (command, value, steps) in [("HSET new", " v", 50..70), ("HSET h", " w", 100..130), ("HDEL h", "", 100..130)] {
        let each = store.steps_of(vec![words(&format!("{command}{}", fields(30, value)))]) / 100;
        assert!(steps.contains(&each), "{command}: {each} steps for a field");
    }
}

#[test]
fn pfadd_in_place_equals_pfadd_of_many() {
    let mut store = Store::default();
    let elements = Vec::from_iter((0..3300).map(|number| number.to_string()));
    store.ask(&format!("PFADD many {}", elements.join(" ")));
    store.ask(&format!("PFADD few {}", elements[..3000].join(" ")));
    store.ask("SETBIT few 120 0"); // the cached count is now valid, as after PFCOUNT in Redis
    for few in elements[3000..].chunks(10) {
        let command = format!("PFADD few {}", few.join(" "));
        assert_eq!(store.ask(&command), ":1");
        assert_eq!(store.ask(&command), ":0");
    }
    assert_eq!(store.call(words("GET few")).strings(), store.call(words("GET many")).strings());
}

/// Only insertions at the end of a tree leave its leaves full.
#[test]
fn large_sorted_set_is_stored_in_the_order_of_its_subkeys() {
    let mut store = Store::default();
    store.ask(&format!("ZADD z{}", String::from_iter((0..17_000).map(|number| format!(" {number} m{number}")))));
    store.program.units[0].body = Body::Command(words("ZRANGESTORE copy z 0 -1"));
    let mut view = store.log.view();
    store.executor.run_program(&store.program, &mut view);
    let effects = view.finish().effects(store.log.state.applied(), None);
    let subkeys = Vec::from_iter(effects.iter().filter_map(|effect| match effect {
        Effect::Insert { subkey, .. } => Some(subkey),
        _ => None,
    }));
    assert_eq!(subkeys.len(), 34_000);
    assert!(subkeys.is_sorted());
}
