//! `synod salvage`: on simulated clusters under faults, and on the directories of real processes.
//!
//! `SEEDS=500 cargo test --test all salvage::` salvages more simulated runs at random moments.

use crate::support::run::{self, Ran, Run};
use crate::support::{client, start_cluster};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use synod_sim::report::Counts;
use synod_sim::{self as sim, Options};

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

fn synod(place: &Path, line: &str) -> Ran {
    run::synod(line.split(' ')).current_dir(place).run()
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
        let (_, report, warnings) = synod(place, &format!("salvage {id}.snap --data-dir {id}")).ok().parts();
        assert!(report.starts_with(&format!("n{id}: configuration 1, chosen up to slot ")), "{report}");
        let missing = format!("read 1 of 3 voters. Writes that only n{} and n3 stored are missing", 3 - id);
        assert!(warnings.contains(&missing), "{warnings}");
        let exported = synod(place, &format!("export --backup {id}.snap --key last")).stdout;
        assert_eq!(exported, "{\"key\":\"last\",\"value\":\"precious\"}\n");
    }
    let report = synod(place, "--output json salvage both.snap --data-dir 1 --data-dir 2").json();
    assert!(report["complete"] == true && report["keys"] == 2 && report["taken"].is_string(), "{report}");

    let last = &report["slot"];
    synod(place, &format!("salvage skipped.snap --data-dir 1 --skip {last}"))
        .reports(0, &format!("slot {last} was skipped"));
    for (line, expected, part) in [
        ("1.snap --data-dir 1", 3, "--force replaces it"),
        ("1/new.snap --data-dir 1", 3, "1 must not change"),
        ("new.snap --data-dir .", 2, "did you mean ./1?"),
        ("new.snap --data-dir nowhere", 2, "cannot read the directory nowhere"),
        ("new.snap --data-dir 1 --skip 99999", 2, "cannot be skipped"),
    ] {
        synod(place, &format!("salvage {line}")).reports(expected, part);
    }
    assert!(contents(&directory) == before, "the directory has changed");

    let segment = directory.join("wal-0000000001.log");
    let mut bytes = before[&segment].clone();
    bytes[4096 + 50] ^= 1; // in the first record
    fs::write(&segment, bytes).expect("it can be written");
    synod(place, "salvage new.snap --data-dir 2 --data-dir 1").reports(6, "1/wal-0000000001.log is damaged at offset");
    assert!(!place.join("new.snap").exists() && !place.join("new.snap.tmp").exists());
}
