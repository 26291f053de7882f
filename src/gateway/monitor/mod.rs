//! What a node records about itself, and the forms in which it shows that.
//!
//! * [`metrics`]: counters and histograms. [`event_log`]: the latest protocol events. `log_limiter`: rate limits for the
//!   log. `unit_limits`: Redis units that were refused at a limit. `redis_counts`: the totals of the Redis front.
//! * `write_events`: a copy of the events of the last writes, which heartbeats do not displace.
//! * `elections`: how many there were lately. `quota_log`: when refusals at the quota begin and end.
//! * `drops`: clients that the node has disconnected. `sign_ins`: hosts that fail to sign in.
//! * [`status`], [`readiness`]: the current state, for people and for probes. `status_rights`: who may see which field.

pub(crate) mod drops;
mod elections;
pub mod event_log;
mod log_limiter;
pub mod metrics;
pub(crate) mod quota_log;
pub mod readiness;
pub(crate) mod redis_counts;
mod sign_ins;
pub mod status;
pub(crate) mod status_rights;
pub(crate) mod unit_limits;
mod write_events;

pub use log_limiter::LogLimiter;

use crate::views::top::Backlog;
use event_log::EventLog;
use metrics::{Metrics, outcome_name};
use sign_ins::FailedSignIns;
use std::collections::VecDeque;
use synod_engine::env::StorageStatus;
use synod_engine::event::Event;
use synod_engine::machine::RequestId;
use synod_paxos::time::Time;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Reply, RequestOp};

/// The records of one node. The gateway writes those of clients, and the owner of the sockets those of peers and disk.
#[derive(Debug, Default)]
pub struct Monitor {
    /// Counters since the start.
    pub metrics: Metrics,
    /// The latest events.
    pub event_log: EventLog,
    /// What was logged recently.
    pub log_limiter: LogLimiter,
    /// The state of the files, as the last turn left it.
    pub storage: StorageStatus,
    /// The last clients that were dropped because they did not read, newest first.
    pub(crate) slow_readers: VecDeque<(Time, Backlog)>,
    pub(crate) failed_sign_ins: FailedSignIns,
}

impl Monitor {
    /// Logs a warning, unless there were too many of this kind in the last second.
    pub fn warn(&mut self, kind: &'static str, now: Time, line: &str) {
        self.log(log::Level::Warn, kind, now, line);
    }

    /// Logs a line at `level`, unless there were too many of this kind in the last second.
    pub(crate) fn log(&mut self, level: log::Level, kind: &'static str, now: Time, line: &str) {
        match self.log_limiter.allow(kind, now) {
            None => self.metrics.log_lines_held += 1,
            Some(0) => log::log!(level, "{line}"),
            Some(held) => log::log!(level, "{line} (and {held} more of this kind since the last line)"),
        }
    }

    /// Counts and logs an error on the connection with `who`.
    pub fn connection_error(&mut self, who: &str, code: ErrorCode, detail: &str, now: Time) {
        self.metrics.error(code);
        self.warn(code.name(), now, &format!("{who}: {code}: {detail}"));
    }

    /// Counts and logs that `who` is turned away at a limit of connections.
    pub fn refuse_connection(&mut self, who: &str, why: &str, now: Time) {
        self.metrics.refused += 1;
        self.connection_error(who, ErrorCode::TooManyConnections, why, now);
    }

    pub(crate) fn request(&mut self, at: Time, id: RequestId, op: &RequestOp) {
        self.event_log.recorder.request(at, id, op);
        let name = op.name();
        let event = self.event_log.next_event(at);
        *event = Event::Request { connection: id.connection, request: id.request, name };
    }

    pub(crate) fn reply(&mut self, at: Time, id: RequestId, reply: &Reply) {
        self.metrics.reply(reply);
        let outcome = outcome_name(reply);
        self.event_log.recorder.reply(at, id, reply, outcome);
        let event = self.event_log.next_event(at);
        *event = Event::Reply { connection: id.connection, request: id.request, outcome };
    }
}
