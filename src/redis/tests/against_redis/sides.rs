//! The two sides of the comparison. Each answers a request with a reply and keyspace events, and never blocks.

use crate::event::Event;
use crate::executor::Executor;
use crate::options::Options;
use crate::program::{Body, Outcome};
use crate::reply::Protocol;
use crate::table;
use crate::testing::{Connection, Server, Side, Store, Value, unix_ms, words};
use bytes::Bytes;
use synod_engine::kv::NoticeContent;

pub(super) const RESP3: &str = "HELLO 3";

pub(super) struct Synod {
    pub(super) store: Store,
}

pub(super) struct Redis {
    connection: Connection,
    /// Subscribed to all keyspace events.
    events: Connection,
}

fn may_block(request: &[Bytes]) -> bool {
    table::find(request).is_ok_and(crate::spec::Spec::is_blocking)
}

impl Synod {
    pub(super) fn new() -> Synod {
        let mut store = Store::default();
        let options = Options::default();
        options.subscribers.want_new_keys(true);
        store.executor = Executor::new(options);
        Synod { store }
    }

    pub(super) fn call(&mut self, line: &str) -> (Value, Vec<String>) {
        if line == RESP3 {
            self.store.program.protocol = Protocol::Resp3;
            return (Value::Many('%', Vec::new()), Vec::new());
        }
        let request = words(line);
        let applied = self.store.log.state.applied();
        let reply = match self.store.run(vec![Body::Command(request.clone())]).remove(0) {
            Outcome::Reply(bytes) if may_block(&request) && bytes.starts_with(b"-") => self.in_transaction(request),
            Outcome::Reply(bytes) => bytes,
            Outcome::Blocked(_) => self.in_transaction(request),
            other => panic!("{line}: {other:?}"),
        };
        let notices = self.store.log.state.notices_after(applied).unwrap();
        let events = notices.map(|notice| match &notice.what {
            NoticeContent::Event { key, code } => {
                format!("{} {}", Event::from_code(*code).unwrap().name(), key.escape_ascii())
            }
            other => panic!("{other:?}"),
        });
        (Value::parse(&reply).unwrap().0, events.collect())
    }

    fn in_transaction(&mut self, request: Vec<Bytes>) -> Bytes {
        let watched = Vec::new();
        let commands = vec![request];
        match self.store.run(vec![Body::Transaction { watched, commands }]).remove(0) {
            Outcome::Committed(mut replies) => replies.remove(0),
            other => panic!("{other:?}"),
        }
    }

    pub(super) fn keys(&mut self) -> Vec<String> {
        let keys = self.store.call(words("KEYS *")).strings();
        keys.iter().map(|key| String::from_utf8_lossy(key).into()).collect()
    }

    /// The request that reads all of a key.
    pub(super) fn read_of(&mut self, key: &str) -> String {
        match &*self.store.ask(&format!("TYPE {key}")) {
            "+hash" => format!("HGETALL {key}"),
            "+set" => format!("SMEMBERS {key}"),
            "+list" => format!("LRANGE {key} 0 -1"),
            "+zset" => format!("ZRANGE {key} 0 -1 WITHSCORES"),
            "+stream" => format!("XINFO STREAM {key} FULL COUNT 0"),
            _ => format!("GET {key}"),
        }
    }

    /// Whether Redis defines the reply to this request, after those in `history`.
    pub(super) fn is_defined(&mut self, line: &str, history: &[String]) -> bool {
        let request: Vec<&str> = line.split(' ').collect();
        let has = |word: &str| request.contains(&word);
        let key = request.get(if request[0] == "ZRANGESTORE" { 2 } else { 1 }).unwrap_or(&"none");
        if matches!(request[0], "SSCAN" | "ZSCAN") {
            // Otherwise Redis may return only a page.
            return request.get(2) == Some(&"0") && line.ends_with(" COUNT 100");
        }
        if line.contains("LEX") {
            return self.store.call(words(&format!("ZRANGE {key} 0 -1"))).strings().is_sorted();
        }
        if request[0].starts_with("SORT") && history.iter().any(|line| line.contains("1e999")) {
            return false; // after that overflow, Redis may refuse valid weights, too
        }
        if request[0].starts_with("SORT") && has("BY") {
            let kind = self.store.ask(&format!("TYPE {key}"));
            let by = request.iter().skip_while(|word| **word != "BY").nth(1);
            return if by.is_some_and(|pattern| pattern.contains('*')) {
                !has("ALPHA") || kind == "+list" && !has("LIMIT")
            } else {
                kind != "+set" || has("STORE") && !has("ALPHA")
            };
        }
        // Whether an entry has been idle for a millisecond or two is a race.
        let idle = match request[0] {
            "XCLAIM" | "XAUTOCLAIM" => request.get(4),
            "XPENDING" if has("IDLE") => request.get(4),
            _ => None,
        };
        !idle.is_some_and(|idle| idle.parse().is_ok_and(|idle: u64| (1..1000).contains(&idle)))
    }
}

impl Redis {
    pub(super) fn new(server: &Server) -> Redis {
        let mut connection = server.connect();
        let mut events = server.connect();
        connection.ask(&["FLUSHALL", "CONFIG SET sanitize-dump-payload yes notify-keyspace-events KAn"]);
        events.call(&words("PSUBSCRIBE *"));
        Redis { connection, events }
    }

    /// Runs a request whose events are not compared.
    pub(super) fn call_quietly(&mut self, request: Vec<Bytes>) -> Value {
        self.call(request).0
    }

    fn call(&mut self, request: Vec<Bytes>) -> (Value, Vec<String>) {
        let reply = if may_block(&request) {
            self.connection.call(&words("MULTI"));
            self.connection.call(&request);
            self.connection.call(&words("EXEC")).items()[0].clone()
        } else {
            self.connection.call(&request)
        };
        (reply, self.take_events())
    }

    fn take_events(&mut self) -> Vec<String> {
        let mut events = Vec::new();
        let mut message = self.events.call(&words("PING"));
        while let [_, _, channel, event] = &message.strings()[..] {
            events.push(format!("{} {}", event.escape_ascii(), channel["__keyspace@0__:".len()..].escape_ascii()));
            message = self.events.reply();
        }
        events
    }
}

impl Side for Synod {
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)> {
        requests.iter().map(|line| self.call(line)).collect()
    }

    fn unix_ms(&self) -> u64 {
        self.store.log.unix_ms
    }
}

impl Side for Redis {
    fn ask(&mut self, requests: &[&str]) -> Vec<(Value, Vec<String>)> {
        requests.iter().map(|line| self.call(words(line))).collect()
    }

    fn unix_ms(&self) -> u64 {
        unix_ms()
    }
}
