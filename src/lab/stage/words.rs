//! Formats the output of scripts: messages by their own [`Display`](std::fmt::Display), with the commands of their
//! entries.
//!
//! Not here: operations and replies (`text`).

use super::entries::decoded;
use super::{Node, Stage};
use std::fmt;
use synod_engine::input::TurnInput;
use synod_engine::kv::{EntryContent, Part};
use synod_engine::machine::{Input, Note};
use synod_paxos::message::RecoverAnswer;
use synod_paxos::{Ballot, Entry, EntryKind, Message, NodeId, Slot};
use synod_proto::wire::Record;
use synod_sim::text::{of_op, of_reply, of_request};

/// A line of output.
pub(super) enum Line {
    Told(String),
    Sent { from: NodeId, to: Vec<NodeId>, words: String, is_lost: bool },
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Line::Told(line) => write!(f, "{line}"),
            Line::Sent { from, to, words, is_lost } => {
                write!(f, "{from} ->")?;
                to.iter().try_for_each(|node| write!(f, " {node}"))?;
                let lost = if *is_lost { "  (lost)" } else { "" };
                write!(f, "  {words}{lost}")
            }
        }
    }
}

impl Stage {
    pub(super) fn is_shown(&self, kind: &str) -> bool {
        match kind {
            "HEARTBEAT" | "HEARTBEAT_ACK" => self.shown.heartbeats,
            "PROGRESS" | "FREE_MEMORY" => self.shown.reports,
            "ROSTER" => self.shown.founding,
            _ => true,
        }
    }

    /// Shows a message. If the same step has sent an equal one to another node, they share a line. The lines of that
    /// step begin at `first_line`.
    pub(super) fn show_sent(&mut self, from: NodeId, to: NodeId, words: String, is_lost: bool, first_line: usize) {
        for line in self.lines.iter_mut().skip(first_line) {
            if let Line::Sent { to: others, words: same, is_lost: lost, .. } = line
                && *same == words
                && *lost == is_lost
                && !others.contains(&to)
            {
                return others.push(to);
            }
        }
        let to = vec![to];
        self.show(Line::Sent { from, to, words, is_lost });
    }

    /// Shows the entries that a step has applied.
    pub(super) fn show_applied(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let Some(machine) = &node.machine else { return };
        let state = machine.state();

        let mut highest = node.shown_ballot;
        let mut lines = Vec::new();
        for slot in (node.shown_applied.0 + 1..=state.applied().0).map(Slot) {
            if !node.settings.rules.apply_without_holes && !machine.replica().learner().knows(slot) {
                lines.push(format!("{id} skips slot={slot}"));
                continue;
            }
            let words = applied_entry(node, slot).map_or_else(String::new, |entry| {
                let (stamp, _) = decoded(&entry);
                // `state` has already applied all entries of the step, including any later barrier. A barrier voids
                // only the entries after it, so a higher ballot must have come before this entry.
                let is_void = state.is_void(stamp) && stamp.ballot < highest;
                highest = highest.max(stamp.ballot);
                self.of_entry(slot, &entry) + if is_void { "  (void)" } else { "" }
            });
            lines.push(format!("{id} applies slot={slot} {words}"));
        }

        let applied = state.applied();
        let ballot = state.timeline().ballot;
        let node = self.node(id);
        node.shown_applied = applied;
        node.shown_ballot = ballot;
        for line in lines {
            self.say(line);
        }
    }

    pub(super) fn show_record(&mut self, id: NodeId, record: &Record) {
        let wanted = if is_of_founding(record) { self.shown.founding } else { self.shown.records };
        if wanted || self.node(id).holds_sync {
            let unsynced = if self.node(id).holds_sync { "  (not synced)" } else { "" };
            self.say(format!("{id} writes {}{unsynced}", self.of_record(record)));
        }
    }

    /// The status of a node as one line.
    pub(super) fn status_line(&self, id: NodeId) -> String {
        let node = &self.nodes[&id];
        let Some(machine) = &node.machine else {
            return format!("{id} is down");
        };

        let status = machine.status(node.now);
        let leader = status.leader.map_or("nobody".into(), |leader| leader.to_string());
        let promised = if status.acceptor_up { status.promised.to_string() } else { "?".into() };
        let mut line = format!(
            "{id} {}, leader={leader} ballot={} promised={promised} chosen={} applied={}",
            status.role, status.ballot, status.chosen, status.applied
        );
        if !status.voter {
            line += &format!(", no vote: {}", status.voter_reason);
        }
        line
    }
}

/// The entry applied in `slot`, from memory or from the disk.
fn applied_entry(node: &Node, slot: Slot) -> Option<Entry> {
    let learner = node.machine.as_ref().map(|machine| machine.replica().learner());
    if let Some(entry) = learner.and_then(|learner| learner.entry(slot)) {
        return Some(entry.clone());
    }

    let pending = node.pending.iter().rev().find_map(|record| match record {
        Record::Accepted { slot: at, entry, .. }
        | Record::Learned { slot: at, entry }
        | Record::Copied { slot: at, entry, .. }
            if *at == slot =>
        {
            Some(entry.clone())
        }
        _ => None,
    });
    pending.or_else(|| node.disk.chosen(slot, slot).pop())
}

fn of_part(slot: Slot, part: &Part) -> String {
    format!("part {} of {}", slot.0 + 1 - part.first.0, part.last.0 + 1 - part.first.0)
}

impl Stage {
    pub(super) fn of_input(&self, kind: &str, input: &TurnInput) -> String {
        let input = match input {
            TurnInput::Machine(input) => input,
            TurnInput::Transfer { transfer, .. } => return transfer.to_string(),
            other => unreachable!("{other:?} is no message"),
        };

        match input {
            Input::Paxos { message, .. } => self.of_message(message),
            Input::Roster { founded, .. } => format!("{kind} founded={founded}"),
            Input::Progress { progress, .. } => {
                let config = progress.config.as_ref().map_or(1, |config| config.number);
                format!("{kind} applied={} config={config}", progress.applied)
            }
            Input::FreeMemory { bytes, usage, .. } => format!("{kind} bytes={bytes} usage={usage}"),
            Input::Forward { request, .. } => format!("{kind} {}", of_request(&request.op)),
            Input::ForwardReply { reply, .. } => format!("{kind} {}", of_reply(reply)),
            other => unreachable!("{other:?} is no message"),
        }
    }

    /// A message with the commands of its entries instead of their size and checksum.
    fn of_message(&self, message: &Message) -> String {
        let text = message.to_string();
        let entries: Vec<(Slot, &Entry)> = match message {
            Message::Accept { slot, entry, .. } => vec![(*slot, entry)],
            Message::RecoverAnswer(RecoverAnswer { promise, .. }) | Message::Promise(promise) => {
                promise.accepted.iter().map(|vote| (vote.slot, &vote.entry)).collect()
            }
            Message::Chosen { first, entries, .. } => {
                let entries = (first.0..).map(Slot).zip(entries);
                return entries.fold(text, |text, (slot, entry)| format!("{text} [{}]", self.of_entry(slot, entry)));
            }
            _ => Vec::new(),
        };

        let mut words = String::new();
        let mut rest = text.as_str();
        for (slot, entry) in entries {
            if let Some((before, after)) = rest.split_once(&entry.to_string()) {
                words += before;
                words += &self.of_entry(slot, entry);
                rest = after;
            }
        }
        words + rest
    }

    /// An entry, with the ballot that created it if its format has one. A no-op is a `barrier`, a `noop` that fills a
    /// gap, or a `noop` with the log time to which it advances.
    fn of_entry(&self, slot: Slot, entry: &Entry) -> String {
        let (stamp, content) = decoded(entry);
        let has_ballot = stamp.ballot != Ballot::ZERO;
        let words = match content {
            EntryContent::Version(..) | EntryContent::Grace(_) | EntryContent::ClusterConfig(_) => entry.to_string(),
            EntryContent::Config(next) => return format!("[{}]", next.announcement()),
            EntryContent::Part(part) => of_part(slot, &part),
            EntryContent::Commands { commands, .. } | EntryContent::Authored { commands, .. } => {
                if entry.is_unstamped() {
                    let is_barrier = has_ballot || self.barriers.contains(&slot);
                    if is_barrier { "barrier".into() } else { "noop".into() }
                } else if entry.kind == EntryKind::Noop {
                    format!("noop time={}ms", stamp.time.0)
                } else {
                    let commands: Vec<String> = commands.iter().map(|command| of_op(&command.op)).collect();
                    commands.join(", ")
                }
            }
        };
        if has_ballot { format!("{words} created={}", stamp.ballot) } else { words }
    }

    pub(super) fn of_record(&self, record: &Record) -> String {
        let name = record.name();
        match record {
            Record::Promised(ballot) | Record::Used(ballot) => format!("{name} {ballot}"),
            Record::Accepted { slot, ballot, entry } | Record::Copied { slot, ballot, entry } => {
                format!("{name} slot={slot} ballot={ballot} {}", self.of_entry(*slot, entry))
            }
            Record::Learned { slot, entry } => format!("{name} slot={slot} {}", self.of_entry(*slot, entry)),
            Record::ChosenUpto(slot) => format!("{name} {slot}"),
            Record::Roster(roster) => {
                let nodes: Vec<String> = roster.iter().map(|entry| entry.node.to_string()).collect();
                format!("{name} {}", nodes.join(" "))
            }
            Record::Founded | Record::Recovered { .. } => name.into(),
            Record::Lease(ms) => format!("{name} {ms}ms"),
            Record::Life(incarnation) => format!("{name} {}", incarnation.generation),
            Record::Peer { node, .. } => format!("{name} {node}"),
            Record::Checkpoint { slot, promised, used, chosen_upto, .. } => {
                format!("{name} slot={slot} promised={promised} used={used} chosen_upto={chosen_upto}")
            }
            Record::Installed { slot } => format!("{name} slot={slot}"),
        }
    }
}

pub(super) fn is_of_founding(record: &Record) -> bool {
    matches!(record, Record::Roster(_) | Record::Lease(_) | Record::Founded | Record::Peer { .. })
}

/// A note as the node logs it, except that damage is shown without the path of the file and the kind.
pub(super) fn of_note(note: Note) -> String {
    match note {
        Note::SnapshotRefused { slot, reason } => {
            let reason = without_path(&reason).unwrap_or(reason);
            Note::SnapshotRefused { slot, reason }.to_string()
        }
        other => other.to_string(),
    }
}

fn without_path(damage: &str) -> Option<String> {
    let (_path, rest) = damage.split_once(" is ")?;
    let (place, rest) = rest.split_once(" (")?;
    let (_kind, what) = rest.split_once("): ")?;
    Some(format!("{place}: {what}"))
}
