//! GEOSEARCH, and its predecessors of the GEORADIUS family. They check their arguments in the order of Redis, so a
//! request with several mistakes gets the same error.

use super::grid::{Area, Position, Shape};
use super::{POSITION_STEPS, words};
use crate::commands::common::End;
use crate::commands::sorted_sets::{Members, store};
use crate::context::{CommandContext, LOOKUP_STEPS};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::number;
use crate::reply::Reply;
use crate::spec::is;
use bytes::Bytes;

/// Steps for reading a member near the area, and for computing its distance.
const CANDIDATE_STEPS: u64 = 2;
const DISTANCE_STEPS: u64 = 8;

/// A member in the area.
struct Match<'t> {
    member: &'t [u8],
    score: f64,
    /// In the unit of the request.
    distance: f64,
}

#[derive(Default)]
struct Search<'a> {
    /// `None`: the centre is a member of a key that does not exist.
    centre: Option<Position>,
    /// The shape, and the metres in its unit.
    shape: Option<(Shape, f64)>,
    /// `First` is the nearest member. `None`: the order of the scores.
    from: Option<End>,
    count: Option<usize>,
    /// ANY: the search ends after `count` matches, which need not be the nearest.
    takes_any: bool,
    with_distance: bool,
    with_score: bool,
    with_position: bool,
    target: Option<&'a Bytes>,
    stores_distances: bool,
}

pub(super) fn georadius(cx: &mut CommandContext<'_>, args: &[Bytes], may_store: bool) -> Result<Reply, Error> {
    let (_, members) = Members::open(cx, &args[0])?;
    let centre = words::position(&args[1], &args[2])?;
    search_circle(cx, &members, Some(centre), &args[3..], may_store)
}

pub(super) fn georadiusbymember(cx: &mut CommandContext<'_>, args: &[Bytes], may_store: bool) -> Result<Reply, Error> {
    let (_, members) = Members::open(cx, &args[0])?;
    let centre = position_of(cx, &members, &args[1])?;
    search_circle(cx, &members, centre, &args[2..], may_store)
}

/// Runs a command of the GEORADIUS family around `centre`. `args` begins with the radius. Without a centre, the search
/// finds nothing, and only its options are checked.
fn search_circle(
    cx: &mut CommandContext<'_>,
    members: &Members,
    centre: Option<Position>,
    args: &[Bytes],
    may_store: bool,
) -> Result<Reply, Error> {
    let shape = centre.is_some().then(|| words::circle(&args[0], &args[1])).transpose()?;
    let mut search = Search { centre, shape, ..Search::default() };

    let mut options = &args[2..];
    while let [name, values @ ..] = options {
        options = match values {
            [target, rest @ ..] if may_store && (is(name, "store") || is(name, "storedist")) => {
                search.target = Some(target);
                search.stores_distances = is(name, "storedist");
                rest
            }
            _ => search.take_option(name, values)?,
        };
    }

    search.check_target("STORE option in GEORADIUS")?;
    search.run(cx, members, Event::Georadiusstore)
}

/// Runs GEOSEARCH, or GEOSEARCHSTORE if there is a `target`. `args` begins with the key to search.
pub(super) fn geosearch(cx: &mut CommandContext<'_>, args: &[Bytes], target: Option<&Bytes>) -> Result<Reply, Error> {
    let (_, members) = Members::open(cx, &args[0])?;

    let mut search = Search { target, ..Search::default() };
    let mut is_from_member = None;
    let mut options = &args[1..];
    while let [name, values @ ..] = options {
        options = match (values, search.shape) {
            ([member, rest @ ..], _) if is(name, "frommember") && is_from_member != Some(false) => {
                search.centre = position_of(cx, &members, member)?;
                is_from_member = Some(true);
                rest
            }
            ([longitude, latitude, rest @ ..], _) if is(name, "fromlonlat") && is_from_member != Some(true) => {
                search.centre = Some(words::position(longitude, latitude)?);
                is_from_member = Some(false);
                rest
            }
            ([radius, unit, rest @ ..], None | Some((Shape::Circle { .. }, _))) if is(name, "byradius") => {
                search.shape = Some(words::circle(radius, unit)?);
                rest
            }
            ([width, height, unit, rest @ ..], None | Some((Shape::Box { .. }, _))) if is(name, "bybox") => {
                search.shape = Some(words::rectangle(width, height, unit)?);
                rest
            }
            _ if target.is_some() && is(name, "storedist") => {
                search.stores_distances = true;
                values
            }
            _ => search.take_option(name, values)?,
        };
    }

    let command = if target.is_some() { "GEOSEARCHSTORE" } else { "GEOSEARCH" };
    search.check_target(command)?;
    let missing = match (is_from_member, search.shape) {
        (None, _) => "FROMMEMBER or FROMLONLAT",
        (_, None) => "BYRADIUS and BYBOX",
        _ => return search.run(cx, &members, Event::Geosearchstore),
    };
    Err(Error::new(format!("ERR exactly one of {missing} can be specified for {command}")))
}

/// `None`: the key does not exist.
fn position_of(cx: &mut CommandContext<'_>, members: &Members, member: &[u8]) -> Result<Option<Position>, Error> {
    match members.score(cx, member)? {
        None if members.len() > 0 => Err(error::fixed("ERR could not decode requested zset member")),
        score => Ok(score.map(Position::of_score)),
    }
}

impl Search<'_> {
    /// Reads an option that all searches have, and returns the words after it.
    fn take_option<'w>(&mut self, name: &[u8], values: &'w [Bytes]) -> Result<&'w [Bytes], Error> {
        if is(name, "asc") {
            self.from = Some(End::First);
        } else if is(name, "desc") {
            self.from = Some(End::Last);
        } else if is(name, "any") {
            self.takes_any = true;
        } else if is(name, "withdist") {
            self.with_distance = true;
        } else if is(name, "withhash") {
            self.with_score = true;
        } else if is(name, "withcoord") {
            self.with_position = true;
        } else if let [count, rest @ ..] = values
            && is(name, "count")
        {
            let count @ 1.. = number::integer(count)? else { return Err(error::fixed("ERR COUNT must be > 0")) };
            self.count = Some(count as usize);
            return Ok(rest);
        } else {
            return Err(error::SYNTAX);
        }
        Ok(values)
    }

    /// The number of items that follow each member in the reply.
    fn details(&self) -> usize {
        usize::from(self.with_distance) + usize::from(self.with_score) + usize::from(self.with_position)
    }

    fn check_target(&self, subject: &str) -> Result<(), Error> {
        if self.target.is_some() && self.details() > 0 {
            return Err(Error::new(format!(
                "ERR {subject} is not compatible with WITHDIST, WITHHASH and WITHCOORD options"
            )));
        }
        Ok(())
    }

    fn run(&self, cx: &mut CommandContext<'_>, members: &Members, event: Event) -> Result<Reply, Error> {
        if self.takes_any && self.count.is_none() {
            return Err(error::fixed("ERR the ANY argument requires COUNT argument"));
        }
        let mut matches = self.find(cx, members)?;
        self.sort_and_limit(cx, &mut matches)?;
        let Some(target) = self.target else { return self.reply(cx, &matches) };
        let scored = matches
            .into_iter()
            .map(|found| (found.member, if self.stores_distances { found.distance } else { found.score }));
        store(cx, target, scored.collect(), event)
    }

    fn find<'t>(&self, cx: &mut CommandContext<'_>, members: &'t Members) -> Result<Vec<Match<'t>>, Error> {
        let (Some(centre), Some((shape, unit_m))) = (self.centre, self.shape) else { return Ok(Vec::new()) };
        let area = Area::new(centre, shape);
        let scores = area.scores();
        cx.spend(2 * LOOKUP_STEPS * scores.len() as u64)?;

        let ranks = Vec::from_iter(
            scores.into_iter().map(|range| members.rank(range.start, b"")..members.rank(range.end, b"")),
        );
        if !self.takes_any {
            // Without ANY, every candidate is examined. Announce that work, so that an attempt which is too short for
            // it ends now.
            cx.expect(ranks.iter().map(|ranks| CANDIDATE_STEPS * ranks.len() as u64).sum())?;
        }

        let mut matches = Vec::new();
        let occupied = ranks.into_iter().filter(|ranks| !ranks.is_empty());
        for (member, score) in occupied.flat_map(|ranks| members.walk(ranks, End::First)) {
            if !area.may_contain(score) {
                cx.spend(CANDIDATE_STEPS)?;
                continue;
            }

            cx.spend(CANDIDATE_STEPS + DISTANCE_STEPS)?;
            if let Some(distance_m) = area.distance_m(Position::of_score(score)) {
                matches.push(Match { member, score, distance: distance_m / unit_m });
            }
            if self.takes_any && self.count == Some(matches.len()) {
                break;
            }
        }
        Ok(matches)
    }

    fn sort_and_limit(&self, cx: &mut CommandContext<'_>, matches: &mut Vec<Match<'_>>) -> Result<(), Error> {
        // COUNT without ANY asks for the nearest members, so it needs sorting even without ASC or DESC.
        if self.from.is_none() && (self.count.is_none() || self.takes_any) {
            return Ok(());
        }

        let sign = if self.from == Some(End::Last) { -1.0 } else { 1.0 };
        let order = |one: &Match<'_>, other: &Match<'_>| (sign * one.distance).total_cmp(&(sign * other.distance));
        let kept = matches.len().min(self.count.unwrap_or(usize::MAX));
        cx.spend((matches.len() + kept * kept.max(1).ilog2() as usize / 2) as u64)?;

        if kept < matches.len() {
            // Drop the members beyond the last one that is kept, so that few need sorting. All at that same distance
            // stay for now and keep their order, so that a larger COUNT only extends the reply.
            let mut distances = Vec::from_iter(matches.iter().map(|found| sign * found.distance));
            let (_, last, _) = distances.select_nth_unstable_by(kept - 1, f64::total_cmp);
            matches.retain(|found| sign * found.distance <= *last);
        }

        matches.sort_by(order);
        matches.truncate(kept);
        Ok(())
    }

    fn reply(&self, cx: &mut CommandContext<'_>, matches: &[Match<'_>]) -> Result<Reply, Error> {
        if self.with_position {
            cx.spend(POSITION_STEPS * matches.len() as u64)?;
        }

        let mut items = Items::new(cx);
        for found in matches {
            if self.details() > 0 {
                items.nest(1 + self.details());
            }
            items.bulk(cx, found.member)?;
            if self.with_distance {
                items.bulk(cx, &words::distance(found.distance))?;
            }
            if self.with_score {
                cx.spend_reply(words::NUMBER_BYTES)?;
                items.push(&Reply::Number(found.score as i64));
            }
            if self.with_position {
                words::push_position(cx, &mut items, Position::of_score(found.score))?;
            }
        }
        Ok(items.into_array())
    }
}
