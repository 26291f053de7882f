//! MGET, DEL and EXISTS with more keys than one unit can take. They run in steps, each of which is atomic.

use super::{CommandRef, Ended, RedisCommand, Route};
use synod_proto::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use synod_proto::kv::query::KEYS_MAX;
use synod_redis::error;
use synod_redis::number;
use synod_redis::program::Outcome;
use synod_redis::reply::Reply;

/// Up to this many keys and bytes, such a command stays well within the budget of a program.
const PROGRAM_KEYS_MAX: usize = 16 * 1024;
const PROGRAM_BYTES_MAX: usize = 3 << 19;

/// The replies of the steps so far.
#[derive(Debug, Default)]
pub struct Split {
    steps_left: usize,
    /// The sum of the integer replies, or of the lengths of the arrays.
    count: i64,
    /// The elements of the arrays in RESP; `None`: the replies are integers.
    items: Option<Vec<u8>>,
    /// The first reply that was an error.
    error: Option<Ended>,
}

impl Split {
    /// Whether a command has so many keys that it may need steps.
    #[inline]
    pub(crate) fn may_concern(command: &CommandRef<'_>) -> bool {
        command.route == Route::Divisible && command.words.len() > 1 + KEYS_MAX
    }

    /// The steps of a command that needs some.
    pub fn of(command: &RedisCommand, has_programs: bool) -> Option<(Split, Vec<RedisCommand>)> {
        let (name, keys) = command.words.split_first()?;
        let fits = keys.len() <= KEYS_MAX
            || has_programs && keys.len() <= PROGRAM_KEYS_MAX && command.bytes() <= PROGRAM_BYTES_MAX;
        if fits || Route::of(command.spec) != Route::Divisible {
            return None;
        }

        let step = |keys| RedisCommand {
            spec: command.spec,
            words: [std::slice::from_ref(name), keys].concat(),
            script: None,
        };
        let steps: Vec<RedisCommand> = keys.chunks(KEYS_MAX).map(step).collect();
        Some((Split { steps_left: steps.len(), ..Split::default() }, steps))
    }

    /// Bytes of replies in memory.
    pub fn held_bytes(&self) -> usize {
        self.items.as_ref().map_or(0, Vec::len)
    }

    /// Adds the result of a step. After the last one, returns that of the command.
    pub fn add(&mut self, ended: Ended) -> Option<Ended> {
        if self.error.is_none() {
            self.accumulate(ended);
        }

        self.steps_left -= 1;
        if self.steps_left > 0 {
            return None;
        }

        let reply = match self.items.take() {
            Some(items) => Reply::Written { count: self.count as usize, items },
            None => Reply::Number(self.count),
        };
        Some(self.error.take().unwrap_or(Ended::Reply(reply)))
    }

    /// Adds the number or the array with which a step has replied. Any other result becomes the command's error.
    fn accumulate(&mut self, ended: Ended) {
        let reply = match &ended {
            Ended::Program(Outcome::Reply(reply)) => &reply[..],
            _ => b"",
        };
        if self.held_bytes() + reply.len() > PROGRAM_REPLY_BYTES_MAX {
            self.error = Some(Ended::Reply(error::REPLY_TOO_LONG.into()));
            return;
        }

        // The first line of a RESP reply is `:n` for a number, or `*n` for an array of n items.
        let head = reply.iter().position(|byte| *byte == b'\r').unwrap_or(0);
        match (reply.first(), reply.get(1..head).and_then(number::parse)) {
            (Some(b':'), Some(count)) => self.count += count,
            (Some(b'*'), Some(count)) => {
                self.count += count;
                self.items.get_or_insert_default().extend_from_slice(reply.get(head + 2..).unwrap_or_default());
            }
            _ => self.error = Some(ended),
        }
    }
}
