//! The values of the examples for version 3.

use super::values::ballot;
use super::version_2::UNIX_MS;
use synod::kv::Stamp;
use synod::paxos::message::HeartbeatId;
use synod::paxos::{Entry, LogTime};
use synod::wire::{Frame, body};

/// `frames`: the examples of the earlier versions.
pub(super) fn frames(frames: &[(&'static str, u64, Frame)]) -> Vec<(&'static str, u64, Frame)> {
    let found = frames.iter().find(|(name, ..)| *name == "forward");
    let (_, relay, mut forward) = found.expect("there is such an example").clone();
    if let Frame::Forward { heartbeat, .. } = &mut forward {
        let (ballot, round) = (ballot(1, 1), 512);
        *heartbeat = Some(HeartbeatId { ballot, round });
    }
    vec![("forward-with-heartbeat", relay, forward)]
}

pub(super) fn bodies() -> Vec<(&'static str, Entry)> {
    let barrier = Stamp {
        ballot: ballot(2, 3),
        ..Stamp::default()
    };
    let stamp = Stamp {
        time: LogTime(61_000),
        latest_unix_ms: UNIX_MS + 3,
        ..barrier
    };
    vec![
        ("body-barrier", body::stamped_noop(barrier, 0)),
        ("body-noop-3", body::stamped_noop(stamp, UNIX_MS)),
    ]
}
