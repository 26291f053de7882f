//! The documented procedures for a cluster under systemd, on booted machines with the Debian package.

use crate::hosts::Network;
use crate::machine::{Machine, build_package, build_package_of};
use crate::procedure::{Procedure, documented, fails, succeeds};
use crate::tools::{REPOSITORY, released_files, released_programs, wait_until, write};
use std::fs;
use std::path::Path;

const MEMBERS: &str = "1=10.0.0.1:7001,2=10.0.0.2:7001,3=10.0.0.3:7001";

/// Machines with the ids from 1.
struct Site {
    machines: Vec<Machine>,
    /// The variables for `synod` that an operator has set.
    settings: String,
}

impl Site {
    /// Installs the package in the directory `shared` on each machine.
    fn new(network: &Network, shared: &Path, machines: u8) -> Site {
        let machines = Vec::from_iter((1..=machines).map(|id| Machine::boot(id, network.add_host(id), shared)));
        for machine in &machines {
            machine.ok("apt install ./synod_*.deb");
        }
        Site { machines, settings: format!("export SYNOD_TIMEOUT=60s\n{}", documented("the nodes, for synod")) }
    }

    fn machine(&self, id: usize) -> &Machine {
        &self.machines[id - 1]
    }

    fn begin(&self, id: usize, commands: &str) -> Procedure {
        self.machine(id).begin(&format!("{}{commands}", self.settings))
    }

    fn run(&self, id: usize, commands: &str) -> (i32, String) {
        self.begin(id, commands).wait()
    }

    /// Runs the commands on the first three machines at once.
    #[track_caller]
    fn run_on_three(&self, commands: &str) {
        for procedure in [1, 2, 3].map(|id| self.begin(id, commands)) {
            succeeds(procedure.wait());
        }
    }

    /// A text for each node, which changes when it is restarted.
    fn starts(&self) -> Vec<String> {
        self.machines.iter().map(|machine| machine.node_property("InvocationID")).collect()
    }

    /// Empties the disks of the first three nodes, and starts them. They must wait.
    fn lose_all_data(&self) {
        for machine in &self.machines {
            machine.ok("systemctl stop synodd@$id");
        }
        self.run_on_three("rm -r /var/lib/private && systemctl start synodd@$id");
        for id in 1..=3 {
            self.machine(id).wait_for_line("info", "it waits for a cluster");
        }
    }
}

#[test]
fn a_secured_cluster_is_founded_once_gets_a_new_ca_grows_and_is_restored() {
    let Some(network) = Network::create() else { return };
    let directory = tempfile::tempdir().unwrap();
    build_package(Path::new(REPOSITORY), directory.path());
    let mut site = Site::new(&network, directory.path(), 4);
    site.machine(1).ok(&format!("synod certs init certs --nodes {MEMBERS},4=10.0.0.4:7001"));
    site.settings += documented("the admin's certificate, for synod");
    let secure = documented("secure a node");
    let found = documented("initialize the cluster, once");
    site.run_on_three(&[secure, documented("start a node, on every machine")].concat());
    for id in 1..=3 {
        wait_until("the start was reported", || site.run(id, "test -e /run/synodd-$id/started").0 == 0);
    }
    assert!(succeeds(site.run(1, found)).contains("the store is empty"));
    succeeds(site.run(1, "synod user add guest read && synod put a 1 && synod put b 2 && synod backup monday.snap"));
    succeeds(site.run(1, found));

    succeeds(site.run(1, documented("let the backups use TLS")));
    succeeds(site.run(1, documented("take a backup every day")));
    // Shortly after midnight, the timer would take a backup of its own.
    site.machine(1).ok("systemctl is-active synod-backup.timer; systemctl stop synod-backup.timer");
    succeeds(site.run(1, documented("copy the log continuously")));
    wait_until("the archive is whole", || site.run(1, "synod archive /var/lib/synod-archive --check").0 == 0);
    site.machine(1).ok("systemctl is-active synod-archive; systemctl disable --now synod-archive");
    rotate_the_ca(&site);
    site.machine(1).ok("rm /var/lib/synod-backup/*; systemctl start synod-backup");
    assert_eq!(site.machine(1).ok("synod inspect --count /var/lib/synod-backup/*.snap"), "2");

    let starts = site.starts();
    succeeds(site.run(4, &[secure, documented("add a node, on its machine")].concat()));
    assert_eq!(site.starts()[..3], starts[..3]);
    site.machine(4).wait_for_line("info", "TLS required");

    succeeds(site.run(1, "synod user remove guest && synod user list --file >users"));
    site.lose_all_data();
    fails(site.run(1, found), "synod init --restored");
    restore(&mut site);
    succeeds(site.run(1, found));
}

fn rotate_the_ca(site: &Site) {
    let first = site.machine(1);
    let in_use = || first.wait_for_line("info", "the TLS files were").split_once(": ").unwrap().1.to_owned();
    first.ok("cp -r certs/user-admin old-admin");
    for (step, trusted) in [("--new-ca", "trusts 2 CAs"), ("", "trusts 2 CAs"), ("--drop-old-ca", "trusts 1 CA")] {
        let before = in_use();
        assert!(first.ok(&format!("synod certs renew {step}")).contains("restart-node"));
        first.ok("cp -rT certs/node-$id /etc/synod/tls; systemctl reload synodd@$id");
        assert!(first.wait_for_line("info", "nothing has changed").ends_with(&before));
        first.wait_for_line("warning", "copies that systemd made");

        site.run_on_three(documented("replace the certificates, on every machine"));
        let after = in_use();
        assert!(after != before && after.contains(trusted), "{before}\n{after}");
        assert_eq!(succeeds(site.run(2, "synod get a")), "1\n");
    }
    let old = "SYNOD_TLS_CERT=old-admin/tls.crt SYNOD_TLS_KEY=old-admin/tls.key synod get a";
    fails(site.run(1, old), "not signed by any CA");
}

fn restore(site: &mut Site) {
    let restore = documented("restore a node, on every machine");
    let finish = documented("initialize the restored cluster, once");
    fails(site.run(1, &format!("backup=mnday.snap\n{restore}")), "mnday.snap");
    assert_eq!(site.machine(1).node_property("ActiveState"), "active", "the procedure went on after an error");
    site.settings += "backup=monday.snap\n";
    fails(site.run(1, finish), "empty");
    fails(site.run(1, restore), "guest");
    site.settings += "users=users\n";

    // The third machine is new, and systemd has not created the state directory there.
    site.machine(3).ok("systemctl stop synodd@3; rm -r /var/lib/private /var/lib/synod");
    site.run_on_three(restore);
    site.run_on_three("systemctl enable --now synodd@$id");
    assert!(succeeds(site.run(1, finish)).contains("2 of 2 keys"));
    assert!(!succeeds(site.run(1, "synod user list")).contains("guest"));
    fails(site.run(1, &format!("synod del a\n{finish}")), "1 of 2 keys");
}

#[test]
fn an_open_installation_is_upgraded_without_losing_the_majority() {
    let Some(network) = Network::create() else { return };
    let Some(released) = released_files() else { return };
    let directory = tempfile::tempdir().unwrap();
    // The old package is built with the current programs. Its version is set by hand, so that apt sees an upgrade.
    let script = released.path().join("dist/deb/build");
    // So are its dependencies, which that script cannot find for a compiler from outside Debian.
    let by_hand = "\nversion=0.13.0\nDEB_DEPENDS=libstdc++6\nmaintainer=";
    write(&script, fs::read_to_string(&script).unwrap().replace("\nmaintainer=", by_hand));
    let old_package = build_package(released.path(), directory.path());
    let site = Site::new(&network, directory.path(), 3);
    let leave_open = documented("leave a node open");
    site.run_on_three(&[leave_open, documented("start a node, on every machine")].concat());
    succeeds(site.run(1, documented("initialize the cluster, once")));
    succeeds(site.run(1, "synod put color blue"));
    fs::remove_file(old_package).unwrap();
    build_package(Path::new(REPOSITORY), directory.path());
    let upgrade = documented("upgrade a node, on every machine");

    // The nodes of the release run without the variable. If the changelog's step is forgotten, only one of them stops.
    site.run_on_three("sed -i /^SYNOD_INSECURE=/d /etc/synod/synodd.env");
    let starts = site.starts();
    fails(site.run(3, upgrade), "add SYNOD_INSECURE=true to /etc/synod/synodd.env");
    site.machine(3).wait_in_journal("--identifier synodd --priority err", "--insecure");
    fails(site.run(1, &format!("export WAIT=1s\n{upgrade}")), "not ready: node ");
    fails(site.run(1, "/usr/share/synod/restart-node 2"), "does not run on this machine");
    site.run_on_three(leave_open);
    site.machine(3).ok("systemctl start synodd@3");
    assert_eq!(site.starts()[..2], starts[..2]);

    // Each node notes when it stops and starts, in one file.
    site.run_on_three(
        r#"set -e; cd /etc/systemd/system; mkdir synodd@.service.d
        printf '%s\n' [Service] 'ExecStop=+sh -c "echo stop %i >>/shared/order"' \
            'ExecStartPost=+sh -c "echo start %i >>/shared/order"' >synodd@.service.d/order.conf"#,
    );
    site.run_on_three("systemctl daemon-reload");
    site.run_on_three(upgrade);
    let order = site.machine(1).ok("cat order");
    let is_alone = |id| order.contains(&format!("stop {id}\nstart {id}"));
    assert!(order.lines().count() == 6 && (1..=3).all(is_alone), "{order}");
    assert_eq!(succeeds(site.run(2, "synod get color")), "blue\n");
    site.lose_all_data();
}

#[test]
fn released_installation_with_users_is_upgraded_and_rolled_back() {
    let Some(network) = Network::create() else { return };
    let Some(released) = released_files() else { return };
    let directory = tempfile::tempdir().unwrap();
    build_package_of(&released_programs(), released.path(), directory.path());
    let mut site = Site::new(&network, directory.path(), 3);
    site.machine(1).ok(&format!(
        "synod certs init certs --nodes {MEMBERS}
        synod user add admin admin --no-secret --users users
        synod user add guest read --users users >guest.secret; chmod 600 guest.secret"
    ));
    site.settings += documented("the admin's certificate, for synod");
    let files = "install -m 644 users /etc/synod/users
        printf '%s\\n' SYNOD_USERS=/etc/synod/users SYNOD_EVICT=db=1 >>/etc/synod/synodd.env\n";
    site.run_on_three(&[files, documented("secure a node"), documented("start a node, on every machine")].concat());
    succeeds(site.run(1, documented("initialize the cluster, once")));
    succeeds(site.run(1, "synod put color blue"));
    let as_guest = "SYNOD_SECRET_FILE=guest.secret synod --endpoints 10.0.0.3:7001 get color";

    site.machine(1).ok("mkdir old new; mv synod_*.deb old");
    build_package(Path::new(REPOSITORY), &directory.path().join("new"));
    let upgrade = documented("upgrade a node, on every machine");
    let roll_back = upgrade.replace("apt install", "apt install --yes --allow-downgrades");
    for (folder, commands) in [("new", upgrade), ("old", &roll_back), ("new", upgrade)] {
        site.run_on_three(&format!("cd {folder}\n{commands}"));
        assert_eq!(succeeds(site.run(1, as_guest)), "blue\n");
    }
    succeeds(site.run(1, "synod finish-upgrade"));

    // Node 3 misses the removal, and its file still has the user.
    site.machine(3).ok("systemctl stop synodd@3");
    succeeds(site.run(1, "synod user remove guest"));
    succeeds(site.run(3, "systemctl start synodd@3 && synod ready --all"));
    fails(site.run(1, as_guest), "secret");

    site.run_on_three(
        "sed -i -e /^SYNOD_USERS=/d -e /^SYNOD_EVICT=/d /etc/synod/synodd.env; /usr/share/synod/restart-node $id",
    );
    fails(site.run(1, as_guest), "secret");
    assert!(succeeds(site.run(1, "synod settings")).contains("evict=db=1\n"));
}
