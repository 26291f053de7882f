//! One script on one connection: which bytes to send when, and which replies have arrived.

use super::command::{Command, Key, key_name};
use super::reply::{ParseError, Reply};
use super::script::Script;
use super::{LINEARIZABLE, WrongReply};
use bytes::Bytes;
use fastrand::Rng;
use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;
use synod_paxos::time::Time;

/// Longest pause between two chunks of a pipeline, unless the client stalls.
const CHUNK_PAUSE_US: u64 = 300;
/// Longest pause between two pipelines. Other clients change watched keys during it.
const PIPELINE_PAUSE_US: u64 = 4_000;
/// One pipeline in this number stalls in the command after its EXEC, so that faults can happen between the two.
const STALLS: u8 = 4;
/// No reply to these commands is nearly as long.
const REPLY_BYTES_MAX: usize = 64 << 10;

/// A script that a client is running.
#[derive(Debug)]
pub struct Conversation {
    pub(super) client: usize,
    pub(super) round: u64,
    /// Whether this is the last read of its round.
    pub(super) is_audit: bool,
    /// Whether a leader may have forgotten changes that were made while this conversation ran.
    pub has_forgetful_leader: bool,
    /// Whether the client's own node may have forgotten such changes. That node runs the transactions that only read.
    pub has_forgetful_node: bool,
    /// The start of each key's name.
    prefix: String,
    pub(super) requests: Vec<Request>,
    chunks: VecDeque<Chunk>,
    /// Number of requests with a reply.
    answered: usize,
    /// Received text that is not yet a whole reply.
    input: String,
}

/// A command and its reply.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) command: Command,
    /// Whether it starts in the chunk that ends the previous command. The node then knows that both are in one pipeline.
    pub(super) is_pipelined: bool,
    /// When its last byte was sent.
    pub(super) sent: Option<Time>,
    pub(super) reply: Option<(Reply, Time)>,
}

/// Bytes that are written at once.
#[derive(Debug)]
struct Chunk {
    /// Number of replies that must have arrived before the pause starts.
    replies_before: usize,
    pause: Duration,
    bytes: Bytes,
    /// Number of requests that are complete once it is sent.
    requests_after: usize,
}

/// How a conversation went.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// Every command ran.
    Served,
    /// A command was not done, or is uncertain.
    Failed,
    /// Replies are missing, or the node refused the client. The connection cannot be used again.
    Broken,
}

impl Conversation {
    pub(super) fn new(client: usize, round: u64, prefix: String) -> Conversation {
        Conversation {
            client,
            round,
            is_audit: false,
            has_forgetful_leader: false,
            has_forgetful_node: false,
            prefix,
            requests: Vec::new(),
            chunks: VecDeque::new(),
            answered: 0,
            input: String::new(),
        }
    }

    /// Adds the pipelines of a script, and cuts each at up to three places.
    pub(super) fn push(&mut self, script: Script, stall_max: Duration, rng: &mut Rng) {
        for pipeline in script {
            let replies_before = self.requests.len();
            let mut bytes = Vec::new();
            let mut ends = Vec::new();
            for command in &pipeline {
                bytes.extend(command.encode(&self.prefix));
                ends.push(bytes.len());
            }

            // Where each chunk starts, and the pause before it in microseconds.
            let pause_us_max = if replies_before > 0 { PIPELINE_PAUSE_US } else { 0 };
            let mut cuts = vec![(0, rng.u64(0..=pause_us_max))];
            // Sometimes the client stalls in the middle of the command after an EXEC, when the transaction has already
            // run.
            let exec = pipeline.iter().position(|command| *command == Command::Exec);
            if let Some(exec) = exec.filter(|exec| exec + 1 < ends.len() && rng.u8(0..STALLS) == 0) {
                let stall_us = rng.u64(0..=stall_max.as_micros() as u64);
                cuts.push((rng.usize(ends[exec] + 1..ends[exec + 1]), stall_us));
            }
            for _ in 0..rng.u8(0..3) {
                cuts.push((rng.usize(1..bytes.len()), rng.u64(0..=CHUNK_PAUSE_US)));
            }
            cuts.sort_by_key(|(at, _)| *at);
            cuts.dedup_by_key(|(at, _)| *at);

            let starts = std::iter::once(0).chain(ends.iter().copied());
            self.requests.extend(pipeline.into_iter().zip(starts).map(|(command, start)| Request {
                command,
                is_pipelined: cuts.iter().all(|(at, _)| *at != start),
                sent: None,
                reply: None,
            }));

            let bytes = Bytes::from(bytes);
            for (index, (start, pause_us)) in cuts.iter().enumerate() {
                let end = cuts.get(index + 1).map_or(bytes.len(), |(next, _)| *next);
                self.chunks.push_back(Chunk {
                    replies_before,
                    pause: Duration::from_micros(*pause_us),
                    bytes: bytes.slice(*start..end),
                    requests_after: replies_before + ends.partition_point(|at| *at <= end),
                });
            }
        }
    }

    /// Starts with a PING, as every conversation on a new connection must. A node that does not know the client's user
    /// would refuse a MULTI, but might run the commands after it once it has reloaded its users.
    pub fn greet(&mut self) {
        for chunk in &mut self.chunks {
            chunk.replies_before += 1;
            chunk.requests_after += 1;
        }

        self.chunks.push_front(Chunk {
            replies_before: 0,
            pause: Duration::ZERO,
            bytes: Command::Ping.encode("").into(),
            requests_after: 1,
        });
        let ping = Request { command: Command::Ping, is_pipelined: false, sent: None, reply: None };
        self.requests.insert(0, ping);
    }

    /// How long to pause before the next [`Conversation::send`]. `None`: the client waits for replies, or has finished.
    pub fn pause(&self) -> Option<Duration> {
        let next = self.chunks.front()?;
        (next.replies_before <= self.answered).then_some(next.pause)
    }

    /// Whether the results of a transaction have arrived.
    pub fn has_committed(&self) -> bool {
        let mut execs = self.requests.iter().filter(|request| request.command == Command::Exec);
        execs.any(|exec| matches!(exec.reply, Some((Reply::Array(_), _))))
    }

    /// Whether all bytes have been sent.
    pub fn is_sent(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The next bytes to write. `now` must not be later than the write.
    pub fn send(&mut self, now: Time) -> Bytes {
        let chunk = self.chunks.pop_front().expect("a pause precedes each chunk");
        for request in &mut self.requests[..chunk.requests_after] {
            request.sent.get_or_insert(now);
        }
        chunk.bytes
    }

    /// Takes bytes from the node.
    ///
    /// # Errors
    /// They are not RESP, or answer a command that was not sent.
    pub fn receive(&mut self, bytes: &[u8], now: Time) -> Result<(), WrongReply> {
        self.input += &String::from_utf8_lossy(bytes);
        loop {
            let (reply, rest) = match Reply::parse(&self.input) {
                Ok(parsed) => parsed,
                Err(ParseError::Incomplete) if self.input.len() <= REPLY_BYTES_MAX => return Ok(()),
                Err(_) => return Err(self.wrong(LINEARIZABLE, &format!("{:?} is not a reply", self.input))),
            };
            self.input = rest.into();
            self.accept(reply, now)?;
        }
    }

    /// Takes the next reply, and returns the command that it answers.
    pub(super) fn accept(&mut self, reply: Reply, now: Time) -> Result<Command, WrongReply> {
        let next = self.requests.get_mut(self.answered);
        let Some(request) = next.filter(|request| request.sent.is_some()) else {
            return Err(self.wrong(LINEARIZABLE, &format!("{reply} answers no command")));
        };
        if request.command == Command::Ping && reply.is_not_done() {
            self.chunks.clear();
        }
        request.reply = Some((reply, now));
        self.answered += 1;
        Ok(request.command.clone())
    }

    /// Whether there is nothing more to send or to wait for.
    pub fn is_over(&self) -> bool {
        let next = self.requests.get(self.answered);
        self.is_sent() && next.is_none_or(|request| request.sent.is_none())
    }

    /// The worst outcome of any command so far.
    pub fn outcome(&self) -> Outcome {
        let outcomes = self.requests.iter().map(|request| match &request.reply {
            None => Outcome::Broken,
            Some((reply, _)) if reply.is_not_done() || reply.is_uncertain() => Outcome::Failed,
            Some(_) => Outcome::Served,
        });
        outcomes.max().unwrap_or(Outcome::Served)
    }

    /// Whether its purpose is the last read of a round.
    pub fn is_audit(&self) -> bool {
        self.is_audit
    }

    /// The name of the first key of its round.
    pub fn first_key(&self) -> String {
        self.key_name(0)
    }

    pub(super) fn key_name(&self, key: Key) -> String {
        key_name(&self.prefix, key)
    }

    /// One request with its reply, as text.
    pub(super) fn describe(&self, request: &Request) -> String {
        let command = request.command.line(&self.prefix);
        match (&request.reply, request.sent) {
            (Some((reply, _)), _) => format!("{command} -> {reply}"),
            (None, Some(_)) => format!("{command} -> no reply"),
            (None, None) => command,
        }
    }

    pub(super) fn wrong(&self, rule: &'static str, why: &str) -> WrongReply {
        let text = format!("Redis client {}: {why}\n  {self}", self.client);
        WrongReply { rule, text }
    }
}

impl fmt::Display for Conversation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let requests: Vec<String> = self.requests.iter().map(|request| self.describe(request)).collect();
        f.write_str(&requests.join("; "))
    }
}
