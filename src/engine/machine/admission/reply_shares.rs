//! What each user and client holds of the cached replies, as a leader must count it: in the applied state, and in the
//! open entries.
//!
//! Not here: the size of a share (`reply_room`), and the sums in the state (`kv::clients::holdings`).

use super::reply_room::SMALL_REPLY_BYTES;
use crate::kv::{Author, Command, Held, State};
use std::collections::BTreeMap;

/// An upper bound of the cached replies and client records that the writes of some open entries will add. It is empty
/// if no write names a user or has a large reply.
#[derive(Debug, Default)]
pub(in crate::machine) struct OpenShares {
    users: BTreeMap<Author, Held>,
    /// The bytes of large replies, by the id of their client.
    clients: BTreeMap<u128, u64>,
}

/// An upper bound of the cached replies and client records that the sender of a write holds.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::machine) struct Holder {
    /// What its author holds, with the open entries; `None`: the write names no user.
    pub(in crate::machine) user: Option<Held>,
    /// The large replies of its client in the open entries.
    pub(in crate::machine) unapplied_bytes: u64,
}

impl OpenShares {
    /// Adds up the shares of several entries. An entry names a new user in full, but `state` may have assigned that
    /// user a number since, so each name is looked up again.
    pub(in crate::machine) fn sum<'a>(entries: impl Iterator<Item = &'a OpenShares>, state: &State) -> OpenShares {
        let mut sum = OpenShares::default();
        for entry in entries {
            entry.users.iter().for_each(|(author, held)| sum.add(state.users().shortened(author), *held));
            entry.clients.iter().for_each(|(id, bytes)| *sum.clients.entry(*id).or_default() += bytes);
        }
        sum
    }

    /// Counts a write with a reply of at most `bytes`. It may also need a new record.
    #[inline]
    pub(in crate::machine) fn add_write(&mut self, command: &Command, author: Option<Author>, bytes: u64) {
        if bytes > SMALL_REPLY_BYTES {
            *self.clients.entry(command.writer.id()).or_default() += bytes;
        }
        if let Some(author) = author {
            self.add(author, Held { bytes, records: 1 });
        }
    }

    fn add(&mut self, author: Author, more: Held) {
        let held = self.users.entry(author).or_default();
        *held = *held + more;
    }
}

impl Holder {
    /// The sender of `command`, once all of `open` is applied after `state`.
    #[inline]
    pub(in crate::machine) fn of(
        command: &Command,
        author: Option<&Author>,
        state: &State,
        open: [&OpenShares; 2],
    ) -> Holder {
        let user = author.map(|author| {
            let applied = match author {
                Author::Number(number) => state.held_by(*number),
                Author::Name(_) => Held::default(),
            };
            open.iter().filter_map(|open| open.users.get(author)).fold(applied, |sum, held| sum + *held)
        });
        Holder { user, unapplied_bytes: open.iter().filter_map(|open| open.clients.get(&command.writer.id())).sum() }
    }
}
