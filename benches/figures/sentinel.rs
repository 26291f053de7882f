//! Redis with Sentinel on three "machines", each of which has a server and a Sentinel. A fault hits a whole machine.

use crate::support::failover::Fault;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::{directory, wait_for};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// Sentinel's `down-after-milliseconds`, whose default is 30,000.
const DOWN_AFTER_MS: u32 = 2000;
/// Servers and Sentinels connect from this address, by which a [`Gate`] tells them from clients.
const SERVERS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

struct Machine {
    server: SocketAddr,
    sentinel: SocketAddr,
    /// The address by which everybody knows the server: its own, or that of its gate.
    announced: SocketAddr,
    gate: Option<Gate>,
    processes: Vec<Process>,
    directory: tempfile::TempDir,
}

pub(crate) struct RedisWithSentinel {
    program: PathBuf,
    machines: [Machine; 3],
    _ports: Ports,
}

impl RedisWithSentinel {
    /// Starts servers that can suffer `fault`. Only a cut needs gates, which would delay replication in the other faults.
    pub(crate) fn start(program: &Path, fault: Fault) -> RedisWithSentinel {
        let ports = Ports::reserve();
        let machines = [1, 4, 7].map(|first| {
            let [server, sentinel, front] = [0, 1, 2].map(|n| ports.address(first + n).parse().expect("an address"));
            let gate = (fault == Fault::Cut).then(|| Gate::open(front, server));
            let announced = if gate.is_some() { front } else { server };
            Machine { server, sentinel, announced, gate, processes: Vec::new(), directory: directory() }
        });
        let master = machines[0].announced;
        let mut redis = RedisWithSentinel { program: program.into(), machines, _ports: ports };
        for machine in &mut redis.machines {
            machine.configure(master);
            machine.start(program);
        }
        redis.wait_until_whole();
        redis
    }

    pub(crate) fn sentinels(&self) -> [SocketAddr; 3] {
        self.machines.each_ref().map(|machine| machine.sentinel)
    }

    /// Waits until one master has two replicas, and every Sentinel sees that. Returns the master's machine.
    pub(crate) fn wait_until_whole(&self) -> u16 {
        let is_master = |master: &Machine| {
            let view = format!("status=ok,address={},slaves=2,sentinels=3", master.announced);
            let agrees = |machine: &Machine| {
                let others = ask(machine.sentinel, "SENTINEL REPLICAS synod\r\nSENTINEL SENTINELS synod");
                ask(machine.sentinel, "INFO sentinel").contains(&view)
                    && others.matches("master-link-status\r\n$2\r\nok").count() == 2
                    && !["s_down", "disconnected"].iter().any(|flag| others.contains(flag))
            };
            ask(master.server, "INFO replication").matches("state=online").count() == 2
                && self.machines.iter().all(agrees)
        };
        let mut master = None;
        wait_for("Redis has a master with two replicas", || {
            thread::sleep(Duration::from_millis(100));
            master = (0..).zip(&self.machines).find(|(_, machine)| is_master(machine)).map(|(index, _)| index);
            master.is_some()
        });
        master.expect("it was found")
    }

    pub(crate) fn set_failed(&mut self, index: u16, is_failed: bool) {
        let machine = &mut self.machines[usize::from(index)];
        match &machine.gate {
            Some(gate) => gate.is_shut.store(is_failed, Ordering::Relaxed),
            None if is_failed => machine.processes.clear(),
            None => machine.start(&self.program),
        }
    }
}

impl Machine {
    /// Writes the files of both programs, which record each failover in them.
    fn configure(&self, master: SocketAddr) {
        let host = master.ip();
        let master_port = master.port();
        let common = format!("bind {host}\nbind-source-addr {SERVERS}\nprotected-mode no");
        let role = if self.announced == master {
            String::new()
        } else {
            format!("replicaof {host} {master_port}")
        };
        let server = format!(
            "{common}\nport {}\nappendonly yes\nappendfsync always\nsave \"\"\nrepl-diskless-sync-delay 0\n\
             replica-announce-ip {host}\nreplica-announce-port {}\n{role}\n",
            self.server.port(),
            self.announced.port()
        );
        let sentinel = format!(
            "{common}\nport {}\nsentinel announce-ip {host}\nsentinel monitor synod {host} {master_port} 2\n\
             sentinel down-after-milliseconds synod {DOWN_AFTER_MS}\nsentinel failover-timeout synod 5000\n",
            self.sentinel.port()
        );
        for (file, text) in [("server.conf", server), ("sentinel.conf", sentinel)] {
            std::fs::write(self.directory.path().join(file), text).expect("the file can be written");
        }
    }

    fn start(&mut self, program: &Path) {
        for arguments in [&["server.conf"][..], &["sentinel.conf", "--sentinel"]] {
            let mut command = Command::new(program);
            command.args(arguments).current_dir(&self.directory).stdout(Stdio::null());
            self.processes.push(Process::spawn(&mut command));
        }
        wait_for("Redis listens", || TcpStream::connect(self.server).is_ok());
    }
}

/// The replies to inline commands. Empty if the server is down.
fn ask(address: SocketAddr, commands: &str) -> String {
    let mut replies = String::new();
    let _ = TcpStream::connect(address).and_then(|mut stream| {
        stream.set_read_timeout(Some(Duration::from_secs(5)))?;
        stream.write_all(format!("{commands}\r\n").as_bytes())?;
        stream.shutdown(Shutdown::Write)?;
        stream.read_to_string(&mut replies)
    });
    replies
}

/// A TCP proxy in front of a server. While it is shut, it holds back the bytes from and to [`SERVERS`].
struct Gate {
    front: SocketAddr,
    is_shut: Arc<AtomicBool>,
    is_dropped: Arc<AtomicBool>,
}

impl Gate {
    fn open(front: SocketAddr, back: SocketAddr) -> Gate {
        let listener = TcpListener::bind(front).unwrap_or_else(|error| panic!("{front}: {error}"));
        let gate = Gate { front, is_shut: Arc::default(), is_dropped: Arc::default() };
        let is_shut = gate.is_shut.clone();
        let is_dropped = gate.is_dropped.clone();
        thread::spawn(move || {
            for near in listener.incoming().flatten().take_while(|_| !is_dropped.load(Ordering::Relaxed)) {
                let Ok(far) = TcpStream::connect(back) else { continue };
                let is_server = near.peer_addr().is_ok_and(|peer| peer.ip() == SERVERS);
                let is_held = if is_server { is_shut.clone() } else { Arc::default() };
                forward(&near, &far, is_held.clone());
                forward(&far, &near, is_held);
            }
        });
        gate
    }
}

impl Drop for Gate {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.front); // wakes the thread
    }
}

/// Copies one direction until either side closes.
fn forward(from: &TcpStream, to: &TcpStream, is_held: Arc<AtomicBool>) {
    let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a descriptor is free"));
    let _ = to.set_nodelay(true);
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer) {
            while is_held.load(Ordering::Relaxed) {
                thread::sleep(Duration::from_millis(10));
            }
            if to.write_all(&buffer[..count]).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
