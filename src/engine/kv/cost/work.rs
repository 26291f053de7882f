//! The work of applying entries. Changing any part of a string copies and hashes all of it, so a short entry can take long.
//!
//! No result depends on these numbers, so they may change between versions.
//!
//! Not here: how much of it a turn does (`machine::work`).

use super::open_values::OpenLength;
use crate::kv::state::State;
use synod_proto::kv::command::Op;
use synod_proto::kv::effect::Effect;
use synod_proto::kv::txn::Action;

impl State {
    /// About the bytes of values that `op` copies although it does not carry them.
    pub(crate) fn rebuilt_bytes<B: AsRef<[u8]>>(&self, op: &Op<B>, open: impl Fn(&[u8]) -> OpenLength) -> usize {
        let length = |key: &[u8]| open(key).estimate(self.value_bytes(key));

        let of_action = |action: &Action<B>| match action {
            Action::Append { key, .. } | Action::Expire { key, .. } | Action::Attach { key, .. } => {
                length(key.as_ref())
            }
            Action::SetRange { key, offset, .. } => length(key.as_ref()).max(*offset as usize),
            Action::Get { .. }
            | Action::Put { .. }
            | Action::Del { .. }
            | Action::Add { .. }
            | Action::AddDecimal { .. }
            | Action::Grant { .. }
            | Action::KeepAlive { .. }
            | Action::Revoke { .. }
            | Action::PutWithLease { .. } => 0,
        };

        let of_effect = |effect: Effect<'_>| match effect {
            Effect::SetDeadline { key, .. } | Effect::Copy { from: key, .. } => length(key),
            Effect::Write { key, offset, .. } => length(key).max(offset as usize),
            Effect::Put { .. }
            | Effect::Remove { .. }
            | Effect::Create { .. }
            | Effect::SetKind { .. }
            | Effect::Insert { .. }
            | Effect::Cut { .. }
            | Effect::Publish { .. }
            | Effect::ShardPublish { .. }
            | Effect::Event { .. } => 0,
        };

        match op {
            Op::Txn(txn) => usize::max(txn.then.iter().map(of_action).sum(), txn.otherwise.iter().map(of_action).sum()),
            Op::Effects(effects) => effects.iter().map(of_effect).sum(),
            Op::Open
            | Op::Close
            | Op::Settle
            | Op::Put { .. }
            | Op::Del { .. }
            | Op::Cas { .. }
            | Op::Load(_)
            | Op::Program(_) => 0,
        }
    }
}
