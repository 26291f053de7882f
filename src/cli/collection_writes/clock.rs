//! The cluster's Unix time, by which its keys expire. This machine's clock may be wrong.

use super::entry::unix_ms;
use crate::Global;
use crate::diagnosis::STATUS_TIMEOUT;
use serde_json::Value;
use std::time::Duration;
use synod_client::blocking::{Client, Error};
use synod_client::probe::Survey;
use synod_client::status::StatusView;
use synod_paxos::NodeId;
use synod_platform::boottime;
use synod_proto::wire::{RequestOp, Served};

/// One reading of a node's wall clock, which runs on from there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    unix_ms: u64,
    read_at: Duration,
}

impl Clock {
    /// Asks the client's node.
    pub(crate) fn read(client: &mut Client) -> Result<Clock, Error> {
        Ok(Clock::of(&status(client)?))
    }

    /// The date by a majority of the clocks, which only a leader knows. Dates in a file need it, because they outlive the node
    /// that gave them. If the leader cannot be asked, this is the time of the client's node.
    pub(crate) fn read_majority(global: &Global, client: &mut Client) -> Result<Clock, Error> {
        let own = status(client)?;
        let own_clock = Clock::of(&own);
        if own.is_leader() {
            return Ok(own_clock);
        }

        let leaders = own.leader.and_then(|leader| leaders_clock(global, NodeId(leader)));
        Ok(leaders.unwrap_or(own_clock))
    }

    fn of(status: &StatusView) -> Clock {
        Clock { unix_ms: status.clock_unix_ms.unwrap_or_else(unix_ms), read_at: boottime() }
    }

    pub(crate) fn unix_ms(self) -> u64 {
        self.unix_ms.saturating_add((boottime() - self.read_at).as_millis() as u64)
    }
}

fn status(client: &mut Client) -> Result<StatusView, Error> {
    let json = match client.call(RequestOp::Status)? {
        Served::Status(text) => serde_json::from_str(&text).unwrap_or_default(),
        _ => Value::Null,
    };
    Ok(StatusView::from_json(&json))
}

fn leaders_clock(global: &Global, leader: NodeId) -> Option<Clock> {
    let found = Survey::find(&global.endpoints, leader, STATUS_TIMEOUT, global.security().ok()?).ok()?;
    let json = found.ok()?.json("status").ok()?;
    Some(Clock::of(&StatusView::from_json(&json)))
}
