//! Bulk transfers over long and thin links.

use crate::support::far_link::Link;
use crate::support::run::{self, Ran, Run};
use crate::support::{RawClient, TestCluster, directory, frames_in, read_some, start_cluster};
use serde_json::{Value, json};
use std::io::Write;
use std::time::Duration;
use synod::wire::{Frame, Request, RequestOp, frame};

/// One node behind a link, and a folder for the files of a test.
struct Site {
    cluster: TestCluster,
    link: Link,
    entrance: String,
    folder: tempfile::TempDir,
}

impl Site {
    fn new(round_trip_ms: u64, bits_per_second: u32) -> Site {
        let cluster = start_cluster(1, &[]);
        let mut link = Link::new(Duration::from_millis(round_trip_ms), bits_per_second);
        let entrance = link.lead_to(&cluster.addresses()[0]);
        Site { cluster, link, entrance, folder: directory() }
    }

    /// Writes the file `data`.
    fn write_data(&self, lines: impl Iterator<Item = Value>) {
        let text: String = lines.map(|line| format!("{line}\n")).collect();
        std::fs::write(self.folder.path().join("data"), text).expect("the folder is writable");
    }

    fn near(&self, line: &str) -> Ran {
        self.cluster.synod(line.split(' ')).current_dir(&self.folder).run()
    }

    fn far(&self, line: &str) -> Ran {
        run::synod(line.split(' ')).env("SYNOD_ENDPOINTS", &self.entrance).current_dir(&self.folder).run()
    }

    #[track_caller]
    fn expect_one_copy_of(&self, bytes: usize) {
        let carried = self.link.take_carried_bytes();
        assert!((bytes..bytes * 13 / 10).contains(&carried), "the link has carried {carried} bytes for {bytes}");
    }
}

fn strings(count: usize, value_bytes: usize) -> impl Iterator<Item = Value> {
    (0..count).map(move |number| json!({ "key": format!("d/{number:05}"), "value": "x".repeat(value_bytes) }))
}

#[test]
fn export_keeps_the_order_of_strings_and_collections() {
    let site = Site::new(2, u32::MAX);
    site.write_data((0..600).map(|number| {
        let key = format!("d/{number:05}");
        // Some lists have several pages, which are read while the first pages of later keys arrive.
        let length = if number % 250 == 1 { 10_001 } else { 2 };
        if number % 3 == 0 {
            json!({ "key": key, "value": "x" })
        } else {
            json!({ "key": key, "type": "list", "elements": vec![number.to_string(); length] })
        }
    }));
    site.near("import data").ok();

    site.near("backup copy").ok();
    assert!(site.far("export").ok().stdout == site.near("export --backup copy").ok().stdout);
}

#[test]
fn node_reads_ahead_only_for_small_collections() {
    let site = Site::new(0, u32::MAX);
    let lists = [("small", 2), ("large", 1_100)].into_iter();
    site.write_data(
        lists.map(|(key, length)| json!({ "key": key, "type": "list", "elements": vec!["x".repeat(1_000); length] })),
    );
    site.near("import data").ok();

    for (key, reads_ahead) in [("small", true), ("large", false)] {
        // A node answers a PING when it reads it, and the requests only at the end of that turn.
        let mut bytes = Vec::new();
        for id in 1..=32 {
            let op = RequestOp::Elements { key: key.into(), version: 0, rank: 0 };
            frame::encode(&Frame::Request(Request::without_session(op)), id, &mut bytes);
        }
        frame::encode(&Frame::Ping { nonce: 1 }, 0, &mut bytes);
        let mut stream = RawClient::connect(&site.cluster.addresses()[0]).into_stream();
        stream.write_all(&bytes).unwrap();

        let count = read_some(&mut stream, &mut bytes).unwrap();
        assert_eq!(matches!(frames_in(&bytes[..count]).first(), Some(Frame::Pong { .. })), reads_ahead, "{key}");
    }
}

mod slow {
    use super::*;

    #[test]
    #[ignore = "make test-slow"]
    fn data_crosses_a_thin_link_once() {
        let site = Site::new(20, 4_000_000);
        site.write_data(strings(1_500, 2_000));
        site.far("import data").shows(0, "imported 1500 lines");
        site.expect_one_copy_of(3_000_000);

        // Each page takes two seconds.
        assert_eq!(site.far("export").ok().stdout.lines().count(), 1_500);
        site.expect_one_copy_of(3_000_000);
    }

    #[test]
    #[ignore = "make test-slow"]
    fn split_sync_fits_its_revisions_to_a_thin_link() {
        let site = Site::new(20, 4_000_000);
        for number in 0..1_100 {
            std::fs::write(site.folder.path().join(number.to_string()), [0; 3_000]).expect("the folder is writable");
        }
        site.far("sync . d/ --split").shows(0, "added 1100");
        site.expect_one_copy_of(3_300_000);
    }

    /// Each command moves 6 MB, which takes longer than the default timeout.
    #[test]
    #[ignore = "make test-slow"]
    fn large_value_crosses_a_thin_link_once() {
        const BYTES: usize = 6_000_000;
        let site = Site::new(20, 6_000_000);
        std::fs::write(site.folder.path().join("file"), "x".repeat(BYTES)).expect("the folder is writable");

        site.far("put value --file file").ok();
        site.expect_one_copy_of(BYTES);

        // If a busy node is silent for a second, the client turns to the node's own address, which is not behind the link.
        let read = |line: &str| {
            let mut shell = run::with_path("sh");
            shell.args(["-c", line]).env("SYNOD_ENDPOINTS", &site.entrance);
            let crossed = (0..5).map(|_| (shell.run().ok(), site.link.take_carried_bytes())).find(|it| it.1 >= BYTES);
            let (ran, carried) = crossed.expect("the value crosses the link");
            assert!(carried < BYTES * 13 / 10, "{line}: the link has carried {carried} bytes");
            assert!(!ran.stdout.is_empty(), "{line}: {}", ran.stderr);
        };
        read("synod get value");
        read("synod export");
        read("synod history value");
        read("timeout 40 synod watch value --from 0 | head -n 1");

        site.far("sync . d/").shows(0, "added 1");
        site.expect_one_copy_of(BYTES);

        // The value comes from the history, and goes back.
        site.near("del value").ok();
        site.far("undo 3").shows(0, "changed 1 key");
        assert!((BYTES..BYTES * 26 / 10).contains(&site.link.take_carried_bytes()));
    }

    #[test]
    #[ignore = "make test-slow"]
    fn every_unknown_transaction_is_named() {
        let cluster = start_cluster(1, &["--allow-faults"]);
        let folder = directory();
        // The first window holds both transactions of these files.
        for number in 0..1_025 {
            std::fs::write(folder.path().join(format!("{number:x}")), "").expect("the folder is writable");
        }
        let synod = |line: &str| cluster.synod(line.split(' ')).env("TMPDIR", folder.path()).current_dir(&folder).run();
        let stall_and_settle = |line: &str| {
            synod("debug 1 fault slow-sync 6s 1m").ok();
            let stalled = synod(line).shows(4, "2 transactions are unknown");
            synod("debug 1 fault clear").ok();

            let tokens = stalled.stderr.lines().find_map(|line| line.split_once("decides each: "));
            for token in tokens.expect("it names them").1.split(' ') {
                let settled = synod(&format!("settle {token} --timeout 30s"));
                assert!(matches!(settled.code, Some(0 | 3)), "{settled:?}");
            }
        };

        stall_and_settle("sync . / --split --timeout 2s");
        synod("sync . / --split --timeout 30s").ok();
        stall_and_settle("undo --to 0 --prefix / --yes --timeout 2s");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn reply_that_outlasts_the_timeout_names_the_flag() {
        let site = Site::new(20, 1_000_000);
        site.write_data(strings(1, 900_000));
        site.near("import data").ok();
        site.far("get d/00000 --timeout 3s").shows(3, "raise --timeout");
    }

    #[test]
    #[ignore = "make test-slow"]
    fn prefix_delete_is_undone_from_far_away() {
        let site = Site::new(100, 100_000_000);
        site.write_data(strings(25_000, 1));
        site.near("import data").ok();
        let before = site.near("export").ok().stdout;

        let deleted = site.far("del --prefix d/ --yes --timeout 30s").shows(0, "removed 25000 keys");
        assert_eq!(site.near("list").ok().stdout, "");
        let (_, undo) = deleted.stderr.split_once("to take it back: synod ").expect("it offers an undo");
        site.far(&format!("{} --timeout 30s", undo.trim_end())).shows(0, "changed 25000 keys");
        assert!(site.near("export").ok().stdout == before);
    }
}
