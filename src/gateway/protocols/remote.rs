//! One command of the debug port that this node runs for another node, or for its own web UI. The sender has authorized
//! it. The session has no socket, and ends with the reply.

use super::debug::Interpreter;
use crate::budget::Pressure;
use crate::client::Client;
use crate::cluster::collector::Answer;
use crate::context::Context;
use crate::host::{Action, Node};
use crate::limits::{NODE_COMMANDS_MAX, NODE_COMMANDS_PER_TURN};
use crate::session::{ProtocolSession, Step};
use crate::shared::Shared;
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::frame::DEBUG_REPLY_BYTES_MAX;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Reply};

/// Who gets the reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Requester {
    /// This node's question with this number.
    Own(u64),
    /// The peer at the other end of a connection, under its request id.
    Peer { connection: u64, request: u64 },
}

#[derive(Debug)]
struct RemoteCommand {
    interpreter: Interpreter,
    /// `None`: the reply was sent.
    requester: Option<Requester>,
}

/// The session for a command, whose line is its input. `None`: there are too many, and the requester was told so.
pub(crate) fn open_command(shared: &mut Shared, requester: Requester) -> Option<Box<dyn ProtocolSession>> {
    let queries = &mut shared.queries;
    queries.commands_in_turn += 1;
    if queries.commands_in_turn > NODE_COMMANDS_PER_TURN || queries.commands_running >= NODE_COMMANDS_MAX {
        answer(shared, requester, "ERR busy too many commands from other nodes\n".into());
        return None;
    }
    queries.commands_begun += 1;
    queries.commands_running += 1;
    Some(Box::new(RemoteCommand { interpreter: Interpreter::default(), requester: Some(requester) }))
}

fn answer(shared: &mut Shared, requester: Requester, text: Bytes) {
    match requester {
        Requester::Own(question) => shared.queries.collector.answer(question, shared.config.node, Ok(text)),
        Requester::Peer { connection, request } => {
            let frame = Box::new(Frame::DebugReply { text });
            shared.actions.push(Action::Send(connection, request, frame));
        }
    }
}

impl RemoteCommand {
    /// Sends the output once the command has ended.
    fn answer_if_done(&mut self, context: &mut Context<'_>) {
        let Some(requester) = self.requester.take_if(|_| !self.interpreter.is_waiting()) else {
            return;
        };
        let text = match std::mem::take(&mut self.interpreter.out) {
            out if out.is_empty() => "ERR bad_request no command\n".into(),
            out if out.len() > DEBUG_REPLY_BYTES_MAX => "ERR too_large the reply has more than 1 MiB\n".into(),
            out => out.into(),
        };
        answer(context.shared, requester, text);
    }
}

impl ProtocolSession for RemoteCommand {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        let line = std::mem::take(&mut context.client.buffers.input);
        self.interpreter.execute(context, node, &line);
        self.answer_if_done(context);
        Step::NeedsInput
    }

    fn must_pause(&self, _: &Client, _: Pressure) -> bool {
        false
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.requester.is_some()
    }

    fn refusal(&self, _: ErrorCode, _: &str) -> Bytes {
        Bytes::new()
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        self.interpreter.on_reply(context, request, reply);
        self.answer_if_done(context);
    }

    fn on_answers(&mut self, context: &mut Context<'_>, _: &Node<'_>, answers: BTreeMap<NodeId, Answer>) {
        self.interpreter.on_answers(context, answers);
        self.answer_if_done(context);
    }

    fn on_trace(&mut self, context: &mut Context<'_>, trace: String) {
        self.interpreter.show_trace(Ok(&trace));
        self.answer_if_done(context);
    }

    fn deadline(&self) -> Option<Time> {
        self.interpreter.deadline()
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        self.interpreter.on_deadline(context, node);
        self.answer_if_done(context);
    }

    fn on_close(&mut self, context: &mut Context<'_>) {
        if let Some(requester) = self.requester.take() {
            let text = "ERR no_answer the users have changed while the command ran, and it may have had its effect\n";
            answer(context.shared, requester, text.into());
        }
        context.shared.queries.commands_running -= 1;
        self.interpreter.close(context);
    }

    fn has_quit(&self) -> bool {
        self.requester.is_none()
    }
}
