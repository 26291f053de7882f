//! Separate machines for tests: Linux network namespaces on one bridge, each with its own loopback and ports.
//!
//! Nothing is added to the namespace of the test itself, so tests can run side by side with the same addresses. Needs
//! `ip`, `unshare` and `nsenter`. Tests that use this are ignored by default, and `make test-hosts` runs those whose
//! path contains `hosts::`.

use super::process::Process;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::net::{SocketAddr, TcpStream};
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

/// A network namespace. The process that holds it ends with its standard input, so also when the test is killed.
struct Namespace(Process);

impl Namespace {
    /// `None`: `unshare` was refused.
    fn create() -> Option<Namespace> {
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "echo ready; exec cat"]);
        let mut holder = Process::spawn(command.stdin(Stdio::piped()).stdout(Stdio::piped()));
        let mut lines = BufReader::new(holder.0.stdout.take().expect("it is piped")).lines();
        lines.next().map(|_| Namespace(holder))
    }

    fn pid(&self) -> u32 {
        self.0.0.id()
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--target", &self.pid().to_string(), "--net", "--"]);
        command.arg(program);
        command
    }

    fn ip(&self, words: &str) {
        let output = self.command("ip").args(words.split(' ')).output();
        let output = output.expect("nsenter runs");
        assert!(output.status.success(), "ip {words}: {output:?}");
    }
}

/// The network 10.0.0.0/24.
pub struct Network(Namespace);

impl Network {
    /// `None`, after a message: this process may not create namespaces, and the test must be skipped.
    pub fn create() -> Option<Network> {
        let Some(switch) = cfg!(target_os = "linux").then(Namespace::create).flatten() else {
            eprintln!("skipped: this test needs Linux and the right to create network namespaces (root)");
            return None;
        };
        switch.ip("link add bridge0 type bridge");
        switch.ip("link set bridge0 up");
        Some(Network(switch))
    }

    /// Adds the host 10.0.0.`number`. Each number can be used once.
    pub fn add_host(&self, number: u8) -> Host {
        let namespace = Namespace::create().expect("a further namespace");
        let pid = namespace.pid();
        self.0.ip(&format!("link add port{number} type veth peer name eth0 netns {pid}"));
        self.0.ip(&format!("link set port{number} master bridge0 up"));
        let host = Host { number, namespace };
        host.namespace.ip("link set lo up");
        host.namespace.ip(&format!("address add {}/24 dev eth0", host.ip()));
        host.namespace.ip("link set eth0 up");
        host
    }
}

/// One machine. It shares files and processes with the test.
pub struct Host {
    number: u8,
    namespace: Namespace,
}

impl Host {
    pub fn ip(&self) -> String {
        format!("10.0.0.{}", self.number)
    }

    /// A command that runs `program` on this host. The child's pid is that of the program.
    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        self.namespace.command(program)
    }

    /// A connection from this host. The thread that opens it enters the namespace, and the socket stays there.
    pub fn connect(&self, address: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
        let namespace = File::open(format!("/proc/{}/ns/net", self.namespace.pid())).expect("its holder runs");
        let connect = move || {
            #[cfg(target_os = "linux")]
            rustix::thread::move_into_link_name_space(std::os::fd::AsFd::as_fd(&namespace), None)
                .expect("the right to enter it");
            drop(namespace);
            TcpStream::connect_timeout(&address, timeout)
        };
        thread::spawn(connect).join().expect("the thread enters the namespace")
    }

    /// Drops all packets to `other`, whose connections to this host then time out, as behind a firewall.
    pub fn block(&self, other: &Host) {
        self.namespace.ip(&format!("route add blackhole {}", other.ip()));
    }

    /// Ends [`Host::block`].
    pub fn unblock(&self, other: &Host) {
        self.namespace.ip(&format!("route del blackhole {}", other.ip()));
    }
}
