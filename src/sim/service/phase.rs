//! The state of the service phase, and what all of its steps need.

use super::limits::Scale;
use super::resident::Resident;
use crate::clients::operations::KEY_PREFIX;
use crate::report::Violation;
use crate::world::World;
use fastrand::Rng;
use std::time::Duration;
use synod_proto::wire::{self, Frame, RequestOp, frame};

pub(super) const ORDINARY: &str = "ordinary-requests-succeed";
/// Every run tests the limits. Refusals take longer to test, so a run picks only one in this many of them, unless it
/// has `--service true`.
const RARITY: u8 = 4;
/// A cluster is healthy once its nodes have followed one leader for this time, which outlasts their reports and redials.
pub(super) const STEADY: Duration = Duration::from_millis(2_500);
/// The longest time that the cluster may take to become healthy.
pub(super) const PATIENCE: Duration = Duration::from_secs(40);

pub(super) struct Service<'a> {
    pub(super) world: &'a mut World,
    /// The host, and so the user, of all residents. The neighbour's is the next one, and the exporter's the one after.
    pub(super) host: usize,
    pub(super) residents: Vec<Resident>,
    pub(super) scale: Scale,
    pub(super) rng: Rng,
}

pub(super) fn require(is_so: bool, rule: &'static str, text: impl FnOnce() -> String) -> Result<(), Violation> {
    if is_so { Ok(()) } else { Err(Violation { rule, text: text() }) }
}

/// A key of this phase.
pub(super) fn key(name: &str) -> String {
    format!("{KEY_PREFIX}-service/{name}")
}

/// Lets time pass until the members have followed one leader for [`STEADY`], in at least this protocol version.
pub(super) fn await_health(world: &mut World, version: u16) -> Result<(), Violation> {
    let begun = world.cluster.now;
    // The leader that all members follow, and since when.
    let mut steady = (None, world.cluster.now);
    while world.cluster.now.since(steady.1) < STEADY {
        let members = world.cluster.majority();
        let leader_of = |node: &usize| {
            let machine = world.cluster.nodes[*node].machine()?;
            if machine.state().version() >= version {
                machine.replica().leader()
            } else {
                None
            }
        };
        let leader = leader_of(&members[0]).filter(|first| members.iter().all(|node| leader_of(node) == Some(*first)));
        if leader.is_none() || leader != steady.0 {
            steady = (leader, world.cluster.now);
        }

        if world.cluster.now.since(begun) > PATIENCE {
            let text = format!("the cluster is not healthy after {PATIENCE:?}: {}", world.cluster.describe_nodes());
            return Err(Violation { rule: "liveness", text });
        }

        if world.cluster.shared.checks.borrow().version() < version {
            let request = Frame::Request(wire::Request::without_session(RequestOp::FinishUpgrade));
            world.cluster.send_as_operator(members[0], "a request", frame::encode_to_bytes(&request, 1))?;
        }
        world.run_for(STEADY / 10)?;
    }
    Ok(())
}

impl Service<'_> {
    /// Decides whether this run takes a costly step. With `--service true`, one run in `runs` takes it. Otherwise that
    /// is [`RARITY`] times rarer.
    pub(super) fn is_rare(&mut self, runs: u8) -> bool {
        self.rng.u8(..runs * if self.world.cluster.options.service.is_some() { 1 } else { RARITY }) == 0
    }

    pub(super) fn any_member(&mut self) -> usize {
        self.rng.choice(self.world.cluster.majority()).expect("a cluster has members")
    }

    /// `None`: the leader is the only member.
    pub(super) fn any_follower(&mut self) -> Option<usize> {
        let mut members = self.world.cluster.majority();
        let leader = self.world.cluster.leader();
        members.retain(|node| Some(*node) != leader);
        self.rng.choice(members)
    }

    pub(super) fn mark(&self, event: &'static str) {
        self.world.cluster.shared.counts.borrow_mut().mark(event);
    }

    pub(super) fn marked(&self, event: &str) -> u64 {
        self.world.cluster.shared.counts.borrow().marked(event)
    }
}
