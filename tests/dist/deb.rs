//! The Debian package: dpkg installs it into a scratch root, where the commands of its systemd units then run.

use crate::container::{Container, PATH, Spec, volume};
use crate::hosts::{Host, Network};
use crate::tools::{REPOSITORY, attempt, make_root, programs, run, wait_until, write};
use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;

/// One of systemd's dynamic users.
const USER: u32 = 61_234;
const NODE: &str = "synodd@1.service";
const BACKUP: &str = "synod-backup.service";

/// A machine with a shell and the C and C++ libraries.
struct Machine {
    root: PathBuf,
    host: Host,
}

impl Machine {
    fn new(root: PathBuf, host: Host) -> Machine {
        make_root(&root, "sh date rm");
        let libraries = "${Status}\nArchitecture: ${Architecture}\nVersion: ${Version}\nMaintainer: -\nDescription: -";
        let mut query = Command::new("dpkg-query");
        query.arg(format!("--showformat=Package: ${{Package}}\nStatus: {libraries}\n\n"));
        let installed = run(query.args(["--show", "libc6", "libgcc-s1", "libstdc++6"]));
        write(&root.join("var/lib/dpkg/status"), installed + "\n");
        Machine { root, host }
    }

    fn dpkg(&self, action: &str, package: &Path) -> String {
        let mut dpkg = Command::new("dpkg");
        dpkg.arg("--root")
            .arg(&self.root)
            .arg("--log")
            .arg(self.root.join("dpkg.log"));
        // The configuration of this machine's dpkg may exclude manual pages.
        run(dpkg.args(["--path-include=*", action]).arg(package))
    }

    /// Installs a file of the package as a drop-in of a unit file.
    fn add_drop_in(&self, unit_file: &str, name: &str) {
        let contents = fs::read(self.root.join("usr/share/synod").join(name)).unwrap();
        write(
            &self.root.join(format!("etc/systemd/system/{unit_file}.d/tls.conf")),
            contents,
        );
    }

    /// The values of a setting in a unit and its drop-in.
    fn settings(&self, unit: &str, key: &str) -> Vec<String> {
        let file = unit.replace("@1", "@");
        let read = |path: String| fs::read_to_string(self.root.join(path));
        let all = read(format!("usr/lib/systemd/system/{file}")).unwrap()
            + &read(format!("etc/systemd/system/{file}.d/tls.conf")).unwrap_or_default();
        let values = all.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let expanded = values.map(|value| value.replace("%i", "1").replace("%n", unit).replace("%S", "/var/lib"));
        let is_known = |value: &String| assert!(!value.contains('%'), "older systemd may not know: {value}");
        expanded.inspect(is_known).collect()
    }

    /// Does what `systemctl start` would, apart from the sandbox.
    fn start(&self, unit: &str) -> Container {
        let mut spec = Spec {
            root: self.root.clone(),
            host_name: "db1".into(),
            user: USER,
            ..Spec::default()
        };
        let mut variables = format!("PATH={PATH} {}", self.settings(unit, "Environment").join(" ")).replace(' ', "\n");
        for file in self.settings(unit, "EnvironmentFile") {
            let contents = fs::read_to_string(self.root.join(file.trim_start_matches(['-', '/'])));
            assert!(contents.is_ok() || file.starts_with('-'), "{file} is missing");
            variables += &format!("\n{}", contents.unwrap_or_default());
        }
        let lines = variables.lines().filter(|line| !line.starts_with('#'));
        let pairs = lines.filter_map(|line| line.split_once('='));
        spec.env.extend(pairs.map(|(name, value)| (name.into(), value.into())));
        for credential in self.settings(unit, "LoadCredential") {
            let (name, source) = credential.split_once(":/").unwrap();
            let copy = self.root.join(format!("run/credentials/{unit}/{name}"));
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::copy(self.root.join(source), &copy).unwrap();
            chown(copy, Some(USER), None).unwrap();
        }
        let state = format!("var/lib/{}", self.settings(unit, "StateDirectory")[0]);
        spec.mounts
            .push((volume(self.root.join(&state), USER), format!("/{state}"), "rw"));
        let expand = |line: String, (name, value): (&String, &String)| line.replace(&format!("${{{name}}}"), value);
        let line = spec.env.iter().fold(self.settings(unit, "ExecStart").remove(0), expand);
        spec.command = shlex::split(&line).unwrap();
        Container::start(&self.host, spec)
    }

    fn start_node(&self) -> Container {
        let node = self.start(NODE);
        wait_until("the node is ready", || attempt(&mut node.synod("ready")).0 == 0);
        node
    }

    fn backups(&self) -> Vec<String> {
        let entries = fs::read_dir(self.root.join("var/lib/synod-backup")).unwrap();
        let mut names: Vec<String> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }

    /// `systemd-analyze verify` reports most mistakes as warnings, so it must print nothing.
    fn verify_units(&self) {
        let mut verify = Command::new("systemd-analyze");
        verify
            .args(["verify", "--man=no", "--recursive-errors=no", "--root"])
            .arg(&self.root);
        verify.args([NODE, BACKUP, "synod-backup.timer"]);
        assert_eq!(attempt(&mut verify), (0, String::new()));
    }
}

fn build_package(directory: &Path) -> PathBuf {
    let mut make = Command::new("make");
    make.current_dir(REPOSITORY).args(["deb-file", "DEB_GZIP_LEVEL=1"]);
    make.arg(format!("BUILT={}", programs().display()));
    run(make.arg(format!("DEB_DIR={}", directory.display())));
    let architecture = run(Command::new("dpkg").arg("--print-architecture"));
    directory.join(format!(
        "synod_{}_{architecture}.deb",
        env!("CARGO_PKG_VERSION").replace('-', "~")
    ))
}

#[test]
fn the_package_installs_runs_upgrades_and_leaves_the_data() {
    let Some(network) = Network::create() else { return };
    let directory = tempfile::tempdir().unwrap();
    let package = build_package(directory.path());
    let machine = Machine::new(directory.path().join("root"), network.add_host(1));
    let root = &machine.root;
    machine.dpkg("--install", &package);
    let page = run(Command::new("zcat").arg(root.join("usr/share/man/man1/synodd.1.gz")));
    assert!(page.contains(".SH SYNOPSIS"));
    machine.verify_units();

    let mut unconfigured = machine.start(NODE);
    assert_eq!(unconfigured.wait(), 2);
    assert!(unconfigured.log().contains("--cluster"));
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
    assert!(root.join("var/lib/synod/1/data/IDENTITY").exists() && !machine.backups().is_empty());
}

/// Stops the node.
fn backups_are_pruned_only_after_a_success(machine: &Machine, node: &mut Container) {
    let configure = |keep| {
        write(
            &machine.root.join("etc/synod/backup.env"),
            format!("KEEP={keep}\nSYNOD_TIMEOUT=3s"),
        )
    };
    let old = [
        "20010101T000000Z.snap",
        "20020101T000000Z.snap",
        "20030101T000000Z.snap.tmp",
        "manual.snap",
    ];
    let old = old.map(|name| format!("synod-{name}"));
    for name in &old {
        write(&machine.root.join("var/lib/synod-backup").join(name), "old");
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
    let directory = machine.root.join("var/lib/synod-backup");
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
    run(init
        .current_dir(root)
        .args(["certs", "init", "--nodes", "1=127.0.0.1:7001"]));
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
