//! What happened on the stage, for the playground's diagram: every message with its fate, syncs, and notes.
//!
//! It passes the votes and what the nodes learn to the [`Judge`]. Without a journal, all of this does nothing.

use super::entries::value_of;
use super::judge::{Decider, Decision, Judge};
use super::network::SentMessage;
use super::records::{Fate, MessageRecord, NoteRecord, SyncRecord, Tone};
use super::{Stage, plain, why};
use std::collections::{BTreeMap, BTreeSet};
use synod_engine::input::TurnInput;
use synod_engine::machine::{self, Directive as Effect, Input};
use synod_paxos::{Ballot, EntryKind, Message, NodeId, Note, Slot};
use synod_proto::wire::{Record, Reply, Request};
use synod_sim::text::{of_reply, of_request};

/// Maximum number of events.
const EVENTS_MAX: usize = 10_000;
/// An id that no node has. As the sender or receiver of a message, it stands for the client. In a note, it stands for
/// the whole cluster.
pub(super) const OUTSIDE: NodeId = NodeId(0);

/// The record of a run. A *moment* is the number of an event.
#[derive(Default)]
pub(crate) struct Journal {
    pub(crate) messages: Vec<MessageRecord>,
    pub(crate) syncs: Vec<SyncRecord>,
    pub(crate) notes: Vec<NoteRecord>,
    /// For each line of commands, the moment after it.
    pub(crate) step_ends: Vec<usize>,
    /// The first violation of agreement or of a `never` command, as a sentence.
    pub(crate) conflict: Option<String>,
    now: usize,
    judge: Judge,
    /// The slots that each node is known to have learned.
    learned: BTreeSet<(NodeId, Slot)>,
    /// While a node handles a message: all that it sends in reaction, even to peers that it has no connection to.
    answers: Option<Vec<MessageRecord>>,
    /// For each leader, the slot after those that its phase 1 reported.
    first_open: BTreeMap<Ballot, Slot>,
}

impl Journal {
    /// The value that was proposed for a slot at a ballot.
    pub(crate) fn proposed(&self, ballot: Ballot, slot: Slot) -> Option<&str> {
        let mut accepts = self.messages.iter().filter(|it| it.kind == "ACCEPT" && it.slot == Some(slot));
        accepts.find(|accept| accept.ballot == Some(ballot))?.value.as_deref()
    }

    fn tick(&mut self) -> usize {
        self.now += 1;
        self.now - 1
    }

    fn note(&mut self, node: NodeId, text: String, tone: Tone) {
        let at = self.tick();
        self.notes.push(NoteRecord { node, at, text, tone });
    }

    /// A request or a reply, which arrives at once.
    fn exchange(&mut self, from: NodeId, to: NodeId, kind: &str, value: &str, fields: Vec<(String, String)>) {
        let sent = self.tick();
        let arrived = self.tick();
        self.messages.push(MessageRecord {
            from: from.0,
            to: to.0,
            kind: kind.into(),
            value: if value.is_empty() { None } else { Some(value.into()) },
            fields,
            sent,
            fate: Fate::Arrived(arrived),
            ..MessageRecord::default()
        });
    }

    /// Ends the running sync of a node. Returns whether there was one.
    fn end_sync(&mut self, id: NodeId) -> bool {
        let at = self.now;
        let running = self.syncs.iter_mut().find(|sync| sync.node == id && sync.to.is_none());
        running.map(|sync| sync.to = Some(at)).is_some()
    }

    fn decide(&mut self, slot: Slot, decision: Decision) {
        if let Some(violation) = self.judge.decide(slot, decision) {
            self.note_violation(violation);
        }
    }

    /// Only the first violation counts.
    pub(super) fn note_violation(&mut self, text: String) {
        if self.conflict.is_none() {
            self.note(OUTSIDE, text.clone(), Tone::Conflict);
            self.conflict = Some(text);
        }
    }
}

impl Stage {
    /// A stage that keeps a journal.
    pub(crate) fn with_journal() -> Stage {
        Stage { journal: Some(Journal::default()), ..Stage::default() }
    }

    pub(crate) fn journal(&self) -> &Journal {
        self.journal.as_ref().expect("the stage was made with a journal")
    }

    /// Continues after the founding of a cluster, which is not recorded.
    pub(super) fn resume_journal(&mut self, journal: Option<Journal>) {
        self.journal = journal;
        for id in self.ids() {
            let records = self.nodes[&id].disk.records().to_vec();
            self.journal_synced(id, &records);
            self.journal_chosen(id);
        }
        if let Some(journal) = &mut self.journal {
            journal.notes.clear();
        }
    }

    fn check_journal_length(&mut self) {
        if self.journal.as_ref().is_some_and(|journal| journal.now > EVENTS_MAX) {
            self.fail(format!("the run is too long: it has more than {EVENTS_MAX} events"));
        }
    }

    pub(super) fn journal_step(&mut self) {
        if let Some(journal) = &mut self.journal {
            journal.step_ends.push(journal.now);
        }
    }

    pub(super) fn journal_event(&mut self, id: NodeId, text: &str, tone: Tone) {
        self.check_journal_length();
        if let Some(journal) = &mut self.journal {
            journal.note(id, text.into(), tone);
        }
    }

    pub(super) fn journal_wait(&mut self, id: NodeId, span: &str) {
        self.journal_event(id, &format!("time passes: {span}"), Tone::Plain);
    }

    pub(super) fn journal_crash(&mut self, id: NodeId) {
        let was_syncing = self.journal.as_mut().is_some_and(|journal| journal.end_sync(id));
        let text = if was_syncing { "crashes, and loses what was not synced" } else { "crashes" };
        self.journal_event(id, text, Tone::Bad);
    }

    pub(super) fn journal_start(&mut self, id: NodeId) {
        let is_empty = self.nodes[&id].disk.records().is_empty() && !self.has_snapshot(id);
        let text = if is_empty { "starts with an empty disk" } else { "restarts from its disk" };
        self.journal_event(id, text, Tone::Plain);
    }

    pub(super) fn journal_disk_lost(&mut self, id: NodeId) {
        if let Some(journal) = &mut self.journal {
            journal.judge.forget_votes(id);
        }
    }

    pub(super) fn journal_delays(&mut self, messages: &[SentMessage]) {
        for SentMessage { from, to, kind, .. } in messages {
            self.journal_event(*from, &format!("its {kind} to node {} is delayed", to.0), Tone::Plain);
        }
    }

    pub(super) fn journal_request(&mut self, id: NodeId, request: &Request) {
        if let Some(journal) = &mut self.journal {
            let text = plain::of_request(&request.op);
            let (kind, value) = text.split_once(' ').unwrap_or((&text, ""));
            journal.exchange(OUTSIDE, id, kind, value, vec![("request".into(), of_request(&request.op))]);
        }
    }

    pub(super) fn journal_reply(&mut self, id: NodeId, reply: &Reply) {
        if let Some(journal) = &mut self.journal {
            let (kind, value) = plain::of_reply(reply);
            journal.exchange(id, OUTSIDE, kind, &value, vec![("reply".into(), of_reply(reply))]);
        }
    }

    /// Records a message that is sent, and returns the index of its record. `None`: there is no journal, or the message
    /// is a roster, which belongs to the handshake.
    pub(super) fn journal_sent(&mut self, message: &SentMessage, is_lost: bool) -> Option<usize> {
        self.check_journal_length();
        if self.journal.is_none() || message.kind == "ROSTER" {
            return None;
        }

        let mut record = self.record_of(message);
        let journal = self.journal.as_mut()?;
        record.sent = journal.tick();
        if is_lost {
            record.fate = Fate::Lost("the link is cut");
        }

        if let Some(answers) = &mut journal.answers {
            answers.push(record.clone());
        }
        journal.messages.push(record);
        Some(journal.messages.len() - 1)
    }

    /// A message without a connection is not drawn, but it still shows how its sender has reacted.
    pub(super) fn journal_unsent(&mut self, message: &SentMessage) {
        if self.journal.is_none() {
            return;
        }

        let record = self.record_of(message);
        if let Some(Journal { answers: Some(answers), .. }) = &mut self.journal {
            answers.push(record);
        }
    }

    fn record_of(&self, message: &SentMessage) -> MessageRecord {
        let journal = self.journal();
        let mut record = MessageRecord {
            from: message.from.0,
            to: message.to.0,
            kind: message.kind.into(),
            ..MessageRecord::default()
        };

        if let Some(message) = paxos_message(&message.input) {
            record.ballot = message.ballot();
            record.slot = message.slot();
            record.last_slot = message.last_slot().filter(|last| Some(*last) > record.slot);
            record.value = why::summary(message);
            record.fields = why::fields(message);
            if let Message::Promise(promise) = message {
                record.reported.clone_from(&promise.accepted);
            }
            record.is_rescue = matches!(message, Message::Accept { ballot, slot, entry, .. }
                if entry.kind == EntryKind::Batch && journal.first_open.get(ballot).is_some_and(|open| slot < open));
        } else {
            let text = self.of_input(message.kind, &message.input);
            let content = text.split_once(' ').map_or("", |(_, content)| content);
            record.value = content.split(',').next().map(String::from);
            record.fields = vec![("content".into(), content.into())];
        }
        record
    }

    /// Hands a message to its receiver, and explains the reaction by the receiver's state before and after.
    pub(super) fn receive(&mut self, message: SentMessage) {
        let SentMessage { from, to, .. } = message;
        let (Some(index), Some(journal)) = (message.index, &mut self.journal) else {
            return self.step(to, message.input);
        };
        journal.messages[index].fate = Fate::Arrived(journal.tick());

        let first_answer = journal.messages.len();
        journal.answers = Some(Vec::new());
        let before = self.nodes[&to].machine.as_ref().map(|machine| machine.replica().clone());
        self.step(to, message.input.clone());

        let node = &self.nodes[&to];
        let Some(journal) = &mut self.journal else { return };
        let answers = journal.answers.take().unwrap_or_default();
        let (Some(before), Some(machine)) = (&before, &node.machine) else {
            return;
        };
        let reaction = why::Reaction {
            from,
            to,
            before,
            after: machine.replica(),
            earlier: &journal.messages[..first_answer],
            answers: &answers,
            can_answer: self.links.contains(&(to, from)),
            awaits_sync: node.holds_sync && !node.pending.is_empty(),
            rules: node.settings.rules,
        };
        journal.messages[index].why = reaction.explain(message.kind, paxos_message(&message.input));
    }

    /// Marks the messages that the command `verb` has taken out of the network without delivering them.
    pub(super) fn journal_losses(&mut self, verb: &str) {
        let Some(journal) = &mut self.journal else { return };
        let reason = match verb {
            "drop" => "it was dropped",
            "cut" => "the link is cut",
            "crash" => "a crash closed its connection",
            _ => "its receiver is down or disconnected",
        };

        let waiting = self.network.iter().chain(&self.delayed);
        let waiting: BTreeSet<usize> = waiting.filter_map(|message| message.index).collect();
        for (index, message) in journal.messages.iter_mut().enumerate() {
            if message.fate == Fate::Flying && !waiting.contains(&index) {
                message.fate = Fate::Lost(reason);
            }
        }
    }

    /// A node has appended a record.
    pub(super) fn journal_written(&mut self, id: NodeId) {
        let Some(journal) = &mut self.journal else { return };
        if !self.nodes[&id].holds_sync {
            return;
        }

        match journal.syncs.iter_mut().find(|sync| sync.node == id && sync.to.is_none()) {
            Some(sync) => sync.records += 1,
            None => {
                let from = journal.tick();
                journal.syncs.push(SyncRecord { node: id, from, to: None, records: 1 });
            }
        }
    }

    /// Records have reached a disk. The moment at which a write becomes chosen is noted, since no node can see it.
    pub(super) fn journal_synced(&mut self, id: NodeId, records: &[Record]) {
        let (Some(journal), Some(machine)) = (&mut self.journal, &self.nodes[&id].machine) else {
            return;
        };
        if journal.end_sync(id) {
            journal.tick();
        }

        let voters = machine.replica().membership().voters().len();
        for record in records {
            let Record::Accepted { slot, ballot, entry } = record else {
                continue;
            };
            if !journal.judge.count(id, *slot, *ballot, entry, voters) {
                continue;
            }

            if entry.kind == EntryKind::Batch {
                let again = if journal.judge.is_chosen(*slot, entry) { " again" } else { "" };
                let text = format!("a majority has accepted {}: it is chosen{again}", value_of(entry));
                journal.note(OUTSIDE, text, Tone::Good);
            }
            journal.decide(*slot, Decision { entry: entry.clone(), by: Decider::Majority(*ballot) });
        }
    }

    /// Notes and checks the slots that a node has newly learned.
    pub(super) fn journal_chosen(&mut self, id: NodeId) {
        let (Some(journal), Some(node)) = (&mut self.journal, self.nodes.get_mut(&id)) else {
            return;
        };
        let Some(machine) = &node.machine else { return };

        let learner = machine.replica().learner();
        let checked = std::mem::replace(&mut node.checked_upto, learner.chosen_upto());
        for slot in (checked.0 + 1..=learner.highest().0).map(Slot) {
            let Some(entry) = learner.entry(slot) else { continue };
            if journal.learned.insert((id, slot)) && entry.kind != EntryKind::Version {
                let tone = if entry.kind == EntryKind::Batch { Tone::Good } else { Tone::Plain };
                journal.note(id, format!("learns slot {slot}: {}", value_of(entry)), tone);
            }
            journal.decide(slot, Decision { entry: entry.clone(), by: Decider::Learner(id) });
        }
    }

    /// Records the notes among a node's effects that matter to the reader of a lesson.
    pub(super) fn journal_notes(&mut self, id: NodeId, effects: &[Effect]) {
        let Some(journal) = &mut self.journal else { return };
        for effect in effects {
            let (text, tone) = match effect {
                Effect::Note(machine::Note::Paxos(note)) => {
                    if let Note::Leads { ballot, first_open, .. } = note {
                        journal.first_open.insert(*ballot, *first_open);
                    }
                    let Some(words) = why::event(note) else { continue };
                    words
                }
                Effect::Note(machine::Note::LostMemory { .. }) => {
                    ("learns that it has lost its disk".into(), Tone::Bad)
                }
                Effect::Note(note) if note.is_alarm() => (note.to_string(), Tone::Bad),
                _ => continue,
            };
            journal.note(id, text, tone);
        }
    }
}

fn paxos_message(input: &TurnInput) -> Option<&Message> {
    match input {
        TurnInput::Machine(Input::Paxos { message, .. }) => Some(message),
        _ => None,
    }
}
