//! Another user, whose connections misbehave while the residents make their ordinary requests.

use super::connections::{MOMENT, connect, disconnect};
use super::dialect::resp;
use super::limits::Scale;
use crate::clients::operations::KEY_PREFIX;
use crate::network::Host;
use crate::report::Violation;
use crate::world::World;
use fastrand::Rng;
use synod_gateway::Port;

/// The real size of the value that it fetches again and again, and the number of connections that do so.
const PAGE_BYTES: usize = 1 << 20;
const FETCHERS: usize = 40;

/// The event that is counted for each kind of misbehaviour.
pub(super) const EVENTS: [&str; 5] = [
    "beside endless scripts",
    "beside kept replies",
    "beside reading transactions",
    "beside half requests",
    "beside garbage",
];

/// Closes the neighbour's connections, and begins a random kind of misbehaviour on new ones.
pub(super) fn misbehave(world: &mut World, host: usize, scale: Scale, rng: &mut Rng) -> Result<(), Violation> {
    for connection in Vec::from_iter(world.cluster.clients[host].connections.values().copied()) {
        disconnect(&mut world.cluster, host, connection);
    }

    let key = format!("{KEY_PREFIX}-service/page");
    let kind = rng.usize(..EVENTS.len());
    // The kinds are: endless scripts, fetching a large value over Redis, the same over HTTP, a command that is never
    // finished, and garbage.
    let (count, port, bytes) = match kind {
        0 => {
            let script = ["while true do end", "#!lua flags=no-writes\nwhile true do end"][rng.usize(..2)];
            let bytes = resp(&["EVAL", script, "0"]).repeat(2);
            (12, Port::Redis, bytes)
        }
        1 => {
            let bytes = resp(&["GETEX", &key, "EX", "600"]);
            (FETCHERS, Port::Redis, bytes)
        }
        2 => {
            let body = format!(r#"{{"then":[{{"op":"get","key":"{key}"}}]}}"#);
            let head = "POST /v1/txn HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
            let bytes = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            (FETCHERS, Port::Api, bytes)
        }
        3 => (20, Port::Redis, "*3\r\n$3\r\nSET\r\n$900000\r\nk".into()),
        _ => {
            let port = [Port::Redis, Port::Api, Port::Debug][rng.usize(..3)];
            (20, port, "*-7\r\n\0\u{1}GET / HTTP/9\r\n\r\n".repeat(20))
        }
    };
    world.cluster.shared.counts.borrow_mut().mark(EVENTS[kind]);

    let members = world.cluster.majority();
    let open = |_| connect(&mut world.cluster, host, members[rng.usize(..members.len())], port);
    let connections: Vec<u64> = (0..count).map(open).collect();
    let writer = connect(&mut world.cluster, host, members[0], Port::Redis);
    world.run_for(MOMENT)?;

    let page = resp(&["SET", &key, &"p".repeat(scale.bytes(PAGE_BYTES)), "NX"]);
    world.cluster.send(writer, Host::Client(host), page.into(), world.cluster.now);
    world.run_for(10 * MOMENT)?;

    for connection in connections {
        world.cluster.send(connection, Host::Client(host), bytes.clone().into(), world.cluster.now);
    }
    world.run_for(MOMENT * rng.u32(..20))
}
