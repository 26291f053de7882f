//! A real `redis-server` to compare with. `REDIS_SERVER` names the program of Redis 7.2, and `REDIS8_SERVER` that of 8.8.

use super::{Side, Value};
use crate::reply::{Protocol, Reply};
use bytes::Bytes;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The process, which ends when this is dropped.
pub struct Server {
    process: Child,
    path: PathBuf,
}

pub struct Connection {
    socket: UnixStream,
    unread: Vec<u8>,
}

impl Server {
    /// Starts a server with Synod's limits, which listens only on a Unix socket in `directory`.
    pub fn start(directory: &Path) -> Server {
        Server::named_by("REDIS_SERVER", directory)
    }

    /// Like [`Server::start`], for the commands that Synod has taken from Redis 8.
    pub fn start_redis8(directory: &Path) -> Server {
        Server::named_by("REDIS8_SERVER", directory)
    }

    fn named_by(variable: &str, directory: &Path) -> Server {
        let program = std::env::var(variable).unwrap_or_else(|_| "redis-server".into());
        let path = directory.join("socket");
        let options = "--port 0 --save  --appendonly no --proto-max-bulk-len 16777216 --unixsocket";
        let process = Command::new(program)
            .args(options.split(' '))
            .arg(&path)
            .arg("--dir")
            .arg(directory)
            .stdout(Stdio::null())
            .spawn()
            .unwrap();
        let server = Server { process, path };
        for _ in 0..500 {
            if UnixStream::connect(&server.path).is_ok() {
                return server;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("redis-server does not start");
    }

    pub fn connect(&self) -> Connection {
        let socket = UnixStream::connect(&self.path).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(20))).unwrap();
        let unread = Vec::new();
        Connection { socket, unread }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Connection {
    /// Sends one command, and returns the next reply.
    pub fn call(&mut self, words: &[Bytes]) -> Value {
        self.socket.write_all(&encode(words.to_vec())).unwrap();
        self.reply()
    }

    pub fn reply(&mut self) -> Value {
        loop {
            if let Some((reply, length)) = Value::parse(&self.unread) {
                self.unread.drain(..length);
                return reply;
            }
            let mut buffer = [0; 16_384];
            let count = self.socket.read(&mut buffer).unwrap();
            assert!(count > 0, "redis-server has closed the connection");
            self.unread.extend_from_slice(&buffer[..count]);
        }
    }

    /// Sends the last bytes. Returns all that comes until the server closes the connection.
    pub fn end(&mut self, bytes: &[u8]) -> Vec<u8> {
        // The server may have closed the connection before it has read all.
        let _ = self.socket.write_all(bytes);
        let _ = self.socket.shutdown(Shutdown::Write);
        let _ = self.socket.read_to_end(&mut self.unread);
        std::mem::take(&mut self.unread)
    }
}

impl Side for Connection {
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)> {
        self.socket.write_all(&pipeline(requests)).unwrap();
        requests.iter().map(|_| (self.reply(), Vec::new())).collect()
    }

    fn unix_ms(&self) -> u64 {
        unix_ms()
    }
}

#[expect(clippy::disallowed_methods, reason = "a real server has a clock")]
pub fn unix_ms() -> u64 {
    std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap().as_millis() as u64
}

/// The requests in RESP. A word between single quotes may be empty or contain spaces.
pub fn pipeline(requests: &[&str]) -> Vec<u8> {
    let request = |request: &&str| {
        let words = request.split('\'').enumerate().flat_map(|(index, part)| match index % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        encode(words.map(|word| Bytes::copy_from_slice(word.as_bytes())).collect())
    };
    requests.iter().flat_map(request).collect()
}

fn encode(words: Vec<Bytes>) -> Vec<u8> {
    let mut bytes = Vec::new();
    Reply::Array(words.into_iter().map(Reply::Bulk).collect()).write(Protocol::Resp2, &mut bytes);
    bytes
}
