//! Turns a panic of the state machine into a halt that names the slot.
//!
//! `apply-without-holes`: The entry is never skipped. The fault may be local to this node, and a peer may already have
//! applied the entry and acknowledged its writes.

use std::panic::{AssertUnwindSafe, catch_unwind};
use synod_paxos::Slot;

/// Runs `apply`, which applies the entry of `slot`.
///
/// # Errors
/// The message with which the node must stop. The state may be half changed, so it must not be used again.
pub(crate) fn catch_panic(slot: Slot, apply: impl FnOnce()) -> Result<(), String> {
    catch_unwind(AssertUnwindSafe(apply)).map_err(|panic| {
        let owned = panic.downcast_ref::<String>().map(String::as_str);
        let cause = owned.or_else(|| panic.downcast_ref::<&str>().copied());
        format!(
            "slot {slot}: applying the entry panicked: {}; this is a bug or faulty memory: keep the data directory, \
             and if all nodes stop at this slot, run a corrected build, or save the data without this entry: \
             `synod salvage --skip {slot}` (docs/troubleshooting.md, \"A lost majority\")",
            cause.unwrap_or("no message")
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::kv::{Action, Command, Op, Txn, Writer};
    use crate::machine::{Machine, Settings};
    use synod_paxos::{LogTime, NodeId, Slot};
    use synod_proto::wire::{Record, body};

    #[test]
    fn a_panic_in_apply_stops_the_node_and_names_the_slot() {
        // No leader proposes so many actions: the space for their answers underflows.
        let txn = Txn { then: vec![Action::Get { key: "k".into() }; 40_000], ..Txn::default() };
        let command = Command {
            writer: Writer::Client { id: 7, valid_until: LogTime(1_000) },
            number: 1,
            low: 1,
            op: Op::Txn(Box::new(txn)),
        };
        let slot = Slot(1);
        let entry = body::batch(LogTime(1), &[command]);
        let mut machine = Machine::new(Settings::new(NodeId(1), vec![NodeId(1)]));
        let error = machine.recover(Record::Learned { slot, entry }).unwrap_err();
        assert!(error.starts_with("slot 1: applying the entry panicked: "), "{error}");
        assert!(error.contains("overflow") && error.contains("salvage --skip 1"), "{error}");
    }
}
