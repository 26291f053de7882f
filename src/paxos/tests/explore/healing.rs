//! The end of a run: all faults stop, and the cluster must work again.

use super::coverage::Event;
use super::step::Step;
use super::world::World;
use std::time::Duration;
use synod_paxos::{NodeId, Slot};

const ROUNDS_MAX: u32 = 1000;
/// The rounds after which the nodes have found the last configuration, if they can.
const SETTLING_ROUNDS: u32 = 20;
const DELIVERIES_MAX: u32 = 100_000;

/// Unless too many disks are lost, all voters must vote, and all members must apply a new entry.
pub(crate) fn heal(world: &mut World) {
    let ids = world.setup.ids.clone();
    let before = world.history.acknowledged();
    end_faults(world, &ids);
    for round in 0..ROUNDS_MAX {
        for id in &ids {
            world.take(*id, &Step::InstallSnapshot);
            world.take(*id, &Step::Wait(Duration::from_millis(10)));
            deliver_all(world);
        }
        if world.history.acknowledged() == before {
            for leader in world.leaders() {
                world.take(leader, &Step::Propose);
            }
        }
        if works_beyond(world, before) {
            return world.coverage.count(Event::Healing);
        }
        if round > SETTLING_ROUNDS && has_lost_quorum(world) {
            return;
        }
    }
    panic!("liveness: the cluster does not recover");
}

fn end_faults(world: &mut World, ids: &[NodeId]) {
    world.setup.slow_disks.clear();
    for id in ids {
        world.network.lose_all_to(*id);
    }
    for id in ids {
        world.take(*id, &Step::RestartAcceptor);
        world.take(*id, &Step::SetFreeBytes(u64::MAX));
        for peer in ids {
            world.take(*id, &Step::LinkUp(*peer));
        }
    }
}

fn deliver_all(world: &mut World) {
    for _ in 0..DELIVERIES_MAX {
        if world.network.packets().is_empty() {
            return;
        }
        let (to, address) = world.network.address(0);
        world.take(to, &Step::Receive(address));
    }
    panic!("liveness: the nodes never stop sending");
}

fn works_beyond(world: &World, slot: Slot) -> bool {
    let config = world.history.last_config();
    let voters = &world.history.voters[&config];
    let has_learners = config > 1;
    world.nodes.0.iter().all(|node| {
        let replica = &node.live.replica;
        let has_applied = replica.learner().applied() > slot;
        if voters.contains_key(&node.id()) {
            has_applied && replica.is_voting()
        } else {
            has_applied || !has_learners
        }
    })
}

/// Whether a configuration that must still choose entries has no majority of intact disks.
fn has_lost_quorum(world: &World) -> bool {
    let World { history, nodes, .. } = world;
    let is_short = |config: u64| !history.is_majority(config, history.intact(nodes, config).count());
    let last = history.last_config();
    // If every node that had switched has crashed or lost its disk since, the old voters must choose the switch again.
    let has_begun = nodes.0.iter().any(|node| node.live.replica.membership().number == last);
    if has_begun { is_short(last) } else { (1..=last).any(is_short) }
}
