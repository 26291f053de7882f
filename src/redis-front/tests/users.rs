//! How the sessions of every port follow the users in the cluster's table.

use super::{Bench, frames, request};
use std::sync::Arc;
use std::time::Duration;
use synod_engine::connections::Channel;
use synod_engine::input::TurnInput;
use synod_engine::machine::Input;
use synod_gateway::access::{Reuse, SecretHash, UserTable};
use synod_gateway::{Action, Port};
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::cluster_config::{ClusterConfig, ConfigRequest, Replacement};
use synod_proto::kv::{Moment, Query};
use synod_proto::name::{Name, Who};
use synod_proto::wire::{Code, Frame, Outcome, RequestOp, Secret};

const USERS: &str = "alice no-secret read\nroot no-secret admin\n";

fn table(text: &str) -> UserTable {
    UserTable::founded_by(text).unwrap()
}

fn secret(byte: u8) -> Secret {
    Secret::of_bits([byte; 20])
}

fn catch_up(bench: &mut Bench) {
    bench.gateway.set_current_until(Time(u64::MAX), bench.now);
}

/// A current node that requires TLS, and whose table has these users.
fn node(file: Option<&str>, users: &UserTable) -> Bench {
    let mut bench = Bench::starting(file);
    bench.set_table(Slot(5), users);
    catch_up(&mut bench);
    bench
}

/// What becomes of a read at a port: `admitted`, or the first word of the refusal.
fn read(bench: &mut Bench, port: Port, user: &str) -> String {
    let id = bench.connect(port, user);
    match port {
        Port::Api => bench.send(id, b"GET /v1/keys/k HTTP/1.1\r\nHost: localhost\r\n\r\n"),
        _ => bench.get(id, port),
    }
    if !bench.requests().is_empty() {
        return "admitted".into();
    }

    match port {
        Port::Binary => refusal(bench, id).0.name().into(),
        Port::Redis => bench.text(id).split(' ').next().unwrap().into(),
        Port::Debug => {
            // The port repeats a command after a transient error, until its time is over.
            bench.pass(Duration::from_secs(6));
            bench.text(id).lines().last().unwrap().split(' ').nth(1).unwrap().into()
        }
        _ => bench.text(id).split(' ').nth(1).unwrap().into(),
    }
}

fn read_everywhere(bench: &mut Bench, user: &str) -> [String; 4] {
    [Port::Binary, Port::Redis, Port::Debug, Port::Api].map(|port| read(bench, port, user))
}

fn refusal(bench: &mut Bench, id: u64) -> (Code, String) {
    match frames(bench.output(id)).pop() {
        Some((_, Frame::Reply(reply))) => match reply.outcome {
            Outcome::NotDone { code, detail, .. } => (code, detail),
            other => panic!("{other:?} is no refusal"),
        },
        other => panic!("{other:?} is no reply"),
    }
}

const ADMITTED: [&str; 4] = ["admitted"; 4];
/// The machine of a bench has no cluster, so it names that as the cause.
const TRANSIENT: [&str; 4] = ["not_founded", "-LOADING", "not_founded", "503"];
const STRANGER: [&str; 4] = ["forbidden", "-NOAUTH", "forbidden", "401"];

#[test]
fn node_without_users_opens_only_once_current() {
    let mut bench = Bench::starting(None);
    assert_eq!(read_everywhere(&mut bench, "anybody"), TRANSIENT);
    let with_secret = bench.connect_over(Channel::Tls(None), Some(secret(1)));
    let with_certificate = bench.connect(Port::Binary, "anybody");

    catch_up(&mut bench);
    assert_eq!(read_everywhere(&mut bench, "anybody"), ADMITTED);
    assert!(bench.is_open(with_certificate));
    assert!(!bench.is_open(with_secret), "it would have all rights");
}

#[test]
fn node_that_does_not_know_its_users_admits_only_diagnoses() {
    let is_admitted = |bench: &mut Bench, op: &RequestOp| {
        let id = bench.connect(Port::Binary, "anybody");
        bench.send(id, &request(1, op.clone()));
        !bench.requests().is_empty()
    };
    // These name no key, so any user may send them.
    let queries = [Query::RevisionAt(Moment::Date(1)), Query::Keys(Vec::new())];
    let stale = queries.clone().map(|query| RequestOp::QueryStale { query, at_least: Slot(0) });
    let keyless = [queries.map(RequestOp::Query), stale].concat();

    let mut bench = Bench::starting(None);
    assert!(is_admitted(&mut bench, &RequestOp::Nodes));
    for op in &keyless {
        assert!(!is_admitted(&mut bench, op), "{op:?}");
    }

    catch_up(&mut bench);
    for op in &keyless {
        assert!(is_admitted(&mut bench, op), "{op:?}");
    }
}

#[test]
fn only_a_current_node_forbids() {
    let mut bench = Bench::starting(None);
    bench.set_table(Slot(5), &table(USERS));
    assert_eq!(read_everywhere(&mut bench, "alice"), ADMITTED);
    assert_eq!(read_everywhere(&mut bench, "newcomer"), TRANSIENT);

    let log_in = |bench: &mut Bench| {
        let id = bench.connect(Port::Redis, "newcomer");
        bench.send(id, format!("AUTH {}\r\n", secret(1).text()).as_bytes());
        bench.text(id)
    };
    assert!(log_in(&mut bench).starts_with("-LOADING"));

    catch_up(&mut bench);
    assert_eq!(read_everywhere(&mut bench, "newcomer"), STRANGER);
    assert!(log_in(&mut bench).starts_with("-WRONGPASS"));
}

#[test]
fn users_number_follows_the_requests_of_older_users() {
    let mut bench = node(None, &table(USERS));
    let id = bench.connect(Port::Binary, "alice");
    bench.gateway.inputs().clear();
    bench.get(id, Port::Binary);
    bench.set_table(Slot(9), &table("root no-secret admin"));

    assert!(!bench.is_open(id));
    let inputs = bench.gateway.inputs();
    assert!(matches!(inputs[0], TurnInput::Machine(Input::Client { .. })));
    assert!(matches!(inputs.last(), Some(TurnInput::Machine(Input::UsersInForce { users_slot: Slot(9) }))));
}

#[test]
fn dropped_secret_closes_only_its_own_connections() {
    let [old, new] = [1, 2].map(|byte| SecretHash::of(&secret(byte)));
    let mut bench = node(None, &table(&format!("shop {old},{new} own=shop/")));
    let ids = [1, 2].map(|byte| bench.connect_over(Channel::Tls(None), Some(secret(byte))));

    bench.set_table(Slot(6), &table(&format!("shop {new} own=shop/")));
    assert_eq!(ids.map(|id| bench.is_open(id)), [false, true]);
    bench.set_table(Slot(7), &UserTable::default());
    assert!(!bench.is_open(ids[1]), "without users, only a certificate gives access");
}

#[test]
fn first_users_close_all_connections_but_those_of_admins() {
    let mut bench = node(None, &UserTable::default());
    let ids = ["alice", "root", "stranger"].map(|user| bench.connect(Port::Binary, user));
    bench.set_table(Slot(6), &table(USERS));
    assert_eq!(ids.map(|id| bench.is_open(id)), [false, true, false]);
}

#[test]
fn subscription_does_not_pass_to_a_user_without_its_right() {
    let [reader, other] = [1, 2].map(|byte| SecretHash::of(&secret(byte)));
    for (byte, stays_open) in [(1, true), (2, false)] {
        let mut bench = node(None, &table(&format!("{USERS}reader {reader} read=k\nother {other} read=x")));
        let id = bench.connect(Port::Redis, "alice");
        bench.send(id, b"HELLO 3\r\n");
        bench.watch(id, Port::Redis);
        bench.pass(Duration::ZERO);
        bench.send(id, format!("AUTH {}\r\n", secret(byte).text()).as_bytes());
        assert!(bench.text(id).ends_with("+OK\r\n"));
        assert_eq!(bench.is_open(id), stays_open);
    }
}

#[test]
fn peer_with_older_users_gets_no_answer() {
    let mut bench = node(None, &table(USERS));
    for (line, answer) in [("ping", "OK pong"), ("redis slow-log", "+")] {
        for users_slot in [Slot(4), Slot(5), Slot(6)] {
            bench.command_under(users_slot, 1, line);
            let Some(Action::Send(_, _, frame)) = bench.gateway.actions().pop() else { panic!("no reply") };
            let Frame::DebugReply { text } = *frame else { panic!("{frame:?}") };
            assert_eq!(text.starts_with(answer.as_bytes()), users_slot >= Slot(5), "{line}: {text:?}");
        }
    }
}

#[test]
fn unapplied_file_fails_closed() {
    let mut users = table(USERS);
    users.apply(&format!("{USERS}later no-secret read\n"), Reuse::Refuse).unwrap();
    let mut bench = node(Some(USERS), &users);
    let verdicts = |bench: &mut Bench| ["alice", "later", "eve"].map(|user| read(bench, Port::Binary, user));
    assert_eq!(verdicts(&mut bench), ["admitted", "admitted", "forbidden"], "a known file refuses nobody");

    let edited = "root no-secret admin\nlater no-secret read\neve no-secret read\n";
    let open = bench.connect(Port::Redis, "alice");
    bench.set_users(edited);
    assert!(!bench.is_open(open));
    assert_eq!(verdicts(&mut bench), ["forbidden", "admitted", "forbidden"]);

    bench.gateway.configure(|config| config.is_users_file_initial = true);
    bench.set_users(edited);
    assert_eq!(verdicts(&mut bench), ["admitted", "admitted", "forbidden"]);
}

#[test]
fn return_to_an_earlier_file_is_an_edit() {
    let later = format!("{USERS}later no-secret read\n");
    let mut users = table(USERS);
    users.apply(&later, Reuse::Refuse).unwrap();
    let mut bench = node(Some(&later), &users);

    bench.set_users(USERS);
    assert_eq!(read(&mut bench, Port::Binary, "later"), "forbidden");
    bench.set_users(&later);
    assert_eq!(read(&mut bench, Port::Binary, "later"), "admitted");
}

#[test]
fn initial_file_guards_a_cluster_without_users() {
    let mut bench = node(Some(USERS), &UserTable::default());
    bench.gateway.configure(|config| config.is_users_file_initial = true);
    bench.set_table(Slot(6), &UserTable::default());
    assert_eq!(read_everywhere(&mut bench, "stranger"), STRANGER);
    assert!(!bench.gateway.is_users_file_superseded());

    bench.set_table(Slot(7), &table(USERS));
    assert!(bench.gateway.is_users_file_superseded());
}

#[test]
fn unapplied_file_is_enforced_in_a_cluster_without_users() {
    let mut bench = node(Some(USERS), &UserTable::default());
    assert_eq!(read_everywhere(&mut bench, "stranger"), STRANGER);

    let mut turned_off = table(USERS);
    turned_off.remove_all();
    bench.set_table(Slot(6), &turned_off);
    assert_eq!(read_everywhere(&mut bench, "stranger"), ADMITTED);
}

#[test]
fn only_admins_and_voters_change_the_table() {
    let hash = SecretHash::of(&secret(1));
    let certificate = |who| Channel::Tls(Some(Name { cluster: "test".into(), who }));
    let user = |name: &str| certificate(Who::User(name.into()));
    let of_node = |id| certificate(Who::Node(NodeId(id)));

    // The sender, whether it claims to be a voter, the next users, and a part of the refusal.
    for (channel, as_voter, next, why) in [
        (user("root"), false, "root no-secret admin", None),
        (user("root"), false, "", None),
        (user("alice"), false, "alice no-secret admin", Some("requires the admin right")),
        (user("root"), false, "root no-secret read\nops no-secret admin", Some("from its own sender")),
        (user("root"), false, "root", Some("the users are not valid")),
        (user("root"), true, USERS, Some("needs the certificate of a voter")),
        (Channel::Tls(None), false, "ops no-secret admin", Some("from its own sender")),
        (Channel::Tls(None), false, "", Some("only a user's certificate")),
        (of_node(1), true, "rescue no-secret admin", None),
        (of_node(1), true, "", Some("only a user's certificate")),
        (of_node(1), false, USERS, Some("this needs a user")),
        (of_node(2), true, USERS, Some("which is no voter")),
    ] {
        let mut bench = node(None, &table(&format!("{USERS}ops {hash} admin")));
        let secret = (channel == Channel::Tls(None)).then(|| secret(1));
        let id = bench.connect_over(channel, secret);
        let config = Arc::new(ClusterConfig { users: next.into(), ..ClusterConfig::default() });
        let replacement = Some(Replacement { slot: Slot(5), config });
        let asked = ConfigRequest { as_voter, voter: None, replacement };
        bench.send(id, &request(1, RequestOp::ClusterConfig(asked.into())));

        match (why, &bench.requests()[..]) {
            (None, [(_, RequestOp::ClusterConfig(passed))]) => assert_eq!(passed.voter.is_some(), as_voter),
            (Some(why), []) => assert!(refusal(&mut bench, id).1.contains(why), "{why}"),
            (_, passed) => panic!("{next:?}, {why:?}: {passed:?}"),
        }
    }
}

#[test]
fn voter_has_no_right_to_keys() {
    let mut bench = node(None, &table(USERS));
    let id = bench.connect_over(Channel::Tls(Some(Name { cluster: "test".into(), who: Who::Node(NodeId(1)) })), None);
    bench.get(id, Port::Binary);
    assert_eq!(refusal(&mut bench, id).0, Code::Forbidden);
}
