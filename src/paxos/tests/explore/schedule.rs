//! Draws the steps of a run.
//!
//! A run is a series of scenes. In each, about a majority of the nodes talk, and some kinds of messages are late. All
//! other messages wait, and may arrive many scenes later. Each seed leaves out about half of the kinds of incidents, so
//! that the others meet more often. This is known as swarm testing.

use super::disk::Age;
use super::network::Packet;
use super::setup::{one_in, pick};
use super::step::Step;
use super::world::World;
use fastrand::Rng;
use std::time::Duration;
use synod_paxos::{NodeId, Slot};

/// The messages that a scene may hold back.
const MAY_BE_LATE: [&str; 9] =
    ["ANNOUNCEMENT", "PREPARE", "PROMISE", "ACCEPT", "ACCEPTED", "HEARTBEAT", "CHOSEN", "NACK", "RECOVER_ANSWER"];

/// What happens between two bursts of messages.
#[derive(Clone, Copy)]
enum Incident {
    Write,
    Read,
    Campaign,
    HandOver,
    Wait,
    LinkUp,
    Snapshot,
    ChangeOfVoters,
    Crash,
    LostDisk,
    OldDisk,
    AcceptorFault,
    FullDisk,
}

/// The kinds that a seed chooses from. A change of voters needs many steps to end, so it is listed twice.
const INCIDENTS: [Incident; 14] = [
    Incident::Write,
    Incident::Read,
    Incident::Campaign,
    Incident::HandOver,
    Incident::Wait,
    Incident::LinkUp,
    Incident::Snapshot,
    Incident::ChangeOfVoters,
    Incident::ChangeOfVoters,
    Incident::Crash,
    Incident::LostDisk,
    Incident::OldDisk,
    Incident::AcceptorFault,
    Incident::FullDisk,
];

/// How often things happen in one run.
struct Mix {
    /// A kind is listed as often as its weight says.
    incidents: Vec<Incident>,
    campaign_one_in: u32,
    message_loss_one_in: u32,
    link_up_one_in: u32,
    late_one_in: u32,
    reorder_one_in: u32,
    /// Few open slots keep the leaders competing for the same ones.
    open_slots_max: u64,
}

impl Mix {
    fn draw(random: &mut Rng) -> Mix {
        let mut incidents = vec![Incident::Write, Incident::Write, Incident::Read];
        for incident in INCIDENTS {
            let weight = pick(random, &[0, 0, 0, 1, 1, 3]);
            incidents.extend(std::iter::repeat_n(incident, weight));
        }
        Mix {
            incidents,
            campaign_one_in: pick(random, &[2, 3, 10]),
            message_loss_one_in: pick(random, &[2, 3, 10]),
            link_up_one_in: pick(random, &[2, 3, 10]),
            late_one_in: pick(random, &[3, 8, 30]),
            reorder_one_in: pick(random, &[2, 10, 100]),
            open_slots_max: pick(random, &[1, 2, 3, 8]),
        }
    }
}

struct Scene {
    /// The nodes that can reach each other.
    group: Vec<NodeId>,
    late_names: Vec<&'static str>,
    /// Holding back the votes for one slot leaves a gap in the log.
    late_slot: Option<Slot>,
}

impl Scene {
    fn delivers(&self, packet: &Packet) -> bool {
        self.group.contains(&packet.from)
            && self.group.contains(&packet.to)
            && !self.late_names.contains(&packet.name())
            && self.late_slot.is_none_or(|slot| packet.slot() != Some(slot))
    }
}

/// Plays one run. `steps` gets each step before it is taken, so after a violation it ends with the step that failed.
pub(crate) fn play(world: &mut World, random: &mut Rng, steps: &mut Vec<(NodeId, Step)>) {
    let length = pick(random, &[300, 600, 1200]);
    let mut player = Player { mix: Mix::draw(random), world, random, steps };
    while player.steps.len() < length {
        let scene = player.draw_scene();
        player.begin(&scene);
        for _ in 0..player.random.u8(1..5) {
            player.burst(&scene);
            player.incident(&scene);
        }
    }
}

struct Player<'a> {
    mix: Mix,
    world: &'a mut World,
    random: &'a mut Rng,
    steps: &'a mut Vec<(NodeId, Step)>,
}

impl Player<'_> {
    fn take(&mut self, id: NodeId, step: Step) {
        self.steps.push((id, step.clone()));
        self.world.take(id, &step);
    }

    fn draw_scene(&mut self) -> Scene {
        let mut group = self.world.setup.ids.clone();
        self.random.shuffle(&mut group);
        let size = group.len() / 2 + pick(self.random, &[0, 1, 1, 1, 2]);
        group.truncate(size.max(2));
        let mut late_names = Vec::new();
        for name in MAY_BE_LATE {
            if one_in(self.random, self.mix.late_one_in) {
                late_names.push(name);
            }
        }
        let has_late_slot = self.random.u32(..self.mix.late_one_in) < 2;
        let late_slot = has_late_slot.then(|| self.world.history.acknowledged().next());
        Scene { group, late_names, late_slot }
    }

    fn begin(&mut self, scene: &Scene) {
        let first = scene.group[0];
        if one_in(self.random, self.mix.message_loss_one_in) {
            for id in &scene.group {
                self.take(*id, Step::LoseMessages);
            }
        }
        if one_in(self.random, self.mix.link_up_one_in) {
            for peer in &scene.group[1..] {
                self.take(first, Step::LinkUp(*peer));
            }
        }
        if one_in(self.random, self.mix.campaign_one_in) || self.world.leaders().is_empty() {
            let lease_ms = self.world.setup.read_lease.as_millis() as u64;
            let wait = Duration::from_millis(self.random.u64(..=2 * lease_ms));
            self.take(first, Step::Wait(wait));
            self.take(first, Step::Campaign);
        }
    }

    /// Delivers messages, and lets disks finish their work.
    fn burst(&mut self, scene: &Scene) {
        for _ in 0..pick(self.random, &[0, 2, 5, 40, 40]) {
            let next = if self.random.bool() {
                self.delivery(scene).or_else(|| self.disk_work(scene))
            } else {
                self.disk_work(scene).or_else(|| self.delivery(scene))
            };
            let Some((id, step)) = next else { return };
            self.take(id, step);
        }
    }

    fn delivery(&mut self, scene: &Scene) -> Option<(NodeId, Step)> {
        let packets = self.world.network.packets();
        let is_reordered = one_in(self.random, self.mix.reorder_one_in);
        let first = if is_reordered { self.random.usize(..=packets.len()) } else { 0 };
        let index = (first..packets.len()).chain(0..first).find(|index| scene.delivers(&packets[*index]))?;
        let (to, address) = self.world.network.address(index);
        let step = if one_in(self.random, 20) {
            Step::ReceiveCopy(address)
        } else {
            Step::Receive(address)
        };
        Some((to, step))
    }

    fn disk_work(&mut self, scene: &Scene) -> Option<(NodeId, Step)> {
        for id in &scene.group {
            let node = &self.world.nodes[*id];
            if node.incoming.is_some() && self.random.bool() {
                return Some((*id, Step::InstallSnapshot));
            }
            if !node.unsynced.is_empty() && !one_in(self.random, 8) {
                return Some((*id, Step::Sync(pick(self.random, &[1, 2, 99, 99]))));
            }
        }
        None
    }

    fn incident(&mut self, scene: &Scene) {
        let id = pick(self.random, &scene.group);
        let peer = pick(self.random, &scene.group);
        let leader = self.random.choice(self.world.leaders()).unwrap_or(id);
        let first_open = self.world.nodes[leader].live.replica.first_open();
        let may_propose = first_open.0 <= self.world.history.acknowledged().0 + self.mix.open_slots_max;
        if may_propose && self.random.bool() {
            self.take(leader, Step::Propose);
        }
        let random = &mut *self.random;
        let (id, step) = match pick(random, &self.mix.incidents) {
            Incident::Write if may_propose => (leader, Step::Propose),
            Incident::ChangeOfVoters if may_propose && self.world.setup.changes_members => {
                let voters =
                    pick(random, &[&scene.group[..], &scene.group, &self.world.setup.ids, &[id, peer]]).to_vec();
                (leader, Step::ProposeVoters(voters))
            }
            Incident::Read | Incident::Write | Incident::ChangeOfVoters => {
                (pick(random, &[leader, leader, id]), Step::Read)
            }
            Incident::Campaign => (id, Step::Campaign),
            Incident::HandOver => (leader, Step::HandOver(peer)),
            Incident::Wait => (id, Step::Wait(Duration::from_millis(pick(random, &[1, 50, 100, 400])))),
            Incident::LinkUp => (id, Step::LinkUp(peer)),
            Incident::Snapshot => (id, Step::TakeSnapshot),
            Incident::Crash => (id, Step::Crash(pick(random, &[Age::Newer, Age::Older]))),
            Incident::LostDisk => (id, Step::LoseDisk),
            Incident::OldDisk if random.bool() => (id, Step::CopyDisk),
            Incident::OldDisk if random.bool() => (id, Step::RestoreCopy),
            Incident::OldDisk => (id, Step::LoseLog),
            Incident::AcceptorFault if one_in(random, 5) => (id, Step::FailAcceptor),
            Incident::AcceptorFault => (id, Step::RestartAcceptor),
            Incident::FullDisk if one_in(random, 5) => (id, Step::SetFreeBytes(random.u64(..200))),
            Incident::FullDisk => (id, Step::SetFreeBytes(u64::MAX)),
        };
        self.take(id, step);
    }
}
