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
//! Not here: the formats of files that follow from the version (`node::turn`, `storage`).

use super::admission::availability::not_yet;
use super::agreement::Agreement;
use super::clients::{Requester, reply};
use super::io::Directive;
use super::machine::Machine;
use super::refusals::{needs_upgrade, not_supported};
use crate::kv::{Answer, Done};
use synod_paxos::time::Time;
use synod_paxos::{EntryKind, Member, NodeId, Role};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Outcome, Request, Served, body};

impl Machine {
    /// The highest version that is known to be in force. A node that is catching up has it from its peers.
    pub fn cluster_version(&self) -> u16 {
        self.state.version().max(self.identity.links.reported_version())
    }

    /// Why this node does not take a write of a newer version of the protocol than the one in force. Only a leader that
    /// has applied everything before its ballot can say that the version is not in force.
    pub(super) fn version_refusal(&self, request: &Request) -> Option<Outcome> {
        let needs = request.version();
        if request.op.write().is_none() || !self.replica.role().keeps_clients() {
            return None;
        }
        if !self.is_sure_of_version()
            || self.clients.writes.awaits(EntryKind::Version)
            || self.first_version().is_some()
        {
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
        let is_leader = matches!(self.replica.role(), Role::Leader(_));
        is_leader && self.time.is_serving(&self.state)
    }

    /// Raises the version in force to that of this build. The requester gets its reply once that is done.
    pub(super) fn finish_upgrade(
        &mut self,
        now: Time,
        requester: Requester,
        deadline: Time,
        directives: &mut Vec<Directive>,
    ) {
        let outcome = match self.begin_upgrade(now) {
            Some(outcome) => outcome,
            None => match self.clients.await_change(now, EntryKind::Version, requester, deadline) {
                Ok(()) => return,
                Err(refusal) => refusal,
            },
        };
        let agreement = Agreement::of(&self.replica, &self.identity);
        reply(requester, outcome, &agreement, directives);
    }

    /// Proposes the version of this build, unless that was done before. Returns the outcome if it is known at once.
    fn begin_upgrade(&mut self, now: Time) -> Option<Outcome> {
        if self.state.version() >= self.settings.version {
            return Some(Outcome::Done(Served::Done(Done {
                slot: self.state.applied(),
                revision: self.state.revision(),
                answer: Answer::Version(self.state.version()),
            })));
        }
        if !self.is_sure_of_version() {
            return Some(not_yet("")); // a refusal for another reason would say that nothing changes
        }
        if self.clients.writes.awaits(EntryKind::Version) {
            return None;
        }
        if let Some(words) = self.upgrade_obstacle() {
            return Some(not_supported(words));
        }
        self.propose_version(now, self.settings.version);
        None
    }

    /// A cluster without data changes to the newest version that all of its members know. Entries that are not applied
    /// yet may have data.
    pub(super) fn upgrade_empty(&mut self, now: Time) {
        let has_open_entries = self.replica.open_size().0 > 0;
        if !has_open_entries
            && self.is_sure_of_version()
            && !self.clients.writes.awaits(EntryKind::Version)
            && let Some(version) = self.first_version()
        {
            self.propose_version(now, version);
        }
    }

    /// Whether a cluster without data is about to change its version. Reads and changes of members wait for that.
    /// Otherwise a client would be told to finish an upgrade.
    pub(super) fn awaits_first_version(&self) -> bool {
        self.state.is_untouched() && (self.clients.writes.awaits(EntryKind::Version) || self.first_version().is_some())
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
    pub fn upgrade_obstacle(&self) -> Option<String> {
        self.obstacle_to(self.settings.version)
    }

    fn obstacle_to(&self, version: u16) -> Option<String> {
        if !self.settings.rules.upgrade_with_all || self.state.version() >= version {
            return None;
        }
        let current = self.state.configurations().current();
        let is_replica = |node| current.and_then(|current| current.member(node)).is_some_and(Member::is_read_replica);
        let (absent, older) = self.identity.version_obstacles(version, is_replica);
        let names = |nodes: &[NodeId]| nodes.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
        let older = (!older.is_empty()).then(|| format!("older builds run on: {}", names(&older)));
        let absent = (!absent.is_empty()).then(|| format!("not connected: {}", names(&absent)));
        let obstacles: Vec<String> = older.into_iter().chain(absent).collect();
        (!obstacles.is_empty()).then(|| obstacles.join("; "))
    }

    /// Whether this node has proposed or accepted a change of the version, and does not know yet whether it is chosen.
    pub(super) fn has_open_upgrade(&self) -> bool {
        let first = self.state.applied().next();
        let acceptor = self.replica.acceptor().into_iter();
        let mut votes = acceptor.flat_map(|acceptor| acceptor.votes_from(first));
        self.clients.writes.awaits(EntryKind::Version) || votes.any(|(_, vote)| vote.entry.kind == EntryKind::Version)
    }

    /// Closes the connections with nodes that cannot apply entries of the version in force.
    pub(super) fn refuse_older_builds(&mut self, directives: &mut Vec<Directive>) {
        for (peer, detail) in self.identity.take_outdated_peers() {
            let code = ErrorCode::BadVersion;
            directives.push(Directive::Refuse { peer, code, detail });
        }
    }

    fn propose_version(&mut self, now: Time, version: u16) {
        let Some((stamp, unix_ms)) = self.time.next_stamps(&self.state) else {
            return;
        };
        let entry = body::stamped_version(stamp, unix_ms.unwrap_or(0), version);
        if let Some(slot) = self.replica.propose(now, entry.clone(), &mut self.out) {
            self.time.on_write_proposed(now, slot, &self.state);
            self.clients.writes.on_change_proposed(slot, entry);
        }
    }
}
