//! The bounds of a small world, and the values that are proposed in it.

use super::members::Change;
use bytes::Bytes;
use synod_paxos::rules::Rules;
use synod_paxos::{Ballot, Entry, EntryKind, LogTime, Message, NodeId, Slot};

/// The bounds of a world. Everything within them happens.
#[derive(Clone, Debug)]
pub(crate) struct World {
    /// The name in reports.
    pub(crate) name: &'static str,
    /// Slots that clients write to.
    pub(crate) slots: u64,
    /// Number of ballots that each node may use; 0: it is only an acceptor.
    pub(crate) ballots: [u8; 3],
    /// Number of crashes of each node.
    pub(crate) crashes: [u8; 3],
    /// Number of crashes of all nodes together.
    pub(crate) crashes_all: u8,
    /// Number of inputs that a turn takes before its sync, counted from the first one that writes.
    pub(crate) turn: u8,
    /// Whether n1 leads at ballot 1.1 from the beginning, with the promises of all nodes.
    pub(crate) leads: bool,
    /// Whether missed entries are fetched from peers. If not, each FETCH is lost.
    pub(crate) catch_up: bool,
    /// Whether a NACK arrives. If not, a refused node learns about the higher ballot from other messages.
    pub(crate) nacks: bool,
    /// Whether messages without effect are dropped (`receiver.rs`). That leaves at most a tenth of the states.
    pub(crate) forgets: bool,
    /// The change of members that leaders may propose.
    pub(crate) change: Option<Change>,
    /// The node that may lose its disk, once.
    pub(crate) erases: Option<u16>,
    /// The rules that the nodes keep.
    pub(crate) rules: Rules,
}

impl World {
    /// Two proposers with a ballot each and one acceptor agree on `slots`; nobody crashes; all rules are kept.
    pub(crate) fn new(name: &'static str, slots: u64) -> World {
        World {
            name,
            slots,
            ballots: [1, 1, 0],
            crashes: [0; 3],
            crashes_all: 0,
            turn: 1,
            leads: false,
            catch_up: false,
            nacks: false,
            forgets: true,
            change: None,
            erases: None,
            rules: Rules::KEPT,
        }
    }

    /// n1 leads the voters `from`. The change can be chosen in slot 1, and the voters `to` then decide the last slot.
    pub(crate) fn of_change(name: &'static str, from: &'static [u16], to: &'static [u16], alpha: u64) -> World {
        World { change: Some(Change { from, to, alpha }), leads: true, ..World::new(name, alpha + 2) }
    }

    /// Sets how often each node may crash, and the limit for all nodes together.
    pub(crate) fn with_crashes(self, crashes: [u8; 3], crashes_all: u8) -> World {
        World { crashes, crashes_all, ..self }
    }

    /// Whether `node` votes neither before nor after the change.
    pub(crate) fn is_bystander(&self, node: NodeId) -> bool {
        self.change.is_some_and(|change| !change.from.contains(&node.0) && !change.to.contains(&node.0))
    }

    /// Whether this message is always lost in this world.
    pub(crate) fn loses(&self, to: NodeId, message: &Message) -> bool {
        match message {
            _ if self.is_bystander(to) => true,
            // These confirm reads and leadership. No slot depends on them.
            Message::HeartbeatAck(_) => true,
            Message::Heartbeat(heartbeat) => heartbeat.chosen_upto == Slot::ZERO,
            Message::Nack { .. } => !self.nacks,
            Message::Fetch { .. } => !self.catch_up,
            _ => false,
        }
    }
}

/// The value that a client writes through the leader of `ballot` after this number of crashes. All values differ, so
/// that equal values cannot hide a violation.
pub(crate) fn value(ballot: Ballot, crashes: u8) -> Entry {
    let body = format!("v{ballot}{}", "'".repeat(crashes.into()));
    entry(EntryKind::Batch, body.into())
}

/// The entry that fills a gap.
pub(crate) fn noop() -> Entry {
    entry(EntryKind::Noop, Bytes::from_static(b"noop"))
}

/// The name of an entry in traces.
pub(crate) fn name(entry: &Entry) -> String {
    String::from_utf8_lossy(&entry.body).into_owned()
}

/// Whether the leader of `ballot` received `entry` from a client, and did not find it in phase 1.
pub(crate) fn is_own(ballot: Ballot, entry: &Entry) -> bool {
    name(entry).trim_end_matches('\'') == format!("v{ballot}")
}

pub(crate) fn entry(kind: EntryKind, body: Bytes) -> Entry {
    // The debug form shows kind, length and checksum; the checksum tells values apart.
    let crc = crc32fast::hash(&body);
    Entry { kind, stamp: LogTime(0), body, crc }
}
