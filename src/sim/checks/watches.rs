//! Checks of watches: each change of a range once, in the order of the revisions, and all changes of one revision in one
//! list. A list also says where its writes end, and omits only the deletes that an emptied range implies.

use super::Checks;
use super::expected::Expected;
use super::verdict::{CheckResult, fail};
use std::collections::BTreeSet;
use synod_paxos::NodeId;
use synod_proto::kv::{Emptied, KeyChange, KeyChanges, Range, RangeContent};

/// The position of a receiver of changes.
#[derive(Clone, Debug)]
pub(crate) struct WatchPosition {
    /// What it watches.
    pub range: Range,
    /// It knows all changes up to this revision.
    pub after: u64,
    /// The emptied ranges that it was told of.
    emptied: Vec<Emptied>,
}

impl WatchPosition {
    pub(crate) fn new(range: Range, after: u64) -> WatchPosition {
        WatchPosition { range, after, emptied: Vec::new() }
    }
}

impl Checks {
    /// Checks a list of changes that has reached its receiver, and advances `position`. `who` names the receiver in a
    /// violation.
    ///
    /// # Errors
    /// The list is not exactly what has changed.
    pub(crate) fn check_changes(&mut self, who: &str, position: &mut WatchPosition, list: &KeyChanges) -> CheckResult {
        if list.revision > self.expected.summary().1 {
            // The node's process ended in the turn that sent the list, so the checker has not seen what it applied.
            let chosen_upto = self.chosen_upto;
            self.apply_upto(NodeId(0), chosen_upto)?;
        }

        let after = position.after;
        position.after = after.max(list.revision);
        self.check_writes(who, after, list)?;
        self.check_emptied(who, &position.range, after, list)?;
        position.emptied.extend(list.emptied.iter().cloned());

        // A watch that was resumed may get deletes that it does not need.
        let sent = BTreeSet::from_iter(list.changes.iter().map(|change| (change.revision, &change.key)));
        let mut expected = self.expected.changes_within(&position.range, after, list.revision);
        expected.retain(|change| {
            !self.expected.is_implied(change, &position.emptied) || sent.contains(&(change.revision, &change.key))
        });

        let content = position.range.content;
        let plain = |change: &KeyChange| match content {
            RangeContent::Details | RangeContent::DetailedTransitions => self.expected.without_details(change, content),
            _ => Ok(change.clone()),
        };
        let changes = match list.changes.iter().map(plain).collect::<Result<Vec<_>, _>>() {
            Ok(changes) => changes,
            Err(mistake) => return fail("changes-name-their-author", format!("{who} is told that {mistake}")),
        };

        let is_known = list.revision <= self.expected.summary().1;
        if is_known && changes == expected {
            return Ok(());
        }

        let short = |changes: &[KeyChange]| -> Vec<String> {
            let words = changes.iter().map(|change| {
                let key = String::from_utf8_lossy(&change.key);
                format!("{} {key}", change.revision)
            });
            words.collect()
        };
        let text = format!(
            "{who} knows revision {after}, and receives {:?} as the changes up to revision {}; they were {:?}",
            short(&list.changes),
            list.revision,
            short(&expected)
        );
        fail("watch-without-gaps", text)
    }

    /// The list must name each write of several revisions of which it has a part, and no other revisions as one write.
    fn check_writes(&self, who: &str, after: u64, list: &KeyChanges) -> CheckResult {
        let large = &self.expected.large_writes;
        let named = Vec::from_iter(list.writes.iter().map(|write| (write.first, write.last)));
        if let Some((first, last)) =
            named.iter().find(|(first, last)| first < last && !large.contains(&(*first, *last)))
        {
            return fail("writes-show-whole", format!("{who} is told that revisions {first} to {last} are one write"));
        }

        for (first, last) in large.iter().filter(|(first, last)| *last > after && *first <= list.revision) {
            let has_part = list.changes.iter().any(|change| (*first..=*last).contains(&change.revision));
            if has_part && !named.contains(&(*first, *last)) {
                let text = format!(
                    "{who} gets a part of the revisions {first} to {last}, and is not told that they are one write"
                );
                return fail("writes-show-whole", text);
            }
        }
        Ok(())
    }

    fn check_emptied(&self, who: &str, range: &Range, after: u64, list: &KeyChanges) -> CheckResult {
        for emptied in &list.emptied {
            let is_wanted = range.reports_emptied
                && emptied.within(range).as_ref() == Some(emptied)
                && (after + 1..=list.revision).contains(&emptied.revision);
            if !is_wanted {
                return fail(
                    "emptied-once",
                    format!("{who} knows revision {after} of {range:?}, and is told {emptied:?}"),
                );
            }
            if let Some(key) = self.expected.survivor_of(emptied) {
                return fail("emptied-once", format!("{who} is told {emptied:?}, but {key:?} was still there"));
            }
        }
        Ok(())
    }

    /// Whether a receiver has yet to get a change of its range up to this revision.
    pub(crate) fn lacks_change(&self, position: &WatchPosition, revision: u64) -> bool {
        let WatchPosition { range, after, emptied } = position;
        let changes = self.expected.changes_within(range, *after, revision);
        changes.iter().any(|change| !self.expected.is_implied(change, emptied))
    }

    /// The revision of the last change that any node has applied.
    pub(crate) fn revision(&self) -> u64 {
        self.expected.summary().1
    }
}

impl Expected {
    /// The changes of a range after one revision and up to another, without details.
    fn changes_within(&self, range: &Range, after: u64, upto: u64) -> Vec<KeyChange> {
        let first = self.changes.partition_point(|(at, ..)| *at <= after);
        let changes = self.changes[first..].iter().take_while(|(at, ..)| *at <= upto);
        let within = changes.filter(|(_, key, _)| range.contains(key));

        let shown = within.map(|(revision, key, value)| KeyChange {
            revision: *revision,
            key: key.clone(),
            // A tagged value is 1 and the kind for a collection, or 0 and the bytes for a string.
            value: match (range.content, value) {
                (RangeContent::Transitions | RangeContent::DetailedTransitions, _) => {
                    Some(self.transition(key, *revision))
                }
                (_, None) => None,
                (RangeContent::Values, Some((_, value))) => Some(value.clone()),
                (RangeContent::Tagged | RangeContent::Details, Some((Some(kind), _))) => Some(vec![1, *kind].into()),
                (RangeContent::Tagged | RangeContent::Details, Some((None, value))) => {
                    Some([&[0], &value[..]].concat().into())
                }
                (RangeContent::Keys | RangeContent::Count, Some(_)) => Some(Default::default()),
            },
        });
        shown.collect()
    }
}
