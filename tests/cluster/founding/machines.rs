//! Real machines before and during a founding. The test decides when each probe is answered, each sync ends and each
//! peer is dialled. No time passes, so no leader is elected.

use synod::kv::Author;
use synod_engine::connections::{Action, Connections};
use synod_engine::machine::{Answer, Directive, Input, Machine, Origin, Probe, RequestId, Settings, Survey};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::hello::{Base, NodeHello};
use synod_proto::wire::{Frame, Hello, HelloKind, InitRequest, Outcome, Record, Request, RequestOp, RosterEntry};

const NOW: Time = Time::ZERO;

pub(super) const BACKUP: Base = Base { slot: Slot(9), digest: 7 };
/// The backup of another cluster, which happens to end at the same slot.
pub(super) const OTHER_BACKUP: Base = Base { digest: 8, ..BACKUP };

/// A process with its data directory.
pub(super) struct Node {
    machine: Machine,
    settings: Settings,
    origin: Origin,
    /// The records of earlier processes.
    recovered: Vec<Record>,
    /// The records of this process, of which the first `synced` are durable.
    written: Vec<Record>,
    synced: usize,
    inputs: Vec<Input>,
    /// The request that has no reply yet.
    waiting: Option<InitRequest>,
}

impl Node {
    /// A node with `--join` and an empty directory.
    pub(super) fn waiting(id: u16) -> Node {
        Node::with(id, Origin::Empty, |_| {})
    }

    pub(super) fn restored(id: u16, backup: Base) -> Node {
        Node::with(id, Origin::Backup(backup), |_| {})
    }

    /// A node with `--cluster` and an empty directory.
    pub(super) fn listing(id: u16, listed: &[u16]) -> Node {
        Node::with(id, Origin::Empty, |settings| settings.nodes = listed.iter().copied().map(NodeId).collect())
    }

    pub(super) fn with(id: u16, origin: Origin, adjust: impl FnOnce(&mut Settings)) -> Node {
        let mut settings = Settings { advertise: address(NodeId(id)), ..Settings::new(NodeId(id), Vec::new()) };
        adjust(&mut settings);
        Node::start(settings, origin, Vec::new())
    }

    fn start(settings: Settings, origin: Origin, recovered: Vec<Record>) -> Node {
        let mut machine = Machine::new(settings.clone());
        for record in &recovered {
            machine.recover(record.clone()).expect("the node has written it");
        }
        machine.begin_from(origin).expect("the roster fits the data");
        let mut directives = Vec::new();
        machine.start(NOW, &mut directives);
        let written = records_in(&directives).collect();
        Node { machine, settings, origin, recovered, written, synced: 0, inputs: Vec::new(), waiting: None }
    }

    /// The node after a power failure.
    pub(super) fn restarted(&self) -> Node {
        let mut settings = self.settings.clone();
        settings.past_starts.push(settings.start);
        settings.start.counter += 1;
        settings.start.token += 1 << 8;
        // `one-id-one-store`, which a real node applies while it reads its directory.
        if !self.durable().any(|record| matches!(record, Record::Roster(_) | Record::Peer { .. })) {
            settings.incarnation.token = settings.start.token;
        }
        Node::start(settings, self.origin, self.durable().cloned().collect())
    }

    /// The node after each power failure that its next sync may meet.
    pub(super) fn restarted_in_sync(&self) -> impl Iterator<Item = Node> {
        (self.synced..=self.written.len()).map(|synced| Node { synced, ..self.clone() }.restarted())
    }

    /// The node after the loss of its directory.
    pub(super) fn emptied(&self) -> Node {
        let mut settings = self.settings.clone();
        settings.incarnation.token += 1 << 32;
        settings.start.token += 1 << 32;
        settings.start.counter = 1;
        settings.past_starts = Vec::new();
        Node::start(settings, Origin::Empty, Vec::new())
    }

    pub(super) fn step(&mut self, input: Input) -> Vec<Directive> {
        let mut directives = Vec::new();
        self.inputs.push(input.clone());
        self.machine.step(NOW, input, &mut directives);
        self.written.extend(records_in(&directives));
        directives
    }

    pub(super) fn sync(&mut self) {
        while self.synced < self.written.len() {
            self.synced = self.written.len();
            self.step(Input::Synced { up_to: self.synced as u64 });
        }
    }

    /// A request arrives. `None`: it waits for a survey.
    pub(super) fn request(&mut self, init: &InitRequest) -> Option<Outcome> {
        let id = RequestId { connection: 1, request: 1 };
        let outcome = outcome_in(self.step(Input::Client { id, request: request_for(init), author: Author::NOBODY }));
        if outcome.is_none() {
            self.waiting = Some(init.clone());
        }
        outcome
    }

    /// A survey that begins now, and gets these answers.
    pub(super) fn survey(&self, answers: impl IntoIterator<Item = Option<Hello>>) -> Survey {
        let probe = |(at, hello): (usize, Option<Hello>)| Probe {
            name: format!("seed{at}:7001"),
            address: format!("seed{at}:7001"),
            result: hello.map(Answer::from).ok_or("connection refused".into()),
        };
        let demand = self.machine.identity().survey_demand().unwrap_or_default();
        Survey { demand, probes: answers.into_iter().enumerate().map(probe).collect() }
    }

    /// Returns the reply to the waiting request, if this survey decides it.
    pub(super) fn end_survey(&mut self, survey: Survey) -> Option<Outcome> {
        outcome_in(self.step(Input::Survey(survey))).inspect(|_| self.waiting = None)
    }

    /// A request, its survey of these `--join` addresses, and a sync.
    pub(super) fn init(&mut self, init: &InitRequest, join: &[&Node]) -> Outcome {
        let outcome = self.request(init).or_else(|| {
            let survey = self.survey(join.iter().map(|node| Some(node.hello())));
            self.end_survey(survey)
        });
        self.sync();
        outcome.expect("the survey decides the request")
    }

    /// Dials `peer`, if this node wants to. The link closes again after the handshake and the confirmation of the roster.
    pub(super) fn dial(&mut self, peer: &mut Node) {
        self.dial_losing(peer, false);
    }

    /// The same, but the peer's reply may be lost.
    pub(super) fn dial_losing(&mut self, peer: &mut Node, is_reply_lost: bool) {
        let from = self.settings.node;
        let to = peer.settings.node;
        if !self.machine.identity().dial_list().contains_key(&to) {
            return;
        }
        let [mut here, mut there] = [to, from].map(|peer| Connections::new([peer], 1, NOW, 0));
        let mut outgoing = here.dialled(NOW, 1, to);
        let mut incoming = there.accepted(NOW, 1);
        let Some(Frame::Hello(hello)) = here.connected(NOW, &mut outgoing, self.machine.identity()) else {
            panic!("HELLO is the first frame");
        };
        let mut actions = Vec::new();
        let mut reply = None;
        there.on_hello(NOW, (1, &mut incoming), (hello, false), peer.machine.identity(), &mut actions);
        for action in actions.drain(..) {
            match action {
                Action::Deliver(input) => drop(peer.step(input)),
                Action::Write(_, Frame::Hello(hello)) => reply = Some((hello, false)),
                Action::Refuse(_, refusal) => reply = refusal.hello.map(|hello| (hello, true)),
                _ => {}
            }
        }
        if is_reply_lost {
            return;
        }
        let Some(reply) = reply else { return };

        here.on_hello(NOW, (1, &mut outgoing), reply, self.machine.identity(), &mut actions);
        for action in actions {
            let Action::Deliver(input) = action else { continue };
            for directive in self.step(input) {
                if let Directive::SendRoster { founded, roster, .. } = directive {
                    peer.step(Input::Roster { from, founded, roster });
                }
            }
        }
        self.step(Input::LinkDown { peer: to });
    }

    /// What a probe or `synod init` sees.
    pub(super) fn hello(&self) -> Hello {
        self.machine.identity().hello_to(None)
    }

    pub(super) fn entry(&self) -> RosterEntry {
        let own = node_part(&mut self.hello()).clone();
        RosterEntry { node: own.node, incarnation: own.incarnation, base: own.base }
    }

    /// The id of the cluster that it is founded with.
    pub(super) fn store(&self) -> Option<u64> {
        self.machine.identity().is_founded().then(|| self.machine.identity().cluster_id())
    }

    /// The rosters on its disk, oldest first.
    pub(super) fn rosters(&self) -> Vec<Vec<RosterEntry>> {
        let roster = |record: &Record| match record {
            Record::Roster(roster) => Some(roster.clone()),
            _ => None,
        };
        self.durable().filter_map(roster).collect()
    }

    /// A summary of the node's state: its HELLOs, the peers that it dials, the confirmations that it lacks, and its
    /// records.
    pub(super) fn fingerprint(&self) -> String {
        let hellos = [1, 2, 3].map(|peer| self.machine.identity().hello_to(Some(NodeId(peer))));
        let dialled = self.machine.identity().dial_list().keys();
        let status = self.machine.status(NOW);
        let disk = (self.rosters(), &self.written[self.synced..]);
        format!("{:?}", (hellos, dialled, status.waits_for, status.voter_reason, disk, &self.waiting))
    }

    fn durable(&self) -> impl Iterator<Item = &Record> {
        self.recovered.iter().chain(&self.written[..self.synced])
    }
}

/// A machine cannot be copied, but the same inputs lead to the same state.
impl Clone for Node {
    fn clone(&self) -> Node {
        let mut copy = Node::start(self.settings.clone(), self.origin, self.recovered.clone());
        for input in &self.inputs {
            copy.step(input.clone());
        }
        Node { synced: self.synced, waiting: self.waiting.clone(), ..copy }
    }
}

/// The request of a `synod init` that has seen these nodes.
pub(super) fn init_of(founders: &[&Node]) -> InitRequest {
    let founders = founders.iter().map(|node| (node.entry(), address(node.settings.node)));
    InitRequest { is_trial: false, founders: founders.collect() }
}

pub(super) fn request_for(init: &InitRequest) -> Request {
    Request::without_session(RequestOp::Init(Box::new(init.clone())))
}

/// Founds a cluster of these two nodes.
pub(super) fn found(mut first: Node, mut second: Node) -> [Node; 2] {
    let init = init_of(&[&first, &second]);
    first.init(&init, &[]);
    second.init(&init, &[]);
    meet(&mut first, &mut second);
    assert!(first.store().is_some() && first.store() == second.store());
    [first, second]
}

/// Each node dials the other, and syncs what it has learned.
pub(super) fn meet(one: &mut Node, other: &mut Node) {
    one.dial(other);
    other.dial(one);
    one.sync();
    other.sync();
}

pub(super) fn node_part(hello: &mut Hello) -> &mut NodeHello {
    match &mut hello.kind {
        HelloKind::Node(node) => node,
        HelloKind::Client { .. } => panic!("a node has sent it"),
    }
}

fn address(node: NodeId) -> String {
    format!("{node}:7001")
}

fn records_in(directives: &[Directive]) -> impl Iterator<Item = Record> {
    directives.iter().filter_map(|directive| match directive {
        Directive::Append(record) => Some(record.clone()),
        _ => None,
    })
}

fn outcome_in(directives: Vec<Directive>) -> Option<Outcome> {
    directives.into_iter().find_map(|directive| match directive {
        Directive::Reply { reply, .. } => Some(reply.outcome),
        _ => None,
    })
}
