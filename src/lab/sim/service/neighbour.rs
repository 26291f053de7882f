//! Another user, whose connections misbehave while the residents make their ordinary requests.

use super::MOMENT;
use crate::sim::network::Host;
use crate::sim::redis_clients::KEY_PREFIX;
use crate::sim::report::Violation;
use crate::sim::world::World;
use fastrand::Rng;
use synod_gateway::Port;

/// Closes the neighbour's connections, and begins something else on new ones.
pub(super) fn misbehave(world: &mut World, host: usize, rng: &mut Rng) -> Result<(), Violation> {
    for connection in Vec::from_iter(world.clients[host].connections.values().copied()) {
        world.disconnect(host, connection);
    }
    let key = format!("{KEY_PREFIX}-service/page");
    let (event, count, port, bytes) = match rng.u8(2..5) {
        2 => {
            let body = format!(r#"{{"then":[{{"op":"get","key":"{key}"}}]}}"#);
            let head = "POST /v1/txn HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json";
            let bytes = format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            ("beside reading transactions", 150, Port::Api, bytes)
        }
        3 => (
            "beside half requests",
            20,
            Port::Redis,
            "*3\r\n$3\r\nSET\r\n$900000\r\nk".into(),
        ),
        _ => {
            let port = [Port::Redis, Port::Api, Port::Debug][rng.usize(..3)];
            (
                "beside garbage",
                20,
                port,
                "*-7\r\n\0\u{1}GET / HTTP/9\r\n\r\n".repeat(20),
            )
        }
    };
    world.shared.counts.borrow_mut().mark(event);
    let members = world.majority();
    let connect = |_| world.connect(host, members[rng.usize(..members.len())], port);
    let connections: Vec<u64> = (0..count).map(connect).collect();
    world.rest(MOMENT)?;
    for connection in connections {
        world.send(connection, Host::Client(host), bytes.clone().into(), world.now);
    }
    world.rest(MOMENT * rng.u32(..20))
}
