//! Large values in the answers of writes.
//!
//! `kept-replies-hold-no-large-value`: The reply that is kept for a repeat has a note in place of a large value, so its
//! limits are those of version 3. Only a write that leaves the key unchanged may answer with such a value. So the node that
//! sends the answer can take the value from the map, unless a later write has replaced it. No client gets a note.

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
            kept.created = 0;
        }
        kept
    }
}

impl State {
    /// Replaces the notes in the answer to `op` by the values that are still current, up to [`VALUE_BYTES_MAX`] in all. A
    /// `get` with any other note fails. Returns false if a note is left: the answer must not be sent then.
    pub(crate) fn restore_large_values(&self, op: &Op<impl AsRef<[u8]>>, answer: &mut Answer) -> bool {
        let current = |key: Option<&[u8]>, kept: &Versioned| {
            self.store().get(key?).filter(|stored| stored.is_large() && stored.version() == kept.version)
        };
        match answer {
            Answer::Exists { current: kept } | Answer::CasFailed { current: Some(kept) } if is_note(kept) => {
                let Some(stored) = current(op.key().map(|key| key.as_ref()), kept) else { return false };
                *kept = stored.to_versioned();
            }
            Answer::Txn(done) => {
                let actions = match op {
                    Op::Txn(txn) if done.held => &txn.then[..],
                    Op::Txn(txn) => &txn.otherwise[..],
                    _ => &[], // a settle names no key
                };
                let mut bytes = 0;
                for (index, answer) in done.answers.iter_mut().enumerate() {
                    if let ActionAnswer::Found { value, .. } = answer
                        && is_note(value)
                    {
                        let stored = current(actions.get(index).map(|action| action.key().as_ref()), value);
                        bytes += stored.map_or(0, |stored| stored.value().len());
                        match stored.filter(|_| bytes <= VALUE_BYTES_MAX) {
                            Some(stored) => *value = stored.to_versioned(),
                            None => *answer = ActionAnswer::Failed(ActionError::TooLarge),
                        }
                    }
                }
            }
            _ => {}
        }
        true
    }
}

/// No key is created at revision 0.
fn is_note(kept: &Versioned) -> bool {
    kept.created == 0
}
