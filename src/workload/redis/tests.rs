//! The checker on small histories whose verdict is known.

use super::command::{Command, DataCommand, Set};
use super::reply::{ParseError, Reply};
use super::*;
use fastrand::Rng;
use std::time::Duration;
use synod_paxos::time::Time;

const GET: Command = Command::Data(DataCommand::Get(0));
const INCR: Command = Command::Data(DataCommand::Incr(0));
const OTHER_INCR: Command = Command::Data(DataCommand::Incr(1));
const GETDEL: Command = Command::Data(DataCommand::GetDel(0));
const ONE: &str = "$1\r\n1";
const NIL: &str = "$-1";

/// A client, the milliseconds at which it sends a command and gets the reply, the command, and the reply (empty: none).
type Exchange = (usize, u64, u64, Command, &'static str);

/// The node that has forgotten the recent changes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Forgetful {
    Nobody,
    Leader,
    OwnNode,
}

/// The rule that a history breaks. Each client has one conversation, which the node sees as one pipeline.
fn broken_rule(exchanges: &[Exchange]) -> Option<&'static str> {
    broken_rule_with(exchanges, Forgetful::Nobody)
}

fn broken_rule_with(exchanges: &[Exchange], forgetful: Forgetful) -> Option<&'static str> {
    let mut history = History::new("k");
    let mut checked = Ok(());
    for client in 0..2 {
        let own = || exchanges.iter().filter(|exchange| exchange.0 == client);
        let script = own().map(|exchange| vec![exchange.3.clone()]).collect();
        let mut conversation = history.begin_script(client, 0, script, Duration::ZERO, &mut Rng::with_seed(1));
        conversation.has_forgetful_leader = forgetful == Forgetful::Leader;
        conversation.has_forgetful_node = forgetful == Forgetful::OwnNode;
        for (request, (_, sent, answered, _, reply)) in conversation.requests.iter_mut().zip(own()) {
            let reply = Reply::parse(&format!("{reply}\r\n")).map(|(reply, _)| reply);
            request.reply = reply.ok().map(|reply| (reply, Time::from_millis(*answered)));
            request.sent = Some(Time::from_millis(*sent));
            request.is_pipelined = true;
        }
        checked = checked.and(history.end(conversation, Time::from_millis(100)));
    }
    checked.and(history.finish()).err().map(|wrong| wrong.rule)
}

/// A transaction of client 0 that increments the second key at 50 ms.
fn transaction(reply: &'static str) -> [Exchange; 3] {
    [(0, 50, 51, Command::Multi, "+OK"), (0, 50, 51, OTHER_INCR, "+QUEUED"), (0, 50, 51, Command::Exec, reply)]
}

#[test]
fn a_command_with_a_reply_runs_exactly_once_between_request_and_reply() {
    assert_eq!(broken_rule(&[(0, 1, 4, INCR, ":2"), (1, 2, 3, INCR, ":1")]), None);
    for wrong in [
        [(0, 1, 4, INCR, ":1"), (1, 2, 3, INCR, ":1")],
        [(0, 1, 2, INCR, ":2"), (1, 3, 4, INCR, ":1")],
        [(0, 1, 2, INCR, ":1"), (1, 3, 4, INCR, ":3")],
        [(0, 1, 2, INCR, ":1"), (1, 3, 4, GET, NIL)],
        [(0, 1, 2, INCR, ":2"), (0, 1, 2, INCR, ":1")],
    ] {
        assert_eq!(broken_rule(&wrong), Some(LINEARIZABLE), "{wrong:?}");
    }
}

#[test]
fn an_error_means_never_or_at_most_once() {
    for (reply, most) in [("-LOADING x", 0), ("-NOTDONE x", 0), ("-UNCERTAIN x", 1), ("", 1)] {
        for (times, next) in [":2", ":3", ":4"].into_iter().enumerate() {
            let history = [(0, 1, 2, INCR, reply), (1, 3, 4, INCR, ":1"), (1, 5, 6, INCR, next)];
            assert_eq!(broken_rule(&history).is_none(), times <= most, "{history:?}");
        }
    }
}

#[test]
fn a_command_that_is_denied_within_exec_has_no_effect() {
    for (next, rule) in [(":1", None), (":2", Some(LINEARIZABLE))] {
        let history = [&transaction("*1\r\n-NOPERM x")[..], &[(1, 60, 61, OTHER_INCR, next)]].concat();
        assert_eq!(broken_rule(&history), rule);
    }
}

#[test]
fn a_pipeline_that_has_written_gets_no_error_that_makes_clients_repeat_it() {
    for (exec, next, rule) in [
        ("*1\r\n:1", "-LOADING x", Some("no-blind-repeat")),
        ("-UNCERTAIN x", "-TRYAGAIN x", Some("no-blind-repeat")),
        ("*1\r\n:1", "-NOTDONE x", None),
        ("-LOADING x", "-LOADING x", None),
    ] {
        let history = [&transaction(exec)[..], &[(0, 50, 52, GET, next)]].concat();
        assert_eq!(broken_rule(&history), rule, "{history:?}");
    }
}

#[test]
fn exec_runs_if_and_only_if_no_watched_key_has_changed() {
    let watch = |at, reply| (0, at, at + 1, Command::Watch(vec![0]), reply);
    let create = (1, 10, 11, INCR, ":1");
    let remove = (1, 30, 31, GETDEL, ONE);
    let read = (0, 20, 21, GET, ONE);
    for (before, may_commit, may_abort) in [
        (vec![watch(1, "+OK")], true, false),
        (vec![watch(1, "-LOADING x")], false, true),
        (vec![watch(1, "+OK"), create.clone()], false, true),
        (vec![watch(1, "+OK"), create.clone(), watch(20, "+OK")], false, true),
        (vec![watch(1, "+OK"), create.clone(), remove.clone()], true, true),
        (vec![watch(1, "+OK"), create, read, remove], false, true),
    ] {
        for (exec, is_allowed) in [("*1\r\n:1", may_commit), ("*-1", may_abort)] {
            let history = [&before[..], &transaction(exec)].concat();
            assert_eq!(broken_rule(&history).is_none(), is_allowed, "{history:?}");
        }
    }
}

#[test]
fn forgotten_changes_abort_only_the_watcher_of_an_absent_key() {
    let watch = (0, 5, 6, Command::Watch(vec![0]), "+OK");
    let absent = [&[watch.clone()][..], &transaction("*-1")].concat();
    let present = [&[(1, 1, 2, INCR, ":1"), watch][..], &transaction("*-1")].concat();
    assert_eq!(broken_rule_with(&absent, Forgetful::Leader), None);
    assert_eq!(broken_rule_with(&absent, Forgetful::Nobody), Some(LINEARIZABLE));
    assert_eq!(broken_rule_with(&present, Forgetful::Leader), Some(LINEARIZABLE));
}

#[test]
fn forgetful_follower_aborts_only_a_transaction_that_reads() {
    for (command, rule) in [(GET, None), (INCR, Some(LINEARIZABLE))] {
        let [multi, _, exec] = transaction("*-1");
        let history = [(0, 5, 6, Command::Watch(vec![0]), "+OK"), multi, (0, 50, 51, command, "+QUEUED"), exec];
        assert_eq!(broken_rule_with(&history, Forgetful::OwnNode), rule, "{history:?}");
    }
}

#[test]
fn only_a_key_with_a_ttl_disappears() {
    for ttl_ms in [None, Some(5)] {
        let set = Command::Data(DataCommand::Set(Set { ttl_ms, ..Set::default() }));
        let history = [(0, 1, 2, set, "+OK"), (0, 3, 4, INCR, ":1"), (1, 9, 10, GET, NIL)];
        assert_eq!(broken_rule(&history).is_none(), ttl_ms.is_some());
    }
}

#[test]
fn a_reply_is_parsed_only_when_it_is_complete_and_valid() {
    let text = "*3\r\n:-5\r\n*2\r\n$2\r\n17\r\n$-1\r\n+OK\r\n";
    for end in 0..text.len() {
        assert_eq!(Reply::parse(&text[..end]), Err(ParseError::Incomplete), "{end}");
    }
    assert_eq!(Reply::parse(text).unwrap().0.to_string(), "[-5, [\"17\", nil], OK]");
    for invalid in ["\r\n", "OK\r\n", ":x\r\n", "$1\r\n17\r\n", "$3\r\n17\r\n+OK\r\n", "*1\r\n*1\r\n*1\r\n:1\r\n"] {
        assert_eq!(Reply::parse(invalid), Err(ParseError::Invalid), "{invalid:?}");
    }
}
