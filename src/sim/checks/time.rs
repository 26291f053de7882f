//! Checks the promises about real time:
//! * `no-early-expiry`: A key or lease lives for its TTL after its request first reached a node. The only allowances are
//!   the error of clock rates, and the rounding to milliseconds.
//! * `reads-wait-for-expiry`: A read that arrives after a key's TTL has passed does not return the key. Each change of the
//!   leader in between may lose a few seconds.
//! * `uncertain-write-is-decided`: If a read does not show a write, and arrived after the write's deadline, the write
//!   never takes effect. The deadline is an election timeout after the earlier of two times: the write's proposal, and
//!   two seconds after its last attempt reached a node.
//! * `dates-by-majority`: The earliest date of an entry is not ahead of the true date.
//! * `log-time-never-falls`: An entry that takes effect is not stamped before the entries that precede it.

use super::expected::Expected;
use super::verdict::{CheckResult, fail};
use super::write_names::name_of;
use crate::node::clock::{WALL_CLOCK_ERROR_MS, true_unix_ms};
use crate::report::Violation;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::kv::State;
use synod_engine::machine::Settings;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, LogTime, NodeId, Slot};
use synod_proto::kv::{Answer, Command, Done, EntryContent, Op, Stamp};
use synod_proto::wire::{Request, RequestOp};

const MILLION: u32 = 1_000_000;
/// Stamps are whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);
/// The age limit of a forwarded write, of a write in the leader's queue, and of a wall clock reading.
const MESSAGE_AGE: Duration = Duration::from_secs(1);
/// Downtime that one election may leave uncounted: the margin, and at both ends the error and age of wall clock readings.
const LOST_PER_ELECTION: Duration = Duration::from_millis(4_200);

/// How wrong the clocks of a world may be.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClockErrors {
    /// Bound on the error of the clocks that log time runs by, in millionths.
    pub(crate) rate_ppm: u32,
    /// Whether the wall clocks of a minority, or of a single voter, may jump.
    pub(crate) has_jumps: bool,
}

/// The real times of requests, entries and TTLs.
#[derive(Debug)]
pub(super) struct TimeCheck {
    pub(super) errors: ClockErrors,
    pub(super) election_timeout: Duration,
    /// Whether the cluster has, or has had, a single voter.
    pub(super) is_single_voter: bool,
    /// When each write first reached a node, and when its last attempt did.
    writes: BTreeMap<(u128, u64, u64), (Time, Time)>,
    /// When each entry was first sent or written, by slot and checksum.
    created: BTreeMap<(Slot, u32), Time>,
    /// The slots at which the ballot of the state rose, and when the first of them was created.
    barriers: Vec<Slot>,
    /// The latest arrival of any linearizable read that was answered.
    last_read: Time,
    /// The TTLs that are running.
    running: BTreeMap<Holder, Lifetime>,
    /// Every value that had a TTL, by key and version.
    past: BTreeMap<(Bytes, u64), Lifetime>,
    /// The lease of every value that had one, by key and version.
    attached: BTreeMap<(Bytes, u64), Bytes>,
    /// The grants and renewals of each lease, in order.
    renewals: BTreeMap<Bytes, Vec<Lifetime>>,
}

/// What has a TTL.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Holder {
    Key(Bytes),
    Lease(Bytes),
}

/// A TTL in real time.
#[derive(Clone, Copy, Debug)]
struct Lifetime {
    expiry: LogTime,
    slot: Slot,
    /// The key must live until this time.
    until: Time,
    /// A read that arrives after this time must not return it.
    gone_by: Time,
}

/// A duration on a clock that may run slow by an eighth, as the timers of nodes may.
fn on_slow_clock(span: Duration) -> Duration {
    span + span / 8 + ROUNDING
}

impl TimeCheck {
    pub(super) fn new(nodes: usize) -> TimeCheck {
        TimeCheck {
            errors: ClockErrors::default(),
            election_timeout: Settings::new(NodeId(1), Vec::new()).election_timeout,
            is_single_voter: nodes == 1,
            writes: BTreeMap::new(),
            created: BTreeMap::new(),
            barriers: Vec::new(),
            last_read: Time::ZERO,
            running: BTreeMap::new(),
            past: BTreeMap::new(),
            attached: BTreeMap::new(),
            renewals: BTreeMap::new(),
        }
    }

    /// A node reads a client's request at `now`.
    pub(super) fn on_request(&mut self, request: &Request, now: Time) {
        if request.op.write().is_some() {
            let times = self.writes.entry(name_of(request.writer, request.number));
            let (first, last) = times.or_insert((now, now));
            *first = now.min(*first);
            *last = now.max(*last);
        }
    }

    /// A node sends or writes an entry.
    pub(super) fn on_entry(&mut self, slot: Slot, entry: &Entry, now: Time) {
        let created = self.created.entry((slot, entry.crc)).or_insert(now);
        *created = now.min(*created);
    }

    /// Checks the stamp of an entry that is not void, and the expiries that it causes, before `before` applies it.
    /// Returns when the entry was created, if that is known.
    pub(super) fn begin_entry(
        &mut self,
        before: &State,
        entry: &Entry,
        stamp: Stamp,
        content: &EntryContent,
    ) -> Result<Option<Time>, Violation> {
        let slot = before.applied().next();
        let Some(created) = self.created.get(&(slot, entry.crc)).copied() else {
            return Ok(None);
        };
        // A new cluster's first entries have no ballot, and no data.
        if stamp.ballot == Ballot::ZERO {
            return Ok(Some(created));
        }

        if stamp.ballot > before.timeline().ballot {
            self.barriers.push(slot);
        }
        if !entry.is_unstamped() && !matches!(content, EntryContent::Part(_)) {
            self.check_stamp(before, stamp, content, created)?;
            self.check_expiries(slot, stamp.time, created)?;
        }
        Ok(Some(created))
    }

    /// Checks that the stamp of an entry does not move log time back, and that its date is not too far ahead of the
    /// true date.
    fn check_stamp(&self, before: &State, stamp: Stamp, content: &EntryContent, created: Time) -> CheckResult {
        let slot = before.applied().next();
        if stamp.time < before.log_time() {
            let stamp = stamp.time.0;
            let known = before.log_time().0;
            let text = format!("slot {slot} is stamped {stamp} ms, and log time was {known} ms before it");
            return fail("log-time-never-falls", text);
        }

        let Some(earliest) = &content.unix_ms() else {
            return Ok(());
        };
        let drift_ms = (MESSAGE_AGE * self.errors.rate_ppm / MILLION).as_millis() as u64;
        let ahead_ms = earliest.saturating_sub(true_unix_ms(created));
        let trusts_jumping_clock = self.is_single_voter && self.errors.has_jumps;
        if ahead_ms > WALL_CLOCK_ERROR_MS + drift_ms + 1 && !trusts_jumping_clock {
            let text = format!("the earliest date of slot {slot} is {ahead_ms} ms ahead of the true date");
            return fail("dates-by-majority", text);
        }
        Ok(())
    }

    fn check_expiries(&mut self, slot: Slot, log_time: LogTime, created: Time) -> CheckResult {
        let is_early = |lifetime: &Lifetime| lifetime.expiry <= log_time && created < lifetime.until;
        if let Some((key, lifetime)) = self.running.iter().find(|(_, lifetime)| is_early(lifetime)) {
            let early = lifetime.until.since(created);
            let set_in = lifetime.slot;
            let text = format!("slot {slot} ends the TTL that slot {set_in} gave {key:?}, {early:?} too early");
            return fail("no-early-expiry", text);
        }
        self.running.retain(|_, lifetime| lifetime.expiry > log_time);
        Ok(())
    }

    /// Checks that a write does not run after a read has shown it as missing for good, and notes the TTLs that it sets.
    /// The write has just run for the first time, in an entry that was created at `created`.
    pub(super) fn on_write(&mut self, slot: Slot, command: &Command, created: Time, after: &Expected) -> CheckResult {
        let Some((arrived, last)) = self.writes.get(&name_of(command.writer, command.number)).copied() else {
            return Ok(());
        };

        let message_age = MESSAGE_AGE.max(3 * self.election_timeout);
        let decided_at = created.min(last + on_slow_clock(2 * message_age)) + on_slow_clock(self.election_timeout);
        if self.last_read > decided_at {
            let number = command.number;
            let read = self.last_read;
            let text = format!(
                "write {number} of a client runs in slot {slot}. It was proposed at {created}, its last attempt came at \
                 {last}, and a read that arrived at {read} did not show it"
            );
            return fail("uncertain-write-is-decided", text);
        }

        self.note_lifetimes(slot, &command.op, arrived, created, after);
        Ok(())
    }

    /// Records, for each key and lease with a TTL that `op` has written, until when it must live and by when it must be
    /// gone.
    fn note_lifetimes(&mut self, slot: Slot, op: &Op, arrived: Time, created: Time, after: &Expected) {
        let keys: Vec<Bytes> = match op {
            Op::Effects(effects) => {
                effects.iter().filter_map(|effect| effect.changed_key()).map(Bytes::copy_from_slice).collect()
            }
            op => op.keys().cloned().collect(),
        };

        // A single voter trusts its own wall clock.
        let is_promised = !(self.is_single_voter && self.errors.has_jumps);
        let rate = self.errors.rate_ppm;
        let lifetime = |expiry, ttl: Duration| Lifetime {
            expiry,
            slot,
            until: if is_promised {
                arrived + ttl * MILLION / (MILLION + rate) - ROUNDING
            } else {
                Time::ZERO
            },
            gone_by: created + ttl * MILLION / (MILLION - rate) + ROUNDING,
        };

        for key in &keys {
            let known = self.running.remove(&Holder::Key(key.clone()));
            self.attached.extend(after.lease_of(key).map(|(version, id)| ((key.clone(), version), id)));
            let Some((version, expiry, ttl)) = after.ttl_of(key) else {
                continue;
            };
            let new = after.has_new_ttl(key).then(|| lifetime(expiry, ttl));
            if let Some(lifetime) = new.or(known) {
                self.running.insert(Holder::Key(key.clone()), lifetime);
                self.past.insert((key.clone(), version), lifetime);
            }
        }

        let Op::Txn(txn) = op else { return };
        for id in txn.leases() {
            let known = self.running.remove(&Holder::Lease(id.clone()));
            let Some((expiry, ttl)) = after.ttl_of_lease(id) else {
                continue;
            };
            let known = known.filter(|known| known.expiry == expiry);
            let lifetime = known.unwrap_or_else(|| lifetime(expiry, ttl));
            self.running.insert(Holder::Lease(id.clone()), lifetime);
            self.renewals.entry(id.clone()).or_default().push(lifetime);
        }
    }

    /// Notes the leases that the grace in `slot` has extended. It was created at `created`.
    pub(super) fn on_grace(&mut self, slot: Slot, created: Time, after: &Expected) {
        for (id, renewals) in &mut self.renewals {
            let (Some((expiry, ttl)), Some(&last)) = (after.ttl_of_lease(id), renewals.last()) else {
                continue;
            };
            if expiry != last.expiry {
                let gone_by = created + ttl * MILLION / (MILLION - self.errors.rate_ppm) + ROUNDING;
                let extended = Lifetime { expiry, slot, gone_by, ..last };
                renewals.push(extended);
                self.running.insert(Holder::Lease(id.clone()), extended);
            }
        }
    }

    /// The TTL of a value as of `slot`: its own, or that of its lease.
    fn lifetime_of(&self, value: &(Bytes, u64), slot: Slot) -> Option<&Lifetime> {
        match self.attached.get(value) {
            Some(id) => self.renewals.get(id)?.iter().rfind(|renewal| renewal.slot <= slot),
            None => self.past.get(value),
        }
    }

    /// Checks that the answer to a linearizable read shows no key whose TTL had passed when the read arrived, at
    /// `arrived`.
    pub(super) fn on_read(&mut self, read: &RequestOp, done: &Done, arrived: Time) -> CheckResult {
        if read.is_old_read() || self.barriers.first().is_none_or(|first| done.slot < *first) {
            return Ok(());
        }
        self.last_read = self.last_read.max(arrived);

        let shown = match (read, &done.answer) {
            (RequestOp::Get { key }, Answer::Found(value)) => vec![(key.clone(), value.version)],
            (_, Answer::Page(page)) => Vec::from_iter(page.entries.iter().map(|at| (at.key.clone(), at.value.version))),
            (_, Answer::Txn(answer)) => {
                let txn = read.read_only_txn().expect("it was read");
                let gets = if answer.held { &txn.then } else { &txn.otherwise };
                let shown = gets.iter().zip(&answer.answers);
                Vec::from_iter(shown.filter_map(|(get, answer)| Some((get.key().clone(), answer.carried()?.version))))
            }
            _ => Vec::new(),
        };

        for value in shown {
            let Some(lifetime) = self.lifetime_of(&value, done.slot) else {
                continue;
            };

            let is_between = |slot: &&Slot| lifetime.slot < **slot && **slot <= done.slot;
            let elections = self.barriers.iter().filter(is_between).count() as u32;
            let is_bounded = elections == 0 || !self.errors.has_jumps;
            if is_bounded && arrived > lifetime.gone_by + LOST_PER_ELECTION * elections {
                let key = &value.0;
                let late = arrived.since(lifetime.gone_by);
                let text = format!("a read returns {key:?} {late:?} after its TTL, and after {elections} elections");
                return fail("reads-wait-for-expiry", text);
            }
        }
        Ok(())
    }
}
