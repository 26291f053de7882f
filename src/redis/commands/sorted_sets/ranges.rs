//! Commands on a range of a sorted set. Every kind of range is first turned into a range of ranks.

use super::{Members, Scored, members_reply};
use crate::commands::common::{self, End};
use crate::context::{CommandContext, LOOKUP_STEPS};
use crate::error::{self, Error};
use crate::event::Event;
use crate::number;
use crate::reply::Reply;
use crate::spec::is;
use bytes::Bytes;
use std::ops::Range;

/// What the bounds of a range are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By {
    Rank,
    Score,
    Lex,
}

/// A place between two members.
#[derive(Clone, Copy)]
enum Boundary<'a> {
    Start,
    End,
    BeforeScore(f64),
    BeforeMember(&'a [u8]),
    AfterMember(&'a [u8]),
}

enum Bounds<'a> {
    /// Two inclusive indexes, counted from the end at which the command begins.
    Indexes(i64, i64),
    Between(Boundary<'a>, Boundary<'a>),
}

impl<'a> Boundary<'a> {
    fn of_score(word: &[u8], is_upper: bool) -> Result<Boundary<'a>, Error> {
        let (is_open, text) = word.strip_prefix(b"(").map_or((false, word), |text| (true, text));
        let score = number::lenient_double(text).ok_or(error::fixed("ERR min or max is not a float"))?;

        // An open upper bound and a closed lower bound both lie just before the score.
        if is_open == is_upper {
            Ok(Boundary::BeforeScore(score))
        } else if score == f64::INFINITY {
            Ok(Boundary::End)
        } else {
            Ok(Boundary::BeforeScore(score.next_up()))
        }
    }

    fn of_member(word: &'a [u8], is_upper: bool) -> Result<Boundary<'a>, Error> {
        match word {
            b"-" => Ok(Boundary::Start),
            b"+" => Ok(Boundary::End),
            [mark @ (b'(' | b'['), member @ ..] if (*mark == b'(') == is_upper => Ok(Boundary::BeforeMember(member)),
            [b'(' | b'[', member @ ..] => Ok(Boundary::AfterMember(member)),
            _ => Err(error::fixed("ERR min or max not valid string range item")),
        }
    }

    /// Returns the number of members before this boundary.
    fn rank(self, cx: &mut CommandContext<'_>, members: &Members) -> Result<usize, Error> {
        let (bound, is_after) = match self {
            Boundary::Start => return Ok(0),
            Boundary::End => return Ok(members.len()),
            Boundary::BeforeScore(score) => {
                cx.spend(LOOKUP_STEPS)?;
                return Ok(members.rank(score, b""));
            }
            Boundary::BeforeMember(bound) => (bound, false),
            Boundary::AfterMember(bound) => (bound, true),
        };

        // A binary search by name in the order of scores. As in Redis, the result is only meaningful if both orders
        // agree.
        let mut low = 0;
        let mut high = members.len();
        while low < high {
            cx.spend_bytes(bound.len() + 256)?;
            let middle = low.midpoint(high);
            let member = members.at(middle).0;
            if member < bound || is_after && member == bound {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }
}

impl<'a> Bounds<'a> {
    fn parse(by: By, min: &'a [u8], max: &'a [u8]) -> Result<Bounds<'a>, Error> {
        Ok(match by {
            By::Rank => Bounds::Indexes(number::integer(min)?, number::integer(max)?),
            By::Score => Bounds::Between(Boundary::of_score(min, false)?, Boundary::of_score(max, true)?),
            By::Lex => Bounds::Between(Boundary::of_member(min, false)?, Boundary::of_member(max, true)?),
        })
    }

    fn ranks(&self, cx: &mut CommandContext<'_>, members: &Members, from: End) -> Result<Range<usize>, Error> {
        let length = members.len();
        Ok(match *self {
            Bounds::Indexes(start, stop) => match common::index_range(start, stop, length) {
                ranks if from == End::First => ranks,
                ranks => length - ranks.end..length - ranks.start,
            },
            Bounds::Between(lower, upper) => {
                let start = lower.rank(cx, members)?;
                start..upper.rank(cx, members)?.max(start)
            }
        })
    }
}

/// The arguments of the ZRANGE family after the key.
struct Query<'a> {
    bounds: Bounds<'a>,
    from: End,
    offset: i64,
    /// Negative: no limit.
    limit: i64,
    with_scores: bool,
}

impl<'a> Query<'a> {
    /// Parses the bounds and options of a range command. `fixed` is the kind of range and the direction, if the
    /// command's name implies them, as that of ZREVRANGEBYSCORE does.
    fn parse(args: &'a [Bytes], fixed: Option<(By, End)>, is_store: bool) -> Result<Query<'a>, Error> {
        let (mut by, mut from) = fixed.unzip();
        let mut offset = 0;
        let mut limit = -1;
        let mut with_scores = false;
        let mut options = &args[2..];
        while let [word, rest @ ..] = options {
            options = rest;
            if !is_store && is(word, "withscores") {
                with_scores = true;
            } else if let [first, count, rest @ ..] = rest
                && is(word, "limit")
            {
                offset = number::integer(first)?;
                limit = number::integer(count)?;
                options = rest;
            } else if from.is_none() && is(word, "rev") {
                from = Some(End::Last);
            } else if by.is_none() && is(word, "bylex") {
                by = Some(By::Lex);
            } else if by.is_none() && is(word, "byscore") {
                by = Some(By::Score);
            } else {
                return Err(error::SYNTAX);
            }
        }

        let by = by.unwrap_or(By::Rank);
        let from = from.unwrap_or(End::First);
        if by == By::Rank && limit != -1 {
            let text = "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX";
            return Err(error::fixed(text));
        }
        if by == By::Lex && with_scores {
            return Err(error::fixed("ERR syntax error, WITHSCORES not supported in combination with BYLEX"));
        }

        // A reversed range of scores or members names its upper bound first.
        let bounds = if from == End::Last && by != By::Rank {
            Bounds::parse(by, &args[1], &args[0])?
        } else {
            Bounds::parse(by, &args[0], &args[1])?
        };
        // A range by rank gets here with LIMIT only if its count is -1. Its offset is then ignored.
        let offset = if by == By::Rank { 0 } else { offset };
        Ok(Query { bounds, from, offset, limit, with_scores })
    }

    fn ranks(&self, cx: &mut CommandContext<'_>, members: &Members) -> Result<Range<usize>, Error> {
        let ranks = self.bounds.ranks(cx, members, self.from)?;
        // A negative offset skips everything, and a negative limit takes everything.
        let [skipped, taken] = [self.offset, self.limit].map(|count| usize::try_from(count).unwrap_or(usize::MAX));
        Ok(self.from.take(self.from.skip(ranks, skipped), taken))
    }
}

pub(super) fn range(cx: &mut CommandContext<'_>, args: &[Bytes], fixed: Option<(By, End)>) -> Result<Reply, Error> {
    let query = Query::parse(&args[1..], fixed, false)?;
    let (_, members) = Members::open(cx, &args[0])?;
    let ranks = query.ranks(cx, &members)?;
    members_reply(cx, members.walk(ranks, query.from), query.with_scores)
}

pub(super) fn zrangestore(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let query = Query::parse(&args[2..], None, true)?;
    let (_, members) = Members::open(cx, &args[1])?;
    let ranks = query.ranks(cx, &members)?;
    cx.spend(4 * ranks.len() as u64)?;
    let chosen: Vec<Scored<'_>> = members.walk(ranks, End::First).collect();
    super::store(cx, &args[0], chosen, Event::Zrangestore)
}

pub(super) fn count(cx: &mut CommandContext<'_>, args: &[Bytes], by: By) -> Result<Reply, Error> {
    let bounds = Bounds::parse(by, &args[1], &args[2])?;
    let (_, members) = Members::open(cx, &args[0])?;
    Ok(Reply::count(bounds.ranks(cx, &members, End::First)?.len()))
}

pub(super) fn remove(cx: &mut CommandContext<'_>, args: &[Bytes], by: By, event: Event) -> Result<Reply, Error> {
    let bounds = Bounds::parse(by, &args[1], &args[2])?;
    let (key, members) = Members::open(cx, &args[0])?;
    let ranks = bounds.ranks(cx, &members, End::First)?;
    members.remove(cx, &key, ranks.clone(), event)?;
    Ok(Reply::count(ranks.len()))
}
