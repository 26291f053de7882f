//! The interface that a client protocol implements.

use crate::budget::Pressure;
use crate::client::{Client, Limits};
use crate::cluster::collector::Answer;
use crate::context::Context;
use crate::host::Node;
use crate::monitor::drops::DropCause;
use crate::port::Port;
use bytes::Bytes;
use std::any::Any;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::Reply;
use synod_proto::wire::message::ErrorCode;

/// The protocol state of one connection. It turns input into requests, and replies into output. The gateway does the
/// rest: pauses, deadlines, memory accounting and closing.
pub trait ProtocolSession: Any + Debug + Send {
    /// Takes the next request from the input.
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step;

    /// Whether [`ProtocolSession::on_input`] does nothing while the input is empty. That saves a step before each read.
    fn needs_input(&self) -> bool {
        false
    }

    /// Whether input must wait, because too much is in flight or unsent.
    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool;

    /// Whether the client still expects a reply.
    fn is_waiting(&self, client: &Client) -> bool;

    /// Whether the last request that was taken from the input is still unfinished, even though the session is not
    /// waiting for a reply. A blocked Redis command is an example.
    fn holds_request(&self) -> bool {
        false
    }

    /// The last bytes for a connection that is refused.
    fn refusal(&self, code: ErrorCode, detail: &str) -> Bytes;

    /// Handles the reply to a request that the session has admitted.
    fn on_reply(&mut self, _: &mut Context<'_>, _request: u64, _: Reply) {}

    /// A reply of this size did not fit into memory, and the session gets `busy` instead. If it retries, it should reserve
    /// this much, so that the reply is not built again until it fits.
    fn on_reply_dropped(&mut self, _bytes: usize) {}

    /// Handles one of the replies to a watch.
    fn on_changes(&mut self, _: &mut Context<'_>, _request: u64, _: Reply) {}

    /// Handles the answers to [`Context::ask_nodes`].
    fn on_answers(&mut self, _: &mut Context<'_>, _: &Node<'_>, _: BTreeMap<NodeId, Answer>) {}

    /// Handles a trace that the session has asked the joiner for.
    fn on_trace(&mut self, _: &mut Context<'_>, _trace: String) {}

    /// Something that the session follows in the shared state may have changed.
    fn on_notice(&mut self, _: &mut Context<'_>) {}

    /// Some output was written.
    fn on_written(&mut self, _: &mut Context<'_>) {}

    /// Whether the session must take a step after output is written, either for [`ProtocolSession::on_written`] or
    /// because it has quit. If not, the gateway skips that step.
    fn follows_output(&self) -> bool {
        true
    }

    /// Whether the output should wait for the next reply, so that one system call writes both.
    fn expects_reply_soon(&self, _: &Client) -> bool {
        false
    }

    /// All input was processed, and the socket has no more. Returns `false` if there is still something to do.
    fn on_idle(&mut self) -> bool {
        true
    }

    /// When [`ProtocolSession::on_deadline`] is due.
    fn deadline(&self) -> Option<Time> {
        None
    }

    /// The time of [`ProtocolSession::deadline`] has come.
    fn on_deadline(&mut self, _: &mut Context<'_>, _: &Node<'_>) {}

    /// The session ends. It may admit requests that clean up, but gets no replies.
    fn on_close(&mut self, _: &mut Context<'_>) {}

    /// The session's port has closed. It takes no further request, and quits once it owes no reply.
    fn dismiss(&mut self) {}

    /// Whether the client has quit, so that the connection closes once its output is written.
    fn has_quit(&self) -> bool {
        false
    }

    /// The limits that the gateway applies to this connection.
    fn limits(&self) -> Limits {
        Limits::TEXT
    }

    /// How much longer than other clients this one may leave its output unread. `None`: for ever.
    fn reader_patience(&self) -> Option<Duration> {
        Some(Duration::ZERO)
    }

    /// Whether the client gets messages that nothing holds back if it reads slowly. It is dropped if others need their memory.
    fn gets_pushes(&self) -> bool {
        false
    }

    /// The name that the client has given itself.
    fn client_name(&self) -> Option<&str> {
        None
    }

    /// Why the session has dropped its client. `None`: it has not.
    fn drop_cause(&self) -> Option<DropCause> {
        None
    }

    /// Bytes of values and replies in the session itself.
    fn held_bytes(&self) -> usize {
        0
    }
}

/// The result of [`ProtocolSession::on_input`].
pub enum Step {
    /// A request was taken. There may be more.
    Taken,
    /// The input holds no complete request.
    NeedsInput,
    /// The client broke the protocol: count and log that, send [`ProtocolSession::refusal`], and close.
    Refuse(ErrorCode, String),
    /// Another session continues with the same input, under the connection limit of this port.
    Become(Port, Box<dyn ProtocolSession>),
}
