//! What all nodes did, as `trace` and the page show it: the reports of the nodes, and the trace that joins them.
//!
//! Not here: how they are collected ([`collector`](super::collector)), joining them ([`trace`](crate::trace)).

use crate::cluster::collector::Answer;
use crate::limits::ROWS_MAX;
use crate::trace::joined::{Message, Micros, Node};
use crate::trace::{Report, Trace};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::Write;
use synod_command::text::escape::push_line;
use synod_paxos::NodeId;

/// Newest requests of each node on the page.
const PAGE_REQUESTS: usize = 100;
/// Newest slots of each node on the page.
pub(crate) const PAGE_SLOTS: usize = 200;

/// The command with which a node asks all nodes for their reports. Each has at most `events` events. The page asks each
/// second, and gets only the requests and slots that it draws.
pub(crate) fn report_command(events: usize, is_for_page: bool) -> String {
    if is_for_page {
        format!("json report {events} {PAGE_REQUESTS} {PAGE_SLOTS}")
    } else {
        format!("json report {events}")
    }
}

/// The data lines of a reply, and its closing line.
pub(crate) fn split_reply(text: &[u8]) -> (&str, &str) {
    let text = std::str::from_utf8(text).unwrap_or_default().trim_end();
    text.rsplit_once('\n').unwrap_or(("", text))
}

/// The JSON in a node's answer, or why there is none.
pub(crate) fn view_of(answer: &Answer) -> Result<&str, String> {
    match answer.as_ref().map(|text| split_reply(text)) {
        Ok((view, "OK")) => Ok(view),
        Ok((_, end)) => Err(end.to_string()),
        Err(reason) => Err(reason.to_string()),
    }
}

/// All reports as one line of JSON. Those of other nodes are passed on as they are.
pub(crate) fn reports_json(answers: &BTreeMap<NodeId, Answer>) -> String {
    let reports = answers.iter().map(|(node, answer)| match view_of(answer) {
        Ok(view) => view.to_string(),
        Err(reason) => Report::missing(*node, reason).to_json().to_string(),
    });
    reports_object(reports)
}

fn reports_object(reports: impl Iterator<Item = String>) -> String {
    format!("{{\"reports\":[{}]}}", reports.collect::<Vec<String>>().join(","))
}

/// The form of a joined trace.
#[derive(Debug)]
pub(crate) enum TraceForm {
    /// Lines for people.
    Text,
    /// The separate reports, as one line of JSON.
    Reports,
    /// An object for the page.
    Page {
        /// The addresses of the pages of the nodes.
        pages: BTreeMap<NodeId, String>,
        /// Further members of the object.
        more: Vec<(&'static str, Value)>,
    },
}

/// Joins the reports. All times are on the clock of `viewpoint`.
pub(crate) fn join(reports: &[Report], viewpoint: NodeId, form: &TraceForm) -> String {
    match form {
        TraceForm::Text => text_of(&Trace::join(reports, viewpoint)),
        TraceForm::Reports => {
            let mut line = Vec::new();
            push_line(&mut line, &reports_object(reports.iter().map(|report| report.clone().into_text(usize::MAX))));
            String::from_utf8_lossy(&line).into_owned()
        }
        TraceForm::Page { pages, more } => {
            let mut trace = Trace::join(reports, viewpoint);
            for node in &mut trace.nodes {
                node.page = pages.get(&node.id).cloned();
            }
            let mut text = String::new();
            trace.write_with(&mut text, more);
            text
        }
    }
}

/// The report in the reply of a node. If there is none, it has the reason.
pub(crate) fn read_report(node: NodeId, answer: &Answer) -> Report {
    let read = || {
        let view: Value = serde_json::from_str(view_of(answer)?).map_err(|error| error.to_string())?;
        let report = Report::from_json(&view).map_err(|error| error.to_string())?;
        if report.node == node {
            Ok(report)
        } else {
            Err(format!("it reports as node {}", report.node.0))
        }
    };
    read().unwrap_or_else(|problem: String| Report::missing(node, problem))
}

/// Each node, and then what happened in order of time.
fn text_of(trace: &Trace) -> String {
    let mut out = Vec::new();
    for node in &trace.nodes {
        push_line(&mut out, &node_line(node));
    }

    let messages = trace.messages.iter().map(|message| (message.at_us(), message_line(message)));
    let syncs = trace.syncs.iter().map(|sync| {
        let took = sync.to_us - sync.from_us;
        (sync.from_us, format!("{} syncs records={} took={took}us", sync.node, sync.records))
    });
    let notes = trace.notes.iter().map(|note| (note.at_us, format!("{} {}", note.node, note.text)));
    let mut lines: Vec<(Micros, String)> = messages.chain(syncs).chain(notes).collect();
    lines.sort_by_key(|(at_us, _)| *at_us);

    for (at_us, line) in &lines[lines.len().saturating_sub(ROWS_MAX)..] {
        let seconds = at_us.div_euclid(1_000_000);
        let micros = at_us.rem_euclid(1_000_000);
        push_line(&mut out, &format!("{seconds}.{micros:06}s {line}"));
    }
    String::from_utf8_lossy(&out).into_owned()
}

fn node_line(node: &Node) -> String {
    let word = |name: &str| match &node.status[name] {
        Value::String(text) => text.clone(),
        Value::Null => "none".into(),
        other => other.to_string(),
    };
    match &node.problem {
        Some(problem) => format!("node {} missing: {problem}", node.id.0),
        None => format!("node {} {} ballot={} applied={}", node.id.0, word("role"), word("ballot"), word("applied")),
    }
}

fn message_line(message: &Message) -> String {
    let mut line = format!("{} -> {} {}", message.from, message.to, message.kind);
    // Writing to a String cannot fail.
    if let Some(ballot) = message.ballot {
        let _ = write!(line, " ballot={ballot}");
    }
    if let Some(slot) = message.slot {
        let _ = write!(line, " slot={slot}");
    }

    let _ = match (message.sent_us, message.received_us, &message.reason) {
        (Some(sent), Some(received), _) => write!(line, " took={}us", received - sent),
        (.., Some(reason)) => write!(line, " {}: {reason}", message.state.name()),
        _ => write!(line, " {}", message.state.name()),
    };
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::collector::NoAnswer;
    use bytes::Bytes;

    #[test]
    fn a_report_that_cannot_be_used_is_named_and_the_others_are_shown() {
        let good = Report { node: NodeId(1), ..Report::default() };
        let good = format!("{}\nOK\n", good.to_json());
        let answers: BTreeMap<NodeId, Answer> = [
            (1, Ok(good.clone())),
            (2, Ok("ERR too_large\n".into())),
            (3, Ok("{}\nOK\n".into())),
            (4, Ok("[\nOK\n".into())),
            (5, Ok("\u{fffd}".into())),
            (6, Ok(good)),
            (7, Err(NoAnswer::Unreachable("no connection"))),
        ]
        .into_iter()
        .map(|(id, answer): (u16, Result<String, NoAnswer>)| (NodeId(id), answer.map(Bytes::from)))
        .collect();
        let form = TraceForm::Page { pages: BTreeMap::from([(NodeId(7), "127.0.0.1:7107".to_string())]), more: vec![] };
        let reports: Vec<Report> = answers.iter().map(|(node, answer)| read_report(*node, answer)).collect();
        let page: Value = serde_json::from_str(&join(&reports, NodeId(1), &form)).unwrap();
        let nodes = page["nodes"].as_array().unwrap();
        let problem = |place: usize| nodes[place]["problem"].as_str().unwrap_or_default();
        assert_eq!((nodes.len(), problem(0), problem(1)), (7, "", "ERR too_large"));
        assert!((2..5).all(|place| !problem(place).is_empty()), "{page}");
        assert_eq!((problem(5), problem(6)), ("it reports as node 1", "no connection"));
        assert_eq!((&nodes[0]["page"], &nodes[6]["page"]), (&Value::Null, &"127.0.0.1:7107".into()));

        let text = join(&reports, NodeId(1), &TraceForm::Text);
        assert!(text.starts_with("node 1 none ballot=none applied=none\nnode 2 missing: ERR too_large\n"), "{text}");
    }
}
