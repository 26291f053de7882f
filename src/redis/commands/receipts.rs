//! Receipts: copies of popped elements, which return to their lists unless the worker's node confirms the delivery.
//!
//! Each database keeps its receipts in the hash [`KEY`], so they need no format of their own. Listings, counts and
//! keyspace notifications leave it out, because no client has created it. It has these fields:
//!
//! | field | value |
//! |---|---|
//! | `ID` | `DUE END LIST`: the Unix time in milliseconds, `left` or `right`, and the name of the list |
//! | `ID+` | the element |
//! | `ID>` | the list to which the element was moved, if it was |
//!
//! A program asks for a receipt with a [`ReceiptRequest`].
//!
//! Not here: when a receipt is confirmed (`synod-redis-front`).

use super::common::End;
use super::{hashes, lists};
use crate::context::CommandContext;
use crate::database;
use crate::error::Error;
use crate::program::{Body, ReceiptRequest};
use crate::reply::Reply;
use crate::spec::{NO_KEY, Spec, WRITE, spec};
use bytes::Bytes;
use synod_engine::program::{Value, View};

/// The name of the hash in each database.
pub const KEY: Bytes = Bytes::from_static(b"__popped__");

/// Returns the element of an overdue receipt to its list, and replies whether it has. No client or script can name it.
pub(crate) static REQUEUE: Spec = spec("synod.requeue", 2, WRITE, NO_KEY, requeue, "");

/// Whether a name within a database is that of the hash.
#[inline]
pub fn is_key(name: &[u8]) -> bool {
    name == KEY
}

/// The id of a receipt. `run` differs for every start of a node.
pub fn id(run: u64, number: u64) -> String {
    format!("{run:016x}{number:016x}")
}

/// The command that deletes receipts.
pub fn confirmation(ids: impl Iterator<Item = String>) -> Body {
    let fields = ids.flat_map(|id| fields(id.as_bytes()));
    Body::Command(["HDEL".into(), KEY].into_iter().chain(fields).collect())
}

/// A `REQUEUE` for each overdue receipt of a database. A node's last pop comes first, which restores their order.
pub fn overdue(view: &mut dyn View, db: u8) -> Vec<Body> {
    let unix_ms = view.unix_ms();
    let found = view.get(&database::stored_key(db, &KEY)).ok().flatten();
    let Some(Value::Collection { elements, .. }) = found.map(|found| found.value) else { return Vec::new() };
    let due = elements
        .iter()
        .rev()
        .filter(|(id, head)| id.len() == ReceiptRequest::ID_BYTES && source(head, unix_ms).is_some());
    let commands = due.map(|(id, _)| vec![REQUEUE.name.into(), Bytes::copy_from_slice(id)]);
    commands.map(|words| Body::Transaction { watched: Vec::new(), commands: vec![words] }).collect()
}

/// Stores the receipt of a pop, if the program asks for one. The worker needs no right for that.
pub(super) fn issue(
    cx: &mut CommandContext<'_>,
    list: &[u8],
    end: End,
    element: &Bytes,
    target: Option<&Bytes>,
) -> Result<(), Error> {
    let requested = |list: &[u8]| cx.program().receipt_requests().find(|request| request.list == list);
    let Some(ReceiptRequest { id, due_after_ms, .. }) = requested(list) else { return Ok(()) };
    if target.is_some_and(|target| requested(target).is_none()) {
        return Ok(());
    }

    let head = format!("{} {} ", cx.unix_ms().saturating_add(due_after_ms), lists::ENDS[end as usize]);
    let [head_field, element_field, target_field] = fields(id);
    let mut args = vec![KEY, head_field, [head.as_bytes(), list].concat().into(), element_field, element.clone()];
    if let Some(target) = target {
        args.extend([target_field, target.clone()]);
    }

    cx.with_all_rights(|cx| hashes::set(cx, &args, "hset")).map(drop)
}

/// Returns the element of an overdue receipt to its list, and deletes the receipt. Replies with 1 if the element has
/// returned, and with 0 if the receipt is gone or not yet due, or the job needs no return.
fn requeue(cx: &mut CommandContext<'_>, args: &[Bytes]) -> Result<Reply, Error> {
    let receipts = hashes::Hash::open(cx, &KEY)?.elements;
    let fields = fields(&args[0]);
    let [head, element, target] = fields.each_ref().map(|field| receipts.get(field).map(Bytes::copy_from_slice));
    drop(receipts);
    let Some((end, list)) = head.as_ref().and_then(|head| source(head, cx.unix_ms())) else {
        return Ok(Reply::yes(false));
    };

    // If a step below fails, the whole command is undone, and the receipt stays.
    hashes::hdel(cx, &[&[KEY][..], &fields].concat())?;
    let Some(element) = element else { return Ok(Reply::yes(false)) };

    // A job that was moved to another list is taken back from there. If it is gone, the worker has acknowledged it by
    // removing it, and it must not return.
    if let Some(target) = target
        && lists::lrem(cx, &[target, "1".into(), element.clone()])? == Reply::count(0)
    {
        return Ok(Reply::yes(false));
    }

    lists::push(cx, &[Bytes::copy_from_slice(list), element], end)?;
    Ok(Reply::yes(true))
}

fn fields(id: &[u8]) -> [Bytes; 3] {
    ["", "+", ">"].map(|suffix| [id, suffix.as_bytes()].concat().into())
}

/// The end and the list in a receipt's first field. `None`: it is not due yet, or is no receipt.
fn source(head: &[u8], unix_ms: u64) -> Option<(End, &[u8])> {
    let mut words = head.splitn(3, |byte| *byte == b' ');
    str::from_utf8(words.next()?).ok()?.parse::<u64>().ok().filter(|due| *due <= unix_ms)?;
    Some((End::parse(words.next()?, lists::ENDS).ok()?, words.next()?))
}
