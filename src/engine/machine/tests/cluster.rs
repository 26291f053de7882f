//! Machines under loads that no script can hold: floods of requests, large replies, and programs that take time or panic.
//!
//! A schedule of a few requests is a golden script instead (`tests/scripts`).

use crate::kv::{Author, Op, Writer};
use crate::machine::{Directive, Input, Machine, Memory, Quota, RequestId, Settings};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Entry, LogTime, NodeId, Slot, Start};
use synod_proto::wire::{Record, Reply, Request, RequestOp};

/// The build that nodes run, unless a test is about an upgrade.
pub(super) const NEWEST: u16 = synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

/// The true Unix time when a test begins, in milliseconds.
pub(super) const FIRST_UNIX_MS: u64 = 1_800_000_000_000;

/// Selects messages by their receiver and content.
pub(super) type Filter = Box<dyn Fn(NodeId, &Input) -> bool>;

/// The nodes of one cluster.
pub(super) struct Cluster {
    ids: Vec<NodeId>,
    nodes: BTreeMap<NodeId, Node>,
    /// The records of stopped nodes, and how often each was started.
    disks: BTreeMap<NodeId, (Vec<Record>, u64)>,
    now: Time,
    inputs: VecDeque<(NodeId, Input)>,
    /// Nodes whose messages are lost in both directions, while their connections stay open.
    pub(super) cut_off: BTreeSet<NodeId>,
    /// Nodes whose process is stopped: they take no turns, and messages to them are lost.
    pub(super) paused: BTreeSet<NodeId>,
    /// The messages that go to `held` instead of their receivers.
    pub(super) holds: Option<Filter>,
    pub(super) held: Vec<(NodeId, Input)>,
    /// How far the wall clock of a node is ahead of the true date, in milliseconds.
    pub(super) wall_clock_errors: BTreeMap<NodeId, i64>,
    /// The deadline of the requests that are sent from now on.
    pub(super) deadline_ms: u32,
    /// Their connection.
    pub(super) connection: u64,
    /// Changes the settings of the nodes that start from now on.
    pub(super) adjust: fn(&mut Settings),
    /// The quotas for the next starts.
    pub(super) quotas: BTreeMap<NodeId, Quota>,
    replies: BTreeMap<u64, Reply>,
    requests: u64,
}

struct Node {
    machine: Machine,
    records: Vec<Record>,
    /// Number of the last record of this process.
    appended: u64,
    /// The steps by which the clock has advanced.
    steps: u64,
}

/// The other two nodes of a cluster of three.
pub(super) fn others(id: NodeId) -> [NodeId; 2] {
    [[2, 3], [1, 3], [1, 2]][usize::from(id.0) - 1].map(NodeId)
}

impl Cluster {
    /// Starts nodes with builds that know these versions of the protocol.
    pub(super) fn start(versions: &[u16]) -> Cluster {
        let ids: Vec<NodeId> = (1..=versions.len() as u16).map(NodeId).collect();
        let mut cluster = Cluster {
            ids: ids.clone(),
            nodes: BTreeMap::new(),
            disks: BTreeMap::new(),
            now: Time::from_millis(1),
            inputs: VecDeque::new(),
            cut_off: BTreeSet::new(),
            paused: BTreeSet::new(),
            holds: None,
            held: Vec::new(),
            wall_clock_errors: BTreeMap::new(),
            deadline_ms: 1_000,
            connection: 1,
            adjust: |_| {},
            quotas: BTreeMap::new(),
            replies: BTreeMap::new(),
            requests: 0,
        };
        for (id, version) in ids.into_iter().zip(versions) {
            cluster.start_node(id, *version);
        }
        cluster
    }

    /// Starts a node with its records, and connects it with all others.
    pub(super) fn start_node(&mut self, id: NodeId, version: u16) {
        let (records, starts) = self.disks.remove(&id).unwrap_or_default();
        let mut settings = Settings::new(id, self.ids.clone());
        settings.version = version;
        settings.quota = self.quotas.get(&id).copied().unwrap_or(Quota::NONE);
        settings.start.counter = starts + 1;
        settings.start.token += starts;
        settings.past_starts = (1..=starts)
            .map(|counter| Start { counter, token: settings.start.token - (starts + 1 - counter) })
            .collect();
        (self.adjust)(&mut settings);
        let mut machine = Machine::new(settings);
        machine.set_executor(Box::new(super::programs::Words));
        for record in &records {
            machine.recover(record.clone()).expect("the node has written it");
        }
        let mut directives = Vec::new();
        machine.start(self.now, &mut directives);
        let node = Node { steps: machine.steps(), machine, records, appended: 0 };
        self.nodes.insert(id, node);
        self.disks.insert(id, (Vec::new(), starts + 1));
        self.carry_out(id, directives);
        self.sync(id);
        let others: Vec<NodeId> = self.nodes.keys().copied().filter(|other| *other != id).collect();
        for other in others {
            self.connect(id, other);
        }
    }

    /// Ends the process of a node. Its records stay.
    pub(super) fn stop_node(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.remove(&id)
            && let Some((records, _)) = self.disks.get_mut(&id)
        {
            *records = node.records;
        }
        self.inputs.retain(|(to, _)| *to != id);
        for other in self.nodes.keys() {
            self.inputs.push_back((*other, Input::LinkDown { peer: id }));
            self.inputs.push_back((*other, Input::Died { peer: id }));
        }
    }

    fn connect(&mut self, one: NodeId, other: NodeId) {
        let hello = |from, to| self.nodes[&from].machine.identity().hello_to(Some(to));
        let of_one = hello(one, other);
        let of_other = hello(other, one);
        for (at, from, hello) in [(one, other, of_other), (other, one, of_one)] {
            let dialled = true;
            self.inputs.push_back((at, Input::Hello { from, hello, dialled }));
            self.inputs.push_back((at, Input::LinkUp { peer: from }));
        }
    }

    pub(super) fn machine(&self, id: NodeId) -> &Machine {
        &self.nodes[&id].machine
    }

    pub(super) fn leader(&mut self) -> NodeId {
        for _ in 0..100 {
            let is_leader = |id: &&NodeId| {
                let status = self.nodes[*id].machine.status(self.now);
                let is_reached = !self.cut_off.contains(id) && !self.paused.contains(id);
                is_reached && status.role == "leader" && status.has_quorum
            };
            if let Some(leader) = self.nodes.keys().find(is_leader) {
                return *leader;
            }
            self.run(Duration::from_millis(50));
        }
        panic!("no leader is elected")
    }

    /// Sends a request to a node, and returns its number.
    pub(super) fn request(&mut self, to: NodeId, op: RequestOp) -> u64 {
        self.submit(to, None, Request { deadline_ms: self.deadline_ms, ..Request::without_session(op) })
    }

    /// Sends the first write of client 1. The same time limit makes it a repeat.
    pub(super) fn write_until(&mut self, to: NodeId, valid_until: LogTime, op: Op) -> u64 {
        self.write_of(Writer::Client { id: 1, valid_until }, to, op)
    }

    /// Sends the write of a new client, which may run for five seconds by the node's estimate of log time.
    pub(super) fn write(&mut self, to: NodeId, op: Op) -> u64 {
        let valid_until = LogTime(self.machine(to).log_time(self.now).0 + 5_000);
        let id = u128::from(self.requests) + 2;
        self.write_of(Writer::Client { id, valid_until }, to, op)
    }

    /// Delivers the messages that were held, and holds no more.
    pub(super) fn release(&mut self) {
        self.holds = None;
        self.inputs.extend(self.held.drain(..));
        self.deliver();
    }

    /// Delivers the message that has been held longest, if there is one.
    pub(super) fn release_oldest(&mut self) {
        self.inputs.extend(self.held.drain(..self.held.len().min(1)));
        self.deliver();
    }

    /// The true Unix time in milliseconds.
    pub(super) fn unix_ms(&self) -> u64 {
        FIRST_UNIX_MS + self.now.0 / 1_000_000
    }

    fn write_of(&mut self, writer: Writer, to: NodeId, op: Op) -> u64 {
        self.submit(to, None, Request { deadline_ms: self.deadline_ms, ..Request::write(writer, 1, op) })
    }

    /// Sends any request, of this user or of none.
    pub(super) fn submit(&mut self, to: NodeId, user: Option<u64>, request: Request) -> u64 {
        self.requests += 1;
        let id = RequestId { connection: self.connection, request: self.requests };
        let author = user.map_or(Author::NOBODY, |user| Author::Name(user.to_string().into()));
        self.inputs.push_back((to, Input::Client { id, request, author }));
        self.requests
    }

    /// Tells a node how much space its disk has.
    pub(super) fn set_free_bytes(&mut self, id: NodeId, bytes: u64) {
        self.turn(id, Input::FreeSpace { bytes });
    }

    pub(super) fn measure_memory(&mut self, id: NodeId, memory: Memory) {
        self.turn(id, Input::Memory(memory));
    }

    /// The reply to a request, if there is one by now.
    pub(super) fn reply(&self, request: u64) -> Option<&Reply> {
        self.replies.get(&request)
    }

    /// Runs all nodes for this time.
    pub(super) fn run(&mut self, span: Duration) {
        let until = self.now + span;
        while self.now < until {
            self.deliver();
            let awake = self.nodes.iter().filter(|(id, _)| !self.paused.contains(id));
            let deadlines = awake.filter_map(
                |(_, Node { machine, .. })| if machine.is_pausing() { Some(self.now) } else { machine.deadline() },
            );
            let next = deadlines.min().unwrap_or(until).min(until);
            self.now = next.max(self.now + Duration::from_millis(1));
            for id in self.nodes.keys().copied().collect::<Vec<_>>() {
                self.turn(id, Input::Deadline);
            }
        }
        self.deliver();
    }

    /// Delivers messages until none is left.
    pub(super) fn deliver(&mut self) {
        while let Some((to, input)) = self.inputs.pop_front() {
            self.turn(to, input);
        }
    }

    /// A node takes all its inputs in one turn, whose sync takes this long. Nothing else is delivered.
    pub(super) fn turn_with_all(&mut self, id: NodeId, sync: Duration) {
        let (own, others): (VecDeque<_>, _) = self.inputs.drain(..).partition(|(to, _)| *to == id);
        self.inputs = others;
        self.decide(id, own.into_iter().map(|(_, input)| input));
        self.now = self.now + sync;
        self.sync(id);
    }

    /// Each node takes one turn with all its inputs and its deadline. Each sync takes this long.
    pub(super) fn round(&mut self, sync: Duration) {
        for id in self.ids.clone() {
            self.inputs.push_back((id, Input::Deadline));
            self.turn_with_all(id, sync);
        }
    }

    /// The receivers of the inputs that are on their way.
    pub(super) fn receivers(&self) -> Vec<NodeId> {
        self.inputs.iter().map(|(to, _)| *to).collect()
    }

    fn turn(&mut self, id: NodeId, input: Input) {
        if !self.paused.contains(&id) {
            self.decide(id, [input]);
            self.sync(id);
        }
    }

    fn decide(&mut self, id: NodeId, inputs: impl IntoIterator<Item = Input>) {
        let error_ms = self.wall_clock_errors.get(&id).copied().unwrap_or(0);
        let clock = Boottime(self.now.0);
        let unix_ms = self.unix_ms().saturating_add_signed(error_ms);
        let Some(node) = self.nodes.get_mut(&id) else { return };
        let mut directives = Vec::new();
        for input in [Input::Clock { clock, unix_ms }].into_iter().chain(inputs).chain([Input::Gathered]) {
            node.machine.step(self.now, input, &mut directives);
        }
        node.machine.apply(self.now, &mut directives);
        self.carry_out(id, directives);
    }

    pub(super) fn machine_mut(&mut self, id: NodeId) -> &mut Machine {
        &mut self.nodes.get_mut(&id).expect("the node runs").machine
    }

    fn sync(&mut self, id: NodeId) {
        while let Some(node) = self.nodes.get_mut(&id) {
            let mut directives = Vec::new();
            let up_to = node.appended;
            node.machine.step(self.now, Input::Synced { up_to }, &mut directives);
            node.machine.apply(self.now, &mut directives);
            self.carry_out(id, directives);
            if self.nodes.get(&id).is_none_or(|node| node.appended == up_to) {
                return;
            }
        }
    }

    fn carry_out(&mut self, from: NodeId, directives: Vec<Directive>) {
        if let Some(Node { machine, steps, .. }) = self.nodes.get_mut(&from) {
            let before = std::mem::replace(steps, machine.steps());
            self.now = self.now + Duration::from_nanos(10 * (*steps - before));
        }
        for directive in directives {
            match directive {
                Directive::Append(record) => {
                    let node = self.nodes.get_mut(&from).expect("it runs");
                    node.records.push(record);
                    node.appended += 1;
                }
                Directive::Send { to, message } => self.send(from, to, Input::Paxos { from, message }),
                Directive::SendRoster { to, founded, roster } => {
                    self.send(from, to, Input::Roster { from, founded, roster });
                }
                Directive::SendProgress { to, progress } => self.send(from, to, Input::Progress { from, progress }),
                Directive::SendPing { to, nonce } => self.send(to, from, Input::Pong { from: to, nonce }),
                Directive::SendFreeMemory { to, bytes, usage } => {
                    self.send(from, to, Input::FreeMemory { from, bytes, usage });
                }
                Directive::Forward { to, relay, request, heartbeat, author, users_slot, .. } => {
                    self.send(from, to, Input::Forward { from, relay, request, heartbeat, author, users_slot });
                }
                Directive::ForwardReply { to, relay, reply } => {
                    assert!(reply.encode_if_long().is_none(), "the reply does not fit a frame");
                    self.send(from, to, Input::ForwardReply { from, relay, reply });
                }
                Directive::Reply { id, reply } => {
                    self.replies.insert(id.request, reply);
                }
                Directive::ReadChosen { to, first, .. } => {
                    let entries = self.entries(from, first);
                    self.inputs.push_back((from, Input::ChosenRead { to, first, entries }));
                }
                Directive::ClusterConfig(stored) => {
                    self.inputs.push_back((from, Input::UsersInForce { users_slot: stored.users_slot }));
                }
                Directive::Refuse { .. } | Directive::Halt { .. } => panic!("{from}: {directive:?}"),
                Directive::Reread { .. } | Directive::WatchReply { .. } | Directive::Note(_) | Directive::Finished => {}
            }
        }
    }

    /// A message is lost if either node is cut off, the sender has no link to the receiver, or the receiver is stopped.
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, input: Input) {
        let is_linked = |at: &NodeId, peer: &NodeId| {
            let node = self.nodes.get(at);
            node.is_some_and(|node| node.machine.identity().links.connected().contains(peer))
        };
        let is_cut_off = self.cut_off.contains(&from) || self.cut_off.contains(&to);
        if is_cut_off || !is_linked(&from, &to) || !self.nodes.contains_key(&to) {
            return;
        }
        if self.holds.as_ref().is_some_and(|holds| holds(to, &input)) {
            self.held.push((to, input));
        } else {
            self.inputs.push_back((to, input));
        }
    }

    /// The chosen entries from `first` on, as the log of a node has them.
    fn entries(&self, id: NodeId, first: Slot) -> Vec<Entry> {
        let node = &self.nodes[&id];
        let mut entries = BTreeMap::new();
        for record in &node.records {
            if let Record::Accepted { slot, entry, .. } | Record::Learned { slot, entry } = record {
                entries.insert(*slot, entry.clone());
            }
        }
        let last = node.machine.state().applied();
        entries.range(first..=last).map(|(_, entry)| entry.clone()).collect()
    }
}
