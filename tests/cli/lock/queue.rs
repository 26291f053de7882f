//! The order of waiters, elections, and jobs that run once.

use super::{PATIENCE, end, pid_in, start, wait_for};
use crate::support::redis::Redis;
use crate::support::run::Ran;
use crate::support::{TestCluster, client, start_cluster, start_from_fixture};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::Write;
use std::process::Child;
use std::time::Duration;
use synod::client::blocking::Client;
use synod::kv::Range;
use synod_cluster::local::REDIS_ADDRESS;

pub(super) fn waiters(client: &mut Client, name: &str) -> usize {
    client.entries(Range::of_prefix(format!("lock-queue/{name}/"))).count()
}

#[test]
fn waiters_get_the_lock_in_order_although_one_is_killed_and_a_redis_client_competes() {
    let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let directory = tempfile::tempdir().expect("a directory");
    let log = directory.path().join("log");
    let note = |line: &str| {
        let mut file = fs::File::options().create(true).append(true).open(&log).expect("a file");
        file.write_all(line.as_bytes()).expect("written");
    };
    let mut redis = Redis::connect(cluster.redis_address(1));
    let takes_it = |redis: &mut Redis| redis.ask("SET lock/job redis NX PX 60000") == "+OK";

    assert!(takes_it(&mut redis));
    let mut watch = client.watch(Range::of_key("lock/job"), None).expect("a watch");
    let mut children: Vec<Child> = Vec::new();
    for index in 0..5 {
        let script = format!("echo {index} >>{0}; sleep 0.05; echo {index} >>{0}", log.display());
        let ttl = if index == 2 { "3s" } else { "10s" };
        let words = format!("lock job --ttl {ttl} --wait forever --holder db{index}:5432 --");
        children.push(start(&cluster, &words, &script));
        wait_for("it has joined the queue", || waiters(&mut client, "job") == index + 1);
    }
    let mut killed = children.remove(2);
    killed.kill().expect("it is killed");
    killed.wait().expect("it is killed");
    Ran::end_of(start(&cluster, "lock job --wait 100ms --", "true")).reports(1, "is held by redis;");
    assert!(waiters(&mut client, "job") <= 5, "who gives up leaves the queue");

    redis.must("DEL lock/job");
    wait_for("all have had the lock", || {
        if takes_it(&mut redis) {
            note("redis\n");
            note("redis\n");
            assert_eq!(redis.ask("DELIFEQ lock/job redis"), ":1");
        }
        children.iter_mut().all(|child| child.try_wait().expect("a child").is_some())
    });
    for child in children {
        assert_eq!(end(child), (Some(0), String::new(), String::new()));
    }
    let log = fs::read_to_string(log).expect("the log");
    let lines: Vec<&str> = log.lines().collect();
    assert!(lines.chunks(2).all(|pair| pair[0] == pair[1]), "one at a time: {log}");
    let order: String = lines.into_iter().filter(|line| *line != "redis").collect();
    assert_eq!(order, "00113344");

    // Whoever follows the election sees each winner once.
    let mut winners = Vec::new();
    while winners.len() < 4 {
        let change = watch.next_within(PATIENCE).expect("it goes on").expect("a change");
        let value = String::from_utf8_lossy(&change.value.unwrap_or_default()).into_owned();
        winners.extend(value.rsplit_once(",id=").map(|(holder, _)| holder.to_owned()));
    }
    assert_eq!(winners, ["db0:5432", "db1:5432", "db3:5432", "db4:5432"]);
    assert_eq!(client.leases(Range::default()).expect("a list"), []);
}

#[test]
fn locks_work_across_the_end_of_an_upgrade() {
    let cluster = start_from_fixture("number-above-limit");
    let mut client = client(&cluster.addresses(), PATIENCE);
    let first = client.lock("job", &super::long_lock()).expect("an answer");
    let mut children = Vec::new();
    for is_upgraded in [false, true] {
        if is_upgraded {
            assert_eq!(client.finish_upgrade().expect("an answer"), synod::wire::hello::PROTOCOL_VERSION_MAX);
        }
        children.push(start(&cluster, "lock job --", "echo $SYNOD_TOKEN"));
        wait_for("it waits", || waiters(&mut client, "job") == children.len());
    }
    let leases = client.leases(Range::default()).expect("a list");
    assert_eq!(leases.len(), 3, "the holder and each waiter have one");
    let first = first.expect("it was free");
    let mut tokens = vec![first.token()];
    assert!(first.release().expect("an answer"));
    for (code, stdout, stderr) in children.into_iter().map(end) {
        assert_eq!(code, Some(0), "{stderr}");
        tokens.push(stdout.trim().parse().expect("a token"));
    }
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[test]
fn a_scheduled_job_runs_until_it_has_succeeded_once() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let first = client.lock("nightly", &super::long_lock()).expect("an answer");
    let mut machines = Vec::new();
    for script in ["echo failed; exit 7", "echo done", "echo again", "echo again"] {
        machines.push(start(&cluster, "lock nightly --keep 1h --", script));
        wait_for("it waits", || waiters(&mut client, "nightly") == machines.len());
    }
    drop(first);
    let mut ends: Vec<_> = machines.into_iter().map(end).collect();
    ends.push(end(start(&cluster, "lock nightly --keep 1h --wait 0s --", "echo late")));
    assert_eq!(ends[0], (Some(7), "failed\n".into(), String::new()));
    assert_eq!(ends[1], (Some(0), "done\n".into(), String::new()));
    for (code, stdout, stderr) in &ends[2..] {
        assert_eq!((*code, stdout.as_str()), (Some(0), ""), "{stderr}");
        assert!(stderr.contains("has done the work; the command did not run"), "{stderr}");
    }
    assert_eq!(waiters(&mut client, "nightly"), 0);
    let kept = client.entries(Range::of_key("lock/nightly")).next().expect("the key");
    assert!(kept.expect("an answer").ttl_ms.map(Duration::from_millis) > Some(Duration::from_secs(3_000)));
    assert_eq!(end(start(&cluster, "lock nightly --wait 0s --", "true")).0, Some(1));
    an_interrupted_job_is_not_done(&cluster);
    wrong_flags_are_refused(&cluster);
}

fn an_interrupted_job_is_not_done(cluster: &TestCluster) {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("pid");
    let script = format!("trap 'exit 0' TERM; echo $$ > {}; while :; do sleep 0.05; done", file.display());
    let first = start(cluster, "lock weekly --keep 1h --", &script);
    pid_in(&file);
    kill_process(Pid::from_child(&first), Signal::TERM).expect("it runs");
    Ran::end_of(first).reports(0, "the lock is not kept");
    assert_eq!(end(start(cluster, "lock weekly --keep 1h --", "echo again")).1, "again\n");
}

fn wrong_flags_are_refused(cluster: &TestCluster) {
    for (flag, cause) in [("--keep=0s", "longer than"), ("--wait=never", "`forever`"), ("--holder=", "empty")] {
        Ran::end_of(start(cluster, &format!("lock job {flag} --"), "true")).reports(2, cause);
    }
}
