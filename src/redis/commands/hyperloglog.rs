//! HyperLogLog: PFADD, PFCOUNT and PFMERGE. [`layout::hyperloglog`](crate::layout) has the format and the arithmetic.

use super::strings::write_at;
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::layout::hyperloglog::{Invalid, REGISTERS, Sketch, estimate, for_each_used, is_patchable, patch};
use crate::reply::{OK, Reply};
use crate::spec::{ALL_KEYS, DENY_OOM, Keys, ONE_KEY, READ, Spec, WRITE, spec};
use bytes::Bytes;
use foldhash::quality::FixedState;
use std::borrow::Cow;
use std::hash::BuildHasher;
use synod_proto::kv::Deadline;

/// Steps for a pass over all registers.
const PASS_STEPS: u64 = REGISTERS as u64 / 20;
/// Limits of the keys whose counts a node remembers: their number, and the length of each.
const COUNTED_KEYS_MAX: usize = 4096;
const COUNTED_KEY_BYTES_MAX: usize = 256;
/// No valid sketch is longer.
const SKETCH_BYTES_MAX: usize = 3 * REGISTERS;
/// A change is logged as blocks of this size if it touches at most [`BLOCKS_MAX`], and otherwise as the whole string.
const BLOCK_BYTES: usize = 32;
const BLOCKS_MAX: usize = 8;
/// For more elements, decoding a dense sketch costs less than an effect for each.
const PATCHED_ELEMENTS_MAX: usize = 16;

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("pfadd key [element...]", -2, WRITE | DENY_OOM, ONE_KEY, pfadd, "Adds elements to a HyperLogLog"),
    spec("pfcount key...", -2, READ, ALL_KEYS, pfcount, "Estimates the number of distinct elements"),
    spec("pfmerge target-key [source-key...]", -2, WRITE | DENY_OOM, Keys::Into { target: 1, first: 2, last: -1 }, pfmerge, "Adds HyperLogLogs to another"),
];

/// The string of `key`, cut after one byte more than any sketch has.
fn sketch_bytes<'c>(cx: &'c mut CommandContext<'_>, key: &Key) -> Result<Option<Cow<'c, [u8]>>, Error> {
    Ok(cx.string(key)?.map(|string| string.slice(0..SKETCH_BYTES_MAX + 1)))
}

fn load(cx: &mut CommandContext<'_>, key: &Key) -> Result<Option<Sketch>, Error> {
    let Some(bytes) = sketch_bytes(cx, key)? else { return Ok(None) };
    let sketch = Sketch::decode(&bytes);
    let length = bytes.len().min(2 * REGISTERS);
    cx.spend(length as u64 / if sketch.as_ref().is_ok_and(Sketch::is_dense) { 128 } else { 2 })?;
    sketch.map(Some).map_err(|invalid| match invalid {
        Invalid::Foreign => error::fixed("WRONGTYPE Key is not a valid HyperLogLog string value."),
        Invalid::Corrupt => error::fixed("INVALIDOBJ Corrupted HLL object detected"),
    })
}

/// Stores a sketch. Most changes concern a few registers, so only their blocks go into the log, and not all 12 KiB.
fn store(cx: &mut CommandContext<'_>, key: &Key, sketch: &Sketch) -> Result<(), Error> {
    let new = sketch.encode();
    let changed = sketch_bytes(cx, key)?.filter(|old| old.len() == new.len()).map(|old| {
        let blocks = old.chunks(BLOCK_BYTES).zip(new.chunks(BLOCK_BYTES)).enumerate();
        // The header is always written, because a merge that changes nothing still counts for WATCH.
        let changed = blocks.filter(|(number, (old, new))| *number == 0 || differ(old, new));
        changed.map(|(number, (_, new))| (number * BLOCK_BYTES, new)).collect::<Vec<_>>()
    });
    cx.spend_bytes(2 * new.len())?;

    match changed.filter(|blocks| blocks.len() <= BLOCKS_MAX) {
        Some(blocks) => {
            for (offset, block) in blocks {
                write_at(cx, key, offset, block)?;
            }
        }
        None => cx.put(key, &new, Deadline::Keep)?,
    }
    cx.notify(key, Event::Pfadd)
}

/// Compares two blocks. Whole ones need no call of `memcmp`.
fn differ(old: &[u8], new: &[u8]) -> bool {
    old.first_chunk::<BLOCK_BYTES>().map_or_else(|| old != new, |old| Some(old) != new.first_chunk())
}

/// Steps for raising one register, which may move all runs.
fn raise_steps(sketch: &Sketch) -> u64 {
    8 + sketch.runs() as u64 / 64
}

/// The highest value of each register, and whether any of the sketches is dense.
fn union(cx: &mut CommandContext<'_>, names: &[Bytes]) -> Result<([u8; REGISTERS], bool), Error> {
    let mut registers = [0; REGISTERS];
    let mut is_dense = false;
    for name in names {
        if let Some(sketch) = load(cx, &cx.key(name)?)? {
            cx.spend(if sketch.is_dense() { PASS_STEPS } else { sketch.runs() as u64 })?;
            sketch.merge_into(&mut registers);
            is_dense |= sketch.is_dense();
        }
    }

    cx.spend(PASS_STEPS)?;
    Ok((registers, is_dense))
}

fn pfadd(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    for element in &args[1..] {
        cx.spend_bytes(element.len())?;
    }

    if args[1..].len() <= PATCHED_ELEMENTS_MAX && sketch_bytes(cx, &key)?.is_some_and(|bytes| is_patchable(&bytes)) {
        return add_in_place(cx, &key, &args[1..]).map(Reply::yes);
    }

    let found = load(cx, &key)?;
    let mut has_changed = found.is_none();
    let mut sketch = found.unwrap_or_default();
    for element in &args[1..] {
        cx.spend(raise_steps(&sketch))?;
        has_changed |= sketch.add(element);
    }

    if has_changed {
        store(cx, &key, &sketch)?;
    }
    Ok(Reply::yes(has_changed))
}

/// Adds elements to a sketch that [`is_patchable`]. Returns whether it has changed.
fn add_in_place(cx: &mut CommandContext<'_>, key: &Key, elements: &[Bytes]) -> Result<bool, Error> {
    let mut has_changed = false;
    for element in elements {
        if let Some((offset, part)) = sketch_bytes(cx, key)?.and_then(|bytes| patch(&bytes, element)) {
            write_at(cx, key, offset, &part)?;
            has_changed = true;
        }
    }
    if has_changed {
        cx.notify(key, Event::Pfadd)?;
    }
    Ok(has_changed)
}

/// Runs PFCOUNT. Redis caches the count by writing it into the string. Here PFCOUNT is a read, which any node serves,
/// so each node remembers its own counts instead, each with a hash of the string that it was computed from.
fn pfcount(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    // The count of several keys is not cached.
    let [name] = args else { return Ok(Reply::Number(estimate(&union(cx, args)?.0))) };

    let key = cx.key(name)?;
    cx.spend(PASS_STEPS / 16)?;
    let Some(bytes) = sketch_bytes(cx, &key)? else { return Ok(Reply::Number(0)) };
    let hash = FixedState::default().hash_one(&bytes[..]);
    if let Some((_, count)) = cx.caches.counts.get(&key[..]).filter(|(known, _)| *known == hash) {
        return Ok(Reply::Number(*count));
    }

    let count = match load(cx, &key)?.and_then(|sketch| sketch.cached_count()) {
        Some(count) => count,
        None => estimate(&union(cx, args)?.0),
    };

    if cx.caches.counts.len() == COUNTED_KEYS_MAX {
        cx.caches.counts.clear();
    }
    if key.len() <= COUNTED_KEY_BYTES_MAX {
        cx.caches.counts.insert(key.to_vec(), (hash, count));
    }
    Ok(Reply::Number(count))
}

fn pfmerge(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (registers, is_dense) = union(cx, args)?;
    let key = cx.key(&args[0])?;
    let mut sketch = load(cx, &key)?.unwrap_or_default();

    if is_dense {
        sketch.set_dense(&registers);
    } else {
        // No input is dense, so raise the registers one by one. The result then stays sparse for as long as it fits.
        let mut own = [0; REGISTERS];
        sketch.merge_into(&mut own);
        let mut higher = Vec::new();
        for_each_used(&registers, |index, value| higher.extend((value > own[index]).then_some(index)));
        for index in higher {
            cx.spend(raise_steps(&sketch))?;
            sketch.raise(index, registers[index]);
        }
    }

    store(cx, &key, &sketch)?;
    Ok(OK)
}
