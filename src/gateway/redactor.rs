//! Removes from diagnostic output what its user may not see. The `monitor` right gives access to no key.
//!
//! Peers answer each other in full, so the node that the client is connected to redacts their answers too. It decodes them
//! first, which drops any field of a request or a client that only a newer build knows.
//!
//! The patterns here name every field, so a new field does not compile until someone has decided who may see it. The
//! status cannot be matched in that way, because its type belongs to another package, so [`status_rights`] lists its fields.

use crate::access::{Grant, Right};
use crate::monitor::status_rights;
use crate::trace::Report;
use crate::trace::event::{Event, Frame, ProtocolEvent, Says};
use crate::trace::report::Request;
use crate::views::top::{Backlog, ClientLoad, FailedSignIn, KeyLoad, SlowCommand, TopView};
use serde_json::Value;
use synod_proto::kv::Range;

/// The rights of a user who is not an admin.
#[derive(Debug)]
pub(crate) struct Redactor(pub(crate) Vec<Grant>);

impl Redactor {
    fn may(&self, needed: Right<'_>) -> bool {
        self.0.iter().any(|grant| grant.permits(needed))
    }

    pub(crate) fn reads_all_keys(&self) -> bool {
        self.may(Right::ReadRange(&Range::default()))
    }

    pub(crate) fn status(&self, status: &mut Value) {
        status_rights::hide_private(status, self.reads_all_keys(), self.may(Right::Monitor));
        status_rights::hide_foreign_deletes(status, |range| self.may(Right::ReadRange(range)));
    }

    /// Removes from a node's report what the user may not see. Every field is named, so that a new one cannot be
    /// forgotten.
    pub(crate) fn report(&self, report: &mut Report) {
        let Report {
            status,
            events,
            requests,
            slowest,
            node: _,
            problem: _,
            unix_us: _,
            now_us: _,
            start: _,
            build: _,
            events_from_us: _,
            events_missed: _,
            slots: _,
            sync_us: _,
            rates: _,
        } = report;

        self.status(status);
        if self.reads_all_keys() {
            return;
        }

        for request in requests.iter_mut().chain(slowest) {
            let Request {
                key,
                at_us: _,
                took_us: _,
                connection: _,
                request: _,
                op: _,
                keys: _,
                outcome: _,
                slot: _,
                forwarded_to: _,
                relay: _,
                slot_times: _,
            } = request;
            self.hide_unreadable(key);
        }
        for event in events {
            hide_checksum(event);
        }
    }

    /// Removes from the output of `top` what the user may not see. Every field is named, so that a new one cannot be
    /// forgotten.
    pub(crate) fn top(&self, top: &mut TopView) {
        if self.reads_all_keys() {
            return;
        }

        let TopView {
            clients,
            client_sums,
            keys,
            slow_commands,
            slow_readers,
            failed_sign_ins,
            window_us: _,
            sample_us: _,
            sampled_requests: _,
        } = top;

        keys.retain(|KeyLoad { key, reads: _, writes: _ }| self.may(Right::Read(key)));

        for client in clients.iter_mut().chain(client_sums) {
            let ClientLoad {
                last_key,
                address: _,
                connections: _,
                closed: _,
                port: _,
                user: _,
                name: _,
                requests: _,
                bytes_in: _,
                bytes_out: _,
                last_op: _,
            } = client;
            self.hide_unreadable(last_key);
        }

        // The slow log does not record the database, so a prefix cannot be checked.
        for SlowCommand { script, key, address: _, user: _, command: _, runs: _, took_us: _ } in slow_commands {
            *script = None;
            *key = None;
        }

        // These rows have nothing to hide. The empty loops only stop compiling when a row gets a new field.
        for Backlog { address: _, user: _, name: _, unread_bytes: _, dropped_ms_ago: _ } in slow_readers {}
        for FailedSignIn { host: _, port: _, attempts: _, reason: _, last_ms_ago: _ } in failed_sign_ins {}
    }

    fn hide_unreadable(&self, key: &mut Option<Vec<u8>>) {
        key.take_if(|key| !self.may(Right::Read(key)));
    }
}

/// The checksum of an entry could confirm a guess of its value.
fn hide_checksum(Event { what, at_us: _ }: &mut Event) {
    match what {
        ProtocolEvent::Received(frame) | ProtocolEvent::Sent(frame) | ProtocolEvent::Dropped(frame, _) => {
            let Frame { says, peer: _, kind: _, ballot: _, slot: _, last_slot: _, request: _, place: _, delayed_us: _ } =
                frame;
            says.take_if(|says| {
                let Says { checksum, granted: _, promised: _, reported: _, reported_slot: _, reported_ballot: _ } =
                    says;
                checksum.is_some()
            });
        }
        ProtocolEvent::Request { connection: _, request: _, op: _ }
        | ProtocolEvent::Reply { connection: _, request: _, outcome: _ }
        | ProtocolEvent::Synced { records: _, up_to: _, took_us: _ }
        | ProtocolEvent::LinkUp(_)
        | ProtocolEvent::LinkDown(_)
        | ProtocolEvent::Died(_)
        | ProtocolEvent::Note(_)
        | ProtocolEvent::Unknown(_) => {}
    }
}
