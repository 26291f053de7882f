//! Sessions over socket pairs, and credentials that do not fit.

use super::testing::Authority;
use super::*;
use base64::prelude::{BASE64_STANDARD, Engine};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, SanType, date_time_ymd};
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, HandshakeKind, NamedGroup, RootCertStore, ServerConnection, version};
use std::fs;
use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use synod_paxos::ids::NodeId;

const NODE_2: &str = "synod://test/node/2";

/// Both ends of one connection.
struct Pair {
    dialled: (Session, UnixStream),
    accepted: (Session, UnixStream),
}

fn node(node: u16) -> Expected {
    Expected::Node { cluster: "test".into(), node: NodeId(node) }
}

fn any_node(cluster: &str) -> Expected {
    Expected::AnyNode { cluster: cluster.into() }
}

/// What one side finds: nothing yet, or why it ended.
fn step((session, socket): &mut (Session, UnixStream)) -> Option<io::Error> {
    let read = session.read(socket, &mut [0; 4096]);
    let _ = session.flush(socket); // the read shows an error, too
    match read {
        Ok(count) => panic!("{count} bytes that nobody sent"),
        Err(error) if error.kind() == ErrorKind::WouldBlock => None,
        Err(error) => Some(error),
    }
}

impl Pair {
    fn new(dials: &Credentials, expected: Expected, accepts: &Credentials) -> Pair {
        let (near, far) = UnixStream::pair().unwrap();
        for socket in [&near, &far] {
            socket.set_nonblocking(true).unwrap();
        }
        Pair { dialled: (Session::dial(dials, expected), near), accepted: (Session::accept(accepts), far) }
    }

    /// Carries out the handshake. Returns the first error of each side.
    fn shake(&mut self) -> (Option<String>, Option<String>) {
        let mut near = None;
        let mut far = None;
        for _ in 0..8 {
            if near.is_none() {
                near = step(&mut self.dialled).map(|error| error.to_string());
            }
            if far.is_none() {
                far = step(&mut self.accepted).map(|error| error.to_string());
            }
        }
        (near, far)
    }
}

#[test]
fn both_sides_know_each_other_after_the_handshake() {
    let authority = Authority::new();
    let [one, two, alice] =
        ["synod://test/node/1", NODE_2, "synod://test/user/alice"].map(|uri| authority.credentials(uri));
    let nobody = Files { ca: authority.path("ca.crt"), own: None };
    let nobody = Credentials::load(&nobody).unwrap();
    for (dials, expected) in
        [(&one, node(2)), (&alice, any_node("test")), (&alice, any_node("")), (&nobody, any_node("test"))]
    {
        let mut pair = Pair::new(dials, expected, &two);
        assert!(pair.dialled.0.is_handshaking() && pair.dialled.0.peer().is_none());
        assert_eq!(pair.shake(), (None, None));
        assert!(!pair.dialled.0.is_handshaking() && !pair.accepted.0.is_handshaking());
        assert_eq!(pair.dialled.0.peer(), two.name());
        assert_eq!(pair.accepted.0.peer(), dials.name());
    }
}

#[test]
fn bytes_arrive_whole_whatever_the_sockets_take() {
    let authority = Authority::new();
    let credentials = authority.credentials(NODE_2);
    let mut pair = Pair::new(&credentials, node(2), &credentials);
    let sent: Vec<u8> = (0..3_000_000_u32).map(|number| (number / 7) as u8).collect();
    let mut offset = 0;
    let mut received = Vec::new();
    let mut size = 1;
    // Bytes that are written before the end of the handshake wait for it.
    while received.len() < sent.len() {
        let (session, socket) = &mut pair.dialled;
        let (first, second) = sent[offset..].split_at((sent.len() - offset).min(size));
        match session.write_vectored(socket, &[IoSlice::new(first), IoSlice::new(second)]) {
            Ok(count) => offset += count,
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        let _ = session.read(socket, &mut [0; 100]);
        let _ = session.flush(socket);
        let (session, socket) = &mut pair.accepted;
        let mut buffer = vec![0; size];
        loop {
            match session.read(socket, &mut buffer) {
                Ok(count) => received.extend_from_slice(&buffer[..count]),
                Err(error) => break assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
            }
            if session.is_drained() {
                let more = session.read(socket, &mut buffer).unwrap_err();
                break assert_eq!(more.kind(), ErrorKind::WouldBlock, "it was drained");
            }
        }
        let _ = session.flush(socket);
        size = size * 3 % 100_003;
    }
    assert!(received == sent, "the bytes differ");
    let (session, socket) = &mut pair.dialled;
    session.end();
    session.flush(socket).unwrap();
    let (session, socket) = &mut pair.accepted;
    assert_eq!(session.read(socket, &mut [0; 100]).unwrap(), 0);
}

/// A socket of which every other read is interrupted, as by a signal.
struct Interrupting {
    socket: UnixStream,
    has_interrupted: bool,
}

impl Read for Interrupting {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.has_interrupted = !self.has_interrupted;
        if self.has_interrupted {
            Err(ErrorKind::Interrupted.into())
        } else {
            self.socket.read(out)
        }
    }
}

impl Write for Interrupting {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.socket.flush()
    }
}

#[test]
fn handshake_repeats_an_interrupted_read() {
    let credentials = Authority::new().credentials(NODE_2);
    let (socket, mut far) = UnixStream::pair().unwrap();
    let mut accepted = Session::accept(&credentials);
    let thread = std::thread::spawn(move || accepted.complete_handshake(&mut far));
    let mut near = Interrupting { socket, has_interrupted: false };
    Session::dial(&credentials, node(2)).complete_handshake(&mut near).unwrap();
    thread.join().unwrap().unwrap();
}

#[test]
fn a_socket_that_blocks_completes_its_handshake_first() {
    let authority = Authority::new();
    let credentials = authority.credentials(NODE_2);
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let mut accepted = Session::accept(&credentials);
    let thread = std::thread::spawn(move || {
        accepted.complete_handshake(&mut far).unwrap();
        let mut buffer = [0; 100];
        let count = accepted.read(&mut far, &mut buffer).unwrap();
        buffer[..count].to_vec()
    });
    let mut session = Session::dial(&credentials, node(2));
    // It waits for the end of the handshake, and arrives with it.
    session.write_vectored(&mut near, &[IoSlice::new(b"hello")]).unwrap();
    session.complete_handshake(&mut near).unwrap();
    assert_eq!(thread.join().unwrap(), b"hello");
}

#[test]
#[expect(deprecated, reason = "see `credentials`")]
fn old_programs_are_welcome_only_where_others_connect() {
    let authority = Authority::new();
    let node = authority.issue("two", &[NODE_2], |params| {
        let host = SanType::DnsName("localhost".try_into().unwrap());
        params.subject_alt_names.push(host);
    });
    let node = Credentials::load(&node).unwrap();
    let (certificate, key) = authority.issue("alice", &["synod://test/user/alice"], |_| {}).own.unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(authority.path("ca.crt")).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_protocol_versions(&[&version::TLS12])
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(
            vec![CertificateDer::from_pem_file(certificate).unwrap()],
            PrivateKeyDer::from_pem_file(key).unwrap(),
        );
    let config = Arc::new(config.unwrap());
    for (mut accepted, is_welcome) in [(Session::accept_old(&node), true), (Session::accept(&node), false)] {
        let (mut near, mut far) = UnixStream::pair().unwrap();
        let thread = std::thread::spawn(move || {
            accepted.complete_handshake(&mut far)?;
            io::Result::Ok(accepted.peer().map(|name| name.who.clone()))
        });
        let mut client = ClientConnection::new(config.clone(), "localhost".try_into().unwrap()).unwrap();
        assert_eq!(client.complete_io(&mut near).is_ok(), is_welcome);
        let alice = Who::User("alice".into());
        assert_eq!(thread.join().unwrap().ok(), is_welcome.then_some(Some(alice)));
    }
}

#[test]
fn a_handshake_takes_one_round_and_the_fastest_key_exchange() {
    let credentials = Authority::new().credentials(NODE_2);
    let (mut near, mut far) = UnixStream::pair().unwrap();
    let mut server = ServerConnection::new(credentials.to_accept(false)).unwrap();
    let thread = std::thread::spawn(move || server.complete_io(&mut far).map(drop));
    let mut client = ClientConnection::new(credentials.to_dial(node(2)), "synod".try_into().unwrap()).unwrap();
    client.complete_io(&mut near).unwrap();
    thread.join().unwrap().unwrap();
    assert_eq!(client.handshake_kind(), Some(HandshakeKind::Full));
    let group = client.negotiated_key_exchange_group().map(|group| group.name());
    assert_eq!(group, Some(NamedGroup::X25519));
}

/// As when both sides lose patience during a handshake.
#[test]
fn an_end_during_the_handshake_is_no_refusal_and_what_follows_is_discarded() {
    let authority = Authority::new();
    let credentials = authority.credentials(NODE_2);
    for is_first in [true, false] {
        let mut pair = Pair::new(&credentials, node(2), &credentials);
        assert!(step(&mut pair.dialled).is_none() && step(&mut pair.accepted).is_none());
        if is_first {
            pair.accepted.0.end();
        }
        pair.dialled.0.end();
        let _ = pair.dialled.0.flush(&mut pair.dialled.1);
        let end = step(&mut pair.accepted);
        assert_eq!(end.is_none(), is_first, "{end:?}");
        assert!(end.is_none_or(|error| Failure::of(&error).is_none()));
        assert!(step(&mut pair.dialled).is_none(), "it has ended TLS");
    }
}

#[test]
fn a_connection_that_is_cut_is_no_end() {
    let authority = Authority::new();
    let credentials = authority.credentials(NODE_2);
    let mut pair = Pair::new(&credentials, node(2), &credentials);
    assert_eq!(pair.shake(), (None, None));
    drop(pair.dialled);
    let (session, socket) = &mut pair.accepted;
    let error = session.read(socket, &mut [0; 100]).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::UnexpectedEof);
}

#[test]
fn the_side_that_refuses_says_why_and_the_other_what_it_means() {
    let authority = Authority::new();
    let stranger = Authority::new();
    let expired = |params: &mut CertificateParams| params.not_after = date_time_ymd(2001, 2, 3);
    let future = |params: &mut CertificateParams| params.not_before = date_time_ymd(3001, 2, 3);
    let alice = "synod://test/user/alice";
    let load = |files: &Files| Credentials::load(files).unwrap();
    let old_alice = load(&authority.issue("old", &[alice], expired));
    let new_alice = load(&authority.issue("new", &[alice], future));
    let old_node = load(&authority.issue("old_node", &[NODE_2], expired));
    let [two, alice, other] = [NODE_2, alice, "synod://other/node/2"].map(|uri| authority.credentials(uri));
    let strange = stranger.credentials(NODE_2);
    let strange_alice = stranger.credentials("synod://test/user/alice");
    let refused = "refuses this one: the certificate of this side";
    // who dials, whom, who accepts, words of the one that dials, words of the one that accepts
    for (dials, expected, accepts, near, far) in [
        (&two, node(3), &two, "for node 2, not for node 3", "not to the expected node or user"),
        (&two, node(2), &alice, "for user \"alice\", not for a node", refused),
        (&alice, any_node("test"), &other, "for cluster \"other\"", "to another cluster"),
        (&alice, any_node(""), &other, "to another cluster", "is for cluster \"test\""),
        (&alice, any_node("test"), &old_node, "expired at 2001-02-03", "has expired, or a clock is wrong"),
        (&old_alice, any_node("test"), &two, "has expired, or a clock is wrong", "expired at 2001-02-03"),
        (&new_alice, any_node("test"), &two, "has expired, or a clock is wrong", "valid from 3001-02-03"),
        (&two, node(2), &strange, "not signed by any CA in", "its --tls-ca does not contain"),
    ] {
        let (found_near, found_far) = Pair::new(dials, expected, accepts).shake();
        let found = (found_near.unwrap_or_default(), found_far.unwrap_or_default());
        assert!(found.0.contains(near) && found.1.contains(far), "{found:?}, not {near:?} and {far:?}");
    }
    // Neither knows the CA of the other: the one that dials notices first.
    let (near, _) = Pair::new(&strange_alice, any_node("test"), &two).shake();
    assert!(near.unwrap().contains("not signed by any CA in"));
}

#[test]
fn dates_of_nodes_are_not_enforced_between_nodes() {
    let authority = Authority::new();
    let expired = |params: &mut CertificateParams| params.not_after = date_time_ymd(2001, 2, 3);
    let old = Credentials::load(&authority.issue("old", &[NODE_2], expired)).unwrap();
    assert_eq!(date(old.expires().unwrap()), "2001-02-03T00:00:00Z");
    assert_eq!(date(old.valid_from().unwrap()), "1975-01-01T00:00:00Z");
    assert_eq!(Pair::new(&old, node(2), &old).shake(), (None, None));
}

#[test]
fn text_is_recognised_on_both_sides() {
    let authority = Authority::new();
    let credentials = authority.credentials(NODE_2);
    for dials in [true, false] {
        let mut pair = Pair::new(&credentials, node(2), &credentials);
        let (side, other) = if dials {
            (&mut pair.dialled, &mut pair.accepted.1)
        } else {
            (&mut pair.accepted, &mut pair.dialled.1)
        };
        other.write_all(b"ERR no_tls this is the binary port\n").unwrap();
        let error = step(side).unwrap();
        assert_eq!(Failure::of(&error), Some(&Failure::NoTls));
        let _ = other.read(&mut [0; 4096]);
    }
}

#[test]
fn credentials_that_do_not_fit_name_the_file_and_the_cause() {
    let authority = Authority::new();
    let stranger = Authority::new();
    let path = |name: &str| authority.path(name);
    authority.issue("two", &[NODE_2], |_| {});
    authority.issue("three", &["synod://test/node/3"], |_| {});
    authority.issue("none", &[], |_| {});
    authority.issue("both", &[NODE_2, "synod://test/node/3"], |_| {});
    authority.issue("web", &["https://example.org/"], |_| {});
    authority
        .issue("client", &[NODE_2], |params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]);
    let strange = stranger.issue("two", &[NODE_2], |_| {}).own.unwrap();
    let together = [path("ca.crt"), path("ca.key")].map(|file| fs::read(file).unwrap()).concat();
    fs::write(path("together"), together).unwrap();
    fs::write(path("empty"), "").unwrap();
    fs::write(path("locked"), "-----BEGIN ENCRYPTED PRIVATE KEY-----\nAAAA\n-----END ENCRYPTED PRIVATE KEY-----\n")
        .unwrap();
    let ca = path("ca.crt");
    let two = path("two.crt");
    let key = path("two.key");
    // CA, certificate, key, the file that is named, and the cause
    for (ca, certificate, key, file, cause) in [
        (&path("missing"), &two, &key, "missing", "cannot read"),
        (&path("empty"), &two, &key, "empty", "no certificate"),
        (&path("ca.key"), &two, &key, "ca.key", "holds a key"),
        (&two, &two, &key, "two.crt", "is the certificate of node 2"),
        (&path("together"), &two, &key, "together", "also holds a key"),
        (&ca, &path("two.key"), &key, "two.key", "holds a key"),
        (&ca, &two, &path("two.crt"), "two.crt", "holds no key"),
        (&ca, &two, &path("locked"), "locked", "passphrase"),
        (&ca, &two, &path("three.key"), "three.key", "does not match"),
        (&ca, &two, &path("ca.key"), "ca.key", "is the key of the CA"),
        (&ca, &path("ca.crt"), &path("ca.key"), "ca.crt", "synod://"),
        (&ca, &path("none.crt"), &path("none.key"), "none.crt", "no URI"),
        (&ca, &path("both.crt"), &path("both.key"), "both.crt", "several URIs"),
        (&ca, &path("web.crt"), &path("web.key"), "web.crt", "https://example.org/"),
        (&ca, &path("client.crt"), &path("client.key"), "client.crt", "a node needs serverAuth and clientAuth"),
        (&ca, &strange.0, &strange.1, "two.crt", "not signed by any CA in"),
    ] {
        let own = Some((certificate.clone(), key.clone()));
        let error = Credentials::load(&Files { ca: ca.clone(), own }).unwrap_err().to_string();
        assert!(error.contains(file) && error.contains(cause), "{error}, not {file} and {cause}");
    }
}

#[test]
fn a_chain_expires_with_its_first_certificate() {
    for (root, intermediate) in [(2200, 2100), (2100, 2200)] {
        let authority = Authority::until(root);
        let credentials = Credentials::load(&authority.issue_chain("two", NODE_2, intermediate)).unwrap();
        assert_eq!(date(credentials.expires().unwrap()), "2100-01-01T00:00:00Z");
    }
}

#[test]
fn byte_order_marks_hide_no_certificate_and_other_encodings_are_named() {
    let authority = Authority::new();
    let files = authority.issue_chain("two", NODE_2, 2100);
    for file in ["ca.crt", "two.crt", "two.key"].map(|name| authority.path(name)) {
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("-----BEGIN", "\u{feff}-----BEGIN")).unwrap();
    }
    assert_eq!(Credentials::load(&files).unwrap().chain().len(), 3);
    let text = fs::read_to_string(&files.ca).unwrap();
    let der = CertificateDer::from_pem_slice(text.replace('\u{feff}', "").as_bytes()).unwrap();
    for (bytes, cause) in [
        (text.encode_utf16().flat_map(u16::to_le_bytes).collect(), "is not text in UTF-8"),
        (der.to_vec(), "convert it to PEM"),
        (text.as_bytes()[..100].to_vec(), "is incomplete"),
    ] {
        fs::write(&files.ca, bytes).unwrap();
        let error = Credentials::load(&files).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_defect_of_a_certificate_is_explained_in_a_sentence() {
    const ECDSA_WITH_SHA384: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 3];
    const ECDSA_WITH_SHA512: [u8; 8] = [0x2a, 0x86, 0x48, 0xce, 0x3d, 4, 3, 4];
    let authority = Authority::new();
    let refusal =
        |files: Files| Credentials::load(&files).map_or_else(|error| error.to_string(), |_| "accepted".into());
    let issued = |change: fn(&mut CertificateParams)| refusal(authority.issue("two", &[NODE_2], change));
    // Certificates that `rcgen` cannot make. They are refused before their signatures are compared.
    let patched = |old: &[u8], new: &[u8]| {
        let files = authority.issue("two", &[NODE_2], |_| {});
        let path = authority.path("two.crt");
        let mut der = CertificateDer::from_pem_file(&path).unwrap().to_vec();
        while let Some(at) = der.windows(old.len()).position(|part| part == old) {
            der[at..at + old.len()].copy_from_slice(new);
        }
        let body = BASE64_STANDARD.encode(der);
        let text = format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        fs::write(path, text).unwrap();
        refusal(files)
    };
    for (error, cause) in [
        (
            issued(|params| params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
            "lacks an extended key usage",
        ),
        (issued(|params| params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained)), "CA:TRUE"),
        (issued(|params| params.not_after = date_time_ymd(1971, 1, 1)), "ends before it begins"),
        (patched(&ECDSA_WITH_SHA384, &ECDSA_WITH_SHA512), "is signed with an unsupported algorithm"),
        (patched(&[0xa0, 3, 2, 1, 2], &[0xa0, 3, 2, 1, 0]), "is not X.509 version 3"),
    ] {
        assert!(error.contains("two.crt") && error.contains(cause), "{error}, not {cause}");
    }
}
