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
use synod_engine::kv::State;
use synod_engine::kv::field_ttls::by_field;
use synod_paxos::LogTime;

/// A unit ends after this many fields or bytes, so that it is no slow command.
const UNIT_FIELDS_MAX: usize = 64;
const UNIT_BYTES_MAX: usize = 64 << 10;
/// A sweep ends after this many fields, which bounds the time in which a node applies it.
const FIELDS_MAX: usize = 4_096;
/// A unit costs as much as this many fields.
const FIELDS_PER_UNIT: usize = 3;
/// A sweep ends after keys of this many bytes.
const KEYS_BYTES_MAX: usize = 256 << 10;

/// Removes some due fields of the hash with this stored key. No client or script can name it.
pub(crate) static SWEEP: Spec = spec("synod.sweep", 2, WRITE, NO_KEY, sweep, "");

/// The units of the next sweep, for the hashes that have been due for longest at `now`.
pub fn units(state: &State, now: LogTime) -> Vec<RedisUnit> {
    let mut units = Vec::new();
    let mut fields = 0;
    let mut keys_bytes = 0;

    // One hash with many due fields must not delay the events of the others.
    let share = FIELDS_MAX / state.due_hashes(now).take(FIELDS_MAX / UNIT_FIELDS_MAX).count().max(1);
    for (key, ttls) in state.due_hashes(now) {
        let due = ttls.due_ranks(now).len();
        let mut left = if due < ttls.field_count() { due.min(share) } else { 1 }; // one effect removes a whole hash
        while left > 0 {
            let commands = vec![vec![SWEEP.name.into(), Bytes::copy_from_slice(key)]];
            units.push(RedisUnit { db: 0, body: Body::Transaction { watched: Vec::new(), commands } });
            fields += FIELDS_PER_UNIT + left.min(UNIT_FIELDS_MAX);
            keys_bytes += key.len();
            if fields >= FIELDS_MAX || keys_bytes >= KEYS_BYTES_MAX {
                return units;
            }
            left = left.saturating_sub(UNIT_FIELDS_MAX);
        }
    }
    units
}

/// Removes a limited number of a hash's due fields, each with its elements in both TTL indexes. If all fields are due,
/// `finish_removal` deletes the whole hash instead.
fn sweep(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let Some(hash) = cx.get(&key)?.and_then(|found| Hash::of(found.value)) else { return Ok(OK) };
    let Some(ttls) = hash.ttls() else { return Ok(OK) };

    let due = hash.due(cx)?;
    if (1..hash.stored_len()).contains(&due.len()) {
        // The view charges for a removed element by the mean size of all.
        let mean_bytes = hash.elements.bytes() as usize / hash.elements.len();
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
