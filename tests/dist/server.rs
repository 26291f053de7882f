//! Plain HTTP and Redis requests from a host. The kubelet makes thousands, and a `curl` for each would keep a core busy.

use crate::hosts::Host;
use crate::http::{Request, Response};
use serde_json::Value;
use std::io::{self, BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::time::Duration;

/// A server, as one host reaches it.
pub(crate) struct Server<'a> {
    pub(crate) from: &'a Host,
    pub(crate) address: SocketAddr,
    pub(crate) timeout: Duration,
}

impl Server<'_> {
    /// The status and the body of the response. The status is 0 if there is none. `Null` is no body.
    pub(crate) fn request(&self, method: &str, path: &str, body: &Value) -> (u16, String) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let format = if method == "PATCH" { "merge-patch+json" } else { "json" };
        let request = Request::new(&format!("{method} {path}")).version_1_0().host(self.address);
        let request = request.headers([format!("Content-Type: application/{format}")]).body(body);
        self.send(&request).map(|response| response.parts()).unwrap_or_default()
    }

    pub(crate) fn send(&self, request: &Request) -> io::Result<Response> {
        let stream = self.from.connect(self.address, self.timeout)?;
        stream.set_read_timeout(Some(self.timeout))?;
        request.send(stream)
    }
}

/// Sends commands on one connection. Each reply must be a single line.
pub(crate) fn redis(from: &Host, to: &Host, port: u16, commands: &[&[&str]]) -> Vec<String> {
    let timeout = Duration::from_secs(60);
    let mut stream = from.connect(format!("{}:{port}", to.ip()).parse().unwrap(), timeout).unwrap();
    stream.set_read_timeout(Some(timeout)).unwrap();
    for words in commands {
        write!(stream, "*{}\r\n", words.len()).unwrap();
        for word in words.iter() {
            write!(stream, "${}\r\n{word}\r\n", word.len()).unwrap();
        }
    }
    BufReader::new(stream).lines().take(commands.len()).map(Result::unwrap).collect()
}

/// Asserts that a Redis client without TLS can set the key `color` with this password, and only with it.
pub(crate) fn check_password(from: &Host, to: &Host, password: &str) {
    let set = ["SET", "color", "blue"];
    let replies = redis(from, to, 7201, &[&["AUTH", "default", "wrong"], &set, &["AUTH", password], &set]);
    let codes = Vec::from_iter(replies.iter().filter_map(|reply| reply.split(' ').next()));
    assert_eq!(codes, ["-WRONGPASS", "-NOAUTH", "+OK", "+OK"], "{replies:?}");
}
