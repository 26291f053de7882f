//! Sorted sets: commands on single members, and pops. [`ranges`] has the commands on ranges, and [`algebra`] those on
//! several sets. [`geo`] treats scores as positions.

mod algebra;
pub(super) mod geo;
mod ranges;

use super::common::End::{self, First, Last};
use super::common::{self, MultiPop, SCORE_STEPS, element, lookup};
use super::scan;
use crate::context::{CommandContext, Key, LOOKUP_STEPS, RUN_LEN_MAX};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::Kind::SortedSet;
use crate::layout::sorted_set::{decode, decode_score, encode_score, member_subkey, score_subkey};
use crate::number;
use crate::reply::{Protocol, Reply};
use crate::spec::{self, BLOCKING, DENY_OOM, Keys, ONE_KEY, READ, Spec, WRITE, is, spec};
use algebra::Operation::{Difference, Intersection, Union};
use bytes::Bytes;
use ranges::By::{Lex, Rank, Score};
use smallvec::SmallVec;
use std::ops::Range;
use synod_engine::kv::Tree;

const ENDS: [&str; 2] = ["min", "max"];
/// Bytes of two members that are compared in one step.
const COMPARED_BYTES_PER_STEP: usize = 256;

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("bzmpop timeout key-count key... (MIN|MAX) [COUNT count]", -5, WRITE | BLOCKING, Keys::Counted(2), bzmpop, "Pops members from the first sorted set that exists, or waits for one"),
    spec("bzpopmax key... timeout", -3, WRITE | BLOCKING, Keys::Range(1, -2, 1), |cx, args| blocking_pop(cx, args, Last), "Pops the member with the highest score, or waits for one"),
    spec("bzpopmin key... timeout", -3, WRITE | BLOCKING, Keys::Range(1, -2, 1), |cx, args| blocking_pop(cx, args, First), "Pops the member with the lowest score, or waits for one"),
    spec("zadd key [NX|XX] [GT|LT] [CH] [INCR] (score member)...", -4, WRITE | DENY_OOM, ONE_KEY, |cx, args| add(cx, args, false), "Adds members or changes their scores"),
    spec("zcard key", 2, READ, ONE_KEY, |cx, args| common::length(cx, &args[0], SortedSet), "Counts the members"),
    spec("zcount key min max", 4, READ, ONE_KEY, |cx, args| ranges::count(cx, args, Score), "Counts the members in a range of scores"),
    spec("zdiff key-count key... [WITHSCORES]", -3, READ, Keys::Counted(1), |cx, args| algebra::combine(cx, args, Difference), "Returns the members of the first sorted set that no other has"),
    spec("zdiffstore target-key key-count key...", -4, WRITE | DENY_OOM, Keys::IntoCounted, |cx, args| algebra::store(cx, args, Difference), "Stores the difference of sorted sets"),
    spec("zincrby key decimal member", 4, WRITE | DENY_OOM, ONE_KEY, |cx, args| add(cx, args, true), "Adds to the score of a member"),
    spec("zinter key-count key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]", -3, READ, Keys::Counted(1), |cx, args| algebra::combine(cx, args, Intersection), "Returns the intersection of sorted sets"),
    spec("zintercard key-count key... [LIMIT count]", -3, READ, Keys::Counted(1), algebra::zintercard, "Counts the members of an intersection"),
    spec("zinterstore target-key key-count key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)]", -4, WRITE | DENY_OOM, Keys::IntoCounted, |cx, args| algebra::store(cx, args, Intersection), "Stores the intersection of sorted sets"),
    spec("zlexcount key min max", 4, READ, ONE_KEY, |cx, args| ranges::count(cx, args, Lex), "Counts the members in a lexicographic range"),
    spec("zmpop key-count key... (MIN|MAX) [COUNT count]", -4, WRITE, Keys::Counted(1), |cx, args| multi_pop(cx, &MultiPop::parse(args, ENDS)?), "Pops members from the first sorted set that exists"),
    spec("zmscore key member...", -3, READ, ONE_KEY, zmscore, "Returns the scores of several members"),
    spec("zpopmax key [count]", -2, WRITE, ONE_KEY, |cx, args| pop(cx, args, Last), "Removes and returns the members with the highest scores"),
    spec("zpopmin key [count]", -2, WRITE, ONE_KEY, |cx, args| pop(cx, args, First), "Removes and returns the members with the lowest scores"),
    spec("zrandmember key [count [WITHSCORES]]", -2, READ, ONE_KEY, zrandmember, "Returns random members"),
    spec("zrange key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]", -4, READ, ONE_KEY, |cx, args| ranges::range(cx, args, None), "Returns a range of members"),
    spec("zrangebylex key min max [LIMIT offset count]", -4, READ, ONE_KEY, |cx, args| ranges::range(cx, args, Some((Lex, First))), "Returns a lexicographic range"),
    spec("zrangebyscore key min max [WITHSCORES] [LIMIT offset count]", -4, READ, ONE_KEY, |cx, args| ranges::range(cx, args, Some((Score, First))), "Returns a range of scores"),
    spec("zrangestore target-key source-key start stop [BYSCORE|BYLEX] [REV] [LIMIT offset count]", -5, WRITE | DENY_OOM, Keys::Into { target: 1, first: 2, last: 2 }, ranges::zrangestore, "Stores a range of members"),
    spec("zrank key member [WITHSCORE]", -3, READ, ONE_KEY, |cx, args| rank(cx, args, First), "Returns the rank of a member"),
    spec("zrem key member...", -3, WRITE, ONE_KEY, zrem, "Removes members"),
    spec("zremrangebylex key min max", 4, WRITE, ONE_KEY, |cx, args| ranges::remove(cx, args, Lex, Event::Zremrangebylex), "Removes a lexicographic range"),
    spec("zremrangebyrank key first-index last-index", 4, WRITE, ONE_KEY, |cx, args| ranges::remove(cx, args, Rank, Event::Zremrangebyrank), "Removes a range of ranks"),
    spec("zremrangebyscore key min max", 4, WRITE, ONE_KEY, |cx, args| ranges::remove(cx, args, Score, Event::Zremrangebyscore), "Removes a range of scores"),
    spec("zrevrange key first-index last-index [WITHSCORES]", -4, READ, ONE_KEY, |cx, args| ranges::range(cx, args, Some((Rank, Last))), "Returns a range of ranks in descending order"),
    spec("zrevrangebylex key max min [LIMIT offset count]", -4, READ, ONE_KEY, |cx, args| ranges::range(cx, args, Some((Lex, Last))), "Returns a lexicographic range in descending order"),
    spec("zrevrangebyscore key max min [WITHSCORES] [LIMIT offset count]", -4, READ, ONE_KEY, |cx, args| ranges::range(cx, args, Some((Score, Last))), "Returns a range of scores in descending order"),
    spec("zrevrank key member [WITHSCORE]", -3, READ, ONE_KEY, |cx, args| rank(cx, args, Last), "Returns the rank of a member in descending order"),
    spec("zscan key cursor [MATCH pattern] [COUNT count]", -3, READ, ONE_KEY, |cx, args| scan::collection(cx, args, SortedSet), "Returns the members page by page"),
    spec("zscore key member", 3, READ, ONE_KEY, zscore, "Returns the score of a member"),
    spec("zunion key-count key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)] [WITHSCORES]", -3, READ, Keys::Counted(1), |cx, args| algebra::combine(cx, args, Union), "Returns the union of sorted sets"),
    spec("zunionstore target-key key-count key... [WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)]", -4, WRITE | DENY_OOM, Keys::IntoCounted, |cx, args| algebra::store(cx, args, Union), "Stores the union of sorted sets"),
];

/// A member with its score.
type Scored<'t> = (&'t [u8], f64);

/// The elements of a sorted set. Its ranks are those of the members in the order of their scores.
struct Members(Tree);

impl Members {
    fn open(cx: &mut CommandContext<'_>, name: &Bytes) -> Result<(Key, Members), Error> {
        common::open(cx, name, SortedSet).map(|(key, elements)| (key, Members(elements)))
    }

    fn of(cx: &mut CommandContext<'_>, key: &Key) -> Result<Members, Error> {
        cx.elements(key, SortedSet).map(Members)
    }

    fn len(&self) -> usize {
        self.0.len() / 2
    }

    fn score(&self, cx: &mut CommandContext<'_>, member: &[u8]) -> Result<Option<f64>, Error> {
        Ok(lookup(cx, &self.0, &member_subkey(member))?.map(decode_score))
    }

    /// The number of members that come before this one.
    fn rank(&self, score: f64, member: &[u8]) -> usize {
        self.0.rank(&score_subkey(score, member)) - self.len()
    }

    fn at(&self, rank: usize) -> Scored<'_> {
        let (subkey, value) = element(&self.0, self.len() + rank);
        decode(subkey, value)
    }

    fn walk(&self, ranks: Range<usize>, from: End) -> impl Iterator<Item = Scored<'_>> {
        from.walk(&self.0, self.len() + ranks.start..self.len() + ranks.end)
            .map(|(subkey, value)| decode(subkey, value))
    }

    fn by_member(&self) -> impl Iterator<Item = Scored<'_>> {
        self.0.ranks(0..self.len()).map(|(subkey, value)| decode(subkey, value))
    }

    /// Removes the members with these ranks, and the key if none is left.
    fn remove(self, cx: &mut CommandContext<'_>, key: &Key, ranks: Range<usize>, event: Event) -> Result<(), Error> {
        let length = self.len();
        if ranks.is_empty() {
            return Ok(());
        }

        cx.notify(key, event)?;
        if ranks.len() == length {
            return cx.delete(key);
        }

        let mut by_member = Vec::new();
        for (member, _) in self.walk(ranks.clone(), First) {
            cx.spend(LOOKUP_STEPS)?;
            cx.spend_bytes(member.len())?;
            by_member.push(self.0.rank(&member_subkey(member)));
        }
        drop(self);
        // The index by score has the higher ranks, so cutting it first leaves the ranks of the members valid.
        cx.cut(key, length + ranks.start..length + ranks.end)?;
        common::cut_each(cx, key, by_member).map(drop)
    }
}

/// Puts members that are sorted by their bytes into the order of a sorted set.
fn sort_by_score(members: &mut [Scored<'_>]) {
    members.sort_by(|one, other| (one.1 + 0.0).total_cmp(&(other.1 + 0.0)));
}

/// Stores `members` as a sorted set.
fn store(
    cx: &mut CommandContext<'_>,
    name: &Bytes,
    mut members: Vec<Scored<'_>>,
    event: Event,
) -> Result<Reply, Error> {
    common::store(cx, name, SortedSet, event, members.len(), &mut |cx, key| index(cx, key, &mut members))
}

/// Writes distinct members into one index after the other, each in its own order, so that neighbours go into the same leaf.
fn index(cx: &mut CommandContext<'_>, key: &Key, members: &mut [Scored<'_>]) -> Result<(), Error> {
    if let [(member, score)] = *members {
        cx.insert(key, &member_subkey(member), &encode_score(score))?;
        return cx.insert(key, &score_subkey(score, member), b"");
    }
    // No limit can interrupt a sort, so all its passes are charged first.
    let pass_steps: usize = members.iter().map(|(member, _)| 1 + member.len() / COMPARED_BYTES_PER_STEP).sum();
    cx.spend(2 * pass_steps as u64 * u64::from(members.len().max(1).ilog2()))?;
    members.sort_unstable_by_key(|(member, _)| *member);
    cx.insert_all(key, members.iter().map(|(member, score)| (member_subkey(member), encode_score(*score))))?;
    sort_by_score(members);
    cx.insert_all(key, members.iter().map(|(member, score)| (score_subkey(*score, member), b"")))
}

/// Adds members with their scores to `items`. `is_nested`: each pair is an array of its own.
fn pairs<'t>(
    cx: &mut CommandContext<'_>,
    mut items: Items,
    members: impl Iterator<Item = Scored<'t>>,
    is_nested: bool,
) -> Result<Reply, Error> {
    for (member, score) in members {
        cx.spend(SCORE_STEPS)?;
        if is_nested {
            items.nest(2);
        }
        items.bulk(cx, member)?;
        items.push(&Reply::Double(score));
    }
    Ok(items.into_array())
}

fn members_reply<'t>(
    cx: &mut CommandContext<'_>,
    members: impl Iterator<Item = Scored<'t>>,
    with_scores: bool,
) -> Result<Reply, Error> {
    if with_scores {
        pairs(cx, Items::new(cx), members, cx.protocol == Protocol::Resp3)
    } else {
        Items::of(cx, members.map(|(member, _)| member)).map(Items::into_array)
    }
}

/// The options of ZADD.
#[derive(Default)]
struct AddOptions {
    only_new: bool,
    only_existing: bool,
    only_greater: bool,
    only_less: bool,
    counts_changes: bool,
    is_increment: bool,
}

impl AddOptions {
    /// Reads the options at the start of `words`, and returns the pairs of score and member after them.
    fn parse(mut words: &[Bytes], is_increment: bool) -> Result<(AddOptions, &[[Bytes; 2]]), Error> {
        let mut options = AddOptions { is_increment, ..AddOptions::default() };
        while let Some((word, rest)) = words.split_first() {
            if is(word, "nx") {
                options.only_new = true;
            } else if is(word, "xx") {
                options.only_existing = true;
            } else if is(word, "gt") {
                options.only_greater = true;
            } else if is(word, "lt") {
                options.only_less = true;
            } else if is(word, "ch") {
                options.counts_changes = true;
            } else if is(word, "incr") {
                options.is_increment = true;
            } else {
                break;
            }
            words = rest;
        }

        let (pairs @ [_, ..], []) = words.as_chunks() else {
            return Err(error::SYNTAX);
        };
        if options.only_new && options.only_existing {
            return Err(error::fixed("ERR XX and NX options at the same time are not compatible"));
        }
        if u8::from(options.only_new) + u8::from(options.only_greater) + u8::from(options.only_less) > 1 {
            return Err(error::fixed("ERR GT, LT, and/or NX options at the same time are not compatible"));
        }
        if options.is_increment && pairs.len() > 1 {
            return Err(error::fixed("ERR INCR option supports a single increment-element pair"));
        }
        Ok((options, pairs))
    }

    /// The score that a member gets; `None`: the options forbid the change.
    fn new_score(&self, old: Option<f64>, given: f64) -> Result<Option<f64>, Error> {
        let Some(old) = old else {
            return Ok((!self.only_existing).then_some(given));
        };
        if self.only_new {
            return Ok(None);
        }
        let new = if self.is_increment { old + given } else { given };
        if new.is_nan() {
            return Err(error::fixed("ERR resulting score is not a number (NaN)"));
        }
        Ok((!(self.only_greater && new <= old || self.only_less && new >= old)).then_some(new))
    }
}

fn add(cx: &mut CommandContext<'_>, args: &[Bytes], is_increment: bool) -> Result<Reply, Error> {
    let (options, pairs) = AddOptions::parse(&args[1..], is_increment)?;
    let mut given = SmallVec::<Scored<'_>, 2>::with_capacity(pairs.len());
    for [score, member] in pairs {
        given.push((member, number::double(score)?));
    }
    add_scored(cx, &args[0], &options, &mut given)
}

/// Adds members or changes their scores, by the rules and with the reply of ZADD.
fn add_scored(
    cx: &mut CommandContext<'_>,
    name: &Bytes,
    options: &AddOptions,
    given: &mut [Scored<'_>],
) -> Result<Reply, Error> {
    let key = cx.key(name)?;
    let mut added = 0;
    let mut changed = 0;
    let mut last = None;
    for run in given.chunks_mut(RUN_LEN_MAX) {
        run.sort_by_key(|(member, _)| *member);
        let members = Members::of(cx, &key)?;
        let length = members.len();
        let mut written = SmallVec::<Scored<'_>, 2>::new();
        let mut old_ranks = Vec::new();

        // A member that is named several times gets its scores one after the other.
        for repeats in run.chunk_by(|one, next| one.0 == next.0) {
            let member = repeats[0].0;
            let old = members.score(cx, member)?;
            let mut new = None;
            for (_, score) in repeats {
                last = options.new_score(new.or(old), *score)?;
                if last.is_some() && last != new.or(old) {
                    new = last;
                    changed += 1;
                }
            }

            let Some(new) = new else { continue };
            written.push((member, new));
            match old {
                // The member's element in the index by score must go. That index follows the `length` elements of the
                // one by name.
                Some(old) => old_ranks.push(length + members.rank(old, member)),
                None => added += 1,
            }
        }

        drop(members);
        if length == 0 && added > 0 {
            cx.create(&key, SortedSet)?;
        }
        if !old_ranks.is_empty() {
            common::cut_each(cx, &key, old_ranks)?;
        }
        index(cx, &key, &mut written)?;
    }

    if changed > 0 {
        cx.notify(&key, if options.is_increment { Event::Zincr } else { Event::Zadd })?;
    }
    Ok(if options.is_increment {
        last.map_or(Reply::Null, Reply::Double)
    } else {
        Reply::count(if options.counts_changes { changed } else { added })
    })
}

fn zrem(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (key, members) = Members::open(cx, &args[0])?;
    let mut ranks = Vec::new();
    for member in &args[1..] {
        if let Some(rank) = common::find(cx, &members.0, &member_subkey(member))? {
            let score = decode_score(element(&members.0, rank).1);
            ranks.extend([rank, members.len() + members.rank(score, member)]);
        }
    }
    drop(members);

    // Each member has two elements: one by name, and one by score.
    let removed = common::cut_each(cx, &key, ranks)? / 2;
    if removed > 0 {
        common::finish_removal(cx, &key, SortedSet, Event::Zrem)?;
    }
    Ok(Reply::count(removed))
}

fn zscore(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, members) = Members::open(cx, &args[0])?;
    Ok(members.score(cx, &args[1])?.map_or(Reply::Null, Reply::Double))
}

fn zmscore(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (_, members) = Members::open(cx, &args[0])?;
    cx.spend(SCORE_STEPS * (args.len() as u64 - 1))?;
    let scores = args[1..].iter().map(|member| Ok(members.score(cx, member)?.map_or(Reply::Null, Reply::Double)));
    scores.collect::<Result<_, _>>().map(Reply::Array)
}

fn rank(cx: &mut CommandContext<'_>, args: &[Bytes], from: End) -> Result<Reply, Error> {
    let with_score = match &args[2..] {
        [] => false,
        [option] if is(option, "withscore") => true,
        [_] => return Err(error::SYNTAX),
        _ => return Err(Error::arity(if from == First { "zrank" } else { "zrevrank" })),
    };

    let (_, members) = Members::open(cx, &args[0])?;
    let Some(score) = members.score(cx, &args[1])? else {
        return Ok(if with_score { Reply::NullArray } else { Reply::Null });
    };
    let rank = members.rank(score, &args[1]);
    let rank = Reply::count(if from == First { rank } else { members.len() - 1 - rank });
    Ok(if with_score { Reply::Array(vec![rank, Reply::Double(score)]) } else { rank })
}

fn zrandmember(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let arguments = common::sample_arguments(&args[1..], "withscores")?;
    let (_, members) = Members::open(cx, &args[0])?;
    let ranks = common::sample(cx, members.len(), arguments.map_or(1, |(count, _)| count))?;
    let mut chosen = ranks.into_iter().map(|rank| members.at(rank));
    match arguments {
        None => chosen.next().map_or(Ok(Reply::Null), |(member, _)| cx.bulk(member)),
        Some((_, with_scores)) => members_reply(cx, chosen, with_scores),
    }
}

/// Pops members, and returns them as [`pairs`] does.
fn pop_up_to(
    cx: &mut CommandContext<'_>,
    items: Items,
    key: &Key,
    end: End,
    count: usize,
    is_nested: bool,
) -> Result<Reply, Error> {
    let members = Members::of(cx, key)?;
    let ranks = end.take(0..members.len(), count);
    let popped = pairs(cx, items, members.walk(ranks.clone(), end), is_nested)?;
    members.remove(cx, key, ranks, if end == First { Event::Zpopmin } else { Event::Zpopmax })?;
    Ok(popped)
}

fn pop(cx: &mut CommandContext<'_>, args: &[Bytes], end: End) -> Result<Reply, Error> {
    if args.len() > 2 {
        return Err(error::SYNTAX);
    }
    let count = common::pop_count(args.get(1))?;
    let key = cx.key(&args[0])?;
    // Without a count, the reply is flat in both protocols.
    pop_up_to(cx, Items::new(cx), &key, end, count.unwrap_or(1), count.is_some() && cx.protocol == Protocol::Resp3)
}

fn blocking_pop(cx: &mut CommandContext<'_>, args: &[Bytes], end: End) -> Result<Reply, Error> {
    let Some((name, key)) = common::first_present(cx, common::before_timeout(args)?, SortedSet)? else {
        return Ok(common::or_block(cx, args, Reply::NullArray));
    };
    let mut items = Items::new(cx);
    items.push_bulk(name);
    pop_up_to(cx, items, &key, end, 1, false)
}

fn multi_pop(cx: &mut CommandContext<'_>, pop: &MultiPop<'_>) -> Result<Reply, Error> {
    let Some((name, key)) = common::first_present(cx, pop.keys, SortedSet)? else {
        return Ok(Reply::NullArray);
    };
    // The pairs are nested in both protocols.
    let popped = pop_up_to(cx, Items::new(cx), &key, pop.end, pop.count, true)?;
    Ok(Reply::Array(vec![Reply::Bulk(name.clone()), popped]))
}

fn bzmpop(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let pop = MultiPop::parse(&args[1..], ENDS)?;
    spec::timeout_ms(&args[0])?;
    multi_pop(cx, &pop).map(|reply| common::or_block(cx, args, reply))
}
