//! Writes the steps of a sync, in as few conditional transactions as possible.

use super::moves;
use super::plan::{Step, Verdict};
use crate::cli::{CliError, CliResult};
use bytes::Bytes;
use std::collections::{BTreeSet, VecDeque};
use synod_client::Cause;
use synod_client::blocking::{Client, Error};
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::kv::txn::ACTIONS_MAX;
use synod_proto::kv::{Action, Condition, Test, Txn};
use synod_proto::wire::Code;

/// What has certainly been written.
#[derive(Default)]
pub(super) struct Written {
    pub(super) keys: usize,
    pub(super) revisions: Vec<u64>,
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

/// Writes all steps. Returns false if it has stopped because a key has changed since it was read.
pub(super) fn write(client: &mut Client, writes: &[&Step], written: &mut Written) -> Result<bool, Error> {
    let mut groups = VecDeque::from_iter(writes.iter().map(|step| vec![*step]));
    let is_split = check_size(writes).is_err();
    if is_split {
        // A renamed file gets its new key before it loses the old one.
        groups.make_contiguous().sort_by_key(|group| group[0].verdict == Verdict::Delete);
    }

    let mut may_free_first = is_split && growth_bytes(writes) < 0;
    while !groups.is_empty() {
        let count = fitting_groups(&groups);
        let batch = Vec::from_iter(groups.range(..count).flatten().copied());
        match client.txn(transaction(&batch)) {
            Ok(done) if done.held => {
                groups.drain(..count);
                written.keys += batch.len();
                written.revisions.push(done.revision);
            }
            Ok(_) => return Ok(false),
            Err(Error::NotDone(failure)) if may_free_first && failure.cause == Cause::Code(Code::NoSpace) => {
                // The sync shrinks the data overall, so it may fit if the writes that free space come first.
                let left = groups.iter().flatten().map(|step| &step.key).collect();
                groups = freeing_first(writes, &left);
                may_free_first = false;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(true)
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

/// How many of the first groups fit into one revision. Any single group does, because it has at most one file.
fn fitting_groups(groups: &VecDeque<Vec<&Step>>) -> usize {
    let mut keys = 0;
    let mut bytes = 0;
    let fitting = groups.iter().take_while(|group| {
        keys += group.len();
        bytes += group.iter().map(|step| step.new.len()).sum::<usize>();
        fits_one_revision(keys, bytes)
    });
    fitting.count()
}

fn fits_one_revision(keys: usize, bytes: usize) -> bool {
    keys <= ACTIONS_MAX && bytes <= VALUE_BYTES_MAX
}

/// The writes, on the condition that none of their keys has changed. A new TTL or lease also changes a key's version.
fn transaction(batch: &[&Step]) -> Txn {
    let mut txn = Txn::default();
    for step in batch {
        txn.conditions.push(Condition { key: step.key.clone(), test: Test::of_version(step.version) });
        txn.then.push(if step.verdict == Verdict::Delete {
            Action::del(step.key.clone())
        } else {
            Action::put(step.key.clone(), step.new.clone())
        });
    }
    txn
}
