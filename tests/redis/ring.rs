//! The ring of docs/sharding.md: django-redis spreads keys over two clusters behind HAProxy. `make test-clients` runs it.

use super::programs::program;
use crate::support::failover::ask;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::{TestCluster, directory, start_default_cluster, wait_for};
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{ChildStdout, Command, Stdio};
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

const PAGE: &str = include_str!("../../docs/sharding.md");
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis/clients/ring.py");
/// The ring hashes the proxy's ports, which differ between runs. With this many keys, both clusters still get some.
const KEYS: usize = 64;

/// Replaces the two addresses of HAProxy with the test's own.
fn with_ports(text: &str, ports: &Ports) -> String {
    text.replace("127.0.0.1:6381", &ports.address(1)).replace("127.0.0.1:6382", &ports.address(2))
}

/// Starts HAProxy with the shipped file, in which only the addresses are replaced.
fn start_proxy(clusters: &[TestCluster; 2], ports: &Ports, directory: &Path) -> Process {
    let mut text = with_ports(include_str!("../../dist/proxies/haproxy.cfg"), ports);
    for (name, cluster) in ["a", "b"].iter().zip(clusters) {
        for id in cluster.ids() {
            let real = format!("{} check port {}", cluster.redis_address(id), cluster.api_address(id).port());
            text = text.replace(&format!("{name}{id}.example:7201 check port 7401"), &real);
        }
    }
    assert!(!text.contains(".example"), "{text}");
    std::fs::write(directory.join("haproxy.cfg"), text).unwrap();
    let mut haproxy = Command::new("haproxy");
    let mut process = Process::spawn(haproxy.args(["-f", "haproxy.cfg", "-db", "-n", "100"]).current_dir(directory));
    wait_for("both clusters serve through the proxy", || {
        assert_eq!(process.0.try_wait().unwrap(), None, "HAProxy refuses the configuration");
        [1, 2].iter().all(|port| ask(ports.address(*port).parse().unwrap(), "DBSIZE").as_deref() == Some(":0"))
    });
    process
}

/// The application, with the settings of the page.
struct Ring {
    script: Process,
    answers: BufReader<ChildStdout>,
}

impl Ring {
    fn start(ports: &Ports) -> Ring {
        let (_, rest) = PAGE.split_once("# Django: settings.py\n").expect("the page has the settings");
        // The block is indented, because it belongs to a numbered step.
        let settings = rest.split_once("```").unwrap().0.trim();
        let mut python = program("PYTHON", "python3");
        python.arg(SCRIPT).env("SETTINGS", with_ports(settings, ports));
        let mut script = Process::spawn(python.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let answers = BufReader::new(script.0.stdout.take().unwrap());
        Ring { script, answers }
    }

    fn ask(&mut self, line: &str) -> String {
        writeln!(self.script.0.stdin.as_mut().unwrap(), "{line}").unwrap();
        let mut answer = String::new();
        assert!(self.answers.read_line(&mut answer).unwrap() > 0, "the script has ended at {line:?}");
        answer.trim_end().into()
    }

    /// Repeats a command until it does not fail.
    fn insist(&mut self, line: &str) -> String {
        let mut answer = String::new();
        wait_for("the ring serves the key", || {
            answer = self.ask(line);
            !answer.starts_with("error")
        });
        answer
    }
}

/// The keys that a cluster holds, by their numbers.
fn keys_of(cluster: &TestCluster) -> Vec<usize> {
    let is_held = |key: &usize| {
        let mut reply = String::new();
        wait_for("the cluster answers", || {
            // Django puts its own prefix in front of each key.
            reply = ask(cluster.redis_address(1), &format!("EXISTS :1:{key}")).unwrap_or_default();
            reply.starts_with(':')
        });
        reply == ":1"
    };
    (0..KEYS).filter(is_held).collect()
}

#[test]
#[ignore = "needs HAProxy and django-redis: make test-clients"]
fn ring_keeps_keys_in_place_through_an_outage() {
    // The tests reserve no port for health checks, so these use that of the API.
    let flags = ["--redis-listen", REDIS_ADDRESS, "--http-listen", API_ADDRESS];
    let mut clusters: [_; 2] = std::array::from_fn(|_| start_default_cluster(3, &flags));
    let ports = Ports::reserve();
    let directory = directory();
    let _proxy = start_proxy(&clusters, &ports, directory.path());
    let mut ring = Ring::start(&ports);

    for key in 0..KEYS {
        assert_eq!(ring.insist(&format!("set {key} before")), "True");
    }
    let homes = clusters.each_ref().map(keys_of);
    let [served, cut_off] = &homes;
    assert!(!served.is_empty() && !cut_off.is_empty() && served.len() + cut_off.len() == KEYS, "{homes:?}");

    // Without a majority, the second cluster's keys fail. They neither read as absent nor move to the first cluster.
    assert!(clusters[1].kill_node(2) && clusters[1].kill_node(3));
    for key in cut_off {
        for line in [format!("set {key} during"), format!("get {key}")] {
            let answer = ring.ask(&line);
            assert!(answer.starts_with("error"), "{line}: {answer}");
        }
    }
    for key in served {
        assert_eq!(ring.insist(&format!("set {key} during")), "True");
    }

    for id in [2, 3] {
        clusters[1].start_node(id).unwrap();
    }
    for key in served {
        assert_eq!(ring.insist(&format!("get {key}")), "during");
    }
    for key in cut_off {
        // A write that has failed with a broken connection or with UNCERTAIN may have taken effect.
        let value = ring.insist(&format!("get {key}"));
        assert!(value == "before" || value == "during", "key {key} is {value}");
        assert_eq!(ring.insist(&format!("set {key} after")), "True");
    }
    assert_eq!(clusters.each_ref().map(keys_of), homes);
}
