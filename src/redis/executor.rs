//! Runs the units of a program, each one completely or not at all.

use crate::context::{Caches, CommandContext, Halt};
use crate::error::{self, Error};
use crate::options::Options;
use crate::prefetch;
use crate::program::{Body, Outcome, OutcomeWriter, Program, RedisUnit, Units};
use crate::reply::{Protocol, Reply};
use crate::slow_log::{self, SlowEntry};
use crate::table;
use bytes::Bytes;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;
use synod_engine::program::{self, BYTES_PER_STEP, Clocks, Origin, View};
use synod_proto::cluster_config::ClusterSettings;
use synod_proto::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use synod_proto::kv::txn::ANSWER_BYTES_MAX;
use synod_proto::wire::DecodeError;

/// The longest reply of a unit. The rest is for the program's framing.
const UNIT_REPLY_BYTES_MAX: usize = PROGRAM_REPLY_BYTES_MAX - 16;
/// A reply is copied into RESP, into the program's reply, and into the output of a connection.
const REPLY_COPIES: usize = 3;

/// Runs Redis commands and scripts for a node.
#[derive(Debug, Default)]
pub struct Executor {
    caches: Caches,
    options: Options,
    /// Memory that all programs share: empty units to decode into, and the reply.
    units: Vec<RedisUnit>,
    reply: OutcomeWriter,
    /// [`CommandContext::timed_from`] of the last unit.
    timed_from: Option<Duration>,
    has_effects: bool,
}

impl program::Executor for Executor {
    fn run(&mut self, program: &Bytes, view: &mut dyn View) -> Option<Vec<u8>> {
        self.reply.begin();
        let decoded = Program::decode_head(program).and_then(|(head, units)| self.decode_and_run(&head, units, view));
        if let Err(error) = decoded {
            fail(Error::new(format!("ERR the leader cannot read this request: {error}")), &mut self.reply);
        }
        self.reply.finish()
    }

    fn apply_settings(&mut self, settings: &ClusterSettings) {
        self.options.refuses_scripts = !settings.redis_scripts;
        self.options.refuses_flush = !settings.redis_flush;
    }

    /// Hashes the user, the commands and the keys of a program's first unit. The queue of slow units shares its time
    /// fairly by these hashes.
    fn origin(&self, program: &Bytes) -> Origin {
        let Ok((program, mut units)) = Program::decode_head(program) else {
            return Origin::default();
        };

        let mut first = RedisUnit::EMPTY;
        let first = (!units.is_empty() && units.take_into(&mut first).is_ok()).then_some(first);
        let commands = match first.as_ref().map(|unit| &unit.body) {
            Some(Body::Command(words)) => std::slice::from_ref(words),
            Some(Body::Transaction { commands, .. }) => commands,
            None => &[],
        };

        let mut script = crc32fast::Hasher::new();
        let mut keys = crc32fast::Hasher::new();
        keys.update(first.as_ref().map(|unit| unit.db).as_slice());
        for words in commands {
            let spec = table::find(words).ok();
            for named in spec.iter().flat_map(|spec| spec.keys(words)) {
                keys.update(named.key);
            }

            // The words that tell what code runs: the command's name, and for a call also the script or function.
            let name = words.iter().take(match spec {
                Some(spec) if spec.is_call() => 2,
                Some(spec) if spec.name.starts_with("function|") => words.len(), // with the code of a library
                _ => 1,
            });
            for word in name {
                script.update(word);
            }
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
        Executor { caches, options, ..Executor::default() }
    }

    /// Runs units until one must wait or ends the program. Returns the outcomes of those that ran.
    pub fn run_program(&mut self, program: &Program, view: &mut dyn View) -> Vec<Outcome> {
        self.reply.begin();
        _ = program.units.chunks(prefetch::UNITS).all(|units| self.run_units(program, units, view));
        let decode = |reply: Vec<u8>| Outcome::decode_all(&reply.into()).expect("this node has encoded them");
        self.reply.finish().map(decode).unwrap_or_default()
    }

    /// Whether the last unit that ran has emitted an effect. Even a blocked one can, as when it records a stream's consumer.
    pub fn has_effects(&self) -> bool {
        self.has_effects
    }

    /// Decodes and runs the units of a program, a few at a time so that their keys can be prefetched.
    ///
    /// Fails if the first unit cannot be decoded. If a later one cannot, the program ends before it, so that it is sent
    /// again as the first unit of the next program.
    fn decode_and_run(
        &mut self,
        head: &Program,
        mut encoded: Units<'_>,
        view: &mut dyn View,
    ) -> Result<(), DecodeError> {
        let mut units = std::mem::take(&mut self.units);
        units.resize(prefetch::UNITS, RedisUnit::EMPTY);

        let mut goes_on = true;
        while goes_on && !encoded.is_empty() {
            let mut count = 0;
            while count < units.len() && !encoded.is_empty() {
                match encoded.take_into(&mut units[count]) {
                    Ok(()) => count += 1,
                    Err(error) if count == 0 && self.reply.len() == OutcomeWriter::EMPTY_BYTES => return Err(error),
                    Err(_) => units[count].clear(),
                }
            }

            goes_on = self.run_units(head, &units[..count], view);
            for unit in &mut units[..count] {
                unit.clear();
            }
        }

        self.units = units;
        Ok(())
    }

    /// Returns whether further units may run.
    fn run_units(&mut self, program: &Program, units: &[RedisUnit], view: &mut dyn View) -> bool {
        if units.len() > 1 {
            prefetch::announce(units, view);
        }
        units.iter().all(|unit| self.run_unit(program, unit, view) && self.reply.len() <= ANSWER_BYTES_MAX / 2)
    }

    /// Runs one unit, and adds its outcome to the reply. A unit that must run later, or in a program of its own, gets
    /// no outcome. Returns whether further units may run.
    fn run_unit(&mut self, program: &Program, unit: &RedisUnit, view: &mut dyn View) -> bool {
        let before = self.reply.len();
        let mut needed_bytes = None;
        let ended = match view.begin_unit() {
            Ok(()) => self.run_begun_unit(program, unit, view, &mut needed_bytes),
            Err(stop) => Err(Halt::from(stop)),
        };

        // Only a slow unit has a timer, and it runs alone. The unit after it sees that timer too, but is only
        // postponed, and must stay out of the slow log.
        let is_slow = view.timer().is_some() || self.reply.len() - before > slow_log::LARGE_REPLY_BYTES;
        if is_slow && !matches!(ended, Err(Halt::Later | Halt::NeedsScript(_))) {
            self.log_slow_unit(program, unit, view);
        }

        let halt = match ended {
            Ok(goes_on) => return goes_on,
            Err(halt) => halt,
        };
        // The unit has halted, so the reason replaces whatever it has written to the reply.
        self.reply.truncate(before);
        let goes_on = matches!(halt, Halt::Failed(_));
        match (halt, needed_bytes) {
            (Halt::Later, None) => return false,
            (Halt::Later, Some(bytes)) => self.reply.push(&Outcome::NeedsSpace(bytes)),
            (Halt::NeedsScript(hash), _) => self.reply.push(&Outcome::NeedsScript(hash)),
            (Halt::Failed(error), _) => fail(error, &mut self.reply),
        }

        if view.reserve_reply(self.reply.len()).is_err() {
            self.reply.truncate(before);
            return false;
        }
        goes_on
    }

    /// Runs a unit that the view has begun, and then ends or undoes it. If the program's first unit is undone because
    /// its reply exceeds the reservation, `needed_bytes` gets the size of that reply.
    #[inline]
    fn run_begun_unit(
        &mut self,
        program: &Program,
        unit: &RedisUnit,
        view: &mut dyn View,
        needed_bytes: &mut Option<u32>,
    ) -> Result<bool, Halt> {
        let reserved_bytes = program.reply_bytes_max.map_or(usize::MAX, |bytes| bytes as usize);
        let before = self.reply.len();
        let is_first = before == OutcomeWriter::EMPTY_BYTES;

        // A panic fails only this unit. The caches are replaced, because it may have left them half updated.
        let ran = catch_unwind(AssertUnwindSafe(|| run_body(program, unit, self, view)));
        let ran = ran.unwrap_or_else(|_| {
            self.caches = Executor::new(self.options.clone()).caches;
            Err(Halt::Failed(Error::new("ERR nothing was done: internal error, see the log of the node")))
        });

        let ran = ran.and_then(|goes_on| {
            let bytes = self.reply.len();
            view.charge((REPLY_COPIES * (bytes - before) / BYTES_PER_STEP) as u64);
            if bytes - before > UNIT_REPLY_BYTES_MAX {
                return Err(Halt::Failed(error::REPLY_TOO_LONG));
            }
            // A unit whose reply is too large for the log runs in a program of its own, so that a retry can still get
            // the replies of the other units.
            if !is_first && bytes > ANSWER_BYTES_MAX {
                return Err(Halt::Later);
            }
            // `write-that-ran-is-answered`: a unit is undone if the client's node has not reserved memory for its
            // reply.
            if bytes > reserved_bytes {
                *needed_bytes = is_first.then_some(bytes as u32);
                return Err(Halt::Later);
            }
            view.reserve_reply(bytes)?;
            Ok(goes_on)
        });

        match ran {
            Ok(_) => view.end_unit()?,
            Err(_) => view.undo_unit(),
        }
        ran
    }

    #[cold]
    fn log_slow_unit(&self, program: &Program, unit: &RedisUnit, view: &dyn View) {
        let measured = || Some((self.options.clocks?.wall)().saturating_sub(self.timed_from?));
        let took = view.timer().map(|timer| timer.elapsed()).or_else(measured);
        self.options.slow_log.push(SlowEntry {
            unix_ms: view.unix_ms(),
            took_us: took.unwrap_or_default().as_micros() as u64,
            user: program.user.as_ref().map_or(Bytes::new(), |user| Bytes::copy_from_slice(user.name.as_bytes())),
            client: program.client.as_ref().and_then(|address| str::from_utf8(address).ok()?.parse().ok()),
            words: slow_log::words_of(&unit.body),
        });
    }
}

/// Runs a unit's command or transaction, and writes its outcome. Returns whether further units may run, which they may
/// not after a blocked command. After a halt, the reply may end in an incomplete outcome, which the caller must remove.
fn run_body(program: &Program, unit: &RedisUnit, executor: &mut Executor, view: &mut dyn View) -> Result<bool, Halt> {
    let out = &mut executor.reply;
    if let Body::Transaction { watched, .. } = &unit.body
        && !watched.is_empty()
    {
        if view.any_changed(watched)? {
            out.push(&Outcome::Aborted);
            return Ok(true);
        }
        // A write under WATCH is conditional, so its keys may be locks, which the store must know for their TTLs.
        view.mark_conditional();
    }

    let cx = &mut CommandContext::new(view, program, &mut executor.caches, &executor.options, unit.db);
    match &unit.body {
        Body::Command(words) => run_command(cx, words, out),
        Body::Transaction { commands, .. } => run_transaction(cx, commands, out),
    }

    let halt = cx.halted().cloned();
    let allowance = cx.allowance;
    let is_blocked = cx.blocked.is_some();
    executor.timed_from = cx.timed_from;
    executor.has_effects = cx.has_effects;
    view.allow(allowance);
    halt.map_or(Ok(!is_blocked), Err)
}

fn run_command(cx: &mut CommandContext<'_>, words: &[Bytes], out: &mut OutcomeWriter) {
    let spec = match table::find(words) {
        Ok(spec) => spec,
        Err(error) => return fail(error, out),
    };
    cx.is_alone = !spec.is_call();
    let reply = cx.run(spec, words).unwrap_or_else(Reply::Error);
    cx.blocked.take_if(|_| !spec.is_blocking());
    match &cx.blocked {
        Some(arguments) => out.push(&Outcome::Blocked([&words[..1], arguments].concat())),
        None => out.push_reply(&reply, cx.program().protocol),
    }
}

fn run_transaction(cx: &mut CommandContext<'_>, commands: &[Vec<Bytes>], out: &mut OutcomeWriter) {
    let before = out.len();
    out.begin_committed(commands.len());
    for words in commands {
        let spec = table::find(words).or_else(|unknown| crate::tracking::find(words, unknown));
        let reply = spec.and_then(|spec| cx.run(spec, words)).unwrap_or_else(Reply::Error);
        cx.blocked = None; // a blocking command does not wait here
        out.push_item(&reply, cx.protocol); // a HELLO in the transaction may have changed the protocol

        let bytes = out.len() - before;
        if bytes > UNIT_REPLY_BYTES_MAX {
            cx.halt(Halt::Failed(error::REPLY_TOO_LONG));
        }
        if cx.check_reply(bytes).is_err() || cx.halted().is_some() {
            break;
        }
    }
}

fn fail(error: Error, out: &mut OutcomeWriter) {
    out.push_reply(&Reply::Error(error), Protocol::default());
}
