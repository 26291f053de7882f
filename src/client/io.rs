//! Inputs and effects of a [`ClientMachine`](super::ClientMachine).

use super::outcome::End;
use super::write_id::WriteId;
use synod_paxos::time::Time;
use synod_proto::wire::{Frame, RequestOp};

/// An event for the machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A new operation of the caller.
    Submit {
        /// The caller's name for the operation.
        token: u64,
        /// The operation.
        op: RequestOp,
        /// The operation ends at this time at the latest.
        deadline: Time,
    },
    /// Decides a write whose outcome is unknown. Ends with its answer, or with [`Answer::Never`](synod_proto::kv::Answer).
    Settle {
        /// The caller's name for the operation.
        token: u64,
        /// The write.
        write: WriteId,
        /// The operation ends at this time at the latest.
        deadline: Time,
    },
    /// Ends a watch. No effect follows for it.
    Unwatch {
        /// The caller's name for the operation.
        token: u64,
    },
    /// The dial of an endpoint succeeded.
    Connected {
        /// The endpoint.
        endpoint: usize,
    },
    /// The dial of an endpoint failed.
    Refused {
        /// The endpoint.
        endpoint: usize,
        /// A description.
        detail: String,
    },
    /// An open connection closed.
    Lost {
        /// The endpoint.
        endpoint: usize,
        /// A description.
        detail: String,
    },
    /// The received bytes are no frame of the protocol. The machine closes the connection.
    Garbled {
        /// The endpoint.
        endpoint: usize,
        /// A description.
        detail: String,
    },
    /// A whole frame was received.
    Frame {
        /// The sender.
        endpoint: usize,
        /// The request id in the frame's header.
        request_id: u64,
        /// The content of the frame.
        frame: Frame,
    },
    /// The time of [`ClientMachine::deadline`](super::ClientMachine::deadline) has come.
    Deadline,
    /// The caller submits no more operations. The machine finishes the open ones, then closes the
    /// connections.
    Close {
        /// Open operations end at this time at the latest.
        deadline: Time,
    },
}

/// An action for the caller of the machine, to be carried out in order and at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Dial an endpoint. Its address is [`ClientMachine::address`](super::ClientMachine::address).
    Connect {
        /// The endpoint.
        endpoint: usize,
    },
    /// Send a frame on the connection to an endpoint.
    Send {
        /// The receiver.
        endpoint: usize,
        /// The request id for the frame's header.
        request_id: u64,
        /// The content of the frame.
        frame: Frame,
    },
    /// Close the connection to an endpoint, or end its dial. Later events of that connection must not be passed to the
    /// machine.
    Close {
        /// The endpoint.
        endpoint: usize,
    },
    /// An operation ended.
    Finished {
        /// The caller's name for the operation.
        token: u64,
        /// The outcome.
        end: End,
    },
    /// The machine has finished everything that [`Input::Close`] asked for.
    Closed,
}
