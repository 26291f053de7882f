//! A Redis server to compare with, and a minimal client for it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const START_TRIES: usize = 500;
const TIMEOUT: Duration = Duration::from_secs(10);

/// A `redis-server` that syncs every write. Dropping it kills the process.
pub(crate) struct RedisServer {
    process: Child,
    pub(crate) address: SocketAddr,
    _directory: tempfile::TempDir,
}

impl RedisServer {
    pub(crate) fn start(program: &str) -> RedisServer {
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|socket| socket.local_addr());
        let address = free.expect("a port is free");
        let options = "--bind 127.0.0.1 --appendonly yes --appendfsync always --save  --port";
        let process = Command::new(program)
            .args(options.split(' '))
            .arg(address.port().to_string())
            .arg("--dir")
            .arg(directory.path())
            .stdout(Stdio::null())
            .spawn()
            .unwrap_or_else(|error| panic!("{program}: {error}"));
        let redis = RedisServer {
            process,
            address,
            _directory: directory,
        };
        for _ in 0..START_TRIES {
            if TcpStream::connect(address).is_ok() {
                return redis;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("{program} does not listen");
    }

    pub(crate) fn client(&self) -> Client {
        let stream = TcpStream::connect(self.address).expect("the server listens");
        stream.set_nodelay(true).expect("the socket is open");
        stream.set_read_timeout(Some(TIMEOUT)).expect("the socket is open");
        Client(BufReader::new(stream))
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// One connection, with one command at a time.
pub(crate) struct Client(BufReader<TcpStream>);

impl Client {
    /// Runs a command whose reply is a string. `None`: any other reply, or none.
    pub(crate) fn call(&mut self, words: &[&[u8]]) -> Option<Vec<u8>> {
        let mut request = Vec::with_capacity(512);
        write!(request, "*{}\r\n", words.len()).ok()?;
        for word in words {
            write!(request, "${}\r\n", word.len()).ok()?;
            request.extend_from_slice(word);
            request.extend_from_slice(b"\r\n");
        }
        self.0.get_mut().write_all(&request).ok()?;
        let mut line = String::new();
        self.0.read_line(&mut line).ok()?;
        if let Some(status) = line.strip_prefix('+') {
            return Some(status.trim_end().into());
        }
        let length: usize = line.strip_prefix('$')?.trim_end().parse().ok()?;
        let mut value = vec![0; length + 2];
        self.0.read_exact(&mut value).ok()?;
        value.truncate(length);
        Some(value)
    }
}
