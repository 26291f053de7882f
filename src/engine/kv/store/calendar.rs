//! The dates that a store needs: the time for the marks of its changes, and the date of a deadline for its history.

use super::leases::Leases;
use crate::kv::data::expiry::Lifetime;
use crate::kv::data::mark::Mark;
use crate::kv::data::stored::Stored;
use crate::kv::history::ended::DatedTime;
use crate::kv::history::old_values::Term;
use synod_paxos::LogTime;
use synod_proto::kv::{ChangeCause, UserNumber};

#[derive(Clone, Copy, Debug, Default)]
pub(in crate::kv) struct Calendar {
    /// The Unix time of the last change, in milliseconds; 0: it has none. Only this field is replicated state.
    last_change_ms: u64,
    /// The mark of the changes that the running write makes.
    next: Mark,
    /// The log time and the date of the last entry that had a date.
    today: (LogTime, u64),
}

impl Calendar {
    /// The calendar of a state that was loaded from a snapshot.
    pub(in crate::kv) fn loaded(last_change_ms: u64, today: (LogTime, u64)) -> Calendar {
        Calendar { last_change_ms, next: Mark::NONE, today }
    }

    pub(in crate::kv) fn last_change_ms(&self) -> u64 {
        self.last_change_ms
    }

    /// An entry begins. `unix_ms` is 0 if it has no date. `has_marks`: the version in force gives changes a mark.
    pub(in crate::kv) fn begin_entry(&mut self, log_time: LogTime, unix_ms: u64, has_marks: bool) {
        if unix_ms > 0 {
            self.today = (log_time, unix_ms);
        }
        if has_marks {
            self.next = Mark::new(unix_ms.max(self.last_change_ms), UserNumber::NOBODY, ChangeCause::Write);
        }
    }

    /// A write of this user begins.
    #[inline]
    pub(in crate::kv) fn begin_write(&mut self, author: UserNumber) {
        self.next = Mark::new(self.next.unix_ms(), author, ChangeCause::Write);
    }

    /// The mark of a change that the running write makes.
    #[inline]
    pub(super) fn mark_write(&mut self) -> Mark {
        self.last_change_ms = self.next.unix_ms();
        self.next
    }

    /// The same for a key whose lease it revokes.
    pub(super) fn mark_revocation(&mut self) -> Mark {
        let mark = self.mark_write();
        Mark::new(mark.unix_ms(), mark.user(), ChangeCause::LeaseEnd)
    }

    /// The mark of the delete of a key that `user` has flushed, whichever write is running.
    pub(super) fn mark_flushed(&mut self, user: UserNumber) -> Mark {
        Mark::new(self.mark_write().unix_ms(), user, ChangeCause::Write)
    }

    /// The mark of a key that time removes. It has no user, even if a write was the first to find the key due.
    pub(super) fn mark_expiry(&mut self, cause: ChangeCause) -> Mark {
        Mark::new(self.mark_write().unix_ms(), UserNumber::NOBODY, cause)
    }

    /// The time of the last entry that had a date.
    pub(super) fn today(&self) -> DatedTime {
        let (log_time, unix_ms) = self.today;
        DatedTime { log_time, unix_ms }
    }

    pub(in crate::kv) fn date_of(&self, deadline: LogTime) -> u64 {
        let (log_time, unix_ms) = self.today;
        unix_ms.saturating_add(deadline.0).saturating_sub(log_time.0)
    }

    /// How a key of the map expires.
    #[inline]
    pub(super) fn term_of<'l>(&self, stored: &Stored, leases: &'l Leases) -> Term<'l> {
        match stored.lifetime() {
            None => Term::Never,
            Some(Lifetime::Until(deadline)) => Term::Date(self.date_of(deadline)),
            Some(Lifetime::Leased(number)) => {
                let lease = leases.get(number).expect("lease-ends-whole: no key outlives its lease");
                Term::Lease(lease.serial, &lease.id)
            }
        }
    }
}
