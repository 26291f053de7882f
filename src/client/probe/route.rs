//! Opens a debug session with one particular node. The ways are tried in this order:
//!
//! 1. Its client port.
//! 2. The debug port that it announces, if the client port opens no session: the node is full, or wants TLS.
//!    That address is usually on loopback, where any node of this machine may answer.
//! 3. Another node, which relays each command.
//!
//! On each, the node's id and cluster id are checked on the connection that then carries the commands.

use super::contact::{Cluster, Contact, ContactError, denied};
use super::debug_port::{DebugError, DebugPort};
use crate::dial::Stream;
use crate::security::Security;
use crate::status::StatusView;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::Code;

/// An address, and the cluster of the node that has answered there.
#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) address: String,
    pub(super) cluster: Cluster,
}

/// The ways to one node.
#[derive(Debug)]
pub(super) struct Routes {
    pub(super) node: NodeId,
    /// Where the node itself has answered, or why it has not.
    pub(super) direct: Result<Entry, ContactError>,
    /// The nodes that can relay.
    pub(super) relays: Vec<Entry>,
    pub(super) timeout: Duration,
    pub(super) security: Security,
}

impl Routes {
    /// Opens the session directly, or else through each relay in turn. If all ways fail, the error is that of the
    /// direct one, with the reason of a relay added.
    pub(super) fn open(&self) -> Result<DebugPort, ContactError> {
        let mut error = match self.direct.clone().and_then(|entry| self.through(&entry)) {
            Ok(port) => return Ok(port),
            Err(error) => error,
        };

        let mut relay_error = None;
        for relay in &self.relays {
            let error = match self.through(relay) {
                Ok(port) => return Ok(port),
                Err(error) => error,
            };
            let is_silent = error.is_timeout();
            relay_error = Some(error);
            if is_silent {
                // The node would be silent for the next relay, too.
                break;
            }
        }

        // Leave out the relay's reason if it adds nothing: it only confirms a refused connection, or repeats the text.
        let confirms =
            |relay: &ContactError| relay.kind == ErrorKind::NotConnected && error.kind == ErrorKind::ConnectionRefused;
        if let Some(relay) = relay_error.filter(|relay| !confirms(relay) && !relay.reason.contains(&error.reason)) {
            error.reason += &format!("; through another node: {relay}");
        }
        Err(error)
    }

    /// Opens the session through the address of `entry`. Behind a load balancer, each connection may reach another
    /// node. Any node of the cluster will do, because it can relay the session to the wanted one.
    fn through(&self, entry: &Entry) -> Result<DebugPort, ContactError> {
        let contact = Contact::open(&entry.address, self.timeout, &self.security)?;
        let cluster = contact.cluster.clone();

        // The entry's cluster id is 0 if the node had no cluster at the last contact. It may have been founded since.
        if cluster.name != entry.cluster.name || ![0, cluster.id].contains(&entry.cluster.id) {
            let reason = format!("{} now leads to another cluster ({cluster})", entry.address);
            return Err(ContactError::leads_elsewhere(reason));
        }
        if let Some(wrong) = cluster.refusal(&self.security) {
            return Err(denied(wrong.to_string()));
        }

        let mut port = self.session(contact, &entry.address)?;
        if port.node() != self.node {
            port.relay_to(self.node);
            check_identity(&mut port, &cluster)?;
        }
        Ok(port)
    }

    /// A session with the node of `contact`, which was reached at `endpoint`.
    fn session(&self, contact: Contact, endpoint: &str) -> Result<DebugPort, ContactError> {
        let hello = contact.hello.clone();
        let cluster = contact.cluster.clone();
        let refusal = match contact.into_debug_session() {
            Ok(stream) => return Ok(DebugPort::new(hello.node, stream)),
            Err(refusal) => refusal,
        };

        // The client port gave no debug session, so try the node's debug port.
        if hello.debug.is_empty() {
            return Err(denied(format!("{refusal}; its debug port is off")));
        }
        let address = debug_address(&hello.debug, endpoint);
        let open = || {
            let stream = Stream::dial_debug(&address, self.timeout, &self.security)?;
            let mut port = DebugPort::new(hello.node, stream);
            // The debug port may belong to another node, so its status is checked. A caller without a user is refused
            // the status. That is accepted if the node advertises this very loopback address, which shows that it runs
            // here.
            let is_local = hello.advertise == endpoint && is_loopback(endpoint);
            match port.json("status") {
                Err(error) if is_local && error.has_code(Code::Forbidden.name()) => {}
                status => check_status(&status.map_err(DebugError::into_cause)?, port.node(), &cluster)?,
            }
            Ok(port)
        };

        open().map_err(|_: ContactError| refusal)
    }
}

/// Checks by its status that the expected node runs the commands of a session.
fn check_identity(port: &mut DebugPort, cluster: &Cluster) -> Result<(), ContactError> {
    check_status(&port.json("status").map_err(DebugError::into_cause)?, port.node(), cluster)
}

fn check_status(status: &serde_json::Value, node: NodeId, cluster: &Cluster) -> Result<(), ContactError> {
    let status = StatusView::from_json(status);
    if status.id == node.0 && status.cluster_id == format!("{:016x}", cluster.id) {
        Ok(())
    } else {
        Err(denied("another node answers there"))
    }
}

/// A debug port that listens on all interfaces is reached at the endpoint's host.
fn debug_address(announced: &str, endpoint: &str) -> String {
    match announced.rsplit_once(':') {
        Some(("0.0.0.0" | "[::]", port)) => format!("{}:{port}", host(endpoint)),
        _ => announced.to_owned(),
    }
}

fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

fn is_loopback(address: &str) -> bool {
    let host = host(address).trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::TcpListener;

    #[test]
    fn a_debug_port_on_all_interfaces_is_reached_at_the_endpoint() {
        assert_eq!(debug_address("0.0.0.0:7101", "db:7001"), "db:7101");
        assert_eq!(debug_address("[::]:7101", "[fd00::1]:7001"), "[fd00::1]:7101");
        assert_eq!(debug_address("127.0.0.1:7101", "db:7001"), "127.0.0.1:7101");
    }

    #[test]
    fn a_debug_port_must_have_the_id_and_the_cluster_of_the_node() {
        let cluster = Cluster { name: "synod".into(), id: 7 };
        for (id, cluster_id, is_same) in [(1, 7, false), (2, 8, false), (2, 7, true)] {
            let listener = TcpListener::bind("127.0.0.1:0").unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let stream = Stream::dial(&address, Duration::from_secs(30), &Security::default()).unwrap();
            let (mut node, _) = listener.accept().unwrap();
            write!(node, "{{\"id\":{id},\"cluster_id\":\"{cluster_id:016x}\"}}\nOK\n").unwrap();
            let checked = check_identity(&mut DebugPort::new(NodeId(2), stream), &cluster);
            assert_eq!(checked.is_ok(), is_same, "{id} {cluster_id}: {checked:?}");
        }
    }
}
