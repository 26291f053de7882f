//! Failures that show in the state of the nodes: their data, their roles and their versions.

use super::Failure;
use crate::stage::Stage;
use std::collections::BTreeMap;
use synod_engine::machine::Input;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Message, NodeId, Replica, Role, Slot};

/// So many lost elections in a row make a duel.
const DUEL_DEFEATS: usize = 3;

#[derive(Default)]
pub(super) struct History {
    /// The first node that was seen with the log applied up to a slot, and its data then.
    data: BTreeMap<Slot, (NodeId, Vec<String>)>,
    /// When the owner of a ballot last heard from a peer that supports it, by the owner's clock.
    heard: BTreeMap<(Ballot, NodeId), Time>,
    /// Elections that were lost to a rival since the last one was won.
    defeats: usize,
}

/// The state before a node's step, as far as a failure may end it.
pub(in crate::stage) struct Before {
    role: Role,
    campaign: Option<Ballot>,
    /// Whether the node, if it leads, believes that it hears no quorum, and gets no message that could depose it.
    misses_quorum: bool,
    /// The ballot whose leader a majority follows.
    followed: Option<Ballot>,
    /// The sender, if the input is a PREPARE or a NACK.
    rival: Option<NodeId>,
}

impl Stage {
    /// `None`: nothing is forbidden, or the node is down.
    pub(in crate::stage) fn before_step(&mut self, id: NodeId, input: &Input) -> Option<Before> {
        if self.checks.forbidden.is_empty() {
            return None;
        }

        let now = self.nodes[&id].now;
        let mut rival = None;
        if let Input::Paxos { from, message, .. } = input {
            match message {
                Message::Prepare { .. } | Message::Nack { .. } => rival = Some(*from),
                Message::Promise(_) | Message::Accepted { .. } | Message::HeartbeatAck(_) => {
                    self.checks.nodes.heard.extend(message.ballot().map(|ballot| ((ballot, *from), now)));
                }
                _ => {}
            }
        }

        let replica = self.replica(id)?;
        Some(Before {
            role: replica.role(),
            campaign: campaign_of(replica),
            misses_quorum: !replica.hears_quorum(now) && !matches!(input, Input::Paxos { .. }),
            followed: self.followed_ballot(),
            rival,
        })
    }

    pub(in crate::stage) fn check_step(&mut self, id: NodeId, before: &Before) {
        self.check_data(id);
        self.check_resignation(id, before);
        self.check_duel(id, before);

        if let (Some(rival), Some(followed)) = (before.rival, before.followed)
            && self.followed_ballot() != Some(followed)
        {
            let sentence =
                format!("Node {} deposes node {}, although a majority was following it.", rival.0, followed.node.0);
            self.checks.note(Failure::NeedlessElection, sentence);
        }
    }

    pub(super) fn check_versions(&mut self) {
        if !self.checks.forbidden.contains(&Failure::NeedlessOutage) {
            return;
        }

        let running = Vec::from_iter(self.nodes.values().filter_map(|node| {
            let in_force = node.machine.as_ref()?.status(node.now).version;
            Some((node.settings.version, in_force))
        }));
        let version = running.iter().map(|(_, in_force)| *in_force).max().unwrap_or_default();
        let able = running.iter().filter(|(known, _)| *known >= version).count();
        if self.is_majority(running.len()) && !self.is_majority(able) {
            let sentence = "The cluster stops, although a majority of its nodes is running.";
            self.checks.note(Failure::NeedlessOutage, sentence.into());
        }
    }

    fn check_data(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let Some(machine) = &node.machine else { return };
        if !self.checks.forbidden.contains(&Failure::DifferentData) {
            return;
        }

        let slot = machine.state().applied();
        let data = self.pairs(node);
        let (first, known) = self.checks.nodes.data.entry(slot).or_insert_with(|| (id, data.clone()));
        if *known == data {
            return;
        }
        let sentence = if *first == id {
            format!("Node {} has applied the log up to slot {slot} again, and now has other data.", id.0)
        } else {
            format!("Nodes {} and {} have applied the log up to slot {slot}, but their data differs.", first.0, id.0)
        };
        self.checks.note(Failure::DifferentData, sentence);
    }

    fn check_resignation(&mut self, id: NodeId, before: &Before) {
        let (Role::Leader(ballot), Some(replica)) = (before.role, self.replica(id)) else { return };
        if !before.misses_quorum || replica.role() == before.role || !replica.is_voting() {
            return;
        }

        let node = &self.nodes[&id];
        let is_heard = |peer: &&NodeId| {
            let heard = self.checks.nodes.heard.get(&(ballot, **peer));
            **peer == id || heard.is_some_and(|at| node.now.since(*at) < node.settings.election_timeout)
        };
        let heard = self.nodes.keys().filter(is_heard).count();
        if self.is_majority(heard) {
            let whom = if heard == self.nodes.len() { "every node" } else { "a majority" };
            self.checks.note(Failure::NeedlessResignation, format!("The leader steps down, although it hears {whom}."));
        }
    }

    fn check_duel(&mut self, id: NodeId, before: &Before) {
        let campaign = self.replica(id).and_then(campaign_of);
        if self.replicas().any(|(_, replica)| matches!(replica.role(), Role::Leader(_))) {
            self.checks.nodes.defeats = 0;
        } else if before.rival.is_some() && before.campaign.is_some() && campaign != before.campaign {
            self.checks.nodes.defeats += 1;
        }

        if self.checks.nodes.defeats == DUEL_DEFEATS {
            let sentence =
                format!("The candidates have defeated each other {DUEL_DEFEATS} times, and there is still no leader.");
            self.checks.note(Failure::EndlessDuel, sentence);
        }
    }

    /// The ballot of a leader that a majority follows, can reach, and would vote for.
    fn followed_ballot(&self) -> Option<Ballot> {
        self.replicas().find_map(|(leader, replica)| {
            let Role::Leader(ballot) = replica.role() else { return None };
            let followers = self.replicas().filter(|(id, other)| {
                let is_cut = self.cut_links.contains(&(leader, *id)) || self.cut_links.contains(&(*id, leader));
                !is_cut && other.is_voting() && other.leader() == Some(ballot) && other.promised() <= ballot
            });
            self.is_majority(followers.count()).then_some(ballot)
        })
    }

    fn is_majority(&self, count: usize) -> bool {
        2 * count > self.nodes.len()
    }

    fn replica(&self, id: NodeId) -> Option<&Replica> {
        Some(self.nodes[&id].machine.as_ref()?.replica())
    }

    /// The replicas of the nodes that run.
    fn replicas(&self) -> impl Iterator<Item = (NodeId, &Replica)> {
        self.nodes.keys().filter_map(|id| Some((*id, self.replica(*id)?)))
    }
}

fn campaign_of(replica: &Replica) -> Option<Ballot> {
    replica.promise_count().map(|(ballot, _)| ballot)
}
