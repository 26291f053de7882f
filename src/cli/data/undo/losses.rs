//! The warnings of commands that end collections which no undo can restore. They appear only if there is such a collection.

use super::context::ask_all;
use super::state::State;
use super::versions::page_of;
use crate::collection_writes::requests::node_status;
use crate::data::history::{OTHER_SOURCES, each_change};
use crate::{Global, du};
use bytes::Bytes;
use synod_client::Cause;
use synod_client::blocking::{Client, Error};
use synod_command::console::{counted, print_note};
use synod_command::render::quote;
use synod_gateway::views::sizes::{CollectionSum, SizesView};
use synod_proto::kv::elements::is_staging_key;
use synod_proto::kv::{Expires, Range};
use synod_proto::units::round_size;
use synod_proto::wire::bytes::COUNT_MAX;
use synod_proto::wire::{Code, RequestOp};
use synod_redis::database::LIBRARIES;

/// A collection that cannot be restored.
struct Loss {
    key: Bytes,
    why: &'static str,
    /// Whether an undo from files could restore it.
    is_in_files: bool,
}

/// The warning before all keys with this prefix are deleted. `None`: an undo could restore all their collections.
pub(crate) fn forecast(global: &Global, prefix: &[u8]) -> Option<String> {
    let mut sum = CollectionSum::default();
    let measured = du::each_page(global, prefix, |page: SizesView| sum = sum.and(page.collections.unwrap_or_default()));

    let why = if let Err(error) = measured {
        return Some(format!("it is not known whether `synod undo` could restore all these keys: {error}"));
    } else if sum.history_bytes > sum.history_limit_bytes {
        let [bytes, limit] = [sum.history_bytes, sum.history_limit_bytes].map(round_size);
        format!("all collections among them, because they take {bytes}, and the history keeps {limit}")
    } else if sum.unrestorable > 0 {
        let collections = counted(sum.unrestorable, "collection");
        format!("{collections} among them, because of a lease or Redis functions")
    } else {
        return None;
    };
    Some(format!("`synod undo` cannot restore {why}; to keep a copy, run `synod export` first"))
}

/// Names the collections that these revisions, which ascend, have ended for good. Their keys begin with `prefix`.
pub(crate) fn warn(global: &Global, client: &mut Client, prefix: &[u8], revisions: &[u64]) {
    let losses = match find(global, client, prefix, revisions) {
        Ok(losses) => losses,
        // Then this user can undo nothing of it, whatever its type.
        Err(Error::NotDone(it)) if matches!(it.cause, Cause::Compacted | Cause::Code(Code::Forbidden)) => return,
        Err(error) => return print_note(format_args!("it is not known whether undo can restore all keys: {error}")),
    };

    let Some(Loss { key, why, is_in_files }) = losses.first() else { return };
    let others = match losses.len() - 1 {
        0 => String::new(),
        count => format!(", nor {count} more"),
    };
    let key = quote(key);
    let next_step = if *is_in_files {
        format!(". {OTHER_SOURCES}")
    } else {
        let before = revisions[0] - 1;
        format!("; `synod salvage good.snap --archive DIR --at {before}` recovers it from the log (docs/archive.md)")
    };
    print_note(format_args!("`synod undo` cannot restore the Redis collection {key} ({why}){others}{next_step}"));
}

fn find(global: &Global, client: &mut Client, prefix: &[u8], revisions: &[u64]) -> Result<Vec<Loss>, Error> {
    let (Some(first), Some(last), Some(status)) = (revisions.first(), revisions.last(), node_status(client)) else {
        return Ok(Vec::new());
    };

    // The deletes of a large prefix delete follow its revision.
    let is_sweep = status.prefix_deletes.iter().any(|row| row.revision + 1 == *last);
    let end = if is_sweep { status.revision } else { *last };

    // Reading the history downloads the old values, so the status decides first whether anything can be lost.
    let dropped = status.ended_collections_dropped_revision;
    let is_all_kept = status.revision >= *last && dropped.is_some_and(|dropped| dropped < *first);
    let range = if !is_all_kept {
        Range::of_prefix(prefix.to_vec())
    } else if LIBRARIES.starts_with(prefix) {
        Range::of_key(LIBRARIES)
    } else {
        return Ok(Vec::new());
    };

    let mut ended = Vec::new();
    each_change(global, client, &range, first - 1, end, &mut |change| {
        let is_swept = is_sweep && change.previous_version() < Some(*last);
        let is_own = is_swept || revisions.binary_search(&change.change.revision).is_ok();
        if let Some((details, entry)) = change.before.and_then(|before| before.previous) {
            let state = State::of(&details, &entry)?;
            // A collection whose lease has ended would be gone anyway.
            let is_wanted = state.is_collection() && !matches!(state.expires, Expires::WithEndedLease(_));
            if is_own && is_wanted && !is_staging_key(&entry.key) {
                ended.push((entry.key, state));
            }
        }
        Ok(())
    })?;

    probe(client, ended)
}

/// Asks the node for each of these versions, without their elements.
fn probe(client: &mut Client, ended: Vec<(Bytes, State)>) -> Result<Vec<Loss>, Error> {
    let mut losses = Vec::new();
    let mut probes = Vec::new();
    for (key, state) in ended {
        let beyond_the_end = RequestOp::Elements { key: key.clone(), version: state.version, rank: COUNT_MAX };
        match state.obstacle(&key) {
            Some(why) => losses.push(Loss { key, why, is_in_files: false }),
            None => probes.push((beyond_the_end, key)),
        }
    }

    ask_all(client, probes.into_iter(), |key, end| {
        if page_of(end)?.is_none() {
            losses.push(Loss { key, why: "it does not fit into --history-bytes", is_in_files: true });
        }
        Ok(None)
    })?;
    Ok(losses)
}
