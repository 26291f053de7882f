//! The state machine: keys and values, the commands that change them, and the bytes of a command in the log.
//!
//! Every node applies the same commands in the same order, so nothing here may depend on a clock or on chance. To
//! replicate something else, replace `Command`, `Query`, `Answer` and `Store`, and keep the last two functions.

use std::collections::BTreeMap;
use synod_proto::kv::Versioned;
use synod_proto::wire::bytes::{DecodeError, Field, Reader, Writer};

/// A request that may change the state, and so goes through the log. A put with a condition is a compare-and-swap.
/// `Cancel` changes nothing, but uses up the id of a write: if that has not run yet, it never will.
pub enum Command {
    Put { key: Vec<u8>, value: Vec<u8>, condition: Condition },
    Delete { key: Vec<u8> },
    Cancel,
}

/// A condition is tested when its command is applied. When it is proposed, earlier slots may still change the key.
pub enum Condition {
    None,
    Absent,
    Value(Vec<u8>),
    /// The revision of the key's last change, or 0 if it is absent.
    Version(u64),
}

/// A request that only looks at the state.
pub struct Query {
    pub key: Vec<u8>,
}

#[derive(Clone)]
pub struct Answer {
    pub kind: AnswerKind,
    /// The number of changes so far.
    pub revision: u64,
}

#[derive(Clone)]
pub enum AnswerKind {
    Found(Versioned),
    NotFound,
    Changed { previous: Option<Versioned> },
    Exists { current: Versioned },
    Mismatch { current: Option<Versioned> },
    Cancelled,
}

#[derive(Default)]
pub struct Store {
    values: BTreeMap<Vec<u8>, Versioned>,
    revision: u64,
}

impl Store {
    pub fn read(&self, query: &Query) -> Answer {
        let kind = self.values.get(&query.key).cloned().map_or(AnswerKind::NotFound, AnswerKind::Found);
        Answer { kind, revision: self.revision }
    }

    pub fn apply(&mut self, command: Command) -> Answer {
        let kind = match command {
            Command::Put { key, value, condition } => self.put(key, value, condition),
            Command::Delete { key } => self.delete(&key),
            Command::Cancel => AnswerKind::Cancelled,
        };
        Answer { kind, revision: self.revision }
    }

    fn put(&mut self, key: Vec<u8>, value: Vec<u8>, condition: Condition) -> AnswerKind {
        let current = self.values.get(&key).cloned();
        let is_met = match (condition, &current) {
            (Condition::Absent, Some(current)) => return AnswerKind::Exists { current: current.clone() },
            (Condition::None | Condition::Absent, _) => true,
            (Condition::Value(expected), _) => current.as_ref().is_some_and(|current| current.value == expected),
            (Condition::Version(expected), _) => current.as_ref().map_or(0, |current| current.version) == expected,
        };
        if !is_met {
            return AnswerKind::Mismatch { current };
        }

        self.revision += 1;
        let created = current.as_ref().map_or(self.revision, |current| current.created);
        self.values.insert(key, Versioned { value: value.into(), created, version: self.revision });
        AnswerKind::Changed { previous: current }
    }

    fn delete(&mut self, key: &[u8]) -> AnswerKind {
        let Some(previous) = self.values.remove(key) else {
            return AnswerKind::NotFound;
        };
        self.revision += 1;
        AnswerKind::Changed { previous: Some(previous) }
    }
}

/// Logs outlive programs, so these bytes must keep their meaning. Every command that `put` writes, `take` must read.
impl Field for Command {
    fn put(&self, out: &mut Writer<'_>) {
        match self {
            Command::Put { key, value, condition } => {
                out.u8(1);
                put_bytes(key, out);
                put_bytes(value, out);
                condition.put(out);
            }
            Command::Delete { key } => {
                out.u8(2);
                put_bytes(key, out);
            }
            Command::Cancel => out.u8(3),
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Command, DecodeError> {
        Ok(match from.u8(field)? {
            1 => Command::Put {
                key: take_bytes(from, "key")?,
                value: take_bytes(from, "value")?,
                condition: Condition::take(from, "condition")?,
            },
            2 => Command::Delete { key: take_bytes(from, "key")? },
            3 => Command::Cancel,
            byte => return Err(DecodeError::Unknown { field, byte }),
        })
    }
}

impl Field for Condition {
    fn put(&self, out: &mut Writer<'_>) {
        match self {
            Condition::None => out.u8(0),
            Condition::Absent => out.u8(1),
            Condition::Value(value) => {
                out.u8(2);
                put_bytes(value, out);
            }
            Condition::Version(version) => {
                out.u8(3);
                out.u64(*version);
            }
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Condition, DecodeError> {
        Ok(match from.u8(field)? {
            0 => Condition::None,
            1 => Condition::Absent,
            2 => Condition::Value(take_bytes(from, field)?),
            3 => Condition::Version(from.u64(field)?),
            byte => return Err(DecodeError::Unknown { field, byte }),
        })
    }
}

fn put_bytes(bytes: &[u8], out: &mut Writer<'_>) {
    out.length32(bytes.len());
    out.slice(bytes);
}

fn take_bytes(from: &mut Reader<'_>, field: &'static str) -> Result<Vec<u8>, DecodeError> {
    let length = from.u32(field)? as usize;
    Ok(from.slice(length, field)?.to_vec())
}
