//! The documented procedures for a cluster under systemd, on machines with the Debian package.

use crate::container::Container;
use crate::hosts::Network;
use crate::machine::{Machine, build_package};
use crate::procedure::{Procedure, documented, fails, succeeds};
use crate::tools::{REPOSITORY, attempt, poll, programs, released_files, run, wait_until, write};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const MEMBERS: &str = "1=10.0.0.1:7001,2=10.0.0.2:7001,3=10.0.0.3:7001";

/// A machine, and its node if that runs.
struct Server {
    id: u8,
    machine: Machine,
    node: Option<Container>,
    starts: usize,
}

/// Machines with the ids from 1.
struct Site {
    servers: Vec<Server>,
    /// What `apt install` installs.
    package: PathBuf,
    /// The variables for `synod` that an operator has set.
    settings: String,
}

impl Site {
    fn new(network: &Network, directory: &Path, machines: u8, package: PathBuf) -> Site {
        let server = |id| {
            let machine = Machine::new(directory.join(format!("db{id}")), network.add_host(id));
            machine.dpkg("--install", &package);
            let (node, starts) = (None, 0);
            Server { id, machine, node, starts }
        };
        let servers = (1..=machines).map(server).collect();
        let settings = format!("export SYNOD_TIMEOUT=60s\n{}", documented("the nodes, for synod"));
        Site { servers, package, settings }
    }

    fn server(&mut self, id: u8) -> &mut Server {
        &mut self.servers[usize::from(id) - 1]
    }

    fn begin(&mut self, id: u8, commands: &str) -> Procedure {
        let script = format!("id={id}\n{}{commands}", self.settings);
        let machine = &self.server(id).machine;
        Procedure::start(machine.shell(), &machine.root, &["apt", "systemctl"], &script)
    }

    fn run(&mut self, id: u8, commands: &str) -> (i32, String) {
        self.begin(id, commands).finish(|call| self.answer(id, call))
    }

    fn run_on_three(&mut self, commands: &str) {
        for id in 1..=3 {
            succeeds(self.run(id, commands));
        }
    }

    /// Plays `apt` and `systemctl` on a machine.
    fn answer(&mut self, id: u8, call: &[&str]) -> String {
        let (package, unit) = (self.package.clone(), format!("synodd@{id}"));
        let server = self.server(id);
        match *call {
            ["apt", "install", _] => drop(server.machine.dpkg("--install", &package)),
            ["systemctl", "daemon-reload"] => {}
            ["systemctl", "is-active", "--quiet", name] if name == unit && server.node.is_some() => {}
            ["systemctl", "is-active", ..] => return "exit 3".into(),
            ["systemctl", "enable", "--now", name] if name == unit => server.start(),
            ["systemctl", "stop", name] if name == unit => server.stop(),
            ["systemctl", "restart", name] if name == unit => {
                server.stop();
                server.start();
            }
            _ => panic!("{call:?}"),
        }
        String::new()
    }

    fn starts(&self) -> Vec<usize> {
        self.servers.iter().map(|server| server.starts).collect()
    }

    /// Empties the disks of the first three nodes, and starts them. They must wait.
    fn lose_all_data(&mut self) {
        self.servers.iter_mut().for_each(Server::stop);
        self.run_on_three("rm -r /var/lib/private && systemctl enable --now synodd@$id");
        for id in 1..=3 {
            let node = self.server(id).node.as_ref().unwrap();
            wait_until("the node waits", || node.log().contains("it waits for a cluster"));
        }
    }
}

impl Server {
    fn start(&mut self) {
        if self.node.is_none() {
            self.node = Some(self.machine.start(&format!("synodd@{}.service", self.id)));
            self.starts += 1;
        }
    }

    /// A node that has only just been started would not handle the signal yet.
    fn stop(&mut self) {
        if let Some(mut node) = self.node.take() {
            poll("the node listens", || node.log().contains("listening on"));
            node.stop();
        }
    }

    fn is_ready(&self) -> bool {
        self.node.as_ref().is_some_and(|node| attempt(&mut node.synod("ready")).0 == 0)
    }
}

/// Gives every machine the certificates and the users file.
fn distribute_certificates(site: &Site, directory: &Path) {
    let synod = |words: &str| run(Command::new(programs().join("synod")).current_dir(directory).args(words.split(' ')));
    synod(&format!("certs init certs --nodes {MEMBERS},4=10.0.0.4:7001"));
    synod("user add admin admin --no-secret --users users");
    for server in &site.servers {
        let mut copy = Command::new("cp");
        run(copy.current_dir(directory).args(["-r", "certs", "users"]).arg(&server.machine.root));
    }
}

#[test]
fn a_secured_cluster_is_founded_once_grows_and_is_restored() {
    let Some(network) = Network::create() else { return };
    let directory = tempfile::tempdir().unwrap();
    let package = build_package(Path::new(REPOSITORY), directory.path());
    let mut site = Site::new(&network, directory.path(), 4, package);
    distribute_certificates(&site, directory.path());
    site.settings += documented("the admin's certificate, for synod");
    let (secure, found) = (documented("secure a node"), documented("found the cluster, once"));
    site.run_on_three(&[secure, documented("start a node, on every machine")].concat());
    assert!(succeeds(site.run(1, found)).contains("the store is empty"));
    succeeds(site.run(1, "synod put a 1 && synod put b 2 && synod backup /monday.snap"));
    succeeds(site.run(1, found));

    succeeds(site.run(4, &[secure, documented("add a node, on its machine")].concat()));
    assert_eq!(site.starts(), [1, 1, 1, 1]);
    let log = site.server(4).node.as_ref().unwrap().log();
    assert!(log.contains("TLS required") && !log.contains("users off"), "{log}");

    site.lose_all_data();
    fails(site.run(1, found), "synod init --restored");

    let backup = fs::read(site.server(1).machine.root.join("monday.snap")).unwrap();
    for server in &site.servers {
        write(&server.machine.root.join("monday.snap"), &backup);
    }
    let restore = documented("restore a node, on every machine");
    let finish = documented("found the restored cluster, once");
    fails(site.run(1, &format!("backup=/mnday.snap\n{restore}")), "mnday.snap");
    assert!(site.server(1).node.is_some(), "the procedure went on after an error");
    site.settings += "backup=/monday.snap\n";
    fails(site.run(1, finish), "empty");

    // The third machine is new, and systemd has not created the state directory there.
    site.server(3).stop();
    succeeds(site.run(3, "rm -r /var/lib/private"));
    site.run_on_three(restore);
    site.run_on_three("systemctl enable --now synodd@$id");
    assert!(succeeds(site.run(1, finish)).contains("2 of 2 keys"));
    succeeds(site.run(1, found));
    fails(site.run(1, &format!("synod del a\n{finish}")), "1 of 2 keys");
}

#[test]
fn a_released_installation_is_upgraded_without_losing_the_majority() {
    let Some(network) = Network::create() else { return };
    let Some(released) = released_files() else { return };
    let directory = tempfile::tempdir().unwrap();
    let mut site = Site::new(&network, directory.path(), 3, build_package(released.path(), released.path()));
    site.run_on_three(&format!(
        "echo SYNOD_CLUSTER={MEMBERS} >>/etc/synod/synodd.env; systemctl enable --now synodd@$id"
    ));
    succeeds(site.run(1, "synod put color blue"));
    // If a node was late for the first write, the cluster has protocol version 1, which has no locks.
    wait_until("the newest protocol version is in use", || site.run(1, "synod finish-upgrade").0 == 0);
    site.package = build_package(Path::new(REPOSITORY), directory.path());
    let upgrade = documented("upgrade a node, on every machine");

    site.server(3).stop();
    fails(site.run(1, &format!("export WAIT=1s\n{upgrade}")), "not ready: node ");
    fails(site.run(1, "/usr/share/synod/restart-node 2"), "does not run on this machine");
    site.server(3).start();
    assert_eq!(site.starts(), [1, 1, 2]);

    let mut procedures = [1, 2, 3].map(|id| (id, site.begin(id, upgrade)));
    wait_until("all machines, begun at once, are upgraded", || {
        let codes = procedures.each_mut().map(|(id, procedure)| {
            procedure.step(|call| {
                let mut others = site.servers.iter().filter(|server| server.id != *id);
                assert!(call[1] != "restart" || others.all(Server::is_ready), "{call:?}");
                site.answer(*id, call)
            })
        });
        assert!(codes.iter().flatten().all(|code| *code == 0), "{codes:?}");
        codes == [Some(0); 3]
    });
    assert_eq!(site.starts(), [2, 2, 3]);
    assert_eq!(succeeds(site.run(2, "synod get color")), "blue\n");
    site.lose_all_data();
}
