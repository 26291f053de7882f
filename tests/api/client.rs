//! An HTTP client that checks every exchange against the OpenAPI file.

use super::schema::Document;
use crate::support::http::{Request, Response};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

/// One connection, which all requests share.
pub(super) struct Api<'a> {
    stream: BufReader<TcpStream>,
    document: &'a Document,
}

impl<'a> Api<'a> {
    pub(super) fn connect(address: SocketAddr, document: &'a Document) -> Api<'a> {
        let stream = crate::support::connect(address);
        let stream = BufReader::new(stream);
        Api { stream, document }
    }

    pub(super) fn get(&mut self, target: &str) -> Response {
        self.send(&format!("GET {target}"), &[], "")
    }

    pub(super) fn put(&mut self, target: &str, value: impl AsRef<[u8]>) -> Response {
        self.send(&format!("PUT {target}"), &[], value)
    }

    pub(super) fn post(&mut self, target: &str, headers: &[&str], body: &Value) -> Response {
        let headers = [headers, &["Content-Type: application/json"]].concat();
        self.send(&format!("POST {target}"), &headers, body.to_string())
    }

    /// `line`: the method and the target. Of a watch, it reads only the head.
    pub(super) fn send(&mut self, line: &str, headers: &[&str], body: impl AsRef<[u8]>) -> Response {
        let request = Request::new(line).headers(headers).body(&body);
        self.stream.get_mut().write_all(&request.encode()).unwrap();
        let response = Response::read(&mut self.stream).unwrap();
        self.document.check((line, headers, body.as_ref()), &response);
        response
    }

    /// The events in the next chunk of a watch: name, id and data.
    pub(super) fn events(&mut self) -> Vec<(String, Option<u64>, Value)> {
        let mut chunk = vec![0; usize::from_str_radix(&self.line(), 16).unwrap() + 2];
        self.stream.read_exact(&mut chunk).unwrap();
        let event = |text: &str| {
            let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
            let name = field("event: ").unwrap();
            let data = field("data: ").unwrap();
            let data = serde_json::from_str(data).unwrap();
            self.document.check_event(name, &data);
            (name.to_string(), field("id: ").map(|id| id.parse().unwrap()), data)
        };
        let text = String::from_utf8(chunk).unwrap();
        text.trim_end().split("\n\n").map(event).collect()
    }

    /// The next `count` events of a watch that report changes: id and changes, without their times and causes.
    pub(super) fn changes(&mut self, count: usize) -> Vec<(u64, Value)> {
        let mut changes = Vec::new();
        while changes.len() < count {
            let events = self.events().into_iter().filter(|(name, ..)| name != "progress");
            changes.extend(events.map(|(_, id, data)| (id.unwrap(), without_times(data["changes"].clone()))));
        }
        changes
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stream.read_line(&mut line).unwrap();
        line.strip_suffix("\r\n").expect("the connection is open").into()
    }
}

/// A key, or a list of changes, without the fields that say when and why.
pub(super) fn without_times(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => {
            for item in items.iter_mut() {
                *item = without_times(item.take());
            }
        }
        Value::Object(fields) => fields.retain(|name, _| name != "time" && name != "cause"),
        _ => {}
    }
    value
}
