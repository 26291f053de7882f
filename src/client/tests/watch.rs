//! Scenarios of a watch: it goes on at another node after the last revision that it has reported.

use super::script::*;
use crate::machine::Input;
use crate::options::OPERATIONS_MAX;
use crate::outcome::{Cause, End};
use bytes::Bytes;
use synod_paxos::time::Time;
use synod_proto::kv::{KeyChange, KeyChanges, Range};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Frame, HelloKind, Outcome, Reply, RequestOp, Served};

/// Longer than any pause between two reports of a node that hears a leader.
const SILENCE_MS: u64 = 25_000;

/// A list with a change of `k` at each of these revisions, which reports everything up to `revision`.
fn changes(revision: u64, changed_at: &[u64]) -> Outcome {
    let change = |revision: &u64| KeyChange { revision: *revision, key: Bytes::from_static(b"k"), value: None };
    Outcome::Done(Served::Changes(KeyChanges {
        revision,
        age_ms: 1,
        changes: changed_at.iter().map(change).collect(),
        ..KeyChanges::default()
    }))
}

fn compacted(after: u64) -> Outcome {
    Outcome::Done(Served::Compacted { after })
}

impl Script {
    /// A client with a watch after revision 5, which `a` serves.
    fn watching() -> Script {
        let mut script = Script::new(&["a", "b", "c"]);
        let range = Range::of_key("k");
        script.step(Input::Submit { token: 1, op: RequestOp::Watch { range, after: 5 }, deadline: Time(u64::MAX) });
        script.up("a", 1);
        assert_eq!(script.did(), "connect a; a< HELLO; a< watch");
        script
    }

    /// The position of the last request for a watch.
    fn position(&self) -> u64 {
        let ops = self.requests.iter().rev().map(|(.., request)| &request.op);
        let after = |op: &RequestOp| match op {
            RequestOp::Watch { after, .. } => Some(*after),
            _ => None,
        };
        ops.filter_map(after).next().expect("a watch was sent")
    }

    /// The revisions that were reported since the last call, and the revision up to which nothing is missing.
    fn reported(&mut self) -> (Vec<u64>, u64) {
        let mut revisions = Vec::new();
        let mut position = 0;
        for (_, end) in self.ends.drain(..) {
            let End::Done(Served::Changes(list)) = end else { panic!("{end:?}") };
            revisions.extend(list.changes.iter().map(|change| change.revision));
            position = list.revision;
        }
        (revisions, position)
    }

    /// Lets time pass. Dials of these endpoints reach another cluster, and all others are refused.
    fn wait_among_strangers(&mut self, names: &[&str], ms: u64) {
        for _ in 0..ms / 10 {
            self.wait(10);
            for line in std::mem::take(&mut self.trace) {
                match line.strip_prefix("connect ") {
                    Some(name) if names.contains(&name) => {
                        self.connected(name);
                        let code = ErrorCode::WrongCluster;
                        let detail = String::new();
                        self.frame(name, 0, Frame::Error { code, detail });
                    }
                    Some(name) => self.refused(name),
                    None => {}
                }
            }
        }
    }

    /// The cause of the only end since the last call of [`Script::reported`].
    fn cause(&self) -> Option<Cause> {
        assert!(self.ends.len() <= 1, "{:?}", self.ends);
        self.ends.first()?.1.failure().map(|failure| failure.cause)
    }

    fn id_of_last_request(&self) -> u64 {
        self.requests.last().expect("a request was sent").1
    }

    /// The node of `name` greets when it is dialled, and gets the watch.
    fn goes_on_at(&mut self, name: &str, node: u16) {
        self.up(name, node);
        self.wait_until_it_acts();
        self.wait(1_000);
        assert!(self.did().contains(&format!("{name}< watch")), "at {name}");
    }
}

#[test]
fn after_a_lost_connection_a_watch_goes_on_after_the_last_reported_revision() {
    let mut script = Script::watching();
    script.answer("a", changes(5, &[]));
    script.answer("a", changes(9, &[7, 9]));
    assert_eq!(script.reported(), (vec![7, 9], 9));
    script.lost("a");
    script.goes_on_at("b", 2);
    assert_eq!(script.position(), 9);
    // This node is behind, so it knows less than the client. Then it reports from its own position.
    script.answer("b", changes(8, &[]));
    script.answer("b", changes(11, &[9, 11]));
    assert_eq!(script.reported(), (vec![11], 11));
    assert_eq!(script.client.open_operations(), 1);
}

#[test]
fn a_watch_leaves_a_node_that_has_no_news_and_ignores_what_it_sends_later() {
    let mut script = Script::watching();
    let first = script.id_of_last_request();
    script.answer("a", changes(6, &[6]));
    script.did();
    script.wait_with_pongs("a", SILENCE_MS - 1);
    script.frame("a", 0, Frame::Ping { nonce: 1 });
    assert_eq!(script.did(), "a< PONG");
    script.wait(1);
    assert_eq!(script.did(), "a< unwatch; connect b");
    script.up("b", 2);
    script.wait_until_it_acts();
    script.wait(500); // the connection to `a` is still open
    assert_eq!(script.did(), "b< HELLO; b< watch");
    script.answer("b", changes(7, &[7]));
    assert_eq!(script.reported(), (vec![6, 7], 7));
    for late in [changes(9, &[8, 9]), compacted(9), not_done(Code::Diverged)] {
        let reply = Reply { outcome: late, leader: None };
        script.frame("a", first, Frame::Reply(reply));
    }
    assert_eq!((script.ends.len(), script.client.open_operations()), (0, 1));
    script.answer("b", changes(9, &[8, 9]));
    assert_eq!(script.reported(), (vec![8, 9], 9));
}

#[test]
fn a_watch_leaves_a_node_that_answers_no_ping() {
    let mut script = Script::watching();
    script.answer("a", changes(6, &[]));
    script.did();
    script.wait(3_499);
    assert_eq!(script.did(), "a< PING");
    assert_eq!(script.client.outage(script.now, 1), None);
    script.wait(1);
    assert_eq!(script.did(), "close a; connect b");
    let outage = script.client.outage(script.now, 1).expect("no node serves it");
    assert!(outage.detail.contains("a: no answer to a ping"), "{outage}");
    script.goes_on_at("b", 2);
    assert_eq!(script.position(), 6);
}

#[test]
fn neither_a_slow_list_nor_a_busy_caller_costs_the_connection() {
    let mut script = Script::watching();
    script.answer("a", changes(6, &[]));
    script.did();
    for _ in 0..10 {
        script.wait(1_000);
        script.client.on_bytes(script.now, 0);
    }
    assert_eq!(script.did(), "");
    script.now = script.now + std::time::Duration::from_secs(10);
    script.wait(1_000);
    assert_eq!(script.did(), "a< PING");
}

#[test]
fn a_watch_ends_when_its_cluster_is_replaced() {
    for (replaced, ends_after_ms) in [(&["a", "b", "c"][..], 100), (&["b"], 11_000)] {
        let mut script = Script::watching();
        script.answer("a", changes(6, &[]));
        script.reported();
        script.lost("a");
        script.wait_among_strangers(replaced, ends_after_ms);
        assert_eq!(script.cause(), Some(Cause::ClusterReplaced), "{replaced:?}");
        assert_eq!(script.client.open_operations(), 0);
    }
}

#[test]
fn a_watch_does_not_resume_at_a_node_that_could_still_join_another_cluster() {
    let mut script = Script::watching();
    script.answer("a", changes(6, &[]));
    script.reported();
    script.lost("a");
    let mut hello = hello_of(2, 0);
    if let HelloKind::Node(node) = &mut hello.kind {
        node.founded = false;
    }
    script.connected("b");
    script.frame("b", 0, Frame::Hello(hello));
    script.wait(100);
    assert!(script.did().contains("b< HELLO; close b") && script.ends.is_empty());
}

#[test]
fn a_stray_node_does_not_make_an_outage_look_like_a_replacement() {
    let mut script = Script::watching();
    script.answer("a", changes(6, &[]));
    script.lost("a");
    script.connected("b");
    script.frame("b", 0, Frame::Hello(hello_of(2, CLUSTER + 1)));
    script.goes_on_at("c", 3);
    script.answer("c", changes(6, &[]));
    script.reported();
    script.lost("c");
    script.wait_among_strangers(&["b"], 30_000);
    assert_eq!((script.cause(), script.client.open_operations()), (None, 1));
}

#[test]
fn progress_keeps_a_quiet_watch_at_its_node() {
    let mut script = Script::watching();
    for _ in 0..5 {
        script.answer("a", changes(5, &[]));
        script.wait_with_pongs("a", SILENCE_MS - 1);
    }
    assert!(!script.did().contains("connect"));
}

#[test]
fn a_node_that_is_cut_off_does_not_hide_that_all_others_have_forgotten_the_changes() {
    for revision in [0, 5] {
        let mut script = Script::watching();
        script.answer("a", compacted(90));
        script.goes_on_at("b", 2);
        script.answer("b", changes(revision, &[]));
        assert_eq!(script.reported(), (vec![], 5));
        script.lost("a");
        script.lost("b");
        script.goes_on_at("c", 3);
        script.answer("c", compacted(90));
        script.goes_on_at("a", 1);
        script.answer("a", compacted(90));
        assert_eq!(script.ends, [(1, End::Done(Served::Compacted { after: 90 }))]);
    }
}

#[test]
fn a_node_that_is_no_member_does_not_hide_that_the_members_have_forgotten_the_changes() {
    for code in [Code::NotFounded, Code::ShuttingDown] {
        let mut script = Script::watching();
        script.answer("a", compacted(90));
        script.goes_on_at("b", 2);
        script.answer("b", not_done(code));
        script.goes_on_at("c", 3);
        script.answer("c", compacted(90));
        assert_eq!(script.ends, [(1, End::Done(Served::Compacted { after: 90 }))]);
    }
}

#[test]
fn what_one_node_has_forgotten_another_may_remember() {
    let mut script = Script::watching();
    script.answer("a", compacted(90));
    assert_eq!(script.did(), "connect b");
    script.goes_on_at("b", 2);
    assert_eq!(script.position(), 5);
    script.answer("b", changes(92, &[6, 91]));
    assert_eq!(script.reported(), (vec![6, 91], 92));
    // The count of nodes that have forgotten the changes begins again.
    script.answer("b", compacted(95));
    assert!(script.ends.is_empty());
}

#[test]
fn a_watch_ends_as_compacted_once_every_node_has_forgotten() {
    let mut script = Script::watching();
    script.answer("a", compacted(90));
    script.goes_on_at("b", 2);
    script.answer("b", compacted(80));
    script.goes_on_at("c", 3);
    assert!(script.ends.is_empty());
    script.answer("c", compacted(85));
    assert_eq!(script.ends, [(1, End::Done(Served::Compacted { after: 80 }))], "the lowest");
    assert_eq!(script.client.open_operations(), 0);
}

#[test]
fn the_end_of_a_watch_reaches_its_node() {
    let mut script = Script::watching();
    let watch = script.id_of_last_request();
    script.step(Input::Unwatch { token: 1 });
    assert_eq!(script.did(), "a< unwatch");
    let (.., request) = script.requests.last().expect("sent");
    assert_eq!(request.op, RequestOp::Unwatch { request_id: watch });
    assert_eq!((script.ends.len(), script.client.open_operations()), (0, 0));

    let range = Range::of_key("k");
    script.submit(2, RequestOp::Watch { range, after: 5 });
    script.answer("a", changes(5, &[]));
    script.did();
    script.wait_with_pongs("a", DEADLINE_MS);
    assert_eq!(script.did(), "a< unwatch; 2: not_done deadline_passed");
}

#[test]
fn a_cluster_that_has_not_finished_its_upgrade_refuses_a_watch() {
    let mut script = Script::watching();
    script.answer("a", not_done(Code::NotSupported));
    let (_, end) = script.ends.pop().expect("it has ended");
    assert_eq!(end.failure().map(|failure| failure.cause), Some(Cause::Code(Code::NotSupported)));
}

#[test]
fn an_old_read_tries_every_node_and_reports_the_lowest_revision() {
    let mut script = Script::watching();
    script.step(Input::Unwatch { token: 1 });
    script.submit(2, RequestOp::Query(synod_proto::kv::Query::Range(Range::default()).at(5)));
    script.answer("a", compacted(90));
    for (name, node, oldest) in [("b", 2, 80), ("c", 3, 85)] {
        script.up(name, node);
        script.wait(200);
        script.answer(name, compacted(oldest));
    }
    assert_eq!(script.ends, [(2, End::Done(Served::Compacted { after: 80 }))]);
}

/// A client with as many watches as it can have, which `a` serves.
fn full_of_watches() -> Script {
    let mut script = Script::new(&["a", "b"]);
    script.submit(0, watch_of_key());
    script.up("a", 1);
    for token in 1..OPERATIONS_MAX as u64 {
        script.submit(token, watch_of_key());
    }
    script.did();
    script
}

fn watch_of_key() -> RequestOp {
    RequestOp::Watch { range: Range::of_key("k"), after: 5 }
}

#[test]
fn watches_have_their_own_limit() {
    let mut script = full_of_watches();
    script.submit(9_998, watch_of_key());
    script.submit(9_999, get());
    assert_eq!(script.did(), "9998: not_done too_many_operations; a< get");

    script.step(Input::Unwatch { token: 0 });
    script.submit(9_998, watch_of_key());
    assert_eq!(script.did(), "a< unwatch; a< watch");
}

#[test]
fn retries_of_watches_delay_no_other_operation() {
    let mut script = full_of_watches();
    script.submit(9_999, get());
    script.did();

    script.lost("a");
    script.up("b", 2);
    script.wait(20);
    assert!(script.did().contains("b< get"));
}
