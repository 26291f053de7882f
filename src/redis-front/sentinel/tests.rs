//! Tests of the Sentinel port, without sockets.

use super::*;
use crate::session::{Facts, Node};
use synod_gateway::access::{Access, Identity};
use synod_proto::wire::hello::RedisAddresses;

struct TestNode(Access);

impl Node for TestNode {
    fn unix_us(&self) -> u64 {
        0
    }

    fn access(&self) -> &Access {
        &self.0
    }

    fn position(&self) -> crate::subscribers::Position {
        Default::default()
    }

    fn version(&self) -> u16 {
        synod_proto::wire::hello::PROTOCOL_VERSION_MAX
    }

    fn facts(&self) -> Facts {
        Facts::default()
    }
}

fn talk_as(node: &TestNode, sentinel: &mut Sentinel, view: &View, lines: &str) -> String {
    let mut identity = Identity::Nobody;
    let mut shared = Default::default();
    let mut out = Vec::new();
    let mut context = ProcessorContext {
        now: Time::ZERO,
        node,
        identity: &mut identity,
        shared: &mut shared,
        unsent_bytes: 0,
        out: &mut out,
        is_memory_full: false,
    };
    let mut input = BytesMut::from(&(lines.replace(" | ", "\r\n") + "\r\n")[..]);
    sentinel.receive(&mut input, view, &mut context);
    String::from_utf8(out).unwrap().replace("\r\n", " ").trim_end().into()
}

fn talk(view: &View, lines: &str) -> String {
    let mut sentinel = Sentinel::new(1, "127.0.0.1:9".into(), Time::ZERO);
    talk_as(&TestNode(Access::Open), &mut sentinel, view, lines)
}

/// The view of node 1, in which node 3 leads and node 2 is down.
fn view() -> View {
    let place = |node, is_connected| Place {
        node,
        is_connected,
        addresses: RedisAddresses { store: format!("db{node}:7201"), sentinel: format!("db{node}:7301") },
    };
    View {
        service: "synod".into(),
        is_voter: true,
        is_serving: true,
        has_leader: true,
        leader: Some(3),
        places: vec![place(1, true), place(3, true), place(2, false)],
    }
}

#[test]
fn a_node_names_the_leader_or_else_the_first_node_that_serves() {
    let named = |change: fn(&mut View)| {
        let mut view = view();
        change(&mut view);
        talk(&view, "SENTINEL get-master-addr-by-name synod")
    };
    let node = |number: u16| format!("*2 $3 db{number} $4 7201");
    assert_eq!(named(|_| {}), node(3));
    assert_eq!(named(|view| view.places.swap(0, 1)), node(3));
    assert_eq!(named(|view| view.has_leader = false), node(3));
    assert_eq!(named(|view| view.places[1].addresses.store.clear()), node(1));
    assert_eq!(named(|view| view.leader = Some(2)), node(1));
    assert_eq!(named(|view| (view.leader, view.is_serving) = (Some(1), false)), node(3));
    let none = "*-1";
    assert_eq!(named(|view| view.service = "other".into()), none);
    assert_eq!(named(|view| (view.is_serving, view.has_leader) = (false, false)), none);
    let is_cut_off = |view: &mut View| (view.has_leader, view.places[1].is_connected) = (false, false);
    assert_eq!(named(is_cut_off), none);
}

#[test]
fn a_learner_names_the_same_voter_and_lists_all_voters_as_sentinels() {
    let mut view = View { is_voter: false, is_serving: false, ..view() };
    assert!(talk(&view, "SENTINEL sentinels synod").starts_with("*3 "));
    view.leader = Some(1);
    assert_eq!(talk(&view, "SENTINEL get-master-addr-by-name synod"), "*2 $3 db1 $4 7201");
}

/// The two nodes of the next message, or nothing.
fn next_switch(switches: &mut Switches, view: &View) -> String {
    let switch = switches.next(view);
    assert_eq!(switches.next(view), None, "each switch is announced once");
    switch.map_or(String::new(), |Switch { from, to }| format!("{} {}", &from[..3], &to[..3]))
}

#[test]
fn only_a_change_of_the_master_is_announced() {
    let mut view = view();
    let mut switches = Switches::default();
    let mut after = |change: fn(&mut View)| {
        switches.note_named(&view);
        change(&mut view);
        next_switch(&mut switches, &view)
    };
    assert_eq!(after(|_| {}), "");
    assert_eq!(after(|view| view.places[2].is_connected = true), "");
    assert_eq!(after(|view| view.places[2].is_connected = false), "");
    assert_eq!(after(|view| view.places[2].is_connected = true), "");
    // The leader dies, and node 2 wins the election.
    assert_eq!(after(|view| (view.has_leader, view.places[1].is_connected) = (false, false)), "");
    assert_eq!(after(|view| (view.has_leader, view.leader) = (true, Some(2))), "db3 db2");
    // This node, which was named during the election, stops as a follower.
    assert_eq!(after(|view| view.is_serving = false), "");
}

#[test]
fn a_node_that_stood_in_for_the_leader_is_announced_only_if_a_client_has_asked() {
    for (has_asked, expected) in [(true, "db1 db3"), (false, "")] {
        let mut switches = Switches::default();
        let starting = View { has_leader: false, leader: None, ..view() };
        assert_eq!(next_switch(&mut switches, &starting), "");
        if has_asked {
            switches.note_named(&starting);
        }
        assert_eq!(next_switch(&mut switches, &view()), expected);
    }
}

#[test]
fn a_node_that_is_lost_during_an_election_is_announced() {
    let mut switches = Switches::default();
    let mut whole = view();
    whole.places[2].is_connected = true;
    assert_eq!(next_switch(&mut switches, &whole), "");
    assert_eq!(next_switch(&mut switches, &View { has_leader: false, ..whole }), "");
    assert_eq!(next_switch(&mut switches, &view()), "db2 db3");
}

#[test]
fn only_a_question_for_the_master_counts_as_naming_it() {
    let asks = |subcommand: &'static str| answers::names_master(&[subcommand.into(), "synod".into()]);
    assert!(["GET-MASTER-ADDR-BY-NAME", "master", "masters"].into_iter().all(asks));
    assert!(!["sentinels", "replicas", "myid"].into_iter().any(asks));
}

#[test]
fn clients_find_the_fields_that_they_read() {
    let master = talk(&view(), "SENTINEL MASTERS");
    assert!(master.starts_with("*1 *32 $4 name $5 synod $2 ip $3 db3 $4 port $4 7201 "), "{master}");
    assert!(master.contains("$5 flags $6 master "), "{master}");
    assert!(master.contains("$19 num-other-sentinels $1 2 $6 quorum $1 2"), "{master}");
    assert_eq!(talk(&view(), "SENTINEL MASTER synod"), master["*1 ".len()..]);
    let sentinels = talk(&view(), "SENTINEL SENTINELS synod");
    for part in ["*2 *22 ", "$3 db3 $4 port $4 7301 ", "$8 sentinel ", "$28 s_down,sentinel,disconnected "] {
        assert!(sentinels.contains(part), "{sentinels}");
    }
    let info = talk(&view(), "INFO");
    assert!(info.contains("redis_mode:sentinel "), "{info}");
    assert!(info.contains("master0:name=synod,status=ok,address=db3:7201,slaves=0,sentinels=3"), "{info}");
    assert!(talk(&view(), "HELLO 3").contains("$4 mode $8 sentinel $7 modules *0"));
}

#[test]
fn other_questions_have_the_answers_of_a_sentinel() {
    for (line, reply) in [
        ("SENTINEL REPLICAS synod", "*0"),
        ("SENTINEL SLAVES synod", "*0"),
        ("ROLE", "*2 $8 sentinel *1 $5 synod"),
        ("PING", "+PONG"),
        ("SENTINEL MASTER x", "-ERR No such master with that name"),
        ("SENTINEL MASTER", "-ERR wrong number of arguments for 'sentinel|master' command"),
        ("SENTINEL", "-ERR wrong number of arguments for 'sentinel' command"),
        ("SENTINEL x", "-ERR unknown subcommand 'x'. Try SENTINEL HELP."),
        ("GET k", "-ERR unknown command 'GET', with args beginning with: 'k'"),
        ("CLIENT SETNAME a | CLIENT GETNAME", "+OK $1 a"),
        ("QUIT | PING", "+OK"),
    ] {
        assert_eq!(talk(&view(), line), reply, "{line}");
    }
    assert!(talk(&view(), "SENTINEL CKQUORUM synod").starts_with("+OK 2 usable Sentinels."));
    let lost = View { has_leader: false, ..view() };
    assert!(talk(&lost, "SENTINEL CKQUORUM synod").starts_with("-NOQUORUM 2 usable Sentinels."));
}

#[test]
fn subscribers_learn_of_another_address() {
    let node = TestNode(Access::Open);
    let view = view();
    let mut sentinel = Sentinel::new(1, "127.0.0.1:9".into(), Time::ZERO);
    let talk = |sentinel: &mut Sentinel, lines| talk_as(&node, sentinel, &view, lines);
    let heard = |sentinel: &Sentinel| {
        let bytes = sentinel.announce("synod", "db1:7201", "[::1]:7202");
        String::from_utf8(bytes).unwrap().replace("\r\n", " ")
    };
    assert_eq!(heard(&sentinel), "");
    let replies = talk(&mut sentinel, "SUBSCRIBE +switch-master x | PSUBSCRIBE +sw* -* | PING | GET k");
    let (subscribed, rest) = replies.split_at(replies.find("*2 $4 pong $0").unwrap());
    assert_eq!(
        subscribed,
        "*3 $9 subscribe $14 +switch-master :1 *3 $9 subscribe $1 x :2 *3 $10 psubscribe $4 +sw* :3 *3 $10 psubscribe $2 -* \
         :4 "
    );
    assert!(rest.contains("-ERR Can't execute 'get': only (P|S)SUBSCRIBE"), "{rest}");
    let text = "$23 synod db1 7201 ::1 7202";
    let by_name = format!("*3 $7 message $14 +switch-master {text} ");
    let by_pattern = format!("*4 $8 pmessage $4 +sw* $14 +switch-master {text} ");
    assert_eq!(heard(&sentinel), by_name + &by_pattern);
    assert_eq!(talk(&mut sentinel, "UNSUBSCRIBE x"), "*3 $11 unsubscribe $1 x :3");
    assert!(talk(&mut sentinel, "PUNSUBSCRIBE | UNSUBSCRIBE").ends_with("+switch-master :0"));
    assert_eq!(talk(&mut sentinel, "UNSUBSCRIBE"), "*3 $11 unsubscribe $-1 :0");
    assert_eq!(heard(&sentinel), "");

    // With pushes, other commands stay possible.
    talk(&mut sentinel, "HELLO 3 | SUBSCRIBE +switch-master");
    assert!(heard(&sentinel).starts_with(">3 $7 message "));
    assert_eq!(talk(&mut sentinel, "PING | RESET"), "+PONG +RESET");
    assert_eq!(heard(&sentinel), "");
}

#[test]
fn subscriptions_have_a_bound() {
    let names: Vec<String> = (0..SUBSCRIPTIONS_MAX + 5).map(|number| format!("c{number}")).collect();
    let replies = talk(&view(), &format!("SUBSCRIBE {}", names.join(" ")));
    assert_eq!(replies.matches("-ERR too many channels").count(), 5);
    let long = "c".repeat(CHANNEL_BYTES_MAX + 1);
    assert!(talk(&view(), &format!("SUBSCRIBE {long}")).starts_with("-ERR"));
}

#[test]
fn with_users_only_they_are_answered() {
    let node = TestNode(Access::Users("alice no-secret read\n".parse().unwrap()));
    for line in ["SENTINEL MASTERS", "SUBSCRIBE +switch-master", "INFO", "ROLE", "PING"] {
        let mut sentinel = Sentinel::new(1, "127.0.0.1:9".into(), Time::ZERO);
        let reply = talk_as(&node, &mut sentinel, &view(), line);
        assert_eq!(reply, "-NOAUTH Authentication required.", "{line}");
    }
}
