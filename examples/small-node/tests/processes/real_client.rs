//! The `synod` command as the client. These tests need Synod's repository, and a `cargo build` there.

use crate::cluster::{ALL, Cluster, built, others, wait_for};
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};

/// Clients with a few keys. Every write has a value of its own.
const WORKLOAD: &str = "
keys k uniform 4
values v unique 16
clients 24 user
  repeat 50
    sleep 40ms
    mix
      40 get $k
      30 put $k $v
      20 do
        let key = $k
        get $key
        cas $key --old $value $v
      end
      10 del $k
    end
  end
end
wait
expect done > 1000
";

fn synod(cluster: &Cluster, words: &[&str]) -> Command {
    let program = built("synod");
    assert!(program.exists(), "{} is missing: run `cargo build` in Synod's repository", program.display());

    let mut command = Command::new(program);
    command.env_clear().env("SYNOD_ENDPOINTS", cluster.addresses()).env("SYNOD_TIMEOUT", "20s").args(words);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The exit code, and both outputs.
fn end_of(process: Child) -> (Option<i32>, String) {
    let output = process.wait_with_output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into())
}

/// A `synod run` that is killed if its test fails.
struct Run(Child);

impl Run {
    fn has_ended(&mut self) -> bool {
        self.0.try_wait().unwrap().is_some()
    }

    /// Waits until these nodes have logged about 50 more writes, so that faults follow progress and not the clock.
    fn wait_for_writes(&mut self, cluster: &Cluster, ids: &[u16]) {
        let longest = || ids.iter().map(|id| fs::metadata(cluster.log(*id)).unwrap().len()).max().unwrap();
        let before = longest();
        wait_for("the clients write", || longest() > before + 6000 || self.has_ended());
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        let _ = self.0.kill(); // it may have ended already
        let _ = self.0.wait();
    }
}

#[test]
fn history_is_linearizable_under_faults() {
    let mut cluster = Cluster::prepare();
    cluster.flags = vec!["--acceptor-failures", "1500"];
    cluster.start_and_meet();
    let workload = cluster.folder.join("registers.workload");
    fs::write(&workload, WORKLOAD).unwrap();
    let report = cluster.folder.join("report.txt");
    let output = File::options().create(true).append(true).open(&report).unwrap();
    let mut command = synod(&cluster, &["run", "--check"]);
    let mut run = Run(command.arg(&workload).stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap());

    for is_kill in [true, false, true] {
        run.wait_for_writes(&cluster, &ALL);
        let (leader, _) = cluster.ask(&ALL, "get leader");
        if is_kill {
            cluster.kill(&[leader]);
            cluster.start(&[leader]);
        } else {
            cluster.signal(leader, "STOP");
            assert!(!run.has_ended(), "the clients have ended before the faults");
            run.wait_for_writes(&cluster, &others(leader));
            cluster.signal(leader, "CONT");
        }
    }
    while !run.has_ended() {
        run.wait_for_writes(&cluster, &ALL);
    }

    let report = fs::read_to_string(report).unwrap();
    println!("{report}");
    assert!(run.0.wait().unwrap().success() && report.contains("\nlinearizable: "));
    wait_for("an acceptor restarts", || ALL.iter().any(|id| cluster.output(*id).contains("acceptor restarted")));
    cluster.kill(&ALL);
}

#[test]
fn commands_of_one_key_work() {
    let cluster = Cluster::started();
    let smoke = concat!(env!("CARGO_MANIFEST_DIR"), "/../../workloads/smoke.workload");
    let (code, report) = end_of(synod(&cluster, &["run", "--check", smoke]).spawn().unwrap());
    assert_eq!(code, Some(0), "{report}");

    let (code, report) = end_of(synod(&cluster, &["list"]).spawn().unwrap());
    assert!(code != Some(0) && report.contains("has only get, put, del and cas"), "{report}");
    assert!(!report.contains("finish-upgrade"), "{report}");
}

#[test]
fn settled_write_never_runs() {
    let cluster = Cluster::started();
    let cluster_id = u64::from(crc32fast::hash(cluster.addresses().as_bytes())) + 1;
    let settle = |number: u64| {
        let write_id = format!("{cluster_id:016x}-{:032x}-{number:x}-ffff", 7);
        end_of(synod(&cluster, &["settle", &write_id]).spawn().unwrap())
    };

    cluster.answer("once 7 1 put color blue");
    let (code, report) = settle(1);
    assert_eq!(code, Some(0), "{report}");

    let (code, report) = settle(2);
    assert!(code != Some(0) && report.contains("never"), "{report}");
    assert_eq!(cluster.answer("once 7 2 put color green"), "cancelled");
    assert_eq!(cluster.answer("get color"), "value blue");
}
