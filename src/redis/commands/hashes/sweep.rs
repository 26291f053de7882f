//! The write that frees the due fields of a hash.
//!
//! Not here: when the leader sends it (`synod-redis-front`).

use super::edit::finish_removal;
use super::hash::Hash;
use crate::commands::common::{cut_each, element, find};
use crate::context::CommandContext;
use crate::error::Error;
use crate::event::Event;
use crate::program::{Body, RedisUnit};
use crate::reply::{OK, Reply};
use crate::spec::{NO_KEY, Spec, WRITE, spec};
use bytes::Bytes;
use std::collections::VecDeque;
use synod_engine::kv::State;
use synod_engine::kv::field_ttls::{FieldTtls, by_field};
use synod_paxos::LogTime;
use synod_proto::kv::Effect;

/// A unit ends after this many fields or bytes, so that it is no slow command.
const UNIT_FIELDS_MAX: usize = 64;
const UNIT_BYTES_MAX: usize = 8 << 20;
/// A part of a sweep ends after the work for this many small fields, which takes about one turn.
pub const PART_FIELDS_MAX: usize = 4_096;
/// A unit costs as much as this many fields, and this many bytes cost as much as one.
const FIELDS_PER_UNIT: usize = 3;
const BYTES_PER_FIELD: usize = 8 << 10;
/// A part ends after keys of this many bytes.
const KEYS_BYTES_MAX: usize = 256 << 10;
/// A field with a TTL is stored as this many elements.
const ELEMENTS_PER_FIELD: usize = 3;

/// Removes some due fields of the hash with this stored key. No client or script can name it.
pub(crate) static SWEEP: Spec = spec("synod.sweep", 2, WRITE, NO_KEY, sweep, "");

/// A hash for which further units must be planned.
struct DueHash<'a> {
    key: &'a [u8],
    /// The due fields that have no unit yet.
    fields: usize,
    /// See [`mean_field_bytes`].
    field_bytes: usize,
    /// Whether the next unit probably removes the whole hash, which takes one effect. Further units still follow, because an
    /// open write may have added a field.
    is_all_due: bool,
}

impl<'a> DueHash<'a> {
    fn new(key: &'a [u8], ttls: FieldTtls<'_>, now: LogTime) -> DueHash<'a> {
        let fields = ttls.due_ranks(now).len();
        DueHash { key, fields, field_bytes: mean_field_bytes(ttls), is_all_due: fields >= ttls.field_count() }
    }

    /// The next unit, and its cost in small fields.
    fn take_unit(&mut self) -> (RedisUnit, usize) {
        let fields = self.fields.min(UNIT_FIELDS_MAX).min(UNIT_BYTES_MAX.div_ceil(self.field_bytes));
        self.fields -= fields;
        let cost = if self.is_all_due {
            1
        } else {
            fields + fields * self.field_bytes / BYTES_PER_FIELD
        };
        self.is_all_due = false;

        let commands = vec![vec![SWEEP.name.into(), Bytes::copy_from_slice(self.key)]];
        (RedisUnit { db: 0, body: Body::Transaction { watched: Vec::new(), commands } }, FIELDS_PER_UNIT + cost)
    }
}

/// The units that free all fields that are due at `now`, in parts of one program each. The hashes that have been due for longest
/// come first. They take turns, so that one with many due fields does not delay the events of the others.
pub fn parts(state: &State, now: LogTime) -> impl Iterator<Item = Vec<RedisUnit>> {
    let mut untouched = state.due_hashes(now).map(move |(key, ttls)| DueHash::new(key, ttls, now)).fuse();
    let mut unfinished = VecDeque::new();

    std::iter::from_fn(move || {
        let mut units = Vec::new();
        let mut fields = 0;
        let mut keys_bytes = 0;
        while fields < PART_FIELDS_MAX
            && keys_bytes < KEYS_BYTES_MAX
            && let Some(mut hash) = untouched.next().or_else(|| unfinished.pop_front())
        {
            let (unit, cost) = hash.take_unit();
            units.push(unit);
            fields += cost;
            keys_bytes += hash.key.len();
            if hash.fields > 0 {
                unfinished.push_back(hash);
            }
        }
        (!units.is_empty()).then_some(units)
    })
}

/// The bytes that the view charges for a removed field, at least 1. It takes each element to have the mean size of all.
fn mean_field_bytes(FieldTtls(elements): FieldTtls<'_>) -> usize {
    (ELEMENTS_PER_FIELD * elements.bytes() as usize / elements.len().max(1)).max(1)
}

/// Removes a limited number of a hash's due fields, each with its elements in both TTL indexes. If all fields are due,
/// `finish_removal` deletes the whole hash instead.
fn sweep(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let Some(found) = cx.get(&key)? else {
        // A flushed or expired hash stays among the due ones while it is stored, and would keep the sweeps from all others.
        cx.emit(Effect::Remove { key: &key })?;
        return Ok(OK);
    };
    let Some(hash) = Hash::of(found.value) else { return Ok(OK) };
    let Some(ttls) = hash.ttls() else { return Ok(OK) };

    let due = hash.due(cx)?;
    if (1..hash.stored_len()).contains(&due.len()) {
        let mean_bytes = mean_field_bytes(ttls);
        let mut ranks = Vec::new();
        let mut bytes = 0;
        for rank in due.take(UNIT_FIELDS_MAX) {
            ranks.push(rank); // remove this index element even if it is malformed, so that each sweep makes progress
            let Some((_, field)) = ttls.listed_at(rank) else { continue };
            let stored = find(cx, &hash.elements, field)?;
            ranks.extend(stored.into_iter().chain(find(cx, &hash.elements, &by_field(field))?));
            bytes += mean_bytes.max(field.len() + stored.map_or(0, |rank| element(&hash.elements, rank).1.len()));
            if bytes >= UNIT_BYTES_MAX {
                break;
            }
        }

        drop(hash);
        cut_each(cx, &key, ranks)?;
        cx.notify(&key, Event::Hexpired)?;
    }

    finish_removal(cx, &key)?;
    Ok(OK)
}
