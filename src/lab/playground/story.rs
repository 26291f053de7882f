//! The story with which the playground opens: Ann and Bob want one seat, and Paxos is built up rule by rule.
//!
//! Each chapter is a golden script in `scripts/story`, and each of its lines is a step. The comment before a line tells what
//! that line does, and the first comment begins with `short name | title`. A comment may end with a question that the next
//! step answers: a line `? question`, and a line `+ right` or `- wrong` for each answer. A comment after the last line is a
//! screen of its own, and begins with a title, too.
//!
//! All that the pictures show comes from the run, and is worded with only the terms that the chapter's rules have introduced.

mod log;

use super::recording;
use super::script::Script;
use crate::stage::Stage;
use crate::stage::journal::Journal;
use crate::stage::records::{Fate, MessageRecord};
use crate::stage::roles::{FIRST_SLOT, ProposerPhase, Roles};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::Ballot;
use synod_paxos::rules::Rules;

/// The customers, and the nodes that they ask.
const CUSTOMERS: [(&str, u16); 2] = [("Ann", 1), ("Bob", 3)];

/// What a chapter's pictures show under the nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    /// The messages, in everyday words.
    Messages,
    /// A row for each ballot. An argument about many ballots would get lost among their messages.
    Ballots,
    /// The messages, by the names that they have in Synod.
    NamedMessages,
    /// Named messages about several slots, without the seat and its customers.
    Log,
}

/// The rules that a chapter has, and how it is shown.
struct Terms {
    rules: Rules,
    view: View,
}

/// Plays a chapter. Returns its outline with a picture after each command, so that the page can show a step in motion.
/// `ends` has the number of each step's last picture.
pub(super) fn chapter(script: &Script, view: View) -> Value {
    let mut stage = Stage::with_journal();
    let mut pictures = Vec::new();
    let mut ends = Vec::new();
    for line in script.commands() {
        for command in line.split(';') {
            stage.play(command).expect("a test plays it");
            pictures.push(if view == View::Log { log_picture(&stage) } else { seat_picture(&stage, view) });
        }
        pictures.dedup();
        ends.push(pictures.len() - 1);
    }

    let mut chapter = script.outline();
    chapter["pictures"] = recording::as_changes(&pictures);
    chapter["ends"] = ends.into();
    chapter["has_votes"] = Terms::of(&stage, view).rules.majority.into();
    chapter
}

fn log_picture(stage: &Stage) -> Value {
    json!({
        "customers": [],
        "nodes": log::nodes(stage),
        "majorities": log::quorums(stage.journal()),
        "messages": arrows(stage.journal(), log::label),
        "ballots": [],
    })
}

fn seat_picture(stage: &Stage, view: View) -> Value {
    let nodes = stage.roles();
    let terms = Terms::of(stage, view);
    let customers = CUSTOMERS.map(|(name, id)| {
        let mut answers = stage.journal().messages.iter().filter(|answer| answer.from == id && answer.kind == "done");
        // A customer without an answer is waiting if their node has campaigned, which it does only for them. A
        // successful write is answered without a value, and a retry is answered with the name of the seat's holder.
        let state = match answers.next_back() {
            Some(answer) if answer.value.as_ref().is_none_or(|holder| holder.contains(name)) => "booked",
            Some(_) => "refused",
            None if nodes.iter().any(|node| node.id.0 == id && node.has_campaigned) => "waiting",
            None => "absent",
        };
        json!({ "name": name, "node": id, "state": state })
    });

    let (messages, ballots) = match view {
        View::Ballots => (Vec::new(), terms.ballots(stage.journal(), &nodes)),
        _ => (arrows(stage.journal(), |message| terms.label(stage.journal(), message)), Vec::new()),
    };
    json!({
        "customers": customers,
        "nodes": Vec::from_iter(nodes.iter().map(|node| terms.node(node))),
        "majorities": terms.majorities(stage.journal(), &nodes),
        "messages": messages,
        "ballots": ballots,
    })
}

/// The messages that have a label, in the order of sending, without repetitions.
fn arrows(journal: &Journal, label: impl Fn(&MessageRecord) -> Option<(&'static str, String)>) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    let drawn = journal.messages.iter().filter_map(|message| {
        let (tone, text) = label(message)?;
        let state = match message.fate {
            Fate::Flying => "flying",
            Fate::Arrived(_) => "arrived",
            Fate::Lost(_) => "lost",
        };
        let is_first = seen.insert((message.from, message.to, message.ballot, tone, text.clone()));
        is_first.then(|| json!({ "from": message.from, "to": message.to, "tone": tone, "text": text, "state": state }))
    });
    drawn.collect()
}

/// The vote that a node reports when it promises `ballot`: its last one below that ballot.
fn reported(node: &Roles, ballot: Ballot) -> Option<&(Ballot, String)> {
    node.votes.iter().rfind(|(voted_at, _)| *voted_at < ballot)
}

/// The name in a text such as `seat=Ann --if-absent`.
fn name(value: &str) -> Option<&str> {
    value.split(['=', ' ']).nth(1)
}

impl Terms {
    fn of(stage: &Stage, view: View) -> Terms {
        Terms { rules: stage.rules(), view }
    }

    /// A proposal in words, such as `Ann at 1.1`.
    fn proposal(&self, value: &str, ballot: impl std::fmt::Display) -> String {
        let name = name(value).unwrap_or_default();
        if self.rules.ballots { format!("{name} at {ballot}") } else { name.into() }
    }

    /// The lines that the picture shows for a node's proposer, acceptor and learner.
    fn node(&self, node: &Roles) -> Value {
        let proposer = match &node.attempt {
            None if node.has_campaigned && node.is_up => vec!["gave up".into()],
            None => Vec::new(),
            Some((_, ProposerPhase::Promises(_))) if !self.rules.promises => Vec::new(),
            Some((ballot, ProposerPhase::Promises(count))) => {
                vec![format!("ballot {ballot}"), counted(*count, "promise")]
            }
            Some((ballot, ProposerPhase::Votes(value, count))) => {
                vec![self.proposal(value, ballot), counted(*count, "vote")]
            }
            Some((ballot, ProposerPhase::Chosen(value))) => vec![self.proposal(value, ballot), "chosen".into()],
        };

        let vote = match node.votes.last() {
            Some((ballot, value)) => format!("voted {}", self.proposal(value, ballot)),
            None => "no vote".into(),
        };
        let has_promise = self.rules.promises && node.promised != Ballot::ZERO;
        let acceptor = [Some(vote), has_promise.then(|| format!("promised {}", node.promised))];

        json!({
            "id": node.id.0, "is_up": node.is_up, "proposer": proposer,
            "acceptor": Vec::from_iter(acceptor.into_iter().flatten()),
            "learner": format!("seat: {}", node.data.as_deref().and_then(name).unwrap_or("free")),
        })
    }

    /// For each proposer, the majority that it has reached last. Of three nodes, that is the proposer itself and the
    /// first one to answer it.
    fn majorities(&self, journal: &Journal, nodes: &[Roles]) -> Vec<Value> {
        if !self.rules.majority {
            return Vec::new();
        }

        let mut answers = BTreeMap::<u16, (Ballot, &MessageRecord)>::new();
        for answer in &journal.messages {
            let is_answer = matches!(&*answer.kind, "PROMISE" | "NACK")
                || (answer.kind == "ACCEPTED" && answer.slot == Some(FIRST_SLOT));
            if !is_answer {
                continue;
            }
            let Some(ballot) = answer.ballot else { continue };
            // Keep the first answer of each ballot and kind. Together with the proposer, its sender makes the majority.
            if answers.get(&answer.to).is_none_or(|(at, earlier)| (*at, &earlier.kind) != (ballot, &answer.kind)) {
                answers.insert(answer.to, (ballot, answer));
            }
        }

        let majority = |(ballot, answer): (Ballot, &MessageRecord)| {
            let members = [answer.from.min(answer.to), answer.from.max(answer.to)];
            let value = journal.proposed(ballot, FIRST_SLOT).unwrap_or_default();
            let (tone, text) = match &*answer.kind {
                "ACCEPTED" => (name(value), format!("This majority chose {}", self.proposal(value, ballot))),
                "NACK" => (Some("refused"), format!("{} did not get this majority", self.proposal(value, ballot))),
                _ => {
                    let members = nodes.iter().filter(|node| members.contains(&node.id.0));
                    (None, format!("This majority promised {ballot}{}", self.reports(members, ballot)))
                }
            };
            json!({ "proposer": answer.to, "members": members, "tone": tone.unwrap_or("promised"), "text": text })
        };
        answers.into_values().map(majority).collect()
    }

    /// What these nodes have reported with their promises of `ballot`, as further sentences.
    fn reports<'a>(&self, nodes: impl Iterator<Item = &'a Roles>, ballot: Ballot) -> String {
        if !self.rules.adoption {
            return String::new();
        }

        let report = |node: &Roles| {
            let (voted_at, value) = reported(node, ballot)?;
            Some(format!(". Node {} reported {}", node.id.0, self.proposal(value, voted_at)))
        };
        nodes.filter_map(report).collect()
    }

    /// A row for each ballot that a majority has promised, from the lowest. The highest report comes first.
    fn ballots(&self, journal: &Journal, nodes: &[Roles]) -> Vec<Value> {
        let mut promisers = BTreeMap::<Ballot, BTreeSet<u16>>::new();
        for promise in journal.messages.iter().filter(|message| message.kind == "PROMISE") {
            let Some(ballot) = promise.ballot else { continue };
            promisers.entry(ballot).or_default().extend([promise.from, promise.to]);
        }

        let row = |(ballot, ids): (Ballot, BTreeSet<u16>)| {
            let asked = nodes.iter().filter(|node| ids.contains(&node.id.0));
            let reports = BTreeSet::from_iter(asked.filter_map(|node| reported(node, ballot)));
            let reports = reports.into_iter().rev().map(|(voted_at, value)| self.proposal(value, voted_at));
            let votes = nodes.iter().filter(|node| node.votes.iter().any(|(at, _)| *at == ballot)).count();
            json!({
                "ballot": ballot.to_string(), "reports": Vec::from_iter(reports),
                "name": journal.proposed(ballot, FIRST_SLOT).and_then(name),
                "result": if 2 * votes > nodes.len() { "chosen".into() } else { counted(votes, "vote") },
            })
        };
        promisers.into_iter().map(row).collect()
    }

    /// The colour and the words of an arrow; `None` if it adds nothing to the story.
    fn label(&self, journal: &Journal, message: &MessageRecord) -> Option<(&'static str, String)> {
        let ballot = message.ballot?;
        let is_first = message.slot == Some(FIRST_SLOT);
        let value = journal.proposed(ballot, FIRST_SLOT);
        let has_watermark = message.fields.iter().any(|(field, slot)| field == "chosen_upto" && slot != "0");
        let is_named = self.view == View::NamedMessages;

        Some(match message.kind.as_str() {
            "PREPARE" | "PROMISE" if is_named => ("election", format!("{} {ballot}", message.kind)),
            "ACCEPT" if is_named => ("accept", format!("ACCEPT {}", self.proposal(value?, ballot))),
            "ACCEPTED" if is_named => ("vote", format!("ACCEPTED {ballot}")),
            "PREPARE" => ("election", format!("promise {ballot}?")),
            "PROMISE" if !self.rules.adoption => ("election", "promised".into()),
            "PROMISE" => match message.value.as_deref()?.split_once(" at ") {
                Some((value, voted_at)) => ("report", format!("promised; I voted {}", self.proposal(value, voted_at))),
                None => ("election", "promised; no vote".into()),
            },
            "ACCEPT" if !self.rules.majority => ("accept", format!("{} has the seat", name(value?)?)),
            "ACCEPT" if is_first => ("accept", format!("vote {}?", self.proposal(value?, ballot))),
            "ACCEPTED" if is_first => ("vote", "yes".into()),
            "NACK" if self.rules.majority => ("refusal", "no".into()),
            "ACCEPT" | "HEARTBEAT" if has_watermark => ("vote", format!("{} is chosen", name(value?)?)),
            _ => return None,
        })
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
