//! Runs whose nodes have `--join`, beside all other features and faults.
//!
//! An operator runs one `synod init`, whose requests keep arriving for the whole run: also after the founding, and at nodes
//! that have lost their disks. A cluster that begins with older builds is founded by `--cluster` instead, and each node
//! switches to `--join` when it restarts with the newest build.
//!
//! Not here: several commands, and the loss of any disks (`founding`).

use super::node::SimNode;
use super::prng::Stream;
use super::queue::Event;
use super::report::Violation;
use super::world::World;
use bytes::Bytes;
use fastrand::Rng;
use synod_paxos::NodeId;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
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

/// Where a node with `--join` is.
pub(super) fn address_of(node: NodeId) -> String {
    format!("{node}:7001")
}

/// What a node's HELLO contributes to a roster, while it runs.
pub(super) fn entry_of(node: &SimNode) -> Option<RosterEntry> {
    let HelloKind::Node(own) = node.machine()?.hello_to(None).kind else {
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

impl World {
    pub(super) fn begin_joining(&mut self) {
        if !self.options.uses_join() {
            return;
        }
        let mut rng = self.prng.stream(Stream::Joining, 0, 0);
        let (founders, all) = (self.shared.checks.borrow().founders(), self.nodes.len() as u16);
        let is_by_init = self.nodes[0].build().version == PROTOCOL_VERSION_MAX;
        for node in &mut self.nodes {
            // Without `synod init`, no directory has an address before the upgrade is finished.
            let mut join = Vec::from_iter((1..=all).map(NodeId).filter(|_| !is_by_init || rng.bool()));
            join.extend(join.is_empty().then(|| founders[rng.usize(..founders.len())]));
            node.set_join(join);
            node.may_join = is_by_init;
        }
        if is_by_init {
            let seen = vec![None; founders.len()];
            self.init = Some(InitCommand { rng, seen });
            self.queue.push(self.now, Event::Init);
        }
    }

    /// Before a start. The two ways to found a cluster do not mix, so a node changes between them only afterwards.
    pub(super) fn choose_join(&mut self, node: usize) {
        if !self.options.uses_join() {
            return;
        }
        if self.are_founders_founded() {
            self.nodes[node].may_join = true;
        } else if self.init.is_some() {
            self.nodes[node].upgrade();
        }
    }

    /// The command looks at the founders, and asks one of them once it has seen all.
    pub(super) fn continue_init(&mut self) -> Result<(), Violation> {
        let pause = PAUSES_US[usize::from(self.are_founders_founded())];
        let Some(InitCommand { rng, seen }) = &mut self.init else {
            return Ok(());
        };
        for (entry, node) in seen.iter_mut().zip(&self.nodes) {
            *entry = entry.or_else(|| entry_of(node));
        }
        let (mut rng, roster): (_, Option<Vec<RosterEntry>>) = (rng.fork(), seen.iter().copied().collect());
        // Once the addresses are in the log, and the faults have ended, nothing depends on the command any more.
        if self.liveness_phase.is_none() || self.shared.checks.borrow().newest_configuration().number == 1 {
            self.queue.push(self.time_within(pause, &mut rng), Event::Init);
        }
        let Some(roster) = roster else { return Ok(()) };
        let node = rng.usize(..roster.len());
        if self.nodes[node].has_join() {
            self.shared.counts.borrow_mut().mark("init requests");
            self.send_as_operator(node, "`synod init`", request(&roster, rng.u8(0..8) == 0))?;
        }
        Ok(())
    }
}
