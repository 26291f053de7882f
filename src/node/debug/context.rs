//! The parts of the node to which commands have access.

use crate::event_log::EventLog;
use crate::faults::Faults;
use crate::flags::Config;
use crate::link::Link;
use crate::metrics::{Gauges, Metrics};
use crate::slab::Slab;
use crate::status::SecurityStatus;
use crate::users_file::UsersFile;
use std::collections::BTreeMap;
use synod_engine::connections::Peer;
use synod_engine::env::StorageStatus;
use synod_engine::machine::Machine;
use synod_gateway::access::{Denied, Identity, Right};
use synod_paxos::NodeId;
use synod_paxos::time::Time;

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
