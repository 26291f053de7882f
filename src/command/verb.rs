//! The names of the data commands, and what holds for a command whatever its arguments are.
//!
//! No match here has a catch-all arm, so the compiler asks each question about a new command.

use clap::ValueEnum;
use clap::builder::PossibleValue;
use std::fmt;
use std::sync::LazyLock;

/// A `DataCommand` without its arguments. clap derives the same name for both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[expect(missing_docs, reason = "`DataCommand` describes them")]
pub enum Verb {
    Put,
    Get,
    #[value(alias = "ls")]
    List,
    Del,
    Cas,
    Incr,
    Expire,
    Ttl,
    Lease,
    Watch,
    Txn,
    Settle,
    FinishUpgrade,
}

const LEASE_FORMS: [(&str, &str); 6] = [
    ("lease keep-alive ID", "start a lease's TTL again"),
    ("lease revoke ID", "end a lease and delete its keys"),
    ("lease attach ID KEY", "make an existing key end with a lease"),
    ("lease show ID", "show a lease's TTL, remaining time and number of keys"),
    ("lease keys ID [--from KEY]", "list the keys of a lease, a page at a time"),
    ("lease list [PREFIX] [--from ID] [--limit N]", "list leases, a page at a time"),
];

static NAMES: LazyLock<Vec<PossibleValue>> =
    LazyLock::new(|| Verb::all().filter_map(|verb| verb.to_possible_value()).collect());

impl Verb {
    /// All verbs, in the order of help texts.
    pub fn all() -> impl Iterator<Item = Verb> {
        Verb::value_variants().iter().copied()
    }

    /// All names and aliases.
    pub fn names() -> impl Iterator<Item = &'static str> {
        NAMES.iter().flat_map(PossibleValue::get_name_and_aliases)
    }

    /// The verb with this name or alias.
    pub fn parse(word: &[u8]) -> Option<Verb> {
        let word = std::str::from_utf8(word).ok()?;
        Verb::all().find(|verb| NAMES[*verb as usize].matches(word, false))
    }

    /// The name that users type.
    pub fn name(self) -> &'static str {
        NAMES[self as usize].get_name()
    }

    /// Whether the command can change the cluster. If its reply is lost, its outcome is unknown.
    pub fn is_write(self) -> bool {
        match self {
            Verb::Put | Verb::Del | Verb::Cas | Verb::Incr | Verb::Expire | Verb::Txn => true,
            Verb::Lease | Verb::Settle | Verb::FinishUpgrade => true,
            Verb::Get | Verb::List | Verb::Ttl | Verb::Watch => false,
        }
    }

    /// Whether a transaction can contain the command.
    pub(crate) fn is_action(self) -> bool {
        match self {
            Verb::Put | Verb::Get | Verb::Del | Verb::Incr | Verb::Expire | Verb::Lease => true,
            Verb::List | Verb::Cas | Verb::Ttl | Verb::Watch | Verb::Txn | Verb::Settle | Verb::FinishUpgrade => false,
        }
    }

    /// Whether the command accepts any number of keys.
    pub(crate) fn has_many_keys(self) -> bool {
        self.help().0.contains("KEY…")
    }

    /// `Verb::help`, followed by the command's other forms.
    pub fn forms(self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let others = LEASE_FORMS.into_iter().filter(move |_| self == Verb::Lease);
        [self.help()].into_iter().chain(others)
    }

    /// The command's syntax and description, as `help` lists them on the debug port.
    pub(crate) fn help(self) -> (&'static str, &'static str) {
        match self {
            Verb::Put => (
                "put KEY VALUE [--if-absent] [--prev] [--ttl TIME|--lease ID|--keep-ttl]",
                "set a key, through consensus",
            ),
            Verb::Get => ("get KEY… [--stale [--at-least SLOT]]", "read keys: linearizable, or from this node's state"),
            Verb::List => (
                "list [PREFIX] [--from KEY] [--to KEY] [--values] [--limit N] [--reverse] [--count]",
                "list keys in order, a page at a time; next: where the next page begins",
            ),
            Verb::Del => ("del KEY… [--prev]", "delete keys"),
            Verb::Cas => (
                "cas KEY (--old VALUE|--version N) NEW [--prev] [--ttl TIME|--lease ID|--keep-ttl]",
                "set a key if it has the expected value or version",
            ),
            Verb::Incr => ("incr KEY [N]", "add to an integer"),
            Verb::Expire => ("expire KEY TIME", "set a key's TTL; never: remove the TTL"),
            Verb::Ttl => ("ttl KEY", "show a key's remaining TTL"),
            Verb::Lease => ("lease grant TTL [--prefix PREFIX]", "create a lease: one TTL for many keys"),
            Verb::Watch => (
                "watch (KEY|--prefix PREFIX) [--from REV]",
                "stream changes as this node applies them, until another line arrives",
            ),
            Verb::Txn => (
                "txn [if KEY absent;] COMMAND; …",
                "check conditions and run commands at one point in time; else: the other branch",
            ),
            Verb::Settle => ("settle TOKEN", "resolve a write whose outcome is unknown"),
            Verb::FinishUpgrade => ("finish-upgrade", "enable the newest protocol version"),
        }
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.name())
    }
}
