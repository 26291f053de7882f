//! The commands that clients use, and their encoding.

/// Number of keys in a round.
pub(super) const KEYS: usize = 3;

/// One of the keys of a round.
pub(super) type Key = usize;

/// A command that a client sends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Data(DataCommand),
    Ping,
    Watch(Vec<Key>),
    Unwatch,
    Multi,
    Exec,
    Discard,
}

/// A command that reads or writes keys. Values are numbers, so that INCR works on all of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum DataCommand {
    Get(Key),
    MGet(Vec<Key>),
    Pttl(Key),
    Set(Set),
    MSet(Vec<(Key, u64)>),
    Del(Vec<Key>),
    GetDel(Key),
    Incr(Key),
    Append(Key, u8),
    Rename {
        from: Key,
        to: Key,
    },
    Copy {
        from: Key,
        to: Key,
    },
    /// RPUSH.
    Push(Key, u64),
    /// LPOP.
    Pop(Key),
    /// A Lua script that returns the replies of these commands.
    Script(Vec<DataCommand>),
}

/// SET with its options.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Set {
    pub(super) key: Key,
    pub(super) value: u64,
    /// XX if true, NX if false.
    pub(super) if_exists: Option<bool>,
    pub(super) get: bool,
    pub(super) ttl_ms: Option<u64>,
}

/// The name of a key. `prefix` identifies its round.
pub(super) fn key_name(prefix: &str, key: Key) -> String {
    format!("{prefix}{}", char::from(b'a' + key as u8))
}

impl Command {
    /// The command as a person would type it. No word contains a space.
    pub(super) fn line(&self, prefix: &str) -> String {
        let name = |key: &Key| key_name(prefix, *key);
        let names = |keys: &[Key]| keys.iter().map(name).collect::<Vec<_>>().join(" ");
        match self {
            Command::Ping => "PING".into(),
            Command::Watch(keys) => format!("WATCH {}", names(keys)),
            Command::Unwatch => "UNWATCH".into(),
            Command::Multi => "MULTI".into(),
            Command::Exec => "EXEC".into(),
            Command::Discard => "DISCARD".into(),
            Command::Data(DataCommand::Get(key)) => format!("GET {}", name(key)),
            Command::Data(DataCommand::MGet(keys)) => format!("MGET {}", names(keys)),
            Command::Data(DataCommand::Pttl(key)) => format!("PTTL {}", name(key)),
            Command::Data(DataCommand::Set(set)) => {
                let condition = set.if_exists.map_or("", |exists| if exists { " XX" } else { " NX" });
                let get = if set.get { " GET" } else { "" };
                let ttl = set.ttl_ms.map_or(String::new(), |ms| format!(" PX {ms}"));
                format!("SET {} {}{condition}{get}{ttl}", name(&set.key), set.value)
            }
            Command::Data(DataCommand::MSet(pairs)) => {
                let pairs = pairs.iter().map(|(key, value)| format!("{} {value}", name(key)));
                format!("MSET {}", pairs.collect::<Vec<_>>().join(" "))
            }
            Command::Data(DataCommand::Del(keys)) => format!("DEL {}", names(keys)),
            Command::Data(DataCommand::GetDel(key)) => format!("GETDEL {}", name(key)),
            Command::Data(DataCommand::Incr(key)) => format!("INCR {}", name(key)),
            Command::Data(DataCommand::Append(key, digit)) => format!("APPEND {} {digit}", name(key)),
            Command::Data(DataCommand::Rename { from, to }) => format!("RENAME {} {}", name(from), name(to)),
            Command::Data(DataCommand::Push(key, value)) => format!("RPUSH {} {value}", name(key)),
            Command::Data(DataCommand::Pop(key)) => format!("LPOP {}", name(key)),
            Command::Data(DataCommand::Script(commands)) => {
                let lines = commands.iter().map(|command| Command::Data(command.clone()).line(prefix));
                let calls = lines.map(|line| format!("redis.pcall('{}')", line.replace(' ', "','")));
                // In a simulation, the loop outlasts an election timeout, so the leader announces a pause.
                let is_slow = matches!(commands.first(), Some(DataCommand::Push(_, value)) if value % 8 == 0);
                let delay = if is_slow { "for\ti=1,50000\tdo\tend;" } else { "" };
                format!("EVAL {delay}return{{{}}} 0", calls.collect::<Vec<_>>().join(","))
            }
            Command::Data(DataCommand::Copy { from, to }) => format!("COPY {} {} REPLACE", name(from), name(to)),
        }
    }

    /// The command as a RESP array.
    pub(super) fn encode(&self, prefix: &str) -> Vec<u8> {
        let line = self.line(prefix);
        let mut encoded = format!("*{}\r\n", line.split(' ').count());
        encoded.extend(line.split(' ').map(|word| format!("${}\r\n{word}\r\n", word.len())));
        encoded.into_bytes()
    }
}

impl DataCommand {
    pub(super) fn may_write(&self) -> bool {
        !matches!(self, DataCommand::Get(_) | DataCommand::MGet(_) | DataCommand::Pttl(_))
    }

    pub(super) fn keys(&self) -> Vec<Key> {
        match self {
            DataCommand::Get(key)
            | DataCommand::Pttl(key)
            | DataCommand::Set(Set { key, .. })
            | DataCommand::GetDel(key)
            | DataCommand::Incr(key)
            | DataCommand::Push(key, _)
            | DataCommand::Pop(key)
            | DataCommand::Append(key, _) => vec![*key],
            DataCommand::MGet(keys) | DataCommand::Del(keys) => keys.clone(),
            DataCommand::Script(commands) => commands.iter().flat_map(DataCommand::keys).collect(),
            DataCommand::MSet(pairs) => pairs.iter().map(|(key, _)| *key).collect(),
            DataCommand::Rename { from, to } | DataCommand::Copy { from, to } => vec![*from, *to],
        }
    }
}
