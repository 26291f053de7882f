//! The watch by which the holder of a lock learns that somebody has broken it. It uses the connection of the renewals.

use super::mailbox::{Mailbox, now};
use super::watch::{Subscription, Watcher};
use crate::lease::Renewal;
use crate::lock::hold::Hold;
use crate::options::REWATCH_PAUSE;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::kv::KeyChange;

/// A lock that is released within this time costs no watch. The watch also reports what has happened meanwhile.
const WATCH_AFTER: Duration = Duration::from_millis(100);

/// The state of a holder's watch.
pub(super) struct Lookout<'h> {
    hold: &'h Hold,
    changes: Option<Subscription>,
    /// When the watch is to be opened, while there is none.
    opens_at: Time,
}

impl<'h> Lookout<'h> {
    pub(super) fn new(hold: &'h Hold) -> Lookout<'h> {
        Lookout { hold, changes: None, opens_at: now() + WATCH_AFTER }
    }

    /// Opens the watch if that is due. Returns when it will be due, if it is not open.
    pub(super) fn open(&mut self, mailbox: &Arc<Mailbox>, renewal: &Renewal) -> Option<Time> {
        if self.changes.is_none() && self.opens_at <= now() {
            let (range, after) = self.hold.watched(renewal);
            self.changes = Some(Subscription::new(mailbox.clone(), Watcher::Holder, range, after));
        }
        self.changes.is_none().then_some(self.opens_at)
    }

    /// Ready with `true` when the lock is gone, and with `false` when the watch has ended.
    pub(super) fn poll_loss(&mut self, context: &Context<'_>) -> Poll<bool> {
        while let Some(change) = ready!(self.poll_change(context)) {
            if self.hold.is_ended_by(&change) {
                return Poll::Ready(true);
            }
        }

        self.changes = None;
        self.opens_at = now() + REWATCH_PAUSE;
        Poll::Ready(false)
    }

    fn poll_change(&mut self, context: &Context<'_>) -> Poll<Option<KeyChange>> {
        match &mut self.changes {
            Some(changes) => changes.poll_next(context).map(|next| next?.ok()),
            None => Poll::Pending,
        }
    }
}
