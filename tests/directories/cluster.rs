//! A cluster with simulated disks, whose data directories a test can remove, copy and exchange.
//!
//! Each node is the real `Turn` with the real storage. Frames arrive immediately, in order and without losses. Time
//! advances from event to event, so every run is the same.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;
use synod::kv::{Answer, Done, Op, SessionRef};
use synod::paxos::{NodeId, Slot};
use synod::time::{Boottime, Time};
use synod::wire::message::ErrorCode;
use synod::wire::{Frame, Outcome, Record, Reply, Request, RequestOp, Served, Transfer};
use synod_engine::connections::Role;
use synod_engine::env::{Environment, Synced};
use synod_engine::event::Event;
use synod_engine::input::TurnInput;
use synod_engine::machine::{Input, Machine, Note, RequestId, Settings};
use synod_engine::recover;
use synod_engine::snapshots::transfer::Remote;
use synod_engine::storage::sim::{SimDisk, SimFile};
use synod_engine::storage::snapshot::snapshot_name;
use synod_engine::storage::{File, Files, Options, backup};
use synod_engine::turn::Turn;
use synod_lab::stage::handshake;

/// Interval of attempts to connect two nodes.
const DIAL_EVERY: Duration = Duration::from_millis(20);
/// Time between two steps while a node has work.
const STEP: Duration = Duration::from_micros(100);
/// Timeout of a request.
const PATIENCE: Duration = Duration::from_secs(3);

/// A cluster of nodes `1..=size`.
pub(crate) struct Cluster {
    now: Time,
    members: Vec<NodeId>,
    nodes: BTreeMap<NodeId, Place>,
    /// Connections as pairs of nodes, with the dialling node first.
    links: BTreeSet<(NodeId, NodeId)>,
    dial_at: Time,
    /// Refused connections: the refusing node, the refused one, and the reason.
    pub(crate) refusals: BTreeSet<(NodeId, NodeId, String)>,
    session: SessionRef,
    requests: u64,
    /// Different for each cluster, so that their random tokens differ.
    seed: u64,
}

struct Place {
    disk: SimDisk,
    life: Option<(Turn<SimDisk>, Sockets)>,
}

/// The environment of a turn.
#[derive(Default)]
struct Sockets {
    now: Time,
    inbox: Vec<TurnInput>,
    sent: Vec<(NodeId, u64, Frame)>,
    replies: Vec<(RequestId, Reply)>,
    handed: Vec<Transfer>,
    refused: Vec<NodeId>,
    notes: Vec<Note>,
}

impl Environment<SimFile> for Sockets {
    fn now(&mut self) -> Time {
        self.now
    }

    fn unix_ms(&mut self) -> u64 {
        0
    }

    fn boottime(&mut self) -> Boottime {
        Boottime(self.now.0)
    }

    fn gather(&mut self, _: &Machine, _: Option<Duration>, inputs: &mut Vec<TurnInput>) -> io::Result<()> {
        inputs.append(&mut self.inbox);
        Ok(())
    }

    fn gather_more(&mut self, _: &Machine, _: &mut Vec<TurnInput>) -> io::Result<()> {
        Ok(())
    }

    fn send(&mut self, to: NodeId, request_id: u64, frame: Frame) {
        self.sent.push((to, request_id, frame));
    }

    fn reply(&mut self, id: RequestId, reply: Reply) {
        self.replies.push((id, reply));
    }

    fn has_room(&mut self, _: u64) -> bool {
        true
    }

    fn reply_to_watch(&mut self, id: RequestId, reply: Reply) {
        self.replies.push((id, reply));
    }

    fn hand(&mut self, _: u64, transfer: Transfer) {
        self.handed.push(transfer);
    }

    fn refuse(&mut self, peer: NodeId, _: ErrorCode, _: &str) {
        self.refused.push(peer);
    }

    fn flush(&mut self) {}

    fn appended(&mut self, _: &[Record]) {}

    fn sync(&mut self, mut file: SimFile) -> Synced<SimFile> {
        file.sync().map(|()| (file, Duration::ZERO))
    }

    fn begin_sync(&mut self, _: SimFile) {
        unreachable!("syncs take no time here, so they run on the loop");
    }

    fn end_sync(&mut self, _: bool) -> Option<Synced<SimFile>> {
        None
    }

    fn sliced(&mut self, _: Duration) {}

    fn event(&mut self, _: Time, what: Event) {
        if let Event::Note(note) = what {
            self.notes.push(note);
        }
    }
}

impl Cluster {
    /// Creates nodes `1..=size` with empty directories, without starting them.
    pub(crate) fn new(size: u16, seed: u64) -> Cluster {
        let members: Vec<NodeId> = (1..=size).map(NodeId).collect();
        let place = |id: &NodeId| {
            let disk = SimDisk::new(seed << 8 | u64::from(id.0)).named(&id.to_string());
            (*id, Place { disk, life: None })
        };
        Cluster {
            now: Time::from_millis(1),
            nodes: members.iter().map(place).collect(),
            members,
            links: BTreeSet::new(),
            dial_at: Time::ZERO,
            refusals: BTreeSet::new(),
            session: SessionRef::default(),
            requests: 0,
            seed,
        }
    }

    /// The same, with all nodes started and a client session opened.
    pub(crate) fn founded(size: u16, seed: u64) -> Cluster {
        let mut cluster = Cluster::new(size, seed);
        cluster.start_all();
        cluster.open_session();
        cluster
    }

    pub(crate) fn ids(&self) -> Vec<NodeId> {
        self.members.clone()
    }

    pub(crate) fn start_all(&mut self) {
        for id in self.ids() {
            self.start(id).expect("it starts");
        }
    }

    /// Starts a node with the members of the cluster.
    pub(crate) fn start(&mut self, id: NodeId) -> Result<(), String> {
        self.start_with(id, &self.ids())
    }

    /// Starts a node whose `--cluster` lists `members`. Returns the reason if it refuses.
    pub(crate) fn start_with(&mut self, id: NodeId, members: &[NodeId]) -> Result<(), String> {
        self.stop(id);
        self.requests += 1;
        let seed = (self.seed << 32) + (self.requests << 8) + u64::from(id.0);
        let options = Options { segment_bytes: 1 << 16, snapshot_bytes: 1 << 18, ..Options::new(id, "synod", seed) };
        let settings = Settings { seed, disk_reserve: 1 << 10, ..Settings::new(id, members.to_vec()) };
        let place = self.nodes.get_mut(&id).expect("a node of the cluster");
        let opened = recover::recover(place.disk.clone(), &options, settings, |_| {});
        let (mut turn, _) = opened.map_err(|why| why.to_string())?;
        let mut sockets = Sockets { now: self.now, ..Sockets::default() };
        turn.start(&mut sockets).map_err(|fatal| fatal.to_string())?;
        place.life = Some((turn, sockets));
        self.dial_at = self.now;
        Ok(())
    }

    /// Ends a node's process. Its synced data remains.
    pub(crate) fn stop(&mut self, id: NodeId) {
        self.nodes.get_mut(&id).expect("a node of the cluster").life = None;
        for peer in self.ids() {
            self.disconnect(id, peer);
        }
    }

    pub(crate) fn stop_all(&mut self) {
        self.ids().into_iter().for_each(|id| self.stop(id));
    }

    /// A copy of a node's directory.
    pub(crate) fn directory(&self, id: NodeId) -> SimDisk {
        let copy = self.nodes[&id].disk.fork();
        copy.crash();
        copy
    }

    /// Replaces the directory of a stopped node.
    pub(crate) fn put_directory(&mut self, id: NodeId, disk: SimDisk) {
        let place = self.nodes.get_mut(&id).expect("a node of the cluster");
        assert!(place.life.is_none(), "{id} runs");
        place.disk = disk;
    }

    pub(crate) fn machine(&self, id: NodeId) -> Option<&Machine> {
        self.nodes[&id].life.as_ref().map(|(turn, _)| turn.machine())
    }

    /// Whether a node votes, and the reason, as in `status`.
    pub(crate) fn voter(&self, id: NodeId) -> (bool, String) {
        let status = self.machine(id).expect("it runs").status(self.now);
        (status.voter, status.voter_reason)
    }

    /// Takes a backup from a node, and restores it into a new directory.
    pub(crate) fn restored(&mut self, from: NodeId) -> SimDisk {
        self.run_for(Duration::from_millis(200)); // until it has applied what others chose
        self.input(from, TurnInput::TakeSnapshot);
        let applied = self.machine(from).expect("it runs").state().applied();
        let disk = self.nodes[&from].disk.clone();
        let name = snapshot_name(applied);
        assert!(self.run_until(|_| disk.contents(&name).is_some()), "it takes a snapshot");
        let open = || disk.open(&name).expect("it was taken");
        let proven = backup::prove(open(), &name).expect("it is whole");
        self.seed += 1;
        let target = SimDisk::new(self.seed).named("restored");
        backup::begin_cluster(open(), &name, &proven, &target).expect("it can be restored");
        target
    }

    /// Whether the node offers a snapshot to a client that requests a backup of any slot.
    pub(crate) fn offers_backup(&mut self, id: NodeId) -> bool {
        let ask = TurnInput::Transfer {
            from: Remote::Client(9),
            transfer: Transfer::Ask { slot: Slot(1), offset: u64::MAX, length: 1 },
        };
        self.input(id, ask);
        self.run_for(Duration::from_millis(50));
        let life = self.nodes.get_mut(&id).and_then(|place| place.life.as_mut());
        life.is_some_and(|(_, sockets)| !std::mem::take(&mut sockets.handed).is_empty())
    }

    /// Opens the client session of this cluster, as soon as there is a leader.
    pub(crate) fn open_session(&mut self) {
        self.session = SessionRef { id: self.seed.into(), opened: Slot::ZERO };
        let open = RequestOp::Write(Op::Open);
        let done = self.run_until(|cluster| {
            let opened = cluster.members.clone().into_iter().find_map(|id| {
                let outcome = cluster.request(id, 0, open.clone(), Duration::from_millis(200))?;
                match outcome {
                    Outcome::Done(Served::Done(Done { answer: Answer::Opened { opened }, .. })) => Some(opened),
                    _ => None,
                }
            });
            cluster.session.opened = opened.unwrap_or_default();
            opened.is_some()
        });
        assert!(done, "somebody serves: {:?}", self.refusals);
    }

    /// Writes through a node. Returns whether the write was acknowledged.
    pub(crate) fn put(&mut self, id: NodeId, key: &str, value: &str) -> bool {
        let op = Op::Put {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            if_absent: false,
            want_previous: false,
        };
        self.requests += 1;
        let outcome = self.request(id, self.requests, RequestOp::Write(op), PATIENCE);
        matches!(outcome, Some(Outcome::Done(_)))
    }

    /// A linearizable read at a node. `None`: no reply. `Some(None)`: the key is absent.
    pub(crate) fn get(&mut self, id: NodeId, key: &str) -> Option<Option<String>> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        self.read(id, RequestOp::Get { key })
    }

    /// A stale read at a node, with the same result as [`Cluster::get`].
    pub(crate) fn get_stale(&mut self, id: NodeId, key: &str) -> Option<Option<String>> {
        let key = Bytes::copy_from_slice(key.as_bytes());
        let at_least = Slot::ZERO;
        self.read(id, RequestOp::GetStale { key, at_least })
    }

    fn read(&mut self, id: NodeId, op: RequestOp) -> Option<Option<String>> {
        let found = match self.request(id, 0, op, Duration::from_millis(500))? {
            Outcome::Done(Served::Done(Done { answer: Answer::Found(found), .. })) => Some(found),
            Outcome::Done(Served::Done(_)) => None,
            Outcome::Done(Served::Stale { found, .. }) => found,
            _ => return None,
        };
        Some(found.map(|found| String::from_utf8_lossy(&found.value).into_owned()))
    }

    fn request(&mut self, node: NodeId, number: u64, op: RequestOp, limit: Duration) -> Option<Outcome> {
        self.requests += 1;
        let id = RequestId { connection: 1, request: self.requests };
        let is_read = matches!(op, RequestOp::Get { .. } | RequestOp::GetStale { .. });
        let request = Request {
            deadline_ms: limit.as_millis() as u32,
            session: if is_read { SessionRef::default() } else { self.session },
            number,
            low: number,
            op,
        };
        self.input(node, Input::Client { id, request });
        let until = self.now + limit;
        while self.now < until {
            let replies = match &mut self.nodes.get_mut(&node)?.life {
                Some((_, sockets)) => std::mem::take(&mut sockets.replies),
                None => return None,
            };
            if let Some((_, reply)) = replies.into_iter().find(|(known, _)| *known == id) {
                return Some(reply.outcome);
            }
            self.step();
        }
        None
    }

    fn input(&mut self, id: NodeId, input: impl Into<TurnInput>) {
        if let Some((_, sockets)) = &mut self.nodes.get_mut(&id).expect("a node of the cluster").life {
            sockets.inbox.push(input.into());
        }
    }

    pub(crate) fn run_for(&mut self, span: Duration) {
        let until = self.now + span;
        while self.now < until {
            self.step();
        }
    }

    /// Whether the condition becomes true before the timeout.
    pub(crate) fn run_until(&mut self, mut is_done: impl FnMut(&mut Cluster) -> bool) -> bool {
        let until = self.now + PATIENCE;
        while self.now < until {
            if is_done(self) {
                return true;
            }
            self.run_for(Duration::from_millis(10));
        }
        is_done(self)
    }

    /// Runs one turn of every node that has work, and delivers its messages. Then time advances to the next event.
    pub(crate) fn step(&mut self) {
        if self.now >= self.dial_at {
            self.dial_at = self.now + DIAL_EVERY;
            self.dial_all();
        }
        let mut next = self.dial_at;
        for id in self.ids() {
            let now = self.now;
            let Some((turn, sockets)) = &mut self.nodes.get_mut(&id).expect("a node of the cluster").life else {
                continue;
            };
            let due = turn.wait(now).map(|wait| now + wait);
            if sockets.inbox.is_empty() && due.is_none_or(|due| due > now) {
                next = due.unwrap_or(next).min(next);
                continue;
            }
            sockets.now = now;
            turn.run(sockets).expect("no disk fails here");
            next = now;
            self.deliver(id);
        }
        self.now = next.max(self.now + STEP);
    }

    fn deliver(&mut self, from: NodeId) {
        let Some((_, sockets)) = &mut self.nodes.get_mut(&from).expect("a node of the cluster").life else {
            return;
        };
        let (sent, refused) = (std::mem::take(&mut sockets.sent), std::mem::take(&mut sockets.refused));
        for (to, request_id, frame) in sent {
            if self.links.contains(&(from, to))
                && let Some(input) = Role::From(from).peer_input(request_id, frame)
            {
                self.input(to, input);
            }
        }
        refused.into_iter().for_each(|peer| self.disconnect(from, peer));
    }

    fn dial_all(&mut self) {
        for from in self.ids() {
            for to in self.ids() {
                if from != to && !self.links.contains(&(from, to)) {
                    self.dial(from, to);
                }
            }
        }
    }

    fn dial(&mut self, from: NodeId, to: NodeId) {
        let (Some(dialler), Some(acceptor)) = (self.machine(from), self.machine(to)) else {
            return;
        };
        let (at_dialler, at_acceptor) = handshake::connect((from, dialler), (to, acceptor));
        if at_dialler.refusal.is_none() && at_acceptor.refusal.is_none() {
            self.links.insert((from, to));
        }
        for ((node, peer), side) in [((to, from), at_acceptor), ((from, to), at_dialler)] {
            self.refusals.extend(side.refusal.map(|(_, detail)| (node, peer, detail)));
            side.inputs.into_iter().for_each(|input| self.input(node, input));
        }
    }

    fn disconnect(&mut self, a: NodeId, b: NodeId) {
        for (from, to) in [(a, b), (b, a)] {
            if self.links.remove(&(from, to)) {
                self.input(from, Input::LinkDown { peer: to });
            }
        }
    }
}
