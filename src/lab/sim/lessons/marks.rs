//! Finds the decisive steps of a lesson in a transcript.
//!
//! A step is a pattern and a note. A pattern describes how a line begins, without its time and with single spaces:
//!
//! | in a pattern | matches |
//! |---|---|
//! | `*` | any text |
//! | `$name` | a node, ballot or number. A name has one value in all steps and notes, and no two names share a value |
//! | `a \| b` | either pattern |
//!
//! Steps must occur in their order. They are searched from the violation backwards, so it decides which node and slot the
//! story is about, and each step takes the latest line that fits.

use crate::sim::transcript::{Line, LineKind, Transit};

/// A pattern, and the note for the line that it matches.
pub(super) type Step = (&'static str, &'static str);

/// A decisive line of a transcript.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mark {
    /// Index of the line.
    pub line: usize,
    /// Why it matters.
    pub note: String,
}

/// Names and their values.
type Values<'a> = Vec<(&'static str, &'a str)>;

/// One mark for each step, or none if a step is missing.
pub(super) fn marks(steps: &[Step], lines: &[Line]) -> Vec<Mark> {
    let texts: Vec<String> = lines.iter().map(plain).collect();
    let mut values = Values::new();
    let places = place(steps, &texts, &mut values).unwrap_or_default();
    let mark = |(line, (_, note)): (usize, &Step)| Mark { line, note: filled(note, &values) };
    places.into_iter().zip(steps).map(mark).collect()
}

/// The line of each step.
fn place<'a>(steps: &[Step], texts: &'a [String], values: &mut Values<'a>) -> Option<Vec<usize>> {
    let Some(((patterns, _), earlier)) = steps.split_last() else {
        return Some(Vec::new());
    };
    let known = values.len();
    for (line, text) in texts.iter().enumerate().rev() {
        if !patterns.split(" | ").any(|pattern| matches(pattern, text, values)) {
            continue;
        }
        if let Some(mut places) = place(earlier, &texts[..line], values) {
            places.push(line);
            return Some(places);
        }
        if values.len() == known {
            break; // an earlier line helps only if it gives the names other values
        }
        values.truncate(known);
    }
    None
}

fn plain(line: &Line) -> String {
    match &line.scene {
        LineKind::Message { from, to, text, way } => match way {
            Transit::Arrived(_) => format!("{from} -> {to} {text}"),
            Transit::Lost(_) => format!("{from} -x {to} {text}"),
        },
        LineKind::Event { host: Some(host), text } | LineKind::Detail { host, text } => format!("{host} {text}"),
        LineKind::Event { host: None, text } => text.clone(),
        LineKind::Violation { text } => format!("VIOLATION {text}"),
    }
}

/// Whether `text` begins as `pattern` says. Only a match adds to `values`.
fn matches<'a>(pattern: &'static str, text: &'a str, values: &mut Values<'a>) -> bool {
    let (literal, pattern) = pattern.split_at(pattern.find(['*', '$']).unwrap_or(pattern.len()));
    let Some(text) = text.strip_prefix(literal) else {
        return false;
    };
    if let Some(pattern) = pattern.strip_prefix('*') {
        let mut starts = text.char_indices().map(|(at, _)| at).chain([text.len()]);
        return starts.any(|at| matches(pattern, &text[at..], values));
    }
    let Some(pattern) = pattern.strip_prefix('$') else {
        return true;
    };
    let ((name, pattern), (value, text)) = (split_name(pattern), split_value(text));
    match values.iter().find(|(known, of)| *known == name || *of == value) {
        Some(known) => *known == (name, value) && matches(pattern, text, values),
        None => {
            values.push((name, value));
            let is_match = !value.is_empty() && matches(pattern, text, values);
            if !is_match {
                values.pop();
            }
            is_match
        }
    }
}

fn split_name(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_lowercase()).unwrap_or(text.len()))
}

/// Splits after `n2`, `17` or `3:1.2`, but before the punctuation that follows.
fn split_value(text: &str) -> (&str, &str) {
    let is_part = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | ':');
    let word = &text[..text.find(|c| !is_part(c)).unwrap_or(text.len())];
    let word = word.split("..").next().unwrap_or(word);
    text.split_at(word.trim_end_matches(['.', ':']).len())
}

/// A note with the values in place of their names.
fn filled(note: &str, values: &Values<'_>) -> String {
    let mut parts = note.split('$');
    let first = parts.next().unwrap_or_default().to_string();
    parts.map(split_name).fold(first, |text, (name, rest)| {
        let value = values.iter().find(|(known, _)| *known == name);
        text + value.map_or("?", |(_, value)| value) + rest
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::time::Time;

    fn marked(steps: &[Step], texts: &[&str]) -> Vec<(usize, String)> {
        let line = |text: &&str| Line { at: Time::ZERO, scene: LineKind::Event { host: None, text: text.to_string() } };
        let lines: Vec<Line> = texts.iter().map(line).collect();
        let marks = marks(steps, &lines).into_iter();
        marks.map(|mark| (mark.line, mark.note)).collect()
    }

    #[test]
    fn the_last_step_decides_which_lines_the_earlier_ones_take() {
        let steps = [
            ("$other has *slot $slot at $ballot", "$other first, at $ballot."),
            ("$node has *slot $slot at | $node has learned slot $slot", "then $node"),
            ("$node fails in slot $slot", "the end"),
        ];
        let texts = [
            "n2 has slot 3 at 2:1.2: a, slot 4 at 1.1",
            "n1 has slot 3 at 1.1",
            "n1 has learned slot 3",
            "n1 has slot 31 at 1.1",
            "n3 has slot 3 at 5.3",
            "n1 fails in slot 3.",
        ];
        let expected = [(0, "n2 first, at 2:1.2."), (2, "then n1"), (5, "the end")];
        assert_eq!(marked(&steps, &texts), expected.map(|(line, note)| (line, note.into())));
        assert_eq!(marked(&steps, &texts[1..]), [], "n3 comes too late to be the other node");
    }

    #[test]
    fn a_line_is_given_up_if_the_earlier_steps_do_not_fit_it() {
        let steps = [("$node votes", "$node"), ("$node forgets", "")];
        let marks = marked(&steps, &["n1 votes", "n1 forgets", "n2 forgets"]);
        assert_eq!(marks, [(0, "n1".into()), (1, String::new())]);
    }
}
