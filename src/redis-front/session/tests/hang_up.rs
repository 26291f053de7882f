//! Failures that close the connection, because libraries would not recover from an error.

use super::*;

/// The replies of a new connection whose requests have these outcomes, and whether it is closed then.
fn replies(lines: &str, plan: &[Option<Outcome>]) -> (String, bool) {
    let mut store = Store::new();
    store.plan.extend(plan.iter().cloned());
    let mut client = Client::new();
    (client.talk(&mut store, lines), client.session.has_ended())
}

#[test]
fn failed_setup_closes_the_connection() {
    for line in ["SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a"] {
        for code in [Code::NoLeader, Code::Busy, Code::Expired] {
            assert_eq!(replies(line, &[Some(not_done(code, ""))]), (String::new(), true), "{line}, {code:?}");
        }
    }
}

#[test]
fn subscription_after_a_failed_command_closes_the_connection() {
    let said = replies("GET k | SUBSCRIBE a", &[Some(not_done(Code::NoLeader, ""))]);
    assert_eq!(said, ("-LOADING no leader at present, nothing was done".into(), true));
}

#[test]
fn setup_without_the_cluster_outlasts_a_failed_command() {
    let lines = "GET k | SELECT 0 | CLIENT SETNAME a | CLIENT SETINFO LIB-NAME b | CLIENT TRACKING ON";
    let (said, is_closed) = replies(lines, &[Some(not_done(Code::NoLeader, ""))]);
    assert!(said.ends_with("done +OK +OK +OK +OK") && !is_closed, "{said}");
}

#[test]
fn stopping_node_closes_without_a_reply() {
    for lines in ["LPUSH jobs a", "GET k", "MULTI | LPUSH jobs a | EXEC"] {
        let (said, is_closed) = replies(lines, &[Some(not_done(Code::ShuttingDown, ""))]);
        assert!(!said.contains('-') && is_closed, "{lines}: {said}");
    }
}

#[test]
fn half_done_pipeline_gets_its_error_before_the_close() {
    let (said, is_closed) = replies("INCR n | CLIENT ID | INCR n", &[None, Some(not_done(Code::ShuttingDown, ""))]);
    assert!(said.starts_with(":1 :1 -NOTDONE ") && is_closed, "{said}");
}

/// Whether a connection is closed after `pipeline`, whose last request fails without a leader. The client has sent the
/// lines of `setup` one at a time.
fn is_closed_after(setup: &[&str], pipeline: &str, served_requests: usize) -> bool {
    let mut store = Store::new();
    let mut client = Client::new();
    for line in setup {
        client.talk(&mut store, line);
    }

    store.plan.extend(vec![None; served_requests]);
    store.plan.push_back(Some(not_done(Code::NoLeader, "")));
    let said = client.talk(&mut store, pipeline);
    assert!(said.contains("-LOADING"), "{pipeline}: {said}");
    client.session.has_ended()
}

#[test]
fn pipeline_that_would_be_repeated_in_another_scope_closes_the_connection() {
    for (setup, pipeline, served_requests) in [
        (&[][..], "SET order paid | SELECT 1 | SET page html", 0),
        (&[], "SET order paid | PING | SELECT 1", 0),
        (&[], "GET order | PING | SELECT 1 | SET page html", 1),
        (&[], "GET order | MULTI | SELECT 1 | EXEC | PING | SET page html", 1),
        (&["SELECT 1"], "SET page html | RESET", 0),
        (&[], "SET order paid | AUTH default other", 0),
        (&[], "SET order paid | HELLO 2 AUTH default other", 0),
        (&[], "SET order paid | MULTI | SET page html", 0),
        (&["MULTI"], "SET order paid | EXEC", 0),
        (&["WATCH stock"], "MULTI | DECR stock | EXEC", 0),
        (&["WATCH stock"], "GET stock | UNWATCH", 0),
    ] {
        assert!(is_closed_after(setup, pipeline, served_requests), "{setup:?}, {pipeline}");
    }
}

#[test]
fn pipeline_that_is_safe_to_repeat_keeps_the_connection() {
    for (setup, pipeline) in [
        (&["SELECT 1"][..], "SET page html"),
        (&[], "HELLO 3 AUTH default x | CLIENT SETNAME a | SELECT 1 | SET page html"),
        (&[], "SET order paid | SELECT 1 | SET page html | SELECT 0"),
        (&[], "MULTI | DECR stock | EXEC"),
        (&[], "WATCH stock | MULTI | DECR stock | EXEC"),
        (&["WATCH stock"], "GET stock"),
        (&["WATCH stock", "MULTI", "DECR stock"], "EXEC"),
    ] {
        assert!(!is_closed_after(setup, pipeline, 0), "{setup:?}, {pipeline}");
    }
}

#[test]
fn no_write_runs_behind_an_unanswered_question() {
    let mut store = Store::new();
    let mut client = Client::new();
    client.input.extend_from_slice(b"SLOWLOG LEN\nINCR n\n");
    let ask = client.step(&mut store, |session, input, context| session.receive(input, context));
    assert!(matches!(ask, Some(Ask::Peers(_))), "{ask:?}");

    let answers = [crate::questions::silence(synod_paxos::NodeId(2))];
    client.step(&mut store, |session, _, context| session.on_answers(Some(&answers), context));
    assert_eq!(client.listen(&mut store).matches("-TRYAGAIN node 2 does not answer").count(), 2);
    assert_eq!(client.talk(&mut store, "EXISTS n"), ":0");
}
