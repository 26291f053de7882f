//! The watch by which the holder of a lock learns that somebody has broken it. It uses the connection of the renewals.

use super::Client;
use super::renewed::now;
use crate::End;
use crate::lease::Renewal;
use crate::lock::hold::Hold;
use crate::options::{FOREVER, REWATCH_PAUSE};
use std::thread;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::wire::{RequestOp, Served};

/// The token of the watch. Those of a client's operations begin at 1.
pub(super) const TOKEN: u64 = 0;

/// The state of a holder's watch.
#[derive(Debug)]
pub(super) struct Lookout {
    hold: Hold,
    /// When the watch is to be opened. `None`: it is open.
    opens_at: Option<Time>,
}

impl Lookout {
    pub(super) fn new(hold: Hold) -> Lookout {
        Lookout { hold, opens_at: Some(Time::ZERO) }
    }

    /// Opens the watch if that is due. The client sends the request when it next waits.
    pub(super) fn open(&mut self, client: &mut Client, renewal: &Renewal) {
        if self.opens_at.take_if(|at| *at <= now()).is_some() {
            let (range, after) = self.hold.watched(renewal);
            client.pool.submit(client.pool.now(), 0, TOKEN, RequestOp::Watch { range, after }, FOREVER);
        }
    }

    /// Reads what the client has received for the watch, and returns whether the lock is gone.
    pub(super) fn has_seen_loss(&mut self, client: &mut Client) -> bool {
        let mut is_gone = false;
        for end in client.watch_replies.drain(..) {
            match end {
                End::Done(Served::Changes(list)) => {
                    is_gone |= list.changes.iter().any(|change| self.hold.is_ended_by(change));
                }
                _ => self.opens_at = Some(now() + REWATCH_PAUSE),
            }
        }
        is_gone
    }
}

impl Client {
    /// Serves the connections for at most `timeout`, while no operation runs. It may return earlier.
    pub(super) fn idle(&mut self, timeout: Duration) {
        let mut completions = Vec::new();
        if self.pool.turn(Some(self.pool.now() + timeout), &mut completions).is_err() {
            thread::sleep(timeout); // the next renewal reports the error
        }
        self.watch_replies.extend(completions.into_iter().map(|completion| completion.end));
    }

    /// Ends the watch of a [`Lookout`], if there is one. Closing the client would wait for it.
    pub(super) fn end_lookout(&mut self) {
        self.pool.unwatch(0, TOKEN);
    }
}
