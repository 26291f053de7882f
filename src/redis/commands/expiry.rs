//! TTLs: the commands that set and show them.

use crate::context::{CommandContext, Key};
use crate::error::Error;
use crate::event::Event;
use crate::number::integer;
use crate::reply::Reply;
use crate::spec::{ONE_KEY, READ, Spec, WRITE, is, spec};
use TimeUnit::{Ex, Exat, Px, Pxat};
use bytes::Bytes;
use synod_paxos::LogTime;
use synod_proto::kv::effect::DEADLINE_MAX;
use synod_proto::kv::{Deadline, Effect, Ttl};

/// Redis adds the current Unix time in milliseconds to a duration, and refuses those that overflow.
const DURATION_MS_MAX: i64 = i64::MAX - (1 << 41);
/// The latest date in Unix milliseconds, about the year 37,000. Its deadline is below [`DEADLINE_MAX`].
pub const DATE_MS_MAX: u64 = (1 << 50) - 1;

pub(super) const CONDITIONS: [&str; 4] = ["NX", "XX", "GT", "LT"];

#[rustfmt::skip]
pub(crate) static COMMANDS: &[Spec] = &[
    spec("expire key seconds [NX|XX|GT|LT]", -3, WRITE, ONE_KEY, |cx, args| expire(cx, args, Ex, "expire"), "Sets the TTL in seconds"),
    spec("expireat key unix-seconds [NX|XX|GT|LT]", -3, WRITE, ONE_KEY, |cx, args| expire(cx, args, Exat, "expireat"), "Sets the expiry as a Unix time in seconds"),
    spec("expiretime key", 2, READ, ONE_KEY, |cx, args| show(cx, args, Exat), "Returns the expiry as a Unix time in seconds"),
    spec("persist key", 2, WRITE, ONE_KEY, |cx, args| remove_ttl(cx, &cx.key(&args[0])?).map(Reply::yes), "Removes the TTL"),
    spec("pexpire key ms [NX|XX|GT|LT]", -3, WRITE, ONE_KEY, |cx, args| expire(cx, args, Px, "pexpire"), "Sets the TTL in milliseconds"),
    spec("pexpireat key unix-ms [NX|XX|GT|LT]", -3, WRITE, ONE_KEY, |cx, args| expire(cx, args, Pxat, "pexpireat"), "Sets the expiry as a Unix time in milliseconds"),
    spec("pexpiretime key", 2, READ, ONE_KEY, |cx, args| show(cx, args, Pxat), "Returns the expiry as a Unix time in milliseconds"),
    spec("pttl key", 2, READ, ONE_KEY, |cx, args| show(cx, args, Px), "Returns the TTL in milliseconds"),
    spec("ttl key", 2, READ, ONE_KEY, |cx, args| show(cx, args, Ex), "Returns the TTL in seconds"),
];

/// How a number states a time, named after the options of SET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeUnit {
    /// Seconds from now.
    Ex,
    /// Milliseconds from now.
    Px,
    /// Unix time in seconds.
    Exat,
    /// Unix time in milliseconds.
    Pxat,
}

impl TimeUnit {
    pub(super) fn of_option(word: &[u8]) -> Option<TimeUnit> {
        let units = [("EX", Ex), ("PX", Px), ("EXAT", Exat), ("PXAT", Pxat)];
        units.into_iter().find_map(|(name, unit)| is(word, name).then_some(unit))
    }

    /// The time among the options of GETEX. The same option may be repeated, and the last one counts.
    pub(super) fn of_options(words: &[Bytes]) -> Option<(TimeUnit, &Bytes)> {
        let (pairs @ [.., [last, number]], []) = words.as_chunks::<2>() else {
            return None;
        };
        let unit = TimeUnit::of_option(last)?;
        let is_same = |[option, _]: &[Bytes; 2]| TimeUnit::of_option(option) == Some(unit);
        pairs.iter().all(is_same).then_some((unit, number))
    }

    /// The TTL of SET or GETEX, which must be positive. `command` is for the error.
    pub(super) fn positive(self, number: &[u8], command: &str) -> Result<Ttl, Error> {
        match integer(number)? {
            ..=0 => Err(Error::expire_time(command)),
            _ => self.ttl(number, command),
        }
    }

    /// The TTL of EXPIRE, which may be in the past. A date or duration is clamped to [`DATE_MS_MAX`].
    pub(super) fn ttl(self, number: &[u8], command: &str) -> Result<Ttl, Error> {
        let ms = integer(number)?.checked_mul(self.milliseconds() as i64);
        let ms = ms.filter(|ms| self.is_date() || *ms <= DURATION_MS_MAX);
        let ms = u64::try_from(ms.ok_or_else(|| Error::expire_time(command))?).unwrap_or(0);
        let ms = ms.min(DATE_MS_MAX);
        Ok(if self.is_date() || ms == 0 { Ttl::At(ms) } else { Ttl::After(ms) })
    }

    pub(super) fn is_date(self) -> bool {
        matches!(self, Exat | Pxat)
    }

    pub(super) fn milliseconds(self) -> u64 {
        if matches!(self, Ex | Exat) { 1000 } else { 1 }
    }

    /// The number of these units that is nearest to `ms`.
    pub(super) fn round(self, ms: u64) -> i64 {
        let rounded = ms.saturating_add(self.milliseconds() / 2) / self.milliseconds();
        i64::try_from(rounded).unwrap_or(i64::MAX)
    }
}

/// The deadline of a TTL. A date in the past gives the current log time.
pub(super) fn deadline(cx: &CommandContext<'_>, ttl: Ttl) -> Deadline {
    let left = match ttl {
        Ttl::Never => return Deadline::Never,
        Ttl::Keep => return Deadline::Keep,
        Ttl::After(ms) => ms,
        Ttl::At(unix_ms) => unix_ms.saturating_sub(cx.unix_ms()),
    };
    Deadline::At(LogTime(cx.now().0.saturating_add(left)).min(DEADLINE_MAX))
}

/// Sets the TTL of a key that exists. A time in the past deletes it.
pub(super) fn set_ttl(cx: &mut CommandContext<'_>, key: &Key, ttl: Ttl) -> Result<(), Error> {
    match deadline(cx, ttl) {
        Deadline::At(time) if time <= cx.now() => cx.delete(key),
        deadline => {
            cx.emit(Effect::SetDeadline { key, deadline })?;
            cx.notify(key, Event::Expire)
        }
    }
}

/// Returns whether the key had a TTL.
pub(super) fn remove_ttl(cx: &mut CommandContext<'_>, key: &Key) -> Result<bool, Error> {
    let expires = cx.get(key)?.is_some_and(|found| found.deadline.is_some());
    if expires {
        cx.emit(Effect::SetDeadline { key, deadline: Deadline::Never })?;
        cx.notify(key, Event::Persist)?;
    }
    Ok(expires)
}

fn expire(cx: &mut CommandContext<'_>, args: &[Bytes], unit: TimeUnit, command: &str) -> Result<Reply, Error> {
    let conditions = conditions(&args[2..])?;
    let ttl = unit.ttl(&args[1], command)?;

    let key = cx.key(&args[0])?;
    let (Deadline::At(new), Some(found)) = (deadline(cx, ttl), cx.get(&key)?) else {
        return Ok(Reply::yes(false));
    };
    if is_refused(conditions, found.deadline, new) {
        return Ok(Reply::yes(false));
    }

    if args.len() > 2 {
        // A TTL that is set under a condition (NX, XX, GT or LT) may belong to a lock, which the store must know.
        cx.mark_conditional();
    }
    set_ttl(cx, &key, ttl)?;
    Ok(Reply::yes(true))
}

/// Whether the given [`CONDITIONS`] refuse a new deadline. No TTL counts as one that ends after any other.
pub(super) fn is_refused([nx, xx, gt, lt]: [bool; 4], current: Option<LogTime>, new: LogTime) -> bool {
    match current {
        Some(current) => nx || gt && new <= current || lt && new >= current,
        None => xx || gt,
    }
}

/// Whether NX, XX, GT and LT are given.
fn conditions(options: &[Bytes]) -> Result<[bool; 4], Error> {
    let mut given = [false; 4];
    for option in options {
        let Some(place) = CONDITIONS.iter().position(|name| is(option, name)) else {
            return Err(Error::new(format!("ERR Unsupported option {}", String::from_utf8_lossy(option))));
        };
        given[place] = true;
    }

    match given {
        [true, xx, gt, lt] if xx || gt || lt => {
            Err(Error::new("ERR NX and XX, GT or LT options at the same time are not compatible"))
        }
        [_, _, true, true] => Err(Error::new("ERR GT and LT options at the same time are not compatible")),
        _ => Ok(given),
    }
}

fn show(cx: &mut CommandContext<'_>, args: &[Bytes], unit: TimeUnit) -> Result<Reply, Error> {
    let key = cx.key(&args[0])?;
    let deadline = match cx.get(&key)?.map(|found| found.deadline) {
        None => return Ok(Reply::Number(-2)),
        Some(None) => return Ok(Reply::Number(-1)),
        Some(Some(deadline)) => deadline,
    };
    let ms = deadline.0.saturating_sub(cx.now().0) + if unit.is_date() { cx.unix_ms() } else { 0 };
    Ok(Reply::Number(unit.round(ms)))
}
