//! What a node remembers of recent entries, for watches, subscribers and reads of the past. None of it is replicated
//! state, so no write may depend on it.
//!
//! * `changes`: the keys that changed, with their new values. `old_values`: the values that those changes replaced.
//! * `writes`: the revisions that form one write.
//! * `ended`: the last versions of deleted and replaced collections, whose elements `old_values` lacks.
//! * `notices`: the messages and events of programs.
//! * `headroom`: the extra space that `changes` and `notices` have for one large entry.
//!
//! Not here: answering a client from these records (`reads`).

pub(super) mod changes;
pub(super) mod ended;
mod headroom;
pub(super) mod notices;
pub(super) mod old_values;
pub(super) mod writes;
