//! Positions, shapes and distances in requests and replies.

use super::grid::{Position, Shape};
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::items::Items;
use crate::number;
use crate::reply::Reply;
use crate::spec::is;
use smallvec::SmallVec;

/// The size of a number in a reply, roughly.
pub(super) const NUMBER_BYTES: usize = 20;

pub(super) fn position(longitude: &[u8], latitude: &[u8]) -> Result<Position, Error> {
    let longitude = number::double(longitude)?;
    let latitude = number::double(latitude)?;
    Position::new(longitude, latitude)
        .ok_or_else(|| Error::new(format!("ERR invalid longitude,latitude pair {longitude:.6},{latitude:.6}")))
}

/// The metres in a unit. The mile is rounded as in Redis.
pub(super) fn unit_m(word: &[u8]) -> Result<f64, Error> {
    let units = [("m", 1.0), ("km", 1000.0), ("ft", 0.3048), ("mi", 1609.34)];
    let found = units.into_iter().find_map(|(name, metres)| is(word, name).then_some(metres));
    found.ok_or(error::fixed("ERR unsupported unit provided. please use M, KM, FT, MI"))
}

fn length(word: &[u8], name: &str) -> Result<f64, Error> {
    number::double(word).map_err(|_| Error::new(format!("ERR need numeric {name}")))
}

/// A circle, and the metres in its unit.
pub(super) fn circle(radius: &[u8], unit: &[u8]) -> Result<(Shape, f64), Error> {
    let radius = length(radius, "radius")?;
    if radius < 0.0 {
        return Err(error::fixed("ERR radius cannot be negative"));
    }
    unit_m(unit).map(|unit_m| (Shape::Circle { radius_m: radius * unit_m }, unit_m))
}

/// A box, and the metres in its unit.
pub(super) fn rectangle(width: &[u8], height: &[u8], unit: &[u8]) -> Result<(Shape, f64), Error> {
    let width = length(width, "width")?;
    let height = length(height, "height")?;
    if width < 0.0 || height < 0.0 {
        return Err(error::fixed("ERR height or width cannot be negative"));
    }
    unit_m(unit).map(|unit_m| (Shape::Box { width_m: width * unit_m, height_m: height * unit_m }, unit_m))
}

/// A distance with four decimals. `format!` would take longer than computing the distance.
pub(super) fn distance(value: f64) -> SmallVec<u8, 16> {
    let scaled = (value * 10_000.0).round_ties_even() as u64;
    let mut text = SmallVec::from(itoa::Buffer::new().format(scaled / 10_000).as_bytes());
    text.push(b'.');
    text.extend([1000, 100, 10, 1].map(|unit| b'0' + (scaled / unit % 10) as u8));
    text
}

pub(super) fn push_position(cx: &mut CommandContext<'_>, items: &mut Items, position: Position) -> Result<(), Error> {
    cx.spend_reply(2 * NUMBER_BYTES)?;
    items.nest(2);
    items.push(&Reply::Double(position.longitude));
    items.push(&Reply::Double(position.latitude));
    Ok(())
}
