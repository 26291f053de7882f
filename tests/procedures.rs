//! Runs the commands of the backup and recovery procedures in `docs/operations.md`.

use crate::support::pages::blocks;
use crate::support::redis::REDIS_FLAGS;
use crate::support::{self, TLS, TestCluster, client, start_cluster};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Timeout of every wait, which is sufficient on a busy machine, too.
const PATIENCE: Duration = Duration::from_secs(20);

/// Runs commands as an administrator of the cluster, with `place` instead of `/backup`. Returns both outputs.
fn run(cluster: &TestCluster, place: &Path, script: &str) -> String {
    let programs = Path::new(env!("CARGO_BIN_EXE_synod")).parent().expect("a directory");
    let path = format!("{}:{}", programs.display(), std::env::var("PATH").unwrap_or_default());
    let script = script.replace(" /backup", &format!(" {}", place.display()));
    let output = Command::new("bash")
        .args(["-euo", "pipefail", "-c", &script])
        .current_dir(place)
        .env("PATH", path)
        .env("SYNOD_TIMEOUT", "20s")
        .envs(cluster.variables())
        .output()
        .expect("bash runs");
    let shown = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{script}\n{shown}");
    shown
}

fn directory() -> tempfile::TempDir {
    tempfile::tempdir().expect("a temporary directory can be created")
}

#[test]
fn a_lost_majority_is_replaced_by_a_new_cluster_with_the_data_of_the_last_node() {
    let [salvage, restore, check] = blocks("A lost majority");
    let (mut old, place, new_disks) = (start_cluster(3, &[]), directory(), directory());
    // With node 1 down, node 2 must vote for the write.
    assert!(old.kill_node(1));
    let written = client(&old.addresses(), PATIENCE).put("precious", "value");
    written.expect("writes are served");
    assert!(old.kill_node(3));
    let has_noticed = old.wait_until(PATIENCE, |nodes| {
        nodes.status(2).is_some_and(|status| status["has_quorum"] == false)
    });
    assert!(has_noticed, "node 2 still has a quorum");

    // Node 2 keeps running. If it writes meanwhile, the message says to try again.
    let salvage = salvage.replace("/data/2", &old.data_dir(2).display().to_string());
    let report = run(&old, place.path(), &format!("{0} || {0} || {0}", salvage.trim_end()));
    assert!(report.contains("read 1 of 3 voters"), "{report}");
    old.kill_all();
    for id in ["1", "2", "3"] {
        let directory = new_disks.path().join(id).display().to_string();
        run(&old, place.path(), &restore.replace("/data/new", &directory));
    }
    let mut new = support::launch_in(new_disks, 3, &[]);
    new.wait_until_settled();
    assert_eq!(run(&new, place.path(), "synod get precious").trim_end(), "value");

    run(&new, place.path(), &check);
}

#[test]
fn deleted_keys_come_back_from_a_backup_and_the_log_says_who_deleted_them() {
    let [prefix, single] = blocks("A mistaken delete");
    let (mut cluster, place) = (start_cluster(1, &[TLS]), directory());
    let before = "for key in app/a app/b app/c config/port config/url other; do synod put $key old; done
        synod backup /backup/monday.snap
        synod del --prefix app/ --yes; synod del config/port; synod del other; synod put app/b new";
    run(&cluster, place.path(), before);
    cluster.wait_for_line(&[
        "user \"admin\" at 127.0.0.1:",
        "asks to delete 3 keys that begin with \"app/\"",
    ]);
    run(&cluster, place.path(), &prefix);
    run(&cluster, place.path(), &single);
    let listed = run(&cluster, place.path(), "synod list --values '' 2>/dev/null");
    assert_eq!(
        listed,
        "app/a\told\napp/b\tnew\napp/c\told\nconfig/port\told\nconfig/url\told\n"
    );
}

#[test]
fn the_log_says_who_flushed_the_keys_and_omits_other_deletes_of_redis_clients() {
    let mut cluster = start_cluster(1, &REDIS_FLAGS);
    let mut redis = TcpStream::connect(cluster.redis_address(1)).expect("the port is open");
    redis.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    let commands = b"MSET a 1 b 1 c 1 d 1 e 1\r\nDEL a b\r\nFLUSHALL\r\nQUIT\r\n";
    redis.write_all(commands).expect("the node reads");
    redis.read_to_end(&mut Vec::new()).expect("the node answers");
    let client = format!("the client at {}", redis.local_addr().expect("it has an address"));
    cluster.wait_for_line(&[&client, "asks to delete 3 keys, from \"c\" to \"e\""]);
    assert!(!cluster.log().iter().any(|line| line.contains("delete 2 keys")));
}

#[test]
fn scheduled_backups_keep_the_last_intact_one_of_each_cluster_and_its_last_one_with_keys() {
    let (lost, empty, place) = (start_cluster(1, &[]), start_cluster(1, &[]), directory());
    let name = |year: u16| format!("synod-{year}0101T000000Z.snap");
    let take = |cluster, command: &str, year| {
        run(
            cluster,
            place.path(),
            &format!("{command}; synod backup {}", name(year)),
        );
        place.path().join(name(year))
    };
    let cut = |file, length| {
        let file = std::fs::File::options().write(true).open(file);
        file.and_then(|file| file.set_len(length)).expect("it can be shortened");
    };
    std::fs::write(place.path().join(name(2000)), "no backup").expect("it can be written");
    take(&lost, "synod put a $(seq -s , 1000)", 2001);
    take(&lost, "synod put b 1", 2002);
    cut(take(&lost, "true", 2003), 1000); // its header is intact
    cut(take(&lost, "true", 2004), 20);
    take(&empty, "true", 2005);
    take(&empty, "synod put c 1", 2006);
    take(&empty, "synod del c", 2007);
    take(&empty, "true", 2008);

    let script = concat!("sh ", env!("CARGO_MANIFEST_DIR"), "/dist/scheduled-backup . 2");
    let report = run(&empty, place.path(), script);
    let listed = run(&empty, place.path(), "ls");
    let listed: Vec<&str> = listed.lines().collect();
    assert_eq!(listed.len(), 6, "{report}");
    assert_eq!(listed[..5], [2002, 2003, 2004, 2006, 2008].map(name), "{report}");
    assert_eq!(report.matches(": kept, because").count(), 4, "{report}");
}

#[test]
fn a_scheduled_backup_is_dated_checked_and_shown_in_the_metrics() {
    let [take, check] = blocks("Scheduled backups");
    let (cluster, place) = (start_cluster(1, &[]), directory());
    let last_backup = || {
        let (_, page) = support::http_get(cluster.debug_address(1), "/metrics", "localhost");
        let value = page
            .lines()
            .find_map(|line| line.strip_prefix("synod_backup_timestamp_seconds "));
        value.expect("the metric exists").parse::<u64>().expect("whole seconds")
    };
    // The node sends the whole snapshot, and the reader of the pipe is gone.
    run(
        &cluster,
        place.path(),
        "synod put key secret; mkfifo pipe; exec 3<>pipe 4>pipe 3<&-; ! synod backup - >&4",
    );
    assert_eq!(last_backup(), 0, "a failed backup does not count");

    let take = take.replace("/usr/local/share/synod", concat!(env!("CARGO_MANIFEST_DIR"), "/dist"));
    run(&cluster, place.path(), &take);
    assert!(last_backup() > 1_700_000_000);
    let checked = run(&cluster, place.path(), &check);
    assert!(
        checked.contains(", taken 2") && checked.contains("clean") && !checked.contains("secret"),
        "{checked}"
    );
}
