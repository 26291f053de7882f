//! A trace as text: a column for each lane, and a line for each event.
//!
//! Not here: what is shown ([`super::scene`]).

use super::scene::{Event, Kind, Scene};
use std::collections::BTreeSet;

/// Width of the times.
const TIME_WIDTH: usize = 10;
/// Width of all lanes together, which leaves half of 80 columns for the labels.
const LANES_WIDTH: usize = 40;
/// Narrowest and widest lane.
const LANE_WIDTH: (usize, usize) = (4, 9);

/// The lines of the picture, with times in milliseconds since its start.
pub(super) fn lines(scene: &Scene) -> Vec<String> {
    let lanes = scene.nodes.len() + 1;
    let width = (LANES_WIDTH / lanes).clamp(LANE_WIDTH.0, LANE_WIDTH.1);

    let names = scene.lanes();
    let short_names = ["cl".into()].into_iter().chain(scene.nodes.iter().map(ToString::to_string));
    let names = names.into_iter().zip(short_names).map(|(name, short)| {
        let name = if width > "clients".len() { name } else { short };
        format!("{name:^width$}")
    });
    let mut lines = vec![format!("{:>TIME_WIDTH$}  {}", "ms", names.collect::<String>()).trim_end().to_owned()];

    let from_us = scene.begin_us();
    for event in &scene.events {
        let ms = (event.shown_us() - from_us) as f64 / 1e3;
        let label: String = event.label.chars().filter(|char| !char.is_control()).collect();
        lines.push(format!("{ms:>TIME_WIDTH$.3}  {}  {label}", row(event, lanes, width)));
    }

    if let Some(incomplete) = &scene.incomplete {
        lines.extend([String::new(), incomplete.clone()]);
    }
    lines
}

/// For each kind of message, its first one: what it means, and why it was safe to send.
pub(super) fn reasons(scene: &Scene) -> Vec<String> {
    let mut kinds = BTreeSet::new();
    let reasons = scene.events.iter().filter_map(|event| event.why.as_ref());
    let first = reasons.filter(|(kind, _)| kinds.insert(kind.clone()));
    first.map(|(kind, why)| format!("{kind}: {why}")).collect()
}

/// The lanes, with an event on or between them.
fn row(event: &Event, lanes: usize, width: usize) -> String {
    let place = |lane: usize| lane * width + width / 2;
    let mut row = vec![' '; lanes * width];
    for lane in 0..lanes {
        row[place(lane)] = '│';
    }

    let from = place(event.from);
    let to = place(event.to);
    match event.kind {
        Kind::Sync => row[from] = '█',
        Kind::Note => row[from] = '*',
        Kind::Message | Kind::Lost => {
            let (tail, head) = if from < to { ('├', '▶') } else { ('┤', '◀') };
            // A lost message ends between the lanes.
            let (end, head) = match event.kind {
                Kind::Lost => (from.midpoint(to), 'x'),
                _ => (to, head),
            };
            row[from.min(end)..=from.max(end)].fill('─');
            row[from] = tail;
            row[end] = head;
        }
    }

    row.into_iter().collect()
}
