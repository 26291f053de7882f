//! A node with a users file, over all ports.

use super::clients::say;
use super::http::{page_headers, send};
use super::*;
use crate::limits::{FILES_LOOKED_AT_EVERY, FILES_UNCHANGED_TIME};
use std::fs;
use std::path::PathBuf;
use synod_gateway::access::SecretHash;
use synod_gateway::limits::USER_TIMEOUT;
use synod_proto::wire::Secret;

/// A node whose users are `reader`, `writer` and `admin`. Their secrets are bits of 1, 2 and 3.
struct Guarded {
    node: OneNode,
    path: PathBuf,
    _directory: tempfile::TempDir,
}

fn secret(byte: u8) -> Secret {
    Secret::of_bits([byte; 20])
}

fn users(rights: [&str; 3]) -> String {
    let names = ["reader", "writer", "admin"];
    let lines = (1..).zip(names).zip(rights).filter(|(_, rights)| !rights.is_empty());
    let line = |((byte, name), rights)| format!("{name} {} {rights}\n", SecretHash::of(&secret(byte)));
    lines.map(line).collect()
}

impl Guarded {
    fn start() -> Guarded {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("users");
        fs::write(&path, users(["read=app/", "write=app/", "admin"])).unwrap();
        Guarded {
            node: OneNode::start_with(100, Vec::new(), |config| config.users = Some(path.clone())),
            path,
            _directory: directory,
        }
    }

    /// Changes the file, and lets the node look twice.
    fn change(&self, rights: [&str; 3]) {
        fs::write(&self.path, users(rights)).unwrap();
        for _ in 0..2 {
            self.node.move_clock(FILES_LOOKED_AT_EVERY.max(FILES_UNCHANGED_TIME));
            self.node.ask(|_| ());
        }
    }

    fn client_of(&self, secret: Option<Secret>) -> Client {
        self.node.greet(Hello::of_client("test".into(), 0).with_secret(secret))
    }

    fn client(&self, byte: u8) -> Client {
        self.client_of(Some(secret(byte)))
    }
}

fn op(op: RequestOp) -> Request {
    Request::without_session(op)
}

fn status() -> Request {
    op(RequestOp::Status)
}

/// The code and the text of a refusal.
fn refusal(reply: Reply) -> (Code, String) {
    match reply.outcome {
        Outcome::NotDone { code, detail, .. } => (code, detail),
        other => panic!("{other:?} is no refusal"),
    }
}

#[test]
fn the_secret_in_a_hello_names_the_user() {
    let guarded = Guarded::start();
    let mut stranger = guarded.client_of(None);
    for (client, words) in [
        (&mut guarded.client(1), "reader may not read \"other\""),
        (&mut guarded.client(9), "no user of this node has the client's secret"),
        (&mut stranger, "this needs a user"),
    ] {
        let (code, detail) = refusal(client.ask(5, get(b"other")));
        assert!(code == Code::Forbidden && detail.contains(words), "{code:?} {detail}");
    }
    assert_eq!(refusal(stranger.ask(6, status())).0, Code::Forbidden);
    stranger.send(0, &Frame::Ping { nonce: 4 });
    assert_eq!(stranger.receive(), Some((0, Frame::Pong { nonce: 4 })));
    let mut writer = guarded.client(2);
    writer.send(0, &Frame::Transfer(synod_proto::wire::Transfer::Ask { slot: Slot(1), offset: 0, length: 1 }));
    assert_eq!(writer.error(), Some(ErrorCode::NotAllowed), "a backup has all keys");
}

#[test]
fn who_is_no_user_holds_no_connection_for_ever() {
    let guarded = Guarded::start();
    let mut reader = guarded.client(1);
    let stranger = guarded.client_of(None);
    let unknown = guarded.client(9);
    let silent = Client::new(TcpStream::connect(guarded.node.debug).unwrap());
    for _ in 0..2 {
        guarded.node.move_clock(USER_TIMEOUT);
        let reply = reader.ask(1, status());
        assert!(matches!(reply.outcome, Outcome::Done(_)), "{reply:?}");
    }
    for client in [stranger, unknown] {
        assert_eq!(client.error(), Some(ErrorCode::TooSlow));
    }
    assert_eq!(silent.text(), "ERR too_slow did not authenticate in time\n");
}

#[test]
fn only_admins_see_digests_and_counts_in_the_status() {
    let guarded = Guarded::start();
    let status_of = |byte| match guarded.client(byte).ask(1, status()).outcome {
        Outcome::Done(Served::Status(text)) => text,
        other => panic!("{other:?}"),
    };
    let reader = status_of(1);
    let admin = status_of(3);
    for name in ["\"digest\"", "\"keys\"", "\"users_problem\""] {
        assert!(!reader.contains(name) && admin.contains(name), "{name}: {reader}\n{admin}");
    }
    assert!(reader.contains("\"role\"") && reader.contains("\"users\""), "{reader}");
}

#[test]
fn the_debug_port_takes_a_secret_and_http_a_bearer_token() {
    let guarded = Guarded::start();
    let debug = guarded.node.debug;
    let http = guarded.node.http;
    let run = |byte: Option<u8>, command: &str| {
        let auth = byte.map(|byte| format!("auth {}\n", secret(byte).text())).unwrap_or_default();
        say(debug, &[format!("{auth}{command}\n").as_bytes()])
    };
    assert_eq!(run(None, "ping"), "OK pong\n");
    assert!(run(None, "status").starts_with("ERR forbidden this needs a user"));
    assert!(run(Some(9), "ping").starts_with("ERR forbidden no user"), "{}", run(Some(9), "ping"));
    assert!(run(Some(2), "config").starts_with("OK writer\nERR forbidden writer may not do this"));
    assert!(run(Some(3), "config").starts_with("OK admin\nid 1\n"));
    assert!(run(Some(2), "put other 1").contains("\nERR forbidden writer may not write \"other\""));
    assert!(run(Some(2), "put app/x 1").ends_with("OK\n"), "{}", run(Some(2), "put app/x 1"));
    assert!(
        run(Some(2), "watch other").contains("\nERR forbidden writer may not read"),
        "{}",
        run(Some(2), "watch other")
    );
    assert!(run(None, "tail -f").starts_with("ERR forbidden"));

    let get_as = |port: SocketAddr, path: &str, header: &str| send(port, &format!("GET {path}"), header, "").0;
    let bearer = |byte| format!("Authorization: Bearer {}\r\n", secret(byte).text());
    assert_eq!(get_as(debug, "/livez", ""), 200);
    assert_eq!(get_as(debug, "/metrics", ""), 401);
    assert_eq!(get_as(debug, "/metrics", &bearer(9)), 401);
    assert_eq!(get_as(debug, "/metrics", &bearer(2)), 403);
    assert_eq!(get_as(debug, "/metrics", &bearer(3)), 200);
    assert_eq!(get_as(http, "/metrics", ""), 200, "this port is open to machines");
}

#[test]
fn everybody_gets_the_page_and_only_admins_its_data() {
    let guarded = Guarded::start();
    let port = guarded.node.debug;
    let ask = |line: &str, byte: Option<u8>, body: &str| {
        let bearer = byte.map(|byte| format!("Authorization: Bearer {}\r\n", secret(byte).text()));
        send(port, line, &(page_headers(body) + &bearer.unwrap_or_default()), body).0
    };
    for (line, body, codes) in [
        ("GET /", "", [200; 4]),
        ("GET /trace.json", "", [401, 401, 403, 200]),
        // The node has no --allow-faults, and only an admin learns that.
        ("POST /do", "1 put app/x 1", [401, 401, 403, 403]),
    ] {
        let found = [None, Some(9), Some(2), Some(3)].map(|byte| ask(line, byte, body));
        assert_eq!(found, codes, "{line}");
    }
}

#[test]
fn a_changed_users_file_ends_what_it_no_longer_permits() {
    let guarded = Guarded::start();
    let mut reader = guarded.client(1);
    let mut writer = guarded.client(2);
    let mut admin = guarded.client(3);
    let session = writer.new_writer();
    let watch = |client: &mut Client| {
        let range = Range::of_prefix("app/");
        client.send(7, &Frame::Request(op(RequestOp::Watch { range, after: 0 })));
        let first = client.receive();
        assert!(matches!(&first, Some((7, Frame::Reply(Reply { outcome: Outcome::Done(_), .. })))), "{first:?}");
    };
    watch(&mut reader);
    watch(&mut admin);

    // The file takes the right to its keys from the reader, and everything from the writer.
    guarded.change(["read=other/", "", "admin"]);
    assert_eq!(reader.receive(), None, "closed");
    assert_eq!(writer.receive(), None, "closed");
    let (_, why) = refusal(guarded.client(1).ask(8, get(b"other/x")));
    assert!(why.contains("this node refuses reader"), "a file that was not applied grants nothing: {why}");
    let done = admin.ask(8, put(session, 1, b"app/x", b"1"));
    assert!(matches!(done.outcome, Outcome::Done(_)), "{done:?}");
    let change = admin.receive();
    assert!(matches!(change, Some((7, Frame::Reply(_)))), "other watches go on: {change:?}");
}

#[test]
fn a_metric_shows_a_refused_users_file() {
    let guarded = Guarded::start();
    guarded.client(2).new_writer(); // the cluster has its table now
    for (rights, value) in [("raed", 1), ("read=app/", 0), ("read", 1)] {
        guarded.change([rights, "write=app/", "admin"]);
        let mut stream = TcpStream::connect(guarded.node.http).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let metrics = Client::new(stream).text();
        assert!(metrics.contains(&format!("\nsynod_users_file_refused {value}\n")), "{metrics}");
    }
}
