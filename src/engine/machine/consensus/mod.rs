//! This node as a party to the agreement: its replica, its identity and its log clock, which share one log and one outbox.
//!
//! The other components read it, and a leader's propose entries through it. It knows none of them. Invariant:
//! * `sync-before-promise`: Every record has a number in the one log, and nothing that claims a record leaves before
//!   the record is synced.
//!
//! This file has the records, from their recovery to their sync. `peers` has what other nodes send, and `queries` what
//! the event loop asks.
//!
//! Not here: the meaning of chosen entries (`applying`), and clients (`clients`).

mod peers;
mod queries;

use super::founding_values::FoundingValues;
use super::identity::{Identity, Records};
use super::io::{Directive, Note, Settings};
use super::log_time::Timekeeper;
use super::translate;
use crate::kv::State;
use synod_paxos::time::{Boottime, Time};
use synod_paxos::{Incarnation, Membership, NodeId, Outbox, Output, Replica, Slot};
use synod_proto::wire::Record;
use synod_proto::wire::message::ErrorCode;

/// The replica, identity and log clock of a node.
#[derive(Debug)]
pub struct Consensus {
    pub(super) replica: Replica,
    pub(super) identity: Identity,
    pub(super) time: Timekeeper,
    pub(super) founding_values: FoundingValues,
    pub(super) out: Outbox,
    pub(super) node: NodeId,
    /// See [`Settings`].
    part_bytes: usize,
    /// When this process took its current configuration.
    switched_at: Time,
    /// Why this node can store nothing any more.
    stranded: Option<String>,
    /// The slot of the snapshot that this process started from; 0: none.
    restored: Slot,
    /// Up to this slot, the recovered log shows for each entry that the log holds it or that it is no longer needed.
    log_proves: Slot,
}

impl Consensus {
    pub(super) fn new(settings: &Settings) -> Consensus {
        // With `--join`, the node knows only itself until it has a roster.
        let alone = settings.nodes.is_empty().then_some(settings.node);
        let membership = Membership::founding(settings.nodes.iter().copied().chain(alone)).under(settings.rules);
        assert!(membership.contains(settings.node), "{} is not among its own cluster's nodes", settings.node);

        Consensus {
            identity: Identity::new(settings),
            time: Timekeeper::new(settings),
            founding_values: FoundingValues::new(settings),
            replica: Replica::new(settings.replica_config(membership)),
            out: Outbox::default(),
            node: settings.node,
            part_bytes: settings.part_bytes,
            switched_at: Time::ZERO,
            stranded: None,
            restored: Slot::ZERO,
            log_proves: Slot::ZERO,
        }
    }

    /// Starts after the snapshot that `state` was loaded from, before any record is recovered.
    pub(super) fn restore(&mut self, state: &State) {
        self.restored = state.applied();
        self.skip_to(state);
    }

    /// The log continues after the last slot of `state`.
    pub(super) fn skip_to(&mut self, state: &State) {
        self.replica.skip_to(state.applied(), state.log_time());
        self.replica.note_digest(state.applied(), state.digest());
    }

    /// Hands a record from the disk to the replica or the identity.
    pub(super) fn recover(&mut self, record: Record) {
        match &record {
            Record::ChosenUpto(slot) | Record::Checkpoint { chosen_upto: slot, .. } | Record::Installed { slot } => {
                self.log_proves = self.log_proves.max(*slot);
            }
            _ => {}
        }

        for part in translate::parts(record) {
            if let Record::Life(incarnation) = &part {
                self.replica.begin_incarnation(*incarnation);
            }
            match translate::write(part) {
                Ok(write) => self.replica.recover(write),
                // The record is not one of the replica, so it belongs to the identity.
                Err(record) => self.identity.recover(record),
            }
        }
    }

    /// `one-id-one-store`: gives a directory without a roster another incarnation, before the start.
    pub(super) fn renew_incarnation(&mut self, incarnation: Incarnation) {
        self.identity.renew_incarnation(incarnation);
        self.replica.replace_first_incarnation(incarnation);
    }

    /// All records are recovered. [`Consensus::follow_configuration`] and [`Consensus::start`] follow.
    pub(super) fn end_recovery(&mut self, now: Time, state: &State, directives: &mut Vec<Directive>) {
        // Clients that have waited for the start get their HELLO before the first turn reads the clock.
        self.identity.note_log(state.version(), state.log_time());
        self.identity.synced(0);
        for (node, peer) in self.identity.peers.known_peers() {
            self.replica.know(node, peer.incarnation);
        }
        self.update_peers(now, directives);
    }

    /// Begins to take part.
    pub(super) fn start(&mut self, now: Time, state: &State, directives: &mut Vec<Directive>) {
        self.replica.start(now);
        self.replica.note_digest(state.applied(), state.digest());
        self.recover_if_needed(now);
        let records = self.identity.start(self.out.written());
        self.append(records, state, directives);
        // `snapshot-covers-prefix`: the log may lack entries up to the slot of the snapshot, and records that from now on.
        if self.restored > self.log_proves {
            self.append(vec![Record::Installed { slot: self.restored }], state, directives);
        }
    }

    /// A turn begins.
    pub(super) fn on_clock(&mut self, now: Time, clock: Boottime, unix_ms: u64, state: &State) {
        self.time.on_turn(now, clock, unix_ms, state);
        if self.replica.tick_clock(now, clock) {
            self.time.on_suspend();
        }
    }

    /// The log was read again, for an acceptor that restarts.
    pub(super) fn on_reread(&mut self, records: Vec<Record>, more: bool) {
        let parts = records.into_iter().flat_map(translate::parts);
        let writes = parts.filter_map(|record| translate::write(record).ok());
        self.replica.on_reread(writes, more, &mut self.out);
    }

    pub(super) fn on_synced(&mut self, now: Time, up_to: u64, directives: &mut Vec<Directive>) {
        self.out.note_synced(up_to);
        let has_news = self.identity.synced(up_to);
        self.begin_incarnation(now, directives);
        for (node, incarnation) in self.identity.peers.newly_durable(up_to) {
            self.replica.know(node, incarnation);
        }
        if has_news {
            self.send_roster(self.identity.links.connected().iter().copied(), directives);
        }
    }

    /// After any input: connections and the right to vote follow the identity, and messages whose records are durable leave.
    #[inline]
    pub(super) fn after_input(&mut self, now: Time, state: &State, directives: &mut Vec<Directive>) {
        self.update_peers(now, directives);
        self.check_own_state(now, state, directives);
        self.replica.release(now, &mut self.out);
    }

    // Lost durable state.

    /// Stops this node from voting as soon as an input shows that its data directory is not the one that voted before.
    fn check_own_state(&mut self, now: Time, state: &State, directives: &mut Vec<Directive>) {
        let generation = self.replica.own_generation_seen();
        let records = self.identity.on_own_generation(generation, self.out.written());
        self.append(records, state, directives);
        if self.replica.recovery().is_some() {
            self.identity.state_loss.confirm(); // it votes only once peers have answered this incarnation
        }

        if let Some(reason) = self.identity.state_loss.take_new_loss() {
            self.drain(state, directives);
            directives.push(Directive::Note(Note::LostMemory { reason }));
            self.replica.on_state_lost(now, &mut self.out);
            for peer in self.identity.peers_without_report() {
                let detail = "this node has lost its state, and asks what its peers remember".into();
                directives.push(Directive::Refuse { peer, code: ErrorCode::Replaced, detail });
            }
        }

        let may_vote = self.identity.is_founded() && self.identity.lost_state().is_none() && self.stranded.is_none();
        self.replica.set_may_vote(may_vote);
    }

    /// A voter whose incarnation the configuration does not name asks its peers what an earlier one may have promised.
    fn recover_if_needed(&mut self, now: Time) {
        if self.replica.must_recover() && self.identity.lost_state().is_none() {
            self.replica.begin_recovery(now, self.identity.state_loss.nonce(), &mut self.out);
        }
    }

    /// A new incarnation is durable: this node goes by it from now on, on new connections, and recovers what it may
    /// have promised before.
    fn begin_incarnation(&mut self, now: Time, directives: &mut Vec<Directive>) {
        let Some(incarnation) = self.identity.begin_incarnation() else {
            return;
        };
        self.replica.begin_incarnation(incarnation);
        self.identity.state_loss.confirm();
        self.recover_if_needed(now);
        directives.extend(self.identity.dial_list().keys().map(|peer| Directive::Refuse {
            peer: *peer,
            code: ErrorCode::Replaced,
            detail: format!("this node starts over as incarnation {incarnation}"),
        }));
    }

    /// No record will become durable again (`exit-keeps-data`): this node neither votes nor leads from now on.
    pub(super) fn strand(&mut self, now: Time, reason: String) {
        self.stranded = Some(reason);
        self.replica.on_state_lost(now, &mut self.out);
    }

    // Records and messages.

    /// `sync-before-promise`: records that are not the replica's take their numbers in the same log.
    pub(super) fn append(&mut self, records: Records, state: &State, directives: &mut Vec<Directive>) {
        if records.is_empty() {
            return;
        }
        self.drain(state, directives);
        for record in records {
            self.out.count_record(record.body().map_or(0, |body| body.len()));
            directives.push(Directive::Append(record));
        }
    }

    /// Moves what the replica wants done to the directives.
    #[inline]
    pub(super) fn drain(&mut self, state: &State, directives: &mut Vec<Directive>) {
        if !self.out.is_empty() {
            let identity = &self.identity;
            let bytes_max = self.part_bytes;
            for mut output in self.out.drain() {
                if let Output::Send { message, .. } = &mut output {
                    self.time.on_send(message, state);
                }
                directives.extend(translate::directive(output, identity, bytes_max));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::testing::Parts;
    use synod_paxos::{Ballot, Message};
    use synod_proto::wire::RosterEntry;
    use synod_proto::wire::hello::Base;

    #[test]
    fn the_only_voter_is_founded_only_once_its_records_are_synced() {
        let mut parts = Parts::of(1);
        parts.start();
        let appended = parts.directives.iter().filter(|directive| matches!(directive, Directive::Append(_)));
        assert_eq!(appended.count() as u64, parts.consensus.last_record(), "each record has a number");
        assert!(!parts.consensus.identity.is_founded());
        parts.sync();
        assert!(parts.consensus.identity.is_founded() && parts.consensus.replica.is_voting());
    }

    #[test]
    fn a_start_from_a_snapshot_is_recorded_unless_the_log_proves_its_slot() {
        for is_proven in [false, true] {
            let mut parts = Parts::of(1);
            let state = Parts::leading().state;
            let slot = state.applied();
            parts.consensus.restore(&state);
            parts.state = state;
            if is_proven {
                parts.consensus.recover(Record::Installed { slot });
            }
            parts.start();
            let is_mark =
                |directive: &_| matches!(directive, Directive::Append(Record::Installed { slot: at }) if *at == slot);
            assert_eq!(parts.directives.iter().any(is_mark), !is_proven);
        }
    }

    #[test]
    fn lost_node_reconnects_to_peers_that_greeted_it_unfounded() {
        let mut parts = Parts::of(3);
        let ids = parts.settings.nodes.clone();
        let incarnation = parts.settings.incarnation;
        let roster = Vec::from_iter(ids.iter().map(|&node| RosterEntry { node, incarnation, base: Base::default() }));
        let founding = [Record::Roster(roster), Record::Founded];
        for record in founding.clone() {
            parts.consensus.recover(record);
        }
        parts.start();

        let Parts { consensus, state, directives, now, .. } = &mut parts;
        for (peer, records) in [(NodeId(2), &founding[..]), (NodeId(3), &[])] {
            let mut identity = Identity::new(&Settings::new(peer, ids.clone()));
            for record in records {
                identity.recover(record.clone());
            }
            consensus.on_hello(peer, &identity.hello_to(Some(consensus.node)), false, state, directives);
            consensus.on_link_up(peer, directives);
        }

        let forgotten = Message::Forgotten { incarnation, ballot: Ballot::ZERO, slot: Slot(1) };
        consensus.on_message(*now, NodeId(2), forgotten, true, state, directives);
        consensus.after_input(*now, state, directives);
        let closed = directives.iter().filter_map(|directive| match directive {
            Directive::Refuse { peer, .. } => Some(*peer),
            _ => None,
        });
        assert_eq!(Vec::from_iter(closed), [NodeId(3)]);
    }

    #[test]
    fn a_stranded_node_neither_leads_nor_votes() {
        let mut parts = Parts::leading();
        parts.consensus.strand(parts.now, "its disk has failed".into());
        parts.sync();
        assert!(!parts.consensus.replica.role().keeps_clients() && !parts.consensus.replica.is_voting());
    }
}
