//! What a request needs of the protocol.
//!
//! `request-needs-all-its-parts`: The form, the operation and the size of a request each need a capability, and the
//! request needs the latest of the three. A node proposes a write only if the version in force has that capability, and
//! sends a request only to a node that has it.
//!
//! Every cluster that serves has all requests up to version 8. Their rows remain for the stage: the playground runs version 2,
//! and scripts write the logs of old releases. A write must not put into such a log what its format cannot hold.

use super::request::{Request, RequestOp};
use crate::kv::elements::{ELEMENTS_BYTES_MAX, elements_bytes};
use crate::kv::{Op, Subject};
use crate::versions::Capability;

impl Request {
    /// The latest capability that this request uses.
    #[inline]
    pub fn needs(&self) -> Capability {
        let form = if self.is_keyed() { Capability::IdempotencyKeys } else { Capability::Basics };
        form.max(self.op.needs())
    }

    /// The lowest version of the protocol that has this request.
    #[inline]
    pub fn version(&self) -> u16 {
        self.needs().version()
    }
}

impl RequestOp {
    /// The lowest version of the protocol whose log can hold this operation.
    #[inline]
    pub fn version(&self) -> u16 {
        self.needs().version()
    }

    #[inline]
    fn needs(&self) -> Capability {
        let op = match self {
            RequestOp::Write(op) => op,
            RequestOp::ClusterConfig(_) => return Capability::ClusterConfig,
            _ => return Capability::Basics,
        };
        let size = if self.is_large() { Capability::LargeValues } else { Capability::Basics };
        size.max(of_write(op))
    }
}

#[inline]
fn of_write(op: &Op) -> Capability {
    match op.describe() {
        Subject::Session { .. } | Subject::Replies | Subject::Key { .. } => Capability::Basics,
        Subject::Prefix(_) => Capability::PrefixDeletes,
        Subject::Txn(txn) => txn.needs(),
        Subject::Collection { elements, .. } if elements_bytes(elements) > ELEMENTS_BYTES_MAX => {
            Capability::IndexedLoads
        }
        Subject::Collection { .. } => Capability::Collections,
        Subject::Program(_) | Subject::Effects(_) => Capability::Programs,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::command::SMALL_VALUE_BYTES_MAX;
    use crate::kv::{Action, Txn, Writer};
    use synod_paxos::LogTime;

    /// A client decides by the version whether a node knows the write, before it gives the write a number.
    #[test]
    fn a_lease_needs_version_3_before_its_write_has_a_number() {
        let version = |action| RequestOp::Write(Op::Txn(Box::new(Txn::of(action)))).version();
        assert_eq!([Action::get("k"), Action::keep_alive("l")].map(version), [2, 3]);
    }

    #[test]
    fn an_idempotency_key_does_not_hide_a_large_value() {
        let version = |writer, bytes| {
            let op = Op::Put { key: "k".into(), value: vec![0; bytes].into(), if_absent: false, want_previous: false };
            Request::write(writer, 1, op).version()
        };
        let valid_until = LogTime(1);
        let writers = [Writer::Client { id: 1, valid_until }, Writer::Keyed { id: 1, valid_until }];
        assert_eq!(writers.map(|writer| version(writer, SMALL_VALUE_BYTES_MAX)), [1, 3]);
        assert_eq!(writers.map(|writer| version(writer, SMALL_VALUE_BYTES_MAX + 1)), [4, 4]);
    }
}
