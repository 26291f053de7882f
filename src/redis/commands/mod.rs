//! The data commands. Each module lists its rows of the [table](crate::table) as `COMMANDS`.
//!
//! # Rare differences from Redis
//!
//! * Sets are sorted by their bytes. As in Redis, a set of up to 512 integers is in numeric order instead.
//! * In a script, keep a cursor as a string. For a collection of more than 1.4 million elements, a cursor has more
//!   digits than Lua's `tostring` keeps of a number, and the rounded cursor gets an error.
//! * Stream ids, `XCLAIM` and `XAUTOCLAIM` use the cluster's clock, so they are the same at all nodes. Ids keep rising
//!   across a failover.
//! * `XPENDING` and `XINFO CONSUMERS` measure idle times with the wall clock of the node that answers. If that clock is
//!   a minute ahead, they show a minute too much, and `XPENDING … IDLE` lists entries that `XCLAIM` does not yet take.
//! * `MAXLEN ~` and `MINID ~` remove whole blocks of 100 entries or 4 KiB. Redis places its blocks differently, so it
//!   may keep a different number of surplus entries. Neither removes more than you allow. "radix-tree-keys" and
//!   "radix-tree-nodes" in `XINFO STREAM` are estimates.
//! * A consumer's `idle` is reset at most once a second by empty reads and claims that do not wait.
//! * A waiting `XREADGROUP` whose stream is deleted or replaced fails with `NOGROUP` or `WRONGTYPE`, where Redis says
//!   `UNBLOCKED`. In both systems, the worker must create the group again.
//! * A HyperLogLog has the same bytes and counts as in Redis, except that `PFCOUNT` does not cache the count in it.
//! * A score of −0 is stored as 0.
//! * `INCRBYFLOAT` and `HINCRBYFLOAT` are exact up to 20 digits before the decimal point and 17 after it, and add
//!   longer numbers as doubles. The last digits of a sum can differ from Redis', so compare it as a number and not as
//!   text.
//! * `SORT … ALPHA` compares bytes, as Redis does in the locale `C`.
//! * With `--redis-flush off`, a transaction that contains `FLUSHDB` or `FLUSHALL` is discarded as a whole. In a
//!   script, the call fails like any other command. Scripts run at the leader, so they are stopped only while the
//!   leader has the flag.
//!
//! # How much one command can process
//!
//! Only the memory quota limits the size of a collection, but a single command can process only so much of it. With
//! elements of 100 bytes, the default limits allow roughly these numbers:
//!
//! | one command | elements | limited by | to process more |
//! |---|---|---|---|
//! | `LRANGE`, `SMEMBERS` | 600,000 | the reply | Read ranges, or use `SSCAN`. |
//! | `ZRANGE … WITHSCORES` | 500,000 | the reply | Use `LIMIT` or `ZSCAN`. |
//! | `XRANGE`, `XREAD` | 400,000 | the reply | Use `COUNT`. |
//! | `XREADGROUP` | 700,000 | the changes | Use `COUNT`. |
//! | `SUNIONSTORE`, `SORT … STORE` | 590,000 | the changes | Use `COPY`, or add the members in batches. |
//! | `ZUNIONSTORE`, `ZRANGESTORE` | 260,000 | the changes | Use `COPY`, or add the members in batches. |
//! | `LTRIM`, `XTRIM`, `ZREMRANGEBYSCORE`, `XGROUP DELCONSUMER` | varies | the running time | Use smaller ranges. |

mod bits;
mod common;
pub(crate) mod expiry;
mod hashes;
mod hyperloglog;
mod keys;
pub(crate) mod keyspace;
mod lcs;
mod lists;
pub mod receipts;
mod scan;
mod serialize;
mod server;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
pub(crate) mod strings;

use crate::spec::Spec;

/// The families of commands, each with its group in the documentation of Redis.
pub(crate) static FAMILIES: &[(&str, &[Spec])] = &[
    ("bitmap", bits::COMMANDS),
    ("connection", server::COMMANDS),
    ("generic", expiry::COMMANDS),
    ("generic", keys::COMMANDS),
    ("generic", keyspace::COMMANDS),
    ("generic", serialize::COMMANDS),
    ("generic", sort::COMMANDS),
    ("hash", hashes::COMMANDS),
    ("hyperloglog", hyperloglog::COMMANDS),
    ("list", lists::COMMANDS),
    ("pubsub", server::PUBSUB),
    ("server", server::SERVER),
    ("set", sets::COMMANDS),
    ("sorted-set", sorted_sets::COMMANDS),
    ("stream", streams::COMMANDS),
    ("string", strings::COMMANDS),
    ("scripting", crate::lua::COMMANDS),
];
