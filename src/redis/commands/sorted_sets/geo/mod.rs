//! Geospatial indexes, which are sorted sets whose scores encode positions ([`grid`]). This file has the commands on single
//! members, and [`search`] those on areas.

mod grid;
mod search;
mod words;

use super::{AddOptions, Members, add_scored};
use crate::commands::common::SCORE_STEPS;
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::items::Items;
use crate::reply::Reply;
use crate::spec::{DENY_OOM, Keys, ONE_KEY, READ, Spec, WRITE, is, spec};
use bytes::Bytes;
use grid::Position;
use search::{georadius, georadiusbymember};

/// Steps for parsing or printing a position.
const POSITION_STEPS: u64 = 2 * SCORE_STEPS;

#[rustfmt::skip]
pub(in crate::commands) static COMMANDS: &[Spec] = &[
    spec("geoadd key [NX|XX] [CH] (longitude latitude member)...", -5, WRITE | DENY_OOM, ONE_KEY, geoadd, "Adds members or changes their positions"),
    spec("geodist key member other-member [M|KM|FT|MI]", -4, READ, ONE_KEY, geodist, "Returns the distance between two members"),
    spec("geohash key [member...]", -2, READ, ONE_KEY, geohash, "Returns the positions of members as geohashes"),
    spec("geopos key [member...]", -2, READ, ONE_KEY, geopos, "Returns the longitudes and latitudes of members"),
    spec("georadius key longitude latitude radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [ASC|DESC] [COUNT count [ANY]] [STORE target-key|STOREDIST target-key]", -6, WRITE | DENY_OOM, Keys::Radius(6), |cx, args| georadius(cx, args, true), "Returns or stores the members near a position"),
    spec("georadius_ro key longitude latitude radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [ASC|DESC] [COUNT count [ANY]]", -6, READ, ONE_KEY, |cx, args| georadius(cx, args, false), "Returns the members near a position"),
    spec("georadiusbymember key member radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [ASC|DESC] [COUNT count [ANY]] [STORE target-key|STOREDIST target-key]", -5, WRITE | DENY_OOM, Keys::Radius(5), |cx, args| georadiusbymember(cx, args, true), "Returns or stores the members near a member"),
    spec("georadiusbymember_ro key member radius (M|KM|FT|MI) [WITHCOORD] [WITHDIST] [WITHHASH] [ASC|DESC] [COUNT count [ANY]]", -5, READ, ONE_KEY, |cx, args| georadiusbymember(cx, args, false), "Returns the members near a member"),
    spec("geosearch key (FROMMEMBER member|FROMLONLAT longitude latitude) (BYRADIUS radius|BYBOX width height) (M|KM|FT|MI) [ASC|DESC] [COUNT count [ANY]] [WITHCOORD] [WITHDIST] [WITHHASH]", -7, READ, ONE_KEY, |cx, args| search::geosearch(cx, args, None), "Returns the members in a circle or box"),
    spec("geosearchstore target-key source-key (FROMMEMBER member|FROMLONLAT longitude latitude) (BYRADIUS radius|BYBOX width height) (M|KM|FT|MI) [ASC|DESC] [COUNT count [ANY]] [STOREDIST]", -8, WRITE | DENY_OOM, Keys::Into { target: 1, first: 2, last: 2 }, |cx, args| search::geosearch(cx, &args[1..], Some(&args[0])), "Stores the members in a circle or box"),
];

fn geoadd(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let mut options = AddOptions::default();
    let mut rest = &args[1..];
    while let Some(word) = rest.first() {
        if is(word, "nx") {
            options.only_new = true;
        } else if is(word, "xx") {
            options.only_existing = true;
        } else if is(word, "ch") {
            options.counts_changes = true;
        } else {
            break;
        }
        rest = &rest[1..];
    }

    let (places @ [_, ..], []) = rest.as_chunks() else { return Err(error::SYNTAX) };
    if options.only_new && options.only_existing {
        return Err(error::SYNTAX);
    }

    cx.spend(POSITION_STEPS * places.len() as u64)?;
    let mut given = Vec::with_capacity(places.len());
    for [longitude, latitude, member] in places {
        given.push((&member[..], words::position(longitude, latitude)?.score()));
    }
    add_scored(cx, &args[0], &options, &mut given)
}

fn geodist(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let unit_m = match &args[3..] {
        [] => 1.0,
        [unit] => words::unit_m(unit)?,
        _ => return Err(error::SYNTAX),
    };
    let (_, members) = Members::open(cx, &args[0])?;
    let (Some(one), Some(other)) = (members.score(cx, &args[1])?, members.score(cx, &args[2])?) else {
        return Ok(Reply::Null);
    };
    let distance_m = Position::of_score(one).distance_m(Position::of_score(other));
    Ok(Reply::copy(&words::distance(distance_m / unit_m)))
}

fn geohash(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    each_position(cx, args, &Reply::Null, |cx, items, position| items.bulk(cx, &position.geohash()))
}

fn geopos(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    cx.spend(POSITION_STEPS * (args.len() as u64 - 1))?;
    each_position(cx, args, &Reply::NullArray, words::push_position)
}

/// An array with one item for each member that `args` names after the key.
fn each_position(
    cx: &mut CommandContext<'_>,
    args: &[Bytes],
    absent: &Reply,
    push: impl Fn(&mut CommandContext<'_>, &mut Items, Position) -> Result<(), Error>,
) -> Result<Reply, Error> {
    let (_, members) = Members::open(cx, &args[0])?;
    let mut items = Items::new(cx);
    for member in &args[1..] {
        match members.score(cx, member)? {
            Some(score) => push(cx, &mut items, Position::of_score(score))?,
            None => items.push(absent),
        }
    }
    Ok(items.into_array())
}
