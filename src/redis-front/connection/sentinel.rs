//! Connections of the Sentinel port.

use super::step::{await_input, front, is_hoarding, prepare, refusal, run};
use crate::limits::REDIS_READER_PATIENCE;
use crate::sentinel::{Sentinel, Switch};
use bytes::Bytes;
use std::time::Duration;
use synod_gateway::Node;
use synod_gateway::front::{Client, Context, DropCause, Pressure, ProtocolSession, Step};
use synod_proto::wire::message::ErrorCode;

/// A connection of the Sentinel port, which the node answers without the cluster.
#[derive(Debug)]
pub(crate) struct SentinelSession(pub(crate) Sentinel);

impl ProtocolSession for SentinelSession {
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        if prepare(self.0.session(), context, node) {
            run(context, |input, view, inner| self.0.receive(input, view, inner));
            context.client.buffers.parsed_bytes = self.0.session().parsed_bytes();
        }
        await_input(self.0.session(), context)
    }

    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        is_hoarding(client, pressure)
    }

    fn is_waiting(&self, _: &Client) -> bool {
        false
    }

    fn refusal(&self, _: ErrorCode, detail: &str) -> Bytes {
        refusal(detail)
    }

    fn on_notice(&mut self, context: &mut Context<'_>) {
        let port = front(context);
        if let Some(Switch { from, to }) = &port.switch {
            let mut message = self.0.announce(&port.view.service, from, to);
            context.write(&mut message);
        }
    }

    fn dismiss(&mut self) {
        self.0.dismiss();
    }

    fn drop_cause(&self) -> Option<DropCause> {
        self.0.session().drop_cause()
    }

    fn has_quit(&self) -> bool {
        self.0.session().has_ended()
    }

    fn reader_patience(&self) -> Option<Duration> {
        Some(REDIS_READER_PATIENCE)
    }
}
