//! The choice of a leader's successor, by the health of the other voters. Invariant:
//! * `healthiest-voter-succeeds`: Unless an operator names one, the voter with the least [`Drawbacks`] gets the leadership. A
//!   cause decides only which ailments are worse than no hand-over.
//!
//! Not here: a new leader that lacks chosen entries, which the replica replaces by a follower that has them.

use crate::machine::clients::Requester;
use crate::machine::health::evidence::Evidence;
use crate::machine::members::Planner;
use std::cmp::Reverse;
use std::time::Duration;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::{Outcome, Progress};

/// A voter is unresponsive if it has missed this many heartbeats that another one has answered.
const MISSED_HEARTBEATS: u32 = 3;

/// Why a leader hands over.
#[derive(Debug)]
pub(in crate::machine) enum Cause {
    /// An operator has named the successor, and gets this outcome if the transfer succeeds.
    Request(Requester, Outcome),
    Preference,
    /// Voters complain, as the text explains.
    Complaints(String),
    SlowDisk {
        hangs: bool,
    },
    FullDisk,
    /// A shutdown will follow, but clients are still served.
    Resignation,
    Shutdown,
}

/// What counts against a voter as a successor, gravest first. The voter that compares lowest is the best.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Drawbacks {
    /// The voter would probably not take over: it is unconnected, silent or stopping, or its disk hangs.
    is_unresponsive: bool,
    lacks_space: bool,
    /// The voter does not keep up with the log.
    lags: bool,
    /// Its syncs take so long that it would hand over again.
    has_slow_disk: bool,
    /// The voter answers this leader later than the others do.
    pub(super) is_slow: bool,
    /// The voter was the last to step aside. Its illness need not show while it follows.
    has_stepped_aside: bool,
    lacks_memory: bool,
    is_not_preferred: bool,
    /// The voter has been slow in the last seconds.
    pub(super) was_slow: bool,
    /// The round trip to the voter, in whole milliseconds, so that the voters of one site are equal. A leader knows no other
    /// distances. Its nearest voter has about the same quorum, and is about as near to the clients.
    distance_ms: u128,
}

/// A voter that has recently reported, or answered a heartbeat.
#[derive(Debug)]
pub(super) struct Voter<'a> {
    pub(super) node: NodeId,
    pub(super) drawbacks: Drawbacks,
    /// The end of the prefix that the voter knows as chosen.
    chosen_upto: Slot,
    report: Option<&'a Progress>,
}

/// The living voters besides the leader.
#[derive(Debug)]
pub(super) struct Voters<'a> {
    pub(super) others: Vec<Voter<'a>>,
    leader_lacks_space: bool,
}

impl<'a> Voters<'a> {
    /// Assesses every other voter. `deposed` is the last other voter that has stepped aside.
    pub(super) fn of(planner: &'a Planner<'a>, deposed: Option<NodeId>) -> Voters<'a> {
        let Evidence { now, settings, replica, reports, reserve_bytes, .. } = planner.evidence;
        // A leader that has stood still has sent no heartbeats, so the voters are compared with each other.
        let least_silence = replica.peer_progress().iter().map(|(_, answer)| now.since(answer.heard_at)).min();
        let silence_max =
            reports.age_max.min(least_silence.unwrap_or_default() + MISSED_HEARTBEATS * settings.heartbeat);

        let assess = |node| {
            let health = planner.evidence.health(node);
            let silence = health.silence.unwrap_or(Duration::MAX);
            if node == settings.node || (silence >= reports.age_max && !health.has_reported_recently) {
                return None;
            }

            let drawbacks = Drawbacks {
                is_unresponsive: silence > silence_max
                    || health.report.is_some_and(|report| report.is_stalled || report.is_stopping)
                    || !health.is_connected,
                lacks_space: health.free_bytes.is_some_and(|free_bytes| free_bytes < reserve_bytes),
                lags: health.report.is_some() && health.keeps_up_since.is_none(),
                has_slow_disk: health.has_slow_disk,
                is_slow: health.is_slow,
                has_stepped_aside: deposed == Some(node),
                lacks_memory: health.lacks_memory,
                is_not_preferred: !planner.is_preferred(node),
                was_slow: health.was_slow,
                distance_ms: health.distance.unwrap_or(Duration::MAX).as_millis(),
            };
            Some(Voter { node, drawbacks, chosen_upto: health.chosen_upto, report: health.report })
        };

        let others = replica.membership().voters().iter().copied().filter_map(assess).collect();
        Voters { others, leader_lacks_space: replica.free_bytes() < reserve_bytes }
    }

    /// The best voter that `cause` accepts, among those that are `eligible`.
    pub(super) fn successor(&self, cause: &Cause, eligible: impl Fn(&Voter<'_>) -> bool) -> Option<NodeId> {
        let accepted = self.others.iter().filter(|voter| self.accepts(cause, voter) && eligible(voter));
        accepted.min_by_key(|voter| (voter.drawbacks, Reverse(voter.chosen_upto))).map(|voter| voter.node)
    }

    fn accepts(&self, cause: &Cause, voter: &Voter<'_>) -> bool {
        let drawbacks = voter.drawbacks;
        let would_hand_back = drawbacks.has_slow_disk || (drawbacks.lacks_space && !self.leader_lacks_space);
        let is_fit = !drawbacks.is_unresponsive && !would_hand_back;
        match cause {
            Cause::Preference => {
                is_fit
                    && !drawbacks.lags
                    && !drawbacks.is_slow
                    && !drawbacks.lacks_memory
                    && !drawbacks.is_not_preferred
            }
            // A sick leader's own link can make a voter seem slow, and make all of them seem to lag.
            Cause::Complaints(_) => is_fit && (!drawbacks.lags || self.lags_least(voter)),
            Cause::FullDisk => !drawbacks.is_unresponsive && !drawbacks.lacks_space,
            Cause::Resignation | Cause::Shutdown => !drawbacks.is_unresponsive,
            // A leader whose disk hangs cannot count the answers of a voter that has restarted. The planner has checked the
            // voter that an operator names.
            Cause::SlowDisk { .. } | Cause::Request(..) => true,
        }
    }

    /// Whether all responsive voters lag, and none knows more of the log than `voter`.
    fn lags_least(&self, voter: &Voter<'_>) -> bool {
        let mut responsive = self.others.iter().filter(|other| !other.drawbacks.is_unresponsive);
        responsive.all(|other| other.drawbacks.lags && other.chosen_upto <= voter.chosen_upto)
    }
}

impl Voter<'_> {
    /// Whether this voter reaches `other`, and does not complain about it.
    pub(super) fn vouches_for(&self, other: NodeId) -> bool {
        self.report.is_some_and(|report| report.is_prompt(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(drawbacks: &[Drawbacks], leader_lacks_space: bool) -> Voters<'static> {
        let voter = |(id, drawbacks): (u16, &Drawbacks)| Voter {
            node: NodeId(id),
            drawbacks: *drawbacks,
            chosen_upto: Slot(0),
            report: None,
        };
        Voters { others: (1..).zip(drawbacks).map(voter).collect(), leader_lacks_space }
    }

    fn successor(cause: &Cause, drawbacks: &[Drawbacks], leader_lacks_space: bool) -> Option<u16> {
        voters(drawbacks, leader_lacks_space).successor(cause, |_| true).map(|node| node.0)
    }

    #[test]
    fn every_cause_with_every_ailment() {
        let causes = [
            Cause::Preference,
            Cause::Complaints(String::new()),
            Cause::FullDisk,
            Cause::Shutdown,
            Cause::SlowDisk { hangs: false },
        ];
        let sound = Drawbacks::default();
        // Gravest first. The marks are the causes that accept such a voter.
        let table = [
            (Drawbacks { is_unresponsive: true, ..sound }, "----x"),
            (Drawbacks { lacks_space: true, ..sound }, "---xx"),
            (Drawbacks { lags: true, ..sound }, "--xxx"),
            (Drawbacks { has_slow_disk: true, ..sound }, "--xxx"),
            (Drawbacks { is_slow: true, ..sound }, "-xxxx"),
            (Drawbacks { has_stepped_aside: true, ..sound }, "xxxxx"),
            (Drawbacks { lacks_memory: true, ..sound }, "-xxxx"),
            (Drawbacks { is_not_preferred: true, ..sound }, "-xxxx"),
            (Drawbacks { was_slow: true, ..sound }, "xxxxx"),
            (Drawbacks { distance_ms: 80, ..sound }, "xxxxx"),
            (sound, "xxxxx"),
        ];
        for (column, cause) in causes.iter().enumerate() {
            for (row, (drawbacks, marks)) in table.iter().enumerate() {
                let is_accepted = marks.as_bytes()[column] == b'x';
                let voters = voters(&[*drawbacks, sound], false);
                assert_eq!(voters.accepts(cause, &voters.others[0]), is_accepted, "{cause:?}, {drawbacks:?}");
                if !is_accepted {
                    continue;
                }
                for (graver, _) in &table[..row] {
                    assert_eq!(
                        successor(cause, &[*graver, *drawbacks], false),
                        Some(2),
                        "{cause:?}, {graver:?}, {drawbacks:?}"
                    );
                }
            }
        }
    }

    #[test]
    fn sick_leader_is_replaced_although_all_voters_lag() {
        let near = Drawbacks { lags: true, ..Drawbacks::default() };
        let mut voters = voters(&[near, Drawbacks { distance_ms: 80, ..near }], false);
        voters.others[1].chosen_upto = Slot(9);

        assert_eq!(voters.successor(&Cause::Complaints(String::new()), |_| true), Some(NodeId(2)));
        assert_eq!(voters.successor(&Cause::Preference, |_| true), None);
    }

    #[test]
    fn sick_leader_is_replaced_although_all_disks_are_full() {
        let full = [Drawbacks { lacks_space: true, ..Drawbacks::default() }];
        assert_eq!(successor(&Cause::Complaints(String::new()), &full, true), Some(1));
        assert_eq!(successor(&Cause::FullDisk, &full, true), None);
    }
}
