//! Redis commands in a cluster whose protocol version is below 3, and which therefore runs no programs.
//!
//! Only clusters founded by release 0.1.0 or 0.2.0 need this folder, until `synod finish-upgrade` has run. It must stay
//! as long as those releases can be upgraded directly.
//!
//! * `direct`: commands that equal actions of a native transaction are sent as one.
//! * `key_copy`: the others run at this node on a copy of their keys. Its changes are written if the keys still have
//!   the versions that were read.

mod direct;
mod key_copy;

use super::native::valid_key;
use super::runner::Runner;
use super::{RedisCommand, Watched};
use bytes::Bytes;
use direct::{Direct, Form};
use key_copy::KeyCopy;
use synod_proto::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use synod_proto::kv::query::KEYS_MAX;
use synod_proto::kv::{Action, ActionAnswer, Answer, Condition, Op, Page, Query, Test, Txn};
use synod_proto::wire::RequestOp;
use synod_redis::error::{self, Error};
use synod_redis::program::{Body, Outcome, Program, RedisUnit};
use synod_redis::reply::{Protocol, Reply};
use synod_redis::spec::Spec;
use synod_redis::table;

/// The error for what only programs can do.
pub const UPGRADE_NEEDED: Error =
    error::fixed("ERR this command needs protocol version 3: upgrade all nodes, then run synod finish-upgrade");
pub(super) const TOO_MUCH: Error = error::fixed(
    "ERR too much at once: at most 1024 keys and 2 MiB until synod finish-upgrade has run, nothing was done",
);
/// Units that read more bytes than this run in smaller parts.
const READ_BYTES_MAX: usize = 4 << 20;
/// Maximum number of reads among the actions of one transaction. Two values of the largest size would not fit into its
/// answer.
const DIRECT_READS_MAX: usize = 1;

/// The requests of one batch.
#[derive(Debug, Default)]
pub(super) struct State {
    watched: Vec<Watched>,
    pub(super) saw_watched_change: bool,
    /// Bytes of values that were read for the current part.
    pub(super) read_bytes: usize,
    request: Option<Awaited>,
}

#[derive(Debug)]
enum Awaited {
    /// One transaction. For each command: the form of its reply, and the number of its actions.
    Direct(Vec<(Form, usize)>),
    /// A page of the keys of a copy.
    Read { copy: Box<KeyCopy>, query: Query, is_first: bool },
    /// The changes of a copy, or only a check that its pages belong together.
    Write(Vec<Outcome>),
}

/// What an answer leads to.
pub(super) enum Step {
    /// Another request, which concerns this many units.
    Ask(usize, RequestOp),
    Ended(Vec<Outcome>),
    /// Another client has changed a key of the copy.
    Conflict,
    /// The values are too long to be read at once.
    TooLong,
    Unexpected,
}

/// Whether a command can run without programs.
pub fn is_supported(command: &RedisCommand) -> bool {
    has_support(command.spec)
}

/// The same for all commands with this row.
pub(crate) fn has_support(spec: &Spec) -> bool {
    let has_strings = ["bitmap", "generic", "scripting", "string"].contains(&spec.group());
    has_strings && !["move", "sort", "sort_ro", "swapdb"].contains(&spec.name)
}

impl State {
    pub(super) fn new(watched: Vec<Watched>) -> State {
        State { watched, ..State::default() }
    }

    pub(super) fn has_watched_keys(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Builds the first request for as many units as fit into one: a transaction that does their work, or else a read
    /// of their keys. Returns the number of those units and the request, or `None` if the first unit alone has too many
    /// keys.
    pub(super) fn begin(&mut self, units: &[RedisUnit], unix_ms: u64) -> Option<(usize, RequestOp)> {
        let mut keys: Vec<Bytes> = self.watched.iter().map(|watched| watched.key.clone()).collect();
        let mut part = 0;
        for named in units.iter().map(named_keys) {
            if part > 0 && keys.len() + named.len() > KEYS_MAX {
                break;
            }
            keys.extend(named);
            part += 1;
        }

        self.read_bytes = 0;
        if let Some(txn) = self.direct(&units[..part]) {
            return Some((part, write(txn)));
        }

        let copy = Box::new(KeyCopy::new(keys, unix_ms));
        let keys = copy.keys();
        if keys.len() > KEYS_MAX {
            return None;
        }

        let query = Query::Keys(keys);
        let op = RequestOp::Query(query.clone());
        self.request = Some(Awaited::Read { copy, query, is_first: true });
        Some((part, op))
    }

    /// Translates the units into one native transaction. Returns `None` if they must run on a copy of their keys
    /// instead.
    fn direct(&mut self, units: &[RedisUnit]) -> Option<Txn> {
        let is_command = |unit: &RedisUnit| matches!(unit.body, Body::Command(_));
        // Commands between WATCH and EXEC must use a copy, which also reads the watched keys. That reveals a key that
        // is created and deleted again.
        if self.has_watched_keys() && units.iter().any(is_command) {
            return None;
        }

        let mut txn = Txn { conditions: self.watched.iter().map(condition).collect(), ..Txn::default() };
        let mut forms = Vec::new();
        for words in units.iter().flat_map(commands) {
            let direct = Direct::of(words)?;
            // A condition applies to the whole transaction, so a command that has one must be alone in it.
            if !direct.conditions.is_empty() && !matches!(units, [unit] if is_command(unit)) {
                return None;
            }
            forms.push((direct.form, direct.actions.len()));
            txn.conditions.extend(direct.conditions);
            txn.then.extend(direct.actions);
        }

        let reads = txn.then.iter().filter(|action| matches!(action, Action::Get { .. })).count();
        self.request = Some(Awaited::Direct(forms));
        // Two large values would not fit into the answer. Units that only read need no write, so they use a copy too.
        (reads <= DIRECT_READS_MAX && reads < txn.then.len()).then_some(txn)
    }

    /// Handles the answer to the last request, which concerned the first `part` units of the program.
    pub(super) fn receive(&mut self, answer: Answer, program: &Program, part: usize, runner: &mut Runner) -> Step {
        match (self.request.take(), answer) {
            // The conditions on the watched keys have failed, so EXEC is aborted.
            (Some(Awaited::Direct(_)), Answer::Txn(txn)) if !txn.held && self.has_watched_keys() => aborted(),
            (Some(Awaited::Direct(forms)), Answer::Txn(txn)) => {
                Step::Ended(direct_replies(&program.units[..part], forms, txn.answers, program.protocol))
            }
            (Some(Awaited::Write(outcomes)), Answer::Txn(txn)) if txn.held => Step::Ended(outcomes),
            // A key has changed since the copy was read.
            (Some(Awaited::Write(_)), Answer::Txn(_)) => Step::Conflict,
            (Some(Awaited::Read { mut copy, query, is_first }), Answer::Page(mut page)) => {
                if !self.load(&mut copy, &mut page, part) {
                    return Step::TooLong;
                }

                if let Some(query) = query.after(&page) {
                    let op = RequestOp::Query(query.clone());
                    self.request = Some(Awaited::Read { copy, query, is_first: false });
                    return Step::Ask(part, op);
                }

                let mut program = program.clone();
                program.units.truncate(part);
                self.run(&mut copy, &program, is_first, runner)
            }
            _ => Step::Unexpected,
        }
    }

    /// Returns `false` if too much was read.
    fn load(&mut self, copy: &mut KeyCopy, page: &mut Page, part: usize) -> bool {
        for entry in std::mem::take(&mut page.entries) {
            self.read_bytes += entry.value.value.len();
            copy.load(entry);
        }
        self.read_bytes <= if part > 1 { READ_BYTES_MAX } else { PROGRAM_REPLY_BYTES_MAX }
    }

    /// Runs the program on the copy. What it has changed is written by a transaction that holds only if the copy is
    /// still current. `is_one_read` says that all keys came in one page, so that the copy shows a single moment.
    fn run(&mut self, copy: &mut KeyCopy, program: &Program, is_one_read: bool, runner: &mut Runner) -> Step {
        let has_watched_change =
            |copy: &KeyCopy| self.watched.iter().any(|watched| copy.differs(&watched.key, watched.version));
        if has_watched_change(copy) && matches!(program.units[0].body, Body::Transaction { .. }) {
            return aborted();
        }

        copy.unit_steps = runner.unit_steps;
        let outcomes = runner.executor.run_program(program, copy);
        self.saw_watched_change |= has_watched_change(copy);
        let part = outcomes.len();
        let then = copy.changes();

        // If the keys came in several pages, even a read needs a transaction, to check that none changed between the
        // pages.
        if then.is_empty() && is_one_read {
            return Step::Ended(outcomes);
        }

        self.read_bytes += outcomes.iter().map(Outcome::encoded_bytes).sum::<usize>();
        self.request = Some(Awaited::Write(outcomes));
        Step::Ask(part, write(Txn { conditions: copy.conditions(), then, otherwise: vec![] }))
    }
}

fn commands(unit: &RedisUnit) -> &[Vec<Bytes>] {
    match &unit.body {
        Body::Command(words) => std::slice::from_ref(words),
        Body::Transaction { commands, .. } => commands,
    }
}

fn named_keys(unit: &RedisUnit) -> Vec<Bytes> {
    let named =
        commands(unit).iter().flat_map(|words| table::find(words).map(|spec| spec.keys(words)).unwrap_or_default());
    named.filter_map(|named| valid_key(0, named.key)).collect()
}

fn direct_replies(
    units: &[RedisUnit],
    forms: Vec<(Form, usize)>,
    answers: Vec<ActionAnswer>,
    protocol: Protocol,
) -> Vec<Outcome> {
    let mut answers = answers.into_iter();
    let mut replies = forms.into_iter().map(|(form, count)| form.reply(answers.by_ref().take(count).collect()));
    let encode = |reply: Reply| {
        let mut bytes = Vec::new();
        reply.write(protocol, &mut bytes);
        Bytes::from(bytes)
    };

    let of_unit = |unit: &RedisUnit| match &unit.body {
        Body::Command(_) => Outcome::Reply(encode(replies.next().unwrap_or(Reply::Null))),
        Body::Transaction { commands, .. } => {
            Outcome::Committed(replies.by_ref().take(commands.len()).map(encode).collect())
        }
    };
    units.iter().map(of_unit).collect()
}

fn aborted() -> Step {
    Step::Ended(vec![Outcome::Aborted])
}

fn condition(watched: &Watched) -> Condition {
    Condition { key: watched.key.clone(), test: watched.version.map_or(Test::Absent, Test::Version) }
}

fn write(txn: Txn) -> RequestOp {
    RequestOp::Write(Op::Txn(Box::new(txn)))
}
