//! The state machine: map, sessions and clients, applied entry by entry.
//!
//! Invariants:
//! * `same-log-same-state`: The same entries give the same state, replies and digest on every node and in every
//!   version.
//! * `answers-fit-slot`: An answer shows the effect of every command in the log up to its slot, in order, and of nothing
//!   else.
//! * `log-time-never-falls`: Log time is the highest stamp so far. The stamp of an entry may be below it.
//! * `expire-by-log-time`: Sessions, clients, leases and keys expire by log time, which is the same on every node.
//! * `due-keys-are-absent`: From version 3 on, no read or command sees a key or lease that is due at the state's log time,
//!   although one entry removes only a limited number of them.
//!
//! An entry is applied in this order: log time advances, idle sessions, unneeded clients and due keys are removed, the
//! commands run. For each write, the store decides the answer, the session or client reserves space for it, and only
//! then the map changes. So a refused write has no effect.

mod chain;
pub mod snapshot;
mod write;

use crate::kv::clients::ClientRecords;
use crate::kv::clients::holdings::Held;
use crate::kv::clients::replies::{Replies, shared_copy};
use crate::kv::clients::session::{SessionView, Sessions};
use crate::kv::clients::users::Users;
use crate::kv::collection::HoldsCollection;
use crate::kv::data::item::Position;
use crate::kv::data::stored::Stored;
use crate::kv::data::timeline::{Timeline, revision_after_restore};
use crate::kv::digest::Digest;
use crate::kv::history::changes::Recorded;
use crate::kv::history::notices::{Notice, Notices};
use crate::kv::store::txn::actions::Clock;
use crate::kv::store::{Store, Work};
use bytes::Bytes;
use chain::Chain;
use snapshot::cursor::SnapshotCursor;
use synod_paxos::ids::{LogTime, Slot};
use synod_paxos::rules::Rules;
use synod_paxos::time::Time;
use synod_paxos::{Configurations, Entry, EntryKind};
use synod_proto::kv::command::{
    Answer, Applied, Command, Done, EntryContent, Op, Part, Refusal, SessionRef, Stamp, Versioned, Writer,
};
use synod_proto::kv::effect::{Effect, Effects};
use synod_proto::kv::{Author, UserNumber};
use synod_proto::versions::Capability;
use synod_proto::wire::{DecodeError, body};
use write::{PendingChange, admit, expire_keys_of};

/// Commands whose sessions and keys are prefetched at once. With values of some hundred bytes, this number fits the
/// processor's inner caches.
const PREFETCHED_COMMANDS: usize = 256;
/// Most keys that expire in one entry.
pub(crate) const EXPIRED_KEYS_MAX: u64 = 500;
/// No further key expires in an entry after the values of this many bytes.
const EXPIRED_BYTES_MAX: usize = 16 << 20;

/// The replicated state.
#[derive(Clone, Debug)]
pub struct State {
    store: Store,
    sessions: Sessions,
    clients: ClientRecords,
    users: Users,
    /// The version of the protocol in force.
    version: u16,
    applied: Slot,
    log_time: LogTime,
    timeline: Timeline,
    configurations: Configurations,
    digest: Digest,
    rules: Rules,
    /// Number of keys that expired since this process started.
    expired_keys: u64,
    /// This node's own clock. Only the broken rule of a lesson uses it.
    clock: LogTime,
    /// The snapshot that is being read.
    snapshot: Option<SnapshotCursor>,
    notices: Notices,
    /// The chain that the last entry was a part of, unless it was the last part.
    chain: Option<Chain>,
    /// Whether this node has run the programs of the next entry, which has loaded their elements into the cache.
    pub(crate) is_prefetched: bool,
}

impl Default for State {
    fn default() -> State {
        State::under(Rules::KEPT, 0)
    }
}

impl State {
    /// The state before slot 1.
    pub fn new() -> State {
        State::default()
    }

    /// An empty state that follows `rules`. `seed` is used for hashing and has no visible effect.
    pub fn under(rules: Rules, seed: u64) -> State {
        State {
            store: Store::seeded(seed),
            sessions: Sessions::seeded(seed),
            clients: ClientRecords::seeded(seed),
            users: Users::default(),
            version: 1,
            applied: Slot::ZERO,
            log_time: LogTime(0),
            timeline: Timeline::default(),
            configurations: Configurations::default(),
            digest: Digest::default(),
            rules,
            expired_keys: 0,
            clock: LogTime(0),
            notices: Notices::default(),
            chain: None,
            is_prefetched: false,
            snapshot: None,
        }
    }

    /// Sets this node's own clock, for the lesson in which sessions expire by it.
    pub(crate) fn look_at_clock(&mut self, now: Time) {
        self.clock = LogTime(now.0 / 1_000_000);
    }

    /// Applies the entry of `slot`: pushes one [`Applied`] for each command, in order. A no-op has no commands.
    ///
    /// # Panics
    /// If `slot` does not follow the last one. Applying across a gap would make replicas differ for good.
    pub fn apply<B: AsRef<[u8]>>(
        &mut self,
        slot: Slot,
        stamp: LogTime,
        commands: &[Command<B>],
        applied: &mut Vec<Applied>,
    ) {
        self.apply_at(slot, stamp.into(), 0, (commands, &[]), applied);
    }

    /// As [`State::apply`], for an entry of any kind: a change of the version in force has one [`Applied`], too. A
    /// configuration, a part and a void entry have none. [`State::complete_chain`] must see each entry first.
    ///
    /// # Panics
    /// As [`State::apply`].
    pub fn apply_entry<B: AsRef<[u8]>>(
        &mut self,
        slot: Slot,
        stamp: impl Into<Stamp>,
        content: &EntryContent<B>,
        applied: &mut Vec<Applied>,
    ) {
        let stamp = stamp.into();
        let chain = self.chain.take();
        if self.is_void(stamp) {
            return self.apply_void(slot);
        }
        match content {
            EntryContent::Commands { unix_ms, commands } => {
                self.apply_at(slot, stamp, unix_ms.unwrap_or(0), (commands, &[]), applied);
            }
            EntryContent::Authored { unix_ms, commands, authors } => {
                self.apply_at(slot, stamp, *unix_ms, (commands, authors), applied);
            }
            EntryContent::Version(version) => applied.push(self.apply_version(slot, stamp, *version)),
            EntryContent::Config(next) => {
                self.begin_entry(slot, stamp, 0);
                let takes_effect = self.configurations.apply(slot, next);
                self.digest.configuration(next, takes_effect);
            }
            EntryContent::Part(part) => self.apply_part(slot, stamp, part, chain),
        }
    }

    fn apply_void(&mut self, slot: Slot) {
        self.advance_slot(slot);
        self.timeline.floor = slot;
        self.digest.void();
    }

    /// `chain-is-atomic`, `snapshot-precedes-chain`. No chain goes on after the last slot of a configuration.
    fn apply_part(&mut self, slot: Slot, stamp: Stamp, part: &Part<impl AsRef<[u8]>>, before: Option<Chain>) {
        let ends_configuration = self.configurations.pending().is_some_and(|next| next.first <= slot.next());
        self.chain = Chain::after(before, slot, stamp.ballot, part).filter(|_| !ends_configuration);
        match &self.chain {
            Some(chain) => {
                assert!(slot < chain.last(), "chain-is-atomic: the chain that ends in slot {slot} was not completed");
                self.applied = slot;
            }
            None => self.apply_void(slot),
        }
    }

    /// If the entry of the next slot is the last part of the collected chain: the batch to apply in its place. The
    /// state keeps the batch until then, so the caller may wait and ask again.
    ///
    /// # Errors
    /// The part cannot be decoded, or the chain holds no batch.
    pub fn complete_chain(&mut self, entry: &Entry) -> Result<Option<Entry>, DecodeError> {
        let slot = self.applied.next();
        if entry.kind != EntryKind::Part || self.chain.as_ref().is_none_or(|chain| chain.last() != slot) {
            return Ok(None);
        }
        if self.chain.as_ref().and_then(Chain::batch).is_none() {
            let (stamp, EntryContent::Part(part)) = body::decode::<&[u8]>(entry)? else {
                unreachable!("an entry of the kind part decodes to a part");
            };
            let whole = Chain::after(self.chain.take(), slot, stamp.ballot, &part).filter(|chain| chain.last() == slot);
            self.chain = whole.map(Chain::join).transpose()?;
        }
        Ok(self.chain.as_ref().and_then(Chain::batch).cloned())
    }

    /// Bytes of the collected parts, if only the last one of their chain is missing.
    pub(crate) fn completing_bytes(&self) -> usize {
        self.chain.as_ref().filter(|chain| chain.last() == self.applied.next()).map_or(0, Chain::bytes)
    }

    /// The slot of a snapshot that begins now: the applied one, or the one before an incomplete chain.
    pub fn snapshot_slot(&self) -> Slot {
        self.chain.as_ref().map_or(self.applied, Chain::base)
    }

    /// Whether an entry with this stamp only advances the slot (`void-older-ballots`).
    pub fn is_void(&self, stamp: Stamp) -> bool {
        self.timeline.voids(stamp)
    }

    fn apply_at<B: AsRef<[u8]>>(
        &mut self,
        slot: Slot,
        stamp: Stamp,
        unix_ms: u64,
        (commands, authors): (&[Command<B>], &[Author]),
        applied: &mut Vec<Applied>,
    ) {
        self.begin_entry(slot, stamp, unix_ms);
        let clock = Clock {
            log_time: self.log_time,
            stamp: stamp.time,
            unix_ms,
            takes_large_values: self.has(Capability::LargeValues),
            keeps_unread_values: self.has(Capability::UnreadValues),
        };
        let mut index = 0;
        for together in commands.chunks(PREFETCHED_COMMANDS) {
            self.prefetch(together);
            for command in together {
                let author = authors.get(index).map_or(UserNumber::NOBODY, |author| self.enter_author(author));
                self.store.calendar.begin_write(author);
                let (effect, refusal) = self.run((command, author), Position { slot, index }, clock);
                self.note_in_digest(command, &effect);
                applied.push(refusal.map_or(effect, Applied::Refused));
                index += 1;
            }
        }
    }

    /// The sums of the content already cover the keys, the writer and its kept reply. Before version 5, a command is hashed
    /// a second time.
    fn note_in_digest<B: AsRef<[u8]>>(&mut self, command: &Command<B>, effect: &Applied) {
        let takes_sums = self.has(Capability::ContentDigest);
        if takes_sums {
            let writers = self.clients.content().wrapping_add(self.sessions.content());
            self.digest.word(self.store.content().wrapping_add(writers));
            self.digest.word(self.store.revision());
            self.digest.word(self.timeline.floor.0.wrapping_add(self.timeline.guarded_until.0));
        }
        if !takes_sums || matches!(effect, Applied::Refused(_)) {
            self.digest.command(command);
            self.digest.applied(effect);
        }
    }

    fn enter_author(&mut self, author: &Author) -> UserNumber {
        let number = self.users.enter(author);
        self.digest.author(number);
        number
    }

    /// A lower version than the present one changes nothing.
    fn apply_version(&mut self, slot: Slot, stamp: Stamp, version: u16) -> Applied {
        self.begin_entry(slot, stamp, 0);
        self.raise_version(version);
        self.digest.version(self.version);
        Applied::Done(Done { slot, revision: self.store.revision(), answer: Answer::Version(self.version) })
    }

    /// Puts a version in force. Only a salvage, if that entry is lost, and the playground do so without an entry.
    pub(crate) fn raise_version(&mut self, version: u16) {
        if !self.has(Capability::Timeline) && Capability::Timeline.is_in(version) {
            self.timeline.begin(self.log_time, self.store.last_expiry());
        }
        self.version = self.version.max(version);
    }

    fn advance_slot(&mut self, slot: Slot) {
        assert!(
            slot == self.applied.next() || !self.rules.apply_without_holes,
            "apply-without-holes: slot {slot} applied behind slot {}",
            self.applied
        );
        self.applied = slot;
        self.digest.word(slot.0);
        self.configurations.advance(slot);
    }

    /// The part of an entry before its commands: log time, and what expires by it.
    fn begin_entry(&mut self, slot: Slot, stamp: Stamp, unix_ms: u64) {
        self.advance_slot(slot);
        self.log_time = self.log_time.max(stamp.time);
        self.digest.stamp(stamp);
        self.store.calendar.begin_entry(self.log_time, unix_ms, self.has(Capability::Details));
        if self.timeline.advance(slot, stamp) {
            let revision = revision_after_restore(self.store.revision(), unix_ms);
            assert!(
                revision > self.store.revision(),
                "restore-raises-revision: {revision} after {}",
                self.store.revision()
            );
            self.store.set_revision(revision);
            self.digest.word(revision);
        }
        let now = if self.rules.expire_by_log_time { self.log_time } else { self.clock };
        while let Some(expired) = self.sessions.pop_idle(now) {
            self.digest.gone(expired);
        }
        for client in self.clients.remove_expired(now, self.rules) {
            self.digest.client_gone(client);
        }
        let (mut keys, mut bytes) = (0, 0);
        while keys < EXPIRED_KEYS_MAX
            && bytes < EXPIRED_BYTES_MAX
            && let Some(expired) = self.store.expire_next(now, &mut self.digest)
        {
            (keys, bytes) = (keys + expired.keys.max(1), bytes + expired.bytes);
            self.expired_keys += expired.keys;
        }
    }

    /// Whether the version in force has a capability.
    #[inline]
    pub(crate) fn has(&self, capability: Capability) -> bool {
        capability.is_in(self.version)
    }

    /// The current and the pending configuration.
    pub fn configurations(&self) -> &Configurations {
        &self.configurations
    }

    /// Ballot and dates of the applied entries.
    pub fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Whether keys count as absent that are not removed yet (`due-keys-are-absent`).
    pub(crate) fn has_expiry_backlog(&self) -> bool {
        self.has(Capability::Timeline) && self.next_expiry().is_some_and(|expiry| expiry <= self.log_time)
    }

    /// The number of keys that are due at `now`, or `limit` if there are more.
    pub(crate) fn count_due(&self, now: LogTime, limit: usize) -> usize {
        self.store.count_due(now, limit)
    }

    /// Whether a key that is still stored counts as absent (`due-keys-are-absent`).
    pub(super) fn hides(&self, stored: &Stored) -> bool {
        self.store.is_due(stored, self.log_time) && self.has(Capability::Timeline)
    }

    /// When a key of this state expires, by itself or with its lease; `None`: never.
    pub fn deadline(&self, stored: &Stored) -> Option<LogTime> {
        self.store.deadline(stored)
    }

    /// The remaining TTL of a key of this state at `now`, in milliseconds; `None`: it does not expire.
    pub fn ttl_ms(&self, stored: &Stored, now: LogTime) -> Option<u64> {
        self.deadline(stored).map(|deadline| deadline.0.saturating_sub(now.0))
    }

    /// The entry of `key`, unless it counts as absent.
    pub fn visible(&self, key: &[u8]) -> Option<&Stored> {
        self.store.get(key).filter(|stored| !self.hides(stored))
    }

    /// Whether `key` is present, and will be absent once log time reaches `clock`.
    pub(crate) fn is_due_by(&self, key: &[u8], clock: LogTime) -> bool {
        self.next_expiry().is_some_and(|expiry| expiry <= clock)
            && self.visible(key).is_some_and(|stored| self.store.is_due(stored, clock))
    }

    fn prefetch<B: AsRef<[u8]>>(&self, commands: &[Command<B>]) {
        if !self.sessions.is_empty() {
            self.sessions.prefetch(commands);
        }
        if !self.clients.is_empty() {
            self.clients.prefetch(commands);
        }
        self.store.prefetch(commands);
        if !self.is_prefetched {
            self.store.prefetch_insertions(commands);
        }
    }

    /// Prefetches the first of these keys in parallel, before they are read one by one. Changes nothing.
    pub(crate) fn prefetch_keys<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        self.store.prefetch_keys(keys.take(PREFETCHED_COMMANDS));
    }

    /// The value of `key`, which is empty for a collection.
    pub fn get(&self, key: &[u8]) -> Option<Versioned> {
        self.visible(key).map(Stored::to_versioned)
    }

    /// Length of the value at `key`; 0 if there is none.
    pub fn value_bytes(&self, key: &[u8]) -> usize {
        self.store.get(key).map_or(0, |stored| stored.value().len())
    }

    /// The value of `key`, as a client may see it.
    pub fn read(&self, key: &[u8]) -> Result<Option<Versioned>, HoldsCollection> {
        match self.visible(key) {
            Some(stored) if stored.collection().is_some() => Err(HoldsCollection(Bytes::copy_from_slice(key))),
            stored => Ok(stored.map(Stored::to_versioned)),
        }
    }

    /// The result of a read of this state.
    pub fn done(&self, answer: Answer) -> Done {
        Done { slot: self.applied, revision: self.store.revision(), answer }
    }

    /// The changes of the map after `revision`, in order; `None`: this node has forgotten some of them.
    pub fn changes_after(&self, revision: u64) -> Option<impl ExactSizeIterator<Item = &Recorded>> {
        self.store.changed_after(revision)
    }

    /// The messages and events after `slot`, in order; `None`: this node has forgotten some of them. It keeps those of
    /// the present turn.
    pub fn notices_after(&self, slot: Slot) -> Option<impl ExactSizeIterator<Item = &Notice>> {
        self.notices.after(slot)
    }

    /// A turn begins.
    pub(crate) fn on_turn(&mut self, now: Time) {
        self.store.on_turn(now);
        self.notices.on_turn(now);
    }

    /// The work of applying since the last call.
    pub(crate) fn take_work(&mut self) -> Work {
        std::mem::take(&mut self.store.work)
    }

    /// Frees a small part of the collections that are no longer used. Returns whether any are left.
    pub(crate) fn free_garbage(&mut self) -> bool {
        self.store.garbage.step()
    }

    /// The lowest revision for which [`State::changes_after`] has an answer.
    pub(crate) fn changes_known_after(&self) -> u64 {
        self.store.changes_known_after()
    }

    /// Sets the memory for old values, which is none at first.
    pub fn set_history_budget(&mut self, bytes: usize) {
        self.store.history.set_budget(bytes);
    }

    /// Adjusts the bounds of the recent changes and messages to the node's memory; `None`: it is not known.
    pub(crate) fn fit_memory(&mut self, memory_bytes: Option<u64>) {
        self.store.recent.fit_memory(memory_bytes);
        self.notices.memory_bytes = memory_bytes;
    }

    /// Names the buffer that the next entry was decoded from, so that recent changes can refer to it instead of copying.
    pub fn share(&mut self, entry: &Bytes) {
        self.store.share(entry);
    }

    /// The map.
    pub(super) fn store(&self) -> &Store {
        &self.store
    }

    /// Prepares up to `records_max` further changes of the history for [`State::step`].
    pub(crate) fn link_history(&mut self, records_max: usize) {
        self.store.history.link(records_max);
    }

    /// The version of the protocol in force.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// The revision of the last change.
    pub fn revision(&self) -> u64 {
        self.store.revision()
    }

    /// The last slot applied.
    pub fn applied(&self) -> Slot {
        self.applied
    }

    /// The highest stamp applied.
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// Whether anything can expire. Only then must log time advance while nothing is written.
    pub(crate) fn needs_time(&self) -> bool {
        !self.sessions.is_empty() || !self.clients.is_empty() || self.has_ttls()
    }

    /// Whether any key or lease will expire.
    pub(crate) fn has_ttls(&self) -> bool {
        self.store.expiring_keys() > 0 || self.leases() > 0
    }

    /// Number of leases.
    pub fn leases(&self) -> usize {
        self.store.leases().len()
    }

    /// When the next key or lease expires.
    pub fn next_expiry(&self) -> Option<LogTime> {
        self.store.first_expiry()
    }

    /// Number of keys that expired since this process started.
    pub fn expired_keys(&self) -> u64 {
        self.expired_keys
    }

    /// Whether nothing was ever written.
    pub(crate) fn is_untouched(&self) -> bool {
        self.store.revision() == 0 && self.leases() == 0 && self.sessions.is_empty() && self.clients.is_empty()
    }

    /// Number of keys that expire.
    pub fn expiring_keys(&self) -> usize {
        self.store.expiring_keys()
    }

    /// The keys of each database. Due keys count until an entry has removed them.
    pub fn key_counts(&self) -> &crate::kv::store::databases::KeyCounts {
        self.store.key_counts()
    }

    /// The clients of version 2.
    pub fn clients(&self) -> &ClientRecords {
        &self.clients
    }

    /// Number of keys.
    pub fn keys(&self) -> usize {
        self.store.keys()
    }

    /// Number of open sessions.
    pub fn sessions(&self) -> usize {
        self.sessions.len()
    }

    /// All open sessions, the one that was idle for longest first.
    pub(crate) fn session_views(&self) -> impl Iterator<Item = SessionView> + '_ {
        self.sessions.iter()
    }

    /// An open session.
    pub fn session(&self, session: SessionRef) -> Option<SessionView> {
        self.sessions.get(session)
    }

    pub(super) fn session_replies_of(&self, id: u128) -> Option<&Replies> {
        self.sessions.replies_of(id)
    }

    /// Whether an OPEN of `id` evicts no other session.
    pub(crate) fn has_place_for_session(&self, id: u128) -> bool {
        self.sessions.has_place_for(id)
    }

    /// Digest of all applied entries and their effects; equal on all nodes at equal slots.
    pub fn digest(&self) -> u64 {
        self.digest.value()
    }

    /// Digest of the content: map, sessions, clients, revision and log time, whatever their history. Each snapshot
    /// contains it, and it is computed again whenever one is written or read.
    pub fn content(&self) -> u64 {
        self.summary().content
    }

    /// Bytes of all keys and values.
    pub fn bytes(&self) -> u64 {
        self.store.bytes()
    }

    /// Bytes of the replies that are kept for sessions and clients.
    pub fn kept_reply_bytes(&self) -> u64 {
        self.sessions.holdings().bytes() + self.clients.bytes()
    }

    /// The part of them that belongs to `user`, and the number of its client records.
    pub(crate) fn held_by(&self, user: UserNumber) -> Held {
        self.clients.holdings().of(user) + Held { records: 0, ..self.sessions.holdings().of(user) }
    }

    /// The same bytes for each user that has written, in the order of their numbers.
    pub fn kept_reply_bytes_by_user(&self) -> impl Iterator<Item = u64> {
        (1..=self.users.len() as u16).map(|number| self.held_by(UserNumber(number)).bytes)
    }

    pub(crate) fn users(&self) -> &Users {
        &self.users
    }

    /// How a write names the user with this name.
    pub(crate) fn author(&self, name: &str) -> Author {
        self.users.author(name)
    }

    /// Changes the state without the log, like a memory error (fault injection). Every later change has another
    /// revision than on other nodes.
    pub(crate) fn corrupt(&mut self) {
        self.store.corrupt();
    }

    /// Runs a command. Returns its effect, which goes into the digest, and the refusal that the client gets instead if
    /// it used a number twice. A node that started from a snapshot may not notice such a reuse, so the effect must not
    /// depend on it.
    fn run<B: AsRef<[u8]>>(
        &mut self,
        (command, author): (&Command<B>, UserNumber),
        at: Position,
        clock: Clock,
    ) -> (Applied, Option<Refusal>) {
        let effect = match (&command.op, command.writer) {
            (Op::Open, writer) => {
                let revision = self.store.revision();
                let (done, evicted) = self.sessions.open(writer.id(), at, self.log_time, revision);
                if let Some(evicted) = evicted {
                    self.digest.gone(evicted);
                }
                Applied::Done(done)
            }
            (Op::Close, Writer::Session(session)) => {
                self.sessions.close(session);
                Applied::Done(Done { slot: at.slot, revision: self.store.revision(), answer: Answer::Closed })
            }
            (Op::Close, Writer::Client { .. }) => Applied::Refused(Refusal::SessionExpired),
            (Op::Put { .. } | Op::Del { .. } | Op::Cas { .. } | Op::Txn(_) | Op::Settle | Op::Load(_), _) => {
                return self.write((command, author), at, clock);
            }
            (Op::Effects(effects), _) => self.run_effects((command, author), effects, at, clock),
            (Op::Program(_), _) => unreachable!("no entry decodes to a program"),
        };
        (effect, None)
    }

    /// `effects-need-their-base`. The client's record decides first, so a repeat gets the kept reply.
    fn run_effects<B: AsRef<[u8]>>(
        &mut self,
        (command, author): (&Command<B>, UserNumber),
        effects: &Effects<B>,
        at: Position,
        clock: Clock,
    ) -> Applied {
        if self.has_expiry_backlog() {
            self.expired_keys += expire_keys_of(&command.op, &mut self.store, self.log_time, &mut self.digest);
        }
        // With a stamp below log time, the program may have used a key that has expired since.
        let is_expected = effects.base >= self.timeline.floor && clock.stamp == clock.log_time;
        let is_valid = self.has(Capability::Timeline) && (is_expected || !self.rules.effects_need_their_base);
        let mut done = Done {
            slot: at.slot,
            revision: 0,
            answer: match effects.kept_reply() {
                Some(reply) => Answer::Program(shared_copy(reply)),
                None => Answer::ReplyLost,
            },
        };
        let admitted = admit(&mut self.sessions, &mut self.clients, (command, author), at, clock, self.rules);
        let client = match admitted {
            Ok(client) if is_valid && client.has_space(command.number, &done) => client,
            not_run => {
                let applied = not_run.map_or_else(|(applied, _)| applied, |_| Applied::Refused(Refusal::Busy));
                // Later programs of this leader have seen these effects.
                if self.has(Capability::Timeline) && !effects.encoded.as_ref().is_empty() {
                    self.timeline.floor = at.slot;
                }
                return applied;
            }
        };
        let mut has_messages = false;
        let noted = effects.iter().inspect(|effect| {
            has_messages |= matches!(effect, Effect::Publish { .. } | Effect::ShardPublish { .. });
            self.notices.push(at.slot, *effect);
        });
        let latest = self.store.apply_effects(noted, clock.log_time);
        if let Some(latest) = latest.filter(|_| effects.is_conditional) {
            self.timeline.guard(latest);
        }
        done.revision = self.store.revision();
        client.keep(command.number, &done).expect("there is space for the reply");
        self.notices.end_program(done.revision);
        // No sum of the content covers a message.
        if has_messages && self.has(Capability::ContentDigest) {
            self.digest.command(command);
        }
        Applied::Done(done)
    }

    fn write<B: AsRef<[u8]>>(
        &mut self,
        (command, author): (&Command<B>, UserNumber),
        at: Position,
        clock: Clock,
    ) -> (Applied, Option<Refusal>) {
        if self.has_expiry_backlog() {
            self.expired_keys += expire_keys_of(&command.op, &mut self.store, self.log_time, &mut self.digest);
        }
        let has_timeline = self.has(Capability::Timeline);
        let client = match admit(&mut self.sessions, &mut self.clients, (command, author), at, clock, self.rules) {
            Ok(client) => client,
            Err(not_run) => return not_run,
        };
        let (answer, change) = match PendingChange::decide(&self.store, &command.op, clock) {
            Ok(decided) => decided,
            Err(refusal) => return (Applied::Refused(refusal), None),
        };
        let done = Done { slot: at.slot, revision: change.revision_after(&self.store), answer };
        if let Err(refusal) = client.keep(command.number, &done) {
            return (Applied::Refused(refusal), None);
        }
        let guards_keys = has_timeline && matches!(&command.op, Op::Txn(txn) if !txn.conditions.is_empty());
        change.commit(&mut self.store, &mut self.timeline, clock, guards_keys);
        let revision = self.store.revision();
        assert!(done.revision == revision, "answers-fit-slot: answered revision {}, made {revision}", done.revision);
        (Applied::Done(done), None)
    }
}
