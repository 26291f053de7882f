//! Messages and events in a learner's words, and why a receiver reacted as it did.
//!
//! An explanation describes what the replica did, from its state before and after the message. So it stays true when a
//! rule is switched off. Where that makes the replica go wrong, the explanation names the mistake instead of a reason.
//!
//! Not here: what each kind of message means (`synod_gateway::trace::words`).

use super::entries::value_of;
use super::records::{Fate, MessageRecord, Tone};
use std::cmp::Ordering;
use synod_paxos::message::AcceptedEntry;
use synod_paxos::rules::Rules;
use synod_paxos::{Ballot, Entry, EntryKind, Message, NodeId, Note, Replica, Role, Slot};

/// Maximum number of entries that one list names.
const LISTED_MAX: usize = 4;

/// A message has arrived.
pub(super) struct Reaction<'a> {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) before: &'a Replica,
    pub(super) after: &'a Replica,
    /// All messages so far, including this one.
    pub(super) earlier: &'a [MessageRecord],
    /// What the receiver sent at once, without waiting for its disk. That includes what it had no connection for.
    pub(super) answers: &'a [MessageRecord],
    /// The receiver has a connection to the sender.
    pub(super) can_answer: bool,
    /// The script holds the receiver's sync back.
    pub(super) awaits_sync: bool,
    pub(super) rules: Rules,
}

impl Reaction<'_> {
    pub(super) fn explain(&self, kind: &str, message: Option<&Message>) -> String {
        let reaction = match message {
            Some(Message::Accept { .. }) if self.answer("NACK").is_some() && !self.rules.ballots => {
                "refuses with a NACK: without ballots, it keeps to the proposal that came first.".into()
            }
            Some(message) if self.answer("NACK").is_some() => format!(
                "refuses with a NACK: it has promised {}, and {} is lower.",
                self.before.promised(),
                message.ballot().unwrap_or_default()
            ),
            Some(Message::Prepare { .. } | Message::Accept { .. } | Message::PreVote { .. })
                if !self.before.is_voting() =>
            {
                match self.before.acceptor() {
                    None => "does not answer: its acceptor is down.".into(),
                    Some(_) => "does not answer: it may not vote at the moment.".into(),
                }
            }
            Some(Message::Prepare { ballot, from_slot, .. }) => self.on_prepare(*ballot, *from_slot),
            Some(Message::Promise(promise)) => self.on_promise(promise.ballot),
            Some(Message::Accept { ballot, slot, entry, .. }) => self.on_accept(*ballot, *slot, entry),
            Some(Message::Accepted { ballot, first, last, .. }) if first < last => {
                format!(
                    "{} The message has votes for the slots {first} to {last}.",
                    self.on_accepted(*ballot, *first, *last)
                )
            }
            Some(Message::Accepted { ballot, first, last, .. }) => self.on_accepted(*ballot, *first, *last),
            Some(Message::Nack { ballot, promised }) => self.on_nack(*ballot, *promised),
            Some(Message::PreVote { .. }) => self.on_pre_vote(),
            Some(Message::PreVoteAnswer { granted, .. }) => self.on_pre_vote_answer(*granted),
            Some(Message::Heartbeat(beat)) if self.after.leader() == Some(beat.ballot) => {
                format!("follows ballot {}, and restarts its election timer.", beat.ballot)
            }
            Some(Message::Heartbeat(_)) => "ignores it: it knows of a higher ballot.".into(),
            Some(Message::HeartbeatAck(ack)) if self.before.role() == Role::Leader(ack.ballot) => {
                format!("notes that node {} still follows it.", self.from.0)
            }
            Some(Message::HeartbeatAck(ack)) => format!("ignores it: it no longer leads at {}.", ack.ballot),
            Some(Message::Fetch { .. }) => {
                "sends the chosen entries that it has. They never change, so any node may.".into()
            }
            Some(Message::Chosen { .. }) => "needs no vote for entries that are chosen already.".into(),
            Some(Message::ReadPosition { .. }) => self.on_read_position(),
            Some(Message::ReadPositionAnswer { chosen_upto, .. }) if self.rules.ask_for_position => {
                format!("may answer its waiting reads once it has applied slot {chosen_upto}.")
            }
            Some(Message::ReadPositionAnswer { chosen_upto, .. }) => {
                format!("learns that a read needs slot {chosen_upto}, but it wrongly does not wait for that.")
            }
            Some(Message::Recover { .. }) => self.on_recover(),
            Some(Message::RecoverAnswer(_)) if self.before.is_voting() => {
                "votes again already, and needs no more answers.".into()
            }
            Some(Message::RecoverAnswer(_)) => {
                format!("notes what node {} has promised and accepted, in place of its own lost state.", self.from.0)
            }
            Some(Message::Forgotten { .. }) => "is told that it has forgotten one of its votes.".into(),
            Some(Message::HandOver { .. }) => "is asked to campaign at once, because the leader is leaving.".into(),
            Some(Message::Release { ballot }) => format!("need not wait for the lease of {ballot}, which is given up."),
            Some(Message::Pause { .. }) => format!("notes how long node {} may be silent.", self.from.0),
            None => self.on_other(kind),
        };
        format!("Node {} {reaction}{}{}", self.to.0, self.consequences(message), self.connection_note())
    }

    /// A sentence that says why the diagram has no arrow for the answer. It is empty if there is a connection.
    fn connection_note(&self) -> String {
        match self.answers.iter().find(|answer| answer.to == self.from.0) {
            Some(answer) if !self.can_answer => {
                format!(" Its {} is lost, because it has no connection to node {}.", answer.kind, answer.to)
            }
            _ => String::new(),
        }
    }

    fn answer(&self, kind: &str) -> Option<&MessageRecord> {
        self.answers.iter().find(|answer| answer.kind == kind)
    }

    fn quorum(&self) -> usize {
        self.after.membership().quorum()
    }

    /// The words for the receiver's quorum. They point out the mistake if it is not a majority.
    fn a_quorum(&self) -> &'static str {
        let is_majority = 2 * self.quorum() > self.after.membership().voters().len();
        if is_majority { "a quorum" } else { "which it wrongly takes for a quorum" }
    }

    /// The messages of this kind that the receiver has sent before, even if it no longer remembers them.
    fn sent(&self, kind: &'static str) -> impl Iterator<Item = &MessageRecord> {
        self.earlier.iter().filter(move |message| message.from == self.to.0 && message.kind == kind)
    }

    /// Sentences on the side effects that any message of another proposer may have, such as that the receiver stops
    /// leading.
    fn consequences(&self, message: Option<&Message>) -> String {
        let mut text = String::new();
        if matches!(message, Some(Message::Promise(_) | Message::Accepted { .. } | Message::Nack { .. })) {
            return text;
        }

        match (self.before.role(), self.after.role()) {
            (Role::Leader(_), Role::Follower) => text += " It stops leading.",
            (Role::Candidate { .. }, Role::Follower) => text += " It gives up its own campaign.",
            _ => {}
        }

        let chosen_upto = self.after.learner().chosen_upto();
        if let Some(mistake) = message.and_then(|message| self.wrongly_learned(message)) {
            text += &mistake;
        } else if chosen_upto > self.before.learner().chosen_upto() {
            text += &format!(" It now takes all slots up to {chosen_upto} as chosen.");
        }
        if self.answer("FETCH").is_some() {
            text += " It lacks chosen entries, and asks for them.";
        }
        text
    }

    /// Describes the mistake if a watermark makes the receiver take an entry as chosen for which it voted at another
    /// ballot. That can happen only with the rule `compare_ballots` switched off.
    fn wrongly_learned(&self, message: &Message) -> Option<String> {
        let has_watermark = matches!(message, Message::Accept { .. } | Message::Heartbeat(_));
        if !has_watermark || self.rules.compare_ballots {
            return None;
        }

        let ballot = message.ballot()?;
        let before = self.before.learner();
        let after = self.after.learner();
        let mut votes = self.before.acceptor()?.votes_from(before.chosen_upto().next());
        let (slot, vote) = votes.find(|(slot, vote)| {
            vote.ballot != ballot && !before.knows(*slot) && after.entry(*slot) == Some(&vote.entry)
        })?;

        let value = named(&vote.entry);
        let voted_at = vote.ballot;
        Some(format!(
            " It wrongly takes {value} as chosen for slot {slot}: it accepted that at {voted_at}, not at {ballot}."
        ))
    }

    /// A sentence that says when the receiver sends its promise or vote. It is empty unless the script holds the sync
    /// back.
    fn sync_note(&self, kind: &str) -> String {
        match (self.awaits_sync, self.answer(kind)) {
            (false, _) => String::new(),
            (true, None) => format!(" Its {kind} waits until the sync has finished."),
            (true, Some(_)) => format!(" It wrongly sends its {kind} before the sync has finished."),
        }
    }

    fn on_prepare(&self, ballot: Ballot, from_slot: Slot) -> String {
        let promised = self.before.promised();
        if self.after.promised() != ballot {
            return "does not answer: a lease binds it to another leader, or the ballot is of other members.".into();
        }

        let reason = match promised {
            Ballot::ZERO => "it had promised nothing yet".into(),
            _ if promised == ballot => "it had promised that very ballot already".into(),
            _ => format!("that is higher than its promise {promised}"),
        };

        let votes = self.after.acceptor().into_iter();
        let votes = votes.flat_map(|acceptor| acceptor.votes_from(from_slot));
        let votes = votes.map(|(slot, vote)| format!("{} in slot {slot} at {}", named(&vote.entry), vote.ballot));
        let chosen_upto = self.after.learner().chosen_upto();
        let report = match listed(votes.collect()) {
            Some(votes) => format!("It reports what it has accepted: {votes}."),
            None if chosen_upto >= from_slot => format!("It reports that all slots up to {chosen_upto} are chosen."),
            None if self.sent("ACCEPTED").any(|vote| vote.slot >= Some(from_slot)) => {
                "It reports no vote, although it has voted: it has forgotten that.".into()
            }
            None => format!("It has accepted nothing from slot {from_slot} on."),
        };

        format!("promises {ballot}, because {reason}. {report}{}", self.sync_note("PROMISE"))
    }

    /// Explains how a proposer reacts to a promise of `ballot`, and what it must propose if it now leads.
    fn on_promise(&self, ballot: Ballot) -> String {
        let Some((_, had)) = self.before.promise_count().filter(|(own, _)| *own == ballot) else {
            return if self.before.role() == Role::Leader(ballot) {
                "leads already: a quorum had promised before, and it does not wait for the others.".into()
            } else {
                format!("ignores the promise: it no longer campaigns at {ballot}.")
            };
        };

        let quorum = self.quorum();
        match self.after.promise_count() {
            Some((_, has)) if has == had => return format!("still has {has} of the {quorum} promises that it needs."),
            Some((_, has)) => return format!("now has {has} of the {quorum} promises that it needs."),
            None if self.after.role() != Role::Leader(ballot) => return "gives up its campaign.".into(),
            None => {}
        }

        let rescues = self.answers.iter().filter(|answer| answer.is_rescue);
        let rescues = rescues.filter_map(|answer| Some(format!("{} in slot {}", answer.value.as_ref()?, answer.slot?)));
        let mut rescues: Vec<String> = rescues.collect();
        rescues.dedup();

        let leads = format!("now has {quorum} promises, {}, and leads at {ballot}.", self.a_quorum());
        if let Some(mistake) = self.answers.iter().find_map(|accept| self.wrongly_adopted(accept)) {
            return format!("{leads} {mistake}");
        }

        let duty = match listed(rescues) {
            Some(rescues) => {
                format!("In them it finds {rescues}. That may be chosen already, so it proposes it again.")
            }
            None if !self.rules.adoption => "It ignores what they report.".into(),
            None if !self.rules.drop_forgotten_votes => {
                "It ignores whether a node has lost its disk since it promised, so it may miss a chosen write.".into()
            }
            None => "They report no write that it has to finish.".into(),
        };
        format!("{leads} {duty}")
    }

    /// Describes the mistake if a new leader proposes one value with `accept`, although it knows of a vote for another
    /// value at the same or a higher ballot.
    fn wrongly_adopted(&self, accept: &MessageRecord) -> Option<String> {
        if !accept.is_rescue {
            return None;
        }
        let slot = accept.slot?;
        let proposed = accept.value.as_ref()?;

        // The votes in this slot that the leader knows of: those in the promises that it has received, and its own.
        let is_received =
            |message: &&MessageRecord| message.ballot == accept.ballot && matches!(message.fate, Fate::Arrived(_));
        let reported = self.earlier.iter().filter(is_received).flat_map(|promise| &promise.reported);
        let reported = reported.filter(|vote| vote.slot == slot).map(|vote| (vote.ballot, value_of(&vote.entry)));
        let own = self.before.acceptor().and_then(|acceptor| acceptor.vote(slot));
        let votes = reported.chain(own.map(|vote| (vote.ballot, value_of(&vote.entry))));

        let (same, others): (Vec<_>, Vec<_>) = votes.partition(|(_, value)| value == proposed);
        let (taken_at, _) = same.iter().max()?;
        let (other_at, other) = others.iter().max()?;
        match other_at.cmp(taken_at) {
            Ordering::Less => None,
            Ordering::Equal => Some(format!(
                "They report both {proposed} and {other} for slot {slot} at {taken_at}. It can only guess, and proposes \
                 {proposed}."
            )),
            Ordering::Greater => Some(format!(
                "It wrongly proposes {proposed} of ballot {taken_at} for slot {slot}. It ignores {other} of the higher \
                 ballot {other_at}, which may be chosen."
            )),
        }
    }

    /// Explains why an acceptor has voted for `entry`, or why it has not.
    fn on_accept(&self, ballot: Ballot, slot: Slot, entry: &Entry) -> String {
        let value = named(entry);
        let vote = |replica: &'_ Replica| replica.acceptor().and_then(|acceptor| acceptor.vote(slot)).cloned();
        match self.before.learner().entry(slot) {
            Some(chosen) if chosen == entry => return format!("already takes {value} as chosen for slot {slot}."),
            Some(chosen) => return format!("does not vote: it has learned {} for slot {slot}.", named(chosen)),
            None => {}
        }

        if vote(self.after).is_none_or(|vote| vote.ballot != ballot) && !self.after.learner().knows(slot) {
            return match self.before.leader().filter(|followed| *followed > ballot) {
                Some(followed) => format!("ignores it: it follows the higher ballot {followed}."),
                None => "does not vote: it cannot take this entry at the moment.".into(),
            };
        }

        let earlier = match vote(self.before) {
            Some(vote) if vote.ballot == ballot => return format!("had accepted {value} already, and votes again."),
            Some(vote) if vote.entry != *entry => format!(" That replaces {} of {}.", named(&vote.entry), vote.ballot),
            _ => String::new(),
        };
        let reason = match self.sent("PROMISE").filter_map(|promise| promise.ballot).max() {
            Some(promised) if promised > ballot => {
                format!("and so breaks its promise {promised}, which it has forgotten")
            }
            _ => format!("because it knows of no promise above {ballot}"),
        };
        format!("accepts {value} in slot {slot}, {reason}.{earlier}{}", self.sync_note("ACCEPTED"))
    }

    /// Explains what a vote means to the leader, by the first of its slots that was still open.
    fn on_accepted(&self, ballot: Ballot, first: Slot, last: Slot) -> String {
        if self.before.role() != Role::Leader(ballot) {
            return format!("ignores the vote: it no longer leads at {ballot}.");
        }

        let mut open = (first.0..=last.0).map(Slot);
        let open = open.find_map(|slot| Some((slot, self.before.open_votes(slot)?, self.before.open_entry(slot)?)));
        let Some((slot, voters, entry)) = open else {
            return format!("already takes slot {last} as chosen. One more vote changes nothing.");
        };

        let value = named(entry);
        let quorum = self.quorum();
        let from = self.from.0;
        match (self.after.open_votes(slot), voters.contains(&self.from)) {
            (None, false) if self.awaits_sync && !self.rules.sync_before_own_vote => {
                format!(
                    "wrongly counts its own vote before it is on disk, and takes {value} as chosen for slot {slot}."
                )
            }
            (None, false) => {
                format!("now has {quorum} votes, {}, and takes {value} as chosen for slot {slot}.", self.a_quorum())
            }
            (None, true) => {
                format!("wrongly counts the vote of node {from} again, and takes {value} as chosen for slot {slot}.")
            }
            (Some(now), false) => format!("now has {} of the {quorum} votes that {value} needs.", now.len()),
            (Some(now), true) => {
                format!("had this vote already: {} of the {quorum} nodes needed have voted.", now.len())
            }
        }
    }

    fn on_nack(&self, ballot: Ballot, promised: Ballot) -> String {
        if self.before.role() != self.after.role() {
            format!("gives up {ballot}: someone has promised {promised}, so another node may lead.")
        } else if self.answer("PREVOTE").is_some() {
            format!("asks whether a quorum would follow it to a ballot above {promised}.")
        } else {
            format!("knew already that {ballot} is outbid.")
        }
    }

    fn on_read_position(&self) -> String {
        if matches!(self.before.role(), Role::Leader(_)) {
            "confirms that it still leads, and then names the slot that a read must see.".into()
        } else {
            "cannot name the slot that a read must see: it does not lead.".into()
        }
    }

    fn on_recover(&self) -> String {
        let asker = self.from.0;
        if self.before.is_voting() {
            format!("tells node {asker} what it has promised and accepted, once that is on its disk.")
        } else if self.rules.recover_from_the_whole {
            format!("cannot help node {asker}: it has no votes of its own to report at the moment.")
        } else {
            format!("wrongly answers node {asker}, although it has no votes of its own to report.")
        }
    }

    /// Explains a message that is no part of Paxos.
    fn on_other(&self, kind: &str) -> String {
        let from = self.from.0;
        match kind {
            "FORWARD" if matches!(self.before.role(), Role::Leader(_)) => {
                format!("serves the request that node {from} has passed on, as it would for a client of its own.")
            }
            "FORWARD" => format!("cannot serve the request that node {from} has passed on: it does not lead."),
            "FORWARD_REPLY" => "learns what has become of the request that it passed on.".into(),
            "PROGRESS" => format!("notes how much of the log node {from} has applied."),
            "FREE_MEMORY" => format!("notes how much memory node {from} has left."),
            _ => format!("goes on with the transfer of a snapshot between itself and node {from}."),
        }
    }

    fn on_pre_vote(&self) -> String {
        match self.answer("PREVOTE_ANSWER").and_then(|answer| answer.value.as_deref()) {
            Some("yes") => "says yes: it has not heard from another leader lately. That promises nothing.".into(),
            Some(_) if matches!(self.before.role(), Role::Leader(_)) => "says no: it leads itself.".into(),
            Some(_) => "says no: by its own clock, it has heard from a leader lately.".into(),
            None => "does not answer.".into(),
        }
    }

    fn on_pre_vote_answer(&self, is_granted: bool) -> String {
        match (self.before.promise_count(), self.after.promise_count()) {
            (None, Some((ballot, _))) => format!("has a quorum that would follow it, and campaigns at {ballot}."),
            (Some(_), _) => "campaigns already.".into(),
            _ if is_granted => "takes no new ballot on this answer.".into(),
            _ => "takes no new ballot without a quorum, and so disturbs no leader.".into(),
        }
    }
}

/// An entry within a sentence.
pub(super) fn named(entry: &Entry) -> String {
    match entry.kind {
        EntryKind::Noop => "a no-op".into(),
        _ => value_of(entry),
    }
}

pub(super) fn listed(mut items: Vec<String>) -> Option<String> {
    if items.len() > LISTED_MAX {
        let more = items.len() - LISTED_MAX;
        items.truncate(LISTED_MAX);
        items.push(format!("and {more} more"));
    }
    (!items.is_empty()).then(|| items.join(", "))
}

/// What a message carries, for its arrow.
pub(super) fn summary(message: &Message) -> Option<String> {
    let reported = |vote: &AcceptedEntry| format!("{} at {}", value_of(&vote.entry), vote.ballot);
    match message {
        Message::Accept { entry, .. } => Some(value_of(entry)),
        Message::Promise(promise) => listed(promise.accepted.iter().map(reported).collect()).or(Some("nothing".into())),
        Message::Chosen { entries, .. } => listed(entries.iter().map(value_of).collect()),
        Message::Nack { promised, .. } => Some(format!("promised {promised}")),
        Message::PreVoteAnswer { granted, .. } => Some(if *granted { "yes" } else { "no" }.into()),
        _ => None,
    }
}

/// The fields of a message, by their names in `protocol.md`.
pub(super) fn fields(message: &Message) -> Vec<(String, String)> {
    let field = |name: &str, value: &dyn ToString| (name.to_owned(), value.to_string());
    if let Message::Promise(promise) = message {
        let vote = |vote: &AcceptedEntry| format!("slot {}: {} at {}", vote.slot, value_of(&vote.entry), vote.ballot);
        let accepted = listed(promise.accepted.iter().map(vote).collect()).unwrap_or("nothing".into());
        return vec![
            field("ballot", &promise.ballot),
            field("chosen_upto", &promise.chosen_upto),
            field("accepted", &accepted),
        ];
    }

    let text = message.to_string();
    // Entries come last, in brackets or with their size in parentheses.
    let head = text.split(['(', '[']).next().unwrap_or_default();
    let pairs = head.split(' ').filter_map(|word| word.split_once('='));
    let mut fields: Vec<_> = pairs.map(|(name, value)| field(name, &value)).collect();
    if matches!(message, Message::Accept { .. } | Message::Chosen { .. }) {
        fields.extend(summary(message).map(|value| field("value", &value)));
    }
    fields
}

/// Puts a note of the replica into a learner's words. `None`: it does not matter to a learner.
pub(super) fn event(note: &Note) -> Option<(String, Tone)> {
    Some(match note {
        Note::StartsPreVote { .. } => ("asks for a pre-vote".into(), Tone::Plain),
        Note::StartsPhase1 { ballot, .. } => (format!("campaigns at {ballot}"), Tone::Plain),
        Note::Leads { ballot, .. } => (format!("leads at {ballot}"), Tone::Good),
        Note::StepsDown { reason, .. } => (format!("steps down: {reason}"), Tone::Bad),
        Note::LostElection { backoff, .. } => (format!("gives up, waits {} ms", backoff.as_millis()), Tone::Bad),
        Note::AcceptorFailed => ("its acceptor fails".into(), Tone::Bad),
        Note::AcceptorRestarted { promised: Ballot::ZERO, .. } => {
            ("its acceptor restarts without a promise".into(), Tone::Plain)
        }
        Note::AcceptorRestarted { promised, .. } => {
            (format!("its acceptor restarts with promise {promised}"), Tone::Plain)
        }
        Note::Recovers { needed, .. } => (format!("asks {needed} peers what it may have promised"), Tone::Plain),
        Note::RecoveryLearns { .. } => ("copies what its peers report".into(), Tone::Plain),
        Note::Recovered { .. } => ("votes again".into(), Tone::Plain),
        Note::DigestsDiffer { slot, peer } => {
            (format!("has other data than node {} at slot {slot}", peer.0), Tone::Bad)
        }
        Note::Follows { .. } | Note::LeaderLost { .. } | Note::CatchesUp { .. } => return None,
        other => (other.to_string(), if other.is_alarm() { Tone::Bad } else { Tone::Plain }),
    })
}
