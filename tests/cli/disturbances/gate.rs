//! A proxy between a command and its cluster, which lets a test act at an exact point of the command's work.

use crate::support::read_some;
use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// Runs before any bytes pass, in either direction, and holds up all connections meanwhile. It gets the number of bytes
/// that the nodes have sent so far.
type Hook = Box<dyn FnMut(usize) + Send>;

struct Shared {
    hook: Hook,
    bytes_from_nodes: usize,
}

/// Returns the address of a proxy to the first of these nodes that accepts a connection.
pub(super) fn start(nodes: Vec<SocketAddr>, hook: impl FnMut(usize) + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let shared = Arc::new(Mutex::new(Shared { hook: Box::new(hook), bytes_from_nodes: 0 }));
    thread::spawn(move || -> io::Result<()> {
        loop {
            let command = listener.accept()?.0;
            let node = TcpStream::connect(&nodes[..])?;
            relay(command.try_clone()?, node.try_clone()?, false, shared.clone());
            relay(node, command, true, shared.clone());
        }
    });
    address
}

/// Returns the address of a proxy to `node` that shows each frame of a command to `may_pass`, and drops those that it refuses.
pub(super) fn filter(node: SocketAddr, may_pass: impl FnMut(&[u8]) -> bool + Send + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let may_pass = Arc::new(Mutex::new(may_pass));
    thread::spawn(move || -> io::Result<()> {
        loop {
            let mut from_command = listener.accept()?.0;
            let mut to_command = from_command.try_clone()?;
            let mut from_node = TcpStream::connect(node)?;
            let mut to_node = from_node.try_clone()?;
            thread::spawn(move || io::copy(&mut from_node, &mut to_command));

            let may_pass = may_pass.clone();
            thread::spawn(move || {
                while let Ok(frame) = read_frame(&mut from_command) {
                    if may_pass.lock().expect("no filter panics")(&frame) {
                        to_node.write_all(&frame)?;
                    }
                }
                to_node.shutdown(Shutdown::Both)
            });
        }
    });
    address
}

/// A frame begins with the length of its rest, and a checksum.
fn read_frame(from: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut frame = vec![0; 8];
    from.read_exact(&mut frame)?;
    let length = u32::from_be_bytes(frame[..4].try_into().expect("four bytes"));
    frame.resize(8 + length as usize, 0);
    from.read_exact(&mut frame[8..])?;
    Ok(frame)
}

fn relay(mut from: TcpStream, mut to: TcpStream, is_from_node: bool, shared: Arc<Mutex<Shared>>) {
    thread::spawn(move || {
        let mut bytes = vec![0; 64 << 10];
        while let Ok(count @ 1..) = read_some(&mut from, &mut bytes) {
            if let Ok(Shared { hook, bytes_from_nodes }) = shared.lock().as_deref_mut() {
                *bytes_from_nodes += if is_from_node { count } else { 0 };
                hook(*bytes_from_nodes);
            }
            if to.write_all(&bytes[..count]).is_err() {
                break;
            }
        }
        to.shutdown(Shutdown::Both)
    });
}
