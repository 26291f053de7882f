//! The value of one key in a Redis dump, in each of the encodings of its type.

use super::super::entry::Content;
use super::packed::{self, Words};
use super::source::{Source, damaged};
use std::collections::BTreeMap;
use std::io::BufRead;
use std::str::FromStr;
use synod_redis::dump::{Builder, Element};
use synod_redis::layout::Kind;
use synod_redis::layout::stream::{Counters, Group, Id, Pending};

pub(super) const MODULE: &str = "the dump has data of a Redis module, which Synod does not support";

/// Flags of a stream's entry.
const DELETED: u64 = 1;
const SAME_FIELDS: u64 = 2;
/// A node of a list that is one large item, and not a listpack.
const PLAIN_NODE: u64 = 1;

type Unpack = fn(&[u8]) -> Option<Words>;

enum Encoding {
    /// A count, and a string for each word.
    Plain,
    /// The same, but a score is 8 bytes, or else text after a length of one byte.
    Scores { is_binary: bool },
    /// One packed string.
    Packed(Unpack),
    /// A count of packed strings. From Redis 7 on, each follows its kind.
    Nodes { has_kinds: bool },
    /// A stream of Redis 5 (1), 7.0 (2) or 7.2 (3).
    Stream { version: u8 },
}

/// Reads a value with this tag.
pub(super) fn read<R: BufRead>(source: &mut Source<R>, tag: u8) -> Result<Content, String> {
    let (kind, encoding) = match tag {
        0 => return Ok(Content::String(source.string()?.into())),
        1 => (Kind::List, Encoding::Plain),
        2 => (Kind::Set, Encoding::Plain),
        3 | 5 => (Kind::SortedSet, Encoding::Scores { is_binary: tag == 5 }),
        4 => (Kind::Hash, Encoding::Plain),
        6 | 7 => return Err(MODULE.into()),
        10 => (Kind::List, Encoding::Packed(packed::ziplist)),
        11 => (Kind::Set, Encoding::Packed(packed::intset)),
        12 => (Kind::SortedSet, Encoding::Packed(packed::ziplist)),
        13 => (Kind::Hash, Encoding::Packed(packed::ziplist)),
        14 | 18 => (Kind::List, Encoding::Nodes { has_kinds: tag == 18 }),
        15 => (Kind::Stream, Encoding::Stream { version: 1 }),
        16 => (Kind::Hash, Encoding::Packed(packed::listpack)),
        17 => (Kind::SortedSet, Encoding::Packed(packed::listpack)),
        19 => (Kind::Stream, Encoding::Stream { version: 2 }),
        20 => (Kind::Set, Encoding::Packed(packed::listpack)),
        21 => (Kind::Stream, Encoding::Stream { version: 3 }),
        22..=25 => {
            return Err("fields of the hash have TTLs, which Synod does not support; remove them with HPERSIST".into());
        }
        _ => {
            return Err(format!(
                "the Redis dump is damaged, or has a type that is unknown here ({tag})"
            ));
        }
    };
    let mut builder = Builder::new(kind);
    match encoding {
        Encoding::Packed(unpack) => add_words(&mut builder, &words(source, unpack)?)?,
        Encoding::Stream { version } => read_stream(source, version, &mut builder)?,
        counted => (0..source.length()?).try_for_each(|_| read_part(source, &counted, &mut builder))?,
    }
    Ok(Content::Collection(kind, builder.finish()?))
}

fn read_part<R: BufRead>(source: &mut Source<R>, encoding: &Encoding, builder: &mut Builder) -> Result<(), String> {
    let words = match *encoding {
        Encoding::Scores { is_binary } => {
            let member = source.string()?;
            return builder.add(&Element::Scored(&member, read_score(source, is_binary)?));
        }
        Encoding::Nodes { has_kinds: false } => words(source, packed::ziplist)?,
        Encoding::Nodes { has_kinds: true } if source.length()? != PLAIN_NODE => words(source, packed::listpack)?,
        _ if builder.kind() == Kind::Hash => vec![source.string()?, source.string()?],
        _ => vec![source.string()?],
    };
    add_words(builder, &words)
}

fn read_score<R: BufRead>(source: &mut Source<R>, is_binary: bool) -> Result<f64, String> {
    if is_binary {
        return source.array().map(f64::from_le_bytes);
    }
    match source.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        length => number(Some(&source.bytes(length.into())?)),
    }
}

fn words<R: BufRead>(source: &mut Source<R>, unpack: Unpack) -> Result<Words, String> {
    unpack(&source.string()?).ok_or_else(|| damaged("a packed collection is malformed"))
}

fn number<T: FromStr>(word: Option<&Vec<u8>>) -> Result<T, String> {
    let parsed = word.and_then(|word| str::from_utf8(word).ok()?.parse().ok());
    parsed.ok_or_else(|| damaged("a number is missing"))
}

fn add_words(builder: &mut Builder, words: &[Vec<u8>]) -> Result<(), String> {
    let kind = builder.kind();
    let mut elements = words.chunks(if matches!(kind, Kind::Hash | Kind::SortedSet) {
        2
    } else {
        1
    });
    elements.try_for_each(|words| match (kind, words) {
        (Kind::SortedSet, _) => builder.add(&Element::Scored(&words[0], number(words.get(1))?)),
        (Kind::Hash, [field, value]) => builder.add(&Element::Field(field, value)),
        (Kind::Hash, _) => Err(damaged("a field has no value")),
        _ => builder.add(&Element::Item(&words[0])),
    })
}

fn read_id<R: BufRead>(source: &mut Source<R>) -> Result<Id, String> {
    Ok(Id::new(source.length()?, source.length()?))
}

fn read_stream<R: BufRead>(source: &mut Source<R>, version: u8, builder: &mut Builder) -> Result<(), String> {
    for _ in 0..source.length()? {
        let base = source
            .string()?
            .try_into()
            .map_err(|_| damaged("an id has the wrong length"))?;
        add_entries(
            builder,
            Id(u128::from_be_bytes(base)),
            &words(source, packed::listpack)?,
        )?;
    }
    source.skip_lengths(1)?; // the number of entries
    let mut counters = Counters {
        last_id: read_id(source)?,
        ..Counters::default()
    };
    if version >= 2 {
        source.skip_lengths(2)?; // the first id
        (counters.max_deleted_id, counters.entries_added) = (read_id(source)?, source.length()?);
    }
    builder.add(&Element::Counters(counters))?;
    (0..source.length()?).try_for_each(|_| read_group(source, version, builder))
}

/// Adds the entries of one node. It begins with the fields that its entries may share, and their ids are relative.
fn add_entries(builder: &mut Builder, base: Id, mut words: &[Vec<u8>]) -> Result<(), String> {
    let mut take = |count: usize| {
        words
            .split_off(..count)
            .ok_or_else(|| damaged("a stream's entry is incomplete"))
    };
    let head = take(3)?;
    let entries = number::<u64>(head.first())?.saturating_add(number(head.get(1))?);
    let shared = take(number(head.get(2))?)?;
    take(1)?;
    for _ in 0..entries {
        let head = take(3)?;
        let flags: u64 = number(head.first())?;
        let (ms, sequence) = (number(head.get(1))?, number(head.get(2))?);
        let id = Id::new(
            base.ms().wrapping_add_signed(ms),
            base.sequence().wrapping_add_signed(sequence),
        );
        let fields = if flags & SAME_FIELDS != 0 {
            shared
                .iter()
                .zip(take(shared.len())?)
                .flat_map(|(field, value)| [&field[..], value])
                .collect()
        } else {
            let count: usize = number(take(1)?.first())?;
            take(count.saturating_mul(2))?.iter().map(Vec::as_slice).collect()
        };
        take(1)?; // the number of the entry's words
        if flags & DELETED == 0 {
            builder.add(&Element::Entry(id, fields))?;
        }
    }
    Ok(())
}

fn read_group<R: BufRead>(source: &mut Source<R>, version: u8, builder: &mut Builder) -> Result<(), String> {
    let (name, last_id) = (source.string()?, read_id(source)?);
    let entries_read = (version >= 2)
        .then(|| source.length())
        .transpose()?
        .filter(|read| *read != u64::MAX);
    builder.add(&Element::Group(&name, Group { last_id, entries_read }))?;
    let mut unowned = BTreeMap::new();
    for _ in 0..source.length()? {
        unowned.insert(
            Id(u128::from_be_bytes(source.array()?)),
            (source.time_ms()?, source.length()?),
        );
    }
    for _ in 0..source.length()? {
        let owner = &source.string()?;
        builder.add(&Element::Consumer(&name, owner, source.time_ms()?))?;
        if version >= 3 {
            source.time_ms()?; // when it was last active
        }
        for _ in 0..source.length()? {
            let id = Id(u128::from_be_bytes(source.array()?));
            let (delivered_ms, deliveries) = unowned
                .remove(&id)
                .ok_or_else(|| damaged("a consumer has an unknown entry"))?;
            builder.add(&Element::Pending(
                &name,
                id,
                Pending {
                    delivered_ms,
                    deliveries,
                    owner,
                },
            ))?;
        }
    }
    Ok(())
}
