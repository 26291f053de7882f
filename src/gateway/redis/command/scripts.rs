//! Commands that run scripts.

use super::{ConnectionCommand, Parsed, ScriptCall, Words, is, keys, whole};
use crate::redis::error::{self, Error};

/// Length of the SHA-1 of a script in hexadecimal digits.
const NAME_BYTES: usize = 40;

pub(super) fn eval(words: Words<'_>) -> Parsed {
    Ok(ConnectionCommand::Eval(call(words)?).into())
}

pub(super) fn evalsha(words: Words<'_>) -> Parsed {
    if words[0].len() != NAME_BYTES {
        return Err(error::NO_SCRIPT);
    }
    Ok(ConnectionCommand::EvalSha(call(words)?).into())
}

fn call(words: Words<'_>) -> Parsed<ScriptCall> {
    let count = whole(&words[1])?;
    let count = usize::try_from(count).map_err(|_| Error::new("ERR Number of keys can't be negative"))?;
    let Some((names, arguments)) = words[2..].split_at_checked(count) else {
        return Err(Error::new("ERR Number of keys can't be greater than number of args"));
    };
    Ok(ScriptCall {
        script: words[0].clone(),
        keys: keys(names)?,
        arguments: arguments.to_vec(),
    })
}

pub(super) fn load(words: Words<'_>) -> Parsed {
    let text = words[0].clone();
    Ok(ConnectionCommand::ScriptLoad { text }.into())
}

pub(super) fn flush(words: Words<'_>) -> Parsed {
    match words {
        [] => Ok(ConnectionCommand::ScriptFlush.into()),
        [mode] if is(mode, "ASYNC") || is(mode, "SYNC") => Ok(ConnectionCommand::ScriptFlush.into()),
        _ => Err(Error::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option")),
    }
}

pub(super) fn exists(words: Words<'_>) -> Parsed {
    let names = words.to_vec();
    Ok(ConnectionCommand::ScriptExists { names }.into())
}
