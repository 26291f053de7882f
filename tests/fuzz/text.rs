//! Fuzz tests of text input: commands, sizes, cluster lists, workload scripts, histories, HTTP requests.

use super::driver::{Target, fuzz};
use std::collections::BTreeMap;
use std::time::Duration;
use synod::time::Time;
use synod_command as command;
use synod_command::{DataCommand, FaultCommand};
use synod_gateway::check_api_request;
use synod_gateway::http::{self, Hosts, Response, Site};
use synod_node::cluster_list::ClusterList;
use synod_proto::units;
use synod_workload::check::{self, Verdict, edn};
use synod_workload::history::{self, History, ReadError};
use synod_workload::plan::Plan;
use synod_workload::script;

/// Tokens of commands.
pub(crate) const COMMAND_WORDS: [&str; 36] = [
    "put ",
    "get ",
    "del ",
    "cas ",
    " --old ",
    " --version ",
    " --if-absent",
    " --prev",
    " --stale",
    " --at-least ",
    "fault ",
    "acceptor ",
    "down ",
    "up",
    "link ",
    "cut ",
    "delay ",
    "drop ",
    "clear",
    "pause ",
    "5s",
    "10ms",
    "1MiB",
    "99999999999999999999",
    "-1",
    "0",
    "\"",
    "'",
    "\\",
    "$'\\xff'",
    "\u{0}",
    "\n",
    " ",
    "json ",
    "é",
    "--",
];

fn words_of(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[test]
fn fuzzed_commands_and_flags_are_parsed_or_refused() {
    let seeds = words_of(&[
        "put key 'a value' --if-absent --prev",
        "get key --stale --at-least 7",
        "del \"k\\x00\" --prev",
        "cas key --old a b",
        "cas key --version 7 b --prev",
        "fault acceptor down 5s",
        "fault link 2 cut both 5s",
        "1=10.0.0.1:7000,2=[::1]:7001,3=name:7002",
        "64MiB",
        "1h 30m",
    ]);
    let target = Target { words: &COMMAND_WORDS, ..Target::new("command", seeds, 10_000) };
    fuzz(&target, |line| {
        let split = match command::split_line(line) {
            Ok(split) => split,
            Err(error) => return format!("{} {error}", error.code()),
        };
        let data = match DataCommand::from_words(&split) {
            // An accepted command has a request, or an error that explains why not.
            Ok(data) => format!("{} {:?}", data.verb(), data.into_request_op().is_ok()),
            Err(error) => one_line(error.code(), &error.to_string()),
        };
        let fault = match FaultCommand::from_words(&split) {
            Ok(fault) => format!("{fault:?}"),
            Err(error) => one_line(error.code(), &error.to_string()),
        };
        let text = String::from_utf8_lossy(line);
        if let (Ok(list), Some(_)) = (text.parse::<ClusterList>(), text.find('=')) {
            assert!(!list.members().is_empty());
        }
        let _ = (units::parse_size(&text), units::parse_duration(&text), units::parse_positive_duration(&text));
        format!("{data} | {fault}")
    });
}

/// Errors are written to logs and to the debug port, so they must be single lines.
fn one_line(code: &str, error: &str) -> String {
    assert!(!error.contains('\n'), "an error of several lines: {error:?}");
    format!("{code} {error}")
}

#[test]
fn fuzzed_http_requests_get_one_response_however_their_bytes_arrive() {
    const WORDS: [&str; 24] = [
        "GET ",
        "HEAD ",
        "POST ",
        "/metrics",
        "/readyz?a=b",
        "/trace.json?events=3",
        "/do",
        "X-Synod: page\r\n",
        "Content-Length: 5\r\n",
        " HTTP/1.1\r\n",
        " HTTP/1.0\n",
        "Host: localhost\r\n",
        "Host: db.example:7001\r\n",
        "Host: evil.example\r\n",
        "[::1]",
        "127.0.0.1",
        "Origin: http://localhost\r\n",
        "Origin: null\r\n",
        "Cookie: ",
        "\r\n\r\n",
        "\n\n",
        ":",
        " ",
        "\u{0}",
    ];
    let seeds = words_of(&[
        "GET /metrics HTTP/1.1\r\nHost: localhost:7101\r\nUser-Agent: curl/8\r\nAccept: */*\r\n\r\n",
        "HEAD / HTTP/1.0\r\nHost: db.example\r\nOrigin: http://db.example\r\n\r\n",
        "POST /livez HTTP/1.1\r\nHost: [::1]:7101\r\nContent-Length: 9\r\n\r\nput a b\r\n",
        "POST /do HTTP/1.1\r\nHost: localhost\r\nX-Synod: page\r\nContent-Length: 7\r\n\r\n2 get k",
    ]);
    let target = Target { words: &WORDS, ..Target::new("http", seeds, 10_000) };
    let hosts = Hosts::new(["db.example"]);
    let site = Site { hosts: &hosts, is_public: false };
    let answer = |input: &[u8]| {
        Some(match http::parse(input, false, site)? {
            Ok(asked) => Response::ok(&format!("{:?}", asked.page)).encode(asked.is_head),
            Err(refusal) => refusal,
        })
    };
    fuzz(&target, |input| {
        let whole = answer(input);
        for end in [input.len() / 3, input.len() / 2, input.len().saturating_sub(1)] {
            let early = answer(&input[..end]);
            assert!(early.is_none() || early == whole, "after {end} bytes {early:?}, at last {whole:?}");
        }
        let Some(response) = whole else {
            return "incomplete".into();
        };
        let (head, body) = response.split_once("\r\n\r\n").expect("a head and a body");
        assert!(head.ends_with("\r\nConnection: close"), "{response}");
        format!("{} {body}", head.lines().next().unwrap_or_default())
    });
}

#[test]
fn fuzzed_api_requests_are_accepted_or_refused_the_same_however_they_arrive() {
    const WORDS: [&str; 19] = [
        "/v1/locks/",
        "&all&initial",
        "\"wait_ms\":18446744073709551615,",
        "/v1/keys/",
        "/v1/leases/",
        "?limit=18446744073709551616&",
        "%ff",
        "Content-Length: 3\r\n",
        "Transfer-Encoding: chunked\r\n",
        "If-None-Match: W/\"1\", *\r\n",
        "Authorization: Bearer x\r\n",
        "Origin: null\r\n",
        "ffffffffffffffff\r\n",
        "0\r\n\r\n",
        "\r\n",
        "\"value_base64\":\"/w==\",",
        "\"lease\":\"l\",",
        "\\ud800",
        "-9223372036854775808",
    ];
    let txn = r#"{"if":[{"key":"k","number":{">":0}}],"then":[{"op":"incr","key":"k","by":-1}]}"#;
    let post = |path: &str, body: &str| {
        let headers = format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
        format!("POST {path} HTTP/1.1\r\n{headers}\r\n\r\n{body}")
    };
    let seeds = words_of(&[
        "GET /v1/keys?prefix=a%2F&delimiter=/&limit=5 HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "GET /v1/keys?contains=%C3%84%ff&keys_only HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "GET /v1/elements?key=k&start=18446744073709551615&limit=5 HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "GET /v1/keys?prefix=a&at=4611686018427387904 HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "GET /v1/watch?prefix=&after=0&prev HTTP/1.1\r\nHost: localhost\r\n\r\n",
        "GET /v1/watch?key=k HTTP/1.1\r\nHost: localhost\r\nLast-Event-ID: 7\r\n\r\n",
        "PUT /v1/keys/k?ttl_ms=5 HTTP/1.1\r\nHost: localhost\r\nIf-Match: \"3\"\r\nIdempotency-Key: a\r\nContent-Length: 1\r\n\r\nv",
        "PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nab\r\n1\r\nc\r\n0\r\nT: t\r\n\r\n",
        "DELETE /v1/keys?prefix=a/ HTTP/1.1\r\nHost: localhost\r\n\r\n",
        &post("/v1/txn", txn),
        &post("/v1/locks/a", r#"{"lease":"lock/a/1","holder":"h","wait_ms":500}"#),
    ]);
    let target = Target { words: &WORDS, ..Target::new("api", seeds, 10_000) };
    fuzz(&target, |input| {
        let whole = check_api_request(input);
        for end in [input.len() / 3, input.len() / 2, input.len().saturating_sub(1)] {
            let early = check_api_request(&input[..end]);
            assert!(early == Ok(None) || early == whole, "after {end} bytes {early:?}, at last {whole:?}");
        }
        let refusal = match whole {
            Ok(None) => return "incomplete".into(),
            Ok(Some(bytes)) => {
                assert_eq!(check_api_request(&input[..bytes]), whole, "the request ends where it says");
                return "accepted".into();
            }
            Err(refusal) => String::from_utf8(refusal.into()).expect("a refusal is text"),
        };
        let (_, body) = refusal.split_once("\r\n\r\n").expect("a head and a body");
        let error: serde_json::Value = serde_json::from_str(body).expect("no input breaks the JSON");
        assert_eq!(error["outcome"], "not_done");
        let message = error["message"].as_str().expect("a message");
        message.split(' ').take(2).collect()
    });
}

#[test]
fn fuzzed_scripts_run_or_are_refused_with_a_line_number() {
    const WORDS: [&str; 40] = [
        "put k v\n",
        "get k\n",
        "del k\n",
        "cas k --old v w\n",
        "expect done\n",
        "expect value = v\n",
        "let x = 1 + 2\n",
        "param P 5\n",
        "keys K zipf 100 theta 0.99\n",
        "keys K uniform 10 prefix p\n",
        "values V unique 16\n",
        "load K V\n",
        "warmup 1s\n",
        "client a\n",
        "clients 3 c pipeline 4 rate 10/s\n",
        "wait\n",
        "barrier b\n",
        "repeat 3\n",
        "for 1s\n",
        "attempt\n",
        "mix\n",
        "5 do\n",
        "5 put $K $V\n",
        "end\n",
        "sleep 20ms\n",
        "print $x\n",
        "fault 2 acceptor down 5s\n",
        "kill 2\n",
        "start 2\n",
        "expect get unknown < 20, p99 < 50ms\n",
        "$value",
        "$K.next",
        "${x}",
        "\"",
        "#",
        "\n",
        "18446744073709551615",
        "0",
        "%",
        "/ 0",
    ];
    let mut seeds: Vec<Vec<u8>> = ["counter", "failover", "faults", "mixed", "smoke"]
        .iter()
        .map(|name| {
            std::fs::read(format!("{}/workloads/{name}.workload", env!("CARGO_MANIFEST_DIR"))).expect("a script")
        })
        .collect();
    seeds.extend(words_of(&["let x = 1\nrepeat 3\nput k$x $x\nlet x = $x + 1\nend\nget k1\nexpect value = 1\n"]));
    let target = Target { words: &WORDS, ..Target::new("workload", seeds, 6_000) };
    fuzz(&target, |text| {
        let program = match script::parse(text, &BTreeMap::new()) {
            Ok(program) => program,
            Err(error) => return error.to_string(),
        };
        let _ = (program.check_for_history().is_ok(), program.check_without_cluster().is_ok());
        let clients = program.clients();
        let is_judged = program.expects_results();
        if clients > 1000 {
            return "many clients".into();
        }
        let mut plan = Plan::new(program, 1, "fuzz");
        let mut actions = 0;
        while actions < 200 && plan.next(Time::from_millis(actions)).is_some() {
            actions += 1;
        }
        format!("{} {is_judged} {} {:?}", clients.min(2), actions.min(2), plan.stopped())
    });
}

#[test]
fn fuzzed_histories_are_read_equally_in_both_formats_or_refused() {
    const WORDS: [&str; 42] = [
        "\"f\":\"txn\"",
        "\"f\":\"range\"",
        "\"slot\":1",
        "\"revision\":1",
        "\"version\":1",
        "\"ttl_ms\":1",
        "{\"f\":\"incr\",\"key\":\"k\",\"by\":1}",
        "{\"start\":\"\",\"reverse\":true}",
        "\"process\":3",
        "\"type\":\"invoke\"",
        "\"type\":\"ok\"",
        "\"type\":\"info\"",
        "\"type\":\"fail\"",
        "\"f\":\"cas\"",
        "\"f\":\"get\"",
        "\"f\":\"put\"",
        "\"f\":\"delete\"",
        "\"key\":\"k\"",
        "\"value\":[null,1]",
        "\"value\":null",
        "\"time\":5",
        "{",
        "}",
        "[",
        "]",
        ",",
        "\n",
        ":process 3",
        ":type :invoke",
        ":f :read",
        ":f :write",
        ":value [1 2]",
        "#{1 2}",
        "#tag ",
        "nil",
        "1e309",
        "-0.0",
        "\\u0000",
        "\\newline",
        ";",
        "(",
        ")",
    ];
    let json = "{\"process\":1,\"type\":\"invoke\",\"f\":\"put\",\"key\":\"k\",\"value\":1,\"time\":1}\n\
        {\"process\":2,\"type\":\"invoke\",\"f\":\"get\",\"key\":\"k\",\"value\":null,\"time\":2}\n\
        {\"process\":1,\"type\":\"ok\",\"f\":\"put\",\"key\":\"k\",\"value\":1,\"time\":3}\n\
        {\"process\":2,\"type\":\"ok\",\"f\":\"get\",\"key\":\"k\",\"value\":1,\"time\":4}\n\
        {\"process\":2,\"type\":\"invoke\",\"f\":\"cas\",\"key\":\"k\",\"value\":[1,{\"a\":2.5}],\"time\":5}\n\
        {\"process\":2,\"type\":\"ok\",\"f\":\"cas\",\"key\":\"k\",\"value\":true,\"time\":6}\n\
        {\"process\":1,\"type\":\"invoke\",\"f\":\"delete\",\"key\":\"k\",\"value\":null,\"time\":7}\n\
        {\"process\":1,\"type\":\"info\",\"f\":\"delete\",\"key\":\"k\",\"value\":null,\"time\":8}\n";
    let placed = "{\"process\":1,\"type\":\"invoke\",\"f\":\"txn\",\"value\":{\"if\":[{\"key\":\"k\",\"exists\":false}],\
        \"then\":[{\"f\":\"put\",\"key\":\"k\",\"value\":\"7\",\"ttl_ms\":5},{\"f\":\"incr\",\"key\":\"k\",\"by\":1}]},\"time\":1}\n\
        {\"process\":2,\"type\":\"invoke\",\"f\":\"put\",\"key\":\"k\",\"value\":\"9\",\"time\":2}\n\
        {\"process\":1,\"type\":\"ok\",\"f\":\"txn\",\"value\":{\"held\":true,\"answers\":[\"done\",{\"number\":8}]},\"time\":3,\
        \"slot\":1,\"revision\":1}\n\
        {\"process\":1,\"type\":\"invoke\",\"f\":\"range\",\"value\":{\"start\":\"a\",\"end\":\"z\",\"limit\":2},\"time\":4}\n\
        {\"process\":1,\"type\":\"ok\",\"f\":\"range\",\"value\":{\"entries\":[{\"value\":\"8\",\"version\":1,\"ttl_ms\":4,\
        \"key\":\"k\"}],\"count\":1},\"time\":5,\"slot\":1,\"revision\":1}\n";
    let mut as_edn = Vec::new();
    edn::to_edn(json.as_bytes(), &mut as_edn).expect("it is a history");
    let jepsen =
        b"[{:process 0 :type :invoke :f :read :value [7 nil]} {:process 0, :type :ok, :f :read, :value [7 \"x\"]}]";
    let target = Target {
        words: &WORDS,
        ..Target::new(
            "history",
            vec![json.as_bytes().to_vec(), placed.as_bytes().to_vec(), as_edn, jepsen.to_vec()],
            8_000,
        )
    };
    fuzz(&target, |text| {
        let read = match edn::read_either(text) {
            Ok(read) => read,
            Err(error) => return words_of_error(&error),
        };
        let mut other = Vec::new();
        edn::to_edn(text, &mut other).expect("what was read can be written");
        assert_eq!(edn::read_either(&other[..]).expect("it was just written"), read, "as EDN it is another history");
        other.clear();
        edn::to_jsonl(text, &mut other).expect("what was read can be written");
        assert_eq!(history::read(&other[..]).expect("it was just written"), read, "as JSON it is another history");
        verdict(&read)
    });
}

fn words_of_error(error: &ReadError) -> String {
    match error {
        ReadError::Io(error) => error.to_string(),
        ReadError::Malformed(malformed) => {
            assert!(malformed.count >= malformed.lines.len() as u64 && !malformed.lines.is_empty());
            format!("{:?}", malformed.lines.first().map(|(_, error)| error.to_string()))
        }
    }
}

fn verdict(history: &History) -> String {
    match check::check(history, Duration::from_millis(50)) {
        Verdict::Linearizable(checked) => format!("linearizable, {} keys", checked.keys.min(3)),
        Verdict::Undecided(..) => "undecided".into(),
        Verdict::Violation(_, violation) => {
            assert!(violation.svg().starts_with("<svg") && !violation.to_string().is_empty());
            format!("violation of {}", violation.needed.len().min(4))
        }
    }
}
