//! A program that was written for the `Config` of release 0.4.0 still compiles, and its node has the settings that it gives.

use crate::support::now;
use clap::Parser;
use serde_json::{Value, json};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;
use synod::node::flags::{Arguments, Config, DebugListen, Flags, UsageError};
use synod::node::{Node, Port, Server};

/// Runs the node until its debug port has shown the configuration.
fn shown_config(node: &mut Node) -> Value {
    let mut stream = TcpStream::connect(node.server().address(Port::Debug).expect("a debug port")).expect("it listens");
    stream.write_all(b"json config\n").expect("the socket takes a line");
    stream.set_nonblocking(true).expect("a socket");
    let mut text = Vec::new();
    let deadline = now() + Duration::from_secs(30);
    loop {
        node.turn().expect("the node runs");
        assert_eq!(stream.read_to_end(&mut text).map_err(|error| error.kind()), Err(ErrorKind::WouldBlock));
        if let Some(value) = text.split(|byte| *byte == b'\n').find_map(|line| serde_json::from_slice(line).ok()) {
            return value;
        }
        assert!(now() < deadline, "{}", String::from_utf8_lossy(&text));
    }
}

/// Flags do not allow port 0, so the free ports are requested here.
fn on_free_ports(config: Config, directory: &tempfile::TempDir) -> Config {
    let free = || "127.0.0.1:0".to_owned();
    Config { listen: free(), debug: DebugListen::At(free()), data_dir: directory.path().join("data"), ..config }
}

#[test]
fn a_node_starts_from_released_flags_and_later_settings_have_their_defaults() {
    let line = "synodd --id 1 --cluster 1=127.0.0.1:1 --data-dir d --segment-bytes 4MiB --heartbeat 20ms";
    let directory = tempfile::tempdir().expect("a directory");
    let config = on_free_ports(Flags::parse_from(line.split(' ')).check().expect("valid flags"), &directory);
    assert_eq!(config.settings().heartbeat, Duration::from_millis(20));
    assert_eq!(Vec::from_iter(Port::enabled(&config)), [(Port::Binary, "127.0.0.1:0"), (Port::Debug, "127.0.0.1:0")]);
    assert!(Port::Debug.check_address("all", ([0, 0, 0, 0], 1).into(), &config).is_err());
    assert!(Server::new(&config, 16, [7; 32]).expect("it listens").address(Port::Debug).is_some());

    let shown = shown_config(&mut Node::start(config).expect("it starts"));
    let names = ["heartbeat", "join", "redis_timeout", "redis_bytes"];
    assert_eq!(json!(names.map(|name| &shown[name])), json!(["20ms", [], "1s500ms", 64 << 20]), "{shown}");
    assert_eq!(Flags::parse_from(["synodd", "--id", "1", "--data-dir", "d"]).check().err(), Some(UsageError::NoList));
}

#[test]
fn the_released_setters_still_give_a_node_the_flags_that_its_config_lacks() {
    let line = "synodd --id 1 --join 1=127.0.0.1:1 --data-dir d --segment-bytes 4MiB";
    let directory = tempfile::tempdir().expect("a directory");
    let config = on_free_ports(Arguments::parse_from(line.split(' ')).check().expect("valid flags"), &directory);
    let mut node = Node::start_when_there_is_space(&config, Some(4096)).expect("it starts").expect("no launcher");
    let own = node.local_address().expect("it listens").to_string();
    node.set_redis_timeout(Duration::from_secs(7));
    node.set_redis_bytes(5 << 20);
    node.set_join(vec![own.clone()]);

    let shown = shown_config(&mut node);
    let names = ["history_bytes", "join", "redis_timeout", "redis_bytes"];
    assert_eq!(json!(names.map(|name| &shown[name])), json!([4096, [own], "7s", 5 << 20]), "{shown}");
    assert_eq!(node.machine().clients().unit_bytes(), 5 << 20);
}
