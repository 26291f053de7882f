//! Arguments and steps that the commands of several collection types share.

use crate::context::{CommandContext, Key, LOOKUP_STEPS};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::Kind;
use crate::number;
use crate::reply::Reply;
use crate::spec::{self, Spec, is};
use bytes::Bytes;
use std::collections::BTreeSet;
use std::ops::Range;
use synod_engine::kv::Tree;
use synod_engine::program::BYTES_PER_STEP;

/// Steps for printing a score.
pub(super) const SCORE_STEPS: u64 = 8;

/// One of the two ends of a list or a sorted set.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// The left end, or the lowest score.
    First,
    Last,
}

impl End {
    /// The end that a word names. `names` has that of the first end, then that of the last.
    pub(super) fn parse(word: &[u8], names: [&str; 2]) -> Result<End, Error> {
        match names.iter().position(|name| is(word, name)) {
            Some(0) => Ok(End::First),
            Some(_) => Ok(End::Last),
            None => Err(error::SYNTAX),
        }
    }

    /// At most `count` of the ranks, at this end.
    pub(super) fn take(self, ranks: Range<usize>, count: usize) -> Range<usize> {
        let count = count.min(ranks.len());
        match self {
            End::First => ranks.start..ranks.start + count,
            End::Last => ranks.end - count..ranks.end,
        }
    }

    /// The ranks without `count` of them at this end.
    pub(super) fn skip(self, ranks: Range<usize>, count: usize) -> Range<usize> {
        let other = if self == End::First { End::Last } else { End::First };
        other.take(ranks.clone(), ranks.len().saturating_sub(count))
    }

    /// The elements with these ranks, beginning at this end.
    pub(super) fn walk(self, elements: &Tree, ranks: Range<usize>) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut range = elements.ranks(ranks);
        std::iter::from_fn(move || if self == End::First { range.next() } else { range.next_back() })
    }
}

/// The key that a word names, and its elements.
pub(super) fn open(cx: &mut CommandContext<'_>, name: &Bytes, kind: Kind) -> Result<(Key, Tree), Error> {
    let key = cx.key(name)?;
    let elements = cx.elements(&key, kind)?;
    Ok((key, elements))
}

/// The reply of HLEN, LLEN and the like.
pub(super) fn length(cx: &mut CommandContext<'_>, name: &Bytes, kind: Kind) -> Result<Reply, Error> {
    Ok(Reply::count(kind.length(&open(cx, name, kind)?.1)))
}

/// The reply of a command with an optional count: all strings as an `aggregate`, or without one only the first.
pub(super) fn one_or_all<'s>(
    cx: &mut CommandContext<'_>,
    mut strings: impl Iterator<Item = &'s [u8]>,
    aggregate: Option<impl Fn(Items) -> Reply>,
) -> Result<Reply, Error> {
    match aggregate {
        Some(aggregate) => Items::of(cx, strings).map(aggregate),
        None => strings.next().map_or(Ok(Reply::Null), |bytes| cx.bulk(bytes)),
    }
}

/// Takes the steps for one search.
pub(super) fn spend_lookup(cx: &mut CommandContext<'_>, subkey: &[u8]) -> Result<(), Error> {
    cx.spend(LOOKUP_STEPS + (subkey.len() / BYTES_PER_STEP) as u64)
}

/// The value of a subkey, within the budget.
pub(super) fn lookup<'t>(
    cx: &mut CommandContext<'_>,
    elements: &'t Tree,
    subkey: &[u8],
) -> Result<Option<&'t [u8]>, Error> {
    spend_lookup(cx, subkey)?;
    Ok(elements.get(subkey))
}

/// The rank of a subkey, within the budget.
pub(super) fn find(cx: &mut CommandContext<'_>, elements: &Tree, subkey: &[u8]) -> Result<Option<usize>, Error> {
    spend_lookup(cx, subkey)?;
    Ok(elements.find(subkey).ok())
}

/// Removes a subkey. Returns whether it existed.
pub(super) fn remove(cx: &mut CommandContext<'_>, key: &Key, kind: Kind, subkey: &[u8]) -> Result<bool, Error> {
    spend_lookup(cx, subkey)?;
    let Some(rank) = cx.collection(key, kind)?.and_then(|elements| elements.find(subkey).ok()) else {
        return Ok(false);
    };

    cx.cut(key, rank..rank + 1)?;
    Ok(true)
}

/// Removes the elements with these ranks, with one effect for each run of them. Returns the number of distinct ranks.
pub(super) fn cut_each(cx: &mut CommandContext<'_>, key: &Key, mut ranks: Vec<usize>) -> Result<usize, Error> {
    ranks.sort_unstable();
    ranks.dedup();
    for run in ranks.chunk_by(|one, next| one + 1 == *next).rev() {
        cx.spend(LOOKUP_STEPS)?;
        cx.cut(key, run[0]..run[0] + run.len())?;
    }
    Ok(ranks.len())
}

/// Reports that elements were removed, and deletes the key if none is left.
pub(super) fn finish_removal(cx: &mut CommandContext<'_>, key: &Key, kind: Kind, event: Event) -> Result<(), Error> {
    cx.notify(key, event)?;
    if cx.elements(key, kind)?.is_empty() { cx.delete(key) } else { Ok(()) }
}

/// HDEL and SREM.
pub(super) fn remove_subkeys(
    cx: &mut CommandContext<'_>,
    args: &[Bytes],
    kind: Kind,
    event: Event,
) -> Result<Reply, Error> {
    let (key, elements) = open(cx, &args[0], kind)?;
    let mut ranks = Vec::new();
    for subkey in &args[1..] {
        ranks.extend(find(cx, &elements, subkey)?);
    }
    drop(elements);
    let removed = cut_each(cx, &key, ranks)?;
    if removed > 0 {
        finish_removal(cx, &key, kind, event)?;
    }
    Ok(Reply::count(removed))
}

/// Replaces a key of any type by the `count` elements that `fill` inserts. Without elements, the key is deleted.
pub(super) fn store(
    cx: &mut CommandContext<'_>,
    name: &Bytes,
    kind: Kind,
    event: Event,
    count: usize,
    fill: &mut dyn FnMut(&mut CommandContext<'_>, &Key) -> Result<(), Error>,
) -> Result<Reply, Error> {
    let key = cx.key(name)?;
    if count > 0 {
        cx.create(&key, kind)?;
        fill(cx, &key)?;
        cx.notify(&key, event)?;
    } else if cx.get(&key)?.is_some() {
        cx.delete(&key)?;
    }
    Ok(Reply::count(count))
}

/// The ranks from index `start` to index `stop`, where negative indexes count from the end.
pub(super) fn index_range(start: i64, stop: i64, length: usize) -> Range<usize> {
    let length = length as i64;
    let absolute = |index: i64| if index < 0 { index + length } else { index };
    let start = absolute(start).clamp(0, length);
    let end = absolute(stop).saturating_add(1).clamp(0, length);
    start as usize..end.max(start) as usize
}

/// An integer that is at least `minimum`. Anything else is the error `ERR message`.
pub(super) fn at_least(word: &[u8], minimum: i64, message: &str) -> Result<usize, Error> {
    let number = number::parse(word).filter(|number| *number >= minimum);
    number.map(|number| number as usize).ok_or_else(|| Error::new(format!("ERR {message}")))
}

/// The optional count of LPOP, SPOP and ZPOPMIN.
pub(super) fn pop_count(word: Option<&Bytes>) -> Result<Option<usize>, Error> {
    word.map(|word| at_least(word, 0, "value is out of range, must be positive")).transpose()
}

/// An integer that can be negated.
pub(super) fn symmetric_integer(word: &[u8]) -> Result<i64, Error> {
    match number::integer(word)? {
        i64::MIN => {
            Err(Error::new(format!("ERR value is out of range, value must between {} and {}", -i64::MAX, i64::MAX)))
        }
        number => Ok(number),
    }
}

/// The arguments of HRANDFIELD and ZRANDMEMBER after the key: the count, and whether `option` follows it.
pub(super) fn sample_arguments(args: &[Bytes], option: &str) -> Result<Option<(i64, bool)>, Error> {
    let Some((count, options)) = args.split_first() else {
        return Ok(None);
    };
    let count = symmetric_integer(count)?;
    match options {
        [] => Ok(Some((count, false))),
        [word] if is(word, option) && count.abs() > i64::MAX / 2 => Err(Error::new("ERR value is out of range")),
        [word] if is(word, option) => Ok(Some((count, true))),
        _ => Err(error::SYNTAX),
    }
}

/// Draws random ranks below `length`, by the rule of SRANDMEMBER. A positive `count` asks for up to that many distinct
/// ranks. A negative one asks for exactly −`count` ranks, which may repeat.
pub(super) fn sample(cx: &mut CommandContext<'_>, length: usize, count: i64) -> Result<Vec<usize>, Error> {
    if length == 0 {
        return Ok(Vec::new());
    }

    let wanted = if count < 0 {
        count.unsigned_abs() as usize
    } else {
        length.min(count as usize)
    };
    cx.spend(LOOKUP_STEPS.saturating_mul(wanted as u64))?;

    let mut rng = fastrand::Rng::with_seed(cx.random());
    if count < 0 {
        return Ok((0..wanted).map(|_| rng.usize(..length)).collect());
    }
    if wanted == length {
        return Ok((0..length).collect());
    }

    // Floyd's algorithm needs one random number for each result.
    let mut chosen = BTreeSet::new();
    for highest in length - wanted..length {
        if !chosen.insert(rng.usize(..=highest)) {
            chosen.insert(highest);
        }
    }

    let mut ranks: Vec<usize> = chosen.into_iter().collect();
    rng.shuffle(&mut ranks);
    Ok(ranks)
}

/// The element at a rank that is known to exist.
pub(super) fn element(elements: &Tree, rank: usize) -> (&[u8], &[u8]) {
    elements.at(rank).expect("the rank is below the length")
}

/// The arguments of LMPOP and ZMPOP.
pub(super) struct MultiPop<'a> {
    pub(super) keys: &'a [Bytes],
    pub(super) end: End,
    pub(super) count: usize,
}

impl<'a> MultiPop<'a> {
    /// Reads `numkeys key... end [COUNT count]`.
    pub(super) fn parse(args: &'a [Bytes], ends: [&str; 2]) -> Result<MultiPop<'a>, Error> {
        let key_count = at_least(&args[0], 1, "numkeys should be greater than 0")?;
        let Some((keys, [end, options @ ..])) = args[1..].split_at_checked(key_count) else {
            return Err(error::SYNTAX);
        };

        let end = End::parse(end, ends)?;
        let count = match options {
            [] => 1,
            [option, count, rest @ ..] if is(option, "count") => {
                let count = at_least(count, 1, "count should be greater than 0")?;
                if !rest.is_empty() {
                    return Err(error::SYNTAX);
                }
                count
            }
            _ => return Err(error::SYNTAX),
        };
        Ok(MultiPop { keys, end, count })
    }
}

/// The first of these keys that exists, with the word that names it.
pub(super) fn first_present<'a>(
    cx: &mut CommandContext<'_>,
    names: &'a [Bytes],
    kind: Kind,
) -> Result<Option<(&'a Bytes, Key)>, Error> {
    for name in names {
        let (key, elements) = open(cx, name, kind)?;
        if !elements.is_empty() {
            return Ok(Some((name, key)));
        }
    }
    Ok(None)
}

/// The arguments before the last one, which must be a timeout.
pub(super) fn before_timeout(args: &[Bytes]) -> Result<&[Bytes], Error> {
    let (timeout, rest) = args.split_last().ok_or(error::SYNTAX)?;
    spec::timeout_ms(timeout).map(|_| rest)
}

/// The reply of an attempt of a blocking command. If it found nothing, the client's node waits and tries again.
pub(super) fn or_block(cx: &mut CommandContext<'_>, args: &[Bytes], reply: Reply) -> Reply {
    if matches!(reply, Reply::Null | Reply::NullArray) {
        cx.blocked = Some(args.to_vec());
    }
    reply
}

/// The reply of a HELP subcommand: the subcommands of `container` in `family`, sorted by name.
pub(super) fn help(container: &str, family: &[Spec]) -> Reply {
    let mut specs: Vec<&Spec> = family.iter().collect();
    specs.sort_by_key(|spec| spec.name);
    let lines = specs.into_iter().filter_map(|spec| {
        let subcommand = spec.name.strip_prefix(container)?.strip_prefix('|')?;
        Some([subcommand.to_uppercase(), format!("    {}.", spec.summary)])
    });
    let title = format!("{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", container.to_uppercase());
    Reply::Array(std::iter::once(title).chain(lines.flatten()).map(Reply::Line).collect())
}
