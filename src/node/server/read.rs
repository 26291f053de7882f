//! Input of connections: bytes become frames, and frames that the role of the connection permits become inputs.

use super::{Protocol, Role, Server};
use crate::connection::{Connection, Fill};
use crate::faults::Delivery;
use crate::first_line::{self, FOREIGN_LINE_BYTES_MAX, Foreign};
use crate::http::Response;
use crate::limits::ANSWER_HEAD_BYTES;
use crate::link::HttpStage;
use crate::metrics::{Arrival, RequestKind};
use crate::rights;
use bytes::Bytes;
use synod_engine::event::{Event, FrameSummary};
use synod_engine::input::TurnInput;
use synod_engine::machine::{Input, Machine, QUEUE_WAIT_MAX, RequestId, busy_for};
use synod_engine::snapshots::transfer::Remote;
use synod_paxos::time::Time;
use synod_proto::wire::frame::{self, Header, bytes_missing};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Outcome, Reply, Request, RequestOp, Served, Transfer};

impl Server {
    /// Reads a connection until it would block or the budget of the turn is used up, and processes every whole frame.
    pub(super) fn serve(&mut self, number: u64, machine: &Machine, now: Time) {
        if !self.connected(number, machine, now) || !self.is_secured(number, machine, now) {
            return;
        }
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        link.unread.begin(now);
        let mut budget = None;
        // Bytes that were read before a pause come first.
        while self.process_input(number, machine, now) {
            let Some(link) = self.links.get_mut(number) else {
                return;
            };
            if !link.connection.may_read() || link.ended {
                break;
            }
            let Some(left) = budget.or_else(|| self.read_budget(number)) else {
                break;
            };
            let Some(link) = self.links.get_mut(number).filter(|_| left > 0) else {
                self.ready.note(number);
                break;
            };
            let chunk_bytes = left.min(self.scratch.len());
            let (count, fill) = link.connection.fill(now, left, &mut self.scratch[..chunk_bytes]);
            self.metrics.bytes_in += count as u64;
            budget = Some(left.saturating_sub(count));
            match fill {
                Fill::Drained | Fill::Budget => {}
                Fill::End => self.on_end(number, machine, now),
                Fill::Failed(error) => {
                    // Frames that arrived before the failure may be whole.
                    self.process_input(number, machine, now);
                    self.on_read_error(number, &error, now);
                }
            }
        }
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        self.budget.count(link);
        let is_left = link.connection.may_read();
        link.unread.end(now, is_left);
        if link.is_over() {
            return self.close(number, "", now);
        }
        self.arm(number);
    }

    /// Processes whole frames or lines. Returns `false` if the connection is paused or closed: it is not read any
    /// further now.
    fn process_input(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        match self.links.get(number).map(|link| &link.protocol) {
            None => false,
            Some(Protocol::Closing { .. }) => {
                self.discard(number);
                true
            }
            Some(Protocol::Debug(_)) => self.process_lines(number, machine, now),
            Some(Protocol::Redis(_)) => self.process_redis(number, machine, now),
            Some(Protocol::Http { .. }) => {
                self.process_http(number, machine, now);
                true
            }
            Some(Protocol::Frames(_)) => self.process_frames(number, machine, now),
        }
    }

    fn process_frames(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        loop {
            if self.must_wait(number) {
                return false;
            }
            let Some(link) = self.links.get_mut(number) else {
                return false;
            };
            let Some(role) = link.role() else {
                return true; // it is closing
            };
            if role == Role::Fresh && is_no_frame(&link.connection.input) {
                self.on_foreign_input(number, now);
                return true;
            }
            match role.next_frame(&mut link.connection.input) {
                Ok(Some((header, body))) => {
                    link.connection.frame_taken();
                    self.on_frame((number, role), header, body, machine, now);
                }
                Ok(None) => {
                    let missing = bytes_missing(&link.connection.input);
                    link.connection.settle(now, missing);
                    return true;
                }
                Err((code, detail)) => {
                    self.refuse_link(number, code, &detail, Some(machine), now);
                    return true;
                }
            }
        }
    }

    pub(super) fn discard(&mut self, number: u64) {
        if let Some(link) = self.links.get_mut(number) {
            link.connection.discard_input();
        }
    }

    /// The other side sends no more bytes. A client may still read its replies; the connection of a peer is closed.
    fn on_end(&mut self, number: u64, machine: &Machine, now: Time) {
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        link.ended = true;
        self.process_input(number, machine, now);
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        let has_rest = !link.paused && !link.connection.input.is_empty();
        let has_words = link.connection.output_len() > 0;
        let stays = match &link.protocol {
            Protocol::Frames(state) => state.role() == Role::Client && !link.is_over(),
            Protocol::Debug(_) | Protocol::Redis(_) => !link.is_over(),
            Protocol::Http {
                stage: HttpStage::Waiting { .. },
                ..
            } => true,
            Protocol::Http { .. } | Protocol::Closing { .. } => has_words,
        };
        if has_rest && matches!(link.protocol, Protocol::Frames(_)) {
            self.count_error(
                number,
                None,
                ErrorCode::BadBody,
                "the connection ended within a frame",
                now,
            );
            self.discard(number);
        }
        if !stays {
            self.close(number, "closed by the other side", now);
        }
    }

    /// Text or TLS arrived instead of frames. The reply waits for the first line, which shows whether it is HTTP.
    fn on_foreign_input(&mut self, number: u64, now: Time) {
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        let input = &link.connection.input[..];
        let line = input.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let is_whole = line.len() < input.len() || line.len() > FOREIGN_LINE_BYTES_MAX || link.ended;
        if !is_whole && !first_line::is_tls(line) {
            return link.connection.settle(now, 0); // until the deadline of HELLO
        }
        let foreign = first_line::foreign(line).unwrap_or(Foreign::Other);
        self.refuse_foreign(number, foreign, now);
    }

    /// Explains what this port is, in the protocol of the other side, and closes the connection.
    pub(super) fn refuse_foreign(&mut self, number: u64, foreign: Foreign, now: Time) {
        let Some(link) = self.links.get(number) else { return };
        let (remote, node) = (link.connection.remote(), self.config.node.0);
        let is_debug = matches!(link.protocol, Protocol::Debug(_));
        let port = match &self.config.debug {
            _ if is_debug => {
                format!("this is the debug port of synod node {node}; it takes lines of text, such as: help")
            }
            super::DebugListen::At(address) => {
                format!("this is the binary port of synod node {node}; the debug port for text is {address}")
            }
            super::DebugListen::Off => {
                format!("this is the binary port of synod node {node}; the debug port for text is off")
            }
        };
        let (what, words) = match foreign {
            Foreign::Tls => (
                "TLS",
                format!("ERR no_tls {port}; it speaks no TLS: start it with --tls-cert, --tls-key and --tls-ca\n"),
            ),
            Foreign::Http { is_head } => ("HTTP", Response::bad_request(&port).encode(is_head)),
            Foreign::Other if is_debug => ("something else", format!("ERR unknown_command {port}\n")),
            Foreign::Other => ("text", format!("ERR binary_port {port}\n")),
        };
        self.metrics.text += 1;
        let which = if is_debug { "debug" } else { "binary" };
        self.log_limited("text", now, &format!("{remote}: {what} on the {which} port"));
        self.close_after(number, Bytes::from(words), now);
    }

    /// Processes a frame that the role of the connection permits.
    fn on_frame(&mut self, (number, role): (u64, Role), header: Header, body: Bytes, machine: &Machine, now: Time) {
        let frame = match frame::decode(header, body) {
            Ok(frame) => frame,
            Err(error) => {
                let detail = format!("{:?}: {error}", header.frame_type);
                return self.refuse_link(number, error.code(), &detail, Some(machine), now);
            }
        };
        self.metrics.frame_in(frame.name());
        if role == Role::Client
            && let Err(denied) = self.judge(number, rights::of_frame(&frame))
        {
            return self.refuse_link(number, ErrorCode::NotAllowed, &denied.0, None, now);
        }
        match frame {
            Frame::Ping { nonce } => self.push_frame(number, 0, &Frame::Pong { nonce }),
            Frame::Pong { .. } => self.on_pong(number),
            Frame::Error { code, detail } => self.on_error_frame(number, code, &detail, now),
            Frame::Hello(hello) => self.on_hello(number, hello, machine, now),
            Frame::Request(request) => self.on_request(number, header.request_id, request, machine, now),
            Frame::Transfer(Transfer::Ask { slot, offset, length }) if role == Role::Client => {
                self.inputs.push(TurnInput::Transfer {
                    from: Remote::Client(number),
                    transfer: Transfer::Ask { slot, offset, length },
                });
            }
            Frame::Paxos(_)
            | Frame::Roster { .. }
            | Frame::Progress(_)
            | Frame::Transfer(_)
            | Frame::Forward { .. }
            | Frame::ForwardReply(_) => {
                self.on_peer_frame((number, role), header.request_id, frame, now);
            }
            Frame::Debug { line } => self.on_debug(number, header.request_id, &line, machine, now),
            Frame::DebugReply { text } => {
                if let Some(peer) = role.peer() {
                    self.on_debug_reply(peer, header.request_id, text);
                }
            }
            // No role permits it.
            Frame::Reply(_) => {}
        }
    }

    fn on_pong(&mut self, number: u64) {
        if let Some(Protocol::Frames(state)) = self.links.get_mut(number).map(|link| &mut link.protocol) {
            state.on_pong();
        }
    }

    fn on_error_frame(&mut self, number: u64, code: ErrorCode, detail: &str, now: Time) {
        let Some(link) = self.links.get(number) else { return };
        let (remote, peer) = (link.connection.remote(), link.peer());
        let who = match peer {
            Some(peer) => format!("{peer} at {remote}"),
            None => remote.to_string(),
        };
        if peer.is_none_or(|peer| self.log_limiter.allow_repeat(code.name(), peer, now)) {
            // Text from outside is quoted in the log.
            let line = format!("{who} refuses this node's connection: {code}: {detail:?}");
            self.log_limited("refused_by", now, &line);
        }
        self.close(number, "refused by the other side", now);
    }

    fn on_request(&mut self, number: u64, request_id: u64, request: Request, machine: &Machine, now: Time) {
        let id = RequestId {
            connection: number,
            request: request_id,
        };
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        let waited = link.unread.waited();
        if link.in_flight.contains(request_id) {
            let detail = format!("request id {request_id} is in flight already");
            return self.refuse_link(number, ErrorCode::NotAllowed, &detail, None, now);
        }
        if let Err(denied) = self.judge_request(number, &request.op) {
            return self.forbid(id, &request.op, denied, now);
        }
        let Some(link) = self.links.get_mut(number) else {
            return;
        };
        // Their replies are not counted as replies to requests in flight.
        if let RequestOp::Watch { .. } | RequestOp::Unwatch { .. } = request.op {
            link.has_watched = true;
            self.note_request(number, request_id, &request, now);
            return self.inputs.push(Input::Client { id, request }.into());
        }
        let is_alone = link.in_flight.is_empty();
        let room = self.room_for_answer(&request, is_alone, machine);
        if let Some(link) = self.links.get_mut(number) {
            let arrival = Arrival {
                kind: RequestKind::of(&request.op),
                at: now - waited,
            };
            link.in_flight
                .insert(request_id, room.unwrap_or(ANSWER_HEAD_BYTES), arrival);
            self.budget.count(link);
        }
        self.note_request(number, request_id, &request, now - waited);
        if matches!(request.op, RequestOp::Status) {
            return self.answer(
                id,
                status_reply(machine, self.status_json(number, machine, now).to_string()),
                now,
            );
        }
        if waited > QUEUE_WAIT_MAX || room.is_none() {
            // The request was not begun, so the client may repeat it. After a long wait its deadline is near, and
            // requests of other clients are more likely to be in time.
            let (outcome, leader) = (busy_for(waited), machine.leader_hint());
            return self.answer(id, Reply { outcome, leader }, now);
        }
        self.inputs.push(Input::Client { id, request }.into());
    }

    fn on_peer_frame(&mut self, (number, role): (u64, Role), request_id: u64, frame: Frame, now: Time) {
        let Some(from) = role.peer() else { return };
        let mut summary = FrameSummary {
            place: self.place_of(number, Connection::last_frame_in),
            ..FrameSummary::of(&frame, request_id)
        };
        // The exact time: other frames of this turn have arrived since the poll.
        let at = self.time();
        let delivery = self.faults.on_receive(now, from);
        if delivery == Delivery::Drop {
            self.metrics.frame_dropped(summary.name);
            return self.event_log.push(at, Event::Dropped(from, summary, "fault"));
        }
        if let Delivery::Delay(span) = delivery {
            summary.delayed = span;
        }
        self.event_log.push(at, Event::Received(from, summary));
        let Some(input) = role.peer_input(request_id, frame) else {
            return;
        };
        match delivery {
            Delivery::Delay(span) => self.delayed.hold_input(now + span, input),
            Delivery::Pass | Delivery::Drop => self.inputs.push(input),
        }
    }
}

/// Whether a connection begins with another protocol: no frame has such first bytes.
pub(super) fn is_no_frame(first: &[u8]) -> bool {
    first_line::is_tls(first) || frame::looks_like_text(first)
}

fn status_reply(machine: &Machine, json: String) -> Reply {
    Reply {
        outcome: Outcome::Done(Served::Status(json)),
        leader: machine.leader_hint(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_a_frame_is_known_once_its_length_is() {
        assert_eq!(bytes_missing(&[0, 0, 0]), 0);
        assert_eq!(bytes_missing(&[0, 0, 0, 20]), 24);
        assert_eq!(bytes_missing(&[0, 0, 0, 20, 9, 9]), 22);
    }
}
