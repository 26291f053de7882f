//! Users and their rights: who may read and write which keys. Pure.
//!
//! * [`right`]: what an operation needs, and what a user was granted.
//! * [`users`]: the users file, and the judgement of an operation by it. [`edit`]: changes to its text.
//! * [`user_table`]: the users that the cluster keeps, with their history, and every change to them.
//! * [`password`]: the Redis password, which is not in that file.
//!
//! Invariants:
//! * `permit-every-key`: An operation runs only if its user has the right to every key that it names.
//! * `permit-by-present-file`: A connection keeps the identity of its user, not the rights. The users file in force
//!   judges each request, and each change that a watch delivers.
//!
//! Not here: which right each operation needs (`rights`), reading the file and taking it again
//! (`synod_node::users_file`).

pub mod edit;
mod history;
pub mod password;
pub mod right;
pub mod user_table;
pub mod users;

pub use password::Password;
pub use right::{Grant, Right};
pub use user_table::{Reuse, UserChange, UserTable, UserTableError};
pub use users::{Denied, Identity, SecretHash, User, UserLine, Users, UsersError};
