//! One log line when a leader begins to refuse writes at the quota, one when that has ended, and one at its first eviction.

use log::Level;
use std::time::Duration;
use synod_engine::machine::{Machine, QuotaView};
use synod_paxos::time::Time;
use synod_proto::units::round_size;
use synod_proto::wire::QuotaLimit;

/// Refusals have not ended before this time has passed without one. A store at its quota refuses and accepts writes
/// alternately, as keys expire.
const QUIET: Duration = Duration::from_secs(10);
/// With this fraction of the quota free, the store was not full, but the refused write was very large.
const QUOTA_PER_AMPLE_SPACE: u64 = 5;

#[derive(Debug, Default)]
pub(crate) struct QuotaLog {
    /// The last reading of [`Machine::quota_refusals`].
    refusals: u64,
    /// The time of the last refusal, and the free bytes then. `None`: refusals have ended.
    last: Option<(Time, u64)>,
}

impl QuotaLog {
    #[inline]
    pub(crate) fn on_turn(&mut self, machine: &Machine, now: Time) {
        let refusals = machine.quota_refusals();
        if (refusals != self.refusals || self.last.is_some())
            && let Some((level, line)) =
                self.line(refusals, machine.limits().quota(), machine.state().data_usage(), now)
        {
            log::log!(level, "{line}");
        }
    }

    /// The line to log if refusals have just begun or ended. `data_bytes` leaves out the cached replies, whose expiry
    /// frees no space for data.
    fn line(&mut self, refusals: u64, quota: QuotaView, data_bytes: u64, now: Time) -> Option<(Level, String)> {
        let (QuotaLimit { bytes: limit, .. }, node) = quota.lowest;
        let free = limit.saturating_sub(data_bytes);
        let figure = || {
            let percent = quota.usage.saturating_mul(100) / limit.max(1);
            let [used, limit] = [quota.usage, limit].map(round_size);
            format!("the data uses {used}, {percent}% of the {limit} memory quota of {node}")
        };

        let has_refused = std::mem::replace(&mut self.refusals, refusals) != refusals;
        if has_refused {
            let is_first = self.last.replace((now, free)).is_none();
            let line = || format!("refuses writes at the quota: {}; `synod du` shows which keys use it", figure());
            return is_first.then(|| (Level::Warn, line()));
        }

        // A quiet period alone does not show that refusals have ended: the clients may have given up. So there must
        // also be more free space than at the last refusal, or plenty of it.
        let is_ample = free > limit / QUOTA_PER_AMPLE_SPACE;
        self.last.take_if(|(at, free_then)| now.since(*at) >= QUIET && (free > *free_then || is_ample))?;
        Some((Level::Info, format!("no longer refuses writes at the quota: {}", figure())))
    }
}

/// Brings the metric `counted` up to date.
#[inline]
pub(crate) fn count_evictions(machine: &Machine, counted: &mut u64) {
    let keys = machine.evictor().evicted_keys();
    if keys > 0 && std::mem::replace(counted, keys) == 0 {
        log_first_eviction(machine);
    }
}

#[cold]
fn log_first_eviction(machine: &Machine) {
    let prefixes = Vec::from_iter(machine.evictor().prefixes().iter().map(ToString::to_string)).join(",");
    let (QuotaLimit { bytes: limit, .. }, node) = machine.limits().quota().lowest;
    let level = match machine.disk().data_bytes {
        disk if disk / 3 * 2 < limit / 4 * 3 => {
            format!("two thirds of the {} that its disk can hold", round_size(disk))
        }
        _ => format!("75% of the {} memory quota of {node}", round_size(limit)),
    };
    log::info!("begins to evict keys (--evict {prefixes}), to stay at {level}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::NodeId;

    #[test]
    fn an_incident_takes_two_lines() {
        let mut log = QuotaLog::default();
        for (second, refusals, usage, expected) in [
            (0, 0, 990, None),
            (1, 1, 990, Some(Level::Warn)),
            (2, 1, 900, None), // a key has expired
            (3, 9, 990, None),
            (60, 9, 990, None), // the clients have given up
            (61, 9, 900, Some(Level::Info)),
            (99, 9, 100, None),
            (100, 10, 100, Some(Level::Warn)), // one huge write
            (110, 10, 200, Some(Level::Info)),
        ] {
            let quota = QuotaView { usage, own: 1000, lowest: (QuotaLimit::configured(1000), NodeId(1)) };
            let line = log.line(refusals, quota, usage, Time::from_millis(second * 1000));
            assert_eq!(line.map(|(level, _)| level), expected, "at {second} s");
        }
    }
}
