//! Writes the steps of a sync in one conditional transaction, or else in several whose size suits the link.

use super::moves;
use super::plan::{Step, Verdict};
use crate::data::settling::SettlingPipeline;
use crate::data::undo::Trail;
use crate::{CliError, CliResult};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};
use std::io;
use synod_client::Cause;
use synod_client::blocking::{Client, Error};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, Condition, Op, Test, Txn};
use synod_proto::wire::{Code, RequestOp};

/// A revision may always hold this many bytes, so that a folder of small files is split by their number alone.
const SPLIT_BYTES_MIN: usize = 96 << 10;

/// What has been written.
pub(super) struct Written<'a> {
    pub(super) keys: usize,
    pub(super) trail: Trail<'a>,
}

/// Which transactions may be in flight together.
#[derive(Clone, Copy)]
enum Order {
    /// Any, but a delete waits for the puts of earlier transactions.
    PutsFirst,
    /// None, and each is as large as a revision can be.
    OneByOne,
}

/// Why a transaction is not known to be written.
pub(super) enum Stop {
    /// A signal has arrived before it began.
    Interrupted,
    /// One of its keys has changed since it was read.
    Changed,
    Failed(Error),
}

impl Stop {
    /// Of several reasons, the most severe one is reported.
    fn severity(&self) -> u8 {
        match self {
            Stop::Interrupted => 0,
            Stop::Failed(error) if is_no_space(error) => 0,
            Stop::Changed | Stop::Failed(Error::NotDone(_)) => 1,
            Stop::Failed(_) => 2,
        }
    }
}

/// Refuses writes that do not fit into one revision.
pub(super) fn check_size(writes: &[&Step]) -> CliResult<()> {
    let bytes: usize = writes.iter().map(|step| step.new.len()).sum();
    if fits_one_revision(writes.len(), bytes) {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "this change of {} keys and {bytes} bytes is too large for one revision, which holds {ACTIONS_MAX} keys and {} MiB. \
         Add --split to write it in several, if readers may see a part of it",
        writes.len(),
        VALUE_BYTES_MAX >> 20
    )))
}

/// The keys whose change by another writer would not have stopped [`write()`]: the equal keys that have got no condition, and
/// the written keys if it has taken several `revisions`.
pub(super) fn unguarded<'a>(writes: &[&'a Step], equal: &'a [Condition], revisions: usize) -> Vec<&'a Bytes> {
    let guarded = if check_size(writes).is_ok() { ACTIONS_MAX - writes.len() } else { 0 };
    let puts = writes.iter().filter(|step| revisions > 1 && step.verdict != Verdict::Delete);
    equal.iter().skip(guarded).map(|condition| &condition.key).chain(puts.map(|step| &step.key)).collect()
}

/// Writes all steps. Returns the reason if it has stopped before the last one. `equal`: conditions on the keys that need no
/// write, which a change of one revision also requires.
pub(super) fn write(
    client: &mut Client,
    writes: &[&Step],
    equal: &[Condition],
    written: &mut Written<'_>,
) -> io::Result<Option<Stop>> {
    let mut groups = VecDeque::from_iter(writes.iter().map(|step| vec![*step]));
    let is_split = check_size(writes).is_err();
    let mut order = Order::OneByOne;
    if is_split {
        // A renamed file gets its new key before it loses the old one.
        groups.make_contiguous().sort_by_key(|group| group[0].verdict == Verdict::Delete);
        order = Order::PutsFirst;
    }

    let equal: &[Condition] = if is_split { &[] } else { equal };
    let stop = write_groups(client, &mut groups, order, equal, written)?;
    let is_full = matches!(&stop, Some(Stop::Failed(error)) if is_no_space(error));
    if is_full && is_split && growth_bytes(writes) < 0 {
        // The sync shrinks the data overall, so it may fit if the writes that free space come first.
        let left = groups.iter().flatten().map(|step| &step.key).collect();
        return write_groups(client, &mut freeing_first(writes, &left), Order::OneByOne, equal, written);
    }
    Ok(stop)
}

/// Writes groups until a transaction fails, and leaves those that are not written in `groups`.
fn write_groups(
    client: &mut Client,
    groups: &mut VecDeque<Vec<&Step>>,
    order: Order,
    equal: &[Condition],
    written: &mut Written<'_>,
) -> io::Result<Option<Stop>> {
    let is_delete = |step: &&Step| step.verdict == Verdict::Delete;
    let mut pipeline = SettlingPipeline::<Vec<&Step>>::new(client);
    let mut stop = None::<Stop>;

    loop {
        while stop.is_none() && !written.trail.is_interrupted() && !groups.is_empty() && pipeline.has_space() {
            let bytes_max = match order {
                Order::PutsFirst => pipeline.write_bytes_max().max(SPLIT_BYTES_MIN),
                Order::OneByOne => VALUE_BYTES_MAX,
            };
            let count = fitting_groups(groups, bytes_max);
            let batch = Vec::from_iter(groups.range(..count).flatten().copied());
            let must_wait = match order {
                Order::PutsFirst => batch.iter().any(is_delete) && !pipeline.tags().flatten().all(is_delete),
                Order::OneByOne => !pipeline.is_empty(),
            };
            if must_wait {
                break;
            }
            groups.drain(..count);
            pipeline.submit(client, RequestOp::Write(Op::Txn(Box::new(transaction(&batch, equal)))), batch);
        }

        let Some(ended) = pipeline.wait(client)? else {
            if stop.is_none() && !groups.is_empty() {
                stop = Some(Stop::Interrupted);
            }
            return Ok(stop);
        };
        written.trail.add_if_unknown(&ended);
        let (batch, result) = ended.into_txn();
        let reason = match result {
            Ok(done) if done.held => {
                written.keys += batch.len();
                written.trail.add_revision(done.revision);
                continue;
            }
            Ok(_) => Stop::Changed,
            Err(error) => Stop::Failed(error),
        };

        groups.push_front(batch);
        if stop.as_ref().is_none_or(|earlier| reason.severity() > earlier.severity()) {
            stop = Some(reason);
        }
    }
}

fn is_no_space(error: &Error) -> bool {
    matches!(error, Error::NotDone(failure) if failure.cause == Cause::Code(Code::NoSpace))
}

/// The writes of the keys that are `left`, beginning with those that free the most. Both keys of a renamed file are in one group.
fn freeing_first<'a>(writes: &[&'a Step], left: &BTreeSet<&Bytes>) -> VecDeque<Vec<&'a Step>> {
    let mut groups = moves::groups(writes);
    for group in &mut groups {
        group.retain(|step| left.contains(&step.key));
    }
    groups.retain(|group| !group.is_empty());
    groups.sort_by_key(|group| growth_bytes(group));
    groups.into()
}

fn growth_bytes(steps: &[&Step]) -> i64 {
    steps.iter().map(|step| step.growth_bytes()).sum()
}

/// How many of the first groups fit into one revision with `bytes_max` of values. The first is always taken: it has at most
/// one file, so a revision holds it.
fn fitting_groups(groups: &VecDeque<Vec<&Step>>, bytes_max: usize) -> usize {
    let mut keys = 0;
    let mut bytes = 0;
    let fitting = groups.iter().take_while(|group| {
        keys += group.len();
        bytes += group.iter().map(|step| step.new.len()).sum::<usize>();
        fits_one_revision(keys, bytes) && bytes <= bytes_max
    });
    fitting.count().max(1)
}

fn fits_one_revision(keys: usize, bytes: usize) -> bool {
    keys <= ACTIONS_MAX && bytes <= VALUE_BYTES_MAX
}

/// The writes, on the condition that none of their keys has changed. A new TTL or lease also changes a key's version.
/// As many of the `equal` conditions as fit are added, so that an overlapping sync cannot change the rest of the folder.
fn transaction(batch: &[&Step], equal: &[Condition]) -> Txn {
    let mut txn = Txn::default();
    for step in batch {
        txn.conditions.push(Condition { key: step.key.clone(), test: Test::of_version(step.version) });
        txn.then.push(if step.verdict == Verdict::Delete {
            Action::del(step.key.clone())
        } else {
            Action::put(step.key.clone(), step.new.clone())
        });
    }

    txn.conditions.extend(equal.iter().take(ACTIONS_MAX - batch.len()).cloned());
    txn
}
