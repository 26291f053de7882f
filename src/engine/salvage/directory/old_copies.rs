//! What the directories of a salvage show about each other: which is an old copy, and whether two logs have forked.
//!
//! The entries of an old copy are true votes. But if its node has gone on from there, in a majority that knew no better,
//! it has chosen slots a second time, at higher ballots. Its entries would then replace acknowledged ones.

use super::{Directory, Rank};
use crate::salvage::{SalvageError, Voters};
use crate::storage::Files;
use synod_paxos::Slot;
use synod_proto::wire::hello::LogMark;

/// Refuses directories whose logs have forked, also within the snapshot, which covers the slots up to `covered`.
pub(in crate::salvage) fn check_forks<Fs: Files>(
    directories: &[Directory<Fs>],
    covered: Slot,
    voters: &Voters,
) -> Result<(), SalvageError> {
    for first in directories {
        let is_intact = first.lost_state(voters, directories).is_none();
        for other in directories {
            // A node that has found out that it is a copy has another incarnation than the mark that shows it.
            let is_old = !is_intact && (other.knows_later_state_of(first) || other.mark_against(first).is_some());
            if let Some(slot) = first.fork_from(other, is_old, covered) {
                return Err(SalvageError::Forked { slot, first: first.name.clone(), other: other.name.clone() });
            }
        }
    }
    Ok(())
}

impl<Fs: Files> Directory<Fs> {
    /// Whether this directory proves that `other` is an old copy.
    pub(super) fn knows_later_state_of(&self, other: &Directory<Fs>) -> bool {
        let own = other.incarnation();
        let last = other.identity.starts.last().map_or(0, |start| start.counter);
        let knows_later_start = self.records.peers.get(&other.node()).is_some_and(|(incarnation, start)| {
            if *incarnation == own {
                start.counter > last
            } else {
                incarnation.generation > own.generation
            }
        });
        knows_later_start || self.mark_against(other).is_some_and(|mark| mark.incarnation == own)
    }

    /// The mark that this directory has of the node of `other`, if the log there lacks it.
    fn mark_against(&self, other: &Directory<Fs>) -> Option<LogMark> {
        let mark = self.log.as_ref()?.marks.of(other.node())?;
        let is_behind = other.log.as_ref()?.is_behind(mark) || !other.identity.starts.contains(&mark.start);
        is_behind.then_some(mark)
    }

    /// A slot by which this log has left that of `other`. `is_old`: `other` knows that this one is an old copy.
    fn fork_from(&self, other: &Directory<Fs>, is_old: bool, covered: Slot) -> Option<Slot> {
        // Where the last record of a slot is damaged, an earlier vote would pass for the chosen entry.
        let is_damaged = !self.outlived.is_empty() || !other.outlived.is_empty();
        let after = self.needs().max(other.needs()).max(if is_damaged { covered } else { Slot::ZERO });

        for (&slot, own) in self.records.sightings.range(after.next()..) {
            let Some(theirs) = other.records.sightings.get(&slot).filter(|theirs| theirs.crc != own.crc) else {
                continue;
            };
            let own_rank = self.rank(slot, own.rank);
            let their_rank = other.rank(slot, theirs.rank);
            let are_both_chosen = own_rank == Rank::Chosen && their_rank == Rank::Chosen;
            let has_outvoted = is_old && !own.is_chosen() && own_rank > their_rank;
            if are_both_chosen || has_outvoted {
                return Some(slot);
            }
        }

        // An old copy that was started again may have gone so far that the logs no longer overlap.
        let (&last, _) = other.records.sightings.last_key_value()?;
        let has_restarted = other.mark_against(self).is_some_and(|mark| mark.start != self.identity.start());
        let has_voted = self.records.voted_in > 0;
        (is_old && has_restarted && has_voted && last <= self.needs()).then_some(last)
    }
}
