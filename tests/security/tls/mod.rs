//! Nodes with certificates: turning TLS on and off under load, a wrong certificate, and many clients at once.

mod reconnect;
mod refusals;

use crate::support::background::Background;
use crate::support::secured::edit_users_as;
use crate::support::{PATIENCE, TLS, TestCluster, now, prepare, start_cluster};
use rustix::process::Signal;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};
use synod::client::blocking::Client;
use synod::client::{Options, Security};
use synod::kv::Range;
use synod::paxos::NodeId;
use synod::tls::Files;
use synod_cluster::local::LocalCluster;
use synod_gateway::access::Reuse;
use synod_node::certs::{Folder, Holder};

/// Writes until it is stopped. Every write must succeed.
fn writer(cluster: &TestCluster, security: Security) -> Background {
    let options = Options { timeout: PATIENCE, ..Options::random().expect("randomness") };
    let mut client = Client::connect_with(&cluster.addresses(), options, security).expect("a client");
    Background::start(move || client.put("key", "value").expect("no write fails") > 0)
}

/// Stops a writer after one more whole write.
fn stop(writer: Background, cluster: &mut TestCluster) {
    writer.wait_for_more(cluster, 2);
    writer.finish();
}

#[expect(clippy::disallowed_methods, reason = "certificates have dates")]
fn today() -> SystemTime {
    SystemTime::now()
}

/// A cluster that switches from plaintext to TLS, and back.
struct Change {
    cluster: TestCluster,
    folder: Folder,
    directory: tempfile::TempDir,
}

impl Change {
    /// Starts a cluster without TLS, and creates certificates that it does not use yet.
    fn start() -> Change {
        let cluster = start_cluster(3, &[]);
        let directory = tempfile::tempdir().expect("a directory");
        let members = cluster.nodes.ids().into_iter();
        let members: Vec<String> = members.map(|id| format!("{id}={}", cluster.nodes.address(id))).collect();
        let list = members.join(",").parse().expect("a list");
        let folder = Folder::create(&directory.path().join("certs"), "synod", list, today()).expect("certificates");
        Change { cluster, folder, directory }
    }

    /// How this user connects.
    fn security(&self, user: &str) -> Security {
        let Files { ca, own } = self.folder.files(&Holder::User(user.into()));
        Security::tls(ca, own).expect("the files fit")
    }

    /// Restarts one node after the other with certificates and these flags.
    fn restart(&mut self, flags: &[&str]) {
        let node = format!("{}/certs/node-{{id}}", self.directory.path().display());
        let files = [("--tls-ca", "ca.crt"), ("--tls-cert", "tls.crt"), ("--tls-key", "tls.key")];
        let files = files.map(|(flag, file)| format!("{flag}={node}/{file}"));
        let flags = files.iter().map(String::as_str).chain(flags.iter().copied());
        restart_all(&mut self.cluster, &flags.collect::<Vec<_>>());
    }

    /// All nodes read their files again.
    fn reload(&mut self) {
        reload(&mut self.cluster);
        wait_for_links(&mut self.cluster);
    }
}

/// Waits until all nodes have read their files again.
fn reload(cluster: &mut TestCluster) {
    for id in cluster.ids() {
        let parts = [&format!("n{id} "), "the TLS files were reloaded"];
        cluster.rest(Duration::from_millis(1)); // reads the lines of earlier reloads
        let before = cluster.count_lines(&parts);
        cluster.signal(id, Signal::HUP);
        cluster.wait_for("it reads its files", |cluster| cluster.count_lines(&parts) > before);
    }
}

/// Restarts one node after the other with these flags. The next one waits until all are linked.
fn restart_all(cluster: &mut TestCluster, flags: &[&str]) {
    let flags = ["--segment-bytes=8MiB"].iter().chain(flags);
    cluster.nodes.set_flags(flags.map(|flag| (*flag).to_string()).collect());
    for id in cluster.nodes.ids() {
        cluster.nodes.signal(id, Signal::TERM);
        assert!(cluster.wait_for_end(id).success(), "node {id}");
        cluster.nodes.start_node(id).expect("it starts");
        wait_for_links(cluster);
    }
}

fn wait_for_links(cluster: &mut TestCluster) {
    let is_linked = |status: serde_json::Value| {
        status["peers_up"].as_array().is_some_and(|peers| peers.len() == 2) && status["has_quorum"] == true
    };
    // A node that requires TLS shows its status at the debug port only to its users.
    let has_links = |id, nodes: &LocalCluster| match nodes.status(id) {
        Some(status) => is_linked(status),
        None => nodes.ask(id, "ready").is_ok_and(|answer| answer.ends_with("OK\n")),
    };
    let all_have = |nodes: &LocalCluster| nodes.ids().into_iter().all(|id| has_links(id, nodes));
    assert!(cluster.wait_until(PATIENCE, all_have), "the nodes are not linked");
}

/// The sum of a field of all nodes' status.
fn sum(cluster: &TestCluster, security: &Security, field: &str) -> u64 {
    let value = |id| {
        let reply = security.ask_debug(&cluster.debug_address(id).to_string(), "json status", PATIENCE);
        let reply = reply.expect("it answers");
        let status: serde_json::Value = serde_json::from_str(reply.lines().next().expect("a line")).expect(&reply);
        status[field].as_u64().expect(field)
    };
    cluster.ids().into_iter().map(value).sum()
}

#[test]
fn a_cluster_under_load_is_closed_changes_its_ca_and_its_users_and_is_opened_without_a_failed_write() {
    let mut change = Change::start();
    let plain = writer(&change.cluster, Security::default());
    change.restart(&["--tls-mode=allow"]);
    let admin = change.security("admin");
    change.cluster.wait_for("the writer is connected", |cluster| sum(cluster, &admin, "plain_clients") > 0);
    stop(plain, &mut change.cluster);
    let secure = writer(&change.cluster, change.security("admin"));
    // Nodes that were restarted first were dialled by nodes that knew no TLS yet.
    let all_secure = |nodes: &LocalCluster| {
        let is_plain = |id| nodes.status(id).is_none_or(|status| status["plain_links"] != 0);
        !nodes.ids().into_iter().any(is_plain)
    };
    assert!(change.cluster.wait_until(PATIENCE, all_secure), "some links stay plain");
    change.restart(&[]);

    change.folder.begin_ca(today()).expect("a second CA");
    change.reload();
    change.folder.renew(today()).expect("new certificates");
    change.reload();
    change.folder.end_ca().expect("the old CA can go");
    change.reload();
    assert_eq!(sum(&change.cluster, &change.security("admin"), "plain_links"), 0);

    remove_a_user_during_a_watch(&mut change);

    change.restart(&["--tls-mode=allow"]);
    stop(secure, &mut change.cluster);
    let plain = writer(&change.cluster, Security::default());
    restart_all(&mut change.cluster, &[]);
    stop(plain, &mut change.cluster);
}

/// Brings in users. One of them watches the writes, and is removed. Then users are turned off.
fn remove_a_user_during_a_watch(change: &mut Change) {
    change.folder.add_user("guest", today()).expect("a certificate");
    let admin = change.security("admin");
    let file = "admin no-secret admin\nguest no-secret read\n";
    edit_users_as(&change.cluster, admin.clone(), |users| users.apply(file, Reuse::Refuse));
    let options = Options::random().expect("randomness");
    let guest = Client::connect_with(&change.cluster.addresses(), options, change.security("guest"));
    let mut watch = guest.expect("a client").watch(Range::default(), None).expect("it may");
    let mut next = || watch.next_within(PATIENCE);
    assert!(matches!(next(), Ok(Some(_))), "it sees the writes");
    edit_users_as(&change.cluster, admin.clone(), |users| users.remove("guest"));
    let until = now() + PATIENCE;
    let end = loop {
        assert!(now() < until, "the watch goes on");
        if let Err(error) = next() {
            break error.to_string();
        }
    };
    assert!(end.contains("guest"), "{end}");

    let slot = edit_users_as(&change.cluster, admin.clone(), |users| {
        users.remove_all();
        Ok(())
    });
    change.cluster.wait_for("users are off", |cluster| sum(cluster, &admin, "config_slot") == 3 * slot);
}

#[test]
fn a_node_with_a_wrong_certificate_is_named_on_both_sides_and_joins_once_it_has_the_right_one() {
    let mut cluster = prepare(3, &[TLS]);
    let certificates = cluster.nodes.certificates().expect("it has certificates");
    let Files { ca, own } = certificates.files(&Holder::Node(NodeId(3)));
    let (certificate, key) = own.expect("a node has its own");
    let stranger = tempfile::tempdir().expect("a directory");
    let list = "3=127.0.0.1:1".parse().expect("a list");
    let strange = Folder::create(&stranger.path().join("certs"), "synod", list, today()).expect("certificates");
    let Files { ca: strange_ca, own: strange_own } = strange.files(&Holder::Node(NodeId(3)));
    let (strange_certificate, strange_key) = strange_own.expect("a node has its own");
    let right = [&ca, &certificate, &key].map(|file| fs::read(file).expect("it is there"));
    let copy = |from: &Path, to: &Path| fs::copy(from, to).expect("it can be written");
    copy(&strange_ca, &ca);
    copy(&strange_certificate, &certificate);
    copy(&strange_key, &key);
    for id in cluster.ids() {
        cluster.start_node(id).expect("its files fit each other");
    }
    let [refusal, meaning] = ["was not signed by any CA in", "its --tls-ca does not contain"];
    let until = now() + PATIENCE;
    let says = |cluster: &TestCluster, node: &str, words: &str| {
        let mut lines = cluster.log().iter();
        lines.any(|line| line.starts_with(node) && line.contains(words))
    };
    while !(says(&cluster, "n3", refusal) && says(&cluster, "n3", meaning) && says(&cluster, "n1", refusal)) {
        assert!(now() < until, "the log does not name the cause");
        cluster.rest(Duration::from_millis(50));
    }
    for (file, bytes) in [&ca, &certificate, &key].into_iter().zip(right) {
        fs::write(file, bytes).expect("it can be written");
    }
    // The node gets no signal: it notices by itself that the files have changed.
    wait_for_links(&mut cluster);
}
