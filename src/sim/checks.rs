//! The checker: what must hold after each step, whatever faults are injected.
//!
//! It keeps records of its own from what is written to disks and sent over the network: which records of each node are
//! durable, and which slots are therefore chosen (a quorum of distinct nodes has accepted one entry at one ballot). A
//! claim of a node is accepted only if these records prove it. A violation names the invariant that is broken, by its
//! name in `docs/internals/invariants.md`.
//!
//! | module | checks |
//! |---|---|
//! | `messages`, `elections` | messages between nodes |
//! | `acceptors` | the promises and votes in memory against those on disk |
//! | `chosen` | that the disks would report each chosen entry after a restart |
//! | `old_copies` | that an old copy does not vote, and that no intact node is taken for one |
//! | `chains` | which chains take effect, and that no snapshot ends inside one |
//! | `configurations` | who votes in which slot |
//! | `replies`, `reads`, `outcomes` | replies to clients, and what clients conclude from them |
//! | `read_leases` | the lease of a leader against the grants of the acceptors |
//! | `expected` | the answers of the store, computed a second time |
//! | `programs` | the effects of programs, computed a second time |
//! | `node_state`, `log_growth` | the state of a node after a turn |
//! | `time` | expiry and uncertain writes, against real time |
//! | `costs` | what each entry takes against what its leader has admitted |
//! | `quota` | the data against the memory quota |
//! | `evictions` | the writes that no client has sent |
//! | `tables`, `permissions` | entries and nodes against the settings and the users of their slot |
//! | `reply_room` | the cached replies against the size of the cache, and each user's against its share |
//! | `salvage` | the result of a salvage against what was acknowledged |
//! | `upgrades` | the change to another version of the protocol |
//! | `watches` | the changes that watches report |
//!
//! They share `verdict`, the result of a check, and `write_names`, which identifies a write.
//!
//! Some defects do harm only if the power fails within a certain millisecond, so the checker does not wait for that. It
//! compares each acceptor's memory with its synced records, and fails the run if a file gets its final name before it
//! is synced. It also restarts a copy of a node's directory after a recovery, after a repair of the log, and when a
//! node that is behind deletes segments. Read leases are checked against real time, so a missing grant fails the run
//! even if no stale read follows.
//!
//! Every applied program runs a second time, on a plain copy of the store at the program's place in the log. Its reply
//! and its effects must be the same.
//!
//! Not here: linearizability of all replies, and liveness (`liveness`).

mod acceptors;
mod chains;
mod chosen;
mod configurations;
mod costs;
mod elections;
mod evictions;
mod expected;
pub(super) mod late_writes;
mod log_growth;
mod messages;
mod node_state;
mod old_copies;
mod outcomes;
mod permissions;
mod programs;
mod quota;
mod read_leases;
mod reads;
mod replies;
mod reply_room;
mod salvage;
mod tables;
#[cfg(test)]
mod tests;
mod time;
mod upgrades;
mod verdict;
mod watches;
mod write_names;

pub(super) use expected::Contents;
pub(super) use old_copies::Image;
pub(super) use outcomes::name_of;
pub(super) use permissions::{Conduct, Deed};
pub(super) use quota::KnownQuotas;
pub(super) use read_leases::check_read_leases;
pub(super) use replies::ExpectedReply;
pub(super) use salvage::Replay;
pub(super) use time::ClockErrors;
pub(super) use watches::WatchPosition;

use super::report::narrate;
use super::report::{Counts, Violation};
use configurations::Configurations;
use costs::Costs;
use elections::Elections;
use expected::Expected;
use log_growth::LogGrowth;
use outcomes::Operations;
use programs::Programs;
use quota::QuotaCheck;
use reads::{Acknowledged, AskedPositions, Followed};
use reply_room::ReplyRoomCheck;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;
use synod_engine::kv::state::State;
use synod_paxos::time::Time;
use synod_paxos::{Ballot, Entry, Incarnation, NodeId, Slot, Start};
use synod_proto::kv::{Done, EntryContent, Stamp};
use synod_proto::wire::{Record, body};
use time::TimeCheck;
use upgrades::Builds;
use verdict::{CheckResult, fail};

type FirstResults = BTreeMap<(u128, u64, u64), Done>;

/// The checker's records of one cluster.
#[derive(Debug)]
pub(super) struct Checks {
    disks: Vec<DiskState>,
    /// By slot; the first is slot 1.
    slots: Vec<SlotState>,
    /// End of the chosen prefix.
    chosen_upto: Slot,
    /// How often the votes at one ballot have chosen a slot, and what that number was when each node last lost its
    /// durable state.
    choices: u64,
    choices_at_loss: BTreeMap<NodeId, u64>,
    configurations: Configurations,
    used: BTreeSet<Ballot>,
    /// Ballots that a node with an old copy has written as used a second time. It cannot know better until it meets a
    /// peer, so only a proposal at one of them breaks `use-ballots-once`.
    reused: BTreeSet<Ballot>,
    /// Checksum of the entry in each proposal that was sent.
    proposed: BTreeMap<(Slot, Ballot), u32>,
    /// The state after the chosen prefix, as far as any node has applied it, with the digests of the log and of the
    /// content after each slot.
    reference: State,
    digests: Vec<(u64, u64)>,
    /// Each slot that `reference` has applied, with the bytes of all entries up to it.
    log_bytes: Vec<(Slot, usize)>,
    /// The first result of each write, by session and number.
    done: FirstResults,
    /// What the reference state must answer.
    expected: Expected,
    /// The pages that nodes have served of collections whose key was deleted, or held a string by then.
    ended_collections_read: u64,
    operations: Operations,
    programs: Programs,
    builds: Builds,
    quota: QuotaCheck,
    pub evictions: evictions::Evictions,
    pub tables: tables::Tables,
    pub reply_room: ReplyRoomCheck,
    costs: Costs,
    elections: Elections,
    time: TimeCheck,
    void_entries: u64,
    /// The commands that have run under the oldest version that nodes serve.
    commands_at_floor: u64,
    /// The number of recoveries that have copied a chosen entry at a lower ballot than the one that chose it.
    stale_copies: u64,
    chains: chains::ChainCounts,
    acknowledged: Acknowledged,
    asked_positions: AskedPositions,
    followed: Followed,
    /// Whether any durable state was lost or damaged. Only then may a node report that a peer lost its state.
    pub any_state_lost: bool,
    /// Nodes that have taken a new incarnation because they started without a roster (`one-id-one-store`).
    renewed: BTreeSet<NodeId>,
    /// The incarnation with which each node's directory was created.
    created: BTreeMap<NodeId, Incarnation>,
    /// Every incarnation that a node's disk has held.
    incarnations: BTreeMap<NodeId, BTreeSet<Incarnation>>,
    /// Nodes that lost their durable state and have not recovered, with their incarnations until then. A record that
    /// one of those has recovered may still be on the disk, and proves nothing about the new loss.
    lost_state: BTreeMap<NodeId, BTreeSet<Incarnation>>,
    /// Each incarnation that has recovered, with the configuration in which it did.
    recoveries: BTreeSet<(Incarnation, u64)>,
    overlooked: BTreeSet<String>,
    /// Set when directories come from outside the run. The records then prove nothing, so nothing is a violation.
    pub is_off: bool,
    found: Option<Violation>,
    /// Events for the transcript; `None`: there is no transcript.
    events: Option<Vec<(Option<NodeId>, String)>>,
}

/// What one node's disk is known to hold.
#[derive(Debug, Default)]
struct DiskState {
    promised: Ballot,
    /// The highest ballot in any PROMISE that it sent.
    told: Ballot,
    /// Whether it was last replaced by an old copy of itself.
    is_old_copy: bool,
    /// Set while that copy is an image, and has no record of its loss.
    image: Option<Image>,
    used: BTreeSet<Ballot>,
    /// The last record of each slot: the ballot at which it was accepted (zero: learned), and the checksum of the
    /// entry.
    held: BTreeMap<Slot, (Ballot, u32)>,
    /// The slots with a record that their entry is chosen. A later vote for that entry does not undo it.
    learned: BTreeSet<Slot>,
    /// Whether the acceptor was compared with `held` since its last start and the last sync.
    is_compared: bool,
    /// See [`Checks::take_recovery`].
    has_just_recovered: bool,
    founded: bool,
    /// The slot of the snapshot that it started from. The log need not hold entries up to there.
    base: Slot,
    /// Up to here, the last record of each slot holds the chosen entry.
    marked: Slot,
    /// The last confirmed round that was checked, and the ballot of its leader.
    confirmed: (Ballot, u64),
    /// The current incarnation. Its generation is 0 if the directory never had another one.
    incarnation: Incarnation,
    /// The configuration in which the current incarnation has recovered.
    recovered_in: Option<u64>,
    /// The newest durable generation of each peer.
    knows: Rc<BTreeMap<NodeId, u32>>,
    /// The newest durable start of each peer.
    starts: BTreeMap<NodeId, Start>,
    /// Records that were written but not synced.
    appended: Vec<Record>,
    /// Approximate number of bytes written over all starts.
    written: u64,
    /// State of the node at the last check.
    chosen_upto: Slot,
    applied: Slot,
    /// Length of the cluster's leases, once it is founded.
    lease: Option<Duration>,
    /// The part of `written` that the log may hold because the node is behind.
    log_growth: LogGrowth,
}

#[derive(Debug, Default)]
struct SlotState {
    votes: Vec<Votes>,
    chosen: Option<(Ballot, Entry)>,
    /// The stamp and the content of the chosen entry.
    stamp: Stamp,
    content: EntryContent,
}

impl DiskState {
    /// Whether a promise after a restart shows the vote for `slot` at `ballot`, or that the slot is chosen. A node
    /// votes for such a slot without writing the entry again.
    fn shows_vote(&self, slot: Slot, ballot: Ballot) -> bool {
        let check_chosen = |at: Ballot| at == Ballot::ZERO || slot <= self.marked;
        let held = self.held.get(&slot);
        slot <= self.base || held.is_some_and(|(accepted_at, _)| *accepted_at >= ballot || check_chosen(*accepted_at))
    }
}

/// The votes for an entry at one ballot.
#[derive(Debug)]
struct Votes {
    ballot: Ballot,
    crc: u32,
    votes: Vec<Vote>,
    /// `Some(n)`: these votes have a quorum, and made the n-th choice of the run.
    choice: Option<u64>,
}

/// A vote: the voter with its generation, and the generations of its peers that it knew.
#[derive(Debug)]
struct Vote {
    node: NodeId,
    generation: u32,
    knows: Rc<BTreeMap<NodeId, u32>>,
}

impl Vote {
    /// Whether it knows a newer incarnation of the other voter.
    fn outdates(&self, other: &Vote) -> bool {
        self.knows.get(&other.node).is_some_and(|newest| *newest > other.generation)
    }
}

impl Votes {
    /// Whether there is a quorum of distinct voters, none of which knows that the incarnation of another is outdated.
    fn hold(&self, quorum: usize) -> bool {
        let all = 1_u32 << self.votes.len();
        self.votes.len() >= quorum && (self.agree(all - 1) || self.some_agree(all, quorum))
    }

    fn some_agree(&self, all: u32, quorum: usize) -> bool {
        (1..all).any(|set| set.count_ones() as usize == quorum && self.agree(set))
    }

    fn agree(&self, set: u32) -> bool {
        let members =
            || (0..self.votes.len()).filter(move |place| set & 1 << place != 0).map(|place| &self.votes[place]);
        members().all(|a| members().all(|b| std::ptr::eq(a, b) || a.node != b.node && !a.outdates(b)))
    }
}

/// Approximate size of a record and of a unit, without the entry's body.
const RECORD_BYTES: u64 = 64;
const UNIT_BYTES: u64 = 64;

fn record_bytes(record: &Record) -> u64 {
    RECORD_BYTES
        + match record {
            Record::Accepted { entry, .. } | Record::Learned { entry, .. } | Record::Copied { entry, .. } => {
                entry.body.len() as u64
            }
            Record::Roster(roster) => roster.len() as u64 * 2 * RECORD_BYTES,
            _ => 0,
        }
}

impl Checks {
    /// The nodes have this election timeout instead of the default.
    pub(crate) fn set_election_timeout(&mut self, timeout: Duration) {
        self.time.election_timeout = timeout;
    }

    /// The checker of a new cluster.
    pub(super) fn new(nodes: usize) -> Checks {
        Checks {
            disks: (0..nodes).map(|_| DiskState::default()).collect(),
            slots: Vec::new(),
            chosen_upto: Slot::ZERO,
            choices: 0,
            choices_at_loss: BTreeMap::new(),
            configurations: Configurations::new(nodes),
            used: BTreeSet::new(),
            reused: BTreeSet::new(),
            proposed: BTreeMap::new(),
            reference: State::new(),
            digests: Vec::new(),
            log_bytes: Vec::new(),
            done: BTreeMap::new(),
            expected: Expected::default(),
            ended_collections_read: 0,
            operations: Operations::default(),
            programs: Programs::default(),
            builds: Builds::new(nodes),
            quota: QuotaCheck::default(),
            evictions: evictions::Evictions::default(),
            tables: tables::Tables::default(),
            reply_room: ReplyRoomCheck::new(),
            costs: Costs::default(),
            elections: Elections::new(nodes),
            time: TimeCheck::new(nodes),
            void_entries: 0,
            commands_at_floor: 0,
            stale_copies: 0,
            chains: chains::ChainCounts::default(),
            acknowledged: Acknowledged::default(),
            asked_positions: AskedPositions::default(),
            followed: Followed::default(),
            any_state_lost: false,
            renewed: BTreeSet::new(),
            created: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            lost_state: BTreeMap::new(),
            recoveries: BTreeSet::new(),
            overlooked: BTreeSet::new(),
            is_off: false,
            found: None,
            events: None,
        }
    }

    /// Sets the size of the reply cache that every node has from now on.
    pub(super) fn limit_reply_room(&mut self, bytes: u64) {
        self.reply_room.limit(bytes, &self.reference);
    }

    /// Collects events for a transcript.
    pub(crate) fn with_events(mut self, is_on: bool) -> Checks {
        self.events = is_on.then(Vec::new);
        self
    }

    /// Allows for these errors of clocks.
    pub(super) fn with_clock_errors(mut self, errors: ClockErrors) -> Checks {
        self.time.errors = errors;
        self
    }

    /// Removes the events collected so far.
    pub(crate) fn take_events(&mut self) -> Vec<(Option<NodeId>, String)> {
        self.events.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Records that a node has written since its last sync.
    pub(super) fn unsynced(&self, node: NodeId) -> &[Record] {
        &self.disks[usize::from(node.0) - 1].appended
    }

    /// Ignores violations of these rules.
    pub(crate) fn ignoring(mut self, rules: &BTreeSet<String>) -> Checks {
        self.overlooked.clone_from(rules);
        self
    }

    /// A violation, unless its rule is ignored.
    fn report(&self, rule: &'static str, text: String) -> CheckResult {
        if self.is_off || self.overlooked.contains(rule) {
            return Ok(());
        }
        fail(rule, text)
    }

    /// Drops the violation if its rule is ignored.
    pub(crate) fn unless_ignored(&self, checked: CheckResult) -> CheckResult {
        checked.or_else(|violation| self.report(violation.rule, violation.text))
    }

    /// Keeps the first violation.
    pub(super) fn found(&mut self, violation: Violation) {
        if !self.is_off && !self.overlooked.contains(violation.rule) {
            self.found.get_or_insert(violation);
        }
    }

    /// Removes the violation that was kept.
    pub(crate) fn take_violation(&mut self) -> Option<Violation> {
        self.found.take()
    }

    /// The version of the protocol in force, as far as any node has applied the log.
    pub(super) fn version(&self) -> u16 {
        self.reference.version()
    }

    /// The highest ballot that has created an applied entry.
    pub(crate) fn applied_ballot(&self) -> Ballot {
        self.reference.timeline().ballot
    }

    pub(crate) fn clock_errors(&self) -> ClockErrors {
        self.time.errors
    }

    /// What the store must hold, as far as any node has applied the log.
    pub(super) fn contents(&self) -> Contents {
        self.expected.contents()
    }

    /// Counts what happened to the reference state.
    pub(super) fn count(&self, counts: &mut Counts) {
        counts.marks("authors checked", self.expected.provenances.authors_checked);
        counts.marks("ended collections read", self.ended_collections_read);
        counts.marks("keys expired", self.reference.expired_keys());
        self.evictions.count(counts);
        *counts += &self.tables.counts;

        let leases = &self.expected.lease_events;
        counts.marks("loads continued", self.expected.continued_loads);
        counts.marks("loads overtaken", self.expected.overtaken_loads);
        counts.marks("leases renewed", leases.renewals);
        counts.marks("leases revoked with keys", leases.revokes);
        counts.marks("leases expired with keys", leases.expiries);
        counts.marks("leases with a grace", leases.graces);
        counts.marks("programs on leased keys", leases.effects);

        counts.marks("transactions", self.operations.transactions());
        counts.marks("costs checked", self.costs.checked);
        counts.marks("programs", self.programs.checked);
        counts.marks("configurations", self.newest_configuration().number - 1);

        counts.marks("chains", self.chains.whole);
        counts.marks("chains discarded", self.chains.begun - self.chains.whole);
        counts.marks("chains before a switch", self.chains.before_switch);
        counts.marks("chains cut by a switch", self.chains.cut_by_switch);

        counts.marks("a user holds many replies", self.reply_room.large_shares);
        counts.marks("void entries", self.void_entries);
        counts.marks("recovers a stale copy", self.stale_copies);
        counts.marks("commands at the floor", self.commands_at_floor);
    }

    /// End of the chosen prefix.
    pub(super) fn chosen_upto(&self) -> Slot {
        self.chosen_upto
    }

    /// Whether a node has durable knowledge that the cluster is founded.
    pub(super) fn is_founded(&self, node: NodeId) -> bool {
        self.disks[usize::from(node.0) - 1].founded
    }

    /// Whether a node lost its durable state and has not recovered.
    pub(crate) fn has_lost_state(&self, node: NodeId) -> bool {
        self.lost_state.contains_key(&node)
    }

    fn disk_mut(&mut self, node: NodeId) -> &mut DiskState {
        &mut self.disks[usize::from(node.0) - 1]
    }

    /// A leader sends or writes an entry of its ballot. `limit`: see [`KnownQuotas::limit`].
    pub(super) fn on_proposal(&mut self, slot: Slot, entry: &Entry, limit: u64, now: Time) {
        self.time.on_entry(slot, entry, now);
        self.quota.on_proposal(slot, entry, limit);
        if slot > self.chosen_upto {
            self.configurations.on_proposal(slot, entry);
        }
    }

    /// A node has opened a directory that was created with this incarnation.
    pub(super) fn on_directory(&mut self, node: NodeId, created: Incarnation) {
        if self.created.insert(node, created).is_some_and(|before| before != created) {
            self.renewed.insert(node);
        }
        self.incarnations.entry(node).or_default().insert(created);
    }

    /// A node writes records.
    pub(crate) fn on_append(&mut self, node: NodeId, records: &[Record]) {
        let disk = self.disk_mut(node);
        disk.appended.extend_from_slice(records);
        disk.log_growth.on_write(records, disk.written);
        disk.written += records.iter().map(record_bytes).sum::<u64>() + UNIT_BYTES;
    }

    /// Checks the records that a node has just synced, and counts them as durable. The next power failure shows whether
    /// they really are.
    ///
    /// # Errors
    /// A record breaks a rule.
    pub(crate) fn on_sync(&mut self, node: NodeId) -> CheckResult {
        // The disk has changed, so the acceptor must be compared with it again after this turn.
        self.disk_mut(node).is_compared = false;
        for record in std::mem::take(&mut self.disk_mut(node).appended) {
            if let Record::Accepted { slot, ballot, .. } = &record {
                let promised = self.disk_mut(node).promised;
                // A repair of the log writes old votes again, and those may be below the promise.
                if *ballot < promised && !self.is_vote_on_disk(node, &record) {
                    let text = format!("{node} accepts slot {slot} at {ballot}, and has promised {promised}");
                    self.report("never-accept-below-promise", text)?;
                }
            }

            if let Record::Used(ballot) = &record
                && !self.used.insert(*ballot)
            {
                // A node that runs on an old copy cannot know that it has used this ballot. Only a proposal at it is a
                // violation.
                if self.has_lost_state(node) && self.disk_mut(node).is_old_copy {
                    self.reused.insert(*ballot);
                } else {
                    self.report("use-ballots-once", format!("{node} uses ballot {ballot} a second time"))?;
                }
            }

            self.check_loss_record(node, &record)?;
            self.on_durable(node, &record)?;
            match record {
                Record::Accepted { slot, .. } | Record::Copied { slot, .. } | Record::Learned { slot, .. } => {
                    self.check_quorums_have(slot)?;
                }
                Record::Recovered { config } => self.on_recovered(node, config)?,
                _ => {}
            }
        }
        Ok(())
    }

    /// The record that ends a recovery is durable. Each checkpoint repeats it.
    fn on_recovered(&mut self, node: NodeId, config: u64) -> CheckResult {
        self.recovered(node);
        if !self.recoveries.insert((self.incarnation_of(node), config)) {
            return Ok(());
        }
        self.disk_mut(node).has_just_recovered = true;
        self.stale_copies += u64::from(self.has_stale_copy(node));
        self.check_disk_has_chosen(node)
    }

    /// Whether a record repeats a vote or copy that is durable, as only a repair does.
    pub(super) fn is_vote_on_disk(&self, node: NodeId, record: &Record) -> bool {
        let (Record::Accepted { slot, ballot, entry } | Record::Copied { slot, ballot, entry }) = record else {
            return false;
        };
        self.disks[usize::from(node.0) - 1].held.get(slot) == Some(&(*ballot, entry.crc))
    }

    /// The current incarnation of a node has recovered. An old copy of its directory may hold the same record from an
    /// earlier incarnation, so that one does not count.
    fn recovered(&mut self, node: NodeId) {
        let incarnation = self.incarnation_of(node);
        if self.lost_state.get(&node).is_some_and(|incarnations| !incarnations.contains(&incarnation)) {
            self.lost_state.remove(&node);
        }
    }

    /// Adds a durable record to the checker's view of the node's disk, and counts it if it is a vote.
    fn on_durable(&mut self, node: NodeId, record: &Record) -> CheckResult {
        let disk = self.disk_mut(node);
        match record {
            Record::Promised(ballot) => disk.promised = disk.promised.max(*ballot),
            Record::Used(ballot) => {
                disk.used.insert(*ballot);
            }
            Record::Accepted { slot, ballot, entry } => {
                // A vote also promises its ballot.
                disk.promised = disk.promised.max(*ballot);
                disk.held.insert(*slot, (*ballot, entry.crc));
                return self.count_vote(node, *slot, *ballot, entry);
            }
            Record::Learned { slot, entry } => {
                disk.held.insert(*slot, (Ballot::ZERO, entry.crc));
                disk.learned.insert(*slot);
            }
            Record::Copied { slot, ballot, entry } => {
                disk.promised = disk.promised.max(*ballot);
                // A copied entry is reported in promises like a vote, but does not count as one.
                disk.held.insert(*slot, (*ballot, entry.crc));
            }
            Record::Founded => disk.founded = true,
            Record::Life(incarnation) => {
                disk.incarnation = *incarnation;
                disk.recovered_in = None;
                self.incarnations.entry(node).or_default().insert(*incarnation);
            }
            Record::Recovered { config } => disk.recovered_in = Some(*config),
            Record::Peer { node: peer, incarnation, start } if *peer != node => {
                Rc::make_mut(&mut disk.knows).insert(*peer, incarnation.generation);
                disk.starts.insert(*peer, *start);
            }
            Record::Checkpoint { promised, used, chosen_upto, .. } => {
                disk.promised = disk.promised.max(*promised);
                disk.used.insert(*used);
                disk.marked = disk.marked.max(*chosen_upto);
            }
            Record::ChosenUpto(slot) => disk.marked = disk.marked.max(*slot),
            // An installed snapshot holds everything up to its slot.
            Record::Installed { slot } => disk.base = disk.base.max(*slot),
            Record::Roster(_) | Record::Lease(_) | Record::Peer { .. } => {}
        }
        Ok(())
    }

    /// Counts a durable acceptance as a vote. A quorum of votes at one ballot makes the entry chosen.
    fn count_vote(&mut self, node: NodeId, slot: Slot, ballot: Ballot, entry: &Entry) -> CheckResult {
        self.check_voter(node, ballot.config(), || format!("accepts slot {slot}"))?;
        self.check_slot(node, slot, ballot)?;
        let quorum = self.configurations.quorum(ballot);
        let voter = self.disk_mut(node);
        let generation = voter.incarnation.generation.max(1);
        let knows = Rc::clone(&voter.knows);
        let choice = self.choices + 1;

        let disk = self.slot_mut(slot);
        let place = disk.votes.iter().position(|votes| votes.ballot == ballot);
        let place = place.unwrap_or_else(|| {
            let crc = entry.crc;
            let votes = Vec::new();
            disk.votes.push(Votes { ballot, crc, votes, choice: None });
            disk.votes.len() - 1
        });

        let votes = &mut disk.votes[place];
        if votes.crc != entry.crc {
            let text = format!("{node} accepts {entry} for slot {slot} at {ballot}, others another entry");
            return self.report("one-entry-per-ballot", text);
        }

        let is_known = |vote: &Vote| (vote.node, vote.generation) == (node, generation);
        if votes.votes.iter().any(is_known) {
            return Ok(()); // a restart reads its own votes again
        }
        votes.votes.push(Vote { node, generation, knows });

        // The entry is chosen by the vote that first completes a quorum of this ballot.
        if votes.choice.is_some() || !votes.hold(quorum) {
            return Ok(());
        }
        votes.choice = Some(choice);
        self.choices = choice;

        // A slot may be chosen at several ballots, but always with the same entry.
        match self.chosen(slot) {
            Some((_, chosen)) if chosen.crc == entry.crc && chosen.body == entry.body => Ok(()),
            Some((earlier, chosen)) => {
                let chosen = narrate::entry(chosen);
                let entry = narrate::entry(entry);
                let text = format!("slot {slot}: [{chosen}] is chosen at {earlier}, and [{entry}] at {ballot}");
                fail("one-chosen-entry-per-slot", text)
            }
            None => self.choose(slot, ballot, entry),
        }
    }

    /// Records that `entry` is chosen for `slot`, and extends the chosen prefix of the log as far as it has no gap.
    fn choose(&mut self, slot: Slot, ballot: Ballot, entry: &Entry) -> CheckResult {
        let disk = self.slot_mut(slot);
        (disk.stamp, disk.content) = match body::decode(entry) {
            Ok(decoded) => decoded,
            Err(error) => {
                return fail("entry-body-never-changes", format!("slot {slot}: {entry} cannot be read: {error}"));
            }
        };
        disk.chosen = Some((ballot, entry.clone()));

        if let Some(events) = &mut self.events {
            let text = format!("slot {slot} is chosen at ballot {ballot}: {}", narrate::entry(entry));
            events.push((None, text));
        }

        // Configurations and chains depend on all earlier slots, so they are followed in log order.
        while let Some(next) = self.slots.get(self.chosen_upto.0 as usize).filter(|next| next.chosen.is_some()) {
            self.chosen_upto = self.chosen_upto.next();
            if let Some(next) = self.configurations.on_chosen(self.chosen_upto, next.stamp, &next.content) {
                self.on_configuration(self.chosen_upto, &next)?;
            }
            self.join_chain(self.chosen_upto)?;
        }
        Ok(())
    }

    fn slot(&self, slot: Slot) -> Option<&SlotState> {
        self.slots.get((slot.0 as usize).checked_sub(1)?)
    }

    fn slot_mut(&mut self, slot: Slot) -> &mut SlotState {
        let place = slot.0 as usize - 1;
        if self.slots.len() <= place {
            self.slots.resize_with(place + 1, SlotState::default);
        }
        &mut self.slots[place]
    }

    fn chosen(&self, slot: Slot) -> Option<&(Ballot, Entry)> {
        self.slot(slot)?.chosen.as_ref()
    }

    /// Checks that a node which starts has kept everything that was durable. It starts with these records and with a
    /// snapshot of slot `base` (0: none).
    ///
    /// # Errors
    /// Something that was durable is missing.
    pub(crate) fn on_restart(&mut self, node: NodeId, base: Slot, records: &[Record]) -> CheckResult {
        self.elections.starts(node);

        // The checker's view of the disk is rebuilt from the records. Only what they cannot show is carried over.
        let before = std::mem::take(self.disk_mut(node));
        self.disk_mut(node).written = before.written;
        self.disk_mut(node).log_growth = before.log_growth;
        self.disk_mut(node).lease = before.lease;
        self.disk_mut(node).is_old_copy = before.is_old_copy;
        self.disk_mut(node).image = before.image;
        // An old copy contains votes from before the records of the checker.
        self.disk_mut(node).log_growth.on_write(records, before.written);
        self.disk_mut(node).base = base;

        for record in records {
            if let Record::Used(ballot) = record {
                // The node may never have reported this record as durable. It may then be there or not, so it is only
                // noted.
                self.used.insert(*ballot);
            }
            self.on_durable(node, record)?;
        }

        self.disk_mut(node).told = before.told;
        let knows = self.disk_mut(node).promised;
        if knows < before.told {
            let text =
                format!("{node} sent a promise for {}, but after its restart it knows only {knows}", before.told);
            self.report("promise-survives-restart", text)?;
        }

        let now = self.disk_mut(node);
        if now.promised < before.promised {
            let text = format!("{node} had promised {}, and after its restart {}", before.promised, now.promised);
            return fail("promise-survives-restart", text);
        }

        // A truncated log keeps only the highest used ballot.
        if let Some(ballot) = before.used.last().filter(|last| now.used.last() < Some(last)) {
            return fail("use-ballots-once", format!("{node} had used {ballot}, and its restart knows nothing of it"));
        }

        // An entry above the snapshot may only be replaced by a vote at a higher ballot, or by a learned entry.
        for (slot, (ballot, crc)) in before.held.range(base.next()..) {
            let is_kept = now.held.get(slot).is_some_and(|(kept, kept_crc)| {
                kept > ballot || *kept == Ballot::ZERO || (kept, kept_crc) == (ballot, crc)
            });
            if !is_kept {
                let text = format!("{node} held slot {slot} at {ballot}, and not after its restart");
                return fail("synced-records-survive", text);
            }
        }

        self.check_disk_has_chosen(node)
    }

    /// A node's directory was lost or replaced. Nothing is expected of it any more.
    pub(crate) fn on_disk_loss(&mut self, node: NodeId) {
        let written = self.disk_mut(node).written;
        *self.disk_mut(node) = DiskState { written, log_growth: LogGrowth::new(written), ..DiskState::default() };
        self.any_state_lost = true;
        self.choices_at_loss.insert(node, self.choices);
        let incarnations = self.incarnations.get(&node).cloned().unwrap_or_default();
        self.lost_state.insert(node, incarnations);
        // Ballots without a proposal may be used again: no node has accepted anything at them.
        let proposed: BTreeSet<Ballot> = self.proposed.keys().map(|(_, ballot)| *ballot).collect();
        self.used.retain(|ballot| ballot.node != node || proposed.contains(ballot));
    }
}
