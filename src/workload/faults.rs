//! Sends the faults of a script to the nodes while the load continues.
//!
//! Each conversation has its own thread, because a node may be paused or gone, and the event loop of the clients must
//! not block.

use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;
use synod_client::Security;
use synod_client::probe::{DebugError, Survey};
use synod_command::FaultCommand;
use synod_paxos::NodeId;

/// Timeout for each step of a conversation.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a fault command.
#[derive(Debug)]
pub(super) struct Reply {
    /// The client step that is waiting for this reply.
    pub(super) worker: usize,
    /// Whether the command succeeded, or why not.
    pub(super) outcome: Result<(), String>,
}

/// The requests in progress.
#[derive(Debug)]
pub(super) struct FaultRequests {
    security: Security,
    sender: Sender<Reply>,
    receiver: Receiver<Reply>,
    open: usize,
}

impl FaultRequests {
    pub(super) fn new(security: Security) -> FaultRequests {
        let (sender, receiver) = mpsc::channel();
        FaultRequests { security, sender, receiver, open: 0 }
    }

    /// Whether a reply is outstanding.
    pub(super) fn is_open(&self) -> bool {
        self.open > 0
    }

    /// Sends a command to a node.
    pub(super) fn begin(
        &mut self,
        worker: usize,
        node: NodeId,
        fault: FaultCommand,
        endpoints: &[String],
    ) -> io::Result<()> {
        let sender = self.sender.clone();
        let (endpoints, security) = (endpoints.to_vec(), self.security.clone());
        thread::Builder::new().name("debug port".into()).spawn(move || {
            let outcome = inject(&endpoints, node, &fault, &security);
            // The run may have ended meanwhile, and the receiver with it.
            let _ = sender.send(Reply { worker, outcome });
        })?;
        self.open += 1;
        Ok(())
    }

    /// Returns a reply if one has arrived.
    pub(super) fn next(&mut self) -> Option<Reply> {
        let reply = self.receiver.try_recv().ok()?;
        self.open -= 1;
        Some(reply)
    }
}

fn inject(endpoints: &[String], node: NodeId, fault: &FaultCommand, security: &Security) -> Result<(), String> {
    let port = Survey::find(endpoints, node, STEP_TIMEOUT, security).map_err(|error| error.to_string())?;
    match port.and_then(|mut port| port.json(&fault.to_string())) {
        Ok(_) => Ok(()),
        // A node that crashes on command cannot reply.
        Err(error) if *fault == FaultCommand::Crash && is_down(&error) => Ok(()),
        Err(error) => Err(format!("`{fault}`: {error}")),
    }
}

fn is_down(error: &DebugError) -> bool {
    error.has_node_ended()
        || matches!(error, DebugError::NotSent { error, .. } if error.kind == ErrorKind::ConnectionRefused)
}
