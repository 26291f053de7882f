//! The text protocol of the debug port, usable with `nc`, and of debug sessions on the binary port.
//! `docs/reference/debug-port.md` describes it.
//!
//! Each line is a command. The last line of a reply begins with `OK` or `ERR <code>`, and no other line does. One command
//! runs at a time. `tail -f` and `watch` continue until the next line arrives. All output is bounded.
//!
//! * `command`: parses a line. `interpreter`: runs it. `views`, `report`, `top`, `feed`: the results. `reply`: their text.
//!   `relay`: commands for other nodes. `entries`: the log, for an archiver.

mod command;
mod entries;
mod feed;
mod interpreter;
mod relay;
mod reply;
mod report;
mod top;
mod views;

#[cfg(test)]
pub(super) use command::Command;
pub(super) use command::parse_for_page;
pub(super) use interpreter::Interpreter;

use crate::access::Right;
use crate::budget::Pressure;
use crate::client::{Client, Limits};
use crate::cluster::collector::Answer;
use crate::context::Context;
use crate::host::Node;
use crate::limits::DEBUG_LINES_PER_TURN;
use crate::monitor::drops::DropReason;
use crate::session::{ProtocolSession, Step};
use bytes::{Buf, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Outcome, Reply};

/// Longest command line, in bytes: a put of the largest value with every byte escaped.
const LINE_BYTES_MAX: usize = 4 * VALUE_BYTES_MAX + (1 << 20);
/// The same for a client that has yet to authenticate.
const STRANGER_LINE_BYTES_MAX: usize = 5 << 20;
/// A client of `tail -f` gets no events while it has more than this many unsent bytes. Events that it misses are
/// counted.
const FOLLOW_OUTPUT_MAX_BYTES: usize = 64 * 1024;

pub(super) const LIMITS: Limits = Limits { requests_per_turn: DEBUG_LINES_PER_TURN, ..Limits::TEXT };

/// A connection that sends commands.
#[derive(Debug, Default)]
pub(super) struct DebugSession {
    lines: LineReader,
    interpreter: Interpreter,
}

/// Finds the lines in an input that grows, and searches each byte once.
#[derive(Debug, Default)]
pub(super) struct LineReader {
    /// Length of the prefix that holds no newline.
    scanned: usize,
}

impl LineReader {
    /// The position of the first newline.
    pub(super) fn find_end(&mut self, input: &[u8]) -> Option<usize> {
        // `contains` is far faster than `position`, and most of a long line has no newline.
        let unseen = Some(&input[self.scanned..]).filter(|unseen| unseen.contains(&b'\n'));
        let unseen = unseen.and_then(|unseen| unseen.iter().position(|byte| *byte == b'\n'));
        self.scanned = unseen.map_or(input.len(), |place| self.scanned + place);
        unseen.map(|_| self.scanned)
    }

    /// Takes the next complete line, without its newline.
    pub(super) fn take(&mut self, input: &mut BytesMut) -> Option<BytesMut> {
        let line = input.split_to(self.find_end(input)?);
        input.advance(1);
        self.scanned = 0;
        Some(line)
    }
}

/// The longest line of this client.
pub(super) fn line_bytes_max(context: &Context<'_>) -> usize {
    if context.authorize(Right::User).is_ok() && context.check_debug_channel().is_ok() {
        LINE_BYTES_MAX
    } else {
        STRANGER_LINE_BYTES_MAX
    }
}

/// Whether a connection must pause for its memory. Operators can examine a node even at its memory limit.
pub(super) fn holds_too_much(client: &Client, pressure: Pressure) -> bool {
    let holds_much = client.unsent_bytes() > 0 || client.has_unfinished_request();
    client.is_output_high() || (pressure == Pressure::Full && holds_much)
}

pub(super) fn refusal(code: ErrorCode, detail: &str) -> Bytes {
    format!("ERR {code} {detail}\n").into()
}

impl DebugSession {
    fn flush(&mut self, context: &mut Context<'_>) {
        context.write(&mut std::mem::take(&mut self.interpreter.out));
    }
}

impl ProtocolSession for DebugSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        let bytes_max = line_bytes_max(context);
        let Client { buffers, has_input_ended, .. } = &mut *context.client;
        let line = match self.lines.take(&mut buffers.input) {
            Some(line) => line,
            None if buffers.input.len() > bytes_max => {
                context.note_drop(DropReason::BadRequest, "its line is too long");
                context.finish("ERR too_large (the line)\n");
                return Step::NeedsInput;
            }
            None if !*has_input_ended => {
                match node.machine.clients().check_long_request(buffers.input.len()) {
                    Err(Outcome::NotDone { code, detail, .. }) => {
                        context.note_drop(DropReason::Unavailable, "this node cannot take such a long line now");
                        context.finish(format!("ERR {} {detail}\n", code.name()));
                    }
                    _ => buffers.end_read(context.now, 0),
                }
                return Step::NeedsInput;
            }
            // The input has ended, so no further line will come to end `tail -f` or `watch`. End them now.
            None if buffers.input.is_empty() => {
                self.interpreter.end_follow(context);
                self.flush(context);
                return Step::NeedsInput;
            }
            // The last line of the input needs no line end.
            None => {
                self.lines = LineReader::default();
                buffers.input.split()
            }
        };

        self.interpreter.end_follow(context);
        self.interpreter.execute(context, node, line.strip_suffix(b"\r").unwrap_or(&line));
        self.flush(context);
        Step::Taken
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        self.interpreter.is_waiting() || holds_too_much(client, pressure)
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.interpreter.is_waiting()
    }

    fn refusal(&self, code: ErrorCode, detail: &str) -> Bytes {
        refusal(code, detail)
    }

    fn on_reply_dropped(&mut self, bytes: usize) {
        self.interpreter.reply_bytes = bytes;
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        self.interpreter.on_reply(context, request, reply);
        self.flush(context);
    }

    fn on_changes(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        self.interpreter.show_changes(request, &reply);
        self.flush(context);
    }

    fn on_answers(&mut self, context: &mut Context<'_>, _: &Node<'_>, answers: BTreeMap<NodeId, Answer>) {
        self.interpreter.on_answers(context, answers);
        self.flush(context);
    }

    fn on_trace(&mut self, context: &mut Context<'_>, trace: String) {
        self.interpreter.show_trace(Ok(&trace));
        self.flush(context);
    }

    fn on_notice(&mut self, context: &mut Context<'_>) {
        if context.client.unsent_bytes() <= FOLLOW_OUTPUT_MAX_BYTES {
            self.interpreter.follow(context);
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.interpreter.deadline()
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        self.interpreter.on_deadline(context, node);
        self.flush(context);
    }

    fn on_close(&mut self, context: &mut Context<'_>) {
        self.interpreter.close(context);
    }

    fn has_quit(&self) -> bool {
        self.interpreter.has_quit
    }

    fn limits(&self) -> Limits {
        LIMITS
    }

    /// People may read the output of `tail -f` and `watch` as slowly as they like.
    fn reader_patience(&self) -> Option<Duration> {
        (!self.interpreter.is_endless()).then_some(Duration::ZERO)
    }
}
