//! The description of one data command: name, arity, flags, key positions and implementation.
//!
//! Not here: finding a command by its name ([`table`](crate::table)).

use crate::context::CommandContext;
use crate::error::Error;
use crate::number;
use crate::reply::Reply;
use bytes::Bytes;
use std::time::Duration;
use synod_proto::versions::Capability;

/// The implementation of a command. It gets the words after the name and subcommand, whose number fits the arity.
pub type Run = fn(&mut CommandContext<'_>, &[Bytes]) -> Result<Reply, Error>;

/// A row of the table.
#[derive(Debug)]
pub struct Spec {
    /// The name in lower case, with `|` before a subcommand.
    pub name: &'static str,
    /// The arguments, such as `key [count]`, for COMMAND DOCS.
    pub syntax: &'static str,
    /// The number of words including the name; negative: at least that many.
    pub arity: i8,
    /// Any of [`WRITE`], [`NO_SCRIPT`] and the other flags of this module.
    pub flags: u8,
    /// Which words are keys.
    pub keys: Keys,
    /// What the command does, for COMMAND DOCS.
    pub summary: &'static str,
    pub(crate) run: Run,
    /// What a request of at least [`Spec::gated_words`] words needs of the cluster.
    pub(crate) gate: Capability,
    gated_words: u8,
}

/// No flag: the command only reads.
pub const READ: u8 = 0;
/// The command may have effects, so it runs at the leader.
pub const WRITE: u8 = 1;
/// Scripts may not call the command.
pub const NO_SCRIPT: u8 = 2;
/// Outside scripts and transactions, the command may wait for a change of its keys.
pub const BLOCKING: u8 = 4;
/// Redis refuses the command at `maxmemory`. Writes without this flag may use the reserve above the quota.
pub(crate) const DENY_OOM: u8 = 8;

/// Where a command has its keys. Word 0 is the name, and negative positions count from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// The first key, the last key, and the distance between keys.
    Range(i8, i8, i8),
    /// The number of keys is at this position, and the keys follow it.
    Counted(i8),
    /// The command writes `target`, and only reads the keys from `first` to `last`.
    #[expect(missing_docs, reason = "the variant explains them")]
    Into { target: i8, first: i8, last: i8 },
    /// The command writes word 1, and only reads the keys that word 2 counts.
    IntoCounted,
    /// The first half of the words after STREAMS.
    Streams,
    /// The command reads word 1, and writes the key after STORE.
    Sort,
    /// The command reads word 1, and writes a key after STORE or STOREDIST. Its options begin at this position.
    Radius(i8),
}

/// The command names no key.
pub const NO_KEY: Keys = Keys::Range(0, 0, 0);
/// The first argument is the only key.
pub(crate) const ONE_KEY: Keys = Keys::Range(1, 1, 1);
/// The first two arguments are keys.
pub(crate) const TWO_KEYS: Keys = Keys::Range(1, 2, 1);
/// All arguments are keys.
pub const ALL_KEYS: Keys = Keys::Range(1, -1, 1);
/// The word after the subcommand is the only key.
pub(crate) const SUBCOMMAND_KEY: Keys = Keys::Range(2, 2, 1);

/// A key that a request names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NamedKey<'a, W = Bytes> {
    /// The key as the client wrote it.
    pub key: &'a W,
    /// Whether the command may change it.
    pub is_written: bool,
}

/// Shorthand for a row in a family's list of commands. `usage` is the name, followed by the syntax.
pub const fn spec(usage: &'static str, arity: i8, flags: u8, keys: Keys, run: Run, summary: &'static str) -> Spec {
    let (name, syntax) = split_usage(usage);
    Spec { name, syntax, arity, flags, keys, summary, run, gate: Capability::Basics, gated_words: 0 }
}

/// Splits a line such as `lpop key [count]` into the command's name and its syntax.
pub const fn split_usage(usage: &'static str) -> (&'static str, &'static str) {
    let mut length = 0;
    while length < usage.len() && usage.as_bytes()[length] != b' ' {
        length += 1;
    }
    let (name, syntax) = usage.split_at(length);
    (name, syntax.trim_ascii_start())
}

/// Whether a word is this option, in any case.
#[inline]
pub fn is(word: &[u8], option: &str) -> bool {
    word.eq_ignore_ascii_case(option.as_bytes())
}

impl Spec {
    /// Marks a command that older releases lack. It is refused until the cluster has `gate`, because an old leader would run
    /// the rest of a transaction without it.
    pub const fn since(self, gate: Capability) -> Spec {
        self.option_since(gate, 0)
    }

    /// Like [`Spec::since`], for a new option of an old command: only requests of at least `words` words are refused.
    pub(crate) const fn option_since(self, gate: Capability, words: u8) -> Spec {
        Spec { gate, gated_words: words, ..self }
    }

    /// What the cluster must have to run a request of this many words.
    pub fn needs(&self, words: usize) -> Capability {
        if words >= self.gated_words.into() { self.gate } else { Capability::Basics }
    }

    /// Whether the command may have effects.
    pub fn is_write(&self) -> bool {
        self.flags & WRITE != 0
    }

    /// Whether the command may add data only within the quota.
    pub fn is_denied_at_quota(&self) -> bool {
        self.flags & DENY_OOM != 0
    }

    /// Whether the command may wait.
    pub fn is_blocking(&self) -> bool {
        self.flags & BLOCKING != 0
    }

    /// Whether a script may call the command.
    pub fn is_allowed_in_scripts(&self) -> bool {
        self.flags & NO_SCRIPT == 0
    }

    /// Whether the command runs a script or a function, which its first argument names. It may use any keys.
    pub fn is_call(&self) -> bool {
        self.name.starts_with("eval") || self.name.starts_with("fcall")
    }

    /// The words after the name and the subcommand.
    pub fn arguments<'a>(&self, words: &'a [Bytes]) -> &'a [Bytes] {
        &words[if words[0].len() < self.name.len() { 2 } else { 1 }..]
    }

    /// The keys that a request with this row names. If its arguments are invalid, some may be missing.
    pub fn keys<'a, W: AsRef<[u8]>>(&self, words: &'a [W]) -> Vec<NamedKey<'a, W>> {
        self.keys.find(words, self.is_write())
    }

    /// The value of BLOCK in a request of XREAD or XREADGROUP.
    pub(crate) fn block_option<'a>(&self, words: &'a [Bytes]) -> Option<&'a Bytes> {
        let options = (self.keys == Keys::Streams).then_some(words)?;
        option_values(options, 1, "block", &[("group", 2), ("count", 1), ("streams", words.len())]).first()
    }

    /// How long a request may wait for a change of its [`Spec::keys`]; `None`: without limit. This is meaningful once
    /// the request has ended with [`Outcome::Blocked`](crate::program::Outcome::Blocked), which shows that it is valid.
    pub fn timeout(&self, words: &[Bytes]) -> Option<Duration> {
        let milliseconds = match self.keys {
            Keys::Streams => number::parse(self.block_option(words)?),
            Keys::Counted(_) => timeout_ms(words.get(1)?).ok(),
            _ => timeout_ms(words.last()?).ok(),
        };
        milliseconds.filter(|ms| *ms > 0).map(|ms| Duration::from_millis(ms as u64))
    }
}

impl Keys {
    /// The first key, the last key and the step, as COMMAND reports them, and whether the request decides on further keys.
    pub fn positions(self) -> ((i8, i8, i8), bool) {
        match self {
            Keys::Range(first, last, step) => ((first, last, step), false),
            Keys::Into { target, first, last } => {
                ((target.min(first), if last < 0 { last } else { target.max(last) }, 1), false)
            }
            Keys::IntoCounted | Keys::Sort | Keys::Radius(_) => ((1, 1, 1), true),
            Keys::Counted(_) | Keys::Streams => ((0, 0, 0), true),
        }
    }

    /// The keys among the words of a request. `is_write`: whether its command may have effects.
    pub fn find<'a, W: AsRef<[u8]>>(self, words: &'a [W], is_write: bool) -> Vec<NamedKey<'a, W>> {
        let place = |at: i8| {
            if at < 0 { words.len().saturating_add_signed(at.into()) } else { at as usize }
        };
        let between = |first: i8, last: i8| words.get(place(first)..=place(last)).unwrap_or_default();
        let counted = |at: i8| {
            let count = words.get(place(at)).and_then(|count| usize::try_from(number::parse(count.as_ref())?).ok());
            count.and_then(|count| words.get(place(at) + 1..)?.get(..count)).unwrap_or_default()
        };
        let named = |keys: &'a [W], is_written| keys.iter().map(move |key| NamedKey { key, is_written });
        let copied = |target, sources| named(target, true).chain(named(sources, false)).collect();

        match self {
            // Word 0 is the command's name, so this means that it has no keys.
            Keys::Range(0, ..) => Vec::new(),
            Keys::Range(first, last, step) => named(between(first, last), is_write).step_by(step as usize).collect(),
            Keys::Counted(at) => named(counted(at), is_write).collect(),
            Keys::Into { target, first, last } => copied(between(target, target), between(first, last)),
            Keys::IntoCounted => copied(between(1, 1), counted(2)),
            Keys::Streams => {
                let streams = option_values(words, 1, "streams", &[("group", 2), ("count", 1), ("block", 1)]);
                // After STREAMS come the keys, and then as many ids.
                named(&streams[..streams.len() / 2], is_write).collect()
            }
            Keys::Sort => {
                let target = option_values(words, 2, "store", &[("limit", 2), ("by", 1), ("get", 1)]);
                named(between(1, 1), false).chain(named(target.get(..1).unwrap_or_default(), true)).collect()
            }
            Keys::Radius(from) => {
                let mut keys = Vec::from_iter(named(between(1, 1), false));
                let mut options = words.iter().skip(place(from));
                while options.any(|word| is(word.as_ref(), "store") || is(word.as_ref(), "storedist")) {
                    keys.extend(options.next().map(|key| NamedKey { key, is_written: true }));
                }
                keys
            }
        }
    }
}

/// The words after `option`. The search begins at `from`, and skips the values of the `others`.
fn option_values<'a, W: AsRef<[u8]>>(
    words: &'a [W],
    mut from: usize,
    option: &str,
    others: &[(&str, usize)],
) -> &'a [W] {
    while let Some(word) = words.get(from).map(W::as_ref) {
        if is(word, option) {
            return &words[from + 1..];
        }
        from += 1 + others.iter().find(|(name, _)| is(word, name)).map_or(0, |(_, values)| *values);
    }
    &[]
}

/// Parses a timeout in seconds, and returns it in milliseconds. 0 means no timeout.
pub(crate) fn timeout_ms(word: &[u8]) -> Result<i64, Error> {
    let seconds = number::double(word).map_err(|_| Error::new("ERR timeout is not a float or out of range"))?;
    match (seconds * 1000.0).ceil() {
        ms if ms < 0.0 => Err(Error::new("ERR timeout is negative")),
        ms if ms >= i64::MAX as f64 => Err(Error::new("ERR timeout is out of range")),
        ms => Ok(ms as i64),
    }
}
