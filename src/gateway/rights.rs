//! The rights that each request needs, whichever protocol it came from.
//!
//! Every `match` is exhaustive and names all fields that could hold a key (`permit-every-key`), so a new operation
//! without a right does not compile.
//!
//! Two requests reach keys that they do not name. The list of a lease's keys is checked when its answer arrives
//! ([`of_lease_keys`]), and the leader checks a revoke (`revoke-needs-every-key`).
//!
//! Not here: which rights a user has ([`access`](crate::access)), and the rights for commands that make no request (each
//! protocol).

use crate::access::Right;
use synod_proto::kv::txn::{Description, Operation};
use synod_proto::kv::{Action, Answer, Condition, LeaseQuery, Op, Query, Subject, Txn, lock};
use synod_proto::wire::{Outcome, RequestOp, Served};

/// Calls `check` for each right that a request needs, until one is denied.
pub(crate) fn of_request<'a, E>(op: &'a RequestOp, check: &mut dyn FnMut(Right<'a>) -> Result<(), E>) -> Result<(), E> {
    check(Right::User)?;
    match op {
        RequestOp::Write(op) => of_write(op, check),
        RequestOp::Get { key }
        | RequestOp::GetStale { key, at_least: _ }
        | RequestOp::Elements { key, version: _, rank: _ } => check(Right::Read(key)),
        RequestOp::Query(query) | RequestOp::QueryStale { query, at_least: _ } => of_query(query, check),
        RequestOp::Watch { range, after: _ } => check(Right::ReadRange(range)),
        // Private parts of the status are left out for users who are no admins.
        RequestOp::Status | RequestOp::Nodes | RequestOp::Unwatch { request_id: _ } => Ok(()),
        // A program carries its user's grants, and checks them at each access. No client's frame decodes to one.
        RequestOp::ReadProgram(_) | RequestOp::ReplyPart { offset: _ } | RequestOp::WritePart(_) => Ok(()),
        RequestOp::Members(_) if !op.has_effect() => Ok(()),
        RequestOp::FinishUpgrade | RequestOp::Members(_) | RequestOp::Init(_) | RequestOp::ClusterConfig(_) => {
            check(Right::Admin)
        }
    }
}

/// Whether a request only asks for the status or the members.
pub(crate) fn is_diagnosis(op: &RequestOp) -> bool {
    matches!(op, RequestOp::Status | RequestOp::Nodes) || matches!(op, RequestOp::Members(_)) && !op.has_effect()
}

/// Whether a request lists the keys of a lease, so that its answer must pass [`of_lease_keys`].
#[inline]
pub(crate) fn lists_lease_keys(op: &RequestOp) -> bool {
    let (RequestOp::Query(query) | RequestOp::QueryStale { query, at_least: _ }) = op else { return false };
    let query = if let Query::At { query, revision: _ } = query { &**query } else { query };
    matches!(query, Query::Leases(LeaseQuery::Keys { .. }))
}

/// Calls `check` for each key that a page of a lease's keys reveals, until one is denied.
pub(crate) fn of_lease_keys<'a, E>(
    outcome: &'a Outcome,
    check: &mut dyn FnMut(Right<'a>) -> Result<(), E>,
) -> Result<(), E> {
    if let Outcome::Done(Served::Done(done) | Served::StaleDone { done, .. }) = outcome
        && let Answer::Page(page) = &done.answer
    {
        for key in page.entries.iter().map(|entry| &entry.key).chain(&page.next) {
            check(Right::Read(key))?;
        }
    }
    Ok(())
}

/// The id of the lease, if a request only creates one. The right to write that id is then all that it needs.
pub(crate) fn granted_lease(op: &RequestOp) -> Option<&[u8]> {
    let Some(Op::Txn(txn)) = op.write() else { return None };
    match (&txn.conditions[..], &txn.then[..], &txn.otherwise[..]) {
        ([], [Action::Grant { lease, .. }], []) => Some(lease),
        _ => None,
    }
}

/// The name of the lock for which a request creates a lease. The id of such a lease is `lock/NAME/…`.
pub(crate) fn claimed_lock(op: &RequestOp) -> Option<&[u8]> {
    let Some(Op::Txn(txn)) = op.write() else { return None };
    txn.actions().find_map(|action| {
        let Action::Grant { lease, .. } = action else { return None };
        let rest = lease.strip_prefix(lock::PREFIX.as_bytes())?;
        Some(&rest[..rest.iter().rposition(|byte| *byte == b'/')?])
    })
}

fn of_query<'a, E>(query: &'a Query, check: &mut dyn FnMut(Right<'a>) -> Result<(), E>) -> Result<(), E> {
    match query {
        Query::Keys(keys) | Query::Leases(LeaseQuery::OfKeys(keys)) => {
            keys.iter().try_for_each(|key| check(Right::Read(key)))
        }
        Query::Range(range) | Query::Changes { range, after: _ } | Query::Leases(LeaseQuery::Range(range)) => {
            check(Right::ReadRange(range))
        }
        Query::Leases(LeaseQuery::Keys { lease, start }) => {
            check(Right::Read(lease))?;
            // A refusal shows that a foreign key follows `start`, so a free choice of `start` would reveal its name.
            if start.is_empty() { Ok(()) } else { check(Right::Read(start)) }
        }
        Query::RevisionAt(_) => Ok(()), // no secret: every answer shows a revision
        Query::At { query, revision: _ } => of_query(query, check),
    }
}

/// Calls `check` with each right that a write needs, and stops at the first refusal.
fn of_write<'a, E>(op: &'a Op, check: &mut dyn FnMut(Right<'a>) -> Result<(), E>) -> Result<(), E> {
    match op.describe() {
        // The answer to a settled write may show a value.
        Subject::Session { opens: true } | Subject::Replies => check(Right::WriteSome),
        // Closing a session names no key. A program carries its user's grants, and checks them at each access.
        Subject::Session { opens: false } | Subject::Program(_) | Subject::Effects(_) => Ok(()),
        Subject::Key { key, value: _, expected: _, returns_value: _ } => check(Right::Write(key)),
        Subject::Collection { key, source, ttl: _, has_field_ttls: _, elements: _ } => {
            check(Right::Write(key))?;
            source.map_or(Ok(()), |source| check(Right::Write(source)))
        }
        // Rights are prefixes, so the right to write this one covers all of its keys.
        Subject::Prefix(prefix) => check(Right::Write(prefix)),
        Subject::Txn(Txn { conditions, then, otherwise, is_divisible: _ }) => {
            // A condition needs the right to read its key, because the answer shows whether it holds.
            for Condition { key, test: _ } in conditions {
                check(Right::Read(key))?;
            }
            for action in then.iter().chain(otherwise) {
                of_action(action, check)?;
            }
            Ok(())
        }
    }
}

fn of_action<'a, E>(action: &'a Action, check: &mut dyn FnMut(Right<'a>) -> Result<(), E>) -> Result<(), E> {
    let Description { target, operation, lease, name: _, value: _, ttl: _ } = action.describe();
    match operation {
        Operation::ReadKey => check(Right::Read(target)),
        Operation::WriteValue(_) | Operation::ChangeKey => {
            check(Right::Write(target))?;
            lease.map_or(Ok(()), |lease| check(Right::Write(lease)))
        }
        Operation::CreateLease | Operation::ChangeLease => check(Right::Write(target)),
    }
}
