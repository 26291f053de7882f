//! Sets.

use super::common::{self, element, lookup, open};
use super::scan;
use crate::context::{CommandContext, RUN_LEN_MAX};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::Kind::Set;
use crate::number;
use crate::reply::Reply;
use crate::spec::{ALL_KEYS, DENY_OOM, Keys, ONE_KEY, READ, Spec, TWO_KEYS, WRITE, is, spec};
use bytes::Bytes;
use smallvec::SmallVec;
use synod_engine::kv::Tree;

const INTO_FIRST: Keys = Keys::Into { target: 1, first: 2, last: -1 };

/// Redis returns a set of up to this many integers in numeric order, and applications have come to rely on that.
const INTEGER_SET_MAX: usize = 512;

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("sadd key member...", -3, WRITE | DENY_OOM, ONE_KEY, sadd, "Adds members"),
    spec("scard key", 2, READ, ONE_KEY, |cx, args| common::length(cx, &args[0], Set), "Counts the members"),
    spec("sdiff key...", -2, READ, ALL_KEYS, |cx, args| combine(cx, args, difference), "Returns the members of the first set that no other has"),
    spec("sdiffstore target-key key...", -3, WRITE | DENY_OOM, INTO_FIRST, |cx, args| store(cx, args, difference, Event::Sdiffstore), "Stores the difference of sets"),
    spec("sinter key...", -2, READ, ALL_KEYS, |cx, args| combine(cx, args, intersection), "Returns the intersection of sets"),
    spec("sintercard key-count key... [LIMIT count]", -3, READ, Keys::Counted(1), sintercard, "Counts the members of an intersection"),
    spec("sinterstore target-key key...", -3, WRITE | DENY_OOM, INTO_FIRST, |cx, args| store(cx, args, intersection, Event::Sinterstore), "Stores the intersection of sets"),
    spec("sismember key member", 3, READ, ONE_KEY, sismember, "Returns whether a member exists"),
    spec("smembers key", 2, READ, ONE_KEY, smembers, "Returns all members"),
    spec("smismember key member...", -3, READ, ONE_KEY, smismember, "Returns whether each of several members exists"),
    spec("smove source-key target-key member", 4, WRITE, TWO_KEYS, smove, "Moves a member to another set"),
    spec("spop key [count]", -2, WRITE, ONE_KEY, spop, "Removes and returns random members"),
    spec("srandmember key [count]", -2, READ, ONE_KEY, srandmember, "Returns random members"),
    spec("srem key member...", -3, WRITE, ONE_KEY, |cx, args| common::remove_subkeys(cx, args, Set, Event::Srem), "Removes members"),
    spec("sscan key cursor [MATCH pattern] [COUNT count]", -3, READ, ONE_KEY, |cx, args| scan::collection(cx, args, Set), "Returns the members page by page"),
    spec("sunion key...", -2, READ, ALL_KEYS, |cx, args| combine(cx, args, union), "Returns the union of sets"),
    spec("sunionstore target-key key...", -3, WRITE | DENY_OOM, INTO_FIRST, |cx, args| store(cx, args, union, Event::Sunionstore), "Stores the union of sets"),
];

/// Computes the members of a combination of sets, in order.
type Operation = for<'t> fn(&mut CommandContext<'_>, &'t [Tree]) -> Result<Vec<&'t [u8]>, Error>;

fn sadd(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    add(cx, &args[0], &args[1..]).map(Reply::count)
}

fn add(cx: &mut CommandContext<'_>, name: &Bytes, members: &[Bytes]) -> Result<usize, Error> {
    let key = cx.key(name)?;
    let mut added = 0;
    for members in members.chunks(RUN_LEN_MAX) {
        for member in members {
            common::spend_lookup(cx, member)?;
        }

        let set = cx.collection(&key, Set)?;
        let mut new = SmallVec::<&[u8], 4>::with_capacity(members.len());
        new.extend(
            members.iter().map(|member| &member[..]).filter(|member| set.is_none_or(|set| !set.contains(member))),
        );

        if set.is_none() {
            cx.create(&key, Set)?;
        }
        new.sort();
        new.dedup();
        cx.insert_all(&key, new.iter().map(|member| (member, b"")))?;
        added += new.len();
    }

    if added > 0 {
        cx.notify(&key, Event::Sadd)?;
    }
    Ok(added)
}

fn smove(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (from, source) = open(cx, &args[0], Set)?;
    if source.is_empty() {
        return Ok(Reply::Number(0));
    }
    let (to, _) = open(cx, &args[1], Set)?;
    let exists = source.contains(&args[2]);
    drop(source);

    if exists && from != to {
        common::remove(cx, &from, Set, &args[2])?;
        common::finish_removal(cx, &from, Set, Event::Srem)?;
        add(cx, &args[1], &args[2..])?;
    }
    Ok(Reply::yes(exists))
}

fn sismember(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, set) = open(cx, &args[0], Set)?;
    Ok(Reply::yes(lookup(cx, &set, &args[1])?.is_some()))
}

fn smismember(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, set) = open(cx, &args[0], Set)?;
    let answers = args[1..].iter().map(|member| Ok(Reply::yes(lookup(cx, &set, member)?.is_some())));
    answers.collect::<Result<_, _>>().map(Reply::Array)
}

fn smembers(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, set) = open(cx, &args[0], Set)?;
    let members = members(cx, &set)?;
    set_reply(cx, members)
}

/// All members, within the budget.
fn members<'t>(cx: &mut CommandContext<'_>, set: &'t Tree) -> Result<Vec<&'t [u8]>, Error> {
    cx.spend(set.len() as u64)?;
    Ok(set.iter().map(|(member, _)| member).collect())
}

/// Puts members that are sorted by their bytes into the order of a reply.
pub(super) fn order_for_reply(members: &mut [&[u8]]) {
    if members.len() <= INTEGER_SET_MAX && members.iter().all(|member| number::parse(member).is_some()) {
        members.sort_by_cached_key(|member| number::parse(member));
    }
}

fn set_reply(cx: &mut CommandContext<'_>, mut members: Vec<&[u8]>) -> Result<Reply, Error> {
    order_for_reply(&mut members);
    Items::of(cx, members.into_iter()).map(Items::into_set)
}

fn spop(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    if args.len() > 2 {
        return Err(error::SYNTAX);
    }
    let count = common::pop_count(args.get(1))?;

    let (key, set) = open(cx, &args[0], Set)?;
    let ranks = common::sample(cx, set.len(), count.unwrap_or(1) as i64)?;
    // With a count the reply is a set, and without one it is a single member.
    let popped =
        common::one_or_all(cx, ranks.iter().map(|rank| element(&set, *rank).0), count.map(|_| Items::into_set))?;
    drop(set);

    if !ranks.is_empty() {
        common::cut_each(cx, &key, ranks)?;
        common::finish_removal(cx, &key, Set, Event::Spop)?;
    }
    Ok(popped)
}

fn srandmember(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    if args.len() > 2 {
        return Err(error::SYNTAX);
    }
    let count = args.get(1).map(|count| common::symmetric_integer(count)).transpose()?;
    let (_, set) = open(cx, &args[0], Set)?;
    let ranks = common::sample(cx, set.len(), count.unwrap_or(1))?;
    common::one_or_all(cx, ranks.iter().map(|rank| element(&set, *rank).0), count.map(|_| Items::into_array))
}

fn open_all(cx: &mut CommandContext<'_>, names: &[Bytes]) -> Result<Vec<Tree>, Error> {
    names.iter().map(|name| Ok(open(cx, name, Set)?.1)).collect()
}

fn combine(cx: &mut CommandContext<'_>, names: &[Bytes], operation: Operation) -> Result<Reply, Error> {
    let sets = open_all(cx, names)?;
    let members = operation(cx, &sets)?;
    set_reply(cx, members)
}

fn store(cx: &mut CommandContext<'_>, args: &[Bytes], operation: Operation, event: Event) -> Result<Reply, Error> {
    let sets = open_all(cx, &args[1..])?;
    let members = operation(cx, &sets)?;
    common::store(cx, &args[0], Set, event, members.len(), &mut |cx, key| {
        cx.insert_all(key, members.iter().map(|member| (member, b"")))
    })
}

fn sintercard(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let count = common::at_least(&args[0], 1, "numkeys should be greater than 0")?;
    let too_many = error::fixed("ERR Number of keys can't be greater than number of args");
    let (names, options) = args[1..].split_at_checked(count).ok_or(too_many)?;

    let mut limit = 0;
    for option in options.chunks(2) {
        match option {
            [name, value] if is(name, "limit") => limit = common::at_least(value, 0, "LIMIT can't be negative")?,
            _ => return Err(error::SYNTAX),
        }
    }

    let sets = open_all(cx, names)?;
    Ok(Reply::count(intersection_up_to(cx, &sets, limit)?.len()))
}

fn intersection<'t>(cx: &mut CommandContext<'_>, sets: &'t [Tree]) -> Result<Vec<&'t [u8]>, Error> {
    intersection_up_to(cx, sets, 0)
}

/// A `limit` of 0 means none.
fn intersection_up_to<'t>(cx: &mut CommandContext<'_>, sets: &'t [Tree], limit: usize) -> Result<Vec<&'t [u8]>, Error> {
    let mut sets: Vec<&Tree> = sets.iter().collect();
    sets.sort_by_key(|set| set.len());
    filter(cx, sets[0], &sets[1..], true, limit)
}

fn difference<'t>(cx: &mut CommandContext<'_>, sets: &'t [Tree]) -> Result<Vec<&'t [u8]>, Error> {
    filter(cx, &sets[0], &sets[1..].iter().collect::<Vec<_>>(), false, 0)
}

/// The members of `first` that all `others` have, or that all of them lack.
fn filter<'t>(
    cx: &mut CommandContext<'_>,
    first: &'t Tree,
    others: &[&Tree],
    must_have: bool,
    limit: usize,
) -> Result<Vec<&'t [u8]>, Error> {
    let mut members = Vec::new();
    'members: for (member, _) in first.iter() {
        cx.spend(1)?;
        for other in others {
            if lookup(cx, other, member)?.is_some() != must_have {
                continue 'members;
            }
        }

        members.push(member);
        if members.len() == limit {
            break;
        }
    }
    Ok(members)
}

fn union<'t>(cx: &mut CommandContext<'_>, sets: &'t [Tree]) -> Result<Vec<&'t [u8]>, Error> {
    let mut all = Vec::new();
    for set in sets {
        // The sort merges runs, so it compares each member about log2(sets) times.
        cx.spend_bytes((set.bytes() as usize + 64 * set.len()).saturating_mul(1 + sets.len().ilog2() as usize))?;
        all.append(&mut members(cx, set)?);
    }
    all.sort();
    all.dedup();
    Ok(all)
}
