//! The name by which the checks recognize all copies of a write.

use synod_proto::kv::Writer;

/// What identifies a write: the id of its sender, the slot of the session or the time until which it may run, and its
/// number.
pub(super) fn name_of(writer: Writer, number: u64) -> (u128, u64, u64) {
    match writer {
        Writer::Session(session) => (session.id, session.opened.0, number),
        Writer::Client { id, valid_until } | Writer::Keyed { id, valid_until } => (id, valid_until.0, number),
    }
}
