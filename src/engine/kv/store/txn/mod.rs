//! What a transaction does to the map. Deciding it changes nothing; its changes are committed afterwards, in one revision.
//!
//! * `conditions`: which list of actions runs.
//! * `actions`: what each action does to keys. `lease_actions`: what it does to leases.
//! * `changes`: the result of all actions, and its commit.
//!
//! A transaction is one command in one entry, so nothing runs between its conditions and its actions. One that only
//! reads has no effect to order, so it needs no entry.

mod actions;
pub(in crate::kv) mod changes;
mod conditions;
mod lease_actions;
#[cfg(test)]
mod tests;

use super::Store;
use super::clock::Clock;
use changes::Changes;
use synod_paxos::ids::LogTime;
use synod_proto::kv::command::{Refusal, SMALL_VALUE_BYTES_MAX};
use synod_proto::kv::txn::{Action, TXN_BYTES_MAX, Txn, TxnAnswer};

impl Store {
    /// Decides a transaction: its answer and its changes. It is refused if it would read the value of a collection, or
    /// break `unread-values-stay`.
    ///
    /// The keys and leases that are due at `absent_by` count as absent, although they are stored. Only a transaction that
    /// does not write can meet any.
    pub(in crate::kv) fn decide_txn<'a, B: AsRef<[u8]>>(
        &self,
        txn: &'a Txn<B>,
        clock: Clock,
        absent_by: Option<LogTime>,
    ) -> Result<(TxnAnswer, Changes<'a>), Refusal> {
        let held = self.conditions_hold(txn, absent_by)?;
        let (answers, changes) = actions::run(self, if held { &txn.then } else { &txn.otherwise }, clock, absent_by)?;
        Ok((TxnAnswer { held, answers }, changes))
    }

    /// Splits the large strings into which a transaction will write (`strings-split-in-place`). Must precede its decision.
    pub(in crate::kv) fn split_strings_of<B: AsRef<[u8]>>(&mut self, txn: &Txn<B>) {
        if !txn.actions().any(|action| self.bytes_split_by(action).is_some()) {
            return;
        }
        let Ok(held) = self.conditions_hold(txn, None) else { return };

        let mut large_bytes = 0;
        for action in if held { &txn.then } else { &txn.otherwise } {
            let Some(bytes) = self.bytes_split_by(action) else { continue };
            // A transaction may rewrite only so many large values. Its further edits of them fail, and need no pages.
            if bytes > SMALL_VALUE_BYTES_MAX {
                if large_bytes + bytes > TXN_BYTES_MAX {
                    continue;
                }
                large_bytes += bytes;
            }
            self.split_string(action.key().as_ref());
        }
    }

    /// The length of the stored string that `action` would split; `None`: it splits none.
    fn bytes_split_by<B: AsRef<[u8]>>(&self, action: &Action<B>) -> Option<usize> {
        let (Action::Append { key, .. } | Action::SetRange { key, .. }) = action else { return None };
        Some(self.get(key.as_ref())?.string().unsplit()?.len())
    }

    fn conditions_hold<B: AsRef<[u8]>>(&self, txn: &Txn<B>, absent_by: Option<LogTime>) -> Result<bool, Refusal> {
        for condition in &txn.conditions {
            if !self.holds(condition, absent_by)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
