//! Sends the faults of a script to the nodes, and finds their leader, while the load continues.
//!
//! Each conversation has its own thread, because a node may be paused or gone, and the event loop of the clients must
//! not block.

use super::plan::Action;
use std::io::{self, ErrorKind};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};
use synod_client::Security;
use synod_client::probe::{DebugError, NodeStatus, PROBE_TIMEOUT, Survey};
use synod_command::FaultCommand;
use synod_paxos::NodeId;

/// Timeout for each step of a conversation.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a step that names `leader` waits for an election, and how often it asks the nodes.
const LEADER_TIMEOUT: Duration = Duration::from_secs(20);
const LEADER_INTERVAL: Duration = Duration::from_millis(50);

/// The result of a request. `worker` is the client step that is waiting for it.
#[derive(Debug)]
pub(super) enum Reply {
    /// The step has succeeded or failed.
    Ended { worker: usize, outcome: Result<(), String> },
    /// The leader that `action` names was found.
    Leader { worker: usize, leader: NodeId, action: Box<Action> },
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
        self.spawn(endpoints, move |endpoints, security| Reply::Ended {
            worker,
            outcome: inject(endpoints, node, &fault, security),
        })
    }

    /// Looks for the leader that `action` names.
    pub(super) fn find_leader(&mut self, worker: usize, action: Action, endpoints: &[String]) -> io::Result<()> {
        self.spawn(endpoints, move |endpoints, security| match wait_for_leader(endpoints, security) {
            Ok(leader) => Reply::Leader { worker, leader, action: Box::new(action) },
            Err(error) => Reply::Ended { worker, outcome: Err(error.to_string()) },
        })
    }

    fn spawn(
        &mut self,
        endpoints: &[String],
        request: impl FnOnce(&[String], &Security) -> Reply + Send + 'static,
    ) -> io::Result<()> {
        let sender = self.sender.clone();
        let endpoints = endpoints.to_vec();
        let security = self.security.clone();
        thread::Builder::new().name("debug port".into()).spawn(move || {
            // The run may have ended meanwhile, and the receiver with it.
            let _ = sender.send(request(&endpoints, &security));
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

fn wait_for_leader(endpoints: &[String], security: &Security) -> io::Result<NodeId> {
    #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
    let began = Instant::now();

    while began.elapsed() < LEADER_TIMEOUT {
        let answers = Survey::begin(endpoints, PROBE_TIMEOUT, security)?.statuses()?;
        let statuses = answers.iter().filter(|node| node.stray.is_none()).flat_map(NodeStatus::view);
        let mut leaders = statuses.filter(|status| status.is_leader() && status.has_quorum);

        // A deposed leader may claim its role for a moment, beside its successor.
        if let Some(leader) = leaders.next()
            && leaders.all(|other| other.id == leader.id)
        {
            return Ok(NodeId(leader.id));
        }

        thread::sleep(LEADER_INTERVAL);
    }

    Err(io::Error::other(format!("no leader was found within {LEADER_TIMEOUT:?}; is a majority of the nodes up?")))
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
