//! Runs a command as a container engine would: as process 1, with its own host name, a read-only root and no privileges.

use crate::hosts::Host;
use crate::process::Process;
use crate::tools::{poll, run, write};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::{NamedTempFile, TempDir};

pub(crate) const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Runs in the new namespaces, so its mounts are invisible to the test and end with the container.
const SETUP: &str = r#"
root=$1 user=$2
hostname "$3"
shift 3
mount --bind "$root" "$root"
mount -t proc proc "$root/proc"
while [ "$1" != -- ]; do
    mount --bind -o "$3" "$1" "$root$2"
    shift 3
done
shift
mount -o remount,bind,ro "$root"
exec chroot --userspec="$user:$user" --groups="$user" "$root" "$@"
"#;

#[derive(Clone, Debug, Default)]
pub(crate) struct Spec {
    pub(crate) root: PathBuf,
    pub(crate) host_name: String,
    /// The id of both the user and the group.
    pub(crate) user: u32,
    pub(crate) command: Vec<String>,
    pub(crate) env: BTreeMap<String, String>,
    /// Source, path in the container, and `ro` or `rw`.
    pub(crate) mounts: Vec<(PathBuf, String, &'static str)>,
}

/// Dropping it kills its processes, and prints its log if the test has failed.
pub(crate) struct Container {
    spec: Spec,
    /// `unshare`, which waits for process 1.
    parent: Process,
    log: NamedTempFile,
    /// A copy of the image, so that no other container sees the mount points of this one.
    _layer: TempDir,
}

impl Container {
    pub(crate) fn start(host: &Host, spec: Spec) -> Container {
        let layer = tempfile::tempdir_in(spec.root.parent().unwrap()).unwrap();
        let root = layer.path().join("root");
        run(Command::new("cp").arg("-al").arg(&spec.root).arg(&root));

        let mut command = host.command("unshare");
        command.args(["--mount", "--uts", "--pid", "--fork", "sh", "-ec", SETUP, "sh"]);
        command.arg(&root).args([&spec.user.to_string(), &spec.host_name]);
        fs::create_dir_all(root.join("proc")).unwrap();
        let null = ("/dev/null".into(), "/dev/null".into(), "rw");
        for (source, target, mode) in spec.mounts.iter().chain([&null]) {
            let mount_point = root.join(&target[1..]);
            if source.is_dir() {
                fs::create_dir_all(mount_point).unwrap();
            } else if !mount_point.exists() {
                write(&mount_point, "");
            }
            command.arg(source).args([target, *mode]);
        }
        command.arg("--").args(&spec.command).env_clear().envs(&spec.env);
        let log = NamedTempFile::new().unwrap();
        let output = || log.as_file().try_clone().unwrap();
        // A container that runs `cat` waits for this pipe, and so ends even if the test is killed.
        let parent = Process::spawn(command.stdin(Stdio::piped()).stdout(output()).stderr(output()));
        let mut container = Container { spec, parent, log, _layer: layer };
        poll("the container is set up", || container.is_set_up() || container.exit_code().is_some());
        container
    }

    /// The last step of the setup changes the root directory and the user.
    fn is_set_up(&self) -> bool {
        let Some(pid) = self.init() else { return false };
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let has_own_root = fs::read_link(format!("/proc/{pid}/root")).is_ok_and(|root| root != Path::new("/"));
        has_own_root && status.contains(&format!("\nUid:\t{}\t", self.spec.user))
    }

    pub(crate) fn spec(&self) -> &Spec {
        &self.spec
    }

    /// Process 1, as the test sees it.
    fn init(&self) -> Option<Pid> {
        let parent = Some(Pid::from_child(&self.parent.0));
        let mut all = synod_platform::processes()?.into_iter();
        all.find(|process| process.parent == parent).map(|process| process.pid)
    }

    /// A command that runs in the container, as with `docker exec`.
    pub(crate) fn exec(&self, words: &[impl AsRef<str>]) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.init().expect("it is running").to_string()]);
        command.args(["--mount", "--uts", "--net", "--pid", "--root", "--wd"]);
        command.args(["--setuid", "--setgid"].map(|flag| format!("{flag}={}", self.spec.user)));
        command.arg("--").args(words.iter().map(AsRef::as_ref));
        command.env_clear().envs(&self.spec.env);
        command
    }

    /// `synod` in the container. The arguments are separated by spaces.
    pub(crate) fn synod(&self, arguments: &str) -> Command {
        let mut command = self.exec(&["synod"]);
        command.args(arguments.split(' '));
        command
    }

    /// `None`: it is running.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        let status = self.parent.0.try_wait().unwrap();
        status.map(|status| status.code().unwrap_or(-1))
    }

    pub(crate) fn wait(&mut self) -> i32 {
        let what = format!("{} exits", self.spec.host_name);
        poll(&what, || self.exit_code().is_some());
        self.exit_code().unwrap()
    }

    /// Sends SIGTERM, and returns the exit code.
    pub(crate) fn terminate(&mut self) -> i32 {
        kill_process(self.init().expect("it is running"), Signal::TERM).unwrap();
        self.wait()
    }

    /// Sends SIGTERM, and expects a clean exit.
    pub(crate) fn stop(&mut self) {
        assert_eq!(self.terminate(), 0);
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.log.path()).unwrap_or_default()
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // After its exit, the parent's pid may belong to another process.
        if self.exit_code().is_none()
            && let Some(init) = self.init()
        {
            let _ = kill_process(init, Signal::KILL);
            let _ = self.parent.0.wait();
        }
        if std::thread::panicking() {
            eprintln!("--- the log of {}\n{}", self.spec.host_name, self.log());
        }
    }
}

/// The DNS of a group of containers: one `/etc/hosts` for all of them.
pub(crate) struct Names {
    file: PathBuf,
    addresses: BTreeMap<String, String>,
}

impl Names {
    pub(crate) fn new(directory: &Path) -> Names {
        let file = directory.join("hosts");
        write(&file, "");
        let addresses = BTreeMap::new();
        Names { file, addresses }
    }

    pub(crate) fn mount(&self) -> (PathBuf, String, &'static str) {
        (self.file.clone(), "/etc/hosts".into(), "ro")
    }

    /// `None`: the name no longer resolves.
    pub(crate) fn set(&mut self, name: &str, host: Option<&Host>) {
        match host {
            Some(host) => self.addresses.insert(name.into(), host.ip()),
            None => self.addresses.remove(name),
        };
        let lines = self.addresses.iter().map(|(name, ip)| format!("{ip} {name}\n"));
        // The mounts show this inode, so the file is overwritten in place.
        let mut file = fs::File::options().write(true).open(&self.file).unwrap();
        write!(file, "{:4096}", lines.collect::<String>()).unwrap();
    }
}

/// Creates an empty volume that belongs to `user`, unless it exists.
pub(crate) fn volume(path: PathBuf, user: u32) -> PathBuf {
    fs::create_dir_all(&path).unwrap();
    std::os::unix::fs::chown(&path, Some(user), Some(user)).unwrap();
    path
}
