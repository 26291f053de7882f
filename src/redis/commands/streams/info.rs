//! XINFO.

use super::groups::{Consumer, GroupHandle, History};
use super::{ITEM_STEPS, Stream, id_reply};
use crate::commands::common::End::{self, First, Last};
use crate::commands::common::lookup;
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::items::Items;
use crate::layout::stream::{self as layout, GROUP, Group, Id, Pending};
use crate::number;
use crate::reply::Reply;
use crate::spec::is;
use bytes::Bytes;

/// The default length of each list in XINFO STREAM FULL.
const FULL_COUNT: usize = 10;
/// In place of a time, for a consumer that has had no entry.
const NEVER: Reply = Reply::Number(-1);

type Fields = Vec<(&'static str, Reply)>;

fn open(cx: &mut CommandContext<'_>, name: &Bytes) -> Result<Stream, Error> {
    Stream::open(cx, name)?.1.ok_or(error::NO_SUCH_KEY)
}

fn unsigned(number: u64) -> Reply {
    Reply::count(number as usize)
}

/// A map with named fields, within the budget.
fn map(cx: &mut CommandContext<'_>, fields: Fields) -> Result<Reply, Error> {
    cx.spend(ITEM_STEPS * fields.len() as u64)?;
    Ok(Reply::fields(fields))
}

fn all_groups(stream: &Stream) -> impl ExactSizeIterator<Item = (&[u8], Group)> {
    stream.0.prefix(&[GROUP]).map(|(subkey, value)| (&subkey[1..], Group::decode(value)))
}

fn position(history: &History, group: Group) -> [(&'static str, Reply); 3] {
    [
        ("last-delivered-id", id_reply(group.last_id)),
        ("entries-read", group.entries_read.map_or(Reply::Null, unsigned)),
        ("lag", history.lag(group).map_or(Reply::Null, Reply::Number)),
    ]
}

pub(super) fn consumers(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let handle = GroupHandle::of_subcommand(cx, args, error::NO_SUCH_KEY)?;
    let stream = handle.stream(cx)?;

    let mut described = Vec::new();
    let now = cx.unix_ms();
    let since = |time: u64| unsigned(now.saturating_sub(time));
    for Consumer { name, activity, owned } in stream.consumers(cx, handle.name)? {
        let fields = vec![
            ("name", cx.bulk(name)?),
            ("pending", Reply::count(owned.len())),
            ("idle", since(activity.seen_ms)),
            ("inactive", activity.active_ms.map_or(NEVER, since)),
        ];
        described.push(map(cx, fields)?);
    }
    Ok(Reply::Array(described))
}

pub(super) fn groups(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let stream = open(cx, &args[0])?;
    let history = History::of(&stream);

    let mut described = Vec::new();
    let count = |prefix: Vec<u8>| Reply::count(stream.0.prefix_ranks(&prefix).len());
    for (name, group) in all_groups(&stream) {
        let mut fields = vec![
            ("name", cx.bulk(name)?),
            ("consumers", count(layout::consumers_prefix(name))),
            ("pending", count(layout::pending_prefix(name))),
        ];
        fields.extend(position(&history, group));
        described.push(map(cx, fields)?);
    }
    Ok(Reply::Array(described))
}

pub(super) fn stream(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let stream = open(cx, &args[0])?;
    let full_count = match &args[1..] {
        [] => None,
        [full] if is(full, "full") => Some(FULL_COUNT),
        [full, name, count] if is(full, "full") && is(name, "count") => Some(match number::integer(count)? {
            0 => usize::MAX,
            count => count.try_into().unwrap_or(FULL_COUNT),
        }),
        _ => return Err(Error::subcommand_syntax("XINFO", "STREAM")),
    };

    let counters = stream.counters();
    let entries = stream.entries();
    // There is no radix tree, but clients expect its fields. These are its sizes in Redis if entries are small.
    let blocks = entries.len().div_ceil(100);
    let mut fields = vec![
        ("length", Reply::count(entries.len())),
        ("radix-tree-keys", Reply::count(blocks)),
        ("radix-tree-nodes", Reply::count(blocks + 1)),
        ("last-generated-id", id_reply(counters.last_id)),
        ("max-deleted-entry-id", id_reply(counters.max_deleted_id)),
        ("entries-added", unsigned(counters.entries_added)),
        ("recorded-first-entry-id", id_reply(stream.id_at(First).unwrap_or_default())),
    ];

    if let Some(count) = full_count {
        fields.push(("entries", stream.entry_replies(cx, entries, First, count)?.into_array()));
        let groups = all_groups(&stream).map(|(name, group)| full_group(cx, &stream, name, group, count));
        fields.push(("groups", Reply::Array(groups.collect::<Result<_, _>>()?)));
    } else {
        let mut entry = |end: End| -> Result<Reply, Error> {
            let Some((subkey, fields)) = end.walk(&stream.0, entries.clone()).next() else {
                return Ok(Reply::Null);
            };
            let mut items = Items::new(cx);
            super::push_entry(cx, &mut items, Id::of_subkey(subkey), fields)?;
            Ok(items.into_array())
        };
        let groups = Reply::count(all_groups(&stream).len());
        fields.extend([("groups", groups), ("first-entry", entry(First)?), ("last-entry", entry(Last)?)]);
    }

    map(cx, fields)
}

/// A group as XINFO STREAM FULL shows it, with at most `count` pending entries in each list.
fn full_group(
    cx: &mut CommandContext<'_>,
    stream: &Stream,
    name: &[u8],
    group: Group,
    count: usize,
) -> Result<Reply, Error> {
    let prefix = layout::pending_prefix(name);
    let list = |cx: &mut CommandContext<'_>, ranks, with_owner: bool| {
        let mut items = Vec::new();
        for id in stream.0.ranks(ranks).take(count).map(|(subkey, _)| Id::of_subkey(subkey)) {
            cx.spend(ITEM_STEPS)?;
            let pending = Pending::decode(lookup(cx, &stream.0, &id.subkey(&prefix))?.unwrap_or_default());
            let mut item = vec![id_reply(id), unsigned(pending.delivered_ms), unsigned(pending.deliveries)];
            if with_owner {
                item.insert(1, cx.bulk(pending.owner)?);
            }
            items.push(Reply::Array(item));
        }
        Ok(Reply::Array(items))
    };

    let mut consumers = Vec::new();
    for Consumer { name, activity, owned } in stream.consumers(cx, name)? {
        let fields = vec![
            ("name", cx.bulk(name)?),
            ("seen-time", unsigned(activity.seen_ms)),
            ("active-time", activity.active_ms.map_or(NEVER, unsigned)),
            ("pel-count", Reply::count(owned.len())),
            ("pending", list(cx, owned, false)?),
        ];
        consumers.push(map(cx, fields)?);
    }

    let pending = stream.0.prefix_ranks(&prefix);
    let mut fields = vec![("name", cx.bulk(name)?)];
    fields.extend(position(&History::of(stream), group));
    fields.extend([("pel-count", Reply::count(pending.len())), ("pending", list(cx, pending, true)?)]);
    fields.push(("consumers", Reply::Array(consumers)));
    map(cx, fields)
}
