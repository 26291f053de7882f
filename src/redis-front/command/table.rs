//! The table of connection commands, from which requests are parsed, and the descriptions of all commands for COMMAND.

use super::ConnectionCommand::{
    ClientGetName, ClientId, ClientInfo, CommandCount, Pubsub, Quit, Reset, Role, SlowLog, Time, Tracking,
};
use super::TransactionCommand::{Discard, Exec, Multi, Unwatch};
use super::{Command, ConnectionCommand, Parsed, TrackingCommand, Words, clients, connection, is, server, tracking};
use crate::error::Error;
use crate::questions::Question;
use crate::run::{CommandRef, RedisCommand, Route};
use crate::slow_log::SlowLogCommand;
use Needs::{Channels, Nothing, Read, User};
use bytes::Bytes;
use std::sync::LazyLock;
use synod_redis::spec::{ALL_KEYS, Keys, NO_KEY, Spec as DataSpec, split_usage};
use synod_redis::table as data;

/// A row of the table.
#[derive(Debug)]
pub struct Spec {
    /// The name in lower case, with `|` before a subcommand.
    pub name: &'static str,
    /// Number of words, with the name; negative: at least that many.
    pub arity: i8,
    /// What the client must be allowed to do.
    pub needs: Needs,
    syntax: &'static str,
    group: &'static str,
    summary: &'static str,
    parse: fn(Words<'_>) -> Parsed,
}

/// What the user of a client must be allowed to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// No user: the command belongs to the beginning of a connection, or concerns only the connection.
    Nothing,
    /// Any user.
    User,
    /// To read the keys that the command names.
    Read,
    /// To read the channels that it names.
    Channels,
}

/// A request that names a command.
#[derive(Debug)]
pub enum ParsedCommand {
    /// A command of this table. Wrong arguments make a command that answers with an error.
    Own(&'static Spec, Command),
    /// A data command, whose arguments are checked when it runs.
    Data(RedisCommand),
}

/// The data command that a connection has sent last. The next one is often the same.
#[derive(Debug, Default)]
pub(crate) struct LastRow(Option<(&'static DataSpec, Route)>);

/// What COMMAND shows of a command of either table.
#[derive(Clone, Debug)]
pub struct Description {
    /// As in [`Spec`].
    pub name: &'static str,
    /// The arguments, in the notation of [`syntax`](super::syntax).
    pub(super) syntax: &'static str,
    pub(super) arity: i8,
    pub(super) flags: Vec<&'static str>,
    pub(super) keys: Keys,
    pub(super) group: &'static str,
    /// What it does, in a few words.
    pub summary: &'static str,
}

/// Redis' settings that only choose how values are stored, with their defaults. They have no effect here.
pub(crate) const ENCODING_SETTINGS: [(&str, &str); 16] = [
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "128"),
    ("hash-max-ziplist-value", "64"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("set-max-intset-entries", "512"),
    ("set-max-listpack-entries", "128"),
    ("set-max-listpack-value", "64"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

/// Commands of this table whose second word names a subcommand.
const CONTAINERS: [&str; 6] = ["client", "command", "config", "pubsub", "script", "slowlog"];
/// Commands of Redis' cluster mode.
const CLUSTER: [&str; 4] = ["asking", "cluster", "readonly", "readwrite"];
/// Ends the error for an unknown command.
pub const POINTER: &str = "(COMMAND LIST shows the commands that Synod supports)";

/// The row of commands that are not in the table.
static UNLISTED: Spec = spec("", 1, Nothing, "", connection::ping, "");

/// The commands, sorted by name.
#[rustfmt::skip]
pub static TABLE: &[Spec] = &[
    spec("auth [user] password", -2, Nothing, "connection", connection::auth, "Authenticates the connection"),
    spec("client|caching (YES|NO)", 3, Nothing, "connection", tracking::caching, "Sets whether the keys of the next command are tracked"),
    spec("client|getname", 2, Nothing, "connection", |_| Ok(ClientGetName.into()), "Returns the name of the connection"),
    spec("client|getredir", 2, Nothing, "connection", |_| Ok(Tracking(TrackingCommand::GetRedirect).into()), "Returns the connection that gets the invalidations"),
    spec("client|id", 2, Nothing, "connection", |_| Ok(ClientId.into()), "Returns the id of the connection"),
    spec("client|info", 2, User, "connection", |_| Ok(ClientInfo.into()), "Describes the connection"),
    spec("client|kill (address|(ID id|ADDR address|LADDR address|USER user|TYPE (NORMAL|PUBSUB)|MAXAGE seconds|SKIPME (YES|NO))...)", -3, User, "connection", clients::client_kill, "Closes connections of this node, or one of any node by its ID or ADDR"),
    spec("client|list [TYPE (NORMAL|PUBSUB)|ID id...]", -2, User, "connection", clients::client_list, "Describes the connections of all nodes"),
    spec("client|no-evict (ON|OFF)", 3, Nothing, "connection", clients::client_switch, "Has no effect"),
    spec("client|no-touch (ON|OFF)", 3, Nothing, "connection", clients::client_switch, "Has no effect: no access is recorded"),
    spec("client|reply (ON|OFF|SKIP)", 3, Nothing, "connection", clients::client_reply, "Turns replies on or off, or skips one"),
    spec("client|setinfo (LIB-NAME name|LIB-VER release)", 4, Nothing, "connection", clients::client_setinfo, "Names the client's library"),
    spec("client|setname name", 3, Nothing, "connection", clients::client_setname, "Names the connection"),
    spec("client|tracking (ON|OFF) [REDIRECT id] [PREFIX prefix]... [BCAST] [OPTIN|OPTOUT] [NOLOOP]", -3, User, "connection", tracking::tracking, "Turns invalidations for client-side caching on or off"),
    spec("client|trackinginfo", 2, Nothing, "connection", |_| Ok(Tracking(TrackingCommand::Info).into()), "Describes the tracking of the connection"),
    spec("client|unblock id [TIMEOUT|ERROR]", -3, User, "connection", clients::client_unblock, "Ends the wait of a blocked connection"),
    spec("command", -1, User, "server", server::command_info, "Describes all commands"),
    spec("command|count", 2, User, "server", |_| Ok(CommandCount.into()), "Counts the commands"),
    spec("command|docs [command...]", -2, User, "server", server::command_docs, "Explains commands"),
    spec("command|getkeys command [argument...]", -3, User, "server", |words| server::command_getkeys(words, false), "Finds the keys in a request"),
    spec("command|getkeysandflags command [argument...]", -3, User, "server", |words| server::command_getkeys(words, true), "Finds the keys in a request, and which of them are written"),
    spec("command|info [command...]", -2, User, "server", server::command_info, "Describes commands"),
    spec("command|list [FILTERBY (PATTERN pattern|MODULE module)]", -2, User, "server", server::command_list, "Lists the names of all commands"),
    spec("config|get pattern...", -3, User, "server", server::config_get, "Returns the settings that clients ask for"),
    spec("config|set (setting value)...", -4, User, "server", server::config_set, "Sets notify-keyspace-events, and ignores settings that choose an encoding"),
    spec("discard", 1, Nothing, "transactions", |_| Ok(Discard.into()), "Drops the transaction"),
    spec("echo message", 2, Nothing, "connection", connection::echo, "Returns its argument"),
    spec("exec", 1, Nothing, "transactions", |_| Ok(Exec.into()), "Runs the transaction"),
    spec("hello [version [AUTH user password] [SETNAME name]]", -1, Nothing, "connection", connection::hello, "Chooses the protocol version"),
    spec("info [section...]", -1, User, "server", server::info, "Describes the node"),
    spec("multi", 1, Nothing, "transactions", |_| Ok(Multi.into()), "Begins a transaction"),
    spec("ping [message]", -1, Nothing, "connection", connection::ping, "Returns PONG"),
    spec("psubscribe pattern...", -2, Channels, "pubsub", |words| connection::subscribe(words, true), "Subscribes to the channels that match patterns"),
    spec("pubsub|channels [pattern]", -2, User, "pubsub", server::pubsub_channels, "Lists the channels that have subscribers at any node"),
    spec("pubsub|numpat", 2, User, "pubsub", |_| Ok(Pubsub(Question::Patterns).into()), "Counts the patterns that have subscribers at any node"),
    spec("pubsub|numsub [channel...]", -2, User, "pubsub", server::pubsub_numsub, "Counts the subscribers of channels at all nodes"),
    spec("pubsub|shardchannels [pattern]", -2, User, "pubsub", server::pubsub_shardchannels, "Lists the shard channels that have subscribers at any node"),
    spec("pubsub|shardnumsub [channel...]", -2, User, "pubsub", server::pubsub_shardnumsub, "Counts the subscribers of shard channels at all nodes"),
    spec("punsubscribe [pattern...]", -1, Nothing, "pubsub", |words| connection::unsubscribe(words, true), "Ends subscriptions to patterns"),
    spec("quit", -1, Nothing, "connection", |_| Ok(Quit.into()), "Closes the connection"),
    spec("reset", 1, Nothing, "connection", |_| Ok(Reset.into()), "Resets the connection"),
    spec("role", 1, User, "server", |_| Ok(Role.into()), "Reports that the node is a master"),
    spec("script|exists sha1...", -3, User, "scripting", server::script_exists, "Returns whether scripts are loaded"),
    spec("script|flush [ASYNC|SYNC]", -2, User, "scripting", server::script_flush, "Forgets the loaded scripts"),
    spec("script|kill", 2, User, "scripting", server::script_kill, "Has no effect: a script ends within its budget"),
    spec("script|load script", 3, User, "scripting", server::script_load, "Loads a script"),
    spec("select db", 2, Nothing, "connection", connection::select, "Selects a database"),
    spec("slowlog|get [count]", -2, User, "server", server::slowlog_get, "Returns the latest slow commands of all nodes"),
    spec("slowlog|len", 2, User, "server", |_| Ok(SlowLog(SlowLogCommand::Len).into()), "Counts the slow commands that the nodes remember"),
    spec("slowlog|reset", 2, User, "server", |_| Ok(SlowLog(SlowLogCommand::Reset).into()), "Forgets the slow commands of all nodes"),
    spec("ssubscribe channel...", -2, Channels, "pubsub", connection::ssubscribe, "Subscribes to shard channels"),
    spec("subscribe channel...", -2, Channels, "pubsub", |words| connection::subscribe(words, false), "Subscribes to channels"),
    spec("sunsubscribe [channel...]", -1, Nothing, "pubsub", connection::sunsubscribe, "Ends subscriptions to shard channels"),
    spec("time", 1, User, "server", |_| Ok(Time.into()), "Returns the clock of the node"),
    spec("unsubscribe [channel...]", -1, Nothing, "pubsub", |words| connection::unsubscribe(words, false), "Ends subscriptions to channels"),
    spec("unwatch", 1, Nothing, "transactions", |_| Ok(Unwatch.into()), "Forgets the watched keys"),
    spec("wait node-count timeout-ms", 3, User, "generic", server::wait, "Returns how many other nodes have every write"),
    spec("waitaof local-count node-count timeout-ms", 4, User, "generic", server::waitaof, "Returns how many nodes have every write on disk"),
    spec("watch key...", -2, Read, "transactions", connection::watch, "Lets the next transaction run only if these keys do not change"),
];

/// `usage` is the name, followed by the syntax.
const fn spec(
    usage: &'static str,
    arity: i8,
    needs: Needs,
    group: &'static str,
    parse: fn(Words<'_>) -> Parsed,
    summary: &'static str,
) -> Spec {
    let (name, syntax) = split_usage(usage);
    Spec { name, syntax, arity, needs, group, summary, parse }
}

/// Parses a request, which has at least one word, into a connection command or a data command.
///
/// # Errors
/// The command is unknown, or has too few or too many words. Within MULTI, such an error also makes EXEC fail.
pub fn parse(mut words: Vec<Bytes>) -> Parsed<ParsedCommand> {
    // MIGRATE sends this name from a Redis in cluster mode.
    if is(&words[0], "restore-asking") {
        words[0] = Bytes::from_static(b"restore");
    }

    let spec = match find(&words) {
        Ok(Some(spec)) => spec,
        not_own => {
            // The request is no connection command, so it is a data command or has no row in either table.
            let not_data = match data::find(&words) {
                // A shared command such as PING is in the data table only for scripts and transactions. The node
                // answers it itself.
                Ok(spec) if !is_shared(spec.name) => {
                    return Ok(ParsedCommand::Data(RedisCommand { spec, words, script: None }));
                }
                other => other.err(),
            };
            let error = not_own.err().or(not_data).unwrap_or_else(|| Error::unknown_command(&words));
            return unlisted(&words, error);
        }
    };

    if !fits_arity(spec.arity, words.len()) {
        return Err(Error::arity(spec.name));
    }

    // A name such as `client|list` takes two words of the request.
    let name_words = if spec.name.contains('|') { 2 } else { 1 };
    let parsed = (spec.parse)(&words[name_words..]);
    // As in Redis, an invalid argument is reported only when the command runs, so it does not abort a transaction.
    Ok(ParsedCommand::Own(spec, parsed.unwrap_or_else(|error| ConnectionCommand::Invalid(error).into())))
}

#[inline]
pub(super) fn fits_arity(arity: i8, words: usize) -> bool {
    if arity < 0 {
        words >= usize::from(arity.unsigned_abs())
    } else {
        words == arity as usize
    }
}

impl LastRow {
    /// The data command that [`parse`] would return. `None`: it is none, or has a subcommand.
    #[inline]
    pub(crate) fn find<'a>(&mut self, words: &'a [&'a [u8]]) -> Option<CommandRef<'a>> {
        let (spec, route) = self.0.filter(|(spec, _)| is(words[0], spec.name)).or_else(|| self.look_up(words[0]))?;
        fits_arity(spec.arity, words.len()).then(|| CommandRef::new(spec, route, words))
    }

    fn look_up(&mut self, name: &[u8]) -> Option<(&'static DataSpec, Route)> {
        let spec = data::by_name(name).filter(|spec| !name.contains(&b'|') && !is_shared(spec.name))?;
        Some(*self.0.insert((spec, Route::of(spec))))
    }
}

/// Whether the gateway answers a command itself, although the table of data commands also has it for scripts and
/// transactions.
fn is_shared(name: &str) -> bool {
    matches!(name, "echo" | "hello" | "info" | "ping" | "select" | "time") || name.starts_with("pubsub|")
}

/// `None`: the first word names no command of this table.
fn find(words: &[Bytes]) -> Parsed<Option<&'static Spec>> {
    match (container(&words[0]), words.get(1)) {
        (Some(container), Some(subcommand)) => {
            let found = by_name(&[container.as_bytes(), b"|", subcommand].concat());
            found.map(Some).ok_or_else(|| Error::unknown_subcommand(container, subcommand))
        }
        // COMMAND has a row of its own, and subcommands.
        (Some(container), None) => by_name(&words[0]).map(Some).ok_or_else(|| Error::arity(container)),
        (None, _) => Ok(by_name(&words[0]).filter(|spec| !spec.name.contains('|'))),
    }
}

fn by_name(name: &[u8]) -> Option<&'static Spec> {
    TABLE.iter().find(|spec| is(name, spec.name))
}

fn container(name: &[u8]) -> Option<&'static str> {
    CONTAINERS.into_iter().find(|container| is(name, container))
}

/// Handles a request that has no row in the table. HELP and the cluster commands get replies of their own, and anything
/// else fails with `error`.
fn unlisted(words: &[Bytes], error: Error) -> Parsed<ParsedCommand> {
    let container = container(&words[0]).or_else(|| data::container(&words[0]));
    let command = if let Some(container) = container
        && let [_, help] = words
        && is(help, "HELP")
    {
        ConnectionCommand::Help { container }
    } else if CLUSTER.into_iter().any(|command| is(&words[0], command)) {
        ConnectionCommand::Invalid(Error::new("ERR This instance has cluster support disabled"))
    } else if error == Error::unknown_command(words) {
        return Err(Error::new(format!("{}{POINTER}", error.0)));
    } else {
        return Err(error);
    };

    Ok(ParsedCommand::Own(&UNLISTED, command.into()))
}

/// All commands of both tables, sorted by name.
pub fn descriptions() -> &'static [Description] {
    static ALL: LazyLock<Vec<Description>> = LazyLock::new(|| {
        let only_data = data::all().filter(|spec| by_name(spec.name.as_bytes()).is_none());
        let mut all: Vec<Description> = TABLE.iter().map(Description::of).collect();
        all.extend(only_data.map(Description::of_data));
        all.sort_by_key(|description| description.name);
        all
    });
    &ALL
}

/// The command of either table with this name, in any case.
pub fn description(name: &[u8]) -> Option<&'static Description> {
    let all = descriptions();
    let name = name.to_ascii_lowercase();
    all.get(all.binary_search_by(|found| found.name.as_bytes().cmp(&name)).ok()?)
}

impl Description {
    fn of(spec: &Spec) -> Description {
        let (flags, keys) = match spec.needs {
            _ if is_shared(spec.name) && spec.name != "hello" => (vec!["loading", "stale", "fast"], NO_KEY),
            Nothing | User => (vec!["noscript", "loading", "stale", "fast"], NO_KEY),
            Channels => (vec!["pubsub", "noscript", "loading", "stale"], NO_KEY),
            Read => (vec!["readonly"], ALL_KEYS),
        };
        let Spec { name, syntax, arity, group, summary, .. } = *spec;
        Description { name, syntax, arity, flags, keys, group, summary }
    }

    fn of_data(spec: &DataSpec) -> Description {
        let keys = spec.keys;
        let (_, has_movable_keys) = spec.keys.positions();
        let flags = [
            ("write", spec.is_write()),
            ("readonly", !spec.is_write()),
            ("denyoom", spec.is_denied_at_quota()),
            ("noscript", !spec.is_allowed_in_scripts()),
            ("blocking", spec.is_blocking()),
            ("movablekeys", has_movable_keys),
        ];

        let flags = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();
        let DataSpec { name, syntax, arity, summary, .. } = *spec;
        Description { name, syntax, arity, flags, keys, group: spec.group(), summary }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restore_asking_travels_as_restore() {
        let request = parse(synod_redis::testing::words("RESTORE-ASKING k 0 payload"));
        assert!(matches!(request, Ok(ParsedCommand::Data(command)) if command.words[0] == "restore"));
    }

    #[test]
    fn the_table_is_sorted_and_every_command_is_found() {
        assert!(TABLE.is_sorted_by(|one, next| one.name < next.name));
        for &Description { name, arity, .. } in descriptions() {
            let mut words: Vec<Bytes> = name.split('|').map(|word| word.to_uppercase().into()).collect();
            words.resize(arity.unsigned_abs().into(), "1".into());
            let lent: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
            let found = LastRow::default().find(&lent).map(|command| command.spec.name);
            let is_data = by_name(name.as_bytes()).is_none() && !name.contains('|');
            assert_eq!(found, is_data.then_some(name));
            match parse(words) {
                Ok(ParsedCommand::Own(spec, _)) => assert_eq!(spec.name, name),
                Ok(ParsedCommand::Data(command)) => {
                    assert!(command.spec.name == name && by_name(name.as_bytes()).is_none())
                }
                Err(error) => panic!("{name}: {error:?}"),
            }
        }
    }
}
