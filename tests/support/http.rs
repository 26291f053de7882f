//! The HTTP client of all tests. It uses nothing else of `support`, so that `tests/dist` can include it alone.

use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read, Write};
use std::net::TcpStream;

pub struct Request {
    line: String,
    version: &'static str,
    host: String,
    headers: String,
    body: Vec<u8>,
}

impl Request {
    /// An HTTP/1.1 request for `localhost`. `line`: the method and the target.
    pub fn new(line: &str) -> Request {
        let line = line.into();
        let host = "localhost".into();
        Request { line, version: "1.1", host, headers: String::new(), body: Vec::new() }
    }

    /// In HTTP/1.0, the response has no chunks, and ends with the connection.
    pub fn version_1_0(self) -> Request {
        Request { version: "1.0", ..self }
    }

    pub fn host(self, host: impl ToString) -> Request {
        Request { host: host.to_string(), ..self }
    }

    /// Adds headers of the form `Name: value`.
    pub fn headers(mut self, headers: impl IntoIterator<Item: AsRef<str>>) -> Request {
        for header in headers {
            self.headers.extend([header.as_ref(), "\r\n"]);
        }
        self
    }

    /// Adds the body and its `Content-Length`.
    pub fn body(self, body: impl AsRef<[u8]>) -> Request {
        let body = body.as_ref();
        Request { body: body.into(), ..self.headers([format!("Content-Length: {}", body.len())]) }
    }

    pub fn encode(&self) -> Vec<u8> {
        let Request { line, version, host, headers, body } = self;
        [format!("{line} HTTP/{version}\r\nHost: {host}\r\n{headers}\r\n").as_bytes(), body].concat()
    }

    /// Sends the request, and reads until the server closes the connection.
    pub fn send(&self, mut stream: TcpStream) -> io::Result<Response> {
        stream.write_all(&self.encode())?;
        let mut stream = io::BufReader::new(stream);
        let mut response = Response::read_head(&mut stream)?;
        stream.read_to_end(&mut response.body)?;
        Ok(response)
    }
}

#[derive(Debug, PartialEq)]
pub struct Response {
    pub status: u16,
    /// The status line and the headers, as they were sent.
    pub head: String,
    /// By their names in lower case.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl Response {
    /// Reads a response from a connection that stays open. Without a `Content-Length`, it reads only the head.
    pub fn read(stream: &mut impl BufRead) -> io::Result<Response> {
        let mut response = Response::read_head(stream)?;
        let length = response.headers.get("content-length").map_or(0, |length| length.parse().expect("a length"));
        response.body.resize(length, 0);
        stream.read_exact(&mut response.body)?;
        Ok(response)
    }

    fn read_head(stream: &mut impl BufRead) -> io::Result<Response> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head)? == 0 {
                return Err(io::Error::other(format!("the connection is closed after {head:?}")));
            }
        }
        assert_eq!(head.matches('\n').count(), head.matches("\r\n").count(), "a line ends without CR: {head:?}");
        let fields = head.lines().skip(1).filter_map(|line| line.split_once(": "));
        let headers = fields.map(|(name, value)| (name.to_lowercase(), value.into())).collect();
        Ok(Response { status: head[9..12].parse().expect("a status"), head, headers, body: Vec::new() })
    }

    pub fn text(&self) -> &str {
        std::str::from_utf8(&self.body).expect("the body is text")
    }

    /// The status and the body.
    pub fn parts(&self) -> (u16, String) {
        (self.status, self.text().into())
    }

    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).expect("the body is JSON")
    }

    /// The body of a successful response.
    #[track_caller]
    pub fn ok(&self) -> Value {
        assert!(matches!(self.status, 200 | 201), "{}: {}", self.status, self.json());
        self.json()
    }

    /// The status and the code of an error of the API.
    pub fn error(&self) -> String {
        format!("{} {}", self.status, self.json()["error"].as_str().unwrap_or_default())
    }
}
