//! Leases and numeric conditions: from a line to its request, and from the answer to text and JSON.

use super::*;
use serde_json::json;
use std::time::Duration;
use synod_paxos::Slot;
use synod_proto::kv::{
    Action, ActionAnswer, ActionError, Answer, Comparison, Condition, Done, LeaseInfo, LeaseQuery, Op, Page, Range,
    Txn, TxnAnswer,
};
use synod_proto::wire::{RequestOp, Served};

const TEN_SECONDS: Duration = Duration::from_secs(10);

fn request(line: &str) -> (RequestOp, Form) {
    let mut command = parse_line(line).expect(line);
    command.name_lease(|| 0xab);
    command.into_request().expect(line)
}

fn reply(line: &str, answer: Answer) -> Reply {
    let slot = Slot(9);
    let revision = 5;
    request(line).1.read(Served::Done(Done { slot, revision, answer }))
}

fn answers(answers: impl Into<Vec<ActionAnswer>>) -> Answer {
    let answers = answers.into();
    Answer::Txn(TxnAnswer { held: true, answers })
}

#[test]
fn writes_become_transactions() {
    let put = || Action::put_with_lease("k", "v", "L");
    for (line, expected) in [
        ("lease grant 10s --prefix svc/", Txn::of(Action::grant("svc/00000000000000ab", TEN_SECONDS))),
        ("lease grant 10s --id L", Txn::of(Action::grant("L", TEN_SECONDS))),
        ("lease keep-alive L", Txn::of(Action::keep_alive("L"))),
        ("lease revoke L", Txn::of(Action::revoke("L"))),
        ("lease attach L k", Txn::of(Action::attach("k", "L"))),
        ("put k v --lease L", Txn::of(put())),
        (
            "cas k --old u v --lease L",
            Txn::when([Condition::value("k", "u")]).then([put()]).otherwise([Action::get("k")]),
        ),
        (
            "txn if L alive; put k v --lease L; else; lease grant 10s --id L",
            Txn::when([Condition::lease("L")]).then([put()]).otherwise([Action::grant("L", TEN_SECONDS)]),
        ),
    ] {
        assert_eq!(request(line).0, RequestOp::Write(Op::Txn(Box::new(expected))), "{line}");
    }
    let list = LeaseQuery::Range(Range { limit: 3, ..Range::of_prefix("svc/") });
    assert_eq!(request("lease ls svc/ --limit 3").0, RequestOp::Query(list.into()));
    assert_eq!(request("lease keys L").0, RequestOp::Query(LeaseQuery::keys("L").into()));
}

#[test]
fn an_equals_sign_compares_bytes_and_the_other_operators_compare_numbers() {
    for comparison in Comparison::ALL {
        let expected = match comparison {
            Comparison::Equal => Condition::value("stock", "-1"),
            comparison => Condition::number("stock", comparison, -1),
        };
        let (op, _) = request(&format!("txn if stock {} -1", comparison.symbol()));
        assert_eq!(op, RequestOp::Write(Op::Txn(Box::new(Txn::when([expected])))));
    }
}

#[test]
fn a_mistake_is_named() {
    let long_prefix = format!("lease grant 1s --prefix {}", "p".repeat(1009));
    for (line, cause) in [
        ("lease", "requires a subcommand"),
        ("lease grant", "missing: <TTL>"),
        ("lease grant 10", "not a duration"),
        ("lease grant 0s", "lease revoke ends"),
        ("lease grant 1s --id a --prefix b", "cannot be used with"),
        (&long_prefix, "the lease id has 1025 bytes"),
        ("put k v --lease ''", "the lease id is empty"),
        ("put k v --lease L --ttl 1s", "cannot be used with"),
        ("lease run 0s -- true", "above zero"),
        ("txn lease grant 1s", "without --id"),
        ("txn lease show L", "if ID alive"),
        ("txn if '' alive", "the lease id is empty"),
        ("txn if color != red", "!= compares numbers, and \"red\" is not a whole number"),
        ("txn if price > 1.5", "not a whole number"),
        ("txn if stock => 1", "`if KEY > N`"),
    ] {
        let error = parse_line(line).expect_err(line).to_string();
        assert!(error.contains(cause), "{line}: {error}");
    }
}

#[test]
fn answers_are_shown_as_text_and_json() {
    let leases = |count| {
        let entries = vec![LeaseInfo::new("L".into(), 10_000, 40, 2).into_entry(); count];
        Answer::Page(Box::new(Page { entries, count: count as u64, ..Page::default() }))
    };
    let lease = json!({ "id": "L", "ttl_ms": 10_000, "remaining_ms": 40, "key_count": 2 });
    let number = |number| answers([ActionAnswer::Number(number)]);
    for (line, answer, kind, text, field, expected) in [
        ("lease grant 1s --id L", answers([ActionAnswer::Done]), "granted", "id \"L\"", "id", json!("L")),
        ("lease keep-alive L", number(900), "renewed", "ttl_ms 900", "ttl_ms", json!(900)),
        ("lease revoke L", number(2), "revoked", "key_count 2", "key_count", json!(2)),
        ("lease show L", leases(1), "found", "id \"L\"", "remaining_ms", json!(40)),
        (
            "lease list",
            leases(1),
            "page",
            "lease \"L\" ttl_ms=10000 remaining_ms=40 key_count=2",
            "leases",
            json!([lease]),
        ),
    ] {
        let reply = reply(line, answer);
        let object = render::reply_json(&reply);
        assert_eq!((reply.no, &object["answer"]), (None, &json!(kind)), "{line}");
        assert_eq!(render::reply_lines(&reply)[0], text, "{line}");
        assert_eq!(object[field], expected, "{line}");
    }
    assert_eq!(reply("lease show L", leases(0)).no, Some(AnswerKind::NoLease));
}

#[test]
fn a_command_on_a_lease_that_is_gone_is_a_no() {
    let gone = || ActionAnswer::Failed(ActionError::NoLease);
    for (line, answer) in [
        ("lease keep-alive L", answers([gone()])),
        ("lease revoke L", answers([gone()])),
        ("lease attach L k", answers([gone()])),
        ("put k v --lease L", answers([gone()])),
        ("cas k --version 3 v --lease L --prev", answers([ActionAnswer::Absent, gone()])),
    ] {
        let reply = reply(line, answer);
        assert_eq!(reply.no, Some(AnswerKind::NoLease), "{line}");
        assert_eq!(render::reply_json(&reply)["error"], "no_lease", "{line}");
    }
}
