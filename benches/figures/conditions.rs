//! Slow disks and long links for any server, without root: strace delays syncs, and a proxy delays TCP.

use crate::now;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::thread;
use std::time::{Duration, Instant};

/// What is added to the disk and the network of this machine.
#[derive(Clone, Copy, Default)]
pub(crate) struct Delays {
    pub(crate) sync: Duration,
    /// Between any two nodes. Clients are next to their node.
    pub(crate) round_trip: Duration,
}

/// A shell script that replaces itself with a program run by a tool, so that the process keeps its id.
pub(crate) struct Wrapper {
    pub(crate) path: PathBuf,
    _directory: tempfile::TempDir,
}

impl Wrapper {
    /// The script runs the words of `tool`, followed by `program` and the script's arguments. `variables` have the form
    /// `NAME=word`.
    pub(crate) fn new(tool: &[&str], variables: &[&str], program: &Path) -> Wrapper {
        if let Some(name) = tool.first() {
            let version = std::process::Command::new(name).arg("--version").output();
            version.unwrap_or_else(|error| panic!("this benchmark needs {name}: {error}"));
        }
        let directory = tempfile::tempdir().expect("the system has room for a directory");
        let path = directory.path().join("wrapper");
        let program = program.to_str().expect("the path is UTF-8");
        let command = shlex::try_join(tool.iter().copied().chain([program])).expect("no word has a NUL byte");
        let script = format!("#!/bin/sh\nexec env {} {command} \"$@\"\n", variables.join(" "));
        std::fs::write(&path, script).expect("the script can be written");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o755)).expect("the script exists");
        Wrapper { path, _directory: directory }
    }

    /// Adds `delay` to every `fdatasync` of `program`. Its other system calls are not intercepted.
    pub(crate) fn slow_syncs(program: &Path, delay: Duration) -> Wrapper {
        let strace = format!(
            "strace -D -f -qq --seccomp-bpf -e trace=fdatasync -e status=none -e signal=none \
             -e inject=fdatasync:delay_exit={}",
            delay.as_micros()
        );
        let words: Vec<&str> = strace.split(' ').collect();
        Wrapper::new(if delay.is_zero() { &[] } else { &words }, &[], program)
    }
}

/// Addresses on loopback that were free a moment ago, all different.
pub(crate) fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    // All listeners are open at once, so that no port is handed out twice.
    let listeners: [TcpListener; N] =
        std::array::from_fn(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free"));
    listeners.map(|listener| listener.local_addr().expect("it is bound"))
}

/// A TCP proxy that adds half of a round trip in each direction. Dropping it stops accepting connections.
pub(crate) struct Link {
    front: SocketAddr,
    is_closed: Arc<AtomicBool>,
}

impl Link {
    /// Forwards the connections that arrive at `front` to `back`.
    pub(crate) fn open(front: SocketAddr, back: SocketAddr, round_trip: Duration) -> Link {
        let listener = TcpListener::bind(front).unwrap_or_else(|error| panic!("{front}: {error}"));
        let is_closed = Arc::<AtomicBool>::default();
        let link = Link { front, is_closed: Arc::clone(&is_closed) };
        thread::spawn(move || {
            let accepted = listener.incoming().flatten();
            for near in accepted.take_while(|_| !is_closed.load(Ordering::Relaxed)) {
                // If the server is not listening yet, its peer dials again.
                let Ok(far) = TcpStream::connect(back) else { continue };
                forward(&near, &far, round_trip / 2);
                forward(&far, &near, round_trip / 2);
            }
        });
        link
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.is_closed.store(true, Ordering::Relaxed);
        let _ = TcpStream::connect(self.front); // wakes the thread
    }
}

/// Copies one direction until either side closes. Reading continues while earlier bytes wait.
fn forward(from: &TcpStream, to: &TcpStream, delay: Duration) {
    let [mut from, mut to] = [from, to].map(|stream| stream.try_clone().expect("a descriptor is free"));
    let _ = to.set_nodelay(true);
    let (sender, receiver) = channel::<(Instant, Vec<u8>)>();
    thread::spawn(move || {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && sender.send((now() + delay, buffer[..count].to_vec())).is_ok()
        {}
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}
