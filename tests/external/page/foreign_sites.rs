//! What a page of another site can do to a node through the browser of an operator: nothing.
//!
//! The test serves the other site itself. Each attempt returns what its script could read.

use super::ask;
use super::browser::Browser;
use crate::support::{TestCluster, start_default_cluster};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use synod_cluster::local::API_ADDRESS;

/// The host of the other site, and a host name of a stranger that leads to the node.
const SITE: &str = "site.example";
const REBOUND: &str = "rebound.example";

/// What the site tries, as functions of the node's address. `undefined` and `null`: nothing could be read.
const ATTEMPTS: &str = r#"(async (node) => {
  const http = `http://${node}`;
  const text = (path, options) => fetch(http + path, options).then((response) => response.text()).catch(() => null);
  const body = "1 put foreign 1";
  const later = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
  const frame = async (attributes) => {
    const frame = document.body.appendChild(Object.assign(document.createElement("iframe"), attributes));
    await new Promise((resolve) => { frame.onload = resolve; setTimeout(resolve, 3000); });
    return frame;
  };
  const within = async (attributes) => {
    const { contentDocument } = await frame(attributes);
    return contentDocument === null ? null : contentDocument.body.innerText;
  };
  const submit = async (target) => {
    const form = document.createElement("form");
    Object.assign(form, { method: "post", action: `${http}/do`, enctype: "text/plain", target });
    const field = document.createElement("input");
    Object.assign(field, { name: "1 put foreign 1 #", value: "" });
    form.append(field);
    document.body.append(form);
    const answer = document.querySelector(`iframe[name=${target}]`);
    const loaded = new Promise((resolve) => (answer.onload = resolve));
    form.submit();
    await Promise.race([loaded, later(10000)]);
    return answer.contentDocument?.body.innerText ?? null;
  };
  const socket = () => new Promise((resolve) => {
    const socket = new WebSocket(`ws://${node}/`);
    socket.onopen = () => resolve("open");
    socket.onerror = () => resolve(null);
  });
  const script = `
    const tell = (read) => parent.postMessage(read, "*");
    fetch("${http}/do", { method: "POST", mode: "no-cors", body: "${body}" })
      .then(() => fetch("${http}/trace.json")).then((response) => response.text()).then(tell, () => tell(null));`;
  const sandboxed = new Promise((resolve) => addEventListener("message", (event) => resolve(event.data)));
  const txn = JSON.stringify({ then: [{ op: "put", key: "foreign", value: "1" }] });
  const loads = (path) => new Promise((resolve) => document.body.append(Object.assign(document.createElement("script"),
    { src: http + path, onload: () => resolve("loaded"), onerror: () => resolve(null) })));
  await frame({ name: "answer" });
  return {
    trace: await text("/trace.json"),
    status: await text("/metrics"),
    opaque: (await text("/trace.json", { mode: "no-cors" })) || null,
    plain: (await text("/do", { method: "POST", mode: "no-cors", body })) || null,
    header: await text("/do", { method: "POST", headers: { "X-Synod": "page" }, body }),
    form: await submit("answer"),
    framed: await within({ src: `${http}/` }),
    sandboxed: (await frame({ sandbox: "allow-scripts allow-forms", srcdoc: `<script>${script}</` + "script>" }), await sandboxed),
    socket: await socket(),
    key: await text("/v1/keys/script"),
    put: await text("/v1/keys/foreign", { method: "PUT", body: "1" }),
    txn: (await text("/v1/txn", { method: "POST", mode: "no-cors", body: txn })) || null,
    script: await loads("/v1/keys/script?raw"),
    secure: await fetch(`https://${node}/trace.json`).then(() => "answered", () => null),
  };
})"#;

/// Serves an empty page to everybody who asks, until the test ends.
fn serve_site() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            // A browser also opens connections that it may need later.
            std::thread::spawn(move || answer(stream));
        }
    });
    address
}

fn answer(mut stream: TcpStream) {
    let head = BufReader::new(&stream).lines().map_while(Result::ok);
    if head.take_while(|line| !line.is_empty()).count() > 0 {
        let page = "<!doctype html><title>site</title><body>";
        // The browser may have closed the connection.
        let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nConnection: close\r\n\r\n{page}");
    }
}

/// How many HTTP requests the node has answered.
fn responses(cluster: &mut TestCluster) -> u64 {
    let text = ask(cluster, "metrics");
    let count = text.lines().find_map(|line| line.strip_prefix("http_responses "));
    count.and_then(|count| count.parse().ok()).expect("the node counts them")
}

#[test]
fn another_site_reads_nothing_and_changes_nothing() {
    let mut cluster = start_default_cluster(1, &["--allow-faults", "--api-listen", API_ADDRESS]);
    ask(&mut cluster, "put script 1");
    let node = cluster.nodes.debug_address(1);
    let site = serve_site();
    let mut browser = Browser::start(&[SITE, REBOUND]);

    let before = responses(&mut cluster);
    browser.open(&format!("http://{SITE}:{}/", site.port()));
    browser.wait_for("document.title === 'site'");
    let read = browser.eval(&format!("{ATTEMPTS}({:?})", node.to_string()));
    let attempts = read.as_object().expect("one result for each attempt");
    assert!(attempts.len() == 14 && attempts.values().all(Value::is_null), "{read}");
    assert!(responses(&mut cluster) > before + 8, "the attempts reach the node");
    // A frame of yet another site shows that frames can be seen here at all.
    browser.eval(&format!(
        "new Promise((resolve) => document.body.append(Object.assign(document.createElement('iframe'),
            {{ src: 'http://127.0.0.1:{}/', onload: () => resolve(1) }})))",
        site.port()
    ));
    let frames = browser.foreign_frames();
    assert!(frames.iter().any(|title| title == "site"), "{frames:?}");
    assert!(!frames.iter().any(|title| title == "Synod"), "{frames:?}");

    // A host name of a stranger now leads to the node, so that both are the same site for the browser. The stranger's page
    // was loaded before that: no policy of the node restricts its script.
    browser.call("Page.setBypassCSP", json!({ "enabled": true }));
    browser.open(&format!("http://{REBOUND}:{}/", node.port()));
    browser.wait_for("document.body.innerText.includes('--http-host')");
    let refused = browser.eval(
        r#"Promise.all([fetch("/trace.json"), fetch("/metrics"), fetch("/v1/keys/script"),
            fetch("/do", { method: "POST", headers: { "X-Synod": "page" }, body: "1 put foreign 1" })])
            .then((responses) => responses.map((response) => response.status))"#,
    );
    assert_eq!(refused, json!([403, 403, 403, 403]));

    let answer = ask(&mut cluster, "get foreign");
    assert!(answer.contains("ERR not_found"), "{answer}");
}
