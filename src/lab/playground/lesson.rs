//! A lesson's smallest failing run as a scene, with one step for each line of its transcript.
//!
//! The simulator made this run, so the page can step through it but cannot take another course.

use crate::sim::lessons::Lesson;
use crate::sim::shrink::SmallestRun;
use crate::sim::{Host, Line, LineKind, Transit};
use serde_json::{Value, json};

/// Maximum number of lines at the end of a run. Before them, only the decisive ones are shown.
const LINES_MAX: usize = 1_000;

pub(super) fn scene(lesson: &Lesson, run: &SmallestRun) -> Value {
    let all = run.transcript.lines();
    let marks = lesson.marks(&all);
    let reason = |index: usize| marks.iter().find(|mark| mark.line == index).map(|mark| mark.note.as_str());
    let first = all.len().saturating_sub(LINES_MAX);
    let lines = all.iter().enumerate().map(|(index, line)| (index, line, reason(index)));
    let lines: Vec<(usize, &Line, Option<&str>)> =
        lines.filter(|(index, _, reason)| *index >= first || reason.is_some()).collect();
    let (mut messages, mut notes, mut steps, mut last_node) = (Vec::new(), Vec::new(), Vec::new(), 1);
    for (step, (_, line, reason)) in (1_u32..).zip(&lines) {
        let at = f64::from(step);
        let mut record = match &line.scene {
            LineKind::Message { from, to, text, way } => {
                let mut message = message(*from, *to, text);
                match way {
                    Transit::Arrived(sent) => {
                        // It was sent after the steps before that time, and in any case before it arrived.
                        let earlier = lines[..step as usize - 1].partition_point(|(_, line, _)| line.at <= *sent);
                        (message["sent_us"], message["received_us"]) = ((earlier as f64 + 0.5).into(), at.into());
                    }
                    Transit::Lost(cause) => {
                        (message["sent_us"], message["state"]) = (at.into(), "lost".into());
                        message["reason"] = (*cause).into();
                    }
                }
                last_node = last_node.max(column(*from)).max(column(*to));
                message
            }
            LineKind::Event { host: Some(host), text } | LineKind::Detail { host, text } => {
                last_node = last_node.max(column(*host));
                json!({ "node": column(*host), "at_us": at, "text": with_client(*host, text) })
            }
            LineKind::Event { host: None, text } => json!({ "node": 0, "at_us": at, "text": text }),
            LineKind::Violation { text } => json!({ "node": 0, "at_us": at, "text": text, "tone": "failed" }),
        };
        (record["id"], record["mark"], record["why"]) = (step.into(), reason.is_some().into(), (*reason).into());
        steps.push(json!({ "text": line.to_string(), "decisive": reason }));
        match line.scene {
            LineKind::Message { .. } => messages.push(record),
            _ => notes.push(record),
        }
    }
    json!({
        "nodes": Vec::from_iter(1..=last_node), "messages": messages, "notes": notes, "steps": steps,
        "omitted": all.len() - lines.len(),
    })
}

/// All clients share column 0.
fn column(host: Host) -> usize {
    match host {
        Host::Node(index) => index + 1,
        Host::Client(_) => 0,
    }
}

fn with_client(host: Host, text: &str) -> String {
    match host {
        Host::Node(_) => text.into(),
        Host::Client(_) => format!("{host} {text}"),
    }
}

/// Splits a text such as `ACCEPT ballot 1.1 slot 3: put x=1` into the parts of an arrow's label.
fn message(from: Host, to: Host, text: &str) -> Value {
    let (kind, rest) = text.split_once(' ').unwrap_or((text, ""));
    let word_after = |name: &str| rest.split_once(name)?.1.split([' ', ':', ',']).next();
    let slot = word_after("slot ").or(word_after("slots ")).and_then(|slot| slot.parse::<u64>().ok());
    let ballot = rest.strip_prefix("ballot ").and_then(|rest| rest.split([' ', ',']).next());
    let value = match ballot {
        Some(_) => rest.rsplit_once(": ").map(|(_, value)| value),
        None => Some(rest),
    };
    json!({
        "from": column(from), "to": column(to), "kind": with_client(from, kind.trim_end_matches(':')),
        "ballot": ballot.map(|ballot| ballot.trim_end_matches(':')), "slot": slot, "value": value,
        "state": "ok", "received_us": null, "fields": [["from", from.to_string()], ["to", to.to_string()], ["says", text]],
    })
}
