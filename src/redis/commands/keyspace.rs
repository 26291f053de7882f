//! Commands on all keys of a database, as transactions and scripts run them: at once, and within the budget.
//!
//! Not here: the same commands on their own, which the gateway runs page by page without a limit.

use crate::context::Context;
use crate::error::{self, Error};
use crate::layout::type_name;
use crate::number::integer;
use crate::reply::Reply;
use crate::spec::{NO_KEY, READ, Spec, WRITE, is, spec};
use crate::{database, glob};
use bytes::Bytes;
use std::ops::ControlFlow;
use synod_proto::kv::Effect;

/// Keys that SCAN looks at without COUNT.
const SCAN_COUNT: u32 = 10;
/// Cursors have 53 bits, because some clients, such as node-redis 4, keep them in a double.
const CURSOR_MASK: u64 = (1 << 53) - 1;
/// Keys that are read at once, before they are matched.
const CHUNK_KEYS: usize = 256;

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("dbsize", 1, READ, NO_KEY, dbsize, "Counts the keys of the database"),
    spec("flushall", -1, WRITE, NO_KEY, |cx, args| flush(cx, args, 0..database::COUNT), "Deletes the keys of all databases"),
    spec("flushdb", -1, WRITE, NO_KEY, |cx, args| flush(cx, args, cx.db..cx.db + 1), "Deletes the keys of the database"),
    spec("keys", 2, READ, NO_KEY, keys, "Returns the keys that match a pattern"),
    spec("randomkey", 1, READ, NO_KEY, randomkey, "Returns a random key"),
    spec("scan", -2, READ, NO_KEY, scan, "Returns the keys page by page"),
];

/// The arguments of SCAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanOptions {
    /// 0, or the [`cursor_after`] a key.
    pub cursor: u64,
    /// MATCH.
    pub pattern: Option<Bytes>,
    /// COUNT.
    pub count: u32,
    /// TYPE.
    pub kind: Option<Bytes>,
}

impl ScanOptions {
    /// Parses the words after SCAN, of which there is at least one.
    pub fn parse(args: &[Bytes]) -> Result<ScanOptions, Error> {
        let cursor = str::from_utf8(&args[0]).ok().and_then(|cursor| cursor.parse::<u64>().ok());
        // Version 0.2.0 gives cursors with more bits of the same hash.
        let cursor = cursor.ok_or(Error::new("ERR invalid cursor"))? & CURSOR_MASK;
        let mut parsed = ScanOptions { cursor, pattern: None, count: SCAN_COUNT, kind: None };
        for option in args[1..].chunks(2) {
            match option {
                [name, count] if is(name, "COUNT") && integer(count)? > 0 => {
                    parsed.count = u32::try_from(integer(count)?).unwrap_or(u32::MAX);
                }
                [name, pattern] if is(name, "MATCH") => parsed.pattern = Some(pattern.clone()),
                [name, kind] if is(name, "TYPE") => parsed.kind = Some(kind.clone()),
                _ => return Err(error::SYNTAX),
            }
        }
        Ok(parsed)
    }
}

/// The cursor that continues after a key of a database. It is a hash (FNV-1a), so it is the same at every node.
pub fn cursor_after(name: &[u8]) -> u64 {
    let hash = name
        .iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash: u64, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3));
    ((hash >> 1) & CURSOR_MASK).max(1)
}

/// Checks the arguments of FLUSHDB and FLUSHALL.
pub fn check_flush(args: &[Bytes]) -> Result<(), Error> {
    match args {
        [] => Ok(()),
        [mode] if is(mode, "ASYNC") || is(mode, "SYNC") => Ok(()),
        _ => Err(error::SYNTAX),
    }
}

fn dbsize(cx: &mut Context<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    count(cx).map(Reply::count)
}

fn count(cx: &mut Context<'_>) -> Result<usize, Error> {
    let mut count = 0;
    cx.scan(cx.db, b"", b"", &mut |_, _| {
        count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(count)
}

fn randomkey(cx: &mut Context<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    let (mut skipped, mut chosen) = (cx.random() % count(cx)?.max(1) as u64, Reply::Null);
    cx.scan(cx.db, b"", b"", &mut |name, _| {
        if skipped == 0 {
            chosen = Reply::copy(name);
            return ControlFlow::Break(());
        }
        skipped -= 1;
        ControlFlow::Continue(())
    })?;
    Ok(chosen)
}

/// The next keys with a prefix, with their types. `from` moves past them.
fn chunk(cx: &mut Context<'_>, db: u8, prefix: &[u8], from: &mut Vec<u8>) -> Result<Vec<(Bytes, &'static str)>, Error> {
    let mut keys = Vec::new();
    cx.scan(db, prefix, from, &mut |name, found| {
        keys.push((Bytes::copy_from_slice(name), type_name(found.value)));
        if keys.len() < CHUNK_KEYS { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    cx.spend_bytes(keys.iter().map(|(name, _)| name.len()).sum())?;
    if let Some((last, _)) = keys.last() {
        *from = [&last[..], &[0]].concat();
    }
    Ok(keys)
}

/// The first `options.count` matches from `from` on, and the cursor after them.
fn matches(cx: &mut Context<'_>, options: &ScanOptions, mut from: Vec<u8>) -> Result<(u64, Vec<Reply>), Error> {
    let pattern = options.pattern.as_deref().unwrap_or(b"*");
    let (prefix, mut found) = (glob::prefix(pattern), Vec::new());
    while let keys @ [_, ..] = &chunk(cx, cx.db, &prefix, &mut from)?[..] {
        for (name, kind) in keys {
            if options.kind.as_ref().is_none_or(|wanted| is(wanted, kind)) && cx.matches(pattern, name)? {
                found.push(cx.bulk(name)?);
                if found.len() >= options.count as usize {
                    return Ok((cursor_after(name), found));
                }
            }
        }
    }
    Ok((0, found))
}

fn keys(cx: &mut Context<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let options = ScanOptions { cursor: 0, pattern: Some(args[0].clone()), count: u32::MAX, kind: None };
    matches(cx, &options, Vec::new()).map(|(_, keys)| Reply::Array(keys))
}

/// If the key of the cursor is gone, the scan starts again. It may then repeat keys, but skips none.
fn scan(cx: &mut Context<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let options = ScanOptions::parse(args)?;
    let (mut from, mut hashed) = (Vec::new(), 0);
    if options.cursor != 0 {
        let prefix = glob::prefix(options.pattern.as_deref().unwrap_or_default());
        cx.scan(cx.db, &prefix, b"", &mut |name, _| {
            hashed += name.len();
            if cursor_after(name) != options.cursor {
                return ControlFlow::Continue(());
            }
            from = [name, &[0]].concat();
            ControlFlow::Break(())
        })?;
    }
    cx.spend(hashed as u64 / 8)?;
    let (cursor, keys) = matches(cx, &options, from)?;
    Ok(Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)]))
}

fn flush(cx: &mut Context<'_>, args: &[Bytes], databases: std::ops::Range<u8>) -> Result<Reply, Error> {
    check_flush(args)?;
    if let Some(user) = &cx.program().user {
        user.may_write(database::prefix(databases.start))?;
    }
    for db in databases {
        let mut from = Vec::new();
        while let names @ [_, ..] = &chunk(cx, db, b"", &mut from)?[..] {
            for (name, _) in names {
                cx.emit(Effect::Remove { key: &database::stored_key(db, name) })?;
            }
        }
    }
    crate::tracking::announce_flush(cx)
}
