//! A long and thin link between clients and nodes, made of threads that delay the bytes of TCP connections.

use super::{frames_in, now, read_some};
use std::io::{self, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};
use synod::wire::{Frame, Hello, HelloKind};

const PACKET_BYTES: usize = 16 << 10;

/// A link that all connections of clients share. Nodes that connect to each other through it have no delay,
/// unless it is made by [`Link::between_all`].
pub struct Link {
    shape: Arc<Shape>,
    entrances: Vec<SocketAddr>,
}

struct Shape {
    round_trip: Duration,
    bits_per_second: u32,
    /// When each direction has sent all that it was given.
    free_at: [Mutex<Instant>; 2],
    /// The bytes that each direction has carried.
    carried: [AtomicUsize; 2],
    delays_peers: bool,
    is_closed: AtomicBool,
}

impl Link {
    pub fn new(round_trip: Duration, bits_per_second: u32) -> Link {
        Link::create(round_trip, bits_per_second, false)
    }

    /// A link that the traffic between nodes crosses too.
    pub fn between_all(round_trip: Duration, bits_per_second: u32) -> Link {
        Link::create(round_trip, bits_per_second, true)
    }

    fn create(round_trip: Duration, bits_per_second: u32, delays_peers: bool) -> Link {
        let shape = Shape {
            round_trip,
            bits_per_second,
            free_at: [Mutex::new(now()), Mutex::new(now())],
            carried: Default::default(),
            delays_peers,
            is_closed: AtomicBool::new(false),
        };
        Link { shape: Arc::new(shape), entrances: Vec::new() }
    }

    /// The bytes that both directions have carried since the last call.
    pub fn take_carried_bytes(&self) -> usize {
        self.shape.carried.iter().map(|bytes| bytes.swap(0, Ordering::Relaxed)).sum()
    }

    /// Returns an address that leads to `target` over this link.
    pub fn lead_to(&mut self, target: &str) -> String {
        self.lead_from("127.0.0.1:0", target)
    }

    /// Like [`Link::lead_to`], with this address.
    pub fn lead_from(&mut self, entrance: &str, target: &str) -> String {
        let listener = TcpListener::bind(entrance).expect("a free port");
        let entrance = listener.local_addr().expect("it is bound");
        self.entrances.push(entrance);

        let shape = Arc::clone(&self.shape);
        let target = target.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shape.is_closed.load(Ordering::Relaxed)) {
                let shape = Arc::clone(&shape);
                let target = target.clone();
                thread::spawn(move || shape.serve(&client, &target));
            }
        });
        entrance.to_string()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shape.is_closed.store(true, Ordering::Relaxed);
        for entrance in &self.entrances {
            let _ = TcpStream::connect(entrance); // wakes the thread that accepts
        }
    }
}

impl Shape {
    fn serve(&self, client: &TcpStream, target: &str) -> io::Result<()> {
        let mut first = [0; PACKET_BYTES];
        let count = client.peek(&mut first)?;
        let is_peer = !self.delays_peers
            && matches!(frames_in(&first[..count]).first(), Some(Frame::Hello(Hello { kind: HelloKind::Node(_), .. })));
        if !is_peer {
            thread::sleep(self.round_trip); // the handshake of TCP
        }

        let node = TcpStream::connect(target)?;
        thread::scope(|scope| {
            scope.spawn(|| self.carry(client, &node, (!is_peer).then_some(0)));
            self.carry(&node, client, (!is_peer).then_some(1))
        })
    }

    /// Copies one direction of a connection until it ends. `None`: without delay.
    fn carry(&self, from: &TcpStream, mut to: &TcpStream, direction: Option<usize>) -> io::Result<()> {
        let mut from = from.try_clone()?;
        to.set_nodelay(true)?;
        let (sender, packets) = mpsc::channel::<(Instant, Vec<u8>)>();

        thread::scope(|scope| {
            scope.spawn(move || {
                let mut packet = [0; PACKET_BYTES];
                while let Ok(count @ 1..) = read_some(&mut from, &mut packet) {
                    let due = direction.map_or_else(now, |direction| self.transmit(direction, count));
                    if sender.send((due, packet[..count].to_vec())).is_err() {
                        return;
                    }
                }
            });

            for (due, packet) in packets {
                thread::sleep(due.saturating_duration_since(now()));
                if to.write_all(&packet).is_err() {
                    break;
                }
            }
            to.shutdown(Shutdown::Both)
        })
    }

    /// Waits until the link has taken so many bytes, and returns when they arrive.
    fn transmit(&self, direction: usize, bytes: usize) -> Instant {
        self.carried[direction].fetch_add(bytes, Ordering::Relaxed);
        let mut free_at = self.free_at[direction].lock().expect("no thread panics");
        let begins = now().max(*free_at);
        *free_at = begins + Duration::from_secs(8 * bytes as u64) / self.bits_per_second;
        let due = *free_at + self.round_trip / 2;
        drop(free_at);

        thread::sleep(begins.saturating_duration_since(now()));
        due
    }
}
