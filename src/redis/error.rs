//! Error replies with the texts of Redis. Clients compare some of them, so they must stay as they are.
//! Where Synod has a limit that Redis lacks, the text names that limit at its end, after a colon.

use bytes::Bytes;
use std::borrow::Cow;

/// The text of an error reply: a code in capital letters, and an explanation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(pub Cow<'static, str>);

/// Maximum bytes of a client's own words that an error quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// An option is unknown, stands in conflict with another one, or lacks its value.
pub const SYNTAX: Error = fixed("ERR syntax error");
/// The node forbids emptying a database.
pub const FLUSH_OFF: Error = fixed("ERR FLUSHALL and FLUSHDB are turned off (--redis-flush off)");
/// A number was expected.
pub(crate) const NOT_AN_INTEGER: Error = fixed("ERR value is not an integer or out of range");
/// A decimal number was expected.
pub(crate) const NOT_A_FLOAT: Error = fixed("ERR value is not a valid float");
/// INCR and its family.
pub(crate) const WOULD_OVERFLOW: Error = fixed("ERR increment or decrement would overflow");
/// INCRBYFLOAT.
pub(crate) const FLOAT_OVERFLOW: Error = fixed("ERR increment would produce NaN or Infinity");
/// A value or a word of a request is longer than a value may be.
pub const TOO_LONG: Error = fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len): the limit is 16 MiB");
/// The same in a command that stores nothing, such as ECHO or CLIENT SETNAME.
pub const OWN_WORD_TOO_LONG: Error =
    fixed("ERR string exceeds maximum allowed size (proto-max-bulk-len): the limit for this command is 1 MiB");
/// One command asks for too much.
pub const REPLY_TOO_LONG: Error = fixed("ERR the reply exceeds 64 MiB: ask for less at once");
/// The client writes commands, and does not read the replies.
pub const UNREAD: Error = fixed("NOTDONE too many replies are unread, nothing was done");
/// RENAME.
pub(crate) const NO_SUCH_KEY: Error = fixed("ERR no such key");
/// The key holds a value of another type.
pub const WRONG_TYPE: Error = fixed("WRONGTYPE Operation against a key holding the wrong kind of value");
/// EVALSHA.
pub const NO_SCRIPT: Error = fixed("NOSCRIPT No matching script. Please use EVAL.");
/// SETRANGE.
pub(crate) const OFFSET_RANGE: Error = fixed("ERR offset is out of range");
/// A write names a key that its database [cannot hold](crate::database::can_hold).
pub const KEY_NAME: Error = fixed(
    "ERR a key must have 1 to 1024 bytes, and in database 0 must not begin with __db1__: to __db15__: (use SELECT)",
);
/// An ordinary command would change the key that holds the libraries of functions.
pub(crate) const LIBRARIES_KEY: Error =
    fixed("ERR the key __db__:functions is reserved: only FUNCTION commands can change it");
/// There are 16 databases.
pub(crate) const DATABASE: Error = fixed("ERR DB index is out of range");

/// An error with a constant text.
pub const fn fixed(text: &'static str) -> Error {
    Error(Cow::Borrowed(text))
}

impl Error {
    /// The error for a command that the cluster gets with this protocol version.
    pub fn needs_version(needed: u16) -> Error {
        Error::new(format!(
            "ERR this command needs protocol version {needed}: upgrade all nodes, then run synod finish-upgrade"
        ))
    }

    /// An error with this text.
    pub fn new(text: impl Into<Cow<'static, str>>) -> Error {
        Error(text.into())
    }

    /// The number of words does not fit the command. `name` is in lower case, with `|` before a subcommand.
    pub fn arity(name: &str) -> Error {
        Error::new(format!("ERR wrong number of arguments for '{name}' command"))
    }

    /// The time to live of this command is zero, negative or too large.
    pub(crate) fn expire_time(name: &str) -> Error {
        Error::new(format!("ERR invalid expire time in '{name}' command"))
    }

    /// There is no command with the first of these words as its name.
    pub fn unknown_command(words: &[Bytes]) -> Error {
        let name = words.first().map_or(&[][..], |name| name);
        let arguments = words.get(1..).unwrap_or_default();

        let mut text = format!("ERR unknown command '{}', with args beginning with: ", quoted(name, 0));
        let begun = text.len();
        for argument in arguments {
            let used = text.len() - begun;
            if used >= QUOTED_BYTES_MAX {
                break;
            }
            text.push_str(&format!("'{}' ", quoted(argument, used)));
        }
        Error::new(text)
    }

    /// The arguments do not fit a subcommand.
    pub fn subcommand_syntax(command: &str, subcommand: &str) -> Error {
        Error::new(format!(
            "ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {command} HELP."
        ))
    }

    /// `command` has no such subcommand.
    pub fn unknown_subcommand(command: &str, subcommand: &[u8]) -> Error {
        Error::new(format!("ERR unknown subcommand '{}'. Try {} HELP.", quoted(subcommand, 0), command.to_uppercase()))
    }
}

/// The refusal of `word`, if it is one of these options, which a command has gained after Redis 8.0.
pub(crate) fn newer_option(word: &[u8], options: &[&str]) -> Option<Error> {
    let option = options.iter().find(|option| word.eq_ignore_ascii_case(option.as_bytes()))?;
    Some(Error::new(format!("ERR syntax error: Synod does not support {option} here, which is newer than Redis 8.0")))
}

/// The beginning of a client's word as text, if this many bytes were already quoted.
pub(crate) fn quoted(word: &[u8], used: usize) -> Cow<'_, str> {
    String::from_utf8_lossy(&word[..word.len().min(QUOTED_BYTES_MAX - used)])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_command_is_quoted_in_part() {
        let words = ["foo", "a", "b c"].map(Bytes::from);
        let expected = "ERR unknown command 'foo', with args beginning with: 'a' 'b c' ";
        assert_eq!(Error::unknown_command(&words), Error::new(expected));
        let long = vec![Bytes::from(vec![b'x'; 1 << 20]); 100];
        assert!(Error::unknown_command(&long).0.len() < 400);
    }
}
