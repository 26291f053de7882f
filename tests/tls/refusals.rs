//! Certificates of users that nodes do not accept: the client gets no answer, and the log of the node has the reason.

use super::{PATIENCE, today};
use crate::support::{TLS, TestCluster, now, start_cluster};
use std::fs;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;
use synod::paxos::NodeId;
use synod::tls::Files;
use synod_lab::cluster::local::REDIS_ADDRESS;
use synod_node::certs::{Folder, Holder};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// A certificate that is refused.
struct Refused {
    files: Files,
    /// A part of the line in the log of the node, for each side that may refuse the other first.
    logged: &'static [&'static str],
    /// A part of what `synod` reports. A node tells a client only the kind of the reason.
    reported: &'static str,
}

/// Lets all nodes trust another CA, too.
fn trust(cluster: &mut TestCluster, authority: &Path) {
    let folder = cluster.nodes.certificates().expect("it has certificates");
    let authority = fs::read(authority).expect("it is there");
    for id in cluster.nodes.ids() {
        let file = folder.files(&Holder::Node(NodeId(id))).ca;
        let both = [fs::read(&file).expect("it is there"), authority.clone()].concat();
        fs::write(&file, both).expect("it can be written");
    }
    super::reload(cluster);
}

fn refused(cluster: &mut TestCluster, directory: &Path) -> [Refused; 4] {
    let user = |folder: &Folder, user: &str| folder.files(&Holder::User(user.into()));
    let folder = cluster.nodes.certificates().expect("it has certificates");
    let create = |name: &str, cluster: &str| {
        let list = folder.list().clone();
        Folder::create(&directory.join(name), cluster, list, today()).expect("certificates")
    };
    let (stranger, shop) = (create("stranger", "synod"), create("shop", "shop"));
    folder.add_user("late", today() - 900 * DAY).expect("a certificate");
    folder.add_user("early", today() + 30 * DAY).expect("a certificate");
    // `synod` itself refuses a certificate that fits no CA of its own.
    let ca = directory.join("all.crt");
    let all = [folder, &stranger, &shop].map(|folder| fs::read(user(folder, "admin").ca).expect("it is there"));
    fs::write(&ca, all.concat()).expect("it can be written");
    let refused = |own: Files, logged, reported| Refused { files: Files { ca: ca.clone(), ..own }, logged, reported };
    let cases = [
        refused(user(&stranger, "admin"), &["was signed by no CA in"], "signed by a CA that its --tls-ca"),
        refused(
            user(&shop, "admin"),
            &["is for cluster \"shop\"", "is of another cluster"],
            "this side belongs to \"shop\"",
        ),
        refused(user(folder, "late"), &["expired at"], "has expired, or a clock is wrong"),
        refused(user(folder, "early"), &["is valid from"], "has expired, or a clock is wrong"),
    ];
    trust(cluster, &user(&shop, "admin").ca);
    cases
}

/// Runs a client with each certificate. `run` returns all output; it must fail with one that is refused.
fn check(run: impl Fn(&TestCluster, &Files) -> Output, reports: bool) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = start_cluster(3, &[TLS, "--redis-listen", REDIS_ADDRESS]);
    let said = |output: &Output| String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
    let folder = cluster.nodes.certificates().expect("it has certificates");
    let admin = folder.files(&Holder::User("admin".into()));
    let output = run(&cluster, &admin);
    assert!(output.status.success(), "{}", said(&output));
    for Refused { files, logged, reported } in refused(&mut cluster, directory.path()) {
        let output = run(&cluster, &files);
        let words = said(&output);
        assert!(!output.status.success(), "{logged:?}: {words}");
        assert!(!reports || words.contains(reported), "{reported}: {words}");
        let until = now() + PATIENCE;
        let is_named = |line: &String| logged.iter().any(|part| line.contains(part));
        while !cluster.log().iter().any(is_named) {
            assert!(now() < until, "no node says {logged:?}");
            cluster.rest(Duration::from_millis(20));
        }
    }
}

#[test]
fn a_node_logs_why_it_refuses_a_user_and_the_user_learns_what_that_means() {
    let synod = |cluster: &TestCluster, files: &Files| {
        let (certificate, key) = files.own.as_ref().expect("a user has a certificate");
        let mut command = Command::new(env!("CARGO_BIN_EXE_synod"));
        // Certificates name hosts for other programs. `synod` needs none, so any name of the node works.
        let endpoints = cluster.nodes.endpoints().replace("127.0.0.1", "localhost");
        command.args(["put", "key", "value", "--endpoints", &endpoints]);
        command.arg("--tls-ca").arg(&files.ca);
        command.arg("--tls-cert").arg(certificate).arg("--tls-key").arg(key);
        command.output().expect("synod runs")
    };
    check(synod, true);
}

#[test]
#[ignore = "needs redis-cli: make test-clients"]
fn a_node_logs_why_it_refuses_a_client_of_redis() {
    let program = std::env::var("REDIS_CLI").unwrap_or_else(|_| "redis-cli".into());
    let redis = |cluster: &TestCluster, files: &Files| {
        let (certificate, key) = files.own.as_ref().expect("a user has a certificate");
        let mut command = Command::new(&program);
        let port = cluster.nodes.redis_address(1).port().to_string();
        command.args(["-h", "localhost", "-p", &port, "--tls", "--cacert"]).arg(&files.ca);
        command.arg("--cert").arg(certificate).arg("--key").arg(key);
        command.args(["set", "key", "value"]);
        command.output().unwrap_or_else(|error| panic!("{program}: {error}"))
    };
    check(redis, false);
}
