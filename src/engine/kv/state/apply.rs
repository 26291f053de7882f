//! The steps of one entry.
//!
//! Log time advances first. Then idle sessions, unneeded clients, due keys and flushed keys are removed, and then the
//! commands run.

use super::chain::Chain;
use super::{EXPIRED_KEYS_MAX, PREFETCHED_COMMANDS, State};
use crate::kv::data::item::Position;
use crate::kv::data::timeline::revision_after_restore;
use crate::kv::digest::of_encoded;
use crate::kv::store::clock::Clock;
use synod_paxos::ids::{LogTime, Slot};
use synod_paxos::{Entry, EntryKind};
use synod_proto::cluster_config::{ClusterConfig, StoredConfig};
use synod_proto::kv::command::{Answer, Applied, Command, Done, EntryContent, Part, Stamp};
use synod_proto::kv::{Author, UserNumber};
use synod_proto::versions::Capability;
use synod_proto::wire::{DecodeError, body};

/// An entry stops expiring keys once it has removed values of this many bytes.
const EXPIRED_BYTES_MAX: usize = 16 << 20;

impl State {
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
        self.apply_at(slot, stamp.into(), 0, commands, &[], applied);
    }

    /// As [`State::apply`], for an entry of any kind: a change of the version in force has one [`Applied`], too. A
    /// configuration, a table, a part, a grace and a void entry have none. [`State::complete_chain`] must see each entry first.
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
        // Any entry other than the next part abandons the chain that has been collected.
        let chain = self.chain.take();
        if self.is_void(stamp) {
            return self.apply_void(slot);
        }

        match content {
            EntryContent::Commands { unix_ms, commands } => {
                self.apply_at(slot, stamp, unix_ms.unwrap_or(0), commands, &[], applied);
            }
            EntryContent::Authored { unix_ms, commands, authors } => {
                self.apply_at(slot, stamp, *unix_ms, commands, authors, applied);
            }
            EntryContent::Version(version, first_config) => {
                applied.push(self.apply_version(slot, stamp, *version));
                if let Some(config) = first_config
                    && self.cluster_config.is_none()
                {
                    self.store_cluster_config(slot, config);
                }
            }
            EntryContent::ClusterConfig(config) => {
                self.begin_entry(slot, stamp, 0);
                self.store_cluster_config(slot, config);
            }
            EntryContent::Config(next) => {
                self.begin_entry(slot, stamp, 0);
                let takes_effect = self.configurations.apply(slot, next);
                self.digest.configuration(next, takes_effect);
            }
            EntryContent::Part(part) => self.apply_part(slot, stamp, part, chain),
            EntryContent::Grace(grace) => {
                self.begin_entry(slot, stamp, 0);
                self.store.give_grace(*grace, self.log_time);
                self.digest.word(self.store.content());
            }
        }
    }

    fn store_cluster_config(&mut self, slot: Slot, config: &ClusterConfig) {
        let stored = StoredConfig::after(self.cluster_config.as_deref(), slot, config.clone());
        self.digest.word(of_encoded(&stored));
        self.set_cluster_config(stored.into());
    }

    /// Applies an entry that has no effect. Later programs may have expected its changes, so the minimum base rises and
    /// rejects their effects (`effects-need-their-base`).
    fn apply_void(&mut self, slot: Slot) {
        self.advance_slot(slot);
        self.timeline.base_min = slot;
        self.digest.void();
    }

    /// Collects one part of a chain (`chain-is-atomic`, `snapshot-precedes-chain`). A chain cannot continue past the
    /// last slot of a configuration, so a part in that slot is void.
    fn apply_part(&mut self, slot: Slot, stamp: Stamp, part: &Part<impl AsRef<[u8]>>, before: Option<Chain>) {
        let ends_configuration = self.configurations.pending().is_some_and(|next| next.first <= slot.next());
        let chain = Chain::after(before, slot, stamp.ballot, part);
        self.chain = if ends_configuration { None } else { chain };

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
        let is_last_part =
            entry.kind == EntryKind::Part && self.chain.as_ref().is_some_and(|chain| chain.last() == slot);
        if !is_last_part {
            return Ok(None);
        }

        // An earlier call for this entry may have joined the parts already.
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

    /// Applies a batch of commands in order, and pushes the result of each to `applied`.
    fn apply_at<B: AsRef<[u8]>>(
        &mut self,
        slot: Slot,
        stamp: Stamp,
        unix_ms: u64,
        commands: &[Command<B>],
        authors: &[Author],
        applied: &mut Vec<Applied>,
    ) {
        self.begin_entry(slot, stamp, unix_ms);
        self.remove_flushed(commands);

        // The checks of versions below 6 serve stored data: an old log must replay to the same digest.
        let clock = Clock {
            log_time: self.log_time,
            stamp: stamp.time,
            unix_ms,
            takes_large_values: self.has(Capability::LargeValues),
            keeps_unread_values: self.has(Capability::UnreadValues),
            has_whole_txns: self.has(Capability::WholeTransactions),
            has_strict_txns: self.has(Capability::StrictTransactions),
        };

        let mut index = 0;
        for chunk in commands.chunks(PREFETCHED_COMMANDS) {
            self.prefetch(chunk);
            for command in chunk {
                // A replay up to a target revision may end in the middle of an entry (`replay-stops-at-target`).
                if self.store.revision() >= self.revision_max {
                    return;
                }

                let author = authors.get(index).map_or(UserNumber::NOBODY, |author| self.enter_author(author));
                self.store.calendar.begin_write(author);
                let (effect, refusal) =
                    self.run(command, &commands[index + 1..], author, Position { slot, index }, clock);
                self.note_in_digest(command, &effect);
                applied.push(refusal.map_or(effect, Applied::Refused));
                index += 1;
            }
        }
    }

    /// Removes the next flushed keys, before `commands` run (`flushed-keys-go-in-steps`).
    #[inline]
    fn remove_flushed<B: AsRef<[u8]>>(&mut self, commands: &[Command<B>]) {
        if self.has_flushed_keys() {
            self.store.remove_flushed(commands, self.revision_max);
            self.digest.word(self.store.content());
        }
    }

    /// Loads the memory that these commands will need into the processor's cache. Changes nothing.
    fn prefetch<B: AsRef<[u8]>>(&self, commands: &[Command<B>]) {
        if !self.sessions.is_empty() {
            self.sessions.prefetch(commands);
        }
        if !self.clients.is_empty() {
            self.clients.prefetch(commands);
        }
        self.store.prefetch(commands);
        if !self.is_prefetched && self.store.collections() > 0 {
            self.store.prefetch_insertions(commands);
        }
    }

    /// Adds a command's outcome to the digest. From version 5 on, it adds the content digest, which covers the keys,
    /// the writer and its cached reply. The command itself is hashed only if it was refused, or in the stored
    /// logs of earlier versions.
    fn note_in_digest<B: AsRef<[u8]>>(&mut self, command: &Command<B>, effect: &Applied) {
        let takes_sums = self.has(Capability::ContentDigest);
        if takes_sums {
            let writers = self.clients.content().wrapping_add(self.sessions.content());
            self.digest.word(self.store.content().wrapping_add(writers));
            self.digest.word(self.store.revision());
            self.digest.word(self.timeline.base_min.0.wrapping_add(self.timeline.guarded_until.0));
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

    /// Applies an entry that raises the protocol version. A lower version than the current one changes nothing.
    fn apply_version(&mut self, slot: Slot, stamp: Stamp, version: u16) -> Applied {
        self.begin_entry(slot, stamp, 0);
        self.raise_version(version);
        self.digest.version(self.version);
        Applied::Done(Done { slot, revision: self.store.revision(), answer: Answer::Version(self.version) })
    }

    /// Puts a protocol version in force. Normally an entry does that. Only the playground, and a salvage that has lost
    /// the entry, call this directly.
    pub(crate) fn raise_version(&mut self, version: u16) {
        // This serves stored data from before version 3.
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
        self.store.sums_pages = self.has(Capability::PageDigests);

        let is_restore = self.timeline.advance(slot, stamp);
        if is_restore {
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

        // One entry expires a bounded amount, so that many keys with the same deadline cannot stall the node.
        let mut keys = 0;
        let mut bytes = 0;
        while keys < EXPIRED_KEYS_MAX
            && bytes < EXPIRED_BYTES_MAX
            && self.store.revision() < self.revision_max
            && let Some(expired) = self.store.expire_next(now, &mut self.digest)
        {
            keys += expired.keys.max(1);
            bytes += expired.bytes;
            self.expired_keys += expired.keys;
        }
    }
}
