//! A client that counts up its key through a channel, by the rules that the libraries follow.
//!
//! Its watch of the key stays open beside its calls, and each write comes with a read that races with it. As in `counter`,
//! the value lies between the highest one that the client has seen and the number of writes that may have run.

use super::Dialogue;
use super::counter::Verdict;
use crate::checks::late_writes::FIRST_CHANNEL_NUMBER;
use crate::clients::operations::KEY_PREFIX;
use crate::report::Violation;
use bytes::{Buf, Bytes, BytesMut};
use fastrand::Rng;
use serde_json::{Value, json};
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::wire::channel::{AnswerHead, Call, WriteName, encode_cancel};

const UPGRADE: &str = "GET /v1/channel HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: synod\r\n\r\n";
const VALID_MS: u64 = 11_000;
/// The kind of an event with changes.
const CHANGE: u8 = 2;

#[derive(Debug)]
pub(super) struct ChannelCounter {
    key: String,
    seen: u64,
    /// What it had seen when the operation began.
    seen_before: u64,
    possible: u64,
    /// The client id and the last number of its writes.
    writer: (u128, u64),
    /// The name of the operation's write. `None`: no attempt is under way or in doubt.
    name: Option<WriteName>,
    is_writing: bool,
    is_in_doubt: bool,
    /// The last reading of log time, and when it arrived. `None`: the connection is not upgraded.
    clock: Option<(LogTime, Time)>,
    last_id: u64,
    /// The request id of the operation's open call.
    awaited: Option<u64>,
    /// The request id of the last read, and the value that it must show at least.
    read: Option<(u64, u64)>,
    watch: Option<u64>,
    /// The watch's position, and the value at that revision. `None`: it must be read first.
    followed: Option<(u64, u64)>,
    input: BytesMut,
    marks: Vec<&'static str>,
}

fn wrong<T>(rule: &'static str, text: String) -> Result<T, Violation> {
    Err(Violation { rule, text })
}

fn number_in(value: &[u8]) -> u64 {
    String::from_utf8_lossy(value).parse().expect("only increments write this key")
}

impl Dialogue for ChannelCounter {
    fn begin(&mut self, _: u32, _: Time, rng: &mut Rng) {
        self.is_writing = rng.u8(..4) > 0;
        self.is_in_doubt = false;
        self.name = None;
        self.seen_before = self.seen;
    }

    fn on_connected(&mut self) {
        self.clock = None;
        self.read = None;
        self.watch = None;
        self.input.clear();
    }

    fn is_writing(&self) -> bool {
        self.is_writing && self.clock.is_some()
    }

    fn request(&mut self, now: Time, rng: &mut Rng) -> Bytes {
        let Some((log_time, read_at)) = self.clock else {
            return UPGRADE.into();
        };

        let mut out = Vec::new();
        if let Some(id) = self.watch.take_if(|_| rng.u8(..8) == 0) {
            out.extend(encode_cancel(id));
        }
        if let (None, Some((after, _))) = (self.watch, self.followed) {
            let target = format!("/v1/watch?key={}&after={after}", self.key).into();
            self.watch = Some(self.push(&mut out, &Call { method: "GET", target, ..Call::default() }));
        }

        let get =
            Call { method: "GET", target: "/v1/keys/".into(), subject: self.key.clone().into(), ..Call::default() };
        let id = self.push(&mut out, &get);
        self.read = Some((id, self.seen));
        self.awaited = Some(id);
        if !self.is_writing {
            return out.into();
        }

        // Some time limits pass while their write is under way.
        if !self.is_in_doubt {
            self.possible += 1;
            self.writer.1 += 1;
            let valid_ms = if rng.u8(..8) == 0 { rng.u64(1..500) } else { VALID_MS };
            let valid_until = LogTime(log_time.0 + now.since(read_at).as_millis() as u64 + valid_ms);
            self.name = Some(WriteName { client: self.writer.0, number: self.writer.1, valid_until });
        }
        let increment = Call {
            method: "POST",
            target: "/v1/txn".into(),
            name: self.name,
            settles: self.is_in_doubt && rng.bool(),
            body: json!({ "then": [{ "op": "incr", "key": self.key }] }).to_string().into(),
            ..Call::default()
        };
        self.awaited = Some(self.push(&mut out, &increment));
        out.into()
    }

    fn on_lost(&mut self) -> Verdict {
        self.is_in_doubt |= self.awaited.take().is_some() && self.is_writing;
        if self.is_in_doubt { Verdict::Again } else { Verdict::Failed }
    }

    fn receive(&mut self, bytes: &[u8], now: Time, _: &mut Rng) -> Result<Option<Verdict>, Violation> {
        self.input.extend_from_slice(bytes);
        if self.clock.is_none() {
            return Ok(self.take_upgrade(now));
        }

        let mut verdict = None;
        loop {
            // Any other frame is an ERROR, after which the node closes the connection.
            let Ok(Some((head, body))) = AnswerHead::next(&mut self.input) else {
                return Ok(verdict);
            };
            verdict = verdict.or(self.on_answer(head, body, now)?);
        }
    }

    fn take_marks(&mut self) -> Vec<&'static str> {
        std::mem::take(&mut self.marks)
    }
}

impl ChannelCounter {
    pub(super) fn new(name: usize, rng: &mut Rng) -> ChannelCounter {
        ChannelCounter {
            key: format!("{KEY_PREFIX}-http/{name}"),
            seen: 0,
            seen_before: 0,
            possible: 0,
            writer: (rng.u128(1..), FIRST_CHANNEL_NUMBER),
            name: None,
            is_writing: false,
            is_in_doubt: false,
            clock: None,
            last_id: 0,
            awaited: None,
            read: None,
            watch: None,
            followed: None,
            input: BytesMut::new(),
            marks: Vec::new(),
        }
    }

    /// Appends a call, and returns its request id.
    fn push(&mut self, out: &mut Vec<u8>, call: &Call) -> u64 {
        self.last_id += 1;
        out.extend(call.encode(self.last_id));
        self.last_id
    }

    fn take_upgrade(&mut self, now: Time) -> Option<Verdict> {
        let head_bytes = self.input.windows(4).position(|window| window == b"\r\n\r\n")? + 4;
        let head = self.input.split_to(head_bytes);
        let head = String::from_utf8_lossy(&head);
        let Some(log_time) = head.lines().find_map(|line| line.strip_prefix("Synod-Log-Time: ")) else {
            return Some(self.on_lost());
        };
        self.clock = Some((LogTime(log_time.parse().expect("it is a number")), now));
        Some(Verdict::Upgraded)
    }

    /// Checks an answer. Returns a verdict if it ends the operation's request.
    fn on_answer(&mut self, head: AnswerHead, body: Bytes, now: Time) -> Result<Option<Verdict>, Violation> {
        let mut error = Value::Null;
        if head.status != 200 {
            error = serde_json::from_slice(&body).expect("an error is JSON");
            if error["outcome"] != if head.status == 504 { "unknown" } else { "not_done" } {
                return wrong("api-error-states-outcome", format!("status {} with {error}", head.status));
            }
            self.clock = Some((head.log_time, now));
        }

        let is_awaited = self.awaited.take_if(|id| *id == head.id).is_some();
        if self.watch == Some(head.id) {
            self.on_events(head, body, &error)?;
            Ok(None)
        } else if let Some((_, at_least)) = self.read.take_if(|(id, _)| *id == head.id) {
            let verdict = self.on_read(head.status, body, &error, at_least)?;
            Ok(is_awaited.then_some(verdict))
        } else if is_awaited {
            self.on_written(head.status, &body, &error).map(Some)
        } else {
            Ok(None)
        }
    }

    fn on_read(&mut self, status: u16, mut body: Bytes, error: &Value, at_least: u64) -> Result<Verdict, Violation> {
        let (revision, value) = match status {
            200 => (body.get_u64(), number_in(&body[24..])),
            404 => (error["revision"].as_u64().expect("a read has one"), 0),
            _ => return Ok(Verdict::Failed),
        };
        self.see(value, at_least)?;
        self.followed.get_or_insert((revision, value));
        Ok(Verdict::Served)
    }

    fn on_written(&mut self, status: u16, body: &[u8], error: &Value) -> Result<Verdict, Violation> {
        match status {
            200 => {
                let body: Value = serde_json::from_slice(body).expect("a transaction has JSON");
                // The racing read, or one since an earlier attempt, may have seen this write already.
                self.see(body["answers"][0]["number"].as_u64().unwrap_or(0), self.seen_before + 1)?;
                self.marks.push(if self.is_in_doubt { "channel writes found out" } else { "channel writes" });
                Ok(Verdict::Served)
            }
            409 if error["error"] == "never_ran" => {
                self.possible -= 1;
                self.marks.push("channel writes settled as never run");
                self.see(self.seen, 0)?;
                Ok(Verdict::Served)
            }
            504 => {
                self.is_in_doubt = true;
                Ok(Verdict::Again)
            }
            403 | 503 | 507 if self.is_in_doubt => Ok(Verdict::Again),
            403 | 503 | 507 => {
                self.possible -= 1;
                Ok(Verdict::Failed)
            }
            _ => wrong("api-error-states-outcome", format!("a named write gets status {status} with {error}")),
        }
    }

    fn see(&mut self, value: u64, at_least: u64) -> Result<(), Violation> {
        let ChannelCounter { key, possible, .. } = self;
        if value > *possible {
            return wrong(
                "run-writes-once",
                format!("{key} is {value}, after {possible} increments that may have run"),
            );
        }
        if value < at_least {
            return wrong("reads-see-done-writes", format!("{key} is {value}, and was {at_least} before the call"));
        }
        self.seen = self.seen.max(value);
        Ok(())
    }

    /// The events must show each increment once, in order.
    fn on_events(&mut self, head: AnswerHead, mut events: Bytes, error: &Value) -> Result<(), Violation> {
        if !head.more {
            self.watch = None;
            self.followed.take_if(|_| error["error"] == "compacted");
            return Ok(());
        }

        while !events.is_empty() {
            let kind = events.get_u8();
            let revision = events.get_u64();
            events.advance(12);
            let (position, last) = self.followed.expect("a watch begins after a read");

            let mut value = last;
            if kind == CHANGE {
                events.advance(1);
                let key_bytes = usize::from(events.get_u16());
                let value_bytes = events.get_u32() as usize;
                value = number_in(&events.split_to(key_bytes + value_bytes)[key_bytes..]);
                self.marks.push("channel events");
            }

            let step = u64::from(kind == CHANGE);
            if revision < position + step || value != last + step || value > self.possible {
                let text = format!("{} was {last} at revision {position}, and is {value} at {revision}", self.key);
                return wrong("watch-without-gaps", text);
            }
            self.followed = Some((revision, value));
        }
        Ok(())
    }
}
