//! A connection to the debug port, as with `nc`.

use crate::support::TestCluster;
use serde_json::Value;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};

/// A connection, as with `nc`.
pub(super) struct Nc {
    pub(super) stream: TcpStream,
    pub(super) lines: BufReader<TcpStream>,
}

impl Nc {
    pub(super) fn connect(cluster: &TestCluster, id: u16) -> Nc {
        let stream = crate::support::connect(cluster.nodes.debug_address(id));
        let lines = BufReader::new(stream.try_clone().unwrap());
        Nc { stream, lines }
    }

    pub(super) fn send(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// Reads one line of the reply, without its line end.
    pub(super) fn line(&mut self) -> String {
        let mut line = String::new();
        self.lines.read_line(&mut line).unwrap();
        assert!(line.ends_with('\n'), "the connection closed behind {line:?}");
        line.trim_end().to_string()
    }

    /// Reads a reply, including its last line.
    pub(super) fn reply(&mut self) -> Vec<String> {
        let mut lines = Vec::new();
        loop {
            lines.push(self.line());
            if is_end(&lines[lines.len() - 1]) {
                return lines;
            }
        }
    }

    pub(super) fn ask(&mut self, line: &str) -> Vec<String> {
        self.send(format!("{line}\n").as_bytes());
        self.reply()
    }

    /// Sends a command and expects `OK`. Returns the lines before it.
    pub(super) fn ok(&mut self, line: &str) -> Vec<String> {
        let mut reply = self.ask(line);
        let end = reply.pop().unwrap();
        assert!(end == "OK" || end.starts_with("OK "), "{line}: {reply:?} {end}");
        reply
    }

    /// Sends a command and expects `ERR code`. Returns the lines before it.
    pub(super) fn err(&mut self, line: &str, code: &str) -> Vec<String> {
        let mut reply = self.ask(line);
        let end = reply.pop().unwrap();
        let words: Vec<&str> = end.split(' ').collect();
        assert_eq!(words[..2], ["ERR", code], "{line}: {reply:?} {end}");
        reply
    }

    /// Sends a command with `json`. Expects one line of JSON and `OK`.
    pub(super) fn json(&mut self, command: &str) -> Value {
        let lines = self.ok(&format!("json {command}"));
        assert_eq!(lines.len(), 1, "json {command}: {lines:?}");
        serde_json::from_str(&lines[0]).unwrap_or_else(|error| panic!("json {command}: {error}: {lines:?}"))
    }

    /// Closes the sending side, and reads until the node closes the connection.
    pub(super) fn rest(mut self) -> String {
        self.stream.shutdown(Shutdown::Write).unwrap();
        let mut rest = String::new();
        self.lines.read_to_string(&mut rest).unwrap();
        rest
    }
}

pub(super) fn is_end(line: &str) -> bool {
    let first = line.split(' ').next();
    first == Some("OK") || first == Some("ERR")
}

/// The value in the line that begins with `name`.
pub(super) fn value_of<'a>(lines: &'a [String], name: &str) -> &'a str {
    let line = lines.iter().find_map(|line| line.strip_prefix(&format!("{name} ")));
    line.unwrap_or_else(|| panic!("no {name} in {lines:?}"))
}
