//! Clients as users: what each may do, and the text of the users that says so.
//!
//! The gateways authorize clients by the certificates that their connections show.
//!
//! Not here: who changes the users (`administrator`), and the checks (`checks::permissions`).

use crate::node::sockets::certificate;
use std::collections::BTreeMap;
use synod_engine::connections::Channel;
use synod_proto::kv::{Op, Query};
use synod_proto::name::{Name, Who};
use synod_proto::wire::RequestOp;

/// The one user who never changes, and may do everything.
pub(crate) const OPERATOR: &str = "operator";

/// What a client may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Permission {
    /// The users do not include it.
    Gone,
    /// The user has no rights to keys.
    Nothing,
    Read,
    /// To read everything, and to write only unused keys. That admits a script, which must then check each key.
    WriteElsewhere,
    Write,
    Everything,
}

/// The permission of each client that is a user.
#[derive(Clone, Debug)]
pub(crate) struct Permissions(BTreeMap<usize, Permission>);

impl Permission {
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
    pub(crate) fn permits(self, op: &RequestOp) -> bool {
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

        // A program carries the rights of its user, so only its effects show whether it has kept to them.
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

    pub(crate) fn may_write(self) -> bool {
        matches!(self, Permission::Write | Permission::Everything)
    }

    pub(crate) fn may_read(self) -> bool {
        !matches!(self, Permission::Gone | Permission::Nothing)
    }
}

/// The user that a client is.
pub(crate) fn name_of(client: usize) -> String {
    format!("c{client}")
}

/// The client that is this user.
pub(crate) fn client_named(user: &str) -> Option<usize> {
    user.strip_prefix('c')?.parse().ok()
}

/// The client that a certificate names.
pub(crate) fn client_of(name: &Name) -> Option<usize> {
    match &name.who {
        Who::User(user) => client_named(user),
        Who::Node(_) => None,
    }
}

/// The channel of a connection with the certificate of this user.
pub(crate) fn shown_by(user: String) -> Channel {
    Channel::Tls(Some(certificate(Who::User(user))))
}

impl Permissions {
    /// The clients below this number may do everything.
    pub(crate) fn unrestricted(clients: usize) -> Permissions {
        Permissions((0..clients).map(|client| (client, Permission::Everything)).collect())
    }

    /// Reads what [`Permissions::text`] has written. `None`: there are no users.
    pub(crate) fn parse(text: &str) -> Option<Permissions> {
        use Permission::{Everything, Nothing, Read, Write, WriteElsewhere};

        let of_line = |line: &str| {
            let (name, rest) = line.split_once(' ')?;
            let client = client_named(name)?;
            let mut all = [Nothing, Read, WriteElsewhere, Write, Everything].into_iter();
            let permission = all.find(|permission| permission.line() == Some(rest));
            Some((client, permission.expect("the simulator has written this line")))
        };
        (!text.is_empty()).then(|| Permissions(text.lines().filter_map(of_line).collect()))
    }

    /// The users file that grants these permissions, and all rights to the [`OPERATOR`].
    pub(crate) fn text(&self) -> String {
        let line = |(client, permission): (&usize, &Permission)| {
            Some(format!("{} {}\n", name_of(*client), permission.line()?))
        };
        self.0.iter().filter_map(line).collect::<String>() + OPERATOR + " no-secret admin\n"
    }

    pub(crate) fn of(&self, client: usize) -> Permission {
        self.0.get(&client).copied().unwrap_or(Permission::Gone)
    }

    pub(crate) fn set(&mut self, client: usize, permission: Permission) {
        self.0.insert(client, permission);
    }
}
