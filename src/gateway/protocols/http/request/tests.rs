//! Requests as bytes, and the responses to them.

use super::*;
use crate::protocols::http::head::HEADERS_MAX;

fn hosts() -> Hosts {
    Hosts::of_addresses(["db-1.example:7001", "[::1]:7002", "10.0.0.3:7003"], ["Metrics."])
}

fn site(hosts: &Hosts) -> Site<'_> {
    let is_public = false;
    Site { hosts, is_public }
}

fn ask(input: &str) -> Option<String> {
    Some(match parse(input.as_bytes(), false, site(&hosts()))? {
        Ok(asked) => shown(&asked).encode(asked.is_head),
        Err(refusal) => refusal,
    })
}

fn shown(asked: &HttpRequest) -> Response {
    let page = asked.page;
    Response::ok(&match &asked.secret {
        Some(secret) => format!("{page:?} for {}", secret.text()),
        None => format!("{page:?}"),
    })
}

/// The status and the body of the response.
fn answer(input: &str) -> (u16, String) {
    let response = ask(input).unwrap_or_else(|| panic!("{input:?} is taken for incomplete"));
    let (head, body) = response.split_once("\r\n\r\n").unwrap();
    assert!(head.contains("\r\nConnection: close") && !head.contains("Access-Control"), "{head}");
    assert!(head.contains(&format!("\r\nContent-Length: {}\r\n", body.len())), "{head}");
    assert!(body.ends_with('\n') && body.lines().count() == 1, "{body:?}");
    (head[9..12].parse().unwrap(), body.trim_end().to_string())
}

#[test]
fn each_page_has_its_path_and_everything_else_a_short_refusal() {
    for (line, expected) in [
        ("GET / HTTP/1.1", (200, "Index")),
        ("GET /metrics HTTP/1.1", (200, "Metrics")),
        ("GET /metrics?node=1 HTTP/1.0", (200, "Metrics")),
        ("GET /livez HTTP/1.1", (200, "Live")),
        ("GET /livez?peers=40 HTTP/1.1", (200, "Started { patience: 40s }")),
        ("GET /livez?peers=-1 HTTP/1.1", (400, "peers must be a number of seconds, as in /livez?peers=40")),
        ("GET /readyz HTTP/1.1", (200, "Ready")),
        ("GET /metrics/ HTTP/1.1", (404, "no such page; / lists them")),
        ("GET http://localhost/metrics HTTP/1.1", (200, "Metrics")),
        ("GET * HTTP/1.1", (404, "no such page; / lists them")),
        ("POST /metrics HTTP/1.1", (405, "only GET and HEAD are allowed")),
        ("OPTIONS / HTTP/1.1", (405, "only GET and HEAD are allowed")),
        ("put /metrics HTTP/1.1", (405, "only GET and HEAD are allowed")),
        ("GET / HTTP/2.0", (400, "this is not an HTTP/1.0 or HTTP/1.1 request")),
        ("GET /", (400, "this is not an HTTP/1.0 or HTTP/1.1 request")),
        ("get key", (400, "this is not an HTTP/1.0 or HTTP/1.1 request")),
        ("\u{16}\u{3}\u{1}", (400, "this is not an HTTP/1.0 or HTTP/1.1 request")),
    ] {
        let (code, words) = answer(&format!("{line}\r\nHost: localhost\r\n\r\n"));
        assert_eq!((code, words.as_str()), expected, "{line:?}");
    }
}

#[test]
fn a_secret_comes_as_a_bearer_token_alone() {
    let secret = Secret::of_bits([7; 20]);
    let secret = secret.text();
    let with_secret = format!("Ready for {secret}");
    for (authorization, page) in [
        (format!("Bearer {secret}"), with_secret.as_str()),
        (format!("bearer  {secret}"), &with_secret),
        (format!("Basic {secret}"), "Ready"),
        ("Bearer password".into(), "Ready"),
        (secret.into(), "Ready"),
    ] {
        let request = format!("GET /readyz HTTP/1.1\r\nHost: localhost\r\nAuthorization: {authorization}\r\n\r\n");
        assert_eq!(answer(&request), (200, page.into()), "{authorization}");
    }
    let refused = Response::unauthorized("who is this?").encode(false);
    assert!(refused.contains("\r\nWWW-Authenticate: Bearer\r\n"), "{refused}");
}

#[test]
fn the_host_must_name_this_node() {
    for host in [
        "localhost",
        "LOCALHOST.:7101",
        "127.0.0.1",
        "192.168.7.9:80",
        "[::1]",
        "[fe80::1]:7101",
        "db-1.example",
        "DB-1.example.:7101",
        "metrics:9",
    ] {
        assert_eq!(answer(&format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n")).0, 200, "{host}");
    }
    for host in [
        "evil.example",
        "127.0.0.1.evil.example",
        "localhost.evil.example:7101",
        "db-1.example.evil",
        "db-1",
        "2130706433",
        "0x7f.1",
        "::1",
        "[evil]",
        "localhost:7101:80",
        "user@localhost",
        "localhost, evil.example",
        "",
    ] {
        let (code, words) = answer(&format!("GET / HTTP/1.1\r\nHost: {host}\r\n\r\n"));
        assert!(code == 403 && words.contains("--http-host"), "{host}: {code} {words}");
    }
    assert_eq!(answer("GET / HTTP/1.0\r\n\r\n"), (400, "the request has no Host header".into()));
    let twice = "GET / HTTP/1.1\r\nHost: localhost\r\nhost: evil.example\r\n\r\n";
    assert_eq!(answer(twice).0, 400);
}

#[test]
fn a_probe_of_http_1_0_needs_no_host() {
    for (head, code) in [
        ("GET /readyz HTTP/1.0", 200),
        ("GET /livez HTTP/1.0", 200),
        ("GET /metrics HTTP/1.0", 200),
        ("GET /readyz HTTP/1.1", 400),
        ("GET /trace.json HTTP/1.0", 400),
        ("POST /do HTTP/1.0\r\nX-Synod: page\r\nContent-Length: 0", 400),
        ("GET /readyz HTTP/1.0\r\nOrigin: http://other.example", 400),
        ("GET /readyz HTTP/1.0\r\nHost: other.example", 403),
    ] {
        assert_eq!(answer(&format!("{head}\r\n\r\n")).0, code, "{head}");
    }
}

#[test]
fn an_origin_must_be_the_host() {
    for (origin, code) in [
        ("http://localhost:7101", 200),
        ("https://localhost:7101", 200),
        ("http://localhost", 403),
        ("http://127.0.0.1:7101", 403),
        ("http://evil.example", 403),
        ("localhost:7101", 403),
        ("null", 403),
        ("", 403),
    ] {
        let request = format!("GET /metrics HTTP/1.1\r\nOrigin: {origin}\r\nHost: localhost:7101\r\n\r\n");
        assert_eq!(answer(&request).0, code, "{origin}");
    }
}

#[test]
fn a_request_is_answered_once_it_is_complete_whatever_follows() {
    let request = "\r\nGET /livez HTTP/1.1\r\nHost: localhost\r\nAccept: */*\r\n\r\n";
    let whole = ask(request);
    assert!(whole.is_some());
    for end in 0..request.len() {
        assert_eq!(ask(&request[..end]), None, "{:?}", &request[..end]);
        let cut = parse(&request.as_bytes()[..end], true, site(&hosts()));
        let cut = cut.map(|asked| asked.expect_err("it is not complete"));
        let is_refused = cut.is_some_and(|cut| cut.ends_with("\r\n\r\nthe request is not complete\n"));
        assert_eq!(is_refused, end > 0, "{:?}", &request[..end]);
    }
    for more in ["put k v\n", "GET /metrics HTTP/1.1\r\nHost: evil\r\n\r\n", "\0"] {
        assert_eq!(ask(&format!("{request}{more}")), whole);
    }
    assert!(ask("GET / HTTP/1.1\nHost: localhost\n\n").is_some(), "as typed into nc");
}

#[test]
fn the_response_to_a_head_has_all_but_the_body() {
    let get = ask("GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let head = ask("HEAD /livez HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    assert!(head.ends_with("\r\n\r\n") && get.strip_prefix(&head) == Some("Live\n"));
    assert!(ask("HEAD /x HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap().ends_with("\r\n\r\n"));
    let post = ask("POST / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    assert!(post.contains("\r\nAllow: GET, HEAD\r\n"));
}

#[test]
fn a_refusal_does_not_depend_on_the_bytes_after_the_error() {
    for start in [" ", "\t", "\r\r", "\n\x0c", &"\n".repeat(HEAD_BYTES_MAX)] {
        let refusal = ask(start);
        assert!(refusal.is_some() && refusal == ask(&format!("{start}HEAD / HTTP/1.1\r\n")), "{:?}", &start[..1]);
    }
    assert!(ask("\r\n\nHEAD /x HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap().ends_with("\r\n\r\n"));
}

#[test]
fn a_request_that_is_too_large_is_refused_as_soon_as_that_is_known() {
    let large = |bytes: usize| {
        let start = "GET / HTTP/1.1\r\nHost: localhost\r\nCookie: ";
        format!("{start}{}\r\n\r\n", "a".repeat(bytes - start.len() - 4))
    };
    assert_eq!(answer(&large(HEAD_BYTES_MAX)).0, 200);
    assert_eq!(answer(&large(HEAD_BYTES_MAX + 1)).0, 431);
    assert_eq!(ask(&large(HEAD_BYTES_MAX)[..HEAD_BYTES_MAX - 1]), None);
    assert_eq!(answer(&large(1 << 20)[..HEAD_BYTES_MAX]).0, 431);
    assert_eq!(answer(&format!("GET /{}", "a".repeat(HEAD_BYTES_MAX))).0, 431);
    let many = "A: b\r\n".repeat(HEADERS_MAX);
    assert_eq!(answer(&format!("GET / HTTP/1.1\r\nHost: localhost\r\n{many}\r\n")).0, 431);
}

/// A POST of the page, with these headers between the first line and the end of the head.
fn post(headers: &str, body: &str) -> String {
    format!("POST /do HTTP/1.1\r\nHost: localhost:7101\r\n{headers}\r\n{body}")
}

#[test]
fn only_the_page_of_this_node_sends_commands() {
    let own = "X-Synod: page\r\nContent-Length: 9\r\n";
    let asked = |request: &str| parse(request.as_bytes(), false, site(&hosts()));
    let whole = asked(&post(own, "2 get key and more")).expect("it is complete");
    let whole = whole.expect("it is the page");
    assert_eq!((whole.page, &whole.body[..]), (Page::Command, &b"2 get key"[..]));
    assert_eq!(asked(&post(own, "2 get ke")), None);
    for (request, code, words) in [
        (post("Content-Length: 0\r\n", ""), 403, "X-Synod: page"),
        (post("X-Synod: other\r\nContent-Length: 0\r\n", ""), 403, "X-Synod: page"),
        (post("X-Synod: page\r\n", "2 get key"), 411, "Content-Length"),
        (post("X-Synod: page\r\nTransfer-Encoding: chunked\r\n", ""), 411, "Content-Length"),
        (post("X-Synod: page\r\nContent-Length: -1\r\n", ""), 400, "not an HTTP/1.0"),
        (post("X-Synod: page\r\nContent-Length: 4097\r\n", ""), 431, "too many bytes"),
        (post(&format!("Origin: http://evil.example\r\n{own}"), "2 get key"), 403, "other sites"),
        (post(&format!("Origin: null\r\n{own}"), "2 get key"), 403, "other sites"),
        (post(own, "2 get key").replace("POST", "GET"), 405, "only POST"),
        (post(own, "2 get key").replace("POST", "OPTIONS"), 405, "only POST"),
        (post(own, "2 get key").replace("localhost", "evil.example"), 403, "--http-host"),
    ] {
        let (found, text) = answer(&request);
        assert!(found == code && text.contains(words), "{request:?}: {found} {text}");
    }
}

#[test]
fn the_port_for_machines_has_neither_traces_nor_commands() {
    let hosts = hosts();
    for (path, page) in [
        ("/trace.json", Page::Trace { events: 400 }),
        ("/trace.json?events=7", Page::Trace { events: 7 }),
        ("/trace.json?a=b&events=99999", Page::Trace { events: 4096 }),
        ("/trace.json?events=x", Page::Trace { events: 400 }),
        ("/metrics", Page::Metrics),
    ] {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        let ports = [false, true].map(|is_public| {
            let hosts = &hosts;
            let asked = parse(request.as_bytes(), false, Site { hosts, is_public });
            asked.expect("it is complete").map(|asked| asked.page)
        });
        assert_eq!(ports[0], Ok(page), "{path}");
        assert_eq!(ports[1].is_ok(), page == Page::Metrics, "{path}");
    }
    let command = post("X-Synod: page\r\nContent-Length: 9\r\n", "2 get key");
    let hosts = &hosts;
    let refused = parse(command.as_bytes(), false, Site { hosts, is_public: true });
    assert!(refused.expect("it is complete").is_err_and(|refusal| refusal.contains(" 405 ")));
}

#[test]
fn a_response_runs_no_script_except_those_that_its_policy_names() {
    let text = Response::ok("<script>alert(1)</script>").encode(false);
    assert!(text.contains("\r\nContent-Security-Policy: default-src 'none'; frame-ancestors 'none'\r\n"), "{text}");
    let page = Response::html("<p>", "script-src 'self'".into()).encode(false);
    assert!(page.contains("\r\nContent-Security-Policy: script-src 'self'\r\n"), "{page}");
}
