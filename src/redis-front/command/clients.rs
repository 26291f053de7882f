//! The subcommands of CLIENT.

use super::{ConnectionCommand, KillFilter, Parsed, ReplyMode, Words, is};
use crate::error::{self, Error};
use crate::number;
use bytes::Bytes;

/// The types of connections that Redis has, with their flags in CLIENT LIST.
const CLIENT_TYPES: [(&str, &str); 5] =
    [("normal", "N"), ("pubsub", "P"), ("master", "M"), ("replica", "S"), ("slave", "S")];

fn client_type(kind: &[u8]) -> Parsed<&'static str> {
    let found = CLIENT_TYPES.iter().find(|(name, _)| is(kind, name));
    let unknown = || Error::new(format!("ERR Unknown client type '{}'", String::from_utf8_lossy(kind)));
    found.map(|(_, flag)| *flag).ok_or_else(unknown)
}

pub(super) fn client_kill(words: Words<'_>) -> Parsed {
    let field = |name: &str, value: &[u8]| format!("{name}={}", String::from_utf8_lossy(value));
    let mut filter = KillFilter::default();

    // The old form is `CLIENT KILL address`, without option names.
    if let [address] = words {
        filter.fields.push(field("addr", address));
        filter.includes_caller = true;
        filter.is_old_form = true;
        return Ok(ConnectionCommand::ClientKill(filter).into());
    }

    for option in words.chunks(2) {
        match option {
            [name, id] if is(name, "ID") => match number::parse(id) {
                Some(1..) => filter.fields.push(field("id", id)),
                _ => return Err(Error::new("ERR client-id should be greater than 0")),
            },
            [name, seconds] if is(name, "MAXAGE") => match number::parse(seconds) {
                Some(1..) => filter.fields.push(field("maxage", seconds)),
                Some(_) => return Err(Error::new("ERR maxage should be greater than 0")),
                None => return Err(Error::new("ERR maxage is not an integer or out of range")),
            },
            [name, kind] if is(name, "TYPE") => match client_type(kind)? {
                // `N` is a normal client and `P` a subscriber. The other types are matched against the `flags` field of
                // CLIENT LIST.
                flag @ ("N" | "P") => filter.is_subscriber = Some(flag == "P"),
                flag => filter.fields.push(field("flags", flag.as_bytes())),
            },
            [name, value] if is(name, "ADDR") || is(name, "LADDR") || is(name, "USER") => {
                filter.fields.push(field(&String::from_utf8_lossy(name).to_lowercase(), value));
            }
            [name, value] if is(name, "SKIPME") && (is(value, "YES") || is(value, "NO")) => {
                filter.includes_caller = is(value, "NO");
            }
            _ => return Err(error::SYNTAX),
        }
    }

    Ok(ConnectionCommand::ClientKill(filter).into())
}

pub(super) fn client_unblock(words: Words<'_>) -> Parsed {
    let is_error = match &words[1..] {
        [] => false,
        [reason] if is(reason, "TIMEOUT") || is(reason, "ERROR") => is(reason, "ERROR"),
        [_] => return Err(Error::new("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(Error::arity("client|unblock")),
    };
    let id = u64::try_from(number::integer(&words[0])?).unwrap_or(u64::MAX);
    Ok(ConnectionCommand::ClientUnblock { id, is_error }.into())
}

/// All connections are of type `normal`, or `pubsub` while they subscribe to something.
pub(super) fn client_list(words: Words<'_>) -> Parsed {
    let mut ids = None;
    let mut flag = None;
    match words {
        [] => {}
        [option, kind] if is(option, "TYPE") => flag = Some(client_type(kind)?),
        [option, numbers @ ..] if is(option, "ID") && !numbers.is_empty() => {
            let number = |word: &Bytes| number::parse(word).and_then(|number| u64::try_from(number).ok());
            let numbers = numbers.iter().map(|word| number(word).ok_or(Error::new("ERR Invalid client ID")));
            ids = Some(numbers.collect::<Parsed<_>>()?);
        }
        _ => return Err(error::SYNTAX),
    }

    Ok(ConnectionCommand::ClientList { ids, flag }.into())
}

pub(super) fn client_setname(words: Words<'_>) -> Parsed {
    let name = client_name(&words[0])?;
    Ok(ConnectionCommand::ClientSetName { name }.into())
}

/// A name that stays one word in CLIENT LIST.
pub(super) fn client_name(name: &Bytes) -> Parsed<Bytes> {
    if name.iter().all(u8::is_ascii_graphic) {
        Ok(name.clone())
    } else {
        let text = "ERR Client names cannot contain spaces, newlines or special characters.";
        Err(Error::new(text))
    }
}

pub(super) fn client_setinfo(words: Words<'_>) -> Parsed {
    let [name, value] = words else {
        return Err(Error::arity("client|setinfo"));
    };

    let is_version = is(name, "lib-ver");
    if !is_version && !is(name, "lib-name") {
        let name = String::from_utf8_lossy(name);
        return Err(Error::new(format!("ERR Unrecognized option '{name}'")));
    }
    if !value.iter().all(u8::is_ascii_graphic) {
        let name = String::from_utf8_lossy(name).to_lowercase();
        let text = format!("ERR {name} cannot contain spaces, newlines or special characters.");
        return Err(Error::new(text));
    }

    let value = value.clone();
    Ok(ConnectionCommand::ClientSetInfo { is_version, value }.into())
}

pub(super) fn client_reply(words: Words<'_>) -> Parsed {
    let table = [("ON", ReplyMode::On), ("OFF", ReplyMode::Off), ("SKIP", ReplyMode::Skip)];
    let found = table.into_iter().find(|(name, _)| is(&words[0], name));
    let (_, mode) = found.ok_or(error::SYNTAX)?;
    Ok(ConnectionCommand::ClientReply(mode).into())
}

/// CLIENT NO-EVICT and NO-TOUCH: this store has no `maxmemory` for clients, and keeps no time of the last access.
pub(super) fn client_switch(words: Words<'_>) -> Parsed {
    if is(&words[0], "ON") || is(&words[0], "OFF") {
        Ok(ConnectionCommand::Accepted.into())
    } else {
        Err(error::SYNTAX)
    }
}
