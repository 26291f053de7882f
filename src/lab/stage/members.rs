//! Changes of members in scripts: the operator's requests, and the connections that follow from a configuration.

use super::arguments::{node, nodes};
use super::{Stage, StageResult};
use std::time::Duration;
use synod_engine::input::TurnInput;
use synod_engine::machine::Input;
use synod_paxos::{EntryKind, MemberRole, Message, NodeId};
use synod_proto::wire::members::NewMember;
use synod_proto::wire::{MembersOp, MembersRequest, RequestOp};

/// Time passes in steps of this length while a script waits for a proposal.
const STEP: Duration = Duration::from_millis(10);
const STEPS_MAX: usize = 500;

impl Stage {
    /// Sends the request of a `members` command.
    pub(super) fn members(&mut self, id: NodeId, words: &[&str]) -> StageResult {
        let op = match words {
            [] => MembersOp::List,
            ["cancel"] => MembersOp::Cancel,
            ["leader", to] => MembersOp::Leader(node(to)?),
            ["prefer", ids @ ..] => MembersOp::Prefer(nodes(ids)?),
            _ => change(words)?,
        };
        let at = &self.nodes[&id];
        let config = at.machine.as_ref().expect("a node that runs").member_planner(at.now).view().config;
        self.send_request(id, RequestOp::Members(Box::new(MembersRequest { config, op })));
        Ok(())
    }

    pub(super) fn reach(&mut self, peer: NodeId, address: &str) {
        for id in self.ids().into_iter().filter(|id| *id != peer) {
            self.turn(id, vec![Input::Reached { peer, address: address.into() }]);
        }
    }

    /// Connects each pair of nodes of which one has the other in its dial list.
    pub(super) fn dial_wanted_peers(&mut self) {
        for (a, b) in
            self.ids().into_iter().flat_map(|a| self.ids().into_iter().map(move |b| (a, b))).collect::<Vec<_>>()
        {
            let machine = self.nodes[&a].machine.as_ref();
            if self.nodes.contains_key(&b)
                && machine.is_some_and(|machine| machine.identity().dial_list().contains_key(&b))
            {
                self.meet_again(a, b);
            }
        }
    }

    /// Lets time pass and delivers messages, until `leader` sends ACCEPT for a configuration.
    pub(super) fn run_until_configuration(&mut self, leader: NodeId) -> StageResult {
        for _ in 0..STEPS_MAX {
            self.advance_time(&self.ids(), STEP, false);
            while !self.network.is_empty() {
                let is_proposal = |input: &TurnInput| {
                    matches!(input, TurnInput::Machine(Input::Paxos { from, message: Message::Accept { entry, .. } })
                        if *from == leader && entry.kind == EntryKind::Config)
                };
                if self.network.iter().any(|message| is_proposal(&message.input)) {
                    return Ok(());
                }
                let messages = std::mem::take(&mut self.network);
                self.deliver(messages);
            }
        }
        Err(format!("{leader} proposed no configuration"))
    }
}

/// Parses a change of members, such as `add n4 n5 replica n6 remove n1`.
fn change(words: &[&str]) -> StageResult<MembersOp> {
    let mut add = Vec::new();
    let mut remove = Vec::new();
    // The role that the following nodes get. `None`: they are removed.
    let mut role = None;
    for word in words {
        match (*word, role) {
            ("add", _) => role = Some(MemberRole::Voter),
            ("replica", _) => role = Some(MemberRole::Learner),
            ("remove", _) => role = None,
            (id, None) => remove.push(node(id)?),
            (id, Some(role)) => {
                let (id, address) = id.split_once('=').map_or((id, format!("{id}:7001")), |(id, at)| (id, at.into()));
                add.push(NewMember { node: node(id)?, address, role });
            }
        }
    }
    Ok(MembersOp::Change { add, remove })
}
