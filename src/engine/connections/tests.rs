//! Handshakes between machines, without sockets: each test carries the frames itself.

use super::*;
use crate::machine::{Machine, Settings};
use std::time::Duration;

const NOW: Time = Time::from_millis(1);
const ID: ConnectionId = 7;

/// A node with its machine and its connections.
struct Node {
    machine: Machine,
    connections: Connections,
}

fn node(id: u16, change: impl FnOnce(&mut Settings)) -> Node {
    let nodes = [1, 2, 3].map(NodeId);
    let mut settings = Settings::new(NodeId(id), nodes.to_vec());
    settings.cluster_name = "test".into();
    change(&mut settings);
    let peers = nodes.into_iter().filter(|node| node.0 != id);
    Node { machine: Machine::new(settings), connections: Connections::new(peers, 2, NOW, u64::from(id)) }
}

impl Node {
    fn receive(&mut self, id: ConnectionId, state: &mut State, hello: Hello) -> Vec<Action> {
        let mut actions = Vec::new();
        self.connections.on_hello(NOW, (id, state), (hello, false), self.machine.identity(), &mut actions);
        actions
    }

    /// Accepts a connection on which `hello` arrives.
    fn accept(&mut self, id: ConnectionId, hello: Hello) -> (State, Vec<Action>) {
        let mut state = self.connections.accepted(NOW, id);
        let actions = self.receive(id, &mut state, hello);
        (state, actions)
    }

    /// Dials a peer, as far as this node's HELLO.
    fn dial(&mut self, id: ConnectionId, peer: u16) -> (State, Hello) {
        let mut state = self.connections.dialled(NOW, id, NodeId(peer));
        let Some(Frame::Hello(hello)) = self.connections.connected(NOW, &mut state, self.machine.identity()) else {
            panic!("the first frame is HELLO");
        };
        (state, hello)
    }
}

fn client(cluster_name: &str) -> Hello {
    Hello::of_client(cluster_name.into(), 0)
}

/// The refusal that `actions` begin with.
fn refusal(actions: &[Action]) -> (ConnectionId, ErrorCode, bool) {
    match &actions[0] {
        Action::Refuse(id, refusal) => (*id, refusal.code, refusal.hello.is_some()),
        other => panic!("{other:?} is no refusal"),
    }
}

#[test]
fn a_client_is_answered_with_hello_and_is_no_longer_fresh() {
    let mut node = node(1, |_| {});
    for name in ["", "test"] {
        let (state, actions) = node.accept(ID, client(name));
        assert!(matches!(&actions[..], [Action::Write(ID, Frame::Hello(_))]), "{actions:?}");
        assert_eq!((state.role(), node.connections.fresh().len()), (Role::Client, 0));
        assert!(node.connections.closed(NOW, ID, state, DialFailure::Other).is_none());
    }
}

#[test]
fn a_client_is_refused_for_another_cluster_at_the_limit_and_during_shutdown() {
    let mut node = node(1, |_| {});
    let refuse = |node: &mut Node, name: &str| {
        let (state, actions) = node.accept(ID, client(name));
        assert_eq!(state.role(), Role::Fresh);
        node.connections.closed(NOW, ID, state, DialFailure::Other);
        refusal(&actions)
    };
    assert_eq!(refuse(&mut node, "other"), (ID, ErrorCode::WrongCluster, true));
    node.connections.refuse_clients();
    assert_eq!(refuse(&mut node, "test"), (ID, ErrorCode::ShuttingDown, true));
    node.connections.is_ending = false;
    node.connections.set_clients(2);
    assert_eq!(refuse(&mut node, "test"), (ID, ErrorCode::TooManyConnections, true));
}

#[test]
fn a_client_is_refused_for_another_cluster_by_name_and_by_id() {
    let node = node(1, |_| {});
    let own = |cluster_id| Hello { cluster_id, ..node.machine.identity().hello_to(None) };
    // name and id that the client sends, id of the node, whether it is the same cluster
    for (name, id, own_id, is_same) in
        [("", 0, 7, true), ("test", 7, 7, true), ("test", 7, 0, true), ("other", 7, 7, false), ("test", 8, 7, false)]
    {
        let client = Hello::of_client(name.into(), id);
        let checked = node.connections.check_client(&client, &own(own_id));
        assert_eq!(checked.is_ok(), is_same, "{name:?} {id} {own_id}: {checked:?}");
    }
}

#[test]
fn two_nodes_greet_each_other_and_the_dialler_may_send() {
    let mut one = node(1, |_| {});
    let mut two = node(2, |_| {});
    let (mut dialled, hello) = one.dial(ID, 2);
    assert_eq!(dialled.role(), Role::Greeting(NodeId(2)));
    let (accepted, mut actions) = two.accept(5, hello);
    assert_eq!(accepted.role(), Role::From(NodeId(1)));
    assert!(matches!(&actions[1], Action::Deliver(Input::Hello { from: NodeId(1), dialled: true, .. })), "{actions:?}");
    let Action::Write(5, Frame::Hello(reply)) = actions.remove(0) else {
        panic!("{actions:?}");
    };
    let actions = one.receive(ID, &mut dialled, reply);
    assert!(
        matches!(
            &actions[..],
            [
                Action::Deliver(Input::Hello { from: NodeId(2), dialled: false, .. }),
                Action::Deliver(Input::LinkUp { peer: NodeId(2) })
            ]
        ),
        "{actions:?}"
    );
    assert_eq!(dialled.role(), Role::To(NodeId(2)));
    assert!(one.connections.peers()[&NodeId(2)].is_up());
    let down = one.connections.closed(NOW, ID, dialled, DialFailure::Other);
    assert!(matches!(down, Some(Input::LinkDown { peer: NodeId(2) })));
    assert_eq!(one.connections.due_dials(NOW), [2, 3].map(NodeId));
}

#[test]
fn an_error_after_the_hello_keeps_the_link_down_and_its_report_counts() {
    let mut one = node(1, |_| {});
    let two = node(2, |_| {});
    let (mut state, _) = one.dial(ID, 2);
    let reply = two.machine.identity().hello_to(Some(NodeId(1)));
    let mut actions = Vec::new();
    one.connections.on_hello(NOW, (ID, &mut state), (reply, true), one.machine.identity(), &mut actions);
    assert!(matches!(&actions[..], [Action::Deliver(Input::Hello { .. })]), "{actions:?}");
    assert_eq!(state.role(), Role::Greeting(NodeId(2)));
    assert!(!one.connections.peers()[&NodeId(2)].is_up());
}

#[test]
fn a_newer_connection_of_a_peer_replaces_its_older_one() {
    let mut one = node(1, |_| {});
    let two = node(2, |_| {});
    let hello = two.machine.identity().hello_to(Some(NodeId(1)));
    let (older, _) = one.accept(ID, hello.clone());
    let (_newer, actions) = one.accept(ID + 1, hello);
    assert_eq!(refusal(&actions[2..]), (ID, ErrorCode::Replaced, false));
    assert!(one.connections.closed(NOW, ID, older, DialFailure::Other).is_none());
    assert_eq!(one.connections.peers()[&NodeId(2)].incoming, Some(ID + 1));
}

#[test]
fn a_node_of_another_cluster_is_refused_on_both_sides_and_reported_where_it_was_dialled() {
    let mut one = node(1, |_| {});
    let mut two = node(2, |settings| settings.cluster_name = "other".into());
    let (mut dialled, hello) = one.dial(ID, 2);
    let (_, actions) = two.accept(5, hello);
    assert_eq!((refusal(&actions), actions.len()), ((5, ErrorCode::WrongCluster, true), 1));
    let actions = one.receive(ID, &mut dialled, two.machine.identity().hello_to(Some(NodeId(1))));
    assert_eq!(refusal(&actions), (ID, ErrorCode::WrongCluster, false));
    let is_reported = matches!(&actions[1], Action::Deliver(Input::Hello { dialled: false, .. }));
    assert!(is_reported, "{actions:?}");
}

#[test]
fn another_cluster_at_a_guessed_address_is_refused_and_not_reported() {
    let mut one = node(1, |_| {});
    let two = node(2, |settings| settings.cluster_name = "other".into());
    let (mut dialled, _) = one.dial(ID, 2);
    dialled.mark_as_guess();
    let actions = one.receive(ID, &mut dialled, two.machine.identity().hello_to(Some(NodeId(1))));
    assert_eq!((refusal(&actions), actions.len()), ((ID, ErrorCode::WrongCluster, false), 1));
}

#[test]
fn only_the_dialled_peer_may_answer_a_dial() {
    let mut one = node(1, |_| {});
    let three = node(3, |_| {});
    for (reply, code) in [
        (three.machine.identity().hello_to(Some(NodeId(1))), ErrorCode::UnknownNode),
        (client("test"), ErrorCode::NotAllowed),
    ] {
        let (mut state, _) = one.dial(ID, 2);
        let actions = one.receive(ID, &mut state, reply);
        assert_eq!((refusal(&actions), actions.len()), ((ID, code, false), 1));
    }
}

#[test]
fn a_dial_that_is_refused_after_a_close_reports_the_death_of_the_peer() {
    let mut one = node(1, |_| {});
    let two = node(2, |_| {});
    let dead = |one: &mut Node| {
        let state = one.connections.dialled(NOW, ID, NodeId(2));
        one.connections.closed(NOW, ID, state, DialFailure::Refused)
    };
    assert!(dead(&mut one).is_none(), "never met");
    let (mut state, _) = one.dial(ID, 2);
    one.receive(ID, &mut state, two.machine.identity().hello_to(Some(NodeId(1))));
    one.connections.closed(NOW, ID, state, DialFailure::Other);
    assert!(matches!(dead(&mut one), Some(Input::Died { peer: NodeId(2) })));
}

#[test]
fn missed_deadlines_refuse_close_and_ping() {
    let mut node = node(1, |_| {});
    let after = |ms| NOW + Duration::from_millis(ms);
    let mut fresh = node.connections.accepted(NOW, ID);
    let due = |node: &mut Node, state: &mut State, ms| {
        node.connections.on_deadline(after(ms), (ID, state), NOW, node.machine.identity())
    };
    assert!(due(&mut node, &mut fresh, 4_999).is_none());
    let refused = due(&mut node, &mut fresh, 5_000).expect("no HELLO");
    assert_eq!(refusal(&[refused]), (ID, ErrorCode::TooSlow, true));
    let (mut dialled, _) = node.dial(ID, 2);
    assert!(matches!(due(&mut node, &mut dialled, 2_000), Some(Action::Close(ID, _))));
    dialled.become_role(Role::To(NodeId(2)), NOW);
    let ping = due(&mut node, &mut dialled, 1_000);
    assert!(matches!(ping, Some(Action::Write(ID, Frame::Ping { .. }))), "{ping:?}");
    assert!(due(&mut node, &mut dialled, 2_000).is_none(), "one ping at a time");
    assert!(matches!(due(&mut node, &mut dialled, 4_000), Some(Action::Close(ID, _))));
}
