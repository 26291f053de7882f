//! What a client can ask, and how that can end. `text` and `binary` translate between these types and bytes.

use crate::store::{Answer, Command, Query};
use synod_paxos::{Declined, Slot};

pub enum Request {
    Read(Query),
    /// A write without an id runs each time that it is sent.
    Write(Option<WriteId>, Command),
}

/// Identifies a write. All its attempts have the same id.
#[derive(Clone, Copy)]
pub struct WriteId {
    /// The client draws this at random.
    pub client: u128,
    /// The client numbers its writes 1, 2, 3, and so on.
    pub number: u64,
    /// The client will never again retry a write below this number.
    pub low: u64,
}

#[derive(Clone)]
pub enum Outcome {
    /// A write has run in this slot, or a read has seen the state as of this slot.
    Done(Slot, Answer),
    /// The leader was replaced after it had proposed the write. The write may have run, or may still run.
    Unknown,
    /// The write's number is below its client's low mark. It has not run now, but an earlier attempt may have.
    Forgotten,
    // After the following outcomes, the attempt certainly has no effect.
    NotLeader,
    Busy,
    TooLarge,
}

impl From<Declined> for Outcome {
    fn from(declined: Declined) -> Outcome {
        match declined {
            Declined::NotLeader => Outcome::NotLeader,
            Declined::Busy => Outcome::Busy,
        }
    }
}
