//! Consumer groups: XGROUP, a group's position in its stream, and the changes that several commands make to a group.

use super::{Stream, ids};
use crate::commands::common::{self, End, lookup};
use crate::context::{CommandContext, Key, LOOKUP_STEPS};
use crate::error::{self, Error};
use crate::event::Event;
use crate::layout::Kind;
use crate::layout::stream::{self as layout, Activity, COUNTERS, Counters, Group, Id, Pending};
use crate::number;
use crate::reply::{OK, Reply};
use crate::spec::is;
use bytes::Bytes;
use std::ops::Range;

/// A consumer's seen time is updated at most this often while it gets no entries, so that polling an empty stream
/// rarely writes.
const SEEN_PRECISION_MS: u64 = 1000;

const NO_STREAM: Error = error::fixed(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option \
     to create an empty stream automatically.",
);

/// A group that exists. It reads the stream again for each change, so it sees the earlier ones.
pub(super) struct GroupHandle<'a> {
    pub(super) key: Key,
    pub(super) name: &'a [u8],
    pub(super) pending_prefix: Vec<u8>,
}

impl<'a> GroupHandle<'a> {
    /// A group of the key, with its state; `None`: the key or the group is absent.
    pub(super) fn open(
        cx: &mut CommandContext<'_>,
        key: &Bytes,
        name: &'a [u8],
    ) -> Result<Option<(GroupHandle<'a>, Group)>, Error> {
        cx.spend_bytes(name.len())?;
        let (key, stream) = Stream::open(cx, key)?;
        let group = stream.and_then(|stream| stream.group(name));
        Ok(group.map(|group| (GroupHandle { key, name, pending_prefix: layout::pending_prefix(name) }, group)))
    }

    /// The group for a subcommand whose arguments begin with key and group. `no_stream` is the error for an absent key.
    pub(super) fn of_subcommand(
        cx: &mut CommandContext<'_>,
        args: &'a [Bytes],
        no_stream: Error,
    ) -> Result<GroupHandle<'a>, Error> {
        Stream::open(cx, &args[0])?.1.ok_or(no_stream)?;
        let (handle, _) = GroupHandle::open(cx, &args[0], &args[1])?.ok_or_else(|| {
            let [key, group] = [&args[0], &args[1]].map(|word| error::quoted(word, 0));
            Error::new(format!("NOGROUP No such consumer group '{group}' for key name '{key}'"))
        })?;
        Ok(handle)
    }

    pub(super) fn stream(&self, cx: &mut CommandContext<'_>) -> Result<Stream, Error> {
        Stream::of(cx, &self.key)
    }

    pub(super) fn save(&self, cx: &mut CommandContext<'_>, group: Group) -> Result<(), Error> {
        cx.insert(&self.key, &layout::group_subkey(self.name), &group.encode())
    }

    fn consumer_subkey(&self, consumer: &[u8]) -> Vec<u8> {
        [&layout::consumers_prefix(self.name), consumer].concat()
    }

    /// `None`: there is no such consumer.
    fn activity(&self, cx: &mut CommandContext<'_>, consumer: &[u8]) -> Result<Option<Activity>, Error> {
        let stream = self.stream(cx)?;
        Ok(lookup(cx, &stream.0, &self.consumer_subkey(consumer))?.map(Activity::decode))
    }

    /// Records that a consumer has asked for entries, and whether it got new ones. Creates it if it is new.
    pub(super) fn touch_consumer(
        &self,
        cx: &mut CommandContext<'_>,
        consumer: &[u8],
        is_active: bool,
    ) -> Result<(), Error> {
        let old = self.activity(cx, consumer)?;
        let seen_ms = cx.unix_ms();
        match old {
            None => cx.notify(&self.key, Event::XgroupCreateconsumer)?,
            Some(old) if !is_active && seen_ms.abs_diff(old.seen_ms) < SEEN_PRECISION_MS => return Ok(()),
            Some(_) => {}
        }
        let active_ms = if is_active { Some(seen_ms) } else { old.and_then(|old| old.active_ms) };
        cx.insert(&self.key, &self.consumer_subkey(consumer), &Activity { seen_ms, active_ms }.encode())
    }

    /// The record of an entry's delivery, if it is pending in `stream`.
    pub(super) fn pending<'s>(
        &self,
        cx: &mut CommandContext<'_>,
        stream: &'s Stream,
        id: Id,
    ) -> Result<Option<Pending<'s>>, Error> {
        Ok(lookup(cx, &stream.0, &id.subkey(&self.pending_prefix))?.map(Pending::decode))
    }

    fn owner(&self, cx: &mut CommandContext<'_>, id: Id) -> Result<Option<Vec<u8>>, Error> {
        let stream = self.stream(cx)?;
        let owner = self.pending(cx, &stream, id)?.map(|pending| pending.owner.to_vec());
        cx.spend_bytes(owner.as_ref().map_or(0, Vec::len))?;
        Ok(owner)
    }

    /// Records a delivery. Another consumer that had the entry loses it.
    pub(super) fn set_pending(&self, cx: &mut CommandContext<'_>, id: Id, pending: Pending<'_>) -> Result<(), Error> {
        let subkey = id.subkey(&self.pending_prefix);
        let old_owner = self.owner(cx, id)?;
        if old_owner.as_deref() != Some(pending.owner) {
            if let Some(old_owner) = old_owner {
                common::remove(cx, &self.key, Kind::Stream, &id.subkey(&layout::owned_prefix(self.name, &old_owner)))?;
            }
            cx.insert(&self.key, &id.subkey(&layout::owned_prefix(self.name, pending.owner)), b"")?;
        }
        cx.insert(&self.key, &subkey, &pending.encode())
    }

    /// Returns how many of the entries were pending.
    pub(super) fn remove_pending(&self, cx: &mut CommandContext<'_>, ids: &[Id]) -> Result<usize, Error> {
        let stream = self.stream(cx)?;
        let mut pending = Vec::new();
        let mut owned = Vec::new();
        for id in ids {
            if let Some(rank) = common::find(cx, &stream.0, &id.subkey(&self.pending_prefix))? {
                let owner = Pending::decode(common::element(&stream.0, rank).1).owner;
                owned.extend(common::find(cx, &stream.0, &id.subkey(&layout::owned_prefix(self.name, owner)))?);
                pending.push(rank);
            }
        }
        drop(stream);

        common::cut_each(cx, &self.key, owned)?; // these ranks are higher, so the others stay valid
        common::cut_each(cx, &self.key, pending)
    }

    fn cut_prefix(&self, cx: &mut CommandContext<'_>, prefix: &[u8]) -> Result<(), Error> {
        let ranks = self.stream(cx)?.0.prefix_ranks(prefix);
        cx.cut(&self.key, ranks)
    }
}

/// A member of a group.
pub(super) struct Consumer<'s> {
    pub(super) name: &'s [u8],
    pub(super) activity: Activity,
    /// The ranks of the subkeys that list its pending entries.
    pub(super) owned: Range<usize>,
}

impl Stream {
    /// The consumers of a group, ordered by name.
    pub(super) fn consumers(&self, cx: &mut CommandContext<'_>, group: &[u8]) -> Result<Vec<Consumer<'_>>, Error> {
        let prefix = layout::consumers_prefix(group);
        let mut consumers = Vec::new();
        for (subkey, value) in self.0.prefix(&prefix) {
            cx.spend(2 * LOOKUP_STEPS + subkey.len() as u64 / 8)?;
            let name = &subkey[prefix.len()..];
            let owned = self.0.prefix_ranks(&layout::owned_prefix(group, name));
            consumers.push(Consumer { name, activity: Activity::decode(value), owned });
        }
        Ok(consumers)
    }
}

/// The error of a command whose key or group is absent.
pub(super) fn no_group(key: &[u8], group: &[u8], context: &str) -> Error {
    let [key, group] = [key, group].map(|word| error::quoted(word, 0));
    Error::new(format!("NOGROUP No such key '{key}' or consumer group '{group}'{context}"))
}

/// What is needed to count the entries that a group has read. Entries that XDEL removed make some counts unknown.
pub(super) struct History {
    counters: Counters,
    length: u64,
    first_id: Id,
}

impl History {
    pub(super) fn of(stream: &Stream) -> History {
        let first_id = stream.id_at(End::First).unwrap_or_default();
        History { counters: stream.counters(), length: stream.entries().len() as u64, first_id }
    }

    /// Whether an entry with at least this id may have been removed from the middle of the stream.
    fn has_gap_from(&self, id: Id) -> bool {
        let deleted = self.counters.max_deleted_id;
        self.length > 0 && deleted != Id::ZERO && deleted >= self.first_id.max(id)
    }

    /// The number of entries that were ever added up to an id, if the counters show it.
    fn added_up_to(&self, id: Id) -> Option<u64> {
        let Counters { last_id, entries_added, .. } = self.counters;
        if entries_added == 0 || id == last_id || self.length == 0 && id < last_id {
            return Some(entries_added);
        }
        let is_known = id < last_id && id <= self.first_id && !self.has_gap_from(Id::ZERO);
        is_known.then(|| entries_added.saturating_sub(self.length) + u64::from(id == self.first_id))
    }

    /// Moves a group past an entry that is delivered.
    pub(super) fn advance(&self, group: &mut Group, id: Id) {
        match group.entries_read {
            Some(read) if group.last_id >= self.first_id && !self.has_gap_from(group.last_id) => {
                group.entries_read = Some(read.saturating_add(1));
            }
            _ if self.counters.entries_added > 0 => group.entries_read = self.added_up_to(id),
            _ => {}
        }
        group.last_id = id;
    }

    /// The number of entries that a group has yet to read, if it is known.
    pub(super) fn lag(&self, group: Group) -> Option<i64> {
        if self.length == 0 || group.last_id.max(self.counters.max_deleted_id) < self.first_id {
            return Some(self.length as i64);
        }

        let added = self.counters.entries_added;
        let counted = match group.entries_read {
            Some(read) if added > 0 && !self.has_gap_from(group.last_id) => Some(read),
            _ => None,
        };
        counted.or_else(|| self.added_up_to(group.last_id)).map(|read| added.wrapping_sub(read) as i64)
    }
}

/// Reads the options of CREATE or SETID. Returns ENTRIESREAD, and whether MKSTREAM was given.
fn position_options(mut words: &[Bytes], subcommand: &str) -> Result<(Option<u64>, bool), Error> {
    let mut entries_read = None;
    let mut makes_stream = false;
    loop {
        match words {
            [] => return Ok((entries_read, makes_stream)),
            [name, rest @ ..] if subcommand == "CREATE" && is(name, "mkstream") => {
                makes_stream = true;
                words = rest;
            }
            [name, count, rest @ ..] if is(name, "entriesread") => match number::integer(count)? {
                // A count of -1 means that it is unknown, and becomes `None`.
                count @ -1.. => {
                    entries_read = count.try_into().ok();
                    words = rest;
                }
                _ => return Err(error::fixed("ERR value for ENTRIESREAD must be positive or -1")),
            },
            _ => return Err(Error::subcommand_syntax("XGROUP", subcommand)),
        }
    }
}

pub(super) fn create(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (entries_read, makes_stream) = position_options(&args[3..], "CREATE")?;
    let (key, stream) = Stream::open(cx, &args[0])?;
    if stream.is_none() && !makes_stream {
        return Err(NO_STREAM);
    }
    if args.len() > 6 {
        return Err(Error::subcommand_syntax("XGROUP", "CREATE"));
    }

    let last_id = match &args[2][..] {
        b"$" => stream.as_ref().map_or(Id::ZERO, |stream| stream.counters().last_id),
        id => ids::strict(id)?,
    };

    match stream.map(|stream| stream.group(&args[1])) {
        Some(Some(_)) => return Err(error::fixed("BUSYGROUP Consumer Group name already exists")),
        // The stream exists, and has no such group yet.
        Some(None) => {}
        None => {
            cx.create(&key, Kind::Stream)?;
            cx.insert(&key, COUNTERS, &Counters::default().encode())?;
        }
    }
    cx.insert(&key, &layout::group_subkey(&args[1]), &Group { last_id, entries_read }.encode())?;
    cx.notify(&key, Event::XgroupCreate)?;
    Ok(OK)
}

pub(super) fn set_id(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (entries_read, _) = position_options(&args[3..], "SETID")?;
    let handle = GroupHandle::of_subcommand(cx, args, NO_STREAM)?;
    if args.len() > 5 {
        return Err(Error::subcommand_syntax("XGROUP", "SETID"));
    }

    let last_id = match &args[2][..] {
        b"$" => handle.stream(cx)?.counters().last_id,
        id => ids::or_extreme(id, 0)?,
    };
    handle.save(cx, Group { last_id, entries_read })?;
    cx.notify(&handle.key, Event::XgroupSetid)?;
    Ok(OK)
}

pub(super) fn destroy(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    Stream::open(cx, &args[0])?.1.ok_or(NO_STREAM)?;
    let Some((handle, _)) = GroupHandle::open(cx, &args[0], &args[1])? else {
        return Ok(Reply::Number(0));
    };
    handle.cut_prefix(cx, &layout::all_owned_prefix(handle.name))?;
    handle.cut_prefix(cx, &handle.pending_prefix)?;
    handle.cut_prefix(cx, &layout::consumers_prefix(handle.name))?;
    common::remove(cx, &handle.key, Kind::Stream, &layout::group_subkey(handle.name))?;
    cx.notify(&handle.key, Event::XgroupDestroy)?;
    Ok(Reply::Number(1))
}

pub(super) fn create_consumer(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let handle = GroupHandle::of_subcommand(cx, args, NO_STREAM)?;
    let is_new = handle.activity(cx, &args[2])?.is_none();
    if is_new {
        handle.touch_consumer(cx, &args[2], false)?;
    }
    Ok(Reply::yes(is_new))
}

pub(super) fn delete_consumer(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let handle = GroupHandle::of_subcommand(cx, args, NO_STREAM)?;
    if !common::remove(cx, &handle.key, Kind::Stream, &handle.consumer_subkey(&args[2]))? {
        return Ok(Reply::Number(0));
    }

    // The consumer's pending entries go with it: from the group's list, and from the index of those that it owns.
    let stream = handle.stream(cx)?;
    let owned = layout::owned_prefix(handle.name, &args[2]);
    let mut ranks = Vec::new();
    for (subkey, _) in stream.0.prefix(&owned) {
        cx.spend(LOOKUP_STEPS)?;
        cx.spend_bytes(handle.name.len())?;
        ranks.extend(stream.0.find(&Id::of_subkey(subkey).subkey(&handle.pending_prefix)));
    }
    drop(stream);

    let count = ranks.len();
    common::cut_each(cx, &handle.key, ranks)?;
    handle.cut_prefix(cx, &owned)?;
    cx.notify(&handle.key, Event::XgroupDelconsumer)?;
    Ok(Reply::count(count))
}
