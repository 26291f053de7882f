//! What an undo prints: a line for each key, the ways on from a conflict, and the summary.

use super::decisions::{Step, Verdict};
use super::revisions::Revisions;
use super::state::{Obstacle, Operation};
use crate::cli::data::history::OTHER_SOURCES;
use crate::cli::data::show::line;
use crate::cli::{Exit, Global, Output};
use serde_json::{Map, Value, json};
use std::io;
use std::path::PathBuf;
use synod_command::console::{counted, print_error, print_note, print_with, report};
use synod_command::render;
use synod_proto::kv::Action;

const WAYS_ON: &str = "\
Choose how to go on:
  --into db=N  writes the old keys to an empty database, where a second worker can drain them
  --force      prefers the old state, and overwrites what is in its way
  --partial    skips the conflicts, and restores the other keys";
const WAY_ALONE: &str =
    "\n  --alone      takes back these keys without the others of their revisions, as after a pipeline or an import";

/// The result of an undo.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) is_dry: bool,
    /// The keys that were written, or would be.
    pub(super) changed: u64,
    /// The conflicts that `--partial` has passed over.
    pub(super) skipped: u64,
    /// The conflicts that have stopped the undo.
    pub(super) conflicts: u64,
    pub(super) transactions: usize,
    /// The revisions that the undo has created, ascending.
    pub(super) revisions: Vec<u64>,
    pub(super) to: Option<u64>,
    pub(super) flush: Option<u64>,
    pub(super) lost_up_to: Option<u64>,
    /// The file from which `--resume` finishes the undo.
    pub(super) saved: Option<PathBuf>,
}

/// One line of a plan.
pub(in crate::cli::data) fn step_line(global: &Global, action: &str, key: &[u8], words: &str) -> Vec<u8> {
    if global.output == Output::Text {
        return [action.as_bytes(), b"\t", &render::field(key), b"\t", words.as_bytes(), b"\n"].concat();
    }
    let mut object = Map::new();
    object.insert("action".into(), action.into());
    render::put_bytes(&mut object, "key", key);
    object.insert("details".into(), words.into());
    line(&Value::Object(object))
}

pub(super) fn print_steps<'a>(
    global: &Global,
    steps: impl Iterator<Item = &'a Step>,
    is_partial: bool,
) -> io::Result<()> {
    print_with(|out| {
        for step in steps {
            let action = match &step.verdict {
                Verdict::Write { operation: Operation::Action(Action::Del { .. }), .. } => "delete",
                Verdict::Write { .. } => "restore",
                Verdict::Leave => "leave",
                Verdict::Conflict(_) if is_partial => "skip",
                Verdict::Conflict(_) => "conflict",
            };
            out.write_all(&step_line(global, action, &step.key, &step.words))?;
        }
        Ok(())
    })
}

/// Names the other sources, if one of them may have what a step lacks.
pub(super) fn print_other_sources(steps: &[Step]) {
    if steps.iter().any(|step| matches!(step.verdict, Verdict::Conflict(Obstacle::NotInSource))) {
        print_error(&format!("the nodes' memory lacks some old values. {OTHER_SOURCES}"));
    }
}

/// Says that conflicts have kept the undo from changing anything.
pub(super) fn print_refusal(summary: &Summary, steps: &[Step]) {
    let verb = if summary.is_dry { "would be" } else { "was" };
    let conflicts = counted(summary.conflicts, "conflict");
    let has_other_side = steps.iter().any(|step| matches!(step.verdict, Verdict::Conflict(Obstacle::OtherSide)));
    let alone = if has_other_side { WAY_ALONE } else { "" };
    print_error(&format!("nothing {verb} changed, because of {conflicts}. {WAYS_ON}{alone}"));
}

impl Summary {
    /// The exit code of an undo that has come to its end.
    pub(super) fn exit(&self) -> Exit {
        if self.skipped > 0 || self.lost_up_to.is_some() {
            Exit::No
        } else {
            Exit::Done
        }
    }

    pub(super) fn print(&self, global: &Global) {
        if global.output == Output::Json {
            return report(&line(&json!({
                "outcome": "done", "answer": "undo", "dry_run": self.is_dry, "changed": self.changed,
                "skipped": self.skipped, "conflicts": self.conflicts, "transactions": self.transactions,
                "revisions": self.revisions, "to": self.to, "flush": self.flush, "lost_up_to": self.lost_up_to,
                "saved": self.saved.as_ref().map(|path| path.to_string_lossy()),
            })));
        }

        let keys = counted(self.changed, "key");
        if self.changed > 0 && self.is_dry {
            print_note(format_args!("this would change {keys}"));
        } else if self.changed > 0 {
            print_note(format_args!("changed {keys} in revision {}", Revisions::short_list(&self.revisions)));
        } else if self.skipped + self.conflicts == 0 && self.saved.is_none() {
            print_note("there is nothing to undo");
        }

        if self.skipped > 0 {
            print_error(&format!(
                "{} cannot be restored: see the lines that begin with `skip`",
                counted(self.skipped, "key")
            ));
        }
    }
}
