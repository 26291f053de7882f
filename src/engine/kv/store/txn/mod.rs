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
use synod_proto::kv::command::Refusal;
use synod_proto::kv::txn::{Txn, TxnAnswer};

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
        let mut held = true;
        for condition in &txn.conditions {
            held = held && self.holds(condition, absent_by)?;
        }
        let (answers, changes) = actions::run(self, if held { &txn.then } else { &txn.otherwise }, clock, absent_by)?;
        Ok((TxnAnswer { held, answers }, changes))
    }
}
