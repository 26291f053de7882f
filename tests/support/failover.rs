//! The setups of docs/redis-failover.md, run as the page has them, and the faults that they must survive.

use super::jobs::PROGRESS_MAX;
use super::process::Process;
use super::redis::REDIS_FLAGS;
use super::run::{Ran, Run, with_path};
use super::{TestCluster, directory, launch_build};
use rustix::process::Signal;
use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

pub const VOTERS: [u16; 3] = [1, 2, 3];
/// For a little less than this after a fault is repaired, nodes keep the receipts of all connections that close. That
/// would hide the losses of a fault which came sooner.
pub const SUSPICION: Duration = Duration::from_secs(7);
/// The node whose ports the replica uses. The cluster never starts it.
const SPARE: u16 = 4;
const PAGES: &str =
    concat!(include_str!("../../docs/redis-failover.md"), include_str!("../../docs/reference/redis-libraries.md"));

/// The block of code that begins with this comment.
pub fn documented(comment: &str) -> &'static str {
    let (_, rest) = PAGES.split_once(&format!(" {comment}\n")).unwrap_or_else(|| panic!("no block has {comment:?}"));
    rest.split_once("```").expect("the block ends").0
}

/// Waits until no job is in doubt at a node, because all are confirmed or have returned to their queues.
pub fn wait_for_receipts(cluster: &mut TestCluster, id: u16) {
    let address = cluster.redis_address(id);
    let is_settled = |_: &_| ask(address, "EXISTS __popped__").is_some_and(|reply| reply == ":0");
    assert!(cluster.wait_until(PROGRESS_MAX, is_settled), "receipts are left");
}

/// Starts three voters with the timeout for job queues, and otherwise the timers that users get.
pub fn start_voters(synodd: &Path, flags: &[&str]) -> TestCluster {
    let flags = [&REDIS_FLAGS, &["--redis-timeout", "10s", "--allow-faults"][..], flags].concat();
    let mut cluster = launch_build(synodd, directory(), (3, SPARE), &flags);
    cluster.wait_until_settled();
    cluster
}

/// Waits until all voters follow one leader, and returns it.
pub fn wait_until_whole(cluster: &mut TestCluster) -> u16 {
    cluster.wait_for("all voters follow one leader", |cluster| {
        let all = VOTERS.map(|id| cluster.status(id).unwrap_or_default());
        all.iter().all(|status| status["has_quorum"] == true && status["ballot"] == all[0]["ballot"])
    });
    cluster.wait_for_leader()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Kill,
    /// SIGTERM, as in an upgrade.
    Stop,
    /// The node keeps its connections open, and answers nobody.
    Pause,
    /// Clients reach the node, but its peers do not.
    Cut,
}

impl Fault {
    pub const ALL: [Fault; 4] = [Fault::Kill, Fault::Stop, Fault::Pause, Fault::Cut];

    pub fn begin(self, cluster: &mut TestCluster, id: u16) {
        match self {
            Fault::Kill => assert!(cluster.kill_node(id)),
            Fault::Stop => assert!(cluster.signal(id, Signal::TERM) && cluster.wait_for_end(id).success()),
            Fault::Pause => assert!(cluster.signal(id, Signal::STOP)),
            Fault::Cut => {
                let reply = cluster.ask(id, "fault isolate 5m").expect("the node answers");
                assert!(reply.contains("isolate"), "{reply}");
            }
        }
    }

    pub fn end(self, cluster: &mut TestCluster, id: u16) {
        match self {
            Fault::Kill | Fault::Stop => cluster.start_node(id).expect("it starts again"),
            Fault::Pause => assert!(cluster.signal(id, Signal::CONT)),
            Fault::Cut => drop(cluster.ask(id, "fault clear").expect("the node answers")),
        }
    }
}

/// A read replica on the application's machine. The test plays systemd for it.
pub struct Replica {
    /// Its Redis port.
    pub address: SocketAddr,
    synodd: PathBuf,
    node: Option<Process>,
    /// Stands for the machine's `/`.
    root: tempfile::TempDir,
}

impl Replica {
    /// Adds it, and waits until it serves.
    pub fn add(cluster: &mut TestCluster, synodd: &Path) -> Replica {
        let address = cluster.redis_address(SPARE);
        let mut replica = Replica { address, synodd: synodd.into(), node: None, root: directory() };
        fs::create_dir_all(replica.root.path().join("etc/synod")).expect("a directory");
        replica.run(cluster, documented("add a replica, on the application's machine"));
        cluster.wait_for("the replica serves", |_| ask(address, "EXISTS key").is_some_and(|reply| reply == ":0"));
        replica
    }

    pub fn retire(mut self, cluster: &mut TestCluster) {
        self.run(cluster, documented("retire a replica, on its machine"));
        assert!(self.node.is_none() && !self.root.path().join("var/lib/private/synod/11").exists());
    }

    fn run(&mut self, cluster: &mut TestCluster, block: &str) {
        // The commands run in `root`, so their paths become relative.
        let mut script = block.replace("/etc/", "etc/").replace("/var/", "var/");
        assert!(!script.contains(" /") && !script.contains(">/"), "a path leads out of the directory: {script}");
        for id in VOTERS {
            script = script.replace(&format!("10.0.0.{id}:7001"), &cluster.address(id).to_string());
        }
        script = script.replace("10.0.0.11:7001", &cluster.address(SPARE).to_string());
        script = script.replace("127.0.0.1:7201", &self.address.to_string());
        assert!(!script.contains("10.0.0."), "{script}");

        let mut shell = with_path("bash");
        shell.arg("-c").arg(format!("systemctl() {{ echo \"systemctl $*\"; read -r; }}\n{script}"));
        let mut shell = shell.current_dir(&self.root).envs(cluster.variables()).stdin(Stdio::piped()).start();
        let mut input = shell.stdin.take().expect("it is piped");
        for line in BufReader::new(shell.stdout.take().expect("it is piped")).lines().map_while(Result::ok) {
            let Some(call) = line.strip_prefix("systemctl ") else { continue };
            self.node = match call {
                "enable --now synodd@11" => Some(self.start_unit()),
                "disable --now synodd@11" => None,
                _ => panic!("{line}"),
            };
            input.write_all(b"\n").expect("the shell waits");
        }
        Ran::end_of(shell).ok();
    }

    /// Starts the node with the variables that `synodd@.service` gives it.
    fn start_unit(&self) -> Process {
        let read = |name| fs::read_to_string(self.root.path().join("etc/synod").join(name)).unwrap_or_default();
        let settings = read("synodd.env") + &read("synodd-11.env");
        let mut node = Command::new(&self.synodd);
        node.env("SYNOD_ID", "11").env("SYNOD_DATA_DIR", self.root.path().join("var/lib/private/synod/11/data"));
        node.envs(settings.lines().map(|line| line.split_once('=').expect("a variable")));
        let log = File::create(self.root.path().join("log")).expect("a file");
        Process::spawn(node.arg("--exit-with-parent").stdin(Stdio::piped()).stderr(log))
    }
}

impl Drop for Replica {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "what the replica said:\n{}",
                fs::read_to_string(self.root.path().join("log")).unwrap_or_default()
            );
        }
    }
}

/// The first line of the reply on a new connection. `None`: the connection was refused or closed.
pub fn ask(address: SocketAddr, command: &str) -> Option<String> {
    ask_on(&TcpStream::connect(address).ok()?, command)
}

/// The same on an open connection.
pub fn ask_on(mut stream: &TcpStream, command: &str) -> Option<String> {
    stream.set_read_timeout(Some(super::PATIENCE)).ok()?;
    stream.write_all(format!("{command}\r\n").as_bytes()).ok()?;
    BufReader::new(stream).lines().next()?.ok()
}
