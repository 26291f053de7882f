//! Users and their rights: who may read and write which keys. Pure.
//!
//! * [`right`]: what an operation needs, and what a user was granted.
//! * [`users`]: the users file, and the judgement of an operation by it. [`edit`]: changes to its text.
//! * [`user_table`]: the users that the cluster keeps, with their history, and every change to them.
//! * [`sources`]: whether the table's users or the file's are in force. [`policy`]: whom the node then admits.
//! * [`password`]: the Redis password, which is in neither.
//!
//! Invariants:
//! * `permit-every-key`: An operation runs only if its user has the right to every key that it names.
//! * `unapplied-file-fails-closed`: A users file that the table does not know grants nothing, and its node refuses the
//!   users from whom it takes something.
//!
//! Not here: which right each operation needs (`rights`), what a change does to connections (`gateway::users`), and
//! reading the file (`synod_node::users_file`).

pub mod edit;
mod history;
pub mod password;
pub mod policy;
pub mod right;
pub mod sources;
pub mod user_table;
pub mod users;

pub use password::Password;
pub use policy::Access;
pub use right::{Grant, Right};
pub use sources::LoadedFile;
pub use user_table::{Reuse, UserChange, UserTable, UserTableError};
pub use users::{Denied, Identity, SecretHash, User, UserLine, Users, UsersError};
