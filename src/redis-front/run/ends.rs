//! How the units of a request have ended. Their replies stay in the cluster's answer until they are written to the client.

use bytes::Bytes;
use synod_redis::encoded::{OutcomeRef, Outcomes};
use synod_redis::reply::Reply;

/// The ends of the first units of a batch.
#[derive(Debug)]
pub(crate) enum Ends {
    /// This many units have this reply.
    Same(Reply, usize),
    /// The values that GETs have found.
    Values(Vec<Option<Bytes>>),
    /// This many units have ended as the reply of a program says. It has been checked.
    Program(Bytes, usize),
}

/// How a unit has ended: with a reply of this node, or as an executor reports it.
#[derive(Clone, Copy, Debug)]
pub(crate) enum EndedRef<'a> {
    Reply(&'a Reply),
    Program(OutcomeRef<'a>),
}

impl Ends {
    pub(super) fn count(&self) -> usize {
        match self {
            Ends::Same(_, count) | Ends::Program(_, count) => *count,
            Ends::Values(values) => values.len(),
        }
    }

    /// Calls `take` for each unit, in order.
    #[inline]
    pub(crate) fn for_each(self, mut take: impl FnMut(EndedRef<'_>)) {
        match self {
            Ends::Same(reply, count) => {
                for _ in 0..count {
                    take(EndedRef::Reply(&reply));
                }
            }
            Ends::Values(values) => {
                for value in values {
                    match value {
                        Some(value) => take(EndedRef::Reply(&Reply::Bulk(value))),
                        None => take(EndedRef::Reply(&Reply::Null)),
                    }
                }
            }
            Ends::Program(reply, count) => {
                for outcome in Outcomes::of(&reply).expect("it has been checked").take(count) {
                    take(EndedRef::Program(outcome.expect("it has been checked")));
                }
            }
        }
    }
}
