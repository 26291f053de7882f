//! Where the response to a call goes: into an HTTP connection, or under a request id into a channel.

use super::response::{Delivery, Response};
use crate::context::Context;
use crate::protocols::http::user_header;
use bytes::Bytes;
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::wire::channel::AnswerHead;

#[derive(Clone, Copy, Debug)]
pub(super) enum Outlet {
    Http { delivery: Delivery, is_on_debug_port: bool },
    Channel(Caller),
}

/// One call of a channel.
#[derive(Clone, Copy, Debug)]
pub(super) struct Caller {
    /// The request id that the client has chosen.
    pub(super) id: u64,
    /// The log time when the call arrived. Answers count on from it, because they are sent without a view of the node.
    pub(super) log_time: LogTime,
    pub(super) arrived_at: Time,
}

impl Outlet {
    pub(super) fn is_channel(&self) -> bool {
        matches!(self, Outlet::Channel(_))
    }

    /// Queues the last response to the call.
    pub(super) fn respond(&self, context: &mut Context<'_>, mut response: Response) {
        match *self {
            Outlet::Http { mut delivery, is_on_debug_port } => {
                if is_on_debug_port {
                    response = response.and_header(&user_header(context));
                }
                delivery.is_last |= context.shared.is_ending;
                response.send(context, delivery);
            }
            Outlet::Channel(caller) => caller.respond(context, response),
        }
    }
}

impl Caller {
    pub(super) fn respond(&self, context: &mut Context<'_>, response: Response) {
        let (status, body) = response.into_status_and_body();
        self.send(context, status, false, &[], body);
    }

    /// Queues a last answer with status 200, whose body has `numbers` and then `value`.
    pub(super) fn answer(&self, context: &mut Context<'_>, numbers: &[u64], value: Bytes) {
        self.send(context, 200, false, numbers, value);
    }

    /// Queues an answer to a watch, after which more follow.
    pub(super) fn send_events(&self, context: &mut Context<'_>, events: Vec<u8>) {
        self.send(context, 200, true, &[], events.into());
    }

    fn send(&self, context: &mut Context<'_>, status: u16, more: bool, numbers: &[u64], rest: Bytes) {
        let log_time = LogTime(self.log_time.0 + context.now.since(self.arrived_at).as_millis() as u64);
        let head = AnswerHead { id: self.id, more, status, log_time };
        context.client.buffers.output.push_with(|out| head.encode(numbers, &rest, out));
        if !rest.is_empty() {
            context.write_shared(rest);
        }
    }
}
