//! The commands that read and write data, with their arguments still unparsed.
//!
//! Arguments stay raw byte strings (*words*) until [`DataCommand::into_request`] parses them, since in a workload
//! script any of them may be a variable. Not here: the requests that the commands become ([`super::request`]).

#![allow(rustdoc::invalid_html_tags, reason = "the comments are also the text of --help")]

use super::lease::LeaseCommand;
use super::part::{Part, word};
use super::verb::Verb;
use bytes::Bytes;
use clap::{ArgGroup, Subcommand};
use synod_proto::kv::{Comparison, Point};

/// A data command.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand)]
pub enum DataCommand {
    /// Set KEY to VALUE
    ///
    /// This also replaces a Redis collection.
    Put {
        /// 1 to 1024 bytes
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Bytes,
        /// At most 16 MiB; on the command line, `-` reads standard input, and text that begins with @ needs --literal
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        value: Bytes,
        /// Write only if the key is absent; otherwise exit with 1
        #[arg(long)]
        if_absent: bool,
        /// Print the previous value
        #[arg(long)]
        prev: bool,
        /// Expire the key after this time, such as 30s, 5m or 7days [default: never]
        #[arg(long, value_name = "TIME", value_parser = word())]
        ttl: Option<Bytes>,
        /// Delete the key when this lease ends; if it has ended or is full, write nothing and exit with 1
        #[arg(long, value_name = "ID", value_parser = word(), allow_hyphen_values = true, conflicts_with = "ttl")]
        lease: Option<Bytes>,
        /// Keep the key's TTL or lease, which a write otherwise removes
        #[arg(long, conflicts_with_all = ["ttl", "lease"])]
        keep_ttl: bool,
    },
    /// Print the value of KEY, or KEY<tab>VALUE lines for several keys
    ///
    /// Several keys are read at one revision, as long as they total at most 1 MiB. Exits with 1 if a key is absent.
    Get {
        /// 1 to 1024 bytes
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Bytes,
        /// More keys; exit with 1 if any key is absent
        #[arg(value_name = "KEY", value_parser = word())]
        more: Vec<Bytes>,
        /// Read the node's local copy, however old, and report its maximum age
        #[arg(long)]
        stale: bool,
        /// With --stale: wait until the node has applied this slot
        #[arg(long, value_name = "SLOT", requires = "stale", value_parser = word())]
        at_least: Option<Bytes>,
        /// Read as of a recent revision or time: 1041, 10m (ago) or 2026-01-31T12:00:00Z
        #[arg(long, value_name = "REV|TIME")]
        at: Option<Point>,
        /// Print the elements of a hash, list, set, sorted set or stream, one on each line
        #[arg(long, conflicts_with_all = ["more", "stale"])]
        elements: bool,
    },
    /// List keys in order, from one consistent snapshot
    ///
    /// A prefix is plain text, not a pattern. With --delimiter, the list is not one snapshot.
    ///
    /// All keys are read before the first is printed, and output beyond 64 MiB is buffered in a file in TMPDIR. If the
    /// keys change faster than they can be read, the command fails with `busy`.
    #[command(visible_alias = "ls")]
    List {
        /// List only keys with this prefix
        #[arg(value_parser = word())]
        prefix: Option<Bytes>,
        /// Start at this key (inclusive)
        #[arg(long, value_name = "KEY", value_parser = word(), allow_hyphen_values = true)]
        from: Option<Bytes>,
        /// Stop at this key (exclusive)
        #[arg(long, value_name = "KEY", value_parser = word(), allow_hyphen_values = true)]
        to: Option<Bytes>,
        /// Print KEY<tab>VALUE lines, and KEY<tab><tab>(TYPE) for a Redis collection
        #[arg(long)]
        values: bool,
        /// Print at most N keys
        #[arg(long, value_name = "N", value_parser = word())]
        limit: Option<Bytes>,
        /// List in descending order
        #[arg(long)]
        reverse: bool,
        /// Print only the number of keys
        #[arg(long, conflicts_with = "values")]
        count: bool,
        /// Read as of a recent revision or time: 1041, 10m (ago) or 2026-01-31T12:00:00Z
        #[arg(long, value_name = "REV|TIME")]
        at: Option<Point>,
        /// List one level: keys with TEXT after the prefix are shown once, up to and including TEXT
        #[arg(long, value_name = "TEXT", value_parser = word(), allow_hyphen_values = true)]
        #[arg(conflicts_with_all = ["reverse", "count"])]
        delimiter: Option<Bytes>,
    },
    /// Delete keys
    ///
    /// Exits with 1 if a key is absent, or if you do not confirm --prefix. Deleting a prefix is one atomic write, and
    /// prints the `synod undo` that takes it back.
    #[command(group(ArgGroup::new("removed").required(true).args(["key", "prefix"])))]
    Del {
        /// 1 to 1024 bytes
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Option<Bytes>,
        /// More keys, deleted atomically with the first; exit with 1 if any key was absent
        #[arg(value_name = "KEY", value_parser = word(), requires = "key")]
        more: Vec<Bytes>,
        /// Print the previous value
        #[arg(long, conflicts_with_all = ["more", "prefix"])]
        prev: bool,
        /// Delete all keys with this prefix, atomically
        #[arg(long, value_name = "PREFIX", value_parser = word(), allow_hyphen_values = true)]
        prefix: Option<Bytes>,
        /// With --prefix: do not ask for confirmation
        #[arg(long, requires = "prefix")]
        yes: bool,
    },
    /// Compare and swap: set KEY to NEW if it has the expected value or version
    #[command(group(ArgGroup::new("expected").required(true).args(["old", "version"])))]
    Cas {
        /// 1 to 1024 bytes
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Bytes,
        /// Expected value; `-` and @ work as for NEW
        #[arg(long, value_name = "VALUE", value_parser = word(), allow_hyphen_values = true)]
        old: Option<Bytes>,
        /// Expected version: the revision of the key's last change, or 0 for an absent key
        #[arg(long, value_name = "N", value_parser = word())]
        version: Option<Bytes>,
        /// At most 16 MiB; on the command line, `-` reads standard input, and text that begins with @ needs --literal
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        new: Bytes,
        /// Print the previous value
        #[arg(long)]
        prev: bool,
        /// Expire the key after this time, such as 30s, 5m or 7days [default: never]
        #[arg(long, value_name = "TIME", value_parser = word())]
        ttl: Option<Bytes>,
        /// Delete the key when this lease ends; if it has ended or is full, write nothing and exit with 1
        #[arg(long, value_name = "ID", value_parser = word(), allow_hyphen_values = true, conflicts_with = "ttl")]
        lease: Option<Bytes>,
        /// Keep the key's TTL or lease, which a write otherwise removes
        #[arg(long, conflicts_with_all = ["ttl", "lease"])]
        keep_ttl: bool,
    },
    /// Add N to the integer in KEY and print the result
    ///
    /// The key keeps its TTL or lease. Exits with 1 if the value or the sum is not a 64-bit integer.
    Incr {
        /// 1 to 1024 bytes; an absent key counts as 0
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Bytes,
        /// May be negative
        #[arg(value_name = "N", value_parser = word(), allow_hyphen_values = true, default_value = "1")]
        by: Bytes,
    },
    /// Set or remove the TTL of KEY
    ///
    /// The key gets a new version, and is detached from its lease. Exits with 1 if the key is absent.
    Expire {
        /// 1 to 1024 bytes
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Bytes,
        /// The new TTL, such as 30s, 5m or 7days; `never` removes it
        #[arg(value_name = "TIME|never", value_parser = word())]
        ttl: Bytes,
    },
    /// Print the remaining TTL of KEY
    ///
    /// Exits with 1 if the key is absent. The fields of a hash can have TTLs of their own, which `synod get KEY --elements`
    /// shows.
    Ttl {
        /// 1 to 1024 bytes
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Bytes,
    },
    /// Grant, renew and revoke leases: one TTL for many keys
    #[command(arg_required_else_help = false)]
    Lease {
        /// What to do.
        #[command(subcommand)]
        command: LeaseCommand,
    },
    /// Stream the changes to a key or prefix
    #[command(group(ArgGroup::new("watched").required(true).args(["key", "prefix"])), after_help = WATCH_HELP)]
    Watch {
        /// 1 to 1024 bytes
        #[arg(value_parser = word(), allow_hyphen_values = true)]
        key: Option<Bytes>,
        /// Watch all keys with this prefix; '' watches every key
        #[arg(long, value_name = "PREFIX", value_parser = word(), allow_hyphen_values = true)]
        prefix: Option<Bytes>,
        /// Start after this revision or time (10m, 2026-01-31T12:00:00Z) instead of at the next change
        #[arg(long, value_name = "REV|TIME", value_parser = word())]
        from: Option<Bytes>,
        /// Print the current keys first
        #[arg(long, conflicts_with = "from")]
        initial: bool,
        /// Run COMMAND once for a burst of changes: after none has come for this time, such as 200ms
        #[arg(long, value_name = "TIME", value_parser = word(), requires = "command")]
        debounce: Option<Bytes>,
        /// Also print what each change replaced; COMMAND gets SYNOD_PREVIOUS_VERSION
        #[arg(long, conflicts_with = "initial")]
        prev: bool,
        /// Leave out the values, which the node then does not send. Times and users are unknown too
        #[arg(long, conflicts_with_all = ["prev", "command"])]
        keys_only: bool,
        /// Print the time and user of each change after its revision
        #[arg(long)]
        long: bool,
        /// Run this command for each change instead of printing it
        #[arg(last = true, value_parser = word())]
        command: Vec<Bytes>,
    },
    /// Run a transaction: check conditions, then run several commands at one point in time
    #[command(after_help = TXN_HELP)]
    Txn {
        /// File with the transaction; `-` reads standard input
        #[arg(value_name = "FILE|-", value_parser = word())]
        file: Bytes,
        /// The transaction, once its lines are read.
        #[arg(skip)]
        lines: TxnLines,
    },
    /// Resolve an unknown write: either it took effect, or it never will
    Settle {
        /// The token that the write printed
        #[arg(value_parser = word())]
        token: Bytes,
    },
    /// Enable the newest protocol version once all nodes support it; this cannot be undone
    FinishUpgrade,
}

/// The clauses of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnLines {
    pub(super) conditions: Vec<If>,
    pub(super) then: Vec<DataCommand>,
    pub(super) otherwise: Option<Vec<DataCommand>>,
    /// Number of actions in both branches: one for each key of a command.
    pub(super) actions: usize,
}

/// A condition, with its arguments as words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct If {
    /// For [`IfTest::Alive`]: the id of the lease.
    pub(super) key: Bytes,
    pub(super) test: IfTest,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum IfTest {
    Absent,
    Exists,
    Value(Bytes),
    Version(Bytes),
    Number(Comparison, Bytes),
    Alive,
}

impl If {
    /// As [`DataCommand::each_word`].
    pub(super) fn each_word<E>(&mut self, visit: &mut dyn FnMut(Part, &mut Bytes) -> Result<(), E>) -> Result<(), E> {
        let is_lease = self.test == IfTest::Alive;
        visit(if is_lease { Part::Lease } else { Part::Key }, &mut self.key)?;
        match &mut self.test {
            IfTest::Absent | IfTest::Exists | IfTest::Alive => Ok(()),
            IfTest::Value(value) => visit(Part::Value, value),
            IfTest::Version(number) | IfTest::Number(_, number) => visit(Part::Number, number),
        }
    }
}

const TXN_HELP: &str = "\
Each line is a condition or a command:
  if KEY absent            if KEY exists
  if KEY = VALUE           if KEY version N         (version 0: absent)
  if KEY > N               also <, <=, >= and !=    (absent: 0; false if it is not an integer)
  if ID alive              the lease exists
  put KEY VALUE [--ttl TIME | --lease ID | --keep-ttl]
  get KEY…
  del KEY…
  incr KEY [N]
  expire KEY TIME|never
  lease grant TTL --id ID  lease keep-alive ID
  lease attach ID KEY      lease revoke ID
  else                     the commands below run if a condition does not hold

A VALUE may be quoted as `list` prints it, or span lines within quotes. An unquoted @FILE is the content of that file.

If a command fails, the transaction changes nothing. But a branch of only renewals, or only revocations, runs each on its own.

Exit code 1 means that the conditions did not hold, or that a command failed.";

const WATCH_HELP: &str = "\
Each change is printed as REVISION<tab>put<tab>KEY<tab>VALUE or REVISION<tab>del<tab>KEY.
A Redis collection has an empty VALUE, followed by <tab>(TYPE).

COMMAND runs once for each change, sequentially, with these environment variables:
  SYNOD_CHANGE             put or del
  SYNOD_KEY, SYNOD_VALUE   the value is also on standard input
  SYNOD_TYPE               string, or the type of a Redis collection
  SYNOD_REVISION           the revision of this change
  SYNOD_LAST_REVISION      the last revision of its write; a very large one has several
  SYNOD_CHANGE_TIME, SYNOD_CHANGE_USER, SYNOD_CHANGE_CAUSE   when, by which user and why, as far as known
  SYNOD_CHANGES            with --debounce, the number of changes; the other variables describe the last one
If COMMAND fails, the watch exits with its exit code.";

impl DataCommand {
    /// The command without its arguments.
    pub fn verb(&self) -> Verb {
        match self {
            DataCommand::Put { .. } => Verb::Put,
            DataCommand::Get { .. } => Verb::Get,
            DataCommand::List { .. } => Verb::List,
            DataCommand::Del { .. } => Verb::Del,
            DataCommand::Cas { .. } => Verb::Cas,
            DataCommand::Incr { .. } => Verb::Incr,
            DataCommand::Expire { .. } => Verb::Expire,
            DataCommand::Ttl { .. } => Verb::Ttl,
            DataCommand::Lease { .. } => Verb::Lease,
            DataCommand::Watch { .. } => Verb::Watch,
            DataCommand::Txn { .. } => Verb::Txn,
            DataCommand::Settle { .. } => Verb::Settle,
            DataCommand::FinishUpgrade => Verb::FinishUpgrade,
        }
    }

    /// The first key on which the command operates, if it names one.
    pub fn key(&self) -> Option<&Bytes> {
        self.keys().0
    }

    /// The first key, and the others.
    pub(super) fn keys(&self) -> (Option<&Bytes>, &[Bytes]) {
        use DataCommand::*;
        match self {
            Put { key, .. } | Cas { key, .. } | Incr { key, .. } | Expire { key, .. } | Ttl { key } => (Some(key), &[]),
            Get { key, more, .. } => (Some(key), more),
            Del { key, more, .. } => (key.as_ref(), more),
            Watch { key, .. } => (key.as_ref(), &[]),
            List { .. } | Lease { .. } | Txn { .. } | Settle { .. } | FinishUpgrade => (None, &[]),
        }
    }

    /// The values, so that the command line can replace a file's name by its content. The value to write is the last.
    pub fn values_mut(&mut self) -> Vec<&mut Bytes> {
        use DataCommand::*;
        match self {
            Put { value, .. } => vec![value],
            Cas { old, new, .. } => old.iter_mut().chain([new]).collect(),
            Get { .. } | List { .. } | Del { .. } | Incr { .. } | Expire { .. } | Ttl { .. } => Vec::new(),
            Lease { .. } | Watch { .. } | Txn { .. } | Settle { .. } | FinishUpgrade => Vec::new(),
        }
    }

    /// A `watch` of a key or a prefix, without other flags.
    pub fn watch_of(key: Option<Bytes>, prefix: Option<Bytes>) -> DataCommand {
        let command = Vec::new();
        DataCommand::Watch {
            key,
            prefix,
            from: None,
            initial: false,
            debounce: None,
            prev: false,
            keys_only: false,
            long: false,
            command,
        }
    }

    /// The name of a given flag that only the command line implements, and that the command's request would ignore.
    pub(super) fn flag_of_command_line(&self) -> Option<&'static str> {
        match self {
            DataCommand::Get { at: Some(_), .. } | DataCommand::List { at: Some(_), .. } => Some("--at"),
            DataCommand::Get { elements: true, .. } => Some("--elements"),
            DataCommand::List { delimiter: Some(_), .. } => Some("--delimiter"),
            DataCommand::Watch { prev: true, .. } => Some("--prev"),
            DataCommand::Watch { keys_only: true, .. } => Some("--keys-only"),
            DataCommand::Watch { long: true, .. } => Some("--long"),
            _ => None,
        }
    }

    /// Lets a `watch` begin after this revision, unless it names one.
    pub fn watch_after(&mut self, revision: impl Into<Bytes>) {
        if let DataCommand::Watch { from, .. } = self {
            from.get_or_insert_with(|| revision.into());
        }
    }

    /// Whether the command creates a lease, and names neither its id nor a prefix.
    pub fn lacks_lease_prefix(&self) -> bool {
        let DataCommand::Lease { command } = self else { return false };
        matches!(command, LeaseCommand::Grant { prefix: None, id: None, .. } | LeaseCommand::Run { prefix: None, .. })
    }

    /// Gives such a command the prefix that its user owns.
    pub fn place_lease(&mut self, owned: &[u8]) {
        if self.lacks_lease_prefix()
            && let DataCommand::Lease { command: LeaseCommand::Grant { prefix, .. } | LeaseCommand::Run { prefix, .. } } =
                self
        {
            *prefix = Some(Bytes::copy_from_slice(owned));
        }
    }

    /// Chooses the id of a `lease grant`, unless it names one.
    pub fn name_lease(&mut self, random: impl FnOnce() -> u64) {
        if let DataCommand::Lease { command: LeaseCommand::Grant { prefix, id: id @ None, .. } } = self {
            *id = Some(synod_client::lease::id(prefix.take().unwrap_or_default(), random()));
        }
    }

    /// Visits every argument, always in the same order. A script replaces its variables this way.
    pub fn each_word<E>(&mut self, visit: &mut dyn FnMut(Part, &mut Bytes) -> Result<(), E>) -> Result<(), E> {
        let mut each = |part, words: &mut dyn Iterator<Item = &mut Bytes>| {
            for word in words {
                visit(part, word)?;
            }
            Ok(())
        };

        match self {
            DataCommand::Put { key, value, ttl, lease, .. } => {
                each(Part::Key, &mut [key].into_iter())?;
                each(Part::Value, &mut [value].into_iter())?;
                each(Part::Time, &mut ttl.iter_mut())?;
                each(Part::Lease, &mut lease.iter_mut())
            }
            DataCommand::Get { key, more, at_least, .. } => {
                each(Part::Key, &mut [key].into_iter().chain(more))?;
                each(Part::Number, &mut at_least.iter_mut())
            }
            DataCommand::List { prefix, from, to, limit, .. } => {
                each(Part::Bound, &mut prefix.iter_mut().chain(from).chain(to))?;
                each(Part::Number, &mut limit.iter_mut())
            }
            DataCommand::Del { key, more, prefix, .. } => {
                each(Part::Key, &mut key.iter_mut().chain(more))?;
                each(Part::Bound, &mut prefix.iter_mut())
            }
            DataCommand::Cas { key, old, version, new, ttl, lease, .. } => {
                each(Part::Key, &mut [key].into_iter())?;
                each(Part::Value, &mut [new].into_iter().chain(old))?;
                each(Part::Number, &mut version.iter_mut())?;
                each(Part::Time, &mut ttl.iter_mut())?;
                each(Part::Lease, &mut lease.iter_mut())
            }
            DataCommand::Incr { key, by } => {
                each(Part::Key, &mut [key].into_iter())?;
                each(Part::Number, &mut [by].into_iter())
            }
            DataCommand::Expire { key, ttl } => {
                each(Part::Key, &mut [key].into_iter())?;
                each(Part::Time, &mut [ttl].into_iter())
            }
            DataCommand::Ttl { key } => each(Part::Key, &mut [key].into_iter()),
            DataCommand::Watch { key, prefix, from, .. } => {
                each(Part::Key, &mut key.iter_mut())?;
                each(Part::Bound, &mut prefix.iter_mut())?;
                each(Part::Number, &mut from.iter_mut())
            }
            DataCommand::Lease { command } => {
                for (part, word) in command.words_mut() {
                    visit(part, word)?;
                }
                Ok(())
            }
            DataCommand::Txn { lines, .. } => lines.each_word(visit),
            DataCommand::Settle { .. } | DataCommand::FinishUpgrade => Ok(()),
        }
    }
}

impl TxnLines {
    /// As [`DataCommand::each_word`].
    pub(super) fn each_word<E>(&mut self, visit: &mut dyn FnMut(Part, &mut Bytes) -> Result<(), E>) -> Result<(), E> {
        for condition in &mut self.conditions {
            condition.each_word(visit)?;
        }
        let commands = self.then.iter_mut().chain(self.otherwise.iter_mut().flatten());
        for command in commands {
            command.each_word(visit)?;
        }
        Ok(())
    }
}
