//! Three nodes on three machines, all on the same port, and an administrator's laptop. `make test-hosts` runs these.

use super::{SYNOD, Shell};
use crate::support::SYNODD;
use crate::support::hosts::{Host, Network};
use crate::support::process::Process;
use std::path::Path;
use std::process::{Command, Stdio};
use tempfile::TempDir;

const MEMBERS: &str = "1=10.0.0.1:7001,2=10.0.0.2:7001,3=10.0.0.3:7001";

/// The fields are dropped in this order.
struct Site {
    nodes: Vec<Process>,
    hosts: Vec<Host>,
    laptop: Host,
    _network: Network,
    directory: TempDir,
}

impl Site {
    fn create() -> Option<Site> {
        let network = Network::create()?;
        Some(Site {
            nodes: Vec::new(),
            hosts: (1..=3).map(|number| network.add_host(number)).collect(),
            laptop: network.add_host(100),
            _network: network,
            directory: tempfile::tempdir().expect("a directory"),
        })
    }

    /// Starts the nodes. `{id}` in the flags is replaced.
    fn start(&mut self, flags: &str) {
        for (id, host) in (1..).zip(&self.hosts) {
            let flags = format!("--id {{id}} --cluster {MEMBERS} --data-dir data{{id}} {flags}");
            let flags = flags.replace("{id}", &id.to_string());
            self.nodes.push(start_node(host, self.directory.path(), &flags));
        }
    }

    /// A shell on `host`, with node 1 as the only endpoint.
    fn shell<'a>(&'a self, host: &'a Host) -> Shell<'a> {
        let program = Box::new(|| -> Command {
            let mut command = host.command(SYNOD);
            command.current_dir(&self.directory);
            command
        });
        let variables = vec![("SYNOD_ENDPOINTS", "10.0.0.1:7001".into())];
        Shell { program, variables }
    }
}

fn start_node(host: &Host, directory: &Path, flags: &str) -> Process {
    let mut command = host.command(SYNODD);
    command.args(flags.split(' ')).current_dir(directory);
    command.args(["--segment-bytes", "8MiB", "--allow-faults"]);
    Process::spawn(command.stdin(Stdio::null()).stderr(Stdio::null()))
}

#[test]
#[ignore = "needs network namespaces: make test-hosts"]
fn a_laptop_that_reaches_all_nodes_needs_one_endpoint() {
    let Some(mut site) = Site::create() else { return };
    site.start("--insecure --debug-listen 127.0.0.1:7101");
    // The laptop has a node 1 of its own, at the debug address that the others announce.
    let flags = "--id 1 --cluster 1=127.0.0.1:7001 --data-dir own";
    let _own = start_node(&site.laptop, site.directory.path(), flags);
    let own = site.shell(&site.laptop).with("SYNOD_ENDPOINTS", "127.0.0.1:7001");
    own.expect("status", 0, &[]);

    let shell = site.shell(&site.laptop);
    shell.expect_all_tools_work();
    shell.expect_live_events(2);
    site.shell(&site.hosts[1]).expect_all_tools_work();

    // The endpoint loses its peers, which the laptop still reaches.
    for host in &site.hosts[1..] {
        host.block(&site.hosts[0]);
    }
    let status = shell.expect("status", 0, &["no quorum\n", " leader "]);
    assert!(!status.contains("down"), "{status}");
    shell.expect("doctor", 1, &["all nodes answer", "node 1: it cannot connect to node 2"]);
    shell.expect("verify", 0, &["equal: n1 n2 n3 agree"]);
    for host in &site.hosts[1..] {
        host.unblock(&site.hosts[0]);
    }

    shell.expect_divergence_is_found();
    let diverged = site.shell(&site.laptop).with("SYNOD_ENDPOINTS", "10.0.0.3:7001");
    diverged.expect("verify", 1, &["n1 n2, the majority"]);
    diverged.expect("doctor", 1, &["all nodes answer", "node 3: its data differs"]);

    shell.expect("debug 3 fault crash", 0, &["node 3 has crashed"]);
    shell.expect("verify", 5, &["n1 n2 agree", "NOT COMPARED: n3"]);
    own.expect("debug 1 status", 0, &["keys 0\n"]);
}

#[test]
#[ignore = "needs network namespaces: make test-hosts"]
fn behind_a_firewall_an_admin_reaches_all_nodes_through_one() {
    let Some(mut site) = Site::create() else { return };
    let secrets = {
        let setup = site.shell(&site.laptop);
        setup.expect(&format!("certs init certs --nodes {MEMBERS}"), 0, &[]);
        ["root admin", "guest read"].map(|user| {
            let output = setup.command(&format!("user add {user} --users users")).output();
            let secret = String::from_utf8(output.expect("synod runs").stdout).expect("text");
            secret.trim_end().to_owned()
        })
    };
    let tls = "--tls-ca certs/ca/ca.crt --tls-cert certs/node-{id}/tls.crt --tls-key certs/node-{id}/tls.key";
    site.start(&format!("{tls} --users users --debug-listen off"));
    let [admin, guest] = secrets.map(|secret| {
        let shell = site.shell(&site.laptop).with("SYNOD_TLS_CA", "certs/ca/ca.crt");
        shell.with("SYNOD_SECRET", secret)
    });
    guest.expect("status", 0, &["\n3   10.0.0.3:7001 "]);
    let top = guest.expect("top --interval 10ms", 0, &["leads   revision", "requires the admin right"]);
    assert!(!top.contains("0 requests/s"), "{top}");
    guest.expect("verify", 5, &["requires the admin right"]);
    for line in ["bundle -", "trace", "explain", "debug 2 fault crash", "debug 1 on 2 fault crash"] {
        guest.expect(line, 3, &["requires the admin right"]);
    }

    for host in &site.hosts[1..] {
        host.block(&site.laptop);
    }
    admin.expect("status", 0, &["asked through n1"]);
    guest.expect("debug 2 status", 5, &["timed out", "requires the admin right"]);
    admin.expect_all_tools_work();
    admin.expect_live_events(2);
    admin.expect_divergence_is_found();
    admin.expect("debug 2 fault crash", 0, &["node 2 has crashed"]);
    admin.expect("status", 1, &["(2 of 3)"]);
    admin.expect("verify", 1, &["DIFFERENT", "NOT COMPARED: n2"]);
}

#[test]
#[ignore = "needs network namespaces and curl: make test-hosts"]
fn curl_on_a_laptop_gets_the_same_answer_from_every_machine() {
    let Some(mut site) = Site::create() else { return };
    site.start("--insecure --api-listen 0.0.0.0:7501");
    let increment = |node: u8| {
        let mut curl = site.laptop.command("curl");
        curl.args("-fs --noproxy * --retry 20 --retry-delay 1 --retry-all-errors -H Idempotency-Key:1".split(' '));
        curl.args(["--json", r#"{"then":[{"op":"incr","key":"n"}]}"#]);
        let output = curl.arg(format!("10.0.0.{node}:7501/v1/txn")).output();
        String::from_utf8_lossy(&output.expect("curl runs").stdout).into_owned()
    };
    let answers = [1, 2, 3].map(increment);
    assert!(answers.iter().all(|answer| answer.contains(r#""number":1}"#)), "{answers:?}");
}
