//! Looks up host names on separate threads.
//!
//! The system's resolver blocks while a name server is silent, but operations must end at their deadlines. One thread
//! at a time looks up a name, however many connections wait for it.

use mio::{Registry, Token, Waker};
use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::{io, thread};

/// The addresses of a name, at least one; or a description of the error.
pub(super) type Addresses = Result<Vec<SocketAddr>, String>;

/// The look-ups of one pool.
#[derive(Debug)]
pub(super) struct Names {
    token: Token,
    /// Created on demand, since most clients get IP addresses.
    waker: Option<Arc<Waker>>,
    sender: Sender<(String, Addresses)>,
    receiver: Receiver<(String, Addresses)>,
    names: BTreeMap<String, Lookup>,
    /// Names that need no resolver.
    #[cfg(test)]
    pub(super) hosts: BTreeMap<String, Vec<SocketAddr>>,
    /// If set, lookups are only counted, and end by [`Names::answer`].
    #[cfg(test)]
    pub(super) held: Option<usize>,
}

/// The result of a look-up.
#[derive(Debug)]
pub(super) struct Found {
    pub(super) name: String,
    pub(super) addresses: Addresses,
    /// The clients and endpoints that wait for it.
    pub(super) dials: Vec<(usize, usize)>,
}

/// One name.
#[derive(Debug)]
enum Lookup {
    /// A look-up is under way, for these clients and endpoints.
    Asked(Vec<(usize, usize)>),
    /// A look-up that ended after all of them had given up. The next dial uses it. Otherwise a slow resolver would
    /// always be too late.
    Found(Addresses),
}

impl Names {
    /// Results wake the pool's poll with `token`.
    pub(super) fn new(token: Token) -> Names {
        let (sender, receiver) = mpsc::channel();
        Names {
            token,
            waker: None,
            sender,
            receiver,
            names: BTreeMap::new(),
            #[cfg(test)]
            hosts: BTreeMap::new(),
            #[cfg(test)]
            held: None,
        }
    }

    /// Returns the addresses of `HOST:PORT` if they are known at once. Otherwise it starts or joins a lookup and
    /// returns `None`, and `Names::next` reports the result later. `dial` is the client and endpoint that wait for it.
    pub(super) fn ask(&mut self, name: &str, dial: (usize, usize), registry: &Registry) -> Option<Addresses> {
        if let Ok(address) = name.parse() {
            return Some(Ok(vec![address]));
        }
        #[cfg(test)]
        if let Some(addresses) = self.hosts.get(name) {
            return Some(Ok(addresses.clone()));
        }

        match self.names.remove(name) {
            Some(Lookup::Found(addresses)) => return Some(addresses),
            Some(Lookup::Asked(mut dials)) => {
                if !dials.contains(&dial) {
                    dials.push(dial);
                }
                self.names.insert(name.into(), Lookup::Asked(dials));
            }
            None => {
                if let Err(error) = self.start(name, registry) {
                    return Some(Err(format!("its name cannot be looked up: {error}")));
                }
                self.names.insert(name.into(), Lookup::Asked(vec![dial]));
            }
        }
        None
    }

    /// The waker of the pool's poll, which can have only one.
    pub(super) fn waker(&mut self, registry: &Registry) -> io::Result<Arc<Waker>> {
        Ok(match &self.waker {
            Some(waker) => waker.clone(),
            None => self.waker.insert(Arc::new(Waker::new(registry, self.token)?)).clone(),
        })
    }

    fn start(&mut self, name: &str, registry: &Registry) -> io::Result<()> {
        #[cfg(test)]
        if let Some(count) = &mut self.held {
            *count += 1;
            return Ok(());
        }

        let waker = self.waker(registry)?;
        let sender = self.sender.clone();
        spawn(name, move |name, addresses| {
            // If the pool is gone, nobody waits for the result.
            if sender.send((name, addresses)).is_ok() {
                let _ = waker.wake();
            }
        })
    }

    #[cfg(test)]
    pub(super) fn answer(&mut self, name: &str, addresses: Vec<SocketAddr>) {
        self.sender.send((name.into(), Ok(addresses))).expect("the receiver is here");
    }

    /// The next finished look-up.
    pub(super) fn next(&mut self) -> Option<Found> {
        let (name, addresses) = self.receiver.try_recv().ok()?;
        let dials = match self.names.remove(&name) {
            Some(Lookup::Asked(dials)) => dials,
            Some(Lookup::Found(_)) | None => Vec::new(),
        };
        Some(Found { name, addresses, dials })
    }

    /// Keeps addresses for which no dial waits any more.
    pub(super) fn keep(&mut self, name: String, addresses: Addresses) {
        self.names.insert(name, Lookup::Found(addresses));
    }
}

/// Looks up a name on a thread of its own.
pub(super) fn spawn(name: &str, then: impl FnOnce(String, Addresses) + Send + 'static) -> io::Result<()> {
    let name = name.to_string();
    let look_up = move || {
        let addresses = addresses(&name);
        then(name, addresses);
    };
    thread::Builder::new().name("resolver".into()).spawn(look_up)?;
    Ok(())
}

fn addresses(name: &str) -> Addresses {
    let addresses: Vec<SocketAddr> = name.to_socket_addrs().map_err(|error| error.to_string())?.collect();
    if addresses.is_empty() {
        Err("the name has no address".into())
    } else {
        Ok(addresses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_name_is_looked_up_once_for_all_who_wait_and_a_late_answer_is_kept() {
        let mut poll = mio::Poll::new().expect("a poll");
        let mut names = Names::new(Token(1));
        assert!(names.ask("127.0.0.1:1", (0, 0), poll.registry()).is_some(), "no look-up");
        for dial in [(0, 0), (1, 0), (0, 0)] {
            assert!(names.ask("localhost:1", dial, poll.registry()).is_none());
        }
        let mut events = mio::Events::with_capacity(1);
        poll.poll(&mut events, Some(Duration::from_secs(20))).expect("it wakes");
        let Found { name, addresses, dials } = names.next().expect("an answer");
        assert_eq!((name.as_str(), dials), ("localhost:1", vec![(0, 0), (1, 0)]));
        assert!(names.next().is_none());
        names.keep(name, addresses.clone());
        assert_eq!(names.ask("localhost:1", (0, 0), poll.registry()), Some(addresses));
    }
}
