//! The end of a run as a Mermaid sequence diagram: nodes and clients are participants, messages are arrows, everything
//! else is a note.
//!
//! The length is bounded, so that a diagram fits on a page.
//!
//! Not here: Mermaid's syntax ([`synod_command::diagram`]).

use super::narrate;
use super::transcript::{Line, LineKind, Transit};
use crate::network::Host;
use crate::shrink::SmallestRun;
use std::collections::BTreeSet;
use synod_command::diagram::Diagram;

/// Largest number of arrows and notes in a diagram.
pub(crate) const SCENES_MAX: usize = 40;
/// Longest text, characters.
const TEXT_MAX: usize = 90;
/// Approximate line length of a long note, characters.
const NOTE_WIDTH: usize = 60;

impl SmallestRun {
    /// A diagram of the end of the run, which is where it fails.
    pub fn mermaid(&self) -> String {
        diagram(&self.transcript.lines(), narrate::why(self.violation.rule))
    }
}

/// A diagram of the last important lines of a transcript. `why`: the explanation shown with the violation.
pub(crate) fn diagram(lines: &[Line], why: &str) -> String {
    let important: Vec<&Line> = lines.iter().filter(|line| matters(&line.scene)).collect();
    let shown = &important[important.len().saturating_sub(SCENES_MAX)..];
    let left_out = important.len() - shown.len();

    let ends: BTreeSet<Host> = shown.iter().flat_map(|line| ends_of(&line.scene)).collect();
    let mut out = Diagram::default();
    // Clients are on the left of the nodes.
    let (clients, nodes): (Vec<Host>, Vec<Host>) = ends.iter().partition(|end| matches!(end, Host::Client(_)));
    let columns: Vec<Host> = clients.into_iter().chain(nodes).collect();
    for end in &columns {
        out.participant(end, None);
    }

    let across = match (columns.first(), columns.last()) {
        (Some(first), Some(last)) if first != last => format!("{first},{last}"),
        (Some(only), _) => only.to_string(),
        _ => return out.finish(),
    };

    if left_out > 0 {
        out.note(&across, &[format!("{left_out} earlier lines are left out")]);
    }
    for line in shown {
        scene(&mut out, &line.scene, &across, why);
    }
    out.finish()
}

fn scene(out: &mut Diagram, scene: &LineKind, across: &str, why: &str) {
    match scene {
        LineKind::Message { from, to, text, way } => match way {
            Transit::Arrived(_) => out.message(from, to, &shortened(text)),
            Transit::Lost(reason) => out.lost(from, to, &format!("{} ({reason})", shortened(text))),
        },
        LineKind::Event { host: Some(host), text } | LineKind::Detail { host, text } => {
            out.note(host, &folded(&shortened(text)));
        }
        LineKind::Event { host: None, text } => out.note(across, &folded(&shortened(text))),
        LineKind::Violation { text } => out.note(across, &[folded(&format!("VIOLATION {text}")), folded(why)].concat()),
    }
}

/// Details such as syncs are left out: the messages around them show as much.
fn matters(scene: &LineKind) -> bool {
    !matches!(scene, LineKind::Detail { .. })
}

fn ends_of(scene: &LineKind) -> Vec<Host> {
    match scene {
        LineKind::Message { from, to, .. } => vec![*from, *to],
        LineKind::Event { host, .. } => host.iter().copied().collect(),
        LineKind::Detail { host, .. } => vec![*host],
        LineKind::Violation { .. } => Vec::new(),
    }
}

/// The text, cut to [`TEXT_MAX`].
fn shortened(text: &str) -> String {
    match text.char_indices().nth(TEXT_MAX) {
        Some((at, _)) => format!("{}…", &text[..at]),
        None => text.into(),
    }
}

/// The text of a note, in several lines.
fn folded(text: &str) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let last = lines.last_mut().expect("it begins with one");
        if !last.is_empty() && last.chars().count() + word.chars().count() >= NOTE_WIDTH {
            lines.push(word.into());
        } else {
            if !last.is_empty() {
                last.push(' ');
            }
            last.push_str(word);
        }
    }
    lines
}

#[cfg(test)]
mod tests;
