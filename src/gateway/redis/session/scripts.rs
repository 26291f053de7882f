//! The scripts that a node knows.

use crate::redis::command::{Command, ConnectionCommand, KeyCommand, ScriptCall};
use crate::redis::error::{self, Error};
use crate::redis::resp::Reply;
use crate::redis::run::Call;
use crate::redis::scripts::{Loaded, RELEASE, Script};
use bytes::Bytes;

const UNKNOWN: &str = "ERR this script is not known: only those of common lock libraries are, see docs/redis.md";

/// Replaces the call of a script by what the script means.
pub(super) fn resolve(command: Command, loaded: &mut Loaded) -> Command {
    let resolved = match command {
        Command::Connection(ConnectionCommand::Eval(call)) => {
            let known = loaded.load(&call.script).ok_or(Error::new(UNKNOWN));
            known.map(|(_, script)| meaning(script, call))
        }
        Command::Connection(ConnectionCommand::EvalSha(call)) => {
            let known = loaded.get(&call.script).ok_or(error::NO_SCRIPT);
            known.map(|script| meaning(script, call))
        }
        other => return other,
    };
    match resolved {
        Ok(command) => command.into(),
        Err(error) => ConnectionCommand::Invalid(error).into(),
    }
}

pub(super) fn load(text: &[u8], loaded: &mut Loaded) -> Reply {
    match loaded.load(text) {
        Some((name, _)) => Reply::text(name),
        None => Error::new(UNKNOWN).into(),
    }
}

pub(super) fn exist(names: &[Bytes], loaded: &Loaded) -> Reply {
    let exist = names.iter().map(|name| Reply::yes(loaded.get(name).is_some()));
    Reply::Array(exist.collect())
}

fn meaning(script: Script, call: ScriptCall) -> KeyCommand {
    let ScriptCall { keys, arguments, .. } = call;
    match (script, &keys[..], &arguments[..]) {
        // This takes one request, as a command of the store.
        (RELEASE, [key], [value, ..]) => KeyCommand::DelIfEqual {
            key: key.clone(),
            value: value.clone(),
        },
        _ => KeyCommand::Script(Call {
            script,
            keys,
            arguments,
        }),
    }
}
