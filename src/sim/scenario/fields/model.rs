//! What a client knows about a hash field that only it uses, in real time. This shares no code with the commands.
//!
//! Every command shows whether its field was present, so each reply is a check.

use crate::report::Violation;
use fastrand::Rng;
use std::time::Duration;
use synod_paxos::Ballot;
use synod_paxos::time::Time;
use synod_workload::redis::Reply;

const MILLION: u32 = 1_000_000;
/// Stamps are whole milliseconds.
const ROUNDING: Duration = Duration::from_millis(1);

/// A command on one field. TTLs are in milliseconds.
#[derive(Clone, Copy, Debug)]
pub(super) enum Command {
    Get,
    GetAll,
    Scan,
    Random,
    Ttl,
    Set(i64),
    SetIfAbsent(i64, u64),
    Increment,
    Expire(u64),
    ExpireInScript(u64),
    GetAndExpire(u64),
    Persist,
    GetAndDelete,
}

impl Command {
    pub(super) fn is_write(self) -> bool {
        !matches!(self, Command::Get | Command::GetAll | Command::Scan | Command::Random | Command::Ttl)
    }
}

/// When a command was sent or answered, and the ballot of the newest chosen entry at that time.
#[derive(Clone, Copy, Debug)]
pub(super) struct Moment {
    pub(super) at: Time,
    pub(super) ballot: Ballot,
}

/// The promises that the clocks of a run allow.
#[derive(Clone, Copy, Debug)]
pub(super) struct Tolerance {
    pub(super) rate_ppm: u32,
    /// A single voter whose wall clock jumps keeps only the TTLs of conditional writes.
    pub(super) keeps_only_locks: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Field {
    pub(super) key: &'static str,
    pub(super) name: String,
    value: Option<i64>,
    ttl: Option<Ttl>,
}

#[derive(Clone, Copy, Debug)]
struct Ttl {
    lives_until: Time,
    /// This holds while `ballot` leads, because an election may lose some time.
    gone_by: Time,
    ballot: Ballot,
}

impl Field {
    pub(super) fn absent(key: &'static str, name: String) -> Field {
        Field { key, name, value: None, ttl: None }
    }

    /// The value once every TTL has ended.
    pub(super) fn lasting_value(&self) -> Option<i64> {
        if self.ttl.is_some() { None } else { self.value }
    }

    /// A field with a TTL is mostly read, so that reads meet its end.
    pub(super) fn draw_command(&self, rng: &mut Rng) -> Command {
        let value = rng.i64(1..1 << 40);
        let ttl_ms = if rng.u8(..8) == 0 { rng.u64(1..6_000) } else { rng.u64(1..200) };
        let choices = if self.ttl.is_some() { 50 } else { 13 };
        match rng.u8(..choices) {
            0 => Command::Set(value),
            1 => Command::Increment,
            2 => Command::Expire(ttl_ms),
            3 => Command::ExpireInScript(ttl_ms),
            4 => Command::GetAndExpire(ttl_ms),
            5 => Command::Persist,
            6 => Command::GetAndDelete,
            7..10 => Command::SetIfAbsent(value, ttl_ms),
            _ => [Command::Get, Command::GetAll, Command::Scan, Command::Random, Command::Ttl][rng.usize(..5)],
        }
    }

    pub(super) fn line(&self, command: Command) -> String {
        let Field { key, name, .. } = self;
        match command {
            Command::Get => format!("HMGET {key} {name}"),
            Command::GetAll => format!("HGETALL {key}"),
            Command::Scan => format!("HSCAN {key} 0 COUNT 9999 MATCH {name}"),
            Command::Random => format!("HRANDFIELD {key} 9999 WITHVALUES"),
            Command::Ttl => format!("HPTTL {key} FIELDS 1 {name}"),
            Command::Set(value) => format!("HSET {key} {name} {value}"),
            Command::SetIfAbsent(value, ms) => format!("HSETEX {key} FNX PX {ms} FIELDS 1 {name} {value}"),
            Command::Increment => format!("HINCRBY {key} {name} 1"),
            Command::Expire(ms) => format!("HPEXPIRE {key} {ms} FIELDS 1 {name}"),
            Command::ExpireInScript(ms) => {
                format!("EVAL \"return redis.call('HPEXPIRE', KEYS[1], unpack(ARGV))\" 1 {key} {ms} FIELDS 1 {name}")
            }
            Command::GetAndExpire(ms) => format!("HGETEX {key} PX {ms} FIELDS 1 {name}"),
            Command::Persist => format!("HPERSIST {key} FIELDS 1 {name}"),
            Command::GetAndDelete => format!("HGETDEL {key} FIELDS 1 {name}"),
        }
    }

    /// Checks the reply to a command, and applies the command. Returns whether the reply showed the end of a TTL.
    pub(super) fn on_reply(
        &mut self,
        command: Command,
        reply: &Reply,
        [sent, answered]: [Moment; 2],
        tolerance: Tolerance,
    ) -> Result<bool, Violation> {
        let fail = |rule, what: &str| {
            let text =
                format!("`{}` from {} to {} {what}: {reply}, after {self:?}", self.line(command), sent.at, answered.at);
            Err(Violation { rule, text })
        };

        // If the reply does not fit the known value, the only excuse is that the field has expired.
        let has_expired = !self.fits(command, reply, self.value);
        match self.ttl {
            Some(ttl) if has_expired && self.fits(command, reply, None) => {
                if answered.at < ttl.lives_until {
                    return fail("no-early-expiry", "misses the field");
                }
                self.value = None;
                self.ttl = None;
            }
            _ if has_expired => return fail("due-fields-are-hidden", "contradicts an earlier reply"),
            Some(ttl) if sent.at > ttl.gone_by && answered.ballot == ttl.ballot => {
                return fail("reads-wait-for-expiry", "sees the field after its TTL");
            }
            _ => {}
        }

        let is_promised = matches!(command, Command::SetIfAbsent(..)) || !tolerance.keeps_only_locks;
        self.apply(command, |ms| {
            let scaled = Duration::from_millis(ms) * MILLION;
            let lives_until = sent.at + scaled / (MILLION + tolerance.rate_ppm) - ROUNDING;
            Ttl {
                lives_until: if is_promised { lives_until } else { Time::ZERO },
                gone_by: answered.at + scaled / (MILLION - tolerance.rate_ppm) + ROUNDING,
                ballot: sent.ballot,
            }
        });
        Ok(has_expired)
    }

    fn apply(&mut self, command: Command, ttl_of: impl Fn(u64) -> Ttl) {
        (self.value, self.ttl) = match (command, self.value) {
            (Command::Set(value), _) => (Some(value), None),
            (Command::SetIfAbsent(value, ms), None)
            | (Command::Expire(ms) | Command::ExpireInScript(ms) | Command::GetAndExpire(ms), Some(value)) => {
                (Some(value), Some(ttl_of(ms)))
            }
            (Command::Increment, value) => (Some(value.unwrap_or(0) + 1), self.ttl),
            (Command::Persist, value) => (value, None),
            (Command::GetAndDelete, _) => (None, None),
            _ => return,
        };
    }

    /// Whether `reply` is right if the field had this value.
    fn fits(&self, command: Command, reply: &Reply, value: Option<i64>) -> bool {
        let shown = value.map_or(Reply::Null, |value| Reply::Bulk(value.to_string()));
        let items = if let Reply::Array(items) = reply { &items[..] } else { &[] };
        match (command, items) {
            (Command::Get | Command::GetAndExpire(_) | Command::GetAndDelete, [item]) => *item == shown,
            (Command::GetAll | Command::Random, pairs) => {
                let name = Reply::Bulk(self.name.clone());
                pairs.as_chunks().0.iter().find(|[field, _]| *field == name).map_or(&Reply::Null, |[_, value]| value)
                    == &shown
            }
            (Command::Scan, [_, pairs]) => self.fits(Command::GetAll, pairs, value),
            (Command::Set(_) | Command::SetIfAbsent(..), _) => *reply == Reply::Number(value.is_none().into()),
            (Command::Increment, _) => *reply == Reply::Number(value.unwrap_or(0) + 1),
            // The TTL commands answer -2 for a missing field, and -1 for a field without a TTL.
            (_, [Reply::Number(code)]) if value.is_none() => *code == -2,
            (Command::Ttl | Command::Persist, [Reply::Number(code)]) if self.ttl.is_none() => *code == -1,
            (_, [Reply::Number(code)]) => *code > 0,
            _ => false,
        }
    }
}
