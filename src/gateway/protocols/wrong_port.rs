//! The message for a client that speaks another protocol than its port.

use super::http::request::Response;
use crate::config::DebugListen;
use crate::first_line::Foreign;
use crate::port::Port;
use crate::shared::Shared;
use bytes::Bytes;
use synod_paxos::time::Time;

/// Counts and logs the mistake, and explains the binary or debug port in the client's protocol.
pub(crate) fn wrong_port(shared: &mut Shared, port: Port, remote: &str, foreign: Foreign, now: Time) -> Bytes {
    let hint = match &shared.config.debug {
        _ if port == Port::Debug => "it takes lines of text, such as: help".into(),
        DebugListen::At(address) => format!("the debug port for text is {address}"),
        DebugListen::Off => "the debug port for text is off".into(),
    };
    let this = format!("this is the {port} port of synod node {}; {hint}", shared.config.node.0);
    let (what, message) = match foreign {
        Foreign::Tls => {
            ("TLS", format!("ERR no_tls {this}; it speaks no TLS: start it with --tls-cert, --tls-key and --tls-ca\n"))
        }
        Foreign::Http { is_head } => ("HTTP", Response::bad_request(&this).encode(is_head)),
        Foreign::Other if port == Port::Debug => ("something else", format!("ERR unknown_command {this}\n")),
        Foreign::Other => ("text", format!("ERR binary_port {this}\n")),
    };
    shared.monitor.metrics.text += 1;
    shared.monitor.warn("text", now, &format!("{remote}: {what} on the {port} port"));
    message.into()
}
