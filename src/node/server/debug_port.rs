//! The sockets of the debug port: one line at a time comes in, and a bounded amount of text goes out.

use super::environment::unix_us;
use super::{Protocol, Server};
use crate::debug::{self, Context, FOLLOW_OUTPUT_MAX_BYTES, LINE_BYTES_MAX, MachineRequest, Session, SharedOutput};
use crate::first_line::{self, Foreign};
use crate::limits::DEBUG_LINES_PER_TURN;
use bytes::{Buf, Bytes};
use std::time::Duration;
use synod_engine::event::Event;
use synod_engine::machine::{Input, Machine, RequestId, busy_for};
use synod_gateway::access::Identity;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Reply, Request, RequestOp};

impl Server {
    /// Executes whole lines until one waits for its reply, too much output is unsent, or the limit of a turn is
    /// reached. Returns `false` if the connection is paused.
    pub(super) fn process_lines(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        for _ in 0..DEBUG_LINES_PER_TURN {
            if self.must_wait(number) {
                return false;
            }
            let Some(link) = self.links.get_mut(number) else {
                return false;
            };
            match link.take_line() {
                Some(line) => match link.take_for_foreign(&line) {
                    Some(Foreign::Http { .. }) => {
                        self.turn_to_http(number, Some(&line), machine, now);
                        return true;
                    }
                    Some(foreign) => {
                        self.refuse_foreign(number, foreign, now);
                        return true;
                    }
                    None => self.execute(number, &line, machine, now),
                },
                None => {
                    self.after_last_line(number, machine, now);
                    return true;
                }
            }
        }
        // Some commands print much. The remaining lines are for the next turn, which does not wait.
        if let Some(link) = self.links.get_mut(number) {
            link.paused = true;
            self.ready.note(number);
        }
        false
    }

    /// No whole line is left. At the end of input, the remaining bytes are a line, too.
    fn after_last_line(&mut self, number: u64, machine: &Machine, now: Time) {
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        let has_ended = link.ended;
        let foreign = link.foreign_rest();
        let input = &mut link.connection.input;
        match foreign {
            Some(Foreign::Http { .. }) => return self.turn_to_http(number, None, machine, now),
            Some(foreign) => return self.refuse_foreign(number, foreign, now),
            None => {}
        }
        if input.len() > LINE_BYTES_MAX {
            self.close_after(number, Bytes::from_static(b"ERR too_large (the line)\n"), now);
        } else if has_ended && !input.is_empty() {
            let line = input.split().freeze();
            link.scanned = 0;
            self.execute(number, &line, machine, now);
        } else {
            link.connection.settle(now, 0);
        }
        if has_ended {
            self.end_follow(number, now);
        }
    }

    /// The input has ended, so no line can end `tail -f` or `watch`: it ends now.
    fn end_follow(&mut self, number: u64, now: Time) {
        let Some(Protocol::Debug(session)) = self.links.get_mut(number).map(|link| &mut link.protocol) else {
            return;
        };
        let mut out = Vec::new();
        let unwatch = session.end_follow(&mut out);
        self.followers.remove(&number);
        self.submit(number, unwatch, now);
        self.push_bytes(number, out.into());
    }

    fn execute(&mut self, number: u64, line: &[u8], machine: &Machine, now: Time) {
        if let Some(Err(why)) = self.links.get(number).map(|link| self.check_debug(link)) {
            return self.refuse_link(number, ErrorCode::NotAllowed, &why, None, now);
        }
        let mut out = Vec::new();
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        let mut identity = link.shown_identity();
        let Protocol::Debug(session) = &mut link.protocol else {
            return;
        };
        // The session is taken out while the command reads all other links.
        let mut session = std::mem::take(session);
        let unwatch = session.end_follow(&mut out);
        let line = line.strip_suffix(b"\r").unwrap_or(line);
        let user = (&mut identity, Some(number));
        let (asked, trace) = self.run_line(&mut session, user, line, machine, now, &mut out);
        if session.follows() {
            self.followers.insert(number);
        } else {
            self.followers.remove(&number);
        }
        let ends = session.has_ended();
        if let Some(link) = self.links.get_mut(number) {
            link.protocol = Protocol::Debug(session);
            link.identity = identity;
        }
        self.submit(number, unwatch, now);
        self.submit(number, asked, now);
        self.push_bytes(number, out.into());
        if let Some(events) = trace
            && !self.ask_for_trace(number, events, machine, now)
        {
            self.deliver_trace(number, Err(debug::TOO_MANY_QUESTIONS), now);
        }
        // A session that has ended is closed once its output is written. Without output, it is closed here.
        if ends && self.links.get(number).is_some_and(|link| link.is_over()) {
            self.close(number, "", now);
        }
    }

    /// Executes a line of a session that is in no link now, for the user with this identity. `connection`: the user's
    /// connection, or `None` if another node or the page has authorized it. Returns the request to the machine that it
    /// requires, and the number of events if it needs a trace.
    pub(super) fn run_line(
        &mut self,
        session: &mut Session,
        (identity, connection): (&mut Identity, Option<u64>),
        line: &[u8],
        machine: &Machine,
        now: Time,
        out: &mut Vec<u8>,
    ) -> (MachineRequest, Option<usize>) {
        let (gauges, security) = (self.gauges(machine), self.security_status());
        let (mut trace, mut denial) = (None, None);
        let mut context = Context {
            now,
            unix_us: unix_us(),
            machine,
            storage: &self.storage,
            config: &self.config,
            event_log: &self.event_log,
            metrics: &self.metrics,
            gauges,
            security,
            peers: self.connections.peers(),
            links: &self.links,
            connection_deadline: self.timers.first().map(|(at, _)| *at),
            faults: &mut self.faults,
            users: self.users.as_ref(),
            identity,
            is_judged: connection.is_none(),
            denial: &mut denial,
            trace: &mut trace,
            wants_snapshot: &mut self.wants_snapshot,
            wants_scrub: &mut self.wants_scrub,
            out,
        };
        let asked = debug::execute(&mut context, session, line);
        if let Some((number, denied)) = connection.zip(denial) {
            self.log_denial(number, &format!("debug port: {denied}"), now);
        }
        (asked, trace)
    }

    /// Passes a request of a debug session to the machine, like that of a client.
    pub(super) fn submit(&mut self, number: u64, asked: MachineRequest, now: Time) {
        let Some((request_id, request)) = asked else { return };
        self.note_request(number, request_id, &request, now);
        let id = RequestId {
            connection: number,
            request: request_id,
        };
        if let Err(denied) = self.judge_request(number, &request.op) {
            return self.forbid(id, &request.op, denied, now);
        }
        if let RequestOp::Watch { .. } | RequestOp::Unwatch { .. } = request.op {
            if let Some(link) = self.links.get_mut(number) {
                link.has_watched = true;
            }
            self.inputs.push(Input::Client { id, request }.into());
            return self.inputs.push(Input::PinWatch { id }.into());
        }
        let Some(text_bytes) = self.room_for_text(&request) else {
            let (outcome, leader) = (busy_for(Duration::ZERO), None);
            return self.answer(id, Reply { outcome, leader }, now);
        };
        if let Some(link) = self.links.get_mut(number) {
            link.text_bytes = text_bytes;
            self.budget.count(link);
        }
        self.inputs.push(Input::Client { id, request }.into());
    }

    /// Shows changes to a debug session that watches keys.
    pub(super) fn show_changes(&mut self, id: RequestId, reply: &Reply) {
        let link = self.links.get_mut(id.connection);
        let Some(Protocol::Debug(session)) = link.map(|link| &mut link.protocol) else {
            return;
        };
        let mut out = Vec::new();
        debug::show_changes(session, id.request, reply, &mut out);
        self.push_bytes(id.connection, out.into());
    }

    /// Records a request in the event log.
    pub(super) fn note_request(&mut self, connection: u64, request: u64, asked: &Request, now: Time) {
        let id = RequestId { connection, request };
        self.event_log.recorder.request(now, id, &asked.op);
        let what = Event::Request {
            connection,
            request,
            name: asked.op.name(),
        };
        self.event_log.push(now, what);
    }

    /// The deadline of a debug session has passed.
    pub(super) fn on_session_due(&mut self, number: u64, machine: &Machine, now: Time) {
        if let Some(Protocol::Redis(_)) = self.links.get(number).map(|link| &link.protocol) {
            return self.on_redis_due(number, machine, now);
        }
        let Some(Protocol::Debug(session)) = self.links.get_mut(number).map(|link| &mut link.protocol) else {
            return;
        };
        let mut out = Vec::new();
        let asked = debug::on_deadline(session, machine, now, &mut out);
        self.submit(number, asked, now);
        self.push_bytes(number, out.into());
        self.resume(number);
    }

    /// Sends new events to the sessions that follow the event log, if they read.
    pub(super) fn send_events(&mut self) {
        if self.followers.is_empty() {
            return;
        }
        let mut fed = SharedOutput::default();
        for number in self.followers.clone() {
            let Some(link) = self.links.get_mut(number) else {
                continue;
            };
            if link.connection.output_len() > FOLLOW_OUTPUT_MAX_BYTES {
                continue;
            }
            let Protocol::Debug(session) = &mut link.protocol else {
                continue;
            };
            if let Some(bytes) = debug::follow(session, &self.event_log, &mut fed) {
                self.push_bytes(number, bytes);
            }
        }
    }
}

impl super::Link {
    /// The other protocol that `line` belongs to, if it does. Only lines up to the first that is not blank are checked.
    fn take_for_foreign(&mut self, line: &[u8]) -> Option<Foreign> {
        let Protocol::Debug(session) = &mut self.protocol else {
            return None;
        };
        if session.has_spoken {
            return None;
        }
        session.has_spoken = !line.trim_ascii().is_empty();
        first_line::foreign(line)
    }

    /// The same for the bytes after the last whole line.
    fn foreign_rest(&mut self) -> Option<Foreign> {
        if self.ended {
            let rest = self.connection.input.clone();
            return self.take_for_foreign(&rest);
        }
        let is_first = matches!(&self.protocol, Protocol::Debug(session) if !session.has_spoken);
        is_first
            .then(|| first_line::foreign_beginning(&self.connection.input))
            .flatten()
    }

    /// Takes the next whole line, without its newline. Each byte is searched once.
    fn take_line(&mut self) -> Option<Bytes> {
        let input = &mut self.connection.input;
        let unseen = &input[self.scanned.min(input.len())..];
        let Some(end) = unseen.iter().position(|&byte| byte == b'\n') else {
            self.scanned = input.len();
            return None;
        };
        let line = input.split_to(self.scanned + end).freeze();
        input.advance(1);
        self.scanned = 0;
        Some(line)
    }
}
