//! Checks of watches: each change of a range once, in the order of the revisions, and all changes of one revision in one
//! list.

use super::Checks;
use super::expected::Expected;
use super::verdict::{CheckResult, fail};
use synod_paxos::NodeId;
use synod_proto::kv::{KeyChange, KeyChanges, Range, RangeContent};

/// The position of a receiver of changes.
#[derive(Clone, Debug)]
pub(crate) struct WatchPosition {
    /// What it watches.
    pub range: Range,
    /// It knows all changes up to this revision.
    pub after: u64,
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
        let expected = self.expected.changes_within(&position.range, after, list.revision);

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

    /// Whether a receiver has yet to get a change of its range up to this revision.
    pub(crate) fn lacks_change(&self, position: &WatchPosition, revision: u64) -> bool {
        let WatchPosition { range, after } = position;
        !self.expected.changes_within(range, *after, revision).is_empty()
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
