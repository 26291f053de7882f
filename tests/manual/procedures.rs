//! Runs the commands of the backup, recovery and restart procedures in the manual.

use crate::support::pages::blocks;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::redis::REDIS_FLAGS;
use crate::support::run::{Run, with_path};
use crate::support::{self, PATIENCE, TLS, TestCluster, directory, start_cluster};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// A shell for commands, with `place` instead of `/backup`.
fn shell(options: &[&str], place: &Path, script: &str) -> Command {
    let script = script.replace(" /backup", &format!(" {}", place.display()));
    let mut shell = with_path("bash");
    shell.args(options).args(["-c", &script]).current_dir(place);
    shell.env("SYNOD_TIMEOUT", "20s");
    shell
}

/// Whether the commands succeed, and both outputs.
fn outcome(shell: &mut Command) -> (bool, String) {
    let (code, shown) = shell.run().merged();
    (code == Some(0), shown)
}

/// Runs commands as an administrator of the cluster. Returns both outputs.
fn run(cluster: &TestCluster, place: &Path, script: &str) -> String {
    shell(&["-euo", "pipefail"], place, script).envs(cluster.variables()).run().ok().text()
}

/// The machines db1 to db3 of "Restoring". Their shells go on after an error, as an operator's does.
struct Machines<'a> {
    place: &'a Path,
    nodes: Vec<Process>,
    ports: Ports,
}

impl Machines<'_> {
    fn new(place: &Path) -> Machines<'_> {
        let ports = Ports::reserve();
        let nodes = Vec::new();
        Machines { place, ports, nodes }
    }

    /// Commands of the page as machine `id` runs them, with the backup in `file`.
    fn shell(&self, id: u16, script: &str, file: &str) -> Command {
        let mut script = script
            .replace("monday.snap", file)
            .replace("synodd --id 1", &format!("exec synodd --id {id}"))
            .replace("/data/new", &format!("new-{id}"));
        for id in 1..=3 {
            script = script.replace(&format!("db{id}:7001"), &self.ports.address(id));
        }
        let mut shell = shell(&[], self.place, &script);
        shell.env("SYNOD_CLUSTER_ID", "0123456789abcdef"); // that of the old cluster
        shell
    }

    fn start(&mut self, script: &str, file: &str) {
        for id in 1..=3 {
            self.nodes.push(Process::spawn(self.shell(id, script, file).stdout(Stdio::null()).stderr(Stdio::null())));
        }
    }
}

#[test]
fn a_restore_stops_at_a_mistyped_file_name_and_ends_by_comparing_the_keys() {
    let [start, found] = blocks("Restoring");
    let old = start_cluster(1, &[]);
    let place = directory();
    let backups = "synod put a 1; synod backup sunday.snap; synod put b 1; synod backup monday.snap";
    run(&old, place.path(), backups);
    let mut new = Machines::new(place.path());
    for (id, script) in [(1, &start), (2, &start), (3, &start), (1, &found)] {
        let (is_done, shown) = outcome(&mut new.shell(id, script, "mondy.snap"));
        assert!(!is_done && shown.contains("cannot read"), "{shown}");
        assert!(!shown.contains("synodd") && !shown.contains("keys"), "{shown}");
    }

    new.start(&start, "monday.snap");
    let (is_done, shown) = outcome(&mut new.shell(1, &found, "monday.snap"));
    assert!(is_done && shown.contains("2 of 2 keys"), "{shown}");
    let (is_done, shown) = outcome(&mut new.shell(1, &found, "sunday.snap"));
    assert!(!is_done && shown.contains("2 of 1 keys"), "{shown}");
}

#[test]
fn the_slot_identifies_the_restored_backup_after_keys_have_gone() {
    let [start, found] = blocks("Restoring");
    let old = start_cluster(1, &[]);
    let place = directory();
    run(&old, place.path(), "synod put a 1; synod put b 1; synod backup monday.snap");
    let checked = run(&old, place.path(), "synod inspect --check monday.snap");
    let mut new = Machines::new(place.path());
    new.start(&start, "monday.snap");
    let script = format!("{found}\nsynod del a\n{found}");
    let (is_done, shown) = outcome(&mut new.shell(1, &script, "monday.snap"));
    assert!(!is_done && shown.contains("and has 1 key"), "{shown}");
    let slots = |text: &str, before: &str| -> Vec<u64> {
        let number = |rest: &str| rest.split(',').next()?.parse().ok();
        text.split(before).skip(1).filter_map(number).collect()
    };
    let [slot] = slots(&checked, "slot ")[..] else { panic!("{checked}") };
    assert_eq!(slots(&shown, "restored from slot "), [slot; 2], "{shown}");
}

#[test]
fn a_restore_founds_nothing_on_nodes_that_were_started_without_the_backup() {
    let [start, found] = blocks("Restoring");
    let old = start_cluster(1, &[]);
    let place = directory();
    run(&old, place.path(), "synod put a 1; synod backup monday.snap");
    let mut new = Machines::new(place.path());
    new.start(start.split_once("&&").expect("two commands").1, "");
    let (is_done, shown) = outcome(&mut new.shell(1, &found, "monday.snap"));
    assert!(!is_done && shown.contains("empty") && !shown.contains("of 1 keys"), "{shown}");
}

#[test]
fn volume_snapshots_of_different_ages_are_restored() {
    let [salvage] = blocks("Volume snapshots");
    let [start, found] = blocks("Restoring");
    let mut old = start_cluster(3, &[]);
    let place = directory();
    for id in [2, 3, 1] {
        run(&old, place.path(), &format!("synod put before/{id} 1"));
        old.wait_until_settled();
        old.rest(Duration::from_millis(500)); // until the nodes have reported their logs
        // As in a snapshot, all files of a stopped process are from one moment.
        let pid = old.pid(id).expect("it runs");
        let volume = old.data_dir(id);
        run(&old, place.path(), &format!("kill -STOP {pid}; cp -a {} db{id}; kill -CONT {pid}", volume.display()));
    }
    old.kill_all();

    let said = run(&old, place.path(), &salvage.replace("/mnt/", ""));
    assert!(said.contains("db2 does not count as a voter: it is an old copy"), "{said}");
    let mut new = Machines::new(place.path());
    new.start(&start, "volumes.snap");
    let (is_done, shown) = outcome(&mut new.shell(1, &found, "volumes.snap"));
    assert!(is_done && shown.contains("3 of 3 keys"), "{shown}");
}

#[test]
fn deleted_keys_come_back_from_a_backup_and_the_log_says_who_deleted_them() {
    let [prefix, renamed] = blocks("From a backup");
    let mut cluster = start_cluster(1, &[TLS]);
    let place = directory();
    let before = "for key in app/a app/b app/c config/port config/url other; do synod put $key old; done
        synod backup /backup/monday.snap
        synod del --prefix app/ --yes; synod del config/port; synod del other; synod put app/b new";
    run(&cluster, place.path(), before);
    cluster.wait_for_line(&["user \"admin\" at 127.0.0.1:", "asks to delete all keys that begin with \"app/\""]);
    run(&cluster, place.path(), &prefix);
    let listed = run(&cluster, place.path(), "synod list --values '' 2>/dev/null");
    assert_eq!(listed, "app/a\told\napp/b\tnew\napp/c\told\nconfig/url\told\n");

    let recreated = r#"echo '{"key":"queue:mail","type":"list","elements":["a","b"]}' | synod import -
        rm /backup/monday.snap; synod backup /backup/monday.snap
        echo '{"key":"queue:mail","type":"list","elements":["new"]}' | synod import -
        synod export --backup /backup/monday.snap queue: | synod import --if-absent - 2>&1"#;
    let said = run(&cluster, place.path(), recreated);
    assert!(said.contains("the elements of \"queue:mail\" were not imported"), "{said}");
    run(&cluster, place.path(), &renamed);
    assert!(run(&cluster, place.path(), "synod export queue:mail:saved").contains(r#"["a","b"]"#));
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
    cluster.wait_for_line(&[&client, "asks to delete all keys of all databases"]);
    cluster.wait_for_line(&["database 0 was flushed after revision ", "keys=3"]);
    assert!(!cluster.log().iter().any(|line| line.contains("delete 2 keys")));
}

#[test]
fn scheduled_backups_keep_the_last_intact_one_of_each_cluster_and_its_last_one_with_keys() {
    let lost = start_cluster(1, &[]);
    let empty = start_cluster(1, &[]);
    let place = directory();
    let name = |year: u16| format!("synod-{year}0101T000000Z.snap");
    let take = |cluster, command: &str, year| {
        run(cluster, place.path(), &format!("{command}; synod backup {}", name(year)));
        place.path().join(name(year))
    };
    let cut = |file, length| {
        let file = std::fs::File::options().write(true).open(file);
        file.and_then(|file| file.set_len(length)).expect("it can be shortened");
    };
    let change = |file: PathBuf, change: fn(&mut Vec<u8>)| {
        let mut bytes = std::fs::read(&file).expect("it can be read");
        change(&mut bytes);
        std::fs::write(file, bytes).expect("it can be written");
    };
    let encrypt = |bytes: &mut Vec<u8>| {
        for byte in bytes {
            *byte ^= 0x5a;
        }
    };
    change(take(&lost, "synod put a $(seq -s , 1000)", 1998), encrypt);
    change(take(&lost, "true", 1999), |bytes| bytes[..512].fill(0));
    cut(take(&lost, "true", 2000), 0);
    take(&lost, "true", 2001);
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
    let kept = [1998, 1999, 2002, 2003, 2004, 2006, 2008];
    assert_eq!(listed[..listed.len() - 1], kept.map(name), "{report}");
    assert_eq!(report.matches(": kept, because").count(), 6, "{report}");
}

#[test]
fn a_scheduled_backup_is_dated_checked_and_shown_in_the_metrics() {
    let [take, check] = blocks("Scheduled backups");
    let cluster = start_cluster(1, &[]);
    let place = directory();
    let last_backup = || {
        let (_, page) = support::http_get(cluster.debug_address(1), "/metrics", "localhost");
        let value = page.lines().find_map(|line| line.strip_prefix("synod_backup_timestamp_seconds "));
        value.expect("the metric exists").parse::<u64>().expect("whole seconds")
    };
    // The node sends the whole snapshot, and the reader of the pipe is gone.
    run(&cluster, place.path(), "synod put key secret; mkfifo pipe; exec 3<>pipe 4>pipe 3<&-; ! synod backup - >&4");
    assert_eq!(last_backup(), 0, "a failed backup does not count");

    let take = take.replace("/usr/local/share/synod", concat!(env!("CARGO_MANIFEST_DIR"), "/dist"));
    run(&cluster, place.path(), &take);
    assert!(last_backup() > 1_700_000_000);
    let checked = run(&cluster, place.path(), &check);
    assert!(checked.contains(", taken 2") && checked.contains("clean") && !checked.contains("secret"), "{checked}");
}

#[test]
fn a_restart_says_that_it_waits_for_the_lock_and_gives_up() {
    let cluster = start_cluster(1, &[]);
    let place = directory();
    let script = concat!(
        "printf '#!/bin/sh\\necho systemctl $1\\n' >systemctl; chmod +x systemctl\n",
        "PATH=$PWD:$PATH WAIT=1s timeout 60 synod lock synod-restart --ttl 5m -- sh ",
        env!("CARGO_MANIFEST_DIR"),
        "/dist/restart-node 1 || echo exit code $?"
    );
    let shown = run(&cluster, place.path(), script);
    for words in ["waiting up to 1s for the lock", "did not run", "exit code 1\n"] {
        assert!(shown.contains(words), "{shown}");
    }
    assert!(!shown.contains("systemctl restart"), "{shown}");
}
