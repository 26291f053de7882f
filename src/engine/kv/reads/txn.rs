//! Transactions that only read, answered from the state without an entry.
//!
//! Not here: what conditions and actions mean (`store::txn`), and when a read may be answered (`machine::clients`).

use crate::kv::state::State;
use crate::kv::store::clock::Clock;
use synod_paxos::LogTime;
use synod_proto::kv::command::Refusal;
use synod_proto::kv::txn::{Action, Test, Txn, TxnAnswer};

impl State {
    /// The answer that `txn` would get in the log. Remaining TTLs count from `now`.
    pub(crate) fn read_txn(&self, txn: &Txn, now: LogTime) -> Result<TxnAnswer, Refusal> {
        assert!(!txn.may_write(), "a transaction that may write needs an entry");
        let clock = Clock { log_time: now, ..Clock::default() };
        let absent_by = (self.has_expiry_backlog() || self.has_flushed_keys()).then(|| self.log_time());
        let (answer, _) = self.store().decide_txn(txn, clock, absent_by)?;
        Ok(answer)
    }

    /// Whether `txn` names a key or lease that is present, and will be absent once log time reaches `clock`.
    pub(crate) fn names_due_by(&self, txn: &Txn, clock: LogTime) -> bool {
        let is_lease_due = |id: &[u8]| {
            let deadline = self.store().leases().find(id).map(|lease| lease.head.deadline);
            deadline.is_some_and(|deadline| self.log_time() < deadline && deadline <= clock)
        };
        let tested = txn.conditions.iter().filter(|condition| condition.test != Test::Lease);
        let mut keys = tested.map(|condition| &condition.key).chain(txn.actions().map(Action::key));
        keys.any(|key| self.is_due_by(key, clock)) || txn.leases().any(|id| is_lease_due(id))
    }
}
