//! Whom a node admits: everybody, its users, or hardly anybody while it does not know which.

use super::right::{Grant, Right};
use super::users::{Denied, Identity, User, Users};

/// Whom a node admits, among the clients whose connections are as secure as `--tls-mode` demands.
#[derive(Clone, Debug, Default)]
pub enum Access {
    /// There are no users, and everybody may do everything.
    #[default]
    Open,
    /// The node has no users, but may have yet to apply the entry that adds them (`open-only-once-current`). A user's
    /// certificate may diagnose the node, and has no right to any key.
    Unknown,
    /// These users, with their rights.
    Users(Users),
}

impl Access {
    /// Whether everybody may do everything.
    #[inline]
    pub fn is_open(&self) -> bool {
        matches!(self, Access::Open)
    }

    /// The user with this identity.
    #[inline]
    pub fn user(&self, identity: &Identity) -> Option<&User> {
        match self {
            Access::Users(users) => users.user(identity),
            Access::Open | Access::Unknown => None,
        }
    }

    /// Whether an operation that needs this right may run.
    ///
    /// # Errors
    /// It may not, with the reason.
    #[inline]
    pub fn judge(&self, identity: &Identity, needed: Right<'_>) -> Result<(), Denied> {
        match self {
            Access::Open => Ok(()),
            Access::Users(users) => users.judge(identity, needed),
            Access::Unknown => judge_unknown(identity, needed),
        }
    }

    /// Whether a denial of this client holds at every node (`only-current-node-forbids`). No change of the users helps a
    /// client that has shown nothing.
    pub fn is_denial_final(&self, identity: &Identity, is_current: bool) -> bool {
        match self {
            Access::Unknown => false,
            Access::Open | Access::Users(_) => is_current || *identity == Identity::Nobody,
        }
    }

    /// Whether a client with this identity may do less than it could `before`, or has become another user.
    pub(crate) fn takes_from(&self, identity: &Identity, before: &Access) -> bool {
        let now = self.user(identity);
        match (before, self) {
            (Access::Unknown, _) | (_, Access::Open) => false,
            (Access::Open, _) => !now.is_some_and(|user| user.may(Right::Admin)),
            (Access::Users(users), _) => users.user(identity).is_some_and(|earlier| {
                let has_all = |user: &User| earlier.grants.iter().all(|grant| user.has_all_of(grant));
                !now.is_some_and(|user| user.name == earlier.name && has_all(user))
            }),
        }
    }
}

#[cold]
fn judge_unknown(identity: &Identity, needed: Right<'_>) -> Result<(), Denied> {
    let has_certificate = matches!(identity, Identity::Certificate(_));
    if needed == Right::Nothing || has_certificate && Grant::Monitor.permits(needed) {
        return Ok(());
    }
    let advice = if has_certificate {
        ""
    } else {
        "; only a user's certificate can see its status"
    };
    Err(Denied::new(format!("{NOT_CAUGHT_UP}{advice}")))
}

/// Why a node with [`Access::Unknown`] serves no data.
pub const NOT_CAUGHT_UP: &str =
    "this node has not caught up since its start, so it cannot know whether there are users";
