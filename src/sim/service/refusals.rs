//! The kinds of refusal, each with its cause and with a request that meets it on every port.

use super::dialect::Dialect;
use std::time::Duration;

/// One kind of refusal.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) cause: Cause,
    /// For each [`Dialect`]: a request, and a text that its error contains. `KEY` stands for a key that holds no number, `LIST`
    /// for a list, `LONG` for a key above the limit, `WIDE` for a value above the size of a small reply, and `LARGE` for one
    /// above the quota.
    requests: [(&'static str, &'static str); 3],
    /// For each [`Dialect`]: the event that is counted if a write is carried out after this refusal.
    pub(super) events: [&'static str; 3],
}

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// The request itself. The cluster is healthy.
    Request,
    /// The user may only read.
    NoRight,
    /// All disks are below their reserve.
    FullDisks,
    /// Other connections hold the memory for replies.
    FullBuffers,
    /// No node has reached another for this long.
    Cut { since: Duration },
}

macro_rules! refusal {
    ($name:literal, $cause:expr, $redis:expr, $http:expr, $debug:expr) => {
        Refusal {
            cause: $cause,
            requests: [$redis, $http, $debug],
            events: [concat!($name, ", Redis"), concat!($name, ", HTTP"), concat!($name, ", debug")],
        }
    };
}

pub(super) static REFUSALS: [Refusal; 10] = [
    refusal!(
        "after quota",
        Cause::Request,
        ("SET KEY LARGE", "-OOM"),
        ("PUT /v1/keys/KEY LARGE", "memory quota"),
        ("put KEY LARGE", "ERR no_space memory quota")
    ),
    refusal!(
        "after bad request",
        Cause::Request,
        ("SET KEY", "-ERR wrong number"),
        ("DELETE /v1/keys/KEY?unknown", "bad_request"),
        ("put", "ERR bad_request")
    ),
    refusal!(
        "after too large",
        Cause::Request,
        ("SET LONG WORD", "-ERR"),
        ("DELETE /v1/keys/LONG", "too_large"),
        ("put LONG WORD", "ERR too_large")
    ),
    refusal!(
        "after wrong type",
        Cause::Request,
        ("GET LIST", "-WRONGTYPE"),
        ("GET /v1/keys/LIST?raw", "wrong_type"),
        ("get LIST", "ERR wrong_type")
    ),
    refusal!(
        "after rejection",
        Cause::Request,
        ("INCR KEY", "-ERR value is not an integer"),
        ("PUT /v1/keys/KEY?lease=1 WORD", "no_lease"),
        ("incr KEY", "ERR not_a_number")
    ),
    refusal!(
        "after no right",
        Cause::NoRight,
        ("SET KEY WORD", "-NOPERM"),
        ("PUT /v1/keys/KEY WORD", "forbidden"),
        ("put KEY WORD", "ERR forbidden")
    ),
    refusal!(
        "after full disks",
        Cause::FullDisks,
        ("SET KEY WORD", "-MISCONF"),
        ("PUT /v1/keys/KEY WORD", "no_space"),
        ("put KEY WORD", "ERR no_space")
    ),
    refusal!(
        "after busy",
        Cause::FullBuffers,
        ("EVAL_RO return(('x'):rep(9999)) 0", "-TRYAGAIN"),
        (r#"POST /v1/txn {"then":[{"op":"put","key":"KEY","value":"WIDE"},{"op":"get","key":"KEY"}]}"#, "busy"),
        ("txn put KEY WIDE; get KEY", "ERR busy")
    ),
    refusal!(
        "after no leader",
        Cause::Cut { since: Duration::from_secs(1) },
        ("SET KEY WORD", "-LOADING"),
        ("PUT /v1/keys/KEY WORD", "503 "),
        ("put KEY WORD", "outcome not_done")
    ),
    refusal!(
        "after unknown",
        Cause::Cut { since: Duration::ZERO },
        ("SET KEY WORD", "-UNCERTAIN"),
        ("PUT /v1/keys/KEY WORD", "504 "),
        ("put KEY WORD", "outcome unknown")
    ),
];

impl Refusal {
    pub(super) fn request(&self, dialect: Dialect) -> &'static str {
        self.requests[dialect as usize].0
    }

    /// Whether a reply is this refusal.
    pub(super) fn is_in(&self, reply: &str, dialect: Dialect) -> bool {
        reply.contains(self.requests[dialect as usize].1)
    }
}
