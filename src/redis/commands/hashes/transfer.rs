//! Fields with TTLs on their way out of a cluster or into one: DUMP, RESTORE and `synod import`.

use super::arguments::DATE_MS_MAX;
use super::edit::Edit;
use super::hash::Hash;
use crate::commands::expiry;
use crate::context::{CommandContext, Key};
use crate::error::{self, Error};
use crate::event::Event;
use crate::reply::Reply;
use crate::spec::{DENY_OOM, ONE_KEY, Spec, WRITE, spec};
use bytes::Bytes;
use synod_engine::program::Element;
use synod_paxos::LogTime;
use synod_proto::kv::{Deadline, Effect, Ttl};

/// `key mode [field value]...` adds the fields that a hash lacks, and counts them. No Redis client or script can name it.
///
/// The mode comes [`with_ttl`] for the key, and each value with that for its field.
///
/// | mode | if the key exists | if it does not |
/// |---|---|---|
/// | `replace` | is removed first | is created |
/// | `create` | the reply is `EXISTS` | is created |
/// | `continue` | gets the TTL, but the reply is `EXISTS` if it lacks the first field | the reply is `ABSENT` |
/// | `merge` | keeps its TTL | is created |
pub(crate) static LOAD: Spec = spec("synod.load", -3, WRITE | DENY_OOM, ONE_KEY, load, "");

/// A tag (0: no TTL, 1: a duration, 2: a Unix time, 3: keep the TTL), milliseconds as a big-endian `u64`, and the value.
pub fn with_ttl(ttl: Ttl, value: &[u8]) -> Bytes {
    let (tag, ms) = match ttl {
        Ttl::Never => (0, 0),
        Ttl::After(ms) => (1, ms),
        Ttl::At(ms) => (2, ms),
        Ttl::Keep => (3, 0),
    };
    [&[tag][..], &ms.to_be_bytes(), value].concat().into()
}

fn split_ttl(word: &[u8]) -> Result<(Ttl, &[u8]), Error> {
    let (&[tag, ms @ ..], value) = word.split_first_chunk::<9>().ok_or(error::SYNTAX)?;
    let ms = u64::from_be_bytes(ms);
    let ttls = [Ttl::Never, Ttl::After(ms), Ttl::At(ms), Ttl::Keep];
    Ok((*ttls.get(usize::from(tag)).ok_or(error::SYNTAX)?, value))
}

/// Runs `synod.load`, with which `synod import` writes a hash. The table at `LOAD` explains the modes.
fn load(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let (mut ttl, mode) = split_ttl(&args[1])?;
    let mut fields = Vec::new();
    for [field, value] in args[2..].as_chunks().0 {
        let (field_ttl, value) = split_ttl(value)?;
        fields.push((&field[..], value, field_ttl));
    }

    let key = cx.key(&args[0])?;
    match (mode, cx.get(&key)?.is_some()) {
        (b"replace", true) => cx.delete(&key)?,
        (b"create", true) => return Ok(Reply::Status("EXISTS")),
        (b"continue", false) => return Ok(Reply::Status("ABSENT")),
        (b"continue", true) if !has_field(cx, &key, args.get(2))? => return Ok(Reply::Status("EXISTS")),
        (b"merge", true) => ttl = Ttl::Keep,
        _ => {}
    }
    if has_passed(cx, ttl) {
        return Ok(Reply::count(0));
    }

    let added = add_missing(cx, &args[0], fields.into_iter())?;
    if added > 0 {
        cx.notify(&key, Event::Hset)?;
    }

    // If all fields have expired on the way, there is no key to give the TTL to.
    if let deadline @ Deadline::At(_) = expiry::deadline(cx, ttl)
        && cx.get(&key)?.is_some()
    {
        cx.emit(Effect::SetDeadline { key: &key, deadline })?;
    }
    Ok(Reply::count(added))
}

fn has_field(cx: &mut CommandContext<'_>, key: &Key, field: Option<&Bytes>) -> Result<bool, Error> {
    let hash = cx.get(key)?.and_then(|found| Hash::of(found.value));
    let (Some(hash), Some(field)) = (hash, field) else { return Ok(false) };
    Ok(hash.get(cx, field)?.is_some())
}

pub(in crate::commands) fn has_passed(cx: &CommandContext<'_>, ttl: Ttl) -> bool {
    matches!(expiry::deadline(cx, ttl), Deadline::At(time) if time <= cx.now())
}

/// Adds the fields that the hash lacks, unless they have expired. Returns their number.
pub(in crate::commands) fn add_missing<'a>(
    cx: &mut CommandContext<'_>,
    name: &Bytes,
    fields: impl Iterator<Item = (&'a [u8], &'a [u8], Ttl)>,
) -> Result<usize, Error> {
    let mut edit = Edit::open(cx, name)?;
    let mut added = 0;
    for (name, value, ttl) in fields {
        let ttl = match ttl {
            Ttl::After(ms) => Ttl::After(ms.min(DATE_MS_MAX.saturating_sub(cx.unix_ms()))),
            Ttl::At(date_ms) => Ttl::At(date_ms.min(DATE_MS_MAX)),
            Ttl::Never | Ttl::Keep => ttl,
        };

        let field = edit.field(cx, name)?;
        if !field.is_present && !has_passed(cx, ttl) {
            field.set(value);
            field.expire(expiry::deadline(cx, ttl), cx.now());
            added += 1;
        }
    }

    edit.commit(cx, &[])?;
    Ok(added)
}

/// The fields that are not due, each with the Unix time of its expiry in milliseconds. Redis accepts those times.
pub(in crate::commands) fn dated_fields<'h>(
    cx: &CommandContext<'_>,
    hash: &'h Hash,
) -> Vec<(Element<'h>, Option<u64>)> {
    let date_ms = |deadline: LogTime| (cx.unix_ms() + deadline.0.saturating_sub(cx.now().0)).min(DATE_MS_MAX);
    let fields = hash.ttls().into_iter().flat_map(|ttls| ttls.fields_from(0));
    let live = fields.filter(|(_, deadline)| deadline.is_none_or(|deadline| deadline > cx.absent_by()));
    live.map(|(element, deadline)| (element, deadline.map(date_ms))).collect()
}
