//! Entries that a group has delivered and that are not yet acknowledged: XACK, XPENDING, XCLAIM and XAUTOCLAIM.

use super::groups::{self, GroupHandle};
use super::{ITEM_STEPS, id_reply, id_text, ids, push_entry};
use crate::commands::common::{self, End};
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::items::Items;
use crate::layout::stream::{self as layout, Group, Id, Pending};
use crate::number;
use crate::reply::Reply;
use crate::spec::is;
use bytes::Bytes;

/// XAUTOCLAIM examines at most this many pending entries for each that it is asked for.
const ATTEMPTS_PER_ENTRY: usize = 10;

/// The group that the first two arguments name.
fn open<'a>(cx: &mut CommandContext<'_>, args: &'a [Bytes]) -> Result<(GroupHandle<'a>, Group), Error> {
    GroupHandle::open(cx, &args[0], &args[1])?.ok_or_else(|| groups::no_group(&args[0], &args[1], ""))
}

fn idle_ms(cx: &CommandContext<'_>, pending: &Pending<'_>) -> u64 {
    cx.unix_ms().saturating_sub(pending.delivered_ms)
}

pub(super) fn xack(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let Some((handle, _)) = GroupHandle::open(cx, &args[0], &args[1])? else {
        return Ok(Reply::Number(0));
    };
    handle.remove_pending(cx, &ids::all(&args[2..])?).map(Reply::count)
}

pub(super) fn xpending(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (min_idle_ms, rest) = match &args[2..] {
        [] => return summary(cx, args),
        rest if !(3..=6).contains(&rest.len()) => return Err(error::SYNTAX),
        [name, idle, rest @ ..] if is(name, "idle") => (number::integer(idle)?.max(0) as u64, rest),
        rest => (0, rest),
    };
    let [start, end, count, consumer @ ..] = rest else {
        return Err(error::SYNTAX);
    };
    let count = number::integer(count)?.max(0) as usize;
    let first = ids::interval_start(start)?;
    let last = ids::interval_end(end)?;

    let (handle, _) = open(cx, args)?;
    let stream = handle.stream(cx)?;
    let owned = consumer.first().map(|consumer| layout::owned_prefix(handle.name, consumer));

    let mut items = Items::new(cx);
    for (subkey, value) in stream.0.ranks(stream.ranks(owned.as_ref().unwrap_or(&handle.pending_prefix), first, last)) {
        if items.len() == count {
            break;
        }

        let id = Id::of_subkey(subkey);
        cx.spend(1)?;
        // The index of a consumer's own entries has only their ids, so the details need a lookup.
        let pending = if owned.is_some() {
            handle.pending(cx, &stream, id)?
        } else {
            Some(Pending::decode(value))
        };
        if let Some(pending) = pending.filter(|pending| idle_ms(cx, pending) >= min_idle_ms) {
            cx.spend(ITEM_STEPS)?;
            items.nest(4);
            items.push_bulk(&id_text(id));
            items.bulk(cx, pending.owner)?;
            items.push(&Reply::count(idle_ms(cx, &pending) as usize));
            items.push(&Reply::count(pending.deliveries as usize));
        }
    }
    Ok(items.into_array())
}

/// The number of pending entries, their lowest and highest id, and the number that each consumer has.
fn summary(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (handle, _) = open(cx, args)?;
    let stream = handle.stream(cx)?;
    let ranks = stream.0.prefix_ranks(&handle.pending_prefix);
    let [first, last] = [End::First, End::Last].map(|end| {
        let outermost = end.walk(&stream.0, ranks.clone()).next();
        outermost.map_or(Reply::Null, |(subkey, _)| id_reply(Id::of_subkey(subkey)))
    });

    let mut owners = Vec::new();
    for consumer in stream.consumers(cx, handle.name)?.iter().filter(|consumer| !consumer.owned.is_empty()) {
        owners.push(Reply::Array(vec![cx.bulk(consumer.name)?, Reply::text(consumer.owned.len().to_string())]));
    }
    let owners = if ranks.is_empty() { Reply::NullArray } else { Reply::Array(owners) };
    Ok(Reply::Array(vec![Reply::count(ranks.len()), first, last, owners]))
}

/// A consumer that takes over pending entries.
struct Takeover<'a> {
    handle: GroupHandle<'a>,
    consumer: &'a [u8],
    min_idle_ms: u64,
    delivered_ms: u64,
    /// RETRYCOUNT.
    deliveries: Option<u64>,
    /// FORCE: also take entries that are not pending.
    is_forced: bool,
    /// JUSTID, which does not count as a delivery.
    is_only_id: bool,
    claimed: Items,
    /// Ids that were pending, but whose entries have been removed.
    deleted: Vec<Reply>,
}

impl<'a> Takeover<'a> {
    fn new(cx: &CommandContext<'_>, handle: GroupHandle<'a>, consumer: &'a [u8], min_idle_ms: i64) -> Takeover<'a> {
        Takeover {
            handle,
            consumer,
            min_idle_ms: min_idle_ms.max(0) as u64,
            delivered_ms: cx.unix_ms(),
            deliveries: None,
            is_forced: false,
            is_only_id: false,
            claimed: Items::new(cx),
            deleted: Vec::new(),
        }
    }

    /// Transfers one pending entry to the claiming consumer and adds it to the reply, if it has been idle for long
    /// enough.
    fn take(&mut self, cx: &mut CommandContext<'_>, id: Id) -> Result<(), Error> {
        let stream = self.handle.stream(cx)?;
        let Some(fields) = stream.fields(cx, id)? else {
            // The entry was deleted from the stream, so it is dropped from the pending entries too.
            drop(stream);
            if self.handle.remove_pending(cx, &[id])? > 0 {
                self.deleted.push(id_reply(id));
            }
            return Ok(());
        };

        let earlier_deliveries = match self.handle.pending(cx, &stream, id)? {
            Some(pending) if idle_ms(cx, &pending) >= self.min_idle_ms => pending.deliveries,
            // FORCE makes an entry pending that was not, and counts it as delivered once.
            None if self.is_forced => 1,
            _ => return Ok(()),
        };

        if self.is_only_id {
            self.claimed.push_bulk(&id_text(id));
        } else {
            self.claimed.nest(2);
            push_entry(cx, &mut self.claimed, id, fields)?;
        }
        drop(stream);

        // RETRYCOUNT sets the number of deliveries. Otherwise a claim counts as one, except with JUSTID.
        let deliveries = self.deliveries.unwrap_or(earlier_deliveries.saturating_add(u64::from(!self.is_only_id)));
        self.handle.set_pending(cx, id, Pending { delivered_ms: self.delivered_ms, deliveries, owner: self.consumer })
    }
}

fn integer_argument(word: &[u8], what: &str, command: &str) -> Result<i64, Error> {
    number::parse(word).ok_or_else(|| Error::new(format!("ERR Invalid {what} argument for {command}")))
}

pub(super) fn xclaim(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (handle, group) = open(cx, args)?;
    let mut takeover = Takeover::new(cx, handle, &args[2], integer_argument(&args[3], "min-idle-time", "XCLAIM")?);
    let wanted: Vec<Id> = args[4..].iter().map_while(|word| ids::strict(word).ok()).collect();

    let now = cx.unix_ms();
    let mut last_id = Id::ZERO;
    // A delivery time that is negative or in the future becomes the current time.
    let past = |time: i64| u64::try_from(time).map_or(now, |time| time.min(now));
    let mut options = &args[4 + wanted.len()..];
    while let [name, rest @ ..] = options {
        options = rest;
        if is(name, "force") {
            takeover.is_forced = true;
            continue;
        }
        if is(name, "justid") {
            takeover.is_only_id = true;
            continue;
        }

        // The other options have a value.
        match rest {
            [value, rest @ ..] if is(name, "idle") => {
                let idle = integer_argument(value, "IDLE option", "XCLAIM")?;
                takeover.delivered_ms = past((now as i64).saturating_sub(idle));
                options = rest;
            }
            [value, rest @ ..] if is(name, "time") => {
                takeover.delivered_ms = past(integer_argument(value, "TIME option", "XCLAIM")?);
                options = rest;
            }
            [value, rest @ ..] if is(name, "retrycount") => {
                takeover.deliveries = integer_argument(value, "RETRYCOUNT option", "XCLAIM")?.try_into().ok();
                options = rest;
            }
            [value, rest @ ..] if is(name, "lastid") => {
                last_id = ids::strict(value)?;
                options = rest;
            }
            _ => {
                return Err(Error::new(format!("ERR Unrecognized XCLAIM option '{}'", error::quoted(name, 0))));
            }
        }
    }

    if last_id > group.last_id {
        takeover.handle.save(cx, Group { last_id, ..group })?;
    }
    for id in wanted {
        takeover.take(cx, id)?;
    }
    takeover.handle.touch_consumer(cx, takeover.consumer, takeover.claimed.len() > 0)?;
    Ok(takeover.claimed.into_array())
}

pub(super) fn xautoclaim(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let min_idle_ms = integer_argument(&args[3], "min-idle-time", "XAUTOCLAIM")?;
    let first = ids::interval_start(&args[4])?;
    let mut count = 100;
    let mut is_only_id = false;
    let mut options = &args[5..];
    loop {
        match options {
            [] => break,
            [name, value, rest @ ..] if is(name, "count") => {
                count = common::at_least(value, 1, "COUNT must be > 0")?;
                options = rest;
                // Redis refuses such a huge count with the same message.
                if count > i64::MAX as usize / 16 {
                    return Err(error::fixed("ERR COUNT must be > 0"));
                }
            }
            [name, rest @ ..] if is(name, "justid") => {
                is_only_id = true;
                options = rest;
            }
            _ => return Err(error::SYNTAX),
        }
    }

    let (handle, _) = open(cx, args)?;
    let stream = handle.stream(cx)?;
    let ranks = stream.ranks(&handle.pending_prefix, first, Id::MAX);
    let mut candidates = stream.0.ranks(ranks).map(|(subkey, _)| Id::of_subkey(subkey));

    let mut takeover = Takeover { is_only_id, ..Takeover::new(cx, handle, &args[2], min_idle_ms) };
    for id in candidates.by_ref().take(count * ATTEMPTS_PER_ENTRY) {
        takeover.take(cx, id)?;
        if takeover.claimed.len() + takeover.deleted.len() == count {
            break;
        }
    }
    takeover.handle.touch_consumer(cx, takeover.consumer, takeover.claimed.len() > 0)?;

    let cursor = id_reply(candidates.next().unwrap_or_default());
    Ok(Reply::Array(vec![cursor, takeover.claimed.into_array(), Reply::Array(takeover.deleted)]))
}
