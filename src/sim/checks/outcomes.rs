//! Checks what clients are told about each operation, across all of its attempts.
//!
//! A client may repeat an operation under another number, once it knows that the first one never ran. So the numbers
//! alone do not show that an operation ran twice. Each simulated operation has a name of its own in its bytes
//! ([`name_of`]).

use super::Checks;
use super::verdict::{CheckResult, fail};
use super::write_names::name_of as name_of_write;
use crate::report::narrate;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_client::lock;
use synod_paxos::Slot;
use synod_proto::kv::{Action, Command, Op};
use synod_proto::wire::Request;

/// Fills values up to their length. The name of the operation comes before it.
pub(crate) const PADDING: u8 = b'+';

/// Which operations ran, and which never will.
#[derive(Debug, Default)]
pub(super) struct Operations {
    /// The slot in which each operation ran, and the write as which it did.
    ran: BTreeMap<Bytes, (Slot, (u128, u64, u64))>,
    /// Operations of which a client was told that they did not run, and never will.
    denied: BTreeSet<Bytes>,
    transactions: u64,
    /// Whether different puts may have the same value, which then names no operation.
    has_equal_values: bool,
    /// What each number was first sent with, by client id.
    sent: BTreeMap<(u128, u64), Op>,
}

/// The name of an operation: the beginning of the value that it writes, or the key of the last action in a
/// transaction's `otherwise`. A load is named by its key and first element. Deletions, requests for a lock and
/// read-only transactions have no name.
pub(crate) fn name_of(op: &Op) -> Option<Bytes> {
    match op {
        Op::Put { value, .. } | Op::Cas { value, .. } => {
            let end = value.iter().position(|byte| *byte == PADDING);
            Some(value.slice(..end.unwrap_or(value.len())))
        }
        Op::Load(load) => load.elements.first().map(|(subkey, value)| [&load.key[..], subkey, value].concat().into()),
        Op::Txn(txn) if !txn.may_write() => None,
        Op::Txn(txn) => match txn.otherwise.last() {
            Some(Action::Get { key }) if !key.starts_with(lock::PREFIX.as_bytes()) => Some(key.clone()),
            _ => None,
        },
        Op::Del { .. }
        | Op::DelPrefix { .. }
        | Op::Open
        | Op::Close
        | Op::Settle
        | Op::Release
        | Op::LeaderLoad(_)
        | Op::Program(_)
        | Op::Effects(_) => None,
    }
}

impl Operations {
    /// Number of transactions that ran.
    pub(super) fn transactions(&self) -> u64 {
        self.transactions
    }

    /// Checks that a client never sends two different writes under one number (`number-names-one-write`). Two kinds are
    /// exempt: a keyed write has the number of its HTTP request, and a settle has the number of another write.
    pub(super) fn on_request(&mut self, request: &Request) -> CheckResult {
        let is_numbered =
            |op: &&Op| request.number > 0 && !request.is_keyed() && !matches!(op, Op::Settle | Op::Release);
        let Some(op) = request.op.write().filter(is_numbered) else {
            return Ok(());
        };

        let Request { writer, number, .. } = request;
        let first = self.sent.entry((writer.id(), *number)).or_insert_with(|| op.clone());
        if first == op {
            return Ok(());
        }

        let first = narrate::op(first);
        let op = narrate::op(op);
        fail("number-names-one-write", format!("a client's write {number} is {op}, and was {first} before"))
    }

    /// Checks a command that runs for the first time under its number: its operation must not have run under another
    /// number, and its client must not have been told that it never will.
    pub(super) fn runs(&mut self, slot: Slot, command: &Command) -> CheckResult {
        self.transactions += u64::from(matches!(command.op, Op::Txn(_)));
        if self.has_equal_values {
            return Ok(());
        }
        let Some(name) = name_of(&command.op) else {
            return Ok(());
        };

        let write = name_of_write(command.writer, command.number);
        if self.denied.contains(&name) {
            let text = format!("operation {name:?} runs in slot {slot}, and its client was told that it never will");
            return fail("never-deny-proposed-write", text);
        }

        match self.ran.insert(name.clone(), (slot, write)) {
            Some((first, before)) if before != write => {
                let text = format!("operation {name:?} runs in slot {slot}, and has run in slot {first}");
                fail("run-writes-once", text)
            }
            _ => Ok(()),
        }
    }
}

impl Checks {
    /// Clients may put the same value twice. Only the numbers of writes then show one that has run twice.
    pub(crate) fn allow_equal_values(&mut self) {
        self.operations.has_equal_values = true;
    }

    /// A client learns that an operation of this name has not run, and never will.
    ///
    /// # Errors
    /// It has run.
    pub(crate) fn on_denied(&mut self, name: &Bytes) -> CheckResult {
        if let Some((slot, _)) = self.operations.ran.get(name) {
            let text = format!("a client is told that operation {name:?} never runs, and it has run in slot {slot}");
            return self.report("never-deny-proposed-write", text);
        }
        self.operations.denied.insert(name.clone());
        Ok(())
    }

    /// A client learns that an operation of this name has run.
    pub(crate) fn on_confirmed(&mut self, name: &Bytes) -> CheckResult {
        if self.operations.ran.contains_key(name) {
            return Ok(());
        }
        let text = format!("a client is told that operation {name:?} has run, and it has not");
        self.report("done-after-apply", text)
    }
}
