//! The machine's output for clients: replies, changes and pieces of snapshots.

use super::Gateway;
use crate::budget::Pressure;
use crate::client::Client;
use crate::kept_replies::RELEASE_ID;
use crate::limits::CLIENT_OUTPUT_LOW_BYTES;
use crate::port::Port;
use crate::protocols::binary;
use synod_engine::machine::RequestId;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Frame, Reply, Transfer};

impl Gateway {
    /// Delivers the reply to a request.
    pub fn reply(&mut self, id: RequestId, reply: Reply, now: Time) {
        // The gateway itself sends requests with `RELEASE_ID`, to free cached replies, and nobody waits for their
        // answers. But a binary client may have chosen the same id for a request of its own, and then it must get the
        // reply.
        let is_awaited = |client: &Client| client.in_flight.contains(id.request);
        if id.request == RELEASE_ID && !self.table.client(id.connection).is_some_and(is_awaited) {
            return;
        }

        if self.table.client(id.connection).is_none() {
            self.shared.monitor.reply(now, id, &reply);
            self.shared.monitor.metrics.replies_dropped += 1;
            return;
        }

        self.step(id.connection, now, |driver| {
            driver.reply(id.request, reply);
            driver.resume();
        });
    }

    /// Whether a connection has space for further changes from its watches. If not, they wait in the machine.
    pub fn has_room(&mut self, id: u64) -> bool {
        let budget = &self.shared.budget;
        let reads = |client: &Client| client.unsent_bytes() <= CLIENT_OUTPUT_LOW_BYTES;
        let has_room = budget.pressure() == Pressure::Low && self.table.client(id).is_some_and(reads);
        if !has_room {
            self.watch_waits_at = Some(budget.outgoing());
        }
        has_room
    }

    /// Delivers one of the replies to a watch.
    pub fn reply_to_watch(&mut self, id: RequestId, reply: Reply, now: Time) {
        self.step(id.connection, now, |driver| {
            driver.session.on_changes(&mut driver.context, id.request, reply);
        });
    }

    /// Delivers the offer or a chunk of a snapshot, for a backup.
    pub fn transfer(&mut self, id: u64, transfer: Transfer, now: Time) {
        self.step(id, now, |driver| {
            if driver.context.shared.budget.is_full() {
                // End the connection, because the protocol has no way to make a client ask for a single chunk again.
                let detail = "no memory for a snapshot chunk: other connections hold all of --buffer-bytes";
                driver.refuse(ErrorCode::SlowReader, detail);
            } else if driver.context.client.port == Some(Port::Binary) {
                binary::send(&mut driver.context, 0, &Frame::Transfer(transfer));
            }
        });
    }
}
