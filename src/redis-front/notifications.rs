//! Keyspace notifications: the setting notify-keyspace-events, and the messages of an event.

use super::channels::{keyevent_channel, keyspace_channel};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use synod_redis::database;

/// The letters of the setting in the order in which Redis shows them: event classes, then channel kinds.
const LETTERS: &[u8; 14] = b"g$lshzxetdnKEm";
/// The letters that `A` stands for.
const ALL: u16 = (1 << 10) - 1;

/// A value of notify-keyspace-events. Each bit is one of `LETTERS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u16);

/// The values of notify-keyspace-events at one node.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Choices {
    /// The key `None` holds the node's own value, which applies to admins and to users who have chosen nothing.
    by_user: BTreeMap<Option<String>, Flags>,
    /// Each value once, so that many users with the same choice cost no more than one.
    pub(super) distinct: Vec<Flags>,
}

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Event {
    pub(super) name: &'static str,
    /// Its letter in the setting.
    pub(super) class: u8,
}

impl Flags {
    /// What a node reports until the setting is changed.
    pub const DEFAULT: Flags = Flags(ALL | 0b11 << 11);

    /// `None`: a letter is unknown.
    pub fn parse(text: &[u8]) -> Option<Flags> {
        let bits = |letter: u8| match letter {
            b'A' => Some(ALL),
            _ => Some(1 << LETTERS.iter().position(|known| *known == letter)?),
        };
        text.iter().try_fold(0, |all, letter| Some(all | bits(*letter)?)).map(Flags)
    }

    pub(super) fn has(self, letter: u8) -> bool {
        Flags::parse(&[letter]).is_some_and(|wanted| self.0 & wanted.0 == wanted.0)
    }

    /// The channels and messages for an event of a stored key.
    pub(super) fn messages(self, event: Event, stored: &[u8]) -> [Option<(Bytes, Bytes)>; 2] {
        let (db, key) = database::split(stored);
        let is_on = |kind| self.has(kind) && self.has(event.class);
        [
            is_on(b'K').then(|| (keyspace_channel(db, key), event.name.into())),
            is_on(b'E').then(|| (keyevent_channel(db, event.name), Bytes::copy_from_slice(key))),
        ]
    }
}

impl fmt::Display for Flags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (all, letters) = if self.has(b'A') {
            ("A", &LETTERS[ALL.count_ones() as usize..])
        } else {
            ("", &LETTERS[..])
        };
        let letters = letters.iter().filter(|letter| self.has(**letter));
        write!(f, "{all}{}", letters.map(|letter| char::from(*letter)).collect::<String>())
    }
}

impl Choices {
    /// Sets or removes the value of a user, or that of the node.
    pub(super) fn set(&mut self, user: Option<String>, flags: Option<Flags>) {
        match flags {
            Some(flags) => self.by_user.insert(user, flags),
            None => self.by_user.remove(&user),
        };
        self.distinct = self.by_user.values().copied().collect();
        self.distinct.sort_by_key(|flags| flags.0);
        self.distinct.dedup();
    }

    /// The value that applies to a user. `None`: neither the user nor the node has one.
    pub(super) fn of(&self, user: &Option<String>) -> Option<Flags> {
        self.by_user.get(user).or(self.by_user.get(&None)).copied()
    }
}

impl Event {
    pub(super) const SET: Event = Event { name: "set", class: b'$' };
    pub(super) const DEL: Event = Event { name: "del", class: b'g' };
    pub(super) const NEW: Event = Event { name: "new", class: b'n' };
    pub(super) const EXPIRED: Event = Event { name: "expired", class: b'x' };

    /// The event that is reported until the setting is changed. Outside collections, that is only `set`, `del` or
    /// `expired`.
    pub(super) fn simplified(self) -> Event {
        match (self.name, self.class) {
            ("del" | "rename_from" | "move_from", _) => Event::DEL,
            (_, b'g' | b'$') => Event::SET,
            _ => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_is_shown_as_redis_shows_it() {
        for (text, shown) in [("KEA", "AKE"), ("Exg", "gxE"), ("", ""), ("mKl$", "$lKm")] {
            assert_eq!(Flags::parse(text.as_bytes()).unwrap().to_string(), shown);
        }
        assert_eq!(Flags::parse(b"KEA"), Some(Flags::DEFAULT));
        assert_eq!(Flags::parse(b"Kq"), None);
    }
}
