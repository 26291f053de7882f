//! What an undo prints: a line for each key, what the user must know before the writes, and the summary.

use super::args::UndoArgs;
use super::decide::{Step, Verdict};
use super::plan::Plan;
use super::revisions::Revisions;
use super::state::{Shape, State};
use crate::data::history::OTHER_SOURCES;
use crate::data::show::line;
use crate::{Exit, Global, Output};
use serde_json::{Map, Value, json};
use std::io;
use std::path::PathBuf;
use synod_command::console::{counted, print_error, print_note, print_with, report};
use synod_command::render::{self, quote};
use synod_proto::kv::Expires;
use synod_proto::kv::details::format_date;

/// A longer value is shown by its size.
const SHOWN_BYTES_MAX: u64 = 60;

/// The result of an undo.
#[derive(Default)]
pub(super) struct Summary {
    pub(super) is_dry: bool,
    /// Whether the writes have stopped halfway.
    pub(super) is_unfinished: bool,
    /// Whether it takes back only a part of the mistake.
    pub(super) is_part: bool,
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
pub(in crate::data) fn step_line(global: &Global, action: &str, key: &[u8], words: &str) -> Vec<u8> {
    if global.output == Output::Text {
        return [action.as_bytes(), b"\t", &render::field(key), b"\t", words.as_bytes(), b"\n"].concat();
    }
    let mut object = Map::new();
    object.insert("action".into(), action.into());
    render::put_bytes(&mut object, "key", key);
    object.insert("details".into(), words.into());
    line(&Value::Object(object))
}

/// Prints a line for each key, or only the conflicts if those stop the undo.
pub(super) fn print_steps(global: &Global, plan: &Plan, args: &UndoArgs) -> io::Result<()> {
    let is_stopped = plan.totals.conflicts > 0 && !args.partial && !args.dry_run;
    print_with(|out| {
        for Step { key, verdict, remarks, track } in plan.decisions.steps() {
            let remarks = remarks.join(", and ");
            let line = match (verdict, &track.old) {
                (Verdict::Conflict | Verdict::Missing, _) if args.partial => step_line(global, "skip", &key, &remarks),
                (Verdict::Conflict | Verdict::Missing, _) => step_line(global, "conflict", &key, &remarks),
                _ if is_stopped => continue,
                (Verdict::Leave, _) => step_line(global, "leave", &key, &remarks),
                (Verdict::Write(write), Some(old)) if write.content.is_some() => {
                    let separator = if remarks.is_empty() { "" } else { "; " };
                    step_line(global, "restore", &write.key, &(describe(old, &track.old_value) + separator + &remarks))
                }
                (Verdict::Write(_), _) => step_line(global, "delete", &key, &remarks),
            };
            out.write_all(&line)?;
        }
        Ok(())
    })?;

    if plan.totals.missing > 0 {
        print_error(&format!("the nodes' memory lacks some old values. {OTHER_SOURCES}"));
    }
    Ok(())
}

/// `value`: its bytes, if it is a string.
fn describe(old: &State, value: &[u8]) -> String {
    let shown = match old.shape {
        Shape::String { length: ..=SHOWN_BYTES_MAX, .. } => quote(value),
        Shape::String { length, .. } => format!("{length} bytes"),
        Shape::Collection(name) => format!("the {name}"),
    };
    let until = match &old.expires {
        Expires::Never => String::new(),
        Expires::At(unix_ms) => format!(", until {}", format_date(*unix_ms)),
        Expires::WithLease(id) | Expires::WithEndedLease(id) => format!(", with the lease {}", quote(id)),
    };
    format!("{shown} of version {}{until}", old.version)
}

impl Summary {
    /// What is known before the first write.
    pub(super) fn of(plan: &Plan, args: &UndoArgs) -> Summary {
        let changes = &plan.decisions.changes;
        let skipped = if args.partial { plan.totals.conflicts } else { 0 };
        let conflicts = plan.totals.conflicts - skipped;
        Summary {
            is_dry: args.dry_run,
            skipped,
            conflicts,
            transactions: if conflicts == 0 { plan.totals.transactions() } else { 0 },
            to: args.to.map(|_| changes.selection.mistake.after()),
            flush: changes.selection.mistake.flush(),
            lost_up_to: changes.lost_up_to,
            ..Summary::default()
        }
    }

    /// Prints what the user must know before the writes.
    pub(super) fn announce(&self) {
        if let Some(to) = self.to {
            print_error(&format!("this returns to revision {to}; to run or repeat exactly this undo, use --to {to}"));
        }
        if self.transactions > 1 {
            print_note(format_args!("this takes {} transactions, so others may see a part of it", self.transactions));
        }
    }

    /// Prints the summary of an undo that has come to its end, and returns its exit code.
    pub(super) fn conclude(&self, global: &Global) -> Exit {
        self.print(global);
        if self.skipped == 0 && !self.is_part { Exit::Done } else { Exit::No }
    }

    pub(super) fn print(&self, global: &Global) {
        if global.output == Output::Json {
            let outcome = if self.is_unfinished { "unknown" } else { "done" };
            return report(&line(&json!({
                "outcome": outcome, "answer": "undo", "dry_run": self.is_dry, "changed": self.changed,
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
        } else if self.skipped + self.conflicts == 0 && !self.is_unfinished {
            print_note("there is nothing to undo");
        }

        if self.skipped > 0 {
            let keys = counted(self.skipped, "key");
            print_error(&format!("{keys} cannot be restored: see the lines that begin with `skip`"));
        }
    }
}
