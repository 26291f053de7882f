//! The total size of the cached replies in one table of sessions or clients, overall and for each user.
//!
//! A record, with all its replies, belongs to the author of the last write that it has admitted.
//!
//! Not here: the limits of these sums (`machine::admission`).

use super::replies::Replies;
use std::ops::Add;
use synod_proto::kv::UserNumber;

/// What one user holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Held {
    /// The total size of the user's cached replies.
    pub(crate) bytes: u64,
    pub(crate) records: u64,
}

/// The sums of one table.
#[derive(Clone, Debug, Default)]
pub(in crate::kv) struct Holdings {
    bytes: u64,
    /// By user number. Nothing is counted for [`UserNumber::NOBODY`].
    users: Vec<Held>,
}

impl Add for Held {
    type Output = Held;

    fn add(self, other: Held) -> Held {
        Held { bytes: self.bytes + other.bytes, records: self.records + other.records }
    }
}

impl Holdings {
    /// Bytes of all cached replies.
    pub(in crate::kv) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(in crate::kv) fn of(&self, user: UserNumber) -> Held {
        self.users.get(usize::from(user.0)).copied().unwrap_or_default()
    }

    /// A record of `owner` has kept a reply.
    #[inline]
    pub(in crate::kv) fn add(&mut self, owner: UserNumber, bytes: usize) {
        self.bytes += bytes as u64;
        self.change(owner, |held| held.bytes += bytes as u64);
    }

    /// A record of `owner` has dropped replies.
    #[inline]
    pub(in crate::kv) fn subtract(&mut self, owner: UserNumber, bytes: usize) {
        self.bytes -= bytes as u64;
        self.change(owner, |held| held.bytes -= bytes as u64);
    }

    /// Counts a record with these replies.
    pub(super) fn add_record(&mut self, replies: &Replies) {
        self.add(replies.owner(), replies.bytes());
        self.change(replies.owner(), |held| held.records += 1);
    }

    /// No longer counts a record with these replies.
    pub(super) fn subtract_record(&mut self, replies: &Replies) {
        self.subtract(replies.owner(), replies.bytes());
        self.change(replies.owner(), |held| held.records -= 1);
    }

    #[inline]
    fn change(&mut self, owner: UserNumber, change: impl FnOnce(&mut Held)) {
        if owner != UserNumber::NOBODY {
            let index = usize::from(owner.0);
            self.users.resize(self.users.len().max(index + 1), Held::default());
            change(&mut self.users[index]);
        }
    }
}
