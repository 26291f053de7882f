//! The requests of one HTTP client, and what their responses may be.
//!
//! Only this client changes its key, each time by one. So the value lies between the highest one that it has seen and the
//! number of writes that it was not told are *not done*. A write that runs twice, or runs although it was denied, exceeds that.

use super::Dialogue;
use crate::clients::operations::KEY_PREFIX;
use crate::report::Violation;
use bytes::Bytes;
use fastrand::Rng;
use serde_json::{Value, json};
use synod_paxos::time::Time;

/// What a client does after a response, or without one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The operation is over, and the connection stays open.
    Served,
    /// The same for a watch, whose connection is not used again.
    Followed,
    /// The operation is over, and the next one goes to another node.
    Failed,
    /// The operation continues at another node.
    Again,
    /// The connection has become a channel, on which the operation continues.
    Upgraded,
}

#[derive(Debug)]
enum Operation {
    /// An increment without an idempotency key, which is sent once.
    Write,
    Keyed {
        key: u32,
        /// The body of the first successful response.
        answer: Option<Value>,
        /// The next request uses the key for another increment.
        misuses_key: bool,
        /// The ticket that the write uses, and its `valid_ms`.
        ticket: Option<(String, u64)>,
    },
    Read,
    /// Finds the key by a part of its name.
    Search,
    /// Looks for a list of the Redis clients.
    Browse,
    /// Reads the list that it has found in this version.
    Elements {
        key: String,
        version: u64,
    },
    /// Follows the key until the stream has shown the highest value seen.
    Watch,
}

#[derive(Debug)]
pub(super) struct Counter {
    key: String,
    /// The highest value seen.
    seen: u64,
    /// Number of writes that may have run.
    possible: u64,
    operation: Operation,
    /// When the operation began.
    begun: Time,
    /// The newest ticket, and when the operation began that got it.
    ticket: Option<(String, Time)>,
    /// The ticket that was used last.
    used_ticket: Option<(String, Time)>,
    /// Whether `possible` counts the present write because of an earlier request.
    is_in_doubt: bool,
    /// Whether a request is sent and not answered.
    is_sent: bool,
    /// The id of the last event, and the value at that revision. `None`: it must be read first.
    followed: Option<(u64, u64)>,
    input: Vec<u8>,
    /// Whether the head of an event stream has arrived.
    is_streaming: bool,
    /// Rare events, for the report.
    marks: Vec<&'static str>,
}

fn wrong<T>(rule: &'static str, text: String) -> Result<T, Violation> {
    Err(Violation { rule, text })
}

fn find(bytes: &[u8], part: &[u8]) -> Option<usize> {
    bytes.windows(part.len()).position(|window| window == part)
}

/// The number in a JSON string; 0 without one.
fn number_in(value: &Value) -> u64 {
    value.as_str().map_or(0, |text| text.parse().expect("only increments write this key"))
}

impl Dialogue for Counter {
    fn begin(&mut self, number: u32, now: Time, rng: &mut Rng) {
        self.begun = now;
        self.is_in_doubt = false;
        self.operation = match rng.u8(..10) {
            0 => Operation::Write,
            1 | 2 if number % 4 == 1 => Operation::Search,
            1 | 2 if number % 4 == 3 => Operation::Browse,
            1 | 2 => Operation::Read,
            3 | 4 if self.followed.is_some() => Operation::Watch,
            _ => Operation::Keyed { key: number, answer: None, misuses_key: false, ticket: self.draw_ticket(rng) },
        };
    }

    fn is_writing(&self) -> bool {
        matches!(self.operation, Operation::Write | Operation::Keyed { answer: None, .. })
    }

    fn request(&mut self, _: Time, _: &mut Rng) -> Bytes {
        // Each write raises the highest possible value by one. A repeat of a write in doubt is counted already.
        self.possible += u64::from(self.is_writing() && !self.is_in_doubt);
        self.is_sent = true;
        self.is_streaming = false;
        self.input.clear();

        let name = &self.key;
        let add = |by: u64, headers: String| {
            let body = json!({ "then": [{ "op": "incr", "key": name, "by": by }] }).to_string();
            let headers = format!("{headers}Content-Type: application/json\r\nContent-Length: {}\r\n", body.len());
            ("POST /v1/txn".to_string(), headers, body)
        };
        let get = |target: String| (format!("GET /v1/{target}"), String::new(), String::new());

        let (line, headers, body) = match &self.operation {
            Operation::Write => add(1, String::new()),
            Operation::Keyed { key, ticket: Some((ticket, valid_ms)), .. } => {
                let (line, headers, body) =
                    add(1, format!("Idempotency-Key: {name}/{key}\r\nSynod-Ticket: {ticket}\r\n"));
                (format!("{line}?valid_ms={valid_ms}"), headers, body)
            }
            Operation::Keyed { key, misuses_key, .. } => {
                add(if *misuses_key { 1000 } else { 1 }, format!("Idempotency-Key: {name}/{key}\r\n"))
            }
            Operation::Read => get(format!("keys/{name}")),
            Operation::Search => get(format!("keys?prefix={KEY_PREFIX}-&contains={}", name.to_uppercase())),
            Operation::Browse => get(format!("keys?start={KEY_PREFIX}0&end={KEY_PREFIX}:&keys_only")),
            Operation::Elements { key, .. } => get(format!("elements?key={key}")),
            Operation::Watch => {
                let headers = format!("Last-Event-ID: {}\r\n", self.followed.unwrap_or_default().0);
                (format!("GET /v1/watch?key={name}"), headers, String::new())
            }
        };

        format!("{line} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n{body}").into()
    }

    fn on_lost(&mut self) -> Verdict {
        self.is_in_doubt |= std::mem::take(&mut self.is_sent);
        match self.operation {
            Operation::Keyed { answer: None, .. } => Verdict::Again,
            _ => Verdict::Failed,
        }
    }

    fn receive(&mut self, bytes: &[u8], _: Time, rng: &mut Rng) -> Result<Option<Verdict>, Violation> {
        if !self.is_sent {
            return wrong("api-error-states-outcome", format!("\"{}\" answers no request", bytes.escape_ascii()));
        }
        self.input.extend_from_slice(bytes);
        let verdict = if self.is_streaming { self.take_events()? } else { self.take_response(rng)? };
        self.is_sent = verdict.is_none();
        Ok(verdict)
    }

    fn take_marks(&mut self) -> Vec<&'static str> {
        std::mem::take(&mut self.marks)
    }
}

impl Counter {
    pub(super) fn new(name: usize) -> Counter {
        Counter {
            key: format!("{KEY_PREFIX}-http/{name}"),
            seen: 0,
            possible: 0,
            operation: Operation::Read,
            begun: Time::ZERO,
            ticket: None,
            used_ticket: None,
            is_in_doubt: false,
            is_sent: false,
            followed: None,
            input: Vec::new(),
            is_streaming: false,
            marks: Vec::new(),
        }
    }

    /// Some writes use a ticket again, as a forked process would. Some time limits pass while their write is under way.
    fn draw_ticket(&mut self, rng: &mut Rng) -> Option<(String, u64)> {
        match rng.u8(..8) {
            0..3 => return None,
            3 => {}
            _ => self.used_ticket = self.ticket.take(),
        }
        let (ticket, got_at) = self.used_ticket.clone()?;
        let timeout_ms = if rng.u8(..4) == 0 { rng.u64(..500) } else { 11_000 };
        Some((ticket, self.begun.since(got_at).as_millis() as u64 + timeout_ms))
    }

    /// Handles the response in the input. Returns `None` while more bytes are needed.
    fn take_response(&mut self, rng: &mut Rng) -> Result<Option<Verdict>, Violation> {
        let Some(head_bytes) = find(&self.input, b"\r\n\r\n").map(|at| at + 4) else {
            return Ok(None);
        };
        let head = String::from_utf8_lossy(&self.input[..head_bytes]).into_owned();
        if head.contains("Content-Type: text/event-stream") {
            self.input.drain(..head_bytes);
            self.is_streaming = true;
            return self.take_events();
        }

        let Ok(body) = serde_json::from_slice::<Value>(&self.input[head_bytes..]) else {
            return Ok(None);
        };
        if let Some(ticket) = head.lines().find_map(|line| line.strip_prefix("Synod-Ticket: ")) {
            self.ticket = Some((ticket.into(), self.begun));
        }

        let status = head[9..12].parse().expect("a status has three digits");
        let verdict = self.on_response(status, body, rng)?;
        let is_closing = verdict == Verdict::Served && head.contains("Connection: close");
        Ok(Some(if is_closing { Verdict::Followed } else { verdict }))
    }

    /// Checks a complete response against the current operation, and decides how the client continues.
    fn on_response(&mut self, status: u16, body: Value, rng: &mut Rng) -> Result<Verdict, Violation> {
        let error_outcome = if status == 504 { "unknown" } else { "not_done" };
        if status != 200 && body["outcome"] != error_outcome {
            return wrong("api-error-states-outcome", format!("status {status} with {body}"));
        }

        match (&mut self.operation, status) {
            (Operation::Read, 200 | 404) => {
                let value = number_in(&body["value"]);
                self.see(value, 0)?;
                self.followed.get_or_insert((body["revision"].as_u64().expect("a read has one"), value));
                Ok(Verdict::Served)
            }
            (Operation::Search, 200) => self.on_searched(&body),
            (Operation::Browse, 200) => {
                let mut entries = body["entries"].as_array().into_iter().flatten();
                let Some(list) = entries.rfind(|entry| entry["type"] == "list") else { return Ok(Verdict::Served) };
                let key = list["key"].as_str().expect("Redis clients use text").into();
                self.operation = Operation::Elements { key, version: list["version"].as_u64().expect("it has one") };
                Ok(Verdict::Again)
            }
            (Operation::Elements { key, version }, 200) => {
                let shown = body["elements"].as_array().map_or(0, Vec::len) as u64;
                let has_all = body["next"].as_u64().or(body["length"].as_u64()) == Some(shown) && shown > 0;
                if !has_all || body["version"].as_u64() < Some(*version) {
                    return wrong("reads-see-done-writes", format!("{key} had version {version}, and then is {body}"));
                }
                self.marks.push("HTTP elements");
                Ok(Verdict::Served)
            }
            (Operation::Elements { .. }, 404 | 409) => Ok(Verdict::Served),
            (Operation::Watch, 410) => {
                self.followed = None;
                Ok(Verdict::Served)
            }
            (Operation::Keyed { misuses_key: true, .. }, 422) => {
                self.marks.push("HTTP keys reused");
                Ok(Verdict::Served)
            }
            (Operation::Keyed { answer: Some(first), .. }, 200) if *first != body => wrong(
                "keyed-write-runs-once",
                format!("a write is answered with {first}, and under the same key with {body}"),
            ),
            (Operation::Keyed { misuses_key: true, .. }, 200) => {
                wrong("keyed-write-runs-once", format!("another request gets the answer {body}"))
            }
            (Operation::Keyed { answer: Some(_), .. }, 200) => {
                self.marks.push("HTTP answers repeated");
                Ok(Verdict::Served)
            }
            (Operation::Write | Operation::Keyed { .. }, 200) => self.on_written(body, rng),
            // A write with a ticket is refused. It is over if it was answered before or may have run. Otherwise it is
            // sent again without the ticket.
            (Operation::Keyed { ticket: Some(_), answer: Some(_), .. }, 400) => Ok(Verdict::Served),
            (Operation::Keyed { ticket: Some(_), .. }, 400) if self.is_in_doubt => Ok(Verdict::Failed),
            (Operation::Keyed { ticket: ticket @ Some(_), .. }, 400) => {
                *ticket = None;
                self.marks.push("HTTP tickets refused");
                Ok(self.on_not_done(Verdict::Again))
            }
            (_, 504) => {
                self.marks.push("HTTP outcomes unknown");
                Ok(self.on_lost())
            }
            (_, 401 | 403 | 408 | 503 | 507) => Ok(self.on_not_done(Verdict::Failed)),
            (operation, _) => {
                wrong("api-error-states-outcome", format!("{operation:?} gets status {status} with {body}"))
            }
        }
    }

    fn on_searched(&mut self, body: &Value) -> Result<Verdict, Violation> {
        match body["entries"].as_array().map_or(&[][..], Vec::as_slice) {
            [] if body.get("next").is_some() => {}
            [] => self.see(0, 0)?,
            [entry] if entry["key"] == *self.key => self.see(number_in(&entry["value"]), 0)?,
            _ => return wrong("answers-fit-slot", format!("a search for {} finds {body}", self.key)),
        }
        self.marks.push("HTTP searches");
        Ok(Verdict::Served)
    }

    /// Checks the value that a successful write reports, and decides whether the write is sent once more.
    fn on_written(&mut self, body: Value, rng: &mut Rng) -> Result<Verdict, Violation> {
        self.see(body["answers"][0]["number"].as_u64().unwrap_or(0), 1)?;
        if self.is_in_doubt {
            self.marks.push("HTTP writes settled by a retry");
        }
        if matches!(self.operation, Operation::Keyed { ticket: Some(_), .. }) {
            self.marks.push("HTTP tickets used");
        }

        // Now and then a keyed write is sent again after its answer, or its key is reused for another request.
        match &mut self.operation {
            Operation::Keyed { answer, misuses_key, ticket, .. } if rng.u8(..3) == 0 => {
                *answer = Some(body);
                *misuses_key = ticket.is_none() && rng.u8(..3) == 0;
                Ok(Verdict::Again)
            }
            _ => Ok(Verdict::Served),
        }
    }

    /// `otherwise`: the verdict if no earlier request of the operation is in doubt.
    fn on_not_done(&mut self, otherwise: Verdict) -> Verdict {
        match (self.is_writing(), self.is_in_doubt) {
            (true, true) if otherwise == Verdict::Failed => return Verdict::Again,
            (true, false) => self.possible -= 1,
            _ => {}
        }
        otherwise
    }

    /// A response shows `value`, which its operation has raised by `raised`.
    fn see(&mut self, value: u64, raised: u64) -> Result<(), Violation> {
        let key = &self.key;
        let seen = self.seen;
        let possible = self.possible;
        if value > possible {
            let text = format!("{key} is {value}, after {possible} increments that may have run");
            return wrong("keyed-write-runs-once", text);
        }
        if value < seen + raised {
            return wrong("reads-see-done-writes", format!("{key} is {value}, and was {seen} before the request"));
        }

        self.seen = value;
        Ok(())
    }

    /// Checks the complete events in the input: they must show each increment once, in order.
    ///
    /// HTTP chunks need no decoding: each holds whole events, and their framing looks like no field of an event.
    fn take_events(&mut self) -> Result<Option<Verdict>, Violation> {
        while let Some(end) = find(&self.input, b"\n\n") {
            let event = String::from_utf8(self.input.drain(..end + 2).collect()).expect("events are text");
            let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
            let data: Value = serde_json::from_str(field("data: ").unwrap_or_default()).expect("an event has JSON");
            // An event without an id reports the error that ends the stream.
            let Some(id) = field("id: ").and_then(|id| id.parse().ok()) else {
                if data["error"] == "compacted" {
                    self.followed = None;
                }
                return Ok(Some(Verdict::Failed));
            };

            let (last_id, last) = self.followed.expect("a watch begins after a read");
            let changes = data["changes"].as_array().map_or(&[][..], Vec::as_slice);
            let values: Vec<u64> = changes.iter().map(|change| number_in(&change["value"])).collect();
            match values[..] {
                [] if id >= last_id => self.followed = Some((id, last)),
                [value] if id > last_id && value == last + 1 && value <= self.possible => {
                    self.marks.push("HTTP events");
                    self.followed = Some((id, value));
                }
                _ => {
                    let text = format!("{} was {last} at event {last_id}, and event {id} is {data}", self.key);
                    return wrong("watch-without-gaps", text);
                }
            }
        }

        let is_current = self.followed.is_some_and(|(_, value)| value >= self.seen);
        Ok(is_current.then_some(Verdict::Followed))
    }
}
