//! The data commands. Each module lists its rows of the [table](crate::table) as `COMMANDS`.

mod bits;
pub(crate) mod expiry;
mod keys;
pub(crate) mod keyspace;
mod lcs;
mod server;
pub(crate) mod strings;

use crate::table::Spec;

/// The families of commands, each with its group in the documentation of Redis.
pub(crate) static FAMILIES: &[(&str, &[Spec])] = &[
    ("bitmap", bits::COMMANDS),
    ("connection", server::COMMANDS),
    ("generic", expiry::COMMANDS),
    ("generic", keys::COMMANDS),
    ("generic", keyspace::COMMANDS),
    ("pubsub", server::PUBSUB),
    ("string", strings::COMMANDS),
];
