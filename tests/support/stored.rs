//! The files that an earlier build has left, with every type of value that it has, and the check that this build opens them.
//!
//! `tests/upgrade` lets each release write them, and `tests/released` keeps a copy for each disk format.
//!
//! [`SAMPLES`] are written twice. Those in the folder `early/` precede the snapshot, the backup and the start of the
//! archiver. Those in `late/` are only in the logs, so they must be replayed.

use super::run::{Run, synod};
use super::{TestCluster, archiver, directory, launch_in};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{SystemTime, UNIX_EPOCH};

pub const EARLY: &str = "early/";
pub const LATE: &str = "late/";
/// The names of the files beside the data directories `1`, `2` and so on.
pub const BACKUP: &str = "backup.snap";
pub const ARCHIVE: &str = "archive";
pub const FACTS: &str = "facts.json";

const DAY_MS: u64 = 86_400_000;
/// Writing and checking the samples takes less than this.
const SLACK_MS: u64 = 1_200_000;
/// The TTL of the lease in each folder. It is the shortest TTL of the samples.
const LEASE_DAYS: u64 = 3600;

/// One key. `{}` stands for the folder.
pub struct Sample {
    /// The first protocol version that has it.
    pub since: u64,
    /// Commands of `synod` in lower case, and Redis commands in upper case.
    pub writes: &'static [&'static str],
    /// Its line in an export, with TTLs in days, and without the times of stream consumers. Empty if it is deleted.
    line: &'static str,
}

const fn sample(since: u64, writes: &'static [&'static str], line: &'static str) -> Sample {
    Sample { since, writes, line }
}

/// A change of these samples needs new fixtures, unless it adds samples of a version that has no fixture yet.
pub const SAMPLES: &[Sample] = &[
    sample(1, &["put {}string old", "put {}string grün"], r#"{"key":"{}string","value":"grün"}"#),
    sample(1, &["put {}empty ''"], r#"{"key":"{}empty","value":""}"#),
    sample(1, &["put {}deleted value", "del {}deleted"], ""),
    sample(2, &["incr {}counter 40", "incr {}counter 2"], r#"{"key":"{}counter","value":"42"}"#),
    sample(2, &["put {}ttl value --ttl 3610days"], r#"{"key":"{}ttl","value":"value","ttl_ms":3610}"#),
    sample(2, &["put {}expired value --ttl 1ms"], ""),
    sample(
        3,
        &["lease grant 3600days --id {}lease", "put {}leased value --lease {}lease"],
        r#"{"key":"{}leased","value":"value","ttl_ms":3600}"#,
    ),
    sample(
        3,
        &["HSET {}hash a 1 b 2 c 3", "HDEL {}hash c", "EXPIRE {}hash 312768000"],
        r#"{"key":"{}hash","type":"hash","ttl_ms":3620,"elements":[["a","1"],["b","2"]]}"#,
    ),
    sample(3, &["SADD {}set a b c", "SREM {}set b"], r#"{"key":"{}set","type":"set","elements":["a","c"]}"#),
    sample(
        3,
        &["RPUSH {}list b d e", "LPUSH {}list a", "LINSERT {}list BEFORE d c", "RPOP {}list"],
        r#"{"key":"{}list","type":"list","elements":["a","b","c","d"]}"#,
    ),
    sample(
        3,
        &["ZADD {}zset -1.5 a 2 b", "ZINCRBY {}zset 1 b"],
        r#"{"key":"{}zset","type":"zset","elements":[["a","-1.5"],["b","3"]]}"#,
    ),
    sample(
        3,
        &[
            "XADD {}stream 1-1 k v",
            "XADD {}stream 2-1 k w",
            "XGROUP CREATE {}stream g 0",
            "XREADGROUP GROUP g c COUNT 1 STREAMS {}stream >",
        ],
        r#"{"key":"{}stream","type":"stream","elements":[
            {"last_id":"2-1","max_deleted_id":"0-0","entries_added":2},
            {"id":"1-1","fields":["k","v"]},
            {"id":"2-1","fields":["k","w"]},
            {"group":"g","last_id":"1-1","entries_read":1},
            {"group":"g","consumer":"c"},
            {"group":"g","consumer":"c","pending":"1-1","deliveries":1}]}"#,
    ),
    sample(
        3,
        &[r#"EVAL "return redis.call('SET', KEYS[1], 'lua')" 1 {}script"#],
        r#"{"key":"{}script","value":"lua"}"#,
    ),
    sample(3, &["SELECT 1", "SET {}other value", "SELECT 0"], r#"{"key":"__db1__:{}other","value":"value"}"#),
    sample(4, &["PFADD {}hll a b"], r#"{"key":"{}hll","value_base64":"SFlMTAEAAAAAAAAAAAAAgHGmhEv7gEJa"}"#),
    sample(
        6,
        &["HSET {}fields a 1 b 2", "HEXPIRE {}fields 313632000 FIELDS 1 a"],
        r#"{"key":"{}fields","type":"hash","elements":[["a","1",3630],["b","2"]]}"#,
    ),
    sample(
        6,
        &["GEOADD {}geo 13.5 52.5 berlin"],
        r#"{"key":"{}geo","type":"zset","elements":[["berlin","3673984422734121"]]}"#,
    ),
    sample(
        6,
        &["FUNCTION LOAD REPLACE \"#!lua name=lib\nredis.register_function('one', function() return 1 end)\""],
        r##"{"key":"__db__:functions","type":"hash","elements":[
            ["function:one","4e6ef4acaab2575dd1a498358bbbd232cd5f625b lib one "],
            ["library:lib","#!lua name=lib\nredis.register_function('one', function() return 1 end)"]]}"##,
    ),
];

/// The files of a cluster whose nodes were killed.
pub struct Stored {
    place: PathBuf,
    nodes: u16,
    /// The protocol version that was in force.
    protocol: u64,
    /// When the first sample was written.
    written_unix_ms: u64,
    /// The length of the string of zero bytes in each folder, whose key is `long`.
    long_bytes: usize,
    /// A slot after the last sample, and the digest that the earlier build had there.
    slot: u64,
    digest: String,
}

impl Stored {
    /// Reads the [`FACTS`] in `place`.
    pub fn at(place: &Path) -> Stored {
        let facts: Value = serde_json::from_slice(&fs::read(place.join(FACTS)).unwrap()).unwrap();
        let number = |name: &str| facts[name].as_u64().unwrap();
        Stored {
            place: place.into(),
            nodes: number("nodes") as u16,
            protocol: number("protocol"),
            written_unix_ms: number("written_unix_ms"),
            long_bytes: number("long_bytes") as usize,
            slot: number("slot"),
            digest: facts["digest"].as_str().unwrap().into(),
        }
    }

    /// Opens the files in every way that the manual describes.
    pub fn assert_opens_whole(&self) {
        self.assert_nodes_start();

        let directories = (1..=self.nodes).map(|id| format!("--data-dir={}", self.path(&id.to_string()).display()));
        self.assert_salvages(directories);

        if self.path(BACKUP).exists() {
            self.assert_restores(&self.path(BACKUP), &[EARLY]);
        }
        if self.path(ARCHIVE).exists() {
            assert_eq!(archiver::check(&self.path(ARCHIVE)).ok().json()["findings"], json!([]));
            self.assert_salvages([format!("--archive={}", self.path(ARCHIVE).display())]);
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.place.join(name)
    }

    fn assert_nodes_start(&self) {
        let copies = directory();
        for id in 1..=self.nodes {
            Command::new("cp").arg("-R").arg(self.path(&id.to_string())).arg(copies.path()).run().ok();
        }
        let mut cluster = launch_in(copies, self.nodes, &[]);
        cluster.wait_for_leader();

        for id in cluster.ids() {
            cluster.wait_for_status(id, |status| status["applied"].as_u64() >= Some(self.slot));
            let digests = cluster.ask(id, &format!("digests {} 1", self.slot)).unwrap();
            assert!(digests.contains(&self.digest), "node {id} does not replay to {}: {digests}", self.digest);
        }
        self.assert_serves(&mut cluster, &[EARLY, LATE]);
    }

    fn assert_salvages(&self, sources: impl IntoIterator<Item = String>) {
        let place = directory();
        let salvaged = place.path().join("salvaged.snap");
        synod(["salvage"]).arg(&salvaged).args(sources).run().ok();
        self.assert_restores(&salvaged, &[EARLY, LATE]);
    }

    fn assert_restores(&self, backup: &Path, folders: &[&str]) {
        let export = synod(["export", "--backup"]).arg(backup).run().ok().stdout;
        self.assert_export(&export, folders);
        self.assert_date(&export);

        let place = directory();
        synod(["restore"]).arg(backup).arg("--data-dir").arg(place.path().join("1")).run().ok();
        let mut cluster = launch_in(place, 1, &[]);
        cluster.wait_for_leader();
        self.assert_date(&self.assert_serves(&mut cluster, folders));
    }

    /// The cluster has the samples of these folders, and nothing else, once it runs the newest protocol version.
    /// Returns its export.
    fn assert_serves(&self, cluster: &mut TestCluster, folders: &[&str]) -> String {
        cluster.wait_for("the upgrade is finished", |cluster| cluster.synod(["finish-upgrade"]).run().code == Some(0));
        cluster.wait_until_settled();
        let ask = |words: &[&str]| cluster.synod(["--timeout=30s"]).args(words).run().ok();

        let export = ask(&["export"]).stdout;
        self.assert_export(&export, folders);
        if self.protocol < 3 || self.may_have_expired(LEASE_DAYS) {
            return export;
        }
        for folder in folders {
            let lease = format!("{folder}lease");
            assert_eq!(ask(&["lease", "keys", &lease]).stdout, format!("{folder}leased\n"));
            let shown = ask(&["--output=json", "lease", "list", &lease]).json();
            assert_eq!(shown["leases"][0]["ttl_ms"], LEASE_DAYS * DAY_MS, "{shown}");
        }
        export
    }

    /// From protocol version 3 on, a key that has been in a backup expires at its original date.
    fn assert_date(&self, export: &str) {
        if self.protocol < 3 || self.may_have_expired(LEASE_DAYS) {
            return;
        }
        let line = &lines_by_key(export.lines().map(String::from))[&format!("{EARLY}leased")];
        let expected_ms = self.written_unix_ms + LEASE_DAYS * DAY_MS;
        assert!(line["expires_unix_ms"].as_u64().unwrap().abs_diff(expected_ms) < SLACK_MS, "{line}");
    }

    fn assert_export(&self, export: &str, folders: &[&str]) {
        let mut found = lines_by_key(export.lines().map(String::from));
        for folder in folders {
            let long = found.remove(&format!("{folder}long")).expect("the long string is there");
            assert!(long["value"] == "\0".repeat(self.long_bytes), "{folder}long differs");
        }

        let samples = SAMPLES.iter().filter(|sample| sample.since <= self.protocol && !sample.line.is_empty());
        let lines = samples.flat_map(|sample| folders.iter().map(|folder| sample.line.replace("{}", folder)));
        for (key, mut expected) in lines_by_key(lines) {
            let line = found.remove(&key);
            if ttls(&mut expected).iter().any(|days| self.may_have_expired(days.as_u64().unwrap())) {
                continue;
            }

            let mut line = line.unwrap_or_else(|| panic!("{key} is missing"));
            for (left, days) in ttls(&mut line).into_iter().zip(ttls(&mut expected)) {
                self.assert_ttl(&key, left.as_u64().unwrap(), days.as_u64().unwrap());
                *left = days.clone();
            }
            remove_dates(&mut line);
            assert_eq!(line, expected);
        }
        assert_eq!(found, BTreeMap::new(), "these keys were never written, or have ended");
    }

    /// The time on disk counts either whole or not at all: the oldest formats have no dates, and a single voter with a
    /// lease does not count its downtime.
    fn assert_ttl(&self, key: &str, left_ms: u64, days: u64) {
        let is_near = |ms: u64| left_ms.abs_diff(ms) < SLACK_MS;
        let ttl_ms = days * DAY_MS;
        assert!(is_near(ttl_ms) || is_near(ttl_ms - self.age_ms()), "{key} has {left_ms} ms left of {days} days");
    }

    /// No TTL exceeds ten years, so the fixtures outlive their TTLs.
    fn may_have_expired(&self, days: u64) -> bool {
        self.age_ms() + SLACK_MS > days * DAY_MS
    }

    fn age_ms(&self) -> u64 {
        unix_ms().saturating_sub(self.written_unix_ms)
    }
}

fn lines_by_key(lines: impl Iterator<Item = String>) -> BTreeMap<String, Value> {
    let values = lines.map(|line| serde_json::from_str::<Value>(&line).unwrap());
    values.map(|value| (value["key"].as_str().unwrap().to_owned(), value)).collect()
}

/// The TTLs of a key and of its fields.
fn ttls(line: &mut Value) -> Vec<&mut Value> {
    let mut ttls = Vec::new();
    for (name, value) in line.as_object_mut().unwrap() {
        match name.as_str() {
            "ttl_ms" => ttls.push(value),
            "elements" => ttls.extend(value.as_array_mut().unwrap().iter_mut().filter_map(|field| field.get_mut(2))),
            _ => {}
        }
    }
    ttls
}

/// Removes what depends on the day on which the samples were written.
fn remove_dates(line: &mut Value) {
    line.as_object_mut().unwrap().remove("expires_unix_ms");
    for element in line.get_mut("elements").and_then(Value::as_array_mut).into_iter().flatten() {
        match element {
            Value::Array(field) => field.truncate(3),
            Value::Object(part_of_stream) => part_of_stream.retain(|name, _| !name.ends_with("_ms")),
            _ => {}
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "stored files age in real time")]
pub fn unix_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}
