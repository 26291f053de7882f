//! Gets entries from a node with the debug command `entries`.

use super::frames::{Frames, Part};
use crate::Global;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::collections::VecDeque;
use std::io;
use std::time::{Duration, Instant, UNIX_EPOCH};
use synod_client::probe::{DebugError, DebugPort, PROBE_TIMEOUT};
use synod_client::status::StatusView;
use synod_engine::archive::{Head, Position, read_frame};
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::bytes::COUNT_MAX;

/// A node that is silent for this long is left for another, unless `--timeout` is on the command line.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause before a node that has not applied a read's slot is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(20);
/// A cheap linearizable read. Only the slot of its reply matters. It names no key, which `synod top` would show as a busy one.
const READ: &str = "lease list synod-archive/";

/// A session with one node.
pub(super) struct Feed {
    port: DebugPort,
    timeout: Duration,
    /// The requests for entries that have no reply yet, oldest first.
    open: VecDeque<Part>,
    /// How far this machine's clock was behind the node's at the last [`Feed::head`].
    pub(super) clock_lag: Duration,
}

impl Feed {
    /// Opens a session with each member. Followers with a quorum come first, to spare the leader.
    pub(super) fn open_all(global: &Global) -> io::Result<Vec<io::Result<Feed>>> {
        let given = global.has_timeout_flag.then_some(global.timeout);
        let timeout = given.unwrap_or(REPLY_TIMEOUT);
        let mut survey = global.survey(given.unwrap_or(PROBE_TIMEOUT))?;
        survey.complete()?;

        let open = |node: NodeId| {
            let mut port = survey.open(node)?;
            port.end_relay(); // behind a load balancer, any node will do
            port.set_timeout(timeout)?;
            let status = StatusView::from_json(&port.json("status")?);
            Ok((
                (!status.has_quorum, status.is_leader()),
                Feed { port, timeout, open: VecDeque::new(), clock_lag: Duration::ZERO },
            ))
        };
        let mut feeds: Vec<Result<_, DebugError>> = survey.members().into_iter().map(open).collect();
        if feeds.is_empty() {
            let reasons = survey.silent_endpoints().into_iter().map(|reason| format!("; {reason}"));
            return Err(io::Error::other(format!("no member of a cluster answers{}", String::from_iter(reasons))));
        }

        feeds.sort_by_key(|feed| feed.as_ref().ok().map(|(rank, _)| *rank));
        Ok(feeds.into_iter().map(|feed| feed.map(|(_, feed)| feed).map_err(explain)).collect())
    }

    /// Asks where the log ends, and what the node knows of slot `known` (`archive-time-is-proven`).
    pub(super) fn head(&mut self, known: Slot) -> io::Result<Head> {
        let began = now();
        // A linearizable read names a slot that covers every write acknowledged so far. Wait until the node has applied
        // it.
        let read = self.ask(READ)?["slot"].as_u64().ok_or_else(|| self.error("its reply to a read has no slot"))?;

        loop {
            let reply = self.ask(&format!("entries {} 0", known.next()))?;
            let head = parse_head(&reply, began.elapsed()).ok_or_else(|| self.error("its reply is malformed"))?;
            if head.applied.slot.0 >= read {
                let node_time = Duration::from_millis(reply["unix_ms"].as_u64().unwrap_or(0));
                self.clock_lag = node_time.saturating_sub(UNIX_EPOCH.elapsed().unwrap_or_default());
                return Ok(head);
            }

            if began.elapsed() > self.timeout {
                return Err(self.error("it is behind the other nodes"));
            }
            std::thread::sleep(ASK_AGAIN);
        }
    }

    /// The next verified frame of a range that is not complete yet. `None`: the node no longer has all of the range in
    /// memory.
    pub(super) fn next_frame(&mut self, frames: &mut Frames) -> io::Result<Option<Vec<u8>>> {
        loop {
            if let Some(frame) = frames.take() {
                return Ok(Some(frame));
            }
            while let Some((first, last)) = frames.request() {
                self.port.send(format!("json entries {first} {last}").as_bytes()).map_err(explain)?;
                self.open.push_back((first, last));
            }

            let part = self.open.pop_front().expect("an incomplete range has an open request");
            let Some((frame, after)) = self.receive_frame(part)? else { break };
            frames.receive(part, frame, after);
        }

        // The session is used again after a gap.
        while self.open.pop_front().is_some() {
            self.port.next_json().map_err(explain)?;
        }
        Ok(None)
    }

    /// A verified frame with entries from `first` to at most `last`, and the slot after it. `None`: the node no longer has
    /// the first in memory.
    fn receive_frame(&mut self, (first, last): Part) -> io::Result<Option<(Vec<u8>, Slot)>> {
        let reply = self.port.next_json().map_err(explain)?;
        let Some(text) = reply["frame"].as_str() else { return Ok(None) };
        let mut frame = STANDARD.decode(text).map_err(|error| self.error(&error.to_string()))?;
        let mut rest = &frame[..];
        let entries = read_frame(&mut rest, first, last).map_err(|error| self.error(&error.to_string()))?;
        frame.truncate(frame.len() - rest.len());
        Ok(Some((frame, Slot(first.0 + entries.len() as u64))))
    }

    /// Tells the node that the archive is up to date, for its metric.
    pub(super) fn confirm(&mut self) -> io::Result<()> {
        self.ask("archived").map(|_| ())
    }

    fn ask(&mut self, command: &str) -> io::Result<Value> {
        self.port.json(command).map_err(explain)
    }

    fn error(&self, words: &str) -> io::Error {
        io::Error::other(format!("node {}: {words}", self.port.node().0))
    }
}

fn explain(error: DebugError) -> io::Error {
    io::Error::other(match &error {
        _ if error.has_code("forbidden") => {
            format!("{error} (an archive contains all keys, so it requires the admin right)")
        }
        _ => error.to_string(),
    })
}

/// Parses a node's answer about the end of its log. `age`: the time since the read was sent.
///
/// The head's time is that of the node's clock, like the dates in the log, but never later than this machine's.
/// Otherwise one wrong clock could make all folders look old enough to be deleted.
fn parse_head(reply: &Value, age: Duration) -> Option<Head> {
    let own_unix_ms = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64;
    let hex = |value: &Value| u64::from_str_radix(value.as_str()?, 16).ok();
    let crc = |value: &Value| u32::try_from(value.as_u64()?).ok();
    let count = |value: &Value| value.as_u64().filter(|count| *count < COUNT_MAX);

    Some(Head {
        cluster_id: hex(&reply["cluster_id"])?,
        members: reply["members"].as_array()?.iter().filter_map(Value::as_str).map(String::from).collect(),
        applied: Position {
            slot: Slot(count(&reply["applied"]["slot"])?),
            unix_ms: count(&reply["unix_ms"])?.min(own_unix_ms).saturating_sub(age.as_millis() as u64 + 1),
            revision: count(&reply["revision"])?,
            digest: hex(&reply["applied"]["digest"])?,
            crc: crc(&reply["applied"]["crc"]).unwrap_or(0),
        },
        digest: hex(&reply["before"]["digest"]),
        crc: crc(&reply["before"]["crc"]),
    })
}

#[expect(clippy::disallowed_methods, reason = "a tool that follows a cluster lives in real time")]
pub(super) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earlier_of_two_clocks_counts() {
        let time = |unix_ms: u64| {
            let applied = serde_json::json!({ "slot": 1, "digest": "1" });
            let reply = serde_json::json!({
                "cluster_id": "1", "members": [], "revision": 0, "applied": applied, "unix_ms": unix_ms,
            });
            parse_head(&reply, Duration::from_millis(9)).unwrap().applied.unix_ms
        };
        let own = || UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
        assert_eq!(time(1000), 990);
        assert!(time(own() + 86_400_000) < own());
    }
}
