//! List commands. A blocking command makes only one attempt here, and the Redis front does the waiting.

use super::common::End::{self, First, Last};
use super::common::{self, MultiPop, element, open};
use super::receipts;
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::Kind::List;
use crate::layout::list as position;
use crate::number;
use crate::reply::{OK, Reply};
use crate::spec::{self, BLOCKING, DENY_OOM, Keys, ONE_KEY, READ, Spec, TWO_KEYS, WRITE, is, spec};
use bytes::Bytes;
use synod_engine::kv::Tree;
use synod_engine::program::{Allowance, BYTES_PER_STEP};

pub(super) const ENDS: [&str; 2] = ["left", "right"];

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("blmove source-key target-key (LEFT|RIGHT) (LEFT|RIGHT) timeout", 6, WRITE | DENY_OOM | BLOCKING, TWO_KEYS, blmove, "Moves an element to another list, or waits for one"),
    spec("blmpop timeout key-count key... (LEFT|RIGHT) [COUNT count]", -5, WRITE | BLOCKING, Keys::Counted(2), blmpop, "Pops elements from the first list that exists, or waits for one"),
    spec("blpop key... timeout", -3, WRITE | BLOCKING, Keys::Range(1, -2, 1), |cx, args| blocking_pop(cx, args, First), "Pops the first element, or waits for one"),
    spec("brpop key... timeout", -3, WRITE | BLOCKING, Keys::Range(1, -2, 1), |cx, args| blocking_pop(cx, args, Last), "Pops the last element, or waits for one"),
    spec("brpoplpush source-key target-key timeout", 4, WRITE | DENY_OOM | BLOCKING, TWO_KEYS, |cx, args| blocking_move(cx, args, Last, First), "Moves the last element to the front of another list, or waits for one"),
    spec("lindex key index", 3, READ, ONE_KEY, lindex, "Returns the element at an index"),
    spec("linsert key (BEFORE|AFTER) neighbor element", 5, WRITE | DENY_OOM, ONE_KEY, linsert, "Inserts an element before or after another"),
    spec("llen key", 2, READ, ONE_KEY, |cx, args| common::length(cx, &args[0], List), "Counts the elements"),
    spec("lmove source-key target-key (LEFT|RIGHT) (LEFT|RIGHT)", 5, WRITE | DENY_OOM, TWO_KEYS, lmove, "Moves an element to another list"),
    spec("lmpop key-count key... (LEFT|RIGHT) [COUNT count]", -4, WRITE, Keys::Counted(1), |cx, args| multi_pop(cx, &MultiPop::parse(args, ENDS)?), "Pops elements from the first list that exists"),
    spec("lpop key [count]", -2, WRITE, ONE_KEY, |cx, args| pop(cx, args, First, "lpop"), "Removes and returns the first elements"),
    spec("lpos key element [RANK rank] [COUNT count] [MAXLEN length]", -3, READ, ONE_KEY, lpos, "Returns the indexes of an element"),
    spec("lpush key element...", -3, WRITE | DENY_OOM, ONE_KEY, |cx, args| push(cx, args, First), "Adds elements at the front"),
    spec("lpushx key element...", -3, WRITE | DENY_OOM, ONE_KEY, |cx, args| push_if_present(cx, args, First), "Adds elements at the front of a list that exists"),
    spec("lrange key first-index last-index", 4, READ, ONE_KEY, lrange, "Returns a range of elements"),
    spec("lrem key count element", 4, WRITE, ONE_KEY, lrem, "Removes occurrences of an element"),
    spec("lset key index element", 4, WRITE | DENY_OOM, ONE_KEY, lset, "Replaces the element at an index"),
    spec("ltrim key first-index last-index", 4, WRITE, ONE_KEY, ltrim, "Keeps only a range of elements"),
    spec("rpop key [count]", -2, WRITE, ONE_KEY, |cx, args| pop(cx, args, Last, "rpop"), "Removes and returns the last elements"),
    spec("rpoplpush source-key target-key", 3, WRITE | DENY_OOM, TWO_KEYS, |cx, args| move_element(cx, args, Last, First), "Moves the last element to the front of another list"),
    spec("rpush key element...", -3, WRITE | DENY_OOM, ONE_KEY, |cx, args| push(cx, args, Last), "Adds elements at the back"),
    spec("rpushx key element...", -3, WRITE | DENY_OOM, ONE_KEY, |cx, args| push_if_present(cx, args, Last), "Adds elements at the back of a list that exists"),
];

pub(super) fn push(cx: &mut CommandContext<'_>, args: &[Bytes], end: End) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    push_all(cx, &key, &args[1..], end).map(Reply::count)
}

fn push_if_present(cx: &mut CommandContext<'_>, args: &[Bytes], end: End) -> Result<Reply, Error> {
    let is_absent = open(cx, &args[0], List)?.1.is_empty();
    if is_absent { Ok(Reply::Number(0)) } else { push(cx, args, end) }
}

/// Returns the new length.
fn push_all(cx: &mut CommandContext<'_>, key: &Key, values: &[Bytes], end: End) -> Result<usize, Error> {
    let beyond = if end == First { position::before } else { position::after };
    let list = cx.elements(key, List)?;
    let outermost = if end == First { list.first() } else { list.last() };
    let next = outermost.map_or(position::nth(0), |(outermost, _)| beyond(outermost));
    let length = list.len();
    drop(list);

    if length == 0 {
        cx.create(key, List)?;
    }
    let positions = std::iter::successors(Some(next), |last| Some(beyond(last)));
    cx.insert_all(key, positions.zip(values))?;
    cx.notify(key, if end == First { Event::Lpush } else { Event::Rpush })?;
    Ok(length + values.len())
}

fn pop(cx: &mut CommandContext<'_>, args: &[Bytes], end: End, name: &str) -> Result<Reply, Error> {
    if args.len() > 2 {
        return Err(Error::arity(name));
    }
    let count = common::pop_count(args.get(1))?;
    let key = cx.key(&args[0])?;
    pop_up_to(cx, &key, end, count)
}

/// With a count, the reply is an array. Without one, it is a single element.
fn pop_up_to(cx: &mut CommandContext<'_>, key: &Key, end: End, count: Option<usize>) -> Result<Reply, Error> {
    let list = cx.elements(key, List)?;
    let length = list.len();
    if length == 0 && count.is_some() {
        return Ok(Reply::NullArray);
    }
    let ranks = end.take(0..length, count.unwrap_or(1));
    let values = end.walk(&list, ranks.clone()).map(|(_, value)| value);
    let popped = common::one_or_all(cx, values, count.map(|_| Items::into_array))?;
    drop(list);
    drop_end(cx, key, end, ranks.len(), length)?;
    Ok(popped)
}

/// Removes `count` elements at one end of a list of this length.
fn drop_end(cx: &mut CommandContext<'_>, key: &Key, end: End, count: usize, length: usize) -> Result<(), Error> {
    if count == 0 {
        return Ok(());
    }
    cx.notify(key, if end == First { Event::Lpop } else { Event::Rpop })?;
    if count == length {
        cx.delete(key)
    } else {
        cx.cut(key, end.take(0..length, count))
    }
}

fn multi_pop(cx: &mut CommandContext<'_>, pop: &MultiPop<'_>) -> Result<Reply, Error> {
    let Some((name, key)) = common::first_present(cx, pop.keys, List)? else {
        return Ok(Reply::NullArray);
    };
    let popped = pop_up_to(cx, &key, pop.end, Some(pop.count))?;
    Ok(Reply::Array(vec![Reply::Bulk(name.clone()), popped]))
}

fn blmpop(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let pop = MultiPop::parse(&args[1..], ENDS)?;
    spec::timeout_ms(&args[0])?;
    multi_pop(cx, &pop).map(|reply| common::or_block(cx, args, reply))
}

fn blocking_pop(cx: &mut CommandContext<'_>, args: &[Bytes], end: End) -> Result<Reply, Error> {
    let Some((name, key)) = common::first_present(cx, common::before_timeout(args)?, List)? else {
        return Ok(common::or_block(cx, args, Reply::NullArray));
    };
    let popped = pop_up_to(cx, &key, end, None)?;
    if let Reply::Bulk(element) = &popped {
        receipts::issue(cx, name, end, element, None)?;
    }
    Ok(Reply::Array(vec![Reply::Bulk(name.clone()), popped]))
}

fn lmove(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    move_element(cx, args, End::parse(&args[2], ENDS)?, End::parse(&args[3], ENDS)?)
}

fn blmove(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    blocking_move(cx, args, End::parse(&args[2], ENDS)?, End::parse(&args[3], ENDS)?)
}

fn blocking_move(cx: &mut CommandContext<'_>, args: &[Bytes], from: End, to: End) -> Result<Reply, Error> {
    let reply = move_element(cx, common::before_timeout(args)?, from, to)?;
    if let Reply::Bulk(element) = &reply {
        receipts::issue(cx, &args[0], from, element, Some(&args[1]))?;
    }
    Ok(common::or_block(cx, args, reply))
}

fn move_element(cx: &mut CommandContext<'_>, names: &[Bytes], from: End, to: End) -> Result<Reply, Error> {
    let (source, list) = open(cx, &names[0], List)?;
    let Some((_, value)) = (if from == First { list.first() } else { list.last() }) else {
        return Ok(Reply::Null);
    };

    cx.spend_reply(value.len())?;
    let value = Bytes::copy_from_slice(value);
    let length = list.len();
    drop(list);

    // The push comes first, so that a list that is rotated is never empty and keeps its TTL.
    let target = cx.key(&names[1])?;
    push_all(cx, &target, std::slice::from_ref(&value), to)?;
    drop_end(cx, &source, from, 1, length + usize::from(source == target))?;
    // A move takes hardly more space than it frees, so it may go further into the reserve of the disks than a push.
    cx.allowance = cx.allowance.max(Allowance::Move);
    Ok(Reply::Bulk(value))
}

/// The rank that an index names, if it is within the list.
fn rank(list: &Tree, index: &[u8]) -> Result<Option<usize>, Error> {
    let index = number::integer(index)?;
    let rank = if index < 0 { index + list.len() as i64 } else { index };
    Ok(usize::try_from(rank).ok().filter(|rank| *rank < list.len()))
}

fn lindex(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, list) = open(cx, &args[0], List)?;
    if list.is_empty() {
        return Ok(Reply::Null);
    }
    rank(&list, &args[1])?.map_or(Ok(Reply::Null), |rank| cx.bulk(element(&list, rank).1))
}

fn lset(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (key, list) = open(cx, &args[0], List)?;
    if list.is_empty() {
        return Err(error::NO_SUCH_KEY);
    }

    let rank = rank(&list, &args[1])?.ok_or(error::fixed("ERR index out of range"))?;
    let position = element(&list, rank).0.to_vec();
    drop(list);

    cx.insert(&key, &position, &args[2])?;
    cx.notify(&key, Event::Lset)?;
    Ok(OK)
}

fn lrange(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let start = number::integer(&args[1])?;
    let stop = number::integer(&args[2])?;
    let (_, list) = open(cx, &args[0], List)?;
    let elements = list.ranks(common::index_range(start, stop, list.len()));
    Items::of(cx, elements.map(|(_, value)| value)).map(Items::into_array)
}

fn ltrim(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let start = number::integer(&args[1])?;
    let stop = number::integer(&args[2])?;

    let key = cx.key(&args[0])?;
    let length = cx.elements(&key, List)?.len();
    if length == 0 {
        return Ok(OK);
    }

    cx.notify(&key, Event::Ltrim)?;
    match common::index_range(start, stop, length) {
        kept if kept.is_empty() => cx.delete(&key)?,
        kept => {
            // The tail is cut first, because cutting the head shifts all ranks.
            cx.cut(&key, kept.end..length)?;
            cx.cut(&key, 0..kept.start)?;
        }
    }
    Ok(OK)
}

/// The ranks of the first `count` occurrences of `value` among the `searched` elements at one end. 0 means all.
fn occurrences(
    cx: &mut CommandContext<'_>,
    list: &Tree,
    value: &[u8],
    from: End,
    count: usize,
    searched: usize,
) -> Result<Vec<usize>, Error> {
    let mut ranks = Vec::new();
    let searched = if searched == 0 { list.len() } else { searched };
    for (distance, (_, other)) in from.walk(list, 0..list.len()).take(searched).enumerate() {
        cx.spend_bytes(if other.len() == value.len() { BYTES_PER_STEP + value.len() } else { 0 })?;
        if other == value {
            ranks.push(if from == First { distance } else { list.len() - 1 - distance });
            if ranks.len() == count {
                break;
            }
        }
    }
    Ok(ranks)
}

fn linsert(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let side = End::parse(&args[1], ["before", "after"])?;
    let (key, list) = open(cx, &args[0], List)?;
    let length = list.len();
    let no_limit = 0;
    let Some(&pivot) = occurrences(cx, &list, &args[2], First, 1, no_limit)?.first() else {
        // Redis replies with 0 if the key is absent, and with -1 if the pivot is.
        return Ok(Reply::Number(if length == 0 { 0 } else { -1 }));
    };

    let position = match pivot + usize::from(side == Last) {
        0 => position::before(element(&list, 0).0).to_vec(),
        rank if rank == length => position::after(element(&list, pivot).0).to_vec(),
        rank => position::between(element(&list, rank - 1).0, element(&list, rank).0),
    };
    drop(list);

    cx.insert(&key, &position, &args[3])?;
    cx.notify(&key, Event::Linsert)?;
    Ok(Reply::count(length + 1))
}

pub(super) fn lrem(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let count = number::integer(&args[1])?;
    let (key, list) = open(cx, &args[0], List)?;
    let ranks =
        occurrences(cx, &list, &args[2], if count < 0 { Last } else { First }, count.unsigned_abs() as usize, 0)?;
    drop(list);
    let removed = ranks.len();
    if removed > 0 {
        common::cut_each(cx, &key, ranks)?;
        common::finish_removal(cx, &key, List, Event::Lrem)?;
    }
    Ok(Reply::count(removed))
}

fn lpos(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let mut nth = 1;
    let mut count = None;
    let mut searched = 0;
    for option in args[2..].chunks(2) {
        match option {
            [name, value] if is(name, "rank") => nth = common::symmetric_integer(value)?,
            [name, value] if is(name, "count") => count = Some(common::at_least(value, 0, "COUNT can't be negative")?),
            [name, value] if is(name, "maxlen") => searched = common::at_least(value, 0, "MAXLEN can't be negative")?,
            _ => return Err(error::SYNTAX),
        }
        if nth == 0 {
            return Err(error::fixed(
                "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to \
                 start from the end of the list",
            ));
        }
    }

    let (_, list) = open(cx, &args[0], List)?;
    let skipped = nth.unsigned_abs() as usize - 1;
    // COUNT 0 asks for all matches, and `occurrences` takes 0 to mean the same.
    let wanted = if count == Some(0) { 0 } else { skipped + count.unwrap_or(1) };
    let from = if nth < 0 { Last } else { First };
    let ranks = occurrences(cx, &list, &args[1], from, wanted, searched)?;
    cx.spend(4 * ranks.len() as u64)?;

    let mut found = ranks.into_iter().skip(skipped).map(Reply::count);
    Ok(if count.is_some() {
        Reply::Array(found.collect())
    } else {
        found.next().unwrap_or(Reply::Null)
    })
}
