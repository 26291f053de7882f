//! Runs whose nodes have `--join`, beside all other features and faults.
//!
//! An operator runs one `synod init`, whose requests keep arriving for the whole run: also after the founding, and at nodes
//! that have lost their disks. If a node restarts before it has the roster, the operator runs the command again. A cluster that begins with older builds is founded by `--cluster` instead, and each node
//! switches to `--join` when it restarts with the newest build.
//!
//! Not here: several commands, and the loss of any disks (`founding`).

use super::cluster::Cluster;
use super::node::SimNode;
use super::node::sockets::address_of;
use super::prng::Stream;
use super::queue::Event;
use super::report::Violation;
use bytes::Bytes;
use fastrand::Rng;
use synod_paxos::NodeId;
use synod_proto::wire::{Frame, HelloKind, InitRequest, Request, RequestOp, RosterEntry, frame};

/// Longest pause between two requests, before and after the founding, in microseconds.
const PAUSES_US: [u64; 2] = [100_000, 1_000_000];

/// The operator's command.
#[derive(Debug)]
pub(super) struct InitCommand {
    rng: Rng,
    /// What it has seen of each founder so far.
    seen: Vec<Option<RosterEntry>>,
}

/// What a node's HELLO contributes to a roster, while it runs.
pub(super) fn entry_of(node: &SimNode) -> Option<RosterEntry> {
    let HelloKind::Node(own) = node.machine()?.identity().hello_to(None).kind else {
        return None;
    };
    Some(RosterEntry { node: own.node, incarnation: own.incarnation, base: own.base })
}

/// The frame that asks a node to found a cluster with this roster.
pub(super) fn request(roster: &[RosterEntry], is_trial: bool) -> Bytes {
    let founders = roster.iter().map(|entry| (*entry, address_of(entry.node))).collect();
    let op = RequestOp::Init(Box::new(InitRequest { is_trial, founders }));
    frame::encode_to_bytes(&Frame::Request(Request::without_session(op)), 1)
}

impl InitCommand {
    /// Gives the nodes `--join`, if the run uses it. `None`: `--cluster` founds the cluster.
    pub(super) fn begin(cluster: &mut Cluster) -> Option<InitCommand> {
        if !cluster.options.uses_join() {
            return None;
        }

        let mut rng = cluster.prng.stream(Stream::Joining, 0, 0);
        let founders = cluster.shared.checks.borrow().founders();
        let size = cluster.nodes.len() as u16;
        let is_by_init = cluster.nodes[0].has_newest_build();

        for node in &mut cluster.nodes {
            // Without `synod init`, no node has addresses on disk until the upgrade is finished, so `--join` must list
            // all nodes.
            let mut join = Vec::from_iter((1..=size).map(NodeId).filter(|_| !is_by_init || rng.bool()));
            if join.is_empty() {
                join.push(founders[rng.usize(..founders.len())]);
            }
            node.set_join(join);
            node.may_join = is_by_init;
        }

        cluster.is_founded_by_init = is_by_init;
        if !is_by_init {
            return None;
        }
        cluster.queue.push(cluster.now, Event::Init);
        Some(InitCommand { rng, seen: vec![None; founders.len()] })
    }

    /// Takes one step of the `synod init` command: it looks at the founders, and once it has seen them all, asks one of
    /// them to found the cluster.
    pub(super) fn step(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let is_founded = cluster.are_founders_founded();
        let pause = PAUSES_US[usize::from(is_founded)];
        let InitCommand { rng, seen } = self;
        for (entry, node) in seen.iter_mut().zip(&cluster.nodes) {
            if !is_founded || entry.is_none() {
                *entry = entry_of(node).or(*entry);
            }
        }

        let mut rng = rng.fork();
        let roster: Option<Vec<RosterEntry>> = seen.iter().copied().collect();
        // Once the addresses are in the log, and the faults have ended, nothing depends on the command any more.
        if cluster.liveness_phase.is_none() || cluster.shared.checks.borrow().newest_configuration().number == 1 {
            cluster.queue.push(cluster.time_within(pause, &mut rng), Event::Init);
        }

        let Some(roster) = roster else { return Ok(()) };
        let node = rng.usize(..roster.len());
        if cluster.nodes[node].has_join() {
            cluster.shared.counts.borrow_mut().mark("init requests");
            // One request in eight is only a trial.
            cluster.send_as_operator(node, "`synod init`", request(&roster, rng.u8(0..8) == 0))?;
        }
        Ok(())
    }
}
