//! Plain HTTP requests from a host. The kubelet makes thousands, and a `curl` for each would keep a core busy.

use crate::hosts::Host;
use serde_json::Value;
use std::io::{self, Read, Write};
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
        let (address, length) = (self.address, body.len());
        let headers = format!("Host: {address}\r\nContent-Type: application/{format}\r\nContent-Length: {length}");
        // In version 1.0, the response has no chunks, and ends with the connection.
        let response = self.exchange(&format!("{method} {path} HTTP/1.0\r\n{headers}\r\n\r\n{body}"));
        let response = response.unwrap_or_default();
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        (head.split(' ').nth(1).map_or(0, |status| status.parse().unwrap()), body.into())
    }

    fn exchange(&self, request: &str) -> io::Result<String> {
        let mut stream = self.from.connect(self.address, self.timeout)?;
        stream.set_read_timeout(Some(self.timeout))?;
        stream.write_all(request.as_bytes())?;
        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        Ok(response)
    }
}
