//! Follows `docs/site-loss.md` in a secured cluster, and then brings the old site back.
//!
//! Every block of commands runs as it is written, except that local ports stand for the machines' addresses, and `scp`
//! copies between the machines' directories.

use crate::support::pages::blocks;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::run::{Ran, Run, with_path};
use crate::support::{directory, wait_for};
use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::process::{Command, Stdio};
use std::time::Duration;
use synod::client::blocking::Client;
use synod::client::{Options, Security};

const OLD_SITE: RangeInclusive<u16> = 1..=3;
const NEW_SITE: RangeInclusive<u16> = 4..=6;
const OLD_NODES: &str = "1=db1:7001,2=db2:7001,3=db3:7001";
const OLD_ENDPOINTS: &str = "db1:7001,db2:7001,db3:7001";
const SCP: &str = r#"scp() { local all=(); for word; do [[ $word = *:* ]] && word=../${word/://}; all+=("$word"); done; cp "${all[@]}"; }"#;

/// The machines db1 to db6, and the operator's own.
struct Sites {
    nodes: BTreeMap<u16, Process>,
    /// The lines that set up the operator's shell.
    settings: String,
    root: tempfile::TempDir,
    ports: Ports,
}

impl Sites {
    /// Three voters at the old site, and three current read replicas at the new one. The user `shop` has written a key.
    fn start() -> Sites {
        let settings = format!(
            "export SYNOD_ENDPOINTS={OLD_ENDPOINTS} SYNOD_TIMEOUT=20s SYNOD_TLS_CA=certs/user-admin/ca.crt
            export SYNOD_TLS_CERT=certs/user-admin/tls.crt SYNOD_TLS_KEY=certs/user-admin/tls.key\n"
        );
        let mut sites = Sites { nodes: BTreeMap::new(), settings, root: directory(), ports: Ports::reserve() };
        fs::create_dir(sites.root.path().join("own")).expect("a directory");
        sites.run(&format!("synod certs init certs --nodes {OLD_NODES},4=db4:7001,5=db5:7001,6=db6:7001")).ok();
        for id in OLD_SITE.chain(NEW_SITE) {
            sites.run(&format!("mkdir ../db{id} && scp -r certs/node-{id} db{id}:tls")).ok();
            sites.boot(id);
        }

        let script = format!(
            "set -e
            synod init {OLD_NODES}
            synod ready --all
            synod user add shop own=shop/ >shop.secret
            synod members add --replica 4=db4:7001 5=db5:7001 6=db6:7001
            SYNOD_SECRET_FILE=shop.secret synod put shop/color blue
            for n in db4:7001 db5:7001 db6:7001; do synod --endpoints $n get shop/color; done"
        );
        sites.run(&script).ok();
        let old_id = sites.cluster_id();
        sites.settings += &format!("export SYNOD_CLUSTER_ID={old_id}\n");
        sites
    }

    fn shell(&self, machine: &str, script: &str) -> Command {
        let mut script = format!("{SCP}\n{script}");
        for id in OLD_SITE.chain(NEW_SITE) {
            script = script.replace(&format!("db{id}:7001"), &self.ports.address(id));
        }
        let mut shell = with_path("bash");
        shell.args(["-c", &script]).current_dir(self.root.path().join(machine)).stdin(Stdio::null());
        shell.env("SYNOD_DEBUG_LISTEN", "off").env("SYNOD_SEGMENT_BYTES", "4MiB");
        shell
    }

    /// Runs commands in the operator's shell, which goes on after an error.
    fn run(&self, script: &str) -> Ran {
        self.shell("own", &format!("{}{script}", self.settings)).run()
    }

    /// Runs `synod` as an application that still has the old addresses, and no pin.
    fn run_at_old_site(&self, words: &str) -> Ran {
        self.run(&format!("unset SYNOD_CLUSTER_ID; synod --endpoints {OLD_ENDPOINTS} {words}"))
    }

    fn cluster_id(&self) -> String {
        let status = self.run("synod status").ok().stdout;
        status.lines().find_map(|line| line.strip_prefix("cluster id: ")).expect("the status has the id").into()
    }

    /// The command with which a machine starts its node of the old cluster.
    fn old_node(&self, id: u16) -> Command {
        let script = format!(
            "exec synodd --id {id} --advertise db{id}:7001 --join {OLD_NODES} --data-dir data \
             --tls-ca tls/ca.crt --tls-cert tls/tls.crt --tls-key tls/tls.key"
        );
        self.shell(&format!("db{id}"), &script)
    }

    fn boot(&mut self, id: u16) {
        let node = Process::spawn(self.old_node(id).stderr(Stdio::null()));
        self.nodes.insert(id, node);
    }

    fn power_off(&mut self, site: RangeInclusive<u16>) {
        self.nodes.retain(|id, _| !site.contains(id));
    }

    fn stop(&mut self, id: u16) {
        let mut node = self.nodes.remove(&id).expect("it was started");
        self.run(&format!("kill {}", node.0.id())).ok();
        node.0.wait().expect("it ends");
    }

    /// Steps 2 to 6 of the page. The operator's shell then has the variables that the page gives to clients.
    fn build_new_cluster(&mut self) {
        let [salvage, restore, init, variables] = blocks("Building the new cluster");
        for id in NEW_SITE {
            if self.nodes.contains_key(&id) {
                self.stop(id);
            }
        }
        self.run(&salvage).reports(0, "read 0 of 3 voters");
        for id in NEW_SITE {
            let script = restore.replace("synodd --id 4", &format!("exec synodd --id {id}"));
            let mut shell = self.shell(&format!("db{id}"), &script);
            self.nodes.insert(id, Process::spawn(shell.stdout(Stdio::null()).stderr(Stdio::null())));
        }

        let printed = self.run(&init).ok().stdout;
        let new_id = printed.strip_prefix("cluster ").and_then(|rest| rest.split(' ').next()).expect(&printed);
        let (before_id, _) = variables.split_once("SYNOD_CLUSTER_ID=").expect("the page pins the cluster");
        self.settings += &format!("{before_id}SYNOD_CLUSTER_ID={new_id}\n");
    }

    /// A client with the addresses of both sites, which has used the old cluster.
    fn running_client(&self) -> Client {
        let own = self.root.path().join("own");
        let security = Security::tls(own.join("certs/user-admin/ca.crt"), None).expect("a CA");
        let security = security.with_secret_file(own.join("shop.secret")).expect("a secret");
        let options = Options { timeout: Duration::from_secs(2), ..Options::random().expect("randomness") };
        let addresses = Vec::from_iter(OLD_SITE.chain(NEW_SITE).map(|id| self.ports.address(id)));
        let mut client = Client::connect_with(&addresses, options, security).expect("a client");
        wait_for("the old cluster serves the client", || client.get("shop/color").is_ok());
        client
    }
}

#[test]
fn pinned_clients_refuse_a_site_that_returns_by_itself() {
    let mut sites = Sites::start();
    let mut running = sites.running_client();
    sites.power_off(OLD_SITE);
    sites.build_new_cluster();
    assert_eq!(sites.run("SYNOD_SECRET_FILE=shop.secret synod get shop/color").ok().stdout, "blue\n");
    sites.run("SYNOD_SECRET_FILE=shop.secret synod put blog/color red").reports(3, "forbidden");
    running.get("shop/color").expect_err("a running client stays with the old cluster");

    for id in OLD_SITE {
        sites.boot(id);
    }
    sites.run_at_old_site("put shop/color old").ok();
    wait_for("the old cluster serves the running client again", || running.get("shop/color").is_ok());

    sites.run(&format!("synod --endpoints {OLD_ENDPOINTS} get shop/color")).reports(6, "pinned");
    let with_both_sites = sites.run(&format!("synod --endpoints {OLD_ENDPOINTS},$SYNOD_ENDPOINTS get shop/color"));
    assert_eq!(with_both_sites.ok().stdout, "blue\n");

    let print_token = "lock job -- printenv SYNOD_TOKEN";
    let token = |ran: Ran| ran.ok().stdout.trim().parse::<u64>().expect("a token");
    let new_token = token(sites.run(&format!("synod {print_token}")));
    let old_token = token(sites.run_at_old_site(print_token));
    assert!(old_token < new_token, "the old site's later token {old_token} is not below {new_token}");
}

#[test]
fn a_retired_site_serves_nobody() {
    let [retire] = blocks("When the old site returns");
    let mut sites = Sites::start();
    for id in NEW_SITE {
        sites.stop(id);
    }
    sites.power_off(3..=3); // the voters of a lost site need not have the same writes
    sites.run("synod put shop/late 1").ok();
    sites.power_off(OLD_SITE);
    sites.build_new_cluster();
    assert_eq!(sites.run("synod list 2>/dev/null").ok().stdout, "shop/color\n");

    let mut stale_colors = Vec::new();
    for id in OLD_SITE {
        sites.boot(id);
        wait_for("the old node says that it has no majority", || {
            let lock = sites.run_at_old_site("--timeout 1s lock job --wait 0s -- echo ran");
            assert_eq!(lock.stdout, "", "one old node has granted a lock");
            lock.stderr.contains("no_quorum")
        });
        stale_colors.push(sites.run_at_old_site("get shop/color --stale").stdout);
        sites.stop(id);
        sites.shell(&format!("db{id}"), &retire).run().ok();
    }
    // After a restart, only the last leader is sure to know that the color was chosen.
    assert!(stale_colors.contains(&"blue\n".into()), "no old node serves stale reads: {stale_colors:?}");

    for id in OLD_SITE {
        sites.boot(id);
    }
    for id in OLD_SITE {
        let node = &mut sites.nodes.get_mut(&id).expect("it was started").0;
        wait_for("the retired node exits", || node.try_wait().is_ok_and(|end| end.is_some()));
        assert_eq!(node.wait().expect("it has ended").code(), Some(3), "systemd restarts a node after other codes");
    }
    sites.run_at_old_site("--timeout 1s get shop/color --stale").reports(5, "connection refused");

    let fetch_missing = "set -e -o pipefail
        synod salvage late.snap --data-dir ../db1/old-data --data-dir ../db2/old-data --data-dir ../db3/old-data
        synod export --backup late.snap shop/ | synod import --if-absent -";
    sites.run(fetch_missing).ok();
    assert_eq!(sites.run("synod get shop/late").ok().stdout, "1\n");
}
