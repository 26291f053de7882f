//! What the state knows about leaders and real time, from version 3 of the protocol on. Invariants:
//! * `void-older-ballots`: An entry whose ballot is below that of an applied entry only advances the slot. So nothing that
//!   an earlier leader created takes effect after the barrier of a later one.
//! * `restore-raises-revision`: The first stamped entry of a restored cluster raises the revision above all that earlier
//!   clusters with the same data have reached.
//! * `effects-need-their-base`: A program's *base* is the last slot that its leader had applied when it ran. Its
//!   effects apply only if the base is at least the *minimum base*. The minimum base rises whenever an entry may have turned out
//!   differently than the leader of the newest entry expected, so that programs that ran on a wrong prediction are
//!   rejected.
//!
//! Not here: how a leader stamps entries and counts downtime (`machine::log_time`).

use synod_paxos::Ballot;
use synod_paxos::ids::{LogTime, Slot};
use synod_proto::kv::command::Stamp;

/// The revision of a restored cluster rises by this number if no date can be used. At a million changes per second, the
/// old cluster could run for another hour before it reaches it.
pub(crate) const REVISION_GAP: u64 = 1 << 32;
/// A date is used as a revision only below this. Programs that keep numbers as doubles then hold it exactly.
const DATED_REVISION_MAX: u64 = 1 << 53;
/// The upgrade to version 3 raises [`Timeline::guarded_until`] by at most this time, in milliseconds.
const UPGRADE_GUARD_MS: u64 = 3_600_000;

/// The part of the state that relates the log to its leaders and to real time. All zero before version 3.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Timeline {
    /// The highest ballot of any applied entry.
    pub ballot: Ballot,
    /// The latest possible Unix time of the last stamped entry, in milliseconds; 0: none is known.
    pub unix_ms: u64,
    /// The latest deadline of any lease, or of any key or field that a conditional write has set. It decides nothing,
    /// but the digests of stored logs and snapshots cover it.
    pub guarded_until: LogTime,
    /// The state comes from a backup, and its revision is not raised yet.
    pub is_restored: bool,
    /// Effects apply only if their base is at least this slot (`effects-need-their-base`).
    pub base_min: Slot,
}

impl Timeline {
    /// The timeline of a new cluster that begins with this state. Its ballots begin again. The date stays, so that the
    /// age of a backup counts as downtime.
    #[must_use]
    pub fn restored(self) -> Timeline {
        Timeline { unix_ms: self.unix_ms, is_restored: true, ..Timeline::default() }
    }

    /// Whether an entry with this stamp is void (`void-older-ballots`).
    pub(in crate::kv) fn voids(&self, stamp: Stamp) -> bool {
        stamp.ballot < self.ballot
    }

    /// Takes the stamp of the entry in `slot`, which is not void. Returns whether it is the first stamped entry after a
    /// restore.
    pub(in crate::kv) fn advance(&mut self, slot: Slot, stamp: Stamp) -> bool {
        if stamp.ballot != self.ballot {
            self.base_min = Slot(slot.0 - 1); // its leader may have expected other entries before it
        }
        self.ballot = stamp.ballot;
        if stamp.latest_unix_ms == 0 {
            return false;
        }
        self.unix_ms = stamp.latest_unix_ms;
        std::mem::take(&mut self.is_restored)
    }

    /// Notes the deadline of a lease, or one that a conditional write has set.
    pub(in crate::kv) fn guard(&mut self, expiry: LogTime) {
        self.guarded_until = self.guarded_until.max(expiry);
    }

    /// Called when version 3 comes into force. All keys with a TTL then count as set by a conditional write.
    pub(in crate::kv) fn begin(&mut self, now: LogTime, last_expiry: Option<LogTime>) {
        let latest = LogTime(now.0.saturating_add(UPGRADE_GUARD_MS));
        self.guard(last_expiry.unwrap_or_default().min(latest));
    }
}

/// `restore-raises-revision`: the revision of a cluster that was restored at `unix_ms` from a backup of `revision`.
pub(in crate::kv) fn revision_after_restore(revision: u64, unix_ms: u64) -> u64 {
    let micros = unix_ms.saturating_mul(1_000);
    if revision < micros && micros < DATED_REVISION_MAX {
        micros
    } else {
        revision + REVISION_GAP
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::data::item::Summary;
    use crate::kv::state::snapshot::{Checker, Loader};
    use crate::kv::testing::{ClientLog, UNIX_MS, put_if_absent};
    use crate::kv::{Action, Answer, EntryContent, Op, Query, Range, State, Ttl, Txn};
    use bytes::Bytes;
    use synod_paxos::testing::ballot;
    use synod_proto::kv::query::PAGE_KEYS_MAX;

    fn apply_noop(state: &mut State, stamp: Stamp, unix_ms: u64) {
        let unix_ms = Some(unix_ms);
        let commands = Vec::new();
        let noop = EntryContent::<Bytes>::Commands { unix_ms, commands };
        state.apply_entry(state.applied().next(), stamp, &noop, &mut Vec::new());
    }

    fn stamp(round: u64, time: u64, latest_unix_ms: u64) -> Stamp {
        Stamp { time: LogTime(time), ballot: ballot(round, 1), latest_unix_ms }
    }

    fn of_version_3() -> ClientLog {
        let mut log = ClientLog::new();
        let version = EntryContent::<Bytes>::Version(synod_proto::kv::TIMELINE_VERSION, None);
        log.state.apply_entry(log.state.applied().next(), log.now, &version, &mut Vec::new());
        log
    }

    #[test]
    fn a_void_entry_moves_neither_log_time_nor_the_date() {
        let mut state = of_version_3().state;
        apply_noop(&mut state, stamp(5, 2_000, UNIX_MS), UNIX_MS);
        let before = *state.timeline();
        apply_noop(&mut state, stamp(4, 9_000, UNIX_MS + 7_000), UNIX_MS);
        apply_noop(&mut state, LogTime(9_000).into(), 0);
        let base_min = Slot(4);
        assert_eq!((state.log_time().0, *state.timeline()), (2_000, Timeline { base_min, ..before }));
    }

    #[test]
    fn the_first_stamp_after_a_restore_raises_the_revision_whatever_its_ballot() {
        let far = DATED_REVISION_MAX / 1_000 + 1;
        for (unix_ms, raised) in [(UNIX_MS, UNIX_MS * 1_000), (0, 7 + REVISION_GAP), (far, 7 + REVISION_GAP)] {
            let mut old = of_version_3().state;
            apply_noop(&mut old, stamp(9, 2_000, UNIX_MS), UNIX_MS);
            let summary = Summary { revision: 7, timeline: old.timeline().restored(), ..old.summary() };
            let mut state = Loader::new(Checker::new(summary).found(), State::new()).finish().unwrap();
            apply_noop(&mut state, stamp(1, 0, 0), 0);
            assert_eq!(state.revision(), 7, "a barrier has no date");
            for _ in 0..2 {
                apply_noop(&mut state, stamp(1, 2_001, unix_ms + 1), unix_ms);
                assert_eq!(state.revision(), raised);
            }
            assert!(state.changes_after(7).is_none(), "a watch of the old cluster ends");
        }
    }

    #[test]
    fn due_keys_are_absent_before_they_are_removed_and_bound_the_work_of_a_page() {
        let mut log = of_version_3();
        let put = |key: String, ttl| Action::Put { key: key.into(), value: Bytes::new(), ttl };
        for part in 0..12 {
            let then = (0..1_000).map(|number| put(format!("due/{part:02}/{number:03}"), Ttl::After(5)));
            let txn = Txn { then: then.collect(), ..Txn::default() };
            log.write(Op::Txn(Box::new(txn)));
        }
        for key in ["a", "z"] {
            log.write(Op::Txn(Box::new(Txn::of(put(key.into(), Ttl::Never)))));
        }
        log.now = LogTime(log.now.0 + 5);
        log.entry(&[]);
        assert!(log.state.keys() > PAGE_KEYS_MAX && log.state.get(b"due/11/999").is_none());
        for (reverse, expected) in [(false, ["a", "z"]), (true, ["z", "a"])] {
            let mut next = Some(Query::Range(Range { reverse, ..Range::default() }));
            let mut pages = Vec::new();
            while let Some(query) = next {
                let page = log.state.query(&query, log.now);
                next = query.after(&page);
                pages.push(Vec::from_iter(page.entries.into_iter().map(|entry| entry.key)));
            }
            assert_eq!(pages, expected.map(|key| [Bytes::from(key)]));
        }
        let revision = log.state.revision();
        let done = log.write(put_if_absent("due/11/999", "new"));
        assert!(matches!(done.answer, Answer::Written { .. }));
        let changes = log.state.changes_after(revision).unwrap();
        let of_key = changes.filter(|change| change.key() == b"due/11/999");
        assert_eq!(Vec::from_iter(of_key.map(|change| change.has_expired())), [true, false]);
    }
}
