//! Each host name is looked up on a thread of its own.
//!
//! The resolver of the system blocks while a name server does not respond, and the name of a stopped container can take
//! seconds to fail. So a look-up holds up neither the event loop nor another name. Its thread shares no state with the
//! node, wakes the loop when the result is there, and ends.
//!
//! Not here: when to look up which name ([`Address`](super::address::Address)).

use super::limits::LOOK_UPS_MAX;
use mio::Waker;
use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};

/// The socket addresses of a `host:port`.
pub(crate) type Found = io::Result<Vec<SocketAddr>>;

/// The event loop's side of the threads.
pub(crate) struct Resolver {
    /// Wakes the event loop for each result.
    pub(crate) waker: Arc<Waker>,
    /// The blocking call. Tests replace it.
    pub(crate) look_up: Arc<dyn Fn(&str) -> Found + Send + Sync>,
    /// The names whose results have not been taken; at most [`LOOK_UPS_MAX`], which also bounds the channel.
    pending: BTreeSet<String>,
    sender: Sender<(String, Found)>,
    results: Receiver<(String, Found)>,
}

impl Resolver {
    pub(crate) fn new(waker: Arc<Waker>) -> Resolver {
        let (sender, results) = channel();
        let look_up = Arc::new(|name: &str| Ok(name.to_socket_addrs()?.collect()));
        Resolver { waker, look_up, pending: BTreeSet::new(), sender, results }
    }

    /// Begins to look up `host:port`, unless that is under way. After an error there will be no result.
    pub(crate) fn ask(&mut self, name: &str) -> io::Result<()> {
        if self.pending.contains(name) {
            return Ok(());
        }
        if self.pending.len() >= LOOK_UPS_MAX {
            return Err(io::Error::other(format!("{LOOK_UPS_MAX} other host names are waiting for the name server")));
        }

        let look_up = Arc::clone(&self.look_up);
        let sender = self.sender.clone();
        let text = name.to_owned();
        let waker = Arc::downgrade(&self.waker);
        std::thread::Builder::new().name("resolver".into()).spawn(move || {
            let found = look_up(&text);
            // The event loop may have ended.
            if let (Ok(()), Some(waker)) = (sender.send((text, found)), waker.upgrade()) {
                let _ = waker.wake();
            }
        })?;
        self.pending.insert(name.to_owned());
        Ok(())
    }

    /// The next result, with its name.
    pub(crate) fn take(&mut self) -> Option<(String, Found)> {
        let (name, found) = self.results.try_recv().ok()?;
        self.pending.remove(&name);
        Some((name, found))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll, Token};
    use std::sync::RwLock;
    use std::time::Duration;

    #[test]
    fn slow_names_delay_no_other_and_their_number_is_bounded() {
        let mut poll = Poll::new().unwrap();
        let mut resolver = Resolver::new(Arc::new(Waker::new(poll.registry(), Token(0)).unwrap()));
        let gate = Arc::new(RwLock::new(()));
        let _closed = gate.write().unwrap();
        let waits = Arc::clone(&gate);
        resolver.look_up = Arc::new(move |name| {
            drop(name.starts_with("slow").then(|| waits.read()));
            Ok(Vec::new())
        });
        for number in (1..LOOK_UPS_MAX).chain([1]) {
            resolver.ask(&format!("slow{number}:1")).unwrap();
        }
        resolver.ask("fast:1").unwrap();
        assert!(resolver.ask("another:1").is_err());
        poll.poll(&mut Events::with_capacity(1), Some(Duration::from_secs(120))).unwrap();
        assert_eq!(resolver.take().expect("the loop is woken for the result").0, "fast:1");
        resolver.ask("another:1").unwrap();
    }
}
