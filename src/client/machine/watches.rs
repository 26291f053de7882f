//! What only watches need: their end, the keepalive of their connections, and noticing that their cluster is gone.
//!
//! Not here: their replies (`replies`), and their position (`operation`).

use super::{ClientMachine, Effect};
use crate::keepalive::Keepalive;
use crate::links::Trouble;
use crate::operation::{Attempt, Operation};
use crate::options::REPLACED_AFTER;
use crate::outcome::{Cause, End, Failure, Outage};
use synod_paxos::time::Time;
use synod_proto::wire::{Frame, Request, RequestOp};

/// In the id of the request that ends a watch. No serial is as high.
const UNWATCH_BIT: u64 = 1 << 63;

impl ClientMachine {
    /// Forgets a watch, and tells the node that serves it.
    pub(super) fn unwatch(&mut self, token: u64, effects: &mut Vec<Effect>) {
        for serial in self.watches_of(token) {
            let removed = self.operations.remove(serial);
            let Some(attempt) = removed.as_ref().and_then(|operation| operation.attempt()) else {
                continue;
            };
            self.links.answered(attempt.endpoint);
            effects.push(end_watch(attempt));
        }
    }

    /// Why no node serves a watch. `None`: one does, or the watch has ended.
    pub(crate) fn outage(&self, now: Time, token: u64) -> Option<Outage> {
        let serial = *self.watches_of(token).first()?;
        let operation = self.operations.get(serial)?;
        let duration = now.since(operation.unserved_since?);
        if self.is_moving(now, serial) {
            return None; // its first reply is arriving
        }

        // Without any connection, the connection failures explain more than the watch's last refusal.
        let refusal = if self.links.trouble().is_none() { operation.failure() } else { None };
        let Failure { cause, detail, .. } = refusal.cloned().unwrap_or_else(|| self.reason());
        Some(Outage { duration, cause, detail })
    }

    /// Bytes have arrived, perhaps only part of a frame. A long list may take longer than a PING is waited for.
    pub(crate) fn on_bytes(&mut self, now: Time, endpoint: usize) {
        self.links.keep_alive(endpoint, now);
    }

    fn watches_of(&self, token: u64) -> Vec<u64> {
        let is_it = |operation: &Operation| operation.token == token && operation.is_watch();
        self.operations.find(is_it)
    }

    /// Sends PING on quiet connections with a watch, and closes those that have not answered.
    pub(super) fn check_keepalives(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for (endpoint, keepalive) in self.links.keepalives_due(now) {
            if let Keepalive::Pinged(_) = keepalive {
                self.drop_link(now, endpoint, Trouble::passing("no answer to a ping"), effects);
                continue;
            }
            self.links.pinged(endpoint, now, &self.options);
            effects.push(Effect::Send { endpoint, request_id: 0, frame: Frame::Ping { nonce: now.0 } });
        }
    }

    /// Ends the watches whose cluster was replaced (`watch-stays-in-cluster`). That is certain once every endpoint refuses
    /// this client. But the new cluster may have fewer nodes, so it is also assumed if the old one stays away.
    pub(super) fn end_replaced_watches(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(detail) = self.links.successor() else {
            return;
        };
        let is_certain = self.links.trouble().is_some_and(|trouble| trouble.lasting);
        let is_over = |since: Time| is_certain || now.since(since) >= REPLACED_AFTER;
        let is_replaced = |operation: &Operation| operation.is_watch() && operation.unserved_since.is_some_and(is_over);
        for serial in self.operations.find(is_replaced) {
            effects.extend(self.operations.get(serial).and_then(Operation::attempt).map(end_watch));
            let failure = Failure::new(Cause::ClusterReplaced, detail.clone());
            self.finish(serial, End::NotDone(failure), effects);
        }
    }
}

/// Tells a node that this attempt of a watch has ended.
pub(super) fn end_watch(attempt: &Attempt) -> Effect {
    let request_id = attempt.request_id;
    Effect::Send {
        endpoint: attempt.endpoint,
        request_id: request_id | UNWATCH_BIT,
        frame: Frame::Request(Request::without_session(RequestOp::Unwatch { request_id })),
    }
}
