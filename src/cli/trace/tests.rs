//! A write whose key is text that could mean something to a terminal, a browser or Mermaid.

use super::scene::Scene;
use super::{mermaid, select, svg, text};
use synod_gateway::trace::Trace;
use synod_gateway::trace::joined::{Delivery, Message, Micros, Node, Request, Stage, Step, Sync};
use synod_paxos::{Ballot, NodeId, Slot};

const KEY: &[u8] = b"<img onerror=\"a;b\">\n\x1b[2J#";

fn message(kind: &'static str, [from, to]: [u16; 2], slot: u64, sent_us: Micros) -> Message {
    Message {
        from: NodeId(from),
        to: NodeId(to),
        kind: kind.into(),
        ballot: Some(Ballot { round: 1, node: NodeId(1) }),
        slot: Some(Slot(slot)),
        last_slot: None,
        request: None,
        sent_us: Some(sent_us),
        received_us: Some(sent_us + 150),
        state: Delivery::Ok,
        reason: None,
        says: None,
    }
}

/// A write at node 1, which leads. The message to node 3 is lost.
fn trace() -> Trace {
    let step = |at_us, node, what| Step { at_us, node: NodeId(node), what };
    let request = Request {
        node: NodeId(1),
        at_us: 1_000,
        took_us: 2_400,
        connection: 7,
        request: 1,
        op: "put".into(),
        key: Some(KEY.to_vec()),
        keys: 1,
        outcome: "done".into(),
        slot: Some(Slot(8)),
        forwarded_to: None,
        steps: vec![
            step(1_100, 1, Stage::AcceptSent),
            step(1_250, 2, Stage::AcceptReceived),
            step(2_900, 1, Stage::Synced),
            step(3_100, 2, Stage::Synced),
        ],
    };
    let sync = |node, from_us, to_us| Sync { node: NodeId(node), from_us, to_us, records: 1 };
    let lost = Message {
        received_us: None,
        state: Delivery::Lost,
        reason: Some("fault".into()),
        ..message("ACCEPT", [1, 3], 8, 1_100)
    };
    Trace {
        viewpoint: NodeId(1),
        now_us: 9_000,
        nodes: [1, 2, 3].map(|id| Node { id: NodeId(id), ..Node::default() }).into(),
        messages: vec![
            message("PREPARE", [1, 2], 8, 400),
            message("HEARTBEAT", [1, 2], 7, 500),
            message("ACCEPT", [1, 2], 8, 1_100),
            lost,
            message("ACCEPTED", [2, 1], 8, 3_150),
            message("ACCEPT", [1, 2], 9, 4_000),
        ],
        syncs: vec![sync(1, 1_120, 2_900), sync(2, 1_300, 3_100), sync(2, 5_000, 6_000)],
        requests: vec![request],
        ..Trace::default()
    }
}

#[test]
fn a_write_is_drawn_with_its_own_messages_in_80_columns() {
    let part = select::of_key(&trace(), KEY).expect("the key is there");
    let lines = text::lines(&Scene::of(&part));
    assert_eq!(lines[0], "        ms   clients  node 1   node 2   node 3");
    let expected = "     \
     0.000      ├────────▶        │        │      put \"<img onerror=\\\"a;b\\\">\\x0a\\x1b[…
     0.100      │        ├────────▶        │      ACCEPT 1.1 slot 8
     0.100      │        ├────────x        │      ACCEPT 1.1 slot 8, lost: fault
     1.900      │        █        │        │      synced in 1.8 ms
     2.100      │        │        █        │      synced in 1.8 ms
     2.150      │        ◀────────┤        │      ACCEPTED 1.1 slot 8
     2.400      ◀────────┤        │        │      done after 2.4 ms";
    assert_eq!(lines[1..].join("\n"), expected);
    assert!(select::of_key(&trace(), b"other").is_none());
}

#[test]
fn a_write_whose_syncs_are_forgotten_gets_none_of_a_later_write() {
    let mut trace = trace();
    trace.syncs.retain(|sync| sync.from_us > 4_000);
    assert_eq!(trace.syncs.len(), 1);
    assert_eq!(select::of_key(&trace, KEY).expect("the key is there").syncs, []);
}

#[test]
fn old_write_is_complete_until_its_steps_are_forgotten() {
    let mut trace = trace();
    trace.from_us = 8_000;
    assert!(!select::lacks_messages(&select::of_key(&trace, KEY).unwrap()));

    // After 1,000 no-ops, the nodes have forgotten the steps. The votes are still drawn, but the syncs are not.
    trace.requests[0].steps.clear();
    let part = select::of_key(&trace, KEY).unwrap();
    assert_eq!(Vec::from_iter(part.messages.iter().map(|message| &*message.kind)), ["ACCEPT", "ACCEPT", "ACCEPTED"]);
    assert!(select::lacks_messages(&part));
}

#[test]
fn old_write_without_its_first_message_is_incomplete() {
    let mut trace = trace();
    trace.from_us = 8_000;
    trace.messages.retain(|message| message.kind != "ACCEPT");
    assert!(select::lacks_messages(&select::of_key(&trace, KEY).unwrap()));
}

#[test]
fn an_election_is_drawn_with_its_first_slot() {
    let mut trace = trace();
    let earlier = Message { ballot: Some(Ballot { round: 0, node: NodeId(3) }), ..message("PREPARE", [3, 2], 8, 100) };
    trace.messages.insert(0, earlier);
    trace.messages.extend([message("PREPARE", [1, 2], 8, 5_000), message("ACCEPT", [1, 3], 9, 6_000)]);

    let part = select::of_election(&trace).expect("there is a PREPARE");
    let shown = part.messages.iter().map(|message| (&*message.kind, message.at_us()));
    assert_eq!(Vec::from_iter(shown), [("PREPARE", 400), ("ACCEPT", 1_100), ("ACCEPTED", 3_150)]);

    trace.messages.retain(|message| message.kind != "PREPARE");
    assert!(select::of_election(&trace).is_none());
}

#[test]
fn the_last_part_of_a_trace_has_no_heartbeats() {
    let (part, hidden) = select::last(&trace(), 8_900, false);
    assert_eq!((part.messages.len(), hidden), (5, 1));
    let (part, hidden) = select::last(&trace(), 5_000, true);
    assert_eq!((part.messages.len(), part.syncs.len(), hidden), (1, 1, 0));
}

#[test]
fn text_of_users_stays_text_in_pictures() {
    let scene = Scene::of(&trace());
    let picture = svg::picture(&scene, "a <b>");
    assert!(picture.contains("put &quot;&lt;img onerror=") && picture.contains("a &lt;b&gt;"), "{picture}");
    assert!(!picture.contains("<img") && !picture.contains('\x1b'), "{picture}");
    let diagram = mermaid::diagram(&scene);
    assert!(diagram.contains("c->>n1: put #34;#60;img onerror=#92;#34;a#59;b"), "{diagram}");
    assert!(diagram.contains("n1-xn3: ACCEPT") && !diagram.contains(['<', '"']), "{diagram}");
    assert!(diagram.lines().skip(1).all(|line| line.starts_with("    ")), "{diagram}");
}
