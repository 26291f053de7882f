//! Each command that replaces or deletes data meets each disturbance, and every key must end with its old content or its new
//! one. That also holds for the keys in a command's files. Afterwards, the same command must finish the job.
//!
//! `site`: the cluster, and halting a command. `gate`: the proxy that finds the moment. `import`: that command's own cases.
//! `deletes`: what an interrupted delete prints. `export`: an export beside a worker.
//! `import_locks`, `lost_writes`: an import that meets held locks, or whose writes do not arrive.

mod deletes;
mod export;
mod field_ttls;
mod gate;
mod import;
mod import_locks;
mod lost_writes;
mod site;

use crate::support::archiver::Archiver;
use crate::support::run::Run;
use Disturbance::{Full, Killed, LeaderFails, OtherWriter};
use Expected::{Finishes, Pointless, Stops};
use rustix::process::Signal;
use site::{Keys, Site, hash_line, keys_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disturbance {
    /// By a signal that the command cannot handle.
    Killed,
    /// A client writes to the command's keys, and another command to its files.
    OtherWriter,
    LeaderFails,
    /// The quota for a command that writes keys, and otherwise the disk.
    Full,
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    /// With exit code 0, and all keys are new.
    Finishes,
    /// With another exit code, and these words.
    Stops(&'static str),
    /// The pair makes no sense, for this reason.
    Pointless(&'static str),
}

/// What a command works on.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Work {
    WritesKeys,
    CopiesCluster,
    /// It copies the cluster until it gets SIGTERM.
    FollowsCluster,
    CopiesFiles,
}

struct Row {
    line: &'static str,
    work: Work,
    /// Begins with the old keys in the cluster. Returns the keys that the command should leave.
    prepare: fn(&mut Site) -> Keys,
    /// The keys in the place where the command writes.
    read: fn(&Site) -> Keys,
    /// In the order of [`DISTURBANCES`].
    expected: [Expected; 4],
}

const DISTURBANCES: [Disturbance; 4] = [Killed, OtherWriter, LeaderFails, Full];
const DIES: Expected = Stops("");
const OFFLINE: Expected = Pointless("it contacts no cluster");

const TABLE: [Row; 8] = [
    Row {
        line: "import new.jsonl",
        work: Work::WritesKeys,
        prepare: |site| {
            site.write("new.jsonl", &new_lines());
            keys_of(&new_lines())
        },
        read: in_cluster,
        expected: [DIES, Finishes, Finishes, Stops("no_space")],
    },
    Row {
        line: "sync files k/ --split",
        work: Work::WritesKeys,
        prepare: |site| {
            for number in 0..STRINGS {
                site.write(&format!("files/{number:04}"), NEW);
            }
            keys_of(&(old_hash() + &strings(NEW)))
        },
        read: in_cluster,
        expected: [DIES, Stops("has changed meanwhile"), Finishes, Stops("no_space")],
    },
    Row {
        line: "undo --prefix k/ --yes --partial --to $(cat revision)",
        work: Work::WritesKeys,
        prepare: |site| {
            site.import(&strings(NEW));
            let put = site.run("synod --output json put mark 1").ok().json();
            site.write("revision", &put["revision"].to_string());
            site.import(&strings(OLD));
            keys_of(&(old_hash() + &strings(NEW)))
        },
        read: in_cluster,
        expected: [DIES, Stops("has changed meanwhile"), Finishes, Stops("no_space")],
    },
    Row {
        line: "export k/ >copy.jsonl",
        work: Work::CopiesCluster,
        prepare: renew_cluster,
        // The shell has emptied the file, so the old content is none. What counts is what an import makes of the file.
        read: |site| {
            let other = Site::start(1, &[]);
            other.shell("synod import -").run_with(std::fs::read(site.path("copy.jsonl")).unwrap_or_default());
            in_cluster(&other)
        },
        expected: [DIES, Finishes, Finishes, Stops(FILE_LIMIT)],
    },
    Row {
        line: "backup copy.snap --force",
        work: Work::CopiesCluster,
        prepare: |site| {
            site.run("synod backup copy.snap").ok();
            renew_cluster(site)
        },
        read: in_backup,
        expected: [DIES, Finishes, Finishes, Stops(FILE_LIMIT)],
    },
    Row {
        line: "archive log",
        work: Work::FollowsCluster,
        prepare: |site| {
            archive(site);
            renew_cluster(site)
        },
        read: |site| site.keys("synod salvage - --archive log | synod export k/ --backup -"),
        expected: [DIES, Finishes, Finishes, Stops(FILE_LIMIT)],
    },
    Row {
        line: "salvage copy.snap --force --archive log",
        work: Work::CopiesFiles,
        prepare: |site| {
            site.run("synod backup copy.snap").ok();
            let new = renew_cluster(site);
            archive(site);
            new
        },
        read: in_backup,
        expected: [DIES, Stops("another command is writing"), OFFLINE, Stops(FILE_LIMIT)],
    },
    Row {
        line: "restore new.snap --data-dir data",
        work: Work::CopiesFiles,
        prepare: |site| {
            let new = renew_cluster(site);
            site.run("synod backup new.snap").ok();
            new
        },
        // No node starts on a directory with the marker, so it has no keys yet.
        read: |site| site.keys("[ ! -e data ] || [ -e data/RESTORING ] || synod export k/ --backup data/*.snap"),
        expected: [DIES, Stops("in use"), OFFLINE, Stops(FILE_LIMIT)],
    },
];

/// More than fit into one transaction.
const STRINGS: usize = 1_100;
const OLD: &str = "old";
const NEW: &str = "new, and longer";
/// A limit on the size of files stands in for a full disk.
const FILE_LIMIT: &str = "File too large";
const LIMIT_FILES: &str = "ulimit -c 0; ulimit -f 400;";

fn strings(value: &str) -> String {
    String::from_iter((0..STRINGS).map(|number| format!("{{\"key\":\"k/{number:04}\",\"value\":\"{value}\"}}\n")))
}

fn old_hash() -> String {
    hash_line(300, "o")
}

/// The hash does not fit into the space of the old one.
fn new_lines() -> String {
    hash_line(1_100, "n") + &strings(NEW)
}

fn renew_cluster(site: &mut Site) -> Keys {
    site.import(&new_lines());
    keys_of(&new_lines())
}

fn archive(site: &mut Site) {
    let root = site.path("log");
    Archiver::start(&mut site.cluster, &root, &[]).stop();
}

fn in_cluster(site: &Site) -> Keys {
    site.keys("synod export k/")
}

fn in_backup(site: &Site) -> Keys {
    site.keys("synod export k/ --backup copy.snap")
}

/// Changes the versions of the hash and of the last string, which no command has reached halfway, but not their content.
fn write_again(site: &Site) {
    let mut redis = site.redis();
    for (read, write) in [("HGET k/hash 0000", "HSET k/hash 0000"), ("GET k/1099", "SET k/1099")] {
        let reply = redis.whole_reply(&Vec::from_iter(read.split(' ')));
        let value = reply.lines().nth(1).expect("it has a value");
        assert!(!redis.call(&Vec::from_iter(write.split(' ').chain([value]))).starts_with('-'));
    }
}

fn fill_quota(site: &Site) {
    let mut redis = site.redis();
    for bytes in (8..22).rev().map(|power| 1 << power) {
        redis.ask(&format!("SETRANGE filler/{bytes} {bytes} x"));
    }
    assert!(redis.ask("SETRANGE filler/last 4096 x").starts_with("-OOM"));
}

/// Runs the command with the disturbance, and returns its exit code and its output.
fn disturb(site: &mut Site, row: &Row, disturbance: Disturbance) -> (Option<i32>, String) {
    let line = match disturbance {
        // A client tries again until its timeout.
        Full if row.work == Work::WritesKeys => format!("exec synod --timeout 4s {}", row.line),
        Full => format!("trap '' XFSZ; {LIMIT_FILES} exec synod {}", row.line),
        Killed if row.work == Work::CopiesFiles => format!("{LIMIT_FILES} exec synod {}", row.line),
        _ => format!("exec synod {}", row.line),
    };
    if disturbance == OtherWriter && row.line.starts_with("restore") {
        // The rival opens the pipe once it has the directory, and waits for a backup until the shell ends.
        return site.run(&format!("mkfifo pipe; synod restore pipe --data-dir data & exec 3>pipe; {line}")).merged();
    }
    if row.work == Work::CopiesFiles {
        let _rival = (disturbance == OtherWriter).then(|| site.halt("exec synod backup copy.snap --force"));
        return site.run(&line).merged();
    }
    if disturbance == Full && row.work == Work::CopiesCluster {
        return site.run(&line).merged();
    }
    // An archiver asks the leader for the members, and then reads from a follower, past the gate.
    let leaves_gate = row.work == Work::FollowsCluster && disturbance == LeaderFails;
    let halted = if leaves_gate { site.halt_after(&line, 0) } else { site.halt(&line) };
    match disturbance {
        Killed => halted.signal(Signal::KILL),
        OtherWriter => {
            write_again(site);
            if row.line.starts_with("backup") || row.work == Work::FollowsCluster {
                assert_ne!(site.run(&line).code, Some(0), "two commands write the same files");
            }
        }
        LeaderFails => {
            let leader = site.cluster.wait_for_leader();
            site.cluster.kill_node(leader);
            site.cluster.wait_for_leader();
        }
        Full if row.work == Work::WritesKeys => fill_quota(site),
        Full => {}
    }
    if row.work == Work::FollowsCluster {
        halted.signal(Signal::TERM);
    }
    halted.finish()
}

fn meet(command: &str, disturbance: Disturbance) {
    let row = TABLE.iter().find(|row| row.line.starts_with(command)).expect("the table has the command");
    let expected = DISTURBANCES.iter().zip(row.expected).find(|(it, _)| **it == disturbance).expect("a column").1;
    println!("{command}, {disturbance:?}: {expected:?}");
    if let Pointless(why) = expected {
        return println!("left out, because {why}");
    }
    let mut site = Site::start(if disturbance == LeaderFails { 3 } else { 1 }, &["--quota", "4MiB"]);
    site.import(&(old_hash() + &strings(OLD)));
    let new = (row.prepare)(&mut site);
    let old = (row.read)(&site);
    assert!(old != new, "the command has nothing to do");

    let (code, output) = disturb(&mut site, row, disturbance);
    let found = (row.read)(&site);
    for key in old.keys().chain(new.keys()).chain(found.keys()) {
        let bytes = found.get(key).map(String::len);
        assert!([old.get(key), new.get(key)].contains(&found.get(key)), "{key} has {bytes:?} bytes after: {output}");
    }
    match expected {
        Stops(words) => assert!(code != Some(0) && output.contains(words) && found != new, "{code:?}: {output}"),
        _ => return assert!(code == Some(0) && found == new, "{code:?}: {output}"),
    }

    site.run("synod del --prefix filler/ --yes").ok();
    if row.work == Work::FollowsCluster {
        archive(&mut site);
    } else {
        // An undo exits with 1 once another client has written to the hash, which it cannot take back.
        println!("{}", site.run(&format!("synod {}", row.line)).stderr);
    }
    assert!((row.read)(&site) == new, "the repeated command has not finished the job");
}

#[test]
fn killed_import_leaves_whole_keys() {
    meet("import", Killed);
}

mod slow {
    use super::*;

    /// `DISTURBED=sync,undo` selects commands.
    #[test]
    #[ignore = "make test-slow"]
    fn every_command_meets_every_disturbance() {
        let selected = std::env::var("DISTURBED").unwrap_or_default();
        for row in TABLE.iter().filter(|row| selected.split(',').any(|name| row.line.starts_with(name))) {
            for disturbance in DISTURBANCES {
                meet(row.line, disturbance);
            }
        }
    }
}
