//! The `lease` commands, with their arguments as words.
//!
//! Not here: the requests that they become ([`super::request`]), and the command line's renewal loop.

#![allow(rustdoc::invalid_html_tags, reason = "the comments are also the text of --help")]

use super::part::{Part, word};
use bytes::Bytes;
use clap::Subcommand;

/// The help text of `--single-child`, which `synod lock` has too.
pub const SINGLE_CHILD_HELP: &str =
    "Send signals only to the command, which then stops its children by itself. SIGKILL still reaches all of them";

/// A command on leases.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum LeaseCommand {
    /// Create a lease and print its id
    Grant {
        /// The lease expires this long after its last renewal, such as 10s
        #[arg(value_parser = word())]
        ttl: Bytes,
        /// Begin the id with this prefix; rights apply to the id as to a key
        #[arg(long, value_name = "PREFIX", value_parser = word(), allow_hyphen_values = true)]
        prefix: Option<Bytes>,
        /// Use this id instead of a random one; exit with 1 if it is taken
        #[arg(long, value_parser = word(), allow_hyphen_values = true, conflicts_with = "prefix")]
        id: Option<Bytes>,
    },
    /// Keep renewing a lease; exit with 1 if it is gone
    KeepAlive {
        /// The id that `lease grant` printed
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        id: Bytes,
        /// Renew it only once
        #[arg(long)]
        once: bool,
    },
    /// End a lease and delete its keys
    Revoke {
        /// The id that `lease grant` printed
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        id: Bytes,
    },
    /// Make an existing key expire with a lease
    Attach {
        /// The id that `lease grant` printed
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        id: Bytes,
        /// The key; it loses its TTL or its previous lease
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Bytes,
    },
    /// Print a lease's TTL, remaining time and number of keys; exit with 1 if it is gone
    Show {
        /// The id that `lease grant` printed
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        id: Bytes,
    },
    /// List the keys of a lease; there are none if it is gone
    Keys {
        /// The id that `lease grant` printed
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        id: Bytes,
        /// Start at this key (inclusive)
        #[arg(long, value_name = "KEY", value_parser = word(), allow_hyphen_values = true)]
        from: Option<Bytes>,
    },
    /// List leases as ID<tab>TTL<tab>REMAINING<tab>KEYS
    #[command(visible_alias = "ls")]
    List {
        /// List only ids with this prefix
        #[arg(value_parser = word())]
        prefix: Option<Bytes>,
        /// Start at this id (inclusive)
        #[arg(long, value_name = "ID", value_parser = word(), allow_hyphen_values = true)]
        from: Option<Bytes>,
        /// Print at most N leases
        #[arg(long, value_name = "N", value_parser = word())]
        limit: Option<Bytes>,
    },
    /// Run a command with a new lease in SYNOD_LEASE, renew it meanwhile, and revoke it at the end
    Run {
        /// The lease expires this long after its last renewal, such as 10s
        #[arg(value_parser = word())]
        ttl: Bytes,
        /// Begin the id with this prefix; rights apply to the id as to a key
        #[arg(long, value_name = "PREFIX", value_parser = word(), allow_hyphen_values = true)]
        prefix: Option<Bytes>,
        /// Whether signals reach only the command itself.
        #[arg(long, help = SINGLE_CHILD_HELP)]
        single_child: bool,
        /// The command; it is terminated if the lease is lost
        #[arg(last = true, required = true, value_parser = word())]
        command: Vec<Bytes>,
    },
}

impl LeaseCommand {
    /// All arguments with their roles, always in the same order.
    pub(super) fn words_mut(&mut self) -> Vec<(Part, &mut Bytes)> {
        use LeaseCommand::*;
        let words = match self {
            Grant { ttl, prefix, id } => {
                vec![(Part::Time, Some(ttl)), (Part::Bound, prefix.as_mut()), (Part::Lease, id.as_mut())]
            }
            KeepAlive { id, .. } | Revoke { id } | Show { id } => vec![(Part::Lease, Some(id))],
            Attach { id, key } => vec![(Part::Lease, Some(id)), (Part::Key, Some(key))],
            Keys { id, from } => vec![(Part::Lease, Some(id)), (Part::Bound, from.as_mut())],
            List { prefix, from, limit } => {
                vec![(Part::Bound, prefix.as_mut()), (Part::Bound, from.as_mut()), (Part::Number, limit.as_mut())]
            }
            Run { ttl, prefix, .. } => vec![(Part::Time, Some(ttl)), (Part::Bound, prefix.as_mut())],
        };

        let given = words.into_iter().filter_map(|(part, word)| Some((part, word?)));
        given.collect()
    }
}
