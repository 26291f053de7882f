//! Connections, framing, users and limits. `tests/api` runs the calls against real nodes.

mod calls;
mod channel;
mod names;

use super::routes::{Content, OPENAPI, ROUTES};
use crate::config::{TlsConfig, TlsMode};
use crate::limits::{API_IDLE_TIMEOUT, FRAME_TIMEOUT, HTTP_CONNECTIONS_MAX};
use crate::testing::Bench;
use crate::{Held, Port};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_client::tls::Files;
use synod_paxos::Slot;
use synod_proto::kv::{Answer, Done, Entry, Op, Page, Previous, Query, RangeContent, Versioned};
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Secret, Served};

const JSON: &str = "Content-Type: application/json\r\n";
const EVENTS: &str = "Accept: text/event-stream\r\nLast-Event-ID: 3\r\n";

fn request(line: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!("{line} HTTP/1.1\r\nHost: localhost\r\n{headers}Content-Length: {length}\r\n\r\n{body}")
}

fn chunked(chunks: &str) -> String {
    format!("PUT /v1/keys/k HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}")
}

/// A request under an idempotency key.
fn keyed_put(headers: &str, value: &str) -> String {
    request("PUT /v1/keys/k", &format!("Idempotency-Key: 1\r\n{headers}"), value)
}

fn reply(outcome: Outcome) -> Reply {
    Reply { outcome, leader: None }
}

fn done(answer: Answer) -> Reply {
    let slot = Slot(1);
    let revision = 7;
    reply(Outcome::Done(Served::Done(Done { slot, revision, answer })))
}

fn written() -> Reply {
    let previous = Previous::NotAsked;
    done(Answer::Written { previous })
}

/// A node with one connection to its API.
fn connected(users: Option<&str>) -> (Bench, u64) {
    let mut bench = Bench::new(users);
    let id = bench.connect(Port::Api, "alice");
    (bench, id)
}

#[test]
fn the_routes_are_those_of_the_openapi_file() {
    let document: Value = serde_json::from_str(OPENAPI).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let operations: usize = paths.values().map(|item| item.as_object().unwrap().len()).sum();
    assert_eq!(operations, ROUTES.len());
    for route in ROUTES {
        let path = route.path;
        let operation = &paths[route.path][route.method.to_lowercase()];
        let names = |place: &str| -> BTreeSet<String> {
            let all = operation["parameters"].as_array().into_iter().flatten();
            let all = all.map(|it| it["$ref"].as_str().map_or(it, |to| document.pointer(&to[1..]).unwrap()));
            all.filter(|it| it["in"] == place).map(|it| it["name"].as_str().unwrap().into()).collect()
        };
        assert_eq!(names("query"), route.parameters.iter().map(|it| it.to_string()).collect(), "{path}");
        assert_eq!(names("header").contains("If-Match"), route.is_conditional, "{path}");
        let is_repeatable =
            matches!((route.method, path), (_, "/v1/locks/{name}" | "/v1/renewals") | ("PUT", "/v1/holds/{hold}"));
        let is_one_write = route.method != "GET" && !is_repeatable;
        assert_eq!(names("header").contains("Idempotency-Key"), is_one_write, "{path}");
        assert_eq!(operation["requestBody"].is_null(), route.content == Content::Nothing, "{path}");
    }
}

#[test]
fn a_bad_request_is_told_its_cause_and_reaches_no_machine() {
    let txn = |body: &str| request("POST /v1/txn", JSON, body);
    let put = |headers: &str| request("PUT /v1/keys/k", headers, "v");
    let get = |target: &str| request(&format!("GET {target}"), "", "");
    let lock = |name: &str, body: &str| request(&format!("POST /v1/locks/{name}"), JSON, body);
    let too_many = format!("{{\"if\":[{}{{}}]}}", "{},".repeat(1024));
    for (request, status, words) in [
        ("hello there\r\n\r\n".into(), 400, "not an HTTP/1.1 request"),
        (get("/metrics"), 404, "keys are at /v1/keys/KEY"),
        (get("/v1/txn"), 405, "Allow: POST"),
        (request("POST /v1/keys/k", "", ""), 405, "Allow: GET, HEAD, PUT, DELETE\r\n"),
        (put("Content-Range: bytes 7-7/8\r\n"), 400, "cannot be sent in parts"),
        (put("Content-Range: bytes 0-0/8\r\n"), 400, "cannot be sent in parts"),
        (put("Upload-Complete: ?0\r\n"), 400, "cannot be sent in parts"),
        (get("http://evil.example/v1/keys/k"), 403, "foreign_site"),
        (get("http://localhost:1/v1/keys/"), 400, "names no key"),
        (get("/v1/keys/"), 400, "names no key"),
        (get("/v1/keys/100%"), 400, "write %25"),
        (get("/v1/keys?limit=0"), 400, "limit must be 1 to 10000"),
        (get("/v1/keys?limit=1&limit=2"), 400, "limit is repeated"),
        (get("/v1/watch?key=k&initial&after=1"), 400, "initial cannot be combined"),
        (request("DELETE /v1/keys?prefix=", "", ""), 400, "a prefix that is not empty"),
        (request("DELETE /v1/keys?prefix=a&all", "", ""), 400, "give either"),
        (lock("", "{}"), 400, "1 to 996 bytes"),
        (lock(&"n".repeat(997), "{}"), 400, "1 to 996 bytes"),
        (lock("a", r#"{"lease":"lock/ab/1"}"#), 400, "with the prefix lock/a/"),
        (lock("a", r#"{"lease":"lock/a/1","wait_ms":60001}"#), 400, "at most 60000"),
        (lock("a", &format!(r#"{{"lease":"lock/a/1","holder":"{}"}}"#, "h".repeat(4097))), 400, "at most 4096"),
        (get("/v1/keys?contains=a&reverse"), 400, "contains cannot be combined"),
        (get(&format!("/v1/keys?contains={}", "k".repeat(1025))), 400, "longer than a key"),
        (get("/v1/elements"), 400, "give the key of a collection"),
        (get("/v1/elements?key=k&start=-1"), 400, "start must be a whole number"),
        (get("/v1/watch"), 400, "either key or prefix"),
        (get(&format!("/v1/keys/{}", "k".repeat(40_000))), 431, "32768 bytes"),
        (request("PUT /v1/keys/k?ttl=5s", "", "v"), 400, "takes: ttl_ms, keep_ttl, lease"),
        (request("PUT /v1/keys/k?ttl_ms=5&lease=l", "", "v"), 400, "only one of"),
        (request("DELETE /v1/keys/k", "", "v"), 400, "takes no body"),
        (request("DELETE /v1/leases/l", "If-Match: 5\r\n", ""), 400, "apply only to"),
        (put("If-Match: blue\r\n"), 400, "If-Match must be"),
        (put("If-Match: 1\r\nIf-Match: *\r\n"), 400, "If-Match must be"),
        (put("Idempotency-Key: \r\n"), 400, "1 to 255 bytes"),
        (put("Content-Encoding: gzip\r\n"), 415, "Content-Encoding"),
        (put("Content-Length: 1\r\n"), 400, "Content-Length is repeated"),
        (put("Transfer-Encoding: chunked\r\n"), 400, "both"),
        (put("").replace("Length: 1", "Length: +1"), 400, "not a number"),
        (put("").replace("Length: 1", "Length: 16777217"), 413, "16777216 bytes"),
        (chunked("ffffffffffffffff\r\n"), 413, "16777216 bytes"),
        (chunked(&"1\r\na\r\n".repeat(60_000)), 413, "too many chunks"),
        (chunked("1\r\nab\r\n"), 400, "malformed"),
        (chunked("\r\n\r\n"), 400, "malformed"),
        (request("POST /v1/txn?valid_ms=1", JSON, "{}"), 400, "valid_ms needs the headers"),
        (names::ticketed("garbage", "1", 1, "{}"), 400, "Synod-Ticket is malformed"),
        (names::ticketed(names::TICKET, "1", 90_001, "{}"), 400, "at most 90000"),
        (txn("[]"), 400, "must be a JSON object"),
        (txn(r#"{"than":[]}"#), 400, "unknown field `than`"),
        (txn(r#"{"then":[{"op":"put","key":"k"}]}"#), 400, "then[0]: this op needs the field value"),
        (txn(r#"{"else":[{"op":"incr","key":"k","ttl_ms":1}]}"#), 400, "else[0]: this op takes no ttl_ms"),
        (txn(r#"{"if":[{"key":"k","exists":true,"version":1}]}"#), 400, "if[0]: a condition has"),
        (txn(r#"{"if":[{"key_base64":"?","exists":true}]}"#), 400, "not base64"),
        (txn(r#"{"if":[{"key":"k","number":{">":1,"<":5}}]}"#), 400, "one comparison"),
        (txn(&too_many), 400, "more than 1024 items"),
        // What a page of another site can make a browser send.
        (request("POST /v1/txn", "Content-Type: text/plain\r\n", "{}"), 415, "application/json"),
        (put("Origin: http://site.example\r\n"), 403, "other sites"),
        (put("Origin: null\r\n"), 403, "other sites"),
        (request("GET /v1/keys/k", "Sec-Fetch-Site: same-site\r\n", ""), 403, "other sites"),
        (get("/v1/keys/k").replace("localhost", "rebound.example"), 403, "--http-host"),
    ] {
        let (mut bench, id) = connected(None);
        bench.send(id, request.as_bytes());
        let text = bench.text(id);
        let line = &request[..request.len().min(150)];
        assert!(text.starts_with(&format!("HTTP/1.1 {status} ")) && text.contains(words), "{line}: {text}");
        assert!(text.matches("HTTP/1.1 4").count() == 1 && text.contains("\"not_done\""), "{line}: {text}");
        assert_eq!(bench.requests().len(), 0, "{line}");
    }
}

#[test]
fn the_body_of_a_refused_request_is_never_read_as_a_request() {
    let (mut bench, id) = connected(None);
    bench.send(id, request("PUT /v1/nothing", "", &keyed_put("", "v")).as_bytes());
    assert!(bench.text(id).contains("Connection: close") && bench.requests().is_empty());
}

#[test]
fn pipelined_requests_run_in_order_however_their_bytes_arrive() {
    let second = chunked("2;x=y\r\nse\r\n4\r\ncond\r\n0\r\nA: b\r\n\r\n").replace("Host", "Idempotency-Key: 2\r\nHost");
    let all = keyed_put("Expect: 100-continue\r\n", "first") + &second + &request("HEAD /v1", "", "");
    for piece_bytes in [1, 7, all.len()] {
        let (mut bench, id) = connected(None);
        let mut pieces = all.as_bytes().chunks(piece_bytes);
        let mut values = Vec::new();
        loop {
            match &bench.requests()[..] {
                [] if pieces.len() == 0 => break,
                [] => bench.send(id, pieces.next().unwrap()),
                [(asked, RequestOp::Write(Op::Put { value, .. }))] => {
                    values.push(value.clone());
                    bench.reply(*asked, written());
                }
                other => panic!("{other:?}"),
            }
        }
        let text = bench.text(id);
        let statuses: Vec<&str> = text.split("HTTP/1.1 ").skip(1).map(|rest| &rest[..3]).collect();
        assert_eq!(values, ["first", "second"]);
        assert_eq!(statuses, ["100", "200", "200", "200"]);
        assert!(text.ends_with("\r\n\r\n") && bench.is_open(id), "{text}");
        assert_eq!(bench.held(), Held::default());
    }
}

#[test]
fn a_lost_attempt_is_unknown_and_a_refused_one_is_not_done() {
    let refused = Outcome::NotDone { code: Code::NoLeader, retry_after_ms: 50, detail: String::new(), cause: None };
    let lost = Outcome::Unknown { code: Code::LeaderLost };
    for (first, expected) in [(refused.clone(), ["503 ", "not_done"]), (lost, ["504 ", "unknown"])] {
        let (mut bench, id) = connected(None);
        bench.send(id, keyed_put("", "v").as_bytes());
        let mut outcomes = std::iter::once(first).chain(std::iter::repeat(refused.clone()));
        for _ in 0..60 {
            for (asked, _) in bench.requests() {
                bench.reply(asked, reply(outcomes.next().unwrap()));
            }
            bench.pass(Duration::from_millis(110));
        }
        let text = bench.text(id);
        assert!(expected.iter().all(|part| text.contains(part)), "{text}");
    }
}

#[test]
fn each_request_of_a_connection_has_its_own_user_and_its_own_idempotency_keys() {
    let secret = Secret::of_bits([1; 20]);
    let hash = crate::access::SecretHash::of(&secret);
    let (mut bench, id) = connected(Some(&format!("alice no-secret write=k\nbob {hash} write\n")));
    let bob = format!("Authorization: Bearer {}\r\n", secret.text());
    let mut name = |headers: &str, value| {
        bench.send(id, keyed_put(headers, value).as_bytes());
        let [(asked, Request { writer, number, .. })] = bench.whole_requests().try_into().unwrap();
        bench.reply(asked, written());
        (writer.id(), number)
    };
    let first = name("", "v");
    let bobs = name(&bob, "v");
    let again = name("", "v");
    let other = name("", "w");
    assert!(again == first && bobs.0 != first.0 && other.0 == first.0 && other.1 != first.1);
    bench.output(id);
    for (headers, status) in [("", "403 "), ("Authorization: Bearer wrong\r\n", "401 ")] {
        bench.send(id, request("GET /v1/keys/other", headers, "").as_bytes());
        assert!(bench.text(id).contains(status) && bench.requests().is_empty());
    }
}

#[test]
fn a_search_and_a_collection_need_the_right_to_read_them() {
    for (target, is_allowed) in [
        ("/v1/keys?contains=app/", false),
        ("/v1/keys?contains=x&prefix=app/", true),
        ("/v1/sizes?prefix=app&start=app/", false),
        ("/v1/elements?key=other", false),
        ("/v1/elements?key=app/jobs", true),
    ] {
        let (mut bench, id) = connected(Some("alice no-secret read=app/\n"));
        bench.send(id, request(&format!("GET {target}"), "", "").as_bytes());
        assert_eq!((bench.text(id).contains("403 "), bench.requests().len()), (!is_allowed, is_allowed.into()));
    }
}

#[test]
fn a_search_asks_for_few_names_at_a_time_and_ends_its_page_after_a_bounded_number() {
    let (mut bench, id) = connected(None);
    bench.send(id, request("GET /v1/keys?contains=x", "", "").as_bytes());
    let mut names = 0;
    while let Some((asked, op)) = bench.requests().pop() {
        let (RequestOp::Query(Query::Range(range)) | RequestOp::QueryStale { query: Query::Range(range), .. }) = op
        else {
            panic!("{op:?}");
        };
        assert!(range.content == RangeContent::Keys && (1..=1001).contains(&range.limit) && names < 100_000);
        let value = Versioned { value: Default::default(), created: 1, version: 1 };
        let entry = |number: u32| Entry { key: format!("{number:06}").into(), value: value.clone(), ttl_ms: None };
        let page = Page { entries: (names..names + range.limit).map(entry).collect(), ..Page::default() };
        bench.reply(asked, done(Answer::Page(page.into())));
        names += range.limit - 1;
    }
    assert!(bench.text(id).contains(&format!(r#""searched":{names},"next":"{names:06}""#)));
}

#[test]
fn a_binary_client_cannot_send_a_keyed_write() {
    let (mut bench, id) = connected(None);
    bench.send(id, keyed_put("", "v").as_bytes());
    let [(_, request)] = bench.whole_requests().try_into().unwrap();
    let binary = bench.connect(Port::Binary, "alice");
    let frame = synod_proto::wire::Frame::Request(request);
    bench.send(binary, &synod_proto::wire::frame::encode_to_bytes(&frame, 1));
    assert!(bench.requests().is_empty() && bench.text(binary).contains("low mark"));
}

#[test]
fn idle_and_slow_connections_end_and_their_number_is_limited() {
    let (mut bench, idle) = connected(None);
    let slow = bench.connect(Port::Api, "alice");
    bench.send(slow, keyed_put("", "value").trim_end_matches("lue").as_bytes());
    assert!(bench.held().input > 0);
    bench.pass(FRAME_TIMEOUT);
    assert!(bench.text(slow).starts_with("HTTP/1.1 408 ") && bench.is_open(idle));
    bench.pass(API_IDLE_TIMEOUT - FRAME_TIMEOUT);
    assert!(!bench.is_open(idle) && !bench.is_open(slow) && bench.requests().is_empty());
    for _ in 0..1000 {
        bench.connect(Port::Api, "alice");
    }
    for (headers, start) in [("", "HTTP/1.1 503 "), (EVENTS, "HTTP/1.1 200 ")] {
        let surplus = bench.connect(Port::Api, "alice");
        bench.send(surplus, request("GET /v1/watch?key=k", headers, "").as_bytes());
        let text = bench.text(surplus);
        assert!(text.starts_with(start) && text.contains("too_many_connections"), "{text}");
    }
    let silent = [(); HTTP_CONNECTIONS_MAX + 1].map(|()| bench.connect(Port::Api, "alice"));
    assert!(!bench.is_open(silent[0]) && bench.requests().is_empty());
}

#[test]
fn an_event_source_gets_a_status_only_for_errors_that_last() {
    let passing = [Code::NoLeader, Code::NoQuorum, Code::NotFounded, Code::Busy, Code::ShuttingDown, Code::Diverged];
    let cases = passing.map(|code| (code, EVENTS, 200)).into_iter();
    for (code, headers, status) in cases.chain([(Code::NoLeader, "", 503), (Code::Forbidden, EVENTS, 403)]) {
        // The read of the revision is refused, or the watch itself.
        for is_read_served in [false, true] {
            let (mut bench, id) = connected(None);
            let refusal = reply(Outcome::NotDone { code, retry_after_ms: 0, detail: String::new(), cause: None });
            bench.send(id, request("GET /v1/watch?key=k", headers, "").as_bytes());
            let [(read, _)] = bench.requests().try_into().unwrap();
            if is_read_served {
                bench.reply(read, done(Answer::Page(Box::default())));
                let [(watch, _)] = bench.requests().try_into().unwrap();
                bench.gateway.reply_to_watch(watch, refusal, bench.now);
            } else {
                bench.reply(read, refusal);
                if !bench.gateway.is_lingering(id) {
                    bench.pass(Duration::from_secs(9));
                }
            }
            let text = bench.text(id);
            assert!(text.starts_with(&format!("HTTP/1.1 {status} ")), "{text}");
            let event = format!("\r\n\r\nretry: 1000\nevent: end\nid: 3\ndata: {{\"error\":\"{}\"", code.name());
            assert_eq!(text.contains(&event) && text.ends_with("}\n\n"), status == 200, "{text}");
        }
    }
}

#[test]
fn a_read_waits_for_memory_only_if_its_real_reply_does_not_fit() {
    let (mut bench, id) = connected(None);
    bench.hold(6 << 20);
    bench.send(id, request("GET /v1/keys", "", "").as_bytes());
    let [(read, _)] = bench.requests().try_into().unwrap();
    bench.reply(read, crate::testing::found(&"v".repeat(5_000)));
    assert_eq!(bench.text(id), "");
    bench.pass(Duration::from_millis(500));
    assert!(bench.requests().is_empty(), "the list is not built again while it cannot fit");
    bench.hold(0);
    bench.pass(Duration::from_millis(500));
    let [(again, _)] = bench.requests().try_into().unwrap();
    bench.reply(again, done(Answer::Page(Box::default())));
    assert!(bench.text(id).starts_with("HTTP/1.1 200 "));
}

#[test]
fn a_watch_that_ends_before_its_first_event_has_a_status_and_later_an_event() {
    let compacted = || reply(Outcome::Done(Served::Compacted { after: 5 }));
    let progress = reply(Outcome::Done(Served::Changes(Default::default())));
    for (replies, expected) in [
        (vec![compacted()], "HTTP/1.1 410 "),
        (vec![progress, compacted()], "event: end\ndata: {\"error\":\"compacted\""),
    ] {
        let (mut bench, id) = connected(None);
        bench.send(id, request("GET /v1/watch?key=k&after=0", "", "").as_bytes());
        let [(read, _)] = bench.requests().try_into().unwrap();
        bench.reply(read, done(Answer::Page(Box::default())));
        let [(watch, _)] = bench.requests().try_into().unwrap();
        for reply in replies {
            bench.gateway.reply_to_watch(watch, reply, bench.now);
        }
        assert!(bench.text(id).contains(expected) && bench.gateway.is_lingering(id));
    }
}

#[test]
fn without_its_flag_no_port_serves_data() {
    for (port, words) in [(Port::Debug, "--api-listen"), (Port::Http, "no such page")] {
        let mut bench = Bench::new(None);
        let id = bench.connect(port, "alice");
        bench.send(id, request("GET /v1/keys/k", "", "").as_bytes());
        let text = bench.text(id);
        assert!(text.starts_with("HTTP/1.1 404 ") && text.contains(words), "{text}");
        assert_eq!(bench.requests().len(), 0);
    }
}

#[test]
fn with_tls_and_without_users_the_debug_port_serves_data_only_for_a_certificate() {
    let mut bench = Bench::with(None, |config| {
        config.api_listen = Some("127.0.0.1:1".into());
        let ca = Default::default();
        let own = None;
        let mode = TlsMode::Require;
        config.tls = Some(TlsConfig { files: Files { ca, own }, mode });
    });
    let plain = 5;
    let get = request("GET /v1/keys/k", "", "");
    bench.gateway.open(plain, ([127, 0, 0, 1], 9).into(), None, Port::Debug, true, bench.now).unwrap();
    bench.send(plain, get.as_bytes());
    assert!(bench.text(plain).contains("tls_required") && bench.requests().is_empty());
    let known = bench.connect(Port::Debug, "alice");
    bench.send(known, get.as_bytes());
    assert_eq!(bench.requests().len(), 1);
}
