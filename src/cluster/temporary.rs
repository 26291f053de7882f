//! The ports, the directory and the lifetime of a temporary cluster.

use super::local::probe_port;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Signal, getpid, getppid, kill_process};
use std::fs::Permissions;
use std::io::{self, IsTerminal};
use std::net::{Ipv4Addr, UdpSocket};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use tempfile::TempDir;

/// All ports lie between this one and 32768, where Linux begins its ephemeral ports. An outgoing connection could
/// otherwise take the port of a node that is down.
const PORT_MIN: u16 = 10_000;
/// A node has six ports, 100 apart, so a group of 600 ports serves 100 nodes.
const GROUP_NODES: u16 = 100;
const NODE_PORTS: u16 = 6;
const GROUPS: u16 = 37;
/// Ports are reserved for this many nodes at a time.
const BLOCK_NODES: usize = 10;
/// Waits until its input closes, gives the nodes time to end, and removes the directory.
const CLEANER: &str = r#"read -r line; sleep 2; rm -rf -- "$1""#;
/// How often a cluster checks whether it has been abandoned.
const ABANDONED_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Sends SIGTERM to this process once its parent and the reader of its output are both gone, as when a test runner is killed.
///
/// Either alone is normal: a script may start a cluster for later steps, and a test may close the pipe once it has the addresses.
pub fn stop_when_abandoned() -> io::Result<()> {
    // A terminal that closes sends SIGHUP, unless the user has detached the process on purpose.
    if io::stdout().is_terminal() {
        return Ok(());
    }
    // A process that was given a session of its own is meant to outlive its parent.
    if synod_platform::is_session_leader() {
        return Ok(());
    }

    let parent = getppid();
    let watch = move || {
        while getppid() == parent || !is_output_closed() {
            thread::sleep(ABANDONED_CHECK_INTERVAL);
        }
        kill_process(getpid(), Signal::TERM)
    };
    thread::Builder::new().name("abandoned".into()).spawn(watch).map(drop)
}

fn is_output_closed() -> bool {
    let output = io::stdout();
    let mut fds = [PollFd::new(&output, PollFlags::OUT)];
    poll(&mut fds, Some(&Timespec::default())).is_ok() && fds[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

/// Ports that no other reservation on this machine gets until this one is dropped, even while its nodes are down.
#[derive(Debug)]
pub struct Reservation {
    /// The client port of node 1.
    pub base_port: u16,
    /// Nodes use only TCP, so the first UDP port of each block serves as its lock.
    _locks: Vec<UdpSocket>,
}

impl Reservation {
    /// Reserves ports for this number of nodes, at which no program listens.
    pub fn new(nodes: u16) -> io::Result<Reservation> {
        let is_node_free = |port: u16| (0..NODE_PORTS).all(|index| probe_port(port + index * GROUP_NODES).is_ok());
        let found = Reservation::candidates(nodes).find(|it| (it.base_port..it.base_port + nodes).all(is_node_free));
        found.ok_or_else(|| io::Error::other("127.0.0.1 has no free range of ports; choose one with --base-port"))
    }

    /// Each possible reservation, in random order. Other programs may listen at its ports.
    pub fn candidates(nodes: u16) -> impl Iterator<Item = Reservation> {
        let groups = (0..GROUPS).map(|group| PORT_MIN + group * GROUP_NODES * NODE_PORTS);
        let blocks = groups.flat_map(|first| (first..=first + GROUP_NODES - nodes).step_by(BLOCK_NODES));
        let mut base_ports = Vec::from_iter(blocks);
        fastrand::shuffle(&mut base_ports);
        base_ports.into_iter().filter_map(move |base_port| {
            let blocks = (base_port..base_port + nodes).step_by(BLOCK_NODES);
            let locks = blocks.map(|port| UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok());
            Some(Reservation { base_port, _locks: locks.collect::<Option<_>>()? })
        })
    }
}

/// A private directory that is removed when it is dropped, or shortly after this process is killed.
#[derive(Debug)]
pub struct Directory {
    directory: TempDir,
    /// Test runners often end a fixture with SIGKILL. `None`: the system has no shell, as in a minimal image.
    cleaner: Option<Child>,
}

impl Directory {
    /// Creates a directory in `TMPDIR`.
    pub fn create() -> io::Result<Directory> {
        let private = Permissions::from_mode(0o700);
        let created = tempfile::Builder::new().prefix("synod-cluster-").permissions(private).tempdir();
        let directory = created
            .map_err(|error| io::Error::other(format!("cannot create a temporary directory; check TMPDIR: {error}")))?;

        let cleaner = Command::new("/bin/sh")
            .args(["-c", CLEANER, "cleaner"])
            .arg(directory.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .process_group(0)
            .spawn();
        Ok(Directory { directory, cleaner: cleaner.ok() })
    }

    /// The absolute path.
    pub fn path(&self) -> &Path {
        self.directory.path()
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        if let Some(cleaner) = &mut self.cleaner {
            // Both can only fail if the process has already ended.
            let _ = cleaner.kill();
            let _ = cleaner.wait();
        }
    }
}
