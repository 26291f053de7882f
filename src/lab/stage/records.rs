//! The messages, syncs and notes that a [journal](super::journal) holds for the playground's diagram.

use synod_paxos::message::AcceptedEntry;
use synod_paxos::{Ballot, NodeId, Slot};

#[derive(Clone, Default)]
pub(crate) struct MessageRecord {
    pub(crate) from: u16,
    pub(crate) to: u16,
    pub(crate) kind: String,
    pub(crate) ballot: Option<Ballot>,
    pub(crate) slot: Option<Slot>,
    /// The last slot, if it is about several.
    pub(crate) last_slot: Option<Slot>,
    /// What it carries, in a few words.
    pub(crate) value: Option<String>,
    pub(crate) fields: Vec<(String, String)>,
    /// The votes in a promise.
    pub(crate) reported: Vec<AcceptedEntry>,
    pub(crate) sent: usize,
    pub(crate) fate: Fate,
    /// Why the receiver reacted as it did; empty until it arrives.
    pub(crate) why: String,
    /// A new leader proposes a write that it found in phase 1.
    pub(crate) is_rescue: bool,
}

#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Fate {
    #[default]
    Flying,
    Arrived(usize),
    Lost(&'static str),
}

/// A sync that the script has held back. The others take no time, and are not recorded.
pub(crate) struct SyncRecord {
    pub(crate) node: NodeId,
    pub(crate) from: usize,
    /// `None`: it is running.
    pub(crate) to: Option<usize>,
    pub(crate) records: usize,
}

pub(crate) struct NoteRecord {
    pub(crate) node: NodeId,
    pub(crate) at: usize,
    pub(crate) text: String,
    pub(crate) tone: Tone,
}

#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Tone {
    Plain,
    Good,
    Bad,
    /// A violation.
    Conflict,
}
