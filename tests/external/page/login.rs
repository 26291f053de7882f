//! The page in a cluster with users, and behind a proxy that wants a login.

use super::browser::Browser;
use super::keys::{API, rows_are};
use super::open;
use crate::support::run::{Run, synod};
use crate::support::{TLS, start_default_cluster};
use serde_json::json;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};

#[test]
fn an_admin_sees_the_cluster_and_a_user_only_their_keys() {
    let directory = tempfile::tempdir().expect("the system has room for a directory");
    let users = directory.path().join("users");
    let add = |words: &[&str]| {
        synod(["user", "add"]).args(words).arg("--users").arg(&users).run().ok().stdout.trim().to_owned()
    };
    add(&["--no-secret", "admin", "admin"]);
    let shop = add(&["shop", "read=shop/"]);
    let ops = add(&["ops", "admin"]);
    let cluster = start_default_cluster(1, &[TLS, "--users", users.to_str().expect("a path in text"), API[0], API[1]]);
    for key in ["shop/chair", "wages/ann"] {
        cluster.synod(["put", key, "1"]).run().ok();
    }
    let mut browser = Browser::start(&[]);
    open(&mut browser, &cluster, 1);
    let enter = |browser: &mut Browser, secret: &str, then: &str| {
        browser.type_into("secret", secret);
        assert_eq!(browser.eval("document.getElementById('main').hidden"), true);
        browser.eval("document.querySelector('#door button').click()");
        browser.wait_for(then);
    };
    enter(&mut browser, &shop, "document.getElementById('door-problem').textContent.includes('admin')");

    browser.eval("location.hash = '#keys'");
    browser.wait_for(&rows_are(&["chair"]));
    browser.wait_for("document.getElementById('members').textContent");
    assert_eq!(browser.eval("document.getElementById('holders').checkVisibility()"), false);
    browser.eval("document.querySelector('[role=treeitem]').click()");
    browser.type_into("value", "2");
    browser.eval("document.getElementById('save').click()");
    browser.wait_for("/^Not saved: .*shop/.test(document.getElementById('outcome').textContent)");
    browser.eval("document.getElementById('discard').click()");
    browser.type_into("prefix", "wages/");
    browser.wait_for("document.getElementById('tree-note').textContent.endsWith('may read: shop/')");
    assert_eq!(browser.eval("document.body.innerText.includes('wages/ann')"), false);

    browser.eval("location.hash = '#cluster'");
    enter(&mut browser, &ops, "!document.getElementById('main').hidden");
    browser.wait_for("document.getElementById('map-caption').textContent.startsWith('Node 1 leads')");
    let kept = "[localStorage.length, sessionStorage.length, document.cookie, location.href.includes('syn_')]";
    assert_eq!(browser.eval(kept), json!([0, 0, "", false]));
}

/// Passes on a request that has the cookie, which `/login` sets.
fn relay(mut client: TcpStream, node: SocketAddr) -> io::Result<()> {
    let mut head = String::new();
    let mut reader = BufReader::new(&client);
    while reader.read_line(&mut head)? > 2 {}
    let answer = if head.starts_with("GET /login ") {
        "302 Found\r\nLocation: /\r\nSet-Cookie: session=1"
    } else if !head.contains("session=1") {
        "401 Unauthorized"
    } else {
        let mut node = TcpStream::connect(node)?;
        node.write_all(head.as_bytes())?;
        return io::copy(&mut node, &mut client).map(drop);
    };
    write!(client, "HTTP/1.1 {answer}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}

#[test]
fn the_page_works_behind_a_login_proxy() {
    let cluster = start_default_cluster(1, &[]);
    let node = cluster.nodes.debug_address(1);
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let proxy = listener.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            std::thread::spawn(move || relay(client, node));
        }
    });
    let mut browser = Browser::start(&[]);
    browser.open(&format!("http://{proxy}/login"));
    browser.wait_for("document.getElementById('map-caption').textContent.startsWith('Node 1 leads')");

    // When the login ends, a secret would not help.
    browser.eval("document.cookie = 'session=0'");
    browser.wait_for("document.querySelector('#gone:not([hidden])').textContent.includes('login')");
    assert_eq!(browser.eval("document.getElementById('door').hidden"), true);
}
