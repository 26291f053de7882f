//! Streams: adding, trimming and reading entries. [`groups`] has the consumer groups, [`pending`] the entries that they
//! have delivered, [`read`] XREAD and XREADGROUP, and [`info`] XINFO.

mod groups;
mod ids;
mod info;
mod pending;
mod read;
mod trim;

use super::common::End::{self, First, Last};
use super::common::{self, lookup};
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::items::Items;
use crate::layout::Kind;
use crate::layout::stream::{self as layout, COUNTERS, Counters, ENTRY, Group, Id};
use crate::number;
use crate::reply::{OK, Reply};
use crate::spec::{BLOCKING, DENY_OOM, Keys, NO_KEY, ONE_KEY, READ, SUBCOMMAND_KEY, Spec, WRITE, is, spec};
use bytes::Bytes;
use ids::NewId;
use smallvec::SmallVec;
use std::ops::Range;
use synod_engine::kv::Tree;
use trim::Options;

const ENTRIES: &[u8] = &[ENTRY];
/// Steps for the id and the arrays of one item of a reply.
const ITEM_STEPS: u64 = 10;

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("xack key group id...", -4, WRITE, ONE_KEY, pending::xack, "Acknowledges delivered entries"),
    spec("xadd key [NOMKSTREAM] [(MAXLEN|MINID) [=|~] threshold [LIMIT count]] (*|id) (field value)...", -5, WRITE | DENY_OOM, ONE_KEY, xadd, "Appends an entry"),
    spec("xautoclaim key group consumer min-idle-ms first-id [COUNT count] [JUSTID]", -6, WRITE, ONE_KEY, pending::xautoclaim, "Gives idle pending entries to a consumer"),
    spec("xclaim key group consumer min-idle-ms id... [IDLE ms] [TIME unix-ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]", -6, WRITE, ONE_KEY, pending::xclaim, "Gives pending entries to a consumer"),
    spec("xdel key id...", -3, WRITE, ONE_KEY, xdel, "Removes entries"),
    spec("xgroup|create key group (id|$) [MKSTREAM] [ENTRIESREAD count]", -5, WRITE | DENY_OOM, SUBCOMMAND_KEY, groups::create, "Creates a consumer group"),
    spec("xgroup|createconsumer key group consumer", 5, WRITE | DENY_OOM, SUBCOMMAND_KEY, groups::create_consumer, "Creates a consumer"),
    spec("xgroup|delconsumer key group consumer", 5, WRITE, SUBCOMMAND_KEY, groups::delete_consumer, "Removes a consumer with its pending entries"),
    spec("xgroup|destroy key group", 4, WRITE, SUBCOMMAND_KEY, groups::destroy, "Removes a consumer group"),
    spec("xgroup|help", 2, READ, NO_KEY, |_, _| Ok(common::help("xgroup", COMMANDS)), "Lists the subcommands"),
    spec("xgroup|setid key group (id|$) [ENTRIESREAD count]", -5, WRITE, SUBCOMMAND_KEY, groups::set_id, "Sets the last delivered id of a group"),
    spec("xinfo|consumers key group", 4, READ, SUBCOMMAND_KEY, info::consumers, "Describes the consumers of a group"),
    spec("xinfo|groups key", 3, READ, SUBCOMMAND_KEY, info::groups, "Describes the consumer groups"),
    spec("xinfo|help", 2, READ, NO_KEY, |_, _| Ok(common::help("xinfo", COMMANDS)), "Lists the subcommands"),
    spec("xinfo|stream key [FULL [COUNT count]]", -3, READ, SUBCOMMAND_KEY, info::stream, "Describes a stream"),
    spec("xlen key", 2, READ, ONE_KEY, |cx, args| common::length(cx, &args[0], Kind::Stream), "Counts the entries"),
    spec("xpending key group [[IDLE min-ms] first-id last-id count [consumer]]", -3, READ, ONE_KEY, pending::xpending, "Describes the entries that are not yet acknowledged"),
    spec("xrange key first-id last-id [COUNT count]", -4, READ, ONE_KEY, |cx, args| range(cx, args, First), "Returns a range of entries"),
    spec("xread [COUNT count] [BLOCK ms] STREAMS key... id...", -4, READ | BLOCKING, Keys::Streams, read::xread, "Returns the entries after an id, or waits for some"),
    spec("xreadgroup GROUP group consumer [COUNT count] [BLOCK ms] [NOACK] STREAMS key... id...", -7, WRITE | BLOCKING, Keys::Streams, read::xreadgroup, "Delivers entries to a consumer, or waits for some"),
    spec("xrevrange key last-id first-id [COUNT count]", -4, READ, ONE_KEY, |cx, args| range(cx, args, Last), "Returns a range of entries in descending order"),
    spec("xsetid key last-id [ENTRIESADDED count] [MAXDELETEDID id]", -3, WRITE | DENY_OOM, ONE_KEY, xsetid, "Sets the last id of a stream"),
    spec("xtrim key (MAXLEN|MINID) [=|~] threshold [LIMIT count]", -4, WRITE, ONE_KEY, xtrim, "Removes the oldest entries"),
];

/// The elements of a stream at one moment. Later effects do not change them.
struct Stream(Tree);

impl Stream {
    /// `None`: the key is absent.
    fn open(cx: &mut CommandContext<'_>, name: &Bytes) -> Result<(Key, Option<Stream>), Error> {
        let (key, elements) = common::open(cx, name, Kind::Stream)?;
        Ok((key, (!elements.is_empty()).then_some(Stream(elements))))
    }

    fn of(cx: &mut CommandContext<'_>, key: &Key) -> Result<Stream, Error> {
        cx.elements(key, Kind::Stream).map(Stream)
    }

    fn counters(&self) -> Counters {
        Counters::decode(self.0.get(COUNTERS).unwrap_or_default())
    }

    /// The ranks of all entries.
    fn entries(&self) -> Range<usize> {
        self.0.prefix_ranks(ENTRIES)
    }

    /// The id of the first or the last entry.
    fn id_at(&self, end: End) -> Option<Id> {
        end.walk(&self.0, self.entries()).next().map(|(subkey, _)| Id::of_subkey(subkey))
    }

    /// The ranks of the subkeys that consist of `prefix` and an id from `first` to `last`.
    fn ranks(&self, prefix: &[u8], first: Id, last: Id) -> Range<usize> {
        let start = self.0.rank(&first.subkey(prefix));
        start..self.0.find(&last.subkey(prefix)).map_or_else(|rank| rank, |rank| rank + 1).max(start)
    }

    /// The ranks of the subkeys that consist of `prefix` and an id above `id`.
    fn ranks_after(&self, prefix: &[u8], id: Id) -> Range<usize> {
        id.0.checked_add(1).map_or(0..0, |next| self.ranks(prefix, Id(next), Id::MAX))
    }

    fn fields(&self, cx: &mut CommandContext<'_>, id: Id) -> Result<Option<&[u8]>, Error> {
        lookup(cx, &self.0, &id.subkey(ENTRIES))
    }

    fn group(&self, name: &[u8]) -> Option<Group> {
        self.0.get(&layout::group_subkey(name)).map(Group::decode)
    }

    /// Up to `count` of the entries with these ranks, from one end.
    fn entry_replies(
        &self,
        cx: &mut CommandContext<'_>,
        ranks: Range<usize>,
        from: End,
        count: usize,
    ) -> Result<Items, Error> {
        let mut items = Items::new(cx);
        for (subkey, fields) in from.walk(&self.0, from.take(ranks, count)) {
            items.nest(2);
            push_entry(cx, &mut items, Id::of_subkey(subkey), fields)?;
        }
        Ok(items)
    }
}

fn id_text(id: Id) -> SmallVec<u8, 41> {
    let mut text = SmallVec::from(itoa::Buffer::new().format(id.ms()).as_bytes());
    text.push(b'-');
    text.extend(itoa::Buffer::new().format(id.sequence()).as_bytes());
    text
}

fn id_reply(id: Id) -> Reply {
    Reply::copy(&id_text(id))
}

/// Adds the two items of an entry: its id, and the array of its fields and values.
fn push_entry(cx: &mut CommandContext<'_>, items: &mut Items, id: Id, fields: &[u8]) -> Result<(), Error> {
    cx.spend(ITEM_STEPS)?;
    items.push_bulk(&id_text(id));
    items.nest(layout::decode_fields(fields).count());
    layout::decode_fields(fields).try_for_each(|word| items.bulk(cx, word))
}

fn xadd(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (options, rest) = Options::parse(&args[1..], true)?;
    let new_id = rest.first().map(|word| NewId::parse(word)).transpose()?;
    let trim = options.trim()?;
    let (Some(new_id), fields @ [_, _, ..]) = (new_id, rest.get(1..).unwrap_or_default()) else {
        return Err(Error::arity("xadd"));
    };
    if fields.len() % 2 == 1 {
        return Err(Error::arity("xadd"));
    }
    if new_id == NewId::Exactly(Id::ZERO) {
        return Err(error::fixed("ERR The ID specified in XADD must be greater than 0-0"));
    }

    let (key, stream) = Stream::open(cx, &args[0])?;
    let old = stream.map(|stream| stream.counters());
    if old.is_none() && options.must_exist {
        return Ok(Reply::Null);
    }

    let mut counters = old.unwrap_or_default();
    counters.last_id = new_id.after(counters.last_id, cx.unix_ms())?;
    counters.entries_added = counters.entries_added.saturating_add(1);

    if old.is_none() {
        cx.create(&key, Kind::Stream)?;
    }
    cx.insert(&key, COUNTERS, &counters.encode())?;
    cx.insert(&key, &counters.last_id.subkey(ENTRIES), &layout::encode_fields(fields))?;
    cx.notify(&key, Event::Xadd)?;

    if let Some(trim) = trim {
        trim.apply(cx, &key)?;
    }
    Ok(id_reply(counters.last_id))
}

fn xtrim(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let trim = Options::parse(&args[1..], false)?.0.trim()?;
    let trim = trim.ok_or(error::fixed("ERR syntax error, XTRIM must be called with a trimming strategy"))?;
    let key = cx.key(&args[0])?;
    trim.apply(cx, &key).map(Reply::count)
}

fn xdel(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (key, stream) = Stream::open(cx, &args[0])?;
    let Some(stream) = stream else {
        return Ok(Reply::Number(0));
    };

    let mut counters = stream.counters();
    let mut ranks = Vec::new();
    for id in ids::all(&args[1..])? {
        if let Some(rank) = common::find(cx, &stream.0, &id.subkey(ENTRIES))? {
            counters.max_deleted_id = counters.max_deleted_id.max(id);
            ranks.push(rank);
        }
    }
    drop(stream);

    let removed = common::cut_each(cx, &key, ranks)?;
    if removed > 0 {
        cx.insert(&key, COUNTERS, &counters.encode())?;
        cx.notify(&key, Event::Xdel)?;
    }
    Ok(Reply::count(removed))
}

fn xsetid(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let too_small = |than: &str| Err(Error::new(format!("ERR The ID specified in XSETID is smaller than {than}")));
    let last_id = ids::strict(&args[1])?;
    let mut entries_added = None;
    let mut max_deleted_id = Id::ZERO;
    for option in args[2..].chunks(2) {
        match option {
            [name, count] if is(name, "entriesadded") => {
                let count = u64::try_from(number::integer(count)?);
                entries_added = Some(count.map_err(|_| error::fixed("ERR entries_added must be positive"))?);
            }
            [name, id] if is(name, "maxdeletedid") => max_deleted_id = ids::strict(id)?,
            _ => return Err(error::SYNTAX),
        }
        if last_id < max_deleted_id {
            return too_small("the provided max_deleted_entry_id");
        }
    }

    let (key, stream) = Stream::open(cx, &args[0])?;
    let stream = stream.ok_or(error::NO_SUCH_KEY)?;
    let old = stream.counters();
    if last_id < old.max_deleted_id {
        return too_small("current max_deleted_entry_id");
    }
    if stream.id_at(Last).is_some_and(|top| last_id < top) {
        return too_small("the target stream top item");
    }
    if entries_added.is_some_and(|added| added < stream.entries().len() as u64) {
        return Err(error::fixed("ERR The entries_added specified in XSETID is smaller than the target stream length"));
    }

    let counters = Counters {
        last_id,
        max_deleted_id: if max_deleted_id == Id::ZERO { old.max_deleted_id } else { max_deleted_id },
        entries_added: entries_added.unwrap_or(old.entries_added),
    };
    cx.insert(&key, COUNTERS, &counters.encode())?;
    cx.notify(&key, Event::Xsetid)?;
    Ok(OK)
}

fn range(cx: &mut CommandContext<'_>, args: &[Bytes], from: End) -> Result<Reply, Error> {
    let (start, end) = if from == First { (&args[1], &args[2]) } else { (&args[2], &args[1]) };
    let first = ids::interval_start(start)?;
    let last = ids::interval_end(end)?;
    let mut count = usize::MAX;
    for option in args[3..].chunks(2) {
        match option {
            [name, value] if is(name, "count") => count = number::integer(value)?.max(0) as usize,
            _ => return Err(error::SYNTAX),
        }
    }

    match Stream::open(cx, &args[0])?.1 {
        None => Ok(Reply::Array(Vec::new())),
        Some(_) if count == 0 => Ok(Reply::NullArray),
        Some(stream) => {
            stream.entry_replies(cx, stream.ranks(ENTRIES, first, last), from, count).map(Items::into_array)
        }
    }
}
