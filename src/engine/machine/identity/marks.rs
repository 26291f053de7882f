//! The log marks of a running node: which it reports and keeps, and when one shows that it runs on an old copy.
//!
//! Not here: why marks are true ([`crate::log_marks`]).

use super::Identity;
use crate::log_marks::LogMarks;
use synod_paxos::NodeId;
use synod_proto::wire::Record;
use synod_proto::wire::hello::LogMark;

/// The marks, and the end of the own log.
#[derive(Debug, Default)]
pub(super) struct Marks {
    kept: LogMarks,
    /// Whether the storage lacks a change of `kept`.
    has_news: bool,
    /// How far the log is synced. `None`: the machine has no log on a disk.
    synced: Option<u64>,
}

impl Identity {
    /// Takes the marks from the disk, and the `end` of the log that this start has found.
    pub(in crate::machine) fn recover_log_marks(&mut self, mut kept: LogMarks, end: u64) {
        kept.note_start(self.info.start.counter, end);
        self.marks = Marks { kept, has_news: true, synced: Some(end) };
    }

    pub(in crate::machine) fn note_log_synced(&mut self, position: u64) {
        self.marks.synced = Some(position);
    }

    pub(in crate::machine) fn take_new_log_marks(&mut self) -> Option<&LogMarks> {
        std::mem::take(&mut self.marks.has_news).then_some(&self.marks.kept)
    }

    /// The mark to report to the peers.
    pub(in crate::machine) fn log_mark(&self) -> Option<LogMark> {
        Some(LogMark { incarnation: self.info.incarnation, start: self.info.start, position: self.marks.synced? })
    }

    /// A peer reports its mark. One of an outdated incarnation comes from an earlier connection.
    pub(in crate::machine) fn on_log_mark(&mut self, from: NodeId, mark: LogMark) {
        let members = self.members.newest();
        if members.lists(from) && self.peers.goes_by(from, mark.incarnation) {
            self.marks.has_news |= self.marks.kept.remember(from, mark, |node| members.lists(node));
        }
    }

    pub(super) fn log_mark_of(&self, peer: NodeId) -> Option<LogMark> {
        self.marks.kept.of(peer)
    }

    /// `log-reaches-its-marks`: returns the record of the loss, if the log is behind the mark that a peer remembers. The
    /// mark of an earlier incarnation proves nothing, because that loss is known already.
    pub(super) fn check_log_mark(&mut self, from: NodeId, mark: LogMark, written: u64) -> Option<Record> {
        let is_own = mark.incarnation == self.info.incarnation;
        if !is_own || self.state_loss.lost().is_some() || !self.marks.kept.is_behind(mark, self.marks.synced?) {
            return None;
        }

        let reason = format!(
            "{from} remembers a longer log of this node than its data directory has: this is an old copy, or the disk has \
             lost synced writes"
        );
        self.state_loss.lose(reason, written + 1);
        Some(self.state_loss.mark_loss(&self.info, self.info.start))
    }
}
