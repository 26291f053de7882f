//! Requests and replies as lines of text, for netcat.

use crate::request::{Outcome, Request, WriteId};
use crate::store::{Answer, AnswerKind, Command, Condition, Query};
use std::net::SocketAddr;
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::Versioned;

pub const USAGE: &str =
    "commands: get KEY | put KEY VALUE | del KEY | cas KEY OLD NEW | once CLIENT NUMBER WRITE | quit";

/// `once 7 1 put a b` is write 1 of client 7. It runs once, however often it is sent, and to whichever leader.
pub fn parse(line: &str) -> Option<Request> {
    let words: Vec<&str> = line.split_whitespace().collect();
    Some(match words[..] {
        ["get", key] => Request::Read(Query { key: key.into() }),
        ["once", client, number, ref write @ ..] => {
            let number = number.parse().ok()?;
            Request::Write(Some(WriteId { client: client.parse().ok()?, number, low: number }), command(write)?)
        }
        _ => Request::Write(None, command(&words)?),
    })
}

fn command(words: &[&str]) -> Option<Command> {
    let put = |key: &str, value: &str, condition| Command::Put { key: key.into(), value: value.into(), condition };
    match *words {
        ["put", key, value] => Some(put(key, value, Condition::None)),
        ["cas", key, old, new] => Some(put(key, new, Condition::Value(old.into()))),
        ["del", key] => Some(Command::Delete { key: key.into() }),
        _ => None,
    }
}

pub fn reply(outcome: Outcome, leader: Option<(NodeId, SocketAddr)>) -> String {
    match (outcome, leader) {
        (Outcome::Done(slot, answer), _) => describe(slot, answer),
        (Outcome::Unknown, _) => "unknown: the leader has changed, and the write may still take effect".into(),
        (Outcome::Forgotten, _) => "unknown: this client has sent a later write, so this one is forgotten".into(),
        (Outcome::NotLeader, Some((node, address))) => format!("not done: the leader is {node} at {address}"),
        (Outcome::NotLeader, None) => "not done: no leader is known".into(),
        (Outcome::Busy, _) => "not done: too many requests wait".into(),
        (Outcome::TooLarge, _) => "not done: the write is too large".into(),
    }
}

fn describe(slot: Slot, answer: Answer) -> String {
    // A binary client may have stored a line break, which must not end the answer.
    let show = |found: Versioned| String::from_utf8_lossy(&found.value).replace('\n', "\\n");
    match answer.kind {
        AnswerKind::Found(found) => format!("value {}", show(found)),
        AnswerKind::NotFound | AnswerKind::Mismatch { current: None } => "not found".into(),
        AnswerKind::Changed { .. } => format!("ok, chosen in slot {slot}"),
        AnswerKind::Exists { current } | AnswerKind::Mismatch { current: Some(current) } => {
            format!("mismatch, the value is {}", show(current))
        }
        AnswerKind::Cancelled => "cancelled".into(),
    }
}
