//! Clients as users whose rights change while they work.
//!
//! The gateways authorize them by the certificates that their connections show. Each node takes a changed users
//! file at a time of its own. The checker knows by itself what a client may do at each node.

use super::env::Arrival;
use super::network::Host;
use super::options::Options;
use super::prng::{Prng, Stream};
use super::queue::Event;
use super::report::Violation;
use super::sockets::certificate;
use super::world::World;
use crate::redis::Conversation;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use synod_engine::connections::Channel;
use synod_gateway::access::Users;
use synod_paxos::time::Time;
use synod_proto::kv::{Op, Query};
use synod_proto::name::{Name, Who};
use synod_proto::wire::RequestOp;

/// One world in this number has users.
const WORLDS_WITH_USERS: u8 = 4;
/// Longest time between two changes of the file, microseconds.
const CHANGE_US: u64 = 4_000_000;
/// Longest time until a node takes the changed file, microseconds.
const TAKE_US: u64 = 2_000_000;

/// The one user who never changes.
const OPERATOR: &str = "operator";

/// What a client may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Permission {
    /// The file does not list the user.
    Gone,
    /// The user has no rights to keys.
    Nothing,
    Read,
    /// To read everything, and to write only unused keys. That admits a script, which must then check each key.
    WriteElsewhere,
    Write,
    Everything,
}

/// One version of the users file, with what the checker knows about it.
#[derive(Debug)]
pub(super) struct UsersVersion {
    users: Users,
    /// By the index of the client.
    permissions: Vec<Permission>,
}

/// The present version, and when it changes.
#[derive(Debug)]
pub(super) struct ChangingUsers {
    present: Rc<UsersVersion>,
    /// The clients that may not write, and from when every node knows that.
    barred: BTreeMap<usize, Time>,
    rng: Rng,
}

impl Permission {
    /// Whoever lacks a right gets all of them back, so that most requests are served.
    fn next(self, rng: &mut Rng) -> Permission {
        match self {
            Permission::Everything => {
                [Permission::Gone, Permission::Nothing, Permission::Read, Permission::Write][rng.usize(0..4)]
            }
            _ => Permission::Everything,
        }
    }

    /// What follows the name in the users file. `None`: there is no line.
    fn line(self) -> Option<&'static str> {
        match self {
            Permission::Gone => None,
            Permission::Nothing => Some("no-secret"),
            Permission::Read => Some("no-secret read"),
            Permission::WriteElsewhere => Some("no-secret read write=elsewhere/"),
            Permission::Write => Some("no-secret write"),
            Permission::Everything => Some("no-secret admin"),
        }
    }

    fn permits(self, op: &RequestOp) -> bool {
        let names_nothing = match op {
            RequestOp::Write(Op::Close) | RequestOp::Status | RequestOp::Nodes | RequestOp::Unwatch { .. } => true,
            RequestOp::Query(Query::Keys(keys)) | RequestOp::QueryStale { query: Query::Keys(keys), .. } => {
                keys.is_empty()
            }
            _ => false,
        };
        let only_reads = op.write().is_none_or(|op| matches!(op, Op::Txn(txn) if !txn.may_write()));
        match self {
            Permission::Gone => false,
            Permission::Everything => true,
            // It carries the rights that its user had when the command began. See `World::check_redis_rights`.
            _ if matches!(op, RequestOp::ReadProgram(_)) || matches!(op.write(), Some(Op::Program(_))) => true,
            _ if *op == RequestOp::FinishUpgrade => false,
            Permission::Nothing => names_nothing,
            Permission::Read => names_nothing || only_reads,
            Permission::WriteElsewhere => {
                names_nothing || only_reads || matches!(op.write(), Some(Op::Open | Op::Settle))
            }
            Permission::Write => true,
        }
    }

    fn may_read(self) -> bool {
        !matches!(self, Permission::Gone | Permission::Nothing)
    }
}

/// The user that a client is.
pub(super) fn name_of(client: usize) -> String {
    format!("c{client}")
}

/// The client that a certificate names.
pub(super) fn client_of(name: &Name) -> Option<usize> {
    match &name.who {
        Who::User(user) => user.strip_prefix('c')?.parse().ok(),
        Who::Node(_) => None,
    }
}

/// What a connection shows whose user may do everything.
pub(super) fn shown_by_operator() -> Channel {
    Channel::Tls(Some(certificate(Who::User(OPERATOR.into()))))
}

impl UsersVersion {
    fn new(permissions: Vec<Permission>) -> UsersVersion {
        let lines = permissions.iter().enumerate();
        let lines =
            lines.filter_map(|(client, permission)| Some(format!("{} {}\n", name_of(client), permission.line()?)));
        // Nodes refuse a file without users.
        let text = lines.collect::<String>() + OPERATOR + " no-secret admin\n";
        let users = text.parse().expect("each line has a name, no secret and a right");
        UsersVersion { users, permissions }
    }

    /// The file.
    pub(super) fn users(&self) -> Users {
        self.users.clone()
    }

    /// Checks that a node has admitted or denied a request as the client's permission demands.
    pub(crate) fn check_verdict(&self, client: usize, op: &RequestOp, is_admitted: bool) -> Result<(), Violation> {
        let permission = self.permissions[client];
        // Anyone may end a watch of their own.
        if is_admitted == permission.permits(op) || matches!(op, RequestOp::Unwatch { .. }) {
            return Ok(());
        }
        let verdict = if is_admitted { "admitted" } else { "denied" };
        Err(Violation {
            rule: "permit-every-key",
            text: format!("client {client} has {permission:?}, and {op:?} is {verdict}"),
        })
    }

    /// Checks that a client may receive changes.
    pub(crate) fn check_changes(&self, client: usize) -> Result<(), Violation> {
        let permission = self.permissions[client];
        if permission.may_read() {
            return Ok(());
        }
        Err(Violation {
            rule: "permit-by-present-file",
            text: format!("client {client} may not read ({permission:?}), but is sent changes"),
        })
    }
}

impl World {
    /// In some worlds, clients are users.
    pub(super) fn begin_users(&mut self) {
        if !has_users(&self.options, self.prng) {
            return;
        }
        self.set_users(None);
        self.queue.push(self.now, Event::UsersChange);
    }

    fn set_users(&mut self, reader: Option<usize>) {
        let mut permissions = vec![Permission::Everything; self.clients.len()];
        reader.into_iter().for_each(|reader| permissions[reader] = Permission::Read);
        self.users = Some(ChangingUsers {
            present: Rc::new(UsersVersion::new(permissions)),
            barred: BTreeMap::new(),
            rng: self.prng.stream(Stream::Shape, 0, 7),
        });
    }

    /// A user gets other rights, or is removed. Each node learns it later.
    pub(super) fn change_users(&mut self) {
        let (now, nodes) = (self.now, self.nodes.len());
        let Some(users) = self.users.as_mut().filter(|_| self.liveness_phase.is_none()) else {
            return;
        };
        let mut permissions = users.present.permissions.clone();
        let client = users.rng.usize(0..permissions.len());
        let permission = match permissions[client].next(&mut users.rng) {
            Permission::Nothing | Permission::Read if self.redis.contains(client) && users.rng.bool() => {
                Permission::WriteElsewhere
            }
            permission => permission,
        };
        match permission {
            Permission::Write | Permission::Everything => users.barred.remove(&client),
            _ => users.barred.insert(client, now + Duration::from_micros(TAKE_US)),
        };
        permissions[client] = permission;
        users.present = Rc::new(UsersVersion::new(permissions));
        let mut within = |most_us| now + Duration::from_micros(users.rng.u64(0..most_us));
        for node in 0..nodes {
            self.queue.push(within(TAKE_US), Event::TakeUsers(node));
        }
        self.queue.push(within(CHANGE_US), Event::UsersChange);
        self.log_at(Host::Client(client), || format!("has the permission {permission:?} from now on"));
    }

    /// A node takes the present users file.
    pub(super) fn take_users(&mut self, node: usize) -> Result<(), Violation> {
        let Some(users) = &self.users else { return Ok(()) };
        let present = Rc::clone(&users.present);
        self.arrive(node, Arrival::Users(present))
    }

    /// Checks that a Redis client without the right to write has changed no key, also not through a script.
    pub(super) fn check_redis_rights(&self, client: usize, conversation: &Conversation) -> Result<(), Violation> {
        let barred = self.users.as_ref().and_then(|users| users.barred.get(&client));
        match barred {
            Some(since) if conversation.has_written_since().is_some_and(|begun| begun > *since) => Err(Violation {
                rule: "permit-every-key",
                text: format!("client {client} may not write since {since}, and has written: {conversation}"),
            }),
            _ => Ok(()),
        }
    }

    /// At the end, every request must be served.
    pub(super) fn permit_everything(&mut self) -> Result<(), Violation> {
        match self.users {
            Some(_) => self.permit_all_but(None),
            None => Ok(()),
        }
    }

    /// All clients become users who may do everything, except one who may only read.
    pub(super) fn permit_all_but(&mut self, reader: Option<usize>) -> Result<(), Violation> {
        self.set_users(reader);
        (0..self.nodes.len()).try_for_each(|node| self.take_users(node))
    }
}

fn has_users(options: &Options, prng: Prng) -> bool {
    let drawn = prng.stream(Stream::Shape, 0, 6).u8(0..WORLDS_WITH_USERS) == 0;
    options.users.unwrap_or(drawn)
}
