//! One node of the model: the real [`Replica`], a disk that loses unsynced records in a crash, and all messages it
//! sent.
//!
//! A node is a value. A [`Step`] runs the replica's own code and returns another node; nothing in this module knows
//! Paxos. The time is always zero and all durations are zero, so every deadline is always due. Acting on one is a step
//! like any other, which covers all timings.

use super::world::{World, noop, value};
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;
use synod_paxos::election::Timing;
use synod_paxos::replica::{Config, PART_BYTES};
use synod_paxos::time::Time;
use synod_paxos::{
    Ballot, Entry, Incarnation, Membership, Message, NodeId, Outbox, Output, Replica, Role, Slot, Write,
};

/// The time of everything.
const NOW: Time = Time::ZERO;

/// A message in transit. It stays there forever: a lost message is a step that is never taken, and a duplicate is a
/// step that is taken again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Message,
}

/// A step of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Its election timeout has passed: it campaigns with a new ballot.
    Campaign,
    /// A leader receives a write of a client.
    Propose,
    /// A leader sends its watermark.
    Heartbeat,
    /// The turn ends: its records are durable, and the messages that waited for them are sent.
    Sync,
    /// Its process crashes and restarts from its disk, without the unsynced records. (If they survived, that is a sync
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
    /// The acceptances on its disk, by slot and ballot.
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
        let mut replica = recovered.clone();
        replica.start(NOW);
        let mut node = Node {
            id,
            replica,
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
        node.recovered_print = print(format_args!("{:?}", node.recovered));
        node.own_print = node.print_own();
        node
    }

    /// Its index.
    pub(crate) fn index(&self) -> usize {
        usize::from(self.id.0) - 1
    }

    /// Whether this turn has taken all its inputs.
    pub(crate) fn is_turn_full(&self, world: &World) -> bool {
        self.inputs >= world.turn
    }

    /// Its possible steps except [`Step::Deliver`], within the bounds of `world`.
    pub(crate) fn own_steps(&self, world: &World) -> Vec<Step> {
        let leads = matches!(self.replica.role(), Role::Leader(_));
        let is_open = !self.is_turn_full(world);
        let steps = [
            (Step::Sync, !self.pending.is_empty()),
            (Step::Crash, self.crashes < world.crashes[self.index()]),
            (
                Step::Propose,
                is_open && leads && self.replica.first_open() <= Slot(world.slots),
            ),
            (
                Step::Heartbeat,
                is_open && leads && self.replica.learner().chosen_upto() > self.watermark_sent,
            ),
            (Step::Campaign, is_open && self.ballots < world.ballots[self.index()]),
        ];
        steps
            .into_iter()
            .filter(|(_, can)| *can)
            .map(|(step, _)| step)
            .collect()
    }

    /// Takes one step. `envelope`: the message of a [`Step::Deliver`]. Returns the messages that it sends.
    pub(crate) fn take(&mut self, world: &World, step: Step, envelope: Option<&Envelope>) -> Vec<Envelope> {
        let mut said = Vec::new();
        match step {
            Step::Campaign => self.campaign(),
            Step::Propose => {
                let entry = value(self.replica.used(), self.crashes);
                self.replica.propose(NOW, entry, &mut self.out);
            }
            Step::Heartbeat => {
                self.replica.begin_round(NOW, &mut self.out);
            }
            Step::Sync => self.sync(&mut said),
            Step::Crash => self.crash(),
            Step::Deliver(_) => {
                let Envelope { from, message, .. } = envelope.expect("a delivery has something to deliver");
                self.replica.on_message(NOW, *from, message.clone(), &mut self.out);
            }
        }
        self.finish(&mut said);
        // Without another crash, a late sync only delays messages, and they may be late anyway.
        if !self.pending.is_empty() && self.crashes == world.crashes[self.index()] && step != Step::Sync {
            self.sync(&mut said);
            self.finish(&mut said);
        }
        self.own_print = self.print_own();
        said
    }

    /// A leader or candidate first becomes a follower. Each change takes one deadline.
    fn campaign(&mut self) {
        (self.ballots, self.watermark_sent) = (self.ballots + 1, Slot::ZERO);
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
                Write::Used(_) | Write::Learned { .. } | Write::ChosenUpto(_) => {}
                // Nobody loses a directory in these worlds.
                Write::Copied { .. } | Write::Recovered => {}
            }
            self.recovered.recover(write);
        }
        self.recovered_print = print(format_args!("{:?}", self.recovered));
        self.out.note_synced(self.out.written());
    }

    fn crash(&mut self) {
        self.crashes += 1;
        self.pending.clear();
        self.out = Outbox::default();
        self.replica = self.recovered.clone();
        self.replica.start(NOW);
        (self.applied_upto, self.skipped, self.watermark_sent) = (Slot::ZERO, None, Slot::ZERO);
    }

    /// The end of each step, as in the machine: messages that wait for no record are sent, and chosen entries applied.
    fn finish(&mut self, said: &mut Vec<Envelope>) {
        self.replica.release(NOW, &mut self.out);
        while let Some((slot, entry)) = self.replica.next_to_apply() {
            if slot != self.applied_upto.next() {
                self.skipped.get_or_insert(self.applied_upto.next());
            }
            self.applied_upto = slot;
            if !self.applied.contains(&(slot, entry.clone())) {
                self.applied.push((slot, entry));
                self.applied.sort_by_key(|(slot, _)| *slot);
            }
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
                    said.push(Envelope { from, to, message });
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
             {applied_upto}{skipped:?}{watermark_sent},{ballots},{crashes}"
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
        seed: 0,
        noop,
        // A pre-vote changes nothing at other nodes. Without it a campaign is one step.
        rules: rules.without("pre-vote").expect("there is such a rule"),
    });
    members
        .into_iter()
        .for_each(|node| replica.know(node, Incarnation::default()));
    replica.set_may_vote(true);
    replica
}
