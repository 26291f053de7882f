//! Rate limits for log messages that clients and peers can cause.

use crate::limits::{REFUSAL_LINES_PER_SECOND, REFUSAL_REPEATED_AFTER};
use std::collections::BTreeMap;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// Refused nodes have arbitrary ids, so their number is bounded. At the limit all are forgotten.
const REPEATS_MAX: usize = 1024;

/// Limits repeated log lines: a few of each kind are written per second, and the others are counted.
#[derive(Debug, Default)]
pub struct LogLimiter {
    kinds: BTreeMap<&'static str, Window>,
    /// By kind, node, and checksum of the reason.
    repeats: BTreeMap<(&'static str, NodeId, u32), Time>,
}

#[derive(Debug, Default)]
struct Window {
    began: Time,
    shown: u32,
    held: u64,
}

impl LogLimiter {
    /// Whether a message of this kind about this node may be repeated.
    pub fn allow_repeat(&mut self, kind: &'static str, node: NodeId, now: Time) -> bool {
        self.allow_reason(kind, node, "", now)
    }

    /// Whether a message of this kind about this node may be logged. One with a new reason is not a repeat.
    pub fn allow_reason(&mut self, kind: &'static str, node: NodeId, reason: &str, now: Time) -> bool {
        if self.repeats.len() >= REPEATS_MAX {
            self.repeats.clear();
        }
        let key = (kind, node, crc32fast::hash(reason.as_bytes()));
        let said = self.repeats.get(&key);
        if said.is_some_and(|at| now.since(*at) < REFUSAL_REPEATED_AFTER) {
            return false;
        }
        self.repeats.insert(key, now);
        true
    }

    /// Whether a line of `kind` may be written now. Returns the number of suppressed lines of that kind before it.
    pub fn allow(&mut self, kind: &'static str, now: Time) -> Option<u64> {
        let window = self.kinds.entry(kind).or_default();
        if now.since(window.began) >= Duration::from_secs(1) {
            window.began = now;
            window.shown = 0;
        }
        if window.shown == REFUSAL_LINES_PER_SECOND {
            window.held += 1;
            return None;
        }
        window.shown += 1;
        Some(std::mem::take(&mut window.held))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_one_kind_is_counted_and_hides_no_other_kind() {
        let mut log_limiter = LogLimiter::default();
        let now = Time::from_millis(10_000);
        let shown = (0..100).filter(|_| log_limiter.allow("bad_magic", now).is_some()).count();
        assert_eq!(shown, REFUSAL_LINES_PER_SECOND as usize);
        assert_eq!(log_limiter.allow("bad_length", now), Some(0));
        assert_eq!(log_limiter.allow("bad_magic", Time::from_millis(11_000)), Some(95));
    }

    #[test]
    fn the_same_of_the_same_node_is_said_now_and_then() {
        let mut log_limiter = LogLimiter::default();
        let mut may = |node, ms| log_limiter.allow_repeat("wrong_cluster", NodeId(node), Time::from_millis(ms));
        assert!(may(2, 1000) && !may(2, 2000) && may(3, 2000));
        assert!(may(2, 1000 + REFUSAL_REPEATED_AFTER.as_millis() as u64));
        let mut may = |reason| log_limiter.allow_reason("tls", NodeId(2), reason, Time::from_millis(1000));
        assert!(may("expired") && !may("expired") && may("of another cluster"));
    }
}
