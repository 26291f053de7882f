//! Clients as users whose rights change while they work.
//!
//! The gateways authorize them by the certificates that their connections show. Each node takes a changed users
//! file at a time of its own. The checker knows by itself what a client may do at each node.

use crate::node::sockets::certificate;
use crate::options::Options;
use crate::prng::{Prng, Stream};
use crate::queue::{Event, Queue};
use crate::redis::Conversation;
use crate::report::Violation;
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
pub(crate) const OPERATOR: &str = "operator";

/// What a client may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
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
pub(crate) struct UsersVersion {
    users: Users,
    /// By the index of the client.
    permissions: Vec<Permission>,
}

/// The current version, and when it changes.
#[derive(Debug)]
pub(crate) struct ChangingUsers {
    pub(crate) present: Rc<UsersVersion>,
    /// The clients that may not write, and from when every node knows that.
    barred: BTreeMap<usize, Time>,
    rng: Rng,
}

impl Permission {
    /// The next permission of a user. One who lacks any right gets all rights back, so that most requests are served.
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

    /// Whether a user with this permission may send `op`. The checker decides this by itself, to compare it with the
    /// gateway.
    fn permits(self, op: &RequestOp) -> bool {
        let names_nothing = match op {
            RequestOp::Write(Op::Close) | RequestOp::Status | RequestOp::Nodes | RequestOp::Unwatch { .. } => true,
            RequestOp::Query(Query::At { query, .. })
            | RequestOp::QueryStale { query: Query::At { query, .. }, .. } => {
                return self.permits(&RequestOp::Query((**query).clone()));
            }
            RequestOp::Query(Query::Keys(keys)) | RequestOp::QueryStale { query: Query::Keys(keys), .. } => {
                keys.is_empty()
            }
            RequestOp::Query(Query::RevisionAt(_)) | RequestOp::QueryStale { query: Query::RevisionAt(_), .. } => true,
            _ => false,
        };

        let only_reads = op.write().is_none_or(|op| matches!(op, Op::Txn(txn) if !txn.may_write()));

        // A program carries the rights that its user had when the command began. See
        // `ChangingUsers::check_redis_rights`.
        let is_program = matches!(op, RequestOp::ReadProgram(_)) || matches!(op.write(), Some(Op::Program(_)));

        match self {
            Permission::Gone => false,
            Permission::Everything => true,
            _ if is_program => true,
            _ if *op == RequestOp::FinishUpgrade => false,
            Permission::Nothing => names_nothing,
            Permission::Read => names_nothing || only_reads,
            Permission::WriteElsewhere => {
                names_nothing || only_reads || matches!(op.write(), Some(Op::Open | Op::Settle | Op::Release))
            }
            Permission::Write => true,
        }
    }

    fn may_read(self) -> bool {
        !matches!(self, Permission::Gone | Permission::Nothing)
    }
}

/// The user that a client is.
pub(crate) fn name_of(client: usize) -> String {
    format!("c{client}")
}

/// The client that a certificate names.
pub(crate) fn client_of(name: &Name) -> Option<usize> {
    match &name.who {
        Who::User(user) => user.strip_prefix('c')?.parse().ok(),
        Who::Node(_) => None,
    }
}

/// The channel of a connection with the certificate of the operator, who may do everything.
pub(crate) fn shown_by_operator() -> Channel {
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
    pub(crate) fn users(&self) -> Users {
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

impl ChangingUsers {
    /// The users of a seed, if it has any.
    pub(crate) fn draw(options: &Options, clients: usize, prng: Prng) -> Option<ChangingUsers> {
        let drawn = prng.stream(Stream::Shape, 0, 6).u8(0..WORLDS_WITH_USERS) == 0;
        options.users.unwrap_or(drawn).then(|| ChangingUsers::new(clients, None, prng))
    }

    /// Users who may do everything, except one who may only read.
    pub(crate) fn new(clients: usize, reader: Option<usize>, prng: Prng) -> ChangingUsers {
        let mut permissions = vec![Permission::Everything; clients];
        if let Some(reader) = reader {
            permissions[reader] = Permission::Read;
        }
        ChangingUsers {
            present: Rc::new(UsersVersion::new(permissions)),
            barred: BTreeMap::new(),
            rng: prng.stream(Stream::Shape, 0, 7),
        }
    }

    /// A user gets other rights, or is removed. Each node learns it later. Returns the client, and its new permission.
    pub(crate) fn change(
        &mut self,
        now: Time,
        nodes: usize,
        runs_scripts: impl Fn(usize) -> bool,
        queue: &mut Queue,
    ) -> (usize, Permission) {
        let mut permissions = self.present.permissions.clone();
        let client = self.rng.usize(0..permissions.len());
        let permission = match permissions[client].next(&mut self.rng) {
            Permission::Nothing | Permission::Read if runs_scripts(client) && self.rng.bool() => {
                Permission::WriteElsewhere
            }
            permission => permission,
        };

        match permission {
            Permission::Write | Permission::Everything => self.barred.remove(&client),
            _ => self.barred.insert(client, now + Duration::from_micros(TAKE_US)),
        };
        permissions[client] = permission;
        self.present = Rc::new(UsersVersion::new(permissions));

        let mut within = |most_us| now + Duration::from_micros(self.rng.u64(0..most_us));
        for node in 0..nodes {
            queue.push(within(TAKE_US), Event::TakeUsers(node));
        }
        queue.push(within(CHANGE_US), Event::UsersChange);
        (client, permission)
    }

    /// Checks that a Redis client without the right to write has changed no key, also not through a script.
    pub(crate) fn check_redis_rights(&self, client: usize, conversation: &Conversation) -> Result<(), Violation> {
        match self.barred.get(&client) {
            Some(since) if conversation.has_written_since().is_some_and(|begun| begun > *since) => Err(Violation {
                rule: "permit-every-key",
                text: format!("client {client} may not write since {since}, and has written: {conversation}"),
            }),
            _ => Ok(()),
        }
    }
}
