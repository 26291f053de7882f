//! Large values in the answers of writes.
//!
//! `kept-replies-hold-no-large-value`: The reply that is kept for a repeat has a note in place of a large value, so its
//! limits are those of version 3. Only a write that leaves the key unchanged may answer with such a value. So the node that
//! sends the answer can take the value from the map, unless a later write has replaced it.

use super::command::{SMALL_VALUE_BYTES_MAX, VALUE_BYTES_MAX};
use super::state::State;
use super::stored::Stored;
use super::{ActionAnswer, ActionError, Answer, Op, Versioned};

impl Stored {
    pub(super) fn is_large(&self) -> bool {
        self.value().len() > SMALL_VALUE_BYTES_MAX
    }

    /// The value for a reply that is kept. The text of the note is part of the replicated state.
    pub(super) fn to_kept(&self) -> Versioned {
        let mut kept = self.to_versioned();
        if self.is_large() {
            kept.value = format!("(synod: a value of {} bytes: read the key)", kept.value.len()).into();
        }
        kept
    }
}

impl State {
    /// Replaces the notes in the answer to `op` by the values that are still current, up to [`VALUE_BYTES_MAX`] in all.
    pub(crate) fn restore_large_values(&self, op: &Op<impl AsRef<[u8]>>, answer: &mut Answer) {
        let current = |key: &[u8], kept: &Versioned| {
            let stored = kept.value.starts_with(b"(synod: ").then(|| self.store().get(key))??;
            (stored.is_large() && stored.version() == kept.version).then(|| stored.to_versioned())
        };
        match (op, answer) {
            (Op::Put { key, .. }, Answer::Exists { current: kept })
            | (Op::Cas { key, .. }, Answer::CasFailed { current: Some(kept) }) => {
                if let Some(whole) = current(key.as_ref(), kept) {
                    *kept = whole;
                }
            }
            (Op::Txn(txn), Answer::Txn(done)) => {
                let mut bytes = 0;
                for (action, answer) in if done.held { &txn.then } else { &txn.otherwise }.iter().zip(&mut done.answers)
                {
                    if let ActionAnswer::Found { value, .. } = answer
                        && let Some(whole) = current(action.key().as_ref(), value)
                    {
                        bytes += whole.value.len();
                        match bytes <= VALUE_BYTES_MAX {
                            true => *value = whole,
                            false => *answer = ActionAnswer::Failed(ActionError::TooLarge),
                        }
                    }
                }
            }
            _ => {}
        }
    }
}
