//! The drain and `--redis-redeliver` at real nodes. `tests/sim/jobs.rs` has the cases that need time to pass.

use crate::support::failover::{Fault, ask_on};
use crate::support::redis::Redis;
use crate::support::run::Run;
use crate::support::{SMALL, TLS, TestCluster, connect, directory, http_get, now, start_cluster, wait_for};
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Read, Write};
use std::sync::mpsc;
use std::time::Duration;
use synod_lab::cluster::local::REDIS_ADDRESS;

const DRAINS: &str = "handing out no more jobs";
const FLAGS: [&str; 4] = ["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "40s"];

fn start(flags: &[&str]) -> (TestCluster, Redis) {
    let cluster = start_cluster(1, &[&FLAGS, flags].concat());
    let redis = Redis::connect(cluster.redis_address(1));
    (cluster, redis)
}

fn restart(cluster: &mut TestCluster, id: u16, flags: &[&str]) {
    cluster.kill_node(id);
    cluster.set_flags([&FLAGS, flags, &SMALL].concat().into_iter().map(String::from).collect());
    cluster.start_node(id).unwrap();
    cluster.wait_for_quorum(id);
}

#[test]
fn only_a_node_with_a_recent_job_drains() {
    let (mut cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
    redis.must("SET text 1");
    assert!(redis.ask("BLPOP text 0").starts_with("-WRONGTYPE"));
    redis.must("RPUSH jobs a b");
    redis.must("LPOP jobs");
    assert!(cluster.signal(1, Signal::TERM) && cluster.wait_for_end(1).success());
    assert_eq!(cluster.count_lines(&[DRAINS]), 0);

    restart(&mut cluster, 1, &["--redis-redeliver", "jobs"]);
    let mut worker = Redis::connect(cluster.redis_address(1));
    assert_eq!(worker.ask("BLPOP jobs 0"), "*2");
    assert!(cluster.signal(1, Signal::TERM) && cluster.wait_for_end(1).success());
    cluster.wait_for_line(&[DRAINS]);
}

/// A scheduler or a polling worker loses a job after an error or a lost reply. `INCR` stands for its commands.
#[test]
fn leaving_node_answers_exactly_the_commands_that_it_runs() {
    const CLIENTS: usize = 8;
    let mut cluster = start_cluster(3, &FLAGS);
    let mut answered = 0;
    for (is_leader, is_removed) in [(false, false), (true, false), (true, true)] {
        let leader = cluster.wait_for_leader();
        let node = if is_leader { leader } else { leader % 3 + 1 };
        let (sender, replies) = mpsc::channel();
        for _ in 0..CLIENTS {
            let stream = connect(cluster.redis_address(node));
            let sender = sender.clone();
            std::thread::spawn(move || {
                std::iter::from_fn(|| ask_on(&stream, "INCR count")).try_for_each(|reply| sender.send(reply))
            });
        }
        drop(sender);
        let mut all = Vec::from_iter(replies.iter().take(5 * CLIENTS));
        if is_removed {
            cluster.synod(["members", "remove", &node.to_string()]).run().ok();
        } else {
            Fault::Stop.begin(&mut cluster, node);
            Fault::Stop.end(&mut cluster, node);
            cluster.wait_until_settled();
        }
        all.extend(replies);
        assert_eq!(all.iter().find(|reply| !reply.starts_with(':')), None);
        answered += all.len();
        assert_eq!(Redis::connect(cluster.redis_address(node % 3 + 1)).ask("INCRBY count 0"), format!(":{answered}"));
    }
}

/// The machine's own shutdown gives a request only half a second, which slow disks or an election can exceed.
#[test]
fn stopping_node_waits_for_a_slow_command() {
    let mut cluster = start_cluster(3, &FLAGS);
    // On a busy machine, the majority may return only after the two seconds for which the node waits.
    for attempt in 0..10 {
        let client = connect(cluster.redis_address(1));
        assert_eq!(ask_on(&client, &format!("INCR count{attempt}")).as_deref(), Some(":1"));
        for id in [2, 3] {
            Fault::Pause.begin(&mut cluster, id);
        }
        // The reply to PING shows that the node has read both commands.
        assert_eq!(ask_on(&client, &format!("PING\r\nINCR count{attempt}")).as_deref(), Some("+PONG"));
        let began = now();
        assert!(cluster.signal(1, Signal::TERM));
        std::thread::sleep(Duration::from_millis(900)); // longer than a shutdown without a drain
        for id in [2, 3] {
            Fault::Pause.end(&mut cluster, id);
        }
        let reply = BufReader::new(client).lines().next().and_then(Result::ok);
        let waited = now() - began;
        assert!(cluster.wait_for_end(1).success());
        if reply.as_deref() == Some(":2") {
            return;
        }
        assert!(waited >= Duration::from_secs(2), "{reply:?} after {waited:?}");
        Fault::Stop.end(&mut cluster, 1);
        cluster.wait_for_quorum(1);
    }
    panic!("the command never got its result");
}

#[test]
fn a_job_that_is_still_being_sent_keeps_its_receipt_in_a_drain() {
    let (mut cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
    assert_eq!(redis.call(&["RPUSH", "jobs", &"x".repeat(8 << 20)]), ":1");
    let mut worker = connect(cluster.redis_address(1));
    worker.write_all(b"BLPOP jobs 0\r\n").unwrap();
    worker.read_exact(&mut [0]).unwrap();
    assert!(cluster.signal(1, Signal::TERM) && cluster.wait_for_end(1).success());

    restart(&mut cluster, 1, &[]);
    assert_eq!(Redis::connect(cluster.redis_address(1)).ask("EXISTS __popped__"), ":1");
}

#[test]
fn default_queues_get_receipts() {
    let lists = ["celery", "queue:default", "rq:queue:default", "tokens"];
    for (flags, receipts) in [(&[][..], [true, true, true, false]), (&["--redis-redeliver", "none"], [false; 4])] {
        let (cluster, mut redis) = start(flags);
        let mut workers = Vec::new();
        let has_receipt = lists.map(|list| {
            redis.must("DEL __popped__");
            redis.must(&format!("RPUSH {list} job"));
            let mut worker = Redis::connect(cluster.redis_address(1));
            assert_eq!(worker.ask(&format!("BRPOP {list} 0")), "*2");
            workers.push(worker);
            redis.ask("EXISTS __popped__") == ":1"
        });
        assert_eq!(has_receipt, receipts, "{flags:?}");
    }
}

/// A socket that is closed with unread input sends a reset. The drain spares the wait for the confirmation.
#[test]
fn reset_connection_keeps_its_receipt() {
    for (reads_job, receipts) in [(true, ":0"), (false, ":1")] {
        let (mut cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
        redis.must("RPUSH jobs a");
        let mut worker = connect(cluster.redis_address(1));
        worker.write_all(b"BLPOP jobs 0\r\n").unwrap();
        let length = if reads_job { "*2\r\n$4\r\njobs\r\n$1\r\na\r\n".len() } else { 1 };
        worker.read_exact(&mut vec![0; length]).unwrap();
        drop(worker);
        assert!(cluster.signal(1, Signal::TERM) && cluster.wait_for_end(1).success());

        restart(&mut cluster, 1, &["--redis-redeliver", "other"]);
        assert_eq!(Redis::connect(cluster.redis_address(1)).ask("EXISTS __popped__"), receipts);
    }
}

/// A full window stands in for a network that has failed: the job is in the node's socket, and nothing acknowledges it.
#[test]
#[cfg(target_os = "linux")]
fn job_that_stays_in_the_socket_keeps_its_receipt() {
    let (mut cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
    redis.must_call(&["RPUSH", "jobs", &"j".repeat(12_000)]);
    let worker = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
    worker.set_recv_buffer_size(1).unwrap();
    worker.connect(&cluster.redis_address(1).into()).unwrap();
    (&worker).write_all(b"BLPOP jobs 0\r\n").unwrap();

    wait_for("the job is popped", || redis.ask("EXISTS __popped__") == ":1");
    wait_for("the connection fails", || redis.whole_reply(&["INFO", "clients"]).contains("connected_clients:1\r"));
    assert!(cluster.signal(1, Signal::TERM) && cluster.wait_for_end(1).success());

    restart(&mut cluster, 1, &["--redis-redeliver", "other"]);
    assert_eq!(Redis::connect(cluster.redis_address(1)).ask("EXISTS __popped__"), ":1");
}

#[test]
fn workers_go_on_without_space_for_receipts() {
    let (mut cluster, mut redis) = start(&[]);
    assert_eq!(redis.call(&["RPUSH", "jobs", "a", "b", &"c".repeat(200_000)]), ":3");
    // With this reserve, the disk takes only writes that add nothing.
    let reserve = (2 * cluster.status(1).unwrap()["free_bytes"].as_u64().unwrap()).to_string();
    for (flag, value, refusal) in [("--quota", "64KiB", "-OOM"), ("--disk-reserve", reserve.as_str(), "-MISCONF")] {
        restart(&mut cluster, 1, &["--redis-redeliver", "db=0", flag, value]);
        let mut redis = Redis::connect(cluster.redis_address(1));
        assert!(redis.ask("RPUSH jobs d").starts_with(refusal), "{flag}");
        assert_eq!([redis.ask("BLPOP jobs 0"), redis.ask("EXISTS __popped__")], ["*2", ":0"], "{flag}");
    }
}

/// A node with a job and three keys. Between 25% and 37% of the reserve is the space that is kept for deletes.
fn start_with_free_reserve(percent: u64) -> (TestCluster, Redis) {
    let (mut cluster, mut redis) = start(&[]);
    assert_eq!(redis.call(&["RPUSH", "jobs", &"j".repeat(100)]), ":1");
    assert_eq!(redis.ask("MSET a 1 b 2 c 3"), "+OK");
    let reserve = (cluster.status(1).unwrap()["free_bytes"].as_u64().unwrap() * 100 / percent).to_string();
    restart(&mut cluster, 1, &["--disk-reserve", reserve.as_str()]);
    let redis = Redis::connect(cluster.redis_address(1));
    (cluster, redis)
}

#[test]
fn last_disk_space_refuses_pops_and_overwrites() {
    let (cluster, mut redis) = start_with_free_reserve(34);
    let applied = || cluster.status(1).unwrap()["applied"].as_u64().unwrap();
    let before = applied();
    for line in ["LPOP jobs", "GETDEL a", "SET a 2", "EXPIRE a 100"].repeat(25) {
        assert!(redis.ask(line).starts_with("-MISCONF"), "{line}");
    }
    assert!(applied() < before + 25, "the refusals are logged");
    assert!(redis.call(&["EVAL", "return redis.call('LPOP', 'jobs')", "0"]).starts_with("-MISCONF"));
}

#[test]
fn last_disk_space_takes_deletes_messages_and_scripts() {
    let (_cluster, mut redis) = start_with_free_reserve(34);
    assert_eq!(redis.ask("PUBLISH news hello"), ":0");
    for script in ["", "redis.call('DEL', 'c')"] {
        let script = format!("{script} return redis.status_reply(redis.call('LINDEX', 'jobs', 0))");
        assert_eq!(redis.call(&["EVAL", &script, "0"]), format!("+{}", "j".repeat(100)));
    }
    assert_eq!(redis.ask("MULTI"), "+OK");
    for key in 'a'..='z' {
        assert_eq!(redis.ask(&format!("DEL {key}")), "+QUEUED");
    }
    assert_eq!(redis.ask("EXEC"), "*26");
}

#[test]
fn messages_and_replies_leave_disk_space_for_deletes() {
    let (_cluster, mut redis) = start_with_free_reserve(28);
    assert!(redis.ask("PUBLISH news hello").starts_with("-MISCONF"));
    let take = "local job = redis.call('LINDEX', 'jobs', 0) redis.call('DEL', 'jobs') return job";
    assert!(redis.call(&["EVAL", take, "0"]).starts_with("-MISCONF"));
    assert_eq!(redis.ask("DEL jobs"), ":1");
}

#[test]
fn workers_go_on_if_the_hash_has_another_type() {
    let (_cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
    redis.must("SET __popped__ text");
    redis.must("RPUSH jobs a");
    assert_eq!(redis.ask("BLPOP jobs 0"), "*2");
    redis.must("SET jobs text");
    assert!(redis.ask("BLPOP jobs 0").starts_with("-WRONGTYPE"));
}

#[test]
fn receipts_give_a_user_no_further_access() {
    let directory = directory();
    let [users, password] = ["users", "password"].map(|name| directory.path().join(name).display().to_string());
    std::fs::write(&users, "admin no-secret admin\ndefault no-secret write=jobs\n").unwrap();
    std::fs::write(&password, "correct-horse-battery").unwrap();
    let login = [TLS, "--users", &users, "--redis-password-file", &password, "--redis-plaintext"];
    let (cluster, mut redis) = start(&[&login[..], &["--redis-redeliver", "jobs"]].concat());
    redis.must("AUTH correct-horse-battery");
    redis.must("RPUSH jobs a");
    assert_eq!(redis.ask("BLPOP jobs 0"), "*2");
    assert!(cluster.synod(["list"]).run().ok().stdout.contains("__popped__"));
    assert!(redis.ask("HGETALL __popped__").starts_with("-NOPERM"));
    redis.must("MULTI");
    assert!(redis.ask("synod.requeue id").starts_with("-ERR unknown command"));
}

#[test]
fn only_jobs_of_queues_return() {
    let (mut cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
    for (digit, head) in [("1", "0 left jobs"), ("2", "0 left private"), ("3", "no receipt")] {
        let id = digit.repeat(32);
        assert_eq!(redis.call(&["HSET", "__popped__", &id, head, &format!("{id}+"), "job"]), ":2");
    }
    cluster.wait_for_line(&["have returned to their queues: 1"]);
    cluster.wait_for_line(&["a job stays in __popped__", "--redis-redeliver may not", "private"]);
    assert_eq!(["LLEN jobs", "LLEN private", "HLEN __popped__"].map(|line| redis.ask(line)), [":1", ":0", ":4"]);
    let metrics = http_get(cluster.debug_address(1), "/metrics", "localhost").1;
    assert!(metrics.contains("\nsynod_redis_returned_jobs_total 1\n"), "{metrics}");
}

#[test]
fn doctor_names_voters_whose_queues_differ() {
    let mut cluster = start_cluster(3, &["--redis-redeliver", "celery,db=2"]);
    restart(&mut cluster, 3, &["--redis-redeliver", "celery"]);
    cluster.wait_for("doctor sees the difference", |cluster| {
        cluster.synod(["doctor"]).run().stdout.contains(r#"n2 has "celery", "db=2"; n3 has "celery""#)
    });
}
