//! Two clusters behind twemproxy and HAProxy, with the files in `dist/proxies`: `make test-clients`.

use crate::support::background::Background;
use crate::support::ports::Ports;
use crate::support::process::Process;
use crate::support::redis::{Redis, resp};
use crate::support::{TestCluster, connect, read_some, start_default_cluster, wait_for};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use synod_cluster::local::{API_ADDRESS, REDIS_ADDRESS};

const WRITERS: usize = 4;
/// A line of HAProxy's configuration for a node whose name is gone. It is too long to be sent to a name server.
pub(super) const UNKNOWN_SERVER: &str =
    "  server gone a-name-whose-first-label-has-more-than-the-63-letters-that-dns-allows.invalid:7201 check\n";

struct Proxies {
    address: SocketAddr,
    _processes: [Process; 2],
    _directory: tempfile::TempDir,
    _ports: Ports,
}

impl Proxies {
    /// Starts both with the shipped files, in which only the addresses are replaced.
    fn start(clusters: &[TestCluster; 2]) -> Proxies {
        let directory = tempfile::tempdir().unwrap();
        let ports = Ports::reserve();
        let mut addresses = Vec::from_iter((0..3).map(|n| (format!("127.0.0.1:638{n}"), ports.address(n + 1))));
        for (name, cluster) in ["a", "b"].iter().zip(clusters) {
            addresses.extend(cluster.ids().into_iter().map(|id| {
                let real = format!("{} check port {}", cluster.redis_address(id), cluster.api_address(id).port());
                (format!("{name}{id}.example:7201 check port 7401"), real)
            }));
        }
        for (file, text) in [
            ("haproxy.cfg", include_str!("../../dist/proxies/haproxy.cfg")),
            ("twemproxy.yml", include_str!("../../dist/proxies/twemproxy.yml")),
        ] {
            let text = addresses.iter().fold(text.to_owned(), |text, (shipped, real)| text.replace(shipped, real));
            assert!(!text.contains(".example") && !text.contains(":638"), "{text}");
            let text = if file == "haproxy.cfg" { text + UNKNOWN_SERVER } else { text };
            std::fs::write(directory.path().join(file), text).unwrap();
        }
        let start = |program: &str, flags: &str, port: u16| {
            let mut process = Process::spawn(Command::new(program).args(flags.split(' ')).current_dir(&directory));
            wait_for("the proxy listens", || {
                assert_eq!(process.0.try_wait().unwrap(), None, "{program} refuses the configuration");
                TcpStream::connect(ports.address(port)).is_ok()
            });
            process
        };
        let flags = format!("-c twemproxy.yml -o log -p pid -a 127.0.0.1 -s {}", ports.base + 3);
        let _processes = [start("haproxy", "-f haproxy.cfg -db -n 100", 3), start("nutcracker", &flags, 1)];
        Proxies { address: ports.address(1).parse().unwrap(), _processes, _directory: directory, _ports: ports }
    }
}

/// The numbers at these keys, with 0 for an absent one. `None`: the reply is an error.
fn read<'a>(address: SocketAddr, keys: impl Iterator<Item = &'a str>) -> Option<Vec<u32>> {
    let words = Vec::from_iter(["MGET"].into_iter().chain(keys));
    let mut stream = connect(address);
    stream.write_all(resp(&words).as_bytes()).unwrap();
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    lines.next().filter(|head| head.starts_with('*'))?;
    words[1..].iter().map(|_| if lines.next()? == "$-1" { Some(0) } else { lines.next()?.parse().ok() }).collect()
}

#[test]
#[ignore = "needs HAProxy and twemproxy: make test-clients"]
fn no_acknowledged_write_is_lost_or_repeated_behind_the_proxies_while_nodes_are_killed() {
    // The tests reserve no port for health checks, so these use that of the API.
    let flags = ["--redis-listen", REDIS_ADDRESS, "--http-listen", API_ADDRESS];
    let mut clusters: [_; 2] = std::array::from_fn(|_| start_default_cluster(3, &flags));
    let proxies = Proxies::start(&clusters);

    // Each key is incremented once, so its value shows how often that ran.
    let replies = Arc::new(Mutex::new(Vec::new()));
    let writers = Vec::from_iter((0..WRITERS).map(|writer| {
        let mut client = Redis::connect(proxies.address);
        let replies = replies.clone();
        let mut number = 0;
        Background::start(move || {
            number += 1;
            let key = format!("{number}/{writer}/key");
            let reply = client.call(&["INCR", &key]);
            let is_done = reply == ":1";
            replies.lock().unwrap().push((key, reply));
            std::thread::sleep(Duration::from_millis(5));
            is_done
        })
    }));
    // This includes each cluster's leader, and the node to which HAProxy has connected.
    for cluster in &mut clusters {
        for id in cluster.ids() {
            cluster.kill_node(id);
            cluster.wait_for_leader();
            for writer in &writers {
                writer.wait_for_more(cluster, 25);
            }
            cluster.start_node(id).unwrap();
            cluster.wait_for_quorum(id);
            for writer in &writers {
                writer.wait_for_more(cluster, 25);
            }
        }
    }
    for writer in writers {
        writer.finish();
    }

    let mut client = Redis::connect(proxies.address);
    let replies = replies.lock().unwrap();
    for chunk in replies.chunks(500) {
        let mut values = None;
        wait_for("the keys can be read", || {
            values = read(proxies.address, chunk.iter().map(|(key, _)| key.as_str()));
            values.is_some()
        });
        for ((key, reply), runs) in chunk.iter().zip(values.unwrap()) {
            match reply.split(' ').next().unwrap() {
                ":1" => assert_eq!(runs, 1, "{key} was acknowledged"),
                "-LOADING" | "-TRYAGAIN" | "-NOTDONE" => assert_eq!(runs, 0, "{key} after {reply}"),
                "-ERR" | "-UNCERTAIN" => assert!(runs <= 1, "{key} is {runs} after {reply}"),
                _ => panic!("{key}: {reply}"),
            }
        }
    }
    let errors = Vec::from_iter(replies.iter().map(|(_, reply)| reply).filter(|reply| *reply != ":1"));
    println!("{} writes, of which these failed: {errors:?}", replies.len());
    for cluster in &mut clusters {
        let leader = cluster.wait_for_leader();
        let keys: usize = Redis::connect(cluster.redis_address(leader)).ask("DBSIZE")[1..].parse().unwrap();
        assert!(keys > replies.len() / 5, "a cluster has only {keys} keys");
    }

    // The limits that twemproxy.yml warns of.
    let keys = Vec::from_iter(replies.iter().take(100).map(|(key, _)| key.as_str()));
    let existing: usize = client.call(&[&["EXISTS"], &keys[..]].concat())[1..].parse().unwrap();
    assert!(existing < keys.len(), "only the cluster of the first key is asked");
    let lacking = "MULTI, BLPOP l 1, XADD x * f v, PUBLISH c m, SCAN 0, HELLO 3, CLIENT SETNAME n, DELIFEQ k v, ECHO a, \
                   OBJECT ENCODING k, MOVE k 1, WAIT 1 0, MEMORY USAGE k, ROLE";
    for line in lacking.split(", ") {
        let mut stream = connect(proxies.address);
        stream.write_all(resp(&Vec::from_iter(line.split(' '))).as_bytes()).unwrap();
        assert_eq!(read_some(&mut stream, &mut [0]).unwrap_or(0), 0, "{line} closes the connection");
    }
}
