//! Commands with their arguments checked.
//!
//! * [`table`]: every command with its number of words, its keys, the right that it needs, and its parser.
//! * `keys`, `expiry`, [`bits`], `keyspace`, `scripts`, `connection`: the parsers, by what the commands work on.

pub mod bits;
mod connection;
mod expiry;
mod keys;
mod keyspace;
mod scripts;
pub mod table;

use super::channels::Channel;
use super::error::{self, Error};
use super::number;
use super::resp::Protocol;
use super::run::Call;
use bits::{BitOperation, FieldChange, FieldStep, LcsAnswer, Part};
use bytes::Bytes;
use synod_proto::kv::Ttl;
use synod_proto::kv::command::KEY_BYTES_MAX;

/// A command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// It reads or changes the keys that it names.
    Keys(KeyCommand),
    /// It concerns all keys.
    Keyspace(KeyspaceCommand),
    /// The node answers it without the cluster.
    Connection(ConnectionCommand),
    /// It begins or ends a transaction.
    Transaction(TransactionCommand),
}

/// A command on the keys that it names.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the commands of Redis have these names")]
pub enum KeyCommand {
    Get {
        key: Bytes,
    },
    /// SET and all that are special cases of it.
    Set {
        key: Bytes,
        value: Bytes,
        only: Only,
        ttl: Ttl,
        answer: SetAnswer,
    },
    GetDel {
        key: Bytes,
    },
    GetEx {
        key: Bytes,
        /// An invalid time is an error only if the key exists.
        ttl: Result<Ttl, Error>,
    },
    MGet {
        keys: Vec<Bytes>,
    },
    MSet {
        pairs: Vec<(Bytes, Bytes)>,
        /// Only if all keys are absent.
        if_absent: bool,
    },
    Append {
        key: Bytes,
        suffix: Bytes,
    },
    StrLen {
        key: Bytes,
    },
    GetRange {
        key: Bytes,
        start: i64,
        end: i64,
    },
    SetRange {
        key: Bytes,
        offset: u32,
        part: Bytes,
    },
    /// INCR, DECR, INCRBY and DECRBY.
    Add {
        key: Bytes,
        by: i64,
    },
    IncrByFloat {
        key: Bytes,
        by: Bytes,
    },
    /// DEL and UNLINK.
    Del {
        keys: Vec<Bytes>,
    },
    /// DELIFEQ and DELEX.
    DelIfEqual {
        key: Bytes,
        value: Bytes,
    },
    /// EXISTS and TOUCH.
    Exists {
        keys: Vec<Bytes>,
    },
    Type {
        key: Bytes,
    },
    Expire {
        key: Bytes,
        ttl: Ttl,
        only: OnlyExpiry,
    },
    /// TTL, PTTL, EXPIRETIME and PEXPIRETIME.
    Ttl {
        key: Bytes,
        is_seconds: bool,
        /// A Unix time instead of the time that is left.
        is_unix_time: bool,
    },
    Persist {
        key: Bytes,
    },
    Rename {
        from: Bytes,
        to: Bytes,
        if_absent: bool,
    },
    Copy {
        from: Bytes,
        to: Bytes,
        replace: bool,
    },
    ObjectEncoding {
        key: Bytes,
    },
    /// A script that is known.
    Script(Call),
    SetBit {
        key: Bytes,
        offset: usize,
        is_set: bool,
    },
    GetBit {
        key: Bytes,
        offset: usize,
    },
    BitCount {
        key: Bytes,
        part: Option<Part>,
    },
    BitPos {
        key: Bytes,
        is_set: bool,
        part: Option<Part>,
    },
    BitOp {
        operation: BitOperation,
        to: Bytes,
        from: Vec<Bytes>,
    },
    /// BITFIELD and BITFIELD_RO.
    BitField {
        key: Bytes,
        steps: Vec<FieldStep>,
    },
    Lcs {
        one: Bytes,
        other: Bytes,
        answer: LcsAnswer,
    },
    /// A command of lists, hashes, sets or streams. A value here is never of that type.
    OtherType {
        key: Bytes,
        /// The error if the key is absent.
        unknown: Error,
    },
}

/// When SET takes effect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Only {
    /// Always.
    #[default]
    Always,
    /// If the key is absent (NX).
    Absent,
    /// If it exists (XX).
    Existing,
    /// If it has this value (IFEQ).
    Equal(Bytes),
}

/// What SET answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetAnswer {
    /// OK, or no value if nothing was set.
    Done,
    /// 1, or 0 if nothing was set.
    Number,
    /// The previous value.
    Previous,
}

/// When EXPIRE takes effect. All that are set must hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OnlyExpiry {
    /// The key does not expire yet (NX).
    pub without: bool,
    /// The key expires (XX).
    pub with: bool,
    /// The new time is later than the present one (GT).
    pub later: bool,
    /// The new time is earlier (LT).
    pub earlier: bool,
}

/// A command on all keys.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the commands of Redis have these names")]
pub enum KeyspaceCommand {
    Scan {
        cursor: u64,
        pattern: Option<Bytes>,
        count: u32,
        /// A type that no key has was asked for.
        is_other_type: bool,
    },
    Keys {
        pattern: Bytes,
    },
    DbSize,
    RandomKey,
    /// FLUSHDB and FLUSHALL.
    Flush,
}

/// A command that concerns the connection or the node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the commands of Redis have these names")]
pub enum ConnectionCommand {
    Hello {
        protocol: Option<Protocol>,
        login: Option<Login>,
        name: Option<Bytes>,
    },
    Auth(Login),
    Ping {
        message: Option<Bytes>,
    },
    Echo {
        message: Bytes,
    },
    Select,
    Quit,
    Reset,
    Role,
    Time,
    Wait,
    Info {
        sections: Vec<Bytes>,
    },
    CommandList,
    CommandCount,
    CommandInfo {
        names: Vec<Bytes>,
    },
    CommandDocs {
        names: Vec<Bytes>,
    },
    ConfigGet {
        patterns: Vec<Bytes>,
    },
    Subscribe {
        channels: Vec<Channel>,
    },
    /// Without names: from all.
    Unsubscribe {
        names: Vec<Bytes>,
        is_pattern: bool,
    },
    /// The subcommands of this command.
    Help {
        container: &'static str,
    },
    ClientId,
    ClientInfo,
    ClientList {
        /// Only connections with these numbers.
        ids: Option<Vec<u64>>,
        /// Only connections with this flag, which shows their type.
        flag: Option<&'static str>,
    },
    ClientGetName,
    ClientSetName {
        name: Bytes,
    },
    ClientSetInfo {
        is_version: bool,
        value: Bytes,
    },
    ClientReply(ReplyMode),
    Eval(ScriptCall),
    EvalSha(ScriptCall),
    ScriptLoad {
        text: Bytes,
    },
    ScriptExists {
        names: Vec<Bytes>,
    },
    ScriptFlush,
    /// An option without an effect here.
    Accepted,
    /// Any command with wrong arguments.
    Invalid(Error),
}

/// The arguments of EVAL and EVALSHA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptCall {
    /// The text of the script, or its SHA-1.
    pub script: Bytes,
    /// KEYS.
    pub keys: Vec<Bytes>,
    /// ARGV.
    pub arguments: Vec<Bytes>,
}

/// The user and the password of AUTH.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// `None`: the default user.
    pub user: Option<Bytes>,
    /// The password.
    pub password: Bytes,
}

/// Which replies a client wants.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// All but the next one.
    Skip,
}

/// A command that concerns transactions.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the commands of Redis have these names")]
pub enum TransactionCommand {
    Multi,
    Exec,
    Discard,
    Watch { keys: Vec<Bytes> },
    Unwatch,
}

impl std::fmt::Debug for Login {
    /// Without the password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Login")
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Command {
    /// The keys that the command names.
    pub fn keys(&self) -> Vec<&Bytes> {
        match self {
            Command::Keys(command) => command.keys(),
            Command::Transaction(TransactionCommand::Watch { keys }) => keys.iter().collect(),
            Command::Transaction(_) | Command::Keyspace(_) | Command::Connection(_) => vec![],
        }
    }
}

impl KeyCommand {
    /// The keys that the command names, some perhaps more than once.
    pub fn keys(&self) -> Vec<&Bytes> {
        match self {
            KeyCommand::Get { key }
            | KeyCommand::Set { key, .. }
            | KeyCommand::GetDel { key }
            | KeyCommand::GetEx { key, .. }
            | KeyCommand::Append { key, .. }
            | KeyCommand::StrLen { key }
            | KeyCommand::GetRange { key, .. }
            | KeyCommand::SetRange { key, .. }
            | KeyCommand::Add { key, .. }
            | KeyCommand::IncrByFloat { key, .. }
            | KeyCommand::DelIfEqual { key, .. }
            | KeyCommand::Type { key }
            | KeyCommand::Expire { key, .. }
            | KeyCommand::Ttl { key, .. }
            | KeyCommand::Persist { key }
            | KeyCommand::ObjectEncoding { key }
            | KeyCommand::SetBit { key, .. }
            | KeyCommand::GetBit { key, .. }
            | KeyCommand::BitCount { key, .. }
            | KeyCommand::BitPos { key, .. }
            | KeyCommand::BitField { key, .. }
            | KeyCommand::OtherType { key, .. } => vec![key],
            KeyCommand::MGet { keys } | KeyCommand::Del { keys } | KeyCommand::Exists { keys } => keys.iter().collect(),
            KeyCommand::MSet { pairs, .. } => pairs.iter().map(|(key, _)| key).collect(),
            KeyCommand::Script(call) => call.keys.iter().collect(),
            KeyCommand::Rename { from, to, .. } | KeyCommand::Copy { from, to, .. } => vec![from, to],
            KeyCommand::BitOp { to, from, .. } => std::iter::once(to).chain(from).collect(),
            KeyCommand::Lcs { one, other, .. } => vec![one, other],
        }
    }

    /// The number of [`KeyCommand::keys`].
    pub fn key_count(&self) -> usize {
        match self {
            KeyCommand::MGet { keys } | KeyCommand::Del { keys } | KeyCommand::Exists { keys } => keys.len(),
            KeyCommand::MSet { pairs, .. } => pairs.len(),
            KeyCommand::Script(call) => call.keys.len(),
            KeyCommand::BitOp { from, .. } => 1 + from.len(),
            KeyCommand::Rename { .. } | KeyCommand::Copy { .. } | KeyCommand::Lcs { .. } => 2,
            _ => 1,
        }
    }

    /// The same as several commands with at most `keys_max` keys each, if the command may run in steps.
    pub fn split(&self, keys_max: usize) -> Option<Vec<KeyCommand>> {
        let (keys, part): (_, fn(Vec<Bytes>) -> KeyCommand) = match self {
            KeyCommand::MGet { keys } => (keys, |keys| KeyCommand::MGet { keys }),
            KeyCommand::Del { keys } => (keys, |keys| KeyCommand::Del { keys }),
            KeyCommand::Exists { keys } => (keys, |keys| KeyCommand::Exists { keys }),
            _ => return None,
        };
        Some(keys.chunks(keys_max).map(|keys| part(keys.to_vec())).collect())
    }

    /// Whether the command changes nothing.
    pub fn is_read(&self) -> bool {
        match self {
            KeyCommand::Get { .. }
            | KeyCommand::MGet { .. }
            | KeyCommand::StrLen { .. }
            | KeyCommand::GetRange { .. }
            | KeyCommand::Exists { .. }
            | KeyCommand::Type { .. }
            | KeyCommand::Ttl { .. }
            | KeyCommand::ObjectEncoding { .. }
            | KeyCommand::GetBit { .. }
            | KeyCommand::BitCount { .. }
            | KeyCommand::BitPos { .. }
            | KeyCommand::Lcs { .. }
            | KeyCommand::OtherType { .. } => true,
            KeyCommand::BitField { steps, .. } => steps.iter().all(|step| step.change == FieldChange::Get),
            KeyCommand::GetEx { ttl, .. } => *ttl == Ok(Ttl::Keep),
            KeyCommand::Set { .. }
            | KeyCommand::GetDel { .. }
            | KeyCommand::MSet { .. }
            | KeyCommand::Append { .. }
            | KeyCommand::SetRange { .. }
            | KeyCommand::Add { .. }
            | KeyCommand::IncrByFloat { .. }
            | KeyCommand::Del { .. }
            | KeyCommand::DelIfEqual { .. }
            | KeyCommand::Expire { .. }
            | KeyCommand::Persist { .. }
            | KeyCommand::Rename { .. }
            | KeyCommand::Copy { .. }
            | KeyCommand::SetBit { .. }
            | KeyCommand::BitOp { .. }
            | KeyCommand::Script(_) => false,
        }
    }

    /// The bytes that the command brings, beside its keys.
    pub fn value_bytes(&self) -> usize {
        match self {
            KeyCommand::Set { value, .. } => value.len(),
            KeyCommand::MSet { pairs, .. } => pairs.iter().map(|(_, value)| value.len()).sum(),
            KeyCommand::Append { suffix: value, .. } | KeyCommand::SetRange { part: value, .. } => value.len(),
            _ => 0,
        }
    }
}

/// The words after a command's name, and after that of a subcommand.
type Words<'a> = &'a [Bytes];

type Parsed<T = Command> = Result<T, Error>;

impl From<KeyCommand> for Command {
    fn from(command: KeyCommand) -> Command {
        Command::Keys(command)
    }
}

impl From<KeyspaceCommand> for Command {
    fn from(command: KeyspaceCommand) -> Command {
        Command::Keyspace(command)
    }
}

impl From<ConnectionCommand> for Command {
    fn from(command: ConnectionCommand) -> Command {
        Command::Connection(command)
    }
}

impl From<TransactionCommand> for Command {
    fn from(command: TransactionCommand) -> Command {
        Command::Transaction(command)
    }
}

/// A whole number.
fn whole(word: &[u8]) -> Parsed<i64> {
    number::parse(word).ok_or(error::NOT_AN_INTEGER)
}

/// A key that this store can have.
fn key(word: &Bytes) -> Parsed<Bytes> {
    match (1..=KEY_BYTES_MAX).contains(&word.len()) {
        true => Ok(word.clone()),
        false => Err(error::KEY_LENGTH),
    }
}

fn keys(words: Words<'_>) -> Parsed<Vec<Bytes>> {
    words.iter().map(key).collect()
}

/// Whether an option has this name, in capitals or not.
fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}
