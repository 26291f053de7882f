//! Writes the parts of files to standard output, as text or as JSON.

use super::{show, text};
use crate::restore::{as_words, taken_words};
use crate::{CliError, Output};
use serde_json::{Map, Value, json};
use std::io::{self, BufWriter, Write};
use synod_command::console::print_error;
use synod_command::text::escape;
use synod_engine::storage::inspect::{Ended, Part};

/// Writes parts to standard output and counts damage.
pub(super) struct Printer {
    out: BufWriter<io::Stdout>,
    output: Output,
    /// Only the headers of snapshots and the faults are printed.
    is_brief: bool,
    files: u64,
    parts: u64,
    pub(super) damage: u64,
}

impl Printer {
    pub(super) fn new(output: Output, is_brief: bool) -> Printer {
        Printer { out: BufWriter::new(io::stdout()), output, is_brief, files: 0, parts: 0, damage: 0 }
    }

    pub(super) fn begin_file(&mut self, name: &str, kind: &'static str) -> io::Result<()> {
        self.files += 1;
        match self.output {
            Output::Text => writeln!(self.out, "{name}: {kind}"),
            Output::Json => self.line(&json!({ "file": name, "part": "file", "kind": kind })),
        }
    }

    /// Reports a file that is not read.
    pub(super) fn note(&mut self, name: &str, words: &str) -> io::Result<()> {
        match self.output {
            Output::Text => writeln!(self.out, "{name}: {words}"),
            Output::Json => self.line(&json!({ "file": name, "part": "note", "what": words })),
        }
    }

    /// Prints one part of a file. Damage is also counted, and reported on standard error. In brief mode, only snapshot
    /// headers and faults are printed, and other parts are just counted.
    pub(super) fn part(&mut self, path: &str, offset: u64, part: Part) -> io::Result<()> {
        if let Part::Damage(kind, what) = &part {
            self.damage += 1;
            self.out.flush()?; // keep the order if both streams go to one terminal
            print_error(&format!("{path} is damaged at offset {offset} ({kind}): {what}"));
        }

        if self.is_brief {
            match (&part, self.output) {
                (Part::Snapshot(header, _), Output::Text) => {
                    self.parts += 1;
                    return writeln!(self.out, "  {}{}", as_words(&header.summary), taken_words(header));
                }
                (Part::Snapshot(..) | Part::TornTail(_) | Part::Damage(..), _) => {}
                _ => {
                    self.parts += 1;
                    return Ok(());
                }
            }
        }

        let (name, fields) = show::part(&part);
        self.print(path, offset, name, fields)
    }

    /// Prints one part that was given in hex.
    pub(super) fn fields(&mut self, path: &str, offset: u64, name: &str, fields: Value) -> io::Result<()> {
        let fields = if self.is_brief { json!({}) } else { fields };
        self.print(path, offset, name, fields)
    }

    /// Prints one part with its name and fields.
    fn print(&mut self, path: &str, offset: u64, name: &str, fields: Value) -> io::Result<()> {
        self.parts += 1;
        match self.output {
            Output::Text => {
                let fields = text::fields(&fields);
                let line = format!("{offset:>12}  {name:<12} {fields}");
                writeln!(self.out, "{}", line.trim_end())
            }
            Output::Json => {
                let mut line = Map::new();
                line.insert("file".into(), path.into());
                line.insert("offset".into(), offset.into());
                line.insert("part".into(), name.into());
                if let Value::Object(fields) = fields {
                    line.extend(fields);
                }
                self.line(&Value::Object(line))
            }
        }
    }

    fn line(&mut self, value: &Value) -> io::Result<()> {
        writeln!(self.out, "{}", escape::json(value))
    }

    pub(super) fn finish(&mut self) -> io::Result<()> {
        let verdict = if self.damage > 0 { "damaged" } else { "clean" };
        let files = self.files;
        let parts = self.parts;
        let damage = self.damage;
        match self.output {
            Output::Text => writeln!(self.out, "{verdict}: {parts} parts, damage at {damage} places")?,
            Output::Json => self.line(&json!({
                "part": "verdict", "verdict": verdict, "files": files, "parts": parts, "damage": damage,
            }))?,
        }
        self.out.flush()
    }
}

impl From<Ended> for CliError {
    fn from(ended: Ended) -> CliError {
        match ended {
            Ended::Unwanted(error) => CliError::Io(error),
            Ended::Failed(failure) => CliError::usage(failure),
        }
    }
}
