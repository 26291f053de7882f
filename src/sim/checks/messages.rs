//! Checks of messages and notes: each claim must be proven by the sender's disk.

use super::Checks;
use super::verdict::{CheckResult, fail};
use crate::report::narrate;
use synod_engine::machine::Note;
use synod_paxos::message::RecoverAnswer;
use synod_paxos::time::Time;
use synod_paxos::{self as paxos, Ballot, Entry, Message, NodeId, Slot};

impl Checks {
    /// Checks a message that a node sends to a peer: its disk must prove what the message claims. `is_synced`:
    /// everything in its log is durable.
    ///
    /// # Errors
    /// Its disk does not prove the message.
    pub(crate) fn on_send(
        &mut self,
        node: NodeId,
        to: NodeId,
        message: &Message,
        now: Time,
        is_synced: bool,
    ) -> CheckResult {
        self.elections.on_send(node, to, message, now, &self.configurations);
        self.followed.on_send(node, message, now);

        let is_claim = matches!(message, Message::Promise(_) | Message::Accepted { .. } | Message::RecoverAnswer(_));
        if is_claim && !is_synced {
            self.report("sync-before-promise", format!("{node} says {message} while its log is not synced"))?;
        }

        // A message that counts toward a quorum must come from a voter that has recovered.
        let disk = &self.disks[usize::from(node.0) - 1];
        let counts_for_quorum = matches!(
            message,
            Message::Promise(_)
                | Message::Accepted { .. }
                | Message::HeartbeatAck(_)
                | Message::PreVoteAnswer { .. }
                | Message::RecoverAnswer(_)
        );
        // A leader sends no vote, but counts its own.
        if counts_for_quorum || matches!(message, Message::Accept { .. }) {
            self.check_vote_of_image(node, to, message)?;
        }

        let confirmed = match message {
            Message::ReadPosition { confirmation, .. } => confirmation.as_ref().map(|confirmation| confirmation.ballot),
            _ => None,
        };
        let quorum_config = if counts_for_quorum { message.config() } else { None };
        if let Some(config) = quorum_config.or(confirmed.map(Ballot::config)) {
            self.check_voter(node, config, || format!("says {message}"))?;
            let is_entitled = self.configurations.numbered(config).is_some_and(|config| self.is_entitled(node, config));
            if !is_entitled {
                let rule = match message {
                    Message::RecoverAnswer(_) => "recover-from-the-whole",
                    _ => "recover-before-votes",
                };
                return fail(rule, format!("{node} says {message}, and has not recovered"));
            }
        }

        let proves = match message {
            Message::Prepare { ballot, .. } => disk.used.contains(ballot),
            Message::RecoverAnswer(RecoverAnswer { promise, .. }) | Message::Promise(promise) => {
                disk.founded && disk.promised >= promise.ballot
            }
            Message::Accepted { ballot, first, last, .. } => {
                let shows_vote = |slot| disk.shows_vote(Slot(slot), *ballot);
                disk.founded && disk.promised >= *ballot && (first.0..=last.0).all(shows_vote)
            }
            Message::Recover { incarnation, .. } => self.incarnation_of(node) == *incarnation,
            // The reply claims that no higher ballot is promised.
            Message::HeartbeatAck(ack) => disk.promised <= ack.ballot,
            _ => confirmed.is_none_or(|ballot| disk.promised <= ballot),
        };

        if let Message::Promise(promise) = message {
            let told = &mut self.disk_mut(node).told;
            *told = promise.ballot.max(*told);
        }
        if !proves {
            let text = format!("{node} says {message}, and its disk does not prove it");
            self.report("sync-before-promise", text)?;
        }

        self.check_content(node, message, now)
    }

    /// Checks the votes, entries and watermarks that a message of `node` carries against the checker's own records.
    fn check_content(&mut self, node: NodeId, message: &Message, now: Time) -> CheckResult {
        match message {
            Message::RecoverAnswer(RecoverAnswer { promise, .. }) | Message::Promise(promise) => {
                self.check_promise(node, promise)?;
                self.check_watermark(node, message, promise.chosen_upto)
            }
            Message::Accept { ballot, slot, chosen_upto, entry, .. } => {
                self.time.on_entry(*slot, entry, now);
                self.check_upgrade(node, *ballot, *slot, entry, now)?;
                self.check_proposal(node, *slot, *ballot, entry)?;
                self.check_watermark(node, message, *chosen_upto)
            }
            Message::Heartbeat(heartbeat) => self.check_watermark(node, message, heartbeat.chosen_upto),
            Message::HeartbeatAck(ack) => self.check_watermark(node, message, ack.chosen_upto),
            Message::ReadPosition { ask, .. } => {
                let acknowledged = self.acknowledged.by(now);
                self.asked_positions.on_ask(ask, acknowledged);
                Ok(())
            }
            Message::ReadPositionAnswer { ask, chosen_upto, .. } => {
                let least = self.asked_positions.least(ask);
                if *chosen_upto < least {
                    let text =
                        format!("{node} says {message}, but slot {least} was acknowledged before the request was sent");
                    self.report("reads-see-done-writes", text)?;
                }
                self.check_watermark(node, message, *chosen_upto)
            }
            Message::Chosen { first, entries, chosen_upto } => {
                for (slot, entry) in (first.0..).zip(entries) {
                    self.check_chosen(node, Slot(slot), entry)?;
                }
                self.check_watermark(node, message, *chosen_upto)
            }
            _ => Ok(()),
        }
    }

    fn check_watermark(&self, node: NodeId, message: &Message, upto: Slot) -> CheckResult {
        if upto <= self.chosen_upto {
            return Ok(());
        }
        let text = format!(
            "{node} considers slot {} chosen, but no majority accepted it; it sends {message}",
            self.chosen_upto.next()
        );
        fail("chosen-needs-quorum", text)
    }

    pub(super) fn check_chosen(&self, node: NodeId, slot: Slot, entry: &Entry) -> CheckResult {
        match self.chosen(slot) {
            Some((_, chosen)) if chosen.crc == entry.crc && chosen.body == entry.body => Ok(()),
            Some((ballot, chosen)) => {
                let entry = narrate::entry(entry);
                let chosen = narrate::entry(chosen);
                let text = format!(
                    "{node} considers slot {slot} chosen with [{entry}], but [{chosen}] was chosen at {ballot}"
                );
                fail("chosen-needs-quorum", text)
            }
            None => {
                fail("chosen-needs-quorum", format!("{node} considers slot {slot} chosen, but no majority accepted it"))
            }
        }
    }

    /// A promise must list everything that its node has accepted in the range that it covers. The range of its last
    /// part has no end.
    fn check_promise(&self, node: NodeId, promise: &paxos::message::Promise) -> CheckResult {
        let disk = &self.disks[usize::from(node.0) - 1];
        let first = promise.first.max(promise.chosen_upto.next());
        let last = if promise.is_last { Slot(u64::MAX) } else { promise.last };
        if first > last {
            return Ok(());
        }

        // Entries accepted at this same ballot were written after the promise. Learned entries are not votes.
        let voted = |ballot: &Ballot| Ballot::ZERO < *ballot && *ballot < promise.ballot;
        let held = disk.held.range(first..=last);
        for (slot, (ballot, _)) in held.filter(|(_, (ballot, _))| voted(ballot)) {
            let is_listed = promise
                .accepted
                .iter()
                .any(|accepted| accepted.slot == *slot && (accepted.ballot >= *ballot || accepted.chosen));
            if !is_listed {
                let text = format!("{node} says {promise}, and holds slot {slot} at {ballot}");
                self.report("promise-lists-votes", text)?;
            }
        }
        Ok(())
    }

    /// Checks an ACCEPT: one entry for a slot and a ballot, and no other entry for a chosen slot.
    pub(super) fn check_proposal(&mut self, node: NodeId, slot: Slot, ballot: Ballot, entry: &Entry) -> CheckResult {
        if self.reused.contains(&ballot) {
            self.report("use-ballots-once", format!("{node} leads at ballot {ballot} a second time"))?;
        }
        self.check_voter(node, ballot.config(), || format!("proposes slot {slot}"))?;
        self.check_slot(node, slot, ballot)?;

        let first = *self.proposed.entry((slot, ballot)).or_insert(entry.crc);
        if first != entry.crc {
            return fail("one-entry-per-ballot", format!("{node} proposes two entries for slot {slot} at {ballot}"));
        }

        let own = self.disks[usize::from(node.0) - 1].held.get(&slot).copied();
        // Only the first ACCEPT for a slot is checked against the promises. After that, the leader's own vote at this
        // ballot has replaced the one that it knew in phase 1.
        if own.is_none_or(|(accepted_at, _)| accepted_at < ballot) {
            let quorum = self.configurations.quorum(ballot);
            self.unless_ignored(self.elections.check_proposal(slot, ballot, quorum, entry, own))?;
        }

        match self.chosen(slot) {
            Some((earlier, chosen)) if chosen.crc != entry.crc && ballot > *earlier => {
                let text =
                    format!("{node} proposes {entry} for slot {slot} at {ballot}, {chosen} is chosen at {earlier}");
                fail("never-propose-over-chosen", text)
            }
            _ => Ok(()),
        }
    }

    /// A message arrives at a node.
    pub(crate) fn on_receive(&mut self, node: NodeId, from: NodeId, message: &Message) {
        if let Message::Promise(promise) = message {
            self.elections.on_receive(node, from, promise);
        }
    }

    /// A node learns about a new link or a crashed peer: a reason to campaign without waiting.
    pub(crate) fn on_link_change(&mut self, node: NodeId) {
        self.elections.on_link_change(node);
    }

    /// Checks a note of a node: the elections that it reports, and that it raises no alarm without a cause. `local`:
    /// the time of its own clock.
    ///
    /// # Errors
    /// The note accuses a peer without a reason, or reports an election that should not have happened.
    pub(crate) fn on_note(&mut self, node: NodeId, note: &Note, now: Time, local: Time) -> CheckResult {
        if let Note::Paxos(note) = note {
            self.elections.on_note(node, note, now, local, &self.configurations)?;
        }

        let accuses = matches!(note, Note::Paxos(paxos::Note::VoteMissing { .. }));
        match note {
            Note::Paxos(paxos::Note::DigestsDiffer { .. } | paxos::Note::Diverged { .. }) => {
                return fail("no-false-alarm", format!("{node} {note}, and all nodes were equal at equal slots"));
            }
            Note::Paxos(alarm) if alarm.is_alarm() && !accuses => {
                return fail("no-false-alarm", format!("{node} {note}, and every peer keeps the rules"));
            }
            _ => {}
        }

        // A peer may have met the earlier incarnation, and cannot tell that from a lost directory.
        let is_touched = self.choices_at_loss.contains_key(&node) || self.renewed.contains(&node);
        match note {
            Note::LostMemory { .. } if !is_touched => {
                fail("no-false-alarm", format!("{node} {note}, and its memory was never touched"))
            }
            Note::Paxos(paxos::Note::VoteMissing { .. }) if !self.any_state_lost => {
                fail("no-false-alarm", format!("{node} {note}, and nobody's memory was touched"))
            }
            _ => Ok(()),
        }
    }
}
