//! Subscribers that do not read, on real sockets.

use crate::support::redis::Redis;
use crate::support::start_cluster;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;
use synod_cluster::local::REDIS_ADDRESS;

const FLAGS: [&str; 6] = ["--redis-listen", REDIS_ADDRESS, "--redis-timeout", "40s", "--buffer-bytes", "32MiB"];
const MESSAGE_BYTES: usize = 100_000;

fn subscribe(address: SocketAddr, channel: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(40))).unwrap();
    stream.write_all(format!("SUBSCRIBE {channel}\r\n").as_bytes()).unwrap();
    expect(&mut stream, &format!("*3\r\n$9\r\nsubscribe\r\n${}\r\n{channel}\r\n:1\r\n", channel.len()));
    stream
}

fn expect(stream: &mut TcpStream, text: &str) {
    let mut bytes = vec![0; text.len()];
    stream.read_exact(&mut bytes).expect("the subscriber is still connected");
    assert!(bytes == text.as_bytes());
}

/// Returns what a subscriber gets.
fn publish(publisher: &mut Redis, channel: &str) -> String {
    let message = "m".repeat(MESSAGE_BYTES);
    assert!(publisher.call(&["PUBLISH", channel, &message]).starts_with(':'));
    crate::support::redis::resp(&["message", channel, &message])
}

#[test]
fn stalled_subscribers_cost_a_reading_one_nothing() {
    let cluster = start_cluster(1, &FLAGS);
    let mut publisher = Redis::connect(cluster.redis_address(1));
    let _stalled = Vec::from_iter((0..12).map(|_| subscribe(cluster.redis_address(1), "news")));
    let mut reading = subscribe(cluster.redis_address(1), "news");
    for _ in 0..120 {
        expect(&mut reading, &publish(&mut publisher, "news"));
    }
}

#[test]
fn paused_subscriber_loses_nothing() {
    let cluster = start_cluster(1, &FLAGS);
    let mut publisher = Redis::connect(cluster.redis_address(1));
    let mut paused = subscribe(cluster.redis_address(1), "news");
    let messages = String::from_iter((0..120).map(|_| publish(&mut publisher, "news")));
    expect(&mut paused, &messages);
}

/// The stalled subscribers get no further message, so only the burst can show that their memory is needed.
#[test]
fn stalled_subscribers_make_space_for_a_burst() {
    let cluster = start_cluster(1, &FLAGS);
    let mut publisher = Redis::connect(cluster.redis_address(1));
    let _stalled: [_; 3] = std::array::from_fn(|_| subscribe(cluster.redis_address(1), "news"));
    for _ in 0..90 {
        publish(&mut publisher, "news");
    }
    let mut reading = subscribe(cluster.redis_address(1), "sports");
    let burst = String::from_iter((0..100).map(|_| publish(&mut publisher, "sports")));
    expect(&mut reading, &burst);
}
