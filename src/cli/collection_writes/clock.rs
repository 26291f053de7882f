//! The cluster's Unix time, by which its keys expire. This machine's clock may be wrong.

use super::entry::unix_ms;
use std::time::Duration;
use synod_client::blocking::{Client, Error};
use synod_client::status::StatusView;
use synod_platform::boottime;
use synod_proto::wire::{RequestOp, Served};

/// One reading of a node's wall clock, which runs on from there.
#[derive(Clone, Copy, Debug)]
pub(in crate::cli) struct Clock {
    unix_ms: u64,
    read_at: Duration,
}

impl Clock {
    /// Asks a node. One of 0.12.0 or older does not tell its time, so this machine's time takes its place.
    pub(in crate::cli) fn read(client: &mut Client) -> Result<Clock, Error> {
        let told = match client.call(RequestOp::Status)? {
            Served::Status(text) => {
                StatusView::from_json(&serde_json::from_str(&text).unwrap_or_default()).clock_unix_ms
            }
            _ => None,
        };
        Ok(Clock { unix_ms: told.unwrap_or_else(unix_ms), read_at: boottime() })
    }

    pub(in crate::cli) fn unix_ms(self) -> u64 {
        self.unix_ms.saturating_add((boottime() - self.read_at).as_millis() as u64)
    }
}
