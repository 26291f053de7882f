//! Leases: grant, keep-alive, revoke, and the two reads.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts, Freshness, action_of, page_of};
use super::holds::Hold;
use super::idempotency::Idempotency;
use super::json::{self, Object, bytes_field};
use super::list::limit_of;
use super::response::{ApiError, Response};
use crate::access::Right;
use bytes::Bytes;
use serde::Deserialize;
use std::mem;
use std::time::Duration;
use synod_client::lock::{PREFIX, Seats, key_of, seat_range};
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Answer, Condition, Done, LeaseInfo, LeaseQuery, Range, Txn};

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct GrantBody {
    ttl_ms: u64,
    prefix: Option<String>,
    prefix_base64: Option<String>,
}

/// A grant or a revocation.
#[derive(Debug)]
struct Change {
    /// `None`: a grant, until its body has arrived.
    action: Option<Action>,
    /// Whether the response has the hold of the lease.
    shows_hold: bool,
}

pub(super) fn grant(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(Change { action: None, shows_hold: arguments.is_on_channel }))
}

pub(super) fn keep_alive(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(Renewal { lease: id_of(arguments)?, stage: Stage::Renews }))
}

pub(super) fn revoke(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let lease = id_of(arguments)?;
    let action = Some(Action::Revoke { lease });
    Ok(Box::new(Change { action, shows_hold: false }))
}

fn id_of(arguments: &Arguments<'_>) -> Result<Bytes, ApiError> {
    if arguments.subject.is_empty() {
        Err(ApiError::bad_request("the path names no lease; GET /v1/leases lists them"))
    } else {
        Ok(arguments.subject.clone())
    }
}

fn new_lease(body: &[u8], facts: &mut Facts<'_, '_>) -> Result<Action, ApiError> {
    let body: GrantBody = json::read(body)?;
    let prefix = bytes_field("prefix", body.prefix, body.prefix_base64).map_err(ApiError::bad_request)?;
    // A repeat gets the first answer, which does not contain the id.
    let bits = facts.name.map_or_else(|| facts.context.shared.random_id() as u64, Idempotency::bits);
    let prefix = match prefix.as_deref() {
        None | Some([]) => facts.context.lease_prefix().unwrap_or_default(),
        Some(prefix) => prefix,
    };
    Ok(Action::Grant { lease: [prefix, format!("{bits:016x}").as_bytes()].concat().into(), ttl_ms: body.ttl_ms })
}

impl Call for Change {
    fn begin(&mut self, body: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        let action = self.action.take().map_or_else(|| new_lease(&body, facts), Ok)?;
        self.action = Some(action.clone());
        Ok(CallStep::txn(Txn::of(action)))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        let revision = done.revision;
        let (lease, name, number) = match (&self.action, action_of(done)?) {
            (Some(Action::Grant { lease, ttl_ms }), _) => (lease, "ttl_ms", *ttl_ms),
            (Some(Action::Revoke { lease }), ActionAnswer::Number(keys)) => (lease, "key_count", keys as u64),
            _ => return Err(ApiError::unexpected()),
        };

        let response = Response::json(|object| {
            object.bytes("id", lease);
            object.value(name, &number);
            if self.shows_hold {
                object.value("hold", &Hold { lease: lease.clone(), lock: None }.encode());
            }
            object.value("revision", &revision);
        });
        Ok(CallStep::Respond(match self.action {
            Some(Action::Grant { .. }) => response.created(),
            _ => response,
        }))
    }
}

/// A keep-alive. `gate-outlives-seats`: It refuses the lease of a seat, because it would leave out the gate.
///
/// This node may lag, so the cluster decides whether the lock has a gate. A lock without one costs no further operation.
#[derive(Debug)]
struct Renewal {
    lease: Bytes,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The transaction renews the lease unless its lock has a gate. The seats of that lock are in this range.
    RenewsWithoutGate(Range),
    /// The read lists the lease's keys from the first of these seats on.
    LooksForSeat(Range),
    Renews,
}

impl Renewal {
    /// The name of the lock, if the id is `lock/NAME/…`.
    fn lock_name(&self) -> Option<&[u8]> {
        let rest = self.lease.strip_prefix(PREFIX.as_bytes())?;
        Some(&rest[..rest.iter().rposition(|byte| *byte == b'/')?])
    }

    fn action(&self) -> Action {
        Action::keep_alive(self.lease.clone())
    }
}

impl Call for Renewal {
    fn begin(&mut self, _: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        if let Some(name) = self.lock_name() {
            let gate = Seats::new(key_of(name), 0, Duration::ZERO).renew_gate().key().clone();
            let seats = seat_range(name);
            // A user without the right to the gate has taken no seat, and neither has an id that leaves no space for one.
            if seats.start.len() < KEY_BYTES_MAX && facts.context.authorize(Right::Write(&key_of(name))).is_ok() {
                self.stage = Stage::RenewsWithoutGate(seats);
                return Ok(CallStep::txn(Txn::when([Condition::lease(gate)]).otherwise([self.action()])));
            }
        }
        Ok(CallStep::txn(Txn::of(self.action())))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        let answer = match (mem::replace(&mut self.stage, Stage::Renews), done.answer) {
            (Stage::RenewsWithoutGate(seats), Answer::Txn(answer)) if answer.held => {
                let query = LeaseQuery::Keys { lease: self.lease.clone(), start: seats.start.clone() };
                self.stage = Stage::LooksForSeat(seats);
                return Ok(CallStep::read(query.into(), Freshness::Linearizable));
            }
            (Stage::LooksForSeat(seats), Answer::Page(page)) => {
                if page.entries.first().is_some_and(|entry| seats.contains(&entry.key)) {
                    let message = "this lease holds a seat of a lock, so renew it with PUT /v1/holds/HOLD";
                    return Err(ApiError::bad_request(message));
                }
                return Ok(CallStep::txn(Txn::of(self.action())));
            }
            (_, Answer::Txn(mut answer)) => answer.answers.pop(),
            _ => None,
        };

        match answer {
            Some(ActionAnswer::Number(ttl_ms)) => Ok(CallStep::Respond(Response::json(|object| {
                object.bytes("id", &self.lease);
                object.value("ttl_ms", &ttl_ms.unsigned_abs());
                object.value("revision", &done.revision);
            }))),
            Some(ActionAnswer::Failed(error)) => Err(ApiError::of_action(error).at(done.revision)),
            _ => Err(ApiError::unexpected()),
        }
    }
}

fn write_lease(object: &mut Object<'_>, lease: &LeaseInfo) {
    object.bytes("id", &lease.id);
    object.value("ttl_ms", &lease.ttl_ms);
    object.value("remaining_ms", &lease.remaining_ms);
    object.value("key_count", &lease.keys);
}

fn write_end(object: &mut Object<'_>, next: Option<Bytes>, revision: u64) {
    if let Some(next) = next {
        object.bytes("next", &next);
    }
    object.value("revision", &revision);
}

/// One page of leases. The range asks for one more than the page takes, which shows where the next one begins.
#[derive(Debug)]
struct List(Range);

pub(super) fn list(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(List(Range { limit: limit_of(arguments)? as u32 + 1, ..arguments.range() })))
}

impl Call for List {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        let query = LeaseQuery::Range(self.0.clone());
        Ok(CallStep::read(query.into(), Freshness::Linearizable))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        let mut page = page_of(done.answer)?;
        if page.entries.len() == self.0.limit as usize {
            page.next = page.entries.pop().map(|entry| entry.key);
        }
        Ok(CallStep::Respond(Response::json(|object| {
            let leases = page.entries.iter().filter_map(LeaseInfo::of_entry);
            object.array("leases", leases, |object, lease| write_lease(object, &lease));
            write_end(object, page.next, done.revision);
        })))
    }
}

/// One lease with a page of its keys.
#[derive(Debug)]
struct Show {
    id: Bytes,
    start: Bytes,
    /// The answer of the first read, and its revision.
    found: Option<(LeaseInfo, u64)>,
}

pub(super) fn show(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(Show { id: id_of(arguments)?, start: arguments.bytes("start").unwrap_or_default(), found: None }))
}

impl Call for Show {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        let query = LeaseQuery::Range(Range::of_key(self.id.clone()));
        Ok(CallStep::read(query.into(), Freshness::Linearizable))
    }

    fn on_done(&mut self, done: Done) -> Result<CallStep, ApiError> {
        let page = page_of(done.answer)?;
        // The first read finds the lease, and a second one lists its keys.
        let Some((lease, revision)) = &self.found else {
            let lease = page.entries.first().and_then(LeaseInfo::of_entry);
            let lease = lease.ok_or_else(|| ApiError::of_action(ActionError::NoLease).at(done.revision))?;
            self.found = Some((lease, done.revision));

            let lease = self.id.clone();
            let start = self.start.clone();
            let query = LeaseQuery::Keys { lease, start };
            return Ok(CallStep::read(query.into(), Freshness::AtLeast(done.slot)));
        };

        Ok(CallStep::Respond(Response::json(|object| {
            write_lease(object, lease);
            object.array("keys", &page.entries, |object, entry| object.bytes("key", &entry.key));
            write_end(object, page.next, *revision);
        })))
    }
}
