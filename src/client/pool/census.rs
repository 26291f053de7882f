//! The sockets of the censuses of a pool. Clients with the same endpoints share one, so a thousand clients that start
//! together cost each node one more handshake.

use crate::binding::cluster_of;
use crate::census::{Census, Verdict};
use crate::connection::{Connection, ReadOutcome, Route};
use crate::machine::ClientMachine;
use crate::names::{Addresses, Names};
use crate::security::Security;
use mio::{Interest, Registry, Token};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use synod_paxos::time::Time;
use synod_proto::wire::{Frame, Hello};

/// Tokens from this one on belong to censuses.
pub(super) const FIRST_TOKEN: usize = usize::MAX / 2;
/// Stands for the client and the endpoint in lookups and connections that belong to none.
pub(super) const NO_LINE: (usize, usize) = (usize::MAX, 0);

/// The censuses in progress.
#[derive(Debug, Default)]
pub(super) struct Censuses {
    running: Vec<Running>,
    /// Number of connections so far.
    dials: usize,
}

/// What a census needs of its pool.
pub(super) struct Network<'a> {
    pub(super) registry: &'a Registry,
    pub(super) names: &'a mut Names,
    pub(super) security: &'a Security,
}

#[derive(Debug)]
struct Running {
    census: Census,
    endpoints: Vec<String>,
    cluster_name: String,
    /// The endpoints whose names are being looked up.
    unresolved: Vec<usize>,
    /// The connections without a HELLO, by token.
    connections: BTreeMap<usize, Connection>,
    /// The clients that wait for the result.
    clients: BTreeSet<usize>,
}

impl Censuses {
    /// Makes a client wait for the census of its endpoints, and begins that census unless one is in progress already.
    pub(super) fn join(&mut self, now: Time, client: usize, machine: &ClientMachine, network: &mut Network<'_>) {
        let endpoints = machine.configured();
        let cluster_name = machine.cluster_name();
        let is_same = |running: &&mut Running| running.endpoints == endpoints && running.cluster_name == cluster_name;
        if let Some(running) = self.running.iter_mut().find(is_same) {
            running.clients.insert(client);
            return;
        }

        let (timeout, patience) = machine.census_times(now);
        let mut running = Running {
            census: Census::new(now, endpoints.len(), patience, timeout),
            endpoints: endpoints.clone(),
            cluster_name: cluster_name.into(),
            unresolved: Vec::new(),
            connections: BTreeMap::new(),
            clients: BTreeSet::from([client]),
        };

        for (endpoint, name) in endpoints.iter().enumerate() {
            match network.names.ask(name, NO_LINE, network.registry) {
                Some(addresses) => running.dial(now, endpoint, addresses, &mut self.dials, network),
                None => running.unresolved.push(endpoint),
            }
        }
        self.running.push(running);
    }

    /// A lookup has ended. Returns whether a census has waited for it.
    pub(super) fn on_name(&mut self, now: Time, name: &str, addresses: &Addresses, network: &Network<'_>) -> bool {
        let mut is_used = false;
        for running in &mut self.running {
            let has_name = |endpoint: &mut usize| running.endpoints[*endpoint] == name;
            for endpoint in running.unresolved.extract_if(.., has_name).collect::<Vec<_>>() {
                running.dial(now, endpoint, addresses.clone(), &mut self.dials, network);
                is_used = true;
            }
        }
        is_used
    }

    /// Continues the handshake of a connection, which ends with the node's HELLO.
    pub(super) fn on_event(&mut self, now: Time, token: usize, security: &Security, scratch: &mut [u8]) {
        for running in &mut self.running {
            let Some(connection) = running.connections.get_mut(&token) else {
                continue;
            };
            match greet(connection, security, scratch) {
                Greeting::Pending => return,
                Greeting::Hello(hello) => running.census.on_hello(now, connection.address(), cluster_of(&hello)),
                Greeting::Failed => running.census.on_failed(connection.address()),
            }
            if let Some(mut connection) = running.connections.remove(&token) {
                connection.end();
            }
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.running.iter().map(|running| running.census.deadline()).min()
    }

    /// Ends a census that has a result, and returns that with its clients. A census for which no client `is_waiting` is
    /// dropped, since its answers would be old by the next operation.
    pub(super) fn take_verdict(
        &mut self,
        now: Time,
        is_waiting: impl Fn(usize) -> bool,
    ) -> Option<(Verdict, BTreeSet<usize>)> {
        self.running.retain(|running| running.clients.iter().any(|client| is_waiting(*client)));
        let mut all = self.running.iter().enumerate();
        let (place, verdict) = all.find_map(|(place, running)| Some((place, running.census.verdict(now)?)))?;
        Some((verdict, std::mem::take(&mut self.running.swap_remove(place).clients)))
    }
}

impl Running {
    fn dial(&mut self, now: Time, endpoint: usize, addresses: Addresses, dials: &mut usize, network: &Network<'_>) {
        for address in self.census.on_resolved(now, endpoint, addresses.unwrap_or_default()) {
            *dials += 1;
            let token = FIRST_TOKEN + *dials;
            match self.connect(address, Token(token), network) {
                Some(connection) => drop(self.connections.insert(token, connection)),
                None => self.census.on_failed(address),
            }
        }
    }

    fn connect(&self, address: SocketAddr, token: Token, network: &Network<'_>) -> Option<Connection> {
        let route = Route::new(vec![address], 0);
        let (client, endpoint) = NO_LINE;
        let mut connection = Connection::dial(route, client, endpoint, network.security, &self.cluster_name).ok()?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        network.registry.register(connection.stream(), token, interest).ok()?;
        Some(connection)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        for connection in self.connections.values_mut() {
            connection.end();
        }
    }
}

enum Greeting {
    Pending,
    Hello(Hello),
    /// The client's own connection finds out why.
    Failed,
}

/// Advances a census connection as far as it can: finishes the dial, sends HELLO, and reads the node's HELLO.
fn greet(connection: &mut Connection, security: &Security, scratch: &mut [u8]) -> Greeting {
    if connection.is_dialling() {
        match connection.finish_dial() {
            Ok(true) => connection.queue(&security.identify(Frame::Hello(Hello::of_client(String::new(), 0))), 0),
            Ok(false) => return Greeting::Pending,
            Err(_) => return Greeting::Failed,
        };
    }

    loop {
        let outcome = connection.read(scratch, true);
        match (connection.next_frame(), outcome) {
            (Ok(Some((_, Frame::Hello(hello)))), _) => return Greeting::Hello(hello),
            (Ok(None), ReadOutcome::More) => {}
            (Ok(None), ReadOutcome::Drained) if connection.flush().is_ok() => return Greeting::Pending,
            _ => return Greeting::Failed,
        }
    }
}
