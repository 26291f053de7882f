//! EVAL and SCRIPT: the node keeps the texts, and programs name scripts by their hashes.

use super::context::ProcessorContext;
use crate::error::{self, Error};
use crate::questions::{self, Question};
use crate::resp::Reply;
use crate::run::{CommandRef, Route};
use crate::shared::Shared;
use bytes::Bytes;
use std::borrow::Cow;
use synod_redis::{lua, table};

/// Length of a SHA-1 in hexadecimal digits.
const HASH_BYTES: usize = 40;

/// Converts a script call to its EVALSHA form, attaches the script's text, and passes the result to `run`.
pub(super) fn resolve<T>(
    call: &CommandRef<'_>,
    context: &mut ProcessorContext<'_>,
    run: impl FnOnce(&CommandRef<'_>, &mut ProcessorContext<'_>) -> T,
) -> Result<T, Error> {
    if context.shared.refuses_scripts {
        return Err(lua::TURNED_OFF);
    }

    let by_hash = |name: &str| table::by_name(name.as_bytes()).expect("it is in the table");
    let (spec, hash) = match call.spec.name {
        "eval" => (by_hash("evalsha"), Vec::from(load(call.words[1], context)?).into()),
        "eval_ro" => (by_hash("evalsha_ro"), Vec::from(load(call.words[1], context)?).into()),
        _ => (call.spec, lower_case(call.words[1])),
    };
    let text = context.shared.scripts.get(&hash).ok_or(error::NO_SCRIPT)?;

    let words = [&[spec.name.as_bytes(), &hash], &call.words[2..]].concat();
    let mut command = CommandRef::new(spec, Route::Script, &words);
    command.script = Some(&text);
    Ok(run(&command, context))
}

fn lower_case(hash: &[u8]) -> Cow<'_, [u8]> {
    // Unlike `any`, this looks at many bytes at once.
    let has_upper_case = hash.iter().fold(false, |found, byte| found | byte.is_ascii_uppercase());
    if has_upper_case { hash.to_ascii_lowercase().into() } else { hash.into() }
}

/// Keeps a script unless it is known not to compile. Returns its hash.
pub(super) fn load(text: &[u8], context: &mut ProcessorContext<'_>) -> Result<Bytes, Error> {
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

/// The questions for those of `hashes` whose scripts this node lacks. A client may load a script at one node and call it at
/// another.
pub(super) fn missing<'a>(
    hashes: impl Iterator<Item = &'a [u8]>,
    shared: &mut Shared,
) -> impl Iterator<Item = Question> {
    let hashes = hashes.filter(|hash| hash.len() == HASH_BYTES).map(lower_case);
    let missing = hashes.filter(move |hash| !shared.refuses_scripts && shared.scripts.get(hash).is_none());
    missing.map(|hash| Question::Script(hash.into_owned().into()))
}

/// Keeps the script with this hash, if a peer has sent it.
pub(super) fn on_answers(hash: &Bytes, answers: &[Bytes], shared: &mut Shared) {
    let mut texts = questions::contents(answers).filter(|text| !text.is_empty());
    if let Some(text) = texts.find(|text| lua::sha1_hex(text) == *hash) {
        shared.scripts.insert(hash, text);
    }
}
