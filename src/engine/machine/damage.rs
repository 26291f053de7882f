//! The contents of a damaged log, as the machine still holds them in memory.
//!
//! While a node runs, its memory is complete, and a damaged log is written again from it (`node::snapshots`).
//!
//! Not here: finding damage (`storage::scrub`), the loss of durable state with a damaged log (`identity::state_loss`).

use super::io::Directive;
use super::machine::Machine;
use super::translate;
use synod_paxos::Slot;
use synod_paxos::time::Time;

impl Machine {
    /// Whether this node lost its durable state and has not recovered it from its peers.
    pub(crate) fn has_lost_memory(&self) -> bool {
        self.identity.lost_state().is_some()
    }

    /// No record will become durable again (`exit-keeps-data`): this node neither votes nor leads from now on.
    pub(crate) fn strand(&mut self, now: Time, reason: String, directives: &mut Vec<Directive>) {
        self.stranded = Some(reason);
        self.replica.on_state_lost(now, &mut self.out);
        self.after_step(now, directives);
    }

    /// Whether memory holds all promises and votes of this node: not while its acceptor is down.
    pub(crate) fn remembers_votes(&self) -> bool {
        self.replica.hard_state().is_some()
    }

    /// Whether memory holds the entry that the log should contain for `slot`.
    pub fn holds(&self, slot: Slot) -> bool {
        self.replica.record_of(slot).is_some()
    }

    /// Writes the entries of these slots to the log again, from memory, up to about `bytes_max`.
    pub(crate) fn write_again(&mut self, slots: &[Slot], bytes_max: usize, directives: &mut Vec<Directive>) {
        let mut written = Vec::new();
        let mut bytes = 0;
        for record in slots.iter().filter_map(|slot| self.replica.record_of(*slot)).map(translate::record) {
            bytes += record.body().map_or(0, |body| body.len());
            if bytes > bytes_max && !written.is_empty() {
                break;
            }
            written.push(record);
        }
        self.append(written, directives);
    }
}
