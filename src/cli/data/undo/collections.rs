//! Warnings that a delete includes collections, which `synod undo` cannot restore.
//!
//! A node sends the type of a key only together with its value. So a delete asks afterwards, at the revision before it. Large
//! values or a failed read then cannot delay the delete, or change its outcome.

use super::offer::printable_start;
use crate::cli::Global;
use crate::cli::data::requests::run_pages;
use crate::cli::global::cluster_flags;
use bytes::Bytes;
use synod_client::blocking::Client;
use synod_client::{Cause, End, Failure};
use synod_command::console::{counted, print_error};
use synod_proto::kv::query::PAGE_BYTES;
use synod_proto::kv::{Action, ActionAnswer, Answer, Done, Op, Query, Range, TypedValue};
use synod_proto::wire::{Code, RequestOp, Served};

/// Maximum number of reads for a [`Census`].
const PAGES_MAX: usize = 4;

/// The types of the first keys of a range. The default knows no key.
#[derive(Default)]
pub(in crate::cli::data) struct Census {
    strings: u64,
    collections: u64,
    /// Whether these are all keys of the range.
    is_complete: bool,
}

impl Census {
    /// Counts the keys now or `at` a revision, until about one page of values has been read or a read fails.
    pub(in crate::cli::data) fn take(client: &mut Client, range: Range, at: Option<u64>) -> Census {
        let mut census = Census::default();
        let mut query = Query::Range(range.with_types()).at(at);
        let mut value_bytes = 0;
        for _ in 0..PAGES_MAX {
            let Ok(Served::Done(Done { answer: Answer::Page(page), .. })) =
                client.call(RequestOp::Query(query.clone()))
            else {
                break;
            };
            for entry in &page.entries {
                value_bytes += entry.value.value.len();
                match entry.typed_value() {
                    TypedValue::String(_) => census.strings += 1,
                    TypedValue::Collection(_) => census.collections += 1,
                }
            }

            let Some(next) = query.after(&page) else {
                census.is_complete = true;
                break;
            };
            if value_bytes >= PAGE_BYTES / 2 {
                break;
            }
            query = next;
        }
        census
    }

    /// Whether an undo has nothing to restore.
    pub(in crate::cli::data) fn has_only_collections(&self) -> bool {
        self.is_complete && self.strings == 0 && self.collections > 0
    }

    /// The keys that an undo cannot restore, in words. `None`: all keys are strings.
    pub(in crate::cli::data) fn loss(&self) -> Option<String> {
        let collections = counted(self.collections, "Redis collection");
        match (self.collections, self.is_complete) {
            (0, true) => None,
            (0, false) => Some("any Redis collections that may be among these keys".into()),
            (_, true) => Some(format!("the {collections} among these keys")),
            (_, false) => Some(format!("the Redis collections among these keys (at least {})", self.collections)),
        }
    }
}

/// Warns that the keys of `loss` began with `prefix` and are deleted. The store had them at the revision `before`.
pub(in crate::cli::data) fn warn_of_prefix(global: &Global, loss: &str, prefix: &[u8], before: u64) {
    let dashes = if prefix.starts_with(b"-") { "-- " } else { "" };
    warn(global, loss, &format!("{dashes}{}", shell_word(prefix, "PREFIX")), before);
}

/// Warns if `op`, which was answered with `done`, has deleted a collection.
pub(in crate::cli::data) fn warn_of_write(global: &Global, client: &mut Client, op: &Op, done: &Done) {
    let keys = deleted_keys(op, &done.answer);
    if keys.is_empty() {
        return;
    }

    let before = done.revision.saturating_sub(1);
    let read = run_pages(client, RequestOp::Query(Query::Keys(keys.clone()).at(before)));
    if let Ok(End::NotDone(Failure { cause: Cause::Code(Code::WrongType), .. })) = read {
        let loss = if keys.len() == 1 {
            "this Redis collection"
        } else {
            "the Redis collections among these keys"
        };
        let flags = Vec::from_iter(keys.iter().map(|key| format!("--key={}", shell_word(key, "KEY"))));
        warn(global, loss, &flags.join(" "), before);
    }
}

/// The keys that a write has found and deleted.
fn deleted_keys(op: &Op, answer: &Answer) -> Vec<Bytes> {
    match (op, answer) {
        // A delete that asks for the previous value refuses a collection.
        (Op::Del { key, want_previous: false }, Answer::Written { .. }) => vec![key.clone()],
        (Op::Txn(txn), Answer::Txn(answer)) => {
            let actions = if answer.held { &txn.then } else { &txn.otherwise };
            let deleted = actions.iter().zip(&answer.answers).filter_map(|ran| match ran {
                (Action::Del { key }, ActionAnswer::Done) => Some(key.clone()),
                _ => None,
            });
            deleted.collect()
        }
        _ => Vec::new(),
    }
}

/// `selection`: the arguments with which `synod export` selects the deleted keys.
fn warn(global: &Global, loss: &str, selection: &str, before: u64) {
    let mut import = vec!["synod import --if-absent -".to_owned()];
    import.extend(cluster_flags(global));
    print_error(&format!(
        "`synod undo` cannot restore {loss}, because the history keeps no elements. The log still has them for a while \
         (docs/archive.md):\n  \
         synod salvage good.snap --at {before} --data-dir DIR   # of a stopped node; or --archive FOLDER\n  \
         synod export --backup good.snap {selection} | {}",
        import.join(" ")
    ));
}

/// A key or prefix as a word for the shell, or the placeholder if a terminal cannot show it.
fn shell_word(bytes: &[u8], placeholder: &str) -> String {
    let text = printable_start(bytes);
    match shlex::try_quote(text) {
        Ok(word) if text.len() == bytes.len() => word.into_owned(),
        _ => placeholder.into(),
    }
}
