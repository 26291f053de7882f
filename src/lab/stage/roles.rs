//! The first slot as the proposer, the acceptor and the learner of each node see it, for the playground's story.

use super::entries::value_of;
use super::{Node, Stage};
use synod_paxos::rules::Rules;
use synod_paxos::{Ballot, NodeId, Replica, Role, Slot};
use synod_proto::wire::Record;

pub(crate) const FIRST_SLOT: Slot = Slot(1);

pub(crate) struct Roles {
    pub(crate) id: NodeId,
    pub(crate) is_up: bool,
    /// Whether the node has ever campaigned.
    pub(crate) has_campaigned: bool,
    pub(crate) attempt: Option<(Ballot, ProposerPhase)>,
    /// The acceptor's promise, and its votes from the first to the last, as its disk has them.
    pub(crate) promised: Ballot,
    pub(crate) votes: Vec<(Ballot, String)>,
    /// The keys and values that it has applied.
    pub(crate) data: Option<String>,
}

/// How far a proposer has come.
pub(crate) enum ProposerPhase {
    Promises(usize),
    Votes(String, usize),
    Chosen(String),
}

impl Stage {
    pub(crate) fn roles(&self) -> Vec<Roles> {
        let roles = |(id, node): (&NodeId, &Node)| {
            let records = node.disk.records();
            let votes = records.iter().filter_map(|record| match record {
                Record::Accepted { slot: FIRST_SLOT, ballot, entry } => Some((*ballot, value_of(entry))),
                _ => None,
            });

            Roles {
                id: *id,
                is_up: node.machine.is_some(),
                has_campaigned: records.iter().any(|record| matches!(record, Record::Used(_))),
                attempt: node.machine.as_ref().and_then(|machine| attempt(machine.replica())),
                promised: node.disk.promised(),
                votes: votes.collect(),
                data: self.data(node),
            }
        };
        self.nodes.iter().map(roles).collect()
    }

    /// The rules that the first node keeps. Nodes that `cluster` has started all keep the same ones.
    pub(crate) fn rules(&self) -> Rules {
        self.nodes.values().next().map_or(Rules::KEPT, |node| node.settings.rules)
    }
}

fn attempt(replica: &Replica) -> Option<(Ballot, ProposerPhase)> {
    let Role::Leader(ballot) = replica.role() else {
        return replica.promise_count().map(|(ballot, count)| (ballot, ProposerPhase::Promises(count)));
    };
    let progress = match replica.open_entry(FIRST_SLOT).zip(replica.open_votes(FIRST_SLOT)) {
        Some((entry, voters)) => ProposerPhase::Votes(value_of(entry), voters.len()),
        None => match replica.learner().entry(FIRST_SLOT) {
            Some(entry) => ProposerPhase::Chosen(value_of(entry)),
            None => ProposerPhase::Promises(replica.membership().quorum()),
        },
    };
    Some((ballot, progress))
}
