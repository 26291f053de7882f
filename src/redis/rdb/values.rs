//! The value of one key in a Redis dump, in each of the encodings of its type.

use super::packed::{self, Words};
use super::source::{Source, Template, damaged};
use crate::dump::{Builder, Content, Element};
use crate::layout::Kind;
use crate::layout::stream::{Activity, Counters, Group, Id, Pending};
use std::collections::BTreeMap;
use std::fmt;
use std::io::BufRead;
use std::str::FromStr;
use synod_proto::kv::Ttl;
use synod_proto::kv::command::VALUE_BYTES_MAX;

const MODULE: &str = "the value belongs to a Redis module, which Synod does not support";

/// The work that is charged for unpacking each byte of a packed string, in steps. An element takes at least two bytes.
const PACKED_BYTE_STEPS: usize = 4;
/// Steps for adding an element, beside those for its bytes.
const ELEMENT_STEPS: usize = 40;

/// Flags of a stream's entry.
const DELETED: u64 = 1;
const SAME_FIELDS: u64 = 2;
/// A node of a list that is one large item, and not a listpack.
const PLAIN_NODE: u64 = 1;

type Unpack = fn(&[u8]) -> Option<Words>;

enum Encoding {
    /// The number of elements, followed by one string per element, or two for a field of a hash and its value.
    Plain,
    /// The number of members, followed by each member and its score. A score is an 8-byte float if `is_binary`, and
    /// otherwise text with a one-byte length.
    Scores { is_binary: bool },
    /// One packed string.
    Packed(Unpack),
    /// A quicklist: the number of nodes, followed by one string per node, which packs several items. From Redis 7 on
    /// (`has_kinds`), a number before each node says whether it is a listpack or a single large item.
    Nodes { has_kinds: bool },
    /// Fields with values and TTLs.
    ExpiringFields,
    /// The id of a template, and a value for each of its fields.
    Templated { is_packed: bool },
    /// A stream of Redis 5 (1), 7.0 (2), 7.2 (3), 8.6 (4) or 8.8 (5).
    Stream { version: u8 },
}

/// Why [`read_value`] has returned no value.
#[derive(Debug)]
pub enum ValueError {
    /// Synod cannot store this one value, for this reason. The source is after it, so the next key can be read.
    Unsupported(String),
    /// A hash includes its template of field names, as DUMP writes it, instead of referring to it by id. The dump
    /// cannot be read any further.
    InlineTemplate,
    /// The dump cannot be read any further, for this reason.
    Unreadable(String),
}

impl fmt::Display for ValueError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            ValueError::Unsupported(why) | ValueError::Unreadable(why) => why,
            ValueError::InlineTemplate => {
                "the hash carries its own template of Redis 8.10, which Synod cannot read; copy it with HGETALL and \
                 HSET, or import a file that SAVE has written"
            }
        })
    }
}

/// Reads a value with this type tag.
pub fn read_value<R: BufRead>(source: &mut Source<R>, tag: u8) -> Result<Content, ValueError> {
    use ValueError::{InlineTemplate, Unreadable, Unsupported};

    let content = match tag {
        // Valkey and Redis use these tags for different things.
        23.. if source.is_valkey() => return Err(Unreadable(unknown_type(tag))),
        0 => Ok(Content::String(source.string().map_err(Unreadable)?.into())),
        6 => return Err(Unreadable(MODULE.into())), // only the module knows where it ends
        7 => {
            skip_module_data(source).map_err(Unreadable)?;
            Err(MODULE.into())
        }
        28 => {
            skip_array(source).map_err(Unreadable)?;
            Err("the value is an array, a type that Synod does not have".into())
        }
        29 | 31 => return Err(InlineTemplate),
        _ => read_collection(source, tag).map_err(Unreadable)?,
    };

    match (source.take_unsupported(), content) {
        (Some(why), _) | (None, Err(why)) => Err(Unsupported(why)),
        (None, Ok(Content::String(value))) if value.len() > VALUE_BYTES_MAX => {
            Err(Unsupported(format!("the value has {} bytes, at most {VALUE_BYTES_MAX}", value.len())))
        }
        (None, Ok(content)) => Ok(content),
    }
}

fn unknown_type(tag: u8) -> String {
    format!(
        "the Redis dump has a type that Synod does not know ({tag}) and so cannot read past, or is damaged; delete this key in Redis"
    )
}

/// Reads the field names that later hashes of a dump refer to.
pub fn read_template<R: BufRead>(source: &mut Source<R>) -> Result<(), String> {
    let id = source.length()?;
    let mut fields = Vec::new();
    for _ in 0..source.length()? {
        fields.push(source.string()?);
    }
    let template = Template { fields: fields.into(), unsupported: source.take_unsupported() };
    source.templates.insert(id, template);
    Ok(())
}

/// Reads a hash whose field names are in a shared template of the dump. The hash itself has only the template's id and
/// the values, which are in one listpack if `is_packed`.
fn read_templated<R: BufRead>(source: &mut Source<R>, is_packed: bool, builder: &mut Builder) -> Result<(), String> {
    let packed = is_packed.then(|| words(source, packed::listpack)).transpose()?;
    let id = match &packed {
        Some(_) if source.is_unsupported() => return Ok(()),
        Some(words) => number(words.first())?,
        None => source.length()?,
    };

    let Template { fields, unsupported } =
        source.templates.get(&id).cloned().ok_or_else(|| damaged("a hash has an unknown template"))?;
    if packed.as_ref().is_some_and(|words| words.len() != 1 + fields.len()) {
        return Err(damaged("a hash does not fit its template"));
    }
    if let Some(why) = unsupported {
        source.note_unsupported(why);
    }

    let mut values = packed.into_iter().flatten().skip(1);
    for field in fields.iter() {
        let value = values.next().map_or_else(|| source.string(), Ok)?;
        add(source, builder, &Element::Field(field, &value))?;
    }
    Ok(())
}

/// Reads past a module's id and what it has saved.
pub fn skip_module_data<R: BufRead>(source: &mut Source<R>) -> Result<(), String> {
    source.skip_lengths(1)?;
    loop {
        match source.length()? {
            0 => break,
            1 | 2 => source.skip_lengths(1)?,
            3 => _ = source.array::<4>()?,
            4 => _ = source.array::<8>()?,
            5 => _ = source.string()?,
            _ => return Err(damaged("the data of a module is malformed")),
        }
    }
    source.take_unsupported();
    Ok(())
}

/// Reads past an array of Redis 8.8.
fn skip_array<R: BufRead>(source: &mut Source<R>) -> Result<(), String> {
    let count = source.length()?;
    let has_cursor = source.length()? != 0;
    source.skip_lengths(has_cursor.into())?;

    for _ in 0..count {
        source.skip_lengths(1)?; // the index
        match source.length()? {
            0 | 3 => _ = source.string()?,
            1 | 2 => _ = source.array::<8>()?,
            _ => return Err(damaged("an array is malformed")),
        }
    }
    Ok(())
}

/// Reads a hash whose fields can have TTLs. The tags are those of Valkey 9 (22), Redis 7.4 (24, 25) and its release
/// candidates (22, 23). A hash keeps this encoding even when none of its fields has a TTL any more.
fn read_expiring_fields<R: BufRead>(source: &mut Source<R>, tag: u8, builder: &mut Builder) -> Result<(), String> {
    let earliest_ms = if tag >= 24 { source.time_ms()? } else { 0 };
    let mut add_field = |source: &mut Source<R>, field: &[u8], value: &[u8], expiry: u64| {
        // An expiry of 0 means no TTL. Tag 24 stores the others relative to the earliest one, plus one.
        let date_ms = match expiry {
            0 => return add(source, builder, &Element::Field(field, value)),
            _ if tag == 24 => earliest_ms.saturating_add(expiry - 1),
            _ => expiry,
        };
        add(source, builder, &Element::ExpiringField(field, value, Ttl::At(date_ms)))
    };

    if tag == 23 || tag == 25 {
        for words in words(source, packed::listpack)?.chunks(3) {
            let expiry = number(words.get(2))?;
            add_field(source, &words[0], &words[1], expiry)?;
        }
        return Ok(());
    }

    let is_expiry_last = tag == 22 && source.is_valkey();
    for _ in 0..source.length()? {
        let expiry = (!is_expiry_last).then(|| source.length()).transpose()?;
        let field = source.string()?;
        let value = source.string()?;
        let expiry = expiry.map_or_else(|| source.time_ms(), Ok)?;
        add_field(source, &field, &value, expiry)?;
    }
    Ok(())
}

fn read_collection<R: BufRead>(source: &mut Source<R>, tag: u8) -> Result<Result<Content, String>, String> {
    let (kind, encoding) = match tag {
        1 => (Kind::List, Encoding::Plain),
        2 => (Kind::Set, Encoding::Plain),
        3 | 5 => (Kind::SortedSet, Encoding::Scores { is_binary: tag == 5 }),
        4 => (Kind::Hash, Encoding::Plain),
        9 => (Kind::Hash, Encoding::Packed(packed::zipmap)),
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
        22..=25 => (Kind::Hash, Encoding::ExpiringFields),
        26 => (Kind::Stream, Encoding::Stream { version: 4 }),
        27 => (Kind::Stream, Encoding::Stream { version: 5 }),
        30 | 32 => (Kind::Hash, Encoding::Templated { is_packed: tag == 30 }),
        _ => return Err(unknown_type(tag)),
    };

    let mut builder = Builder::new(kind);
    match encoding {
        Encoding::Packed(unpack) => words(source, unpack).and_then(|words| add_words(source, &mut builder, &words))?,
        Encoding::ExpiringFields => read_expiring_fields(source, tag, &mut builder)?,
        Encoding::Templated { is_packed } => read_templated(source, is_packed, &mut builder)?,
        Encoding::Stream { version } => read_stream(source, version, &mut builder)?,
        counted => (0..source.length()?).try_for_each(|_| read_part(source, &counted, &mut builder))?,
    }
    Ok(builder.into_content())
}

fn add<R: BufRead>(source: &mut Source<R>, builder: &mut Builder, element: &Element<'_>) -> Result<(), String> {
    source.spend(ELEMENT_STEPS + element.bytes() / 4)?;
    if !source.is_unsupported()
        && let Err(why) = builder.add(element)
    {
        source.note_unsupported(why);
    }
    Ok(())
}

fn read_part<R: BufRead>(source: &mut Source<R>, encoding: &Encoding, builder: &mut Builder) -> Result<(), String> {
    let words = match *encoding {
        Encoding::Scores { is_binary } => {
            let member = source.string()?;
            let score = read_score(source, is_binary)?;
            return add(source, builder, &Element::Scored(&member, score));
        }
        Encoding::Nodes { has_kinds: false } => words(source, packed::ziplist)?,
        Encoding::Nodes { has_kinds: true } if source.length()? != PLAIN_NODE => words(source, packed::listpack)?,
        _ if builder.kind() == Kind::Hash => vec![source.string()?, source.string()?],
        _ => vec![source.string()?],
    };
    add_words(source, builder, &words)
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
    let packed = source.string()?;
    if source.is_unsupported() {
        return Ok(Words::new());
    }
    source.spend(PACKED_BYTE_STEPS * packed.len())?;
    unpack(&packed).ok_or_else(|| damaged("a packed collection is malformed"))
}

fn number<T: FromStr>(word: Option<&Vec<u8>>) -> Result<T, String> {
    let parsed = word.and_then(|word| str::from_utf8(word).ok()?.parse().ok());
    parsed.ok_or_else(|| damaged("a number is missing"))
}

fn add_words<R: BufRead>(source: &mut Source<R>, builder: &mut Builder, words: &[Vec<u8>]) -> Result<(), String> {
    let kind = builder.kind();
    let mut elements = words.chunks(if matches!(kind, Kind::Hash | Kind::SortedSet) { 2 } else { 1 });
    elements.try_for_each(|words| match (kind, words) {
        (Kind::SortedSet, _) => add(source, builder, &Element::Scored(&words[0], number(words.get(1))?)),
        (Kind::Hash, [field, value]) => add(source, builder, &Element::Field(field, value)),
        (Kind::Hash, _) => Err(damaged("a field has no value")),
        _ => add(source, builder, &Element::Item(&words[0])),
    })
}

fn read_id<R: BufRead>(source: &mut Source<R>) -> Result<Id, String> {
    Ok(Id::new(source.length()?, source.length()?))
}

fn read_stream<R: BufRead>(source: &mut Source<R>, version: u8, builder: &mut Builder) -> Result<(), String> {
    for _ in 0..source.length()? {
        let base = source.string()?.try_into().map_err(|_| damaged("an id has the wrong length"))?;
        let words = words(source, packed::listpack)?;
        if !source.is_unsupported() {
            add_entries(source, builder, Id(u128::from_be_bytes(base)), &words)?;
        }
    }

    // The first number is the stream's length. Version 1 has no count of added entries, so the length stands in for it.
    let mut counters = Counters { entries_added: source.length()?, last_id: read_id(source)?, ..Counters::default() };
    if version >= 2 {
        source.skip_lengths(2)?; // the first id
        counters.max_deleted_id = read_id(source)?;
        counters.entries_added = source.length()?;
    }
    add(source, builder, &Element::Counters(counters))?;

    for _ in 0..source.length()? {
        read_group(source, version, counters, builder)?;
    }
    if version >= 4 {
        skip_producers(source)?;
    }
    Ok(())
}

/// Reads past what a stream remembers for the option IDMP of XADD, which Synod does not have.
fn skip_producers<R: BufRead>(source: &mut Source<R>) -> Result<(), String> {
    source.skip_lengths(2)?; // the limits
    for _ in 0..source.length()? {
        source.string()?;
        (0..source.length()?).try_for_each(|_| source.string().and_then(|_| read_id(source)).map(drop))?;
    }
    source.skip_lengths(2) // the counters
}

/// Adds the entries of one node of a stream. The node begins with the fields that its entries may share, and their ids
/// are relative to `base`.
fn add_entries<R: BufRead>(
    source: &mut Source<R>,
    builder: &mut Builder,
    base: Id,
    mut words: &[Vec<u8>],
) -> Result<(), String> {
    let mut take = |count: usize| words.split_off(..count).ok_or_else(|| damaged("a stream's entry is incomplete"));
    // The header has the numbers of live entries, deleted entries and shared fields, then those fields, then an end
    // mark.
    let head = take(3)?;
    let entries = number::<u64>(head.first())?.saturating_add(number(head.get(1))?);
    let shared = take(number(head.get(2))?)?;
    take(1)?;

    for _ in 0..entries {
        let head = take(3)?;
        let flags: u64 = number(head.first())?;
        let ms = number(head.get(1))?;
        let sequence = number(head.get(2))?;
        let id = Id::new(base.ms().wrapping_add_signed(ms), base.sequence().wrapping_add_signed(sequence));

        let fields = if flags & SAME_FIELDS != 0 {
            shared.iter().zip(take(shared.len())?).flat_map(|(field, value)| [&field[..], value]).collect()
        } else {
            let count: usize = number(take(1)?.first())?;
            take(count.saturating_mul(2))?.iter().map(Vec::as_slice).collect()
        };
        take(1)?; // the number of the entry's words
        if flags & DELETED == 0 {
            add(source, builder, &Element::Entry(id, fields))?;
        }
    }
    Ok(())
}

/// The first format of streams, which Dragonfly still writes, lacks the number of entries that a group has read. Redis
/// derives it if the group is at either end of the stream.
fn derive_entries_read(last_read: Id, first: Option<Id>, counters: Counters) -> Option<u64> {
    match first {
        None => Some(0),
        Some(_) if last_read == counters.last_id => Some(counters.entries_added),
        Some(first) => (last_read <= first).then_some(u64::from(last_read == first)),
    }
}

fn read_group<R: BufRead>(
    source: &mut Source<R>,
    version: u8,
    counters: Counters,
    builder: &mut Builder,
) -> Result<(), String> {
    let name = source.string()?;
    let last_id = read_id(source)?;
    let entries_read = match version {
        1 => derive_entries_read(last_id, builder.first_entry(), counters),
        // Redis writes an unknown count as -1.
        _ => Some(source.length()?).filter(|read| *read != u64::MAX),
    };
    add(source, builder, &Element::Group(&name, Group { last_id, entries_read }))?;

    // The group lists its pending entries first. Each consumer then names the ids of those that it owns.
    let mut unowned = BTreeMap::new();
    for _ in 0..source.length()? {
        let id = Id(u128::from_be_bytes(source.array()?));
        let delivered_ms = source.time_ms()?;
        let deliveries = source.length()?;
        unowned.insert(id, (delivered_ms, deliveries));
    }
    let mut read_owned = |source: &mut Source<R>, builder: &mut Builder, owner: &[u8]| {
        (0..source.length()?).try_for_each(|_| {
            let id = Id(u128::from_be_bytes(source.array()?));
            let (delivered_ms, deliveries) =
                unowned.remove(&id).ok_or_else(|| damaged("a consumer has an unknown entry"))?;
            let pending = Pending { delivered_ms, deliveries, owner };
            add(source, builder, &Element::Pending(&name, id, pending))
        })
    };

    for _ in 0..source.length()? {
        let owner = source.string()?;
        let seen_ms = source.time_ms()?;
        let active_ms = if version >= 3 {
            // A negative time means that the consumer was never active.
            source.array().map(i64::from_le_bytes)?.try_into().ok()
        } else {
            Some(seen_ms)
        };
        add(source, builder, &Element::Consumer(&name, &owner, Activity { seen_ms, active_ms }))?;
        read_owned(source, builder, &owner)?;
    }
    if version >= 5 {
        read_owned(source, builder, b"")?; // XNACK has released them, and any consumer can claim them
    }

    if !unowned.is_empty() {
        return Err(damaged("a pending entry has no consumer"));
    }
    Ok(())
}
