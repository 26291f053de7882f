//! The records that make each write run exactly once, however often its client sends it.
//!
//! * [`ClientRecords`]: the clients of protocol version 2 and later. `keyed`: their writes under an idempotency key.
//! * [`session`]: the same for version 1, whose clients open a session first.
//! * `records`: the table that both of them use. `replies`: the write numbers and cached replies of one client.
//! * `users`: the numbers of the users who have written. `holdings`: how many bytes of replies each of them holds.
//!
//! From version 2 on, each write carries a deadline in log time, which is the same in all of its retries. The client's
//! record is needed only until then, so the record of a client that has left soon expires. Invariants:
//! * `run-writes-once`: A number runs at most once. A repeat gets the cached reply.
//! * `one-deadline-per-number`: A number that comes again with a different deadline is refused. *Else* a late copy of
//!   it could run after the record of the first one was dropped.
//! * `keep-client-records`: A record stays until `GRACE_MS` after the latest deadline of its writes. A late write is
//!   answered "too late" only during this grace period, while the record still shows whether it ran. After that, its
//!   outcome is unknown.
//!
//! All limits are constants of the state machine, so that replicas do not differ.
//!
//! A full table refuses new clients and evicts none. An evicted record could belong to a client with a write still in
//! flight, and a late copy would then run again (`a_full_table_refuses_new_clients_and_evicts_nobody`). The leader
//! refuses time limits more than 90 seconds ahead, so no client can hold a record for long without writing.
//!
//! If a settled write has not run, `never` is cached as its reply, and every later copy gets that answer
//! (`settling_returns_the_reply_or_prevents_the_write`).

pub(super) mod holdings;
mod keyed;
pub(super) mod records;
pub(super) mod replies;
pub mod session;
pub(super) mod users;

pub use synod_proto::kv::command::VALID_MS_MAX;

use crate::kv::data::content;
use crate::kv::data::item::{ClientHead, ItemRef};
use holdings::Holdings;
use records::{Record, Records};
use replies::{RepeatCheck, Replies, is_in_span};
use session::{Admission, Admitted, changed};
use std::collections::BTreeSet;
use synod_paxos::ids::{LogTime, Slot};
use synod_paxos::rules::Rules;
use synod_proto::kv::UserNumber;
use synod_proto::kv::command::{Command, Done, Op, Refusal, Writer};

/// Maximum number of client records. Further clients are refused until records expire; no record is evicted.
pub const CLIENTS_MAX: usize = 262_144;
/// Writes under an idempotency key are refused once the table has this many records. Each of them occupies a record for
/// a long time, so half of the table is reserved for other clients.
pub(crate) const KEYED_CLIENTS_MAX: usize = CLIENTS_MAX / 2;
/// Maximum number of bytes of all cached replies. Beyond it, writes are refused.
pub(crate) const REPLIES_BYTES_MAX: u64 = 256 << 20;
/// A record stays for this time after its last write could run, in milliseconds of log time.
pub(crate) const GRACE_MS: u64 = 15_000;
/// The leader refuses writes that may run for longer than this. *Else* one client could keep its record for ever.
pub const VALID_MS_REFUSED: u64 = 90_000;
/// Maximum number of records that one entry removes.
const EXPIRED_MAX: usize = 1_000;
/// Records are removed in groups of this many milliseconds, a power of two. So most writes of a client do not move it
/// in the index.
const GROUP_MS: u64 = 8_192;

/// What is kept of one client.
#[derive(Clone, Debug)]
pub(super) struct Client {
    changed_in: Slot,
    /// The latest `valid_until` of all writes that ran.
    until: LogTime,
    replies: Replies,
}

/// All clients that wrote recently.
#[derive(Clone, Debug, Default)]
pub struct ClientRecords {
    records: Records<Client>,
    /// Clients by the group of their `until`.
    by_end: BTreeSet<(u64, u128)>,
    holdings: Holdings,
}

impl ClientRecords {
    /// An empty table that hashes ids with `seed`.
    pub(super) fn seeded(seed: u64) -> ClientRecords {
        ClientRecords { records: Records::seeded(seed), ..ClientRecords::default() }
    }

    /// Number of clients.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// Whether there is no client.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether the client with this id has a record.
    pub fn contains(&self, id: u128) -> bool {
        self.records.get(id).is_some()
    }

    /// Bytes of all cached replies.
    pub fn bytes(&self) -> u64 {
        self.holdings.bytes()
    }

    pub(super) fn holdings(&self) -> &Holdings {
        &self.holdings
    }

    /// Whether `by_end` lists exactly the records, each in its group.
    pub(super) fn is_indexed(&self) -> bool {
        self.by_end == self.records.iter().map(|(id, client)| (group(client.until), id)).collect()
    }

    /// Whether a new client would be refused.
    pub fn is_full(&self) -> bool {
        self.records.len() >= CLIENTS_MAX || self.bytes() >= REPLIES_BYTES_MAX
    }

    /// The digest of the table, whatever its history.
    pub fn content(&self) -> u64 {
        self.records.content()
    }

    /// Prefetches the clients of `commands` in parallel. Changes nothing.
    pub(super) fn prefetch<B>(&self, commands: &[Command<B>]) {
        self.records.prefetch(commands.iter().filter_map(|command| match &command.writer {
            Writer::Client { id, .. } | Writer::Keyed { id, .. } => Some(id),
            Writer::Session(_) => None,
        }));
    }

    /// Decides whether a write of client `id`, which may run until `until`, is new, a repeat, or refused. The order of the
    /// checks is part of the proof (`docs/internals/safety.md`). Raises the client's low mark.
    pub fn admit<B>(
        &mut self,
        (id, until): (u128, LogTime),
        command: &Command<B>,
        slot: Slot,
        now: LogTime,
        rules: Rules,
    ) -> Admission<'_> {
        if command.is_keyed() {
            return self.admit_keyed(id, until, command.number, slot, now, rules);
        }

        let is_full = self.bytes() >= REPLIES_BYTES_MAX && !matches!(command.op, Op::Settle | Op::Release);
        let refusal = late(now, until).or(is_full.then_some(Refusal::Busy));

        // A new client gets a record only if its write may run.
        let mut place = self.records.find(id);
        if place.is_none() {
            if let Some(refusal) = refusal {
                return Admission::Refused(refusal);
            }
            if self.records.len() >= CLIENTS_MAX {
                return Admission::Refused(Refusal::Busy);
            }
            self.insert(id, until, slot);
            place = self.records.find(id);
        }

        let (client, content) = self.records.at_mut(place.expect("it was there, or was inserted"));
        // The record belongs to an idempotency key, so ordinary writes may not use it.
        if client.is_keyed() {
            return Admission::Refused(Refusal::NumberReused);
        }

        let head_before = client.head_digest(id);
        let bytes_before = client.replies.bytes();
        client.changed_in = slot;
        let dropped = client.replies.raise_low(command.low);
        self.holdings.subtract(client.replies.owner(), bytes_before - client.replies.bytes());

        // `decided` is the cached reply or a refusal. `None` means that the write runs, and its record must then last
        // until the write's time limit.
        let decided = client.decided(command.number, until, refusal, rules);
        if decided.is_none() && until > client.until {
            move_group(&mut self.by_end, id, client.until, until);
            client.until = until;
        }
        *content = changed(*content, head_before, client.head_digest(id)).wrapping_sub(dropped);

        match decided {
            Some(Ok(done)) => Admission::Repeat(done),
            Some(Err(refusal)) => Admission::Refused(refusal),
            None => Admission::Run(Admitted {
                id,
                replies: &mut client.replies,
                content,
                holdings: &mut self.holdings,
                mark: RepeatCheck::ValidUntil(until),
            }),
        }
    }

    /// Whether [`ClientRecords::admit`] would not run this number at `now` or later: it has run, is settled, or is too late.
    pub(crate) fn is_decided(&self, id: u128, until: LogTime, number: u64, now: LogTime) -> bool {
        let replies = self.replies_of(id);
        now > until || replies.is_some_and(|replies| number < replies.low() || replies.find(number).is_some())
    }

    /// Whether client `id` may still repeat this number, and get its answer.
    pub(crate) fn keeps(&self, id: u128, number: u64) -> bool {
        self.replies_of(id).is_some_and(|replies| replies.find(number).is_some())
    }

    pub(crate) fn has_record(&self, id: u128) -> bool {
        self.records.get(id).is_some()
    }

    pub(super) fn replies_of(&self, id: u128) -> Option<&Replies> {
        self.records.get(id).map(Record::replies)
    }

    /// Whether the table has a place for a write of client `id`.
    pub(crate) fn has_place_for(&self, id: u128) -> bool {
        self.bytes() < REPLIES_BYTES_MAX && (self.records.len() < CLIENTS_MAX || self.has_record(id))
    }

    fn insert(&mut self, id: u128, until: LogTime, slot: Slot) {
        let client = Client { changed_in: slot, until, replies: Replies::new(1, 0) };
        self.records.insert(id, client);
        self.by_end.insert((group(until), id));
    }

    /// The number of records that no write can need at `now`, or `limit` if there are more.
    pub(crate) fn count_expired(&self, now: LogTime, limit: usize) -> usize {
        self.by_end.iter().take(limit).take_while(|(group, _)| is_group_over(*group, now)).count()
    }

    /// Removes records that no write can need any more, a bounded number of them. Returns their ids.
    pub(super) fn remove_expired(&mut self, now: LogTime, rules: Rules) -> Vec<u128> {
        let is_over = |records: &Records<Client>, group: u64, id: u128| {
            // `by_end` groups the records by their deadlines, so the whole group and the grace period must be over
            // (`keep-client-records`).
            if rules.keep_client_records {
                is_group_over(group, now)
            } else {
                records.get(id).is_some_and(|client| now > client.until)
            }
        };

        let mut removed = Vec::new();
        while removed.len() < EXPIRED_MAX
            && let Some((group, id)) = self.by_end.first().copied()
            && is_over(&self.records, group, id)
        {
            self.by_end.pop_first();
            let client = self.records.remove(id).expect("the index holds living clients");
            assert!(
                now.0 > client.until.0.saturating_add(GRACE_MS) || !rules.keep_client_records,
                "keep-client-records: a record with writes until {} is removed at {}",
                client.until.0,
                now.0
            );
            self.holdings.subtract_record(&client.replies);
            removed.push(id);
        }

        assert!(
            !self.is_empty() || self.bytes() == 0,
            "totals-match-contents: {} bytes without a client record",
            self.bytes()
        );
        removed
    }

    /// Begins a snapshot of the table as of `slot`. Ends an earlier one.
    pub(super) fn begin_capture(&mut self, slot: Slot) {
        self.records.begin_capture(slot);
    }

    /// See [`Records::next_of_capture`].
    pub(super) fn next_of_capture(
        &mut self,
        bytes_max: usize,
        content: &mut u64,
        give: &mut dyn FnMut(ItemRef<'_>) -> usize,
    ) -> bool {
        self.records.next_of_capture(bytes_max, content, give)
    }

    /// Ends a snapshot early.
    pub(super) fn end_capture(&mut self) {
        self.records.end_capture();
    }

    /// Loads a client from a snapshot of `slot`, without its replies.
    pub(super) fn load(&mut self, head: &ClientHead, slot: Slot) {
        let client = Client { changed_in: slot, until: head.until, replies: Replies::new(head.low, head.replies) };
        self.records.insert(head.id, client);
        self.by_end.insert((group(head.until), head.id));
    }

    /// Loads a cached reply of client `id`. Returns false if the client cannot have it.
    pub(super) fn load_reply(&mut self, id: u128, number: u64, until: LogTime, done: Done) -> bool {
        self.records.load_reply(id, number, RepeatCheck::ValidUntil(until), done, &mut self.holdings)
    }

    pub(super) fn load_owner(&mut self, id: u128, owner: UserNumber) {
        self.records.load_owner(id, owner, &mut self.holdings);
    }

    /// Frees a part of a table that is no longer used. Returns whether anything is left.
    pub(super) fn discard(&mut self, clients: usize) -> bool {
        self.by_end.clear();
        self.records.discard(clients)
    }
}

fn group(until: LogTime) -> u64 {
    until.0 / GROUP_MS
}

fn is_group_over(group: u64, now: LogTime) -> bool {
    now.0 > ((group + 1) * GROUP_MS).saturating_add(GRACE_MS)
}

fn move_group(by_end: &mut BTreeSet<(u64, u128)>, id: u128, from: LogTime, to: LogTime) {
    if group(from) != group(to) {
        by_end.remove(&(group(from), id));
        by_end.insert((group(to), id));
    }
}

/// The refusal for a write that has no cached reply, if its deadline `until` has passed at `now`.
fn late(now: LogTime, until: LogTime) -> Option<Refusal> {
    if now <= until {
        None
    } else if now.0 <= until.0.saturating_add(GRACE_MS) {
        Some(Refusal::TooLate)
    } else {
        Some(Refusal::NumberForgotten)
    }
}

impl Client {
    /// The cached reply or the refusal for a write that must not run; `None`: it may run. `refusal` applies only if the
    /// write's number is new to this client.
    fn decided(
        &self,
        number: u64,
        until: LogTime,
        refusal: Option<Refusal>,
        rules: Rules,
    ) -> Option<Result<Done, Refusal>> {
        if rules.run_writes_once
            && let Some(kept) = self.replies.find(number)
        {
            let is_same = kept.mark == RepeatCheck::ValidUntil(until);
            return Some(if is_same { Ok(kept.done.clone()) } else { Err(Refusal::NumberReused) });
        }
        if number < self.replies.low() {
            return Some(Err(Refusal::NumberForgotten));
        }
        let is_in_span = is_in_span(self.replies.low(), number);
        refusal.or((!is_in_span).then_some(Refusal::Busy)).map(Err)
    }

    fn client_head(&self, id: u128) -> ClientHead {
        ClientHead { id, until: self.until, low: self.replies.low(), replies: self.replies.len() }
    }
}

impl Record for Client {
    fn changed_in(&self) -> Slot {
        self.changed_in
    }

    fn replies(&self) -> &Replies {
        &self.replies
    }

    fn replies_mut(&mut self) -> &mut Replies {
        &mut self.replies
    }

    fn head(&self, id: u128) -> ItemRef<'static> {
        ItemRef::Client(self.client_head(id))
    }

    fn head_digest(&self, id: u128) -> u64 {
        content::of_client(&self.client_head(id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::testing::{ClientLog, put};
    use synod_proto::kv::command::{Answer, Applied};

    const NOW: u64 = 1_000_000;

    /// A write of client `id`, which may run until `until`. The client awaits no other reply.
    fn write(id: u128, number: u64, until: u64, op: Op) -> Command {
        Command { writer: Writer::Client { id, valid_until: LogTime(until) }, number, low: number, op }
    }

    fn log() -> ClientLog {
        let mut log = ClientLog::new();
        log.now = LogTime(NOW);
        log
    }

    fn one(log: &mut ClientLog, command: &Command) -> Applied {
        log.entry(std::slice::from_ref(command)).remove(0)
    }

    fn refused(refusal: Refusal) -> Applied {
        Applied::Refused(refusal)
    }

    #[test]
    fn a_repeat_gets_the_first_reply_and_another_deadline_is_refused() {
        let mut log = log();
        let first = write(1, 1, NOW + 100, put("k", "a"));
        let reply = one(&mut log, &first);
        assert_eq!(one(&mut log, &first), reply);
        let other = write(1, 1, NOW + 101, put("k", "b"));
        assert_eq!(one(&mut log, &other), refused(Refusal::NumberReused));
        assert_eq!(log.state.revision(), 1);
    }

    #[test]
    fn a_write_whose_time_has_passed_never_runs() {
        // time of arrival after the deadline, refusal
        for (late, refusal) in
            [(1, Refusal::TooLate), (GRACE_MS, Refusal::TooLate), (GRACE_MS + 1, Refusal::NumberForgotten)]
        {
            let mut log = log();
            let command = write(1, 1, NOW, put("k", "a"));
            log.now.0 += late;
            assert_eq!(one(&mut log, &command), refused(refusal), "{late} ms late");
            assert_eq!((log.state.revision(), log.state.clients().len()), (0, 0));
        }
    }

    #[test]
    fn a_write_that_ran_is_known_as_long_as_too_late_is_answered() {
        let mut log = log();
        let command = write(1, 1, NOW + 100, put("k", "a"));
        let reply = one(&mut log, &command);
        log.now.0 += 100 + GRACE_MS;
        assert_eq!(one(&mut log, &command), reply);
        log.now.0 += GROUP_MS + 1;
        log.entry(&[]);
        assert!(log.state.clients().is_empty());
        assert_eq!(one(&mut log, &command), refused(Refusal::NumberForgotten));
    }

    #[test]
    fn settling_returns_the_reply_or_prevents_the_write() {
        let mut log = log();
        let ran = write(1, 1, NOW + 100, put("k", "a"));
        let reply = one(&mut log, &ran);
        assert_eq!(one(&mut log, &write(1, 1, NOW + 100, Op::Settle)), reply);
        let settled = one(&mut log, &write(1, 2, NOW + 100, Op::Settle));
        assert!(matches!(&settled, Applied::Done(done) if done.answer == Answer::Never));
        let late_copy = write(1, 2, NOW + 100, put("k", "b"));
        assert_eq!(one(&mut log, &late_copy), settled, "it never runs");
        assert_eq!(log.state.revision(), 1);
    }

    #[test]
    fn replies_below_the_mark_are_dropped_also_by_a_command_that_is_refused() {
        let mut log = log();
        for number in 1..=3 {
            let mut command = write(1, number, NOW + 100, put("k", "a"));
            command.low = 1;
            one(&mut log, &command);
        }
        let bytes = log.state.clients().bytes();
        log.now.0 += 200;
        assert_eq!(one(&mut log, &write(1, 4, NOW + 100, put("k", "b"))), refused(Refusal::TooLate));
        assert_eq!((bytes > 0, log.state.clients().bytes()), (true, 0));
    }

    #[test]
    #[ignore = "part of `make test-slow`"]
    fn a_full_table_refuses_new_clients_and_evicts_nobody() {
        let mut log = log();
        let commands: Vec<Command> =
            (1..=CLIENTS_MAX as u128).map(|id| write(id, 1, NOW + 100, put("k", "a"))).collect();
        log.entry(&commands);
        assert_eq!(log.state.clients().len(), CLIENTS_MAX);
        let new = write(u128::MAX, 1, NOW + 100, put("k", "b"));
        assert_eq!(one(&mut log, &new), refused(Refusal::Busy));
        let known = write(1, 2, NOW + 100, put("k", "c"));
        assert!(matches!(one(&mut log, &known), Applied::Done(_)));
        log.now.0 += 100 + GRACE_MS + GROUP_MS;
        log.entry(&[]);
        assert_eq!(log.state.clients().len(), CLIENTS_MAX - EXPIRED_MAX);
    }

    #[test]
    fn the_clock_of_a_client_that_goes_on_moves_its_end() {
        let mut log = log();
        one(&mut log, &write(1, 1, NOW + 100, put("k", "a")));
        one(&mut log, &write(1, 2, NOW + 50_000, put("k", "b")));
        one(&mut log, &write(1, 3, NOW + 200, put("k", "c")));
        log.now.0 += 50_000 + GRACE_MS;
        log.entry(&[]);
        assert_eq!(log.state.clients().len(), 1);
        log.now.0 += GROUP_MS + 1;
        log.entry(&[]);
        assert_eq!(log.state.clients().len(), 0);
    }
}
