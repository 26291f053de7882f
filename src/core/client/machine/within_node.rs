//! A client inside the node that answers it, for the debug port and the Redis port.

use super::ClientMachine;
use crate::client::options::Options;
use crate::kv::SessionRef;
use crate::paxos::LogTime;
use crate::time::Time;

impl ClientMachine {
    /// A client inside the node that answers it. Its one connection is always open, and it dials no leader: the node
    /// forwards requests.
    pub(crate) fn within_node(options: Options) -> ClientMachine {
        let options = Options {
            follow_leader: false,
            ..options
        };
        let mut client = ClientMachine::new(vec!["this node".into()], options);
        client.links.connect_within_node();
        client
    }

    /// Sets what the node of this process knows of the cluster, in place of a HELLO.
    pub(crate) fn set_cluster_clock(&mut self, version: u16, log_time: LogTime, now: Time) {
        self.links.clock().set(version, log_time, now);
    }

    /// The session, if one is open.
    pub(crate) fn session(&self) -> Option<SessionRef> {
        self.writes.session()
    }
}
