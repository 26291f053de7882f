//! Reading sockets. A client's bytes go to the gateway; a peer's become frames, and those become inputs.

use super::Server;
use crate::connection::Fill;
use crate::limits::{PEER_READ_BUDGET_BYTES, READ_CHUNK_BYTES};
use bytes::Bytes;
use synod_engine::connections::Role;
use synod_engine::event::{Event, FrameSummary};
use synod_engine::machine::Machine;
use synod_gateway::faults::Delivery;
use synod_gateway::first_line::{self, Foreign};
use synod_gateway::limits::SMALL_READ_BYTES;
use synod_paxos::time::Time;
use synod_proto::wire::Frame;
use synod_proto::wire::frame::{self, Header, bytes_missing};
use synod_proto::wire::message::ErrorCode;
use synod_redis_front::RedisFront;

impl Server {
    /// Reads a connection until it would block or its allowance for the turn is used up, and processes its input.
    pub(super) fn serve(&mut self, number: u64, machine: &Machine, now: Time) {
        if self.connected(number, machine, now) && self.is_secured(number, machine, now) {
            self.read(number, machine, now);
        }

        match self.links.get_mut(number) {
            Some(link) if link.peer_side.is_none() => self.gateway.on_read(number, link.connection.may_read(), now),
            Some(link) => {
                link.count(self.gateway.budget());
                self.arm(number);
            }
            None => {}
        }
        self.carry_out_actions();
    }

    /// Alternates between processing the input and reading more, within the connection's allowance for this turn.
    fn read(&mut self, number: u64, machine: &Machine, now: Time) {
        let mut allowance = None;
        // Bytes that were read before a pause come first.
        while self.process_input(number, machine, now)
            && let Some(link) = self.links.get_mut(number).filter(|link| link.connection.may_read())
            && let Some(left) = allowance.or_else(|| match link.role() {
                None => self.gateway.read_allowance(number),
                Some(Role::Fresh) => Some(SMALL_READ_BYTES),
                Some(_) => Some(PEER_READ_BUDGET_BYTES),
            })
        {
            let is_peer = link.peer_side.is_some();
            let (connection, buffers) = match link.io(number, &mut self.gateway) {
                Some(io) if left > 0 => io,
                _ => {
                    self.ready.note(number);
                    break;
                }
            };

            // A queued request keeps its whole input buffer alive, so a long frame should get a buffer of exactly its
            // size. The first read is therefore short, to learn the frame's length. Later reads stop at the frame's
            // end, because reading past it would double the buffer.
            let bytes = match buffers.missing() {
                0 if is_peer => left.min(READ_CHUNK_BYTES),
                0 => left,
                missing => left.min(missing),
            };

            let (count, fill) = connection.fill(buffers, now, bytes, &mut self.scratch);
            self.gateway.monitor().metrics.bytes_in += count as u64;
            allowance = Some(left.saturating_sub(count));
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
    }

    /// Processes the input. Returns whether the connection may be read further now.
    fn process_input(&mut self, number: u64, machine: &Machine, now: Time) -> bool {
        while let Some(link) = self.links.get_mut(number) {
            let Some(side) = &mut link.peer_side else {
                return self.with_node(machine, |gateway, node| gateway.process(number, node, now));
            };
            let role = side.state.role();
            let buffers = &mut side.buffers;

            if role == Role::Fresh && first_line::asks_for_channel(&buffers.input) {
                self.on_channel_request(number, now);
                continue;
            }
            if role == Role::Fresh && first_line::is_no_frame(&buffers.input) {
                let Some(foreign) = first_line::foreign_on_binary_port(&buffers.input, false) else {
                    return true; // wait for more bytes, until the deadline for HELLO
                };
                self.refuse_foreign(number, foreign, now);
                continue;
            }

            match role.next_frame(&mut buffers.input) {
                Ok(Some((header, body))) => {
                    buffers.frame_taken();
                    side.frames_in += 1;
                    self.on_frame(number, role, header, body, machine, now);
                }
                Ok(None) => {
                    buffers.end_read(now, bytes_missing(&buffers.input));
                    return true;
                }
                Err((code, detail)) => self.refuse_link(number, code, &detail, Some(machine), now),
            }
        }
        false
    }

    /// The other side sends no more bytes. A client may still read its replies; the connection of a peer is closed.
    fn on_end(&mut self, number: u64, machine: &Machine, now: Time) {
        if self.links.get(number).is_some_and(|link| link.peer_side.is_some()) {
            self.process_input(number, machine, now);
        }
        if let Some(foreign) = self.unfinished_foreign(number) {
            self.refuse_foreign(number, foreign, now);
        }

        let Some(side) = self.links.get(number).and_then(|link| link.peer_side.as_ref()) else {
            return self.gateway.on_input_ended(number);
        };
        if !side.buffers.input.is_empty() {
            self.count_error(number, None, ErrorCode::BadBody, "the connection ended in the middle of a frame", now);
        }
        self.close(number, "closed by the other side", now);
    }

    /// The protocol of a connection that has begun a line of text instead of a HELLO, and will not complete it.
    pub(super) fn unfinished_foreign(&self, number: u64) -> Option<Foreign> {
        let side = self.links.get(number)?.peer_side.as_ref()?;
        let is_foreign = side.state.role() == Role::Fresh && first_line::is_no_frame(&side.buffers.input);
        is_foreign.then(|| first_line::foreign_on_binary_port(&side.buffers.input, true))?
    }

    /// Text or TLS arrived instead of a HELLO.
    pub(super) fn refuse_foreign(&mut self, number: u64, foreign: Foreign, now: Time) {
        if let Some(connection) = self.detach(number, "refused", now) {
            self.gateway.dismiss_foreign(connection, foreign, now);
        }
    }

    /// Processes a frame that the role of the connection permits.
    fn on_frame(&mut self, number: u64, role: Role, header: Header, body: Bytes, machine: &Machine, now: Time) {
        let frame = match frame::decode(header, body) {
            Ok(frame) => frame,
            Err(error) => {
                let detail = format!("{:?}: {error}", header.frame_type);
                return self.refuse_link(number, error.code(), &detail, Some(machine), now);
            }
        };

        self.gateway.monitor().metrics.frame_in(frame.name());
        match frame {
            Frame::Ping { nonce } => match role {
                Role::From(peer) => self.send_probe(number, peer, Frame::Pong { nonce }),
                _ => self.push_frame(number, 0, &Frame::Pong { nonce }),
            },
            Frame::Pong { .. } => {
                let state = self.links.get_mut(number).and_then(|link| link.state());
                if let Some(state) = state {
                    state.on_pong();
                }
                self.inputs.extend(role.peer_input(0, frame));
            }
            Frame::Error { code, detail } => self.on_error_frame(number, code, &detail, now),
            Frame::Hello(hello) => self.on_hello(number, hello, machine, now),
            Frame::Paxos(_)
            | Frame::Roster { .. }
            | Frame::Progress(_)
            | Frame::FreeMemory { .. }
            | Frame::Transfer(_)
            | Frame::Forward { .. }
            | Frame::ForwardReply(_) => self.on_peer_frame(number, role, header.request_id, frame, now),
            Frame::Debug { line, users_slot } => {
                self.with_node(machine, |gateway, node| {
                    gateway.on_peer_command(number, header.request_id, &line, users_slot, node, now)
                });
            }
            Frame::Subscribers(report) => {
                if let Some(peer) = role.peer() {
                    self.gateway.front::<RedisFront>().on_peer_subscribers(peer, *report, now);
                }
            }
            Frame::DebugReply { text } => {
                if let Some(peer) = role.peer() {
                    self.gateway.on_peer_answer(peer, header.request_id, text);
                }
            }
            Frame::Reply(reply) => {
                let action = self.connections.on_probe_reply(number, reply);
                self.carry_out(action, now);
            }
            // No role of a peer permits a request.
            Frame::Request(_) => {}
        }
    }

    fn on_error_frame(&mut self, number: u64, code: ErrorCode, detail: &str, now: Time) {
        if let Some(who) = self.name_for_log(number, None, code, now) {
            // Text from outside is quoted in the log.
            let line = format!("{who} refuses this node's connection: {code}: {detail:?}");
            self.gateway.monitor().warn("refused_by", now, &line);
        }
        self.close(number, "refused by the other side", now);
    }

    /// Logs a peer's frame, and makes it an input of the turn, unless an injected fault drops or delays it.
    fn on_peer_frame(&mut self, number: u64, role: Role, request_id: u64, frame: Frame, now: Time) {
        let Some(from) = role.peer() else { return };
        let mut summary = FrameSummary {
            place: self.place_of(number, |side| side.frames_in),
            ..FrameSummary::of(&frame, request_id)
        };
        // Read the clock again for the event log, because this frame may have arrived after the poll.
        let at = self.time();

        let delivery = self.gateway.faults().on_receive(now, from);
        if delivery == Delivery::Drop {
            return self.drop_frame(at, from, summary, "fault");
        }
        if let Delivery::Delay(span) = delivery {
            summary.delayed = span;
        }
        self.gateway.monitor().event_log.push(at, Event::Received(from, summary));

        let Some(input) = role.peer_input(request_id, frame) else {
            return;
        };
        match delivery {
            Delivery::Delay(span) => self.delayed.hold_input(now + span, input),
            Delivery::Pass | Delivery::Drop => self.inputs.push(input),
        }
    }
}
