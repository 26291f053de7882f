//! Redis Functions: FCALL and FUNCTION.
//!
//! A function runs with its caller's rights. Whoever changes a library thus chooses what other users run, and needs the right
//! to write the key [`LIBRARIES`].
//!
//! * `header`: a library's first line. `stored`: the contents of that key.
//!
//! Not here: how a library registers its functions (`functions.lua`).

mod header;
mod stored;
#[cfg(test)]
mod tests;

pub use header::parse as parse_header;
pub use stored::{counts, damaged_libraries, library_of};

use super::cache::{AtQuota, Flags, Script};
use super::call;
use super::hash::sha1_hex;
use super::library::FLAGS;
use super::syntax::Chunk;
use super::vm::{Ended, Input, Vm};
use crate::context::{CommandContext, LOOKUP_STEPS};
use crate::database::LIBRARIES;
use crate::error::{self, Error, quoted};
use crate::reply::{OK, Reply};
use crate::spec::{DENY_OOM, Keys, NO_KEY, NO_SCRIPT, Spec, WRITE, is, spec};
use crate::{number, rdb};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use stored::{Function, Libraries, Library};

/// Bytes of a payload that are copied and added to its checksum in one step.
const PAYLOAD_BYTES_PER_STEP: u64 = 12;

const NOT_BUSY: Error = error::fixed("NOTBUSY No scripts in execution right now.");

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("fcall function key-count [key...] [argument...]", -3, WRITE | NO_SCRIPT, Keys::Counted(2), |cx, args| fcall(cx, args, false), "Calls a function"),
    spec("fcall_ro function key-count [key...] [argument...]", -3, NO_SCRIPT, Keys::Counted(2), |cx, args| fcall(cx, args, true), "Calls a function that only reads"),
    spec("function|delete library", 3, WRITE | NO_SCRIPT, NO_KEY, delete, "Deletes a library"),
    spec("function|dump", 2, NO_SCRIPT, NO_KEY, dump, "Returns all libraries in the binary format of Redis"),
    spec("function|flush [ASYNC|SYNC]", -2, WRITE | NO_SCRIPT, NO_KEY, flush, "Deletes all libraries"),
    spec("function|kill", 2, NO_SCRIPT, NO_KEY, |_, _| Err(NOT_BUSY), "Has no effect: a function ends within its budget"),
    spec("function|list [LIBRARYNAME pattern] [WITHCODE]", -2, NO_SCRIPT, NO_KEY, list, "Describes the libraries"),
    spec("function|load [REPLACE] code", -3, WRITE | DENY_OOM | NO_SCRIPT, NO_KEY, load, "Stores a library"),
    spec("function|restore payload [APPEND|REPLACE|FLUSH]", -3, WRITE | DENY_OOM | NO_SCRIPT, NO_KEY, restore, "Stores the libraries in a reply of FUNCTION DUMP"),
    spec("function|stats", 2, NO_SCRIPT, NO_KEY, stats, "Counts the libraries and functions"),
];

/// What new libraries do to the stored ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Policy {
    Append,
    Replace,
    Flush,
}

fn fcall(cx: &mut CommandContext<'_>, args: &[Bytes], is_read_only: bool) -> Result<Reply, Error> {
    let vm = call::interpreter(cx)?;
    cx.spend(LOOKUP_STEPS + args[0].len() as u64 / 8)?;
    let libraries = Libraries::read(cx)?;
    let function = libraries.function(&args[0]).ok_or(error::fixed("ERR Function not found"))?;
    let key_count = number::parse(&args[1]).ok_or(error::fixed("ERR Bad number of keys provided"))?;
    let input = Input { function: Some(function.name), ..call::input(key_count, &args[2..])? };

    let has = |wanted| function.flags().any(|flag| flag == wanted);
    let at_quota = if has("allow-oom") { AtQuota::Allowed } else { AtQuota::Denied };
    let flags = Flags { is_read_only: has("no-writes"), at_quota };
    if is_read_only && !flags.is_read_only {
        return Err(error::fixed("ERR Can not execute a script with write flag using *_ro command."));
    }

    let library = compiled(cx, &vm, function.hash, |cx| {
        let text = libraries.text(function.library).unwrap_or_default();
        if hash_of(cx, text)? != function.hash {
            let name = quoted(function.library, 0);
            return Err(Error::new(format!(
                "ERR the library '{name}' is damaged: run FUNCTION DELETE, and load it again"
            )));
        }
        Ok(text)
    })?;

    call::run(cx, &vm, &Script { flags, ..library }, input)?.into_reply(Chunk::Library, function.name)
}

fn hash_of(cx: &mut CommandContext<'_>, text: &[u8]) -> Result<String, Error> {
    cx.spend(text.len() as u64 / 2)?;
    Ok(sha1_hex(text))
}

/// The library with this hash: from the cache, or else from its text.
fn compiled<'t>(
    cx: &mut CommandContext<'_>,
    vm: &Vm,
    hash: &str,
    text: impl FnOnce(&mut CommandContext<'_>) -> Result<&'t [u8], Error>,
) -> Result<Script, Error> {
    if let Some(library) = cx.caches.scripts.get(Chunk::Library, hash) {
        return Ok(library);
    }
    let (_, body) = header::parse(text(cx)?)?;
    call::load(cx, vm, Chunk::Library, hash, body, Flags::default())
}

fn may_change(cx: &CommandContext<'_>) -> Result<(), Error> {
    cx.program().user.as_ref().map_or(Ok(()), |user| user.may_write(LIBRARIES))
}

fn may_read_code(cx: &CommandContext<'_>) -> Result<(), Error> {
    cx.program().user.as_ref().map_or(Ok(()), |user| user.may_read(LIBRARIES))
}

fn load(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let vm = call::interpreter(cx)?;
    let (text, options) = args.split_last().ok_or(error::SYNTAX)?;
    if let Some(unknown) = options.iter().find(|option| !is(option, "replace")) {
        return Err(Error::new(format!("ERR Unknown option given: {}", quoted(unknown, 0))));
    }

    cx.spend_bytes(text.len())?;
    let (name, _) = header::parse(text)?;
    match Libraries::read(cx)?.text(name) {
        Some(_) if options.is_empty() => {
            return Err(Error::new(format!("ERR Library '{}' already exists", quoted(name, 0))));
        }
        // Applications load their library at every start. If its text is unchanged, nothing is written, so that needs
        // neither a right nor space.
        Some(stored) if stored == text => {}
        _ => {
            may_change(cx)?;
            let library = register(cx, &vm, text)?;
            store(cx, &[library], Policy::Replace)?;
        }
    }

    cx.bulk(name)
}

/// Runs the top level of a library, to learn its functions.
fn register<'t>(cx: &mut CommandContext<'_>, vm: &Vm, text: &'t [u8]) -> Result<Library<'t>, Error> {
    let (name, _) = header::parse(text)?;
    let hash = hash_of(cx, text)?;
    let script = compiled(cx, vm, &hash, |_| Ok(text))?;
    let descriptions = match call::run(cx, vm, &script, Input::default())? {
        Ended::Returned(Reply::Array(descriptions)) if !descriptions.is_empty() => descriptions,
        Ended::Returned(_) => return Err(error::fixed("ERR No functions registered")),
        Ended::Raised(why, _) => return Err(Error::new(format!("ERR Error registering functions: {why}"))),
    };

    let functions = descriptions.iter().filter_map(|description| match description {
        Reply::Bulk(description) => Some([hash.as_bytes(), name, description].join(&b' ')),
        _ => None,
    });
    Ok(Library { name, text, functions: functions.collect() })
}

/// Stores all of these libraries, or none if a name is taken.
fn store(cx: &mut CommandContext<'_>, new: &[Library<'_>], policy: Policy) -> Result<(), Error> {
    let old = if policy == Policy::Flush {
        Libraries::default()
    } else {
        Libraries::read(cx)?
    };

    let mut names = BTreeSet::new();
    for library in new {
        if !names.insert(library.name) || policy == Policy::Append && old.text(library.name).is_some() {
            return Err(Error::new(format!("ERR Library {} already exists", quoted(library.name, 0))));
        }
    }

    // A new function may take the name of an old one only if that one's library is being replaced.
    let mut function_names = BTreeSet::new();
    for function in new.iter().flat_map(|library| &library.functions).filter_map(|value| Function::decode(value)) {
        cx.spend(2 * LOOKUP_STEPS)?;
        let name = function.name.as_bytes();
        let is_taken = old.function(name).is_some_and(|other| !names.contains(other.library));
        if is_taken || !function_names.insert(name.to_ascii_lowercase()) {
            return Err(Error::new(format!("ERR Function {} already exists", quoted(name, 0))));
        }
    }

    if policy == Policy::Flush {
        stored::remove_all(cx)?;
    } else {
        old.remove(cx, &names)?;
    }
    new.iter().try_for_each(|library| stored::add(cx, library))
}

fn delete(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    may_change(cx)?;
    let was_found = Libraries::read(cx)?.remove(cx, &[&args[0][..]].into())?;
    if was_found { Ok(OK) } else { Err(error::fixed("ERR Library not found")) }
}

fn flush(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    may_change(cx)?;
    match args {
        [] => {}
        [mode] if is(mode, "sync") || is(mode, "async") => {}
        [_] => return Err(error::fixed("ERR FUNCTION FLUSH only supports SYNC|ASYNC option")),
        _ => return Err(Error::subcommand_syntax("FUNCTION", "FLUSH")),
    }

    stored::remove_all(cx)?;
    Ok(OK)
}

fn dump(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    may_read_code(cx)?;
    let libraries = Libraries::read(cx)?;
    for (_, text) in libraries.texts() {
        cx.spend(text.len() as u64 / PAYLOAD_BYTES_PER_STEP)?;
        cx.spend_reply(text.len())?;
    }
    Ok(Reply::Bulk(rdb::payload_of_libraries(libraries.texts().map(|(_, text)| text)).into()))
}

fn restore(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let vm = call::interpreter(cx)?;
    may_change(cx)?;

    let policy = match &args[1..] {
        [] => Policy::Append,
        [policy] if is(policy, "append") => Policy::Append,
        [policy] if is(policy, "replace") => Policy::Replace,
        [policy] if is(policy, "flush") => Policy::Flush,
        [_] => {
            return Err(error::fixed(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            ));
        }
        _ => return Err(Error::subcommand_syntax("FUNCTION", "RESTORE")),
    };

    let texts = unpack(cx, &args[0])?;
    let libraries: Vec<_> = texts.iter().map(|text| register(cx, &vm, text)).collect::<Result<_, _>>()?;
    store(cx, &libraries, policy)?;
    Ok(OK)
}

/// The texts in a reply of FUNCTION DUMP.
fn unpack(cx: &mut CommandContext<'_>, payload: &[u8]) -> Result<Vec<Vec<u8>>, Error> {
    cx.spend(2 * payload.len() as u64 / PAYLOAD_BYTES_PER_STEP)?;
    let source = rdb::verified(payload, cx.steps_left());
    let mut source = source.ok_or(error::fixed("ERR DUMP payload version or checksum are wrong"))?;

    let mut texts = Vec::new();
    while let Ok(tag) = source.byte() {
        if tag != rdb::LIBRARY {
            return Err(error::fixed("ERR given type is not a function"));
        }

        let spent = source.steps();
        let text = source.string();
        cx.spend(LOOKUP_STEPS + source.steps() - spent)?;
        texts.push(text.map_err(|_| error::fixed("ERR Failed loading library payload"))?);
    }
    Ok(texts)
}

/// Returns WITHCODE, and the pattern of LIBRARYNAME in lower case.
fn list_options(args: &[Bytes]) -> Result<(bool, Vec<u8>), Error> {
    let mut with_code = false;
    let mut pattern = None;
    let mut words = args.iter();
    while let Some(word) = words.next() {
        if !with_code && is(word, "withcode") {
            with_code = true;
        } else if pattern.is_none() && is(word, "libraryname") {
            pattern = Some(words.next().ok_or(error::fixed("ERR library name argument was not given"))?);
        } else {
            return Err(Error::new(format!("ERR Unknown argument {}", quoted(word, 0))));
        }
    }
    Ok((with_code, pattern.map_or(b"*".into(), |pattern| pattern.to_ascii_lowercase())))
}

fn list(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (with_code, pattern) = list_options(args)?;
    if with_code {
        may_read_code(cx)?;
    }

    let libraries = Libraries::read(cx)?;
    let mut names = BTreeSet::new();
    let mut lower_case = Vec::new();
    for (name, _) in libraries.texts() {
        name.clone_into(&mut lower_case);
        lower_case.make_ascii_lowercase();
        if cx.matches(&pattern, &lower_case)? {
            names.insert(name);
        }
    }

    let mut by_library = BTreeMap::<_, Vec<_>>::new();
    for (_, function) in libraries.functions(cx, &names)? {
        by_library.entry(function.library).or_default().push(function);
    }

    let mut replies = Vec::new();
    for name in names {
        let functions = by_library.get(name).into_iter().flatten().map(|function| describe(cx, function));
        let functions = Reply::Array(functions.collect::<Result<_, _>>()?);
        let mut fields =
            vec![("library_name", cx.bulk(name)?), ("engine", Reply::text("LUA")), ("functions", functions)];
        if with_code {
            fields.push(("library_code", cx.bulk(libraries.text(name).unwrap_or_default())?));
        }
        replies.push(Reply::fields(fields));
    }
    Ok(Reply::Array(replies))
}

fn describe(cx: &mut CommandContext<'_>, function: &Function<'_>) -> Result<Reply, Error> {
    let flags = FLAGS.into_iter().filter(|known| function.flags().any(|flag| flag == *known));
    Ok(Reply::fields(vec![
        ("name", cx.bulk(function.name.as_bytes())?),
        ("description", function.description.map_or(Ok(Reply::Null), |text| cx.bulk(text))?),
        ("flags", Reply::Set(flags.map(Reply::Status).collect())),
    ]))
}

fn stats(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    let [libraries, functions] = Libraries::read(cx)?.counts().map(Reply::count);
    let counts = Reply::fields(vec![("libraries_count", libraries), ("functions_count", functions)]);
    Ok(Reply::fields(vec![("running_script", Reply::Null), ("engines", Reply::fields(vec![("LUA", counts)]))]))
}
