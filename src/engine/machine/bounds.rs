//! The sizes of queues and caches, each with its bound.
//!
//! None of them grows beyond its bound, whatever clients and peers do (`queues-are-bounded`). The simulator checks this
//! after every turn. The sizes are running totals, and each queue asserts that they return to zero (`totals-match-contents`).
//!
//! Not here: sizes on the disk and in sockets (`limits`, `synod_node::limits`).

use super::clients::{Clients, Reads};
use super::consensus::Consensus;
use super::io::Settings;
use crate::kv::State;
use crate::kv::session::SESSIONS_MAX;
use synod_paxos::EntryKind;
use synod_paxos::acceptor::AHEAD_SLOTS_MAX;
use synod_paxos::membership::MEMBERS_MAX;

/// One size and its bound.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounded {
    /// Name for messages.
    pub what: &'static str,
    /// Current size.
    pub held: usize,
    /// Bound.
    pub most: usize,
}

/// All sizes between two steps.
pub(super) fn sizes(settings: &Settings, state: &State, consensus: &Consensus, clients: &Clients) -> [Bounded; 11] {
    let requests = settings.queue_requests;
    let bytes = settings.queue_bytes;
    let window = usize::try_from(settings.window_slots).unwrap_or(usize::MAX);
    // All slots that phase 1 finds are open at once, also beyond the window. An acceptor limits their number.
    let open = window.saturating_add(AHEAD_SLOTS_MAX);
    let (open_slots, _) = consensus.replica.open_size();

    // A change of version or members may exceed the window by one batch, because under load the window may always be
    // full.
    let awaits_change = clients.writes.awaits_version_or_table() || clients.writes.awaits(EntryKind::Config);
    let batches = window.saturating_add(usize::from(awaits_change));

    let waiting = clients.waiting();
    let row = |what, held, most| Bounded { what, held, most };
    [
        row("writes that wait to be proposed", waiting.writes + waiting.slow_writes, requests),
        row("bytes of writes that wait", waiting.write_bytes, bytes),
        row("reads that wait", waiting.reads, requests),
        row("read index requests that wait", waiting.read_index_requests, Reads::pending_requests_max(MEMBERS_MAX)),
        row("requests relayed", waiting.relays, requests),
        row("bytes of requests relayed", waiting.relay_bytes, bytes),
        row("batches that clients wait for", waiting.proposed_batches, batches),
        row("slots open", open_slots, open),
        row("bytes of applied entries in memory", consensus.replica.learner().cached_bytes(), settings.cache_bytes),
        row("sessions", state.sessions(), SESSIONS_MAX),
        row("outputs left behind by a step", consensus.out.len(), 0),
    ]
}
