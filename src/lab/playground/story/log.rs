//! The words in the pictures of the story's last chapter, which has a log of writes instead of one seat.

use crate::stage::Stage;
use crate::stage::cards::Card;
use crate::stage::journal::Journal;
use crate::stage::records::MessageRecord;
use crate::stage::roles::Roles;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use synod_paxos::Ballot;

/// The lines of each node's roles. An acceptor has a line for each slot in which it has voted.
pub(super) fn nodes(stage: &Stage) -> Vec<Value> {
    let node = |(node, card): (Roles, Card)| {
        let proposer = node.attempt.map(|(ballot, _)| [format!("ballot {ballot}"), card.role.into()]);
        let votes = card.rows.iter().filter(|row| row.state != "empty");
        let mut acceptor = Vec::from_iter(votes.map(|row| format!("slot {}: {}", row.slot, row.text)));
        if acceptor.is_empty() {
            acceptor.push("no vote".into());
        }
        if node.promised != Ballot::ZERO {
            acceptor.push(format!("promised {}", node.promised));
        }

        json!({
            "id": node.id.0, "is_up": node.is_up, "proposer": Vec::from_iter(proposer.into_iter().flatten()),
            "acceptor": acceptor, "learner": node.data.as_deref().unwrap_or("no data"),
        })
    };
    stage.roles().into_iter().zip(stage.cards()).map(node).collect()
}

/// Each proposer's latest quorum. Of three nodes, that is the proposer itself and the first one to answer it.
pub(super) fn quorums(journal: &Journal) -> Vec<Value> {
    let mut seen = BTreeSet::new();
    let mut latest = BTreeMap::new();
    for answer in &journal.messages {
        let Some((tone, text)) = decision(journal, answer) else { continue };
        if seen.insert((answer.ballot, text.clone())) {
            let members = [answer.from.min(answer.to), answer.from.max(answer.to)];
            latest.insert(answer.to, json!({ "proposer": answer.to, "members": members, "tone": tone, "text": text }));
        }
    }
    latest.into_values().collect()
}

/// The colour and the label of a quorum of such answers; `None` if the message is neither a promise nor a vote.
fn decision(journal: &Journal, answer: &MessageRecord) -> Option<(&'static str, String)> {
    let ballot = answer.ballot?;
    match answer.kind.as_str() {
        "PROMISE" => Some(("promised", format!("This quorum promised {ballot} for all slots"))),
        "ACCEPTED" => {
            let slot = answer.slot?;
            let value = journal.proposed(ballot, slot)?;
            Some(("chosen", format!("This quorum chose {value} at {ballot} for slot {slot}")))
        }
        _ => None,
    }
}

/// The colour and the words of an arrow; `None` if it adds nothing to the story.
pub(super) fn label(message: &MessageRecord) -> Option<(&'static str, String)> {
    let ballot = message.ballot?;
    let value = message.value.as_deref();
    Some(match message.kind.as_str() {
        "PROMISE" if !message.reported.is_empty() => ("report", format!("PROMISE; I voted {}", value?)),
        "PREPARE" | "PROMISE" => ("election", format!("{} {ballot}", message.kind)),
        "ACCEPT" => ("accept", format!("ACCEPT slot {}: {}", message.slot?, value?)),
        "ACCEPTED" => ("vote", format!("ACCEPTED slot {}", message.slot?)),
        _ => return None,
    })
}
