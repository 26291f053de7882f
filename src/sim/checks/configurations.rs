//! The configurations in the chosen log, computed a second time, and the checks of who votes in which slot.

use super::Checks;
use super::verdict::{CheckResult, fail};
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_paxos::configuration::ALPHA;
use synod_paxos::{Ballot, Configuration, Entry, EntryKind, Incarnation, Member, MemberRole, NodeId, Slot};
use synod_proto::kv::{EntryContent, Stamp};
use synod_proto::wire::body;

#[derive(Debug)]
pub(super) struct Configurations {
    alpha: u64,
    /// Those that took effect, beginning with the founders.
    chosen: Vec<Arc<Configuration>>,
    /// Those that a leader has proposed, by slot and checksum, until the slot is chosen.
    proposed: BTreeMap<(Slot, u32), Arc<Configuration>>,
    /// Whether one was proposed since [`Checks::take_proposed_configuration`].
    has_news: bool,
    /// The highest ballot that has created an entry of the chosen prefix.
    ballot: Ballot,
}

impl Configurations {
    pub(super) fn new(founders: usize) -> Configurations {
        let founder = |id| Member::new(NodeId(id), String::new(), MemberRole::Voter);
        let first = Configuration { number: 1, first: Slot(1), members: (1..=founders as u16).map(founder).collect() };
        Configurations {
            alpha: ALPHA,
            chosen: vec![Arc::new(first)],
            proposed: BTreeMap::new(),
            has_news: false,
            ballot: Ballot::ZERO,
        }
    }

    pub(super) fn numbered(&self, number: u64) -> Option<&Configuration> {
        self.chosen.get(number as usize - 1).map(|found| &**found)
    }

    /// Whether a chosen configuration has its first slot among these.
    pub(super) fn begins_within(&self, slots: std::ops::RangeInclusive<Slot>) -> bool {
        self.chosen.iter().any(|configuration| slots.contains(&configuration.first))
    }

    /// The size of a quorum at `ballot`.
    pub(super) fn quorum(&self, ballot: Ballot) -> usize {
        let voters = self.numbered(ballot.config()).map(|found| found.ids(MemberRole::Voter));
        voters.map_or(usize::MAX, |voters| voters.len() / 2 + 1)
    }

    /// A leader sends or writes an entry.
    pub(super) fn on_proposal(&mut self, slot: Slot, entry: &Entry) {
        if entry.kind == EntryKind::Config
            && let Ok(EntryContent::Config(next)) = body::content::<bytes::Bytes>(entry)
        {
            self.has_news |= self.proposed.insert((slot, entry.crc), next).is_none();
        }
    }

    /// The chosen prefix has reached `slot`. Returns the configuration that takes effect.
    pub(super) fn on_chosen(&mut self, slot: Slot, stamp: Stamp, content: &EntryContent) -> Option<Arc<Configuration>> {
        self.proposed.retain(|(proposed, _), _| *proposed > slot);
        let is_void = stamp.ballot < self.ballot;
        self.ballot = self.ballot.max(stamp.ballot);
        let (EntryContent::Config(next), Some(last)) = (content, self.chosen.last()) else {
            return None;
        };
        let takes_effect = !is_void && next.number == last.number + 1 && slot >= last.first;
        self.chosen.extend(takes_effect.then(|| Arc::clone(next)));
        takes_effect.then(|| Arc::clone(next))
    }

    /// The voters of each configuration that was chosen, or may be.
    pub(super) fn all_voters(&self) -> impl Iterator<Item = Vec<NodeId>> {
        let all = self.chosen.iter().chain(self.proposed.values());
        all.map(|configuration| configuration.ids(MemberRole::Voter))
    }

    /// The configurations whose voters may still be needed: the last one that has chosen an entry, every later one, and
    /// all proposed ones.
    fn in_use(&self) -> impl Iterator<Item = &Arc<Configuration>> {
        let begun = self.ballot.config() as usize - 1;
        self.chosen.iter().skip(begun).chain(self.proposed.values())
    }
}

impl Checks {
    /// The cluster is founded by the first `founders` nodes, and has this α.
    pub(crate) fn with_members(mut self, founders: usize, alpha: u64) -> Checks {
        self.set_alpha(alpha);
        self.set_founders(founders);
        self
    }

    /// Only the first `founders` nodes found the cluster. No node has started yet.
    pub(crate) fn set_founders(&mut self, founders: usize) {
        self.configurations = Configurations { alpha: self.configurations.alpha, ..Configurations::new(founders) };
        self.time.is_single_voter = founders == 1;
    }

    /// All nodes restart with this α. No change of members may be in progress.
    pub(crate) fn set_alpha(&mut self, alpha: u64) {
        self.configurations.alpha = alpha;
    }

    /// Whether `node` was ever the only voter. If its damaged log ends there, it keeps the log and does not start.
    pub(crate) fn was_only_voter(&self, node: NodeId) -> bool {
        self.configurations.chosen.iter().any(|configuration| configuration.ids(MemberRole::Voter) == [node])
    }

    /// The newest configuration that is chosen.
    pub(crate) fn newest_configuration(&self) -> Arc<Configuration> {
        Arc::clone(self.configurations.chosen.last().expect("the founders are the first"))
    }

    /// Whether every member has its target role, and the newest voters have chosen an entry.
    pub(crate) fn is_change_complete(&self) -> bool {
        let newest = self.newest_configuration();
        self.configurations.ballot.config() == newest.number && !newest.members.iter().any(Member::is_changing)
    }

    /// Whether a leader has proposed a configuration since the last call.
    pub(crate) fn take_proposed_configuration(&mut self) -> bool {
        std::mem::take(&mut self.configurations.has_news)
    }

    /// The founders.
    pub(crate) fn founders(&self) -> Vec<NodeId> {
        self.configurations.chosen[0].ids(MemberRole::Voter)
    }

    /// For each configuration that may still be needed: its voters, and those of them that could vote there.
    pub(crate) fn intact_voters(&self) -> Vec<(Vec<NodeId>, Vec<NodeId>)> {
        let count = |configuration: &Arc<Configuration>| {
            let voters = configuration.ids(MemberRole::Voter);
            let is_intact = |node: &NodeId| !self.has_lost_state(*node) && self.is_entitled(*node, configuration);
            (voters.clone(), voters.into_iter().filter(is_intact).collect())
        };
        self.configurations.in_use().map(count).collect()
    }

    /// The incarnation in a node's directory.
    pub(crate) fn incarnation_of(&self, node: NodeId) -> Incarnation {
        let taken = self.disks[usize::from(node.0) - 1].incarnation;
        let created = || self.created.get(&node).copied().unwrap_or_default();
        if taken.generation > 0 { taken } else { created() }
    }

    /// Whether all other voters have the current incarnation of `node` on their disks.
    pub(crate) fn is_known_to_all_voters(&self, node: NodeId) -> bool {
        let generation = self.incarnation_of(node).generation;
        let knows = |voter: NodeId| self.disks[usize::from(voter.0) - 1].knows.get(&node) == Some(&generation);
        self.newest_configuration().ids(MemberRole::Voter).into_iter().filter(|voter| *voter != node).all(knows)
    }

    /// Whether a voter may vote in `configuration`: it must have the incarnation that the configuration names, or have
    /// recovered in it (`vote-if-named-or-recovered`).
    pub(super) fn is_entitled(&self, node: NodeId, configuration: &Configuration) -> bool {
        let disk = &self.disks[usize::from(node.0) - 1];
        let is_named = match configuration.member(node).and_then(|member| member.incarnation) {
            Some(named) => named == self.incarnation_of(node),
            None => disk.incarnation.generation == 0,
        };
        is_named || disk.recovered_in == Some(configuration.number)
    }

    /// A configuration has taken effect. A node that lost its state is whole again once its new incarnation is named.
    pub(super) fn on_configuration(&mut self, slot: Slot, next: &Configuration) -> CheckResult {
        self.time.is_single_voter |= next.ids(MemberRole::Voter).len() == 1;
        for member in &next.members {
            if member.incarnation == Some(self.incarnation_of(member.node)) {
                self.recovered(member.node);
            }
        }
        if next.first.0 == slot.0 + self.configurations.alpha + 1 {
            return Ok(());
        }
        let text = format!("slot {slot} holds a configuration that begins at slot {}", next.first);
        fail("alpha-window", text)
    }

    /// Checks that `node` is a voter of configuration `number`, which is chosen.
    pub(super) fn check_voter(&self, node: NodeId, number: u64, act: impl FnOnce() -> String) -> CheckResult {
        let member = self.configurations.numbered(number).and_then(|found| found.member(node));
        if member.is_some_and(Member::is_voter) {
            return Ok(());
        }
        let text = format!("{node} {}, and is no voter in configuration {number}", act());
        fail("learner-never-counts", text)
    }

    /// Checks that the voters of `slot` are decided, and are those of `ballot`.
    pub(super) fn check_slot(&self, node: NodeId, slot: Slot, ballot: Ballot) -> CheckResult {
        let Configurations { alpha, chosen, .. } = &self.configurations;
        let owner = chosen.iter().rfind(|found| found.first <= slot).map_or(1, |found| found.number);
        let why = if slot.0 > self.chosen_upto.0 + alpha {
            format!("its voters are not decided: α is {alpha}, and the log is chosen up to {}", self.chosen_upto)
        } else if ballot.config() != owner {
            format!("the slot belongs to configuration {owner}")
        } else {
            return Ok(());
        };
        self.report("alpha-window", format!("{node} uses slot {slot} at ballot {ballot}, but {why}"))
    }
}
