//! The latest slow units that a node has run, for SLOWLOG.

use crate::program::Body;
use bytes::Bytes;
use std::cell::RefCell;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;

/// The number of entries that a node keeps. This and the next two are the limits of Redis.
const ENTRIES_MAX: usize = 128;
const WORDS_MAX: usize = 32;
const WORD_BYTES_MAX: usize = 128;
/// A unit with a longer reply counts as slow however fast it ran, because most of its cost lies in sending the reply.
pub(crate) const LARGE_REPLY_BYTES: usize = 1 << 20;

/// The entries, newest first. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SlowLog(Rc<RefCell<VecDeque<SlowEntry>>>);

/// One run of a slow unit, whether or not it has reached a limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlowEntry {
    /// When it began.
    pub unix_ms: u64,
    /// Its wall time.
    pub took_us: u64,
    /// Empty for an admin, and without users.
    pub user: Bytes,
    /// `None`: the node has made up the commands.
    pub client: Option<SocketAddr>,
    /// The beginning of the command; for a transaction, EXEC and the names of its commands.
    pub words: Vec<Bytes>,
}

impl SlowLog {
    /// Adds an entry, and drops the oldest if there are too many.
    pub fn push(&self, entry: SlowEntry) {
        let mut entries = self.0.borrow_mut();
        entries.truncate(ENTRIES_MAX - 1);
        entries.push_front(entry);
    }

    /// A copy of the entries.
    pub fn entries(&self) -> Vec<SlowEntry> {
        self.0.borrow().iter().cloned().collect()
    }

    /// Drops all entries.
    pub fn clear(&self) {
        self.0.borrow_mut().clear();
    }
}

/// The words of an entry. They are copies, so that the log does not keep the whole request alive.
pub(crate) fn words_of(body: &Body) -> Vec<Bytes> {
    match body {
        Body::Command(words) => shortened(words.iter().map(|word| &word[..]), words.len()),
        Body::Transaction { commands, .. } => {
            let names = commands.iter().filter_map(|words| Some(&words.first()?[..]));
            shortened([&b"EXEC"[..]].into_iter().chain(names), 1 + commands.len())
        }
    }
}

fn shortened<'a>(words: impl Iterator<Item = &'a [u8]>, count: usize) -> Vec<Bytes> {
    let shown = if count > WORDS_MAX { WORDS_MAX - 1 } else { count };
    let shorten = |word: &[u8]| match word.split_at_checked(WORD_BYTES_MAX) {
        Some((head, rest @ [_, ..])) => {
            Bytes::from([head, format!("... ({} more bytes)", rest.len()).as_bytes()].concat())
        }
        _ => Bytes::copy_from_slice(word),
    };
    let rest = (count > shown).then(|| Bytes::from(format!("... ({} more arguments)", count - shown)));
    words.take(shown).map(shorten).chain(rest).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_shortened_as_in_redis() {
        let words = words_of(&Body::Command(vec!["x".repeat(130).into(); 40]));
        assert!(words[0].ends_with(b"x... (2 more bytes)"));
        assert_eq!(words[31..], ["... (9 more arguments)"]);
    }
}
