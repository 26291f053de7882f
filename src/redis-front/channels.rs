//! Channels and patterns, and the rights that a subscription needs.
//!
//! Rights treat a channel as a key. There are two exceptions. Keyspace channels need the right to read the keys that they
//! report. `NAME-channel:KEY`, on which the locks of Spring Integration wait, needs the right to read the keys below `NAME:`.
//!
//! Not here: the messages of keyspace channels (`notifications`), and their delivery (`subscribers`).

use bytes::Bytes;
use synod_gateway::access::Right;
use synod_proto::kv::Range;
use synod_redis::subscribers::Kind;
use synod_redis::{database, glob};

const KEYSPACE: &[u8] = b"__keyspace@";
const KEYEVENT: &[u8] = b"__keyevent@";
const RELEASES: &[u8] = b"-channel:";

/// A channel, or a pattern of channels.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Channel {
    /// Whether it is a pattern.
    pub is_pattern: bool,
    /// The name or the pattern.
    pub name: Bytes,
}

/// What a subscription is for.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub(super) kind: Kind,
    pub(super) name: Bytes,
}

impl Topic {
    /// The channel or pattern of the same name, which needs the same rights.
    pub(super) fn channel(&self) -> Channel {
        Channel { is_pattern: self.kind == Kind::Pattern, name: self.name.clone() }
    }
}

impl From<Channel> for Topic {
    fn from(Channel { is_pattern, name }: Channel) -> Topic {
        Topic { kind: if is_pattern { Kind::Pattern } else { Kind::Channel }, name }
    }
}

impl Channel {
    /// Checks whether a client may subscribe to this channel or pattern, by calling `judge` with the rights that it
    /// needs.
    pub fn judge<E>(&self, mut judge: impl FnMut(Right<'_>) -> Result<(), E>) -> Result<(), E> {
        let beginning = self.beginning();
        let mut judge_keys = |keys: &[u8], is_prefix: bool| {
            if is_prefix {
                judge(Right::ReadRange(&Range::of_prefix(keys.to_vec())))
            } else {
                judge(Right::Read(keys))
            }
        };

        // Keyspace channels need the right to read the keys that they report.
        if let Some(key) = stored_key(&beginning) {
            return judge_keys(&key, self.is_pattern);
        }
        // The name is not tied to one key or prefix, so it needs the right to read all keys (the empty prefix).
        if self.is_keyspace() {
            return judge_keys(b"", true);
        }

        // The channel of a lock is allowed by the right to the lock's keys, or else by the right to the channel itself.
        if lock_prefix(&beginning).is_some_and(|prefix| judge_keys(&prefix, true).is_ok()) {
            return Ok(());
        }
        judge_keys(&beginning, self.is_pattern)
    }

    /// Whether keyspace notifications may arrive here.
    pub(super) fn is_keyspace(&self) -> bool {
        let beginning = self.beginning();
        let may_begin = |with: &[u8]| beginning.starts_with(with) || self.is_pattern && with.starts_with(&beginning);
        may_begin(KEYSPACE) || may_begin(KEYEVENT)
    }

    /// Whether a message on `channel` belongs to this subscription.
    pub(super) fn matches(&self, channel: &[u8]) -> bool {
        if self.is_pattern {
            glob::matches(&self.name, channel)
        } else {
            self.name == channel
        }
    }

    /// The bytes with which all channels of the pattern begin.
    fn beginning(&self) -> Vec<u8> {
        if self.is_pattern { glob::prefix(&self.name) } else { self.name.to_vec() }
    }
}

/// The channel that reports the events of a key.
pub(super) fn keyspace_channel(db: u8, key: &[u8]) -> Bytes {
    [KEYSPACE, format!("{db}__:").as_bytes(), key].concat().into()
}

/// The channel that reports the keys of an event.
pub(super) fn keyevent_channel(db: u8, event: &str) -> Bytes {
    [KEYEVENT, format!("{db}__:{event}").as_bytes()].concat().into()
}

/// The stored form of KEY in `__keyspace@N__:KEY`.
fn stored_key(channel: &[u8]) -> Option<Vec<u8>> {
    (0..database::COUNT).find_map(|db| {
        let key = channel.strip_prefix(&keyspace_channel(db, b"")[..])?;
        Some([database::prefix(db), key].concat())
    })
}

/// `NAME:` for `NAME-channel:`.
fn lock_prefix(channel: &[u8]) -> Option<Vec<u8>> {
    let end = channel.windows(RELEASES.len()).position(|part| part == RELEASES)?;
    Some([&channel[..end], b":"].concat())
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_gateway::access::Grant;

    #[test]
    fn a_subscription_needs_the_right_to_read_what_it_shows() {
        for (name, grant, is_allowed) in [
            ("__keyspace@0__:a", "read=a", true),
            ("__keyspace@0__:a*", "read=a", true),
            ("__keyspace@0__:*", "read=a", false),
            ("__keyspace@1__:a", "read=a", false),
            ("__keyspace@1__:a", "read=__db1__:", true),
            ("__keyevent@0__:del", "read=__key", false),
            ("__key*__:a", "read=__key", false),
            ("*", "read", true),
            ("locks-channel:*", "read=locks:", true),
            ("locks-channel:*", "read=locks-", true),
            ("locks-channel:*", "read=a", false),
            ("news", "read=a", false),
            ("news.*", "read=news", true),
        ] {
            let channel = Channel { name: name.into(), is_pattern: name.contains('*') };
            let grant: Grant = grant.parse().unwrap();
            let judge = |needed: Right<'_>| grant.permits(needed).then_some(()).ok_or(());
            assert_eq!(channel.judge(judge).is_ok(), is_allowed, "{name} with {grant}");
        }
    }
}
