//! The command that recovers a collection which an undo skips, such as a queue that its producer has created again.

use super::state::State;
use super::versions::Versions;
use crate::cli::shell_words::{flag, saved_key, shell_word};
use bytes::Bytes;
use synod_proto::kv::TypedValue;

/// Says how to get back the elements of `saved`, which the key had `at` a revision, beside what it holds now. The words end with
/// a command. `None`: the node does not have those elements, or no command can name the key.
pub(super) fn merge_advice(
    key: &Bytes,
    saved: &State,
    at: u64,
    current: Option<&State>,
    versions: &Versions,
    cluster_flags: &[String],
) -> Option<String> {
    versions.content(key, saved.version)?;
    if key.contains(&0) {
        return None;
    }

    let is_stream = saved.value == TypedValue::Collection("stream");
    let can_merge = current.is_none_or(|current| current.value == saved.value && !is_stream);
    let (effect, how) = if !can_merge {
        ("this imports the old elements under another key", format!("--if-absent {}", flag("--as", &saved_key(key))))
    } else if saved.value == TypedValue::Collection("list") {
        // The old jobs go to the end from which workers take them, which is opposite to the end that grows.
        let end = if versions.grows_left(key, saved.version) { "right" } else { "left" };
        ("this merges the old elements", format!("--merge --list-end {end}"))
    } else {
        ("this merges the old elements", "--merge".into())
    };

    let cluster = String::from_iter(cluster_flags.iter().map(|flag| format!(" {flag}")));
    let separator = if key.starts_with(b"-") { " --" } else { "" };
    // The key is a prefix to `export`, and the history may lack other collections with that prefix.
    let export = format!("synod export{cluster} --at {at} --allow-incomplete{separator} {}", shell_word(key));
    Some(format!("{effect}: {export} | synod import{cluster} {} {how} -", flag("--key", key)))
}
