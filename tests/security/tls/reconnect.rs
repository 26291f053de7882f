//! Thousands of clients that connect with TLS at the same time, while a follower restarts.

use crate::support::{TLS, TestCluster, now, start_default_cluster};
use mio::net::TcpStream;
use mio::{Events, Interest, Poll, Token};
use socket2::{Domain, Socket, Type};
use std::io::{self, ErrorKind, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use synod::client::{ClientMachine, End, Options, Pool};
use synod::tls::{Credentials, Expected, Session};
use synod::wire::{Frame, Hello, RequestOp, frame};
use synod_cluster::local::LocalCluster;
use synod_node::certs::Holder;

/// A restarted follower takes part again within this time.
const BACK_WITHIN: Duration = Duration::from_secs(5);
/// Time limit for all clients.
const PATIENCE: Duration = Duration::from_secs(60);
/// Number of clients that a build without optimisation connects in a moment.
const FEW: usize = 150;
/// What a node without data may use: `--buffer-bytes`, `--queue-bytes` and `--cache-bytes`.
const MEMORY_MAX: u64 = 384 << 20;

/// A client that has not finished its handshake, or has.
struct Connecting {
    socket: TcpStream,
    session: Session,
    has_greeted: bool,
    is_answered: bool,
}

impl Connecting {
    /// Begins to connect, from an address that is not that of a node.
    fn dial(address: SocketAddr, credentials: &Credentials) -> Connecting {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        socket.set_nonblocking(true).expect("it waits in the poll");
        let own = SocketAddr::from((Ipv4Addr::new(127, 0, 0, 9), 0));
        socket.bind(&own.into()).expect("a free port");
        let _ = socket.connect(&address.into()); // the poll reports the outcome
        let cluster = String::new();
        Connecting {
            socket: TcpStream::from_std(socket.into()),
            session: Session::dial(credentials, Expected::AnyNode { cluster }),
            has_greeted: false,
            is_answered: false,
        }
    }

    /// Goes on as far as the socket allows. An error ends the connection: a node closes those that wait for too long.
    fn go_on(&mut self, hello: &[u8]) -> io::Result<()> {
        if !self.has_greeted && self.socket.peer_addr().is_err() {
            return self.socket.take_error()?.map_or(Ok(()), Err); // without an error, it is not connected yet
        }
        if !std::mem::replace(&mut self.has_greeted, true) {
            let written = self.session.write_vectored(&mut self.socket, &[IoSlice::new(hello)]);
            assert!(written.is_ok_and(|count| count == hello.len()), "it waits for TLS");
        }
        match self.session.read(&mut self.socket, &mut [0; 4096]) {
            Ok(0) => return Err(ErrorKind::ConnectionAborted.into()),
            Ok(_) => self.is_answered = true,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        match self.session.flush(&mut self.socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(()),
        }
    }
}

/// Connects `count` clients at once, and waits until each has the HELLO of the node. Calls `look` meanwhile.
fn connect_all(
    count: usize,
    address: SocketAddr,
    credentials: &Credentials,
    mut look: impl FnMut(),
) -> Vec<Connecting> {
    let mut poll = Poll::new().expect("a poll");
    let mut events = Events::with_capacity(1024);
    let hello = frame::encode_to_bytes(&Frame::Hello(Hello::of_client(String::new(), 0)), 0);
    let interest = Interest::READABLE | Interest::WRITABLE;
    let dial = |poll: &Poll, place| {
        let mut client = Connecting::dial(address, credentials);
        let registered = poll.registry().register(&mut client.socket, Token(place), interest);
        registered.expect("the poll has room");
        client
    };
    let mut clients: Vec<Connecting> = (0..count).map(|place| dial(&poll, place)).collect();
    let mut repeated = 0;
    let until = now() + PATIENCE;
    while let missing @ 1.. = clients.iter().filter(|client| !client.is_answered).count() {
        assert!(now() < until, "{missing} of {count} clients are not connected");
        match poll.poll(&mut events, Some(Duration::from_millis(50))) {
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            polled => polled.expect("it polls"),
        }
        for Token(place) in events.iter().map(|event| event.token()) {
            if clients[place].go_on(&hello).is_err() {
                clients[place] = dial(&poll, place);
                repeated += 1;
            }
        }
        look();
    }
    println!("{count} clients connected after {repeated} further attempts");
    clients
}

/// Connects `count` clients to the leader twice, and restarts a follower during the second time. `is_alone`: no other
/// test takes the time of the processors, so elections and delays have no other cause.
fn storm(count: usize, is_alone: bool) {
    let mut cluster = start_default_cluster(3, &[TLS]);
    let leader = cluster.wait_for_leader();
    let follower = leader % 3 + 1;
    let certificates = cluster.nodes.certificates().expect("it has certificates");
    let credentials = Credentials::load(&certificates.files(&Holder::User("admin".into()))).expect("they fit");
    let address = cluster.nodes.address(leader);
    let field = |nodes: &LocalCluster, id, name: &str| nodes.status(id).map(|status| status[name].clone());
    // A busy leader may not answer at once.
    let ballot_of_leader = |cluster: &mut TestCluster| {
        let mut ballot = None;
        cluster.wait_until(PATIENCE, |nodes| {
            ballot = field(nodes, leader, "ballot");
            ballot.is_some()
        });
        ballot.expect("the leader answers")
    };
    let ballot = ballot_of_leader(&mut cluster);
    drop(connect_all(count, address, &credentials, || {}));
    cluster.nodes.kill_node(follower);
    cluster.nodes.start_node(follower).expect("it starts");
    let began = now();
    let mut back_after = None;
    let is_back = |nodes: &LocalCluster| field(nodes, follower, "has_quorum") == Some(true.into());
    let clients = connect_all(count, address, &credentials, || {
        if back_after.is_none() && is_back(&cluster.nodes) {
            back_after = Some(began.elapsed());
        }
    });
    let took = began.elapsed();
    if back_after.is_none() && cluster.wait_until(PATIENCE, is_back) {
        back_after = Some(began.elapsed());
    }
    let memory = field(&cluster.nodes, leader, "resident_bytes").and_then(|bytes| bytes.as_u64());
    println!("{count} clients in {took:?}, follower back after {back_after:?}, memory {memory:?}");
    assert!(back_after.is_some(), "the follower stays away");
    if is_alone {
        let now = ballot_of_leader(&mut cluster);
        assert!(back_after <= Some(BACK_WITHIN), "{back_after:?}");
        assert_eq!(now, ballot, "there was an election");
    }
    assert!(memory.is_none_or(|bytes| bytes <= MEMORY_MAX), "{memory:?} bytes");
    drop(clients);
}

/// Clients of the library connect at once, and each reads a key. They find the leader by themselves.
fn crowd(count: usize) {
    let cluster = start_default_cluster(3, &[TLS]);
    let security = cluster.security().expect("it has certificates");
    let mut pool = Pool::with_security(security).expect("the system gives a poll");
    let began = now();
    for _ in 0..count {
        let options = Options::random().expect("randomness");
        let client = pool.add(ClientMachine::new(cluster.addresses(), options));
        let get = RequestOp::Get { key: "key".into() };
        pool.submit(pool.now(), client, 0, get, PATIENCE);
    }
    let mut completions = Vec::new();
    while completions.len() < count {
        pool.turn(None, &mut completions).expect("the poll works");
    }
    println!("{count} clients got an answer in {:?}", began.elapsed());
    let refused = completions.iter().find(|done| !matches!(done.end, End::Done(_)));
    assert!(refused.is_none(), "{}", refused.map_or(String::new(), |done| done.end.to_string()));
}

#[test]
fn clients_that_connect_at_once_keep_no_follower_away() {
    storm(FEW, false);
}

#[test]
#[ignore = "needs an optimised build: make test-reconnect"]
fn ten_thousand_clients_that_connect_at_once() {
    storm(connections(), true);
}

/// The library keeps the connections of all clients in one thread, so there are fewer.
#[test]
#[ignore = "needs an optimised build: make test-reconnect"]
fn each_client_of_a_large_crowd_gets_its_answer() {
    crowd(connections() / 10);
}

/// The number of clients that the caller wants.
fn connections() -> usize {
    let count = std::env::var("CONNECTIONS").ok().and_then(|text| text.parse().ok());
    count.unwrap_or(10_000)
}
