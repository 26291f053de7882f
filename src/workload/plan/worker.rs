//! A worker: its variables, its position in the script, and the substitution of names.

use super::action::Stop;
use crate::generator::{KeySpace, Values};
use crate::script::expect::Expectation;
use crate::script::program::{CommandTemplate, Expression, Group, Program};
use crate::script::template::{Part, Template};
use bytes::Bytes;
use std::str::FromStr;
use synod_client::Cause;
use synod_command::{DataCommand, Form, LeaseCommand, Part as Role, Reply, render};
use synod_paxos::time::Time;
use synod_proto::wire::Served;

/// Place of the expected value among the arguments of a `cas`: after the key and the new value.
const OLD: usize = 2;
/// Attempts to load one key before the run ends with an error.
const LOAD_ATTEMPTS_MAX: u32 = 3;

/// How a worker continues after a step.
pub(super) enum Flow {
    /// With the next step.
    Next,
    /// With this step.
    To(usize),
    /// With the next step, after the result of the plan's `action` has arrived.
    Act,
    /// With the next step, without waiting for the plan's `action`.
    Emit,
    /// With the same step, after an event for which the worker is already registered.
    WaitThenRetry,
    /// With the next step, after an event for which the worker is already registered.
    WaitThenNext,
    /// Not at all: its body ends.
    End,
}

/// The generators that all workers share.
#[derive(Debug)]
pub(super) struct Generators {
    /// Prefix of every key of this run, or empty.
    pub(super) run: String,
    pub(super) keys: Vec<KeySpace>,
    pub(super) values: Vec<Values>,
}

impl Generators {
    pub(super) fn with_run_prefix(&self, key: Bytes) -> Bytes {
        if self.run.is_empty() || key.is_empty() {
            return key; // the cluster must refuse an empty key, so it gets no prefix
        }
        Bytes::from([self.run.as_bytes(), &key].concat())
    }
}

/// How an operation ended. `A`: its answer, as the cluster sent it or as its command means it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Ended<A = Served> {
    /// Done, with its answer, which may be a no.
    Done(A),
    /// Certainly not done. `why` is the error message.
    NotDone { cause: Cause, why: String },
    /// Done or not. `why` is the error message.
    Unknown { cause: Cause, why: String },
}

impl<A> Ended<A> {
    /// The outcome's name, as in `expect`.
    pub fn class(&self) -> &'static str {
        match self {
            Ended::Done(_) => "done",
            Ended::NotDone { .. } => "not_done",
            Ended::Unknown { .. } => "unknown",
        }
    }
}

/// The value of a variable.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Datum {
    /// The variable has not been set yet.
    #[default]
    Unset,
    /// The value of an absent key.
    Absent,
    Number(u64),
    Bytes(Bytes),
}

/// A block that a worker is executing.
#[derive(Clone, Debug)]
pub(super) enum Loop {
    Times { left: u64 },
    Until(Time),
    Attempt,
    Arm,
}

#[derive(Clone, Debug)]
pub(super) struct Frame {
    pub(super) kind: Loop,
    /// First step of the body.
    pub(super) start: usize,
    /// First step after the block.
    pub(super) end: usize,
    pub(super) round: u64,
}

/// The state of one worker.
#[derive(Debug)]
pub(super) struct Worker {
    id: usize,
    pub(super) group: usize,
    pub(super) client: usize,
    /// Number of this client among the copies in its group, from 0.
    copy: usize,
    pub(super) pc: usize,
    pub(super) frames: Vec<Frame>,
    pub(super) variables: Vec<Datum>,
    pub(super) rng: fastrand::Rng,
    /// Number of values generated so far, which makes each one unique.
    written: u64,
    /// How the answer of the present command is read.
    pub(super) form: Form,
    pub(super) result: Option<Ended<Reply>>,
    /// Intended start of the command that is waiting for it.
    pub(super) intended_start: Option<Time>,
    /// New keys that the open command writes: their set and number.
    pub(super) new_keys: Vec<(usize, u64)>,
    /// Number of the next key to load.
    pub(super) load: u64,
    load_attempts: u32,
}

impl Worker {
    pub(super) fn new(id: usize, group: usize, client: usize, copy: usize, rng: fastrand::Rng) -> Worker {
        Worker {
            id,
            group,
            client,
            copy,
            pc: 0,
            frames: Vec::new(),
            variables: Vec::new(),
            rng,
            written: 0,
            form: Form::default(),
            result: None,
            intended_start: None,
            new_keys: Vec::new(),
            load: 0,
            load_attempts: 0,
        }
    }

    pub(super) fn client_name(&self, group: &Group) -> String {
        match group.copies {
            1 => group.name.clone(),
            _ => format!("{}-{}", group.name, self.copy + 1),
        }
    }

    pub(super) fn enter(&mut self, kind: Loop, end: usize) -> Flow {
        self.frames.push(Frame { kind, start: self.pc + 1, end, round: 1 });
        Flow::Next
    }

    /// Ends a round: repeats the block, or continues after it.
    pub(super) fn end_round(&mut self, now: Time) -> Flow {
        // An `attempt` repeats while its last result is negative or not done. After an unknown outcome it stops.
        let is_final = match &self.result {
            Some(Ended::Done(reply)) => reply.no.is_none(),
            Some(Ended::NotDone { .. }) => false,
            Some(Ended::Unknown { .. }) | None => true,
        };

        let Some(frame) = self.frames.last_mut() else {
            return Flow::Next;
        };
        let goes_on = match &mut frame.kind {
            Loop::Times { left } => {
                *left -= 1;
                *left > 0
            }
            Loop::Until(end) => now < *end,
            Loop::Attempt => !is_final,
            Loop::Arm => false,
        };

        if goes_on {
            frame.round += 1;
            return Flow::To(frame.start);
        }
        self.frames.pop();
        Flow::Next
    }

    /// Leaves the innermost block if it is an arm of a `mix`.
    pub(super) fn leave_arm(&mut self) {
        if let Some(Frame { kind: Loop::Arm, end, .. }) = self.frames.last() {
            self.pc = *end;
            self.frames.pop();
        }
    }

    /// Leaves the outermost loop whose time is over at `moment`. Returns the first step after it.
    pub(super) fn leave_loop_over_by(&mut self, moment: Time) -> Option<usize> {
        let is_over = |frame: &Frame| matches!(frame.kind, Loop::Until(end) if end <= moment);
        let depth = self.frames.iter().position(is_over)?;
        let after_loop = self.frames[depth].end;
        self.frames.truncate(depth);
        Some(after_loop)
    }

    /// Stores the result of a command, and sets `$value`, `$version` and `$revision`.
    pub(super) fn set_result(&mut self, ended: Ended) {
        let ended = match ended {
            Ended::Done(served) => Ended::Done(self.form.read(served)),
            Ended::NotDone { cause, why } => Ended::NotDone { cause, why },
            Ended::Unknown { cause, why } => Ended::Unknown { cause, why },
        };

        // The variables 0, 1 and 2 are `$value`, `$version` and `$revision` (`RESULT_VARIABLES`).
        let mut value = Datum::Absent;
        let mut version = Datum::Unset;
        if let Ended::Done(reply) = &ended {
            value = reply.value().map_or(Datum::Absent, Datum::Bytes);
            version = version_of(reply).map_or(Datum::Unset, Datum::Number);
            self.variables[2] = match &reply.served {
                Served::Done(done) | Served::StaleDone { done, .. } => Datum::Number(done.revision),
                Served::Stale { revision, .. } => Datum::Number(*revision),
                Served::Changes(changes) => Datum::Number(changes.revision),
                _ => Datum::Unset,
            };
        }

        self.variables[0] = value;
        self.variables[1] = version;
        self.result = Some(ended);
    }

    /// After an attempt to load a key: goes on to the next key, or allows another attempt.
    pub(super) fn after_load(&mut self, step: usize) -> Result<(), Stop> {
        let Some(Ended::NotDone { cause, why } | Ended::Unknown { cause, why }) = &self.result else {
            self.load += step as u64;
            self.load_attempts = 0;
            return Ok(());
        };

        self.load_attempts += 1;
        // With no reachable endpoint or an incompatible one, further attempts are pointless.
        if self.load_attempts < LOAD_ATTEMPTS_MAX && !matches!(cause, Cause::NoEndpoint | Cause::Protocol) {
            return Ok(());
        }
        let why = why.clone();
        Err(Stop::Load { cause: *cause, why })
    }

    /// A value that is unique in the run: it contains the number of the worker and a counter.
    pub(super) fn value(&mut self, values: &mut Values) -> Bytes {
        self.written += 1;
        values.value(self.id as u64, self.written - 1)
    }

    /// Substitutes the names in a word.
    pub(super) fn render(
        &mut self,
        generators: &mut Generators,
        program: &Program,
        template: &Template,
    ) -> Result<Bytes, String> {
        if let [part] = template.parts.as_slice() {
            return self.part(generators, program, part);
        }
        let mut word = Vec::new();
        for part in &template.parts {
            word.extend_from_slice(&self.part(generators, program, part)?);
        }
        Ok(Bytes::from(word))
    }

    /// A word of `print`. A command could not use the value of an absent key, but a reader wants to see that it is absent.
    pub(super) fn printed(
        &mut self,
        generators: &mut Generators,
        program: &Program,
        template: &Template,
    ) -> Result<String, String> {
        let mut word = Vec::new();
        for part in &template.parts {
            match part {
                Part::Variable(slot) if matches!(self.variables[*slot], Datum::Absent) => word.extend(b"(absent)"),
                _ => word.extend_from_slice(&self.part(generators, program, part)?),
            }
        }
        Ok(String::from_utf8_lossy(&word).into_owned())
    }

    fn part(&mut self, generators: &mut Generators, program: &Program, part: &Part) -> Result<Bytes, String> {
        Ok(match part {
            Part::Text(text) => text.clone(),
            Part::Variable(slot) => match &self.variables[*slot] {
                Datum::Bytes(bytes) => bytes.clone(),
                Datum::Number(number) => Bytes::from(number.to_string()),
                Datum::Absent => {
                    return Err(format!("${} holds no value: the key is absent", program.variables[*slot]));
                }
                Datum::Unset => return Err(format!("${} was not set yet", program.variables[*slot])),
            },
            Part::Key(keys) => {
                let number = generators.keys[*keys].draw(&mut self.rng);
                generators.keys[*keys].key(number)
            }
            Part::NextKey(keys) => {
                let number = generators.keys[*keys].grow();
                self.new_keys.push((*keys, number));
                generators.keys[*keys].key(number)
            }
            Part::Value(values) => self.value(&mut generators.values[*values]),
            Part::Client => Bytes::from(self.client_name(&program.groups[self.group])),
            Part::Copy => Bytes::from((self.copy + 1).to_string()),
            Part::Round => {
                let is_loop = |frame: &&Frame| !matches!(frame.kind, Loop::Arm);
                let innermost = self.frames.iter().rev().find(is_loop);
                Bytes::from(innermost.map_or(0, |frame| frame.round).to_string())
            }
        })
    }

    /// Substitutes the names in a command.
    pub(super) fn fill_in(
        &mut self,
        generators: &mut Generators,
        program: &Program,
        template: &CommandTemplate,
    ) -> Result<DataCommand, String> {
        let expects_absent = self.expects_absent(template);
        let mut command = match &template.pattern {
            // A `cas` that expects an absent key becomes a `put` if absent, which has no word for the old value.
            DataCommand::Cas { key, new, prev, ttl, lease, keep_ttl, .. } if expects_absent => DataCommand::Put {
                key: key.clone(),
                value: new.clone(),
                if_absent: true,
                prev: *prev,
                ttl: ttl.clone(),
                lease: lease.clone(),
                keep_ttl: *keep_ttl,
            },
            pattern => pattern.clone(),
        };

        let words = template.words.iter().enumerate();
        let mut words = words.filter(|(index, _)| !(expects_absent && *index == OLD));
        command.each_word(&mut |role, word| {
            let (_, template) = words.next().ok_or("a word is missing")?;
            let rendered = self.render(generators, program, template)?;
            *word = match role {
                Role::Key | Role::Bound | Role::Lease => generators.with_run_prefix(rendered),
                Role::Value | Role::Number | Role::Time => rendered,
            };
            Ok::<(), String>(())
        })?;

        // An empty prefix would also match the keys of other runs.
        let run = || Bytes::from(generators.run.clone());
        match &mut command {
            DataCommand::List { prefix, .. }
            | DataCommand::Lease {
                command: LeaseCommand::List { prefix, .. } | LeaseCommand::Grant { prefix, id: None, .. },
            } if prefix.as_ref().is_none_or(Bytes::is_empty) => *prefix = Some(run()),
            DataCommand::Watch { prefix: Some(prefix), .. } if prefix.is_empty() => *prefix = run(),
            _ => {}
        }

        command.name_lease(|| self.rng.u64(..));
        Ok(command)
    }

    /// Whether the `--old` of a cas is a variable that holds the value of an absent key.
    fn expects_absent(&self, template: &CommandTemplate) -> bool {
        let DataCommand::Cas { old: Some(_), .. } = &template.pattern else {
            return false;
        };
        let variable = template.words.get(OLD).and_then(Template::as_variable);
        variable.is_some_and(|slot| self.variables[slot] == Datum::Absent)
    }

    /// The value of a `let` expression.
    pub(super) fn evaluate(
        &mut self,
        generators: &mut Generators,
        program: &Program,
        expression: &Expression,
    ) -> Result<Datum, String> {
        let Some((operator, second)) = &expression.rest else {
            // Copying a variable preserves `Absent` and `Unset`.
            if let Some(slot) = expression.first.as_variable() {
                return Ok(self.variables[slot].clone());
            }
            return Ok(Datum::Bytes(self.render(generators, program, &expression.first)?));
        };

        let first = number(&self.render(generators, program, &expression.first)?)?;
        let second = number(&self.render(generators, program, second)?)?;
        let result = operator.apply(first, second);
        result
            .map(Datum::Number)
            .ok_or_else(|| format!("{first} {operator} {second} is not a number from 0 to {}", u64::MAX))
    }

    /// Compares the last result with an expectation. `None`: it holds. Otherwise returns the expected and the actual
    /// result.
    pub(super) fn check_expectation(
        &mut self,
        generators: &mut Generators,
        program: &Program,
        expectation: &Expectation,
    ) -> Result<Option<(String, String)>, String> {
        let Some(result) = self.result.clone() else {
            return Err("no command comes before this line".to_owned());
        };

        let mut expected = expectation.name().to_owned();
        let holds = match (expectation, &result) {
            (Expectation::Class(class), result) => result.class() == *class,
            (Expectation::Yes, Ended::Done(reply)) => reply.no.is_none(),
            (Expectation::No, Ended::Done(reply)) => reply.no.is_some(),
            (Expectation::Answer(answer), Ended::Done(reply)) => reply.kind() == *answer || reply.no == Some(*answer),
            (Expectation::Absent, Ended::Done(reply)) => reply.value().is_none(),
            (Expectation::Value { comparison, with }, Ended::Done(reply)) => {
                let with = self.render(generators, program, with)?;
                expected = format!("value {comparison} {}", render::quote(&with));
                match reply.value() {
                    None => false,
                    Some(found) if comparison.is_equality() => comparison.holds(&found, &with),
                    Some(found) => comparison.holds(number::<i128>(&found)?, number::<i128>(&with)?),
                }
            }
            (Expectation::Cause(expected), Ended::NotDone { cause, .. } | Ended::Unknown { cause, .. }) => {
                expected == cause
            }
            (_, Ended::Done(_) | Ended::NotDone { .. } | Ended::Unknown { .. }) => false,
        };

        Ok((!holds).then(|| (expected, shown(&result))))
    }
}

/// The version of the value in a reply: the revision of its last change.
fn version_of(reply: &Reply) -> Option<u64> {
    match &reply.served {
        Served::Changes(changes) => {
            let last = changes.changes.last()?;
            last.value.is_some().then_some(last.revision)
        }
        _ => reply.versioned().map(|found| found.version),
    }
}

fn number<T: FromStr>(bytes: &[u8]) -> Result<T, String> {
    let text = std::str::from_utf8(bytes).ok();
    let parsed = text.and_then(|text| text.trim().parse().ok());
    parsed.ok_or_else(|| format!("{} is not a whole number", render::quote(bytes)))
}

/// A result as one line of text.
fn shown(ended: &Ended<Reply>) -> String {
    match ended {
        Ended::Done(reply) => {
            let answer = reply.no.unwrap_or_else(|| reply.kind()).name();
            match reply.value() {
                Some(found) => format!("done: {answer}, value {}", render::quote(&found)),
                None => format!("done: {answer}"),
            }
        }
        Ended::NotDone { why, .. } => format!("not done: {why}"),
        Ended::Unknown { why, .. } => format!("unknown: {why}"),
    }
}
