//! Time on the stage. Each node has its own clock, which advances only when a command lets that node wait.

use super::{Stage, StageResult};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::machine::Input;
use synod_paxos::NodeId;

/// Maximum number of deadlines that one command waits through for something to happen.
const DEADLINES_MAX: usize = 100;

impl Stage {
    /// Lets time pass at the nodes `who`, from deadline to deadline. `delivers`: messages arrive immediately meanwhile.
    pub(super) fn advance_time(&mut self, who: &[NodeId], span: Duration, delivers: bool) {
        let begun: BTreeMap<_, _> = who.iter().map(|id| (*id, self.nodes[id].now)).collect();
        let due_in = |stage: &Stage, id: &NodeId| {
            let node = &stage.nodes[id];
            let deadlines = [node.machine.as_ref()?.deadline(), node.transfer.deadline()];
            let due = deadlines.into_iter().flatten().min()?;
            Some((due.since(begun[id]), *id))
        };

        while self.failure.is_none() {
            if delivers {
                self.deliver_until_quiet();
            }
            let next = who.iter().filter_map(|id| due_in(self, id)).min();
            let Some((elapsed, id)) = next.filter(|(elapsed, _)| *elapsed <= span) else {
                break;
            };

            for (id, begun) in &begun {
                let node = self.node(*id);
                node.now = node.now.max(*begun + elapsed);
            }
            self.turn(id, vec![Input::Deadline]);
        }

        for (id, begun) in &begun {
            self.node(*id).now = *begun + span;
        }
    }

    /// Lets time pass at the nodes `who` until the first of their deadlines.
    pub(super) fn wait_for_deadline(&mut self, who: &[NodeId]) -> StageResult {
        let left = who.iter().filter_map(|id| {
            let node = &self.nodes[id];
            Some(node.machine.as_ref()?.deadline()?.since(node.now))
        });
        self.advance_time(who, left.min().ok_or("no timer is running")?, false);
        Ok(())
    }

    /// Waits until one of the nodes `who` sends a message or reports something. Many deadlines have no visible effect.
    pub(super) fn fire_timeout(&mut self, who: &[NodeId]) -> StageResult {
        let before = self.activity;
        for _ in 0..DEADLINES_MAX {
            if self.activity == before {
                self.wait_for_deadline(who)?;
            }
        }
        Ok(())
    }

    /// Waits until the node leads, and the others have heard of it.
    pub(super) fn elect(&mut self, id: NodeId) -> StageResult {
        self.wait_for_role(id, "leader", true)?;
        if self.is_plain {
            self.advance_time(&[id], self.nodes[&id].settings.heartbeat, true);
        }
        Ok(())
    }

    /// Waits until the node has this role. `delivers`: all messages are delivered after each deadline.
    pub(super) fn wait_for_role(&mut self, id: NodeId, role: &str, delivers: bool) -> StageResult {
        for _ in 0..DEADLINES_MAX {
            self.wait_for_deadline(&[id])?;
            if delivers {
                self.deliver_until_quiet();
            }
            let node = &self.nodes[&id];
            if node.machine.as_ref().map(|machine| machine.status(node.now).role) == Some(role) {
                return Ok(());
            }
        }
        Err(format!("{id} did not become a {role}"))
    }
}
