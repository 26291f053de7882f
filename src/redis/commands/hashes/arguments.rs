//! The arguments of the hash commands that have the word FIELDS. Redis words their errors in three different ways.

use crate::commands::common::at_least;
use crate::commands::expiry::{self, TimeUnit};
use crate::context::CommandContext;
use crate::error::{self, Error};
use crate::number;
use crate::spec::is;
use bytes::Bytes;
use synod_proto::kv::{Deadline, Ttl};

/// The latest date of a field in Unix milliseconds, as in Redis.
pub(super) const DATE_MS_MAX: u64 = (1 << 46) - 1;

const NO_FIELDS: Error = error::fixed("ERR missing FIELDS argument");
const REPEATED_FIELDS: Error = error::fixed("ERR FIELDS keyword specified multiple times");

/// Reads `FIELDS count field...`.
pub(super) fn only_fields(args: &[Bytes]) -> Result<&[Bytes], Error> {
    if !is(&args[0], "FIELDS") {
        Err(error::fixed("ERR Mandatory argument FIELDS is missing or not at the right position"))
    } else if at_least(&args[1], 1, "Number of fields must be a positive integer")? != args.len() - 2 {
        Err(error::fixed("ERR The `numfields` parameter must match the number of arguments"))
    } else {
        Ok(&args[2..])
    }
}

/// The deadline for a number in this unit. A date in the past gives the current log time.
pub(super) fn deadline(cx: &CommandContext<'_>, unit: TimeUnit, word: &[u8], command: &str) -> Result<Deadline, Error> {
    let Ok(number) = u64::try_from(number::integer(word)?) else {
        return Err(error::fixed("ERR invalid expire time, must be >= 0"));
    };
    let date = number.saturating_mul(unit.milliseconds()).saturating_add(if unit.is_date() { 0 } else { cx.unix_ms() });
    if date > DATE_MS_MAX {
        Err(Error::expire_time(command))
    } else {
        Ok(expiry::deadline(cx, Ttl::At(date)))
    }
}

/// The words after the time of HEXPIRE: its fields, and whether NX, XX, GT and LT are given.
pub(super) fn of_hexpire(mut args: &[Bytes]) -> Result<(&[Bytes], [bool; 4]), Error> {
    let mut fields = None;
    let mut conditions = [false; 4];
    while let Some(word) = args.split_off_first() {
        if let Some(place) = expiry::CONDITIONS.iter().position(|name| is(word, name)) {
            conditions[place] = true;
        } else if !is(word, "FIELDS") {
            return Err(unknown(word));
        } else if fields.is_some() {
            return Err(REPEATED_FIELDS);
        } else if args.len() < 2 {
            return Err(error::fixed("ERR FIELDS requires at least numfields and one field argument"));
        } else {
            fields = Some(take_counted(&mut args, 1, "Parameter `numFields` should be greater than 0")?);
        }
    }

    let fields = fields.ok_or(NO_FIELDS)?;
    if conditions.iter().filter(|is_given| **is_given).count() > 1 {
        return Err(error::fixed("ERR Multiple condition flags specified"));
    }
    Ok((fields, conditions))
}

/// The words after the key of HGETEX and HSETEX.
#[derive(Default)]
pub(super) struct Options<'a> {
    /// The fields, for HSETEX each followed by its value.
    pub(super) words: &'a [Bytes],
    pub(super) deadline: Option<Deadline>,
    /// FXX or FNX: whether all fields must be present, or all absent.
    pub(super) if_present: Option<bool>,
}

impl<'a> Options<'a> {
    /// Parses the words after the key of HSETEX or HGETEX. `command` says which: only HSETEX has values, FXX and FNX.
    pub(super) fn parse(cx: &CommandContext<'_>, mut args: &'a [Bytes], command: &str) -> Result<Options<'a>, Error> {
        let has_values = command == "hsetex";
        let (flag, of_flag) = if has_values {
            ("KEEPTTL", Deadline::Keep)
        } else {
            ("PERSIST", Deadline::Never)
        };
        let only_one = |names: &str| Error::new(format!("ERR Only one of {names} arguments can be specified"));

        let mut options = Options::default();
        while let Some(word) = args.split_off_first() {
            let unit = TimeUnit::of_option(word);
            if unit.is_some() || is(word, flag) {
                if options.deadline.replace(of_flag).is_some() {
                    return Err(only_one(&format!("EX, PX, EXAT, PXAT or {flag}")));
                }
                if let Some(unit) = unit {
                    let time = args.split_off_first().ok_or(error::fixed("ERR missing expire time"))?;
                    options.deadline = Some(deadline(cx, unit, time, command)?);
                }
            } else if has_values && (is(word, "FXX") || is(word, "FNX")) {
                if options.if_present.replace(is(word, "FXX")).is_some() {
                    return Err(only_one("FXX or FNX"));
                }
            } else if !is(word, "FIELDS") {
                return Err(unknown(word));
            } else if !options.words.is_empty() {
                return Err(REPEATED_FIELDS);
            } else if args.is_empty() {
                return Err(Error::arity(command));
            } else {
                options.words = take_counted(&mut args, 1 + usize::from(has_values), "invalid number of fields")?;
            }
        }

        if options.words.is_empty() {
            return Err(NO_FIELDS);
        }
        Ok(options)
    }
}

/// Takes a count, and that many groups of `width` words. `invalid` is the error for a wrong count.
fn take_counted<'a>(args: &mut &'a [Bytes], width: usize, invalid: &str) -> Result<&'a [Bytes], Error> {
    let count = number::parse(&args[0]).filter(|count| (1..=i32::MAX.into()).contains(count));
    let count = count.ok_or_else(|| Error::new(format!("ERR {invalid}")))? as usize;
    *args = &args[1..];
    args.split_off(..count.saturating_mul(width)).ok_or(error::fixed("ERR wrong number of arguments"))
}

fn unknown(word: &[u8]) -> Error {
    Error::new(format!("ERR unknown argument: {}", String::from_utf8_lossy(&word[..word.len().min(128)])))
}
