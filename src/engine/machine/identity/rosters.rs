//! When a node writes a roster: it proposes one for a new cluster, or adopts that of a founded peer.
//!
//! Not here: counting confirmations (`founding`), and the roster that `synod init` names (`join`).

use super::candidates::is_founder;
use super::node_info::NodeInfo;
use super::origin::base_of;
use super::{Identity, Records};
use std::collections::BTreeSet;
use synod_paxos::{Announcement, NodeId};
use synod_proto::wire::hello::NodeHello;
use synod_proto::wire::{Record, RosterEntry};

impl Identity {
    /// A peer confirms the roster on its disk. `founded`: the peer knows the cluster as founded.
    pub(in crate::machine) fn on_roster(
        &mut self,
        from: NodeId,
        founded: bool,
        roster: &[RosterEntry],
        written: u64,
    ) -> Records {
        if founded {
            self.note_founded(from, roster);
        }
        if self.founding.has_founded() {
            return Records::new();
        }

        // The peer was founded after its HELLO, in another cluster than the one that this node follows. This node
        // changes to that cluster only if its roster names this very data directory.
        let followed = self.candidates.roster();
        let follows_other = !followed.is_empty() && followed != roster;
        if founded && follows_other {
            if !is_founder(roster, (self.info.node, self.info.incarnation)) {
                return Records::new();
            }
            self.candidates.leave();
            let records = self.change_cluster(written);
            assert!(records.is_empty(), "witnesses-of-one-cluster: no cluster is followed");
        }

        if self.state_loss.lost().is_some() {
            return Records::new();
        }
        if founded {
            return self.adopt(from, roster, written);
        }
        self.founding.on_confirmation(from, roster);
        self.found_if_confirmed(written)
    }

    /// A peer that connected with an empty directory has taken the roster. Its advertised address may be dialled now.
    fn note_founded(&mut self, from: NodeId, roster: &[RosterEntry]) {
        if self.members.own().number > 1 && roster == self.founding.roster() {
            let founders = roster.iter().map(|entry| entry.node).collect();
            self.members.on_announcement(from, &Announcement::founding(founders));
        }
    }

    /// Takes the roster of a founded peer, if it lists the current incarnation of this node, or if this node is a later
    /// member. If it lists another incarnation, this node has lost its state.
    fn adopt(&mut self, from: NodeId, roster: &[RosterEntry], written: u64) -> Records {
        let own = self.info.incarnation;
        let named = match roster.iter().find(|entry| entry.node == self.info.node) {
            Some(founder) => founder.incarnation,
            // A member that was added later is not in the roster, so there is no incarnation to compare.
            None if self.members.newest().number > 1 && self.is_member() => own,
            None => return Records::new(),
        };

        if self.check_origin(roster).is_err() {
            return Records::new(); // the next HELLO says why
        }
        if named != own {
            let reason = format!(
                "{from} knows the cluster as initialized with incarnation {named} of this node, not {own}: the data directory \
                 was lost or replaced"
            );
            self.state_loss.lose(reason, 0);
            return Records::new();
        }
        self.adopt_roster(roster.to_vec(), written)
    }

    /// Checks that this node may take the roster of a founded cluster with its current state.
    pub(super) fn check_origin(&self, roster: &[RosterEntry]) -> Result<(), String> {
        if !self.checks_origin {
            return Ok(());
        }
        let NodeInfo { node, cluster_name, incarnation, .. } = &self.info;
        self.origin.check(cluster_name, roster, *node)?;
        // A member holds the backup of its cluster until its first own snapshot, also if its log is lost meanwhile.
        if self.state_loss.mark_of_loss().is_some() {
            Ok(())
        } else {
            self.origin.check_founder(roster, (*node, *incarnation))
        }
    }

    pub(super) fn adopt_roster(&mut self, roster: Vec<RosterEntry>, written: u64) -> Records {
        let lease_ms = self.candidates.reports().next().map(|peer| peer.lease_ms);
        let mut records = Records::from_iter(lease_ms.and_then(|ms| self.info.lease.fix(ms)));
        if self.founding.roster() != roster {
            records.extend(self.write_roster(roster, written + records.len() as u64));
        }
        self.info.base = base_of(self.founding.roster()).unwrap_or_default();
        records.push(Record::Founded);
        self.founding.found(written + records.len() as u64);
        self.state_loss.confirm();
        records
    }

    /// Writes a roster of all members, once this node has met them all.
    pub(super) fn propose_roster(&mut self, written: u64) -> Records {
        let own = (self.info.incarnation, self.info.base);
        let Some(roster) = self.founding.roster_with(own, self.info.node, own) else {
            return Records::new();
        };
        // A node that lost its durable state may have been founded with another roster, so it confirms no new one.
        if self.founding.has_founded() || roster == self.founding.roster() || self.state_loss.lost().is_some() {
            return Records::new();
        }
        self.hold_roster(roster, written)
    }

    /// Writes the roster that this node will confirm.
    pub(super) fn hold_roster(&mut self, roster: Vec<RosterEntry>, written: u64) -> Records {
        self.list_founders(&roster);
        let mut records = self.write_roster(roster, written);
        records.extend(self.found_if_confirmed(written + records.len() as u64)); // a cluster of one
        records
    }

    /// With `--join`, the nodes of a roster take the place of `--cluster`.
    pub(super) fn list_founders(&mut self, roster: &[RosterEntry]) {
        if self.join.is_some() {
            let founders: BTreeSet<NodeId> = roster.iter().map(|entry| entry.node).collect();
            self.members.expect_founders(&founders);
            self.founding.set_listed(founders);
        }
    }

    /// Takes `roster` as this node's roster, and returns the records that store it. `written`: the number of the last
    /// record.
    fn write_roster(&mut self, roster: Vec<RosterEntry>, written: u64) -> Records {
        // The length of leases is fixed before the first roster. All peers that this node met have the same length.
        let mut records: Records = self.info.lease.fix(self.info.lease.ms()).into_iter().collect();

        // This node may have met another data directory of a peer, in a founding that failed. That directory has never
        // voted in this cluster. If this node still remembered it, it would later tell the peer that it has lost its
        // state. If this node is no founder, an id may have passed to a later member since. It then trusts the roster only
        // for the peers whose HELLO confirms it.
        let is_founder = is_founder(&roster, (self.info.node, self.info.incarnation));
        for entry in &roster {
            let is_confirmed = |peer: &NodeHello| (peer.node, peer.incarnation) == (entry.node, entry.incarnation);
            if is_founder || self.candidates.reports().any(is_confirmed) {
                let written = written + records.len() as u64;
                records.extend(self.peers.correct(entry.node, entry.incarnation, written));
            }
        }

        let record = written + 1 + records.len() as u64;
        self.founding.replace_roster(roster.clone(), record);
        records.push(Record::Roster(roster));
        records
    }

    /// Founds the cluster, once all peers have confirmed the roster.
    pub(super) fn found_if_confirmed(&mut self, written: u64) -> Records {
        if !self.founding.can_found() {
            return Records::new();
        }
        self.founding.found(written + 1);
        self.state_loss.confirm();
        vec![Record::Founded]
    }
}
