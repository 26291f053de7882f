//! The commands that the Redis front adds to a transaction for client-side caching. No client or script can name them.
//!
//! Only the node that runs a script knows which keys it reads and changes. So a unit of a tracking connection runs between
//! [`OBSERVE`] and [`REPORT`], whose reply lists them: for each stored key, its flags (u8), its length (u16) and its bytes.
//! The reply is null if there are too many.

use crate::commands::hashes::sweep::SWEEP;
use crate::commands::hashes::transfer::LOAD;
use crate::commands::receipts::REQUEUE;
use crate::context::CommandContext;
use crate::error::Error;
use crate::event::Event;
use crate::reply::{OK, Reply};
use crate::spec::{NO_KEY, READ, Spec, WRITE, spec};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_proto::kv::Effect;

/// Maximum bytes of a report.
const REPORT_BYTES_MAX: usize = 1 << 20;
/// Bytes of a key in a report in addition to its name.
const KEY_HEAD_BYTES: usize = 3;
/// Steps for noting one access.
const ACCESS_STEPS: u64 = 25;

const WAS_READ: u8 = 1;
const WAS_CHANGED: u8 = 2;
const WAS_CHANGED_AFTER_READ: u8 = 4;

/// Begins to note the keys of the unit.
pub static OBSERVE: Spec = spec("synod.observe", 1, READ, NO_KEY, observe, "");
/// Lists them.
pub static REPORT: Spec = spec("synod.report", 1, READ, NO_KEY, report, "");
/// Ends a FLUSHDB or FLUSHALL that has deleted its keys page by page.
pub static FLUSHED: Spec = spec("synod.flushed", 1, WRITE, NO_KEY, |cx, _| announce_flush(cx), "");

/// The keys that a unit has used so far.
#[derive(Debug, Default)]
pub(crate) struct Accesses {
    flags: BTreeMap<Bytes, u8>,
    bytes: usize,
}

/// What a unit has done with a key.
#[derive(Clone, Copy, Debug)]
pub struct Access<'a> {
    /// The stored key.
    pub key: &'a [u8],
    /// A command that only reads has named it.
    pub was_read: bool,
    /// An effect has changed it.
    pub was_changed: bool,
    /// That happened after such a read.
    pub was_changed_after_read: bool,
}

impl Accesses {
    fn flags_of(&mut self, key: &[u8]) -> Option<&mut u8> {
        if !self.flags.contains_key(key) {
            self.bytes += KEY_HEAD_BYTES + key.len();
            if self.bytes <= REPORT_BYTES_MAX {
                self.flags.insert(Bytes::copy_from_slice(key), 0);
            }
        }
        self.flags.get_mut(key)
    }
}

impl Access<'_> {
    /// Reads the reply of [`REPORT`], in RESP. `None`: the unit has used too many keys.
    pub fn all_of(reply: &[u8]) -> Option<Vec<Access<'_>>> {
        let (_, body) = reply.split_at(reply.strip_prefix(b"$")?.iter().position(|byte| *byte == b'\n')? + 2);
        let mut rest = body.strip_suffix(b"\r\n")?;
        let mut all = Vec::new();
        while let Some(([flags, high, low], after)) = rest.split_first_chunk() {
            let key;
            (key, rest) = after.split_at_checked(u16::from_be_bytes([*high, *low]).into())?;
            let [was_read, was_changed, was_changed_after_read] =
                [WAS_READ, WAS_CHANGED, WAS_CHANGED_AFTER_READ].map(|flag| flags & flag != 0);
            all.push(Access { key, was_read, was_changed, was_changed_after_read });
        }
        Some(all)
    }
}

/// The spec of one of this module's commands, [`LOAD`], [`REQUEUE`] or [`SWEEP`]. Any other command gets the error `unknown`.
#[cold]
pub(crate) fn find(words: &[Bytes], unknown: Error) -> Result<&'static Spec, Error> {
    if matches!(words, [name, _, _, ..] if name == LOAD.name) {
        return Ok(&LOAD);
    }
    let mut hidden = [&OBSERVE, &REPORT, &FLUSHED, &REQUEUE, &SWEEP].into_iter();
    hidden.find(|spec| words.len() == spec.arity as usize && words[0] == spec.name).ok_or(unknown)
}

/// Notes the keys of a command, if it only reads.
#[cold]
pub(crate) fn note_command(cx: &mut CommandContext<'_>, spec: &Spec, words: &[Bytes]) {
    if spec.is_write() || spec.is_call() {
        return;
    }
    for named in spec.keys(words) {
        cx.charge(ACCESS_STEPS);
        if let (Ok(key), Some(accesses)) = (cx.key(named.key), &mut cx.accesses)
            && let Some(flags) = accesses.flags_of(&key)
        {
            *flags |= WAS_READ;
        }
    }
}

#[cold]
pub(crate) fn note_effect(cx: &mut CommandContext<'_>, effect: Effect<'_>) {
    cx.charge(ACCESS_STEPS);
    if let Some(flags) = effect.changed_key().and_then(|key| cx.accesses.as_mut()?.flags_of(key)) {
        *flags |= WAS_CHANGED | if *flags & WAS_READ != 0 { WAS_CHANGED_AFTER_READ } else { 0 };
    }
}

/// Has every node tell its tracking clients to drop their caches.
pub(crate) fn announce_flush(cx: &mut CommandContext<'_>) -> Result<Reply, Error> {
    cx.emit(Effect::Event { key: b"*", code: Event::Flush as u8 })?;
    Ok(OK)
}

fn observe(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    cx.accesses = Some(Box::default());
    Ok(OK)
}

fn report(cx: &mut CommandContext<'_>, _: &[Bytes]) -> Result<Reply, Error> {
    let Some(accesses) = cx.accesses.take().filter(|accesses| accesses.bytes <= REPORT_BYTES_MAX) else {
        return Ok(Reply::Null);
    };
    let mut bytes = Vec::with_capacity(accesses.bytes);
    for (key, flags) in &accesses.flags {
        bytes.push(*flags);
        bytes.extend((key.len() as u16).to_be_bytes());
        bytes.extend_from_slice(key);
    }
    cx.bulk(&bytes)
}
