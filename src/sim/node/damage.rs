//! Damage to a node's files, and the checks that the node finds it and gives up no file without a reason.

use super::SimNode;
use crate::report::Violation;
use crate::shared::Shared;
use synod_engine::env::StorageStatus;
use synod_engine::storage::Files;
use synod_engine::storage::sim::SimDisk;
use synod_paxos::{Incarnation, Start};
use synod_proto::wire::Record;

/// A flipped bit.
#[derive(Clone, Debug)]
pub(crate) struct FlippedBit {
    /// Name of the file.
    pub name: String,
    /// Offset in the file.
    pub offset: usize,
    /// The byte with the flipped bit. `None`: the file system has checksums, so the block is unreadable.
    pub byte: Option<u8>,
    /// The number of scrub passes that this process had completed when the bit flipped, or when the node last reported
    /// it. A report restarts the count, because the node gets as many passes to repair the file as it got to find the
    /// damage.
    pub passes: u64,
}

/// A copy of a data directory, with its damage, and the incarnation and start in which it was taken.
pub(crate) struct DirectoryCopy {
    pub disk: SimDisk,
    pub flipped_bit: Option<FlippedBit>,
    pub deleted_after: Option<u64>,
    pub incarnation: Incarnation,
    pub start: Start,
}

impl DirectoryCopy {
    pub(crate) fn of(node: &SimNode, incarnation: Incarnation) -> DirectoryCopy {
        DirectoryCopy {
            disk: node.disk.fork(),
            flipped_bit: node.flipped_bit.clone(),
            deleted_after: node.deleted_after,
            incarnation,
            start: node.start,
        }
    }

    /// Whether no file is damaged or missing.
    pub(crate) fn has_whole_files(&self) -> bool {
        self.flipped_bit.is_none() && self.deleted_after.is_none()
    }

    /// Restores the copy. The capacity of the disk stays as it is.
    pub(crate) fn restore_into(self, node: &mut SimNode) {
        self.disk.set_capacity(node.disk.capacity());
        node.disk = self.disk;
        node.flipped_bit = self.flipped_bit;
        node.deleted_after = self.deleted_after;
    }
}

impl SimNode {
    /// Whether no file is damaged or missing.
    pub(crate) fn has_whole_files(&self) -> bool {
        self.flipped_bit.is_none() && self.deleted_after.is_none()
    }

    /// Complete passes of its scrub since it started; 0 while it is down.
    pub(crate) fn scrub_passes(&self) -> u64 {
        let process = self.process.as_ref();
        process.map_or(0, |process| process.turn.storage_status().scrub.passes)
    }

    /// Clears the flipped bit if its file is gone or was replaced.
    pub(crate) fn forget_repaired_bit(&mut self) {
        let is_there = |FlippedBit { name, offset, byte, .. }: &FlippedBit| match byte {
            Some(_) => self.disk.byte(name, *offset as u64) == *byte,
            None => self.disk.is_unreadable(name, *offset as u64),
        };
        if !self.flipped_bit.as_ref().is_some_and(is_there) {
            self.flipped_bit = None;
        }
    }

    /// A segment whose block became unreadable may be truncated before anyone reads it, and its file reused for a later
    /// segment. A start can then meet that block. Returns whether this is so, and records the damage again.
    pub(super) fn find_reused_block(&mut self) -> bool {
        let (Some(offset), None) = (self.lost_offset, &self.flipped_bit) else { return false };

        let mut names = self.disk.list().unwrap_or_default().into_iter();
        let name = names.find(|name| name.ends_with(".log") && self.disk.is_unreadable(name, offset as u64));
        self.flipped_bit = name.map(|name| FlippedBit { name, offset, byte: None, passes: 0 });
        self.flipped_bit.is_some()
    }

    /// Checks that the scrub finds a flipped bit by its second pass. The first pass may already have been beyond it.
    pub(crate) fn check_scrub(&self) -> Result<(), Violation> {
        let (Some(flipped_bit), Some(process)) = (&self.flipped_bit, &self.process) else {
            return Ok(());
        };

        let StorageStatus { scrub, damage, .. } = process.turn.storage_status();
        if scrub.passes < flipped_bit.passes + 2
            || damage.findings().iter().any(|found| found.file.ends_with(&flipped_bit.name))
        {
            return Ok(());
        }

        let FlippedBit { name, offset, .. } = flipped_bit;
        Err(Violation {
            rule: "scrub-finds-damage",
            text: format!("{} has read {name} again, and does not see what rotted at {offset}", self.id),
        })
    }

    /// If the node has set its log aside and begun a new one, checks that a fault explains this. The node has then lost
    /// the durable state in the old log.
    pub(super) fn check_new_log(&mut self, records: &[Record], shared: &Shared) -> Result<(), Violation> {
        let is_mark = |record: &Record| matches!(record, Record::Peer { node, .. } if *node == self.id);
        let has_new_life = records.iter().any(|record| matches!(record, Record::Life(_)));
        if !records.first().is_some_and(is_mark) || has_new_life {
            return Ok(());
        }

        let flipped_bit = self.flipped_bit.take();
        let is_explained = flipped_bit.is_some() || self.deleted_after.is_some();
        self.flipped_bit = flipped_bit.filter(|flipped_bit| !flipped_bit.name.ends_with(".log"));
        if shared.checks.borrow().has_lost_state(self.id) {
            // The loss is already known, for example because an earlier start began the new log.
            return Ok(());
        }

        if !is_explained {
            let text = format!("{} sets a log aside on a disk that is well", self.id);
            return Err(Violation { rule: "sound-disk-starts", text });
        }

        shared.counts.borrow_mut().mark("log set aside");
        shared.checks.borrow_mut().on_disk_loss(self.id);
        Ok(())
    }
}
