//! Why a salvage is refused, with the next step for each cause.

use super::{Nearest, Target};
use crate::storage::segment::segment_of;
use crate::storage::{Damage, OpenError};
use std::fmt;
use std::ops::RangeInclusive;
use synod_paxos::Slot;

/// Number of gaps that a message lists.
const GAPS_SHOWN_MAX: usize = 8;

/// Why there is no result. Nothing was changed.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names of the fields say it")]
pub enum SalvageError {
    /// A directory cannot be read, or is damaged.
    Directory(OpenError),
    /// The log of this directory changed while it was read.
    Changed(String),
    /// This directory holds nothing of a founded cluster.
    NeverJoined(String),
    /// A directory or snapshot belongs to another cluster than the first directory.
    MixedClusters { first: String, other: String },
    /// Damage hides whether a directory belongs to the same cluster as the first.
    UnknownCluster { first: String, other: String },
    /// Two directories have different chosen entries for a slot.
    Conflict { slot: Slot, first: String, other: String },
    /// No directory has these slots, and the options do not say what to do with later ones. `is_complete`: enough voters
    /// were read to prove that the first of them was never chosen.
    Gap { gaps: Vec<RangeInclusive<Slot>>, later_entries: u64, is_complete: bool },
    /// This many slots are missing, too many to fill.
    GapTooLong(u64),
    /// A slot to skip is not among those that are applied, from the one after `covered` to `last`.
    CannotSkip { slot: Slot, covered: Slot, last: Slot },
    /// There is neither a snapshot nor an entry.
    NoData,
    /// This build cannot decode an entry.
    CannotDecode { slot: Slot, reason: String },
    /// Applying an entry panicked. The text names the slot.
    Panic(String),
    /// The snapshots and entries do not lead to the target.
    OutOfReach { target: Target, nearest: Nearest },
}

/// Names missing slots: `slot 7`, `slots 7 to 9, 12`.
pub fn describe_gaps(gaps: &[RangeInclusive<Slot>]) -> String {
    let one = |gap: &RangeInclusive<Slot>| match gap.start() == gap.end() {
        true => gap.start().to_string(),
        false => format!("{} to {}", gap.start(), gap.end()),
    };
    let listed: Vec<String> = gaps.iter().take(GAPS_SHOWN_MAX).map(one).collect();
    let noun = match gaps {
        [gap] if gap.start() == gap.end() => "slot",
        _ => "slots",
    };
    let more = if gaps.len() > GAPS_SHOWN_MAX { " and others" } else { "" };
    format!("{noun} {}{more}", listed.join(", "))
}

/// Whether a segment is damaged or missing.
fn is_in_log(error: &OpenError) -> bool {
    match error {
        OpenError::Damage(Damage { file, .. }) | OpenError::Missing { file, .. } => {
            file.rsplit('/').next().and_then(segment_of).is_some()
        }
        _ => false,
    }
}

impl fmt::Display for SalvageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SalvageError::Directory(error) if is_in_log(error) => write!(
                f,
                "{}; add --past-damage to use what can still be read of this log, or leave this directory out",
                error.finding()
            ),
            SalvageError::Directory(error @ (OpenError::Damage(_) | OpenError::NoSnapshot { .. })) => write!(
                f,
                "{}; leave this directory out. If it is the only one, `synod restore` accepts an undamaged snap-*.snap \
                 of it as a backup, without the later writes",
                error.finding()
            ),
            SalvageError::Directory(error) if error.is_read_outage() => error.fmt(f),
            SalvageError::Directory(error) => error.finding().fmt(f),
            SalvageError::Changed(directory) => write!(
                f,
                "the log of {directory} changed while it was read. If the cluster still serves, use `synod backup`; \
                 otherwise try again, or stop the node first"
            ),
            SalvageError::NeverJoined(directory) => write!(
                f,
                "{directory} holds no data of an initialized cluster: its node has not joined one since the directory was \
                 created, restored or damaged; leave it out"
            ),
            SalvageError::MixedClusters { first, other } => {
                write!(
                    f,
                    "{other} belongs to a different cluster from {first}; name the directories of one cluster only"
                )
            }
            SalvageError::UnknownCluster { first, other } => write!(
                f,
                "the logs are too damaged to show that {other} belongs to the same cluster as {first}; salvage them \
                 separately, and compare the results with `synod export --backup`"
            ),
            SalvageError::Conflict { slot, first, other } => write!(
                f,
                "{first} and {other} have different chosen entries in slot {slot}, so a node must have run on an old \
                 copy of its directory; salvage them separately, and compare the results with `synod export --backup`"
            ),
            SalvageError::Gap { gaps, later_entries, is_complete } => {
                let gaps = describe_gaps(gaps);
                write!(f, "no directory has {gaps}; entries after the gap: {later_entries}. ")?;
                f.write_str(match is_complete {
                    true => "Enough voters were read to show that none of them was acknowledged: use --after-gap drop",
                    false => {
                        "Add more directories, or choose: --after-gap drop ends before the gap; --after-gap keep applies \
                         the later entries too, which can produce a state that never existed"
                    }
                })
            }
            SalvageError::GapTooLong(slots) => {
                write!(f, "{slots} slots are missing, too many to keep the entries after them: use --after-gap drop")
            }
            SalvageError::CannotSkip { slot, covered, .. } if slot <= covered => write!(
                f,
                "slot {slot} cannot be skipped: the newest snapshot already includes all slots up to {covered}"
            ),
            SalvageError::CannotSkip { slot, last, .. } => {
                write!(f, "slot {slot} cannot be skipped: the last slot is {last}")
            }
            SalvageError::NoData => {
                f.write_str("the directories hold no snapshot and no entry that can be applied; restore a backup")
            }
            SalvageError::CannotDecode { slot, reason } => {
                write!(f, "{reason}; if no build can apply it, --skip {slot} leaves it out")
            }
            SalvageError::Panic(message) => f.write_str(message),
            SalvageError::OutOfReach { target, nearest } => write!(f, "{target} is out of reach: {nearest}"),
        }
    }
}

impl std::error::Error for SalvageError {}

impl From<OpenError> for SalvageError {
    fn from(error: OpenError) -> SalvageError {
        SalvageError::Directory(error)
    }
}
