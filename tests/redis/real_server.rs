//! A real `redis-server` on a free port.

use super::programs::program;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::{directory, wait_for};
use std::net::{SocketAddr, TcpStream};
use std::process::Stdio;

pub(super) struct Server {
    pub(super) address: SocketAddr,
    _held: (Process, Ports, tempfile::TempDir),
}

impl Server {
    pub(super) fn start() -> Server {
        Server::named_by("REDIS_SERVER")
    }

    pub(super) fn named_by(variable: &str) -> Server {
        let ports = Ports::reserve();
        let folder = directory();
        let mut command = program(variable, "redis-server");
        command.args(["--bind", "127.0.0.1", "--save", "", "--port", &ports.base.to_string()]);
        let process = Process::spawn(command.current_dir(folder.path()).stdout(Stdio::null()));
        let address = SocketAddr::from(([127, 0, 0, 1], ports.base));
        wait_for("redis-server listens", || TcpStream::connect(address).is_ok());
        Server { address, _held: (process, ports, folder) }
    }
}
