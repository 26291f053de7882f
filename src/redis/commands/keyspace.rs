//! Commands on all keys of a database, as transactions and scripts run them: at once, and within the budget.
//!
//! Not here: KEYS and SCAN on their own, which the Redis front runs page by page without a limit.

use super::receipts;
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::items::Items;
use crate::key_cursors::{Cursor, Resume};
use crate::layout::Kind;
use crate::layout::type_name;
use crate::number::integer;
use crate::reply::Reply;
use crate::scan_credit::ScanCredit;
use crate::spec::{NO_KEY, READ, Spec, WRITE, is, spec};
use crate::{database, glob};
use bytes::Bytes;
use std::ops::ControlFlow;
use std::time::Duration;
use synod_engine::program::STEP_NANOS_MAX;
use synod_proto::kv::Effect;
use synod_proto::versions::Capability;

/// Keys that SCAN looks at without COUNT.
const SCAN_COUNT: u32 = 10;
/// Maximum number of keys that are read at once, before they are matched.
const CHUNK_KEYS: usize = 256;

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("dbsize", 1, READ, NO_KEY, dbsize, "Counts the keys of the database"),
    spec("flushall [ASYNC|SYNC]", -1, WRITE, NO_KEY, |cx, args| flush(cx, args, 0..database::COUNT), "Deletes the keys of all databases"),
    spec("flushdb [ASYNC|SYNC]", -1, WRITE, NO_KEY, |cx, args| flush(cx, args, cx.db..cx.db + 1), "Deletes the keys of the database"),
    spec("keys pattern", 2, READ, NO_KEY, keys, "Returns the keys that match a pattern"),
    spec("randomkey", 1, READ, NO_KEY, randomkey, "Returns a random key"),
    spec("scan cursor [MATCH pattern] [COUNT count] [TYPE type]", -2, READ, NO_KEY, scan, "Returns the keys page by page"),
];

/// The arguments of SCAN.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScanOptions {
    /// 0, or the cursor of the previous page.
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
        ScanOptions::parse_for(args, None).map(|(options, _)| options)
    }

    /// Parses a cursor and the options after it. `collection` is the kind that is scanned, or `None` for SCAN. Also
    /// returns whether the reply has values, which is false only for HSCAN with NOVALUES.
    pub(super) fn parse_for(args: &[Bytes], collection: Option<Kind>) -> Result<(ScanOptions, bool), Error> {
        let cursor = str::from_utf8(&args[0]).ok().and_then(|cursor| cursor.parse::<u64>().ok());
        let cursor = cursor.ok_or(Error::new("ERR invalid cursor"))?;

        let mut parsed = ScanOptions { cursor, pattern: None, count: SCAN_COUNT, kind: None };
        let mut has_values = true;
        let mut rest = &args[1..];
        while let [name, ..] = rest {
            let width = if is(name, "NOVALUES") { 1 } else { 2 };
            match rest.split_off(..width).ok_or(error::SYNTAX)? {
                [_] if collection == Some(Kind::Hash) => has_values = false,
                [_] => return Err(error::fixed("ERR NOVALUES option can only be used in HSCAN")),
                [name, count] if is(name, "COUNT") && integer(count)? > 0 => {
                    parsed.count = u32::try_from(integer(count)?).unwrap_or(u32::MAX);
                }
                [name, pattern] if is(name, "MATCH") => parsed.pattern = Some(pattern.clone()),
                [name, kind] if is(name, "TYPE") => parsed.kind = Some(kind.clone()),
                _ => return Err(error::SYNTAX),
            }
        }
        Ok((parsed, has_values))
    }
}

/// Checks the arguments of FLUSHDB and FLUSHALL.
pub fn check_flush(args: &[Bytes]) -> Result<(), Error> {
    match args {
        [] => Ok(()),
        [mode] if is(mode, "ASYNC") || is(mode, "SYNC") => Ok(()),
        _ => Err(error::SYNTAX),
    }
}

fn dbsize(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    cx.count_keys().map(|count| Reply::count(count as usize))
}

fn randomkey(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    cx.random_key().map(Reply::optional)
}

/// The next keys with a prefix, with their types: at most `count` of them. `from` moves past them.
fn chunk(
    cx: &mut CommandContext<'_>,
    db: u8,
    prefix: &[u8],
    from: &mut Vec<u8>,
    count: usize,
) -> Result<Vec<(Bytes, &'static str)>, Error> {
    let mut keys = Vec::new();
    cx.scan(db, prefix, from, &mut |name, found| {
        keys.push((Bytes::copy_from_slice(name), type_name(found.value)));
        if keys.len() < count {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;

    cx.spend_bytes(keys.iter().map(|(name, _)| name.len()).sum())?;
    if let Some((last, _)) = keys.last() {
        // The smallest name after the last one is that name with a zero byte appended.
        *from = [&last[..], &[0]].concat();
    }
    Ok(keys)
}

/// The first `options.count` matches from `from` on, and the key after them.
fn matches(
    cx: &mut CommandContext<'_>,
    options: &ScanOptions,
    prefix: &[u8],
    mut from: Vec<u8>,
) -> Result<(Items, Option<Bytes>), Error> {
    let pattern = options.pattern.as_deref().unwrap_or(b"*");
    let count = options.count as usize;

    let mut found = Items::new(cx);
    while let keys @ [_, ..] = &chunk(cx, cx.db, prefix, &mut from, count.min(CHUNK_KEYS) + 1)?[..] {
        for (name, kind) in keys.iter().filter(|(name, _)| !receipts::is_key(name)) {
            if found.len() == count {
                return Ok((found, Some(name.clone())));
            }
            if options.kind.as_ref().is_none_or(|wanted| is(wanted, kind)) && cx.matches(pattern, name)? {
                found.bulk(cx, name)?;
            }
        }
    }
    Ok((found, None))
}

fn keys(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let options = ScanOptions { cursor: 0, pattern: Some(args[0].clone()), count: u32::MAX, kind: None };
    matches(cx, &options, &glob::prefix(&args[0]), Vec::new()).map(|(keys, _)| keys.into_array())
}

fn scan(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let options = ScanOptions::parse(args)?;
    let cursor = Cursor(options.cursor);
    let prefix = glob::prefix(options.pattern.as_deref().unwrap_or_default());

    let from = match cx.caches.key_cursors.resume(options.cursor, &prefix) {
        Resume::At(name) => name,
        Resume::Search(near) => search(cx, cursor, &prefix, &near)?,
    };
    let (keys, next) = matches(cx, &options, &prefix, from.into())?;

    let cursor = next.map_or(0, |next| {
        // The pages never grow here, because a longer one could exceed the unit's budget at every attempt.
        let seed = cx.random();
        cx.caches.key_cursors.issue(options.cursor, seed, &prefix, &next, ScanCredit::UNLIMITED)
    });
    Ok(Reply::Array(vec![Reply::text(cursor.to_string()), keys.into_array()]))
}

/// Searches for the key at which a cursor continues. The search starts at `near`, and wraps around.
///
/// After half of the unit's budget, it gives up and returns the empty name, so that the scan begins again. A script
/// that stores its cursor would otherwise run out of steps and be undone at every call.
fn search(cx: &mut CommandContext<'_>, cursor: Cursor, prefix: &[u8], near: &[u8]) -> Result<Bytes, Error> {
    let reserve = cx.steps_left() / 2;
    // Without a timer, a script is charged for its steps or for its time, whichever is more.
    let now = |cx: &CommandContext<'_>| cx.options.clocks.map_or(Duration::ZERO, |clocks| (clocks.wall)());
    let until = now(cx) + Duration::from_nanos(reserve.saturating_mul(STEP_NANOS_MAX));
    let has_budget = |cx: &CommandContext<'_>| match cx.timer() {
        Some(timer) => timer.check(reserve).is_ok(),
        None => cx.steps_left() > reserve && now(cx) < until,
    };

    let mut from = near.to_vec();
    let mut must_wrap = !near.is_empty();
    // A short attempt never gives up: if it runs out of steps, the unit runs again with more.
    while cx.is_short_attempt() || has_budget(cx) {
        let keys = chunk(cx, cx.db, prefix, &mut from, CHUNK_KEYS)?;
        for (name, _) in &keys {
            cx.spend(name.len() as u64 / 8)?;
            if let Some(start) = cursor.start_at(name) {
                return Ok(start);
            }
        }

        if keys.is_empty() {
            if !std::mem::take(&mut must_wrap) {
                break;
            }
            from.clear();
        }
    }
    Ok(Bytes::new())
}

fn flush(cx: &mut CommandContext<'_>, args: &[Bytes], databases: std::ops::Range<u8>) -> Result<Reply, Error> {
    if cx.options.refuses_flush {
        return Err(error::FLUSH_OFF);
    }
    check_flush(args)?;
    if let Some(user) = &cx.program().user {
        // The right to the prefix covers the whole database. The prefix of database 0 is empty, so it covers all of
        // them.
        user.may_write(database::prefix(databases.start))?;
    }

    let bits = databases.clone().map(|db| 1 << db).sum();
    if cx.is_alone {
        cx.emit(Effect::Flush { databases: bits })?;
        return crate::tracking::announce_flush(cx);
    }

    // That effect applies after all others, but the later commands of a transaction or script must see the flush. So it
    // removes each key. Nodes of version 8 know no record for that.
    if cx.has(Capability::PrefixDeletes) {
        cx.emit(Effect::FlushRecord { databases: bits })?;
    }
    for db in databases {
        let mut from = Vec::new();
        while let names @ [_, ..] = &chunk(cx, db, b"", &mut from, CHUNK_KEYS)?[..] {
            for (name, _) in names {
                cx.emit(Effect::Remove { key: &database::stored_key(db, name) })?;
            }
        }
    }

    crate::tracking::announce_flush(cx)
}
