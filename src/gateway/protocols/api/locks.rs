//! Locks. The node runs the client library's [`Claim`], so HTTP clients wait in the same queue as all others.
//!
//! The client brings a lease, which owns its place in the queue and then the lock. So the node keeps nothing between two
//! requests: a repeat at any node finds the same place. Once the lease is revoked, no delayed request can take the lock.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts, Lasting, WORK_TIME_MAX};
use super::holds::{HeldLock, Hold};
use super::idempotency::hash;
use super::json::{self, bytes_field};
use super::response::{ApiError, Response};
use bytes::Bytes;
use serde::Deserialize;
use std::time::Duration;
use synod_client::lock::claim::{Claim, Step};
use synod_client::lock::{HOLDERS_MAX, PREFIX, QUEUE_PREFIX, Shortlist, TTL_MIN, holders_in, key_of};
use synod_client::{Cause, End, Failure, lease};
use synod_paxos::time::Time;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{Action, ActionAnswer, ActionError, Answer, KeyChange, Txn};
use synod_proto::wire::{Code, Served};

/// The longest name that leaves space for the keys of its queue.
const NAME_BYTES_MAX: usize = KEY_BYTES_MAX - QUEUE_PREFIX.len() - 1 - lease::ID_DIGITS;
const HOLDER_BYTES_MAX: usize = 4096;
/// The maximum wait of one HTTP request. It is bounded because the node renews the lease meanwhile, even if the client has
/// died. A channel notices that by the client's silence.
const WAIT_MS_MAX: u64 = 60_000;
/// Waiters renew their places at multiples of this time, so that many share one batch of the log.
const RENEWAL_TICK: Duration = Duration::from_millis(250);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct LockBody {
    lease: Option<String>,
    lease_base64: Option<String>,
    holder: Option<String>,
    holders: Option<u32>,
    wait_ms: Option<u64>,
    keep_place: Option<bool>,
}

/// What a request asks for.
#[derive(Debug, Default)]
pub(super) struct Wanted {
    lease: Bytes,
    holder: String,
    holders: u32,
    wait: Duration,
    /// Whether the request gives up its place in the queue if it does not get the lock.
    leaves: bool,
}

#[derive(Debug, Default)]
struct Acquire {
    key: Bytes,
    wanted: Wanted,
    /// `None`: the first operation is under way. It renews the lease, which shows its TTL, and reads the lock.
    claim: Option<Claim>,
    /// Taken from the node's state at the beginning, until the claim gets it.
    shortlist: Option<Shortlist>,
    /// What the last operation does in place of a step of the claim.
    errand: Option<Errand>,
    is_on_channel: bool,
    /// Whether the last operation has created the key of the lock or of a seat.
    has_created: bool,
    /// When the lease must be renewed, if the claim has no place in the queue, whose renewals would do that.
    renew_at: Time,
    ttl: Duration,
    /// When the wait ends.
    until: Time,
    /// When the last operation began.
    sent: Time,
    /// The revision of the last answer.
    revision: u64,
}

#[derive(Debug)]
enum Errand {
    /// Renews the lease of a claim without a place.
    Renew,
    /// Gives up the place, and the request ends without the lock.
    Leave,
    /// Revokes a lease whose seat has lost its gate. The claim would wait for that seat, and renew it for ever.
    Revoke,
    /// Removes the place that a repeated request has taken, although its lease had the lock already.
    Tidy(HeldLock, Bytes),
}

pub(super) fn lock(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    match arguments.subject.len() {
        1..=NAME_BYTES_MAX => Ok(Box::new(Acquire {
            key: key_of(&arguments.subject),
            is_on_channel: arguments.is_on_channel,
            ..Acquire::default()
        })),
        _ => Err(ApiError::bad_request(format!("a lock name must have 1 to {NAME_BYTES_MAX} bytes"))),
    }
}

fn claim_id(lease: &[u8]) -> u64 {
    hash(&[lease]) as u64
}

/// Reads the body of a request for the lock with this key.
pub(super) fn parse(key: &[u8], body: &[u8], is_on_channel: bool) -> Result<Wanted, ApiError> {
    let body: LockBody = json::read(body)?;
    let lease = bytes_field("lease", body.lease, body.lease_base64).map_err(ApiError::bad_request)?;

    // A lease that served other purposes too would keep an abandoned place, and block the queue.
    let Some(lease) = lease.filter(|lease| lease.strip_prefix(key).is_some_and(|rest| rest.starts_with(b"/"))) else {
        let prefix = String::from_utf8_lossy(key);
        let message = format!("a lock needs a lease of its own: grant one with the prefix {prefix}/ at /v1/leases");
        return Err(ApiError::bad_request(message));
    };

    let holder = body.holder.unwrap_or_default();
    if holder.len() > HOLDER_BYTES_MAX {
        return Err(ApiError::bad_request(format!("holder can have at most {HOLDER_BYTES_MAX} bytes")));
    }
    let holders = body.holders.unwrap_or(1);
    if !(1..=HOLDERS_MAX).contains(&holders) {
        return Err(ApiError::bad_request(format!("holders must be 1 to {HOLDERS_MAX}")));
    }
    // A renewal finds the lock of a seat by the last slash of its lease.
    if holders > 1 && lease[key.len() + 1..].contains(&b'/') {
        let prefix = String::from_utf8_lossy(key);
        let message = format!("with several holders, the lease can have no further slash after {prefix}/");
        return Err(ApiError::bad_request(message));
    }

    let wait = check_wait(body.wait_ms, is_on_channel)?;
    Ok(Wanted { lease, holder, holders, wait, leaves: body.keep_place == Some(false) })
}

/// The time of a `wait_ms`.
pub(super) fn check_wait(wait_ms: Option<u64>, is_on_channel: bool) -> Result<Duration, ApiError> {
    let wait_ms = wait_ms.unwrap_or(0);
    if wait_ms > WAIT_MS_MAX && !is_on_channel {
        let message = format!("wait_ms must be at most {WAIT_MS_MAX}: repeat the request to wait longer");
        return Err(ApiError::bad_request(message));
    }
    Ok(Duration::from_millis(wait_ms))
}

impl Call for Acquire {
    fn begin(&mut self, body: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        self.wanted = parse(&self.key, &body, self.is_on_channel)?;
        facts.name = None; // the lease identifies a retry, so no idempotency key is needed
        self.until = facts.context.now + self.wanted.wait;
        self.sent = facts.context.now;
        let queue = self.queue_prefix();
        let stored = facts.machine.state().stored_from(&queue);
        let stored = stored.map(|(key, value)| (key, value.collection().is_none().then(|| value.created())));
        self.shortlist = Shortlist::of(&queue, self.claim_id(), stored);
        let actions = [Action::keep_alive(self.wanted.lease.clone()), Action::get(self.key.clone())];
        Ok(CallStep::txn(Txn::default().then(actions)))
    }

    fn on_served(&mut self, served: Served, now: Time) -> Result<CallStep, ApiError> {
        let Served::Done(done) = &served else {
            return Err(ApiError::unexpected());
        };
        self.revision = done.revision;

        let answers = match &done.answer {
            Answer::Txn(txn) => &txn.answers[..],
            _ => &[],
        };
        // A claim that takes a seat revokes the gate's lease, which may not exist. Its last action writes the seat.
        self.has_created = answers.last() == Some(&ActionAnswer::Done);
        if !self.has_created
            && let Some(error) = answers.iter().find_map(ActionAnswer::own_error)
        {
            return Err(ApiError::of_action(error).at(done.revision));
        }

        match self.errand.take() {
            Some(Errand::Renew) => return self.next(now),
            Some(Errand::Leave) => {
                self.claim = None;
                return Ok(self.respond(None));
            }
            Some(Errand::Revoke) => return Err(ApiError::of_action(ActionError::NoLease).at(done.revision)),
            Some(Errand::Tidy(lock, owner)) => return Ok(self.respond(Some((lock, &owner)))),
            None => {}
        }
        // There is no claim yet when the first transaction is answered, which renews the lease and reads the lock.
        let Some(claim) = &mut self.claim else {
            return self.on_renewed(answers, now);
        };
        if has_seat_without_gate(claim, self.wanted.holders, answers) {
            self.errand = Some(Errand::Revoke);
            return Ok(CallStep::txn(Txn::of(Action::revoke(self.wanted.lease.clone()))));
        }
        claim.receive(self.sent, now, End::Done(served)).map_err(|_| ApiError::unexpected())?;
        self.next(now)
    }

    /// A user who may not use the queue competes for the lock without queueing. Any other failure ends the request,
    /// because another node may do better.
    fn on_refused(&mut self, code: Code, detail: String) -> Result<CallStep, ApiError> {
        if code == Code::Forbidden
            && let Some(Errand::Tidy(lock, owner)) = &self.errand
        {
            return Ok(self.respond(Some((lock.clone(), owner))));
        }

        let end = End::NotDone(Failure { cause: Cause::Code(code), tries: 1, detail: String::new(), reason: None });
        if let Some(claim) = &mut self.claim
            && code == Code::Forbidden
            && self.errand.is_none()
            && claim.receive(self.sent, self.sent, end).is_ok()
        {
            return self.next(self.sent);
        }
        Err(ApiError::of_code(code, detail))
    }

    fn on_unknown(&mut self, code: Code) -> Result<CallStep, ApiError> {
        Err(ApiError::unknown(code, "the lease may have the lock; repeat the request, or revoke the lease"))
    }

    fn lasting(&self) -> Option<Lasting> {
        Some(Lasting::Wait)
    }

    fn keeps_place(&self) -> bool {
        true
    }

    fn is_woken_by(&self, change: &KeyChange) -> bool {
        change.value.is_none()
    }

    fn on_wake(&mut self, removal: Option<&KeyChange>, now: Time) -> Result<CallStep, ApiError> {
        let claim = self.claim.as_mut().ok_or_else(ApiError::unexpected)?;
        match removal {
            Some(removal) => claim.on_change(removal),
            None => claim.retry(),
        }
        self.next(now)
    }
}

impl Acquire {
    fn queue_prefix(&self) -> Vec<u8> {
        [QUEUE_PREFIX.as_bytes(), &self.key[PREFIX.len()..], b"/"].concat()
    }

    fn held(&self, seat: u32, token: u64) -> HeldLock {
        HeldLock { key: self.key.clone(), holders: self.wanted.holders, seat, token }
    }

    fn claim_id(&self) -> u64 {
        claim_id(&self.wanted.lease)
    }

    /// Handles the answers to the first transaction, which has renewed the lease and read the lock. Responds at once if
    /// this lease holds the lock already, and otherwise begins to claim it.
    fn on_renewed(&mut self, answers: &[ActionAnswer], now: Time) -> Result<CallStep, ApiError> {
        let [ActionAnswer::Number(ttl_ms), lock] = answers else {
            return Err(ApiError::unexpected());
        };

        self.ttl = Duration::from_millis(ttl_ms.unsigned_abs());
        if self.ttl < TTL_MIN {
            let message = format!("the lease of a lock needs a ttl_ms of at least {}", TTL_MIN.as_millis());
            return Err(ApiError::bad_request(message));
        }

        self.renew_at = self.sent + self.ttl / 3;
        let Wanted { lease, holder, holders, .. } = &self.wanted;
        let claim = Claim::with_holders(self.key.clone(), *holders, holder, self.claim_id(), self.ttl);
        match lock {
            ActionAnswer::Found { value, .. } if *holders == 1 && claim.is_own(&value.value) => {
                Ok(self.respond(Some((self.held(1, value.created), &value.value))))
            }
            _ => {
                self.claim = Some(claim.queued().with_lease(lease).with_shortlist(self.shortlist.take()));
                self.next(now)
            }
        }
    }

    /// Takes the next step of the claim: responds with the lock, sends a request, or waits for the removal of a key.
    /// When the client's time to wait is over, it responds without the lock.
    fn next(&mut self, now: Time) -> Result<CallStep, ApiError> {
        let claim = self.claim.as_mut().ok_or_else(ApiError::unexpected)?;
        self.sent = now;

        let has_place = claim.ticket().is_some();
        Ok(match claim.next(now) {
            // The transaction that takes the lock also leaves the queue. One that only finds it taken does not.
            Step::Done(hold) if !self.has_created => {
                self.errand = Some(Errand::Tidy(self.held(hold.seat(), hold.token()), hold.value().clone()));
                CallStep::txn(Txn::of(Action::del(lease::id(self.queue_prefix(), self.claim_id()))))
            }
            Step::Done(hold) => self.respond(Some((self.held(hold.seat(), hold.token()), hold.value()))),
            Step::Run(_) if now > self.until + WORK_TIME_MAX => {
                return Err(ApiError::of_code(Code::Busy, "the queue of the lock could not be read in time".into()));
            }
            Step::Wait { .. } if now >= self.until => {
                let leave = if self.wanted.leaves { claim.leave() } else { None };
                self.errand = leave.as_ref().map(|_| Errand::Leave);
                leave.map_or_else(|| self.respond(None), CallStep::Ask)
            }
            _ if !has_place && now >= self.renew_at => {
                self.errand = Some(Errand::Renew);
                self.renew_at = now + self.ttl / 3;
                CallStep::txn(Txn::of(Action::keep_alive(self.wanted.lease.clone())))
            }
            Step::Run(op) => CallStep::Ask(op),
            Step::Wait { after, until } => {
                let looks_at = if has_place { tick_before(until, now) } else { until.min(self.renew_at) };
                let after = after.unwrap_or(self.revision);
                CallStep::AwaitChange { range: claim.watched_range(), after, until: looks_at.min(self.until) }
            }
        })
    }

    /// `held`: the lock, and the value of the holder's key.
    fn respond(&self, held: Option<(HeldLock, &Bytes)>) -> CallStep {
        CallStep::Respond(Response::json(|object| {
            object.value("held", &held.is_some());
            if let Some((lock, owner)) = held {
                object.value("token", &lock.token);
                object.value("owner", &String::from_utf8_lossy(owner));
                object.bytes("key", &lock.own_key());
                object.value("seat", &lock.seat);
                object.value("hold", &Hold { lease: self.wanted.lease.clone(), lock: Some(lock) }.encode());
            } else if let Some(joined) = self.claim.as_ref().and_then(Claim::ticket) {
                object.value("joined", &joined);
            }
            object.value("ttl_ms", &self.ttl.as_millis());
            object.value("revision", &self.revision);
        }))
    }
}

/// Whether these answers to a claim's look at all seats, and then at the gate, show that it has a seat which the gate does not admit.
fn has_seat_without_gate(claim: &Claim, holders: u32, answers: &[ActionAnswer]) -> bool {
    let is_shut = match answers.last() {
        Some(ActionAnswer::Found { value, .. }) => holders_in(&value.value) != Some(holders),
        gate => gate == Some(&ActionAnswer::Absent),
    };
    let mut seats = answers.iter().rev().skip(1).take(holders as usize);
    holders > 1
        && is_shut
        && seats.any(|seat| matches!(seat, ActionAnswer::Found { value, .. } if claim.is_own(&value.value)))
}

/// The last tick up to `due`, unless that has passed.
fn tick_before(due: Time, now: Time) -> Time {
    let tick = Time(due.0 - due.0 % RENEWAL_TICK.as_nanos() as u64);
    if tick > now { tick } else { due }
}
