//! Runs the units of a program, each one completely or not at all.

use crate::context::{Caches, Context, Halt};
use crate::error::{self, Error};
use crate::options::Options;
use crate::prefetch;
use crate::program::{Body, Outcome, Program, RedisUnit};
use crate::reply::{Protocol, Reply};
use crate::slow_log::{self, SlowEntry};
use crate::table;
use bytes::Bytes;
use std::borrow::Borrow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use synod_engine::program::{self, BYTES_PER_STEP, Clocks, Origin, View};
use synod_proto::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use synod_proto::kv::txn::ANSWER_BYTES_MAX;

/// The longest reply of a unit. The rest is for the program's framing.
const UNIT_REPLY_BYTES_MAX: usize = PROGRAM_REPLY_BYTES_MAX - 16;
/// A reply is copied into RESP, into the program's reply, and into the output of a connection.
const REPLY_COPIES: usize = 3;

/// The reply of a program before its first unit.
const EMPTY_REPLY_BYTES: usize = 1;

/// Runs Redis commands and scripts for a node.
#[derive(Debug, Default)]
pub struct Executor {
    caches: Caches,
    options: Options,
}

impl program::Executor for Executor {
    fn run(&mut self, program: &Bytes, view: &mut dyn View) -> Option<Vec<u8>> {
        let decoded = Program::decode_head(program).and_then(|(head, mut units)| {
            // A later unit that cannot be read ends the program, and is the first of the next one.
            let first = units.next().transpose()?;
            Ok((head, first.into_iter().chain(units.map_while(Result::ok))))
        });
        // Each outcome is encoded and freed at once, so the next one gets the same memory.
        let mut reply = Vec::new();
        match decoded {
            Ok((head, units)) => self.run_units(&head, units, view, |outcome| outcome.append_to(&mut reply)),
            Err(error) => {
                failed(Error::new(format!("ERR the leader cannot read this request: {error}"))).append_to(&mut reply);
            }
        }
        (!reply.is_empty()).then_some(reply)
    }

    fn origin(&self, program: &Bytes) -> Origin {
        let Ok((program, mut units)) = Program::decode_head(program) else {
            return Origin::default();
        };
        let first = units.next().and_then(Result::ok);
        let commands = match first.as_ref().map(|unit| &unit.body) {
            Some(Body::Command(words)) => std::slice::from_ref(words),
            Some(Body::Transaction { commands, .. }) => commands,
            None => &[],
        };
        let (mut script, mut keys) = (crc32fast::Hasher::new(), crc32fast::Hasher::new());
        keys.update(first.as_ref().map(|unit| unit.db).as_slice());
        for words in commands {
            let spec = table::find(words).ok();
            spec.iter().flat_map(|spec| spec.keys(words)).for_each(|named| keys.update(named.key));
            let is_call = spec.is_some_and(|spec| spec.name.starts_with("eval"));
            let name = words.iter().take(1 + usize::from(is_call));
            name.for_each(|word| script.update(word));
        }
        let user = program.user.map_or(0, |user| crc32fast::hash(user.name.as_bytes()));
        keys.update(&user.to_be_bytes());
        let script = u64::from(script.finalize());
        Origin { user: user.into(), script, call: script << 32 | u64::from(keys.finalize()) }
    }

    fn clocks(&self) -> Option<Clocks> {
        self.options.clocks
    }
}

impl Executor {
    /// An executor that knows no script yet.
    pub fn new(options: Options) -> Executor {
        let mut caches = Caches::default();
        caches.scripts.clocks = options.clocks;
        Executor { caches, options }
    }

    /// Runs units until one must wait or ends the program. Returns the outcomes of those that ran.
    pub fn run_program(&mut self, program: &Program, view: &mut dyn View) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        self.run_units(program, program.units.iter(), view, |outcome| outcomes.push(outcome));
        outcomes
    }

    fn run_units(
        &mut self,
        program: &Program,
        units: impl Iterator<Item = impl Borrow<RedisUnit>>,
        view: &mut dyn View,
        mut ended: impl FnMut(Outcome),
    ) {
        let (mut units, mut reply_bytes) = (units.fuse(), EMPTY_REPLY_BYTES);
        loop {
            let next: [_; prefetch::UNITS] = std::array::from_fn(|_| units.next());
            if next[1].is_some() {
                prefetch::announce(next.iter().flatten().map(Borrow::borrow), view);
            }
            for unit in next {
                let Some(outcome) = unit.and_then(|unit| self.run_unit(program, unit.borrow(), reply_bytes, view))
                else {
                    return;
                };
                reply_bytes += outcome.encoded_bytes();
                let is_last = outcome.ends_program() || reply_bytes > ANSWER_BYTES_MAX / 2;
                ended(outcome);
                if is_last {
                    return;
                }
            }
        }
    }

    /// `None`: the unit must run later, or in a program of its own. `reply_bytes`: the reply of the units before it.
    fn run_unit(
        &mut self,
        program: &Program,
        unit: &RedisUnit,
        reply_bytes: usize,
        view: &mut dyn View,
    ) -> Option<Outcome> {
        let reserved_bytes = program.reply_bytes_max.map_or(usize::MAX, |bytes| bytes as usize);
        let mut needed_bytes = None;
        let ended = view.begin_unit().map_err(Halt::from).and_then(|()| {
            let ran = catch_unwind(AssertUnwindSafe(|| run_body(program, unit, self, view)));
            let ran = ran.unwrap_or_else(|_| {
                *self = Executor::new(self.options.clone());
                Err(Halt::Failed(Error::new("ERR nothing was done: internal error, see the log of the node")))
            });
            let bytes = ran.as_ref().map_or(0, Outcome::encoded_bytes);
            view.charge((REPLY_COPIES * bytes / BYTES_PER_STEP) as u64);
            let ran = ran.and_then(|outcome| match bytes {
                bytes if bytes > UNIT_REPLY_BYTES_MAX => Err(Halt::Failed(error::REPLY_TOO_LONG)),
                // A unit with a reply that is too large for the log goes alone, so that the other replies survive a repeat.
                bytes if reply_bytes > EMPTY_REPLY_BYTES && reply_bytes + bytes > ANSWER_BYTES_MAX => Err(Halt::Later),
                // `write-that-ran-is-answered`
                bytes if reply_bytes + bytes > reserved_bytes => {
                    needed_bytes = (reply_bytes == EMPTY_REPLY_BYTES).then_some((reply_bytes + bytes) as u32);
                    Err(Halt::Later)
                }
                bytes => view.reserve_reply(reply_bytes + bytes).map(|()| outcome).map_err(Halt::from),
            });
            match ran {
                Ok(_) => view.end_unit()?,
                Err(_) => view.undo_unit(),
            }
            ran
        });
        // A slow unit runs alone, so the next one is only left for later.
        if let Some(timer) = view.timer().filter(|_| !matches!(ended, Err(Halt::Later | Halt::NeedsScript(_)))) {
            self.options.slow_log.push(SlowEntry {
                unix_ms: view.unix_ms(),
                took_us: timer.elapsed().as_micros() as u64,
                user: program.user.as_ref().map_or(Bytes::new(), |user| Bytes::copy_from_slice(user.name.as_bytes())),
                words: slow_log::words_of(&unit.body),
            });
        }
        let outcome = match ended {
            Ok(outcome) => return Some(outcome),
            Err(Halt::Later) => Outcome::NeedsSpace(needed_bytes?),
            Err(Halt::NeedsScript(hash)) => Outcome::NeedsScript(hash),
            Err(Halt::Failed(error)) => failed(error),
        };
        let reserved = view.reserve_reply(reply_bytes + outcome.encoded_bytes());
        reserved.ok().map(|()| outcome)
    }
}

fn run_body(
    program: &Program,
    unit: &RedisUnit,
    executor: &mut Executor,
    view: &mut dyn View,
) -> Result<Outcome, Halt> {
    if let Body::Transaction { watched, .. } = &unit.body
        && !watched.is_empty()
    {
        if view.any_changed(watched)? {
            return Ok(Outcome::Aborted);
        }
        view.mark_conditional();
    }
    let cx = &mut Context::new(view, program, &mut executor.caches, &executor.options, unit.db);
    let outcome = match &unit.body {
        Body::Command(words) => run_command(cx, words),
        Body::Transaction { commands, .. } => run_transaction(cx, commands),
    };
    let (halt, allowance) = (cx.halted().cloned(), cx.allowance);
    view.allow(allowance);
    halt.map_or(Ok(outcome), Err)
}

fn run_command(cx: &mut Context<'_>, words: &[Bytes]) -> Outcome {
    let spec = match table::find(words) {
        Ok(spec) => spec,
        Err(error) => return failed(error),
    };
    let reply = cx.run(spec, words);
    match cx.blocked.take() {
        Some(arguments) if spec.is_blocking() => Outcome::Blocked([&words[..1], &arguments].concat()),
        _ => Outcome::Reply(encode(reply, cx.program().protocol)),
    }
}

fn run_transaction(cx: &mut Context<'_>, commands: &[Vec<Bytes>]) -> Outcome {
    let mut replies = Vec::with_capacity(commands.len());
    let mut bytes = 0;
    for words in commands {
        let reply = encode(run_queued(cx, words), cx.protocol); // HELLO may have changed it
        bytes += reply.len();
        if bytes > UNIT_REPLY_BYTES_MAX {
            cx.halt(Halt::Failed(error::REPLY_TOO_LONG));
        }
        if cx.check_reply(bytes).is_err() || cx.halted().is_some() {
            break;
        }
        replies.push(reply);
    }
    Outcome::Committed(replies)
}

/// Runs one command of a transaction. A blocking command does not wait there.
fn run_queued(cx: &mut Context<'_>, words: &[Bytes]) -> Result<Reply, Error> {
    let reply = cx.run(table::find(words)?, words);
    cx.blocked = None;
    reply
}

fn encode(reply: Result<Reply, Error>, protocol: Protocol) -> Bytes {
    let reply = match reply {
        Ok(Reply::Number(0)) => return Bytes::from_static(b":0\r\n"),
        Ok(Reply::Number(1)) => return Bytes::from_static(b":1\r\n"),
        Ok(Reply::Status("OK")) => return Bytes::from_static(b"+OK\r\n"),
        reply => reply.unwrap_or_else(Reply::Error),
    };
    let mut bytes = Vec::with_capacity(32 + reply.bytes());
    reply.write(protocol, &mut bytes);
    bytes.into()
}

fn failed(error: Error) -> Outcome {
    Outcome::Reply(encode(Err(error), Protocol::default()))
}
