//! The commands that set and show the TTLs of fields.

use super::arguments::{self, Options, only_fields};
use super::edit::Edit;
use super::hash::Hash;
use crate::commands::expiry::TimeUnit::{self, Ex, Exat, Px, Pxat};
use crate::commands::expiry::is_refused;
use crate::context::{CommandContext, LOOKUP_STEPS};
use crate::error::Error;
use crate::event::Event;
use crate::items::Items;
use crate::reply::Reply;
use crate::spec::{DENY_OOM, ONE_KEY, READ, Run, Spec, WRITE, spec};
use bytes::Bytes;
use synod_proto::kv::Deadline;

/// The replies for a field that is absent, and for one without a TTL.
const ABSENT: i64 = -2;
const NO_TTL: i64 = -1;

#[rustfmt::skip]
pub(in crate::commands) static COMMANDS: &[Spec] = &[
    row("hexpire key seconds [NX|XX|GT|LT] FIELDS field-count field...", -6, WRITE, |cx, args| expire(cx, args, Ex, "hexpire"), "Sets the TTL of fields in seconds"),
    row("hexpireat key unix-seconds [NX|XX|GT|LT] FIELDS field-count field...", -6, WRITE, |cx, args| expire(cx, args, Exat, "hexpireat"), "Sets the expiry of fields as a Unix time in seconds"),
    row("hexpiretime key FIELDS field-count field...", -5, READ, |cx, args| show(cx, args, Exat), "Returns the expiry of fields as a Unix time in seconds"),
    row("hgetdel key FIELDS field-count field...", -5, WRITE, hgetdel, "Returns the values of fields, and removes them"),
    row("hgetex key [EX seconds|PX ms|EXAT unix-seconds|PXAT unix-ms|PERSIST] FIELDS field-count field...", -5, WRITE, hgetex, "Returns the values of fields, and changes their TTL"),
    row("hpersist key FIELDS field-count field...", -5, WRITE, hpersist, "Removes the TTL of fields"),
    row("hpexpire key ms [NX|XX|GT|LT] FIELDS field-count field...", -6, WRITE, |cx, args| expire(cx, args, Px, "hpexpire"), "Sets the TTL of fields in milliseconds"),
    row("hpexpireat key unix-ms [NX|XX|GT|LT] FIELDS field-count field...", -6, WRITE, |cx, args| expire(cx, args, Pxat, "hpexpireat"), "Sets the expiry of fields as a Unix time in milliseconds"),
    row("hpexpiretime key FIELDS field-count field...", -5, READ, |cx, args| show(cx, args, Pxat), "Returns the expiry of fields as a Unix time in milliseconds"),
    row("hpttl key FIELDS field-count field...", -5, READ, |cx, args| show(cx, args, Px), "Returns the TTL of fields in milliseconds"),
    row("hsetex key [FNX|FXX] [EX seconds|PX ms|EXAT unix-seconds|PXAT unix-ms|KEEPTTL] FIELDS field-count (field value)...", -6, WRITE | DENY_OOM, hsetex, "Sets fields with a TTL"),
    row("httl key FIELDS field-count field...", -5, READ, |cx, args| show(cx, args, Ex), "Returns the TTL of fields in seconds"),
];

const fn row(usage: &'static str, arity: i8, flags: u8, run: Run, summary: &'static str) -> Spec {
    spec(usage, arity, flags, ONE_KEY, run, summary)
}

fn expire(cx: &mut CommandContext<'_>, args: &[Bytes], unit: TimeUnit, command: &str) -> Result<Reply, Error> {
    let edit = Edit::open(cx, &args[0])?;
    let deadline = arguments::deadline(cx, unit, &args[1], command)?;
    let (names, conditions) = arguments::of_hexpire(&args[2..])?;
    if conditions.contains(&true) {
        cx.mark_conditional();
    }
    set_deadlines(cx, edit, names, deadline, conditions)
}

fn hpersist(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let edit = Edit::open(cx, &args[0])?;
    set_deadlines(cx, edit, only_fields(&args[1..])?, Deadline::Never, [false; 4])
}

/// Gives the named fields a deadline, or removes their TTLs. The reply has a code for each field: -2 if it is absent,
/// -1 if it has no TTL to remove, 0 if a condition refuses the change, 1 if its TTL has changed, and 2 if the field was
/// deleted because the deadline has passed. `conditions` are NX, XX, GT and LT.
fn set_deadlines<'a>(
    cx: &mut CommandContext<'_>,
    mut edit: Edit<'a>,
    names: &'a [Bytes],
    deadline: Deadline,
    conditions: [bool; 4],
) -> Result<Reply, Error> {
    let mut items = Items::new(cx);
    let mut event = None;
    for name in names {
        let field = edit.field(cx, name)?;
        let code = if !field.is_present {
            ABSENT
        } else if matches!(deadline, Deadline::At(new) if is_refused(conditions, field.deadline, new)) {
            0
        } else if let Some(change) = field.expire(deadline, cx.now()) {
            event = Some(change);
            if field.is_present { 1 } else { 2 }
        } else {
            NO_TTL
        };
        items.push(&Reply::Number(code));
    }

    edit.commit(cx, &[event])?;
    Ok(items.into_array())
}

/// Runs HTTL or one of its variants: replies for each field with its remaining time, or with the date at which it
/// expires.
fn show(cx: &mut CommandContext<'_>, args: &[Bytes], unit: TimeUnit) -> Result<Reply, Error> {
    let hash = Hash::open(cx, &args[0])?;

    let mut items = Items::new(cx);
    for name in only_fields(&args[1..])? {
        cx.spend(LOOKUP_STEPS)?; // on top of the search: for the long subkey, and the number in the reply
        let shown = match hash.deadline(cx, name)? {
            None => hash.get(cx, name)?.map_or(ABSENT, |_| NO_TTL),
            Some(deadline) if cx.is_due(deadline)? => ABSENT,
            Some(deadline) => {
                let left_ms = deadline.0.saturating_sub(cx.now().0).max(1);
                if unit.is_date() {
                    // Two clocks make a date, so it can be slightly too late. Rounding up would turn that into a second.
                    unit.round(cx.unix_ms().saturating_add(left_ms))
                } else {
                    left_ms.div_ceil(unit.milliseconds()) as i64
                }
            }
        };
        items.push(&Reply::Number(shown));
    }
    Ok(items.into_array())
}

fn hgetex(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let edit = Edit::open(cx, &args[0])?;
    let options = Options::parse(cx, &args[1..], "hgetex")?;
    get_and_expire(cx, edit, options.words, options.deadline.unwrap_or(Deadline::Keep))
}

fn hgetdel(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let edit = Edit::open(cx, &args[0])?;
    get_and_expire(cx, edit, only_fields(&args[1..])?, Deadline::At(cx.now()))
}

fn get_and_expire<'a>(
    cx: &mut CommandContext<'_>,
    mut edit: Edit<'a>,
    names: &'a [Bytes],
    deadline: Deadline,
) -> Result<Reply, Error> {
    let mut items = Items::new(cx);
    let mut event = None;
    for name in names {
        match edit.stored_value(cx, name)? {
            Some(value) => items.bulk(cx, value)?,
            None => items.push(&Reply::Null),
        }
        event = edit.field(cx, name)?.expire(deadline, cx.now()).or(event);
    }

    edit.commit(cx, &[event])?;
    Ok(items.into_array())
}

fn hsetex(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let options = Options::parse(cx, &args[1..], "hsetex")?;
    let (pairs, _) = options.words.as_chunks();

    let mut edit = Edit::open(cx, &args[0])?;
    if let Some(wanted) = options.if_present {
        for [name, _] in pairs {
            if edit.field(cx, name)?.is_present != wanted {
                return Ok(Reply::yes(false));
            }
        }
        cx.mark_conditional();
    }

    set_pairs(cx, edit, pairs, options.deadline.unwrap_or(Deadline::Never))?;
    Ok(Reply::yes(true))
}

/// Sets fields with their deadline. Returns the number of new fields.
pub(super) fn set_pairs<'a>(
    cx: &mut CommandContext<'_>,
    mut edit: Edit<'a>,
    pairs: &'a [[Bytes; 2]],
    deadline: Deadline,
) -> Result<usize, Error> {
    let mut added = 0;
    let mut of_deadline = None;
    for [name, value] in pairs {
        let field = edit.field(cx, name)?;
        added += usize::from(!field.is_present);
        field.set(value);
        of_deadline = field.expire(deadline, cx.now()).filter(|event| *event != Event::Hpersist);
    }

    edit.commit(cx, &[Some(Event::Hset), of_deadline])?;
    Ok(added)
}
