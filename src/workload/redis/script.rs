//! Random sequences of commands. A script leaves no transaction or watch open.

use super::command::{Command, DataCommand, KEYS, Key, Set};
use fastrand::Rng;

/// Longest TTL in milliseconds. Most keys with a TTL expire during their round.
const TTL_MS_MAX: u64 = 1_000;

/// Pipelines. A client sends each after it has all replies to the previous one.
pub(super) type Script = Vec<Vec<Command>>;

/// Draws a script. It writes values from `100 * id` to `100 * id + 99`, each at most once.
pub(super) fn draw(id: u64, rng: &mut Rng) -> Script {
    let mut generator = Generator { value: 100 * id, rng };
    match generator.rng.u8(0..5) {
        0 => vec![generator.commands(1, 1)],
        1 => vec![generator.commands(2, 5)],
        2 => vec![[generator.commands(0, 1), generator.transaction()].concat()],
        _ => generator.watched_transaction(),
    }
}

/// Reads every key.
pub(super) fn read_all() -> Script {
    let get = |key| vec![Command::Data(DataCommand::Get(key))];
    (0..KEYS).map(get).collect()
}

/// Sets the first key, with a TTL.
pub(super) fn set_expiring(ttl_ms: u64) -> Script {
    let set = Set { ttl_ms: Some(ttl_ms), ..Set::default() };
    vec![vec![Command::Data(DataCommand::Set(set))]]
}

struct Generator<'a> {
    /// The last value that was used.
    value: u64,
    rng: &'a mut Rng,
}

impl Generator<'_> {
    fn watched_transaction(&mut self) -> Script {
        let keys = self.keys();
        let key = keys[0];
        let mut script = vec![vec![Command::Watch(keys)], Vec::new()];
        if self.rng.bool() {
            script[self.rng.usize(0..2)].push(Command::Data(DataCommand::Get(key)));
        }

        match self.rng.u8(0..10) {
            0..=2 => script[1].push(Command::Watch(vec![key])),
            3 | 4 => script[1].push(Command::Watch(vec![key, self.other_key(key)])),
            5 => script[1].push(Command::Data(DataCommand::Set(self.plain_set()))),
            6 => script[1].push(Command::Unwatch),
            _ => {}
        }

        script[1].extend(self.transaction());
        script
    }

    /// A transaction, and the commands that follow it in its pipeline.
    fn transaction(&mut self) -> Vec<Command> {
        let end = match self.rng.u8(0..12) {
            0 => Command::Discard,
            _ => Command::Exec,
        };
        [vec![Command::Multi], self.commands(1, 3), vec![end], self.commands(0, 2)].concat()
    }

    fn commands(&mut self, least: usize, most: usize) -> Vec<Command> {
        let count = self.rng.usize(least..=most);
        (0..count).map(|_| Command::Data(self.command())).collect()
    }

    fn command(&mut self) -> DataCommand {
        match self.rng.u8(0..12) {
            0 | 1 => self.list_command(),
            2 => DataCommand::Script(vec![self.list_command(), DataCommand::Incr(self.rng.usize(0..KEYS))]),
            _ => self.string_command(),
        }
    }

    /// Most of them use the last key, so that it often holds a list.
    fn list_command(&mut self) -> DataCommand {
        let key = self.rng.usize(0..2 * KEYS).min(KEYS - 1);
        if self.rng.bool() {
            DataCommand::Push(key, self.value())
        } else {
            DataCommand::Pop(key)
        }
    }

    /// Draws a command on strings.
    fn string_command(&mut self) -> DataCommand {
        let key = self.rng.usize(0..KEYS);
        match self.rng.u8(0..20) {
            0..=2 => DataCommand::Get(key),
            3 | 4 => DataCommand::MGet(self.keys()),
            5 => DataCommand::Pttl(key),
            6 => DataCommand::Set(self.plain_set()),
            7..=10 => DataCommand::Set(Set {
                if_exists: [None, Some(false), Some(true), Some(true)][self.rng.usize(0..4)],
                get: self.rng.bool(),
                ttl_ms: (self.rng.u8(0..3) == 0).then(|| self.rng.u64(1..=TTL_MS_MAX)),
                ..self.plain_set()
            }),
            11 => DataCommand::MSet(self.keys().into_iter().map(|key| (key, self.value())).collect()),
            12 if self.rng.bool() => DataCommand::Del(self.keys()),
            12 => DataCommand::GetDel(key),
            13..=15 => DataCommand::Incr(key),
            16 | 17 => DataCommand::Append(key, self.rng.u8(1..=9)),
            18 => DataCommand::Rename { from: key, to: self.other_key(key) },
            _ => DataCommand::Copy { from: key, to: self.other_key(key) },
        }
    }

    fn plain_set(&mut self) -> Set {
        Set { key: self.rng.usize(0..KEYS), value: self.value(), ..Set::default() }
    }

    fn value(&mut self) -> u64 {
        self.value += 3; // an INCR or two do not produce another command's value
        self.value
    }

    /// One or more different keys.
    fn keys(&mut self) -> Vec<Key> {
        let mut keys: Vec<Key> = (0..KEYS).collect();
        self.rng.shuffle(&mut keys);
        keys.truncate(self.rng.usize(1..=KEYS));
        keys
    }

    fn other_key(&mut self, key: Key) -> Key {
        (key + self.rng.usize(1..KEYS)) % KEYS
    }
}
