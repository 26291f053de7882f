//! The Debian package and its systemd units, on one machine. Not here: the procedures for a cluster (`systemd.rs`).

use crate::container::Container;
use crate::hosts::Network;
use crate::machine::{BACKUP, Machine, NODE, build_package};
use crate::tools::{REPOSITORY, run, write};
use std::fs;
use std::path::Path;
use std::process::Command;

#[test]
fn the_package_installs_runs_upgrades_and_leaves_the_data() {
    let Some(network) = Network::create() else { return };
    let directory = tempfile::tempdir().unwrap();
    let package = build_package(Path::new(REPOSITORY), directory.path());
    let machine = Machine::new(directory.path().join("root"), network.add_host(1));
    let root = &machine.root;
    machine.dpkg("--install", &package);
    let page = run(Command::new("zcat").arg(root.join("usr/share/man/man1/synodd.1.gz")));
    assert!(page.contains(".SH SYNOPSIS"));
    machine.verify_units();
    lintian_finds_nothing(&package);
    needrestart_leaves_the_nodes_alone(root);
    the_units_need_their_disk(&machine);
    let notices = run(Command::new("zcat").arg(root.join("usr/share/doc/synod/THIRD-PARTY-NOTICES.gz")));
    assert!(notices.contains("Roblox Corporation"));

    let mut unconfigured = machine.start(NODE);
    assert_eq!(unconfigured.wait(), 2);
    assert!(unconfigured.log().contains("--join"));
    let settings = "SYNOD_CLUSTER=1=127.0.0.1:7001\n";
    write(&root.join("etc/synod/synodd.env"), settings);
    let mut node = machine.start_node();
    let reload = machine.settings(NODE, "ExecReload")[0].replace("${MAINPID}", "1");
    run(&mut node.exec(&shlex::split(&reload).unwrap()));
    run(&mut node.synod("put color blue"));
    assert!(!node.log().contains("ending"), "a reload stopped the node");
    backups_are_pruned_only_after_a_success(&machine, &mut node);

    assert!(machine.dpkg("--install", &package).contains("one at a time"));
    assert_eq!(fs::read_to_string(root.join("etc/synod/synodd.env")).unwrap(), settings);
    the_drop_ins_enable_tls(&machine);

    machine.dpkg("--purge", Path::new("synod"));
    assert!(!root.join("usr/bin/synodd").exists() && !root.join("etc/synod/synodd.env").exists());
    assert!(root.join("var/lib/private/synod/1/data/IDENTITY").exists() && !machine.backups().is_empty());
}

fn lintian_finds_nothing(package: &Path) {
    let mut lintian = Command::new("lintian");
    lintian.args(["--allow-root", "--no-cfg", "--fail-on=error,warning"]);
    // Only `make deb` has the stripped programs of a release.
    run(lintian.arg("--suppress-tags=unstripped-binary-or-object").arg(package));
}

/// Evaluates the file as needrestart does.
fn needrestart_leaves_the_nodes_alone(root: &Path) {
    let script = r#"defined(do $ARGV[0]) or die; $rules = $nrconf{override_rc};
        for $unit ("synodd\@12.service", "sshd.service") { $unit =~ $_ and print "$unit=$rules->{$_}" for keys %$rules }"#;
    let file = root.join("etc/needrestart/conf.d/synod.conf");
    let overrides = run(Command::new("perl").args(["-e", script]).arg(file));
    assert_eq!(overrides, "synodd@12.service=0");
}

fn the_units_need_their_disk(machine: &Machine) {
    let mount = "[Mount]\nWhat=/dev/sdb\nWhere=/var/lib/private\n";
    write(&machine.root.join("etc/systemd/system/var-lib-private.mount"), mount);
    for unit in [NODE, BACKUP] {
        let dump = machine.dump(unit);
        assert!(dump.contains("Requires: var-lib-private.mount"), "{dump}");
    }
}

/// Stops the node.
fn backups_are_pruned_only_after_a_success(machine: &Machine, node: &mut Container) {
    let configure = |keep| write(&machine.root.join("etc/synod/backup.env"), format!("KEEP={keep}\nSYNOD_TIMEOUT=3s"));
    let old = ["20010101T000000Z.snap", "20020101T000000Z.snap", "20030101T000000Z.snap.tmp", "manual.snap"];
    let old = old.map(|name| format!("synod-{name}"));
    for name in &old {
        write(&machine.root.join("var/lib/private/synod-backup").join(name), ""); // others stay unless they are backups
    }
    for keep in ["0", "-1", "2d", "010"] {
        configure(keep);
        assert_eq!(machine.start(BACKUP).wait(), 2, "{keep}");
    }
    configure("2");
    assert_eq!(machine.start(BACKUP).wait(), 0);
    let kept = machine.backups();
    assert!(kept.len() == 3 && kept[0] == old[1] && kept[2] == old[3], "{kept:?}");

    // The next backup may begin in the same second, and would then fail because its name is taken.
    let directory = machine.root.join("var/lib/private/synod-backup");
    fs::rename(directory.join(&kept[1]), directory.join("synod-20040101T000000Z.snap")).unwrap();
    let kept = machine.backups();
    node.stop();
    configure("1");
    assert_eq!(machine.start(BACKUP).wait(), 5);
    assert_eq!(machine.backups(), kept);
}

fn the_drop_ins_enable_tls(machine: &Machine) {
    let root = &machine.root;
    let mut init = Command::new(root.join("usr/bin/synod"));
    run(init.current_dir(root).args(["certs", "init", "--nodes", "1=127.0.0.1:7001"]));
    fs::rename(root.join("certs/node-1"), root.join("etc/synod/tls")).unwrap();
    fs::rename(root.join("certs/user-admin"), root.join("etc/synod/admin")).unwrap();
    machine.add_drop_in("synodd@.service", "synodd-tls.conf");
    machine.add_drop_in(BACKUP, "synod-backup-tls.conf");
    machine.verify_units();
    let mut node = machine.start_node();
    assert!(node.log().contains("TLS required"));
    let mut backup = machine.start(BACKUP);
    assert_eq!(backup.wait(), 0);
    assert!(backup.log().contains(" 1 key"));
    node.stop();
}
