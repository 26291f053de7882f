//! Commands that nodes carry out for each other: for traces, and for the page.
//!
//! A question goes to other nodes as DEBUG, each on the connection that this node has dialled, and the reply returns
//! there. Its own part a node answers by the same code, in a debug session without a connection. All limits are small,
//! and everything beyond them is refused or dropped: agreement must not notice.
//!
//! Not here: which nodes have answered ([`collector`](crate::collector)), the commands ([`debug`]).

use super::{Protocol, Server};
use crate::collector::{Answered, Purpose};
use crate::debug::{self, MachineRequest, Session, TOO_MANY_QUESTIONS, TraceForm};
use crate::http::Response;
use crate::limits::{
    DEBUG_REPLY_BEHIND_MAX_BYTES, NODE_COMMANDS_MAX, NODE_COMMANDS_PER_TURN, PAGE_COMMAND_TIMEOUT, TRACE_TIMEOUT,
};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::connections::Peer;
use synod_engine::machine::{Input, Machine, RequestId, busy_for};
use synod_gateway::access::Identity;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::frame::DEBUG_REPLY_BYTES_MAX;
use synod_proto::wire::{Frame, Reply};

/// Lowest number of a session without a connection. Connections do not get this far, and JavaScript can count it.
const FIRST_SESSION: u64 = 1 << 40;

/// The commands that this node carries out for others.
#[derive(Debug, Default)]
pub(super) struct NodeCommands {
    /// Data commands that wait for consensus. Their requests carry the number in place of a connection's.
    waiting: BTreeMap<u64, (Session, Asker)>,
    /// Number of all sessions so far.
    begun: u64,
    /// Number of commands in this turn.
    in_turn: usize,
}

/// Who gets the reply to a command.
#[derive(Clone, Copy, Debug)]
enum Asker {
    /// The question of this number, of this node.
    Own(u64),
    /// The peer at the other end of a connection, under its request id.
    Peer { connection: u64, request: u64 },
}

impl NodeCommands {
    pub(super) fn begin_turn(&mut self) {
        self.in_turn = 0;
    }

    /// When [`Server::continue_commands`] is due.
    pub(super) fn deadline(&self) -> Option<Time> {
        let sessions = self.waiting.values();
        sessions.filter_map(|(session, _)| session.deadline()).min()
    }

    fn is_full(&self) -> bool {
        self.in_turn > NODE_COMMANDS_PER_TURN || self.waiting.len() >= NODE_COMMANDS_MAX
    }
}

impl Server {
    /// Has all nodes report what happened, with at most `events` events each, for the connection `number`. False if too
    /// many questions are open.
    pub(super) fn ask_for_trace(&mut self, number: u64, events: usize, machine: &Machine, now: Time) -> bool {
        let nodes: Vec<NodeId> = self.config.members.iter().map(|member| member.node).collect();
        let asker = (number, Purpose::Trace);
        let protocol = self.links.get(number).map(|link| &link.protocol);
        let line = debug::report_command(events, matches!(protocol, Some(Protocol::Http { .. })));
        self.ask(asker, &nodes, line.as_bytes(), TRACE_TIMEOUT, machine, now)
    }

    /// Has a node carry out a command for the connection `number`. False as above.
    pub(super) fn ask_node(&mut self, number: u64, node: NodeId, line: &[u8], machine: &Machine, now: Time) -> bool {
        let asker = (number, Purpose::Command);
        self.ask(asker, &[node], line, PAGE_COMMAND_TIMEOUT, machine, now)
    }

    fn ask(
        &mut self,
        asker: (u64, Purpose),
        nodes: &[NodeId],
        line: &[u8],
        patience: Duration,
        machine: &Machine,
        now: Time,
    ) -> bool {
        let Some(question) = self.collector.begin(now, asker, nodes.iter().copied(), patience) else {
            return false;
        };
        for node in nodes.iter().copied() {
            if node == self.config.node {
                self.run_for_node(Asker::Own(question), line, machine, now);
                continue;
            }
            let peer = self.connections.peers().get(&node);
            match peer.map_or(Err("no such node"), Peer::debug_link) {
                Ok(link) => {
                    let line = Bytes::copy_from_slice(line);
                    self.push_frame(link, question, &Frame::Debug { line });
                }
                Err(reason) => self.collector.answer(question, node, Err(reason.into())),
            }
        }
        true
    }

    /// A peer asks this node to carry out a command.
    pub(super) fn on_debug(&mut self, connection: u64, request: u64, line: &[u8], machine: &Machine, now: Time) {
        self.run_for_node(Asker::Peer { connection, request }, line, machine, now);
    }

    /// A peer has replied to a question.
    pub(super) fn on_debug_reply(&mut self, peer: NodeId, question: u64, text: Bytes) {
        self.collector.answer(question, peer, Ok(text));
    }

    fn run_for_node(&mut self, asker: Asker, line: &[u8], machine: &Machine, now: Time) {
        self.commands.in_turn += 1;
        if self.commands.is_full() {
            return self.reply_to_node(asker, b"ERR busy too many commands of other nodes\n".to_vec());
        }
        let (mut session, mut identity, mut out) = (Session::default(), Identity::Nobody, Vec::new());
        let user = (&mut identity, None);
        let asked = self.run_line(&mut session, user, line, machine, now, &mut out).0;
        if out.is_empty() && asked.is_none() {
            out = b"ERR bad_request no command\n".to_vec();
        }
        self.commands.begun += 1;
        let number = FIRST_SESSION + self.commands.begun;
        self.commands.waiting.insert(number, (session, asker));
        self.after_command(number, asked, out, now);
    }

    /// Sends the next request of a session without a connection, or ends the session with its output.
    fn after_command(&mut self, number: u64, asked: MachineRequest, out: Vec<u8>, now: Time) {
        if let Some((request, content)) = asked {
            let id = RequestId {
                connection: number,
                request,
            };
            self.note_request(number, request, &content, now);
            return match self.room_for_text(&content) {
                Some(_) => self.inputs.push(Input::Client { id, request: content }.into()),
                None => {
                    let (outcome, leader) = (busy_for(Duration::ZERO), None);
                    self.answer_command(id, &Reply { outcome, leader }, now);
                }
            };
        }
        let is_waiting = |(session, _): &(Session, Asker)| session.is_waiting();
        if self.commands.waiting.get(&number).is_none_or(is_waiting) {
            return;
        }
        let Some((mut session, asker)) = self.commands.waiting.remove(&number) else {
            return;
        };
        if let Some((request, content)) = session.close(self.config.request_timeout) {
            let id = RequestId {
                connection: number,
                request,
            };
            self.inputs.push(Input::Client { id, request: content }.into());
        }
        self.reply_to_node(asker, out);
    }

    /// Handles the reply to a request of a session without a connection. False if there is no such session.
    pub(super) fn answer_command(&mut self, id: RequestId, reply: &Reply, now: Time) -> bool {
        let Some((session, _)) = self.commands.waiting.get_mut(&id.connection) else {
            return false;
        };
        let mut out = Vec::new();
        let asked = debug::answer(session, now, id.request, reply, &mut out);
        self.after_command(id.connection, asked, out, now);
        true
    }

    /// Continues the commands and ends the questions that are due.
    pub(super) fn continue_commands(&mut self, machine: &Machine, now: Time) {
        while let Some((number, (session, _))) = self
            .commands
            .waiting
            .iter_mut()
            .find(|(_, (session, _))| session.deadline().is_some_and(|due| due <= now))
        {
            let (number, mut out) = (*number, Vec::new());
            let asked = debug::on_deadline(session, machine, now, &mut out);
            self.after_command(number, asked, out, now);
        }
        if let Some((number, trace)) = self.joiner.step(self.config.node) {
            self.deliver_trace(number, Ok(&trace), now);
        }
        while let Some(answered) = self.collector.take(now) {
            self.deliver_answers(answered, machine, now);
        }
    }

    fn reply_to_node(&mut self, asker: Asker, mut out: Vec<u8>) {
        if out.len() > DEBUG_REPLY_BYTES_MAX {
            out = b"ERR too_large the reply has more than 1 MiB\n".to_vec();
        }
        let text = Bytes::from(out);
        match asker {
            Asker::Own(question) => self.collector.answer(question, self.config.node, Ok(text)),
            Asker::Peer { connection, request } => {
                let link = self.links.get(connection);
                if link.is_some_and(|link| link.connection.output_len() <= DEBUG_REPLY_BEHIND_MAX_BYTES) {
                    self.push_frame(connection, request, &Frame::DebugReply { text });
                }
            }
        }
    }

    fn deliver_answers(&mut self, answered: Answered, machine: &Machine, now: Time) {
        let number = answered.connection;
        match (
            answered.purpose,
            self.links.get_mut(number).map(|link| &mut link.protocol),
        ) {
            (Purpose::Trace, Some(Protocol::Debug(session))) => {
                let mut out = Vec::new();
                match debug::show_reports(session, &answered.answers, &mut out) {
                    true => self.end_waiting(number, out),
                    false => self.join(answered, TraceForm::Text, now),
                }
            }
            (Purpose::Trace, Some(Protocol::Http { .. })) => {
                let form = self.page_form(machine, now);
                self.join(answered, form, now);
            }
            (Purpose::Command, Some(Protocol::Http { .. })) => self.finish_command(number, &answered.answers, now),
            _ => {}
        }
    }

    fn join(&mut self, answered: Answered, form: TraceForm, now: Time) {
        let number = answered.connection;
        if !self.joiner.begin(number, answered.answers, form) {
            self.deliver_trace(number, Err(TOO_MANY_QUESTIONS), now);
        }
    }

    /// Sends a trace, or the reason why there is none, to the connection that waits for it.
    pub(super) fn deliver_trace(&mut self, number: u64, trace: Result<&str, &str>, now: Time) {
        match self.links.get_mut(number).map(|link| &mut link.protocol) {
            Some(Protocol::Debug(session)) => {
                let mut out = Vec::new();
                debug::show_trace(session, trace, &mut out);
                self.end_waiting(number, out);
            }
            Some(Protocol::Http { .. }) => {
                let response = match trace {
                    Ok(trace) => Response::json(trace.to_string()),
                    Err(reason) => Response::unavailable(reason),
                };
                self.finish_http(number, response, now);
            }
            _ => {}
        }
    }

    /// Sends the output of a command for which a debug session has waited. The session takes further lines.
    fn end_waiting(&mut self, number: u64, out: Vec<u8>) {
        self.push_bytes(number, out.into());
        self.resume(number);
        self.arm(number);
    }
}
