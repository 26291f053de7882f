//! Native writes that free nothing must leave the last disk space to deletes, for `full-store-can-be-emptied`.

use super::shape::{Flood, SEGMENT_BYTES};
use super::site::Refusal;
use super::{Run, session_key};
use crate::report::Violation;
use synod_proto::kv::command::KEY_BYTES_MAX;

/// The lease that is renewed, and the key that is deleted after the flood.
const NAME: &str = "flooded";
/// A lower bound of what a write takes in the log beside its key.
const WRITE_BYTES_MIN: usize = 40;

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
    /// until it is refused, and a delete must still work.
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
        for _ in 0..free_bytes as usize / line.len().max(WRITE_BYTES_MIN) {
            if self.site.ask_natively(&line).contains("ERR no_space") {
                self.reached.refused_flood = Some(flood);
                break;
            }
        }

        self.must(vec![format!("DEL {NAME}")])?;

        // The log has grown into the space of the next snapshot, so removing the file is not enough. The operator also
        // adds what the flood may have taken.
        self.site.set_capacities(capacities.iter().map(|bytes| bytes + free_bytes));
        Ok(())
    }
}
