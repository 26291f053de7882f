//! Writes the collections of an undo. Each key gets all of its elements in one revision, or none.
//!
//! A small collection takes one request, unless its key must have a certain version. Any other one is staged under a temporary
//! key, and then moved.

use super::journal::{Open, WriteState};
use super::writer::{CHANGED, MAY_BE_RESTORED, Stop, Writer};
use crate::collection_writes::entry::Entry;
use crate::collection_writes::large::{Outcome, Replacer};
use crate::collection_writes::loads::Loads;
use crate::collection_writes::requests::{as_plain_load, write};
use crate::data::undo::state::is_same_content;
use crate::data::undo::versions::{Versions, Wanted};
use std::{io, slice};
use synod_client::blocking::Error;
use synod_client::{Cause, End};
use synod_proto::kv::{Answer, Load};
use synod_proto::wire::{Code, RequestOp, Served};

fn entry_of(open: &Open) -> Entry {
    open.write.entry().expect("a delete goes into a transaction")
}

impl Writer<'_, '_> {
    /// The only request that a collection needs. `None`: it must be written alone.
    pub(super) fn load_request(&self, open: &Open) -> Option<RequestOp> {
        let overwrites = self.overwrites(&open.write);
        if open.was_sent || self.may_be_restored(open) || (open.write.version != 0 && !overwrites) {
            return None;
        }

        let entry = entry_of(open);
        let mut loads = Loads::of(&entry);
        let first = loads.next()?;
        loads.next().is_none().then(|| write(Load { if_absent: !overwrites, ..first }))
    }

    /// Notes the end of a [`Writer::load_request`].
    pub(super) fn on_load(&mut self, open: &Open, end: End) -> Result<(), Stop> {
        let done = match end {
            End::Done(Served::Done(done)) if entry_of(open).has_field_ttls() => as_plain_load(done),
            End::Done(Served::Done(done)) => Ok(done),
            end => Err(end),
        };

        let outcome = match done {
            Ok(done) if matches!(done.answer, Answer::Exists { .. }) => Outcome::Exists,
            Ok(done) => Outcome::Moved(done.revision),
            Err(end) => Outcome::Failed { end, is_incomplete: false },
        };
        self.on_outcome(open, outcome)
    }

    pub(super) fn write_collection_alone(&mut self, open: &Open) -> Result<(), Stop> {
        let may_be_restored = self.may_be_restored(open);
        if (open.was_sent || may_be_restored) && self.has_old_content(&entry_of(open))? {
            return Ok(self.journal.mark(slice::from_ref(open), |_| WriteState::Done)?);
        }
        if may_be_restored {
            return Ok(self.conflict(open, MAY_BE_RESTORED)?);
        }

        self.journal.mark(slice::from_ref(open), |_| WriteState::Sent)?;
        self.journal.sync()?;
        let version = (!self.overwrites(&open.write)).then_some(open.write.version);
        let replacer = match &mut self.replacer {
            Some(replacer) => replacer,
            None => self.replacer.insert(Replacer::new(self.context.global)?),
        };
        let outcome = replacer.write_whole(&entry_of(open), version).map_err(Error::Io)?;
        self.on_outcome(open, outcome)
    }

    fn has_old_content(&mut self, entry: &Entry) -> Result<bool, Error> {
        let mut present = Versions::default();
        let wanted = Wanted { key: entry.key.clone(), version: 0, total_max: u64::MAX, must_be_kept: false };
        present.read(&mut self.context.client, [wanted].into_iter(), self.run.clock, &self.context.memory)?;
        Ok(present.content(&entry.key, 0).is_some_and(|content| is_same_content(content, &entry.content)))
    }

    fn on_outcome(&mut self, open: &Open, outcome: Outcome) -> Result<(), Stop> {
        let one = slice::from_ref(open);
        let why = match outcome {
            Outcome::Moved(revision) => {
                self.tally.written += 1;
                self.tally.revisions.push(revision);
                return Ok(self.journal.mark(one, |_| WriteState::Done)?);
            }
            Outcome::Written => return Ok(self.leave(open, "its TTL has ended meanwhile")?),
            Outcome::Exists | Outcome::Interrupted => Ok(CHANGED.into()),
            Outcome::Failed { end: End::NotDone(failure), .. } => match failure.cause {
                Cause::Code(Code::Forbidden | Code::Refused | Code::NotSupported) => Ok(failure.detail),
                _ => Err(Error::NotDone(failure)),
            },
            Outcome::Failed { end: End::Unknown(failure), .. } => return Err(Error::Unknown(failure).into()),
            Outcome::Failed { .. } => return Err(Error::Io(io::Error::other("unexpected reply to a load")).into()),
        };
        self.unmark(one)?;
        Ok(self.conflict(open, &why?)?)
    }
}
