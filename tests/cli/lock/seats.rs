//! Locks with several holders: `synod lock --holders`, and the same in both clients of the library.

use super::broken::connect;
use super::queue::waiters;
use super::{block_on, end, long_lock, pid_in, start};
use crate::support::run::{Ran, Run};
use crate::support::{PATIENCE, client, directory, start_cluster, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;
use synod::client::blocking::LockOptions;
use synod::client::lock::{seat_key, seat_range};
use synod::kv::{Action, Range, Txn};

#[test]
fn commands_share_a_lock_up_to_its_limit() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let directory = directory();
    let finish = directory.path().join("finish");
    let join = |name: &str| {
        let work = format!("for _ in $(seq 1200); do [ -e {} ] && break; sleep 0.05; done", finish.display());
        let script = format!("echo $SYNOD_SEAT; echo $$ >{}; {work}", directory.path().join(name).display());
        start(&cluster, &format!("lock job --holders 2 --ttl 10m --holder {name} --"), &script)
    };
    let [first, second] = ["a", "b"].map(|name| {
        let child = join(name);
        pid_in(&directory.path().join(name));
        child
    });

    cluster.synod(["list", "lock/job,", "--values"]).run().shows(0, "lock/job,seat=2\tb,");
    for (flags, code, cause) in [
        ("--holders 2", 1, "all 2 seats of lock/job are taken: lock/job,seat=1 by a, lock/job,seat=2 by b;"),
        ("--holders 3", 1, "in use with --holders 2, and this command has --holders 3"),
        ("--ttl 5s", 1, "in use with --holders 2, and this command has --holders 1"),
        ("--holders 0", 2, "1 to 256"),
        ("--holders db1", 2, "use --holder"),
        ("--holders 2 --keep 1h", 2, "--keep"),
    ] {
        Ran::end_of(start(&cluster, &format!("lock job --wait 0s {flags} --"), "true")).reports(code, cause);
    }

    // The first waiter gets the seat of a broken holder. The plain lock behind it waits until all holders have ended.
    let third = join("c");
    wait_for("it waits", || waiters(&mut client, "job") == 1);
    let plain = start(&cluster, "lock job --", &format!("[ -e {} ] && echo $SYNOD_SEAT", finish.display()));
    wait_for("both wait", || waiters(&mut client, "job") == 2);
    cluster.synod(["del", "lock/job,seat=2"]).run().ok();
    Ran::end_of(second).reports(4, "the lock is lost");
    pid_in(&directory.path().join("c"));
    fs::write(&finish, "").expect("written");
    for (child, seat) in [(first, "1\n"), (third, "2\n"), (plain, "1\n")] {
        assert_eq!(end(child), (Some(0), seat.into(), String::new()));
    }
    assert_eq!(client.entries(Range::default()).count(), 0);
}

#[test]
fn both_clients_take_seats() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let tasks = connect(&cluster);
    let options = LockOptions { wait: Duration::ZERO, ..long_lock() };
    let take = || block_on(tasks.lock_with_holders("job", 3, &options)).expect("an answer");

    let mut first = client.lock_with_holders("job", 3, &options).expect("an answer").expect("a seat");
    let [second, third] = [take(), take()].map(|lock| lock.expect("a seat"));
    assert_eq!([first.seat(), second.seat(), third.seat()], [1, 2, 3]);
    assert!(take().is_none() && client.lock("job", &options).expect("an answer").is_none());
    let values = Vec::from_iter(client.entries(seat_range("job")).map(|seat| seat.expect("an answer").value.value));
    assert_eq!(values, [first.value(), second.value(), third.value()]);

    client.del(seat_key("job", 2)).expect("deleted");
    block_on(second.lost());
    first.renew().expect("it is held");
    assert!(block_on(third.release()).expect("an answer"));
    assert!(first.keep_for(Duration::from_secs(60)).is_err());
    assert_eq!(client.entries(Range::default()).count(), 0);

    let last = take().expect("a seat");
    client.del("lock/job").expect("deleted");
    block_on(last.lost());
    assert!(block_on(last.release()).expect_err("it was lost").to_string().contains("lock_lost"));
    assert_eq!(client.entries(Range::default()).count(), 0);
}

#[test]
fn seat_is_fenced_once_its_whole_lock_is_broken() {
    let cluster = start_cluster(1, &[]);
    let mut client = client(&cluster.addresses(), PATIENCE);
    let tasks = connect(&cluster);
    let first = client.lock_with_holders("job", 2, &long_lock()).expect("an answer").expect("a seat");
    let second = block_on(tasks.lock_with_holders("job", 2, &long_lock())).expect("an answer").expect("a seat");
    let fenced =
        [first.conditions(), second.conditions()].map(|fence| Txn::when(fence).then([Action::put("state", "v")]));

    assert_eq!(fenced.clone().map(|txn| client.txn(txn).expect("an answer").held), [true, true]);
    client.del("lock/job").expect("deleted");
    assert_eq!(fenced.map(|txn| client.txn(txn).expect("an answer").held), [false, false]);
}

/// A command that has run, by the lines that it has appended to a log that all commands share.
#[derive(Debug)]
struct Holder {
    limit: usize,
    seat: usize,
    first_line: usize,
    last_line: usize,
}

/// The most commands that have run at once, or those that should not have. Each line of the log has a command's token, its
/// number of holders, and its seat. A command certainly ran from its first line to its last, so no clock is needed.
fn overlap_max(log: &str) -> Result<usize, String> {
    let mut holders = BTreeMap::new();
    for (index, line) in log.lines().enumerate() {
        let numbers = Vec::from_iter(line.split(' ').map(|word| word.parse::<usize>().expect("a number")));
        let [token, limit, seat] = numbers[..] else { panic!("three numbers: {line}") };
        holders.entry(token).or_insert(Holder { limit, seat, first_line: index, last_line: index }).last_line = index;
    }

    let mut most = 0;
    for (token, new) in &holders {
        let is_running = |other: &Holder| other.first_line < new.first_line && new.first_line < other.last_line;
        let others = Vec::from_iter(holders.values().filter(|other| is_running(other)));
        let is_rival = |other: &&Holder| other.limit != new.limit || other.seat == new.seat;
        if others.len() >= new.limit || new.seat > new.limit || others.iter().any(is_rival) {
            return Err(format!("token {token}, {new:?}, has started beside {others:?}"));
        }
        most = most.max(others.len() + 1);
    }
    Ok(most)
}

#[test]
fn overlap_check_finds_surplus_holders() {
    assert_eq!(overlap_max("1 2 1\n2 2 2\n1 2 1\n3 2 1\n2 2 2\n4 1 1"), Ok(2));
    for log in ["1 2 1\n2 2 2\n3 2 3\n1 2 1\n2 2 2", "1 2 1\n2 2 1\n1 2 1", "1 3 2\n2 1 1\n1 3 2"] {
        assert!(overlap_max(log).is_err(), "{log}");
    }
}

mod slow {
    use super::*;
    use crate::support::process::Process;
    use crate::support::{SHORT_ELECTION_TIMEOUT, TestCluster, now};
    use fastrand::Rng;
    use rustix::process::{Pid, Signal, kill_process};
    use std::collections::BTreeSet;
    use std::path::PathBuf;
    use std::process::Stdio;

    const CONTENDERS: usize = 7;
    /// Longer than the shorter TTL of the contenders.
    const OUTAGE: Duration = Duration::from_secs(7);
    const FAULTS: [Fault; 6] = [
        Fault::KillHolder,
        Fault::PauseHolder,
        Fault::KillLeader,
        Fault::PauseLeader,
        Fault::IsolateLeader,
        Fault::IsolateAll,
    ];

    #[derive(Clone, Copy, Debug)]
    enum Fault {
        KillHolder,
        PauseHolder,
        KillLeader,
        PauseLeader,
        IsolateLeader,
        IsolateAll,
    }

    /// A cluster, and contenders that are replaced when they end.
    struct Contest {
        contenders: Vec<Process>,
        cluster: TestCluster,
        log: PathBuf,
        rng: Rng,
    }

    impl Contest {
        /// Most contenders agree on three holders. Their commands ignore SIGTERM, and some work for longer than their TTL.
        fn contender(&mut self) -> Process {
            let holders = [1, 2, 3, 3, 3, 3, 3, 3, 3, 3][self.rng.usize(..10)];
            let ttl = [5, 10][self.rng.usize(..2)];
            let steps = [5, 20, 120][self.rng.usize(..3)];
            let note = format!("echo $SYNOD_TOKEN {holders} $SYNOD_SEAT >>{}", self.log.display());
            let script = format!("trap '' TERM; for _ in $(seq {steps}); do {note}; sleep 0.05; done");
            let words = format!("lock job --holders {holders} --ttl {ttl}s --wait forever -- sh -c");
            Process::spawn(self.cluster.synod(words.split(' ')).arg(script).stdin(Stdio::null()))
        }

        fn go_on(&mut self, span: Duration) {
            let until = now() + span;
            while now() < until {
                self.contenders.retain_mut(|contender| contender.0.try_wait().expect("a child").is_none());
                while self.contenders.len() < CONTENDERS {
                    let contender = self.contender();
                    self.contenders.push(contender);
                }
                self.cluster.rest(Duration::from_millis(50));
            }
        }

        /// The index of a contender whose process is named in the value of a seat.
        fn holder(&mut self) -> usize {
            let mut client = client(&self.cluster.addresses(), PATIENCE);
            for _ in 0..400 {
                let seats = format!("{:?}", Vec::from_iter(client.entries(seat_range("job"))));
                let is_named = |contender: &Process| seats.contains(&format!("pid={},", contender.0.id()));
                if let Some(index) = self.contenders.iter().position(is_named) {
                    return index;
                }
                self.go_on(Duration::from_millis(100));
            }
            panic!("no contender gets a seat");
        }

        fn suffer(&mut self, fault: Fault) {
            let leader = self.cluster.wait_for_leader();
            let isolate = format!("fault isolate {}s", OUTAGE.as_secs());
            match fault {
                Fault::KillHolder => {
                    let index = self.holder();
                    drop(self.contenders.remove(index));
                    self.go_on(OUTAGE);
                }
                Fault::PauseHolder => {
                    let index = self.holder();
                    let holder = self.contenders.remove(index);
                    kill_process(Pid::from_child(&holder.0), Signal::STOP).expect("it is a child");
                    self.go_on(OUTAGE);
                    kill_process(Pid::from_child(&holder.0), Signal::CONT).expect("it is a child");
                    self.contenders.push(holder);
                }
                Fault::KillLeader => {
                    assert!(self.cluster.nodes.kill_node(leader));
                    self.go_on(OUTAGE);
                    self.cluster.nodes.start_node(leader).expect("it starts");
                }
                Fault::PauseLeader => {
                    assert!(self.cluster.signal(leader, Signal::STOP));
                    self.go_on(OUTAGE);
                    assert!(self.cluster.signal(leader, Signal::CONT));
                }
                Fault::IsolateLeader => {
                    self.cluster.ask(leader, &isolate).expect("it answers");
                    self.go_on(OUTAGE);
                }
                Fault::IsolateAll => {
                    for id in self.cluster.ids() {
                        self.cluster.ask(id, &isolate).expect("it answers");
                    }
                    self.go_on(OUTAGE);
                }
            }
        }
    }

    #[test]
    #[ignore = "takes two minutes"]
    fn limit_holds_under_kills_pauses_and_partitions() {
        let seed = crate::support::seeds::seed();
        let directory = directory();
        let cluster = start_cluster(3, &SHORT_ELECTION_TIMEOUT);
        let log = directory.path().join("log");
        let mut contest = Contest { contenders: Vec::new(), cluster, log, rng: Rng::with_seed(seed) };

        let mut faults = FAULTS.repeat(2);
        contest.rng.shuffle(&mut faults);
        for fault in faults {
            contest.go_on(Duration::from_secs(3));
            println!("{fault:?}");
            contest.suffer(fault);
        }

        let log = fs::read_to_string(&contest.log).expect("commands have run");
        let commands = BTreeSet::from_iter(log.lines()).len();
        println!("{commands} commands have run");
        assert_eq!(overlap_max(&log), Ok(3));
        assert!(commands >= 20);
    }
}
