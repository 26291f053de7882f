//! Probes: how a node with `--join` finds out who is at its addresses.
//!
//! A probe is a short connection to whichever node answers. It sends a client's HELLO with [`FEATURE_PROBE`], and gets the
//! node's HELLO and the addresses of its peers. It changes nothing there.
//!
//! Not here: what the answers mean (`machine::identity::join`), and resolving names (the owner of the sockets).

use super::ConnectionId;
use crate::limits::{SURVEY_PAUSE_MAX, SURVEY_PAUSE_MIN};
use crate::machine::{Answer, Identity, Input, Probe, Survey};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, NodeId};
use synod_proto::wire::hello::FEATURE_PROBE;
use synod_proto::wire::nodes::{NodeList, NodeRecord, NodeRole};
use synod_proto::wire::{Frame, Hello, Outcome, Reply, Served, frame};

/// The peer in the role of a probe. No node has this id.
pub const ANYONE: NodeId = NodeId(0);

/// When to survey, and the survey under way.
#[derive(Debug, Default)]
pub(super) struct Surveys {
    /// See [`Identity::survey_demand`].
    demand: Option<u64>,
    not_before: Time,
    pause: Duration,
    current: Option<Survey>,
    /// The index of each probe whose connection is open.
    open: BTreeMap<ConnectionId, usize>,
}

impl Surveys {
    pub(super) fn follows(&self, identity: &Identity) -> bool {
        self.demand == identity.survey_demand()
    }

    /// A new demand is met at once.
    pub(super) fn follow(&mut self, identity: &Identity) {
        if !self.follows(identity) {
            self.demand = identity.survey_demand();
            self.pause = Duration::ZERO;
            self.not_before = Time::ZERO;
        }
    }

    pub(super) fn due_at(&self) -> Option<Time> {
        (self.demand.is_some() && self.current.is_none()).then_some(self.not_before)
    }

    pub(super) fn postpone(&mut self, now: Time) {
        self.not_before = now + SURVEY_PAUSE_MIN;
    }

    pub(super) fn begin(&mut self, now: Time, probes: Vec<(Probe, Option<ConnectionId>)>) -> Option<Input> {
        self.pause = (2 * self.pause).clamp(SURVEY_PAUSE_MIN, SURVEY_PAUSE_MAX);
        self.not_before = now + self.pause;
        let dialled = probes.iter().enumerate();
        self.open = dialled.filter_map(|(index, (_, id))| Some(((*id)?, index))).collect();
        self.current = Some(Survey {
            demand: self.demand.unwrap_or_default(),
            probes: probes.into_iter().map(|(probe, _)| probe).collect(),
        });
        self.take_if_complete()
    }

    /// The result of an open probe so far.
    pub(super) fn result(&mut self, id: ConnectionId) -> Option<&mut Result<Answer, String>> {
        let index = *self.open.get(&id)?;
        Some(&mut self.current.as_mut()?.probes[index].result)
    }

    pub(super) fn closed(&mut self, id: ConnectionId) -> Option<Input> {
        self.open.remove(&id);
        self.take_if_complete()
    }

    fn take_if_complete(&mut self) -> Option<Input> {
        self.current.take_if(|_| self.open.is_empty()).map(Input::Survey)
    }
}

/// The first frame of a probe. It names no cluster, so that a node of another one answers like any other.
pub(super) fn question() -> Hello {
    let mut hello = Hello::of_client(String::new(), 0);
    hello.features |= FEATURE_PROBE;
    hello
}

/// The whole answer to a probe: this node's HELLO, followed by a reply that lists the peers' addresses.
pub(super) fn answer(identity: &Identity) -> Bytes {
    let mut hello = identity.hello_to(None);
    hello.features |= FEATURE_PROBE;

    let record = |(node, advertise)| NodeRecord {
        node,
        role: if identity.is_connected(node) { NodeRole::Follower } else { NodeRole::Unknown },
        advertise,
        debug: String::new(),
        redis: String::new(),
    };
    let list = NodeList {
        version: 1,
        log_time: LogTime(0),
        config: 0,
        nodes: identity.peer_addresses().map(record).collect(),
    };

    let outcome = Outcome::Done(Served::Nodes(list));
    let leader = None;
    let mut bytes = Vec::new();
    frame::encode(&Frame::Hello(hello), 0, &mut bytes);
    frame::encode(&Frame::Reply(Reply { outcome, leader }), 0, &mut bytes);
    bytes.into()
}

/// Adds the second frame to an answer.
pub(super) fn complete(answer: &mut Answer, reply: Reply) {
    let Outcome::Done(Served::Nodes(list)) = reply.outcome else {
        return;
    };
    let connected = list.nodes.iter().filter(|of| of.role != NodeRole::Unknown);
    answer.connected = connected.map(|of| of.node).collect();
    answer.addresses = list.nodes.into_iter().map(|of| (of.node, of.advertise)).collect();
}
