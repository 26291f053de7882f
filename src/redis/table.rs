//! The table of data commands, which finds the [`Spec`] of a request.
//!
//! Each family of commands lists its own rows, and `commands` names the families.
//!
//! Not here: commands that concern a connection, which the Redis front answers.

use crate::commands::FAMILIES;
use crate::error::Error;
use crate::spec::{Spec, is};
use bytes::Bytes;
use std::sync::LazyLock;
use synod_proto::versions::Capability;

const PREFIX_BYTES: usize = 16;

/// A row with the first bytes of its name as a number, which makes the search cheap.
struct Indexed {
    prefix: u128,
    is_subcommand: bool,
    group: &'static str,
    spec: &'static Spec,
}

static SORTED: LazyLock<Vec<Indexed>> = LazyLock::new(|| {
    let mut rows = Vec::new();
    for (group, specs) in FAMILIES {
        let indexed = |spec: &'static Spec| Indexed {
            prefix: prefix(spec.name.as_bytes()),
            is_subcommand: spec.name.contains('|'),
            group,
            spec,
        };
        rows.extend(specs.iter().map(indexed));
    }
    rows.sort_by_key(|row| row.spec.name);
    rows
});

fn prefix(name: &[u8]) -> u128 {
    let mut bytes = [0; PREFIX_BYTES];
    let length = name.len().min(bytes.len());
    bytes[..length].copy_from_slice(&name[..length]);
    bytes.make_ascii_lowercase();
    u128::from_be_bytes(bytes)
}

/// For each prefix, the index of its first row in [`SORTED`].
#[expect(clippy::disallowed_types, reason = "the table is never iterated")]
static FIRST_ROWS: LazyLock<std::collections::HashMap<u128, usize, foldhash::fast::FixedState>> = LazyLock::new(|| {
    let rows = SORTED.iter().enumerate().rev();
    rows.map(|(index, row)| (row.prefix, index)).collect()
});

fn row(name: &[u8]) -> Option<&'static Indexed> {
    let wanted = prefix(name);
    let rows = &SORTED[*FIRST_ROWS.get(&wanted)?..];
    let mut similar = rows.iter().take_while(|row| row.prefix == wanted);
    similar.find(|row| row.spec.name.len() == name.len() && (name.len() <= PREFIX_BYTES || is(name, row.spec.name)))
}

/// All rows, sorted by name.
pub fn all() -> impl Iterator<Item = &'static Spec> {
    SORTED.iter().map(|row| row.spec)
}

/// What a cluster must have to run every command.
#[inline]
pub fn needs_of_all() -> Capability {
    static NEWEST: LazyLock<Capability> =
        LazyLock::new(|| all().map(|spec| spec.gate).fold(Capability::Basics, Ord::max));
    *NEWEST
}

/// The row with this name, in any case.
pub fn by_name(name: &[u8]) -> Option<&'static Spec> {
    row(name).map(|row| row.spec)
}

/// The name in lower case, if `name` is a command with subcommands.
pub fn container(name: &[u8]) -> Option<&'static str> {
    let wanted = prefix(&[name.get(..PREFIX_BYTES).unwrap_or(name), b"|"].concat());
    let (container, _) = SORTED.get(SORTED.partition_point(|row| row.prefix < wanted))?.spec.name.split_once('|')?;
    container.as_bytes().eq_ignore_ascii_case(name).then_some(container)
}

/// Why a request has no row. Each has the error reply to a client.
pub(crate) enum NoRow {
    Unknown(Error),
    Unsupported(Error),
    Arity(Error),
}

/// The row of a request. Fails if the command or subcommand is unknown, or the number of words is wrong.
pub fn find(words: &[Bytes]) -> Result<&'static Spec, Error> {
    look_up(words).map_err(|(NoRow::Unknown(error) | NoRow::Unsupported(error) | NoRow::Arity(error))| error)
}

pub(crate) fn look_up(words: &[Bytes]) -> Result<&'static Spec, NoRow> {
    let name = words.first().map_or(&[][..], |name| name);
    let spec = match row(name).filter(|row| !row.is_subcommand) {
        Some(row) => row.spec,
        None => {
            let container = container(name).ok_or_else(|| unknown(words))?;
            let subcommand = words.get(1).ok_or_else(|| NoRow::Arity(Error::arity(container)))?;
            let found = by_name(&[container.as_bytes(), b"|", subcommand].concat());
            found.ok_or_else(|| NoRow::Unknown(Error::unknown_subcommand(container, subcommand)))?
        }
    };

    // A positive arity is the exact number of words, and a negative one is the minimum.
    let minimum = usize::from(spec.arity.unsigned_abs());
    if words.len() < minimum || spec.arity > 0 && words.len() > minimum {
        return Err(NoRow::Arity(Error::arity(spec.name)));
    }
    Ok(spec)
}

/// Redis features that Synod does not have, and their commands.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("Redis modules", "module"),
    (
        "vector sets, which are a Redis module",
        "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
    ),
    (
        "this command, which is newer than Redis 8.0",
        "digest hotkeys increx msetex trimslots xackdel xcfgset xdelex xidmprecord xnack",
    ),
    (
        "arrays, which are newer than Redis 8.0",
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen \
         armget armset arnext arop arring arscan arseek arset",
    ),
    ("swapping databases, which are key prefixes", "swapdb"),
    ("MIGRATE (use DUMP and RESTORE, or synod export)", "migrate"),
    ("Redis ACLs (use the users file)", "acl"),
    ("Redis persistence (every write is on disk; use synod backup)", "bgrewriteaof bgsave lastsave save"),
    ("Redis replication (use synod backup or synod export)", "failover psync replconf replicaof slaveof sync"),
    ("the diagnostics of Redis (use INFO, or the metrics)", "debug latency monitor pfdebug pfselftest"),
    ("stopping a node by command (send it SIGTERM)", "shutdown"),
];

fn unknown(words: &[Bytes]) -> NoRow {
    let name = words.first().map_or(&[][..], |name| name);
    for (feature, commands) in UNSUPPORTED {
        if let Some(command) = commands.split(' ').find(|command| is(name, command)) {
            // Clients that probe for a feature look for the beginning of this text.
            return NoRow::Unsupported(Error::new(format!(
                "ERR unknown command '{command}': Synod does not support {feature}"
            )));
        }
    }
    NoRow::Unknown(Error::unknown_command(words))
}

impl Spec {
    /// The command's group in the documentation of Redis.
    pub fn group(&self) -> &'static str {
        row(self.name.as_bytes()).map_or("", |row| row.group)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_found_by_its_name() {
        assert!(SORTED.is_sorted_by(|one, next| one.spec.name < next.spec.name && one.prefix <= next.prefix));
        for spec in all() {
            let mut words: Vec<Bytes> = spec.name.split('|').map(|word| word.to_uppercase().into()).collect();
            words.resize(spec.arity.unsigned_abs().into(), "1".into());
            assert_eq!(find(&words).map(|found| found.name), Ok(spec.name));
            assert_eq!(spec.arguments(&words).len(), words.len() - spec.name.split('|').count());
            assert!(by_name(format!("{}\0", spec.name).as_bytes()).is_none());
        }
    }
}
