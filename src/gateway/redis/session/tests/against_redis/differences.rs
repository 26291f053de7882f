//! Where this store answers otherwise than Redis 7.2, and why.

use crate::redis::glob;

/// A row of the table. All but the reason are patterns, as KEYS has them.
pub(super) struct Difference {
    command: &'static str,
    redis: &'static str,
    synod: &'static str,
    /// Both stores have the same content afterwards, so that a sequence can go on.
    pub(super) leaves_content: bool,
    #[expect(dead_code, reason = "for those who read the table")]
    why: &'static str,
}

impl Difference {
    /// Whether these replies to a command are an intended difference.
    pub(super) fn allows(&self, command: &str, redis: &str, synod: &str) -> bool {
        let matches = |pattern: &str, text: &str| glob::matches(pattern.as_bytes(), text.as_bytes());
        matches(self.command, command) && matches(self.redis, redis) && matches(self.synod, synod)
    }
}

/// A difference after which the contents may differ, too.
const fn row(command: &'static str, redis: &'static str, synod: &'static str, why: &'static str) -> Difference {
    Difference { command, redis, synod, leaves_content: false, why }
}

/// A difference of a command that only reads.
const fn read(command: &'static str, redis: &'static str, synod: &'static str, why: &'static str) -> Difference {
    Difference { leaves_content: true, ..row(command, redis, synod, why) }
}

pub(super) const DIFFERENCES: &[Difference] = &[
    row("*", "*", "*\\\\xef\\\\xbf\\\\xbd*", "errors are text, so that bytes in them that are not UTF-8 are replaced"),
    row("*", "*got \\\\'\\\\x*", "*got \\\\'\\\\x*", "the same: a single byte above 127"),
    row("*", "+QUEUED", "-ERR Command not allowed inside a transaction", "commands on all keys take several requests"),
    row(
        "INCRBYFLOAT *",
        "$\"????????????????*",
        "$\"????????????????*",
        "Redis rounds to 17 digits, and the store is exact",
    ),
    row("*EXPIRE* [GLgl][Tt]*", ":?", ":?", "the same time to live again is later by some milliseconds"),
    row("INCRBYFLOAT *", "$*", "-ERR value is not a valid float", "the store has 17 digits after the point"),
    read("CONFIG GET *", "*", "*", "Redis has no fixed order"),
    row("LPUSH *", "*", "-ERR unknown command *", "there are only strings"),
    row("HGETALL *", "*", "-ERR unknown command *", "there are only strings"),
    read(
        "BITCOUNT *",
        ":0",
        "-ERR *",
        "Redis 7.2 does not check the arguments if the key is absent; later versions do",
    ),
    read("OBJECT ENCODING *", "$*", "$*", "Redis keeps the form that a value had when it was changed"),
    read("WAIT 0 0", ":0", ":1", "the other nodes of a majority have every write"),
    read("BITPOS *", ":*", "-ERR *", "the same"),
    read("DBSIZE", ":*", ":*", "Redis counts a key that was set with a time in the past"),
    read("*EXPIRETIME *", ":9*", ":9*", "the store has no times after some 285,000 years"),
    read("*TTL *", ":9*", ":9*", "the same"),
    row("INCRBYFLOAT *", "$*", "-ERR increment would produce*", "the store has 20 digits before the point"),
];
