//! Writes the collections of an undo. Each key gets all of its elements in one revision, or none.
//!
//! A small collection whose key is absent takes one request, and several of those are in flight. Any other one is staged under
//! a temporary key, and then moved.

use super::plan::{Step, Verdict};
use super::state::Operation;
use super::writes::{CHANGED, Writer};
use crate::cli::Global;
use crate::cli::collection_writes::entry::Entry;
use crate::cli::collection_writes::large::{Outcome, Replacer};
use crate::cli::collection_writes::loads::Loads;
use crate::cli::collection_writes::requests::{as_plain_load, write};
use synod_client::blocking::{Error, Pipeline};
use synod_client::{Cause, End};
use synod_proto::kv::{Answer, Load};
use synod_proto::wire::{Code, Served};

/// The write of one collection.
#[derive(Clone, Copy)]
pub(super) struct Collection<'a> {
    step: &'a Step,
    entry: &'a Entry,
    /// The version that the key must still have; 0: it must be absent.
    version: u64,
}

impl Collection<'_> {
    pub(super) fn of(step: &Step) -> Option<Collection<'_>> {
        let Verdict::Write { operation: Operation::Load(entry), version } = &step.verdict else { return None };
        Some(Collection { step, entry, version: *version })
    }

    /// The only load that it needs. `None`: it must be staged.
    fn single_load(self) -> Option<Load> {
        let mut loads = Loads::of(self.entry);
        let first = loads.next()?;
        (self.version == 0 && loads.next().is_none()).then_some(Load { if_absent: true, ..first })
    }
}

/// Writes the collections until a request fails. A key that has changed since the plan, or that is refused for a reason of its
/// own, is skipped.
pub(super) fn write_all(global: &Global, writer: &mut Writer<'_>, collections: &[Collection<'_>]) -> Result<(), Error> {
    let mut staged = write_small(writer, collections)?;
    if staged.is_empty() {
        return Ok(());
    }

    // The source of a `RENAME` gets its elements back before the target loses them.
    staged.sort_by_key(|collection| collection.step.holds_collection);
    let mut replacer = Replacer::new(global).map_err(Error::Io)?;
    for Collection { step, entry, version } in staged {
        if writer.skip_if_stranded(step) {
            continue;
        }
        match replacer.write_whole(entry, version).map_err(Error::Io)? {
            Outcome::Moved(revision) => writer.count_collection(revision),
            Outcome::Written => writer.skip_collection(step, "its TTL has ended meanwhile"),
            Outcome::Exists | Outcome::Interrupted => writer.skip_collection(step, CHANGED),
            // Smaller keys may still fit.
            Outcome::Failed { end: End::NotDone(failure), .. } if failure.cause == Cause::Code(Code::NoSpace) => {
                writer.skip_collection(step, &failure.detail);
            }
            Outcome::Failed { end, .. } => skip_or_stop(writer, step, end)?,
        }
    }
    Ok(())
}

/// Writes the collections that take one request, and returns the others.
fn write_small<'a>(writer: &mut Writer<'_>, collections: &[Collection<'a>]) -> Result<Vec<Collection<'a>>, Error> {
    let mut pipeline = Pipeline::<Collection<'_>>::new(writer.client);
    let mut collections = collections.iter();
    let mut staged = Vec::new();
    let mut failure = None;

    loop {
        while failure.is_none()
            && pipeline.has_space()
            && let Some(collection) = collections.next()
        {
            match collection.single_load() {
                Some(load) => pipeline.submit(writer.client, write(load), *collection),
                None => staged.push(*collection),
            }
        }

        let Some(ended) = pipeline.wait(writer.client).map_err(Error::Io)? else {
            return failure.map_or(Ok(staged), Err);
        };
        writer.tally.unknown.extend(ended.write);
        if let Err(error) = on_end(writer, ended.tag, ended.end)
            // An unknown outcome matters more than a refusal.
            && (failure.is_none() || error.is_maybe_done())
        {
            failure = Some(error);
        }
    }
}

fn on_end(writer: &mut Writer<'_>, collection: Collection<'_>, end: End) -> Result<(), Error> {
    let Collection { step, entry, .. } = collection;
    let done = match end {
        End::Done(Served::Done(done)) if entry.has_field_ttls() => as_plain_load(done),
        End::Done(Served::Done(done)) => Ok(done),
        end => Err(end),
    };

    match done {
        Ok(done) if matches!(done.answer, Answer::Exists { .. }) => writer.skip_collection(step, CHANGED),
        Ok(done) => writer.count_collection(done.revision),
        Err(end) => return skip_or_stop(writer, step, end),
    }
    Ok(())
}

fn skip_or_stop(writer: &mut Writer<'_>, step: &Step, end: End) -> Result<(), Error> {
    match end {
        End::NotDone(failure)
            if matches!(failure.cause, Cause::Code(Code::Forbidden | Code::Refused | Code::NotSupported)) =>
        {
            writer.skip_collection(step, &failure.detail);
            Ok(())
        }
        End::NotDone(failure) => Err(Error::NotDone(failure)),
        End::Unknown(failure) => Err(Error::Unknown(failure)),
        End::Done(_) => Err(Error::Io(std::io::Error::other("unexpected reply to a load"))),
    }
}
