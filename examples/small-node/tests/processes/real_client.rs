//! The `synod` command as the client. These tests need Synod's repository, and a `cargo build` there.

use crate::cluster::{ALL, Cluster, built, others, wait_for};
use std::fs;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

/// Clients with a few keys. Every write has a value of its own.
const WORKLOAD: &str = "
param duration 6s
keys k uniform 4
values v unique 16
clients 6 user pipeline 2 rate 600/s
  for $duration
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
expect done > 100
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

#[test]
fn history_is_linearizable_under_faults() {
    let mut cluster = Cluster::prepare();
    cluster.flags = vec!["--acceptor-failures", "1000"];
    cluster.start_and_meet();
    let workload = cluster.folder.join("registers.workload");
    fs::write(&workload, WORKLOAD).unwrap();
    let run = synod(&cluster, &["run", "--check"]).arg(&workload).spawn().unwrap();

    for is_kill in [true, false, true, false] {
        sleep(Duration::from_millis(400)); // the clients use this leader for a while
        let (leader, _) = cluster.ask(&ALL, "get leader");
        if is_kill {
            cluster.kill(&[leader]);
            cluster.start(&[leader]);
        } else {
            cluster.signal(leader, "STOP");
            cluster.ask(&others(leader), "get leader");
            sleep(Duration::from_millis(300)); // some clients write at the successor
            cluster.signal(leader, "CONT");
        }
    }

    let (code, report) = end_of(run);
    println!("{report}");
    assert!(code == Some(0) && report.contains("\nlinearizable: "));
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
