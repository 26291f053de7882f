//! `writes-fit-their-cost`: no entry takes more of the log, the quota or the reply cache than its leader calculated
//! when it admitted the writes. Nor does any node hold more pages of strings for it (`strings-split-in-place`), although a
//! node that has loaded a snapshot has its strings in another form than the leader.
//!
//! The costs are read after each turn. That misses only the entries of a single node that syncs within its turn.

use super::verdict::{CheckResult, fail};
use std::collections::BTreeMap;
use synod_engine::kv::{Overheads, State, WriteCost};
use synod_engine::machine::Machine;
use synod_paxos::{Entry, NodeId, Slot};
use synod_proto::kv::{Author, Command};
use synod_proto::wire::body::command_bytes;

/// The costs that leaders have admitted.
#[derive(Debug, Default)]
pub(super) struct Costs {
    /// By the slot and checksum of the entry.
    admitted: BTreeMap<(Slot, u32), WriteCost>,
    /// The overheads by which each of these entries was admitted. An upgrade may be applied while the entry is open.
    overheads: BTreeMap<(Slot, u32), Overheads>,
    /// The overheads of each node after its last turn.
    last_overheads: BTreeMap<NodeId, Overheads>,
    /// The memory that each chosen entry may take until it is applied, including the data that it adds; bytes.
    memory_bytes: BTreeMap<Slot, u64>,
    /// Number of entries that were checked.
    pub(super) checked: u64,
}

/// The bytes of a state's data, and those of its cached replies.
pub(super) fn usage_of(state: &State, overheads: Overheads) -> (u64, u64) {
    (state.data_usage_with(overheads), state.usage() - state.data_usage())
}

impl Costs {
    /// A node has ended a turn.
    pub(super) fn on_turn(&mut self, machine: &Machine) {
        let after_turn = machine.state().overheads();
        let before_turn = self.last_overheads.insert(machine.settings().node, after_turn).unwrap_or(after_turn);
        for (slot, entry, cost) in machine.clients().open_costs() {
            self.admitted.insert((slot, entry.crc), cost);
            self.overheads.entry((slot, entry.crc)).or_insert(before_turn);
        }
    }

    /// The overheads that count for the chosen `entry`, if it follows `state`.
    pub(super) fn take_overheads(&mut self, slot: Slot, entry: &Entry, state: &State) -> Overheads {
        self.overheads.remove(&(slot, entry.crc)).unwrap_or(state.overheads())
    }

    /// Checks that the chosen `entry` has taken no more than its leader admitted. It has applied `commands`, and
    /// changed [`usage_of`] from `before` to `after`.
    pub(super) fn check(
        &mut self,
        slot: Slot,
        entry: &Entry,
        commands: &[Command],
        authors: &[Author],
        before: (u64, u64),
        after: (u64, u64),
    ) -> CheckResult {
        let Some(cost) = self.admitted.remove(&(slot, entry.crc)) else {
            return Ok(());
        };
        if commands.is_empty() {
            return Ok(());
        }
        self.checked += 1;

        let commands_bytes: usize = commands.iter().map(command_bytes).sum();
        let authors_bytes: usize = authors.iter().map(Author::encoded_bytes).sum();
        let taken = WriteCost {
            log_bytes: (commands_bytes + authors_bytes) as u64,
            data_bytes: after.0.saturating_sub(before.0),
            reply_bytes: after.1.saturating_sub(before.1),
            ..WriteCost::default()
        };
        self.memory_bytes.insert(slot, cost.memory_bytes + taken.data_bytes);

        if taken.log_bytes <= cost.log_bytes
            && taken.data_bytes <= cost.data_bytes
            && taken.reply_bytes <= cost.reply_bytes
        {
            return Ok(());
        }
        fail("writes-fit-their-cost", format!("slot {slot} takes {taken:?}, but its leader has admitted {cost:?}"))
    }

    /// Checks the entry that has taken the most memory at `node` since it has loaded its state.
    pub(super) fn check_memory(&self, node: NodeId, machine: &Machine) -> CheckResult {
        let (slot, bytes) = machine.applier().largest_drafts();
        match self.memory_bytes.get(&slot) {
            Some(admitted) if bytes > *admitted => {
                let text =
                    format!("{node} holds {bytes} bytes for slot {slot}, but its leader has admitted {admitted}");
                fail("writes-fit-their-cost", text)
            }
            _ => Ok(()),
        }
    }
}
