//! Operations that take several requests.

use std::io;
use synod_client::blocking::Client;
use synod_client::{End, Failure};
use synod_proto::kv::Answer;
use synod_proto::wire::{RequestOp, Served};

/// Runs an operation. For a read of several keys, it fetches all pages and returns them as one.
pub(super) fn run_pages(client: &mut Client, mut op: RequestOp) -> io::Result<End> {
    let mut entries = Vec::new();
    loop {
        let mut end = client.run(op.clone())?;
        let End::Done(Served::Done(done) | Served::StaleDone { done, .. }) = &mut end else {
            return Ok(end);
        };
        let Answer::Page(page) = &mut done.answer else {
            return Ok(end);
        };

        let next = match &op {
            RequestOp::Query(query) => query.after(page).map(RequestOp::Query),
            RequestOp::QueryStale { query, at_least } => {
                query.after(page).map(|query| RequestOp::QueryStale { query, at_least: *at_least })
            }
            _ => None,
        };

        entries.append(&mut page.entries);
        let Some(next) = next else {
            page.count = entries.len() as u64;
            page.next = None;
            page.entries = entries;
            return Ok(end);
        };
        op = next;
    }
}

/// Passes the operations of a task to the cluster, and their answers to `receive`, until `next` has no more.
pub(super) fn run_all<T>(
    client: &mut Client,
    task: &mut T,
    next: impl Fn(&T) -> Option<RequestOp>,
    mut receive: impl FnMut(&mut T, Served) -> io::Result<Result<(), Failure>>,
) -> io::Result<Result<(), End>> {
    while let Some(op) = next(task) {
        let is_write = op.write().is_some();
        match client.run(op)? {
            End::Done(served) => {
                if let Err(failure) = receive(task, served)? {
                    return Ok(Err(if is_write { End::Unknown(failure) } else { End::NotDone(failure) }));
                }
            }
            end => return Ok(Err(end)),
        }
    }
    Ok(Ok(()))
}
