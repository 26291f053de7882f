//! A copy of some string keys, on which commands and scripts run at the client's node before `synod finish-upgrade`.
//!
//! Only clusters of release 0.1.0 or 0.2.0 need this file.

use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::ops::Bound;
use synod_engine::program::{BYTES_PER_STEP, Found, Stop, Value, View, Visitor};
use synod_paxos::LogTime;
use synod_proto::kv::txn::TTL_MS_MAX;
use synod_proto::kv::{Action, Condition, Deadline, Effect, Entry, Test, Ttl};
use synod_proto::versions::Capability;

const UNDECLARED: Stop = Stop::Unsupported(
    "until synod finish-upgrade has run, there is only database 0, and a script can use only the keys that it declares",
);
const ONLY_STRINGS: Stop = Stop::Unsupported("until synod finish-upgrade has run, all values are strings");
/// No further unit begins after this many steps, about 10 ms.
const TURN_STEPS_MAX: u64 = 1_000_000;
/// Steps for one access.
const ACCESS_STEPS: u64 = 20;

/// The keys as they are after the units so far. Its log time is the node's Unix time.
#[derive(Debug)]
pub(super) struct KeyCopy {
    keys: BTreeMap<Bytes, Slot>,
    unix_ms: u64,
    rng: Rng,
    /// The budget of a unit.
    pub(super) unit_steps: u64,
    steps_left: u64,
    steps_spent: u64,
    /// The slots as they were before the current unit changed them.
    undo: BTreeMap<Bytes, Slot>,
}

#[derive(Clone, Debug, Default)]
struct Slot {
    /// The version that was read; `None`: the key was absent.
    version: Option<u64>,
    value: Option<Bytes>,
    deadline: Option<LogTime>,
    has_new_value: bool,
    has_new_deadline: bool,
}

impl KeyCopy {
    /// These keys, all of them absent so far.
    pub(super) fn new(keys: impl IntoIterator<Item = Bytes>, unix_ms: u64) -> KeyCopy {
        KeyCopy {
            keys: keys.into_iter().map(|key| (key, Slot::default())).collect(),
            unix_ms,
            rng: Rng::with_seed(unix_ms),
            unit_steps: 0,
            steps_left: 0,
            steps_spent: 0,
            undo: BTreeMap::new(),
        }
    }

    /// All keys, sorted.
    pub(super) fn keys(&self) -> Vec<Bytes> {
        self.keys.keys().cloned().collect()
    }

    /// Takes a key as it was read.
    pub(super) fn load(&mut self, entry: Entry) {
        let slot = Slot {
            version: Some(entry.value.version),
            value: Some(entry.value.value),
            deadline: entry.ttl_ms.map(|left| LogTime(self.unix_ms + left)),
            ..Slot::default()
        };
        self.keys.insert(entry.key, slot);
    }

    /// Whether a key was read with another version, or a unit has changed it.
    pub(super) fn differs(&self, key: &[u8], version: Option<u64>) -> bool {
        self.keys.get(key).is_some_and(|slot| slot.version != version || slot.has_new_value || slot.has_new_deadline)
    }

    /// The conditions under which the changes may be written: no key has changed since it was read.
    pub(super) fn conditions(&self) -> Vec<Condition> {
        let condition = |(key, slot): (&Bytes, &Slot)| Condition {
            key: key.clone(),
            test: slot.version.map_or(Test::Absent, Test::Version),
        };
        self.keys.iter().map(condition).collect()
    }

    /// The actions that write the changes.
    pub(super) fn changes(&self) -> Vec<Action> {
        let changed = self.keys.iter().filter(|(_, slot)| slot.has_new_value || slot.has_new_deadline);
        changed.filter_map(|(key, slot)| self.action(key.clone(), slot)).collect()
    }

    fn action(&self, key: Bytes, slot: &Slot) -> Option<Action> {
        let ttl = match slot.deadline.map(|deadline| deadline.0.saturating_sub(self.unix_ms)) {
            _ if !slot.has_new_deadline => Ttl::Keep,
            None => Ttl::Never,
            Some(left) if left > TTL_MS_MAX => Ttl::At(self.unix_ms + left),
            Some(left) => Ttl::After(left.max(1)),
        };
        match slot.value.clone() {
            None => slot.version.map(|_| Action::Del { key }),
            Some(value) if slot.has_new_value => Some(Action::Put { key, value, ttl }),
            Some(_) => Some(Action::Expire { key, ttl }),
        }
    }

    fn slot(&self, key: &[u8]) -> Result<&Slot, Stop> {
        self.keys.get(key).ok_or(UNDECLARED)
    }

    /// Changes the value and the deadline of a key, and keeps its old state for an undo. A `value` of `None` keeps the
    /// current value, and `Some(None)` deletes the key. A key that is absent afterwards has no deadline.
    fn change(&mut self, key: &[u8], value: Option<Option<Bytes>>, deadline: Deadline) -> Result<(), Stop> {
        let bytes = value.as_ref().and_then(Option::as_ref).map_or(0, Bytes::len);
        self.spend(ACCESS_STEPS + (bytes / BYTES_PER_STEP) as u64)?;

        let now = self.now();
        let slot = self.keys.get_mut(key).ok_or(UNDECLARED)?;
        self.undo.entry(Bytes::copy_from_slice(key)).or_insert_with(|| slot.clone());

        if let Some(value) = value {
            slot.value = value;
            slot.has_new_value = true;
        }

        match deadline {
            Deadline::Keep => return Ok(()),
            Deadline::At(time) if time <= now => {
                slot.value = None;
                slot.deadline = None;
            }
            Deadline::At(time) => slot.deadline = slot.value.as_ref().map(|_| time),
            Deadline::Never => slot.deadline = None,
        }
        slot.has_new_deadline = true;
        Ok(())
    }
}

impl View for KeyCopy {
    fn has(&self, capability: Capability) -> bool {
        capability <= Capability::Transactions
    }

    fn now(&self) -> LogTime {
        LogTime(self.unix_ms)
    }

    fn unix_ms(&self) -> u64 {
        self.unix_ms
    }

    fn random(&mut self) -> u64 {
        self.rng.u64(..)
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Found<'_>>, Stop> {
        self.spend(ACCESS_STEPS)?;
        let Slot { value, deadline, .. } = self.slot(key)?;
        Ok(value.as_ref().map(|value| Found { lease: None, value: Value::String(value), deadline: *deadline }))
    }

    fn scan(&mut self, _: (Bound<&[u8]>, Bound<&[u8]>), _: &mut Visitor<'_>) -> Result<(), Stop> {
        Err(UNDECLARED)
    }

    fn any_changed(&mut self, keys: &[(Bytes, u64)]) -> Result<bool, Stop> {
        // A key that was deleted has no version, so the owner of the copy checks for those.
        let is_newer =
            |(key, revision): &(Bytes, u64)| self.keys.get(key).is_none_or(|slot| slot.version > Some(*revision));
        Ok(keys.iter().any(is_newer))
    }

    fn emit(&mut self, effect: Effect<'_>) -> Result<(), Stop> {
        effect.check().map_err(Stop::Invalid)?;
        match effect {
            Effect::Put { key, value, deadline } => {
                self.change(key, Some(Some(Bytes::copy_from_slice(value))), deadline)
            }
            Effect::Write { key, offset, part } => {
                let mut value = self.slot(key)?.value.as_deref().unwrap_or_default().to_vec();
                let end = offset as usize + part.len();
                value.resize(value.len().max(end), 0);
                value[offset as usize..end].copy_from_slice(part);
                self.change(key, Some(Some(value.into())), Deadline::Keep)
            }
            // An outer `None` keeps the value, and `Some(None)` deletes it.
            Effect::SetDeadline { key, deadline } => self.change(key, None, deadline),
            Effect::Remove { key } => self.change(key, Some(None), Deadline::Never),
            Effect::Copy { from, to } => {
                let Slot { value, deadline, .. } = self.slot(from)?.clone();
                // A key that was read just before its deadline must not vanish in the copy.
                let deadline = deadline.map(|time| time.max(LogTime(self.unix_ms + 1)));
                self.change(to, Some(value), deadline.into())
            }
            Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. }
            | Effect::Flush { .. } => Err(ONLY_STRINGS),
            // A cluster without programs has no way to deliver messages, so they are dropped.
            Effect::Publish { .. } | Effect::ShardPublish { .. } | Effect::Event { .. } => Ok(()),
        }
    }

    fn mark_conditional(&mut self) {} // the changes of a copy always have conditions

    fn spend(&mut self, steps: u64) -> Result<(), Stop> {
        self.steps_spent = self.steps_spent.saturating_add(steps);
        let left = self.steps_left.checked_sub(steps);
        self.steps_left = left.unwrap_or(0);
        left.map(drop).ok_or(Stop::Steps(self.unit_steps))
    }

    fn steps_left(&self) -> u64 {
        self.steps_left
    }

    fn begin_unit(&mut self) -> Result<(), Stop> {
        self.steps_left = self.unit_steps;
        if self.steps_spent > TURN_STEPS_MAX { Err(Stop::Later) } else { Ok(()) }
    }

    fn end_unit(&mut self) -> Result<(), Stop> {
        self.undo.clear();
        Ok(())
    }

    fn undo_unit(&mut self) {
        self.keys.extend(std::mem::take(&mut self.undo));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_engine::kv::testing::versioned;

    /// Key `a` expires in a second, and `b` is absent.
    fn copy() -> KeyCopy {
        let mut copy = KeyCopy::new(["a".into(), "b".into()], 5_000);
        copy.load(Entry { key: "a".into(), value: versioned("1", 3, 7), ttl_ms: Some(1_000) });
        copy.unit_steps = 1_000;
        copy.begin_unit().unwrap();
        copy
    }

    fn put(key: &'static str, deadline: Deadline) -> Effect<'static> {
        Effect::Put { key: key.as_bytes(), value: b"2", deadline }
    }

    #[test]
    fn only_changes_are_written_under_the_versions_that_were_read() {
        let mut copy = copy();
        assert_eq!(copy.changes(), []);
        let tests: Vec<Test> = copy.conditions().into_iter().map(|condition| condition.test).collect();
        assert_eq!(tests, [Test::Version(7), Test::Absent]);
        copy.emit(Effect::SetDeadline { key: b"a", deadline: Deadline::Never }).unwrap();
        copy.emit(put("b", Deadline::At(LogTime(4_000)))).unwrap();
        assert_eq!(copy.changes(), [Action::Expire { key: "a".into(), ttl: Ttl::Never }], "b has expired");
        assert_eq!(copy.emit(put("c", Deadline::Never)), Err(UNDECLARED));
        copy.undo_unit();
        assert_eq!(copy.changes(), []);
    }

    #[test]
    fn a_ttl_stays_with_its_key_until_the_key_is_removed() {
        let written = |ttl| [Action::Put { key: "a".into(), value: "2".into(), ttl }];
        let mut copy = copy();
        copy.emit(put("a", Deadline::Keep)).unwrap();
        assert_eq!(copy.changes(), written(Ttl::Keep));
        copy.emit(Effect::Remove { key: b"a" }).unwrap();
        assert_eq!(copy.changes(), [Action::Del { key: "a".into() }]);
        copy.emit(put("a", Deadline::Keep)).unwrap();
        assert_eq!(copy.changes(), written(Ttl::Never));
    }
}
