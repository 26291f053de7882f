//! The user who has sent a write, as nodes name it to each other and in the log.
//!
//! The replicated state numbers the users in the order of their first writes, and never uses a number for another name. So a
//! number that any node has found in its state means the same user in every later slot.
//!
//! Not here: the table of numbers (`synod_engine::kv`), and the bytes (`wire::author`).

use std::sync::Arc;

/// Longest name of a user, bytes.
pub const USER_NAME_BYTES_MAX: usize = 64;

/// A user's place in the replicated table of names.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct UserNumber(pub u16);

/// The user of a write.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Author {
    /// A user who has written before, or [`UserNumber::NOBODY`].
    Number(UserNumber),
    /// A user who has no number in the sender's table yet. The name has 1 to [`USER_NAME_BYTES_MAX`] bytes.
    Name(Arc<str>),
}

impl UserNumber {
    /// Stands for the clients of a node without users.
    pub const NOBODY: UserNumber = UserNumber(0);
    /// The highest number. Further users count as [`UserNumber::NOBODY`].
    pub const MAX: UserNumber = UserNumber(u16::MAX - 1);
}

impl Author {
    /// See [`UserNumber::NOBODY`].
    pub const NOBODY: Author = Author::Number(UserNumber::NOBODY);

    /// Whether the write names no user.
    #[inline]
    pub fn is_nobody(&self) -> bool {
        matches!(self, Author::Number(UserNumber::NOBODY))
    }
}
