//! A client follows the members of its cluster.

use super::script::{Script, done, get, hello_of, not_done};
use crate::machine::ClientMachine;
use crate::options::{HANDOVER_TIME, LEARNED_MAX, Options};
use synod_paxos::{LogTime, NodeId};
use synod_proto::kv::Answer;
use synod_proto::wire::nodes::{NodeList, NodeRecord, NodeRole};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Served};

impl Script {
    /// A client of `endpoints` that has read a key at `a`.
    fn at_a(endpoints: &[&str]) -> Script {
        let mut script = Script::new(endpoints);
        script.shows_nodes = true;
        script.submit(1, get());
        script.up("a", 1);
        script.answer("a", done(1, Answer::NotFound));
        assert_eq!(script.did(), "connect a; a< HELLO; a< nodes; a< get; 1: done");
        script
    }

    /// Answers the last request for the members.
    fn list(&mut self, name: &str, config: u64, addresses: &str) {
        let record = |(id, address): (u16, &str)| NodeRecord {
            node: NodeId(id),
            role: NodeRole::Follower,
            advertise: address.into(),
            debug: String::new(),
            redis: String::new(),
        };
        let outcome = Outcome::Done(Served::Nodes(NodeList {
            version: 3,
            log_time: LogTime(0),
            config,
            nodes: (1..).zip(addresses.split(' ')).map(record).collect(),
        }));
        self.frame(name, self.nodes_id, Frame::Reply(Reply { outcome, leader: None }));
    }

    /// Refuses every dial of one read, and returns the addresses in the order of their first dial.
    fn dials_of_a_read(&mut self) -> String {
        let mut dialled: Vec<String> = Vec::new();
        self.submit(9, get());
        for _ in 0..500 {
            while let Some(line) = self.trace.pop() {
                if let Some(name) = line.strip_prefix("connect ") {
                    dialled.extend((!dialled.iter().any(|known| known == name)).then(|| name.into()));
                    self.refused(name);
                }
            }
            self.wait(1);
        }
        dialled.join(" ")
    }
}

#[test]
fn the_list_is_requested_after_connecting_and_every_30_seconds() {
    let mut script = Script::at_a(&["a"]);
    for expected in ["a< get", "a< nodes; a< get", "a< get"] {
        script.wait(20_000);
        assert_eq!((script.did().as_str(), script.client.deadline()), ("", None), "an idle client rests");
        script.submit(2, get());
        assert_eq!(script.did(), expected);
        script.answer("a", done(1, Answer::NotFound));
        script.trace.clear();
    }
}

#[test]
fn a_client_that_stays_at_its_node_asks_for_no_members() {
    let mut script = Script::with(&["a"], |options| options.follow_leader = false);
    script.shows_nodes = true;
    script.submit(1, get());
    script.up("a", 1);
    script.answer("a", done(1, Answer::NotFound));
    script.wait(60_000);
    script.submit(2, get());
    assert_eq!(script.did(), "connect a; a< HELLO; a< get; 1: done; a< get");
}

#[test]
fn the_highest_configuration_replaces_learned_endpoints_and_configured_ones_stay() {
    let mut script = Script::at_a(&["a"]);
    script.list("a", 1, "a b c");
    script.list("a", 3, "c d");
    script.list("a", 2, "a b c e");
    script.lost("a");
    let mut dialled: Vec<String> = script.dials_of_a_read().split(' ').map(String::from).collect();
    dialled.sort();
    assert_eq!(dialled, ["a", "c", "d"]);
}

#[test]
fn the_list_of_an_unfounded_node_is_ignored() {
    let mut script = Script::new(&["a"]);
    script.submit(1, get());
    script.connected("a");
    // It lists whatever its flags say.
    script.frame("a", 0, Frame::Hello(hello_of(1, 0)));
    script.list("a", 9, "x y");
    script.lost("a");
    assert_eq!(script.dials_of_a_read(), "a");
}

#[test]
fn a_removed_node_is_asked_once_for_its_successors() {
    let mut script = Script::at_a(&["a"]);
    script.wait(5_000);
    for token in [2, 3] {
        script.submit(token, get());
        script.answer("a", not_done(Code::ShuttingDown));
    }
    assert_eq!(script.did(), "a< get; a< nodes; a< get");
    script.list("a", 3, "d");
    script.wait_until_it_acts();
    script.answer("a", not_done(Code::ShuttingDown));
    assert!(script.did().ends_with("connect d"));
}

/// Behind NAT, the advertised addresses are out of reach, and each costs a second.
#[test]
fn configured_endpoints_are_tried_before_learned_ones_that_never_answered() {
    let mut script = Script::at_a(&["a", "b"]);
    script.list("a", 1, "x y");
    script.lost("a");
    script.submit(2, get());
    script.up("b", 2);
    script.answer("b", done(1, Answer::NotFound));
    script.wait(10_000);
    script.lost("b");
    script.trace.clear();
    assert!(script.dials_of_a_read().starts_with("a "));
}

#[test]
fn a_list_is_no_sign_that_the_node_serves() {
    let mut script = Script::at_a(&["a", "b"]);
    script.wait(30_000);
    script.submit(2, get());
    script.wait(1);
    script.list("a", 1, "a b");
    script.wait(1_000);
    assert_eq!(script.did(), "a< nodes; a< get; close a; connect b");
}

#[test]
fn endpoints_are_bounded_however_often_the_members_change() {
    let mut script = Script::at_a(&["a"]);
    for config in 1..1_000 {
        script.list("a", config, &format!("x{config} y{config}"));
    }
    assert!(script.client.endpoints() <= 1 + LEARNED_MAX);
    script.lost("a");
    assert!(script.dials_of_a_read().contains("y999"));
}

#[test]
fn a_new_client_begins_where_its_parent_is_if_its_own_endpoint_has_left() {
    let mut script = Script::at_a(&["a"]);
    script.list("a", 3, "d");
    script.lost("a");
    script.submit(2, get());
    script.up("d", 4);
    script.client = ClientMachine::new(vec!["a".into()], Options::new(1, 2)).with_members_of(&script.client);
    script.trace.clear();
    assert_eq!(script.dials_of_a_read(), "d a");
}

#[test]
fn retries_are_quick_for_as_long_as_a_handover_takes() {
    let mut script = Script::at_a(&["a"]);
    let began = script.now;
    script.submit(2, get());
    script.answer("a", not_done(Code::NotLeader));
    loop {
        let refused = script.now;
        script.trace.clear();
        script.wait_until_it_acts();
        let waited_ms = script.now.since(refused).as_millis();
        if refused.since(began) >= HANDOVER_TIME {
            assert_eq!(waited_ms, 50, "afterwards, it waits as long as the node asks");
            return;
        }
        assert!((5..=10).contains(&waited_ms), "{waited_ms} ms");
        let no_leader =
            Outcome::NotDone { code: Code::NoLeader, retry_after_ms: 50, detail: String::new(), cause: None };
        script.answer("a", no_leader);
    }
}
