//! The change to a newer version of the protocol.
//!
//! The version in force is part of the replicated state. A leader raises it with an entry of its own kind: on request, by
//! itself in a new or restored cluster, and by itself up to the *floor*, which is the oldest version that this build serves.
//! Invariants:
//! * `upgrade-with-all`: An entry above the floor is proposed only while every member is connected and knows the new version.
//!   An absent read replica does not count: if it returns with an older build, only it is refused.
//! * `serve-from-the-floor`: Below the floor, a leader serves no read and proposes no write. It needs only a majority to reach
//!   the floor, because no build without it can connect, and because a cluster before version 3 cannot remove a dead voter.
//! * `old-version-same-bytes`: Before the entry, state, digests and snapshots are those of the older version.
//!
//! A member may return to an older build between the proposal and the choice. It cannot apply the entry, and all others
//! refuse its connections from then on. The entry of a leader that died may be chosen later: until its slot is chosen,
//! the status of each node that has accepted it shows it as proposed.
//!
//! All members must be connected because an absent one could return as an older build. It would stop at the slot of the
//! entry, and if a majority did, so would the cluster.
//!
//! Not here: the formats of files that follow from the version (`turn`, `storage`).

use super::admission::availability::not_yet;
use super::clients::Writes;
use super::consensus::Consensus;
use super::io::Settings;
use super::refusals::{names, not_supported, refuse_for};
use crate::kv::{Answer, Done, State};
use synod_paxos::time::Time;
use synod_paxos::{EntryKind, Member, NodeId};
use synod_proto::versions::Capability;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use synod_proto::wire::{Outcome, RefusalCause, Request, RequestOp, Served, body};

/// The version in force, and what stands in the way of a newer one. A read-only view.
#[derive(Clone, Copy, Debug)]
pub struct Upgrade<'a> {
    settings: &'a Settings,
    consensus: &'a Consensus,
    state: &'a State,
    writes: &'a Writes,
}

impl<'a> Upgrade<'a> {
    pub(super) fn of(
        settings: &'a Settings,
        consensus: &'a Consensus,
        state: &'a State,
        writes: &'a Writes,
    ) -> Upgrade<'a> {
        Upgrade { settings, consensus, state, writes }
    }

    /// The version that clients may count on. Below the floor, it is the floor: their requests wait for that.
    pub fn cluster_version(&self) -> u16 {
        self.known_version().max(self.floor())
    }

    fn known_version(&self) -> u16 {
        self.consensus.identity.links.known_version(self.state.version())
    }

    /// The oldest version at which this node serves. Only the stage has nodes whose newest version is lower: those of the
    /// playground, and those that write the log of an old release.
    #[inline]
    fn floor(&self) -> u16 {
        PROTOCOL_VERSION_MIN.min(self.settings.version)
    }

    /// Whether this node has yet to apply the entry that brings the floor.
    #[inline]
    pub(super) fn is_below_floor(&self) -> bool {
        self.state.version() < self.floor()
    }

    /// Why this node is not ready, if its cluster is below the floor.
    pub fn floor_obstacle(&self) -> Option<String> {
        let version = self.known_version();
        let floor = self.floor();
        if version >= floor {
            return None;
        }

        let remedy = match self.leader_below_floor() {
            Some(leader) => format!(
                "{leader} leads with an older build, so run `synod finish-upgrade` before you replace further nodes"
            ),
            None => "its leader raises it as soon as a majority answers".into(),
        };
        Some(format!("the cluster uses protocol version {version}, and this build needs {floor}: {remedy}"))
    }

    /// The same, if it lasts until an operator acts.
    #[inline]
    pub(super) fn rollout_obstacle(&self) -> Option<String> {
        self.leader_below_floor()?;
        self.floor_obstacle()
    }

    /// The leader, if it keeps the cluster below the floor. Nodes of 0.14.0 do so until `synod finish-upgrade`.
    fn leader_below_floor(&self) -> Option<NodeId> {
        if self.known_version() >= self.floor() {
            return None;
        }

        let leader = self.consensus.replica.leader()?.node;
        let newest = self.consensus.identity.links.version_of(leader)?;
        (!Capability::RiseToVersion8.is_in(newest)).then_some(leader)
    }

    /// Why this node does not take a request, if its own state is below the floor or lacks the request's version. Only a
    /// leader that has applied everything before its ballot can say that a version is not in force.
    pub(super) fn refusal(&self, request: &Request) -> Option<Outcome> {
        if !self.consensus.replica.role().keeps_clients() {
            return self.refusal_at_follower(&request.op);
        }

        request.op.write()?;
        if !self.is_sure_of_version() || self.writes.awaits(EntryKind::Version) || self.first_version().is_some() {
            return Some(not_yet(""));
        }

        let version = self.state.version();
        let needs = request.version();
        let detail = format!(
            "the cluster uses version {version} of the protocol, and this needs {needs}: run `synod finish-upgrade` once all \
             nodes run the new build"
        );
        Some(refuse_for(RefusalCause::UpgradeUnfinished, detail))
    }

    /// A follower leaves the decision to its leader, unless that one would serve below the floor. Even then it passes on
    /// what an operator needs to get there.
    fn refusal_at_follower(&self, op: &RequestOp) -> Option<Outcome> {
        if op.is_stale_read() || matches!(op, RequestOp::FinishUpgrade | RequestOp::Members(_)) {
            return None;
        }

        self.rollout_obstacle().map(not_yet)
    }

    /// Whether this node leads, and has applied its barrier. Otherwise, a later version may be in force already.
    pub(super) fn is_sure_of_version(&self) -> bool {
        self.consensus.replica.leads_since().is_some() && self.consensus.time.is_serving(self.state)
    }

    /// The version to propose for `synod finish-upgrade`; `None`: it is proposed already.
    ///
    /// # Errors
    /// The outcome, if it is known at once. It is a success if the version is in force.
    pub(super) fn requested_version(&self) -> Result<Option<u16>, Outcome> {
        if self.state.version() >= self.settings.version {
            return Err(Outcome::Done(Served::Done(Done {
                slot: self.state.applied(),
                revision: self.state.revision(),
                answer: Answer::Version(self.state.version()),
            })));
        }

        if !self.is_sure_of_version() || self.is_below_floor() {
            return Err(not_yet("")); // any other refusal would claim that no upgrade is under way
        }
        if self.writes.awaits(EntryKind::Version) {
            return Ok(None);
        }
        if let Some(words) = self.obstacle() {
            return Err(not_supported(words));
        }
        Ok(Some(self.settings.version))
    }

    /// The version to propose without a request.
    pub(super) fn automatic_version(&self) -> Option<u16> {
        // Open entries may bring the first data. Below the floor they cannot, because no write is proposed there.
        let has_open_entries = self.consensus.replica.open_size().0 > 0;
        if has_open_entries && self.state.is_untouched() && !self.is_below_floor() {
            return None;
        }
        if !self.is_sure_of_version() || self.writes.awaits(EntryKind::Version) {
            return None;
        }
        self.first_version()
    }

    /// Whether the cluster is about to change its version by itself. Reads and changes of members wait for that.
    /// Otherwise a client would be told to finish an upgrade.
    pub(super) fn awaits_first_version(&self) -> bool {
        if self.is_below_floor() {
            return true;
        }
        self.is_new() && (self.writes.awaits(EntryKind::Version) || self.first_version().is_some())
    }

    /// The version that the cluster changes to before its next write. A new cluster takes the newest one that all of its
    /// members know. Any other goes only to the floor, so that its nodes can still be rolled back.
    fn first_version(&self) -> Option<u16> {
        let highest = if self.is_new() { self.settings.version } else { self.floor() };
        let mut newer = (self.state.version() + 1..=highest).rev();
        newer.find(|version| self.obstacle_to(*version).is_none())
    }

    /// Whether the cluster has no data, or only that of the backup from which it was just restored.
    fn is_new(&self) -> bool {
        self.state.is_untouched() || self.consensus.time.is_first_after_restore(self.consensus.identity.base_slot())
    }

    /// `upgrade-with-all`: what prevents the newest version of the protocol that this build knows; `None` if nothing
    /// does, or if it is in force.
    pub fn obstacle(&self) -> Option<String> {
        self.obstacle_to(self.settings.version)
    }

    fn obstacle_to(&self, version: u16) -> Option<String> {
        if version <= self.state.version().max(self.floor()) {
            return None;
        }
        if !self.settings.rules.upgrade_with_all {
            return self.obstacle_to_table(version, &[]);
        }

        let current = self.state.configurations().current();
        let is_replica = |node| current.and_then(|current| current.member(node)).is_some_and(Member::is_read_replica);
        let (absent, older) = self.consensus.identity.version_obstacles(version, is_replica);
        let replicas = Vec::from_iter(older.iter().copied().filter(|node| is_replica(*node)));

        let advice = (!replicas.is_empty())
            .then(|| format!("upgrade or stop the read replicas among them: {}", names(&replicas)));
        let older = (!older.is_empty()).then(|| format!("older builds run on: {}", names(&older)));
        let absent = (!absent.is_empty()).then(|| format!("not connected: {}", names(&absent)));
        let obstacles: Vec<String> = older.into_iter().chain(advice).chain(absent).collect();
        if !obstacles.is_empty() {
            return Some(obstacles.join("; "));
        }

        let links = &self.consensus.identity.links;
        let membership = self.consensus.replica.membership();
        let members = membership.voters().iter().chain(membership.learners()).copied();
        let peers = members.filter(|node| *node != self.consensus.node && links.version_of(*node).is_some());
        self.obstacle_to_table(version, &Vec::from_iter(peers))
    }

    /// `table-is-founded-by-all`: what prevents the first table, if the entry for `version` carries it. `peers` are the
    /// connected members.
    fn obstacle_to_table(&self, version: u16, peers: &[NodeId]) -> Option<String> {
        if !brings_table(version, self.state) {
            return None;
        }
        self.consensus.founding_values.obstacle(peers)
    }

    /// Whether this node has proposed or accepted a change of the version, and does not know yet whether it is chosen.
    pub(super) fn is_open(&self) -> bool {
        let first = self.state.applied().next();
        let acceptor = self.consensus.replica.acceptor().into_iter();
        let mut votes = acceptor.flat_map(|acceptor| acceptor.votes_from(first));
        self.writes.awaits(EntryKind::Version) || votes.any(|(_, vote)| vote.entry.kind == EntryKind::Version)
    }
}

/// Whether the entry for `version` carries the first table of users and settings.
fn brings_table(version: u16, state: &State) -> bool {
    Capability::ClusterConfig.is_in(version) && state.cluster_config().is_none()
}

/// A leader proposes `version`.
pub(super) fn propose(now: Time, version: u16, state: &State, consensus: &mut Consensus, writes: &mut Writes) {
    let Some((stamp, unix_ms)) = consensus.time.next_stamps(state) else {
        return;
    };
    let config = if brings_table(version, state) {
        consensus.founding_values.config()
    } else {
        None
    };
    let entry = body::stamped_version(stamp, unix_ms.unwrap_or(0), version, config);
    if let Some(slot) = consensus.replica.propose(now, entry.clone(), &mut consensus.out) {
        consensus.time.on_write_proposed(now, slot, state);
        writes.on_change_proposed(slot, entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::Parts;
    use synod_proto::wire::Code;

    fn view(parts: &Parts) -> Upgrade<'_> {
        Upgrade::of(&parts.settings, &parts.consensus, &parts.state, &parts.clients.writes)
    }

    #[test]
    fn a_leader_without_data_proposes_the_newest_version_once() {
        let mut parts = Parts::of(1);
        parts.lead();
        let newest = parts.settings.version;
        assert_eq!(view(&parts).automatic_version(), Some(newest));
        propose(parts.now, newest, &parts.state, &mut parts.consensus, &mut parts.clients.writes);
        assert_eq!(view(&parts).automatic_version(), None);
        assert!(view(&parts).is_open() && view(&parts).awaits_first_version());
        parts.sync();
        parts.apply();
        assert_eq!(view(&parts).cluster_version(), newest);
        assert!(matches!(view(&parts).requested_version(), Err(Outcome::Done(_))) && !view(&parts).is_open());
    }

    #[test]
    fn open_entry_does_not_delay_the_floor() {
        let mut parts = Parts::of(1);
        parts.lead();
        let noop = body::noop(parts.state.log_time());
        parts.consensus.replica.propose(parts.now, noop, &mut parts.consensus.out).expect("it leads");
        assert!(view(&parts).automatic_version().is_some());
    }

    /// The entry that a request would wait for may bring only the floor.
    #[test]
    fn finish_upgrade_is_busy_below_the_floor() {
        let mut parts = Parts::of(1);
        parts.lead();
        assert!(matches!(view(&parts).requested_version(), Err(Outcome::NotDone { code: Code::Busy, .. })));
    }

    #[test]
    fn absent_members_are_an_obstacle_but_only_a_leader_refuses_for_it() {
        let parts = Parts::of(3);
        assert_eq!(view(&parts).obstacle().as_deref(), Some("not connected: n2 n3"));
        assert!(matches!(view(&parts).requested_version(), Err(Outcome::NotDone { code: Code::Busy, .. })));
    }
}
