//! Draws a contradiction as text or SVG: one row for each operation, with time from left to right, not to scale.

use super::verdict::Violation;
use crate::history::{End, Function, Operation};
use serde_json::Value;
use std::fmt::{self, Write};
use synod_command::text::escape;

/// Rows shown. Further operations are only counted.
const ROWS_MAX: usize = 40;
/// Width of the text timeline, in columns.
const COLUMNS: usize = 60;
/// Longest value shown, in characters.
const VALUE_CHARS_MAX: usize = 40;

/// One operation's bar. `from` and `to` are ranks among all times in the picture.
struct Row<'a> {
    operation: &'a Operation,
    needed: bool,
    from: usize,
    to: Option<usize>,
}

struct Picture<'a> {
    rows: Vec<Row<'a>>,
    moments: usize,
    left_out: usize,
}

impl<'a> Picture<'a> {
    fn new(violation: &'a Violation) -> Picture<'a> {
        let needed = violation.needed.iter().map(|operation| (operation, true));
        let other_writes = violation.other_writes.iter().map(|operation| (operation, false));
        let mut shown: Vec<_> = needed.chain(other_writes).collect();
        let left_out = shown.len().saturating_sub(ROWS_MAX);
        shown.truncate(ROWS_MAX);
        shown.sort_by_key(|(operation, _)| operation.invoked);

        // The picture is not to scale: a time is drawn at its rank among all times.
        let mut moments: Vec<u64> =
            shown.iter().flat_map(|(operation, _)| [Some(operation.invoked), ended(operation)]).flatten().collect();
        moments.sort_unstable();
        moments.dedup();

        let rank = |time| moments.partition_point(|moment| *moment < time);
        let rows = shown
            .iter()
            .map(|(operation, needed)| Row {
                operation,
                needed: *needed,
                from: rank(operation.invoked),
                to: ended(operation).map(rank),
            })
            .collect();
        Picture { rows, moments: moments.len(), left_out }
    }
}

fn ended(operation: &Operation) -> Option<u64> {
    match operation.end {
        End::Ok { time, .. } => Some(time),
        End::Fail | End::Unknown => None,
    }
}

impl Violation {
    /// The contradiction as an SVG image.
    pub fn svg(&self) -> String {
        svg(self)
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let needed = self.needed.len();
        let all = self.operations;

        match &self.why {
            Some(why) if self.key.is_null() => writeln!(f, "{why}:")?,
            Some(why) => writeln!(f, "key {}: {why}:", short_value(&self.key))?,
            None => {
                writeln!(f, "key {}: {needed} of its {all} operations contradict each other:", short_value(&self.key))?;
            }
        }

        text(self, f)?;
        if !self.minimal {
            writeln!(f, " (there was no time to make this group smaller)")?;
        }
        Ok(())
    }
}

/// The text timeline of a violation.
fn text(violation: &Violation, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    let picture = Picture::new(violation);
    let width = (COLUMNS / picture.moments.max(1)).clamp(1, 6);
    let columns = picture.moments * width + 2;
    let label = |row: &Row<'_>| format!("process {}", row.operation.process);
    let margin = picture.rows.iter().map(|row| label(row).len()).max().unwrap_or(0);

    for row in &picture.rows {
        let mut bar = " ".repeat(row.from * width);
        let length = row.to.map_or(columns, |to| to * width + 1) - bar.len();
        bar.push('|');
        bar.push_str(&"-".repeat(length.saturating_sub(2)));
        bar.push(if row.to.is_some() { '|' } else { '>' });

        let mark = if row.needed { ' ' } else { '?' };
        writeln!(f, " {mark}{:margin$}  {bar:columns$} {}", label(row), describe(row.operation))?;
    }

    if picture.rows.iter().any(|row| !row.needed) {
        writeln!(f, " ? marks writes of these values that cannot explain it, whenever they took effect")?;
    }
    if picture.left_out > 0 {
        writeln!(f, " and {} more", picture.left_out)?;
    }
    Ok(())
}

/// The picture of a violation as SVG.
fn svg(violation: &Violation) -> String {
    const ROW: usize = 26;
    const STEP: usize = 40;

    let picture = Picture::new(violation);
    let bars = picture.moments * STEP + 20;
    let width = 120 + bars + 520;
    let height = 60 + picture.rows.len() * ROW;

    let mut out = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width}\" height=\"{height}\" font-family=\"monospace\" \
         font-size=\"13\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n\
         <text x=\"10\" y=\"24\">{}</text>\n",
        escape::xml(&format!("key {}: these operations contradict each other", short_value(&violation.key)))
    );

    for (row, at) in picture.rows.iter().zip(0..) {
        let y = 40 + at * ROW;
        let x = 120 + row.from * STEP;
        let length = row.to.map_or(120 + bars, |to| 120 + to * STEP) - x;
        let fill = if row.needed { "#9ecae1" } else { "#dddddd" };
        let dash = if row.to.is_some() { "" } else { " stroke-dasharray=\"4\"" };
        let text = escape::xml(&describe(row.operation));

        // Writing into a string cannot fail.
        let _ = write!(
            out,
            "<text x=\"10\" y=\"{0}\">process {1}</text>\n\
             <rect x=\"{x}\" y=\"{y}\" width=\"{2}\" height=\"18\" fill=\"{fill}\" stroke=\"#333333\"{dash}/>\n\
             <text x=\"{3}\" y=\"{0}\">{text}</text>\n",
            y + 14,
            row.operation.process,
            length.max(8),
            130 + bars,
        );
    }

    out.push_str("</svg>\n");
    out
}

/// An operation with its result and times, as in `get = "a"  [10 .. 20]`.
fn describe(operation: &Operation) -> String {
    let argument = &operation.argument;
    let what = match operation.function {
        Function::Put => format!("put {}", short_value(argument)),
        Function::Get => "get".to_owned(),
        Function::Delete => "delete".to_owned(),
        Function::Cas => match argument.as_array().map(Vec::as_slice) {
            Some([expected, new]) => format!("cas {} to {}", short_value(expected), short_value(new)),
            _ => format!("cas {}", short_value(argument)),
        },
        Function::Txn | Function::DeletePrefix | Function::Range | Function::Watch => {
            format!("{} {}", operation.function.name(), short_value(argument))
        }
    };

    match &operation.end {
        End::Ok { value, time, place } => {
            let result = match operation.function {
                Function::Put => "ok".to_owned(),
                _ => short_value(value),
            };
            let place = place.map_or_else(String::new, |place| format!("  slot {}", place.slot));
            format!("{what} = {result}  [{} .. {time}]{place}", operation.invoked)
        }
        End::Fail => format!("{what} failed  [{} ..]", operation.invoked),
        End::Unknown => format!("{what} = ?  [{} ..]", operation.invoked),
    }
}

/// A value as JSON, truncated to `VALUE_CHARS_MAX`.
pub(super) fn short_value(value: &Value) -> String {
    let text = escape::json(value);
    match text.char_indices().nth(VALUE_CHARS_MAX) {
        Some((end, _)) => format!("{}..", &text[..end]),
        None => text,
    }
}
