//! Who gets a connection over TLS, and who does not. The tests play peers and clients with certificates of their own.

use super::*;
use crate::limits::HANDSHAKES_MAX;
use socket2::{Domain, Socket, Type};
use std::fs;
use std::net::TcpListener;
use synod_client::tls::testing::Authority;
use synod_client::tls::{Credentials, Expected, Failure, Files};
use synod_gateway::config::{TlsConfig, TlsMode};
use synod_gateway::first_line::is_tls;

/// The request of a probe.
const PROBE: &str = "GET /livez HTTP/1.0\r\nHost: localhost\r\n\r\n";

/// Node 1 of three. The test plays node 2 and listens at its address. Nothing listens at the address of node 3.
struct Played {
    node: OneNode,
    two: TcpListener,
    authority: Authority,
}

impl Played {
    fn start(mode: TlsMode) -> Played {
        let authority = Authority::new();
        let files = authority.issue("one", &["synod://test/node/1"], |_| {});
        let two = TcpListener::bind("127.0.0.1:0").unwrap();
        let others = [(2, two.local_addr().unwrap().to_string()), (3, "127.0.0.1:1".into())];
        let others = others.map(|(node, address)| Member { node: NodeId(node), address });
        let node = OneNode::start_with(1000, others.into(), |config| config.tls = Some(TlsConfig { files, mode }));
        Played { node, two, authority }
    }

    fn nobody(&self) -> Credentials {
        let ca = self.authority.path("ca.crt");
        Credentials::load(&Files { ca, own: None }).unwrap()
    }

    /// Connects to the node, with TLS.
    fn connect(&self, credentials: &Credentials) -> Client {
        let expected = Expected::Node { cluster: "test".into(), node: NodeId(1) };
        let mut client = self.node.connect();
        let mut session = Session::dial(credentials, expected);
        session.complete_handshake(&mut client.stream).unwrap();
        client.tls = Some(session);
        client
    }

    fn hello_of(&self, id: u16) -> Frame {
        Frame::Hello(self.node.hello_of(id))
    }

    fn has_link(&self) -> bool {
        self.node.ask(|node| {
            let peers = node.server().connections.peers();
            peers.values().any(|peer| peer.incoming.is_some() || peer.is_up())
        })
    }

    /// Why TLS with node 2 failed last.
    fn failure(&self) -> String {
        let why = self.node.security().failures;
        why.into_iter().map(|(_, why)| why).collect()
    }
}

#[test]
fn nobody_says_hello_as_a_node_without_its_certificate() {
    let played = Played::start(TlsMode::Require);
    let names = ["synod://test/user/2", "synod://test/node/3"];
    let [user, three] = names.map(|name| played.authority.credentials(name));
    let plain = played.node.connect();
    let impostors = [&played.nobody(), &user, &three].map(|credentials| played.connect(credentials));
    for mut impostor in [plain].into_iter().chain(impostors) {
        impostor.send(0, &played.hello_of(2));
        assert_eq!(impostor.error(), Some(ErrorCode::NotAllowed));
    }
    assert!(!played.has_link());
    let mut peer = played.connect(&played.authority.credentials("synod://test/node/2"));
    peer.send(0, &played.hello_of(2));
    assert!(matches!(peer.receive(), Some((0, Frame::Hello(_)))));
    assert!(played.has_link());
}

#[test]
fn nobody_answers_the_dial_to_a_node_without_its_certificate() {
    let played = Played::start(TlsMode::Require);
    let accept = || {
        let client = Client::new(played.two.accept().unwrap().0);
        let mut first = [0];
        client.stream.peek(&mut first).unwrap();
        assert!(is_tls(&first), "the node dials with TLS");
        client
    };
    let mut plain = accept();
    plain.send(0, &played.hello_of(2));
    let user = "synod://test/user/2";
    for (name, why) in [(user, "for user \"2\", not for a node"), ("synod://test/node/3", "for node 3, not for node 2")]
    {
        let mut session = Session::accept(&played.authority.credentials(name));
        let refused = session.complete_handshake(&mut accept().stream).unwrap_err();
        assert!(matches!(Failure::of(&refused), Some(Failure::RefusedByPeer(_))), "{refused}");
        assert!(played.failure().contains(why), "{}, not {why}", played.failure());
    }
    assert!(!played.has_link());
    let mut peer = accept();
    let mut session = Session::accept(&played.authority.credentials("synod://test/node/2"));
    session.complete_handshake(&mut peer.stream).unwrap();
    peer.tls = Some(session);
    assert!(matches!(peer.receive(), Some((_, Frame::Hello(_)))));
    peer.send(0, &played.hello_of(2));
    wait_for("the link is up", || played.has_link());
    assert_eq!(played.failure(), "");
}

#[test]
fn a_node_that_allows_both_dials_again_without_tls() {
    let played = Played::start(TlsMode::Allow);
    let mut old = Client::new(played.two.accept().unwrap().0);
    old.stream.write_all(b"ERR no_tls this is the binary port\n").unwrap();
    let mut link = Client::new(played.two.accept().unwrap().0);
    assert!(matches!(link.receive(), Some((_, Frame::Hello(_)))));
    link.send(0, &played.hello_of(2));
    wait_for("the link is up", || played.has_link());
    assert_eq!(played.failure(), "the other side speaks no TLS");
    let status = played.node.security();
    assert_eq!((status.mode, status.plain_links), ("allow", 1));
    drop(played.node.client());
}

#[test]
fn clients_need_tls_and_the_certificate_of_a_user() {
    let played = Played::start(TlsMode::Require);
    let [one, alice] =
        ["synod://test/node/1", "synod://test/user/alice"].map(|name| played.authority.credentials(name));
    let plain = played.node.connect();
    let others = [&played.nobody(), &one].map(|credentials| played.connect(credentials));
    for (mut client, words) in [plain].into_iter().chain(others).zip(["--tls-ca", "--tls-cert", "of a user"]) {
        client.send(0, &client_hello("test"));
        assert!(matches!(client.receive(), Some((_, Frame::Hello(_)))));
        match client.receive() {
            Some((_, Frame::Error { code, detail })) if detail.contains(words) => {
                assert_eq!(code, ErrorCode::NotAllowed);
            }
            other => panic!("{other:?}, not {words}"),
        }
    }
    let mut client = played.connect(&alice);
    client.send(0, &client_hello("test"));
    assert!(matches!(client.receive(), Some((_, Frame::Hello(_)))));

    // The files change: connections with certificates of the old CA end.
    let stranger = Authority::new();
    stranger.issue("one", &["synod://test/node/1"], |_| {});
    for file in ["ca.crt", "one.crt", "one.key"] {
        fs::copy(stranger.path(file), played.authority.path(file)).unwrap();
    }
    played.node.ask(|node| node.server_mut().tls.must_reload = true);
    assert_eq!(client.error(), None, "a client would take a refusal as final");
}

#[test]
fn a_connection_ends_when_a_certificate_of_its_user_expires() {
    let played = Played::start(TlsMode::Require);
    let alice = "synod://test/user/alice";
    let short = played.authority.issue("short", &[alice], |params| params.not_after = rcgen::date_time_ymd(2100, 1, 1));
    let chain = played.authority.issue_chain("chain", alice, 2200);
    let credentials = [short, chain].map(|files| Credentials::load(&files).unwrap());
    let clients = credentials.each_ref().map(|credentials| {
        let mut client = played.connect(credentials);
        client.send(0, &client_hello("test"));
        assert!(matches!(client.receive(), Some((_, Frame::Hello(_)))));
        client
    });
    let clients_at = |date| {
        played.node.ask(move |node| {
            let server = node.server_mut();
            server.keep_certificates_at(server.clock, date);
            server.gateway.clients(Port::Binary)
        })
    };
    for (credentials, before) in credentials.iter().zip([2, 1]) {
        let last_second = credentials.expires().unwrap();
        assert_eq!(clients_at(last_second), before);
        assert_eq!(clients_at(last_second + Duration::from_secs(1)), before - 1);
    }
    drop(clients);
}

/// Sends text to a port, and returns everything that the node answers.
fn talk(port: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(port).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    Client::new(stream).text()
}

/// The same with TLS.
fn talk_securely(credentials: &Credentials, port: SocketAddr, text: &str) -> String {
    let mut stream = TcpStream::connect(port).unwrap();
    let expected = Expected::AnyNode { cluster: String::new() };
    let mut session = Session::dial(credentials, expected);
    session.complete_handshake(&mut stream).unwrap();
    session.write_vectored(&mut stream, &[IoSlice::new(text.as_bytes())]).unwrap();
    let mut answer = Vec::new();
    let mut buffer = [0; 4096];
    while let count @ 1.. = session.read(&mut stream, &mut buffer).unwrap() {
        answer.extend_from_slice(&buffer[..count]);
    }
    String::from_utf8(answer).unwrap()
}

#[test]
fn every_port_speaks_both() {
    let played = Played::start(TlsMode::Require);
    for (port, ask, answer) in [
        (played.node.debug, "help\nquit\n", "status"),
        (played.node.debug, PROBE, "200 OK"),
        (played.node.http, PROBE, "200 OK"),
    ] {
        for text in [talk(port, ask), talk_securely(&played.nobody(), port, ask)] {
            assert!(text.contains(answer), "{port}: {text:?}");
        }
    }
}

#[test]
fn a_debug_port_that_others_can_reach_asks_for_a_certificate() {
    let played = Played::start(TlsMode::Require);
    played.node.ask(|node| node.server_mut().gateway.listening(Port::Debug, ([192, 0, 2, 1], 1).into()));
    let debug = played.node.debug;
    let alice = played.authority.credentials("synod://test/user/alice");
    for (ask, refusal, answer) in [("help\nquit\n", "ERR not_allowed", "status"), (PROBE, "400 Bad Request", "200 OK")]
    {
        let refused = [talk(debug, ask), talk_securely(&played.nobody(), debug, ask)];
        for (text, flag) in refused.iter().zip(["--tls-ca", "--tls-cert"]) {
            assert!(text.contains(refusal) && text.contains(flag), "{text:?}");
        }
        let text = talk_securely(&alice, debug, ask);
        assert!(text.contains(answer), "{text:?}");
    }
}

#[test]
fn members_shake_hands_while_strangers_wait() {
    let played = Played::start(TlsMode::Require);
    let stranger = || {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 9], 0)).into()).unwrap();
        socket.connect(&played.node.address.into()).unwrap();
        TcpStream::from(socket)
    };
    // They begin a handshake and do not go on.
    let mut silent: Vec<TcpStream> = (0..HANDSHAKES_MAX).map(|_| stranger()).collect();
    for stream in &mut silent {
        stream.write_all(&[0x16]).unwrap();
    }
    let alice = played.authority.credentials("synod://test/user/alice");
    let any = || Expected::AnyNode { cluster: String::new() };
    wait_for("all have begun", || played.node.ask(|node| node.server().tls.handshakes()) >= HANDSHAKES_MAX);
    let mut waiting = stranger();
    let mut session = Session::dial(&alice, any());
    session.flush(&mut waiting).unwrap();
    played.connect(&alice); // it comes from the address of the members
    assert!(session.is_handshaking());
    waiting.set_nonblocking(true).unwrap();
    assert!(waiting.peek(&mut [0]).is_err(), "it has no answer yet");
    waiting.set_nonblocking(false).unwrap();
    silent.pop();
    session.complete_handshake(&mut waiting).unwrap();
}

#[test]
fn a_handshake_that_a_client_calls_off_is_no_failure_but_one_that_is_cut_is() {
    let played = Played::start(TlsMode::Require);
    for (is_called_off, failures) in [(true, 0), (false, 1)] {
        let mut stream = played.node.connect().stream;
        let cluster = String::new();
        let mut session = Session::dial(&played.nobody(), Expected::AnyNode { cluster });
        session.flush(&mut stream).unwrap();
        // A node begins no handshake on a connection that has already ended.
        stream.read_exact(&mut [0]).unwrap();
        if is_called_off {
            session.end();
            session.flush(&mut stream).unwrap();
        }
        stream.shutdown(Shutdown::Write).unwrap();
        let _ = stream.read_to_end(&mut Vec::new()); // the node may reset the connection
        let counted = played.node.ask(|node| node.server_mut().gateway.monitor().metrics.tls_failures);
        assert_eq!(counted, failures);
    }
}
