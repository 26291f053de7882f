//! The story with which the playground opens: Ann and Bob want one seat, and Paxos is built up rule by rule.
//!
//! Each chapter is a golden script in `scripts/story`, and each of its lines is a step. The comment before a line tells what
//! that line does, and the first comment begins with the title. All that the pictures show comes from the run, and is worded
//! with only the terms that the chapter's rules have introduced.

use super::script::Script;
use crate::stage::Stage;
use crate::stage::journal::{Fate, Journal, MessageRecord};
use crate::stage::roles::{FIRST_SLOT, Progress, Roles};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use synod_paxos::Ballot;
use synod_paxos::rules::Basics;

/// The customers, and the servers that they ask.
const CUSTOMERS: [(&str, u16); 2] = [("Ann", 1), ("Bob", 3)];

/// The rules that a chapter has.
struct Terms {
    majority: bool,
    basics: Basics,
}

/// Plays a chapter. Returns its outline, with its rules, its messages, and a picture for each step.
pub(super) fn chapter(script: &Script) -> Value {
    let mut pictures = Vec::new();
    let run = script.play_and_watch(|stage| pictures.push(picture(stage))).expect("a test plays it");
    let terms = Terms::of(&run.stage);
    let Basics { ballots, promises, adoption } = terms.basics;
    let mut chapter = script.outline();
    chapter["rules"] = json!([terms.majority, ballots, promises, adoption]);
    chapter["messages"] = terms.messages(run.stage.journal()).into();
    chapter["pictures"] = pictures.into();
    chapter
}

fn picture(stage: &Stage) -> Value {
    let (servers, terms) = (stage.roles(), Terms::of(stage));
    let customers = CUSTOMERS.map(|(name, id)| {
        let mut answers = stage.journal().messages.iter().filter(|answer| answer.from == id && answer.kind == "done");
        // A server campaigns only for its customer. A write that succeeds is answered without a value.
        let state = match answers.next_back() {
            Some(answer) if answer.value.is_none() => "booked",
            Some(_) => "refused",
            None if servers.iter().any(|server| server.id.0 == id && server.has_campaigned) => "waiting",
            None => "absent",
        };
        json!({ "name": name, "server": id, "state": state })
    });
    json!({ "customers": customers, "servers": Vec::from_iter(servers.iter().map(|server| terms.server(server))) })
}

/// The name in a text such as `seat=Ann --if-absent`.
fn name(value: &str) -> Option<&str> {
    value.split(['=', ' ']).nth(1)
}

impl Terms {
    fn of(stage: &Stage) -> Terms {
        let (majority, basics) = stage.basics();
        Terms { majority, basics }
    }

    /// Such as `Ann at 1.1`.
    fn proposal(&self, value: &str, ballot: impl std::fmt::Display) -> String {
        let name = name(value).unwrap_or_default();
        if self.basics.ballots { format!("{name} at {ballot}") } else { name.into() }
    }

    /// The lines of each role.
    fn server(&self, server: &Roles) -> Value {
        let proposer = match &server.attempt {
            None if server.has_campaigned => vec!["gave up".into()],
            None => vec!["–".into()],
            Some((ballot, Progress::Promises(count))) => vec![format!("ballot {ballot}"), counted(*count, "promise")],
            Some((ballot, Progress::Votes(value, count))) => {
                vec![self.proposal(value, ballot), counted(*count, "vote")]
            }
            Some((ballot, Progress::Chosen(value))) => vec![self.proposal(value, ballot), "chosen".into()],
        };
        let vote = match &server.vote {
            Some((ballot, value)) => format!("voted {}", self.proposal(value, ballot)),
            None => "no vote".into(),
        };
        let has_promise = self.basics.promises && server.promised != Ballot::ZERO;
        let acceptor = [Some(vote), has_promise.then(|| format!("promised {}", server.promised))];
        json!({
            "id": server.id.0, "is_up": server.is_up, "proposer": proposer,
            "acceptor": Vec::from_iter(acceptor.into_iter().flatten()), "seat": server.data.as_deref().and_then(name),
        })
    }

    /// The messages about the seat that arrive at some step, in that order.
    fn messages(&self, journal: &Journal) -> Vec<Value> {
        let arrival = |message: &MessageRecord| match message.fate {
            Fate::Arrived(at) => Some(at),
            Fate::Flying | Fate::Lost(_) => None,
        };
        let mut arrived = Vec::from_iter(journal.messages.iter().filter_map(|it| Some((arrival(it)?, it))));
        arrived.sort_by_key(|(at, _)| *at);
        let step = |moment: usize| journal.step_ends.partition_point(|end| *end <= moment);
        let mut seen = BTreeSet::new();
        let drawn = arrived.into_iter().filter_map(|(at, message)| {
            let (tone, text) = self.label(journal, message)?;
            seen.insert((message.from, message.to, message.ballot, tone, text.clone())).then(|| {
                json!({
                    "from": message.from, "to": message.to, "tone": tone, "text": text,
                    "sent": step(message.sent), "arrived": step(at),
                })
            })
        });
        drawn.collect()
    }

    /// The colour and the words of an arrow; `None` if it adds nothing to the story.
    fn label(&self, journal: &Journal, message: &MessageRecord) -> Option<(&'static str, String)> {
        let (ballot, is_first) = (message.ballot?, message.slot == Some(FIRST_SLOT));
        let proposed = || {
            let mut accepts = journal.messages.iter().filter(|it| it.kind == "ACCEPT" && it.slot == Some(FIRST_SLOT));
            accepts.find(|accept| accept.ballot == message.ballot)?.value.as_deref()
        };
        Some(match message.kind.as_str() {
            "PREPARE" => ("election", format!("promise {ballot}?")),
            "PROMISE" if !self.basics.adoption => ("election", "promised".into()),
            "PROMISE" => match message.value.as_deref()?.split_once(" @") {
                Some((value, voted_at)) => ("report", format!("promised; I voted {}", self.proposal(value, voted_at))),
                None => ("election", "promised; no vote".into()),
            },
            "ACCEPT" if !self.majority => ("accept", format!("{} has the seat", name(proposed()?)?)),
            "ACCEPT" if is_first => ("accept", format!("vote {}?", self.proposal(proposed()?, ballot))),
            "ACCEPTED" if is_first => ("vote", "yes".into()),
            "NACK" => ("refusal", "no".into()),
            // Both carry the leader's watermark.
            "ACCEPT" | "HEARTBEAT" => ("vote", format!("{} is chosen", name(proposed()?)?)),
            _ => return None,
        })
    }
}

fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
