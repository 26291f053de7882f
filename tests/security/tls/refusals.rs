//! Certificates of users that nodes do not accept: the client gets no answer, and the log of the node has the reason.

use super::today;
use crate::support::run::{Ran, Run, SYNOD};
use crate::support::{TLS, TestCluster, start_cluster};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use synod::paxos::NodeId;
use synod::tls::Files;
use synod_cluster::local::REDIS_ADDRESS;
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
    let stranger = create("stranger", "synod");
    let shop = create("shop", "shop");
    folder.add_user("late", today() - 900 * DAY).expect("a certificate");
    folder.add_user("early", today() + 30 * DAY).expect("a certificate");
    // `synod` itself refuses a certificate that fits no CA of its own.
    let ca = directory.join("all.crt");
    let all = [folder, &stranger, &shop].map(|folder| fs::read(user(folder, "admin").ca).expect("it is there"));
    fs::write(&ca, all.concat()).expect("it can be written");
    let refused = |own: Files, logged, reported| Refused { files: Files { ca: ca.clone(), ..own }, logged, reported };
    let cases = [
        refused(user(&stranger, "admin"), &["was not signed by any CA in"], "signed by a CA that its --tls-ca"),
        refused(
            user(&shop, "admin"),
            &["is for cluster \"shop\"", "belongs to another cluster"],
            "this side belongs to \"shop\"",
        ),
        refused(user(folder, "late"), &["expired at"], "has expired, or a clock is wrong"),
        refused(user(folder, "early"), &["is valid from"], "has expired, or a clock is wrong"),
    ];
    trust(cluster, &user(&shop, "admin").ca);
    cases
}

/// Runs a client with each certificate. `run` returns all output; it must fail with one that is refused.
fn check(run: impl Fn(&TestCluster, &Files) -> Ran, reports: bool) {
    let directory = tempfile::tempdir().expect("a directory");
    let mut cluster = start_cluster(3, &[TLS, "--redis-listen", REDIS_ADDRESS]);
    let folder = cluster.nodes.certificates().expect("it has certificates");
    let admin = folder.files(&Holder::User("admin".into()));
    run(&cluster, &admin).ok();
    for Refused { files, logged, reported } in refused(&mut cluster, directory.path()) {
        let (code, words) = run(&cluster, &files).merged();
        assert_ne!(code, Some(0), "{logged:?}: {words}");
        assert!(!reports || words.contains(reported), "{reported}: {words}");
        cluster.wait_for(&format!("a node says {logged:?}"), |cluster| {
            logged.iter().any(|part| cluster.count_lines(&[part]) > 0)
        });
    }
}

#[test]
fn a_node_logs_why_it_refuses_a_user_and_the_user_learns_what_that_means() {
    let synod = |cluster: &TestCluster, files: &Files| {
        let (certificate, key) = files.own.as_ref().expect("a user has a certificate");
        let mut command = Command::new(SYNOD);
        // Certificates name hosts for other programs. `synod` needs none, so any name of the node works.
        let endpoints = cluster.nodes.endpoints().replace("127.0.0.1", "localhost");
        command.args(["put", "key", "value", "--endpoints", &endpoints]);
        command.arg("--tls-ca").arg(&files.ca);
        command.arg("--tls-cert").arg(certificate).arg("--tls-key").arg(key);
        command.run()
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
        command.run()
    };
    check(redis, false);
}
