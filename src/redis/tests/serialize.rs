//! DUMP and RESTORE. The comparison with `redis-server` shows that each side reads the other's payloads.

use crate::testing::{Store, words};
use bytes::Bytes;

fn restore(store: &mut Store, head: &str, payload: &Bytes, options: &[&str]) -> String {
    let options = options.iter().flat_map(|option| words(option)).collect();
    store.call([words(head), vec![payload.clone()], options].concat()).to_string()
}

/// A payload with this type and value, and a correct checksum.
fn sealed(value: &[u8]) -> Bytes {
    sealed_as(10, value)
}

fn sealed_as(version: u16, value: &[u8]) -> Bytes {
    let summed = [value, &version.to_le_bytes()].concat();
    let checksum = crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(&summed);
    [&summed[..], &checksum.to_le_bytes()].concat().into()
}

/// One key of each type, and the command that reads it.
fn samples() -> (Store, [(&'static str, &'static str); 7]) {
    let mut store = Store::default();
    let long = "x".repeat(200);
    for line in [
        "HSETEX e PX 9000 FIELDS 2 a 1 b 2",
        "HPEXPIRE e 7000 FIELDS 1 b",
        "HSET e c 3",
        "SET t 12",
        "HSET h a 1 '' b",
        "RPUSH l b a b",
        "SADD s 1 a",
        "ZADD z -inf b 0.1 a",
        &format!("XADD x 1-18446744073709551615 f {long}"),
        "XADD x 18446744073709551615-0 a 1 b 2",
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g ann COUNT 1 STREAMS x >",
    ] {
        assert!(!store.ask(line).starts_with('-'), "{line}");
    }
    let reads = [
        ("t", "GET KEY"),
        ("h", "HGETALL KEY"),
        ("e", "HPTTL KEY FIELDS 4 a b c d"),
        ("l", "LRANGE KEY 0 -1"),
        ("s", "SMEMBERS KEY"),
        ("z", "ZRANGE KEY 0 -1 WITHSCORES"),
        ("x", "XINFO STREAM KEY FULL"),
    ];
    (store, reads)
}

#[test]
fn each_type_is_restored_as_it_was_dumped() {
    let (mut store, reads) = samples();
    assert_eq!(store.ask("DUMP none"), "$-1");
    for (key, read) in reads {
        let payload = &store.call(words(&format!("DUMP {key}"))).strings()[0];
        assert!(restore(&mut store, "RESTORE t 0", payload, &[]).starts_with("-BUSYKEY"));
        assert_eq!(restore(&mut store, "RESTORE copy 5000", payload, &["REPLACE"]), "+OK");
        assert_eq!(store.ask(&read.replace("KEY", "copy")), store.ask(&read.replace("KEY", key)));
        assert_eq!(store.ask("PTTL copy"), ":5000");
    }
    assert_eq!(restore(&mut store, "RESTORE copy 1", &sealed(b"\0\x01v"), &["REPLACE ABSTTL"]), "+OK");
    assert_eq!(store.ask("EXISTS copy"), ":0");
}

#[test]
fn a_damaged_payload_is_refused_or_gives_a_valid_key() {
    let (mut store, reads) = samples();
    for (key, read) in reads {
        let payload = store.call(words(&format!("DUMP {key}"))).strings().remove(0);
        let reply = restore(&mut store, "RESTORE copy 0", &payload.slice(..payload.len() - 1), &["REPLACE"]);
        assert_eq!(reply, "-ERR DUMP payload version or checksum are wrong");
        for at in (1..payload.len() - 10).filter(|at| payload[*at] != b'x') {
            for byte in [0, 0x7f, 0x81, 0xff] {
                let mut value = payload[..payload.len() - 10].to_vec();
                value[at] = byte;
                let mut reply = restore(&mut store, "RESTORE copy 0", &sealed(&value), &["REPLACE"]);
                if reply == "+OK" {
                    reply = store.ask(&read.replace("KEY", "copy"));
                }
                assert!(!reply.contains("internal error"), "{key} {at} {byte}");
            }
        }
    }
}

#[test]
fn a_small_payload_cannot_stand_for_unlimited_work() {
    let mut store = Store::default();
    // A set whose only member claims to be 48 MiB when it is decompressed.
    let reply = restore(&mut store, "RESTORE k 0", &sealed(b"\x02\x01\xc3\x01\x80\x03\0\0\0x"), &[]);
    assert!(reply.contains("--redis-steps"), "{reply}");
    let reply = restore(&mut store, "RESTORE k 0", &sealed(b"\x02\x81\xff\xff\xff\xff\xff\xff\xff\xff"), &[]);
    assert_eq!((&*reply, &*store.ask("EXISTS k")), ("-ERR Bad data format", ":0"));
}

#[test]
fn a_hash_that_carries_its_template_is_refused_with_the_cause() {
    for tag in [29, 31] {
        let reply = restore(&mut Store::default(), "RESTORE k 0", &sealed(&[tag, 0]), &[]);
        assert!(reply.starts_with("-ERR nothing was done: the hash carries its own template"), "{reply}");
    }
}

/// Valkey 9 writes version 80, RedisShake marks that as version 6, and the release candidates of Redis 7.4 write version 12.
#[test]
fn hash_with_tag_22_is_read_in_the_layout_of_its_writer() {
    let date_ms: u64 = 2_000_000_000_000;
    let of_valkey =
        [&b"\x16\x02\x01a\x011"[..], &(-1_i64).to_le_bytes(), b"\x01b\x012", &date_ms.to_le_bytes()].concat();
    let of_redis = [&b"\x16\x02\x00\x01a\x011\x81"[..], &date_ms.to_be_bytes(), b"\x01b\x012"].concat();
    let (mut store, _) = samples();
    for (version, value) in [(80, &of_valkey), (6, &of_valkey), (12, &of_redis)] {
        assert_eq!(restore(&mut store, "RESTORE k 0", &sealed_as(version, value), &["REPLACE"]), "+OK", "{version}");
        assert_eq!(store.ask("HPEXPIRETIME k FIELDS 2 a b"), format!("*[:-1 :{date_ms} ]"), "{version}");
    }
}

#[test]
fn expired_fields_are_neither_dumped_nor_restored() {
    let (mut store, _) = samples();
    store.ask("HDEL e c");
    let whole = store.call(words("DUMP e")).strings().remove(0);
    for (ms, ttls, exists) in [(7000, "*[:2000 :-2 ]", ":1"), (2000, "*[:-2 :-2 ]", ":0")] {
        store.log.now.0 += ms;
        store.log.unix_ms += ms;
        assert_eq!(restore(&mut store, "RESTORE copy 0", &whole, &["REPLACE"]), "+OK");
        assert_eq!([store.ask("HPTTL copy FIELDS 2 a b"), store.ask("EXISTS copy")], [ttls, exists]);
        assert_eq!(store.ask("DUMP e"), store.ask("DUMP copy"));
    }
}
