//! Examines what lies between the nodes: the time that messages take, and how far their clocks are apart.
//!
//! Agreement does not depend on the time of day. Certificates do, and so does expiry after an outage.
//!
//! Not here: missing connections ([`super::cluster`]).

use super::{Finding, Level};
use std::collections::BTreeSet;
use std::time::Duration;
use synod_client::status::StatusView;
use synod_gateway::trace::joined::Micros;
use synod_gateway::trace::{Report, Trace};
use synod_proto::units::round_duration;

/// The default of `--election-timeout`, for nodes that do not report theirs.
const ELECTION_TIMEOUT_DEFAULT: Duration = Duration::from_millis(300);
/// An election takes two round trips, which should be at most a third of the election timeout.
const ROUND_TRIPS_IN_TIMEOUT_MIN: u32 = 6;
/// With clocks this far apart, keys may expire early after an outage.
const CLOCKS_APART: Duration = Duration::from_millis(400);
/// With clocks this far apart, a node may refuse a new certificate as not yet valid.
const CLOCKS_WRONG: Duration = Duration::from_secs(300);

/// Examines the reports of all nodes.
pub(super) fn examine(reports: &[Report]) -> Vec<Finding> {
    let Some(first) = reports.iter().find(|report| report.problem.is_none()) else {
        return Vec::new();
    };
    let trace = Trace::join(reports, first.node);
    let clocks = reports.iter().filter_map(|report| Clock::of(report, &trace));
    round_trips(&trace).into_iter().chain(wrong_clocks(clocks.collect())).collect()
}

/// Rates the slowest connection between any two nodes, because any voter may have to lead. The distance alone may be
/// why there is no leader.
fn round_trips(trace: &Trace) -> Option<Finding> {
    let links = trace.nodes.iter().flat_map(|node| node.links.iter().map(|link| (node.id, link)));
    let known = links.filter_map(|(from, link)| Some((link.round_trip_us?, from, link.to)));
    let (micros, to, from) = known.clone().max()?;
    let round_trip = Duration::from_micros(micros);
    let text = format!("round trips take up to {} (nodes {} and {})", round_duration(round_trip), from.0, to.0);

    let statuses = Vec::from_iter(trace.nodes.iter().map(|node| StatusView::from_json(&node.status)));
    let timeouts = statuses.iter().filter_map(|status| status.election_timeout_ms);
    let timeout = timeouts.min().map_or(ELECTION_TIMEOUT_DEFAULT, Duration::from_millis);
    if round_trip * ROUND_TRIPS_IN_TIMEOUT_MIN < timeout {
        let checked = BTreeSet::from_iter(known.map(|(_, from, _)| from));
        return Some(Finding::fine("round_trip", text).within(checked.len(), trace.nodes.len()));
    }

    let advice = format!(
        "start all nodes with an --election-timeout of at least ten round trips, such as {}s; each write takes one",
        micros.div_ceil(100_000)
    );
    let has_leader = statuses.iter().any(|status| status.has_quorum);
    if has_leader {
        Some(Finding::hint("round_trip", text, advice))
    } else {
        Some(Finding::change("round_trip", text, advice))
    }
}

/// The wall clock of a node.
#[derive(Clone, Copy, Debug)]
struct Clock {
    node: u16,
    /// What it showed when the trace's time was 0.
    unix_us: Micros,
    /// By how much the delay of messages may falsify that.
    error_us: u64,
}

impl Clock {
    /// `None`: no messages show how the node's time is related to that of the trace.
    fn of(report: &Report, trace: &Trace) -> Option<Clock> {
        let node = trace.nodes.iter().find(|node| node.id == report.node)?;
        let offset_us = micros(report.events_from_us) - node.events_from_us;
        let unix_us = micros(report.unix_us) - micros(report.now_us) + offset_us;
        Some(Clock { node: node.id.0, unix_us, error_us: node.clock_error_us? })
    }

    /// How far it is from `other`, if that is too far.
    fn distance(self, other: Clock) -> Option<Duration> {
        let apart = Duration::from_micros(self.unix_us.abs_diff(other.unix_us));
        (apart >= CLOCKS_APART.max(Duration::from_micros(self.error_us + other.error_us))).then_some(apart)
    }
}

/// Compares each clock with the median one. A node is blamed only if most clocks agree with that.
fn wrong_clocks(mut clocks: Vec<Clock>) -> Vec<Finding> {
    clocks.sort_by_key(|clock| clock.unix_us);
    let Some(&median) = clocks.get(clocks.len() / 2) else { return Vec::new() };
    let wrong = Vec::from_iter(clocks.iter().filter_map(|clock| Some((clock.node, clock.distance(median)?))));
    let is_outvoted = 2 * wrong.len() < clocks.len();

    let findings = wrong.into_iter().map(|(node, apart)| {
        let level = if apart < CLOCKS_WRONG { Level::Hint } else { Level::Change };
        let advice = "synchronize the clocks of all machines with NTP: after an outage, expiry relies on them to 0.4 s";
        let apart = round_duration(apart);
        let other = median.node;

        if is_outvoted {
            let text = format!("its clock differs by {apart} from those of most nodes");
            return Finding::new(level, "clock", text, advice).at(node.into());
        }
        let text =
            format!("the clocks of nodes {node} and {other} differ by {apart}, and no majority shows which is right");
        Finding::new(level, "clock", text, advice)
    });
    findings.collect()
}

fn micros(time: u64) -> Micros {
    Micros::try_from(time).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use synod_gateway::trace::event::{Event, Frame, Place, ProtocolEvent};
    use synod_paxos::NodeId;

    /// A node whose process is `age_us` old, and that has exchanged a PING with `peer` in this time.
    fn report(node: u16, peer: u16, unix_us: u64, age_us: u64, round_trip_us: u64) -> Report {
        let frame = |number| Frame {
            peer: NodeId(peer),
            kind: "HEARTBEAT".into(),
            ballot: None,
            slot: None,
            last_slot: None,
            request: 0,
            place: Some(Place { dialled_by: NodeId(1), number }),
            delayed_us: 0,
            says: None,
        };
        let (out_us, in_us) = match node {
            1 => (age_us - round_trip_us, age_us),
            _ => (age_us - round_trip_us / 2, age_us - round_trip_us / 2),
        };
        let event = |at_us, what| Event { at_us, what };
        Report {
            node: NodeId(node),
            unix_us,
            now_us: age_us,
            events_from_us: 0,
            status: json!({ "has_quorum": true }),
            events: match node {
                1 => {
                    vec![event(out_us, ProtocolEvent::Sent(frame(1))), event(in_us, ProtocolEvent::Received(frame(1)))]
                }
                _ => {
                    vec![event(in_us, ProtocolEvent::Received(frame(1))), event(out_us, ProtocolEvent::Sent(frame(1)))]
                }
            },
            ..Report::default()
        }
    }

    fn findings(ahead_us: u64, round_trip_us: u64) -> Vec<(Level, &'static str)> {
        let unix_us = 1_800_000_000_000_000;
        let reports = [
            report(1, 2, unix_us, 5_000_000, round_trip_us),
            report(2, 1, unix_us + ahead_us, 900_000_000, round_trip_us),
        ];
        let found = examine(&reports).into_iter();
        found.map(|finding| (finding.level, finding.subject)).collect()
    }

    #[test]
    fn clocks_and_round_trips_are_judged_by_the_messages() {
        use Level::{Change, Fine, Hint};
        assert_eq!(findings(0, 200), [(Fine, "round_trip")]);
        assert_eq!(findings(0, 80_000), [(Hint, "round_trip")]);
        assert_eq!(findings(300_000, 200), [(Fine, "round_trip")]);
        assert_eq!(findings(500_000, 200), [(Fine, "round_trip"), (Hint, "clock")]);
        assert_eq!(findings(900_000_000, 200), [(Fine, "round_trip"), (Change, "clock")]);
    }

    #[test]
    fn a_round_trip_is_compared_with_the_election_timeout_also_without_a_leader() {
        let judge = |status: serde_json::Value| {
            let reports = [(1, 2), (2, 1)].map(|(node, peer)| report(node, peer, 1 << 50, 5_000_000, 330_000));
            examine(&reports.map(|report| Report { status: status.clone(), ..report })).remove(0)
        };
        let found = judge(json!({ "has_quorum": false, "election_timeout_ms": 300 }));
        assert_eq!((found.level, &*found.text), (Level::Change, "round trips take up to 330 ms (nodes 1 and 2)"));
        assert!(found.advice.contains("--election-timeout") && found.advice.contains(" 4s;"), "{found:?}");
        assert_eq!(judge(json!({ "has_quorum": true, "election_timeout_ms": 4_000 })).level, Level::Fine);
    }

    #[test]
    fn only_a_clock_that_differs_from_most_is_blamed() {
        let blamed = |seconds: &[Micros], error_us| {
            let clock = |(seconds, node)| Clock { node, unix_us: seconds * 1_000_000, error_us };
            let found = wrong_clocks(seconds.iter().zip(1..).map(clock).collect());
            Vec::from_iter(found.iter().map(|finding| finding.node))
        };
        assert_eq!(blamed(&[3600, 0, 0], 100), [Some(1)]);
        assert_eq!(blamed(&[0, 0, -1], 100), [Some(3)]);
        assert_eq!(blamed(&[9, 0, 0, -9, 0], 100), [Some(4), Some(1)]);
        assert_eq!(blamed(&[9, 0], 100), [None]);
        assert_eq!(blamed(&[9, 0, -9], 100), [None, None]);
        assert_eq!(blamed(&[1, 0, 0], 600_000), [], "the delay of messages may explain it");
    }
}
