//! The network of the stage: messages wait here until a command delivers, drops, duplicates or delays them.

use super::arguments::{node, number};
use super::{Stage, StageResult};
use std::collections::BTreeMap;
use synod_engine::input::TurnInput;
use synod_engine::machine::Input;
use synod_gateway::trace::words::Words;
use synod_paxos::{Message, NodeId};

/// Maximum rounds of delivery in one `deliver_until_quiet`.
const ROUNDS_MAX: usize = 200;
/// Maximum number of waiting messages.
const WAITING_MAX: usize = 1_000;

/// A message in the network.
pub(super) struct SentMessage {
    pub(super) from: NodeId,
    pub(super) to: NodeId,
    pub(super) kind: &'static str,
    pub(super) input: TurnInput,
    /// The receiver has the message but has not processed it. A crash of the sender does not remove it.
    pub(super) is_received: bool,
    /// The message's index in the journal, if one is kept.
    pub(super) index: Option<usize>,
}

/// Selects messages by sender, receiver and kind; an empty list selects all. `#2`: only the second match.
#[derive(Default)]
pub(super) struct MessageFilter {
    only: Option<u64>,
    from: Vec<NodeId>,
    to: Vec<NodeId>,
    kinds: Vec<String>,
}

impl MessageFilter {
    pub(super) fn parse(words: &[&str]) -> StageResult<MessageFilter> {
        let mut filter = MessageFilter::default();
        for word in words {
            match *word {
                "->" => filter.from = std::mem::take(&mut filter.to),
                only if only.starts_with('#') => filter.only = Some(number(&only[1..], 1..=WAITING_MAX as u64)?),
                kind if kind.chars().all(|letter| letter.is_ascii_uppercase() || letter == '_') => {
                    if Words::of(kind).is_none() && !matches!(kind, "PROGRESS" | "FREE_MEMORY") {
                        return Err(format!("there is no message {kind}"));
                    }
                    filter.kinds.push(kind.into());
                }
                id => filter.to.push(node(id)?),
            }
        }
        Ok(filter)
    }

    /// A test to be called for each message in order.
    fn selector(&self) -> impl FnMut(&SentMessage) -> bool {
        let mut matches = 0;
        move |message| {
            let is_match = (self.from.is_empty() || self.from.contains(&message.from))
                && (self.to.is_empty() || self.to.contains(&message.to))
                && (self.kinds.is_empty() || self.kinds.iter().any(|kind| kind == message.kind));
            matches += u64::from(is_match);
            is_match && self.only.is_none_or(|only| only == matches)
        }
    }

    /// Removes the selected messages. Both they and the others keep their order.
    pub(super) fn take(&self, messages: &mut Vec<SentMessage>) -> Vec<SentMessage> {
        let mut is_selected = self.selector();
        messages.extract_if(.., |message| is_selected(message)).collect()
    }
}

/// The words that select exactly the message at `at`.
pub(super) fn selection(messages: &[SentMessage], at: usize) -> String {
    let SentMessage { from, to, kind, .. } = messages[at];
    let count = |part: &[SentMessage]| {
        let is_alike = |other: &&SentMessage| (other.from, other.to, other.kind) == (from, to, kind);
        part.iter().filter(is_alike).count()
    };
    match count(messages) {
        1 => format!("{from} -> {to} {kind}"),
        _ => format!("{from} -> {to} {kind} #{}", count(&messages[..=at])),
    }
}

impl Stage {
    pub(super) fn send_message(&mut self, from: NodeId, to: NodeId, message: Message, first_line: usize) {
        let node = &self.nodes[&from];
        if node.keeps_safety_rules() {
            node.disk.assert_proves(from, &message);
        }
        self.send(from, to, message.name(), Input::Paxos { from, message }.into(), first_line);
    }

    /// Puts a message into the network, and shows it. Equal messages of one step share a line of output.
    pub(super) fn send(&mut self, from: NodeId, to: NodeId, kind: &'static str, input: TurnInput, first_line: usize) {
        let message = SentMessage { from, to, kind, input, is_received: false, index: None };
        if !self.links.contains(&(from, to)) {
            return self.journal_unsent(&message); // no link is up: the loop of a node drops it, too
        }

        self.activity += 1;
        let is_lost = self.cut_links.contains(&(from, to));
        if self.is_shown(kind) && !self.is_quiet {
            self.show_sent(from, to, self.of_input(kind, &message.input), is_lost, first_line);
        }
        self.enqueue(message, is_lost);
    }

    fn enqueue(&mut self, mut message: SentMessage, is_lost: bool) {
        message.index = self.journal_sent(&message, is_lost);
        if self.network.len() + self.delayed.len() >= WAITING_MAX {
            self.fail(format!("more than {WAITING_MAX} messages are waiting"));
        } else if !is_lost {
            let is_held = self.holds.iter().any(|filter| filter.selector()(&message));
            if is_held { &mut self.delayed } else { &mut self.network }.push(message);
        }
    }

    /// Delivers messages. Each receiver gets all of its messages in one turn.
    pub(super) fn deliver(&mut self, messages: Vec<SentMessage>) {
        let mut inboxes: BTreeMap<NodeId, Vec<SentMessage>> = BTreeMap::new();
        for message in messages.into_iter().filter(|message| self.is_up(message.to)) {
            inboxes.entry(message.to).or_default().push(message);
        }

        for (id, inbox) in inboxes {
            self.update_clock(id);
            for message in inbox {
                self.receive(message);
            }
            self.step(id, Input::Gathered);
            self.end_turn(id);
        }
    }

    /// Delivers all messages until the network is empty.
    pub(super) fn deliver_until_quiet(&mut self) {
        for _ in 0..ROUNDS_MAX {
            if self.network.is_empty() {
                return;
            }
            let messages = std::mem::take(&mut self.network);
            self.deliver(messages);
        }
        self.fail(format!("the network is not quiet after {ROUNDS_MAX} rounds"));
    }

    pub(super) fn repeat(&mut self, filter: &MessageFilter) {
        let mut is_selected = filter.selector();
        let selected = self.network.iter().filter(|message| is_selected(message));
        let copy = |message: &SentMessage| SentMessage { input: message.input.clone(), ..*message };
        for copy in Vec::from_iter(selected.map(copy)) {
            self.enqueue(copy, false);
        }
    }

    pub(super) fn keep(&mut self, filter: &MessageFilter) {
        let mut is_selected = filter.selector();
        for message in &mut self.network {
            message.is_received |= is_selected(message);
        }
    }

    pub(super) fn cut_off(&mut self, id: NodeId) {
        for peer in self.ids() {
            self.cut_link(id, peer);
            self.cut_link(peer, id);
        }
    }

    /// Restores the links of a node, except those to other nodes that are cut off.
    pub(super) fn reconnect(&mut self, id: NodeId) {
        self.cut_links.remove(&(id, id));
        for peer in self.ids() {
            if !self.is_cut_off(peer) {
                self.cut_links.remove(&(id, peer));
                self.cut_links.remove(&(peer, id));
            }
        }
    }

    pub(super) fn is_cut_off(&self, id: NodeId) -> bool {
        self.cut_links.contains(&(id, id))
    }

    pub(super) fn cut_link(&mut self, from: NodeId, to: NodeId) {
        self.cut_links.insert((from, to));
        self.network.retain(|message| message.is_received || (message.from, message.to) != (from, to));
    }
}
