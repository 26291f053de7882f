//! The commands that concern a connection or a node, with their arguments checked.
//!
//! * [`table`]: each command with its arity, the right that it needs, and its parser.
//! * `connection`, `clients`, `server`, `tracking`: the parsers. `catalog`: the replies of COMMAND.
//! * `syntax`: the arguments in COMMAND DOCS.
//!
//! Not here: data commands, which have [their own table](synod_redis::table).

pub(super) mod catalog;
mod clients;
mod connection;
mod server;
mod syntax;
pub mod table;
mod tracking;

pub(super) use tracking::NO_TARGET;

use super::channels::Channel;
use super::error::Error;
use super::notifications::Flags;
use super::questions::Question;
use super::resp::Protocol;
use super::slow_log::SlowLogCommand;
use bytes::Bytes;
use synod_redis::spec::is;

/// A command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// The node answers it itself.
    Connection(ConnectionCommand),
    /// It begins or ends a transaction.
    Transaction(TransactionCommand),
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
    Select(u8),
    Quit,
    Reset,
    Role,
    Time,
    Wait,
    WaitAof,
    Info {
        sections: Vec<Bytes>,
    },
    CommandList,
    /// COMMAND LIST with a filter, as a pattern in lower case.
    CommandListLike {
        pattern: Bytes,
    },
    CommandCount,
    CommandInfo {
        names: Vec<Bytes>,
    },
    CommandDocs {
        names: Vec<Bytes>,
    },
    CommandGetKeys {
        words: Vec<Bytes>,
        with_flags: bool,
    },
    ConfigGet {
        patterns: Vec<Bytes>,
    },
    /// CONFIG SET with notify-keyspace-events.
    SetNotifications(Flags),
    /// The subcommands of PUBSUB.
    Pubsub(Question),
    Subscribe {
        channels: Vec<Channel>,
    },
    /// UNSUBSCRIBE or PUNSUBSCRIBE. Without names, it ends all subscriptions of that kind.
    Unsubscribe {
        names: Vec<Bytes>,
        is_pattern: bool,
    },
    ShardSubscribe {
        names: Vec<Bytes>,
    },
    ShardUnsubscribe {
        names: Vec<Bytes>,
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
    ClientKill(KillFilter),
    ClientUnblock {
        id: u64,
        /// The client gets an error instead of the reply of a timeout.
        is_error: bool,
    },
    Tracking(TrackingCommand),
    ScriptLoad {
        text: Bytes,
    },
    ScriptExists {
        names: Vec<Bytes>,
    },
    ScriptFlush,
    SlowLog(SlowLogCommand),
    /// An option without an effect here.
    Accepted,
    /// Any command with wrong arguments.
    Invalid(Error),
}

/// The connections that CLIENT KILL closes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KillFilter {
    /// Fields that their lines in CLIENT LIST must have, as `name=value`. `maxage` is a lower bound for `age`.
    pub fields: Vec<String>,
    /// Whether they must be subscribers, or must not be.
    pub is_subscriber: Option<bool>,
    /// The calling connection may be among them.
    pub includes_caller: bool,
    /// The old form, with only an address. Its reply is OK or an error, and not a number.
    pub is_old_form: bool,
}

/// A command that concerns the client's cache.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrackingCommand {
    /// CLIENT TRACKING ON.
    On(TrackingOptions),
    /// CLIENT TRACKING OFF.
    Off,
    /// CLIENT CACHING YES or NO.
    Caching(bool),
    /// CLIENT GETREDIR.
    GetRedirect,
    /// CLIENT TRACKINGINFO.
    Info,
}

/// The options of CLIENT TRACKING ON.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrackingOptions {
    pub(super) is_broadcast: bool,
    pub(super) is_opt_in: bool,
    pub(super) is_opt_out: bool,
    pub(super) is_no_loop: bool,
    pub(super) prefixes: Vec<Bytes>,
    pub(super) redirect: Option<u64>,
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
        f.debug_struct("Login").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The words after a command's name, and after that of a subcommand.
type Words<'a> = &'a [Bytes];

type Parsed<T = Command> = Result<T, Error>;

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
