//! What a client does with a lock or a lease that it has: it renews it, waits for its end, and releases it.
//!
//! A node keeps nothing between two requests, so the client brings a [`Hold`], which names the lease and the lock. It needs
//! no signature, because its operations are authorized like any others.
//!
//! A seat must be renewed together with its gate (`gate-outlives-seats`), so renewing its lease alone is not enough.

use super::arguments::Arguments;
use super::call::{Call, CallStep, Facts, Lasting, WORK_TIME_MAX};
use super::json::{self, Bounded};
use super::locks::check_wait;
use super::response::{ApiError, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut, Bytes};
use serde::Deserialize;
use std::collections::VecDeque;
use std::time::Duration;
use synod_client::lock::{HOLDERS_MAX, PREFIX, Seats, holders_in, seat_key};
use synod_paxos::time::Time;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, ActionAnswer, Answer, Condition, Done, KeyChange, Range, Test, Txn, TxnAnswer};
use synod_proto::wire::{Code, Served};

/// The most holds in one request.
const RENEWALS_MAX: usize = 500;
/// The most holds in one transaction. A seat takes two renewals and two gets.
const BATCH_MAX: usize = ACTIONS_MAX / 4;
/// The bytes of an encoded hold before its lease.
const HEAD_BYTES: usize = 14;
pub(super) const NOT_A_HOLD: &str = "this is not the hold from the response to a lock request";

/// A lease, and the lock that it has got.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hold {
    pub(super) lease: Bytes,
    /// `None`: it is a plain lease.
    pub(super) lock: Option<HeldLock>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct HeldLock {
    /// The lock's own key, with which the id of the lease begins. It is the gate if there are several holders.
    pub(super) key: Bytes,
    pub(super) holders: u32,
    pub(super) seat: u32,
    pub(super) token: u64,
}

impl HeldLock {
    /// The key that belongs to this holder alone.
    pub(super) fn own_key(&self) -> Bytes {
        if self.holders == 1 {
            self.key.clone()
        } else {
            seat_key(&self.key[PREFIX.len()..], self.seat)
        }
    }

    fn seats(&self) -> Option<Seats> {
        (self.holders > 1).then(|| Seats::new(self.key.clone(), self.holders, Duration::ZERO))
    }

    /// The conditions under which the lock is still held.
    pub(super) fn conditions(&self) -> impl Iterator<Item = Condition> {
        let is_own = Condition { key: self.own_key(), test: Test::Version(self.token) };
        [is_own].into_iter().chain(self.seats().map(|seats| seats.is_admitted()))
    }

    /// Reads the keys of [`HeldLock::conditions`].
    fn gets(&self) -> impl Iterator<Item = Action> {
        self.conditions().map(|condition| Action::get(condition.key))
    }

    /// Takes the answers to [`HeldLock::gets`], and returns whether they show that the lock is lost.
    fn is_lost(&self, answers: &mut impl Iterator<Item = ActionAnswer>) -> bool {
        let is_replaced = match answers.next() {
            Some(ActionAnswer::Found { value, .. }) => value.version != self.token,
            answer => answer == Some(ActionAnswer::Absent),
        };
        if self.holders == 1 {
            return is_replaced;
        }

        let is_shut_out = match answers.next() {
            Some(ActionAnswer::Found { value, .. }) => holders_in(&value.value) != Some(self.holders),
            answer => answer == Some(ActionAnswer::Absent),
        };
        is_replaced || is_shut_out
    }
}

impl Hold {
    /// The text for the client: the token, the number of holders, the seat, the length of the lock's key, and the lease.
    pub(super) fn encode(&self) -> String {
        let mut bytes = Vec::with_capacity(HEAD_BYTES + self.lease.len());
        match &self.lock {
            Some(lock) => {
                bytes.put_u64(lock.token);
                bytes.put_u16(lock.holders as u16);
                bytes.put_u16(lock.seat as u16);
                bytes.put_u16(lock.key.len() as u16);
            }
            None => bytes.put_bytes(0, HEAD_BYTES),
        }
        bytes.extend_from_slice(&self.lease);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    pub(super) fn parse(text: &[u8]) -> Result<Hold, ApiError> {
        Hold::decode(text).ok_or_else(|| ApiError::bad_request(NOT_A_HOLD))
    }

    pub(super) fn decode(text: &[u8]) -> Option<Hold> {
        let mut bytes = Bytes::from(URL_SAFE_NO_PAD.decode(text).ok()?);
        if !(HEAD_BYTES + 1..=HEAD_BYTES + KEY_BYTES_MAX).contains(&bytes.len()) {
            return None;
        }

        let token = bytes.get_u64();
        let holders = u32::from(bytes.get_u16());
        let seat = u32::from(bytes.get_u16());
        let key_bytes = usize::from(bytes.get_u16());
        if token == 0 {
            return Some(Hold { lease: bytes, lock: None });
        }

        let key = bytes.slice_ref(bytes.get(..key_bytes)?);
        let is_valid = token <= 1 << 62
            && holders <= HOLDERS_MAX
            && (1..=holders).contains(&seat)
            && key.starts_with(PREFIX.as_bytes());
        is_valid.then_some(Hold { lease: bytes, lock: Some(HeldLock { key, holders, seat, token }) })
    }

    /// The conditions under which the client still has the lock, or the plain lease.
    fn conditions(&self) -> Vec<Condition> {
        match &self.lock {
            Some(lock) => lock.conditions().collect(),
            None => vec![Condition { key: self.lease.clone(), test: Test::Lease }],
        }
    }

    fn renewals(&self) -> impl Iterator<Item = Action> {
        let gate = self.lock.as_ref().and_then(HeldLock::seats).map(|seats| seats.renew_gate());
        [Action::keep_alive(self.lease.clone())].into_iter().chain(gate)
    }
}

fn txn_of(served: Served) -> Result<(u64, TxnAnswer), ApiError> {
    match served {
        Served::Done(Done { revision, answer: Answer::Txn(answer), .. }) => Ok((revision, answer)),
        _ => Err(ApiError::unexpected()),
    }
}

fn verdict(is_held: bool, revision: u64) -> CallStep {
    CallStep::Respond(Response::json(|object| {
        object.value("held", &is_held);
        object.value("revision", &revision);
    }))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct RenewalsBody {
    holds: Bounded<String>,
}

/// Renews many holds with one or two transactions. If some are lost, it finds out which, and tries again with the others.
#[derive(Debug, Default)]
struct Renew {
    /// Whether the path names the only hold, whose loss is then an error.
    is_in_path: bool,
    /// The number of holds in the request.
    count: usize,
    /// The holds that are neither renewed nor lost yet, with their indexes.
    open: VecDeque<(usize, Hold)>,
    /// The next transaction renews only the first of them, because one of them has spoilt a shared one.
    is_one_by_one: bool,
    lost: Vec<usize>,
    revision: u64,
    /// No operation begins after this time.
    until: Time,
}

pub(super) fn renew_all(_: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(Renew::default()))
}

pub(super) fn renew(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let open = [(0, Hold::parse(&arguments.subject)?)].into();
    Ok(Box::new(Renew { is_in_path: true, open, ..Renew::default() }))
}

pub(super) fn parse_renewals(body: &[u8]) -> Result<Vec<Hold>, ApiError> {
    let RenewalsBody { holds: Bounded(holds) } = json::read(body)?;
    if !(1..=RENEWALS_MAX).contains(&holds.len()) {
        return Err(ApiError::bad_request(format!("holds must have 1 to {RENEWALS_MAX} items")));
    }
    holds.iter().map(|hold| Hold::parse(hold.as_bytes())).collect()
}

impl Renew {
    fn batch_len(&self) -> usize {
        if self.is_one_by_one { 1 } else { self.open.len().min(BATCH_MAX) }
    }

    fn next(&mut self) -> Result<CallStep, ApiError> {
        if self.open.is_empty() {
            return self.respond();
        }

        // A plain lease needs no condition: among renewals alone, one that fails rolls nothing back.
        let batch = || self.open.iter().take(self.batch_len()).map(|(_, hold)| hold);
        let locks = || batch().filter_map(|hold| hold.lock.as_ref());
        let txn = Txn::when(locks().flat_map(HeldLock::conditions)).then(batch().flat_map(Hold::renewals));
        Ok(CallStep::txn(if self.batch_len() > 1 {
            txn.otherwise(locks().flat_map(HeldLock::gets))
        } else {
            txn
        }))
    }

    fn respond(&mut self) -> Result<CallStep, ApiError> {
        if !self.is_in_path {
            self.lost.sort_unstable();
            return Ok(CallStep::Respond(Response::json(|object| {
                object.value("lost", &self.lost);
                object.value("revision", &self.revision);
            })));
        }
        if self.lost.is_empty() {
            Ok(verdict(true, self.revision))
        } else {
            Err(ApiError::lost().at(self.revision))
        }
    }

    fn lose_first(&mut self) {
        self.lost.extend(self.open.pop_front().map(|(index, _)| index));
    }
}

impl Call for Renew {
    fn begin(&mut self, body: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        facts.name = None; // a repeat must renew again
        self.until = facts.context.now + WORK_TIME_MAX;
        if !self.is_in_path {
            self.open = parse_renewals(&body)?.into_iter().enumerate().collect();
        }
        self.count = self.open.len();
        self.next()
    }

    fn on_served(&mut self, served: Served, now: Time) -> Result<CallStep, ApiError> {
        let (revision, TxnAnswer { held, answers }) = txn_of(served)?;
        self.revision = revision;
        let mut answers = answers.into_iter();

        if held {
            for (index, hold) in self.open.drain(..self.batch_len()) {
                let own_answers = answers.by_ref().take(hold.renewals().count());
                if own_answers.filter(|answer| !matches!(answer, ActionAnswer::Number(_))).count() > 0 {
                    self.lost.push(index);
                }
            }
        } else if self.batch_len() == 1 {
            self.lose_first();
        } else {
            let lost_before = self.lost.len();
            // Those beyond the batch have no answers, and so stay.
            self.open.retain(|(index, hold)| {
                let is_lost = hold.lock.as_ref().is_some_and(|lock| lock.is_lost(&mut answers));
                self.lost.extend(is_lost.then_some(*index));
                !is_lost
            });
            // The values may have been too large for the answer.
            self.is_one_by_one = self.lost.len() == lost_before;
        }

        if now > self.until && !self.open.is_empty() {
            return Err(ApiError::of_code(Code::Busy, "the holds could not be renewed in time".into()));
        }
        self.next()
    }

    /// A hold whose key has become a collection, or is forbidden by now, must not take the others with it.
    fn on_refused(&mut self, code: Code, detail: String) -> Result<CallStep, ApiError> {
        let concerns_one = code == Code::WrongType || (code == Code::Forbidden && self.count > 1);
        if !concerns_one {
            return Err(ApiError::of_code(code, detail));
        }

        if self.batch_len() == 1 {
            self.lose_first();
        }
        self.is_one_by_one = true;
        self.next()
    }

    fn on_unknown(&mut self, code: Code) -> Result<CallStep, ApiError> {
        Err(ApiError::unknown(code, "the renewal may have run; repeat the request"))
    }
}

/// Responds when a lock has ended, or when the time to wait is over.
#[derive(Debug)]
struct Guard {
    hold: Hold,
    wait: Duration,
    until: Time,
}

pub(super) fn guard(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    let hold = Hold::parse(&arguments.subject)?;
    let wait = check_wait(arguments.number("wait_ms")?, arguments.is_on_channel)?;
    if hold.lock.is_none() && !wait.is_zero() {
        return Err(ApiError::bad_request(
            "wait_ms needs the hold of a lock: only a renewal notices the end of a lease",
        ));
    }
    Ok(Box::new(Guard { hold, wait, until: Time::ZERO }))
}

impl Guard {
    fn check(&self) -> CallStep {
        CallStep::txn(Txn::when(self.hold.conditions()))
    }
}

impl Call for Guard {
    fn begin(&mut self, _: Bytes, facts: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        facts.name = None;
        self.until = facts.context.now + self.wait;
        Ok(self.check())
    }

    fn on_served(&mut self, served: Served, now: Time) -> Result<CallStep, ApiError> {
        let (revision, answer) = txn_of(served)?;
        match &self.hold.lock {
            Some(lock) if answer.held && now < self.until => {
                let range = lock.seats().map_or_else(|| Range::of_key(lock.key.clone()), |seats| seats.range());
                Ok(CallStep::AwaitChange { range, after: revision, until: self.until })
            }
            _ => Ok(verdict(answer.held, revision)),
        }
    }

    fn lasting(&self) -> Option<Lasting> {
        Some(Lasting::Wait)
    }

    fn is_woken_by(&self, change: &KeyChange) -> bool {
        self.hold.lock.as_ref().is_some_and(|lock| change.key == lock.key || change.key == lock.own_key())
    }

    fn on_wake(&mut self, _: Option<&KeyChange>, _: Time) -> Result<CallStep, ApiError> {
        Ok(self.check())
    }
}

/// Revokes the lease. After the last seat it also removes the gate, so that other contenders need not wait for its expiry.
#[derive(Debug)]
struct Release {
    hold: Hold,
    /// Whether the hold had lasted, and the revision of the release. `None`: the lease is not revoked yet.
    released: Option<(bool, u64)>,
}

pub(super) fn release(arguments: &Arguments<'_>) -> Result<Box<dyn Call>, ApiError> {
    Ok(Box::new(Release { hold: Hold::parse(&arguments.subject)?, released: None }))
}

impl Release {
    /// Once the lease is revoked, a failure only leaves the gate to expire.
    fn verdict_or(&self, error: ApiError) -> Result<CallStep, ApiError> {
        self.released.map(|(was_held, revision)| verdict(was_held, revision)).ok_or(error)
    }
}

impl Call for Release {
    fn begin(&mut self, _: Bytes, _: &mut Facts<'_, '_>) -> Result<CallStep, ApiError> {
        let revoke = || [Action::Revoke { lease: self.hold.lease.clone() }];
        Ok(CallStep::txn(Txn::when(self.hold.conditions()).then(revoke()).otherwise(revoke())))
    }

    fn on_served(&mut self, served: Served, _: Time) -> Result<CallStep, ApiError> {
        if self.released.is_none() {
            let (revision, answer) = txn_of(served)?;
            self.released = Some((answer.held, revision));
            if let Some(seats) = self.hold.lock.as_ref().and_then(HeldLock::seats) {
                return Ok(CallStep::txn(seats.remove_unused_gate()));
            }
        }
        self.verdict_or(ApiError::unexpected())
    }

    fn on_refused(&mut self, code: Code, detail: String) -> Result<CallStep, ApiError> {
        self.verdict_or(ApiError::of_code(code, detail))
    }

    fn on_unknown(&mut self, code: Code) -> Result<CallStep, ApiError> {
        self.verdict_or(ApiError::of_code(code, String::new()))
    }
}
