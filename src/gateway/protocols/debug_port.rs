//! The beginning of a connection to the debug port, whose first line decides between commands and HTTP
//! (`first-line-decides`).

use super::api;
use super::debug::{self, DebugSession, LineReader};
use super::http::HttpSession;
use super::http::request::Response;
use super::wrong_port::wrong_port;
use crate::budget::Pressure;
use crate::client::{Client, Limits};
use crate::context::Context;
use crate::first_line::{self, Foreign};
use crate::host::Node;
use crate::port::Port;
use crate::session::{ProtocolSession, Step};
use bytes::Bytes;
use synod_proto::wire::message::ErrorCode;

/// A connection that has sent only blank lines so far.
#[derive(Debug, Default)]
pub(super) struct FirstLine(LineReader);

impl ProtocolSession for FirstLine {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        let bytes_max = debug::line_bytes_max(context);
        let Client { buffers, has_input_ended, .. } = &mut *context.client;
        let input = &mut buffers.input;

        // `foreign` is the other protocol that the first line belongs to. `None`: the line is taken as a debug command.
        let foreign = match self.0.find_end(input) {
            Some(end) if input[..end].trim_ascii().is_empty() => {
                self.0.take(input);
                return Step::Taken;
            }
            Some(end) => first_line::foreign(&input[..end]),
            None if *has_input_ended => first_line::foreign(input),
            None => match first_line::foreign_beginning(input) {
                None if input.len() <= bytes_max && node.machine.clients().check_long_request(input.len()).is_ok() => {
                    buffers.end_read(context.now, 0);
                    return Step::NeedsInput;
                }
                foreign => foreign,
            },
        };

        let is_api = api::is_for_api(input);
        // On loopback, anyone may connect for the probes. Each other command and page checks the client.
        let is_allowed = if context.shared.is_debug_remote { context.check_channel() } else { Ok(()) };
        match (foreign, is_allowed) {
            (None, Ok(())) => return Step::Become(Port::Debug, Box::<DebugSession>::default()),
            (None, Err(why)) => return Step::Refuse(ErrorCode::NotAllowed, why),
            (Some(Foreign::Http { .. }), Ok(())) => {
                context.client.authenticate_by = None; // each request names its user
                if is_api {
                    return open_api(context);
                }
                return Step::Become(Port::Http, Box::new(HttpSession::new(false, context.now)));
            }
            (Some(Foreign::Http { .. }), Err(why)) => context.finish(Response::bad_request(&why).encode(false)),
            (Some(foreign), _) => {
                let bytes = wrong_port(context.shared, Port::Debug, &context.client.address(), foreign, context.now);
                context.finish(bytes);
            }
        }
        Step::NeedsInput
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        debug::holds_too_much(client, pressure)
    }

    fn is_waiting(&self, _: &Client) -> bool {
        false
    }

    fn refusal(&self, code: ErrorCode, detail: &str) -> Bytes {
        debug::refusal(code, detail)
    }

    fn limits(&self) -> Limits {
        debug::LIMITS
    }
}

/// The web UI may use only its own origin, so the debug port serves the API too.
fn open_api(context: &mut Context<'_>) -> Step {
    if context.shared.config.api_listen.is_none() {
        context.finish(api::refusal_when_off());
        return Step::NeedsInput;
    }
    let (port, session) = api::open(context.shared, context.client, api::Entrance::DebugPort, context.now);
    Step::Become(port, session)
}
