//! What the `redis` library asks of the node: commands, rights and the log.

use super::cache::{AtQuota, LOG_LINES_MAX};
use super::convert::{self, Words};
use super::library::{Env, Failure, count, text};
use super::meter::{Halt, Meter};
use crate::context::CommandContext;
use crate::database;
use crate::error::Error;
use crate::reply::{Protocol, Reply};
use crate::spec::{Spec, is};
use crate::table::{self, NoRow};
use bytes::Bytes;
use mlua::Value;
use synod_engine::program::Allowance;

/// Steps for passing a command from Lua to Rust and back.
const CALL_STEPS: u64 = 50;
/// Steps for a line that the log shows by default.
const LOG_STEPS: u64 = 2000;
const LOG_BYTES_MAX: usize = 1024;
/// Commands that the Redis front answers.
const CONNECTION_COMMANDS: &str = "acl auth bgrewriteaof bgsave client command config debug discard exec hello \
    monitor multi psubscribe punsubscribe quit replicaof reset role save script shutdown slaveof ssubscribe \
    subscribe sunsubscribe unsubscribe unwatch wait waitaof watch";

const NOT_ALLOWED: Error = crate::error::fixed("ERR This Redis command is not allowed from script");

/// The unit in which a script runs.
pub(super) struct Host<'h, 'a> {
    pub(super) cx: &'h mut CommandContext<'a>,
    pub(super) is_read_only: bool,
    pub(super) at_quota: AtQuota,
    /// The meter's steps that the unit has been charged for.
    pub(super) charged: u64,
}

impl Host<'_, '_> {
    /// Serves one request of a script. Its first value says what is wanted: 2 or 3 runs the following command with that
    /// RESP version, 0 checks the rights for the following command, and 1 logs the following level and line. Returns
    /// the result, and whether it is an error reply.
    pub(super) fn serve(
        &mut self,
        env: Env<'_>,
        request: &[Value],
        words: &mut Words,
    ) -> Result<(Value, bool), Failure> {
        env.meter.count(CALL_STEPS)?;
        let protocol = match count(request, 0) {
            0 => {
                let words = command(env, &request[1..], words)?.map_err(raise)?;
                return Ok((Value::Boolean(self.may_run(words)?), false));
            }
            1 => {
                self.log(env.meter, count(request, 1), &text(request, 2))?;
                return Ok((Value::Nil, false));
            }
            2 => Protocol::Resp2,
            _ => Protocol::Resp3,
        };

        let reply = match command(env, &request[1..], words)? {
            Ok(words) => self.call(env.meter, words, protocol)?,
            Err(error) => Reply::Error(error),
        };
        words.list.clear();

        let is_error = matches!(reply, Reply::Error(_));
        Ok((convert::to_lua(env, reply, protocol)?, is_error))
    }

    /// The script and its commands draw on one budget.
    fn call(&mut self, meter: &Meter, words: &[Bytes], protocol: Protocol) -> Result<Reply, Halt> {
        self.cx.charge(meter.counted() - self.charged);
        let steps_left = self.cx.steps_left();

        self.cx.protocol = protocol;
        let reply = self.find(words).and_then(|spec| self.run(spec, words));
        self.cx.blocked = None; // a blocking command does not wait in a script
        if self.cx.halted().is_some() {
            return Err(Halt::Unit);
        }

        // The interpreter reads the clock when `redis.call` returns.
        meter.count(steps_left - self.cx.steps_left())?;
        self.charged = meter.counted();
        Ok(reply.unwrap_or_else(Reply::Error))
    }

    fn run(&mut self, spec: &Spec, words: &[Bytes]) -> Result<Reply, Error> {
        match self.at_quota {
            // Such a script gets only half of the reserve beyond the quota, because many scripts that only add data
            // begin with a DEL.
            AtQuota::Allowed => self.cx.denied_allowance = Allowance::HalfReserve,
            AtQuota::AllowedAfterWrite if spec.is_write() => self.at_quota = AtQuota::Allowed,
            AtQuota::AllowedAfterWrite | AtQuota::Denied => {}
        }
        let reply = self.cx.run(spec, words);
        self.cx.denied_allowance = Allowance::Quota;
        reply
    }

    fn find(&self, words: &[Bytes]) -> Result<&'static Spec, Error> {
        let spec = table::look_up(words).map_err(|why| match why {
            _ if is_connection_command(&words[0]) => NOT_ALLOWED,
            NoRow::Arity(_) => Error::new("ERR Wrong number of args calling Redis command from script"),
            NoRow::Unsupported(error) => error,
            NoRow::Unknown(_) => Error::new("ERR Unknown Redis command called from script"),
        })?;
        if !spec.is_allowed_in_scripts() {
            return Err(NOT_ALLOWED);
        }
        self.cx.require(spec.needs(words.len()))?;
        if self.is_read_only && spec.is_write() {
            return Err(Error::new("ERR Write commands are not allowed from read-only scripts."));
        }
        Ok(spec)
    }

    fn log(&mut self, meter: &Meter, level: usize, line: &[u8]) -> Result<(), Failure> {
        let level = [log::Level::Trace, log::Level::Debug, log::Level::Info, log::Level::Warn][level];
        if level <= log::Level::Info {
            meter.spend(LOG_STEPS)?;
        }

        let unix_ms = self.cx.unix_ms();
        if log::log_enabled!(level)
            && let Some(left) = self.cx.caches.scripts.log.take(unix_ms)
        {
            log::log!(level, "script: {}", line[..line.len().min(LOG_BYTES_MAX)].escape_ascii());
            if left == 0 {
                log::warn!("scripts have logged {LOG_LINES_MAX} lines: the rest of this minute's lines are dropped");
            }
        }
        Ok(())
    }

    fn may_run(&self, words: &[Bytes]) -> Result<bool, Failure> {
        let spec = table::find(words)
            .map_err(|_| Failure::Raise("ERR Invalid command passed to redis.acl_check_cmd()".into()))?;
        let may = self.cx.program().user.as_ref().is_none_or(|user| {
            spec.keys(words).iter().all(|named| {
                let key = database::stored_key(self.cx.db, named.key);
                if named.is_written { user.may_write(&key) } else { user.may_read(&key) }.is_ok()
            })
        });
        Ok(may)
    }
}

fn is_connection_command(name: &[u8]) -> bool {
    CONNECTION_COMMANDS.split(' ').any(|command| is(name, command))
}

/// The words of the command that a script names. The inner error is the script's to handle, and the outer one ends it.
fn command<'w>(env: Env<'_>, values: &[Value], words: &'w mut Words) -> Result<Result<&'w [Bytes], Error>, Halt> {
    if !words.set(env, values)? {
        return Ok(Err(Error::new("ERR Lua redis lib command arguments must be strings or integers")));
    }
    if values.is_empty() {
        return Ok(Err(Error::new("ERR Please specify at least one argument for this redis lib call")));
    }
    Ok(Ok(&words.list))
}

fn raise(error: Error) -> Failure {
    Failure::Raise(error.0.into_owned())
}
