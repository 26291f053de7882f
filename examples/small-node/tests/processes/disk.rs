//! Logs that are torn, damaged, wiped or mixed up.

use crate::cluster::{ALL, Cluster, built, others, refusal, wait_for};
use std::fs::{self, File};
use std::io::Write;
use std::process::Command;

/// `kill -9` keeps the page cache, so only this test notices a missing sync.
#[test]
#[cfg(target_os = "linux")]
fn acknowledged_writes_survive_power_cuts() {
    let mut cluster = Cluster::prepare();
    let library = cluster.folder.join("synced_bytes.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/synced_bytes.c");
    assert!(
        Command::new("cc")
            .args(["-std=c23", "-shared", "-fPIC", source, "-o"])
            .arg(&library)
            .status()
            .unwrap()
            .success()
    );
    cluster.variables.push(("LD_PRELOAD", library));
    cluster.start_and_meet();

    for round in 1..=3 {
        cluster.answer(&format!("put round {round}"));
        cluster.kill(&ALL);
        for id in ALL {
            let synced = fs::read_to_string(cluster.directory(id).join("log.synced")).unwrap();
            let log = File::options().write(true).open(cluster.log(id)).unwrap();
            log.set_len(synced.trim().parse().unwrap()).unwrap();
        }

        cluster.start(&ALL);
        assert_eq!(cluster.answer("get round"), format!("value {round}"));
    }
}

#[test]
fn torn_tails_are_dropped() {
    let mut cluster = Cluster::started();
    cluster.answer("put color blue");
    cluster.kill(&ALL);

    // Half a frame, unwritten space, and half a frame with a value that holds whole frames.
    let half = b"\0\x01\0\0 half a frame";
    let tails = [half.to_vec(), vec![0; 4096], [half, &fs::read(cluster.log(3)).unwrap()[..]].concat()];
    for (id, tail) in ALL.into_iter().zip(tails) {
        File::options().append(true).open(cluster.log(id)).unwrap().write_all(&tail).unwrap();
    }
    cluster.start(&ALL);
    assert_eq!(cluster.answer("get color"), "value blue");

    // Later frames must not be appended behind the torn one.
    cluster.answer("put color green");
    cluster.kill(&ALL);
    cluster.start(&ALL);
    assert_eq!(cluster.answer("get color"), "value green");
    for id in ALL {
        assert_eq!(cluster.output(id).matches("of a torn write").count(), 1);
    }
}

#[test]
fn damage_before_the_tail_stops_the_node() {
    let mut cluster = Cluster::started();
    cluster.kill(&[1]);
    let mut bytes = fs::read(cluster.log(1)).unwrap();
    bytes[10] ^= 1;
    fs::write(cluster.log(1), &bytes).unwrap();

    assert!(refusal(&mut cluster.command(1)).contains("damaged at byte 0"));
    assert_eq!(fs::read(cluster.log(1)).unwrap(), bytes);
}

#[test]
fn wiped_member_is_refused() {
    let mut cluster = Cluster::started();
    cluster.kill(&[3]);
    cluster.ask(&[1, 2], "put color blue");
    cluster.kill(&[1, 2]);

    // Together, n2 and n3 would be a majority that has never heard of the write.
    fs::remove_dir_all(cluster.directory(2)).unwrap();
    cluster.start(&[2, 3]);
    wait_for("n2 says why", || cluster.output(2).contains("is refused by n3: the directory of n2 was wiped"));
    wait_for("n3 campaigns in vain", || cluster.output(3).contains("tries=3"));
    for id in [2, 3] {
        assert_eq!(cluster.connect(id).ask("get color"), "not done: no leader is known");
    }

    cluster.start(&[1]);
    assert_eq!(cluster.ask(&others(2), "get color").1, "value blue");
    wait_for("n1 refuses it, too", || cluster.output(2).contains("is refused by n1"));
}

#[test]
fn wiped_majority_begins_no_new_cluster() {
    let mut cluster = Cluster::started();
    cluster.kill(&ALL);
    for id in [1, 2] {
        fs::remove_dir_all(cluster.directory(id)).unwrap();
    }

    cluster.start(&ALL);
    for id in [1, 2] {
        wait_for("n3 refuses both", || cluster.output(id).matches("is refused by n3").count() >= 7);
        assert_eq!(cluster.connect(id).ask("put color blue"), "not done: no leader is known");
    }
}

#[test]
fn log_belongs_to_one_process_and_one_member() {
    let mut cluster = Cluster::started();
    assert!(refusal(&mut cluster.command(1)).contains("another process uses it"));

    cluster.kill(&[1]);
    for (members, id) in [(cluster.addresses(), "2"), (cluster.address(1), "1")] {
        let mut node = Command::new(built("small-node"));
        node.args(["--cluster", &members, "--id", id, "--dir"]).arg(cluster.directory(1));
        assert!(refusal(&mut node).contains("--dir has the log of n1"));
    }
}
