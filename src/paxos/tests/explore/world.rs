//! The nodes and their network. This file plays the part of the engine: it hands each step to a replica, carries out
//! the outputs, and calls the checks.

use super::claims::Claims;
use super::coverage::{Coverage, Event};
use super::disk::{Age, Disk, Record};
use super::history::{History, Recovery};
use super::network::{Address, Body, Network, Packet};
use super::node::{Leadership, Node, Nodes, Read, Unsynced};
use super::setup::{FIRST_GENERATION, Setup, entry, incarnation};
use super::step::Step;
use super::{lemmas, reads};
use std::collections::BTreeMap;
use std::sync::Arc;
use synod_paxos::replica::Config;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{
    Configuration, EntryKind, LogTime, Member, MemberRole, Message, NodeId, Note, Output, PeerIdentity, Role, Slot,
    Start, Write,
};

pub(crate) struct World {
    pub(crate) setup: Setup,
    pub(crate) nodes: Nodes,
    pub(crate) network: Network,
    pub(crate) history: History,
    pub(crate) coverage: Coverage,
    pub(crate) is_traced: bool,
    now: Time,
    copies: BTreeMap<NodeId, Disk>,
    /// The proposed configurations, by the numbers of their entries.
    changes: BTreeMap<u32, Arc<Configuration>>,
    /// The last number that was given to an entry or a recovery.
    last_number: u32,
}

impl World {
    /// A founded cluster without a leader, in which all nodes know each other.
    pub(crate) fn new(setup: &Setup) -> World {
        let mut world = World {
            setup: setup.clone(),
            nodes: Nodes(Vec::new()),
            network: Network::new(setup.has_ordered_links),
            history: History::default(),
            coverage: Coverage::default(),
            is_traced: false,
            now: Time::from_millis(1000),
            copies: BTreeMap::new(),
            changes: BTreeMap::new(),
            last_number: 0,
        };
        let founders = setup.config.membership.voters().iter().map(|id| (*id, FIRST_GENERATION));
        world.history.voters.insert(1, founders.collect());
        for &id in &setup.ids {
            let mut disk = Disk::default();
            let peers = setup.ids.iter().filter(|peer| **peer != id);
            disk.log.extend(peers.map(|&peer| Record::Peer { peer, generation: FIRST_GENERATION }));
            world.copies.insert(id, disk.clone());
            let config = Config { node: id, seed: id.0.into(), ..setup.config.clone() };
            world.nodes.0.push(Node::new(config, disk, Age::Newer, Claims::default()));
            world.start(id);
        }
        world.now = world.now + setup.read_lease; // a node that has just started answers no PREPARE
        world
    }

    pub(crate) fn leaders(&self) -> Vec<NodeId> {
        self.nodes.0.iter().filter(|node| matches!(node.live.replica.role(), Role::Leader(_))).map(Node::id).collect()
    }

    pub(crate) fn take(&mut self, id: NodeId, step: &Step) {
        self.coverage.count(Event::Step);
        if self.is_traced {
            println!("{id} {step:?}");
        }
        if let Step::Wait(span) = step {
            self.now = self.now + *span;
        }
        let now = self.now;
        let Node { live, out, disk, .. } = &mut self.nodes[id];
        let replica = &mut live.replica;
        replica.tick_clock(now, Boottime(now.0));
        match *step {
            Step::Receive(address) => self.receive(id, address, false),
            Step::ReceiveCopy(address) => self.receive(id, address, true),
            Step::LoseMessages => self.network.lose_all_to(id),
            Step::LinkUp(peer) | Step::HandOver(peer) if peer == id => {}
            Step::LinkUp(peer) => {
                replica.on_link_up(now, peer, out);
                self.announce(id, peer);
            }
            Step::Sync(count) => self.sync(id, count),
            Step::Wait(_) => {
                if replica.deadline().is_some_and(|due| due <= now) {
                    replica.on_deadline(now, out);
                }
            }
            // A duel begins phase 1 at once, without a timeout or a pre-vote.
            Step::Campaign => {
                replica.set_duel(now, true, out);
                replica.on_deadline(now, out);
                replica.set_duel(now, false, out);
            }
            Step::HandOver(peer) => replica.hand_over_to(now, peer, out),
            Step::Propose => {
                self.last_number += 1;
                replica.propose(now, entry(EntryKind::Batch, self.last_number), out);
            }
            Step::ProposeVoters(ref voters) => self.propose_voters(id, voters),
            Step::Read => self.read(id),
            Step::TakeSnapshot => {
                replica.record_chosen_upto(out);
                self.drain(id);
                self.nodes[id].take_snapshot();
            }
            Step::InstallSnapshot => self.install_snapshot(id),
            Step::Crash(age) => self.crash(id, age),
            Step::LoseDisk => self.lose_state(id, Disk::default()),
            Step::LoseLog => {
                let mut rest = Disk::default();
                rest.install(disk.snapshot(Age::Newer).clone());
                self.lose_state(id, rest);
            }
            Step::CopyDisk => {
                self.copies.insert(id, disk.clone());
            }
            Step::RestoreCopy => self.lose_state(id, self.copies[&id].clone()),
            Step::FailAcceptor => replica.fail_acceptor(out),
            Step::RestartAcceptor => replica.restart_acceptor(out),
            Step::SetFreeBytes(bytes) => replica.set_free_bytes(bytes),
        }
        self.finish_step(id);
        lemmas::check_node(&self.history, &self.nodes, &self.nodes[id]);
        reads::check(now, &self.history, &mut self.nodes, id, &mut self.coverage);
    }

    fn start(&mut self, id: NodeId) {
        let replica = &mut self.nodes[id].live.replica;
        replica.set_read_lease_length(self.setup.read_lease);
        replica.tick_clock(self.now, Boottime(self.now.0));
        replica.start(self.now);
        replica.set_may_vote(true);
        self.follow_configuration(id);
    }

    fn restart(&mut self, id: NodeId, disk: Disk, age: Age, claims: Claims) {
        let node = Node::new(self.nodes[id].config.clone(), disk, age, claims);
        node.claims.check(id, &node.live.replica);
        self.nodes[id] = node;
        self.network.on_restart(id);
        self.start(id);
    }

    fn crash(&mut self, id: NodeId, age: Age) {
        let node = &mut self.nodes[id];
        if !node.unsynced.is_empty() {
            self.coverage.count(Event::CrashBeforeSync);
        }
        if node.durable.replica.recovered_in().is_some() {
            self.coverage.count(Event::CrashAfterRecovery);
        }
        let disk = std::mem::take(&mut node.disk);
        let claims = std::mem::take(&mut node.claims);
        self.restart(id, disk, age, claims);
    }

    /// Restarts a node from `disk` under a new generation, unless too few witnesses would remain for its recovery.
    fn lose_state(&mut self, id: NodeId, mut disk: Disk) {
        let config = self.history.last_config();
        let witnesses = self.history.intact(&self.nodes, config).filter(|node| node.id() != id).count();
        if 2 * witnesses < self.history.voters[&config].len() {
            return;
        }
        disk.log.push(Record::Identity { generation: self.nodes[id].live.generation + 1, recovered_in: None });
        self.history.chosen_before_loss.insert(id, self.history.chosen.clone());
        self.restart(id, disk, Age::Newer, Claims::default());
    }

    fn propose_voters(&mut self, id: NodeId, voters: &[NodeId]) {
        let Node { live, out, .. } = &mut self.nodes[id];
        let members = self.setup.ids.iter().map(|&member| {
            if !voters.contains(&member) {
                return Member::new(member, String::new(), MemberRole::Learner);
            }
            let generation = if member == id { live.generation } else { live.generation_of(member) };
            let incarnation = Some(incarnation(generation.max(FIRST_GENERATION)));
            Member { incarnation, ..Member::new(member, String::new(), MemberRole::Voter) }
        });
        let next = Configuration {
            number: live.replica.membership().number + 1,
            first: live.replica.first_slot_of_next(),
            members: members.collect(),
        };
        self.last_number += 1;
        self.changes.insert(self.last_number, Arc::new(next));
        live.replica.propose(self.now, entry(EntryKind::Config, self.last_number), out);
    }

    fn read(&mut self, id: NodeId) {
        let needed = self.history.acknowledged();
        let Node { live, out, tickets, .. } = &mut self.nodes[id];
        if let Ok(ticket) = live.replica.begin_read(self.now, out) {
            tickets.push((ticket, needed));
        } else if let Some(confirmation) = live.replica.confirmation()
            && confirmation.ballot.node != id
        {
            self.send(id, confirmation.ballot.node, Body::Read { confirmation, needed });
        }
    }

    fn install_snapshot(&mut self, id: NodeId) {
        let node = &mut self.nodes[id];
        let Some(snapshot) = node.incoming.take() else { return };
        node.live.replica.end_install(self.now, None);
        if snapshot.slot <= node.live.replica.learner().applied() {
            return;
        }
        self.coverage.count(Event::InstalledSnapshot);
        node.live.replica.skip_to(snapshot.slot, LogTime(0));
        node.configurations = snapshot.configurations.clone();
        node.disk.install(snapshot);
        node.replay_disk();
        self.check_disk(id);
        self.follow_configuration(id);
    }

    fn receive(&mut self, id: NodeId, address: Address, is_copy: bool) {
        let Some(Packet { from, generation, body, .. }) = self.network.take(id, address, is_copy) else { return };
        let node = &mut self.nodes[id];
        if generation < node.live.generation_of(from) {
            return; // the connections of an earlier incarnation are closed
        }
        node.hear_of(from, generation);
        let replica = &mut node.live.replica;
        match body {
            Body::Paxos(message) => self.receive_message(id, from, message),
            Body::Announcement(announcement) => {
                replica.on_announcement(self.now, from, &announcement, true, &mut node.out);
            }
            Body::Offer(snapshot) => {
                if replica.begin_install(self.now, from, &mut node.out) {
                    node.incoming = Some(snapshot);
                }
            }
            Body::Read { confirmation, needed } => {
                if replica.is_confirmed_by(from, &confirmation) {
                    node.reads.push(Read { ballot: confirmation.ballot, needed });
                }
            }
        }
    }

    /// An answer to RECOVER also passes on the generations that the witness knows.
    fn receive_message(&mut self, id: NodeId, from: NodeId, message: Message) {
        if self.is_traced {
            println!("      {message}");
        }
        let node = &mut self.nodes[id];
        let is_accepted = node.live.replica.accepts_message(from, &message);
        match &message {
            Message::Recover { nonce, attempt, from_slot, .. } if is_accepted => {
                let identity =
                    |generation| PeerIdentity { incarnation: incarnation(generation), start: Start::default() };
                let peers: Vec<_> = node.live.peers.iter().map(|(peer, known)| (*peer, identity(*known))).collect();
                return node.live.replica.on_recover(from, (*nonce, *attempt), *from_slot, &peers, &mut node.out);
            }
            Message::RecoverAnswer(answer) if is_accepted && node.live.replica.recovery().is_some() => {
                for (peer, identity) in &answer.lives {
                    node.hear_of(*peer, identity.incarnation.generation);
                }
            }
            _ => {}
        }
        node.live.replica.on_message(self.now, from, message, &mut node.out);
    }

    fn send(&mut self, from: NodeId, to: NodeId, body: Body) {
        assert!(from != to, "{from} sends a message to itself");
        self.network.send(Packet { from, to, generation: self.nodes[from].live.generation, body });
    }

    /// Tells `to` which configuration `from` is in, unless that is the founding one.
    fn announce(&mut self, from: NodeId, to: NodeId) {
        if let Some(current) = self.nodes[from].configurations.current() {
            self.send(from, to, Body::Announcement(current.announcement()));
        }
    }

    /// Makes up to `count` changes durable, and checks the disks after each.
    fn sync(&mut self, id: NodeId, count: usize) {
        for _ in 0..count {
            let Some(change) = self.nodes[id].unsynced.pop_front() else { return };
            if let Unsynced::Record(Record::Paxos(Write::Accepted { slot, ballot, .. })) = change {
                self.history.on_vote_synced(id, slot, ballot);
            }
            self.nodes[id].store(change);
            self.check_disk(id);
        }
    }

    fn check_disk(&self, id: NodeId) {
        let node = &self.nodes[id];
        node.claims.check(id, &node.durable.replica);
        lemmas::check_disks(&self.history, &self.nodes);
    }

    /// Switches to the configuration in the applied state, and begins a recovery if the node needs one there.
    fn follow_configuration(&mut self, id: NodeId) {
        let Node { live, configurations, out, .. } = &mut self.nodes[id];
        if live.replica.follow(self.now, configurations, out) {
            let current = configurations.current().expect("it has switched");
            let named = current.members.iter().filter_map(|member| Some((member.node, member.incarnation?.generation)));
            let voters: BTreeMap<NodeId, u32> = named.collect();
            for (&peer, &generation) in &voters {
                if peer != id && generation > live.generation_of(peer) {
                    live.know(peer, generation);
                }
            }
            if self.history.voters.insert(current.number, voters).is_none() {
                self.coverage.count(Event::Switch);
            }
            self.drain(id);
            for peer in self.setup.ids.clone().into_iter().filter(|peer| *peer != id) {
                self.announce(id, peer);
            }
        }
        let Node { live, out, .. } = &mut self.nodes[id];
        if live.replica.must_recover() {
            self.last_number += 1;
            live.replica.begin_recovery(self.now, self.last_number.into(), out);
            live.replica.set_may_vote(true);
        }
    }

    /// Releases, applies and syncs until the node has nothing more to do.
    fn finish_step(&mut self, id: NodeId) {
        loop {
            let Node { live, out, .. } = &mut self.nodes[id];
            let synced = out.synced();
            live.replica.check_digests(self.now, out);
            live.replica.release(self.now, out);
            live.replica.on_gathered(out);
            self.drain(id);
            if self.history.on_learned(&self.nodes[id]) {
                lemmas::check_disks(&self.history, &self.nodes);
            }
            if self.apply_next(id) {
                continue;
            }
            if !self.setup.slow_disks.contains(&id) {
                self.sync(id, usize::MAX);
            }
            if self.nodes[id].out.synced() == synced {
                return;
            }
        }
    }

    /// False if there is nothing to apply.
    fn apply_next(&mut self, id: NodeId) -> bool {
        let Node { live, configurations, .. } = &mut self.nodes[id];
        let Some((slot, entry)) = live.replica.next_to_apply() else { return false };
        self.coverage.count(Event::AppliedEntry);
        self.history.on_applied(self.now, live.replica.membership().number, slot);
        if entry.kind == EntryKind::Config {
            configurations.apply(slot, &self.changes[&entry.crc]);
        }
        configurations.advance(slot);
        live.replica.note_digest(slot, slot.0);
        self.follow_configuration(id);
        true
    }

    fn drain(&mut self, id: NodeId) {
        while !self.nodes[id].out.is_empty() {
            let outputs: Vec<Output> = self.nodes[id].out.drain().collect();
            for output in outputs {
                match output {
                    Output::Write(write) => self.on_write(id, write),
                    Output::Send { to, message } => self.on_send(id, to, message),
                    Output::ReadChosen { to, first, .. } => self.read_log(id, to, first),
                    Output::Reread { .. } => self.reread(id),
                    Output::Refuse { peer, fault } => panic!("no-false-alarm: {peer} {fault}"),
                    Output::Note(note) => self.on_note(id, &note),
                }
            }
        }
    }

    fn on_write(&mut self, id: NodeId, write: Write) {
        if self.is_traced {
            println!("      writes {write:?}");
        }
        if let Write::Accepted { slot, ballot, entry } = &write {
            self.history.on_proposed(*slot, *ballot, entry);
        }
        self.nodes[id].unsynced.push_back(Unsynced::Record(Record::Paxos(write)));
    }

    fn on_send(&mut self, id: NodeId, to: NodeId, message: Message) {
        let Node { claims, durable, .. } = &mut self.nodes[id];
        claims.on_sent(&message, &durable.replica);
        if let Message::Accept { slot, ballot, entry, .. } = &message {
            self.history.on_proposed(*slot, *ballot, entry);
        }
        self.send(id, to, Body::Paxos(message));
    }

    /// Sends one chosen entry from the log, or offers a snapshot. The engine syncs first (`log-read-after-sync`).
    fn read_log(&mut self, id: NodeId, to: NodeId, slot: Slot) {
        self.coverage.count(Event::LogRead);
        self.sync(id, usize::MAX);
        let Node { live, disk, out, .. } = &mut self.nodes[id];
        if let Some(entry) = disk.read(slot) {
            live.replica.send_chosen(to, slot, vec![entry.clone()], out);
        } else {
            let snapshot = disk.snapshot(Age::Newer).clone();
            self.send(id, to, Body::Offer(snapshot));
        }
    }

    fn reread(&mut self, id: NodeId) {
        self.coverage.count(Event::AcceptorRestart);
        self.sync(id, usize::MAX);
        let Node { live, disk, out, claims, .. } = &mut self.nodes[id];
        live.replica.on_reread(disk.writes(), false, out);
        claims.check(id, &live.replica);
    }

    fn on_note(&mut self, id: NodeId, note: &Note) {
        if self.is_traced && !matches!(note, Note::Duels { .. }) {
            println!("      {note}");
        }
        assert!(!note.is_alarm(), "no-false-alarm: {note}");
        let node = &mut self.nodes[id];
        match *note {
            Note::Leads { ballot, first_open, .. } => {
                node.leadership = Leadership { ballot, reported_upto: first_open.prev() };
                self.history.on_leads(ballot);
            }
            Note::Recovered { incarnation, .. } => {
                self.coverage.count(Event::Recovery);
                let config = node.live.replica.membership().number;
                self.history.recoveries.insert(Recovery { config, node: id, generation: incarnation.generation });
            }
            _ => return,
        }
        lemmas::check_disks(&self.history, &self.nodes);
    }
}
