//! The readable records of a damaged log, which its node may have set aside.
//!
//! Each record has its own checksum, so a vote that can be read was cast, whatever is missing around it. A watermark is
//! different: the record that it declares chosen may be lost, and an older vote for that slot may be left. Invariant:
//! * `damage-proves-nothing-chosen`: A vote in a damaged log counts as chosen only if no damage lies between it and the
//!   watermark. A damaged log never counts towards the voters that were read.
//!
//! Entries after the snapshot are kept in memory, since a damaged log has no index.

use super::directory::{Rank, Records, Sighting};
use crate::storage::identity::IDENTITY_NAME;
use crate::storage::inspect::log::LogWalk;
use crate::storage::inspect::{self, Part, walk};
use crate::storage::segment::segment_of;
use crate::storage::{DAMAGED_SUFFIX, Failure, Files, Identity, directory};
use std::collections::BTreeMap;
use synod_paxos::{Entry, NodeId, Slot};
use synod_proto::wire::Record;

/// What is left of the logs of one directory.
#[derive(Debug, Default)]
pub(super) struct DamagedLog {
    /// The result of replaying all records except entries. The watermark in it does not prove that any vote is chosen.
    pub(super) records: Records,
    /// The strongest sighting for each slot after the snapshot.
    entries: BTreeMap<Slot, (Rank, Entry)>,
}

/// The records since the last damage, or since the beginning of their segment.
#[derive(Default)]
struct Stretch {
    entries: BTreeMap<Slot, (Rank, Entry)>,
    watermark: Slot,
    /// The watermark of the current unit. It counts only once the next unit begins or the segment ends, because the
    /// walk reports damage in a unit after the unit's records.
    unproven: Slot,
}

impl DamagedLog {
    /// Reads the segments that were set aside, and with `is_current_damaged` also those in use. `None`: there are none.
    pub(super) fn read<Fs: Files>(
        files: &Fs,
        identity: &Identity,
        is_current_damaged: bool,
        covered: Slot,
    ) -> Result<Option<DamagedLog>, Failure> {
        let names = directory::names(files)?;
        let is_segment = |name: &&String| match name.strip_suffix(DAMAGED_SUFFIX) {
            Some(name) => segment_of(name).is_some(),
            None => is_current_damaged && segment_of(name).is_some(),
        };
        let segments = Vec::from_iter(names.iter().filter(is_segment));
        if segments.is_empty() {
            return Ok(None);
        }

        // Segments of a log that was set aside earlier may be left, and the node may have been in another cluster then.
        let aside = format!("{IDENTITY_NAME}{DAMAGED_SUFFIX}");
        let aside = if names.contains(&aside) { log_id(files, &aside)? } else { None };
        let is_wanted = |id: u64| id == identity.log_id || aside.is_none_or(|aside| aside == id);

        let mut log = DamagedLog::default();
        for name in segments {
            log.read_segment(files, name, identity.node, covered, is_wanted)?;
        }
        Ok(Some(log))
    }

    pub(super) fn sightings(&self) -> impl Iterator<Item = (Slot, Sighting)> {
        self.entries.iter().map(|(slot, (rank, entry))| (*slot, Sighting { rank: *rank, crc: entry.crc }))
    }

    pub(super) fn entry(&self, slot: Slot) -> Option<&Entry> {
        self.entries.get(&slot).map(|(_, entry)| entry)
    }

    /// Reads the records of one segment, from the units whose log id `is_wanted`. Each damage ends a stretch of
    /// records, so that no watermark counts for a vote on the other side of it (`damage-proves-nothing-chosen`).
    fn read_segment<Fs: Files>(
        &mut self,
        files: &Fs,
        name: &str,
        own: NodeId,
        covered: Slot,
        is_wanted: impl Fn(u64) -> bool,
    ) -> Result<(), Failure> {
        let mut stretch = Stretch::default();
        let mut is_own_unit = false;
        let mut take = |part| match part {
            Part::Unit(unit) => {
                stretch.watermark = stretch.unproven;
                is_own_unit = is_wanted(unit.log_id);
            }
            Part::Record(record) if is_own_unit => self.add(&mut stretch, own, covered, record),
            Part::Damage(..) => self.close(std::mem::take(&mut stretch)),
            _ => {}
        };

        // If its header is damaged, the walk takes the number of a segment from its name.
        let path = files.path(name.strip_suffix(DAMAGED_SUFFIX).unwrap_or(name));
        walk(files, name, &mut take, |file, give| {
            let mut walk = LogWalk::default();
            walk.segment(file, &path, give)?;
            walk.finish(false, give)
        })?;
        self.close(Stretch { watermark: stretch.unproven, ..stretch });
        Ok(())
    }

    /// Adds one record. An entry after `covered` goes into `stretch`, until it is known whether a watermark covers it.
    fn add(&mut self, stretch: &mut Stretch, own: NodeId, covered: Slot, record: Record) {
        let (slot, rank, entry) = match record {
            Record::Accepted { slot, ballot, entry } | Record::Copied { slot, ballot, entry } => {
                (slot, Rank::Vote(ballot), entry)
            }
            Record::Learned { slot, entry } => (slot, Rank::Chosen, entry),
            Record::ChosenUpto(upto) | Record::Checkpoint { chosen_upto: upto, .. } => {
                stretch.unproven = stretch.unproven.max(upto);
                return self.records.add(own, record);
            }
            // The node fetched a snapshot in place of these slots, so other entries than its votes may be chosen.
            Record::Installed { slot: upto } => {
                for entries in [&mut self.entries, &mut stretch.entries] {
                    entries.retain(|slot, (rank, _)| *slot > upto || *rank == Rank::Chosen);
                }
                return self.records.add(own, record);
            }
            _ => return self.records.add(own, record),
        };

        if slot > covered {
            stretch.entries.insert(slot, (rank, entry));
        }
    }

    /// `damage-proves-nothing-chosen`: only the stretch's own watermark applies to its votes.
    fn close(&mut self, stretch: Stretch) {
        for (slot, (rank, entry)) in stretch.entries {
            let rank = if slot <= stretch.watermark { Rank::Chosen } else { rank };
            if self.entries.get(&slot).is_none_or(|(best, _)| rank > *best) {
                self.entries.insert(slot, (rank, entry));
            }
        }
    }
}

/// The log that an identity file names; `None` if the file is damaged.
fn log_id<Fs: Files>(files: &Fs, name: &str) -> Result<Option<u64>, Failure> {
    let mut found = None;
    let mut take = |part| {
        if let Part::Identity(identity) = part {
            found = Some(identity.log_id);
        }
    };
    walk(files, name, &mut take, |file, give| inspect::identity(file, &files.path(name), give))?;
    Ok(found)
}
