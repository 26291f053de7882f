//! State loss: how a node detects that it lost durable state, and which new incarnation it takes.
//!
//! Each peer remembers the last incarnation, start and log mark (`marks`) of this node, and sends them in HELLO. If the
//! data directory does not contain them, it is not the one that promised and voted. The node then takes an incarnation of
//! the next generation, with a new token, and recovers with it (`paxos::recovery`). Invariants:
//! * `recover-before-votes`: A node that lost its state does not vote, after a restart either, until a new incarnation
//!   has recovered.
//! * `new-incarnation-is-highest`: The generation of a new incarnation is above all that enough peers remember. Its
//!   record is durable before any peer learns of it.
//! * `confirmed-node-keeps-incarnation`: A node that enough peers confirmed takes no new incarnation when it learns of
//!   a newer one. Another process runs under its id, and one of the two must stop.
//!
//! An old copy must not destroy the evidence against it, so a node that discovers a loss stays silent until it has
//! recorded the loss on disk.
//!
//! An id may have been in use before it was added. A named voter therefore ignores a peer in an earlier configuration
//! that remembers another incarnation of it. That peer cannot have been a witness in this configuration. No test checks
//! this rule.
//!
//! In three cases, a node recovers although it need not:
//!
//! * A new member that restarts before it has the roster takes a new incarnation. If a peer has met only the earlier
//!   one, the member later counts as a lost disk.
//! * If a disk is lost during a change, and the next configuration names the lost incarnation, the node counts as a
//!   lost disk there too, even if it has already recovered in the old configuration.
//! * If only an absent voter remembers a higher generation of a reused id, the added node must recover once more when
//!   that voter returns.

use super::node_info::NodeInfo;
use fastrand::Rng;
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::{Announcement, Incarnation, NodeId, Start};
use synod_proto::voter_code::VoterCode;
use synod_proto::wire::{Record, RosterEntry};

/// Separates tokens and nonces from other random numbers that come from the same seed.
const STREAM: u64 = 0x6d65_6d6f_7279_0001;

/// Whether this node has lost durable state, as far as it knows.
#[derive(Debug)]
pub(in crate::machine) struct StateLoss {
    state: State,
    /// The kind of the loss, while `state` is not whole.
    code: VoterCode,
    /// The newest incarnation of this node that each founded peer remembers, from its HELLO to this process.
    told: BTreeMap<NodeId, Incarnation>,
    /// Peers that remember an incarnation and start that the data directory contains.
    confirmed: BTreeSet<NodeId>,
    /// The current incarnation was founded or has recovered in this process, so peers know it.
    is_known: bool,
    /// The newest generation of this node in votes of other nodes.
    heard: u32,
    /// Peers that have reported what they remember, which may be nothing.
    reported: BTreeSet<NodeId>,
    rng: Rng,
    /// Whether the state was lost at the last call of [`StateLoss::take_new_loss`].
    was_lost: bool,
    /// `recover-before-votes`: the record of lost durable state, until this node takes a new incarnation.
    mark_of_loss: Option<Record>,
    /// The last incarnation that this node took after a loss. The record may not be durable yet.
    taken: Option<Incarnation>,
}

#[derive(Debug)]
enum State {
    /// No peer contradicts the data directory.
    Whole,
    /// The state is lost. `mark` is the number of the record that keeps this fact; 0 if the next start detects it
    /// again.
    Lost { reason: String, mark: u64 },
    /// The record of a new incarnation is not durable yet.
    Takes { reason: String, incarnation: Incarnation, record: u64 },
    /// `confirmed-node-keeps-incarnation`.
    Superseded { reason: String },
}

/// The conclusion from what a peer remembers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Nothing new.
    Fine,
    /// The data directory is not the one that promised and voted.
    Lost,
    /// Another process has taken a newer incarnation.
    Superseded,
}

/// See [`synod_paxos::Membership::witnesses`].
pub(super) fn witnesses_needed(config: &Announcement) -> usize {
    config.voters.len().div_ceil(2)
}

impl StateLoss {
    pub(super) fn new(seed: u64) -> StateLoss {
        StateLoss {
            state: State::Whole,
            code: VoterCode::LostState,
            told: BTreeMap::new(),
            confirmed: BTreeSet::new(),
            is_known: false,
            heard: 0,
            reported: BTreeSet::new(),
            rng: Rng::with_seed(seed ^ STREAM),
            was_lost: false,
            mark_of_loss: None,
            taken: None,
        }
    }

    /// Why this node must not vote; `None` if its state is neither lost nor superseded.
    pub(super) fn lost(&self) -> Option<&str> {
        match &self.state {
            State::Whole => None,
            State::Lost { reason, .. } | State::Takes { reason, .. } | State::Superseded { reason } => Some(reason),
        }
    }

    /// The code for the words of [`StateLoss::lost`].
    pub(in crate::machine) fn code(&self) -> VoterCode {
        self.code
    }

    /// Like [`StateLoss::lost`], but returns each loss once.
    pub(in crate::machine) fn take_new_loss(&mut self) -> Option<String> {
        let reason = self.lost().map(str::to_string);
        let was_lost = std::mem::replace(&mut self.was_lost, reason.is_some());
        if was_lost { None } else { reason }
    }

    /// Whether the state is lost, and this node may take a new incarnation.
    pub(super) fn may_take_incarnation(&self) -> bool {
        matches!(self.state, State::Lost { .. })
    }

    /// Whether no message may be sent, because the record of the loss is not durable yet. A message would make the peer
    /// replace the start that it remembers, which is the only evidence of the loss (`remember-after-first-frame`).
    pub(super) fn is_silent(&self, synced: u64) -> bool {
        match self.state {
            State::Lost { mark, .. } => mark > synced,
            State::Takes { .. } => true,
            State::Whole | State::Superseded { .. } => false,
        }
    }

    /// A founded peer has reported what it remembers of this node.
    pub(super) fn note_report(&mut self, from: NodeId) {
        self.reported.insert(from);
    }

    pub(super) fn has_report_of(&self, peer: NodeId) -> bool {
        self.reported.contains(&peer)
    }

    /// `witnesses-of-one-cluster`: forgets what peers have reported, and a loss that only their reports show.
    pub(super) fn forget_reports(&mut self) {
        self.told.clear();
        self.confirmed.clear();
        self.reported.clear();
        if self.mark_of_loss.is_none() {
            self.state = State::Whole;
        }
    }

    /// The peers whose reports count towards a new incarnation, and how many are needed. A learner has no votes to
    /// recover, so any peer will do, if it still knows its cluster (`is_founded_learner`).
    pub(super) fn witnesses(&self, config: &Announcement, is_founded_learner: bool) -> (Vec<NodeId>, usize) {
        let reported = self.reported.iter().copied();
        if is_founded_learner {
            (reported.collect(), 1)
        } else {
            (reported.filter(|peer| config.voters.contains(peer)).collect(), witnesses_needed(config))
        }
    }

    /// A founded peer remembers the incarnation `told`. `own`: the current incarnation. `is_own_start`: whether the
    /// data directory contains the start that the peer remembers. `config`: the newest that this node has heard of.
    fn hear(
        &mut self,
        from: NodeId,
        told: Incarnation,
        is_own_start: bool,
        own: Incarnation,
        config: &Announcement,
    ) -> Verdict {
        let highest = self.told.entry(from).or_insert(told);
        *highest = (*highest).max(told);
        let is_own = told == own && is_own_start;
        if is_own {
            self.confirmed.insert(from);
        }
        match self.judge(own, config) {
            Verdict::Fine if told == own && !is_own => self.if_whole(Verdict::Lost),
            verdict => verdict,
        }
    }

    /// The current incarnation was founded, or recovers, in this process.
    pub(in crate::machine) fn confirm(&mut self) {
        self.is_known = true;
    }

    /// How many more peers must confirm the state until a majority of `voters` has, this node included. Until then,
    /// the data directory may be an old copy.
    pub(super) fn unconfirmed_by(&self, voters: &[NodeId]) -> usize {
        if self.is_known {
            return 0;
        }
        let confirmed = voters.iter().filter(|node| self.confirmed.contains(node));
        (voters.len() / 2).saturating_sub(confirmed.count())
    }

    /// A vote of another node names this `generation` of this node.
    fn hear_generation(&mut self, generation: u32, own: Incarnation, config: &Announcement) -> Verdict {
        self.heard = self.heard.max(generation);
        self.judge(own, config)
    }

    /// Compares the current incarnation with those that other nodes remember. Another incarnation of the same
    /// generation is a conflict: this node takes the next generation. For a newer one, see
    /// `confirmed-node-keeps-incarnation`.
    fn judge(&self, own: Incarnation, config: &Announcement) -> Verdict {
        let others = self.told.values().filter(|told| **told != own);
        let highest = others.map(|told| told.generation).max().unwrap_or_default();
        let highest = if self.heard > own.generation { highest.max(self.heard) } else { highest };

        // An id may have been used before it was added again, and only some peers remember its old generation. So a
        // higher generation proves that another process is running only if a peer has first confirmed this incarnation,
        // and then reported the higher one.
        let is_replaced_at = |peer| self.told.get(peer).is_some_and(|told| told.generation > own.generation);
        let is_replaced = config.number <= 1 || self.confirmed.iter().any(is_replaced_at);

        if highest > own.generation && self.confirmed.len() >= witnesses_needed(config) && is_replaced {
            self.if_whole(Verdict::Superseded)
        } else if highest >= own.generation {
            self.if_whole(Verdict::Lost)
        } else {
            Verdict::Fine
        }
    }

    /// Returns `verdict`, or `Fine` if the state is lost already.
    fn if_whole(&self, verdict: Verdict) -> Verdict {
        match self.state {
            State::Whole => verdict,
            State::Lost { .. } | State::Takes { .. } | State::Superseded { .. } => Verdict::Fine,
        }
    }

    /// The state is lost. `mark` is the number of the record that keeps this fact, or 0.
    pub(super) fn lose(&mut self, reason: String, mark: u64) {
        self.leave_whole(VoterCode::LostState, State::Lost { reason, mark });
    }

    /// `confirmed-node-keeps-incarnation`.
    fn supersede(&mut self, reason: String) {
        self.leave_whole(VoterCode::Superseded, State::Superseded { reason });
    }

    /// Only the first cause counts.
    fn leave_whole(&mut self, code: VoterCode, state: State) {
        if matches!(self.state, State::Whole) {
            self.code = code;
            self.state = state;
        }
    }

    /// The incarnation to take, once enough [witnesses](StateLoss::witnesses) have sent what they remember.
    pub(super) fn next_incarnation(&mut self, own: Incarnation, roster: &[RosterEntry], node: NodeId) -> Incarnation {
        let founded = roster.iter().find(|entry| entry.node == node);
        let known = self.told.values().chain(founded.map(|entry| &entry.incarnation));
        let highest = known.map(|life| life.generation).max().unwrap_or_default();
        Incarnation { generation: highest.max(own.generation).max(self.heard) + 1, token: self.rng.u64(..) }
    }

    /// Takes a new incarnation, which the record with the number `record` keeps.
    pub(super) fn take(&mut self, incarnation: Incarnation, record: u64) {
        self.taken = Some(incarnation);
        self.mark_of_loss = None;
        if let State::Lost { reason, .. } = &mut self.state {
            let reason = std::mem::take(reason);
            self.state = State::Takes { reason, incarnation, record };
        }
    }

    /// The new incarnation, once its record is durable. The node must recover before it votes.
    pub(super) fn begun(&mut self, synced: u64) -> Option<Incarnation> {
        match self.state {
            State::Takes { incarnation, record, .. } if record <= synced => {
                self.state = State::Whole;
                self.confirmed.clear();
                Some(incarnation)
            }
            _ => None,
        }
    }

    /// A record shows that the node took a new incarnation after the loss.
    pub(super) fn recover_incarnation(&mut self, incarnation: Incarnation) {
        self.taken = Some(incarnation);
        self.mark_of_loss = None;
        self.state = State::Whole;
    }

    /// A new random number for each recovery.
    pub(in crate::machine) fn nonce(&mut self) -> u64 {
        self.rng.u64(..)
    }

    /// Compares the incarnation and start that a peer remembers with the data directory. Returns the record to write if
    /// only the start is missing. `written`: the number of the last record.
    pub(super) fn check_remembered(
        &mut self,
        from: NodeId,
        told: Incarnation,
        start: Option<Start>,
        info: &NodeInfo,
        config: &Announcement,
        written: u64,
    ) -> Option<Record> {
        let own = info.incarnation;
        let is_own_start = start.is_none_or(|start| start == info.start || info.past_starts.contains(&start));
        match self.hear(from, told, is_own_start, own, config) {
            Verdict::Fine => None,
            Verdict::Superseded => {
                self.supersede(format!(
                    "{from} knows a newer incarnation of this node, {told}: another process runs under this id; \
                     stop one of the two"
                ));
                None
            }
            Verdict::Lost if told != own => {
                self.lose(
                    format!(
                        "{from} remembers this node with incarnation {told}, not {own}: the data directory was lost or replaced"
                    ),
                    0,
                );
                None
            }
            // The incarnation is right, but the start is missing. The peer will remember the current start from now on,
            // so a record must keep the fact of the loss.
            Verdict::Lost => {
                let start = start.unwrap_or_default();
                let reason = format!(
                    "{from} remembers start {start} of this node, which is not in its data directory: this is an old copy, \
                     or two processes run on copies of one"
                );
                self.lose(reason, written + 1);
                Some(self.mark_loss(info, start))
            }
        }
    }

    /// Votes of other nodes name a `generation` above `own`. Returns whether this node is lost or superseded because of that.
    pub(super) fn check_generation(&mut self, generation: u32, own: Incarnation, config: &Announcement) -> bool {
        let reason =
            format!("other nodes' votes name generation {generation} of this node, but its own is {}", own.generation);
        match self.hear_generation(generation, own, config) {
            Verdict::Fine => return false,
            Verdict::Lost => self.lose(reason, 0),
            Verdict::Superseded => {
                let advice = "another process runs under this id; stop one of the two";
                self.supersede(format!("{reason}: {advice}"));
            }
        }
        true
    }

    /// The record that keeps a loss across restarts: a peer record about this node itself, with the missing `start`.
    pub(super) fn mark_loss(&mut self, info: &NodeInfo, start: Start) -> Record {
        let mark = Record::Peer { node: info.node, incarnation: info.incarnation, start };
        self.mark_of_loss = Some(mark.clone());
        mark
    }

    /// Recovers such a record. A start with the counter 0 stands for a damaged log.
    pub(super) fn recover_mark(&mut self, record: Record, start: Start) {
        self.mark_of_loss = Some(record);
        let code = if start.counter == 0 { VoterCode::LogSetAside } else { VoterCode::LostState };
        let reason = match code {
            VoterCode::LogSetAside => "its log was damaged, and is set aside",
            _ => "an earlier start detected that this data directory is not the one that voted",
        };
        self.leave_whole(code, State::Lost { reason: reason.into(), mark: 0 });
    }

    pub(super) fn mark_of_loss(&self) -> Option<&Record> {
        self.mark_of_loss.as_ref()
    }

    /// The last incarnation that this node took after a loss.
    pub(super) fn taken(&self) -> Option<Incarnation> {
        self.taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);
    const N3: NodeId = NodeId(3);

    fn voters(count: u16) -> Vec<NodeId> {
        (1..=count).map(NodeId).collect()
    }

    fn three() -> Announcement {
        Announcement::founding(voters(3))
    }

    fn life(generation: u32, token: u64) -> Incarnation {
        Incarnation { generation, token }
    }

    #[test]
    fn a_lost_memory_takes_the_next_generation_once_enough_peers_were_heard() {
        let mut memory = StateLoss::new(1);
        let own = life(1, 10);
        assert_eq!(memory.hear(N1, life(4, 44), false, own, &three()), Verdict::Lost);
        memory.note_report(N1);
        memory.lose("n1 remembers another".into(), 7);
        assert!(memory.is_silent(6) && !memory.is_silent(7));
        assert_eq!(memory.witnesses(&three(), false), (vec![N1], 2));
        assert_eq!(memory.hear(N2, life(2, 22), false, own, &three()), Verdict::Fine);
        memory.note_report(N2);
        assert_eq!(memory.witnesses(&three(), false), (vec![N1, N2], 2));
        let next = memory.next_incarnation(own, &[], N3);
        assert_eq!(next.generation, 5);
        memory.take(next, 9);
        assert!(memory.lost().is_some() && memory.begun(8).is_none());
        assert_eq!(memory.begun(9), Some(next));
        assert_eq!(memory.lost(), None);
    }

    #[test]
    fn a_memory_counts_as_confirmed_once_a_majority_knows_it() {
        let own = life(1, 10);
        let mut memory = StateLoss::new(1);
        assert_eq!(memory.unconfirmed_by(&voters(1)), 0, "a cluster of one has nobody to ask");
        assert_eq!((memory.unconfirmed_by(&voters(3)), memory.unconfirmed_by(&voters(5))), (1, 2));
        memory.hear(N1, own, false, own, &three());
        assert_eq!(memory.unconfirmed_by(&voters(3)), 1, "the start is not its own");
        memory.hear(N2, own, true, own, &three());
        assert_eq!((memory.unconfirmed_by(&voters(3)), memory.unconfirmed_by(&voters(5))), (0, 1));
        memory.confirm();
        assert_eq!(memory.unconfirmed_by(&voters(5)), 0);
    }

    #[test]
    fn one_generation_with_two_tokens_is_a_conflict_and_the_next_is_taken() {
        let mut memory = StateLoss::new(1);
        let own = life(2, 20);
        memory.hear(N1, own, true, own, &three());
        memory.hear(N2, own, true, own, &three());
        assert_eq!(memory.hear(N3, life(2, 21), false, own, &three()), Verdict::Lost);
    }

    #[test]
    fn a_confirmed_memory_that_hears_of_a_newer_life_takes_none_itself() {
        let own = life(1, 10);
        let mut memory = StateLoss::new(1);
        memory.hear(N1, own, true, own, &three());
        memory.hear(N2, own, true, own, &three());
        assert_eq!(memory.hear(N3, life(2, 21), false, own, &three()), Verdict::Superseded);
        let mut stranger = StateLoss::new(1);
        assert_eq!(stranger.hear_generation(2, own, &three()), Verdict::Lost, "nobody confirmed it");
    }
}
