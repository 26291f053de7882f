//! Joins the reports of a real cluster of three nodes.

use super::event::{Event, ProtocolEvent};
use super::joined::{Delivery, Message, SlotState, Stage};
use super::report::{Request, SlotTimes};
use super::{Report, Trace};
use serde_json::{Value, json};
use synod_paxos::{NodeId, Slot};

/// `json report` of each node of a young cluster. Node 1 leads. A put at node 2 is forwarded; a put at node 1 waits for
/// slow disks; then node 1 is cut off with a put on its way, node 3 takes over, and node 1 comes back.
const THREE_NODES: &str = include_str!("three_nodes.json");

fn reports() -> Vec<Report> {
    let all: Value = serde_json::from_str(THREE_NODES).unwrap();
    let reports = all["reports"].as_array().unwrap().iter();
    reports.map(|report| Report::from_json(report).unwrap()).collect()
}

/// The time of a message on its way, and the errors of both clocks.
fn way(trace: &Trace, message: &Message) -> Option<(i64, i64)> {
    let error = |node: NodeId| {
        let node = trace.nodes.iter().find(|known| known.id == node)?;
        i64::try_from(node.clock_error_us?).ok()
    };
    let way = message.received_us? - message.sent_us?;
    Some((way, error(message.from)? + error(message.to)?))
}

#[test]
fn a_report_survives_json() {
    let all: Value = serde_json::from_str(THREE_NODES).unwrap();
    for (report, json) in reports().iter().zip(all["reports"].as_array().unwrap()) {
        assert_eq!(report.clone().into_text(usize::MAX), json.to_string(), "the same fields in the same order");
    }
    let missing = Report::missing(NodeId(3), "no answer".into());
    assert_eq!(Report::from_json(&missing.to_json()).unwrap(), missing);
}

#[test]
fn a_text_that_is_no_report_is_refused_with_the_name_of_its_field() {
    for (text, field) in [
        ("[]", "the report"),
        ("{}", "node"),
        (r#"{"node":0}"#, "node"),
        (r#"{"node":1,"events":{}}"#, "events"),
        (r#"{"node":1,"events":[{"event":"to","ballot":"7"}]}"#, "ballot"),
        (r#"{"node":1,"slots":[{"votes":[3]}]}"#, "votes"),
        (r#"{"node":1,"slots":[{"votes":[[3,288230376151711745]]}]}"#, "votes"),
        (r#"{"node":1,"now_us":288230376151711745}"#, "now_us"),
        (r#"{"node":1,"events":[{"event":"new","at_us":-1}]}"#, "at_us"),
        (r#"{"node":1,"slowest":[{"slot_times":{"chosen_us":1.5}}]}"#, "chosen_us"),
        (r#"{"node":1,"requests":[{"forwarded_to":65536}]}"#, "forwarded_to"),
        (r#"{"node":1,"requests":[{"key_base64":"?"}]}"#, "requests"),
        (r#"{"node":1,"build":null,"sync_us":7}"#, "sync_us"),
    ] {
        let error = Report::from_json(&serde_json::from_str(text).unwrap()).expect_err(text);
        assert_eq!(error.field, field, "{text}: {error}");
    }
}

#[test]
fn error_does_not_quote_the_value() {
    let error = Report::from_json(&json!({ "node": 1, "slots": "x, expected y" })).unwrap_err();
    assert_eq!(error.to_string(), "not a node report: slots is not a sequence");
}

#[test]
fn every_time_is_bounded() {
    let all: Value = serde_json::from_str(THREE_NODES).unwrap();
    let sent = json!({ "at_us": 1, "event": "to", "delayed_us": 1, "took_us": 1 });
    let slots = [SlotTimes::default()];
    let mut report = json!({ "slots": slots, "requests": [Request::default()], "events": [sent] });
    for (name, value) in all["reports"][0].as_object().unwrap().iter().filter(|(_, value)| value.is_u64()) {
        report[name] = value.clone();
    }
    assert!(Report::from_json(&report).is_ok());
    for object in ["", "/slots/0", "/requests/0", "/events/0"] {
        let names = report.pointer(object).unwrap().as_object().unwrap().keys();
        for name in names.filter(|name| name.ends_with("_us")) {
            let mut damaged = report.clone();
            damaged.pointer_mut(object).unwrap()[name] = u64::MAX.into();
            assert!(Report::from_json(&damaged).expect_err(name).field.ends_with(name));
        }
    }
}

#[test]
fn a_report_of_another_build_is_read() {
    let report = Report::from_json(&json!({
        "node": 2, "build": null, "slots": null, "rates": 7, "new": [1], "status": { "leader": null },
        "events": [{ "at_us": 5, "event": "new", "slot": "another type" }, { "event": "died", "peer": 3, "new": 1 }],
        "requests": [{ "op": null, "key": null, "key_base64": "/w==", "new": {} }, {}],
    }));
    let event = |at_us, what| Event { at_us, what };
    let binary_key = Request { key: Some(vec![0xff]), ..Request::default() };
    let expected = Report {
        node: NodeId(2),
        status: json!({ "leader": null }),
        events: vec![event(5, ProtocolEvent::Unknown("new".into())), event(0, ProtocolEvent::Died(NodeId(3)))],
        requests: vec![binary_key, Request::default()],
        ..Report::default()
    };
    assert_eq!(report.as_ref(), Ok(&expected));
    assert_eq!(Report::from_json(&expected.to_json()), Ok(expected));
}

#[test]
fn the_reports_of_three_nodes_become_one_trace() {
    let reports = reports();
    for viewpoint in [1, 2, 3].map(NodeId) {
        let trace = Trace::join(&reports, viewpoint);
        assert_eq!((trace.viewpoint, trace.nodes.len()), (viewpoint, 3));
        let matched = trace.messages.iter().filter(|message| message.state == Delivery::Ok);
        assert!(matched.count() * 10 > trace.messages.len() * 8, "most messages have both ends");
        for message in &trace.messages {
            if let Some((way, error)) = way(&trace, message) {
                assert!(way >= -error, "{message:?} goes back in time by more than {error} µs");
            }
        }
        let accepts = trace.messages.iter().filter(|message| message.kind == "ACCEPT");
        let accepts: Vec<&Message> = accepts.filter(|message| message.slot == Some(Slot(2))).collect();
        assert_eq!(accepts.len(), 2, "one to each follower: {accepts:#?}");
        assert!(accepts.iter().all(|message| message.state == Delivery::Ok));
    }
}

#[test]
fn a_forwarded_write_is_followed_from_its_client_to_its_reply() {
    let trace = Trace::join(&reports(), NodeId(1));
    let request = trace.requests.iter().find(|request| request.slot == Some(Slot(2))).unwrap();
    assert_eq!((request.node, request.forwarded_to), (NodeId(2), Some(NodeId(1))));
    let expected = [
        (2, Stage::Received),
        (2, Stage::Forwarded),
        (1, Stage::ForwardReceived),
        (1, Stage::AcceptSent),
        (1, Stage::Chosen),
        (1, Stage::Applied),
        (2, Stage::Answered),
    ];
    let mut steps = request.steps.iter();
    for (node, what) in expected {
        let is_next = steps.any(|step| (step.node, step.what) == (NodeId(node), what));
        assert!(is_next, "{what:?} at {node} is missing or too early: {:#?}", request.steps);
    }
}

#[test]
fn messages_of_a_leader_that_is_cut_off_are_lost() {
    let trace = Trace::join(&reports(), NodeId(2));
    let accepts = trace.messages.iter().filter(|message| message.kind == "ACCEPT" && message.from == NodeId(1));
    let in_vain: Vec<&Message> = accepts.filter(|message| message.slot == Some(Slot(4))).collect();
    assert!(in_vain.len() >= 2);
    for message in in_vain {
        assert_eq!((message.state, message.reason.as_deref()), (Delivery::Lost, Some("fault")));
        assert_eq!(message.received_us, None);
    }
    let slot = trace.slots.iter().find(|view| view.slot == Slot(4)).unwrap();
    assert_eq!(slot.ballot.map(|ballot| ballot.node), Some(NodeId(3)), "the new leader filled it");
}

#[test]
fn a_restarted_node_has_the_slots_that_it_applied_before() {
    let mut reports = reports();
    reports[1].slots.clear();
    reports[1].status["applied"] = 2.into();
    let trace = Trace::join(&reports, NodeId(1));
    let states = trace.slots.iter().map(|view| view.nodes.get(&NodeId(2)).copied());
    let applied = Some(SlotState::Applied);
    assert_eq!(states.take(3).collect::<Vec<_>>(), [applied, applied, None]);
}

#[test]
fn a_vote_does_not_tell_the_chosen_entry() {
    let mut reports = reports();
    for report in &mut reports[1..] {
        report.slots.clear();
    }
    reports[0].status["applied"] = 1.into();
    let vote = &mut reports[0].slots[1];
    assert_eq!(vote.slot, Slot(2));
    vote.chosen_us = None;
    vote.applied_us = None;

    let view = &Trace::join(&reports, NodeId(1)).slots[1];
    assert_eq!((&*view.entry, view.nodes[&NodeId(1)]), ("unknown", SlotState::Accepted));
    assert_ne!(Trace::join(&reports[..1], NodeId(1)).slots[1].entry, "unknown", "nobody knows it as chosen");
}

#[test]
fn a_long_report_is_cut_to_its_newest_half_until_it_fits() {
    let report = reports().swap_remove(0);
    let newest = report.events.last().cloned();
    let text = report.clone().into_text(40_000);
    assert!(text.len() <= 40_000);
    let cut = Report::from_json(&serde_json::from_str(&text).unwrap()).unwrap();
    assert_eq!(cut.events.last(), newest.as_ref());
    assert_eq!(cut.events_missed as usize + cut.events.len(), report.events.len());
    assert_eq!(cut.events_from_us, cut.events[0].at_us);
    assert!(!report.into_text(10).is_empty(), "the rest does not shrink");
}

#[test]
fn a_node_without_a_report_is_named_with_the_reason() {
    let mut reports = reports();
    reports[2] = Report::missing(NodeId(3), "no answer within 1 s".into());
    let trace = Trace::join(&reports, NodeId(3));
    assert_eq!(trace.viewpoint, NodeId(1), "the first node that has a report");
    assert_eq!(trace.nodes[2].problem.as_deref(), Some("no answer within 1 s"));
    let to_missing = trace.messages.iter().filter(|message| message.to == NodeId(3));
    let states: Vec<Delivery> = to_missing.map(|message| message.state).collect();
    assert!(!states.is_empty() && !states.contains(&Delivery::Ok));
    assert!(!trace.nodes[1].links.is_empty());
    assert_eq!(Trace::join(&[], NodeId(1)), Trace::default());
}

#[test]
fn names_in_a_report_are_escaped() {
    let name = "a\"b\\c";
    let mut report = reports().remove(0);
    report.rates.insert(name.into(), 7.into());
    assert_eq!(report.to_json()["rates"][name], 7);
}

#[test]
fn a_ballot_of_a_later_configuration_is_read_as_it_was_written() {
    use super::json::Form;
    use synod_paxos::Ballot;
    let parse = |text: &str| <Ballot as Form>::parse(&text.into());
    for text in ["7.3", "2:1.3", "900:12.64"] {
        assert_eq!(parse(text).map(|ballot| ballot.to_string()).as_deref(), Some(text));
    }
    assert!(parse("2:1.1") > parse("999.3"));
    for text in ["0:1.3", "2:", ":1.3", "99999999999:1.3", "2:18446744073709551615.3"] {
        assert_eq!(parse(text), None, "{text}");
    }
}

#[test]
fn write_median_counts_only_logged_writes() {
    let write = json!({ "op": "program", "command": "HSET", "outcome": "done", "took_us": 40_000, "slot": 7 });
    for mut quick in [
        json!({ "op": "read_program" }),
        json!({ "op": "read_program", "command": "XINFO STREAM" }),
        json!({ "op": "elements" }),
        json!({ "op": "program", "command": "LPOP", "at_us": 50_000, "slot": 7 }),
    ] {
        quick["outcome"] = "done".into();
        let slots = [json!({ "slot": 7, "applied_us": 40_000 })];
        let report = Report::from_json(&json!({ "node": 1, "requests": [write, quick, quick], "slots": slots }));
        assert_eq!(Trace::join(&[report.unwrap()], NodeId(1)).nodes[0].write_us.p50, Some(40_000), "{quick}");
    }
}
