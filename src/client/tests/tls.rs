//! Clients with TLS, against nodes without agreement.

use super::blocking::{PATIENCE, options};
use super::node::FakeNode;
use super::script::{Script, get};
use super::store;
use crate::blocking::{Client, Error};
use crate::tls::testing::Authority;
use crate::tls::{Credentials, Files};
use crate::{Cause, Security};
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;
use synod_paxos::NodeId;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, frame};

/// A certificate of the cluster `shop`, valid until `year` begins.
fn certificate(ca: &Authority, holder: &str, year: i32) -> Files {
    let uri = format!("synod://shop/{holder}");
    ca.issue(&holder.replace('/', "-"), &[&uri], |params| params.not_after = rcgen::date_time_ymd(year, 1, 1))
}

fn node_files(ca: &Authority) -> Files {
    certificate(ca, "node/1", 4000)
}

fn admin_files(ca: &Authority) -> Files {
    certificate(ca, "user/admin", 4000)
}

fn security(files: Files) -> Security {
    Security::tls(files.ca, files.own).unwrap()
}

fn node(credentials: Credentials) -> FakeNode {
    FakeNode::start_with(1, Arc::new(Mutex::new(store::state())), Some(credentials))
}

#[test]
fn a_program_reads_and_writes_with_tls() {
    let ca = Authority::new();
    let node = node(Credentials::load(&node_files(&ca)).unwrap());
    let admin = admin_files(&ca);
    for own in [None, admin.own.clone()] {
        let security = security(Files { own, ..admin.clone() });

        let mut client = Client::connect_with(&[&node.address], options(), security.clone()).unwrap();
        let long = vec![b'v'; 1 << 20]; // more than TLS takes at once
        client.put("k", long.clone()).unwrap();
        assert!(client.get("k").unwrap().is_some_and(|found| found.value == long));
        client.close().unwrap();
        let hello = security.hello(&node.address, PATIENCE).unwrap();
        assert_eq!(hello.node, NodeId(1));
    }
}

#[test]
fn the_async_client_uses_tls_and_host_names() {
    let ca = Authority::new();
    let node = node(Credentials::load(&node_files(&ca)).unwrap());
    let endpoints = [node.address.replace("127.0.0.1", "localhost")];
    let options = options();
    let security = security(admin_files(&ca));
    let client = crate::asynchronous::Client::connect_with(&endpoints, options, security).unwrap();
    assert_eq!(super::asynchronous::block_on(client.incr("k", 2)).unwrap(), 2);
}

#[test]
fn a_client_reads_changed_files_once_they_fit() {
    let ca = Authority::new();
    let node = node(Credentials::load(&node_files(&ca)).unwrap());
    let files = admin_files(&ca);
    let security = security(files.clone());
    let hello = || security.hello(&node.address, PATIENCE).map_err(|error| error.to_string());
    assert!(hello().is_ok());
    std::fs::write(&files.ca, "half of a file").unwrap();
    assert!(hello().is_ok(), "the old files are used");
    let other = Authority::new();
    let strange = admin_files(&other);
    let from = strange.own.unwrap();
    let to = files.own.unwrap();
    for (from, to) in [(strange.ca, files.ca.clone()), (from.0, to.0), (from.1, to.1)] {
        std::fs::copy(from, to).unwrap();
    }
    assert!(hello().unwrap_err().contains("was not signed by any CA in"));
}

/// The other side of each of these is refused at once, and the reason is in the error.
#[test]
fn a_mistake_in_the_setup_is_named() {
    let shop = Authority::new();
    let other = Authority::new();
    let credentials = |files: Files| Credentials::load(&files).unwrap();
    let cases = [
        ("another CA", admin_files(&shop), credentials(node_files(&other)), "was not signed by any CA in"),
        ("a user as a node", admin_files(&shop), credentials(admin_files(&shop)), "not for a node"),
        ("an expired node", admin_files(&shop), credentials(certificate(&shop, "node/2", 2020)), "expired at"),
    ];
    for (name, client, server, words) in cases {
        check_refusal(name, &security(client), &node(server).address, words);
    }
    let expired = certificate(&shop, "user/former", 2020);
    let node = node(credentials(node_files(&shop)));
    check_refusal("an expired user", &security(expired), &node.address, "has expired, or a clock is wrong");
}

#[test]
fn a_node_without_tls_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let thread = thread::spawn(move || {
        for stream in listener.incoming().take(2) {
            let mut stream = stream.unwrap();
            let _ = stream.read(&mut [0; 1024]).unwrap();
            let code = ErrorCode::BadMagic;
            let detail = "no frame of this protocol".into();
            let error = frame::encode_to_bytes(&Frame::Error { code, detail }, 0);
            stream.write_all(&error).unwrap();
        }
    });
    let ca = Authority::new();
    check_refusal("no TLS", &security(admin_files(&ca)), &address, "speaks no TLS");
    thread.join().unwrap();
}

/// Both kinds of connections fail at once, with these words.
fn check_refusal(name: &str, security: &Security, address: &str, words: &str) {
    let mut client = Client::connect_with(&[address], options(), security.clone()).unwrap();
    match client.put("k", "v") {
        Err(Error::NotDone(failure)) => {
            assert_eq!(failure.cause, Cause::Protocol, "{name}: {failure}");
            assert!(failure.to_string().contains(words), "{name}: {failure}");
        }
        other => panic!("{name}: {other:?}"),
    }
    let error = security.hello(address, PATIENCE).unwrap_err();
    assert!(error.to_string().contains(words), "{name}: {error}");
}

#[test]
fn other_endpoints_are_tried_beside_a_slow_handshake_and_the_first_one_serves() {
    let mut script = Script::new(&["a", "b"]);
    script.client.allow_for_tls();
    script.submit(1, get());
    script.connected("a");
    assert_eq!(script.did(), "connect a; a< HELLO");
    script.wait(1_100);
    assert_eq!(script.did(), "connect b");
    script.connected("b");
    script.hello("a", 1);
    assert_eq!(script.did(), "b< HELLO; a< get");
}
