//! Faults of handshakes: connections that a node must refuse, or forget.
//!
//! Each fault opens a connection to a node that is idle, so the node reacts in the turn that starts at once. The check
//! compares the frames that the node sends on this connection with those that the protocol demands.

use super::Fault;
use crate::cluster::Cluster;
use crate::cluster::connections::shown_by;
use crate::network::Host;
use crate::node::env::Arrival;
use crate::node::sockets::{Out, decode};
use crate::report::Violation;
use bytes::Bytes;
use fastrand::Rng;
use synod_engine::connections::Channel;
use synod_engine::machine::Identity;
use synod_gateway::Port;
use synod_paxos::NodeId;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Hello, HelloKind, frame};

/// The name of another cluster.
const OTHER_CLUSTER: &str = "another";
/// The newest protocol version that no build supports.
const OLD_VERSION: u16 = PROTOCOL_VERSION_MIN - 1;

/// Opens a connection with a bad handshake to a node. The HELLO is that of a client or of node `other`.
pub(crate) fn greet_badly(
    cluster: &mut Cluster,
    kind: Fault,
    node: usize,
    other: usize,
    rng: &mut Rng,
) -> Result<(), Violation> {
    let now = cluster.now;
    let sim_node = &mut cluster.nodes[node];
    let Some(process) = &mut sim_node.process else {
        return Ok(());
    };
    // The node must be idle, so that it reacts in the turn that starts at once.
    let busy_until = sim_node.busy_until.max(sim_node.paused_until);
    // A gateway that is short of memory has stopped reading, and would see the second HELLO only later.
    let is_paused = kind == Fault::RepeatedHello && process.env.is_short_of_memory();
    if busy_until > now || process.env.has_arrivals() || is_paused {
        return Ok(());
    }

    let from = (node != other && kind != Fault::RepeatedHello && rng.bool()).then_some(NodeId(other as u16 + 1));
    let hello = bad_hello(kind, from, process.turn.machine().identity(), rng);
    let connection = cluster.shared.next_connection();
    process.env.arrive(Arrival::Accepted(connection, Port::Binary, shown(kind, from, rng)), now);
    process.env.arrive(Arrival::Frame(connection, hello), now);
    if kind == Fault::CutOffHello {
        process.env.arrive(Arrival::Closed(connection), now);
    }

    cluster.fault(kind);
    cluster.log_at(Host::Node(node), || format!("fault: {} from {}", kind.name(), name_of(from)));
    cluster.shared.counts.borrow_mut().turns += 1;
    let exit = cluster.nodes[node].run_turn(now)?;

    let process = cluster.nodes[node].process.as_ref();
    // A process that ended sends nothing, and the turn may have missed the last arrival.
    if let Some(process) = process.filter(|process| exit.is_none() && !process.env.has_arrivals()) {
        let sent = frames_on(connection, process.env.left());
        let checked = check(kind, &sent, process.env.has(connection));
        let checked = checked.map_err(|text| Violation {
            rule: match kind {
                Fault::Impostor => "node-shows-its-certificate",
                _ => "hello-before-messages",
            },
            text: format!("{} after {}: {text}", cluster.nodes[node].id, kind.name()),
        });
        cluster.shared.checks.borrow().unless_ignored(checked)?;
    }

    cluster.after_turn(node, exit)
}

fn name_of(from: Option<NodeId>) -> String {
    from.map_or("a client".into(), |node| node.to_string())
}

/// What the other side shows. An impostor shows anything but the certificate that it needs.
fn shown(kind: Fault, from: Option<NodeId>, rng: &mut Rng) -> Channel {
    let node = |id| shown_by(Host::Node(id));
    let place = from.map(|from| usize::from(from.0) - 1);
    if kind != Fault::Impostor {
        return place.map_or(shown_by(Host::Client(0)), node);
    }
    match rng.u8(0..4) {
        0 => Channel::Plain,
        1 => Channel::Tls(None),
        2 if from.is_some() => shown_by(Host::Client(0)),
        _ => node(place.map_or(0, |place| place + 1)),
    }
}

/// The bytes of a bad handshake. `from`: the node that it claims to come from; `None`: a client.
fn bad_hello(kind: Fault, from: Option<NodeId>, receiver: &Identity, rng: &mut Rng) -> Bytes {
    let mut hello = receiver.hello_to(from);
    match (from, &mut hello.kind) {
        (Some(from), HelloKind::Node(node)) => node.node = from,
        _ => hello = Hello::of_client(hello.cluster_name, 0),
    }

    match kind {
        Fault::WrongCluster => hello.cluster_name = OTHER_CLUSTER.into(),
        Fault::OldVersion => {
            hello.version_min = OLD_VERSION;
            hello.version_max = OLD_VERSION;
        }
        _ => {}
    }

    let bytes = frame::encode_to_bytes(&Frame::Hello(hello), 0);
    match kind {
        Fault::RepeatedHello => [&bytes[..], &bytes[..]].concat().into(),
        Fault::CutOffHello => bytes.slice(..rng.usize(1..bytes.len())),
        _ => bytes,
    }
}

/// The frames that left on a connection.
fn frames_on<'a>(connection: u64, left: impl Iterator<Item = &'a Out>) -> Vec<Frame> {
    let bytes = left.filter_map(|out| match out {
        Out::Frame(on, bytes) if *on == connection => Some(bytes.clone()),
        _ => None,
    });
    bytes.flat_map(decode).map(|(_, frame)| frame).collect()
}

/// Whether a node did what it must: it sends its own HELLO and the reason as an ERROR, and closes the connection. If
/// the HELLO was cut off, it sends nothing. An older program gets only the ERROR, because it cannot decode the HELLO.
fn check(kind: Fault, sent: &[Frame], is_open: bool) -> Result<(), String> {
    let expected = match kind {
        Fault::WrongCluster => Some(ErrorCode::WrongCluster),
        Fault::OldVersion => Some(ErrorCode::BadVersion),
        Fault::RepeatedHello | Fault::Impostor => Some(ErrorCode::NotAllowed),
        _ => None,
    };
    let is_proper = match (expected, sent) {
        (Some(ErrorCode::BadVersion), sent) => matches!(sent, [Frame::Error { code: ErrorCode::BadVersion, .. }]),
        (Some(expected), [Frame::Hello(_), Frame::Error { code, .. }]) => *code == expected,
        (None, []) => true,
        _ => false,
    };

    if !is_proper {
        return Err(format!("it sends {sent:?}, expected is {expected:?}"));
    }
    if is_open {
        return Err("it keeps the connection open".into());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FaultSet, Options, Transcript, run};
    use std::time::Duration;

    const KINDS: [Fault; 5] =
        [Fault::WrongCluster, Fault::OldVersion, Fault::RepeatedHello, Fault::CutOffHello, Fault::Impostor];

    #[test]
    fn each_bad_handshake_happens_and_is_refused() {
        for kind in KINDS {
            let happens = |seed| {
                let options = Options {
                    faults: FaultSet::NONE.with(kind),
                    fault_duration: Duration::from_secs(2),
                    ..Options::new(seed)
                };
                let report = run(&options, &Transcript::default()).unwrap_or_else(|violation| panic!("{violation}"));
                report.counts.of(kind) > 0
            };
            assert!((1..=10).any(happens), "{}", kind.name());
        }
    }

    #[test]
    fn the_check_notices_every_other_reaction() {
        let hello = || Frame::Hello(Hello::of_client(String::new(), 0));
        let error = |code| Frame::Error { code, detail: String::new() };
        for (kind, code) in [
            (Fault::WrongCluster, ErrorCode::WrongCluster),
            (Fault::RepeatedHello, ErrorCode::NotAllowed),
            (Fault::Impostor, ErrorCode::NotAllowed),
        ] {
            assert_eq!(check(kind, &[hello(), error(code)], false), Ok(()));
            assert!(check(kind, &[hello(), error(code)], true).is_err(), "open");
            assert!(check(kind, &[hello(), error(ErrorCode::TooSlow)], false).is_err());
            assert!(check(kind, &[error(code)], false).is_err(), "no HELLO");
            assert!(check(kind, &[hello()], false).is_err(), "no reason");
        }
        assert_eq!(check(Fault::OldVersion, &[error(ErrorCode::BadVersion)], false), Ok(()));
        assert!(check(Fault::OldVersion, &[hello(), error(ErrorCode::BadVersion)], false).is_err(), "a HELLO");
        assert_eq!(check(Fault::CutOffHello, &[], false), Ok(()));
        assert!(check(Fault::CutOffHello, &[], true).is_err(), "open");
        assert!(check(Fault::CutOffHello, &[hello()], false).is_err());
    }
}
