//! The keys that some writes may remove or replace, before these writes are applied.
//!
//! An edit of a paged string is cheap only if the stored pages still exist when it runs. Callers collect these keys only when
//! they meet such an edit, so that other writes do not pay for it.

use super::open_values::hash;
use crate::kv::data::expiry::Lifetime;
use crate::kv::data::stored::Stored;
use crate::kv::state::State;
use crate::kv::tables::ordered_map::Keyed;
use std::collections::BTreeSet;
use synod_paxos::LogTime;
use synod_proto::kv::Subject;
use synod_proto::kv::command::{Command, Op};
use synod_proto::kv::effect::{Deadline, Effect};
use synod_proto::kv::txn::{Action, Ttl};

/// A key with no longer to live than this may expire before a write that is proposed now is applied.
const EXPIRES_SOON_MS: u64 = 1_000;

/// What a group of writes may remove or replace, in any order.
#[derive(Debug, Default)]
pub(crate) struct ReplacedKeys {
    /// A collision only raises an estimate.
    hashes: BTreeSet<u64>,
    /// A revoke may remove any key that has a lease.
    has_revoke: bool,
    /// A flush or a prefix delete may remove any key.
    has_flush: bool,
}

impl ReplacedKeys {
    pub(crate) fn of(commands: &[Command<&[u8]>], state: &State) -> ReplacedKeys {
        let mut replaced = ReplacedKeys::default();
        for command in commands {
            replaced.note(&command.op, state);
        }
        replaced
    }

    /// Adds a write to the group.
    pub(crate) fn note(&mut self, op: &Op<impl AsRef<[u8]>>, state: &State) {
        match op.describe() {
            Subject::Key { key, .. } | Subject::Collection { key, .. } => self.add(key.as_ref()),
            Subject::Txn(txn) => {
                for action in txn.actions() {
                    self.note_action(action);
                }
            }
            Subject::Effects(effects) => {
                for effect in effects.iter() {
                    self.note_effect(effect, state);
                }
            }
            Subject::Prefix(_) => self.has_flush = true,
            Subject::Session { .. } | Subject::Replies | Subject::Program(_) => {}
        }
    }

    /// Whether the group may remove or replace `stored`.
    pub(crate) fn includes(&self, stored: &Stored) -> bool {
        let is_leased = stored.lifetime().and_then(Lifetime::lease).is_some();
        self.has_flush || (self.has_revoke && is_leased) || self.hashes.contains(&hash(stored.key()))
    }

    fn note_action(&mut self, action: &Action<impl AsRef<[u8]>>) {
        match action {
            // The lease that a key joins may end at any time.
            Action::Put { key, .. }
            | Action::Del { key }
            | Action::PutWithLease { key, .. }
            | Action::Attach { key, .. } => self.add(key.as_ref()),
            Action::Expire { key, ttl } => match ttl {
                // A Unix time may have passed already.
                Ttl::At(_) | Ttl::After(..=EXPIRES_SOON_MS) => self.add(key.as_ref()),
                Ttl::After(_) | Ttl::Never | Ttl::Keep => {}
            },
            Action::Revoke { .. } => self.has_revoke = true,
            Action::Get { .. }
            | Action::Add { .. }
            | Action::AddDecimal { .. }
            | Action::Append { .. }
            | Action::SetRange { .. }
            | Action::Grant { .. }
            | Action::KeepAlive { .. } => {}
        }
    }

    fn note_effect(&mut self, effect: Effect<'_>, state: &State) {
        match effect {
            Effect::Put { key, .. }
            | Effect::Remove { key }
            | Effect::Create { key, .. }
            | Effect::Copy { to: key, .. } => self.add(key),
            Effect::SetDeadline { key, deadline: Deadline::At(time) } if is_soon(time, state) => self.add(key),
            Effect::Flush { .. } => self.has_flush = true,
            Effect::SetDeadline { .. }
            | Effect::FlushRecord { .. }
            | Effect::Write { .. }
            | Effect::SetKind { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. } => {}
        }
    }

    fn add(&mut self, key: &[u8]) {
        self.hashes.insert(hash(key));
    }
}

/// Whether `deadline` may pass before the next writes are applied to `state`.
pub(super) fn is_soon(deadline: LogTime, state: &State) -> bool {
    deadline.0.saturating_sub(state.log_time().0) <= EXPIRES_SOON_MS
}
