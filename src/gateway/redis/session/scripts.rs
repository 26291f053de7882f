//! EVAL and SCRIPT: the node keeps the texts, and programs name scripts by their hashes.

use super::context::Context;
use crate::redis::error::{self, Error};
use crate::redis::questions;
use crate::redis::resp::Reply;
use crate::redis::run::RedisCommand;
use crate::redis::shared::Shared;
use bytes::Bytes;
use synod_redis::{lua, table};

/// Length of a SHA-1 in hexadecimal digits.
const HASH_BYTES: usize = 40;
/// Maximum number of scripts for which one request asks the peers.
const ASKED_MAX: usize = 64;

/// Whether a command calls a script.
pub(super) fn is_call(command: &RedisCommand) -> bool {
    command.spec.name.starts_with("eval")
}

/// Turns the call of a script into one by its hash, and attaches the text.
pub(super) fn resolve(command: &mut RedisCommand, context: &mut Context<'_>) -> Result<(), Error> {
    if !is_call(command) {
        return Ok(());
    }
    if context.shared.refuses_scripts {
        return Err(lua::TURNED_OFF);
    }
    let (name, hash) = match command.spec.name {
        "eval" => ("evalsha", load(&command.words[1], context)?),
        "eval_ro" => ("evalsha_ro", load(&command.words[1], context)?),
        name => (name, command.words[1].to_ascii_lowercase().into()),
    };
    command.script = Some(context.shared.scripts.get(&hash).ok_or(error::NO_SCRIPT)?);
    (command.words[0], command.words[1]) = (name.into(), hash);
    command.spec = table::find(&command.words)?;
    Ok(())
}

/// Keeps a script unless it is known not to compile. Returns its hash.
pub(super) fn load(text: &[u8], context: &mut Context<'_>) -> Result<Bytes, Error> {
    let shared = &mut *context.shared;
    if shared.refuses_scripts {
        return Err(lua::TURNED_OFF);
    }
    let hash = Bytes::from(lua::sha1_hex(text));
    shared.scripts.load(&hash, text, context.now)?;
    Ok(hash)
}

pub(super) fn exist(hashes: &[Bytes], shared: &mut Shared) -> Reply {
    Reply::Array(hashes.iter().map(|hash| Reply::yes(shared.scripts.get(hash).is_some())).collect())
}

/// The hashes of the scripts that the peers were asked for, on behalf of one request. A client may load a script at one
/// node and call it at another.
#[derive(Debug, Default)]
pub(super) struct Asked(Vec<Bytes>);

impl Asked {
    /// The first of `hashes` whose script this node does not have, and that the peers were not asked for yet.
    pub(super) fn next_missing(&self, hashes: &[Bytes], shared: &mut Shared) -> Option<Bytes> {
        if shared.refuses_scripts || self.0.len() >= ASKED_MAX {
            return None;
        }
        let hashes = hashes.iter().filter(|hash| hash.len() == HASH_BYTES);
        let mut hashes = hashes.map(|hash| Bytes::from(hash.to_ascii_lowercase()));
        hashes.find(|hash| !self.0.contains(hash) && shared.scripts.get(hash).is_none())
    }

    /// Keeps the script with this hash, if a peer has sent it.
    pub(super) fn on_answers(&mut self, hash: &Bytes, answers: &[Bytes], shared: &mut Shared) {
        self.0.push(hash.clone());
        let mut texts = questions::contents(answers).filter(|text| !text.is_empty());
        if let Some(text) = texts.find(|text| lua::sha1_hex(text) == *hash) {
            shared.scripts.insert(hash, text);
        }
    }
}
