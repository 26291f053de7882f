//! A client of a channel that sends single frames, and decodes answers by the specification.

use super::read_some;
use bytes::{Buf, Bytes, BytesMut};
use serde_json::Value;
use std::collections::VecDeque;
use std::io::Write;
use std::net::{TcpStream, ToSocketAddrs};
use synod::paxos::LogTime;
use synod::wire::channel::{AnswerHead, Call, WriteName, encode_cancel};
use synod::wire::{Frame, FrameType, frame};

pub const UPGRADE: &str =
    "GET /v1/channel HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: synod\r\n\r\n";

pub struct Channel {
    stream: TcpStream,
    input: BytesMut,
    /// Answers that have arrived while another was awaited.
    early: VecDeque<Answer>,
    last_id: u64,
    /// The head of the response to the upgrade.
    pub head: String,
}

#[derive(Debug)]
pub struct Answer {
    pub head: AnswerHead,
    pub body: Bytes,
}

/// The type, key and value of a record.
pub type Record = (u8, String, String);

#[derive(Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: u8,
    pub revision: u64,
    pub last_revision: u64,
    pub records: Vec<Record>,
}

/// `line`: the method and the path.
pub fn call(line: &str, subject: impl AsRef<[u8]>, body: impl AsRef<[u8]>) -> Call {
    let (method, target) = line.split_once(' ').unwrap();
    let method = ["GET", "PUT", "POST", "DELETE"].into_iter().find(|known| *known == method).unwrap();
    let [target, subject, body] = [target.as_bytes(), subject.as_ref(), body.as_ref()].map(Bytes::copy_from_slice);
    Call { method, target, subject, body, ..Call::default() }
}

impl Channel {
    pub fn open(address: impl ToSocketAddrs) -> Channel {
        let channel = Channel::request(address, UPGRADE);
        assert!(channel.head.starts_with("HTTP/1.1 101 "), "{}", channel.head);
        channel
    }

    /// Sends any request, and reads the head of its response.
    pub fn request(address: impl ToSocketAddrs, request: &str) -> Channel {
        let stream = super::connect(address);
        let mut channel =
            Channel { stream, input: BytesMut::new(), early: VecDeque::new(), last_id: 0, head: String::new() };
        channel.write(request.as_bytes());
        loop {
            if let Some(at) = channel.input.windows(4).position(|window| window == b"\r\n\r\n") {
                channel.head = String::from_utf8(channel.input.split_to(at + 4).to_vec()).unwrap();
                return channel;
            }
            channel.read_more();
        }
    }

    pub fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).expect(name)
    }

    /// A name that is valid for half a minute from the upgrade.
    pub fn name(&self, client: u128, number: u64) -> Option<WriteName> {
        let log_time: u64 = self.header("Synod-Log-Time").parse().unwrap();
        Some(WriteName { client, number, valid_until: LogTime(log_time + 30_000) })
    }

    pub fn write(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// Returns the request id.
    pub fn send(&mut self, call: &Call) -> u64 {
        self.last_id += 1;
        self.write(&call.encode(self.last_id));
        self.last_id
    }

    pub fn cancel(&mut self, id: u64) {
        self.write(&encode_cancel(id));
    }

    pub fn ping(&mut self) {
        self.write(&frame::encode_to_bytes(&Frame::Ping { nonce: 7 }, 0));
    }

    pub fn run(&mut self, call: &Call) -> Answer {
        let id = self.send(call);
        self.answer(id)
    }

    /// The next answer to this call.
    pub fn answer(&mut self, id: u64) -> Answer {
        loop {
            if let Some(index) = self.early.iter().position(|answer| answer.head.id == id) {
                return self.early.remove(index).unwrap();
            }
            self.receive();
        }
    }

    /// Whether an answer to this call has arrived among those that were read.
    pub fn has_answer(&self, id: u64) -> bool {
        self.early.iter().any(|answer| answer.head.id == id)
    }

    fn receive(&mut self) {
        if self.input.get(8) == Some(&FrameType::Pong.byte()) {
            if frame::next_frame(&mut self.input, 100).unwrap().is_some() {
                return;
            }
        } else if let Some((head, body)) = AnswerHead::next(&mut self.input).unwrap() {
            return self.early.push_back(Answer { head, body });
        }
        self.read_more();
    }

    fn read_more(&mut self) {
        let mut chunk = vec![0; 64 << 10];
        let count = read_some(&mut self.stream, &mut chunk).unwrap();
        assert!(count > 0, "the node has closed the channel");
        self.input.extend_from_slice(&chunk[..count]);
    }
}

impl Answer {
    pub fn ok(self) -> Bytes {
        assert!(self.head.status < 300, "{self:?}");
        self.body
    }

    pub fn json(self) -> Value {
        serde_json::from_slice(&self.ok()).unwrap()
    }

    /// The status and the code.
    pub fn error(self) -> String {
        assert!(!self.head.more, "{self:?}");
        let body: Value = serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("{self:?}"));
        format!("{} {}", self.head.status, body["error"].as_str().unwrap_or_default())
    }

    pub fn revision(self) -> u64 {
        self.ok().get_u64()
    }

    /// The revision, version, creation and TTL, and the value.
    pub fn item(self) -> ([u64; 4], Bytes) {
        let mut body = self.ok();
        (std::array::from_fn(|_| body.get_u64()), body)
    }

    /// Each record with its version and TTL, and `next`.
    pub fn page(self) -> (Vec<(Record, u64, u64)>, String) {
        let (count, next, mut rest) = self.page_head();
        let heads = Vec::from_iter((0..count).map(|_| (record_head(&mut rest), rest.get_u64(), rest.get_u64())));
        let entries = heads.into_iter().map(|(head, version, ttl_ms)| (record(head, &mut rest), version, ttl_ms));
        (entries.collect(), next)
    }

    pub fn names(self) -> (Vec<String>, String) {
        let (count, next, mut rest) = self.page_head();
        let lengths = Vec::from_iter((0..count).map(|_| rest.get_u16()));
        (lengths.into_iter().map(|length| text(&mut rest, length.into())).collect(), next)
    }

    fn page_head(self) -> (u32, String, Bytes) {
        let mut rest = self.ok().split_off(8);
        let count = rest.get_u32();
        let next_bytes = rest.get_u16();
        (count, text(&mut rest, next_bytes.into()), rest)
    }

    pub fn events(self) -> Vec<Event> {
        assert!(self.head.more, "{self:?}");
        let mut rest = self.ok();
        let mut events = Vec::new();
        while !rest.is_empty() {
            let kind = rest.get_u8();
            let revision = rest.get_u64();
            let last_revision = rest.get_u64();
            let heads = Vec::from_iter((0..rest.get_u32()).map(|_| record_head(&mut rest)));
            let records = heads.into_iter().map(|head| record(head, &mut rest)).collect();
            events.push(Event { kind, revision, last_revision, records });
        }
        events
    }
}

fn record_head(rest: &mut Bytes) -> (u8, u16, u32) {
    (rest.get_u8(), rest.get_u16(), rest.get_u32())
}

fn record((type_byte, key_bytes, value_bytes): (u8, u16, u32), rest: &mut Bytes) -> Record {
    (type_byte, text(rest, key_bytes.into()), text(rest, value_bytes as usize))
}

fn text(rest: &mut Bytes, bytes: usize) -> String {
    String::from_utf8_lossy(&rest.split_to(bytes)).into_owned()
}
