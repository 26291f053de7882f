//! The options of XADD and XTRIM that remove the oldest entries.

use super::{ENTRIES, Stream, ids};
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::layout::stream::Id;
use crate::number;
use crate::spec::is;
use bytes::Bytes;

/// With `~`, Redis removes only whole blocks of this many entries or bytes. Doing the same leaves a short stream alone, as
/// applications expect.
const BLOCK_ENTRIES: usize = 100;
const BLOCK_BYTES: usize = 4096;
/// The most entries that one command removes with `~` and without LIMIT.
const DEFAULT_LIMIT: usize = 100 * BLOCK_ENTRIES;

#[derive(Clone, Copy)]
enum Threshold {
    MaxLength(usize),
    MinId(Id),
}

/// The options as they were given.
#[derive(Default)]
pub(super) struct Options {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    /// NOMKSTREAM.
    pub(super) must_exist: bool,
}

/// A valid request to trim.
pub(super) struct Trim {
    threshold: Threshold,
    /// `None`: trim exactly.
    approximate_limit: Option<usize>,
}

fn not_negative(word: &[u8], option: &str) -> Result<usize, Error> {
    usize::try_from(number::integer(word)?).map_err(|_| Error::new(format!("ERR The {option} argument must be >= 0.")))
}

impl Options {
    /// Reads the options, and returns the words after them, which only XADD may have.
    pub(super) fn parse(mut words: &[Bytes], is_xadd: bool) -> Result<(Options, &[Bytes]), Error> {
        let mut options = Options::default();
        loop {
            words = match words {
                [name, rest @ ..] if !rest.is_empty() && (is(name, "maxlen") || is(name, "minid")) => {
                    if options.threshold.is_some() {
                        let text = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
                        return Err(error::fixed(text));
                    }

                    let has_mark = rest.len() > 1 && matches!(&rest[0][..], b"~" | b"=");
                    options.is_approximate = has_mark && rest[0] == "~";
                    let rest = &rest[usize::from(has_mark)..];
                    options.threshold = Some(if is(name, "maxlen") {
                        Threshold::MaxLength(not_negative(&rest[0], "MAXLEN")?)
                    } else {
                        Threshold::MinId(ids::strict(&rest[0])?)
                    });
                    &rest[1..]
                }
                [name, limit, rest @ ..] if is(name, "limit") => {
                    options.limit = Some(not_negative(limit, "LIMIT")?);
                    rest
                }
                [name, rest @ ..] if is_xadd && is(name, "nomkstream") => {
                    options.must_exist = true;
                    rest
                }
                [name, ..] => match error::newer_option(name, &["KEEPREF", "DELREF", "ACKED", "IDMP", "IDMPAUTO"]) {
                    // The first word that is no option is the id of XADD.
                    None if is_xadd => return Ok((options, words)),
                    newer => return Err(newer.unwrap_or(error::SYNTAX)),
                },
                [] => return Ok((options, words)),
            };
        }
    }

    /// Checks that the options fit together.
    pub(super) fn trim(&self) -> Result<Option<Trim>, Error> {
        let without = |what: &str| Err(Error::new(format!("ERR syntax error, LIMIT cannot be used without {what}")));
        let approximate_limit = match (self.limit, self.is_approximate) {
            (Some(1..), _) if self.threshold.is_none() => return without("specifying a trimming strategy"),
            (Some(_), false) => return without("the special ~ option"),
            (None, false) => None,
            (None, true) => Some(DEFAULT_LIMIT),
            (Some(0), true) => Some(usize::MAX),
            (limit, true) => limit,
        };
        Ok(self.threshold.map(|threshold| Trim { threshold, approximate_limit }))
    }
}

impl Trim {
    /// Removes the oldest entries down to the threshold, and returns their number.
    pub(super) fn apply(&self, cx: &mut CommandContext<'_>, key: &Key) -> Result<usize, Error> {
        let stream = Stream::of(cx, key)?;
        let entries = stream.entries();
        let mut count = match self.threshold {
            Threshold::MaxLength(length) => entries.len().saturating_sub(length),
            Threshold::MinId(id) => stream.0.rank(&id.subkey(ENTRIES)) - entries.start,
        };

        // With `~`, Redis removes only whole blocks of entries. Do the same, unless all entries go.
        if let Some(limit) = self.approximate_limit {
            count = count.min(limit);
            if count < entries.len() {
                cx.spend(count as u64)?;
                let oldest = stream.0.ranks(entries.start..entries.start + count);
                count = whole_blocks(oldest.map(|(_, fields)| fields.len()));
            }
        }
        drop(stream);

        if count > 0 {
            cx.cut(key, entries.start..entries.start + count)?;
            cx.notify(key, Event::Xtrim)?;
        }
        Ok(count)
    }
}

/// How many of the entries with these sizes form whole blocks.
fn whole_blocks(sizes: impl Iterator<Item = usize>) -> usize {
    let mut whole = 0;
    let mut entries = 0;
    let mut bytes = 0;
    for size in sizes {
        entries += 1;
        bytes += size;
        if entries == BLOCK_ENTRIES || bytes >= BLOCK_BYTES {
            whole += entries;
            entries = 0;
            bytes = 0;
        }
    }
    whole
}
