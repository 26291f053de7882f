//! Where the state on a node's disk comes from, and which clusters the node may join with it.
//!
//! A data directory can hold state before its node knows a cluster: `synod restore` puts a backup there, and a damaged
//! log that was set aside leaves a snapshot. The node treats that state as a chosen prefix of its cluster's log. If it
//! were not one, the node would serve reads from the data of another cluster, and offer that data to its peers.
//! Invariants:
//! * `match-data-to-cluster`. A node takes the roster of a founded cluster only if the state on its disk is part of
//!   that cluster's log. A node without state may join any.
//! * `restore-never-rejoins`. A restored directory joins only a cluster whose roster names it as a founder. Another cluster
//!   may have begun with the same backup, but its later writes are what the restore is meant to undo.
//!
//! # How foreign data is kept apart
//!
//! 1. A node that is not founded serves no reads, does not vote (`nonvoter-stays-silent`) and takes no snapshots. No
//!    test checks the last of these.
//! 2. Its state is a chosen prefix of a cluster's log if it has no state, if the roster names the backup that it began
//!    with, or if its snapshot has this cluster's id (`match-data-to-cluster`).
//! 3. A restored directory also needs a roster that names its incarnation (`restore-never-rejoins`). A member whose log
//!    was set aside is exempt, because it may still hold the backup that its cluster began with.
//! 4. Founded nodes accept messages only from nodes with the same cluster id (`hello-before-messages`).
//! 5. `--cluster` decides the members only at the founding. A founded node takes them from its directory, because a
//!    smaller set could form a quorum on its own (`another_list_of_members_founds_no_second_cluster_from_a_directory`).
//!    Its list then only supplies addresses.
//!
//! Not here: the incarnations and starts by which a node detects a replaced directory (`state_loss`).

use super::candidates::is_founder;
use synod_paxos::{Incarnation, NodeId};
use synod_proto::wire::RosterEntry;
use synod_proto::wire::hello::{Base, cluster_id};

/// The cluster whose log contains the state on a disk, as far as the snapshot shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// There is no snapshot.
    #[default]
    Empty,
    /// A backup from `synod restore`. A new cluster begins with it.
    Backup(Base),
    /// A snapshot of the founded cluster with this id.
    Cluster(u64),
}

impl Origin {
    /// The origin of a snapshot that ends at `base`. The header of a restored backup has the cluster id 0.
    pub fn of(cluster_id: u64, base: Base) -> Origin {
        match cluster_id {
            0 => Origin::Backup(base),
            id => Origin::Cluster(id),
        }
    }

    /// Checks that the state is part of the log of the cluster with this `name` and `roster`. `node` is this node.
    ///
    /// # Errors
    /// A message for the operator: what differs, and what to do.
    pub(super) fn check(self, name: &str, roster: &[RosterEntry], node: NodeId) -> Result<(), String> {
        let base = base_of(roster);
        match self {
            Origin::Empty => Ok(()),
            Origin::Backup(own) if base == Some(own) => Ok(()),
            Origin::Cluster(own) if own == cluster_id(name, roster) => Ok(()),
            Origin::Backup(own) => Err(format!(
                "the data directory of {node} holds a backup (slot {}, digest {:016x}) that is not part of this initialized cluster: \
                 keep it, and run `synod status` for the next step",
                own.slot, own.digest
            )),
            Origin::Cluster(own) => Err(format!(
                "the data directory of {node} holds a snapshot of cluster {own:016x}, not of this initialized cluster: keep it, \
                 and run `synod status` for the next step"
            )),
        }
    }

    /// `restore-never-rejoins`, for a directory that has not been a member of any cluster.
    pub(super) fn check_founder(self, roster: &[RosterEntry], own: (NodeId, Incarnation)) -> Result<(), String> {
        match self {
            Origin::Backup(base) if !is_founder(roster, own) => Err(format!(
                "the data directory of {} holds a backup (slot {}) from which this cluster was initialized earlier: to go back to \
                 the backup, restore it on all nodes; to keep the cluster, start this node with an empty directory",
                own.0, base.slot
            )),
            _ => Ok(()),
        }
    }

    /// The start of the log after this state. HELLO contains it before there is a roster.
    pub(super) fn base(self) -> Base {
        match self {
            Origin::Backup(base) => base,
            Origin::Empty | Origin::Cluster(_) => Base::default(),
        }
    }
}

/// The start of the cluster's log; `None` without a roster. All founders have the same, and later members fetch it.
pub(super) fn base_of(roster: &[RosterEntry]) -> Option<Base> {
    roster.first().map(|entry| entry.base)
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::Slot;

    #[test]
    fn state_fits_the_cluster_that_it_is_part_of_and_no_state_fits_any() {
        let node = NodeId(1);
        let base = Base { slot: Slot(9), digest: 7 };
        let roster = |base| [RosterEntry { node, incarnation: Incarnation::default(), base }];
        let restored = roster(base);
        let fresh = roster(Base::default());
        let later = Base { slot: Slot(10), ..base };
        let own_id = cluster_id("a", &restored);
        // origin, whether it fits the restored cluster, whether it fits the cluster that began empty
        let table = [
            (Origin::Empty, true, true),
            (Origin::Backup(base), true, false),
            (Origin::Backup(later), false, false),
            (Origin::Cluster(own_id), true, false),
            (Origin::Cluster(own_id ^ 1), false, false),
        ];
        for (origin, fits_restored, fits_fresh) in table {
            for member in [node, NodeId(9)] {
                assert_eq!(origin.check("a", &restored, member).is_ok(), fits_restored, "{origin:?} at {member}");
                assert_eq!(origin.check("a", &fresh, member).is_ok(), fits_fresh, "{origin:?} at {member}");
            }
        }
    }
}
