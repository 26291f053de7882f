//! `synod lock` with a real cluster: one command at a time, exit codes, signals, and what happens without the cluster.

mod broken;
mod queue;
mod seats;
mod slow;
#[cfg(target_os = "linux")]
mod supervision;

use crate::support::run::{Ran, Run, SYNOD};
use crate::support::{PATIENCE, TestCluster, client, now, start_cluster, wait_for};
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use std::fs;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::pin::pin;
use std::process::Child;
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;
use synod::client::Cause;
use synod::client::blocking::{Error, LockOptions};

/// `synod` with these words, and a shell script as its last one.
pub(crate) fn start(cluster: &TestCluster, words: &str, script: &str) -> Child {
    cluster.synod(words.split(' ')).args(["sh", "-c", script]).env("SYNOD", SYNOD).start()
}

pub(crate) fn end(child: Child) -> (Option<i32>, String, String) {
    Ran::end_of(child).parts()
}

/// Options of a lock that needs no renewal during a test.
fn long_lock() -> LockOptions {
    LockOptions { ttl: Duration::from_secs(600), ..LockOptions::default() }
}

/// Polls a future until it is ready.
fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = pin!(future);
    let started = now();
    loop {
        if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return output;
        }
        assert!(now() - started < PATIENCE, "the future does not complete");
        thread::sleep(Duration::from_millis(1));
    }
}

/// The process id that a script writes to this file.
pub(crate) fn pid_in(file: &Path) -> Pid {
    let read = || fs::read_to_string(file).ok()?.strip_suffix('\n')?.parse().ok();
    wait_for("the script has started", || read().is_some());
    Pid::from_raw(read().expect("a number")).expect("a process id")
}

#[test]
fn waiting_longer_is_not_advised_for_a_permanent_key() {
    let cluster = start_cluster(1, &[]);
    cluster.synod(["put", "lock/job", "mine"]).run().ok();
    let (code, _, stderr) = end(start(&cluster, "lock job --wait 100ms --", "true"));
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("`synod del`") && !stderr.contains("--wait"), "{stderr}");
}

#[test]
fn one_command_runs_at_a_time_and_ends_before_its_lock() {
    let mut cluster = start_cluster(3, &[]);
    let directory = tempfile::tempdir().expect("a directory");
    let file = |name: &str| directory.path().join(name);
    let path = |name: &str| file(name).display().to_string();

    // Each reads the number, waits, and writes the next one. Together they would lose some.
    fs::write(file("count"), "0\n").expect("written");
    let add = format!("n=$(cat {0}); sleep 0.1; echo $((n + 1)) > {0}; echo $SYNOD_TOKEN", path("count"));
    let adders: Vec<Child> = (0..5).map(|_| start(&cluster, "lock count --", &add)).collect();
    let mut tokens = Vec::new();
    for adder in adders {
        let (code, stdout, stderr) = end(adder);
        assert_eq!((code, stderr.as_str()), (Some(0), ""));
        tokens.push(stdout.trim().parse::<u64>().expect("a token"));
    }
    assert_eq!(fs::read_to_string(file("count")).expect("there"), "5\n");
    tokens.sort_unstable();
    tokens.dedup();
    assert_eq!(tokens.len(), 5, "each holder has a token of its own: {tokens:?}");

    for (script, code) in [("exit 7", 7), ("kill -KILL $$", 137), ("exec /nowhere/at/all", 127)] {
        assert_eq!(end(start(&cluster, "lock codes --", script)).0, Some(code), "{script}");
    }

    // A signal reaches the command, which still has the lock while it ends. Others do not get it meanwhile.
    let ending = format!("while [ -e {} ]; do sleep 0.05; done; exit 5", path("pid"));
    let script = format!("trap '{ending}' TERM; echo $$ > {}; while :; do sleep 0.05; done", path("pid"));
    let holder = start(&cluster, "lock signals --", &script);
    pid_in(&file("pid"));
    kill_process(Pid::from_child(&holder), Signal::TERM).expect("it runs");
    let (code, stdout, stderr) = end(start(&cluster, "lock signals --wait 100ms --", "echo never"));
    assert_eq!((code, stdout.as_str()), (Some(1), ""), "{stderr}");
    let is_named = stderr.contains("lock/signals is held by host=") && stderr.contains("the command did not run");
    assert!(is_named && stderr.contains("--wait"), "{stderr}");
    fs::remove_file(file("pid")).expect("it was there");
    assert_eq!(end(holder).0, Some(5));

    // In a transaction, the owner proves that the lock is still held.
    let script = "printf 'if lock/txn = %s\\nput done yes\\n' \"$SYNOD_OWNER\" | $SYNOD txn -; $SYNOD del lock/txn";
    let (code, stdout, stderr) = end(start(&cluster, "lock txn --", script));
    assert!(stdout.starts_with("done\nOK "), "{stdout}{stderr}");
    assert_eq!(code, Some(4), "the lock was removed: {stderr}");

    // A lock outlives the leader, and those who wait for it find another node.
    // The TTL leaves time for a split vote, which takes an election timeout.
    let holder = start(&cluster, "lock leader --ttl 6s --", &format!("echo $$ > {}; sleep 7", path("leader")));
    pid_in(&file("leader"));
    let next = start(&cluster, "lock leader --", "echo next");
    let mut client = client(&cluster.addresses(), PATIENCE);
    wait_for("it waits", || queue::waiters(&mut client, "leader") == 1);
    let leader = cluster.wait_for_leader();
    assert!(cluster.nodes.kill_node(leader));
    let (code, _, stderr) = end(holder);
    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    let (code, stdout, stderr) = end(next);
    assert_eq!((code, stdout.as_str(), stderr.as_str()), (Some(0), "next\n", ""));

    // The guard of the library.
    let options = LockOptions { wait: Duration::ZERO, ..long_lock() };
    let guard = client.lock("guard", &options).expect("an answer").expect("it is free");
    assert!(client.lock("guard", &options).expect("an answer").is_none());
    drop(guard);
    let options = LockOptions { ttl: Duration::from_secs(3), ..options };
    let mut guard = client.lock("guard", &options).expect("an answer").expect("it is free again");
    client.del("lock/guard").expect("deleted");
    wait_for("the holder notices", || !guard.is_held());
    for error in [guard.renew().expect_err("the key has gone"), guard.release().expect_err("it was lost")] {
        assert!(matches!(&error, Error::NotDone(failure) if failure.cause == Cause::LockLost), "{error}");
    }

    // Without the cluster, the command has to end, and cannot refuse.
    // It is killed a tenth of the TTL early, which leaves a busy machine a second.
    let ttl = Duration::from_secs(10);
    let script = format!("trap 'echo told' TERM; echo $$ > {}; while :; do sleep 0.05; done", path("pid"));
    let holder = start(&cluster, "lock lost --ttl 10s --", &script);
    let pid = pid_in(&file("pid"));
    cluster.nodes.kill_all();
    let killed = now();
    wait_for("the command ends", || test_kill_process(pid).is_err());
    let lasted = now() - killed;
    assert!(lasted < ttl, "the command ended {lasted:?} after the last possible renewal");
    let (code, stdout, stderr) = end(holder);
    assert_eq!((code, stdout.as_str()), (Some(4), "told\n"), "{stderr}");
    assert!(stderr.contains("the lock is lost: "), "{stderr}");
}

/// The waiter reaches its node through a proxy that forwards the first connection alone. So its watch stays silent, as
/// that of a node which is cut off.
#[test]
fn a_waiter_whose_watch_is_silent_tries_again_before_it_gives_up() {
    let cluster = start_cluster(1, &[]);
    let options = LockOptions { wait: Duration::from_secs(4), ..long_lock() };
    let holder = client(&cluster.addresses(), PATIENCE).lock("job", &options);
    let holder = holder.expect("an answer").expect("it is free");
    let proxy = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = proxy.local_addr().expect("an address");
    let waiter = thread::spawn(move || {
        client(&[address.to_string()], PATIENCE).lock("job", &options).map(|lock| lock.is_some())
    });

    let (near, _) = proxy.accept().expect("the connection for requests");
    let far = TcpStream::connect(&cluster.addresses()[0]).expect("the node listens");
    for (from, to) in [(&near, &far), (&far, &near)] {
        let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a descriptor"));
        thread::spawn(move || io::copy(&mut from, &mut to));
    }
    proxy.set_nonblocking(true).expect("a socket");
    let mut silent = None;
    wait_for("the waiter watches the lock", || {
        silent = proxy.accept().ok();
        silent.is_some()
    });
    assert!(holder.release().expect("an answer"));
    assert!(waiter.join().expect("no panic").expect("an answer"), "the lock was free");
}

#[test]
fn blocking_guards_are_renewed_without_calls() {
    let cluster = start_cluster(1, &[]);
    let client = client(&cluster.addresses(), PATIENCE);
    let options = LockOptions { ttl: Duration::from_secs(6), ..long_lock() };
    let lock = client.lock("job", &options).expect("an answer").expect("it is free");
    let lease = client.hold_lease("svc/", options.ttl).expect("an answer");

    thread::sleep(options.ttl * 7 / 6);
    assert!(lock.release().expect("it is still held"));
    assert!(lease.revoke().expect("an answer"));
}
