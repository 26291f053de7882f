//! A trace as an SVG picture: time runs downwards, messages are arrows, syncs are bars.
//!
//! Each moment has its own height. Long pauses are shortened, so that short steps stay readable.
//!
//! Not here: what is shown ([`super::scene`]).

use super::scene::{Event, Kind, Scene};
use std::collections::{BTreeMap, BTreeSet};
use synod_command::text::escape;
use synod_gateway::trace::joined::Micros;

/// Pixels.
const LANE_WIDTH: f64 = 190.0;
const MARGIN: f64 = 80.0;
const TOP: f64 = 50.0;
/// Height between two moments, and its growth with each power of ten of the time between them.
const STEP: f64 = 15.0;
const STEP_GROWTH: f64 = 4.0;

const STYLE: &str = "\
svg { font: 12px system-ui, sans-serif; background: #fff; color: #222 }
@media (prefers-color-scheme: dark) { svg { background: #16181c; color: #ddd } }
text { fill: currentColor } .lane { stroke: currentColor; opacity: .35 } .message { stroke: #2f6fde } .head { fill: #2f6fde }
.lost { stroke: #d33; stroke-dasharray: 5 4 } .cross { fill: #d33 } .sync { fill: #d98b1f } .time, .note { opacity: .7 }";

/// The picture as a file.
pub(super) fn picture(scene: &Scene, title: &str) -> String {
    let heights = heights(&scene.events);
    let bottom = heights.values().copied().fold(TOP, f64::max) + 30.0;
    let width = MARGIN + LANE_WIDTH * (scene.nodes.len() + 1) as f64;
    let height = if scene.incomplete.is_some() { bottom + 30.0 } else { bottom };

    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" role=\"img\">\n\
         <title>{}</title>\n<style>{STYLE}</style>\n\
         <defs><marker id=\"head\" viewBox=\"0 0 8 8\" refX=\"8\" refY=\"4\" markerWidth=\"8\" markerHeight=\"8\" \
         orient=\"auto\"><path class=\"head\" d=\"M0 0 8 4 0 8z\"/></marker></defs>\n",
        escape::xml(title)
    );

    for (lane, name) in scene.lanes().iter().enumerate() {
        let x = place(lane);
        svg += &format!("<text x=\"{x}\" y=\"20\" text-anchor=\"middle\">{}</text>", escape::xml(name));
        svg += &format!("<line class=\"lane\" x1=\"{x}\" y1=\"30\" x2=\"{x}\" y2=\"{bottom}\"/>\n");
    }

    let begin_us = scene.begin_us();
    let moments: BTreeSet<Micros> = scene.events.iter().map(|event| event.from_us).collect();
    for moment in moments {
        let ms = (moment - begin_us) as f64 / 1e3;
        let height = heights[&moment];
        svg += &format!("<text class=\"time\" x=\"4\" y=\"{height:.0}\">{ms:.2} ms</text>\n");
    }

    for event in &scene.events {
        let height = |at_us: Micros| heights.get(&at_us).copied().unwrap_or(TOP);
        let ms = (event.from_us - begin_us) as f64 / 1e3;
        svg += &draw(event, height(event.from_us), height(event.to_us), ms);
    }

    if let Some(incomplete) = &scene.incomplete {
        svg += &format!("<text x=\"4\" y=\"{:.0}\">{}</text>\n", bottom + 20.0, escape::xml(incomplete));
    }
    svg + "</svg>\n"
}

/// Draws one event, from height `top` to `bottom`. `ms` is its time, for the tooltip.
fn draw(event: &Event, top: f64, bottom: f64, ms: f64) -> String {
    let from = place(event.from);
    let to = place(event.to);
    let label = escape::xml(&event.label);
    let why = event.why.as_ref().map(|(_, why)| format!(". {}", escape::xml(why)));
    let time = format!("<title>{ms:.3} ms: {label}{}</title>", why.unwrap_or_default());

    match event.kind {
        Kind::Sync => {
            let x = from - 4.0;
            let height = (bottom - top).max(3.0);
            let beside = from + 8.0;
            let middle = top.midpoint(bottom) + 4.0;
            format!(
                "<rect class=\"sync\" x=\"{x}\" y=\"{top:.0}\" width=\"8\" height=\"{height:.0}\">{time}</rect>\
                 <text class=\"time\" x=\"{beside}\" y=\"{middle:.0}\">{label}</text>\n"
            )
        }
        Kind::Note => {
            let x = from + 8.0;
            format!("<text class=\"note\" x=\"{x}\" y=\"{top:.0}\">{label}</text>\n")
        }
        Kind::Message | Kind::Lost => {
            // A lost message ends half-way.
            let (class, end, end_top, head) = match event.kind {
                Kind::Lost => ("lost", from.midpoint(to), top + 8.0, ""),
                _ => ("message", to, bottom, " marker-end=\"url(#head)\""),
            };
            let cross = match event.kind {
                Kind::Lost => format!("<text class=\"cross\" x=\"{end}\" y=\"{:.0}\">✕</text>", end_top + 4.0),
                _ => String::new(),
            };

            // Labels are beside the sender, where fewer lines cross.
            let (x, anchor) = if from < to { (from + 10.0, "start") } else { (from - 10.0, "end") };
            format!(
                "<g>{time}<line class=\"{class}\" x1=\"{from}\" y1=\"{top:.0}\" x2=\"{end}\" y2=\"{end_top:.0}\"{head}/>{cross}\
                 <text x=\"{x}\" y=\"{:.0}\" text-anchor=\"{anchor}\">{label}</text></g>\n",
                top - 3.0
            )
        }
    }
}

/// The middle of a lane.
fn place(lane: usize) -> f64 {
    MARGIN + LANE_WIDTH * (lane as f64 + 0.4)
}

/// The vertical position of each moment. Gaps grow only logarithmically with time, so that short steps stay readable.
fn heights(events: &[Event]) -> BTreeMap<Micros, f64> {
    let mut moments: Vec<Micros> = events.iter().flat_map(|event| [event.from_us, event.to_us]).collect();
    moments.sort_unstable();
    moments.dedup();

    let mut height = TOP;
    let mut before = moments.first().copied().unwrap_or_default();
    let heights = moments.into_iter().map(|moment| {
        if moment > before {
            height += STEP + STEP_GROWTH * ((moment - before) as f64).log10();
            before = moment;
        }
        (moment, height)
    });
    heights.collect()
}
