//! What a node asks its peers on behalf of a Redis client: scripts, clients, slow commands, and settings for all nodes.
//! It asks for subscribers only if its own totals lack some (`count_exchange`).
//!
//! A question is the line of a DEBUG frame, and begins with `redis `. An answer begins with `+`. A node that does
//! not know a question answers with an error, which counts as having nothing. Names are in base64, because they may have any bytes.

use super::channels::Topic;
use super::claims::ClaimList;
use super::clients::{Action, ClientQuestion};
use super::count_table::CopiedTable;
use super::notifications::Flags;
use super::slow_log::SlowLogCommand;
use super::subscribers::Subscribers;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_paxos::NodeId;
use synod_proto::wire::frame::{DEBUG_LINE_BYTES_MAX, DEBUG_REPLY_BYTES_MAX};
use synod_redis::error::Error;
use synod_redis::glob;
use synod_redis::subscribers::Kind;

/// The answer in place of one that does not fit its frame, or takes too long.
const TOO_LONG: &[u8] = b"-too long";

/// The beginning of a [`silence`].
const SILENT: &str = "-silent ";

/// Maximum number of comparisons of bytes with which a node matches its channels against a pattern: some 50 ms.
const COMPARISONS_MAX: u64 = 10_000_000;

/// A question to all peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Question {
    /// The text of the script with this hash.
    Script(Bytes),
    /// Forget all scripts.
    FlushScripts,
    /// Set the node's notify-keyspace-events.
    Notify(Flags),
    /// The channels that match this pattern, with their numbers of subscribers.
    Channels(Bytes),
    /// The same for these channels.
    Subscribers(Vec<Bytes>),
    /// The same for all patterns.
    Patterns,
    /// The slow log, which is first cleared for SLOWLOG RESET.
    SlowLog(SlowLogCommand),
    /// Asks the peers to leave elements for these blocked clients. The answer is ignored.
    Claims(ClaimList),
    /// [`Question::Channels`] for shard channels.
    ShardChannels(Bytes),
    /// [`Question::Subscribers`] for shard channels.
    ShardSubscribers(Vec<Bytes>),
    /// List, close or unblock connections, or choose one user's keyspace events.
    Clients(ClientQuestion),
}

impl Question {
    /// Encodes the question as the line of a DEBUG frame. If the channel names do not fit into one, the line asks for
    /// all channels instead, which includes the wanted ones.
    pub(crate) fn line(&self) -> String {
        let (verb, names) = match self {
            Question::Script(hash) => ("script", std::slice::from_ref(hash)),
            Question::FlushScripts => ("flush-scripts", &[][..]),
            Question::Notify(flags) => ("notify", &[Bytes::from(flags.to_string())][..]),
            Question::Channels(pattern) => ("channels", std::slice::from_ref(pattern)),
            Question::Subscribers(channels) => ("subscribers", &channels[..]),
            Question::Patterns => ("patterns", &[][..]),
            Question::SlowLog(SlowLogCommand::Reset) => ("reset-slow-log", &[][..]),
            Question::SlowLog(_) => ("slow-log", &[][..]),
            Question::Claims(list) => ("claims", &[list.encode()][..]),
            Question::ShardChannels(pattern) => ("shard-channels", std::slice::from_ref(pattern)),
            Question::ShardSubscribers(channels) => ("shard-subscribers", &channels[..]),
            Question::Clients(question) => ("clients", &question.words()[..]),
        };

        let line = names.iter().fold(format!("redis {verb}"), |line, name| line + " " + &BASE64.encode(name));
        if line.len() <= DEBUG_LINE_BYTES_MAX {
            line
        } else if self.kind() == Kind::Shard {
            Question::ShardChannels("*".into()).line()
        } else {
            Question::Channels("*".into()).line()
        }
    }

    /// Whether it changes something at the peers.
    pub(super) fn has_effect(&self) -> bool {
        match self {
            Question::Clients(question) => !matches!(question.action, Action::List(_)),
            _ => {
                matches!(self, Question::FlushScripts | Question::Notify(_) | Question::SlowLog(SlowLogCommand::Reset))
            }
        }
    }

    /// Whether the reply would be wrong without the answer of a connected peer. A silent peer still carries out a change
    /// when it reads the question, and a client loads a missing script again.
    pub(crate) fn needs_all_answers(&self) -> bool {
        !matches!(
            self,
            Question::Script(_)
                | Question::FlushScripts
                | Question::Notify(_)
                | Question::Clients(ClientQuestion { action: Action::Notify(_), .. })
                | Question::SlowLog(SlowLogCommand::Reset)
        )
    }

    /// Whether it is that of PUBSUB.
    pub(super) fn counts_subscribers(&self) -> bool {
        use Question::{Channels, Patterns, ShardChannels, ShardSubscribers, Subscribers};
        matches!(self, Channels(_) | Subscribers(_) | Patterns | ShardChannels(_) | ShardSubscribers(_))
    }

    /// The answer of a peer, from the copy of its table.
    pub(super) fn answer_from(&self, copy: &CopiedTable) -> Bytes {
        let count = |name: &Bytes| copy.count(&Topic { kind: self.kind(), name: name.clone() });
        let counts = self.select(|| copy.names(self.kind()), count);
        let Some(mut counts) = counts else { return TOO_LONG.into() };
        counts.retain(|_, count| *count > 0);
        format!("+{}", lines(counts)).into()
    }

    /// The kind of the subscriptions that it counts, if it counts any.
    fn kind(&self) -> Kind {
        match self {
            Question::ShardChannels(_) | Question::ShardSubscribers(_) => Kind::Shard,
            Question::Patterns => Kind::Pattern,
            _ => Kind::Channel,
        }
    }

    /// Decodes the line of a DEBUG frame. Returns `None` if it is no valid question.
    pub(crate) fn parse(line: &[u8]) -> Option<Question> {
        let mut words = line.strip_prefix(b"redis ")?.split(|byte| *byte == b' ');
        let verb = words.next()?;
        let names = words.map(|word| BASE64.decode(word).ok().map(Bytes::from));
        let names: Vec<Bytes> = names.collect::<Option<_>>()?;

        Some(match (verb, &names[..]) {
            (b"script", [hash]) => Question::Script(hash.clone()),
            (b"flush-scripts", []) => Question::FlushScripts,
            (b"notify", [flags]) => Question::Notify(Flags::parse(flags)?),
            (b"channels", [pattern]) => Question::Channels(pattern.clone()),
            (b"subscribers", _) => Question::Subscribers(names),
            (b"patterns", []) => Question::Patterns,
            (b"slow-log", []) => Question::SlowLog(SlowLogCommand::Len),
            (b"reset-slow-log", []) => Question::SlowLog(SlowLogCommand::Reset),
            (b"claims", [list]) => Question::Claims(ClaimList::decode(list)?),
            (b"shard-channels", [pattern]) => Question::ShardChannels(pattern.clone()),
            (b"shard-subscribers", _) => Question::ShardSubscribers(names),
            (b"clients", _) => Question::Clients(ClientQuestion::parse(&names)?),
            _ => return None,
        })
    }

    /// The counts that it asks for, from a table with these `names` of its kind. `None`: matching takes too long.
    fn select<N: IntoIterator<Item = Bytes>>(
        &self,
        names: impl FnOnce() -> N,
        count: impl Fn(&Bytes) -> usize,
    ) -> Option<BTreeMap<Bytes, usize>> {
        let selected = match self {
            Question::Channels(pattern) | Question::ShardChannels(pattern) => matching(pattern, names())?,
            Question::Subscribers(names) | Question::ShardSubscribers(names) => names.clone(),
            _ => Vec::from_iter(names()),
        };
        Some(selected.iter().map(|name| (name.clone(), count(name))).collect())
    }

    pub(super) fn own_counts(&self, subscribers: &Subscribers) -> Option<BTreeMap<Bytes, usize>> {
        self.select(|| subscribers.names(self.kind()).cloned(), |name| subscribers.count(self.kind(), name))
    }

    /// The numbers of subscribers at all nodes, from this node's totals.
    pub(super) fn totals(&self, subscribers: &Subscribers) -> Result<BTreeMap<Bytes, usize>, Error> {
        let totals = &subscribers.exchange.totals;
        let kind = self.kind();
        self.select(|| totals.names(kind), |name| totals.count(kind, name))
            .ok_or(Error::new("ERR the channels exceed the limit of 10 million comparisons: use a simpler pattern"))
    }

    /// The numbers of subscribers at this node and at the peers that have answered. There may be more names than were
    /// asked for.
    pub(super) fn counts(&self, subscribers: &Subscribers, answers: &[Bytes]) -> Result<BTreeMap<Bytes, usize>, Error> {
        let is_too_long = answers.iter().any(|answer| answer == TOO_LONG);
        let own = if is_too_long { None } else { self.own_counts(subscribers) };
        let mut counts = own.ok_or(Error::new(
            "ERR the channels of a node exceed the limit of 1 MiB or of 10 million comparisons: use a narrower pattern",
        ))?;

        let lines = contents(answers).filter_map(|content| str::from_utf8(content).ok()).flat_map(str::lines);
        for (name, count) in lines.filter_map(|line| line.split_once(' ')) {
            if let (Ok(name), Ok(count)) = (BASE64.decode(name), count.parse::<u32>()) {
                *counts.entry(name.into()).or_default() += count as usize;
            }
        }
        Ok(counts)
    }
}

pub(super) fn lines(counts: BTreeMap<Bytes, usize>) -> String {
    counts.into_iter().map(|(name, count)| BASE64.encode(name) + &format!(" {count}\n")).collect()
}

/// The names that match. `None`: that takes too long.
fn matching(pattern: &[u8], names: impl IntoIterator<Item = Bytes>) -> Option<Vec<Bytes>> {
    let mut left = COMPARISONS_MAX;
    let mut matching = Vec::new();
    let mut spend = |comparisons| left.checked_sub(comparisons).map(|rest| left = rest).ok_or(());
    for name in names {
        if glob::matches_within(pattern, &name, &mut spend).ok()? {
            matching.push(name);
        }
    }
    Some(matching)
}

/// The answer with this content. `None`: finding it takes too long.
pub(super) fn answer(content: Option<Bytes>) -> Bytes {
    let content = content.filter(|content| content.len() < DEBUG_REPLY_BYTES_MAX);
    content.map_or(TOO_LONG.into(), |content| [b"+", &content[..]].concat().into())
}

/// The placeholder for the missing answer of a peer, if the reply would be wrong without that answer.
pub(crate) fn silence(node: NodeId) -> Bytes {
    format!("{SILENT}{}", node.0).into()
}

/// The first peer whose answer is a [`silence`].
pub(super) fn silent_node(answers: &[Bytes]) -> Option<NodeId> {
    let number = answers.iter().find_map(|answer| answer.strip_prefix(SILENT.as_bytes()))?;
    str::from_utf8(number).ok()?.parse().ok().map(NodeId)
}

/// The contents of the answers that are no errors.
pub(super) fn contents(answers: &[Bytes]) -> impl Iterator<Item = &[u8]> + Clone {
    answers.iter().filter_map(|answer| answer.strip_prefix(b"+"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_is_read_as_it_was_asked() {
        for question in [
            Question::Script("ab12".into()),
            Question::FlushScripts,
            Question::Notify(Flags::DEFAULT),
            Question::Notify(Flags::parse(b"").unwrap()),
            Question::Channels("a b\n*".into()),
            Question::Subscribers(vec!["".into(), "x".into()]),
            Question::Patterns,
            Question::Clients(ClientQuestion {
                user: Some("a".into()),
                action: Action::Notify(Flags::parse(b"").unwrap()),
            }),
            Question::SlowLog(SlowLogCommand::Reset),
            Question::Claims(ClaimList { node: NodeId(2), claims: vec![(7, 30); 256] }),
            Question::ShardChannels("*".into()),
            Question::ShardSubscribers(vec!["x".into()]),
            Question::Clients(ClientQuestion { user: None, action: Action::List(vec![7, 9]) }),
            Question::Clients(ClientQuestion {
                user: Some("a".into()),
                action: Action::Unblock { id: 7, is_error: true },
            }),
        ] {
            assert_eq!(Question::parse(question.line().as_bytes()), Some(question));
        }
        let many = Question::Subscribers(vec!["channel".into(); 1000]);
        assert_eq!(Question::parse(many.line().as_bytes()), Some(Question::Channels("*".into())));
        assert_eq!(Question::parse(b"status"), None);
    }
}
