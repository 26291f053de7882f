//! The drain and `--redis-redeliver` at real nodes. `tests/sim/jobs.rs` has the cases that need time to pass.

mod healthy;

use crate::support::failover::{Fault, ask_on};
use crate::support::redis::{Redis, resp};
use crate::support::run::Run;
use crate::support::{PATIENCE, SMALL, TLS, TestCluster, connect, directory, http_get, now, start_cluster, wait_for};
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Read, Write};
use std::sync::mpsc;
use std::time::Duration;
use synod_cluster::local::REDIS_ADDRESS;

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

/// Kombu names each queue together with its lists for priorities.
#[test]
fn celerys_named_queues_get_receipts() {
    for (queues, receipts) in [("celery", ":1"), ("queue:", ":0")] {
        let (_cluster, mut redis) = start(&["--redis-redeliver", queues]);
        redis.must("RPUSH emails job");
        assert_eq!(redis.ask("BRPOP emails emails\x06\x163 0"), "*2");
        assert_eq!(redis.ask("EXISTS __popped__"), receipts, "{queues}");
    }
}

#[test]
fn jobs_return_to_celerys_named_queues() {
    let (_cluster, mut redis) = start(&[]);
    let id = "1".repeat(32);
    redis.must_call(&["HSET", "__popped__", &id, "0 right emails", &format!("{id}+"), "job"]);
    wait_for("the job returns", || redis.ask("LLEN emails") == ":1");
}

/// A node with an unconfirmed job would drain.
#[test]
fn element_of_another_list_in_the_same_pop_is_no_job() {
    let (mut cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
    redis.must("RPUSH tokens a");
    assert_eq!(redis.ask("BLPOP jobs tokens 0"), "*2");
    cluster.rest(Duration::from_millis(1_100)); // after which the pop is no longer recent
    assert!(cluster.signal(1, Signal::TERM) && cluster.wait_for_end(1).success());
    assert_eq!(cluster.count_lines(&[DRAINS]), 0);
}

#[test]
fn listings_and_counts_leave_out_receipts() {
    let (_cluster, mut redis) = start(&[]);
    for db in [0, 2] {
        redis.must(&format!("SELECT {db}"));
        redis.must("RPUSH celery job");
        redis.must("BLPOP celery 0");
        assert_eq!(redis.ask("EXISTS __popped__"), ":1");

        let empty = [("KEYS *", "*0"), ("SCAN 0", "*2 $1 0 *0"), ("DBSIZE", ":0"), ("RANDOMKEY", "$-1")];
        let with_one = [("KEYS *", "*1 $1 k"), ("SCAN 0", "*2 $1 0 *1 $1 k"), ("DBSIZE", ":1"), ("RANDOMKEY", "$1 k")];
        for (keys, replies) in [empty, with_one].into_iter().enumerate() {
            for (line, expected) in replies {
                let words = Vec::from_iter(line.split(' '));
                let script = [&["EVAL", "return redis.call(unpack(ARGV))", "0"], &words[..]].concat();
                for command in [words, script] {
                    assert_eq!(redis.whole_reply(&command).trim_end().replace("\r\n", " "), expected, "{command:?}");
                }
            }

            let info = redis.whole_reply(&["INFO", "keyspace"]);
            assert_eq!([info.matches("keys=").count(), info.matches("keys=1,").count()], [keys; 2], "{info}");
            redis.must("SET k v");
        }

        redis.must_call(&["EVAL", "return redis.call('FLUSHDB')", "0"]);
        assert_eq!(redis.ask("EXISTS __popped__"), ":0");
    }
}

#[test]
fn receipts_cause_no_keyspace_notifications() {
    let (cluster, mut redis) = start(&["--redis-keyspace-events", "KA"]);
    let mut subscriber = connect(cluster.redis_address(1));
    subscriber.write_all(b"PSUBSCRIBE __keyspace*\r\n").unwrap();
    let mut lines = BufReader::new(subscriber).lines().map(Result::unwrap);
    assert!(lines.any(|line| line == ":1"));

    for line in ["RPUSH celery job", "BLPOP celery 0", "SET end 1"] {
        redis.must(line);
    }
    let channels = lines.filter(|line| line.contains('@')).take_while(|line| !line.ends_with(":end"));
    assert_eq!(Vec::from_iter(channels), ["__keyspace@0__:celery"; 3]);
}

/// Jedis ends every connection with a reset, often before TCP has acknowledged the job. The drain spares the wait for the
/// confirmation.
#[test]
fn reset_confirms_job() {
    let (mut cluster, mut redis) = start(&["--redis-redeliver", "jobs"]);
    redis.must("RPUSH jobs a");
    let mut worker = connect(cluster.redis_address(1));
    socket2::SockRef::from(&worker).set_linger(Some(Duration::ZERO)).unwrap();
    worker.write_all(b"BLPOP jobs 0\r\n").unwrap();
    worker.read_exact(&mut [0; "*2\r\n$4\r\njobs\r\n$1\r\na\r\n".len()]).unwrap();
    drop(worker);
    assert!(cluster.signal(1, Signal::TERM) && cluster.wait_for_end(1).success());

    restart(&mut cluster, 1, &[]);
    assert_eq!(Redis::connect(cluster.redis_address(1)).ask("EXISTS __popped__"), ":0");
}

#[test]
fn database_without_its_equals_sign_gets_a_warning() {
    let (mut cluster, _) = start(&["--redis-redeliver", "db1,db=2,celery"]);
    cluster.wait_for_line(&["--redis-redeliver db1 looks like a mistake", "write db=1"]);
    assert_eq!(cluster.count_lines(&["looks like a mistake"]), 1);
}

#[test]
fn workers_go_on_without_space_for_receipts() {
    let (mut cluster, mut redis) = start(&["--redis-redeliver", "db=0"]);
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

mod slow {
    use super::*;

    /// The first job fits into the node's socket, and the second does not.
    #[test]
    #[ignore = "takes ten seconds: make test-slow"]
    fn worker_that_is_too_busy_to_read_keeps_its_job() {
        let cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
        let mut redis = Redis::connect(cluster.redis_address(1));
        let workers = [12_000, 1 << 20].map(|bytes| {
            let job = "j".repeat(bytes);
            redis.must_call(&["RPUSH", "celery", &job]);
            let mut worker = socket2::Socket::new(socket2::Domain::IPV4, socket2::Type::STREAM, None).unwrap();
            worker.set_recv_buffer_size(4_096).unwrap();
            worker.set_read_timeout(Some(PATIENCE)).unwrap();
            worker.connect(&cluster.redis_address(1).into()).unwrap();
            worker.write_all(b"BLPOP celery 0\r\n").unwrap();
            wait_for("the job is popped", || redis.ask("LLEN celery") == ":0");
            (worker, resp(&["celery", &job]))
        });

        wait_for("no job is in doubt", || redis.ask("EXISTS __popped__") == ":0");
        assert_eq!(redis.ask("LLEN celery"), ":0");
        for (mut worker, expected) in workers {
            let mut reply = vec![0; expected.len()];
            worker.read_exact(&mut reply).unwrap();
            assert!(reply == expected.as_bytes());
        }
    }
}

mod hosts {
    use super::*;
    use crate::support::SYNODD;
    use crate::support::hosts::Network;
    use crate::support::process::Process;

    /// The network fails while two workers wait. One stays silent, and the other resets its connection after the repair.
    #[test]
    #[ignore = "needs network namespaces: make test-hosts"]
    fn jobs_that_no_machine_acknowledges_return() {
        let Some(network) = Network::create() else { return };
        let [server, silent, resetting] = [1, 2, 3].map(|number| network.add_host(number));
        let directory = directory();
        let mut command = server.command(SYNODD);
        command.args(
            "--id 1 --cluster 1=127.0.0.1:7001 --data-dir data --insecure --redis-listen 10.0.0.1:7201".split(' '),
        );
        let _node = Process::spawn(command.args(SMALL).current_dir(&directory).stdin(std::process::Stdio::null()));

        let address = "10.0.0.1:7201".parse().unwrap();
        let ask = |line| server.connect(address, PATIENCE).ok().and_then(|stream| ask_on(&stream, line));
        wait_for("the node serves", || ask("SET ready 1").as_deref() == Some("+OK"));
        let [_silent_worker, resetting_worker] = [&silent, &resetting].map(|host| {
            let worker = host.connect(address, PATIENCE).unwrap();
            // The reply to PING shows that the node has read both commands.
            assert_eq!(ask_on(&worker, "PING\r\nBLPOP celery 0").as_deref(), Some("+PONG"));
            host.block(&server);
            worker
        });

        assert_eq!(ask("RPUSH celery a b").as_deref(), Some(":2"));
        wait_for("both jobs are popped", || ask("LLEN celery").as_deref() == Some(":0"));
        std::thread::sleep(Duration::from_millis(2_500)); // TCP retransmits three times
        socket2::SockRef::from(&resetting_worker).set_linger(Some(Duration::ZERO)).unwrap();
        drop(resetting_worker);
        resetting.unblock(&server);

        wait_for("no job is in doubt", || ask("EXISTS __popped__").as_deref() == Some(":0"));
        assert_eq!(ask("LLEN celery").as_deref(), Some(":2"));
    }
}
