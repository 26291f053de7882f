//! The playground's HTTP server. It listens only on loopback, keeps the browser rules of a node's HTTP port, and writes no
//! file.
//!
//! | request | response |
//! |---|---|
//! | `GET /` | the page |
//! | `GET /catalog.json` | the story with its pictures; exercises, challenges and lessons |
//! | `POST /run` with a script | the scene after its last command, and the script with its output |
//! | `POST /load` with a script | its commands and comments, if it plays to its end |
//!
//! Whatever takes work is a POST, which a page from another site cannot send (`page-sends-its-header`).

use super::catalog;
use super::page::PAGE;
use super::script::{self, Run, Script};
use serde_json::Value;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, LazyLock};
use std::thread;
use std::time::{Duration, Instant};
use synod_gateway::http::standalone::{self, PageRequest};
use synod_gateway::http::{Hosts, Response};

/// Maximum number of connections, each of which has a thread.
const CONNECTIONS_MAX: usize = 32;
/// Time limit for receiving a request, and for sending its response.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);
/// The stage runs on these threads, and needs as much stack as on the main thread.
const STACK_BYTES: usize = 8 << 20;

/// The story is played once, for the first request.
static CATALOG: LazyLock<String> = LazyLock::new(|| catalog::to_json().to_string());

/// A playground that listens.
pub struct Server {
    listener: TcpListener,
}

impl Server {
    /// Listens on this port of 127.0.0.1; 0: on any free one.
    ///
    /// # Errors
    /// The port is in use, or not permitted.
    pub fn bind(port: u16) -> io::Result<Server> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        Ok(Server { listener })
    }

    /// The address that it listens on.
    ///
    /// # Errors
    /// The system does not tell.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Serves until the process ends. A connection that fails concerns only its client.
    pub fn serve(self) -> ! {
        // Each thread holds a clone, so the reference count tracks the open connections.
        let connections = Arc::new(());
        loop {
            let Ok((mut stream, _)) = self.listener.accept() else {
                thread::sleep(Duration::from_millis(50)); // probably out of file descriptors
                continue;
            };
            if Arc::strong_count(&connections) > CONNECTIONS_MAX {
                let busy = Response::unavailable("the playground has too many connections; try again");
                let _ = stream.write_all(busy.encode(false).as_bytes());
                continue;
            }

            let connection = Arc::clone(&connections);
            let _ = thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
                let _counted = connection;
                converse(stream)
            });
        }
    }
}

/// Reads one request, and writes its response.
fn converse(mut stream: TcpStream) -> io::Result<()> {
    let mut input = Vec::new();
    let mut buffer = vec![0; 64 * 1024];
    let deadline = Deadline::start();
    let response = loop {
        let count = deadline.wait_for(|left| read_within(&mut stream, &mut buffer, left))?;
        input.extend_from_slice(&buffer[..count]);
        match standalone::parse(&input, count == 0, &Hosts::new([]), script::BYTES_MAX) {
            Some(Ok(request)) => break respond(&request).encode(request.method == "HEAD"),
            Some(Err(refusal)) => break refusal,
            None if count == 0 => return Ok(()),
            None => {}
        }
    };

    let mut rest = response.as_bytes();
    let deadline = Deadline::start();
    while !rest.is_empty() {
        let count = deadline.wait_for(|left| {
            stream.set_write_timeout(left)?;
            stream.write(rest)
        })?;
        rest = &rest[count..];
    }

    // Closing with unread input would reset the connection, and the client might miss a refusal.
    stream.shutdown(Shutdown::Write)?;
    while deadline.wait_for(|left| read_within(&mut stream, &mut buffer, left))? > 0 {}
    Ok(())
}

fn read_within(stream: &mut TcpStream, buffer: &mut [u8], timeout: Option<Duration>) -> io::Result<usize> {
    stream.set_read_timeout(timeout)?;
    stream.read(buffer)
}

fn respond(request: &PageRequest<'_>) -> Response {
    match (request.method, request.path) {
        ("GET" | "HEAD", "/") => Response::html(&PAGE.html, PAGE.security_policy.clone()),
        ("GET" | "HEAD", "/catalog.json") => Response::json(CATALOG.clone()),
        ("POST", "/run") => play(request.body, |_, run| run.scene()),
        ("POST", "/load") => play(request.body, |script, _| script.outline()),
        _ => standalone::not_found(),
    }
}

fn play(body: &[u8], answer: fn(&Script, &Run) -> Value) -> Response {
    match Script::parse(body).and_then(|script| Ok(answer(&script, &script.play()?))) {
        Ok(answer) => Response::json(answer.to_string()),
        Err(error) => Response::bad_request(&error.to_string()),
    }
}

/// The end of a [`TRANSFER_TIMEOUT`].
struct Deadline(Instant);

#[expect(clippy::disallowed_methods, reason = "sockets have real deadlines")]
impl Deadline {
    /// Runs a read or write with the time that is left, and again if a signal interrupts it.
    fn wait_for(&self, mut transfer: impl FnMut(Option<Duration>) -> io::Result<usize>) -> io::Result<usize> {
        loop {
            match transfer(self.left()?) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                result => return result,
            }
        }
    }

    fn start() -> Deadline {
        Deadline(Instant::now() + TRANSFER_TIMEOUT)
    }

    fn left(&self) -> io::Result<Option<Duration>> {
        let left = self.0.checked_duration_since(Instant::now());
        left.map(Some).ok_or(io::ErrorKind::TimedOut.into())
    }
}
