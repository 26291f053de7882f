//! DUMP and RESTORE. Their payloads are those of Redis, so keys can move in both directions.

use super::expiry::{self, TimeUnit};
use super::hashes::{Hash, transfer};
use crate::context::CommandContext;
use crate::dump::Content;
use crate::error::{self, Error};
use crate::event::Event;
use crate::number::integer;
use crate::rdb::{self, ValueError};
use crate::reply::{OK, Reply};
use crate::spec::{DENY_OOM, ONE_KEY, READ, Spec, WRITE, is, spec};
use bytes::Bytes;
use synod_engine::program::{StringRef, Value};
use synod_proto::kv::typed::EXPIRING_HASH;
use synod_proto::kv::{Deadline, Effect, Ttl};

/// Bytes that are written and added to the checksum in one step.
const BYTES_PER_STEP: u64 = 12;
const ELEMENT_STEPS: u64 = 4;

#[rustfmt::skip]
pub(super) static COMMANDS: &[Spec] = &[
    spec("dump key", 2, READ, ONE_KEY, dump, "Returns a value in the binary format of Redis"),
    spec("restore key ttl-ms payload [REPLACE] [ABSTTL] [IDLETIME seconds|FREQ count]", -4, WRITE | DENY_OOM, ONE_KEY, restore, "Creates a key from a reply of DUMP"),
];

fn dump(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let (bytes, count) = match cx.get(&key)?.map(|found| found.value) {
        None => return Ok(Reply::Null),
        Some(Value::String(value)) => (value.len() as u64, 0),
        Some(Value::Paged(string)) => (StringRef::Paged(string).len() as u64, 0),
        Some(Value::Collection { elements, .. }) => (elements.bytes(), elements.len() as u64),
    };
    cx.spend(bytes / BYTES_PER_STEP + count * ELEMENT_STEPS)?;

    let payload = match cx.get(&key)?.map(|found| found.value) {
        Some(Value::Collection { kind: EXPIRING_HASH, .. }) => {
            let hash = Hash::at(cx, &key)?;
            if hash.len(cx)? == 0 {
                return Ok(Reply::Null);
            }
            rdb::expiring_hash_payload(&transfer::dated_fields(cx, &hash))
        }
        value => value.and_then(rdb::payload).ok_or(error::WRONG_TYPE)?,
    };

    cx.spend_reply(payload.len())?;
    Ok(Reply::Bulk(payload.into()))
}

/// Parses the options of RESTORE. Returns whether REPLACE is given, and the unit of the TTL. Synod does not track
/// accesses, so IDLETIME and FREQ are checked and then ignored.
fn options(mut words: &[Bytes]) -> Result<(bool, TimeUnit), Error> {
    let mut replaces = false;
    let mut unit = TimeUnit::Px;
    let mut has_idle_time = false;
    let mut has_frequency = false;

    loop {
        match words {
            [] => return Ok((replaces, unit)),
            [name, rest @ ..] if is(name, "replace") => {
                replaces = true;
                words = rest;
            }
            [name, rest @ ..] if is(name, "absttl") => {
                unit = TimeUnit::Pxat;
                words = rest;
            }
            [name, value, rest @ ..] if is(name, "idletime") && !has_frequency => match integer(value)? {
                0.. => {
                    has_idle_time = true;
                    words = rest;
                }
                _ => return Err(error::fixed("ERR Invalid IDLETIME value, must be >= 0")),
            },
            [name, value, rest @ ..] if is(name, "freq") && !has_idle_time => match integer(value)? {
                0..=255 => {
                    has_frequency = true;
                    words = rest;
                }
                _ => return Err(error::fixed("ERR Invalid FREQ value, must be >= 0 and <= 255")),
            },
            _ => return Err(error::SYNTAX),
        }
    }
}

fn restore(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (replaces, unit) = options(&args[3..])?;

    let key = cx.key(&args[0])?;
    let exists = cx.get(&key)?.is_some();
    if exists && !replaces {
        return Err(error::fixed("BUSYKEY Target key name already exists."));
    }

    let ttl = match integer(&args[1])? {
        ..0 => return Err(error::fixed("ERR Invalid TTL value, must be >= 0")),
        0 => Ttl::Never,
        _ => unit.ttl(&args[1], "restore")?,
    };
    let content = read(cx, &args[2])?;

    let deadline = expiry::deadline(cx, ttl);
    let mut has_expired = transfer::has_passed(cx, ttl);
    if let Content::ExpiringHash(hash) = &content {
        // A hash expires with the field that lives longest.
        has_expired |= transfer::has_passed(cx, hash.longest.1);
    }
    if has_expired {
        // The restored key would expire at once, so all that remains to do is to remove the one that it replaces.
        if exists {
            cx.delete(&key)?;
        }
        return Ok(OK);
    }

    if exists {
        cx.emit(Effect::Remove { key: &key })?;
    }
    write(cx, &args[0], &content, deadline)?;
    cx.notify(&key, Event::Restore)?;
    Ok(OK)
}

fn read(cx: &mut CommandContext<'_>, payload: &[u8]) -> Result<Content, Error> {
    cx.spend(2 * payload.len() as u64 / BYTES_PER_STEP)?;
    let source = rdb::verified(payload, cx.steps_left());
    let mut source = source.ok_or(error::fixed("ERR DUMP payload version or checksum are wrong"))?;
    let content = source.byte().map_err(ValueError::Unreadable).and_then(|tag| rdb::read_value(&mut source, tag));
    cx.spend(source.steps())?;
    content.map_err(|why| match why {
        ValueError::Unreadable(_) => error::fixed("ERR Bad data format"),
        ValueError::Unsupported(_) | ValueError::InlineTemplate => Error::new(format!("ERR nothing was done: {why}")),
    })
}

fn write(cx: &mut CommandContext<'_>, name: &Bytes, content: &Content, deadline: Deadline) -> Result<(), Error> {
    let key = &cx.key(name)?;
    match content {
        Content::String(value) => return cx.put(key, value, deadline),
        Content::Collection(kind, elements) => {
            cx.create(key, *kind)?;
            cx.insert_all(key, elements.iter())?;
        }
        Content::ExpiringHash(hash) => {
            let fields = hash.fields.iter().map(|(field, value)| (field, value, hash.ttl(field)));
            transfer::add_missing(cx, name, fields)?;
        }
    }

    cx.emit(Effect::SetDeadline { key, deadline })
}
