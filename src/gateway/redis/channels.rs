//! Channels: what SUBSCRIBE and PSUBSCRIBE show of the changes of keys.
//!
//! Each change has a message on `__keyspace@0__:KEY` with what has happened, and one on `__keyevent@0__:EVENT` with the
//! key. The events are `set`, `del` and `expired`. A key that is gone also has a message on `NAME-channel:KEY`, if it
//! begins with `NAME:`. The locks of Spring Integration wait for that: their script publishes it in Redis.
//!
//! Not here: the subscriptions of a connection (`session::pubsub`).

use super::glob;
use bytes::Bytes;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::{KeyChange, Range, RangeContent};

const KEYSPACE: &[u8] = b"__keyspace@0__:";
const KEYEVENT: &[u8] = b"__keyevent@0__:";
const RELEASES: &[u8] = b"-channel:";

/// A channel, or a pattern of channels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Channel {
    /// The name or the pattern.
    pub name: Bytes,
    /// Whether it is a pattern.
    pub is_pattern: bool,
}

/// A message on a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The channel.
    pub channel: Bytes,
    /// The content.
    pub content: Bytes,
}

impl Channel {
    /// The keys whose changes the channel shows. `None`: it never has a message.
    pub fn range(&self) -> Option<Range> {
        let beginning = self.beginning();
        let may_begin = |with: &[u8]| beginning.starts_with(with) || self.is_pattern && with.starts_with(&beginning);
        let range = if let Some(key) = beginning.strip_prefix(KEYSPACE) {
            match self.is_pattern {
                true => Range::of_prefix(key.to_vec()),
                false if (1..=KEY_BYTES_MAX).contains(&key.len()) => Range::of_key(key.to_vec()),
                false => return None,
            }
        } else if may_begin(KEYSPACE) || may_begin(KEYEVENT) {
            Range::default()
        } else {
            let mut prefix = self.lock_registry()?;
            prefix.push(b':');
            Range::of_prefix(prefix)
        };
        let content = RangeContent::Keys;
        Some(Range { content, ..range }).filter(|range| range.start.len() <= KEY_BYTES_MAX)
    }

    /// The key whose changes the channel shows, if it is a single one.
    pub fn key(&self) -> Option<&[u8]> {
        self.name.strip_prefix(KEYSPACE).filter(|_| !self.is_pattern)
    }

    /// The messages of a change on this channel, or on those of the pattern.
    pub fn messages(&self, change: &KeyChange, has_expired: bool) -> Vec<Message> {
        let event: &[u8] = match change.value {
            Some(_) => b"set",
            None if has_expired => b"expired",
            None => b"del",
        };
        let message = |parts: &[&[u8]], content: &[u8]| Message {
            channel: parts.concat().into(),
            content: Bytes::copy_from_slice(content),
        };
        let mut messages = vec![
            message(&[KEYSPACE, &change.key], event),
            message(&[KEYEVENT, event], &change.key),
        ];
        let registry = self.lock_registry().filter(|_| change.value.is_none());
        messages.extend(registry.map(|registry| message(&[&registry, RELEASES, &change.key], &change.key)));
        messages.retain(|message| match self.is_pattern {
            true => glob::matches(&self.name, &message.channel),
            false => self.name == message.channel,
        });
        messages
    }

    /// The bytes with which all channels of the pattern begin.
    fn beginning(&self) -> Vec<u8> {
        match self.is_pattern {
            true => glob::prefix(&self.name),
            false => self.name.to_vec(),
        }
    }

    /// NAME in `NAME-channel:`.
    fn lock_registry(&self) -> Option<Vec<u8>> {
        let mut beginning = self.beginning();
        let end = beginning.windows(RELEASES.len()).position(|part| part == RELEASES)?;
        beginning.truncate(end);
        Some(beginning)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn channel(name: &'static str) -> Channel {
        Channel {
            name: Bytes::from_static(name.as_bytes()),
            is_pattern: name.contains('*'),
        }
    }

    fn change(key: &'static str, value: Option<&'static str>) -> KeyChange {
        KeyChange {
            revision: 1,
            key: Bytes::from_static(key.as_bytes()),
            value: value.map(|value| Bytes::from_static(value.as_bytes())),
        }
    }

    #[test]
    fn a_channel_needs_only_the_keys_that_it_shows() {
        let all = Some(Range::default());
        for (name, range) in [
            ("__keyspace@0__:a", Some(Range::of_key("a"))),
            ("__keyspace@0__:a*", Some(Range::of_prefix("a"))),
            ("__keyspace@0__:", None),
            ("__keyevent@0__:del", all.clone()),
            ("__key*__:a", all.clone()),
            ("*", all),
            ("locks-channel:*", Some(Range::of_prefix("locks:"))),
            ("__keyspace@1__:a", None),
            ("news", None),
        ] {
            let content = RangeContent::Keys;
            assert_eq!(
                channel(name).range(),
                range.map(|range| Range { content, ..range }),
                "{name}"
            );
        }
    }

    #[test]
    fn each_change_has_its_messages() {
        let shown = |name, change: &KeyChange, has_expired| {
            let messages = channel(name).messages(change, has_expired).into_iter();
            let text = |bytes: Bytes| String::from_utf8(bytes.to_vec()).unwrap();
            messages
                .map(|message| (text(message.channel), text(message.content)))
                .collect::<Vec<_>>()
        };
        let pair = |channel: &str, content: &str| (channel.to_string(), content.to_string());
        let (set, gone) = (change("a", Some("")), change("a", None));
        assert_eq!(
            shown("__keyspace@0__:a", &set, false),
            [pair("__keyspace@0__:a", "set")]
        );
        assert_eq!(shown("__keyevent@0__:del", &set, false), []);
        assert_eq!(
            shown("__keyevent@0__:del", &gone, false),
            [pair("__keyevent@0__:del", "a")]
        );
        let both = [pair("__keyspace@0__:a", "expired"), pair("__keyevent@0__:expired", "a")];
        assert_eq!(shown("__key*", &gone, true), both);
        let released = change("locks:a", None);
        assert_eq!(
            shown("locks-channel:*", &released, true),
            [pair("locks-channel:locks:a", "locks:a")]
        );
        assert_eq!(shown("locks-channel:*", &change("locks:a", Some("")), false), []);
    }
}
