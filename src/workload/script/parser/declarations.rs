//! Parses declarations: parameters, keys, values and clients.

use super::super::arguments::{number, usage};
use super::super::error::{Position, ScriptError, ScriptErrorKind};
use super::super::lexer::Word;
use super::super::program::{CLIENTS_MAX, Group, PIPELINE_MAX, Step};
use super::{Kind, NUMBER_MAX, Name, Parser};
use crate::generator::{Distribution, KEYS_MAX, KeySpec, THETA_DEFAULT, ValueSpec};
use synod_command::ParseError;
use synod_command::lexer::WordFault;
use synod_proto::kv::command::VALUE_BYTES_MAX;
use synod_proto::units::parse_size;

/// Number of clients that load keys.
const LOAD_CLIENTS: usize = 16;
/// Fewest operations in flight of each of them.
const LOAD_PIPELINE_MIN: usize = 4;
/// Bytes in flight of each of them, if the values are small. Many at once hide the round trips to a distant cluster, and
/// those of all clients still cross a link of 6 Mbit/s in a quarter of a second.
const LOAD_BYTES: usize = 12 << 10;
/// The approximate size of a put without its value.
const PUT_BYTES: usize = 128;

impl Parser<'_> {
    pub(super) fn parameter(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        let [name, default] = rest else {
            return Err(usage(at, "param NAME DEFAULT"));
        };
        self.main_only("param", at)?;
        self.name(name, Name::Parameter)?;
        let value = self.given.get(&name.text).map_or(&default.bytes[..], String::as_bytes);
        self.parameters.insert(name.text.clone(), value.to_vec());
        Ok(())
    }

    pub(super) fn keys(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        const USAGE: &str = "keys NAME uniform|zipf|latest|in-order COUNT [theta 0.99] [prefix TEXT]";
        let [name, distribution, count, options @ ..] = rest else {
            return Err(usage(at, USAGE));
        };

        let mut theta = THETA_DEFAULT;
        let mut prefix = name.text.clone();
        for option in options.chunks(2) {
            match option {
                [what, value] if what.text == "theta" => {
                    let parsed = value.text.parse().ok().filter(|theta| (0.0..1.0).contains(theta));
                    theta = parsed.ok_or_else(|| usage(value.at, "theta 0.99: from 0 to below 1"))?;
                }
                [what, value] if what.text == "prefix" => {
                    let not_text = |_| ScriptError::new(value.at, ScriptErrorKind::Word(WordFault::NotText));
                    prefix = String::from_utf8(value.bytes.clone()).map_err(not_text)?;
                }
                _ => return Err(usage(option[0].at, USAGE)),
            }
        }

        let spec = KeySpec {
            prefix,
            count: number(count, 1, KEYS_MAX)?,
            distribution: match distribution.text.as_str() {
                "uniform" => Distribution::Uniform,
                "zipf" => Distribution::Zipf { theta },
                "latest" => Distribution::Latest { theta },
                "in-order" => Distribution::InOrder,
                _ => return Err(usage(distribution.at, USAGE)),
            },
        };

        self.main_only("keys", at)?;
        self.name(name, Name::Keys(self.program.keys.len()))?;
        self.program.keys.push(spec);
        Ok(())
    }

    pub(super) fn values(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        let [name, kind, size] = rest else {
            return Err(usage(at, "values NAME unique SIZE"));
        };
        if kind.text != "unique" {
            return Err(usage(kind.at, "values NAME unique SIZE"));
        }

        let bytes = parse_size(&size.text).map_err(|error| ScriptError::new(size.at, ScriptErrorKind::Unit(error)))?;
        let fits = usize::try_from(bytes).ok().filter(|bytes| *bytes <= VALUE_BYTES_MAX);
        let bytes = fits.ok_or_else(|| {
            let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
            ScriptError::new(size.at, ScriptErrorKind::Command(ParseError::ValueTooLong { bytes }))
        })?;

        self.main_only("values", at)?;
        self.name(name, Name::Values(self.program.values.len()))?;
        self.program.values.push(ValueSpec { bytes });
        Ok(())
    }

    /// A `load` becomes a group of clients and a `wait` for it.
    pub(super) fn load(&mut self, at: Position, rest: &[Word]) -> Result<(), ScriptError> {
        let [keys, values] = rest else {
            return Err(usage(at, "load KEYS VALUES"));
        };
        self.main_only("load", at)?;

        let keys = self.find(keys, "keys", |name| match name {
            Name::Keys(keys) => Some(keys),
            _ => None,
        })?;
        let values = self.find(values, "values", |name| match name {
            Name::Values(values) => Some(values),
            _ => None,
        })?;

        let count = usize::try_from(self.program.keys[keys].count).unwrap_or(usize::MAX);
        let pipeline = LOAD_BYTES / (PUT_BYTES + self.program.values[values].bytes);
        let group = self.program.groups.len();
        self.program.groups.push(Group {
            name: "load".to_owned(),
            copies: LOAD_CLIENTS.min(count),
            pipeline: pipeline.min(count / LOAD_CLIENTS).max(LOAD_PIPELINE_MIN),
            rate: None,
            entry: self.here() + 1,
            counted: false,
        });

        // The main worker skips the group's body, which is the next two steps, and continues at the `Wait`.
        let end = self.here() + 3;
        self.emit(at, Step::Spawn { group, end });
        self.emit(at, Step::Load { keys, values });
        self.emit(at, Step::End);
        self.emit(at, Step::Wait { group: Some(group) });
        Ok(())
    }

    /// Opens the block of a `client`, or with a `count` that of `clients`.
    pub(super) fn client(&mut self, at: Position, count: Option<&Word>, rest: &[Word]) -> Result<(), ScriptError> {
        const USAGE: &str = "client NAME [pipeline N] [rate N/s], or clients COUNT NAME [pipeline N] [rate N/s]";
        let [name, options @ ..] = rest else {
            return Err(usage(at, USAGE));
        };

        let copies = count.map_or(Ok(1), |count| number(count, 1, CLIENTS_MAX))?;
        let mut pipeline = 1;
        let mut rate = 0;
        for option in options.chunks(2) {
            match option {
                [what, value] if what.text == "pipeline" => pipeline = number(value, 1, PIPELINE_MAX)?,
                [what, value] if what.text == "rate" => {
                    let text = value.text.strip_suffix("/s").unwrap_or(&value.text).to_owned();
                    rate = number(&Word::new(text.into_bytes(), value.at), 0, NUMBER_MAX)?;
                }
                _ => return Err(usage(option[0].at, USAGE)),
            }
        }

        self.main_only(if count.is_some() { "clients" } else { "client" }, at)?;
        let group = self.program.groups.len();
        self.name(name, Name::Group(group))?;
        let entry = self.here() + 1;
        self.program.groups.push(Group {
            name: name.text.clone(),
            copies: usize::try_from(copies).unwrap_or(usize::MAX),
            pipeline: usize::try_from(pipeline).unwrap_or(usize::MAX),
            rate: Some(rate).filter(|rate| *rate > 0),
            entry,
            counted: true,
        });

        self.open(Kind::Client, "client", at);
        // The jump target is set when the block ends.
        self.emit(at, Step::Spawn { group, end: 0 });
        self.group = group;
        Ok(())
    }
}
