//! The parts of the node to which commands have access.

use crate::access::{Denied, Identity, Right};
use crate::machine::Machine;
use crate::node::connections::Peer;
use crate::node::event_log::EventLog;
use crate::node::faults::Faults;
use crate::node::flags::Config;
use crate::node::link::Link;
use crate::node::metrics::{Gauges, Metrics};
use crate::node::slab::Slab;
use crate::node::status::{SecurityStatus, StorageStatus};
use crate::node::users_file::UsersFile;
use crate::paxos::NodeId;
use crate::time::Time;
use std::collections::BTreeMap;

/// The parts of the node that a command can read or change.
#[expect(missing_docs, reason = "the names say it")]
pub struct Context<'a> {
    pub now: Time,
    /// The same moment as Unix time.
    pub unix_us: u64,
    /// The state machine, as it was at the start of this turn.
    pub machine: &'a Machine,
    /// The status of the node's files, as of the same time.
    pub storage: &'a StorageStatus,
    pub config: &'a Config,
    pub event_log: &'a EventLog,
    pub metrics: &'a Metrics,
    pub gauges: Gauges,
    pub security: SecurityStatus,
    pub peers: &'a BTreeMap<NodeId, Peer>,
    /// All connections except the one that executes the command.
    pub links: &'a Slab<Link>,
    /// The next deadline of any connection.
    pub connection_deadline: Option<Time>,
    pub faults: &'a mut Faults,
    /// `None`: everybody may do everything.
    pub users: Option<&'a UsersFile>,
    /// The user of the connection that executes the command.
    pub identity: &'a mut Identity,
    /// The command comes from another node or from the page. Its user was judged there.
    pub is_judged: bool,
    /// Set if the command is denied: the reason, for the log.
    pub denial: &'a mut Option<Denied>,
    /// Set by `trace`: the number of events that each node is to report.
    pub trace: &'a mut Option<usize>,
    /// Set by `snapshot`.
    pub wants_snapshot: &'a mut bool,
    /// Set by `scrub now`.
    pub wants_scrub: &'a mut bool,
    /// Output to the client.
    pub out: &'a mut Vec<u8>,
}

impl Context<'_> {
    /// Whether the user of the connection has this right.
    ///
    /// # Errors
    /// The reason, in words for the user.
    pub fn judge(&self, needed: Right<'_>) -> Result<(), Denied> {
        match self.users {
            Some(file) if !self.is_judged => file.judge(self.identity, needed),
            _ => Ok(()),
        }
    }
}
