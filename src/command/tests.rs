//! Lines, the commands that they are, and the requests that these become.

use super::*;
use bytes::Bytes;
use serde_json::json;
use synod_paxos::Slot;
use synod_proto::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{
    Action, ActionAnswer, ActionError, Answer, Condition, Done, Expect, Op, Page, Previous, Query, Range, RangeContent,
    Test, Ttl, Txn, TxnAnswer, Versioned,
};
use synod_proto::wire::{RequestOp, Served};

fn op(line: &str) -> RequestOp {
    parse_line(line).and_then(|command| command.into_request_op()).unwrap_or_else(|error| panic!("{line}: {error}"))
}

#[test]
fn lines_are_split_as_a_shell_does() {
    assert_eq!(
        op(r#"put "my key" 'a value' --if-absent  # why not"#),
        RequestOp::Write(Op::Put {
            key: Bytes::from_static(b"my key"),
            value: Bytes::from_static(b"a value"),
            if_absent: true,
            want_previous: false,
        })
    );
    assert_eq!(
        op("put k ''"),
        RequestOp::Write(Op::Put {
            key: Bytes::from_static(b"k"),
            value: Bytes::new(),
            if_absent: false,
            want_previous: false,
        })
    );
}

#[test]
fn values_may_look_like_flags_and_flags_stand_anywhere() {
    assert_eq!(
        op("put k -5 --prev"),
        RequestOp::Write(Op::Put {
            key: Bytes::from_static(b"k"),
            value: Bytes::from_static(b"-5"),
            if_absent: false,
            want_previous: true,
        })
    );
    assert_eq!(
        op("cas k --old --weird -1"),
        RequestOp::Write(Op::Cas {
            key: Bytes::from_static(b"k"),
            expect: Expect::Value(Bytes::from_static(b"--weird")),
            value: Bytes::from_static(b"-1"),
            want_previous: false,
        })
    );
    assert_eq!(
        op("cas k --version 7 new"),
        RequestOp::Write(Op::Cas {
            key: Bytes::from_static(b"k"),
            expect: Expect::Version(7),
            value: Bytes::from_static(b"new"),
            want_previous: false,
        })
    );
    assert_eq!(
        op("get k --stale --at-least 9"),
        RequestOp::GetStale { key: Bytes::from_static(b"k"), at_least: Slot(9) }
    );
}

#[test]
fn a_bad_line_is_refused_in_one_line() {
    for (line, code) in [
        ("", "bad_request"),
        ("   # only a comment", "bad_request"),
        ("put 'k v", "bad_request"),
        ("frobnicate k", "unknown_command"),
        ("put k", "bad_request"),
        ("put k v w", "bad_request"),
        ("get", "bad_request"),
        ("get k --at-least 4", "bad_request"),
        ("get k --stale --at-least x", "bad_request"),
        ("cas k new", "bad_request"),
        ("cas k --old a --version 1 new", "bad_request"),
        ("put '' v", "bad_request"),
        ("put k v --help", "bad_request"),
        ("watch", "bad_request"),
        ("watch k --prefix k", "bad_request"),
        ("watch k --from k", "bad_request"),
        ("watch k --from 1 --initial", "bad_request"),
        ("watch ''", "bad_request"),
        ("help", "unknown_command"),
    ] {
        let error = parse_line(line).expect_err(line);
        assert_eq!(error.code(), code, "{line}: {error}");
        assert!(!error.to_string().contains('\n'), "{line}: {error}");
        assert!(!error.to_string().is_empty(), "{line}");
    }
    assert_eq!(parse_line("put k").expect_err("no value").to_string(), "missing: <VALUE>");
}

#[test]
fn limits_of_sizes_are_named() {
    let key = "k".repeat(KEY_BYTES_MAX);
    assert!(parse_line(format!("get {key}")).is_ok());
    let error = parse_line(format!("get {key}k")).expect_err("too long");
    assert_eq!(error, ParseError::KeyTooLong { bytes: KEY_BYTES_MAX + 1 });
    let value = "v".repeat(VALUE_BYTES_MAX);
    assert!(parse_line(format!("put k {value}")).is_ok());
    let error = parse_line(format!("put k {value}v")).expect_err("too long");
    assert_eq!(error, ParseError::ValueTooLong { bytes: VALUE_BYTES_MAX + 1 });
}

#[test]
fn bytes_that_are_not_text_pass() {
    let words = split_line(b"get \xff\xfe").expect("splits");
    let command = DataCommand::from_words(&words).expect("parses");
    assert_eq!(command.key().unwrap().as_ref(), b"\xff\xfe");
}

/// The transaction that a line becomes.
fn txn(line: &str) -> Txn {
    match op(line) {
        RequestOp::Write(Op::Txn(txn)) => *txn,
        other => panic!("{line}: {other:?}"),
    }
}

fn key(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

#[test]
fn commands_with_one_action_are_transactions() {
    let ttl = Ttl::After(30_000);
    let put = Action::Put { key: key("k"), value: key("v"), ttl };
    let get = Action::Get { key: key("k") };
    assert_eq!(txn("put k v --ttl 30s"), Txn::of(put.clone()));
    assert_eq!(txn("put k v --ttl 30s --prev").then, [get.clone(), put.clone()]);
    let absent = Condition { key: key("k"), test: Test::Absent };
    let if_absent = Txn { conditions: vec![absent], then: vec![put], otherwise: vec![get], is_divisible: false };
    assert_eq!(txn("put k v --ttl 30s --if-absent"), if_absent);
    let add = |by| Txn::of(Action::Add { key: key("k"), by });
    assert_eq!([txn("incr k"), txn("incr k -5"), txn("incr k 7")], [add(1), add(-5), add(7)]);
    let expire = |ttl| Txn::of(Action::Expire { key: key("k"), ttl });
    assert_eq!([txn("expire k 30s"), txn("expire k never")], [expire(ttl), expire(Ttl::Never)]);
    assert_eq!(txn("del a b").then.len(), 2);
}

#[test]
fn a_list_has_the_bounds_of_its_prefix_and_its_flags() {
    let range = |line: &str| match op(line) {
        RequestOp::Query(Query::Range(range)) => range,
        other => panic!("{line}: {other:?}"),
    };
    // line, start, end
    for (line, start, end) in [
        ("list", "", ""),
        ("ls user:", "user:", "user;"),
        ("list --from b --to d", "b", "d"),
        ("list user: --from a", "user:", "user;"),
        ("list user: --from user:5", "user:5", "user;"),
        ("list user: --to user:5", "user:", "user:5"),
        ("list user: --to z", "user:", "user;"),
        ("list --to ''", "", ""),
    ] {
        let found = range(line);
        assert_eq!((&*found.start, &*found.end), (start.as_bytes(), end.as_bytes()), "{line}");
    }
    let all = range("list --values --limit 5 --reverse");
    let expected = Range { limit: 5, reverse: true, ..Range::default() };
    assert_eq!(all, expected);
    assert_eq!([range("list").content, range("list --count").content], [RangeContent::Keys, RangeContent::Count]);
}

#[test]
fn a_watch_has_a_range_and_a_beginning() {
    let watch = |range, after| RequestOp::Watch { range, after };
    assert_eq!(op("watch k --from 7"), watch(Range::of_key("k"), 7));
    assert_eq!(op("watch --from 7 --prefix ''"), watch(Range::default(), 7));
    let mut command = parse_line("watch --prefix k").expect("a watch");
    assert_eq!(request::watched(command.clone()), Ok((Range::of_prefix("k"), None)));
    command.watch_after("9");
    command.watch_after("10");
    assert_eq!(command.into_request_op(), Ok(watch(Range::of_prefix("k"), 9)));

    // What only the command line can do is a valid command, and no request.
    for line in ["watch k --initial", "watch k -- make all", "watch --prefix k -- make"] {
        let command = parse_line(line).expect(line);
        let error = command.into_request_op().expect_err(line);
        assert!(error.to_string().contains("only the command line"), "{line}: {error}");
    }
}

#[test]
fn a_transaction_on_one_line_is_the_same_as_in_a_file() {
    let line =
        "txn if lock absent; if n = 5; if v version 7; if e exists; put lock 'a;b' --ttl 5s; del x y; else; get lock";
    let file = "# takes the lock\r\nif lock absent\n  if n = 5\nif v version 7\nif e exists\n\nput lock a;b --ttl 5s\ndel x y\nelse\nget lock";
    let lines = TxnLines::parse_text(file, None).expect("it parses");
    assert_eq!(txn(line), lines.into_txn().expect("it is complete"));
    let txn = txn(line);
    assert_eq!((txn.conditions.len(), txn.then.len(), txn.otherwise.len()), (4, 3, 1));
    assert_eq!(txn.conditions[1].test, Test::Value(key("5")));
}

#[test]
fn bad_input_gets_one_sentence_that_names_the_cause() {
    for (line, cause) in [
        ("put k v --ttl 0s", "above zero"),
        ("put k v --ttl 100years", "3652 days"),
        ("expire k 30", "not a duration"),
        ("incr k many", "\"many\" is not a whole number"),
        ("incr k 99999999999999999999", "not a whole number"),
        ("list --limit 0", "above zero"),
        ("list --limit x", "\"x\" is not a whole number"),
        ("list --from b --to a", "--from is above --to"),
        ("list --values --count", "cannot be used with"),
        ("list --vlaues", "--vlaues"),
        ("del --prefix a", "needs --yes"),
        ("del --prefix ''", "the prefix is empty"),
        ("del", "missing"),
        ("del a --prefix b", "cannot be used with"),
        ("del a b --prev", "cannot be used with"),
        ("txn", "the transaction is empty"),
        ("txn put a 1; if a absent", "conditions come before"),
        ("txn if a missing; get a", "unknown condition: write `if KEY absent`"),
        ("txn if a; get a", "unknown condition"),
        ("txn if a <> 1; get a", "unknown condition"),
        ("txn if a version x; get a", "not a whole number"),
        ("txn if '' absent; get a", "the key is empty"),
        ("txn get a; else; get b", "needs a condition"),
        ("txn if a absent; get a; else; get b; else", "one `else`"),
        ("txn if a absent; get a; else get b", "on its own"),
        ("txn cas a --old b c", "write a line `if KEY = VALUE`"),
        ("txn put a b --if-absent", "write a line `if KEY absent`"),
        ("txn list", "cannot contain list"),
        ("txn then", "unknown command \"then\"; a transaction has"),
        ("txn put a", "missing: <VALUE>"),
    ] {
        let error = parse_line(line).and_then(DataCommand::into_request).expect_err(line).to_string();
        assert!(error.contains(cause) && !error.contains('\n'), "{line}: {error}");
    }
    let many = "get k; ".repeat(1025);
    let error = parse_line(format!("txn {many}")).expect_err("too many actions");
    assert_eq!((error.code(), error.to_string().as_str()), ("too_large", "1025 actions, at most 1024"));
}

#[test]
fn a_wrong_line_of_a_transaction_is_named() {
    for (text, start) in [
        ("if a absent\nif b = \nput a 1", "line 2: unknown condition"),
        ("if a absent\r\n\r\nput a 1 --ttl 0s", "line 3: a TTL"),
        ("put a 'x", "line 1: a quote is not closed"),
        ("get a\nincr b c", "line 2: \"c\" is not"),
        ("get a\nput b “c d”", "line 2: “ is a typographic quote"),
        ("put a 'x\ny'\nput b", "line 3: missing"),
        ("del a; get b", "line 1: a line has one command"),
        ("del --dry-run a", "line 1: del has no flag"),
        ("# nothing\n", "the transaction is empty"),
    ] {
        let error = TxnLines::parse_text(text, None).expect_err(text).to_string();
        assert!(error.starts_with(start), "{text}: {error}");
    }
}

#[test]
fn a_long_transaction_is_refused_at_the_line_that_exceeds_the_limit() {
    for (text, expected) in [
        ("get a b\n".repeat(513) + "'", "line 513: 1026 actions, at most 1024"),
        ("if a exists\n".repeat(1025) + "'", "line 1025: 1025 conditions, at most 1024"),
        (format!("del {}'", "k ".repeat(lexer::WORDS_MAX)), "line 1: more than 65536 words"),
    ] {
        let error = TxnLines::parse_text(&text, None).expect_err(expected).to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    let error = parse_line(format!("get {}", "k ".repeat(lexer::WORDS_MAX))).expect_err("too many words");
    assert_eq!(error.code(), "too_large");
}

#[test]
fn only_an_unquoted_value_in_a_text_names_a_file() {
    let text = "if a = @f\nput @f '@f'\nput '@f' @f --ttl 1s\nput b \\@f\nput c @\nelse\nput d @'f g'\nget @f";
    let values = |read_file: Option<ReadFile<'_>>| {
        let mut values = Vec::new();
        let mut lines = TxnLines::parse_text(text, read_file).expect("it parses");
        let Ok(()) = lines.each_word(&mut |part, word| {
            values.extend((part == Part::Value).then(|| word.clone()));
            Ok::<(), std::convert::Infallible>(())
        });
        values
    };
    let mut read_file = |name: &[u8]| Ok([b"in ", name].concat());
    assert_eq!(values(Some(&mut read_file)), ["in f", "@f", "in f", "@f", "@", "in f g"]);
    assert_eq!(values(None), ["@f", "@f", "@f", "@f", "@", "@f g"]);
    assert_eq!(txn("txn put a @f"), Txn::of(Action::put("a", "@f")));
}

#[test]
fn version_0_means_absent() {
    assert_eq!(txn("txn if a version 0; get a"), txn("txn if a absent; get a"));
}

#[test]
fn a_line_reads_the_quoting_of_replies() {
    let value = b"a;\n\xff\"".as_slice();
    let line = format!("txn put k {}; get k", render::quote(value));
    assert_eq!(txn(&line).then[0], Action::put("k", value));
}

/// The answer to a line's request, as the command shows it.
fn reply(line: &str, answer: Answer) -> Reply {
    let (_, form) = parse_line(line).and_then(DataCommand::into_request).expect(line);
    form.read(Served::Done(Done { slot: Slot(9), revision: 5, answer }))
}

fn txn_answer(held: bool, answers: Vec<ActionAnswer>) -> Answer {
    Answer::Txn(TxnAnswer { held, answers })
}

fn blue() -> Versioned {
    Versioned { value: key("blue"), created: 2, version: 3 }
}

#[test]
fn answers_of_transactions_are_shown_as_those_of_their_commands() {
    let found = || ActionAnswer::Found { value: blue(), ttl_ms: None };
    let failed = ActionAnswer::Failed(ActionError::NotANumber);
    let rolled_back = ActionAnswer::Failed(ActionError::RolledBack);
    // line, answer, name, name of a no, value
    for (line, answer, name, no, value) in [
        ("put k v --ttl 1s", txn_answer(true, vec![ActionAnswer::Done]), "written", None, None),
        ("put k v --ttl 1s --prev", txn_answer(true, vec![found(), ActionAnswer::Done]), "written", None, Some("blue")),
        ("put k v --ttl 1s --if-absent", txn_answer(false, vec![found()]), "exists", Some("exists"), Some("blue")),
        ("cas k --old a b --ttl 1s", txn_answer(true, vec![ActionAnswer::Done]), "written", None, None),
        ("cas k --old a b --ttl 1s", txn_answer(false, vec![found()]), "cas_failed", Some("cas_failed"), Some("blue")),
        (
            "cas k --version 3 b --ttl 1s",
            txn_answer(false, vec![ActionAnswer::Absent]),
            "cas_failed",
            Some("cas_failed"),
            None,
        ),
        ("expire k 1s", txn_answer(true, vec![ActionAnswer::Done]), "written", None, None),
        ("expire k 1s", txn_answer(true, vec![ActionAnswer::Absent]), "not_found", Some("not_found"), None),
        ("incr k", txn_answer(true, vec![ActionAnswer::Number(-4)]), "number", None, Some("-4")),
        ("incr k", txn_answer(true, vec![failed.clone()]), "failed", Some("not_a_number"), None),
        ("del a b", txn_answer(true, vec![ActionAnswer::Done, ActionAnswer::Absent]), "txn", Some("not_found"), None),
        ("txn incr k", txn_answer(true, vec![failed.clone()]), "failed", Some("not_a_number"), None),
        (
            "txn incr j; incr k",
            txn_answer(true, vec![rolled_back, failed.clone()]),
            "failed",
            Some("not_a_number"),
            None,
        ),
        (
            "txn incr j; incr k",
            txn_answer(true, vec![ActionAnswer::Number(1), failed]),
            "failed",
            Some("not_a_number"),
            None,
        ),
        (
            "txn get k",
            txn_answer(true, vec![ActionAnswer::Failed(ActionError::TooLarge)]),
            "failed",
            Some("too_large"),
            None,
        ),
        ("txn if a absent; get a", txn_answer(false, vec![]), "txn", Some("not_held"), None),
    ] {
        let reply = reply(line, answer);
        let shown = (reply.kind().name(), reply.no.map(AnswerKind::name), reply.value());
        assert_eq!(shown, (name, no, value.map(key)), "{line}");
    }
    let previous = reply("put k v --ttl 1s --prev", txn_answer(true, vec![ActionAnswer::Absent, ActionAnswer::Done]));
    let expected = Answer::Written { previous: Previous::Absent };
    assert!(matches!(previous.served, Served::Done(done) if done.answer == expected));
}

#[test]
fn pages_are_shown_as_their_commands_need_them() {
    let entry = |ttl_ms| Entry { key: key("a\tb"), value: blue(), ttl_ms };
    let page =
        |entries: Vec<Entry>| Answer::Page(Page { count: entries.len() as u64, entries, ..Page::default() }.into());
    let shown = |line: &str, answer| {
        let reply = reply(line, answer);
        (render::reply_lines(&reply).swap_remove(0), render::reply_json(&reply), reply.no.map(AnswerKind::name))
    };
    let (line, object, no) = shown("list --values", page(vec![entry(Some(40))]));
    assert_eq!(line, r#"entry "a\x09b" value="blue" version=3 created=2 ttl_ms=40"#);
    let expected = json!([{ "key": "a\tb", "value": "blue", "version": 3, "created": 2, "ttl_ms": 40 }]);
    assert_eq!((&object["entries"], no), (&expected, None));
    let (line, object, _) = shown("list", page(vec![entry(None)]));
    assert_eq!(line, r#"entry "a\x09b" version=3 created=2"#);
    assert_eq!(object["entries"], json!([{ "key": "a\tb", "version": 3, "created": 2 }]));
    assert_eq!(shown("get a b", page(vec![entry(None)])).2, Some("not_found"), "one of two");

    let ttl = |ttl_ms| shown("ttl 'a\tb'", page(vec![entry(ttl_ms)]));
    assert_eq!((ttl(Some(40)).0.as_str(), ttl(None).0.as_str()), ("ttl_ms 40", "ttl_ms none"));
    let expected = json!({ "outcome": "done", "answer": "found", "ttl_ms": null, "slot": 9, "revision": 5 });
    assert_eq!(ttl(None).1, expected);
    let absent = shown("ttl a", page(vec![entry(None)])).2;
    assert_eq!(absent, Some("not_found"), "the first key after it is another");
}
