//! A booted Debian machine with a real systemd and apt. The scripts `debian-root` and `boot` make and start it.
//!
//! A machine leaves nothing behind, unless a SIGKILL to the whole process group also kills `boot`. The cgroup
//! `synod-test.*` then stays.

use crate::hosts::Host;
use crate::procedure::{Procedure, succeeds};
use crate::tools::{REPOSITORY, attempt, poll, programs, run, wait_until};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

pub(crate) struct Machine {
    /// The script `boot`, which removes the machine when its standard input is closed.
    supervisor: Child,
    /// The process id of its systemd, as the test sees it.
    init: String,
    id: u8,
    _host: Host,
}

impl Machine {
    /// Boots `db{id}`. Its commands run in the directory `shared`, which stands for the files that an operator copies.
    pub(crate) fn boot(id: u8, host: Host, shared: &Path) -> Machine {
        let repository = Path::new(REPOSITORY);
        run(&mut Command::new(repository.join("tests/dist/debian-root")));
        let mut boot = host.command(repository.join("tests/dist/boot"));
        boot.arg(repository.join("target/debian-root")).arg(format!("db{id}")).arg(shared);
        let supervisor = boot.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut machine = Machine { supervisor, init: String::new(), id, _host: host };
        let line = BufReader::new(machine.supervisor.stdout.take().unwrap()).lines().next();
        machine.init = line.expect("the machine boots").unwrap();
        wait_until("the machine has booted", || machine.run("systemctl is-active multi-user.target").0 == 0);
        machine
    }

    /// root's shell, which takes a script as its last argument.
    fn shell(&self) -> Command {
        let mut shell = Command::new("nsenter");
        shell.args(["--target", &self.init, "--all", "--root", "--wd", "env", "--chdir=/shared", "bash", "-c"]);
        shell.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").env("id", self.id.to_string());
        shell
    }

    /// Begins to run shell commands, with the machine's number in `$id`.
    pub(crate) fn begin(&self, commands: &str) -> Procedure {
        Procedure::start(self.shell(), &[], commands)
    }

    /// The exit code and the output.
    pub(crate) fn run(&self, commands: &str) -> (i32, String) {
        self.begin(commands).wait()
    }

    /// The output of commands that must all succeed.
    #[track_caller]
    pub(crate) fn ok(&self, commands: &str) -> String {
        succeeds(self.run(&format!("set -e\n{commands}"))).trim_end().to_owned()
    }

    /// A property of the machine's node, as `systemctl show` names it.
    pub(crate) fn node_property(&self, name: &str) -> String {
        self.ok(&format!("systemctl show --value --property {name} synodd@$id"))
    }

    /// Waits until the latest start of the node has logged these words with this priority. Returns the line.
    pub(crate) fn wait_for_line(&self, priority: &str, words: &str) -> String {
        let start = "_SYSTEMD_INVOCATION_ID=$(systemctl show --value --property InvocationID synodd@$id)";
        self.wait_in_journal(&format!("{start} --priority {priority}..{priority}"), words)
    }

    /// Waits for a line with these words among those that the arguments of `journalctl` select. Returns the last one.
    pub(crate) fn wait_in_journal(&self, selection: &str, words: &str) -> String {
        let mut found = None;
        poll(&format!("db{} logs {words:?}", self.id), || {
            let lines = self.ok(&format!("journalctl --output cat {selection}"));
            found = lines.lines().rfind(|line| line.contains(words)).map(str::to_owned);
            found.is_some()
        });
        found.unwrap()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() && !self.init.is_empty() {
            let journal = attempt(self.shell().arg("timeout 20 journalctl --no-pager --lines 60")).1;
            eprintln!("--- the journal of db{}\n{journal}", self.id);
        }
        // This closes its standard input first.
        let status = self.supervisor.wait().unwrap();
        assert!(status.success() || std::thread::panicking(), "db{} was not removed: {status}", self.id);
    }
}

/// Packages the programs with the files of `repository`. Returns the package, which is in `directory`.
pub(crate) fn build_package(repository: &Path, directory: &Path) -> PathBuf {
    build_package_of(&programs(), repository, directory)
}

/// The same with the programs in `built`.
pub(crate) fn build_package_of(built: &Path, repository: &Path, directory: &Path) -> PathBuf {
    run(Command::new(repository.join("dist/deb/build")).args([built, directory]).env("DEB_GZIP_LEVEL", "1"));
    let mut files = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    files.find(|file| file.extension().is_some_and(|extension| extension == "deb")).unwrap()
}
