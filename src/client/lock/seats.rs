//! Locks that admit several holders.
//!
//! Each holder has a *seat*: a key of its own, which works like the key of a plain lock. Meanwhile the lock's own key is the
//! *gate*, with the value `holders=N`. To a contender with another number, or one that knows nothing of seats, the gate is
//! a holder to wait for.
//!
//! `holders-within-limit`: All processes that count the lock as held at one moment have asked for the same number of holders,
//! and are no more than that.
//!
//! `gate-outlives-seats`: The gate does not expire before any seat. Its lease has the longest TTL of all holders, and each
//! renewal of a seat also renews the gate.
//!
//! A claim grants that lease again when it takes a seat, which changes the gate's version. So a condition on that version
//! proves that no holder has joined since the claim read their TTLs.

use super::expiring::Expiring;
use super::key_of;
use crate::lease::write;
use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::query::end_of_prefix;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::kv::{Action, Condition, Range, Test, Txn, Versioned};
use synod_proto::wire::RequestOp;

/// The maximum number of holders of one lock. Each request of a claim reads all seats.
pub const HOLDERS_MAX: u32 = 256;

/// Stands between the lock's key and the number of a seat. A comma sorts before the characters that are usual in names, so
/// the range from the gate to its seats contains no other locks.
const SEAT_LABEL: &str = ",seat=";
/// Follows the lock's key in the id of the gate's lease.
const GATE_LEASE_SUFFIX: &str = ",gate";
const HOLDERS_LABEL: &str = "holders=";
/// Precedes the holder's TTL in the value of a seat.
const TTL_LABEL: &str = "ttl_ms=";

/// A key that a transaction has read, with its remaining TTL in milliseconds.
pub(super) type Found = (Versioned, Option<u64>);

/// What a claim has found out about its lock.
#[derive(Debug)]
pub(super) enum Standing {
    /// The claim can try to take it.
    Free,
    /// An earlier request of the claim, whose outcome was unknown, has created this key.
    Own(Versioned),
    /// The claim must wait. The first key in its way expires after this time, unless it is renewed.
    Taken { ttl_ms: Option<u64> },
}

/// The key of a seat of the lock `name`: `lock/NAME,seat=2`. Deleting it breaks the lock of that one holder.
pub fn seat_key(name: impl AsRef<[u8]>, seat: u32) -> Bytes {
    key_below(&key_of(name), seat)
}

/// The keys of all seats of the lock `name`. Their values describe the holders.
pub fn seat_range(name: impl AsRef<[u8]>) -> Range {
    Range::of_prefix([&key_of(name), SEAT_LABEL.as_bytes()].concat())
}

/// Whether this name or key is that of a seat.
pub fn is_seat(name: &[u8]) -> bool {
    let digits = name.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
    digits > 0 && name[..name.len() - digits].ends_with(SEAT_LABEL.as_bytes())
}

/// The number of holders that a lock admits, from the value of its key. `None`: it is held as a plain lock.
pub fn holders_in(value: &[u8]) -> Option<u32> {
    str::from_utf8(value).ok()?.strip_prefix(HOLDERS_LABEL)?.parse().ok()
}

fn key_below(gate: &[u8], seat: u32) -> Bytes {
    [gate, format!("{SEAT_LABEL}{seat}").as_bytes()].concat().into()
}

/// The description of a holder in the value of its seat.
pub(super) fn describe(holder: &str, ttl: Duration) -> String {
    let separator = if holder.is_empty() { "" } else { "," };
    format!("{holder}{separator}{TTL_LABEL}{}", ttl.as_nanos().div_ceil(1_000_000))
}

/// The TTL that [`describe`] has put into the value of a seat.
fn ttl_in(value: &[u8]) -> Option<Duration> {
    let (description, _) = str::from_utf8(value).ok()?.rsplit_once(",id=")?;
    let ttl_ms: u64 = description.rsplit_once(TTL_LABEL)?.1.parse().ok()?;
    Some(Duration::from_millis(ttl_ms.min(TTL_MS_MAX)))
}

/// The seats of a lock, as one contender knows them.
#[derive(Clone, Debug)]
pub struct Seats {
    holders: u32,
    /// The gate, with the longest TTL among the contender and the holders that it has last seen.
    gate: Expiring,
    /// The gate's version at the last read. `None`: it was absent, or did not admit this contender.
    version: Option<u64>,
    /// The seat that the contender has, or tries next.
    pub(super) seat: u32,
    /// The contender's own TTL.
    ttl: Duration,
}

impl Seats {
    /// The seats of the lock with this key, for a contender with this TTL.
    pub fn new(key: Bytes, holders: u32, ttl: Duration) -> Seats {
        let lease = Some([&key, GATE_LEASE_SUFFIX.as_bytes()].concat().into());
        Seats { holders, gate: Expiring { key, lease, is_borrowed: false, ttl }, version: None, seat: 1, ttl }
    }

    /// The key of the contender's seat.
    pub(super) fn key(&self) -> Bytes {
        key_below(&self.gate.key, self.seat)
    }

    fn keys(&self) -> impl Iterator<Item = Bytes> {
        (1..=self.holders).map(|seat| key_below(&self.gate.key, seat))
    }

    /// The gate and all seats.
    pub fn range(&self) -> Range {
        let end = end_of_prefix(&[&self.gate.key, SEAT_LABEL.as_bytes()].concat());
        Range { end, ..Range::of_key(self.gate.key.clone()) }
    }

    fn gate_value(&self) -> Bytes {
        format!("{HOLDERS_LABEL}{}", self.holders).into()
    }

    /// The number of seats.
    pub(super) fn count(&self) -> usize {
        self.holders as usize
    }

    /// Reads all seats, in order.
    pub(super) fn get(&self) -> impl Iterator<Item = Action> {
        self.keys().map(Action::get)
    }

    /// Handles a read of the gate and of all seats, and chooses the contender's seat.
    pub(super) fn on_read(
        &mut self,
        gate: Option<Found>,
        seats: &[Option<Found>],
        is_own: impl Fn(&[u8]) -> bool,
    ) -> Standing {
        let taken = || seats.iter().flatten();
        let full = Standing::Taken { ttl_ms: taken().filter_map(|(_, ttl_ms)| *ttl_ms).min() };
        self.gate.ttl = taken().filter_map(|(seat, _)| ttl_in(&seat.value)).fold(self.ttl, Duration::max);
        self.version = None;

        match gate {
            Some((gate, _)) if gate.value == self.gate_value() => self.version = Some(gate.version),
            Some((_, ttl_ms)) => return Standing::Taken { ttl_ms },
            // Somebody has deleted the gate. A new one would let the former holders renew their seats.
            None if taken().next().is_some() => return full,
            None => {}
        }

        for (number, seat) in (1..).zip(seats) {
            if let Some((seat, _)) = seat
                && is_own(&seat.value)
            {
                self.seat = number;
                return Standing::Own(seat.clone());
            }
        }
        let Some((number, _)) = (1..).zip(seats).find(|(_, seat)| seat.is_none()) else {
            return full;
        };
        self.seat = number;
        Standing::Free
    }

    /// The conditions under which the contender may take its seat.
    pub(super) fn vacancy(&self) -> Vec<Condition> {
        let key = self.gate.key.clone();
        match self.version {
            Some(version) => vec![Condition { key, test: Test::Version(version) }, Condition::absent(self.key())],
            None => self.keys().chain([key]).map(Condition::absent).collect(),
        }
    }

    /// `gate-outlives-seats`: Writes the gate with a new lease, because the TTL of a lease cannot change.
    pub(super) fn write_gate(&self) -> impl Iterator<Item = Action> {
        self.gate.revoke().into_iter().chain(self.gate.create(self.gate_value()))
    }

    /// The condition that the gate still admits the contender.
    pub fn is_admitted(&self) -> Condition {
        Condition::value(self.gate.key.clone(), self.gate_value())
    }

    /// `gate-outlives-seats`
    pub fn renew_gate(&self) -> Action {
        self.gate.renew()
    }

    /// Whether giving this value to this key removes or replaces the gate.
    pub(super) fn is_gate_lost(&self, key: &[u8], value: Option<&Bytes>) -> bool {
        self.gate.key == key && value != Some(&self.gate_value())
    }

    /// The request that removes the gate if all seats are empty. Otherwise it frees the seat `own`, which a holder still has
    /// if it has lost the lock with the gate.
    pub(super) fn clean_up(&self, own: &Expiring) -> RequestOp {
        let mut txn = self.remove_unused_gate();
        txn.then.extend(own.revoke());
        write(txn.otherwise(own.revoke()))
    }

    /// The transaction that removes the gate if all seats are empty.
    pub fn remove_unused_gate(&self) -> Txn {
        Txn::when(self.keys().map(Condition::absent).chain([self.is_admitted()])).then(self.gate.remove())
    }
}
