//! One node of the model: the real [`Replica`], a disk that loses unsynced records in a crash, and all messages it
//! sent.
//!
//! A node is a value. A [`Step`] runs the replica's own code and returns another node; nothing in this module knows
//! Paxos. The time is always zero and all durations are zero, so every deadline is always due. Acting on one is a step
//! like any other, which covers all timings.

use super::members::{Change, Generations, OLD, incarnation};
use super::world::{World, noop, value};
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;
use synod_paxos::configuration::ALPHA;
use synod_paxos::election::Timing;
use synod_paxos::replica::{Config, PART_BYTES};
use synod_paxos::time::Time;
use synod_paxos::{
    Announcement, Ballot, Configurations, Entry, Incarnation, Membership, Message, NodeId, Outbox, Output, Replica,
    Role, Slot, Write,
};

/// The time of everything.
const NOW: Time = Time::ZERO;

/// A message in transit. It stays there forever: a lost message is a step that is never taken, and a duplicate is a
/// step that is taken again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    /// The generation of the sender, which HELLO tells the receiver.
    pub(crate) generation: u32,
    pub(crate) message: Message,
}

/// A step of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The node's election timeout has passed: it campaigns with a new ballot.
    Campaign,
    /// A leader receives a write of a client.
    Propose,
    /// A leader proposes the change of members.
    ProposeChange,
    /// A peer announces that the new configuration begins at this slot.
    Announced(NodeId, Slot),
    /// The node's disk is lost, and it starts again with the next incarnation.
    Erase,
    /// A leader sends its watermark.
    Heartbeat,
    /// The turn ends: its records are durable, and the messages that waited for them are sent.
    Sync,
    /// The node crashes and restarts from its disk, without the unsynced records. (If they survived, that is a sync
    /// whose messages are lost, and then a crash.)
    Crash,
    /// A message arrives, by its index among all envelopes.
    Deliver(u16),
}

/// One node.
#[derive(Clone)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) replica: Replica,
    out: Outbox,
    /// The replica that a restart recovers from its disk. (The records would differ by their order, too.)
    recovered: Replica,
    /// The configurations in its applied state.
    configurations: Configurations,
    /// The first slot of the new configuration, if it has ever switched. Announcements stay in transit, too.
    pub(crate) announced: Option<Slot>,
    /// The node stores a new incarnation of a peer at once.
    generations: Generations,
    /// The acceptances that were ever on its disk, by slot and ballot.
    pub(crate) votes: Vec<(Slot, Ballot, Entry)>,
    /// The highest ballot that a record on its disk promises.
    pub(crate) promised: Ballot,
    /// Records written since the last sync.
    pub(crate) pending: Vec<Write>,
    /// Number of inputs of this turn, counted from the first one that wrote.
    inputs: u8,
    /// Indexes of all envelopes that it sent and that can have an effect.
    pub(crate) sent: BTreeSet<u16>,
    /// All entries that it ever applied, before and after restarts, by slot.
    pub(crate) applied: Vec<(Slot, Entry)>,
    /// The last slot that this process applied.
    applied_upto: Slot,
    /// A slot that this process skipped when it applied a later one.
    pub(crate) skipped: Option<Slot>,
    /// The highest watermark in its heartbeats at the present ballot.
    watermark_sent: Slot,
    ballots: u8,
    pub(crate) crashes: u8,
    /// Fingerprint of `recovered`: only a sync changes it.
    recovered_print: u128,
    /// Fingerprint of everything except `sent`.
    own_print: u128,
}

impl Node {
    /// A node with an empty disk.
    pub(crate) fn new(id: NodeId, world: &World) -> Node {
        let recovered = replica(id, world);
        let mut node = Node {
            id,
            replica: recovered.clone(),
            configurations: Configurations::default(),
            announced: None,
            generations: [0; 3],
            out: Outbox::default(),
            recovered,
            votes: Vec::new(),
            promised: Ballot::ZERO,
            pending: Vec::new(),
            inputs: 0,
            sent: BTreeSet::new(),
            applied: Vec::new(),
            applied_upto: Slot::ZERO,
            skipped: None,
            watermark_sent: Slot::ZERO,
            ballots: 0,
            crashes: 0,
            recovered_print: 0,
            own_print: 0,
        };
        node.restart(world);
        node.recovered_print = print(format_args!("{:?}", node.recovered));
        node.own_print = node.print_own();
        node
    }

    /// The node's index.
    pub(crate) fn index(&self) -> usize {
        usize::from(self.id.0) - 1
    }

    /// The node's own generation.
    pub(crate) fn generation(&self) -> u32 {
        self.generations[self.index()]
    }

    /// Whether it may still lose its disk.
    pub(crate) fn may_erase(&self, world: &World) -> bool {
        world.erases == Some(self.id.0) && self.generation() == 0
    }

    /// Whether this turn has taken all its inputs.
    pub(crate) fn is_turn_full(&self, world: &World) -> bool {
        self.inputs >= world.turn
    }

    /// The node's possible steps except [`Step::Deliver`], within the bounds of `world`.
    pub(crate) fn own_steps(&self, world: &World) -> Vec<Step> {
        let leads = matches!(self.replica.role(), Role::Leader(_));
        let is_open = !self.is_turn_full(world);
        let is_old = world.change.is_some() && self.replica.membership().number == OLD;
        let may_change = is_old && self.replica.has_window() && self.replica.first_slot_of_next() <= Slot(world.slots);
        let steps = [
            (Step::Erase, self.may_erase(world)),
            (Step::ProposeChange, is_open && leads && may_change),
            (Step::Sync, !self.pending.is_empty()),
            (Step::Crash, self.crashes < world.crashes[self.index()]),
            (Step::Propose, is_open && leads && self.replica.first_open() <= Slot(world.slots)),
            (Step::Heartbeat, is_open && leads && self.replica.learner().chosen_upto() > self.watermark_sent),
            (Step::Campaign, is_open && self.replica.is_voting() && self.ballots < world.ballots[self.index()]),
        ];
        steps.into_iter().filter(|(_, can)| *can).map(|(step, _)| step).collect()
    }

    /// Takes one step. `envelope`: the message of a [`Step::Deliver`]. Returns the messages that it sends.
    pub(crate) fn take(&mut self, world: &World, step: Step, envelope: Option<&Envelope>) -> Vec<Envelope> {
        let mut said = Vec::new();
        match step {
            Step::Campaign => self.campaign(),
            Step::Propose => {
                let entry = value(self.replica.used(), self.crashes + self.generation() as u8);
                self.replica.propose(NOW, entry, &mut self.out);
            }
            Step::ProposeChange => {
                let entry = Change::entry(self.replica.first_slot_of_next(), self.generations);
                self.replica.propose(NOW, entry, &mut self.out);
            }
            Step::Announced(from, first) => {
                let next = Announcement { number: OLD + 1, first, ..Announcement::default() };
                self.replica.on_announcement(NOW, from, &next, false, &mut self.out);
            }
            Step::Erase => self.erase(world),
            Step::Heartbeat => {
                self.replica.begin_round(NOW, &mut self.out);
            }
            Step::Sync => self.sync(&mut said),
            Step::Crash => {
                self.crashes += 1;
                self.restart(world);
            }
            Step::Deliver(_) => self.receive(envelope.expect("a delivery has something to deliver")),
        }
        self.finish(world, &mut said);
        // Without another crash, a late sync only delays messages, and they may be late anyway.
        while !self.pending.is_empty() && self.crashes == world.crashes[self.index()] {
            self.sync(&mut said);
            self.finish(world, &mut said);
        }
        self.own_print = self.print_own();
        said
    }

    /// The connections of a peer's earlier incarnation are closed.
    fn receive(&mut self, envelope: &Envelope) {
        let Envelope { from, generation, .. } = *envelope;
        self.know(from, generation);
        if generation < self.generations[usize::from(from.0) - 1] {
            return;
        }
        match envelope.message {
            Message::Recover { nonce, attempt, from_slot, .. }
                if self.replica.accepts_message(from, &envelope.message) =>
            {
                self.replica.on_recover(from, (nonce, attempt), from_slot, &[], &mut self.out);
            }
            _ => self.replica.on_message(NOW, from, envelope.message.clone(), &mut self.out),
        }
    }

    fn know(&mut self, peer: NodeId, generation: u32) {
        let known = &mut self.generations[usize::from(peer.0) - 1];
        if generation > *known {
            *known = generation;
            self.replica.know(peer, incarnation(generation));
            self.recovered.know(peer, incarnation(generation));
        }
    }

    /// A leader or candidate first becomes a follower. Each change takes one deadline.
    fn campaign(&mut self) {
        self.ballots += 1;
        self.watermark_sent = Slot::ZERO;
        if self.replica.role() != Role::Follower {
            self.replica.on_deadline(NOW, &mut self.out);
        }
        self.replica.on_deadline(NOW, &mut self.out);
    }

    /// The end of a turn: the watermark is written with the votes, and everything is synced.
    fn sync(&mut self, said: &mut Vec<Envelope>) {
        self.replica.on_gathered(&mut self.out);
        self.collect(said);
        for write in self.pending.drain(..) {
            match &write {
                Write::Promised(ballot) => self.promised = self.promised.max(*ballot),
                Write::Accepted { slot, ballot, entry } => {
                    self.promised = self.promised.max(*ballot);
                    self.votes.push((*slot, *ballot, entry.clone()));
                    self.votes.sort_by_key(|(slot, ballot, _)| (*slot, *ballot));
                }
                Write::Used(_)
                | Write::Learned { .. }
                | Write::ChosenUpto(_)
                | Write::Copied { .. }
                | Write::Recovered { .. } => {}
            }
            self.recovered.recover(write);
        }
        self.recovered_print = print(format_args!("{:?}", self.recovered));
        self.out.note_synced(self.out.written());
    }

    fn erase(&mut self, world: &World) {
        self.generations = [0; 3];
        self.promised = Ballot::ZERO;
        self.generations[self.index()] = 1;
        self.recovered = replica(self.id, world);
        self.recovered.begin_incarnation(incarnation(1));
        self.recovered_print = print(format_args!("{:?}", self.recovered));
        self.restart(world);
    }

    /// The process starts from its disk.
    fn restart(&mut self, world: &World) {
        self.pending.clear();
        self.replica = self.recovered.clone();
        self.configurations = world.change.map(Change::initial).unwrap_or_default();
        self.replica.follow(NOW, &self.configurations, &mut Outbox::default());
        self.out = Outbox::default();
        self.replica.start(NOW);
        self.applied_upto = Slot::ZERO;
        self.skipped = None;
        self.watermark_sent = Slot::ZERO;
    }

    /// The machine's part in a change of members, after it has applied an entry.
    fn follow(&mut self, world: &World, slot: Slot, entry: &Entry) {
        if let Some(next) = world.change.and_then(|change| change.read(entry)) {
            self.configurations.apply(slot, &next);
        }
        self.configurations.advance(slot);
        if self.replica.follow(NOW, &self.configurations, &mut self.out) {
            let current = self.configurations.current().cloned().expect("it has switched");
            self.announced = Some(current.first);
            self.watermark_sent = Slot::ZERO;
            for member in &current.members {
                self.know(member.node, member.incarnation.unwrap_or_default().generation);
            }
        }
    }

    /// The end of each step, as in the machine: messages that wait for no record are sent, and chosen entries applied.
    fn finish(&mut self, world: &World, said: &mut Vec<Envelope>) {
        self.replica.release(NOW, &mut self.out);
        while let Some((slot, entry)) = self.replica.next_to_apply() {
            if slot != self.applied_upto.next() {
                self.skipped.get_or_insert(self.applied_upto.next());
            }
            self.applied_upto = slot;
            self.follow(world, slot, &entry);
            if !self.applied.contains(&(slot, entry.clone())) {
                self.applied.push((slot, entry));
                self.applied.sort_by_key(|(slot, _)| *slot);
            }
            self.replica.release(NOW, &mut self.out);
        }
        if self.replica.must_recover() {
            let nonce = self.replica.membership().number << 8 | u64::from(self.crashes);
            self.replica.begin_recovery(NOW, nonce, &mut self.out);
            self.replica.set_may_vote(true);
        }
        self.collect(said);
        self.replica.check();
        self.inputs = if self.pending.is_empty() { 0 } else { self.inputs + 1 };
        if self.pending.is_empty() {
            self.out = Outbox::default(); // nothing waits for a record, so their numbers can begin again
        }
    }

    fn collect(&mut self, said: &mut Vec<Envelope>) {
        for output in self.out.drain() {
            match output {
                Output::Write(write) => self.pending.push(write),
                Output::Send { to, message } => {
                    if let Message::Heartbeat(heartbeat) = &message {
                        self.watermark_sent = self.watermark_sent.max(heartbeat.chosen_upto);
                    }
                    let from = self.id;
                    let generation = self.generations[usize::from(self.id.0) - 1];
                    said.push(Envelope { from, to, generation, message });
                }
                Output::Note(_) | Output::Refuse { .. } => {}
                Output::ReadChosen { .. } | Output::Reread { .. } => {
                    unreachable!("the whole log is in memory, and no acceptor fails alone")
                }
            }
        }
    }

    /// 128 bits of everything in it: two nodes with the same fingerprint are taken as one.
    pub(crate) fn print(&self) -> u128 {
        print(format_args!("{:x}{:?}", self.own_print, self.sent))
    }

    /// Without `sent`. Formatting takes most of the time of a search, so it is done once for each step, and not again
    /// when messages without effect are dropped.
    fn print_own(&self) -> u128 {
        let Node {
            id: _,
            replica,
            out: _, // its counters show in the replica's claims
            recovered: _,
            configurations: _, // follows from the applied entries
            announced,
            generations,
            votes,
            promised,
            pending,
            inputs,
            sent: _,
            applied,
            applied_upto,
            skipped,
            watermark_sent,
            ballots,
            crashes,
            recovered_print,
            own_print: _,
        } = self;
        print(format_args!(
            "{replica:?}{recovered_print:x}{votes:?}{promised}{pending:?}{inputs},{applied:?}\
             {applied_upto}{skipped:?}{watermark_sent},{ballots},{crashes}{announced:?}{generations:?}"
        ))
    }
}

/// 128 bits of a text.
fn print(text: fmt::Arguments<'_>) -> u128 {
    let text = text.to_string();
    let half = |begin: u8| {
        let mut hasher = DefaultHasher::new();
        hasher.write_u8(begin); // two hashers that differ from the start
        hasher.write(text.as_bytes());
        hasher.finish()
    };
    u128::from(half(0)) << 64 | u128::from(half(1))
}

/// A new replica. All know each other, and may vote.
fn replica(id: NodeId, world: &World) -> Replica {
    let members = [1, 2, 3].map(NodeId);
    let rules = world.rules;
    let mut replica = Replica::new(Config {
        node: id,
        membership: Membership::founding(members).under(rules),
        alpha: world.change.map_or(ALPHA, |change| change.alpha),
        incarnation: Incarnation::default(),
        base: Slot::ZERO,
        timing: Timing {
            heartbeat: Duration::ZERO,
            election_timeout: Duration::ZERO,
            backoff_base: Duration::ZERO,
            backoff_max: Duration::ZERO,
        },
        read_lease_ppm: None,
        cache_bytes: 1 << 20,
        part_bytes: PART_BYTES,
        backlog_bytes: usize::MAX,
        seed: 0,
        noop,
        // A pre-vote changes nothing at other nodes. Without it a campaign is one step.
        rules: rules.without("pre-vote").expect("there is such a rule"),
    });
    for node in members {
        replica.know(node, Incarnation::default());
    }
    replica.set_may_vote(true);
    replica
}
