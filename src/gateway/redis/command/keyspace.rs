//! Commands on all keys.

use super::{KeyspaceCommand, Parsed, Words, is, whole};
use crate::redis::error::{self, Error};

/// Keys that SCAN looks at without COUNT.
const SCAN_COUNT: i64 = 10;

pub(super) fn scan(words: Words<'_>) -> Parsed {
    let cursor = std::str::from_utf8(&words[0]).ok();
    let cursor = cursor.and_then(|cursor| cursor.parse().ok());
    let cursor = cursor.ok_or(Error::new("ERR invalid cursor"))?;
    let (mut pattern, mut count, mut is_other_type) = (None, SCAN_COUNT, false);
    for option in words[1..].chunks(2) {
        let [name, value] = option else {
            return Err(error::SYNTAX);
        };
        if is(name, "COUNT") {
            count = whole(value)?;
            if count < 1 {
                return Err(error::SYNTAX);
            }
        } else if is(name, "MATCH") {
            pattern = Some(value.clone());
        } else if is(name, "TYPE") {
            is_other_type = !is(value, "string");
        } else {
            return Err(error::SYNTAX);
        }
    }
    let command = KeyspaceCommand::Scan {
        cursor,
        pattern,
        count: u32::try_from(count).unwrap_or(u32::MAX),
        is_other_type,
    };
    Ok(command.into())
}

pub(super) fn keys(words: Words<'_>) -> Parsed {
    let pattern = words[0].clone();
    Ok(KeyspaceCommand::Keys { pattern }.into())
}

pub(super) fn dbsize(_: Words<'_>) -> Parsed {
    Ok(KeyspaceCommand::DbSize.into())
}

pub(super) fn randomkey(_: Words<'_>) -> Parsed {
    Ok(KeyspaceCommand::RandomKey.into())
}

pub(super) fn flush(words: Words<'_>) -> Parsed {
    match words {
        [] => Ok(KeyspaceCommand::Flush.into()),
        [mode] if is(mode, "ASYNC") || is(mode, "SYNC") => Ok(KeyspaceCommand::Flush.into()),
        _ => Err(error::SYNTAX),
    }
}
