//! Commands that describe or configure the node, and those that manage scripts.

use super::table::ENCODING_SETTINGS;
use super::{ConnectionCommand, Parsed, Words, is};
use crate::error::{self, Error};
use crate::notifications::Flags;
use crate::number;
use crate::questions::Question;
use crate::slow_log::SlowLogCommand;
use bytes::Bytes;

const COMMAND_NAMES_MAX: usize = 1024;
/// A pattern of channels must fit into a question to the other nodes.
const PATTERN_BYTES_MAX: usize = 2048;
const LONG_PATTERN: Error = error::fixed("ERR the pattern can have at most 2048 bytes");

pub(super) fn wait(words: Words<'_>) -> Parsed {
    number::integer(&words[0])?;
    check_timeout(&words[1])?;
    Ok(ConnectionCommand::Wait.into())
}

pub(super) fn waitaof(words: Words<'_>) -> Parsed {
    if !(0..=1).contains(&number::integer(&words[0])?) {
        return Err(Error::new("ERR value is out of range, value must between 0 and 1"));
    }
    if number::parse(&words[1]).is_none_or(|replicas| replicas < 0) {
        return Err(Error::new("ERR value is out of range, must be positive"));
    }
    check_timeout(&words[2])?;

    Ok(ConnectionCommand::WaitAof.into())
}

fn check_timeout(word: &[u8]) -> Parsed<()> {
    match number::parse(word) {
        None => Err(Error::new("ERR timeout is not an integer or out of range")),
        Some(..0) => Err(Error::new("ERR timeout is negative")),
        Some(_) => Ok(()),
    }
}

pub(super) fn info(words: Words<'_>) -> Parsed {
    let sections = words.to_vec();
    Ok(ConnectionCommand::Info { sections }.into())
}

pub(super) fn command_list(words: Words<'_>) -> Parsed {
    let pattern = match words {
        [] => return Ok(ConnectionCommand::CommandList.into()),
        [option, ..] if !is(option, "FILTERBY") => return Err(error::SYNTAX),
        [_, kind, pattern] if is(kind, "PATTERN") && pattern.len() > PATTERN_BYTES_MAX => return Err(LONG_PATTERN),
        [_, kind, pattern] if is(kind, "PATTERN") => pattern.to_ascii_lowercase().into(),
        [_, kind, _] if is(kind, "MODULE") => Bytes::new(), // there are no modules
        [_, kind, _] if is(kind, "ACLCAT") => {
            return Err(Error::new("ERR Synod has no ACL categories: filter by PATTERN"));
        }
        _ => return Err(error::SYNTAX),
    };
    Ok(ConnectionCommand::CommandListLike { pattern }.into())
}

pub(super) fn command_info(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::CommandInfo { names: command_names(words)? }.into())
}

pub(super) fn command_docs(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::CommandDocs { names: command_names(words)? }.into())
}

/// Limits the number of command names, because each short name can add some kilobytes to the reply.
fn command_names(words: Words<'_>) -> Parsed<Vec<Bytes>> {
    if words.len() <= COMMAND_NAMES_MAX {
        Ok(words.to_vec())
    } else {
        Err(Error::new(format!("ERR at most {COMMAND_NAMES_MAX} commands can be named")))
    }
}

pub(super) fn command_getkeys(words: Words<'_>, with_flags: bool) -> Parsed {
    Ok(ConnectionCommand::CommandGetKeys { words: words.to_vec(), with_flags }.into())
}

pub(super) fn config_get(words: Words<'_>) -> Parsed {
    let patterns = words.to_vec();
    Ok(ConnectionCommand::ConfigGet { patterns }.into())
}

/// Parses CONFIG SET. Only `notify-keyspace-events` has an effect. Redis' encoding settings and the eviction policy
/// `noeviction` are accepted and ignored, and any other setting is an error.
pub(super) fn config_set(words: Words<'_>) -> Parsed {
    let (pairs, []) = words.as_chunks::<2>() else {
        return Err(error::SYNTAX);
    };

    let mut command = ConnectionCommand::Accepted;
    for [name, value] in pairs {
        let shown = String::from_utf8_lossy(&name[..name.len().min(128)]);
        let failed =
            |why| Error::new(format!("ERR CONFIG SET failed (possibly related to argument '{shown}') - {why}"));

        if is(name, "notify-keyspace-events") {
            let flags =
                Flags::parse(value).ok_or_else(|| failed("Invalid event class character. Use 'Ag$lshzxeKEtmdn'."))?;
            command = ConnectionCommand::SetNotifications(flags);
        } else if ENCODING_SETTINGS.iter().any(|(setting, _)| is(name, setting)) {
            // Sizes may have a unit, as in 4kb.
            let digits = value.iter().rposition(u8::is_ascii_digit).map_or(0, |last| last + 1);
            number::parse(&value[..digits]).ok_or_else(|| failed("argument couldn't be parsed into an integer"))?;
        } else if !(is(name, "maxmemory-policy") && is(value, "noeviction")) {
            return Err(Error::new(format!("ERR Unknown option or number of arguments for CONFIG SET - '{shown}'")));
        }
    }

    Ok(command.into())
}

pub(super) fn pubsub_channels(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Pubsub(Question::Channels(channel_pattern(words, "channels")?)).into())
}

pub(super) fn pubsub_shardchannels(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Pubsub(Question::ShardChannels(channel_pattern(words, "shardchannels")?)).into())
}

fn channel_pattern(words: Words<'_>, subcommand: &str) -> Parsed<Bytes> {
    match words {
        [pattern] if pattern.len() > PATTERN_BYTES_MAX => Err(LONG_PATTERN),
        [] | [_] => Ok(words.first().cloned().unwrap_or("*".into())),
        _ => Err(Error::subcommand_syntax("PUBSUB", subcommand)),
    }
}

pub(super) fn pubsub_numsub(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Pubsub(Question::Subscribers(words.to_vec())).into())
}

pub(super) fn pubsub_shardnumsub(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Pubsub(Question::ShardSubscribers(words.to_vec())).into())
}

pub(super) fn slowlog_get(words: Words<'_>) -> Parsed {
    let count = match words {
        [] => 10,
        [count] => match number::parse(count) {
            Some(count @ -1..) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => return Err(Error::new("ERR count should be greater than or equal to -1")),
        },
        _ => return Err(Error::subcommand_syntax("SLOWLOG", "get")),
    };
    Ok(ConnectionCommand::SlowLog(SlowLogCommand::Get(count)).into())
}

pub(super) fn script_load(words: Words<'_>) -> Parsed {
    let text = words[0].clone();
    Ok(ConnectionCommand::ScriptLoad { text }.into())
}

pub(super) fn script_flush(words: Words<'_>) -> Parsed {
    match synod_redis::check_flush(words) {
        Ok(()) => Ok(ConnectionCommand::ScriptFlush.into()),
        Err(_) => Err(Error::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
    }
}

pub(super) fn script_exists(words: Words<'_>) -> Parsed {
    let names = words.iter().map(|name| name.to_ascii_lowercase().into()).collect();
    Ok(ConnectionCommand::ScriptExists { names }.into())
}

/// A script ends within its budget, so no command ever finds one running.
pub(super) fn script_kill(_: Words<'_>) -> Parsed {
    Err(Error::new("NOTBUSY No scripts in execution right now."))
}
