//! What commands do to the keys of a round, as the Redis reference describes it.
//!
//! The model has no clock: a key with a TTL may expire at any moment. The simulator checks the moment separately.

use super::CLIENTS_MAX;
use super::command::{DataCommand, KEYS, Key, Set};
use super::reply::Reply;

/// The keys, and what each client watches.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Model {
    values: [Option<Value>; KEYS],
    watches: [[Watch; KEYS]; CLIENTS_MAX],
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Value {
    text: String,
    /// The elements of a list, which has no text. A string has none.
    elements: Vec<u64>,
    /// The TTL that the key was given.
    ttl_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Watch {
    #[default]
    Off,
    Unchanged,
    /// The key was absent at WATCH, and has been created since. EXEC may still run if the key is absent again and the
    /// client has not seen it.
    Created,
    Changed,
}

impl Model {
    /// Watching a key again changes nothing.
    pub(super) fn watch(&mut self, client: usize, keys: &[Key]) {
        for key in keys {
            let watch = &mut self.watches[client][*key];
            *watch = Watch::Unchanged.max(*watch);
        }
    }

    pub(super) fn unwatch(&mut self, client: usize) {
        self.watches[client] = Default::default();
    }

    /// Whether the client's watches allow its transaction to run.
    pub(super) fn may_commit(&self, client: usize) -> bool {
        let mut watches = self.watches[client].iter().zip(&self.values);
        watches.all(|(watch, value)| match watch {
            Watch::Off | Watch::Unchanged => true,
            Watch::Created => value.is_none(),
            Watch::Changed => false,
        })
    }

    /// Whether a key that the client watches has changed.
    pub(super) fn may_abort(&self, client: usize) -> bool {
        self.watches[client].iter().any(|watch| *watch > Watch::Unchanged)
    }

    pub(super) fn watches_absent_key(&self, client: usize) -> bool {
        let mut watches = self.watches[client].iter().zip(&self.values);
        watches.any(|(watch, value)| *watch != Watch::Off && value.is_none())
    }

    /// Removes a key that has a TTL. Returns the result; `None`: there is no such key.
    pub(super) fn expired(&self, key: Key) -> Option<Model> {
        self.values[key].as_ref()?.ttl_ms?;
        let mut model = self.clone();
        model.replace(key, None);
        Some(model)
    }

    /// Runs a command of a client. Returns whether `reply` is correct.
    pub(super) fn run_and_compare(&mut self, client: usize, command: &DataCommand, reply: &Reply) -> bool {
        for key in command.keys() {
            if self.watches[client][key] == Watch::Created && self.values[key].is_some() {
                self.watches[client][key] = Watch::Changed;
            }
        }

        if let (DataCommand::Script(commands), Reply::Array(replies)) = (command, reply) {
            // A script goes on after a command that its user may not run.
            let mut pairs = commands.iter().zip(replies).filter(|(_, reply)| !reply.is_not_done());
            return commands.len() == replies.len() && pairs.all(|(command, reply)| self.run(command) == *reply);
        }

        match (command, self.run(command), reply) {
            // The model has no clock, so any remaining time up to the full TTL is right.
            (DataCommand::Pttl(_), Reply::Number(ttl @ 0..), Reply::Number(left)) => (0..=ttl).contains(left),
            (_, expected, _) => expected == *reply,
        }
    }

    pub(super) fn run(&mut self, command: &DataCommand) -> Reply {
        if self.is_wrong_type(command) {
            return Reply::Error("WRONGTYPE Operation against a key holding the wrong kind of value".into());
        }

        match command {
            DataCommand::Script(commands) => Reply::Array(commands.iter().map(|command| self.run(command)).collect()),
            DataCommand::Push(key, element) => {
                let mut list = self.values[*key].clone().unwrap_or_default();
                list.elements.push(*element);
                let length = list.elements.len() as i64;
                self.replace(*key, Some(list));
                Reply::Number(length)
            }
            DataCommand::Pop(key) => {
                let Some(mut list) = self.values[*key].clone() else {
                    return Reply::Null;
                };
                let first = list.elements.remove(0);
                self.replace(*key, Some(list).filter(|list| !list.elements.is_empty()));
                Reply::Bulk(first.to_string())
            }
            DataCommand::Get(key) => self.get(*key),
            DataCommand::MGet(keys) => Reply::Array(keys.iter().map(|key| self.get(*key)).collect()),
            DataCommand::Pttl(key) => Reply::Number(match &self.values[*key] {
                Some(value) => value.ttl_ms.map_or(-1, u64::cast_signed),
                None => -2,
            }),
            DataCommand::Set(set) => self.set(set),
            DataCommand::MSet(pairs) => {
                for (key, value) in pairs {
                    self.put(*key, value.to_string(), None);
                }
                Reply::ok()
            }
            DataCommand::Del(keys) => {
                let removed = keys.iter().filter_map(|key| self.replace(*key, None));
                Reply::Number(removed.count() as i64)
            }
            DataCommand::GetDel(key) => {
                let removed = self.replace(*key, None);
                removed.map_or(Reply::Null, |value| Reply::Bulk(value.text))
            }
            DataCommand::Incr(key) => {
                let (text, ttl_ms) = self.text_or(*key, "0");
                let Some(sum) = text.parse().ok().and_then(|number: i64| number.checked_add(1)) else {
                    return Reply::Error("ERR value is not an integer or out of range".into());
                };
                self.put(*key, sum.to_string(), ttl_ms);
                Reply::Number(sum)
            }
            DataCommand::Append(key, digit) => {
                let (text, ttl_ms) = self.text_or(*key, "");
                self.put(*key, format!("{text}{digit}"), ttl_ms);
                Reply::Number(text.len() as i64 + 1)
            }
            DataCommand::Rename { from, to } => {
                let Some(value) = self.replace(*from, None) else {
                    return Reply::Error("ERR no such key".into());
                };
                self.replace(*to, Some(value));
                Reply::ok()
            }
            DataCommand::Copy { from, to } => {
                let Some(value) = self.values[*from].clone() else {
                    return Reply::Number(0);
                };
                self.replace(*to, Some(value));
                Reply::Number(1)
            }
        }
    }

    /// The values of all keys, as MGET would return them.
    pub(super) fn values(&self) -> Reply {
        Reply::Array((0..KEYS).map(|key| self.get(key)).collect())
    }

    fn is_wrong_type(&self, command: &DataCommand) -> bool {
        let (key, needs_list) = match command {
            DataCommand::Push(key, _) | DataCommand::Pop(key) => (key, true),
            DataCommand::Get(key)
            | DataCommand::GetDel(key)
            | DataCommand::Incr(key)
            | DataCommand::Append(key, _)
            | DataCommand::Set(Set { key, get: true, .. }) => (key, false),
            _ => return false,
        };
        self.values[*key].as_ref().is_some_and(|value| value.elements.is_empty() == needs_list)
    }

    /// The string at `key`, as MGET shows it.
    fn get(&self, key: Key) -> Reply {
        let value = self.values[key].as_ref().filter(|value| value.elements.is_empty());
        value.map_or(Reply::Null, |value| Reply::Bulk(value.text.clone()))
    }

    fn text_or(&self, key: Key, default: &str) -> (String, Option<u64>) {
        let value = self.values[key].as_ref();
        value.map_or((default.into(), None), |value| (value.text.clone(), value.ttl_ms))
    }

    fn set(&mut self, set: &Set) -> Reply {
        let previous = self.get(set.key);
        let applies = set.if_exists.is_none_or(|exists| exists == self.values[set.key].is_some());
        if applies {
            self.put(set.key, set.value.to_string(), set.ttl_ms);
        }
        match (set.get, applies) {
            (true, _) => previous,
            (false, true) => Reply::ok(),
            (false, false) => Reply::Null,
        }
    }

    fn put(&mut self, key: Key, text: String, ttl_ms: Option<u64>) {
        let elements = Vec::new();
        self.replace(key, Some(Value { text, elements, ttl_ms }));
    }

    /// Sets or removes a key, and returns its previous value.
    fn replace(&mut self, key: Key, value: Option<Value>) -> Option<Value> {
        let previous = std::mem::replace(&mut self.values[key], value);
        let change = match (&previous, &self.values[key]) {
            (None, None) => return None,
            (None, Some(_)) => Watch::Created,
            (Some(_), _) => Watch::Changed,
        };
        for watches in self.watches.iter_mut().filter(|watches| watches[key] == Watch::Unchanged) {
            watches[key] = change;
        }
        previous
    }
}
