//! All commands: their words, keys and rights, from which requests are parsed and COMMAND answers.

use super::{
    Command, ConnectionCommand, KeyCommand, KeyspaceCommand, Parsed, Words, bits, connection, expiry, keys, keyspace,
    scripts,
};
use crate::access::Right;
use crate::redis::error::Error;
use crate::redis::keyspace::keys_like;
use crate::redis::resp::Reply;
use Needs::{AllKeys, Channels, Nothing, Read, User, Write, WriteAllKeys};
use bytes::Bytes;
use std::sync::LazyLock;

/// A row of the table.
#[derive(Debug)]
pub struct Spec {
    /// The name in lower case, with a blank before the name of a subcommand.
    pub name: &'static str,
    /// Number of words, with the name; negative: at least so many.
    pub arity: i8,
    /// What the client must be allowed to do.
    pub needs: Needs,
    /// The first and the last word that is a key (-1: the last word), and the distance between two keys.
    pub keys: (i8, i8, i8),
    /// The group in the documentation of Redis.
    pub group: &'static str,
    /// What it does, in a few words.
    pub summary: &'static str,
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
    /// To change them, except for those that it only copies from.
    Write,
    /// To read all keys, or those that begin like its pattern.
    AllKeys,
    /// To change all keys.
    WriteAllKeys,
    /// To read the keys whose changes the channels show.
    Channels,
}

/// The first version of Synod with these commands.
const SINCE: &str = "0.2.0";
/// Commands whose second word names a subcommand.
const CONTAINERS: [&str; 5] = ["client", "command", "config", "object", "script"];

/// Commands of clients that look for a cluster of Redis.
const CLUSTER: [&str; 4] = ["cluster", "asking", "readonly", "readwrite"];
/// Commands of other types of values, whose first argument is a key.
const OTHER_TYPES: &str = "blpop brpop lindex linsert llen lmove lpop lpos lpush lpushx lrange lrem lset ltrim rpop \
                           rpoplpush rpush rpushx hdel hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset \
                           hrandfield hscan hset hsetnx hstrlen hvals sadd scard sdiff sinter sismember smembers \
                           smismember smove spop srandmember srem sscan sunion zadd zcard zcount zincrby zlexcount \
                           zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrank zrem \
                           zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore \
                           zrevrank zscan zscore geoadd geodist geohash geopos geosearch xadd xclaim xdel xlen xpending \
                           xrange xrevrange xtrim";

/// The most common values of [`Spec::keys`]: no key, the first argument, and all arguments.
const NO_KEY: (i8, i8, i8) = (0, 0, 0);
const ONE_KEY: (i8, i8, i8) = (1, 1, 1);
const KEYS: (i8, i8, i8) = (1, -1, 1);

/// The row of commands that are not in the table.
static UNLISTED: Spec = spec("", 1, Nothing, NO_KEY, "", "", connection::ping);
/// The row of commands of other types.
static OTHER_TYPE: Spec = spec("", 2, Read, ONE_KEY, "", "", connection::ping);

/// All commands, sorted by name: name, arity, rights, keys, group, summary and parser.
#[rustfmt::skip]
pub static TABLE: &[Spec] = &[
    spec("append", 3, Write, ONE_KEY, "string", "Appends to a value", keys::append),
    spec("auth", -2, Nothing, NO_KEY, "connection", "Shows who the client is", connection::auth),
    spec("bitcount", -2, Read, ONE_KEY, "bitmap", "Counts the bits that are 1", bits::bitcount),
    spec("bitfield", -2, Write, ONE_KEY, "bitmap", "Reads and changes numbers within the bits of a value", bits::bitfield),
    spec("bitfield_ro", -2, Read, ONE_KEY, "bitmap", "Reads numbers within the bits of a value", bits::bitfield_ro),
    spec("bitop", -4, Write, (2, -1, 1), "bitmap", "Combines the bits of values", bits::bitop),
    spec("bitpos", -3, Read, ONE_KEY, "bitmap", "Finds the first bit that is 0 or 1", bits::bitpos),
    spec("client getname", 2, Nothing, NO_KEY, "connection", "Returns the name of the connection", connection::client_getname),
    spec("client id", 2, Nothing, NO_KEY, "connection", "Returns the number of the connection", connection::client_id),
    spec("client info", 2, User, NO_KEY, "connection", "Describes the connection", connection::client_info),
    spec("client list", -2, User, NO_KEY, "connection", "Describes all connections", connection::client_list),
    spec("client no-evict", 3, Nothing, NO_KEY, "connection", "Has no effect: nothing is evicted", connection::client_switch),
    spec("client no-touch", 3, Nothing, NO_KEY, "connection", "Has no effect: no access is recorded", connection::client_switch),
    spec("client reply", 3, Nothing, NO_KEY, "connection", "Turns replies on or off, or skips one", connection::client_reply),
    spec("client setinfo", 4, Nothing, NO_KEY, "connection", "Names the client's library", connection::client_setinfo),
    spec("client setname", 3, Nothing, NO_KEY, "connection", "Names the connection", connection::client_setname),
    spec("command", -1, User, NO_KEY, "server", "Describes all commands", connection::command),
    spec("command count", 2, User, NO_KEY, "server", "Counts the commands", connection::command_count),
    spec("command docs", -2, User, NO_KEY, "server", "Explains commands", connection::command_docs),
    spec("command info", -2, User, NO_KEY, "server", "Describes commands", connection::command_info),
    spec("command list", 2, User, NO_KEY, "server", "Lists the names of all commands", connection::command_list),
    spec("config get", -3, User, NO_KEY, "server", "Returns the settings that clients ask for", connection::config_get),
    spec("config set", -4, User, NO_KEY, "server", "Accepts notify-keyspace-events, which has no effect", connection::config_set),
    spec("copy", -3, Write, (1, 2, 1), "generic", "Copies a value with its time to live", keys::copy),
    spec("dbsize", 1, AllKeys, NO_KEY, "server", "Counts the keys", keyspace::dbsize),
    spec("decr", 2, Write, ONE_KEY, "string", "Subtracts 1", keys::decr),
    spec("decrby", 3, Write, ONE_KEY, "string", "Subtracts a whole number", keys::decrby),
    spec("del", -2, Write, KEYS, "generic", "Removes keys", keys::del),
    spec("delex", -2, Write, ONE_KEY, "string", "Removes a key, with IFEQ only if it has a value", keys::delex),
    spec("delifeq", 3, Write, ONE_KEY, "string", "Removes a key if it has a value", keys::delifeq),
    spec("discard", 1, Nothing, NO_KEY, "transactions", "Drops the transaction", connection::discard),
    spec("echo", 2, Nothing, NO_KEY, "connection", "Returns its argument", connection::echo),
    spec("eval", -3, Write, NO_KEY, "scripting", "Runs a script of a lock library", scripts::eval),
    spec("evalsha", -3, Write, NO_KEY, "scripting", "Runs a script that was loaded", scripts::evalsha),
    spec("exec", 1, Nothing, NO_KEY, "transactions", "Runs the transaction", connection::exec),
    spec("exists", -2, Read, KEYS, "generic", "Counts the keys that exist", keys::exists),
    spec("expire", -3, Write, ONE_KEY, "generic", "Sets the time to live in seconds", expiry::expire),
    spec("expireat", -3, Write, ONE_KEY, "generic", "Sets when a key expires, in seconds since 1970", expiry::expireat),
    spec("expiretime", 2, Read, ONE_KEY, "generic", "Returns when a key expires, in seconds since 1970", expiry::expiretime),
    spec("flushall", -1, WriteAllKeys, NO_KEY, "server", "Removes all keys", keyspace::flush),
    spec("flushdb", -1, WriteAllKeys, NO_KEY, "server", "Removes all keys", keyspace::flush),
    spec("get", 2, Read, ONE_KEY, "string", "Returns a value", keys::get),
    spec("getbit", 3, Read, ONE_KEY, "bitmap", "Returns a bit", bits::getbit),
    spec("getdel", 2, Write, ONE_KEY, "string", "Returns a value and removes the key", keys::getdel),
    spec("getex", -2, Write, ONE_KEY, "string", "Returns a value and sets the time to live", expiry::getex),
    spec("getrange", 4, Read, ONE_KEY, "string", "Returns a part of a value", keys::getrange),
    spec("getset", 3, Write, ONE_KEY, "string", "Sets a value and returns the previous one", keys::getset),
    spec("hello", -1, Nothing, NO_KEY, "connection", "Chooses the version of the protocol", connection::hello),
    spec("incr", 2, Write, ONE_KEY, "string", "Adds 1", keys::incr),
    spec("incrby", 3, Write, ONE_KEY, "string", "Adds a whole number", keys::incrby),
    spec("incrbyfloat", 3, Write, ONE_KEY, "string", "Adds a decimal number", keys::incrbyfloat),
    spec("info", -1, User, NO_KEY, "server", "Describes the node", connection::info),
    spec("keys", 2, AllKeys, NO_KEY, "generic", "Returns the keys that match a pattern", keyspace::keys),
    spec("lcs", -3, Read, (1, 2, 1), "string", "Returns the longest common subsequence of two values", bits::lcs),
    spec("mget", -2, Read, KEYS, "string", "Returns several values", keys::mget),
    spec("mset", -3, Write, (1, -1, 2), "string", "Sets several values", keys::mset),
    spec("msetnx", -3, Write, (1, -1, 2), "string", "Sets several values if no key exists", keys::msetnx),
    spec("multi", 1, Nothing, NO_KEY, "transactions", "Begins a transaction", connection::multi),
    spec("object encoding", 3, Read, (2, 2, 1), "generic", "Returns how Redis would store a value", keys::object_encoding),
    spec("persist", 2, Write, ONE_KEY, "generic", "Takes the time to live away", expiry::persist),
    spec("pexpire", -3, Write, ONE_KEY, "generic", "Sets the time to live in milliseconds", expiry::pexpire),
    spec("pexpireat", -3, Write, ONE_KEY, "generic", "Sets when a key expires, in milliseconds since 1970", expiry::pexpireat),
    spec("pexpiretime", 2, Read, ONE_KEY, "generic", "Returns when a key expires, in milliseconds since 1970", expiry::pexpiretime),
    spec("ping", -1, Nothing, NO_KEY, "connection", "Answers PONG", connection::ping),
    spec("psetex", 4, Write, ONE_KEY, "string", "Sets a value with a time to live in milliseconds", keys::psetex),
    spec("psubscribe", -2, Channels, NO_KEY, "pubsub", "Shows changes of keys on the channels that match", connection::psubscribe),
    spec("pttl", 2, Read, ONE_KEY, "generic", "Returns the time to live in milliseconds", expiry::pttl),
    spec("punsubscribe", -1, Nothing, NO_KEY, "pubsub", "Ends what PSUBSCRIBE began", connection::punsubscribe),
    spec("quit", -1, Nothing, NO_KEY, "connection", "Closes the connection", connection::quit),
    spec("randomkey", 1, AllKeys, NO_KEY, "generic", "Returns any key", keyspace::randomkey),
    spec("rename", 3, Write, (1, 2, 1), "generic", "Renames a key", keys::rename),
    spec("renamenx", 3, Write, (1, 2, 1), "generic", "Renames a key if the new name is free", keys::renamenx),
    spec("reset", 1, Nothing, NO_KEY, "connection", "Resets the connection", connection::reset),
    spec("role", 1, User, NO_KEY, "server", "Answers that the node is a master", connection::role),
    spec("scan", -2, AllKeys, NO_KEY, "generic", "Returns the keys page by page", keyspace::scan),
    spec("script exists", -3, User, NO_KEY, "scripting", "Returns whether scripts are loaded", scripts::exists),
    spec("script flush", -2, User, NO_KEY, "scripting", "Forgets the loaded scripts", scripts::flush),
    spec("script load", 3, User, NO_KEY, "scripting", "Loads a script of a lock library", scripts::load),
    spec("select", 2, Nothing, NO_KEY, "connection", "Accepts database 0", connection::select),
    spec("set", -3, Write, ONE_KEY, "string", "Sets a value", keys::set),
    spec("setbit", 4, Write, ONE_KEY, "bitmap", "Sets a bit", bits::setbit),
    spec("setex", 4, Write, ONE_KEY, "string", "Sets a value with a time to live in seconds", keys::setex),
    spec("setnx", 3, Write, ONE_KEY, "string", "Sets a value if the key is absent", keys::setnx),
    spec("setrange", 4, Write, ONE_KEY, "string", "Overwrites a part of a value", keys::setrange),
    spec("strlen", 2, Read, ONE_KEY, "string", "Returns the length of a value", keys::strlen),
    spec("subscribe", -2, Channels, NO_KEY, "pubsub", "Shows changes of keys", connection::subscribe),
    spec("substr", 4, Read, ONE_KEY, "string", "Returns a part of a value", keys::getrange),
    spec("time", 1, User, NO_KEY, "server", "Returns the clock of the node", connection::time),
    spec("touch", -2, Read, KEYS, "generic", "Counts the keys that exist", keys::exists),
    spec("ttl", 2, Read, ONE_KEY, "generic", "Returns the time to live in seconds", expiry::ttl),
    spec("type", 2, Read, ONE_KEY, "generic", "Returns the type of a value, always string", keys::type_of),
    spec("unlink", -2, Write, KEYS, "generic", "Removes keys", keys::del),
    spec("unsubscribe", -1, Nothing, NO_KEY, "pubsub", "Ends what SUBSCRIBE began", connection::unsubscribe),
    spec("unwatch", 1, Nothing, NO_KEY, "transactions", "Forgets the watched keys", connection::unwatch),
    spec("wait", 3, User, NO_KEY, "generic", "Returns how many other nodes have every write", connection::wait),
    spec("watch", -2, Read, KEYS, "transactions", "Lets the next transaction run only if these keys stay as they are", connection::watch),
];

const fn spec(
    name: &'static str,
    arity: i8,
    needs: Needs,
    keys: (i8, i8, i8),
    group: &'static str,
    summary: &'static str,
    parse: fn(Words<'_>) -> Parsed,
) -> Spec {
    Spec {
        name,
        arity,
        needs,
        keys,
        group,
        summary,
        parse,
    }
}

/// The command of a request, with its row. There is at least one word. Wrong arguments make a command that answers with
/// an error.
///
/// # Errors
/// The command is unknown, or has too few or too many words. That also ends a transaction.
pub fn parse(words: &[Bytes]) -> Parsed<(&'static Spec, Command)> {
    let spec = match find(words) {
        Ok(spec) => spec,
        Err(error) => return unlisted(words, error),
    };
    let minimum = usize::from(spec.arity.unsigned_abs());
    if words.len() < minimum || spec.arity > 0 && words.len() > minimum {
        return Err(Error::arity(&spec.full_name()));
    }
    let names = if spec.name.contains(' ') { 2 } else { 1 };
    let parsed = (spec.parse)(&words[names..]);
    let command = parsed.unwrap_or_else(|error| ConnectionCommand::Invalid(error).into());
    Ok((spec, command))
}

fn find(words: &[Bytes]) -> Parsed<&'static Spec> {
    let Some((name, arguments)) = words.split_first() else {
        return Err(Error::unknown_command(words));
    };
    let found = by_name(name).filter(|spec| !spec.name.contains(' '));
    // COMMAND has a row of its own, and subcommands.
    if let Some(spec) = found.filter(|spec| arguments.is_empty() || !CONTAINERS.contains(&spec.name)) {
        return Ok(spec);
    }
    let Some(container) = container(name) else {
        return Err(Error::unknown_command(words));
    };
    let Some(subcommand) = arguments.first() else {
        return Err(Error::arity(container));
    };
    let full = [container.as_bytes(), b" ", subcommand].concat();
    by_name(&full).ok_or_else(|| Error::unknown_subcommand(container, subcommand))
}

fn container(name: &[u8]) -> Option<&'static str> {
    CONTAINERS.into_iter().find(|container| super::is(name, container))
}

/// The command of a request without a row, if there is more to say than that it is unknown.
fn unlisted(words: &[Bytes], unknown: Error) -> Parsed<(&'static Spec, Command)> {
    let (name, arguments) = words.split_first().ok_or(unknown.clone())?;
    if let (Some(container), [help]) = (container(name), arguments)
        && super::is(help, "HELP")
    {
        return Ok((&UNLISTED, ConnectionCommand::Help { container }.into()));
    }
    if CLUSTER.into_iter().any(|command| super::is(name, command)) {
        let error = Error::new("ERR This instance has cluster support disabled");
        return Ok((&UNLISTED, ConnectionCommand::Invalid(error).into()));
    }
    if super::is(name, "PUBLISH") {
        let text = "ERR PUBLISH is not supported: channels show only changes of keys, see docs/redis.md";
        return Err(Error::new(text));
    }
    let name = name.to_ascii_lowercase();
    match arguments.first().map(super::key) {
        Some(Ok(key)) if OTHER_TYPES.split(' ').any(|command| command.as_bytes() == name) => {
            Ok((&OTHER_TYPE, KeyCommand::OtherType { key, unknown }.into()))
        }
        _ => Err(unknown),
    }
}

/// The row with this name, in capitals or not. A blank or `|` is before the name of a subcommand.
pub fn by_name(name: &[u8]) -> Option<&'static Spec> {
    // Every command comes here, so the search compares numbers that lie close together.
    static PREFIXES: LazyLock<Vec<u64>> =
        LazyLock::new(|| TABLE.iter().map(|spec| prefix(spec.name.as_bytes())).collect());
    let wanted = prefix(name);
    let first = PREFIXES.partition_point(|prefix| *prefix < wanted);
    let similar = PREFIXES[first..].iter().take_while(|prefix| **prefix == wanted).count();
    TABLE[first..first + similar]
        .iter()
        .find(|spec| spec.name.bytes().eq(lowered(name)))
}

/// A name as the table has it.
fn lowered(name: &[u8]) -> impl Iterator<Item = u8> {
    name.iter()
        .map(|byte| if *byte == b'|' { b' ' } else { byte.to_ascii_lowercase() })
}

/// The first eight bytes of a name, as a number that sorts like them.
fn prefix(name: &[u8]) -> u64 {
    let bytes = lowered(name).zip((0..8).rev());
    bytes.fold(0, |prefix, (byte, place)| prefix | u64::from(byte) << (8 * place))
}

impl Spec {
    /// The name as Redis writes it, with `|` before that of a subcommand.
    pub fn full_name(&self) -> String {
        self.name.replace(' ', "|")
    }

    /// The rights that a command of this row needs. `judge` is called for each, until one is refused.
    ///
    /// # Errors
    /// The first refusal of `judge`.
    pub fn judge<E>(&self, command: &Command, mut judge: impl FnMut(Right<'_>) -> Result<(), E>) -> Result<(), E> {
        if self.needs != Nothing {
            judge(Right::User)?;
        }
        match self.needs {
            Nothing | User => Ok(()),
            Read => command.keys().into_iter().try_for_each(|key| judge(Right::Read(key))),
            Write => match command {
                Command::Keys(KeyCommand::Copy { from, to, .. }) => {
                    judge(Right::Read(from))?;
                    judge(Right::Write(to))
                }
                Command::Keys(KeyCommand::BitOp { from, to, .. }) => {
                    from.iter().try_for_each(|key| judge(Right::Read(key)))?;
                    judge(Right::Write(to))
                }
                _ => command.keys().into_iter().try_for_each(|key| judge(Right::Write(key))),
            },
            AllKeys => match command {
                Command::Keyspace(
                    KeyspaceCommand::Keys { pattern }
                    | KeyspaceCommand::Scan {
                        pattern: Some(pattern), ..
                    },
                ) => judge(Right::ReadRange(&keys_like(pattern))),
                Command::Keyspace(_) => judge(Right::ReadRange(&keys_like(b""))),
                _ => Ok(()), // its arguments are wrong, and it does not run
            },
            // Only the prefix of all keys covers the empty one.
            WriteAllKeys => judge(Right::Write(b"")),
            Channels => {
                let Command::Connection(ConnectionCommand::Subscribe { channels }) = command else {
                    return Ok(());
                };
                channels
                    .iter()
                    .try_for_each(|channel| match (channel.key(), channel.range()) {
                        (Some(key), Some(_)) => judge(Right::Read(key)),
                        (None, Some(range)) => judge(Right::ReadRange(&range)),
                        (_, None) => Ok(()),
                    })
            }
        }
    }

    /// The row as COMMAND describes it.
    pub fn describe(&self) -> Reply {
        let flags = match self.needs {
            Nothing | User => vec!["noscript", "loading", "stale", "fast"],
            Channels => vec!["pubsub", "noscript", "loading", "stale"],
            Read | AllKeys => vec!["readonly"],
            Write | WriteAllKeys => vec!["write"],
        };
        let (first, last, step) = self.keys;
        Reply::Array(vec![
            Reply::text(self.full_name()),
            Reply::Number(self.arity.into()),
            Reply::Set(flags.into_iter().map(Reply::Status).collect()),
            Reply::Number(first.into()),
            Reply::Number(last.into()),
            Reply::Number(step.into()),
            Reply::Set(vec![]),
            Reply::Array(vec![]),
            Reply::Array(vec![]),
            Reply::Array(vec![]),
        ])
    }

    /// The row as COMMAND DOCS explains it, with its name.
    pub fn explain(&self) -> (Reply, Reply) {
        let facts = [("summary", self.summary), ("since", SINCE), ("group", self.group)];
        let facts = facts.map(|(name, value)| (Reply::text(name), Reply::text(value)));
        (Reply::text(self.full_name()), Reply::Map(facts.into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_names_real_keys() {
        assert!(TABLE.is_sorted_by(|one, next| one.name < next.name));
        for spec in TABLE {
            // Scripts have their keys after a number.
            let has_keys = matches!(spec.needs, Read | Write) && spec.group != "scripting";
            assert_eq!(has_keys, spec.keys.0 > 0, "{}", spec.name);
            assert_eq!(
                by_name(spec.full_name().to_uppercase().as_bytes()).map(|found| found.name),
                Some(spec.name)
            );
        }
    }

    #[test]
    fn requests_are_commands_or_errors_in_the_words_of_redis() {
        let table = [
            ("GET", "ERR wrong number of arguments for 'get' command"),
            ("get a b", "ERR wrong number of arguments for 'get' command"),
            ("GETT a", "ERR unknown command 'GETT', with args beginning with: 'a' "),
            (
                "client|id x",
                "ERR unknown command 'client|id', with args beginning with: 'x' ",
            ),
            ("CLIENT", "ERR wrong number of arguments for 'client' command"),
            ("CLIENT FOO", "ERR unknown subcommand 'FOO'. Try CLIENT HELP."),
            (
                "CLIENT SETNAME",
                "ERR wrong number of arguments for 'client|setname' command",
            ),
            ("SET a b NX XX", "ERR syntax error"),
            ("SET a b EX", "ERR syntax error"),
            ("SET a b EX 1 PX 1", "ERR syntax error"),
            ("SET a b KEEPTTL EX 1", "ERR syntax error"),
            ("SET a b EX 0", "ERR invalid expire time in 'set' command"),
            ("SET a b EX x", "ERR value is not an integer or out of range"),
            (
                "SET a b EX 9223372036854775807",
                "ERR invalid expire time in 'set' command",
            ),
            ("SETEX a -1 b", "ERR invalid expire time in 'setex' command"),
            ("MSET a b c", "ERR wrong number of arguments for 'mset' command"),
            ("GETEX a PERSIST EX 1", "ERR syntax error"),
            (
                "EXPIRE a 1 NX GT",
                "ERR NX and XX, GT or LT options at the same time are not compatible",
            ),
            ("EXPIRE a 1 YY", "ERR Unsupported option YY"),
            ("DECRBY a -9223372036854775808", "ERR decrement would overflow"),
            ("INCRBYFLOAT a x", "ERR value is not a valid float"),
            ("SETRANGE a -1 b", "ERR offset is out of range"),
            ("COPY a a", "ERR source and destination objects are the same"),
            ("SELECT 1", "ERR DB index is out of range"),
            ("SCAN x", "ERR invalid cursor"),
            ("SCAN 0 COUNT 0", "ERR syntax error"),
            ("HELLO 4", "NOPROTO unsupported protocol version"),
            ("GET ''", "ERR a key must have 1 to 1024 bytes"),
        ];
        for (line, error) in table {
            let words = crate::redis::resp::inline::split(line.as_bytes()).unwrap();
            let found = match parse(&words) {
                Ok((_, Command::Connection(ConnectionCommand::Invalid(error)))) | Err(error) => error,
                Ok((_, command)) => panic!("{command:?}"),
            };
            assert_eq!(found, Error::new(error), "{line}");
        }
    }
}
