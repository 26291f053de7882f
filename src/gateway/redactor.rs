//! Removes from diagnostic output what its user may not see. The `monitor` right gives access to no key.
//!
//! Peers answer each other in full, so the node that the client is connected to redacts their answers too. It decodes them
//! first, which drops any field of a request or a client that only a newer build knows.

use crate::access::{Grant, Right};
use crate::monitor::status;
use crate::trace::Report;
use crate::trace::event::What;
use crate::views::top::TopView;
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
        status::hide_private(status, self.reads_all_keys(), self.may(Right::Monitor));
    }

    pub(crate) fn report(&self, report: &mut Report) {
        self.status(&mut report.status);
        if self.reads_all_keys() {
            return;
        }
        for request in report.requests.iter_mut().chain(&mut report.slowest) {
            request.key.take_if(|key| !self.may(Right::Read(key)));
        }
        // The checksum of an entry could confirm a guess of its value.
        for event in &mut report.events {
            if let What::Received(frame) | What::Sent(frame) | What::Dropped(frame, _) = &mut event.what {
                frame.says.take_if(|says| says.checksum.is_some());
            }
        }
    }

    pub(crate) fn top(&self, top: &mut TopView) {
        if self.reads_all_keys() {
            return;
        }
        top.keys.retain(|row| self.may(Right::Read(&row.key)));
        for client in &mut top.clients {
            client.last_key.take_if(|key| !self.may(Right::Read(key)));
        }
        // The slow log does not record the database, so a prefix cannot be checked.
        for command in &mut top.slow_commands {
            command.script = None;
            command.key = None;
        }
    }
}
