//! Real libraries raise an error for an EXEC whose outcome is unknown: `make test-clients`.
//!
//! A script connects to `PORT`, prints `ready`, and waits for a line. It then runs a transaction, and prints what it throws.

use super::programs::program;
use crate::support::process::Process;
use crate::support::redis::REDIS_FLAGS;
use crate::support::start_cluster;
use rustix::process::Signal;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};

/// It takes any reply that is no array for an abort.
const PHPREDIS: &str = r#"
    $redis = new Redis();
    $redis->connect('127.0.0.1', (int) getenv('PORT'));
    $redis->watch('balance');
    echo "ready\n";
    fgets(STDIN);
    try {
        echo json_encode($redis->multi()->set('balance', 70)->incr('withdrawals')->exec());
    } catch (RedisException $error) {
        echo 'throws ', $error->getMessage();
    }
"#;

/// It takes any array for a commit.
const IOREDIS: &str = r#"
    const Redis = require(`${process.env.NODE_PACKAGES}/node_modules/ioredis`);
    const redis = new Redis(Number(process.env.PORT), '127.0.0.1');
    redis.watch('balance').then(() => console.log('ready'));
    process.stdin.once('data', async () => {
        const transaction = redis.multi().set('balance', 70).incr('withdrawals');
        console.log(await transaction.exec().catch((error) => `throws ${error.message}`));
        process.exit();
    });
"#;

fn throws_while_the_followers_stall(command: &mut Command) {
    let mut cluster = start_cluster(3, &[&REDIS_FLAGS[..], &["--redis-timeout", "1s"]].concat());
    let leader = cluster.wait_for_leader();
    command.env("PORT", cluster.redis_address(leader).port().to_string());
    let mut script = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut output = BufReader::new(script.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(output.next().unwrap(), "ready");

    let followers = [leader % 3 + 1, (leader + 1) % 3 + 1];
    assert!(followers.iter().all(|id| cluster.signal(*id, Signal::STOP)));
    script.0.stdin.take().unwrap().write_all(b"\n").unwrap();
    let result = output.next().unwrap();
    assert!(followers.iter().all(|id| cluster.signal(*id, Signal::CONT)));
    assert!(result.starts_with("throws UNCERTAIN "), "{result}");
}

#[test]
#[ignore = "needs PHP with phpredis: make test-clients"]
fn phpredis_throws_for_an_uncertain_exec() {
    throws_while_the_followers_stall(program("PHP", "php").args(["-r", PHPREDIS]));
}

#[test]
#[ignore = "needs ioredis: make test-clients"]
fn ioredis_throws_for_an_uncertain_exec() {
    throws_while_the_followers_stall(program("NODE", "node").args(["-e", IOREDIS]));
}
