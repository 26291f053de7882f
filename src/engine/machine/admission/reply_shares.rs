//! What each user holds of the cached replies, as a leader must count it: in the applied state, and in the open entries.
//!
//! Not here: the size of a share (`reply_room`), and the sums in the state (`kv::clients::holdings`).

use crate::kv::{Author, Held, State};
use std::collections::BTreeMap;

/// An upper bound of the cached replies and client records that the writes of some open entries will add. It is empty
/// if no write names a user.
#[derive(Debug, Default)]
pub(in crate::machine) struct OpenShares(BTreeMap<Author, Held>);

impl OpenShares {
    /// Adds up the shares of several entries. An entry names a new user in full, but `state` may have assigned that
    /// user a number since, so each name is looked up again.
    pub(in crate::machine) fn sum<'a>(entries: impl Iterator<Item = &'a OpenShares>, state: &State) -> OpenShares {
        let mut sum = OpenShares::default();
        entries.flat_map(|entry| &entry.0).for_each(|(author, held)| sum.add(state.users().shortened(author), *held));
        sum
    }

    pub(in crate::machine) fn add(&mut self, author: Author, more: Held) {
        let held = self.0.entry(author).or_default();
        *held = *held + more;
    }
}

/// An upper bound of what `author` holds once all of `open` is applied after `state`.
pub(in crate::machine) fn held_by(author: &Author, state: &State, open: [&OpenShares; 2]) -> Held {
    let applied = match author {
        Author::Number(number) => state.held_by(*number),
        Author::Name(_) => Held::default(),
    };
    open.iter().filter_map(|open| open.0.get(author)).fold(applied, |sum, held| sum + *held)
}
