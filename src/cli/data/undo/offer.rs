//! The `synod undo` command that `del --prefix`, `import` and `sync` print.

use super::losses;
use super::revisions::Revisions;
use crate::Global;
use crate::data::history::{OTHER_SOURCES, last_revision};
use crate::global::cluster_flags;
use std::io::{self, IsTerminal};
use synod_client::blocking::Client;
use synod_command::console::{print_error, print_note};
use synod_command::render::field;
use synod_proto::kv::{Query, Range};
use synod_proto::wire::{RequestOp, Served};

/// The keys that a command may have replaced or deleted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Affected {
    Strings,
    AnyKeys,
}

/// As [`print_command`], but only on a terminal.
pub(crate) fn offer(global: &Global, client: &mut Client, prefix: &[u8], revisions: Vec<u64>) -> bool {
    io::stdout().is_terminal() && print_command(global, client, prefix, revisions, Affected::AnyKeys)
}

/// Prints the command that takes back these revisions. All their keys begin with
/// `prefix`, so the command needs no right to other keys. A warning says if the nodes' memory lacks a part of them.
/// Returns whether it has printed one.
pub(super) fn print_command(
    global: &Global,
    client: &mut Client,
    prefix: &[u8],
    mut revisions: Vec<u64>,
    affected: Affected,
) -> bool {
    if revisions.is_empty() {
        return false;
    }
    revisions.sort_unstable();

    // A large prefix delete is answered before the history has all of its keys.
    if affected == Affected::AnyKeys {
        let _ = last_revision(client, &Range::of_prefix(prefix.to_vec()));
    }

    // An empty read just before the first revision shows whether the history still reaches it. If the cluster does not
    // answer, the command is printed anyway, because the user needs the revisions all the more.
    let read_before_first = RequestOp::Query(Query::Keys(Vec::new()).at(revisions[0] - 1));
    let answer = client.call(read_before_first);
    let command = with_scope(&format!("synod undo {}", Revisions::list(&revisions)), global, prefix);
    if let Ok(Served::Compacted { .. }) = answer {
        // As it is, the command would change nothing.
        print_error(&format!("the history (--history-bytes) does not hold this whole change. {OTHER_SOURCES}"));
        print_note(format_args!("to take it back, add one of these flags to: {command}"));
        return true;
    }

    if answer.is_ok() && affected == Affected::AnyKeys {
        losses::warn(global, client, prefix, &revisions);
    }
    print_note(format_args!("to take it back: {command}"));
    true
}

/// A command with the flags that name this prefix and this cluster.
pub(super) fn with_scope(command: &str, global: &Global, prefix: &[u8]) -> String {
    let mut words = vec![command.to_owned()];
    words.extend(shlex::try_quote(printable_start(prefix)).map(|prefix| format!("--prefix {prefix}")));
    words.extend(cluster_flags(global));
    words.join(" ")
}

/// The part of a prefix before its first byte that a terminal would not show as it is.
fn printable_start(prefix: &[u8]) -> &str {
    let text = prefix.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let is_escaped = |c: char| c != '"' && field(c.to_string().as_bytes()).starts_with(b"\"");
    &text[..text.find(is_escaped).unwrap_or(text.len())]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_a_control_character_or_half_a_letter() {
        let prefixes = ["grün/ a".as_bytes(), b"app/\x1b[2J", b"app/\xc3", b"\xffa"];
        assert_eq!(prefixes.map(printable_start), ["grün/ a", "app/", "app/", ""]);
    }
}
