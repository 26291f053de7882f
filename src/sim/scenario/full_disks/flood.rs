//! Native writes that free nothing must leave the last disk space to deletes, for `full-store-can-be-emptied`.

use super::shape::{Flood, SEGMENT_BYTES};
use super::site::Refusal;
use super::{Run, session_key};
use crate::report::Violation;
use std::time::Duration;
use synod_proto::kv::command::KEY_BYTES_MAX;

/// The lease that is renewed, and the key that is deleted after the flood.
const NAME: &str = "flooded";
/// A lower bound of what a write takes in the log beside its key.
const WRITE_BYTES_MIN: usize = 40;
/// A client goes on after a refusal. If each refused write took a little space, so many would take all that deletes need.
const REFUSALS_MAX: usize = 200;
/// The longest deadline of a write and the grace period after it, with a margin.
const RECORDS_EXPIRE_WITHIN: Duration = Duration::from_secs(80);

impl Run {
    /// Creates the key and the lease while the disks still take new data.
    pub(super) fn prepare_flood(&mut self) -> Result<(), Violation> {
        if self.shape.flood.is_none() {
            return Ok(());
        }

        self.must(vec![format!("SET {NAME} 1")])?;
        let reply = self.site.ask_natively(&format!("lease grant 9000s --id {NAME}"));
        if reply.contains("ERR") {
            return Err(Violation { rule: Refusal::RULE, text: format!("a lease is refused on empty disks: {reply}") });
        }
        Ok(())
    }

    /// Another program takes the space for the next snapshot, so that the log can only grow. A client then repeats a write
    /// until it is refused many times, and a delete must still work.
    pub(super) fn flood(&mut self) -> Result<(), Violation> {
        let Some(flood) = self.shape.flood else {
            return Ok(());
        };

        // Long keys fill the log with fewer writes.
        let missing_key = "m".repeat(KEY_BYTES_MAX);
        let line = match flood {
            Flood::LeaseRenewals => format!("lease keep-alive {NAME}"),
            Flood::TtlRenewals => format!("expire {} 9000s", session_key()),
            Flood::MissingDeletes => format!("del {missing_key}"),
            Flood::FailingDeletes => format!("txn if {missing_key} exists; del {NAME}"),
        };
        let capacities = self.site.capacities();
        self.site.add_late_file(&self.shape, 8, 0);

        // If the store is so small that its snapshot still fits, the log is cut in time, and no write is refused.
        let free_bytes = 2 * SEGMENT_BYTES + self.shape.kept_bytes();
        let mut refusals = 0;
        for _ in 0..free_bytes as usize / line.len().max(WRITE_BYTES_MIN) {
            refusals += usize::from(self.site.ask_natively(&line).contains("ERR no_space"));
            if refusals == REFUSALS_MAX {
                break;
            }
        }
        self.reached.refused_flood = (refusals > 0).then_some(flood);

        self.must(vec![format!("DEL {NAME}")])?;

        // The other program removes its file. The log may have grown into the space of the next snapshot by now, so the
        // operator must delete data, or add space if deletes would free too little.
        let added_bytes = if self.do_deletes_free_space() { 0 } else { free_bytes };
        self.site.set_capacities(capacities.iter().map(|bytes| bytes + added_bytes));
        self.site.move_client_to_leader();
        self.wait_for_client_records()
    }

    /// Each write of the flood came from a new client, whose record counts toward the next snapshot until it expires.
    fn wait_for_client_records(&mut self) -> Result<(), Violation> {
        let deadline = self.site.now() + RECORDS_EXPIRE_WITHIN;
        while !self.site.state().clients().is_empty() {
            if self.site.now() > deadline {
                return Err(Violation {
                    rule: Refusal::RULE,
                    text: "the client records of a flood do not expire".into(),
                });
            }
            self.site.wait(Duration::from_secs(1));
        }
        Ok(())
    }
}
