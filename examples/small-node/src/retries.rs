//! Makes a retried write run once (rule 8).
//!
//! A client that gets no answer cannot know whether its write was chosen, so it sends the write again, perhaps to
//! another leader. The log may then hold it twice. No leader can prevent that, because the first copy may be chosen
//! after the second. So the write's id goes into the log, and every node skips the later copy when it applies it.

use crate::request::{Outcome, WriteId};
use crate::store::Command;
use std::collections::BTreeMap;
use synod_proto::wire::bytes::{DecodeError, Field, Reader, Writer};

/// The recent writes of each client. This is replicated state, like the store.
#[derive(Default)]
pub struct Retries {
    clients: BTreeMap<u128, Recent>,
}

#[derive(Default)]
struct Recent {
    low: u64,
    /// The outcomes of the writes from `low` on, by number.
    outcomes: BTreeMap<u64, Outcome>,
}

impl Retries {
    /// Calls `run`, or repeats the outcome of the write that had this id before.
    pub fn run_once(&mut self, id: Option<WriteId>, run: impl FnOnce() -> Outcome) -> Outcome {
        let Some(id) = id else {
            return run();
        };

        let recent = self.clients.entry(id.client).or_default();
        recent.low = recent.low.max(id.low);
        recent.outcomes = recent.outcomes.split_off(&recent.low);
        if id.number < recent.low {
            return Outcome::Forgotten; // a late copy, which may have run before
        }
        recent.outcomes.entry(id.number).or_insert_with(run).clone()
    }
}

/// The bytes of a write in the log: its id, if it has one, and then its command.
pub fn encode(id: Option<WriteId>, command: &Command) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut out = Writer::new(&mut bytes);
    out.flag(id.is_some());
    if let Some(id) = id {
        out.u128(id.client);
        out.u64(id.number);
        out.u64(id.low);
    }
    command.put(&mut out);
    bytes
}

pub fn decode(bytes: &[u8]) -> Result<(Option<WriteId>, Command), DecodeError> {
    let mut from = Reader::copying(bytes);
    let mut id = None;
    if from.flag("has id")? {
        id = Some(WriteId { client: from.u128("client")?, number: from.u64("number")?, low: from.u64("low")? });
    }
    let command = Command::take(&mut from, "command")?;
    from.finish()?;
    Ok((id, command))
}
