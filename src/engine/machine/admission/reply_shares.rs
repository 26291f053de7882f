//! What each user holds of the kept replies, as a leader must count it: in the applied state, and in the open entries.
//!
//! Not here: the size of a share (`reply_room`), and the sums in the state (`kv::holdings`).

use crate::kv::{Author, Held, State};
use std::collections::BTreeMap;

/// The most that the writes of some entries add for each user. It is empty without users.
#[derive(Debug, Default)]
pub(in crate::machine) struct OpenShares(BTreeMap<Author, Held>);

impl OpenShares {
    /// The sums over several entries. A user who was new in one of them may have a number in `state` by now.
    pub(in crate::machine) fn sum<'a>(entries: impl Iterator<Item = &'a OpenShares>, state: &State) -> OpenShares {
        let mut sum = OpenShares::default();
        for (author, held) in entries.flat_map(|entry| &entry.0) {
            sum.add(state.users().shortened(author), *held);
        }
        sum
    }

    /// Counts a write with a reply of at most `bytes`. It may also need a new record.
    pub(in crate::machine) fn add_write(&mut self, author: Author, bytes: u64) {
        self.add(author, Held { bytes, records: 1 });
    }

    /// The most that `author` holds once all of `open` is applied after `state`.
    pub(in crate::machine) fn held_by(author: &Author, state: &State, open: [&OpenShares; 2]) -> Held {
        let applied = match author {
            Author::Number(number) => state.held_by(*number),
            Author::Name(_) => Held::default(),
        };
        open.iter().filter_map(|open| open.0.get(author)).fold(applied, |sum, held| sum + *held)
    }

    fn add(&mut self, author: Author, more: Held) {
        let held = self.0.entry(author).or_default();
        *held = *held + more;
    }
}
