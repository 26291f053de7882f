//! Applies entries to a state outside a node, up to a revision or a date.
//!
//! `replay-stops-at-target`: The state has every change up to the target, and no later one. A revision may lie inside an
//! entry, whose later commands are then left out.
//!
//! Not here: where the entries come from ([`super`] for data directories, and `cli::archive`).

use super::SalvageError;
use crate::kv::item::Summary;
use crate::kv::{Applied, Effect, EntryContent, KeyChange, Op, Recorded, Stamp, State};
use crate::machine::{catch_panic, completed_batch, decode_entry};
use bytes::Bytes;
use std::fmt;
use synod_paxos::{Ballot, Entry, Slot};
use synod_proto::kv::details::format_date;
use synod_proto::versions::Capability;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

/// A point in the history that a user has asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// The store right after this revision.
    Revision(u64),
    /// The store at this Unix time in milliseconds.
    Date(u64),
}

/// A point in the history that can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestorePoint {
    /// The revision of the store.
    pub revision: u64,
    /// A Unix time at which the store had this revision, in milliseconds; 0: none is known.
    pub unix_ms: u64,
}

/// The points on both sides of a target that cannot be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Nearest {
    pub before: Option<RestorePoint>,
    pub after: Option<RestorePoint>,
}

/// A state on its way to a target.
#[derive(Debug)]
pub struct Replay {
    /// The state after the entries so far.
    pub state: State,
    /// Whether no-ops may stand in for entries, and so for one that raised the protocol version.
    pub(super) may_lack_entries: bool,
    /// `None`: every entry is applied.
    target: Option<Target>,
    /// The latest date so far, in Unix milliseconds; 0: none. The dates of entries can fall.
    unix_ms: u64,
    /// The Unix time of the entry that was left out because it is dated after the target, in milliseconds.
    pub later_ms: Option<u64>,
    /// The changes of the last entry are those after this revision.
    revision_before: u64,
}

impl Target {
    /// Whether `point` may have changes from after this target.
    pub fn precedes(self, point: RestorePoint) -> bool {
        match self {
            Target::Revision(revision) => revision < point.revision,
            Target::Date(unix_ms) => unix_ms < point.unix_ms || (point.unix_ms == 0 && point.revision > 0),
        }
    }
}

impl RestorePoint {
    /// The point of a state, with the time of its last change if that is known.
    pub fn of(state: &State) -> RestorePoint {
        let unix_ms = Some(state.last_change_ms()).filter(|unix_ms| *unix_ms > 0);
        RestorePoint { revision: state.revision(), unix_ms: unix_ms.unwrap_or(state.timeline().unix_ms) }
    }

    /// The point of a snapshot, with the time of its last entry.
    pub fn of_snapshot(summary: &Summary) -> RestorePoint {
        RestorePoint { revision: summary.revision, unix_ms: summary.timeline.unix_ms }
    }
}

impl Replay {
    /// Begins with `state`, which the target must not precede.
    pub fn new(mut state: State, target: Option<Target>) -> Replay {
        if let Some(Target::Revision(revision)) = target {
            state.revision_max = revision;
        }
        let RestorePoint { revision, unix_ms } = RestorePoint::of(&state);
        Replay { state, may_lack_entries: false, target, unix_ms, later_ms: None, revision_before: revision }
    }

    /// Whether no further entry may be applied.
    pub fn is_done(&self) -> bool {
        self.later_ms.is_some() || self.target == Some(Target::Revision(self.state.revision()))
    }

    /// Whether the state is that of the target, if no entry follows.
    pub fn has_reached_target(&self) -> bool {
        self.is_done() || self.target.is_none_or(|target| target == Target::Date(self.unix_ms))
    }

    /// Applies the entry of the next slot, as far as it is not after the target.
    ///
    /// # Errors
    /// The entry cannot be applied, or passes over the target. The state must not be used afterwards.
    pub fn apply(&mut self, slot: Slot, entry: &Entry) -> Result<(), SalvageError> {
        // A node frees its recent changes and garbage over many turns. A replay has no turns, so it does that here.
        self.state.free_past();
        let before = RestorePoint::of(&self.state);
        self.revision_before = before.revision;

        let cannot_decode = |reason| SalvageError::CannotDecode { slot, reason };
        let batch = completed_batch(slot, entry, &mut self.state).map_err(cannot_decode)?;
        let entry = batch.as_ref().unwrap_or(entry);
        let (stamp, content) = decode_entry(slot, entry, PROTOCOL_VERSION_MAX).map_err(cannot_decode)?;

        let unix_ms = if self.state.is_void(stamp) { 0 } else { date_of(&content) };
        if let Some(target @ Target::Date(date)) = self.target
            && date < unix_ms
        {
            self.later_ms = Some(unix_ms);
            if self.unix_ms == 0 {
                // No earlier entry had a date, so nothing shows that the state is from before the target.
                let nearest = Nearest { before: None, after: Some(RestorePoint { unix_ms, ..before }) };
                return Err(SalvageError::OutOfReach { target, nearest });
            }
            return Ok(());
        }
        self.unix_ms = self.unix_ms.max(unix_ms);

        // The entry that raised the protocol version may be lost. So raise the version to what this entry needs.
        if self.may_lack_entries {
            self.state.raise_version(implied_capability(stamp, &content).version());
        }
        let is_restored = self.state.timeline().is_restored;
        let mut applied = Vec::new();
        self.state.share(&entry.body);
        catch_panic(slot, || self.state.apply_entry(slot, stamp, &content, &mut applied))
            .map_err(SalvageError::Panic)?;
        self.state.link_history(usize::MAX); // it is empty without `State::keep_replaced`

        if is_restored {
            self.revision_before = self.state.changes_known_after(); // `restore-raises-revision`
        }
        self.check_revision(before, &applied)
    }

    /// Fails if the entry has passed over the target revision, and names the nearest revisions that can be reached.
    ///
    /// One step can raise the revision by more than one: a restore, or a write that finds its keys expired.
    fn check_revision(&self, mut before: RestorePoint, applied: &[Applied]) -> Result<(), SalvageError> {
        let wanted = self.state.revision_max;
        let after = RestorePoint::of(&self.state);
        if after.revision <= wanted {
            return Ok(());
        }

        for applied in applied {
            if let Applied::Done(done) = applied
                && (before.revision + 1..wanted).contains(&done.revision)
            {
                before = RestorePoint { revision: done.revision, ..after };
            }
        }
        let nearest = Nearest { before: Some(before), after: Some(after) };
        Err(SalvageError::OutOfReach { target: Target::Revision(wanted), nearest })
    }

    /// The last entry's changes of the keys that are wanted, as a watch with details reports them. `None`: their values
    /// were too large to keep.
    pub fn last_changes(&self, is_wanted: impl Fn(&[u8]) -> bool) -> Option<impl Iterator<Item = KeyChange>> {
        let detailed = |change: &Recorded| KeyChange {
            revision: change.revision(),
            key: Bytes::copy_from_slice(change.key()),
            value: Some(self.state.detailed_change(change)),
        };
        let changes = self.state.changes_after(self.revision_before)?;
        Some(changes.filter(move |change| is_wanted(change.key())).map(detailed))
    }
}

/// The Unix time of an entry in milliseconds; 0: it has none.
fn date_of(content: &EntryContent<&[u8]>) -> u64 {
    match content {
        EntryContent::Commands { unix_ms, .. } => unix_ms.unwrap_or(0),
        EntryContent::Authored { unix_ms, .. } => *unix_ms,
        EntryContent::Version(..)
        | EntryContent::Config(_)
        | EntryContent::Part(_)
        | EntryContent::Grace(_)
        | EntryContent::ClusterConfig(_) => 0,
    }
}

/// What was in force when an entry was made. The snapshot format of an older version could not hold its data.
fn implied_capability(stamp: Stamp, content: &EntryContent<&[u8]>) -> Capability {
    let needs_prefix_deletes = |op: &Op<&[u8]>| match op {
        Op::Effects(effects) => effects.iter().any(|effect| matches!(effect, Effect::FlushRecord { .. })),
        _ => matches!(op, Op::DelPrefix { .. }),
    };
    if content.commands().iter().any(|command| needs_prefix_deletes(&command.op)) {
        return Capability::PrefixDeletes;
    }

    let is_flush = |effect| matches!(effect, Effect::Flush { .. });
    let mut ops = content.commands().iter().map(|command| &command.op);
    if ops.any(|op| matches!(op, Op::Effects(effects) if effects.iter().any(is_flush))) {
        return Capability::Flushes;
    }

    match content {
        EntryContent::Grace(_) => Capability::LeaseGrace,
        EntryContent::ClusterConfig(_) => Capability::ClusterConfig,
        EntryContent::Authored { .. } => Capability::Authors,
        EntryContent::Part(_) => Capability::Chains,
        _ if stamp.ballot != Ballot::ZERO => Capability::Timeline,
        EntryContent::Commands { unix_ms: Some(_), .. } => Capability::DatedEntries,
        _ => Capability::Basics,
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Revision(revision) => write!(f, "revision {revision}"),
            Target::Date(unix_ms) => f.write_str(&format_date(*unix_ms)),
        }
    }
}

impl fmt::Display for RestorePoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unix_ms {
            0 => write!(f, "revision {}", self.revision),
            unix_ms => write!(f, "revision {} ({})", self.revision, format_date(unix_ms)),
        }
    }
}

impl fmt::Display for Nearest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.before, self.after) {
            (Some(before), Some(after)) => {
                write!(f, "the nearest points that can be restored are {before} and {after}")
            }
            (Some(before), None) => write!(f, "the last point that can be restored is {before}"),
            (None, Some(after)) => write!(f, "the first point that can be restored is {after}"),
            (None, None) => f.write_str("no point can be restored"),
        }
    }
}
