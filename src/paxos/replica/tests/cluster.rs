//! Replicas with a clock, a network and disks that a test controls. `cluster[2]` is the replica of n2.
//!
//! Messages wait until the test delivers them, and records are synced at once unless the test holds the disk.

use super::checker::Checker;
use super::*;
use crate::{Configuration, Configurations, Member, MemberRole};
use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};
use std::sync::Arc;

/// The length of read leases, if the settings enable them.
pub(super) const LEASE: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(super) struct Packet {
    pub from: u16,
    pub to: u16,
    pub message: Message,
    sender: Incarnation,
}

/// What survives a crash.
#[derive(Clone, Default)]
pub(super) struct Disk {
    pub records: Vec<Write>,
    snapshot: (Slot, Configurations),
    /// The newest known incarnation of each node, including this one.
    incarnations: BTreeMap<u16, Incarnation>,
}

pub(super) struct Node {
    pub replica: Replica,
    /// The replica that a restart would produce now: it has replayed exactly the synced records.
    pub durable: Replica,
    pub disk: Disk,
    /// Whether records wait for [`Cluster::sync`].
    pub holds_syncs: bool,
    /// Added to the digests of later slots. Any value but zero makes the state wrong.
    pub digest_error: u64,
    configurations: Configurations,
    out: Outbox,
    unsynced: Vec<Write>,
    notes: Vec<Note>,
}

pub(super) struct Cluster {
    pub now: Time,
    pub nodes: BTreeMap<u16, Node>,
    pub network: Vec<Packet>,
    /// One side of a partition. Messages between the sides are lost.
    pub cut_off: Vec<u16>,
    pub checker: Checker,
    config: Config,
    /// The proposed configurations. The body of a `Config` entry is an index into this list.
    changes: Vec<Arc<Configuration>>,
}

impl Cluster {
    /// Starts the voters, and one more node that is not a member yet.
    pub(super) fn new(config: Config) -> Cluster {
        let ids = 1..=config.membership.voters().len() as u16 + 1;
        let disk = Disk { incarnations: ids.clone().map(|id| (id, FIRST_INCARNATION)).collect(), ..Disk::default() };
        let mut cluster = Cluster {
            now: Time::from_millis(1000),
            nodes: BTreeMap::new(),
            network: Vec::new(),
            cut_off: Vec::new(),
            checker: Checker::default(),
            config,
            changes: Vec::new(),
        };
        for id in ids {
            cluster.start(id, disk.clone());
        }
        cluster
    }

    /// A cluster that has just elected n1 at ballot 1.1.
    pub(super) fn led(config: Config) -> Cluster {
        let mut cluster = Cluster::new(config);
        cluster.skip(LEASE);
        cluster.elect(1);
        cluster
    }

    pub(super) fn node(&mut self, id: u16) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    pub(super) fn ids(&self) -> std::ops::RangeInclusive<u16> {
        1..=self.nodes.len() as u16
    }

    fn start(&mut self, id: u16, disk: Disk) {
        let seed = self.config.seed + self.now.0 + u64::from(id);
        let mut replica = Replica::new(Config { node: NodeId(id), seed, ..self.config.clone() });
        let (applied, configurations) = disk.snapshot.clone();
        replica.skip_to(applied, LogTime(0));
        replica.begin_incarnation(disk.incarnations[&id]);
        for (peer, incarnation) in &disk.incarnations {
            replica.know(NodeId(*peer), *incarnation);
        }
        for record in &disk.records {
            replica.recover(record.clone());
        }
        self.checker.check_memory(&replica);
        let durable = replica.clone();
        replica.set_read_lease_length(self.config.read_lease_ppm.map_or(Duration::ZERO, |_| LEASE));
        replica.start(self.now);
        let mut out = Outbox::default();
        replica.follow(self.now, &configurations, &mut out);
        let node = Node {
            replica,
            durable,
            disk,
            holds_syncs: false,
            digest_error: 0,
            configurations,
            out,
            unsynced: Vec::new(),
            notes: Vec::new(),
        };
        self.nodes.insert(id, node);
        self.step(id, |_, _, _| ());
    }

    /// The node crashes, loses its unsynced records, and starts again.
    pub(super) fn restart(&mut self, id: u16) {
        self.start(id, self.nodes[&id].disk.clone());
    }

    /// The node loses all but its first `records_kept` records, and begins to recover under a new incarnation.
    pub(super) fn lose_state(&mut self, id: u16, records_kept: usize) {
        let mut disk = Disk { snapshot: Default::default(), ..self.nodes[&id].disk.clone() };
        disk.records.truncate(records_kept);
        disk.incarnations.get_mut(&id).unwrap().generation += 1;
        self.network.retain(|packet| packet.to != id);
        self.checker.forget_claims_of(NodeId(id));
        self.start(id, disk);
    }

    /// Replaces the node's log with a snapshot and a checkpoint.
    pub(super) fn compact(&mut self, id: u16) {
        let Node { replica, disk, configurations, unsynced, .. } = self.node(id);
        if !unsynced.is_empty() {
            return;
        }
        let Some(state) = replica.hard_state() else { return };
        let reported = replica.promise_parts(state.promised, 1, Slot(1)).into_iter().flat_map(|part| part.accepted);
        disk.snapshot = (state.chosen_upto, configurations.clone());
        disk.records = vec![Write::Promised(state.promised), Write::Used(state.used)];
        disk.records.extend(reported.filter_map(|vote| replica.record_of(vote.slot)));
        disk.records.extend(replica.recovered_in().map(|config| Write::Recovered { config }));
    }

    /// One iteration of a node's event loop, with `input` as its only input.
    pub(super) fn step<T>(&mut self, id: u16, input: impl FnOnce(&mut Replica, Time, &mut Outbox) -> T) -> T {
        let now = self.now;
        let node = self.node(id);
        node.replica.tick_clock(now, Boottime(now.0));
        let result = input(&mut node.replica, now, &mut node.out);
        for _ in 0..1000 {
            self.finish_turn(id);
            let outputs: Vec<Output> = self.node(id).out.drain().collect();
            if outputs.is_empty() && !self[id].has_to_apply() {
                self.checker.check_reads(now, id, &mut self.nodes);
                return result;
            }
            for output in outputs {
                self.carry_out(id, output);
            }
            if !self.node(id).holds_syncs {
                self.store(id);
            }
        }
        panic!("liveness: n{id} never becomes idle");
    }

    fn finish_turn(&mut self, id: u16) {
        let Node { replica, out, configurations, digest_error, .. } = self.nodes.get_mut(&id).unwrap();
        while let Some((slot, entry)) = replica.next_to_apply() {
            self.checker.on_applied(self.now, replica.membership(), slot, &entry);
            if entry.kind == EntryKind::Config {
                configurations.apply(slot, &self.changes[usize::from(entry.body[0])]);
            }
            configurations.advance(slot);
            replica.note_digest(slot, slot.0 + *digest_error);
            let has_switched = replica.follow(self.now, configurations, out);
            assert_eq!(has_switched, configurations.current().is_some_and(|current| current.first == slot.next()));
        }
        if replica.must_recover() {
            replica.begin_recovery(self.now, self.now.0, out);
        }
        replica.set_may_vote(true);
        replica.check_digests(self.now, out);
        replica.on_gathered(out);
        replica.release(self.now, out);
        replica.check();
    }

    fn carry_out(&mut self, id: u16, output: Output) {
        let node = self.nodes.get_mut(&id).unwrap();
        match output {
            Output::Write(record) => node.unsynced.push(record),
            Output::Send { to, message } => {
                assert_ne!(to.0, id, "{message} is sent to its own sender");
                self.checker.on_sent(&node.durable, &message);
                self.network.push(Packet { from: id, to: to.0, message, sender: node.disk.incarnations[&id] });
            }
            Output::ReadChosen { to, first, last } => {
                let entries = (first.0..=last.0).map(|slot| self.checker.entry(slot).clone());
                node.replica.send_chosen(to, first, entries.collect(), &mut node.out);
            }
            Output::Reread { .. } => {
                self.store(id);
                let node = self.nodes.get_mut(&id).unwrap();
                node.replica.on_reread(node.disk.records.clone(), false, &mut node.out);
                self.checker.check_memory(&node.replica);
            }
            Output::Refuse { peer, fault } => panic!("no-false-alarm: {peer} {fault}"),
            Output::Note(note) => node.notes.push(note),
        }
    }

    fn store(&mut self, id: u16) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.out.note_synced(node.out.synced() + node.unsynced.len() as u64);
        for record in node.unsynced.drain(..) {
            self.checker.on_synced(NodeId(id), &record);
            node.durable.recover(record.clone());
            node.disk.records.push(record);
        }
    }

    /// Completes one sync of a node that holds its syncs.
    pub(super) fn sync(&mut self, id: u16) {
        if !self.node(id).unsynced.is_empty() {
            self.store(id);
            self.step(id, |_, _, _| ());
        }
    }

    /// Hands `message` to a node, as if `from` had sent it.
    pub(super) fn inject(&mut self, from: u16, to: u16, message: Message) {
        self.step(to, |replica, now, out| match message {
            Message::Recover { nonce, attempt, from_slot, .. } if replica.accepts_message(NodeId(from), &message) => {
                replica.on_recover(NodeId(from), (nonce, attempt), from_slot, &[], out);
            }
            _ => replica.on_message(now, NodeId(from), message, out),
        });
    }

    fn is_connected(&self, from: u16, to: u16) -> bool {
        self.cut_off.contains(&from) == self.cut_off.contains(&to)
    }

    /// Delivers a packet. The receiver first stores the sender's incarnation, as it would in a handshake.
    pub(super) fn receive(&mut self, Packet { from, to, message, sender }: Packet) {
        if !self.is_connected(from, to) {
            return;
        }
        let node = self.node(to);
        if sender > node.disk.incarnations[&from] {
            node.disk.incarnations.insert(from, sender);
            node.replica.know(NodeId(from), sender);
        }
        self.inject(from, to, message);
    }

    /// Delivers what waits on each link of `path` in turn. `[1, 2, 1]` is a round trip from n1 to n2.
    pub(super) fn deliver(&mut self, path: &[u16]) {
        for link in path.windows(2) {
            let due: Vec<Packet> = self.network.extract_if(.., |packet| [packet.from, packet.to] == link).collect();
            for packet in due {
                self.receive(packet);
            }
        }
    }

    /// Delivers messages until none is left. No time passes.
    pub(super) fn deliver_until_quiet(&mut self) {
        for _ in 0..2000 {
            if self.network.is_empty() {
                return;
            }
            let packet = self.network.remove(0);
            self.receive(packet);
        }
        panic!("liveness: the nodes never stop sending");
    }

    /// Removes the waiting messages with this name from the network.
    pub(super) fn take(&mut self, name: &str) -> Vec<Packet> {
        self.network.extract_if(.., |packet| packet.message.name() == name).collect()
    }

    /// Drops the waiting messages with this name, and returns their receivers.
    pub(super) fn receivers(&mut self, name: &str) -> Vec<u16> {
        self.take(name).iter().map(|packet| packet.to).collect()
    }

    /// Moves the clock without running any timer.
    pub(super) fn skip(&mut self, span: Duration) {
        self.now = self.now + span;
    }

    /// Runs the node's timers, if any is due.
    pub(super) fn tick(&mut self, id: u16) {
        if self[id].deadline().is_some_and(|due| due <= self.now) {
            self.step(id, Replica::on_deadline);
        }
    }

    /// Lets time pass in which only this node runs, and receives nothing.
    pub(super) fn run_alone(&mut self, id: u16, span: Duration) {
        for _ in 0..span.as_millis() {
            self.skip(ms(1));
            self.tick(id);
        }
    }

    /// Lets time pass in which all nodes run, and messages arrive at once.
    pub(super) fn run(&mut self, span: Duration) {
        for _ in 0..span.as_millis() / 10 {
            self.skip(ms(10));
            for id in self.ids() {
                self.tick(id);
            }
            self.deliver_until_quiet();
        }
    }

    /// The time until the node's timer with this name is due.
    pub(super) fn timer(&self, id: u16, name: &str) -> Option<Duration> {
        self[id].timers().into_iter().find(|timer| timer.0 == name).map(|(_, due)| due.since(self.now))
    }

    /// The number of lines with `text` that the node has logged since its start.
    pub(super) fn logged(&self, id: u16, text: &str) -> usize {
        self.nodes[&id].notes.iter().filter(|note| note.to_string().contains(text)).count()
    }

    pub(super) fn has_alarm(&self, id: u16) -> bool {
        self.nodes[&id].notes.iter().any(Note::is_alarm)
    }

    pub(super) fn leaders(&self) -> Vec<u16> {
        self.ids().filter(|id| matches!(self[*id].role(), Role::Leader(_))).collect()
    }

    /// Starts phase 1 without a pre-vote.
    pub(super) fn campaign(&mut self, id: u16) {
        self.step(id, |replica, now, out| replica.campaign(now, false, out));
    }

    #[track_caller]
    pub(super) fn elect(&mut self, id: u16) {
        self.campaign(id);
        self.deliver_until_quiet();
        assert!(self.leaders().contains(&id), "n{id} is not elected");
    }

    pub(super) fn propose(&mut self, id: u16, entry: Entry) -> Slot {
        self.step(id, |replica, now, out| replica.propose(now, entry, out)).expect("it leads")
    }

    /// Proposes an entry, collects the votes, and sends the new watermark to the followers.
    pub(super) fn commit(&mut self, id: u16, body: &'static [u8]) {
        self.propose(id, entry(body));
        self.deliver_until_quiet();
        self.step(id, Replica::begin_round);
        self.deliver_until_quiet();
    }

    pub(super) fn propose_members(&mut self, id: u16, voters: &[u16], learners: &[u16]) {
        let members = self.ids().filter_map(|member| {
            let new = |role| Member::new(NodeId(member), String::new(), role);
            let incarnation = Some(self.nodes[&id].disk.incarnations[&member]);
            let voter = voters.contains(&member).then(|| Member { incarnation, ..new(MemberRole::Voter) });
            voter.or(learners.contains(&member).then(|| new(MemberRole::Learner)))
        });
        let number = self[id].membership().number + 1;
        let next = Configuration { number, first: self[id].first_slot_of_next(), members: members.collect() };
        let body = vec![self.changes.len() as u8].into();
        self.changes.push(Arc::new(next));
        self.propose(id, Entry { kind: EntryKind::Config, body, ..entry(b"") });
    }

    /// Tells `to` which configuration `from` is in, unless that is the founding one.
    pub(super) fn announce(&mut self, from: u16, to: u16, is_new: bool) {
        let announcement = self.nodes[&from].configurations.current().map(|current| current.announcement());
        if from != to
            && self.is_connected(from, to)
            && let Some(announcement) = announcement
        {
            self.step(to, |replica, now, out| replica.on_announcement(now, NodeId(from), &announcement, is_new, out));
        }
    }

    pub(super) fn link_up(&mut self, id: u16, peer: u16) {
        self.step(id, |replica, now, out| replica.on_link_up(now, NodeId(peer), out));
    }

    pub(super) fn fail_acceptor(&mut self, id: u16) {
        self.step(id, |replica, _, out| replica.fail_acceptor(out));
    }

    pub(super) fn restart_acceptor(&mut self, id: u16) {
        self.step(id, |replica, _, out| replica.restart_acceptor(out));
    }

    pub(super) fn applied(&self, id: u16) -> u64 {
        self[id].learner().applied().0
    }
}

impl Index<u16> for Cluster {
    type Output = Replica;

    fn index(&self, id: u16) -> &Replica {
        &self.nodes[&id].replica
    }
}

impl IndexMut<u16> for Cluster {
    fn index_mut(&mut self, id: u16) -> &mut Replica {
        &mut self.node(id).replica
    }
}
