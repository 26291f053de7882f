//! Host names are looked up on a separate thread.
//!
//! The resolver of the system blocks while a name server does not respond, and a peer may fail together with its name
//! server. So the event loop sends the name to this thread, and is woken when the result is there.
//!
//! Not here: when to look up which name ([`Address`](super::address::Address)).

use mio::Waker;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;

/// The two queues between the event loop and the thread.
#[derive(Debug)]
pub(crate) struct Resolver {
    names: SyncSender<(NodeId, String)>,
    found: Receiver<Found>,
}

/// A peer, one of its names, and the result of the look-up.
pub(crate) type Found = (NodeId, String, io::Result<Vec<SocketAddr>>);

impl Resolver {
    /// Starts the thread. `waker` wakes the event loop for each result.
    ///
    /// # Errors
    /// The system cannot start a thread.
    pub(crate) fn start(waker: Arc<Waker>) -> io::Result<Resolver> {
        Resolver::with(waker, |name| Ok(name.to_socket_addrs()?.collect()))
    }

    /// The same with another function that looks up names.
    ///
    /// # Errors
    /// As for [`Resolver::start`].
    pub(crate) fn with(
        waker: Arc<Waker>,
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<Resolver> {
        // Each address has at most one pending look-up. One that does not fit is repeated later.
        let (names, questions) = sync_channel::<(NodeId, String)>(MEMBERS_MAX);
        let (answers, found) = sync_channel(MEMBERS_MAX);
        std::thread::Builder::new().name("resolver".into()).spawn(move || {
            for (node, name) in questions {
                let answer = look_up(&name);
                // An error means that the event loop has ended.
                if answers.send((node, name, answer)).is_err() || waker.wake().is_err() {
                    return;
                }
            }
        })?;
        Ok(Resolver { names, found })
    }

    /// Begins to look up the addresses of a node at `host:port`. Returns `false` if there will be no result.
    pub(crate) fn ask(&self, node: NodeId, name: &str) -> bool {
        self.names.try_send((node, name.to_owned())).is_ok()
    }

    /// The next result.
    pub(crate) fn take(&self) -> Option<Found> {
        self.found.try_recv().ok()
    }
}
