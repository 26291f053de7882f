//! The message for a client that speaks another protocol than its port.

use super::http::request::Response;
use crate::config::DebugListen;
use crate::context::Context;
use crate::first_line::{self, Foreign};
use crate::port::Port;
use crate::shared::Shared;
use bytes::Bytes;
use synod_paxos::time::Time;

/// Ends an HTTP session whose input is a Redis command, and returns whether it did.
pub(super) fn dismiss_redis_client(context: &mut Context<'_>, port: Port) -> bool {
    let is_redis = first_line::is_redis(&context.client.buffers.input);
    if is_redis {
        let bytes = wrong_port(context.shared, port, &context.client.address(), Foreign::Redis, context.now);
        context.finish(bytes);
    }
    is_redis
}

/// Counts and logs the mistake, and explains the port in the client's protocol.
pub(crate) fn wrong_port(shared: &mut Shared, port: Port, remote: &str, foreign: Foreign, now: Time) -> Bytes {
    let redis = &shared.config.redis_advertise.store;
    let hint = if foreign == Foreign::Redis && redis.is_empty() {
        "it has no Redis port: start it with --redis-listen".into()
    } else if foreign == Foreign::Redis {
        format!("its Redis port is {redis}")
    } else if port == Port::Debug {
        "it takes lines of text in lower case, such as: help".into()
    } else {
        match &shared.config.debug {
            DebugListen::At(address) => format!("the debug port for text is {address}"),
            DebugListen::Off => "the debug port for text is off".into(),
        }
    };
    let api = match (foreign, &shared.config.api_listen) {
        (Foreign::Http { .. }, Some(address)) => format!("its HTTP API is at {address}; "),
        (Foreign::Http { .. }, None) => "for an HTTP API, start it with --api-listen; ".into(),
        _ => String::new(),
    };
    let this = format!("this is the {port} port of synod node {}; {api}{hint}", shared.config.node.0);

    let (what, message) = match foreign {
        Foreign::Tls => {
            ("TLS", format!("ERR no_tls {this}; it speaks no TLS: start it with --tls-cert, --tls-key and --tls-ca\n"))
        }
        Foreign::Http { is_head } => ("HTTP", Response::bad_request(&this).encode(is_head)),
        Foreign::Redis => ("a Redis client", format!("-ERR {this}\r\n")),
        Foreign::Other if port == Port::Debug => ("something else", format!("ERR unknown_command {this}\n")),
        Foreign::Other => ("text", format!("ERR binary_port {this}\n")),
    };

    shared.monitor.metrics.text += 1;
    shared.monitor.warn("text", now, &format!("{remote}: {what} on the {port} port"));
    message.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Bench;

    #[test]
    fn a_redis_client_at_another_port_gets_a_redis_error_that_names_the_right_one() {
        for (redis, hint) in
            [("db1:7201", "its Redis port is db1:7201"), ("", "it has no Redis port: start it with --redis-listen")]
        {
            let mut bench = Bench::with(None, |config| config.redis_advertise.store = redis.into());
            for port in [Port::Debug, Port::Http, Port::Api] {
                let id = bench.connect(port, "alice");
                bench.send(id, b"*");
                bench.send(id, b"1\r\n$4\r\nPING\r\n");
                assert_eq!(bench.text(id), format!("-ERR this is the {port} port of synod node 1; {hint}\r\n"));
            }
        }
    }
}
