//! The content of a log entry, and its short form for people.

use super::plain::of_op;
use synod_engine::kv::{EntryContent, Op, Stamp};
use synod_paxos::Entry;
use synod_proto::wire::body;

pub(super) fn decoded(entry: &Entry) -> (Stamp, EntryContent) {
    body::decode(entry).expect("the machines of this script made it")
}

/// Whether two entries are one value to a learner. Two writes of `x=1` are, although their numbers and times differ.
pub(super) fn is_same_value(one: &Entry, other: &Entry) -> bool {
    one == other || operations(one).is_some_and(|ops| Some(ops) == operations(other))
}

/// `None`: the entry holds no commands, but a configuration, a version, a part of a chain or a grace.
fn operations(entry: &Entry) -> Option<Vec<Op>> {
    match decoded(entry).1 {
        EntryContent::Commands { commands, .. } | EntryContent::Authored { commands, .. } => {
            Some(commands.into_iter().map(|command| command.op).collect())
        }
        EntryContent::Version(..)
        | EntryContent::Config(_)
        | EntryContent::Part(_)
        | EntryContent::Grace(_)
        | EntryContent::ClusterConfig(_) => None,
    }
}

/// An entry as a learner reads it: `x=1`, `no-op`.
pub(super) fn value_of(entry: &Entry) -> String {
    match decoded(entry).1 {
        EntryContent::Version(..) => "setup".into(),
        EntryContent::ClusterConfig(_) => "users and settings".into(),
        EntryContent::Part(_) => "a part".into(),
        EntryContent::Grace(_) => "a grace".into(),
        EntryContent::Config(next) => format!("members {}", next.number),
        EntryContent::Commands { commands, .. } if commands.is_empty() => "no-op".into(),
        EntryContent::Commands { commands, .. } | EntryContent::Authored { commands, .. } => {
            let commands = commands.iter().map(|command| of_op(&command.op));
            let short = commands.map(|text| text.strip_prefix("put ").unwrap_or(&text).to_owned());
            Vec::from_iter(short).join(", ")
        }
    }
}
