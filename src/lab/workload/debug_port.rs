//! Sends the faults of a script to the nodes' debug ports while the load continues.
//!
//! Each conversation has its own thread, because a node may be paused or gone, and the event loop of the clients must
//! not block.

use std::io::{self, BufRead, BufReader, Write};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::Duration;
use synod_client::Security;
use synod_client::probe::Stream;
use synod_paxos::NodeId;

/// Timeout for each step of a conversation.
const STEP_TIMEOUT: Duration = Duration::from_secs(2);
/// By default, a node's debug port is its client port plus this number.
const DEBUG_PORT_OFFSET: u16 = 100;
/// Longest reply to a fault command, in bytes.
const REPLY_BYTES_MAX: u64 = 64 << 10;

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
        line: String,
        known: Option<String>,
        endpoints: &[String],
    ) -> io::Result<()> {
        let sender = self.sender.clone();
        let (endpoints, security) = (endpoints.to_vec(), self.security.clone());
        thread::Builder::new().name("debug port".into()).spawn(move || {
            let outcome = match known.map_or_else(|| find_debug_port(&endpoints, node, &security), Ok) {
                Ok(address) => send_line(&address, &line, &security).map_err(|why| format!("node {}: {why}", node.0)),
                Err(why) => Err(why),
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

/// Finds a node's debug port by asking the endpoints, the likeliest first. If the node does not respond, its default
/// port is assumed.
fn find_debug_port(endpoints: &[String], node: NodeId, security: &Security) -> Result<String, String> {
    let likely = endpoints.get(usize::from(node.0).wrapping_sub(1));
    let others = endpoints.iter().filter(|endpoint| Some(*endpoint) != likely);
    let mut guess = likely.and_then(|endpoint| default_debug_address(endpoint));
    for endpoint in likely.into_iter().chain(others) {
        match security.hello(endpoint, STEP_TIMEOUT) {
            Ok(said) if said.node == node && said.debug.is_empty() => {
                return Err(format!("the debug port of node {} is off", node.0));
            }
            Ok(said) if said.node == node => return Ok(said.debug),
            Ok(_) if Some(endpoint) == likely => guess = None,
            Ok(_) | Err(_) => {}
        }
    }
    guess.ok_or_else(|| format!("no endpoint is node {}", node.0))
}

fn default_debug_address(endpoint: &str) -> Option<String> {
    let (host, port) = endpoint.rsplit_once(':')?;
    let port = port.parse::<u16>().ok()?.checked_add(DEBUG_PORT_OFFSET)?;
    Some(format!("{host}:{port}"))
}

fn send_line(address: &str, line: &str, security: &Security) -> Result<(), String> {
    let talk = || -> io::Result<String> {
        let mut stream = Stream::dial_debug(address, STEP_TIMEOUT, security)?;
        stream.write_all(format!("{line}\n").as_bytes())?;
        for reply in BufReader::new(io::Read::take(stream, REPLY_BYTES_MAX)).lines() {
            let reply = reply?;
            if matches!(reply.split_whitespace().next(), Some("OK" | "ERR")) {
                return Ok(reply);
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    };
    match talk() {
        Ok(reply) if reply.starts_with("OK") => Ok(()),
        Ok(reply) => Err(format!("`{line}`: {reply}")),
        // A node that crashes on command cannot reply.
        Err(_) if line == "fault crash" => Ok(()),
        Err(error) => Err(format!("`{line}`: {address}: {error}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    fn reply_of(answer: &'static str, line: &str) -> Result<(), String> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let mut fault_requests = FaultRequests::new(Security::default());
        fault_requests
            .begin(3, NodeId(2), line.to_owned(), Some(address), &[])
            .unwrap();
        let (mut stream, _) = listener.accept().unwrap();
        let mut asked = String::new();
        BufReader::new(stream.try_clone().unwrap())
            .read_line(&mut asked)
            .unwrap();
        assert_eq!(asked, format!("{line}\n"));
        stream.write_all(answer.as_bytes()).unwrap();
        drop(stream);
        assert!(fault_requests.is_open());
        let reply = fault_requests.receiver.recv().unwrap();
        assert_eq!(reply.worker, 3);
        reply.outcome
    }

    #[test]
    fn a_fault_works_if_the_node_says_so() {
        assert_eq!(reply_of("until 5s\nOK\n", "fault isolate 5s"), Ok(()));
        assert_eq!(
            reply_of("ERR faults_off start with --allow-faults\n", "fault isolate 5s"),
            Err("node 2: `fault isolate 5s`: ERR faults_off start with --allow-faults".to_owned())
        );
        assert!(reply_of("", "fault isolate 5s").is_err());
        assert_eq!(reply_of("", "fault crash"), Ok(()));
    }
}
