//! Sends the faults of a script to the nodes' debug ports while the load continues.
//!
//! Each conversation has its own thread, because a node may be paused or gone, and the event loop of the clients must
//! not block.

use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;
use synod_client::Security;
use synod_client::probe::{DebugAddress, DebugError, DebugPort};
use synod_gateway::command::FaultCommand;
use synod_paxos::NodeId;

/// Timeout for each step of a conversation.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of a command that was sent to a debug port.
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
        FaultRequests {
            security,
            sender,
            receiver,
            open: 0,
        }
    }

    /// Whether a reply is outstanding.
    pub(super) fn is_open(&self) -> bool {
        self.open > 0
    }

    /// Sends a command to a node's debug port. `known`: its address, if the clients have learned it from the node.
    ///
    /// # Errors
    /// The operating system refuses another thread.
    pub(super) fn begin(
        &mut self,
        worker: usize,
        node: NodeId,
        fault: FaultCommand,
        known: Option<String>,
        endpoints: &[String],
    ) -> io::Result<()> {
        let sender = self.sender.clone();
        let known = known.and_then(|announced| DebugAddress::known(node, &announced, endpoints));
        let (endpoints, security) = (endpoints.to_vec(), self.security.clone());
        thread::Builder::new().name("debug port".into()).spawn(move || {
            let outcome = match known.map_or_else(|| DebugAddress::find(&endpoints, node, STEP_TIMEOUT, &security), Ok)
            {
                Ok(address) => inject(&address, &fault, &security),
                Err(error) => Err(error.to_string()),
            };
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

fn inject(address: &DebugAddress, fault: &FaultCommand, security: &Security) -> Result<(), String> {
    let talk = || {
        let mut port = DebugPort::open(address, STEP_TIMEOUT, security)?;
        port.json(&fault.to_string())
    };
    match talk() {
        Ok(_) => Ok(()),
        // A node that crashes on command cannot reply.
        Err(DebugError::NotSent { .. } | DebugError::NoReply { .. }) if *fault == FaultCommand::Crash => Ok(()),
        Err(error @ DebugError::Refused { .. }) => Err(format!("node {}: {error}", address.node().0)),
        Err(error) => Err(format!("`{fault}`: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    fn reply_of(answer: &'static str, line: &str) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut fault_requests = FaultRequests::new(Security::default());
        let words = synod_gateway::command::split_line(line.as_bytes()).unwrap();
        let fault = FaultCommand::from_words(&words[1..]).unwrap();
        fault_requests
            .begin(3, NodeId(2), fault, Some(address.clone()), &[address])
            .unwrap();
        let (mut stream, _) = listener.accept().unwrap();
        let mut asked = String::new();
        BufReader::new(stream.try_clone().unwrap())
            .read_line(&mut asked)
            .unwrap();
        assert_eq!(asked, format!("json {line}\n"));
        stream.write_all(answer.as_bytes()).unwrap();
        drop(stream);
        assert!(fault_requests.is_open());
        let reply = fault_requests.receiver.recv().unwrap();
        assert_eq!(reply.worker, 3);
        reply.outcome
    }

    #[test]
    fn a_fault_works_if_the_node_says_so() {
        assert_eq!(reply_of("{}\nOK\n", "fault isolate 5s"), Ok(()));
        assert_eq!(
            reply_of("ERR faults_off start with --allow-faults\n", "fault isolate 5s"),
            Err("node 2: fault isolate 5s: faults_off start with --allow-faults".to_owned())
        );
        assert!(reply_of("", "fault isolate 5s").is_err());
        assert_eq!(reply_of("", "fault crash"), Ok(()));
    }
}
