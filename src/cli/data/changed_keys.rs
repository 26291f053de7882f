//! Reads the history of some keys at a cost that does not depend on the values of the others.
//!
//! A watch covers a range, and has both values of every change in it: 2.5 MB for each edit of a bitmap of ten million bits. So
//! a watch of keys only first finds where the wanted changes are, and only those parts of the history are read in full.

use super::changes::{Change, Outline};
use super::history::{each_change, each_changed_key, is_compacted};
use crate::Global;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io;
use synod_client::blocking::{Client, Error};
use synod_proto::kv::{Range, query};

/// Smaller changes of other keys are simply read. They take as much space in the history, which bounds their sum.
const LARGE_CHANGE_BYTES_MIN: usize = 16 << 10;
/// A range is split once the large changes of other keys exceed the wanted ones by this much.
const WASTED_BYTES_MAX: usize = 1 << 20;

/// The revisions after one and up to another.
#[derive(Clone, Copy)]
pub(super) struct Span {
    pub(super) after: u64,
    pub(super) end: u64,
}

/// Visits the changes of a range with a watch of keys only. That may reach less far than the history.
pub(super) fn each_recent_outline(
    global: &Global,
    client: &mut Client,
    range: &Range,
    span: Span,
    visit: &mut dyn FnMut(Outline<'_>) -> io::Result<()>,
) -> Result<(), Error> {
    each_changed_key(global, client, range, span.after, span.end, &mut |change, write| {
        visit(Outline { revision: change.revision, key: &change.key, is_removal: change.value.is_none(), write })
    })
}

/// As [`each_recent_outline`], but as far back as the history reaches. A change may be visited twice.
pub(super) fn each_outline(
    global: &Global,
    client: &mut Client,
    range: &Range,
    span: Span,
    visit: &mut dyn FnMut(Outline<'_>) -> io::Result<()>,
) -> Result<(), Error> {
    match each_recent_outline(global, client, range, span, visit) {
        Err(error) if is_compacted(&error) => {
            each_change(global, client, range, span.after, span.end, &mut |change| visit(change.outline()))
        }
        read => read,
    }
}

/// Visits the changes of each key within its span, with their previous values. Only those of one key come in order.
pub(super) fn each_change_of(
    global: &Global,
    client: &mut Client,
    spans: BTreeMap<Bytes, Span>,
    visit: &mut dyn FnMut(Change) -> io::Result<()>,
) -> Result<(), Error> {
    let mut groups = vec![spans];
    while let Some(mut group) = groups.pop() {
        group.retain(|_, span| span.after < span.end);
        if let Some(border) = read_group(global, client, &mut group, visit)? {
            groups.push(group.split_off(&border));
            groups.push(group);
        }
    }
    Ok(())
}

/// Reads one range with all keys of `group`, and advances their spans. It gives up if other keys cost too much, and returns
/// the key at which to split the group.
fn read_group(
    global: &Global,
    client: &mut Client,
    group: &mut BTreeMap<Bytes, Span>,
    visit: &mut dyn FnMut(Change) -> io::Result<()>,
) -> Result<Option<Bytes>, Error> {
    let Some((first, last)) = group.keys().next().zip(group.keys().next_back()) else { return Ok(None) };
    let range = Range { start: first.clone(), end: query::next_key(last), ..Range::default() };
    let after = group.values().map(|span| span.after).min().unwrap_or(0);
    let end = group.values().map(|span| span.end).max().unwrap_or(0);

    let mut wanted_bytes = 0;
    let mut wasted_bytes = 0;
    let mut border = None;
    let read = each_change(global, client, &range, after, end, &mut |change| {
        let bytes = change.value_bytes();
        let Outline { revision, key, .. } = change.outline();
        match group.get_mut(key) {
            Some(span) if span.after < revision && revision <= span.end => {
                span.after = revision;
                wanted_bytes += bytes;
                return visit(change);
            }
            None if bytes >= LARGE_CHANGE_BYTES_MIN => wasted_bytes += bytes,
            Some(_) | None => {}
        }

        if wasted_bytes <= wanted_bytes + WASTED_BYTES_MAX {
            return Ok(());
        }
        // This key lies strictly within the group, so both parts are smaller.
        border = Some(change.change.key);
        Err(io::ErrorKind::Interrupted.into())
    });

    if border.is_none() {
        read?;
    }
    Ok(border)
}
