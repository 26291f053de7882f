//! A Redis server to compare with, and a minimal client for it.

use crate::conditions::{Wrapper, free_addresses};
use crate::generator::{Connection, Operation, VALUE};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const START_TRIES: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(60);

/// A `redis-server` that syncs every write. Dropping it kills the process.
pub(crate) struct RedisServer {
    process: Child,
    pub(crate) address: SocketAddr,
    wrapper: Wrapper,
    directory: tempfile::TempDir,
}

impl RedisServer {
    pub(crate) fn start(program: &Path, sync_delay: Duration) -> RedisServer {
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let wrapper = Wrapper::slow_syncs(program, sync_delay);
        let [address] = free_addresses();
        let process = spawn(&wrapper.path, address, directory.path());
        let redis = RedisServer { process, address, wrapper, directory };
        for _ in 0..START_TRIES {
            if TcpStream::connect(address).is_ok() {
                return redis;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("{} does not listen", program.display());
    }

    pub(crate) fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    /// Starts a killed server from its files. Does not wait for it.
    pub(crate) fn start_again(&mut self) {
        self.process = spawn(&self.wrapper.path, self.address, self.directory.path());
    }

    pub(crate) fn client(&self) -> Client {
        Client { stream: connect(self.address), reply: Vec::new() }
    }
}

fn spawn(program: &Path, address: SocketAddr, directory: &Path) -> Child {
    let options = "--bind 127.0.0.1 --appendonly yes --appendfsync always --save  --port";
    Command::new(program)
        .args(options.split(' '))
        .arg(address.port().to_string())
        .arg("--dir")
        .arg(directory)
        .stdout(Stdio::null())
        .spawn()
        .expect("the script runs")
}

/// Connects to the Redis port of any store.
pub(crate) fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).expect("the server listens");
    socket.set_nodelay(true).and(socket.set_read_timeout(Some(TIMEOUT))).expect("the socket is open");
    socket
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.kill();
    }
}

/// One connection, with one command at a time.
pub(crate) struct Client {
    stream: TcpStream,
    /// The part of the reply that has arrived.
    reply: Vec<u8>,
}

impl Connection for Client {
    fn socket(&self) -> &TcpStream {
        &self.stream
    }

    fn begin(&mut self, operation: Operation, key: &[u8]) -> Option<()> {
        let words: &[&[u8]] = match operation {
            Operation::Put => &[b"SET", key, VALUE],
            Operation::Get => &[b"GET", key],
        };
        let mut request = Vec::with_capacity(512);
        write!(request, "*{}\r\n", words.len()).ok()?;
        for word in words {
            write!(request, "${}\r\n", word.len()).ok()?;
            request.extend_from_slice(word);
            request.extend_from_slice(b"\r\n");
        }
        self.reply.clear();
        self.stream.write_all(&request).ok()
    }

    fn receive(&mut self) -> Option<bool> {
        let mut buffer = [0; 512];
        let count = self.stream.read(&mut buffer).ok().filter(|count| *count > 0)?;
        self.reply.extend_from_slice(&buffer[..count]);
        match &self.reply[..] {
            [b'-', ..] | [b'$', b'-', ..] => None,
            [b'+', .., b'\n'] => Some(true),
            reply => Some(reply.len() > VALUE.len() && reply.ends_with(b"\r\n")),
        }
    }
}
