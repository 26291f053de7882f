//! Plain HTTP requests from a host. The kubelet makes thousands, and a `curl` for each would keep a core busy.

use crate::hosts::Host;
use crate::http::{Request, Response};
use serde_json::Value;
use std::io;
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
