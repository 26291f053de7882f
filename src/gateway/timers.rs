//! The deadlines of connections, in order.
//!
//! `timer-matches-link`: the queue holds each connection's deadline, or an earlier time. An earlier time stays until it
//! is due, because most deadlines end or move with the next reply, and each move would change the queue twice.

use std::collections::BTreeSet;
use synod_paxos::time::Time;

/// A queue of times and connection ids.
#[derive(Debug, Default)]
pub struct Timers(BTreeSet<(Time, u64)>);

/// A connection's time in the queue. The connection stores it.
#[derive(Debug, Default)]
pub struct Timer(Option<Time>);

impl Timers {
    /// Makes sure that the connection is due by `deadline`.
    #[inline]
    pub fn arm(&mut self, id: u64, timer: &mut Timer, deadline: Option<Time>) {
        if let Some(deadline) = deadline.filter(|deadline| timer.0.is_none_or(|armed| *deadline < armed)) {
            self.disarm(id, timer);
            timer.0 = Some(deadline);
            self.0.insert((deadline, id));
        }
    }

    /// Removes a connection from the queue.
    pub fn disarm(&mut self, id: u64, timer: &mut Timer) {
        if let Some(armed) = timer.0.take() {
            let was_queued = self.0.remove(&(armed, id));
            assert!(was_queued, "timer-matches-link: connection {id} is not queued for {armed:?}");
        }
    }

    /// The first time in the queue.
    pub fn next(&self) -> Option<Time> {
        self.0.first().map(|(at, _)| *at)
    }

    /// The connections whose time has come. Each must be disarmed, and armed again if it still has a deadline.
    pub fn due(&self, now: Time) -> Vec<u64> {
        if self.next().is_none_or(|first| first > now) {
            return Vec::new();
        }
        self.0.iter().take_while(|(at, _)| *at <= now).map(|(_, id)| *id).collect()
    }
}
