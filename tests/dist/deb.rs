//! The Debian package and its systemd units, on one machine. Not here: the procedures for a cluster (`systemd.rs`).

use crate::hosts::Network;
use crate::machine::{Machine, build_package};
use crate::procedure::{documented, fails};
use crate::tools::{REPOSITORY, run};
use std::path::Path;
use std::process::Command;

const INSTALL: &str = "apt install --reinstall ./synod_*.deb";
const SETTINGS: &str = "SYNOD_CLUSTER=1=127.0.0.1:7001";
const BACKUPS: &str = "/var/lib/private/synod-backup";

#[test]
fn the_package_installs_runs_upgrades_and_leaves_the_data() {
    let Some(network) = Network::create() else { return };
    let directory = tempfile::tempdir().unwrap();
    lintian_finds_nothing(&build_package(Path::new(REPOSITORY), directory.path()));
    let machine = Machine::boot(1, network.add_host(1), directory.path());
    assert!(!machine.ok(INSTALL).contains("synod: "));
    machine.ok("zgrep -q '.SH SYNOPSIS' /usr/share/man/man1/synodd.1.gz");
    machine.ok("zgrep -q 'Roblox Corporation' /usr/share/doc/synod/THIRD-PARTY-NOTICES.gz");
    // It reports mistakes as warnings, so it must print nothing.
    assert_eq!(machine.ok("systemd-analyze verify --man=no synodd@1.service synod-backup.{service,timer}"), "");
    needrestart_leaves_the_units_alone(&machine);

    the_units_need_their_disk(&machine);
    a_start_fails_over_wrong_settings(&machine);
    machine.ok("systemctl enable --now synodd@1 synod-backup.timer; synod --timeout 60s put color blue");
    the_journal_has_priorities_and_one_time(&machine);
    let process = machine.node_property("MainPID");
    machine.ok("systemctl reload synodd@1");
    let output = machine.ok(INSTALL);
    assert!(output.contains("restart-node 1") && !output.contains("does not run"), "{output}");
    assert_eq!(machine.node_property("MainPID"), process, "a reload or an upgrade has stopped the node");
    backups_are_pruned_only_after_a_success(&machine);
    a_start_outlasts_a_node_that_does_not_report(&machine);

    machine.ok("apt remove --yes synod");
    assert_eq!(machine.node_property("ActiveState"), "inactive");
    let output = machine.ok(INSTALL);
    for words in ["systemctl start synodd@1.service", "systemctl start synod-backup.timer"] {
        assert!(output.contains(words) && !output.contains("old version"), "{output}");
    }
    assert_eq!(machine.ok("systemctl start synodd@1; synod --timeout 60s get color"), "blue");

    let output = machine.ok("install -D /dev/null /etc/synod/tls/tls.key; apt purge --yes synod");
    assert!(output.contains("private keys") && output.contains("the data"), "{output}");
    machine.ok("test ! -e /usr/bin/synodd; test ! -e /etc/synod/synodd.env");
    assert_eq!(machine.ok("find /etc/systemd/system -name 'synod*' -type l"), "");
    machine.ok(&format!("ls /var/lib/private/synod/1/data/IDENTITY {BACKUPS}/*.snap /etc/synod/tls/tls.key"));
}

pub(crate) fn lintian_finds_nothing(package: &Path) {
    let mut lintian = Command::new("lintian");
    lintian.args(["--allow-root", "--no-cfg", "--fail-on=error,warning"]);
    // Only `make deb` has the stripped programs of a release.
    run(lintian.arg("--suppress-tags=unstripped-binary-or-object").arg(package));
}

/// Evaluates the file as needrestart does.
fn needrestart_leaves_the_units_alone(machine: &Machine) {
    let script = r#"defined(do shift) or die; $rules = $nrconf{override_rc};
        for $unit (@ARGV) { $unit =~ $_ and print "$unit=$rules->{$_} " for keys %$rules }"#;
    let units = "synodd@12.service synod-backup.service synod-archive.service sshd.service";
    let overrides = machine.ok(&format!("perl -e '{script}' /etc/needrestart/conf.d/synod.conf {units}"));
    assert_eq!(overrides, "synodd@12.service=0 synod-backup.service=0 synod-archive.service=0");
}

/// Checks that the units do not start while their disk cannot be mounted. The disk is a bind mount from below `/disk`,
/// which fails as long as `/disk` is a plain file. Afterwards it can be mounted, and the later steps use it.
fn the_units_need_their_disk(machine: &Machine) {
    let line = documented("in /etc/fstab").replace("LABEL=synod", "/disk/data").replace("ext4", "none");
    let line = line.trim().replace("nofail", "nofail,bind");
    let backups = line.replace("/data", "/backups").replace("/var/lib/private/synod", BACKUPS);
    machine.ok(&format!("touch /disk; printf '%s\\n' '{line}' '{backups}' >/etc/fstab; systemctl daemon-reload"));
    fails(machine.run("systemctl start synodd@1"), "A dependency job");
    fails(machine.run("systemctl start synod-backup"), "A dependency job");
    machine.ok("rm /disk; mkdir -p /disk/data /disk/backups");
}

fn a_start_fails_over_wrong_settings(machine: &Machine) {
    for (settings, words) in [(String::new(), "--join"), (format!("{SETTINGS}\nSYNOD_USERS=/none"), "--users")] {
        let start = format!("echo '{settings}' >/etc/synod/synodd.env; systemctl start synodd@1");
        fails(machine.run(&start), "Job for synodd@1.service failed");
        assert_eq!(machine.ok("systemctl is-failed synodd@1"), "failed", "it must not be started again");
        // The journal may not learn the unit of a process that ends at once.
        machine.wait_in_journal("--identifier synodd --priority err", words);
    }
    machine.ok(&format!("echo {SETTINGS} >/etc/synod/synodd.env; systemctl start synodd@1"));
    machine.ok("test -e /disk/data/1/data/IDENTITY");
    // A wrong cluster name is detected later than a wrong flag: only when the node opens its directory.
    let renamed = "echo SYNOD_CLUSTER_NAME=other >/etc/synod/synodd-1.env; systemctl restart synodd@1";
    fails(machine.run(renamed), "Job for synodd@1.service failed");
    assert_eq!(machine.node_property("ExecMainStatus"), "3");
    machine.ok("rm /etc/synod/synodd-1.env");
}

fn the_journal_has_priorities_and_one_time(machine: &Machine) {
    machine.ok(r"printf 'garbage\r\n\r\n' >/dev/tcp/127.0.0.1/7001");
    let warning = machine.wait_for_line("warning", "text on the binary port");
    assert!(warning.starts_with("[WARN ] "), "{warning}");
    assert!(machine.wait_for_line("info", "listening on").starts_with("[INFO ] listening on"));
}

/// Leaves the node stopped, because the last backup must fail.
fn backups_are_pruned_only_after_a_success(machine: &Machine) {
    let back_up = |settings: &str| {
        let start = "systemctl reset-failed; systemctl start synod-backup";
        machine.run(&format!("printf '%s\\n' {settings} >/etc/synod/backup.env; {start}"));
        machine.ok("systemctl show --value --property ExecMainStatus synod-backup")
    };
    let backups = || Vec::from_iter(machine.ok(&format!("ls {BACKUPS}")).lines().map(str::to_owned));
    // Shortly after midnight, the timer would take a backup of its own.
    machine.ok("systemctl stop synod-backup.timer synod-backup.service");
    for keep in ["0", "-1", "2d", "010"] {
        assert_eq!(back_up(&format!("KEEP={keep}")), "2", "{keep}");
    }
    let old = ["20010101T000000Z.snap", "20020101T000000Z.snap", "20030101T000000Z.snap.tmp", "manual.snap"];
    let old = old.map(|name| format!("synod-{name}"));
    // The files are empty, because pruning keeps any other file whose header it cannot read as a backup.
    machine.ok(&format!("cd {BACKUPS}; rm -f *; touch {}", old.join(" ")));
    assert_eq!(back_up("KEEP=2"), "0");
    let kept = backups();
    assert!(kept.len() == 3 && kept[0] == old[1] && kept[2] == old[3], "{kept:?}");

    // The next backup may begin in the same second, and would then fail because its name is taken.
    machine.ok(&format!("cd {BACKUPS}; mv {} synod-20040101T000000Z.snap; systemctl stop synodd@1", kept[1]));
    let kept = backups();
    assert_eq!(back_up("KEEP=1 SYNOD_TIMEOUT=1s"), "5");
    assert_eq!(backups(), kept);
    machine.ok("systemctl start synod-backup.timer");
}

/// Checks that `systemctl start` succeeds for a node that runs, but does not create `--started-file`. That is how both
/// a long replay of the log and a rolled-back `synodd` look to systemd.
fn a_start_outlasts_a_node_that_does_not_report(machine: &Machine) {
    let drop_in = "/run/systemd/system/synodd@1.service.d";
    let lines = "[Service] ExecStart= 'ExecStart=env -u SYNOD_STARTED_FILE synodd'";
    machine.ok(&format!("mkdir {drop_in}; printf '%s\\n' {lines} >{drop_in}/old.conf; systemctl daemon-reload"));
    machine.ok(&format!("systemctl start synodd@1; test ! -e /run/synodd-1/started; rm -r {drop_in}"));
    assert_eq!(machine.node_property("SubState"), "running");
}
