//! The learner: the entries that this node knows as chosen.
//!
//! Source: "Paxos Made Simple", section 2.3. Invariants:
//! * `one-chosen-entry-per-slot`: No slot has two chosen entries. A second one stops the node: agreement is broken, and
//!   a wrong answer is worse than none.
//! * `apply-without-holes`: Entries are applied in slot order. `applied <= chosen_upto`, and no slot up to
//!   `chosen_upto` is missing.
//! * `watermarks-never-fall`: `applied` and `chosen_upto` never fall.
//!
//! Not here: how an entry becomes known as chosen (`proposer` counts votes, `replica` compares ballots), what entries
//! mean.

use super::{Entry, LogTime, Slot};
use crate::rules::Rules;
use std::collections::{BTreeMap, VecDeque};

/// The chosen entries: a prefix of the log, entries after a gap, and a cache of the newest part of the prefix.
#[derive(Clone, Debug)]
pub struct Learner {
    /// End of the prefix that this node can send to others, from memory or disk.
    chosen_upto: Slot,
    /// End of the prefix that is applied.
    applied: Slot,
    /// Chosen entries after the first gap.
    after_gap: BTreeMap<Slot, Entry>,
    after_gap_bytes: usize,
    /// The newest entries of the prefix: all that are not applied, and older ones within `cache_bytes`.
    recent: VecDeque<Entry>,
    recent_bytes: usize,
    unapplied_bytes: usize,
    cache_bytes: usize,
    /// The highest slot that any node reported as chosen.
    observed_upto: Slot,
    log_time: LogTime,
    rules: Rules,
}

impl Learner {
    /// A learner for a log that begins after `base`. It keeps about `cache_bytes` of applied entries in memory.
    pub fn new(base: Slot, cache_bytes: usize, rules: Rules) -> Learner {
        Learner {
            chosen_upto: base,
            applied: base,
            after_gap: BTreeMap::new(),
            after_gap_bytes: 0,
            recent: VecDeque::new(),
            recent_bytes: 0,
            unapplied_bytes: 0,
            cache_bytes,
            observed_upto: base,
            log_time: LogTime::default(),
            rules,
        }
    }

    /// End of the prefix that this node can send to others as chosen.
    pub fn chosen_upto(&self) -> Slot {
        self.chosen_upto
    }

    /// End of the prefix that was handed out by [`Learner::next_to_apply`].
    pub fn applied(&self) -> Slot {
        self.applied
    }

    /// The highest slot that this node knows as chosen, also after a gap.
    pub fn highest(&self) -> Slot {
        self.after_gap.last_key_value().map_or(self.chosen_upto, |(slot, _)| *slot)
    }

    /// The highest slot that any node reported as chosen.
    pub fn observed_upto(&self) -> Slot {
        self.observed_upto
    }

    /// The highest log time among the chosen entries.
    pub fn log_time(&self) -> LogTime {
        self.log_time
    }

    /// A node reported all slots up to `slot` as chosen. This node does not have them yet, so it does not report them
    /// itself.
    pub fn observe(&mut self, slot: Slot) {
        self.observed_upto = self.observed_upto.max(slot);
    }

    /// Whether this node knows `slot` as chosen.
    pub fn knows(&self, slot: Slot) -> bool {
        slot <= self.chosen_upto || self.after_gap.contains_key(&slot)
    }

    /// The chosen entry of `slot`, if it is in memory.
    pub fn entry(&self, slot: Slot) -> Option<&Entry> {
        if slot > self.chosen_upto {
            return self.after_gap.get(&slot);
        }

        let first = self.first_recent();
        if slot < first {
            return None;
        }
        self.recent.get((slot.0 - first.0) as usize)
    }

    /// Bytes of the prefix in memory; within the limit once all entries are applied.
    pub fn recent_bytes(&self) -> usize {
        self.recent_bytes
    }

    /// Bytes of the applied entries in memory; always within the limit.
    pub fn cached_bytes(&self) -> usize {
        self.recent_bytes - self.unapplied_bytes
    }

    /// Bytes of the entries of the prefix that are not applied.
    pub fn unapplied_bytes(&self) -> usize {
        self.unapplied_bytes
    }

    /// Bytes of the chosen entries after the first gap.
    pub(crate) fn after_gap_bytes(&self) -> usize {
        self.after_gap_bytes
    }

    /// Estimates the bytes of the prefix from slot `first` on, by the size of the entries in memory.
    pub(crate) fn estimate_bytes_from(&self, first: Slot) -> u64 {
        let entry_bytes = self.recent_bytes.checked_div(self.recent.len()).unwrap_or(0);
        self.chosen_upto.next().0.saturating_sub(first.0).saturating_mul(entry_bytes as u64)
    }

    /// Chosen entries after the first gap, from slot `from` on. Promises report them as chosen.
    pub fn chosen_after_gap(&self, from: Slot) -> impl Iterator<Item = (Slot, &Entry)> {
        self.after_gap.range(from..).map(|(slot, entry)| (*slot, entry))
    }

    /// Learns that `entry` is chosen for `slot`. False if that was known.
    ///
    /// # Panics
    /// If another entry is known as chosen for the slot.
    pub fn learn(&mut self, slot: Slot, entry: &Entry) -> bool {
        if let Some(known) = self.entry(slot) {
            assert!(
                known == entry,
                "one-chosen-entry-per-slot: two entries chosen for slot {slot}: {known} and {entry}"
            );
        }
        if self.knows(slot) {
            return false;
        }

        // Every entry goes to `after_gap` first. If no gap precedes it, it moves on to the prefix at once.
        self.log_time = self.log_time.max(entry.stamp);
        self.after_gap.insert(slot, entry.clone());
        self.after_gap_bytes += entry.body.len();
        self.observe(slot);
        self.extend_prefix();
        true
    }

    /// A snapshot holds the state as of `upto`, so the entries up to there are not needed. `log_time` is the
    /// snapshot's.
    pub fn skip_to(&mut self, upto: Slot, log_time: LogTime) {
        while self.first_recent() <= upto
            && let Some(entry) = self.recent.pop_front()
        {
            self.recent_bytes -= entry.body.len();
        }
        self.after_gap = self.after_gap.split_off(&upto.next());
        self.after_gap_bytes = self.after_gap.values().map(|entry| entry.body.len()).sum();

        self.chosen_upto = self.chosen_upto.max(upto);
        self.applied = self.applied.max(upto);
        let unapplied = self.recent.iter().rev().take(self.chosen_upto.0.saturating_sub(self.applied.0) as usize);
        self.unapplied_bytes = unapplied.map(|entry| entry.body.len()).sum();
        self.log_time = self.log_time.max(log_time);
        self.observe(upto);
        // The snapshot may have closed the gap before entries that are already known.
        self.extend_prefix();
    }

    /// Moves entries from after the gap to the prefix, as far as the gap is filled.
    fn extend_prefix(&mut self) {
        while let Some(entry) = self.after_gap.remove(&self.chosen_upto.next()) {
            self.chosen_upto = self.chosen_upto.next();
            self.after_gap_bytes -= entry.body.len();
            self.recent_bytes += entry.body.len();
            if self.chosen_upto > self.applied {
                self.unapplied_bytes += entry.body.len();
            }
            self.recent.push_back(entry);
        }
    }

    /// Whether an entry is chosen and not applied.
    pub fn has_to_apply(&self) -> bool {
        let upto = if self.rules.apply_without_holes { self.chosen_upto } else { self.highest() };
        self.applied < upto
    }

    /// The next entry to apply.
    pub fn peek_to_apply(&self) -> Option<(Slot, Entry)> {
        // An entry after a gap is applied only if `apply-without-holes` is broken on purpose.
        if !self.rules.apply_without_holes && self.applied >= self.chosen_upto {
            let (slot, entry) = self.after_gap.range(self.applied.next()..).next()?;
            return Some((*slot, entry.clone()));
        }

        let slot = self.applied.next();
        if slot > self.chosen_upto {
            return None;
        }
        let entry = self.entry(slot).expect("entries not yet applied are never dropped from memory");
        Some((slot, entry.clone()))
    }

    /// The next entry to apply. It counts as applied from now on.
    pub fn next_to_apply(&mut self) -> Option<(Slot, Entry)> {
        let (slot, entry) = self.peek_to_apply()?;
        if slot <= self.chosen_upto {
            self.unapplied_bytes -= entry.body.len();
        }
        self.applied = slot;
        self.trim();
        Some((slot, entry))
    }

    /// See [`Replica::set_cache_bytes`](crate::Replica::set_cache_bytes).
    pub(crate) fn set_cache_bytes(&mut self, bytes: usize) {
        self.cache_bytes = bytes;
    }

    /// The slot of the oldest entry in memory.
    fn first_recent(&self) -> Slot {
        Slot(self.chosen_upto.0 + 1 - self.recent.len() as u64)
    }

    /// Drops the oldest applied entries above the limit; the disk has them.
    fn trim(&mut self) {
        while self.recent_bytes > self.cache_bytes && self.first_recent() <= self.applied {
            let Some(entry) = self.recent.pop_front() else { break };
            self.recent_bytes -= entry.body.len();
        }

        assert!(
            !self.recent.is_empty() || self.recent_bytes == 0,
            "totals-match-contents: {} bytes without a chosen entry",
            self.recent_bytes
        );
    }

    /// Asserts the invariants that are visible in the state.
    pub fn check(&self) {
        assert!(
            self.applied <= self.chosen_upto || !self.rules.apply_without_holes,
            "apply-without-holes: applied {} above chosen {}",
            self.applied,
            self.chosen_upto
        );

        let hole = self.chosen_upto.next();
        assert!(!self.after_gap.contains_key(&hole), "apply-without-holes: slot {hole} is known and not in the prefix");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::entry;

    fn applied(learner: &mut Learner) -> Vec<u64> {
        std::iter::from_fn(|| learner.next_to_apply()).map(|(slot, _)| slot.0).collect()
    }

    #[test]
    fn nothing_is_applied_past_a_hole() {
        let mut learner = Learner::new(Slot::ZERO, 1 << 20, Rules::KEPT);
        learner.learn(Slot(1), &entry(b"a"));
        learner.learn(Slot(3), &entry(b"c"));
        assert_eq!(applied(&mut learner), [1]);
        assert_eq!((learner.chosen_upto(), learner.highest()), (Slot(1), Slot(3)));
        learner.learn(Slot(2), &entry(b"b"));
        assert_eq!(applied(&mut learner), [2, 3]);
        learner.check();
    }

    #[test]
    #[should_panic(expected = "one-chosen-entry-per-slot")]
    fn two_entries_chosen_for_one_slot_stop_the_node() {
        let mut learner = Learner::new(Slot::ZERO, 1 << 20, Rules::KEPT);
        learner.learn(Slot(1), &entry(b"a"));
        learner.learn(Slot(1), &entry(b"b"));
    }

    #[test]
    fn cache_evicts_only_applied_entries() {
        let mut learner = Learner::new(Slot::ZERO, 40, Rules::KEPT);
        for slot in 1..=10 {
            learner.learn(Slot(slot), &entry(b"0123456789"));
        }
        assert!(learner.entry(Slot(1)).is_some(), "not applied yet");
        assert_eq!(applied(&mut learner).len(), 10);
        assert!(learner.entry(Slot(1)).is_none() && learner.entry(Slot(10)).is_some());
        assert!(learner.knows(Slot(1)), "the entry is still on disk");
        assert!(!learner.learn(Slot(1), &entry(b"0123456789")));
    }

    #[test]
    fn snapshot_extends_the_chosen_prefix() {
        let mut learner = Learner::new(Slot::ZERO, 1 << 20, Rules::KEPT);
        for slot in [1, 2, 5, 6, 9] {
            learner.learn(Slot(slot), &entry(b"e"));
        }
        assert_eq!(applied(&mut learner), [1, 2]);
        learner.skip_to(Slot(4), LogTime(7));
        assert_eq!((learner.chosen_upto(), learner.applied()), (Slot(6), Slot(4)));
        assert!(learner.knows(Slot(3)) && learner.entry(Slot(3)).is_none() && learner.entry(Slot(2)).is_none());
        assert_eq!(applied(&mut learner), [5, 6]);
        learner.skip_to(Slot(3), LogTime(1));
        assert_eq!((learner.chosen_upto(), learner.log_time()), (Slot(6), LogTime(7)), "nothing moves back");
        assert_eq!(learner.highest(), Slot(9));
        learner.check();
    }

    #[test]
    fn cache_size_excludes_unapplied_entries() {
        let mut learner = Learner::new(Slot::ZERO, 12, Rules::KEPT);
        for slot in 1..=4 {
            learner.learn(Slot(slot), &entry(b"abc"));
        }
        learner.next_to_apply();
        assert_eq!((learner.recent_bytes(), learner.cached_bytes()), (12, 3));
        learner.skip_to(Slot(2), LogTime(0));
        assert_eq!((learner.recent_bytes(), learner.cached_bytes()), (6, 0));
    }

    #[test]
    #[should_panic(expected = "apply-without-holes")]
    fn applying_past_a_hole_panics() {
        let mut learner = Learner::new(Slot::ZERO, 0, Rules { apply_without_holes: false, ..Rules::KEPT });
        learner.learn(Slot(2), &entry(b"b"));
        assert_eq!(applied(&mut learner), [2]);
        learner.rules = Rules::KEPT;
        learner.check();
    }
}
