//! Failures that close the connection, because libraries would not recover from an error.

use super::*;

/// The replies of a new connection whose requests have these outcomes, and whether it is closed then.
fn replies(lines: &str, plan: &[Option<Outcome>]) -> (String, bool) {
    let mut store = Store::new();
    store.plan.extend(plan.iter().cloned());
    let mut client = Client::new();
    client.node.is_starting = lines.starts_with("SELECT");
    (client.talk(&mut store, lines), client.session.has_ended())
}

#[test]
fn failed_setup_closes_the_connection() {
    for line in ["SUBSCRIBE a", "PSUBSCRIBE a*", "SSUBSCRIBE a", "SELECT 2 | SET k v"] {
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
    let lines = "GET k | SELECT 2 | CLIENT SETNAME a | CLIENT SETINFO LIB-NAME b | CLIENT TRACKING ON";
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
