//! A Redis password of the operator's choice, and Redis ports without TLS.

use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::redis::Redis;
use crate::support::run::{Run, lines_of, synod};
use crate::support::secured::apply_users;
use crate::support::{self, PATIENCE, SMALL, SYNODD, TLS, TestCluster, exchange, http_get, start_cluster};
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::process::Command;
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS, SENTINEL_ADDRESS};

/// Short enough for a warning. Its quotes and its last blank are part of it.
const PASSWORD: &str = "\"hunter $ä\" ";
const ADMIN: &str = "admin no-secret admin\n";
const DEFAULT: &str = "default no-secret write=app:\n";

fn write(directory: &Path, name: &str, contents: &[&str]) -> String {
    let file = directory.join(name);
    fs::write(&file, contents.concat()).expect("the file can be written");
    file.display().to_string()
}

fn start(directory: &Path, flags: &[&str]) -> TestCluster {
    let users = write(directory, "users", &[ADMIN, DEFAULT]);
    let password = write(directory, "password", &[PASSWORD, "\n"]);
    let ports = ["--redis-listen", REDIS_ADDRESS, "--sentinel-listen", SENTINEL_ADDRESS, "--api-listen", API_ADDRESS];
    start_cluster(1, &[&[TLS, "--users", &users, "--redis-password-file", &password], &ports[..], flags].concat())
}

/// A node that runs in `directory`.
fn synodd(directory: &Path, flags: &str) -> Command {
    let mut command = Command::new(SYNODD);
    command.current_dir(directory).args(["--data-dir=data", "--debug-listen=off"]).args(SMALL).args(flags.split(' '));
    command
}

#[test]
fn password_has_the_rights_of_the_default_user() {
    let directory = support::directory();
    let mut cluster = start(directory.path(), &["--redis-plaintext"]);
    let mut redis = Redis::connect(cluster.redis_address(1));
    for login in [&["AUTH", PASSWORD][..], &["AUTH", "default", PASSWORD], &["HELLO", "2", "AUTH", "default", PASSWORD]]
    {
        redis.must("RESET");
        for wrong in [&["AUTH", PASSWORD.trim()][..], &["AUTH", ""], &["AUTH", "admin", PASSWORD]] {
            assert!(redis.call(wrong).starts_with("-WRONGPASS"), "{wrong:?}");
        }
        assert!(redis.ask("GET app:1").starts_with("-NOAUTH"));
        redis.must_call(login);
        assert_eq!(redis.ask("SET app:1 blue"), "+OK", "{login:?}");
        assert!(redis.ask("SET other 1").starts_with("-NOPERM"));
    }
    let mut sentinel = Redis::connect(cluster.sentinel_address(1));
    assert!(sentinel.ask("SENTINEL masters").starts_with("-NOAUTH"));
    assert_eq!(sentinel.call(&["AUTH", PASSWORD]), "+OK");
    assert_eq!(sentinel.ask("SENTINEL masters"), "*1");

    apply_users(&mut cluster, write(directory.path(), "users", &[ADMIN, "default no-secret write\n"]));
    assert_eq!(redis.ask("SET other 1"), "+OK", "the connection has the new rights");

    apply_users(&mut cluster, write(directory.path(), "users", &[ADMIN]));
    cluster.wait_for_status(1, |status| status["redis_password_problem"].to_string().contains("does not exist"));
    assert!(Redis::connect(cluster.redis_address(1)).call(&["AUTH", PASSWORD]).starts_with("-WRONGPASS"));
}

/// A load balancer or a kubelet connects, and closes without sending a byte.
#[test]
fn health_check_is_no_forbidden_client() {
    let directory = support::directory();
    let mut cluster = start(directory.path(), &[]);
    for address in [cluster.redis_address(1), cluster.sentinel_address(1)] {
        let mut check = support::connect(address);
        check.shutdown(std::net::Shutdown::Write).expect("it is open");
        assert_eq!(support::read_some(&mut check, &mut [0; 100]).expect("the node closes in good order"), 0);
    }

    let mut client = Redis::connect(cluster.redis_address(1));
    assert!(client.ask("PING").starts_with("-NOAUTH"));
    cluster.wait_for_line(&["forbidden", &client.address()]);
    assert_eq!(cluster.count_lines(&["forbidden", "127.0.0.1"]), 1);
}

#[test]
fn plaintext_redis_opens_no_other_port() {
    let directory = support::directory();
    let cluster = start(directory.path(), &["--redis-plaintext"]);
    assert!(synod(["--endpoints", &cluster.endpoints(), "get", "app:1"]).run().stderr.contains("need TLS"));
    assert!(http_get(cluster.api_address(1), "/v1/keys/app:1", "localhost").1.contains("need TLS"));
    assert!(exchange(cluster.debug_address(1), "get app:1\nquit\n").contains("this needs a user"));
}

#[test]
fn plain_ports_and_a_short_password_are_reported() {
    let directory = support::directory();
    let mut cluster = start(directory.path(), &["--redis-plaintext"]);
    assert_eq!(Redis::connect(cluster.redis_address(1)).call(&["AUTH", PASSWORD]), "+OK");
    let ports = format!("on {} (Redis) and {} (Sentinel)", cluster.redis_address(1), cluster.sentinel_address(1));
    let doctor = cluster.synod(["doctor"]).run().stdout;
    for part in [&ports, "fewer than 16 characters"] {
        cluster.wait_for_line(&[part]);
        assert!(doctor.contains(part), "{doctor}");
    }
    cluster.wait_for_line(&["WARN", "password begins or ends with a space"]);
    let bundle = directory.path().join("bundle");
    cluster.synod(["bundle"]).arg(&bundle).run().ok();
    assert!(!fs::read_to_string(bundle).expect("a file").contains("hunter"));
    assert_eq!(cluster.count_lines(&["hunter"]), 0);
}

#[test]
fn password_alone_still_requires_tls() {
    let directory = support::directory();
    let cluster = start(directory.path(), &[]);
    assert!(Redis::connect(cluster.redis_address(1)).call(&["AUTH", PASSWORD]).contains("need TLS"));
}

#[test]
fn password_settings_need_tls() {
    let directory = support::directory();
    let ports = Ports::reserve();
    synod(["certs", "init", "--nodes", &ports.members(1)]).current_dir(&directory).run().ok();
    write(directory.path(), "users", &[ADMIN]);
    let tls = "--tls-ca=certs/node-1/ca.crt --tls-cert=certs/node-1/tls.crt --tls-key=certs/node-1/tls.key";
    let node = |password: &str, flags: &str| {
        let mut node = synodd(directory.path(), &format!("--id=1 --cluster={} {flags}", ports.members(1)));
        node.env("SYNOD_REDIS_PASSWORD", password);
        node
    };
    for (password, flags, cause) in [
        (PASSWORD, &*format!("{tls} --tls-mode=allow"), "a Redis password needs required TLS"),
        ("", "--redis-plaintext", "--redis-plaintext needs required TLS"),
        (PASSWORD, "--users=users", "--users needs --tls-cert"),
        (PASSWORD, &format!("{tls} --users=users --tls-mode=allow"), "--users needs --tls-mode require"),
        ("", "--redis-password=hunter", "unexpected argument"),
    ] {
        // A node that starts by mistake ends with its input.
        let refusal = node(password, flags).arg("--exit-with-parent").run_with("").reports(2, cause);
        assert!(!refusal.text().contains("hunter"), "{refusal:?}");
    }

    write(directory.path(), "users", &[ADMIN, DEFAULT]);
    let flags = format!("{tls} --users=users --redis-plaintext --redis-listen={}", ports.address(2));
    let _node = run_until(node(PASSWORD, &flags), "listening on");
    assert_eq!(Redis::connect(ports.address(2).parse().expect("an address")).call(&["AUTH", PASSWORD]), "+OK");
}

#[test]
fn open_node_warns_once_of_a_password() {
    let mut cluster = start_cluster(1, &["--redis-listen", REDIS_ADDRESS]);
    for _ in 0..2 {
        assert_eq!(Redis::connect(cluster.redis_address(1)).ask("AUTH default hunter"), "+OK");
    }
    cluster.signal(1, Signal::TERM);
    cluster.wait_for_end(1);
    cluster.wait_for_line(&["ended"]);
    assert_eq!(cluster.count_lines(&["has sent a password, but this node checks none"]), 1);
    assert_eq!(cluster.count_lines(&["hunter"]), 0);
}

#[test]
fn joining_node_is_told_that_it_lacks_tls() {
    let cluster = start_cluster(1, &[TLS]);
    let ports = Ports::reserve();
    for flag in ["--join", "--cluster"] {
        let directory = support::directory();
        let flags = format!("--id=2 {flag}=1={},2={}", cluster.address(1), ports.address(2));
        let _node = run_until(synodd(directory.path(), &flags), "listening on");
        support::wait_for("the node names the cause", || {
            let status = synod(["--endpoints", &ports.address(2), "debug", "2", "status"]).run().stdout;
            assert!(!status.contains("members add"), "{status}");
            status.contains("Restart it with the TLS and users flags")
        });
    }
}

/// Starts a node, and waits for a line of its log.
fn run_until(mut node: Command, part: &str) -> Process {
    let mut node = Process(node.start());
    let lines = lines_of(node.0.stderr.take().expect("it is piped"));
    while !lines.recv_timeout(PATIENCE).expect(part).contains(part) {}
    node
}
