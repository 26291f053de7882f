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
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the names of the fields say it")]
pub enum SalvageError {
    /// A directory cannot be read, or is damaged.
    #[error(fmt = describe_unreadable)]
    Directory(OpenError),
    /// The log of this directory changed while it was read.
    #[error(
        "the log of {0} changed while it was read. If the cluster still serves, use `synod backup`; \
         otherwise try again, or stop the node first"
    )]
    Changed(String),
    /// This directory holds nothing of a founded cluster.
    #[error(
        "{0} holds no data of an initialized cluster: its node has not joined one since the directory was \
         created, restored or damaged; leave it out"
    )]
    NeverJoined(String),
    /// A directory or snapshot belongs to another cluster than the first directory.
    #[error("{other} belongs to a different cluster from {first}; name the directories of one cluster only")]
    MixedClusters { first: String, other: String },
    /// Damage hides whether a directory belongs to the same cluster as the first.
    #[error(
        "the logs are too damaged to show that {other} belongs to the same cluster as {first}; salvage them \
         separately, and compare the results with `synod export --backup`"
    )]
    UnknownCluster { first: String, other: String },
    /// Two directories continue the log differently, in this slot or before it.
    #[error(
        "the logs of {first} and {other} have forked by slot {slot}: a node has voted on an old copy of its directory, \
         so each side may have acknowledged writes that the other lacks. Salvage them separately, and compare the \
         results with `synod export --backup`"
    )]
    Forked { slot: Slot, first: String, other: String },
    /// No directory has these slots, and the options do not say what to do with later ones. `is_complete`: enough voters
    /// were read to prove that the first of them was never chosen.
    #[error(
        "no directory has {}; entries after the gap: {later_entries}. {}",
        describe_gaps(gaps),
        gap_advice(*is_complete)
    )]
    Gap { gaps: Vec<RangeInclusive<Slot>>, later_entries: u64, is_complete: bool },
    /// This many slots are missing, too many to fill.
    #[error("{0} slots are missing, too many to keep the entries after them: use --after-gap drop")]
    GapTooLong(u64),
    /// A slot to skip is not among those that are applied, from the one after `covered` to `last`.
    #[error("slot {slot} cannot be skipped: {}", if slot <= covered {
        format!("the newest snapshot already includes all slots up to {covered}")
    } else {
        format!("the last slot is {last}")
    })]
    CannotSkip { slot: Slot, covered: Slot, last: Slot },
    /// There is neither a snapshot nor an entry.
    #[error("the directories hold no snapshot and no entry that can be applied; restore a backup")]
    NoData,
    /// This build cannot decode an entry.
    #[error("{reason}; if no build can apply it, --skip {slot} leaves it out")]
    CannotDecode { slot: Slot, reason: String },
    /// Applying an entry panicked. The text names the slot.
    #[error("{0}")]
    Panic(String),
    /// The snapshots and entries do not lead to the target.
    #[error("{target} is out of reach: {nearest}")]
    OutOfReach { target: Target, nearest: Nearest },
}

/// Names missing slots: `slot 7`, `slots 7 to 9, 12`.
pub fn describe_gaps(gaps: &[RangeInclusive<Slot>]) -> String {
    let one = |gap: &RangeInclusive<Slot>| {
        if gap.start() == gap.end() {
            gap.start().to_string()
        } else {
            format!("{} to {}", gap.start(), gap.end())
        }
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

fn describe_unreadable(error: &OpenError, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let finding = error.finding();
    if is_in_log(error) {
        write!(f, "{finding}; add --past-damage to use what can still be read of this log, or leave this directory out")
    } else if matches!(error, OpenError::Damage(_) | OpenError::NoSnapshot { .. }) {
        write!(
            f,
            "{finding}; leave this directory out. If it is the only one, `synod restore` accepts an undamaged snap-*.snap \
                 of it as a backup, without the later writes"
        )
    } else if error.is_read_outage() {
        write!(f, "{error}")
    } else {
        write!(f, "{finding}")
    }
}

fn gap_advice(is_complete: bool) -> &'static str {
    if is_complete {
        "Enough voters were read to show that none of them was acknowledged: use --after-gap drop"
    } else {
        "Add more directories, or choose: --after-gap drop ends before the gap; --after-gap keep applies \
         the later entries too, which can produce a state that never existed"
    }
}

impl From<OpenError> for SalvageError {
    fn from(error: OpenError) -> SalvageError {
        SalvageError::Directory(error)
    }
}
