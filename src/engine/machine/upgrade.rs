//! The change to a newer version of the protocol.
//!
//! The version in force is part of the replicated state. A leader raises it with an entry of its own kind, on request,
//! or by itself while there is no data. Invariants:
//! * `upgrade-with-all`: The entry is proposed only while every member is connected and knows the new version. An absent
//!   read replica does not count: if it returns with an older build, only it is refused.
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
use super::refusals::{names, needs_upgrade, not_supported};
use crate::kv::{Answer, Done, State};
use synod_paxos::time::Time;
use synod_paxos::{EntryKind, Member};
use synod_proto::wire::{Outcome, Request, Served, body};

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

    /// The highest version that is known to be in force. A node that is catching up has it from its peers.
    pub fn cluster_version(&self) -> u16 {
        self.state.version().max(self.consensus.identity.links.reported_version())
    }

    /// Why this node does not take a write of a newer version of the protocol than the one in force. Only a leader that
    /// has applied everything before its ballot can say that the version is not in force.
    pub(super) fn refusal(&self, request: &Request) -> Option<Outcome> {
        let needs = request.version();
        if request.op.write().is_none() || !self.consensus.replica.role().keeps_clients() {
            return None;
        }
        if !self.is_sure_of_version() || self.writes.awaits(EntryKind::Version) || self.first_version().is_some() {
            return Some(not_yet(""));
        }

        let version = self.state.version();
        Some(needs_upgrade(
            request,
            format!("the cluster uses version {version} of the protocol, and this needs {needs}"),
        ))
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

        if !self.is_sure_of_version() {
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

    /// The version to propose without a request: a cluster without data changes to the newest one that all of its members
    /// know. Entries that are not applied yet may have data.
    pub(super) fn automatic_version(&self) -> Option<u16> {
        let has_open_entries = self.consensus.replica.open_size().0 > 0;
        if has_open_entries || !self.is_sure_of_version() || self.writes.awaits(EntryKind::Version) {
            return None;
        }
        self.first_version()
    }

    /// Whether a cluster without data is about to change its version. Reads and changes of members wait for that.
    /// Otherwise a client would be told to finish an upgrade.
    pub(super) fn awaits_first_version(&self) -> bool {
        self.state.is_untouched() && (self.writes.awaits(EntryKind::Version) || self.first_version().is_some())
    }

    /// The version that a cluster without data changes to before its first write.
    fn first_version(&self) -> Option<u16> {
        if !self.state.is_untouched() {
            return None;
        }
        let mut newer = (self.state.version() + 1..=self.settings.version).rev();
        newer.find(|version| self.obstacle_to(*version).is_none())
    }

    /// `upgrade-with-all`: what prevents the newest version of the protocol that this build knows; `None` if nothing
    /// does, or if it is in force.
    pub fn obstacle(&self) -> Option<String> {
        self.obstacle_to(self.settings.version)
    }

    fn obstacle_to(&self, version: u16) -> Option<String> {
        if !self.settings.rules.upgrade_with_all || self.state.version() >= version {
            return None;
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
        (!obstacles.is_empty()).then(|| obstacles.join("; "))
    }

    /// Whether this node has proposed or accepted a change of the version, and does not know yet whether it is chosen.
    pub(super) fn is_open(&self) -> bool {
        let first = self.state.applied().next();
        let acceptor = self.consensus.replica.acceptor().into_iter();
        let mut votes = acceptor.flat_map(|acceptor| acceptor.votes_from(first));
        self.writes.awaits(EntryKind::Version) || votes.any(|(_, vote)| vote.entry.kind == EntryKind::Version)
    }
}

/// A leader proposes `version`.
pub(super) fn propose(now: Time, version: u16, state: &State, consensus: &mut Consensus, writes: &mut Writes) {
    let Some((stamp, unix_ms)) = consensus.time.next_stamps(state) else {
        return;
    };
    let entry = body::stamped_version(stamp, unix_ms.unwrap_or(0), version);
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
        assert_eq!(
            (view(&parts).automatic_version(), view(&parts).requested_version()),
            (Some(newest), Ok(Some(newest)))
        );
        propose(parts.now, newest, &parts.state, &mut parts.consensus, &mut parts.clients.writes);
        assert_eq!((view(&parts).automatic_version(), view(&parts).requested_version()), (None, Ok(None)));
        assert!(view(&parts).is_open() && view(&parts).awaits_first_version());
        parts.sync();
        parts.apply();
        assert_eq!(view(&parts).cluster_version(), newest);
        assert!(matches!(view(&parts).requested_version(), Err(Outcome::Done(_))) && !view(&parts).is_open());
    }

    #[test]
    fn absent_members_are_an_obstacle_but_only_a_leader_refuses_for_it() {
        let parts = Parts::of(3);
        assert_eq!(view(&parts).obstacle().as_deref(), Some("not connected: n2 n3"));
        assert!(matches!(view(&parts).requested_version(), Err(Outcome::NotDone { code: Code::Busy, .. })));
    }
}
