//! Examines what lies between the nodes: the time that messages take, and how far their clocks are apart.
//!
//! Agreement does not depend on the time of day. Certificates do, and people who compare the logs of two nodes.
//!
//! Not here: missing connections ([`super::cluster`]).

use super::Finding;
use std::time::Duration;
use synod_gateway::trace::joined::{Micros, Node};
use synod_gateway::trace::{Report, Trace};
use synod_proto::units::round_duration;

/// Two round trips of this length take a third of the default election timeout.
const ROUND_TRIP_LONG: Duration = Duration::from_millis(50);
/// With clocks this far apart, the logs of two nodes can no longer be compared.
const CLOCKS_APART: Duration = Duration::from_secs(1);
/// With clocks this far apart, a node may refuse a new certificate as not yet valid.
const CLOCKS_WRONG: Duration = Duration::from_secs(300);

/// Examines the reports of all nodes.
pub(super) fn examine(reports: &[Report]) -> Vec<Finding> {
    let Some(first) = reports.iter().find(|report| report.problem.is_none()) else {
        return Vec::new();
    };
    let trace = Trace::join(reports, first.node);
    let clocks = reports.iter().filter_map(|report| clock(first, report, &trace));
    round_trips(&trace).into_iter().chain(clocks).collect()
}

/// The slowest connection of the leader, which each write needs.
fn round_trips(trace: &Trace) -> Option<Finding> {
    let leaders = trace.nodes.iter().filter(|node| node.status["role"] == "leader");
    let links = leaders.flat_map(|node| node.links.iter().map(|link| (node.id, link)));
    let known = links.clone().filter_map(|(from, link)| Some((link.round_trip_us?, from, link.to)));
    let (micros, from, to) = known.clone().max()?;
    let round_trip = Duration::from_micros(micros);
    let text = format!(
        "round trips from the leader take up to {} (nodes {} and {})",
        round_duration(round_trip),
        from.0,
        to.0
    );
    let advice = "start all nodes with an --election-timeout of at least ten round trips; each write takes one";
    Some(match round_trip < ROUND_TRIP_LONG {
        true => Finding::fine("round_trip", text).within(known.count(), links.count()),
        false => Finding::hint("round_trip", text, advice),
    })
}

/// Compares the time of day of a node with that of `first`.
fn clock(first: &Report, report: &Report, trace: &Trace) -> Option<Finding> {
    let node = trace.nodes.iter().find(|node| node.id == report.node)?;
    let apart = Duration::from_micros(apart_us(first, report, node)?.unsigned_abs());
    if apart < CLOCKS_APART {
        return None;
    }
    let text = format!("its clock differs by {} from that of node {}", round_duration(apart), first.node.0);
    let advice = "synchronize the clocks of all machines with NTP";
    let finding = match apart < CLOCKS_WRONG {
        true => Finding::hint("clock", text, advice),
        false => Finding::change("clock", text, advice),
    };
    Some(finding.at(report.node.0.into()))
}

/// `None`: no messages show how the clocks of the two processes are related.
fn apart_us(first: &Report, report: &Report, node: &Node) -> Option<Micros> {
    node.clock_error_us?;
    let start = |report: &Report| micros(report.unix_us) - micros(report.now_us);
    let offset_us = micros(report.events_from_us) - node.events_from_us;
    Some(start(report) + offset_us - start(first))
}

fn micros(time: u64) -> Micros {
    Micros::try_from(time).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;
    use serde_json::json;
    use synod_gateway::trace::event::{Event, Frame, Place, What};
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
            status: json!({ "role": if node == 1 { "leader" } else { "follower" } }),
            events: match node {
                1 => vec![event(out_us, What::Sent(frame(1))), event(in_us, What::Received(frame(1)))],
                _ => vec![event(in_us, What::Received(frame(1))), event(out_us, What::Sent(frame(1)))],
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
        assert_eq!(findings(7_000_000, 200), [(Fine, "round_trip"), (Hint, "clock")]);
        assert_eq!(findings(900_000_000, 200), [(Fine, "round_trip"), (Change, "clock")]);
    }
}
