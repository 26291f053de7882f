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

/// The event loop's side of the thread.
#[derive(Debug)]
pub(crate) struct Resolver {
    /// Wakes the event loop for each result.
    pub(crate) waker: Arc<Waker>,
    /// To the thread and back. `None` until the first host name.
    queues: Option<(SyncSender<Question>, Receiver<Found>)>,
}

/// A peer and one of its names.
type Question = (NodeId, String);

/// A peer, one of its names, and the result of the look-up.
pub(crate) type Found = (NodeId, String, io::Result<Vec<SocketAddr>>);

impl Resolver {
    pub(crate) fn new(waker: Arc<Waker>) -> Resolver {
        Resolver { waker, queues: None }
    }

    /// Starts the thread, with the function that looks up names.
    pub(crate) fn start(
        &mut self,
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + 'static,
    ) -> io::Result<()> {
        let waker = Arc::clone(&self.waker);
        // Each address has at most one pending look-up. One that does not fit is repeated later.
        let (names, questions) = sync_channel::<Question>(2 * MEMBERS_MAX);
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
        self.queues = Some((names, found));
        Ok(())
    }

    /// Begins to look up the addresses of a node at `host:port`. Returns `false` if there will be no result.
    pub(crate) fn ask(&mut self, node: NodeId, name: &str) -> bool {
        if self.queues.is_none() && self.start(|name| Ok(name.to_socket_addrs()?.collect())).is_err() {
            return false;
        }
        let queues = self.queues.as_ref();
        queues.is_some_and(|(names, _)| names.try_send((node, name.to_owned())).is_ok())
    }

    /// The next result.
    pub(crate) fn take(&self) -> Option<Found> {
        self.queues.as_ref()?.1.try_recv().ok()
    }
}
