//! The connections of a node as CLIENT LIST, KILL and UNBLOCK find them, for its own clients and for those of its peers.
//!
//! `client-ids-are-unique`: A client's id is the number of its connection, plus [`IDS_PER_NODE`] times that of its node.
//!
//! Not here: the replies of these commands (`session::clients`).

use super::command::KillFilter;
use super::notifications::Flags;
use bytes::Bytes;
use std::net::SocketAddr;
use synod_proto::wire::frame::DEBUG_REPLY_BYTES_MAX;

/// The size of each node's range of client ids. It keeps all ids below 2^53, so that JavaScript numbers hold them
/// exactly.
pub(super) const IDS_PER_NODE: u64 = 100_000_000_000;
/// The last line of a list that does not fit into one answer.
pub(super) const MORE: &str = "more";
/// A longer line, which a long name causes, is cut off in an answer.
const LINE_BYTES_MAX: usize = 64 << 10;

/// What CLIENT LIST and CLIENT KILL know of a connection.
#[derive(Clone, Debug)]
pub struct ClientInfo {
    /// The id that clients see.
    pub(super) id: u64,
    pub(super) connection: u64,
    pub(super) address: String,
    pub(super) local_address: Option<SocketAddr>,
    pub(super) user: String,
    pub(super) is_subscriber: bool,
    pub(super) age_seconds: u64,
    /// Its line in CLIENT LIST.
    pub(super) line: String,
}

/// What a node asks its peers about their clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientQuestion {
    /// Only the connections of this user; `None`: all.
    pub(super) user: Option<String>,
    pub(super) action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// The answer is a page of CLIENT LIST. The ids are the last ones listed so far, at most one per node. Each node
    /// continues after its own.
    List(Vec<u64>),
    /// The answer is the number of closed connections.
    Kill(KillFilter),
    /// The answer is 1 if the client was blocked.
    Unblock { id: u64, is_error: bool },
    /// Sets the user's notify-keyspace-events, also for later connections. The answer is empty.
    Notify(Flags),
}

impl ClientInfo {
    pub(super) fn matches(&self, filter: &KillFilter) -> bool {
        let has = |field: &String| match field.split_once('=') {
            Some(("id", id)) => id.parse() == Ok(self.id),
            Some(("addr", address)) => address == self.address,
            Some(("laddr", address)) => self.local_address.is_some_and(|local| address.parse() == Ok(local)),
            Some(("user", user)) => user == self.user,
            Some(("maxage", seconds)) => seconds.parse().is_ok_and(|seconds: u64| self.age_seconds >= seconds),
            _ => false, // no connection is of the type master or replica
        };
        filter.fields.iter().all(has) && filter.is_subscriber.is_none_or(|wanted| wanted == self.is_subscriber)
    }
}

impl ClientQuestion {
    /// Encodes this question as the arguments of a DEBUG line. The first is the user, and is empty if there is none.
    pub(super) fn words(&self) -> Vec<Bytes> {
        let mut words = vec![self.user.clone().unwrap_or_default()];
        match &self.action {
            Action::List(after) => words.extend(["list".into()].into_iter().chain(after.iter().map(u64::to_string))),
            Action::Kill(filter) => {
                let kind = match filter.is_subscriber {
                    None => "any",
                    Some(true) => "pubsub",
                    Some(false) => "normal",
                };
                words.extend(["kill".into(), kind.into()].into_iter().chain(filter.fields.iter().cloned()));
            }
            Action::Unblock { id, is_error } => words.extend(["unblock".into(), id.to_string(), is_error.to_string()]),
            Action::Notify(flags) => words.extend(["notify".into(), flags.to_string()]),
        }

        words.into_iter().map(Bytes::from).collect()
    }

    /// The inverse of [`ClientQuestion::words`]. `None`: the words are no such question.
    pub(super) fn parse(words: &[Bytes]) -> Option<ClientQuestion> {
        let words: Vec<&str> = words.iter().map(|word| str::from_utf8(word).ok()).collect::<Option<_>>()?;
        let (user, rest) = words.split_first()?;

        let action = match rest {
            ["list", after @ ..] => Action::List(after.iter().map(|id| id.parse().ok()).collect::<Option<_>>()?),
            ["kill", kind, fields @ ..] => Action::Kill(KillFilter {
                fields: fields.iter().map(ToString::to_string).collect(),
                is_subscriber: (*kind != "any").then_some(*kind == "pubsub"),
                ..KillFilter::default()
            }),
            ["unblock", id, is_error] => Action::Unblock { id: id.parse().ok()?, is_error: is_error.parse().ok()? },
            ["notify", flags] => Action::Notify(Flags::parse(flags.as_bytes())?),
            _ => return None,
        };

        let user = (!user.is_empty()).then(|| user.to_string());
        Some(ClientQuestion { user, action })
    }

    /// Whether it has the id of a client of this node.
    pub(super) fn names(&self, node: u16) -> bool {
        let is_there = |id: &u64| id / IDS_PER_NODE == u64::from(node);
        match &self.action {
            Action::List(after) => after.iter().any(is_there),
            Action::Kill(filter) => {
                filter.fields.iter().filter_map(|field| field.strip_prefix("id=")?.parse().ok()).any(|id| is_there(&id))
            }
            Action::Unblock { id, .. } => is_there(id),
            Action::Notify(_) => false,
        }
    }

    /// The clients that it concerns.
    pub(super) fn select(&self, mut clients: Vec<ClientInfo>) -> Vec<ClientInfo> {
        clients.retain(|client| self.user.as_ref().is_none_or(|user| *user == client.user));
        clients.retain(|client| match &self.action {
            Action::List(after) => {
                !after.iter().any(|last| last / IDS_PER_NODE == client.id / IDS_PER_NODE && client.id <= *last)
            }
            Action::Kill(filter) => client.matches(filter),
            Action::Unblock { id, .. } => client.id == *id,
            Action::Notify(_) => false,
        });
        clients
    }
}

/// As many lines as fit into an answer.
pub(super) fn page(clients: &[ClientInfo]) -> String {
    let mut lines = String::new();
    for ClientInfo { line, .. } in clients {
        let line = line.get(..LINE_BYTES_MAX).unwrap_or(line);
        if lines.len() + line.len() + MORE.len() + 2 > DEBUG_REPLY_BYTES_MAX {
            return lines + MORE;
        }
        lines = lines + line + "\n";
    }
    lines
}

/// The value of a field in a line of CLIENT LIST.
pub(super) fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
}
