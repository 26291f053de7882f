//! `repeat-learns-outcome`: In a healthy cluster, the repeat of an HTTP write with a ticket gets the response of that write's
//! only run, also after an outage and at a full quota.

use super::phase::{ORDINARY, Service, await_health, key, require};
use super::refusals::Cause;
use crate::report::Violation;
use serde_json::json;
use std::time::Duration;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

/// The events that are counted when a repeat has got its response.
pub(super) const EVENTS: [&str; 2] = ["HTTP repeats after an outage", "HTTP repeats at a full quota"];
const RULE: &str = "repeat-learns-outcome";
/// What each write appends. A second run would need space, and would return another length.
const SUFFIX: &str = "appended once";

/// A write that can be sent again.
pub(super) struct TicketedWrite {
    key: String,
    ticket: String,
}

impl Service<'_> {
    /// Checks that a write runs only once if it is repeated after an outage. A follower forwards it as all links break,
    /// and they heal near the end of the request's timeout.
    pub(super) fn repeat_after_outage(&mut self) -> Result<(), Violation> {
        let Some(follower) = self.any_follower() else { return Ok(()) };
        if !self.is_rare(1) {
            return Ok(());
        }

        let write = self.fetch_ticket("outage")?;
        let outage = Cause::Cut { since: Duration::ZERO };
        self.set_cause(outage, true)?;
        let first = self.send_write(follower, &write)?;
        self.world.run_for(Duration::from_millis(self.rng.u64(3_000..5_000)))?;
        self.set_cause(outage, false)?;

        self.response_text(first)?;
        await_health(self.world, PROTOCOL_VERSION_MAX)?;
        self.expect_one_run(&write, RULE)?;
        self.mark(EVENTS[0]);
        Ok(())
    }

    pub(super) fn write_with_ticket(&mut self) -> Result<TicketedWrite, Violation> {
        let write = self.fetch_ticket("quota")?;
        self.expect_one_run(&write, ORDINARY)?;
        Ok(write)
    }

    pub(super) fn repeat_at_full_quota(&mut self, write: &TicketedWrite) -> Result<(), Violation> {
        self.expect_one_run(write, RULE)?;
        self.mark(EVENTS[1]);
        Ok(())
    }

    fn fetch_ticket(&mut self, name: &str) -> Result<TicketedWrite, Violation> {
        let node = self.any_member();
        let headers = format!("Idempotency-Key: {name}\r\n");
        let connection = self.request_at(node, "POST /v1/txn", &headers, Some(json!({})))?;
        let response = self.response_text(connection)?;
        match response.lines().find_map(|line| line.strip_prefix("Synod-Ticket: ")) {
            Some(ticket) => Ok(TicketedWrite { key: key(&format!("repeat/{name}")), ticket: ticket.into() }),
            None => Err(Violation { rule: ORDINARY, text: format!("a request for a ticket gets {response:?}") }),
        }
    }

    fn send_write(&mut self, node: usize, TicketedWrite { key, ticket }: &TicketedWrite) -> Result<u64, Violation> {
        let headers = format!("Idempotency-Key: {key}\r\nSynod-Ticket: {ticket}\r\n");
        let body = json!({ "then": [{ "op": "append", "key": key, "value": SUFFIX }] });
        self.request_at(node, "POST /v1/txn?valid_ms=80000", &headers, Some(body))
    }

    fn expect_one_run(&mut self, write: &TicketedWrite, rule: &'static str) -> Result<(), Violation> {
        let node = self.any_member();
        let connection = self.send_write(node, write)?;
        let response = self.response_text(connection)?;
        let has_run_once = response.contains(&format!("\"length\":{}}}", SUFFIX.len()));
        require(has_run_once, rule, || format!("the append to {} gets {response:?}", write.key))
    }
}
