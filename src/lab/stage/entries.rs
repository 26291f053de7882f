//! The content of a log entry, and its short form for people.

use synod_engine::kv::{EntryContent, Stamp};
use synod_paxos::Entry;
use synod_proto::wire::body;
use synod_sim::text::of_op;

pub(super) fn decoded(entry: &Entry) -> (Stamp, EntryContent) {
    body::decode(entry).expect("the machines of this script made it")
}

/// An entry as a learner reads it: `x=1`, `no-op`.
pub(super) fn value_of(entry: &Entry) -> String {
    match decoded(entry).1 {
        EntryContent::Version(_) => "setup".into(),
        EntryContent::Part(_) => "a part".into(),
        EntryContent::Config(next) => format!("members {}", next.number),
        EntryContent::Commands { commands, .. } if commands.is_empty() => "no-op".into(),
        EntryContent::Commands { commands, .. } | EntryContent::Authored { commands, .. } => {
            let commands = commands.iter().map(|command| of_op(&command.op));
            let short = commands.map(|text| text.strip_prefix("put ").unwrap_or(&text).to_owned());
            Vec::from_iter(short).join(", ")
        }
    }
}
