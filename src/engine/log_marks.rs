//! Log marks: the evidence against an old copy of a data directory that has all the starts which its peers remember.
//!
//! Each PROGRESS reports how far its sender has synced its log. The receiver keeps the highest of these marks, and returns
//! it in HELLO. Invariant:
//! * `log-reaches-its-marks`: A node whose log lacks a position that its incarnation has reported has lost state.
//!
//! A position is reported only after its sync, and no start cuts off what was synced (`synced-records-survive`). A log
//! begins again only with a new incarnation, or with the record of a loss. So every mark stays true, and one that is
//! missing or outdated only proves less. That is why marks need no sync.
//!
//! An old copy grows, and what it writes does not replace what it has lost. So a node also keeps where its log ended at
//! each recent start, and compares the mark of an earlier start with that.
//!
//! Not here: the file (`storage::synced_mark`), and what follows for a node (`machine::identity`) or a salvage.

use std::collections::BTreeMap;
use synod_paxos::NodeId;
use synod_paxos::membership::MEMBERS_MAX;
use synod_proto::wire::bytes::{DecodeError, Field, Reader, Writer};
use synod_proto::wire::hello::LogMark;

/// The number of starts that are kept. With five members, `SYNCED` then fits one sector, which no crash tears.
const STARTS_MAX: usize = 16;

/// What a directory remembers about the logs of its peers, and about its own. Positions are those of [`LogMark`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogMarks {
    /// The end of the own log when a start began, by the counter of that start.
    starts: BTreeMap<u64, u64>,
    /// At most [`MEMBERS_MAX`].
    peers: BTreeMap<NodeId, LogMark>,
}

impl LogMarks {
    /// The highest mark of a peer.
    pub fn of(&self, peer: NodeId) -> Option<LogMark> {
        self.peers.get(&peer).copied()
    }

    /// Whether the own log, which now has this `end`, lacks records that a mark of it proves.
    pub(crate) fn is_behind(&self, mark: LogMark, end: u64) -> bool {
        let mut later_starts = self.starts.range(mark.start.counter.saturating_add(1)..);
        end < mark.position || later_starts.any(|(_, end_then)| *end_then < mark.position)
    }

    /// The start with this counter has found a log with this `end`.
    pub(crate) fn note_start(&mut self, counter: u64, end: u64) {
        // An earlier start with the same end proves nothing more, so restarts in vain push out no evidence.
        self.starts.retain(|earlier, end_then| *earlier < counter && *end_then < end);
        if self.starts.len() >= STARTS_MAX {
            self.starts.pop_first();
        }
        self.starts.insert(counter, end);
    }

    /// Takes the mark of a member, and returns whether it is news. Within an incarnation, a lower mark must not destroy
    /// the evidence.
    pub(crate) fn remember(&mut self, peer: NodeId, mark: LogMark, is_member: impl Fn(NodeId) -> bool) -> bool {
        if self.of(peer).is_some_and(|known| known.incarnation == mark.incarnation && known.position >= mark.position) {
            return false;
        }

        if self.peers.len() >= MEMBERS_MAX {
            self.peers.retain(|node, _| is_member(*node));
        }
        self.peers.insert(peer, mark);
        true
    }
}

impl Field for LogMarks {
    fn put(&self, out: &mut Writer<'_>) {
        out.length8(self.starts.len());
        for (counter, end) in &self.starts {
            out.u64(*counter);
            out.u64(*end);
        }

        out.length8(self.peers.len());
        for (node, mark) in &self.peers {
            node.put(out);
            mark.put(out);
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Self, DecodeError> {
        let mut marks = LogMarks::default();
        for _ in 0..from.u8(field)? {
            marks.starts.insert(from.u64(field)?, from.u64(field)?);
        }
        for _ in 0..from.u8(field)? {
            marks.peers.insert(NodeId::take(from, field)?, LogMark::take(from, field)?);
        }
        Ok(marks)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::{Incarnation, Start};

    fn mark(generation: u32, counter: u64, position: u64) -> LogMark {
        LogMark { incarnation: Incarnation { generation, token: 7 }, start: Start { counter, token: 9 }, position }
    }

    #[test]
    fn log_must_reach_its_marks() {
        let mut marks = LogMarks::default();
        marks.note_start(2, 100);
        marks.note_start(3, 200);
        for (counter, position, is_behind, case) in [
            (1, 100, false, "a peer that was away for two starts"),
            (2, 200, false, "a restart"),
            (3, 300, false, "a new connection"),
            (2, 201, true, "an old copy that has grown"),
            (1, 101, true, "an old copy that has grown, and has restarted"),
            (3, 301, true, "memory that was rolled back with the disk"),
        ] {
            assert_eq!(marks.is_behind(mark(1, counter, position), 300), is_behind, "{case}");
        }
    }

    #[test]
    fn crash_loop_keeps_the_evidence() {
        let mut marks = LogMarks::default();
        marks.note_start(2, 100);
        for counter in 3..100 {
            marks.note_start(counter, 200);
        }
        assert!(marks.is_behind(mark(1, 1, 101), 200));

        for counter in 100..200 {
            marks.note_start(counter, 200 + counter);
        }
        assert_eq!(marks.starts.len(), STARTS_MAX);
    }

    #[test]
    fn only_a_new_incarnation_lowers_a_mark() {
        let mut marks = LogMarks::default();
        let peer = NodeId(2);
        for (mark, is_news) in [(mark(1, 1, 200), true), (mark(1, 2, 200), false), (mark(1, 2, 100), false)] {
            assert_eq!(marks.remember(peer, mark, |_| true), is_news);
        }
        assert_eq!(marks.of(peer), Some(mark(1, 1, 200)));
        assert!(marks.remember(peer, mark(2, 2, 100), |_| true));
    }

    #[test]
    fn former_members_make_room() {
        let mut marks = LogMarks::default();
        for id in 1..1_000 {
            marks.remember(NodeId(id), mark(1, 1, 100), |node| [1, id].contains(&node.0));
        }
        assert!(marks.peers.len() <= MEMBERS_MAX && marks.of(NodeId(1)).is_some() && marks.of(NodeId(999)).is_some());
    }
}
