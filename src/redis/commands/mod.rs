//! The data commands. Each module lists its rows of the [table](crate::table) as `COMMANDS`.
//!
//! `docs/reference/redis.md` has the rules that users see.

mod bits;
mod common;
pub(crate) mod expiry;
pub(crate) mod hashes;
mod hyperloglog;
mod keys;
pub(crate) mod keyspace;
mod lcs;
mod lists;
pub mod receipts;
mod scan;
mod serialize;
mod server;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
pub(crate) mod strings;

use crate::spec::Spec;

/// The families of commands, each with its group in the documentation of Redis.
pub(crate) static FAMILIES: &[(&str, &[Spec])] = &[
    ("bitmap", bits::COMMANDS),
    ("connection", server::COMMANDS),
    ("generic", expiry::COMMANDS),
    ("generic", keys::COMMANDS),
    ("generic", keyspace::COMMANDS),
    ("generic", serialize::COMMANDS),
    ("generic", sort::COMMANDS),
    ("geo", sorted_sets::geo::COMMANDS),
    ("hash", hashes::COMMANDS),
    ("hash", hashes::ttls::COMMANDS),
    ("hyperloglog", hyperloglog::COMMANDS),
    ("list", lists::COMMANDS),
    ("pubsub", server::PUBSUB),
    ("server", server::SERVER),
    ("set", sets::COMMANDS),
    ("sorted-set", sorted_sets::COMMANDS),
    ("stream", streams::COMMANDS),
    ("string", strings::COMMANDS),
    ("scripting", crate::lua::COMMANDS),
    ("scripting", crate::lua::functions::COMMANDS),
];
