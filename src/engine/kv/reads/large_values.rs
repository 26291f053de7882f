//! Large values in the answers of writes.
//!
//! `kept-replies-hold-no-large-value`: A cached reply has a short placeholder, a *note*, instead of a large value. So
//! the size limits of cached replies are the same as in version 3, which has no large values. Only a write that leaves
//! the key unchanged may answer with such a value. So the node that sends the answer can take the value from the map,
//! unless a later write has replaced it. No client gets a note.

use crate::kv::state::State;
use crate::kv::{ActionAnswer, ActionError, Answer, Op, Versioned};
use synod_proto::kv::command::VALUE_BYTES_MAX;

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
                    // Only a settle can also get this answer, and it names no keys from which a value could be
                    // restored.
                    _ => &[],
                };

                let mut bytes = 0;
                for (index, answer) in done.answers.iter_mut().enumerate() {
                    if let ActionAnswer::Found { value, .. } = answer
                        && is_note(value)
                    {
                        let stored = current(actions.get(index).map(|action| action.key().as_ref()), value);
                        bytes += stored.map_or(0, |stored| stored.string().len());
                        match stored {
                            Some(stored) if bytes <= VALUE_BYTES_MAX => *value = stored.to_versioned(),
                            _ => *answer = ActionAnswer::Failed(ActionError::TooLarge),
                        }
                    }
                }
            }
            _ => {}
        }
        true
    }
}

/// A note has `created` set to 0, which no real key has.
fn is_note(kept: &Versioned) -> bool {
    kept.created == 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::ClientLog;
    use crate::kv::{Action, Refusal, Ttl, Txn};
    use synod_proto::kv::command::SMALL_VALUE_BYTES_MAX;

    /// Runs `actions` on values of `bytes` in `a` and in `k`, which has a lease. Returns the refusal, if any,
    /// and checks that it has changed nothing.
    fn refusal_of(version: u16, bytes: usize, actions: Vec<Action>) -> Option<Refusal> {
        let txn = |actions: Vec<Action>| Op::Txn(Box::new(Txn::default().then(actions)));
        let mut log = ClientLog::new();
        let value = bytes::Bytes::from(vec![b'1'; bytes]);
        log.upgrade(version);
        log.write(txn(vec![
            Action::Grant { lease: "lease".into(), ttl_ms: 60_000 },
            Action::PutWithLease { key: "k".into(), value: value.clone(), lease: "lease".into() },
            Action::put("a", value),
        ]));
        let revision = log.state.revision();
        let refusal = log.try_write(txn(actions)).err();
        assert!(refusal.is_none() || log.state.revision() == revision);
        refusal
    }

    #[test]
    fn a_transaction_that_would_destroy_a_value_which_it_cannot_return_is_refused_whole() {
        let key = || "k".into();
        let lease = || "lease".into();
        for (action, destroys) in [
            (Action::del("k"), true),
            (Action::put("k", ""), true),
            (Action::PutWithLease { key: key(), value: key(), lease: lease() }, true),
            (Action::SetRange { key: key(), offset: 0, part: key() }, true),
            (Action::Expire { key: key(), ttl: Ttl::At(1) }, true),
            (Action::Revoke { lease: lease() }, true),
            (Action::Expire { key: key(), ttl: Ttl::Never }, false),
            (Action::SetRange { key: key(), offset: 0, part: "".into() }, false),
            (Action::Append { key: key(), suffix: key() }, false),
            (Action::Add { key: key(), by: 1 }, false),
            (Action::del("a"), false),
        ] {
            // A value above 1 MiB never fits, and the second one of 1 MiB no longer does.
            for bytes in [SMALL_VALUE_BYTES_MAX + 1, SMALL_VALUE_BYTES_MAX] {
                let first = (bytes == SMALL_VALUE_BYTES_MAX).then(|| Action::get("a"));
                let actions = || first.iter().cloned().chain([Action::get("k"), action.clone()]).collect();
                assert_eq!(refusal_of(5, bytes, actions()), destroys.then_some(Refusal::TooLarge), "{action:?}");
                assert!(!destroys || refusal_of(4, bytes, actions()).is_none(), "old logs replay as they ran");
            }
        }
        assert_eq!(refusal_of(5, SMALL_VALUE_BYTES_MAX, vec![Action::get("k"), Action::del("k")]), None);
    }
}
