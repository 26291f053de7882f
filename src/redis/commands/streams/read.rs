//! XREAD and XREADGROUP, as single attempts.

use super::groups::{self, GroupHandle, History};
use super::{ENTRIES, Stream, id_reply, ids, push_entry};
use crate::DATE_MS_MAX;
use crate::commands::common::End::{First, Last};
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::items::Items;
use crate::layout::stream::{self as layout, Id, Pending};
use crate::number;
use crate::reply::{Protocol, Reply};
use crate::spec::is;
use bytes::Bytes;

struct Request<'a> {
    /// The group and the consumer.
    member: Option<(&'a Bytes, &'a Bytes)>,
    count: usize,
    may_block: bool,
    /// Without NOACK.
    needs_ack: bool,
    names: &'a [Bytes],
    ids: &'a [Bytes],
}

impl<'a> Request<'a> {
    fn parse(mut words: &'a [Bytes], is_group_read: bool) -> Result<Request<'a>, Error> {
        let only_for_groups = |option: &str| {
            if !is_group_read {
                let text =
                    format!("ERR The {option} option is only supported by XREADGROUP. You called XREAD instead.");
                return Err(Error::new(text));
            }
            Ok(())
        };

        let mut request =
            Request { member: None, count: usize::MAX, may_block: false, needs_ack: true, names: &[], ids: &[] };
        loop {
            match words {
                [name, timeout, rest @ ..] if is(name, "block") => match number::parse(timeout) {
                    // Redis adds the current Unix time to the timeout, and refuses an overflow. `DATE_MS_MAX` is a
                    // bound on that time.
                    Some(ms) if ms > i64::MAX - DATE_MS_MAX as i64 => {
                        return Err(error::fixed("ERR timeout is out of range"));
                    }
                    Some(0..) => {
                        request.may_block = true;
                        words = rest;
                    }
                    Some(_) => return Err(error::fixed("ERR timeout is negative")),
                    None => return Err(error::fixed("ERR timeout is not an integer or out of range")),
                },
                [name, count, rest @ ..] if is(name, "count") => {
                    let count = number::integer(count)?;
                    request.count = if count > 0 { count as usize } else { usize::MAX };
                    words = rest;
                }
                [name, group, consumer, rest @ ..] if is(name, "group") => {
                    only_for_groups("GROUP")?;
                    request.member = Some((group, consumer));
                    words = rest;
                }
                [name, rest @ ..] if is(name, "noack") => {
                    only_for_groups("NOACK")?;
                    request.needs_ack = false;
                    words = rest;
                }
                [name, streams @ ..] if is(name, "streams") && !streams.is_empty() => {
                    if streams.len() % 2 == 1 {
                        let (command, id) = if is_group_read { ("xreadgroup", '>') } else { ("xread", '$') };
                        return Err(Error::new(format!(
                            "ERR Unbalanced '{command}' list of streams: for each stream key an ID or '{id}' must be \
                             specified."
                        )));
                    }
                    (request.names, request.ids) = streams.split_at(streams.len() / 2);
                    return Ok(request);
                }
                [name, ..] if is_group_read => {
                    return Err(error::newer_option(name, &["CLAIM"]).unwrap_or(error::SYNTAX));
                }
                _ => return Err(error::SYNTAX),
            }
        }
    }
}

/// The reply for streams and their entries.
fn reply(cx: &CommandContext<'_>, found: Vec<(Reply, Reply)>) -> Reply {
    match cx.protocol {
        _ if found.is_empty() => Reply::NullArray,
        Protocol::Resp2 => {
            Reply::Array(found.into_iter().map(|(name, entries)| Reply::Array(vec![name, entries])).collect())
        }
        Protocol::Resp3 => Reply::Map(found),
    }
}

pub(super) fn xread(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let request = Request::parse(args, false)?;

    let mut found = Vec::new();
    let mut positions = Vec::new();
    for (name, id) in request.names.iter().zip(request.ids) {
        let key = cx.key(name)?;
        let stream = Stream::of(cx, &key)?;
        let after = match &id[..] {
            // `+` asks for the last entry. All entries are candidates, and only the last is taken below.
            b"+" => Id::ZERO,
            b"$" => stream.counters().last_id,
            b">" => {
                let text = "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";
                return Err(error::fixed(text));
            }
            id => ids::strict(id)?,
        };
        positions.push(after);

        let (end, count) = if id == "+" { (Last, 1) } else { (First, request.count) };
        let entries = stream.entry_replies(cx, stream.ranks_after(ENTRIES, after), end, count)?;
        if entries.len() > 0 {
            found.push((Reply::Bulk(name.clone()), entries.into_nested_array()));
        }
    }

    // A blocked command runs again with the ids that were resolved here, because `$` would mean a later entry by then.
    if found.is_empty() && request.may_block {
        let before_ids = args[..args.len() - positions.len()].iter().cloned();
        cx.blocked = Some(before_ids.chain(positions.iter().map(|id| id.to_string().into())).collect());
    }
    Ok(reply(cx, found))
}

pub(super) fn xreadgroup(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let request = Request::parse(args, true)?;
    let (group, consumer) = request.member.ok_or(error::fixed("ERR Missing GROUP option for XREADGROUP"))?;

    // All groups and ids are checked before any entry is delivered.
    let mut reads = Vec::new();
    for (name, id) in request.names.iter().zip(request.ids) {
        let opened = GroupHandle::open(cx, name, group)?;
        let (handle, _) = opened.ok_or_else(|| groups::no_group(name, group, " in XREADGROUP with GROUP option"))?;
        let after = match &id[..] {
            // `>` asks for new entries, and `Id::MAX` stands for it below. Any other id asks for the consumer's own
            // pending entries after that id.
            b">" => Id::MAX,
            [sign @ (b'$' | b'+')] => {
                let id = char::from(*sign);
                return Err(Error::new(format!(
                    "ERR The {id} ID is meaningless in the context of XREADGROUP: you want to read the history of this \
                     consumer by specifying a proper ID, or use the > ID to get new messages. The {id} ID would just return \
                     an empty result set.",
                )));
            }
            id => ids::strict(id)?,
        };
        reads.push((name, handle, after));
    }

    let mut found = Vec::new();
    for (name, handle, after) in reads {
        let entries = match after {
            Id::MAX => deliver_new(cx, &handle, consumer, &request)?,
            _ => deliver_again(cx, &handle, consumer, after, request.count)?,
        };
        handle.touch_consumer(cx, consumer, after == Id::MAX && request.needs_ack && entries.len() > 0)?;
        // A read of pending entries lists its stream even if it finds none, and so never blocks.
        if after != Id::MAX || entries.len() > 0 {
            found.push((Reply::Bulk(name.clone()), entries.into_nested_array()));
        }
    }

    if found.is_empty() && request.may_block {
        cx.blocked = Some(args.to_vec());
    }
    Ok(reply(cx, found))
}

/// Delivers entries that the group has not read yet.
fn deliver_new(
    cx: &mut CommandContext<'_>,
    handle: &GroupHandle<'_>,
    owner: &[u8],
    request: &Request<'_>,
) -> Result<Items, Error> {
    let stream = handle.stream(cx)?;
    let mut group = stream.group(handle.name).unwrap_or_default();
    let ranks = First.take(stream.ranks_after(ENTRIES, group.last_id), request.count);
    let entries = stream.entry_replies(cx, ranks.clone(), First, request.count)?;
    if ranks.is_empty() {
        return Ok(entries);
    }

    if !request.needs_ack {
        cx.mark_consuming(); // the group never gets these entries again
    }
    let history = History::of(&stream);
    let ids = Vec::from_iter(stream.0.ranks(ranks).map(|(subkey, _)| Id::of_subkey(subkey)));
    // After XGROUP SETID, entries may be delivered again that are still pending for another consumer. Those must be
    // taken from it one by one. Otherwise all can be inserted at once.
    let may_have_owners = !stream.ranks_after(&handle.pending_prefix, group.last_id).is_empty();
    drop(stream);

    for id in &ids {
        history.advance(&mut group, *id);
    }

    let pending = Pending { delivered_ms: cx.unix_ms(), deliveries: 1, owner };
    if request.needs_ack && may_have_owners {
        for id in &ids {
            handle.set_pending(cx, *id, pending)?;
        }
    } else if request.needs_ack {
        let owned = layout::owned_prefix(handle.name, owner);
        for (prefix, value) in [(&handle.pending_prefix, pending.encode()), (&owned, Vec::new())] {
            cx.insert_all(&handle.key, ids.iter().map(|id| (id.subkey(prefix), &value)))?;
        }
    }

    handle.save(cx, group)?;
    Ok(entries)
}

/// Delivers the consumer's own pending entries again.
fn deliver_again(
    cx: &mut CommandContext<'_>,
    handle: &GroupHandle<'_>,
    owner: &[u8],
    after: Id,
    count: usize,
) -> Result<Items, Error> {
    let stream = handle.stream(cx)?;
    let ranks = First.take(stream.ranks_after(&layout::owned_prefix(handle.name, owner), after), count);

    let mut entries = Items::new(cx);
    for id in stream.0.ranks(ranks).map(|(subkey, _)| Id::of_subkey(subkey)) {
        let Some(fields) = stream.fields(cx, id)? else {
            entries.push(&Reply::Array(vec![id_reply(id), Reply::NullArray]));
            continue;
        };
        entries.nest(2);
        push_entry(cx, &mut entries, id, fields)?;
        let deliveries = handle.pending(cx, &stream, id)?.map_or(0, |old| old.deliveries).saturating_add(1);
        handle.set_pending(cx, id, Pending { delivered_ms: cx.unix_ms(), deliveries, owner })?;
    }
    Ok(entries)
}
