//! HTTP at both ports that serve it.

use super::clients::say;
use super::*;
use std::collections::BTreeMap;
use synod_gateway::limits::{HTTP_CONNECTIONS_MAX, HTTP_TIMEOUT};

/// The status and the body of the response. `line`: the method and the target. Each of `headers` ends in CR LF.
pub(super) fn send(port: SocketAddr, line: &str, headers: &str, body: &str) -> (u16, String) {
    let head = format!("{line} HTTP/1.1\r\nHost: {port}\r\n{headers}\r\n");
    let response = say(port, &[head.as_bytes(), body.as_bytes()]);
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{line}: {response:?}"));
    (head[9..12].parse().unwrap(), body.to_string())
}

/// The headers with which the page sends `body`.
pub(super) fn page_headers(body: &str) -> String {
    format!("X-Synod: page\r\nContent-Length: {}\r\n", body.len())
}

fn get_page(port: SocketAddr, path: &str) -> (u16, String) {
    send(port, &format!("GET {path}"), "", "")
}

#[test]
fn machines_get_metrics_and_probes_at_both_ports() {
    let node = OneNode::start(100);
    node.assert_serves();
    for port in [node.debug, node.http] {
        assert_eq!(get_page(port, "/livez"), (200, "ok: its event loop runs\n".into()));
        let ready = "ok: it leads, and a quorum has enough disk space\n";
        assert_eq!(get_page(port, "/readyz"), (200, ready.into()));
        assert_eq!(get_page(port, "/x").0, 404);
        let (code, text) = get_page(port, "/metrics");
        assert_eq!(code, 200);
        let samples = samples(&text);
        assert_eq!(samples["synod_role{role=\"leader\"}"], 1.0);
        assert_eq!(samples["synod_keys"], 1.0);
        assert_eq!(samples["synod_request_duration_seconds_count{kind=\"read\"}"], 1.0);
        assert!(samples["synod_request_duration_seconds_count{kind=\"write\"}"] >= 2.0);
        assert!(samples["synod_log_sync_duration_seconds_sum"] > 0.0);
        assert!(!text.contains("key\"") && !text.contains("=\"value\""), "no data of clients");
    }
}

#[test]
fn the_startup_probe_waits_for_connections_to_and_from_each_voter_but_not_forever() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let other = Member { node: NodeId(2), address: listener.local_addr().unwrap().to_string() };
    let node = OneNode::start_among(100, vec![other]);
    let probe = || get_page(node.http, "/livez?peers=3600");
    assert_eq!(probe(), (503, "it has not connected to n2 yet\n".into()));
    assert_eq!(get_page(node.http, "/livez?peers=0").0, 200);

    let mut outgoing = Client::new(listener.accept().unwrap().0);
    assert!(matches!(outgoing.receive(), Some((_, Frame::Hello(_)))));
    outgoing.send(0, &Frame::Hello(node.hello_of(2)));
    wait_for("only the other direction is missing", || probe() == (503, "n2 has not connected to it yet\n".into()));
    let _incoming = node.greet(node.hello_of(2));
    wait_for("the probe succeeds", || probe().0 == 200);
}

#[test]
fn browsers_get_the_page_at_the_debug_port_and_machines_a_list_at_theirs() {
    let node = OneNode::start(100);
    let (code, page) = get_page(node.debug, "/");
    assert!(code == 200 && page.starts_with("<!doctype html>"), "{page}");
    let (code, list) = get_page(node.http, "/");
    assert!(code == 200 && list.contains("/metrics") && list.contains("/readyz"), "{list}");
}

/// The response to a POST of the page.
fn command(port: SocketAddr, body: &str) -> (u16, String) {
    send(port, "POST /do", &page_headers(body), body)
}

#[test]
fn the_page_tries_things_only_with_allow_faults() {
    let node = OneNode::start(100);
    node.assert_serves();
    let (code, words) = command(node.debug, "1 put key other");
    assert!(code == 403 && words.contains("--allow-faults"), "{words}");
    drop(node);
    let node = OneNode::start_with(100, Vec::new(), |config| config.allow_faults = true);
    node.assert_serves();
    for (body, code, words) in [
        ("1 put key other", 200, r#""code":null"#),
        ("leader get key", 200, r#""value":"other""#),
        ("1 get nothing", 200, r#""code":"not_found""#),
        ("1 fault slow-sync 1ms 1s", 200, r#""faults":["slow-sync"#),
        ("9 get key", 504, "no such node"),
        ("1 status", 400, "the page sends"),
        ("1 json get key", 400, "the page sends"),
        ("1 watch key", 400, "the page sends"),
        ("1 get key\nstatus", 400, "one line"),
        ("1 nonsense", 400, "nonsense"),
        ("1", 400, "the page sends"),
        ("", 400, "NODE COMMAND"),
        ("one get key", 400, "NODE COMMAND"),
    ] {
        let (found, text) = command(node.debug, body);
        assert!(found == code && text.contains(words), "{body:?}: {found} {text}");
    }
    assert_eq!(command(node.http, "1 get key").0, 405);
    assert_eq!(get_page(node.http, "/trace.json").0, 404);
}

/// All samples by name and labels. Checks the rules of the text format, and the conventions for names.
fn samples(text: &str) -> BTreeMap<String, f64> {
    let mut samples = BTreeMap::new();
    let mut kinds: BTreeMap<&str, &str> = BTreeMap::new();
    let mut family = "";
    let mut bucket = 0.0;
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            family = rest.split_once(' ').unwrap().0;
            assert!(!kinds.contains_key(family), "{family} comes twice");
            continue;
        }
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').unwrap();
            assert!(name == family && ["counter", "gauge", "histogram"].contains(&kind), "{line}");
            assert_eq!(kind == "counter", name.ends_with("_total"), "{line}");
            kinds.insert(name, kind);
            continue;
        }
        let (name, value) = line.rsplit_once(' ').unwrap();
        let value: f64 = value.parse().unwrap_or_else(|_| panic!("{line}"));
        let part = name.split('{').next().unwrap().strip_prefix(family);
        let parts: &[&str] = match kinds[family] {
            "histogram" => &["_bucket", "_sum", "_count"],
            _ => &[""],
        };
        assert!(part.is_some_and(|part| parts.contains(&part)), "{line} follows {family}");
        if part == Some("_bucket") {
            let is_first = name.contains("le=\"0.0001\"");
            assert!(is_first || value >= bucket, "{line} is below the bucket before");
            bucket = value;
        } else if part == Some("_count") {
            assert_eq!(value, bucket, "{line} is not the last bucket");
        }
        assert!(samples.insert(name.to_string(), value).is_none(), "{name} comes twice");
    }
    samples
}

#[test]
fn the_http_port_serves_nothing_else() {
    let node = OneNode::start(100);
    for bytes in ["put hacked yes\nput hacked yes\n", "status\n", "\x16\x03\x01\x02\0\x01"] {
        let response = say(node.http, &[bytes.as_bytes()]);
        assert!(response.starts_with("HTTP/1.1 400 "), "{response:?}");
    }
    assert_eq!(say(node.http, &[]), "");
    let both = format!("GET /livez HTTP/1.1\r\nHost: {0}\r\n\r\nGET / HTTP/1.1\r\nHost: {0}\r\n\r\n", node.http);
    let response = say(node.http, &[both.as_bytes()]);
    assert_eq!(response.matches("HTTP/1.1 ").count(), 1, "{response:?}");
    assert!(say(node.debug, &[b"get hacked"]).ends_with("\nERR not_found\n"));
}

#[test]
fn an_unfinished_request_ends_in_time_and_silent_connections_keep_no_probe_away() {
    let node = OneNode::start(100);
    let mut cut = Client::new(TcpStream::connect(node.http).unwrap());
    cut.stream.write_all(b"GET /livez HTTP/1.1\r\nHost:").unwrap();
    let silent = Client::new(TcpStream::connect(node.http).unwrap());
    let open = || node.gauges().http;
    wait_for("both are read", || open() >= 2 && node.gauges().input_bytes > 0);
    node.move_clock(HTTP_TIMEOUT);
    assert!(cut.text().ends_with("\r\n\r\nthe request is not complete\n"));
    assert_eq!(silent.text(), "");

    let many: Vec<TcpStream> = (0..2 * HTTP_CONNECTIONS_MAX).map(|_| TcpStream::connect(node.http).unwrap()).collect();
    assert_eq!(get_page(node.http, "/livez").0, 200);
    assert_eq!(get_page(node.debug, "/livez").0, 200);
    assert!(open() <= HTTP_CONNECTIONS_MAX);
    drop(many);
    node.assert_serves();
}
