//! HSCAN, SSCAN and ZSCAN.
//!
//! Not here: what a cursor is ([`crate::cursors`]).

use super::common;
use super::hashes::Hash;
use super::keyspace::ScanOptions;
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::items::Items;
use crate::layout::{Kind, sorted_set};
use crate::number;
use crate::reply::Reply;
use crate::scan_credit::ScanCredit;
use bytes::Bytes;
use std::ops::Range;
use synod_engine::kv::Tree;

/// A collection with up to this many elements is returned at once, whatever COUNT says, as in Redis.
const SMALL_LENGTH_MAX: usize = 128;
/// A page ends after this many elements or bytes, whatever COUNT says, so that it fits the budget.
const PAGE_LENGTH_MAX: usize = 50_000;
const PAGE_BYTES_MAX: usize = 16 << 20;

fn page(cursor: u64, items: Items) -> Reply {
    Reply::Array(vec![Reply::text(cursor.to_string()), items.into_array()])
}

/// Replies with one page of a hash, set or sorted set, and the cursor of the next page.
pub(super) fn collection(cx: &mut CommandContext<'_>, args: &[Bytes], kind: Kind) -> Result<Reply, Error> {
    // Redis checks the cursor first, and the options only if the key exists.
    let cursor = ScanOptions::parse(&args[1..2])?.cursor;

    let key = cx.key(&args[0])?;
    // A hash may still store fields whose TTLs have run out. Only then is it kept here, so that `read` can skip them.
    let mut with_due_fields = None;
    let (elements, length) = if kind == Kind::Hash {
        let hash = Hash::at(cx, &key)?;
        let length = hash.stored_len();
        if hash.len(cx)? < length {
            with_due_fields = Some(hash.clone());
        }
        (hash.elements, length)
    } else {
        let elements = cx.elements(&key, kind)?;
        let length = kind.length(&elements);
        (elements, length)
    };
    if length == 0 {
        return Ok(page(0, Items::new(cx)));
    }

    let (options, has_values) = ScanOptions::parse_for(&args[1..], Some(kind))?;
    if options.kind.is_some() {
        return Err(error::SYNTAX);
    }

    let credit = cx.caches.cursors.credit(&key, cursor).unwrap_or(ScanCredit::new(length as u64));
    let is_small = length <= SMALL_LENGTH_MAX && elements.bytes() <= PAGE_BYTES_MAX as u64;
    let ranks = match kind {
        // Pages are in the order of the members, which a change of score does not affect. A set that fits into one page
        // can be returned in the order of its scores.
        Kind::SortedSet if is_small => length..2 * length,
        _ if is_small => 0..length,
        _ => {
            let (start, searched) = cx.caches.cursors.resume(&key, cursor, &elements, 0..length);
            cx.spend_bytes(searched)?;
            start..length.min(start + PAGE_LENGTH_MAX.min(credit.page_length(options.count) as usize))
        }
    };

    let start = ranks.start;
    let (items, next) = read(cx, &elements, ranks, kind, &options, has_values, with_due_fields.as_ref())?;
    let cursor = if next < length {
        cx.caches.cursors.issue(&key, next, common::element(&elements, next).0, credit.after(next - start))
    } else {
        0
    };
    Ok(page(cursor, items))
}

/// The items of a page, and the rank after it.
#[inline(never)] // after the caller's many early returns, the compiler takes the loop for cold and inlines nothing into it
fn read(
    cx: &mut CommandContext<'_>,
    elements: &Tree,
    ranks: Range<usize>,
    kind: Kind,
    options: &ScanOptions,
    has_values: bool,
    with_due_fields: Option<&Hash>,
) -> Result<(Items, usize), Error> {
    let mut items = Items::new(cx);
    let mut bytes = 0;
    let mut next = ranks.start;
    for (subkey, value) in elements.ranks(ranks) {
        let (name, score) = if kind == Kind::SortedSet {
            sorted_set::decode(subkey, value)
        } else {
            (subkey, 0.0)
        };
        let is_due = with_due_fields.map_or(Ok(false), |hash| hash.is_due(cx, name))?;
        if !is_due && options.pattern.as_ref().map_or(Ok(true), |pattern| cx.matches(pattern, name))? {
            items.bulk(cx, name)?;
            match kind {
                Kind::Hash if has_values => items.bulk(cx, value)?,
                Kind::SortedSet => {
                    cx.spend(common::SCORE_STEPS)?;
                    number::with_double(score, |text| items.push_bulk(text));
                }
                _ => {}
            }
        }

        bytes += subkey.len() + value.len();
        next += 1;
        if bytes > PAGE_BYTES_MAX {
            break;
        }
    }
    Ok((items, next))
}
