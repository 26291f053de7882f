//! `synod salvage`: on simulated clusters under faults, and on the directories of real processes.

use crate::support::{client, start_cluster};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use synod_lab::sim::report::Counts;
use synod_lab::sim::{self, Options};

/// What the seeds must reach.
const EVENTS: [&str; 5] = [
    "complete salvages",
    "votes found in one directory",
    "stops with different votes",
    "salvages with a gap",
    "salvages after a change of members",
];

/// `SEEDS=500` runs more of them.
#[test]
fn whenever_a_simulated_cluster_stops_its_acknowledged_writes_are_salvaged() {
    let seeds = std::env::var("SEEDS").map_or(4, |seeds| seeds.parse().expect("SEEDS is a number"));
    let mut total = Counts::default();
    let is_reached = |total: &Counts| EVENTS.iter().all(|event| total.marked(event) > 0);
    for seed in 1..=seeds + 100 {
        if seed > seeds && is_reached(&total) {
            break;
        }
        eprintln!("seed {seed}");
        let options = Options { fault_duration: Duration::from_secs(10), ..Options::new(seed) };
        total += &sim::salvage::run(&options).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    }
    let counts = EVENTS.map(|event| (event, total.marked(event)));
    eprintln!("{counts:?}");
    assert!(is_reached(&total), "{counts:?}");
}

/// Runs `synod` in a directory. Returns the exit code, the output and the error output.
fn synod(place: &Path, line: &str) -> (i32, String, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
    let output = command.current_dir(place).args(line.split(' ')).output();
    let output = output.expect("synod runs");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let code = output.status.code().expect("it ends by itself");
    (code, text(&output.stdout), text(&output.stderr))
}

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let entries = fs::read_dir(directory).expect("it is there");
    let paths = entries.map(|entry| entry.expect("it can be listed").path());
    paths.map(|path| (path.clone(), fs::read(path).expect("it can be read"))).collect()
}

#[test]
fn the_last_acknowledged_write_is_salvaged_from_each_directory_that_voted_for_it() {
    let mut cluster = start_cluster(3, &[]);
    let mut writer = client(&cluster.addresses(), Duration::from_secs(15));
    writer.put("first", "early").expect("writes are served");
    // With one node down, both others must vote.
    assert!(cluster.kill_node(3));
    writer.put("last", "precious").expect("writes are served");
    cluster.kill_all();
    let directory = cluster.data_dir(1);
    let place = directory.parent().expect("the directories have a parent");
    let before = contents(&directory);
    for id in [1, 2] {
        let (code, report, warnings) = synod(place, &format!("salvage {id}.snap --data-dir {id}"));
        assert!(
            code == 0 && report.starts_with(&format!("n{id}: configuration 1, chosen up to slot ")),
            "{report}{warnings}"
        );
        let missing = format!("read 1 of 3 voters. Writes that only n{} and n3 stored are missing", 3 - id);
        assert!(warnings.contains(&missing), "{warnings}");
        let (_, exported, _) = synod(place, &format!("export --backup {id}.snap --key last"));
        assert_eq!(exported, "{\"key\":\"last\",\"value\":\"precious\"}\n");
    }
    let (_, report, warnings) = synod(place, "--output json salvage both.snap --data-dir 1 --data-dir 2");
    let report: Value = serde_json::from_str(&report).unwrap_or_else(|_| panic!("{warnings}"));
    assert!(report["complete"] == true && report["keys"] == 2 && report["taken"].is_string(), "{report}");

    let last = &report["slot"];
    let (code, _, warnings) = synod(place, &format!("salvage skipped.snap --data-dir 1 --skip {last}"));
    assert!(code == 0 && warnings.contains(&format!("slot {last} was skipped")), "{warnings}");
    for (line, expected, part) in [
        ("1.snap --data-dir 1", 3, "--force replaces it"),
        ("1/new.snap --data-dir 1", 3, "1 must not change"),
        ("new.snap --data-dir .", 2, "did you mean ./1?"),
        ("new.snap --data-dir nowhere", 2, "cannot read the directory nowhere"),
        ("new.snap --data-dir 1 --skip 99999", 2, "cannot be skipped"),
    ] {
        let (code, _, error) = synod(place, &format!("salvage {line}"));
        assert!(code == expected && error.contains(part), "{line}: {code}: {error}");
    }
    assert!(contents(&directory) == before, "the directory has changed");

    let segment = directory.join("wal-0000000001.log");
    let mut bytes = before[&segment].clone();
    bytes[4096 + 50] ^= 1; // in the first record
    fs::write(&segment, bytes).expect("it can be written");
    let (code, _, error) = synod(place, "salvage new.snap --data-dir 2 --data-dir 1");
    assert!(code == 6 && error.contains("1/wal-0000000001.log is damaged at offset"), "{error}");
    assert!(!place.join("new.snap").exists() && !place.join("new.snap.tmp").exists());
}
