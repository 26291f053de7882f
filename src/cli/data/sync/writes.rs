//! Writes the steps of a sync, in as few conditional transactions as possible.

use super::plan::{Step, Verdict};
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
pub(super) fn check_size(writes: &[&Step]) -> Result<(), String> {
    if first_batch(writes).len() == writes.len() {
        return Ok(());
    }
    let bytes: usize = writes.iter().map(|step| step.new.len()).sum();
    Err(format!(
        "this change of {} keys and {bytes} bytes is too large for one revision, which holds {ACTIONS_MAX} keys and {} MiB. \
         Add --split to write it in several, if readers may see a part of it",
        writes.len(),
        VALUE_BYTES_MAX >> 20
    ))
}

/// Writes all steps. Returns false if it has stopped because a key has changed since it was read.
pub(super) fn write(client: &mut Client, mut writes: Vec<&Step>, written: &mut Written) -> Result<bool, Error> {
    let is_split = first_batch(&writes).len() < writes.len();
    if is_split {
        // A renamed file gets its new key before it loses the old one.
        writes.sort_by_key(|step| step.verdict == Verdict::Delete);
    }
    let mut may_free_first = is_split && writes.iter().map(|step| step.growth_bytes()).sum::<i64>() < 0;
    while written.keys < writes.len() {
        let batch = first_batch(&writes[written.keys..]);
        match client.txn(transaction(batch)) {
            Ok(done) if done.held => {
                written.keys += batch.len();
                written.revisions.push(done.revision);
            }
            Ok(_) => return Ok(false),
            Err(Error::NotDone(failure)) if may_free_first && failure.cause == Cause::Code(Code::NoSpace) => {
                writes[written.keys..].sort_by_key(|step| step.growth_bytes());
                may_free_first = false;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(true)
}

/// The first writes that fit into one revision. Any single file does.
fn first_batch<'a>(writes: &'a [&'a Step]) -> &'a [&'a Step] {
    let mut bytes = 0;
    let fitting = writes.iter().take(ACTIONS_MAX).take_while(|step| {
        bytes += step.new.len();
        bytes <= VALUE_BYTES_MAX
    });
    &writes[..fitting.count()]
}

/// The writes, on the condition that none of their keys has changed. A new TTL or lease also changes a key's version.
fn transaction(batch: &[&Step]) -> Txn {
    let mut txn = Txn::default();
    for step in batch {
        txn.conditions.push(Condition { key: step.key.clone(), test: Test::of_version(step.version) });
        txn.then.push(match step.verdict == Verdict::Delete {
            true => Action::del(step.key.clone()),
            false => Action::put(step.key.clone(), step.new.clone()),
        });
    }
    txn
}
