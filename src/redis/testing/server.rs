//! A real `redis-server` to compare with. `REDIS_SERVER` names the program.

use super::Value;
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
        let program = std::env::var("REDIS_SERVER").unwrap_or_else(|_| "redis-server".into());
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
    /// Sends encoded requests at once, and returns this number of replies.
    pub fn ask(&mut self, requests: &[u8], count: usize) -> Vec<Value> {
        self.socket.write_all(requests).unwrap();
        (0..count).map(|_| self.reply()).collect()
    }

    /// Sends one command, and returns the next reply.
    pub fn call(&mut self, words: &[Bytes]) -> Value {
        let mut request = Vec::new();
        Reply::Array(words.iter().cloned().map(Reply::Bulk).collect()).write(Protocol::Resp2, &mut request);
        self.ask(&request, 1).remove(0)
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
    pub fn end(mut self, bytes: &[u8]) -> Vec<u8> {
        // The server may have closed the connection before it has read all.
        let _ = self.socket.write_all(bytes);
        let _ = self.socket.shutdown(Shutdown::Write);
        let _ = self.socket.read_to_end(&mut self.unread);
        self.unread
    }
}
