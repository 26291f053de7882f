//! A cluster with users: what each may do, and what a removed one still gets.

use crate::support::process::Process;
use crate::support::run::{self, Run, lines_of};
use crate::support::secured::apply_users;
use crate::support::{PATIENCE, TLS, exchange, http_get, start_cluster};
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Stdio};
use synod::client::blocking::{Client, Error};
use synod::client::{Options, Security};
use synod::paxos::NodeId;
use synod::tls::{Credentials, Expected, Files, Session};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};
use synod_node::certs::Holder;

/// The exit code of a command that was certainly not carried out.
const NOT_DONE: i32 = 3;

/// `synod` without the secrets and the users file that the test's own environment may name.
fn synod(words: &[&str]) -> Command {
    let mut command = run::synod(words);
    for name in ["SYNOD_SECRET", "SYNOD_SECRET_FILE", "SYNOD_USERS"] {
        command.env_remove(name);
    }
    command
}

/// Runs `synod user`, and returns what it prints.
fn user(file: &Path, words: &[&str]) -> String {
    synod(&["user"]).args(words).arg("--users").arg(file).run().ok().stdout.trim_end().to_owned()
}

/// `synod` as the user with this secret, or without a user if the secret is empty.
fn synod_as(variables: &[(&str, OsString)], secret: &str, words: &[&str]) -> Command {
    let mut command = synod(words);
    command.envs(variables.iter().map(|(name, value)| (name, value)));
    // `variables` name the admin's certificate, which would identify the client as the admin.
    command.env_remove("SYNOD_TLS_CERT").env_remove("SYNOD_TLS_KEY");
    command.env("SYNOD_SECRET", secret);
    command
}

#[test]
fn users_do_what_they_may_and_a_removed_one_loses_its_watch_under_load() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    let shop = user(&file, &["add", "shop", "write=shop/"]);
    let guest = user(&file, &["add", "guest", "read=shop/"]);
    let path = file.to_str().expect("text");
    let mut cluster = start_cluster(3, &[TLS, "--users", path]);

    let variables = cluster.variables();
    let run_as = |secret: &str, words: &[&str]| synod_as(&variables, secret, words).run();
    run_as(&shop, &["put", "shop/1", "open"]).ok();
    assert_eq!(run_as(&guest, &["get", "shop/1"]).merged(), (Some(0), "open\n".into()));
    let unknown = "syn_aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
    let refusals: [(&str, &[&str], &str); 11] = [
        (&shop, &["put", "other", "1"], "shop may not write \"other\""),
        (&shop, &["lease", "grant", "10s"], "such as \"shop/\" (--prefix"),
        (&shop, &["lease", "grant", "10s", "--prefix", "lock/a/b/"], r#""write=lock/a/b" and "write=lock-queue/a/b""#),
        (&shop, &["lock", "a/b", "--", "true"], r#""write=lock/a/b" and "write=lock-queue/a/b""#),
        (&shop, &["lock", "a", "--keep", "1m", "--", "true"], r#""write=lock/a" and "write=lock-queue/a""#),
        (&shop, &["list"], "shop may not read all keys"),
        (&guest, &["del", "shop/1"], "guest may not write \"shop/1\""),
        (unknown, &["get", "shop/1"], "no user of this node has the client's secret"),
        ("", &["get", "shop/1"], "this needs a user"),
        (&shop, &["debug", "1", "config"], "requires the admin right"),
        (unknown, &["debug", "1", "ping"], "no user of this node has the client's secret"),
    ];
    for (secret, words, part) in refusals {
        run_as(secret, words).shows(NOT_DONE, part);
    }
    let mut at_terminal = run::at_terminal("synod lock a -- true");
    at_terminal.envs(variables.iter().cloned()).env("SYNOD_SECRET", &shop).env_remove("SYNOD_SECRET_FILE");
    at_terminal.run().shows(NOT_DONE, "write=lock-queue/a");
    let backup = directory.path().join("backup");
    let (code, said) = run_as(&shop, &["backup", backup.to_str().expect("text")]).merged();
    assert!(code != Some(0) && said.contains("requires the admin right") && !backup.exists(), "{said}");

    // The guest watches, the shop goes on writing, and the guest is removed.
    let mut watching = Process(synod_as(&variables, &guest, &["watch", "--prefix", "shop/", "--initial"]).start());
    let mut lines = BufReader::new(watching.0.stdout.take().expect("it is piped")).lines();
    assert!(lines.next().expect("a line").expect("text").contains("shop/1"));
    user(&file, &["remove", "guest"]);
    apply_users(&mut cluster, &file);
    let mut written = 0;
    let ended = cluster.wait_until(PATIENCE, |_| {
        written += 1;
        run_as(&shop, &["put", "shop/2", &written.to_string()]).ok();
        watching.0.try_wait().expect("it is a child").is_some()
    });
    assert!(ended, "the watch goes on after {written} writes");
    let mut said = String::new();
    let stderr = watching.0.stderr.take().expect("it is piped");
    BufReader::new(stderr).read_to_string(&mut said).expect("text");
    assert!(said.contains("forbidden"), "{said}");
}

#[test]
fn a_user_whose_secret_cannot_be_printed_is_not_added() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    // A pipe of this process could stay open in a child that another test is starting.
    let (output, reader) = UnixStream::pair().expect("two sockets");
    output.shutdown(Shutdown::Write).expect("it is connected");
    let mut add = synod(&["user", "add", "shop", "read", "--users"]);
    add.arg(&file).stdout(OwnedFd::from(output)).run().shows(NOT_DONE, "it was not added");
    drop(reader);
    assert!(!user(&file, &["list"]).contains("shop"));
}

#[test]
fn denials_at_every_port_are_logged() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    let shop = user(&file, &["add", "shop", "write=shop/"]);
    let path = file.to_str().expect("text");
    // Each node logs one denial, so that the limit on log lines holds none back.
    let mut cluster = start_cluster(3, &[TLS, "--users", path, "--redis-listen", REDIS_ADDRESS]);
    let ca = cluster.certificates().expect("it has some").files(&Holder::Node(NodeId(1))).ca;
    let credentials = Credentials::load(&Files { ca, own: None }).expect("a CA");
    let mut socket = TcpStream::connect(cluster.redis_address(1)).expect("the port is open");
    let mut session = Session::dial(&credentials, Expected::AnyNode { cluster: String::new() });
    session.complete_handshake(&mut socket).expect("TLS");
    let commands = format!("AUTH {shop}\r\nSET other 1\r\n");
    session.write_vectored(&mut socket, &[IoSlice::new(commands.as_bytes())]).expect("the node reads");
    assert_eq!(http_get(cluster.debug_address(2), "/metrics", "localhost").0, 401);
    let mut debug = TcpStream::connect(cluster.debug_address(3)).expect("the port is open");
    debug.write_all(b"config\n").expect("the node reads");
    for denial in
        ["Redis SET: shop may not write \"other\"", "HTTP: this needs a user", "debug port: this needs a user"]
    {
        cluster.wait_for_line(&[denial]);
    }
}

#[test]
fn secret_rotates_under_one_name() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    let old = user(&file, &["add", "shop", "write=shop/"]);
    let mut cluster = start_cluster(1, &[TLS, "--users", file.to_str().expect("text")]);
    let variables = cluster.variables();
    let mut change = |words: &[&str]| {
        let printed = user(&file, words);
        apply_users(&mut cluster, &file);
        printed
    };
    let put = |secret: &str, key| synod_as(&variables, secret, &["put", key, "1"]).run();

    let new = change(&["add-secret", "shop"]);
    change(&["set-rights", "shop", "write=cart/"]);
    for secret in [&old, &new] {
        put(secret, "cart/1").ok();
        put(secret, "shop/1").shows(NOT_DONE, "shop may not write");
    }
    change(&["drop-secret", "shop"]);
    put(&old, "cart/1").shows(NOT_DONE, "no user of this node");
    put(&new, "cart/1").ok();
}

#[test]
fn running_commands_follow_their_secret_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    let secret_file = directory.path().join("secret");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    let print_secret = |words: &[&str]| {
        let output = fs::File::create(&secret_file).expect("a file");
        output.set_permissions(fs::Permissions::from_mode(0o644)).expect("it is this test's own");
        synod(&["user"]).args(words).arg("--users").arg(&file).stdout(output).run().ok();
    };
    print_secret(&["add", "shop", "write"]);
    let mut cluster = start_cluster(1, &[TLS, "--users", file.to_str().expect("text")]);

    // Each command prints a line when it has begun. Both jobs then wait for a line of input.
    let commands: [&[&str]; 3] = [
        &["lock", "job", "--ttl", "1m", "--", "sh", "-c", "echo held; read line"],
        &["lease", "run", "1m", "--", "sh", "-c", "echo held; read line"],
        &["watch", "color", "--initial"],
    ];
    cluster.synod(["put", "color", "blue"]).run().ok();
    let [lock, lease, (_watch, changes)] = commands.map(|words| {
        let mut command = synod_as(&cluster.variables(), "", words);
        let mut process = Process(command.env("SYNOD_SECRET_FILE", &secret_file).stdin(Stdio::piped()).start());
        let lines = lines_of(process.0.stdout.take().expect("it is piped"));
        lines.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("{words:?} has not begun"));
        (process, lines)
    });

    print_secret(&["add-secret", "shop"]);
    user(&file, &["drop-secret", "shop"]);
    apply_users(&mut cluster, &file);

    cluster.synod(["put", "color", "red"]).run().ok();
    assert!(changes.recv_timeout(PATIENCE).expect("the watch goes on").contains("red"));
    for (mut job, _lines) in [lock, lease] {
        job.0.stdin.take().expect("it is piped").write_all(b"\n").expect("the job reads");
        assert!(job.0.wait().expect("it is a child").success());
    }
    assert_eq!(cluster.synod(["lease", "list"]).run().stdout, "", "both jobs have revoked their leases");
}

/// A stolen secret is dropped before the applications have the new one.
#[test]
fn refused_client_reads_its_secret_file_again() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    let old = user(&file, &["add", "shop", "write"]);
    let new = user(&file, &["add-secret", "shop"]);
    user(&file, &["drop-secret", "shop"]);
    let cluster = start_cluster(1, &[TLS, "--users", file.to_str().expect("text")]);

    let secret_file = tempfile::NamedTempFile::new().expect("a file");
    fs::write(&secret_file, old).expect("it can be written");
    let ca = cluster.certificates().expect("it has some").files(&Holder::Node(NodeId(1))).ca;
    let security = Security::tls(ca, None).expect("a CA").with_secret_file(&secret_file).expect("a secret");
    let mut options = Options::random().expect("randomness");
    options.timeout = PATIENCE;
    let mut client = Client::connect_with(&cluster.addresses(), options, security).expect("a client");

    let refusal = client.put("color", "blue").expect_err("the secret is gone");
    assert!(matches!(refusal, Error::NotDone(_)) && refusal.to_string().contains("no user of this"), "{refusal}");
    fs::write(&secret_file, new).expect("it can be written");
    client.put("color", "blue").expect("the new secret works at once");
}

#[test]
fn secret_leaves_the_mode_of_a_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let mut log = fs::File::create(directory.path().join("log")).expect("a file");
    log.set_permissions(fs::Permissions::from_mode(0o644)).expect("it is this test's own");
    log.write_all(b"earlier output\n").expect("it can be written");

    let mut add = synod(&["user", "add", "shop", "read", "--users", "users"]);
    add.current_dir(&directory).stdout(log.try_clone().expect("a descriptor")).run().reports(0, "chmod 600");
    assert_eq!(log.metadata().expect("it is open").permissions().mode() & 0o777, 0o644);
}

#[test]
fn lease_gives_no_right_to_its_keys() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    let shop = user(&file, &["add", "shop", "write=cart/", "write=lock/cart/", "write=lock-queue/cart/"]);
    let mut cluster = start_cluster(3, &[TLS, "--users", file.to_str().expect("text"), "--api-listen", API_ADDRESS]);
    let leader = cluster.wait_for_leader();
    let variables = cluster.variables();
    let as_shop = |words: &[&str]| synod_as(&variables, &shop, words).run();

    as_shop(&["lock", "cart/job", "--", "true"]).ok();
    let lease = as_shop(&["lease", "grant", "1h", "--prefix", "cart/"]).ok().stdout.trim_end().to_owned();
    as_shop(&["put", "cart/7", "chair", "--lease", &lease]).ok();
    as_shop(&["lease", "keys", &lease]).shows(0, "cart/7");
    cluster.synod(["put", "staff/bob", "planned", "--lease", &lease]).run().ok();

    let refusals: [(&[&str], &str); 3] = [
        (&["lease", "keys", &lease], "shop may not list the keys of this lease"),
        (&["lease", "keys", &lease, "--from", "staff/c"], "shop may not read"),
        (&["lease", "revoke", &lease], "shop may not revoke"),
    ];
    for (words, part) in refusals {
        let said = as_shop(words).shows(NOT_DONE, part).text();
        assert!(!said.contains("bob"), "{said}");
    }

    // A follower forwards the revoke with its user's name.
    let over_http = |id: u16, method: &str| {
        let headers = format!("Host: localhost\r\nAuthorization: Bearer {shop}\r\nConnection: close");
        exchange(cluster.debug_address(id), &format!("{method} /v1/leases/{lease} HTTP/1.1\r\n{headers}\r\n\r\n"))
    };
    for id in [leader, leader % 3 + 1] {
        for (method, part) in [("GET", "may not list"), ("DELETE", "may not revoke")] {
            let response = over_http(id, method);
            assert!(response.starts_with("HTTP/1.1 403") && response.contains(part), "{response}");
            assert!(!response.contains("bob"), "{response}");
        }
    }
    as_shop(&["lease", "keep-alive", &lease, "--once"]).ok();
    cluster.synod(["get", "staff/bob"]).run().shows(0, "planned");
    cluster.wait_for_line(&["shop may not revoke"]);

    // New rights count at once.
    user(&file, &["set-rights", "shop", "write=cart/", "write=staff/"]);
    apply_users(&mut cluster, &file);
    as_shop(&["lease", "keys", &lease]).shows(0, "staff/bob");
    as_shop(&["lease", "revoke", &lease]).ok();
    assert_eq!(cluster.synod(["get", "staff/bob"]).run().code, Some(1));
}

#[test]
fn refused_changes_leave_the_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    let refuses = |words: &[&str], why| synod(&["user"]).args(words).arg("--users").arg(&file).run().reports(2, why);
    user(&file, &["add", "shop", "read"]);
    let before = fs::read(&file).expect("it exists");
    refuses(&["drop-secret", "shop"], "no second secret");
    refuses(&["add-secret", "shoe"], "shoe is not in");
    refuses(&["set-rights", "shop"], "RIGHT");
    refuses(&["set-rights", "shop", "admin", "read"], "includes all other rights");
    refuses(&["set-rights", "shop", "read=a\nb"], "nodes would refuse");
    synod(&["user", "add-secret", "shop", "--users"])
        .arg(&file)
        .run()
        .reports(0, "the old one works until `synod user drop-secret`\n");
    assert_eq!(user(&file, &["list"]), "shop  two-secrets  read");
    refuses(&["add-secret", "shop"], "already has two");
    user(&file, &["drop-secret", "shop", "--newer"]);
    assert_eq!(fs::read(&file).expect("it exists"), before);
}

#[test]
fn store_size_needs_the_right_to_read_all_keys() {
    let directory = tempfile::tempdir().expect("a directory");
    let file = directory.path().join("users");
    user(&file, &["add", "--no-secret", "admin", "admin"]);
    let shop = user(&file, &["add", "shop", "write=shop/"]);
    let monitor = user(&file, &["add", "monitor", "read"]);
    let cluster = start_cluster(1, &[TLS, "--users", file.to_str().expect("text"), "--quota", "8MiB"]);
    let top = |secret: &str| synod_as(&cluster.variables(), secret, &["top", "--interval", "1ms"]).run();
    top(&monitor).shows(0, " key").shows(0, "of the 8 MiB memory quota");
    top(&shop).shows(0, "keys and memory are hidden from this user");
}
