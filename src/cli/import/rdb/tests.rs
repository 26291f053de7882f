//! A dump that Redis 7.0.15 wrote, and synthetic ones in the encodings of other versions.

use super::Dump;
use crate::collection_lines::Lines;
use crate::collection_writes::entry::Entry;
use crate::import::input::Leniency;
use std::collections::BTreeMap;
use synod_proto::kv::Ttl;
use synod_redis::dump::Content;

const DUMP: &[u8] = include_bytes!("../../../../tests/cli/redis-7.0.rdb");
const YEAR_2100_MS: u64 = 4_102_444_800_000;

fn entries(bytes: &[u8]) -> Result<(Vec<Entry>, Vec<String>), String> {
    read_all(Dump::new(bytes, Leniency::default())?)
}

fn read_all(mut dump: Dump<&[u8]>) -> Result<(Vec<Entry>, Vec<String>), String> {
    let mut entries = Vec::new();
    while let Some((_, entry)) = dump.next()? {
        entries.push(entry);
    }
    Ok((entries, dump.warnings()))
}

/// Each key with its string, or with its type and elements as `export` writes them.
fn shown(bytes: &[u8]) -> BTreeMap<String, String> {
    let show = |entry: Entry| {
        let text = match &entry.content {
            Content::String(value) => value.escape_ascii().to_string(),
            Content::ExpiringHash(hash) => String::from_iter(hash.fields.iter().map(|(field, value)| {
                format!("{}={} {:?};", field.escape_ascii(), value.escape_ascii(), hash.ttl(field))
            })),
            Content::Collection(kind, tree) => {
                let mut lines = Lines::new(b"k", *kind as u8, None, None).unwrap();
                let mut line = Vec::new();
                for (subkey, value) in tree.iter() {
                    lines.push(subkey, value, &mut line);
                }
                lines.finish(&mut line);
                let line = String::from_utf8(line).unwrap();
                let again = Entry::parse_line(&line, &mut Default::default(), &mut None);
                assert_eq!(again.unwrap().unwrap().content, entry.content, "{line}");
                let elements = &serde_json::from_str::<serde_json::Value>(&line).unwrap()["elements"];
                format!("{} {}", kind.name(), elements.to_string().replace('"', ""))
            }
        };
        (entry.key.escape_ascii().to_string(), text)
    };
    entries(bytes).unwrap().0.into_iter().map(show).collect()
}

fn dump_of(body: &[u8]) -> Vec<u8> {
    [b"REDIS0011", body, b"\xff\0\0\0\0\0\0\0\0"].concat()
}

#[test]
fn hashes_in_rare_encodings_are_read() {
    let persisted = b"\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x00\x01\xff";
    let of_valkey = |expiry: i64| {
        [&b"VALKEY080\x16\x01k\x01\x01f\x01v"[..], &expiry.to_le_bytes(), b"\xff\0\0\0\0\0\0\0\0"].concat()
    };
    for dump in [
        dump_of(b"\x09\x01k\x09\x01\x01f\x01\x02v..\xff"),
        dump_of(b"\x16\x01k\x01\x00\x01f\x01v"),
        dump_of(&[&b"\x17\x01k"[..], persisted].concat()),
        dump_of(&[&b"\x19\x01k\x09\0\0\0\0\0\0\0"[..], persisted].concat()),
        of_valkey(-1),
        dump_of(b"\xf2\x07\x01\x01f\x1e\x01k\x0c\0\0\0\0\0\0\x07\x01\x81v\x02\xff"),
        dump_of(b"\xf2\x07\x01\x01f\xf2\x08\x01\x01g\x20\x01k\x07\x01v"),
    ] {
        assert_eq!(shown(&dump)["k"], "hash [[f,v]]");
    }
    for dump in [
        of_valkey(9),
        dump_of(b"\x16\x01k\x01\x09\x01f\x01v"),
        dump_of(b"\x17\x01k\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x09\x01\xff"),
        dump_of(b"\x18\x01k\x07\0\0\0\0\0\0\0\x01\x03\x01f\x01v"),
        dump_of(b"\x19\x01k\x07\0\0\0\0\0\0\0\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x09\x01\xff"),
    ] {
        assert_eq!(shown(&dump)["k"], "f=v At(9);");
    }
}

#[test]
fn lone_base_of_an_append_only_directory_is_refused() {
    let dump = |flag: &[u8]| dump_of(&[b"\xfa\x08aof-base\xc0", flag, b"\x00\x01k\x01v"].concat());
    assert_eq!(entries(&dump(b"\x00")).unwrap().0.len(), 1);

    let base = dump(b"\x01");
    assert!(entries(&base).unwrap_err().contains("lacks the later writes"));
    let leniency = Leniency { skips_unsupported: false, takes_part: true };
    assert_eq!(read_all(Dump::new(&base[..], leniency).unwrap()).unwrap().0.len(), 1);
}

#[test]
fn every_type_and_encoding_of_redis_7_0_is_read() {
    let mut keys = shown(DUMP);
    let long = "x".repeat(70);
    let stream = keys.remove("stream").unwrap();
    let (before, after) = stream.split_once("seen_ms:").unwrap();
    let expected = "stream [{last_id:8-0,max_deleted_id:8-0,entries_added:4},\
        {id:5-3,fields:[a,1,b,2]},{id:6-0,fields:[a,3,b,4]},{id:7-0,fields:[c,5]},\
        {group:g,last_id:6-0,entries_read:null},{group:idle,last_id:8-0,entries_read:null},{group:g,consumer:ann,";
    assert_eq!(before, expected);
    assert!(after.ends_with("},{group:g,consumer:ann,pending:6-0,delivered_ms:1000,deliveries:4}]"), "{after}");
    let expected = [
        ("\\xff", "\\x00\\xfe".into()),
        ("__db3__:other", "v".into()),
        ("compressed", "ab".repeat(100)),
        (
            "empty",
            "stream [{last_id:0-0,max_deleted_id:0-0,entries_added:0},{group:g,last_id:0-0,entries_read:null}]".into(),
        ),
        ("expiring", "v".into()),
        ("hash", "hash [[f,v],[n,1]]".into()),
        ("hashtable", format!("hash [[f,{long}]]")),
        ("intset", "set [-2,1,70000]".into()),
        ("list", format!("list [a,7,-300,5000,-70000,9000000,5000000000,{}]", "y".repeat(200))),
        ("number", "-70000".into()),
        ("plain", format!("list [a,{},b]", "z".repeat(300))),
        ("set", "set [a,b]".into()),
        ("skiplist", format!("zset [[{long},0.1],[z,inf]]")),
        ("text", "blue".into()),
        ("zset", "zset [[b,-inf],[a,1.5],[c,3]]".into()),
    ];
    assert_eq!(keys, expected.map(|(key, text)| (key.to_owned(), text)).into());
}

#[test]
fn keys_keep_their_dates() {
    let (entries, _) = entries(DUMP).unwrap();
    let expiring = entries.iter().filter(|entry| entry.ttl != Ttl::Never);
    let expiring: BTreeMap<_, _> = expiring.map(|entry| (&entry.key[..], entry.ttl)).collect();
    let expected = [(&b"expiring"[..], Ttl::At(YEAR_2100_MS)), (&b"zset"[..], Ttl::At(YEAR_2100_MS + 1))];
    assert_eq!(expiring, BTreeMap::from(expected));
}

#[test]
fn encodings_of_other_versions_are_read() {
    let ziplist = b"\x16\0\0\0\0\0\0\0\0\0\0\x00\x01a\x03\xf3\x02\x01b\x03\xfe\x80\xff";
    let stream = b"\x15\x01k\x00\x00\x05\x00\x00\x00\x00\x00\x07\x01\x01g\x05\x00\x07\x00\x01\x01c\x09\0\0\0\0\0\0\0\x08\0\0\0\0\0\0\0\x00";
    // Redis 8.8, with an entry that XNACK has released, and a producer of IDMP.
    let id = b"\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01";
    let newest = [
        &b"\x1b\x01k\x00\x00\x05\x01\x00\x00\x00\x00\x01\x01\x01g\x05\x01\x01\x01"[..],
        id,
        b"\0\0\0\0\0\0\0\0\x02\x00\x01",
        id,
        b"\x40\x64\x40\x64\x01\x01p\x01\x01i\x05\x01\x01\x00",
    ];
    for (body, expected) in [
        (&b"\x14\x01k\x0c\0\0\0\0\0\0\x81a\x02\x05\x01\xff"[..], "set [5,a]"),
        (&[b"\x0d\x01k", &ziplist[..]].concat(), "hash [[a,2],[b,-128]]"),
        (&[b"\x0c\x01k", &ziplist[..]].concat(), "zset [[b,-128],[a,2]]"),
        (&[b"\x0e\x01k\x01", &ziplist[..]].concat(), "list [a,2,b,-128]"),
        (b"\x03\x01k\x02\x01a\x031.5\x01b\xff", "zset [[b,-inf],[a,1.5]]"),
        (
            &newest.concat(),
            "stream [{last_id:5-1,max_deleted_id:0-0,entries_added:1},{group:g,last_id:5-1,entries_read:1},\
             {group:g,consumer:,seen_ms:0},{group:g,consumer:,pending:5-1,delivered_ms:0,deliveries:2}]",
        ),
        (
            stream,
            "stream [{last_id:5-0,max_deleted_id:0-0,entries_added:7},{group:g,last_id:5-0,entries_read:7},{group:g,consumer:c,seen_ms:9,active_ms:8}]",
        ),
    ] {
        assert_eq!(shown(&dump_of(body))["k"], expected);
    }
}

#[test]
fn both_forms_of_the_trailer_of_a_listpack_word_are_read() {
    let word = "x".repeat(16_378);
    for trailer in [&b"\x00\xff\xff"[..], b"\x7f\xff"] {
        let pack = [b"\0\0\0\0\0\0\xf0\xfa\x3f\0\0", word.as_bytes(), trailer, b"\x05\x01\xff"].concat();
        let body = [&b"\x14\x01k\x80"[..], &(pack.len() as u32).to_be_bytes(), &pack].concat();
        assert_eq!(shown(&dump_of(&body))["k"], format!("set [5,{word}]"));
    }
}

#[test]
fn what_cannot_be_imported_is_named() {
    for (bytes, expected) in [
        (dump_of(b"\x06\x04json"), "key 1 (\"json\"): the value belongs to a Redis module"),
        (dump_of(b"\x00\x01k\x80\xff\xff\xff\xff"), "4294967295 bytes"),
        ([DUMP, b"*2\r\n"].concat(), "append-only file"),
        ([DUMP, b"#TS:1700000000\r\n*2\r\n"].concat(), "append-only file"),
        (dump_of(b"\xf0\x00\x01k\x01v"), "a record that Synod does not know (240)"),
        (dump_of(b"\x20\x01k\x07\x01v"), "unknown template"),
        (dump_of(b"\xf2\x07\x00\x1e\x01k\x0c\0\0\0\0\0\0\x07\x01\x81v\x02\xff"), "does not fit its template"),
        // Redis reads these bytes as a hash.
        (b"VALKEY081\x17\x01k\x0f\x0f\0\0\0\x03\0\x81f\x02\x81v\x02\x00\x01\xff".to_vec(), "does not know (23)"),
        (b"REDIS0099\x63\x01k".to_vec(), "a type that Synod does not know (99)"),
    ] {
        let said = entries(&bytes).unwrap_err();
        assert!(said.contains(expected), "{said}");
    }
}

#[test]
fn a_cut_or_a_changed_byte_is_noticed() {
    for at in 0..DUMP.len() {
        assert!(entries(&DUMP[..at]).unwrap_err().contains("cut off"), "{at}");
        for bit in [0x01, 0x80] {
            let mut changed = DUMP.to_vec();
            changed[at] ^= bit;
            assert!(entries(&changed).is_err(), "{at}");
        }
    }
}

#[test]
fn keys_that_synod_cannot_store_are_refused_or_skipped() {
    let long = [&b"\x80\x01\0\0\x01"[..], &vec![b'x'; (16 << 20) + 1]].concat();
    for (key, expected) in [
        (&b"\xfe\x10\x00\x01k\x01v"[..], "database 16"),
        (b"\x00\x00\x01v", "the key is empty"),
        (b"\xfe\x01\x00\x00\x01v", "the key is empty"),
        (&[b"\x00\x01k", &long[..]].concat(), "the value has 16777217 bytes"),
        (&[b"\x04\x01k\x01", &long[..], &long[..]].concat(), "an element has 33554434 bytes"),
        (b"\x00\x01k\xc3\x01\x80\x20\0\0\0x", "a string has 536870912 bytes"),
        (b"\x02\x01k\x00", "no elements"),
        (b"\x07\x01k\x09\x02\x01\x05\x01x\x03abcd\x00", "Redis module"),
        (b"\x1c\x01k\x03\x01\x02\x00\x03\x01x\x01\x01\x0c\0\0\0\0\0\0\0\x43\xe8\x00\x01y", "an array"),
        (b"\x02\x01k\x01\x01m\xfa\x13keydb-subexpire-key\x01m\xfa\x14keydb-subexpire-when\x019", "KeyDB"),
        (b"\x00\x09__db1__:a\x01v", "database 1 under such names"),
    ] {
        let dump = dump_of(&[key, b"\xfe\x00\x00\x04next\x01v"].concat());
        let said = entries(&dump).unwrap_err();
        assert!(said.contains(expected) && said.contains("--skip-unsupported"), "{said}");
        let (kept, warnings) =
            read_all(Dump::new(&dump[..], Leniency { skips_unsupported: true, takes_part: false }).unwrap()).unwrap();
        assert!(kept.len() == 1 && kept[0].key == "next", "{expected}");
        assert!(warnings[0].contains(expected), "{warnings:?}");
        assert_eq!(warnings[1], "left out 1 key that Synod cannot store");
    }
}

#[test]
fn dumps_of_pipes_of_valkey_and_of_servers_with_modules_are_read() {
    let key = b"\x00\x01k\x01v";
    let of_module = dump_of(&[b"\xf7\x09\x02\x02\x05\x01x\x00", &key[..]].concat());
    for dump in [
        &[dump_of(key), b"0123456789abcdef".repeat(3)[..40].to_vec()].concat(),
        &[b"VALKEY080", &dump_of(key)[9..]].concat(),
        &of_module,
    ] {
        assert!(super::begins_with(dump));
        assert_eq!(shown(dump)["k"], "v");
    }
    assert_eq!(entries(&of_module).unwrap().1, ["left out 1 record that Redis modules had saved"]);
}

#[test]
fn the_latest_date_of_redis_is_clamped() {
    let dump = dump_of(&[b"\xfc", &i64::MAX.to_le_bytes()[..], b"\x00\x01k\x01v"].concat());
    assert_eq!(entries(&dump).unwrap().0[0].ttl, Ttl::At((1 << 50) - 1));
}

#[test]
fn a_group_at_either_end_of_a_stream_in_the_first_format_knows_how_much_it_has_read() {
    // The entries 5-0, 6-0 and 7-0.
    let head = b"\x03\x01\x00\x01\x01\x01\x81f\x02\x00\x01";
    let entries = [0, 1, 2].map(|ms| [2, 1, ms, 1, 0, 1, 0x81, b'v', 2, 4, 1]).concat();
    let pack = [&[0; 6][..], head, &entries, b"\xff"].concat();
    let stream = [&b"\x0f\x01k\x01\x10"[..], &(5_u128 << 64).to_be_bytes(), &[pack.len() as u8], &pack].concat();
    for (last_ms, read) in [(0, "0"), (5, "1"), (6, "null"), (7, "3"), (8, "null")] {
        let dump = dump_of(&[&stream[..], b"\x03\x07\x00\x01\x01g", &[last_ms, 0, 0, 0]].concat());
        let shown = shown(&dump).remove("k").unwrap();
        assert!(shown.ends_with(&format!("{{group:g,last_id:{last_ms}-0,entries_read:{read}}}]")), "{shown}");
    }
}

#[test]
fn libraries_are_refused_or_skipped() {
    let dump = dump_of(b"\xf5\x04code\xf5\x10#!lua name=shop\n\x00\x01k\x01v");
    let said = entries(&dump).unwrap_err();
    assert!(said.contains(r#"function library "code""#) && said.contains("--skip-unsupported"), "{said}");

    let leniency = Leniency { skips_unsupported: true, takes_part: false };
    let (entries, warnings) = read_all(Dump::new(&dump[..], leniency).unwrap()).unwrap();
    assert_eq!(entries.len(), 1);
    assert!(warnings[0].starts_with(r#"left out the libraries of Redis Functions ("code", "shop")"#), "{warnings:?}");
}

#[test]
fn no_evict_mark_is_passed_over() {
    let (entries, _) = entries(&dump_of(b"\xfc\x09\0\0\0\0\0\0\0\xf1\x00\x01k\x01v")).unwrap();
    assert_eq!((&entries[0].key[..], entries[0].ttl), (&b"k"[..], Ttl::At(9)));
}

#[test]
fn member_ttls_of_keydb_concern_only_the_key_before_them() {
    let member_ttl = b"\xfa\x13keydb-subexpire-key\x01m\xfa\x14keydb-subexpire-when\x019";
    let dump = dump_of(&[b"\x00\x01a\x01v\xfa\x0bmvcc-tstamp\x011\x02\x01b\x01\x01m", &member_ttl[..]].concat());
    let leniency = Leniency { skips_unsupported: true, takes_part: false };
    let (kept, warnings) = read_all(Dump::new(&dump[..], leniency).unwrap()).unwrap();
    assert!(kept.len() == 1 && kept[0].key == "a", "{kept:?}");
    assert!(warnings[0].contains("key 2 (\"b\")"), "{warnings:?}");
}
