//! A Debian machine: a scratch root, into which dpkg installs the package, and where the commands of its units then run.

use crate::container::{Container, PATH, Spec};
use crate::hosts::Host;
use crate::tools::{attempt, make_root, programs, run, wait_until, write};
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::process::Command;

/// One of systemd's dynamic users.
const USER: u32 = 61_234;
pub(crate) const NODE: &str = "synodd@1.service";
pub(crate) const BACKUP: &str = "synod-backup.service";

/// A machine with a shell and the C and C++ libraries.
pub(crate) struct Machine {
    pub(crate) root: PathBuf,
    host: Host,
}

impl Machine {
    pub(crate) fn new(root: PathBuf, host: Host) -> Machine {
        make_root(&root, "sh cat cp date grep install mv rm rmdir sed sleep");
        let libraries = "${Status}\nArchitecture: ${Architecture}\nVersion: ${Version}\nMaintainer: -\nDescription: -";
        let mut query = Command::new("dpkg-query");
        query.arg(format!("--showformat=Package: ${{Package}}\nStatus: {libraries}\n\n"));
        let installed = run(query.args(["--show", "libc6", "libgcc-s1", "libstdc++6"]));
        write(&root.join("var/lib/dpkg/status"), installed + "\n");
        write(&root.join("dev/null"), "");
        Machine { root, host }
    }

    pub(crate) fn dpkg(&self, action: &str, package: &Path) -> String {
        let mut dpkg = Command::new("dpkg");
        dpkg.arg("--root").arg(&self.root).arg("--log").arg(self.root.join("dpkg.log"));
        // The configuration of this machine's dpkg may exclude manual pages.
        run(dpkg.args(["--path-include=*", action]).arg(package))
    }

    /// root's shell, which takes a script as its last argument.
    pub(crate) fn shell(&self) -> Command {
        let setup = r#"mkdir -p "$0/proc"; mount -t proc proc "$0/proc"; exec chroot "$0" sh -c "$1""#;
        let mut shell = self.host.command("unshare");
        shell.args(["--mount", "--pid", "--kill-child", "sh", "-ec", setup]);
        shell.arg(&self.root).env_clear().env("PATH", PATH);
        shell
    }

    /// Installs a file of the package as a drop-in of a unit file.
    pub(crate) fn add_drop_in(&self, unit_file: &str, name: &str) {
        let contents = fs::read(self.root.join("usr/share/synod").join(name)).unwrap();
        write(&self.root.join(format!("etc/systemd/system/{unit_file}.d/tls.conf")), contents);
    }

    /// The values of a setting in a unit and its drop-in.
    pub(crate) fn settings(&self, unit: &str, key: &str) -> Vec<String> {
        let instance = unit.split(['@', '.']).nth(1).unwrap();
        let file = unit.replace(&format!("@{instance}"), "@");
        let read = |path: String| fs::read_to_string(self.root.join(path));
        let all = read(format!("usr/lib/systemd/system/{file}")).unwrap()
            + &read(format!("etc/systemd/system/{file}.d/tls.conf")).unwrap_or_default();
        let values = all.lines().filter_map(|line| line.strip_prefix(key)?.strip_prefix('='));
        let expanded = values.map(|value| value.replace("%i", instance).replace("%n", unit).replace("%S", "/var/lib"));
        let is_known = |value: &String| assert!(!value.contains('%'), "older systemd may not know: {value}");
        expanded.inspect(is_known).collect()
    }

    /// Does what `systemctl start` would, apart from the sandbox.
    pub(crate) fn start(&self, unit: &str) -> Container {
        let mut spec = Spec { root: self.root.clone(), host_name: "db1".into(), user: USER, ..Spec::default() };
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
        let name = self.settings(unit, "StateDirectory").remove(0);
        let state = self.root.join("var/lib/private").join(&name);
        fs::create_dir_all(&state).unwrap();
        // systemd looks only at the owner of the top directory.
        if fs::metadata(&state).unwrap().uid() != USER {
            run(Command::new("chown").args(["-R", &USER.to_string()]).arg(&state));
        }
        spec.mounts.push((state, format!("/var/lib/{name}"), "rw"));
        let expand = |line: String, (name, value): (&String, &String)| line.replace(&format!("${{{name}}}"), value);
        let line = spec.env.iter().fold(self.settings(unit, "ExecStart").remove(0), expand);
        spec.command = shlex::split(&line).unwrap();
        Container::start(&self.host, spec)
    }

    pub(crate) fn start_node(&self) -> Container {
        let node = self.start(NODE);
        wait_until("the node is ready", || attempt(&mut node.synod("ready")).0 == 0);
        node
    }

    pub(crate) fn backups(&self) -> Vec<String> {
        let entries = fs::read_dir(self.root.join("var/lib/private/synod-backup")).unwrap();
        let mut names: Vec<String> = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// `systemd-analyze verify` reports most mistakes as warnings, so it must print nothing.
    pub(crate) fn verify_units(&self) {
        let mut verify = Command::new("systemd-analyze");
        verify.args(["verify", "--man=no", "--recursive-errors=no", "--root"]).arg(&self.root);
        verify.args([NODE, BACKUP, "synod-backup.timer"]);
        assert_eq!(attempt(&mut verify), (0, String::new()));
    }

    /// What systemd makes of a unit, with all its dependencies.
    pub(crate) fn dump(&self, unit: &str) -> String {
        let mut verify = Command::new("systemd-analyze");
        verify.args(["verify", "--man=no", "--recursive-errors=one", "--root"]);
        attempt(verify.arg(&self.root).arg(unit).env("SYSTEMD_LOG_LEVEL", "debug")).1
    }
}

/// Packages the programs with the files of this repository.
pub(crate) fn build_package(repository: &Path, directory: &Path) -> PathBuf {
    let mut make = Command::new("make");
    make.current_dir(repository).args(["deb-file", "DEB_GZIP_LEVEL=1"]);
    make.arg(format!("BUILT={}", programs().display()));
    run(make.arg(format!("DEB_DIR={}", directory.display())));
    let architecture = run(Command::new("dpkg").arg("--print-architecture"));
    directory.join(format!("synod_{}_{architecture}.deb", env!("CARGO_PKG_VERSION").replace('-', "~")))
}
