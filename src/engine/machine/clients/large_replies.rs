//! Replies of programs that are too large for a client's record, and so for the replicated state.
//!
//! If the log has such a reply, every node holds it from then on until the client releases it, so the next leader can
//! answer a repeat. Any other is held only by the leader, until its program is applied.
//!
//! A frame cannot hold one either, so a node that forwarded the program fetches the reply part by part. It asks for each
//! part after the last has arrived, which keeps heartbeats on the same connection from waiting for long. Any other
//! reply that is too long for a frame is encoded, and fetched in the same way.
//!
//! A reply is too large for the record above 2 MiB. If its unit writes, the reply is in the chain
//! (`removals-keep-their-reply`). It is lost only if the leader fails, and the next one has started from a later
//! snapshot or has had too little memory to keep it. The client then learns that its command ran.

use super::reply::Requester;
use crate::kv::{Answer, Applied, Command, Done, Op, State};
use crate::memory_shares::Share;
use bytes::Bytes;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Slot};
use synod_proto::wire::{Code, Outcome, Served};

/// Bytes of one part.
const PART_BYTES: usize = 1 << 20;
/// Time for a peer to fetch an encoded reply.
const FETCH_TIME: Duration = Duration::from_secs(10);

/// The large replies of applied programs.
#[derive(Debug, Default)]
pub(in crate::machine) struct LargeReplies {
    /// Those that peers are fetching, by peer and relay number.
    fetched: BTreeMap<(NodeId, u64), Fetched>,
    /// Those that the log had, oldest first.
    logged: VecDeque<Logged>,
    /// The memory of the node, bytes; `None`: it is not known.
    pub(super) memory_bytes: Option<u64>,
}

#[derive(Debug)]
struct Logged {
    client: u128,
    number: u64,
    slot: Slot,
    reply: Bytes,
}

#[derive(Debug)]
struct Fetched {
    reply: Bytes,
    /// The last answer, which follows the parts.
    end: Served,
    deadline: Time,
}

impl LargeReplies {
    pub(super) fn is_empty(&self) -> bool {
        self.fetched.is_empty()
    }

    pub(in crate::machine) fn bytes(&self) -> usize {
        let fetched = self.fetched.values().map(|fetched| fetched.reply.len()).sum();
        // Not the sum: most fetched replies share their bytes with a logged one.
        self.logged_bytes().max(fetched)
    }

    /// This node admits no further large reply while those in memory take this many bytes. That is half of the memory
    /// for large replies. The other half is for replies that other leaders have put into the log.
    pub(super) fn held_bytes_max(&self) -> usize {
        Share::LargeReplies.bytes(self.memory_bytes) / 2
    }

    fn logged_bytes(&self) -> usize {
        self.logged.iter().map(|logged| logged.reply.len()).sum()
    }

    /// Keeps the large replies of the programs that ran in `slot`.
    pub(in crate::machine) fn on_applied(&mut self, slot: Slot, commands: &[Command<&[u8]>], applied: &[Applied]) {
        for (command, applied) in commands.iter().zip(applied) {
            if let (Op::Effects(effects), Applied::Done(done)) = (&command.op, applied)
                && done.answer == Answer::ReplyLost
                && done.slot == slot
                && let Some(reply) = effects.reply
            {
                let client = command.writer.id();
                let number = command.number;
                let reply = Bytes::copy_from_slice(reply);
                self.keep(Logged { client, number, slot, reply });
            }
        }
    }

    /// Stores a reply, and first evicts the oldest ones if they exceed their memory, not counting the new one. A leader
    /// admits a reply only below [`LargeReplies::held_bytes_max`], so its own replies never cause an eviction.
    fn keep(&mut self, logged: Logged) {
        while self.logged_bytes() > 2 * self.held_bytes_max() {
            self.logged.pop_front();
        }
        self.logged.push_back(logged);
    }

    /// Drops the replies that their clients' records no longer wait for.
    pub(in crate::machine) fn drop_released(&mut self, state: &State) {
        self.logged.retain(|logged| state.clients().keeps(logged.client, logged.number));
    }

    /// As [`LargeReplies::begin`], if this node has the reply from the log. Otherwise it is lost.
    pub(super) fn begin_logged<B>(
        &mut self,
        requester: Requester,
        command: &Command<B>,
        done: Done,
        deadline: Time,
    ) -> Outcome {
        let name = (command.writer.id(), command.number, done.slot);
        match self.logged.iter().find(|logged| (logged.client, logged.number, logged.slot) == name) {
            Some(logged) => self.begin(requester, done, logged.reply.clone(), deadline),
            None => Outcome::Done(Served::Done(done)),
        }
    }

    /// The first outcome for the requester of a program that was applied as `done`.
    pub(super) fn begin(&mut self, requester: Requester, mut done: Done, reply: Bytes, deadline: Time) -> Outcome {
        let Requester::Peer { node, relay } = requester else {
            done.answer = Answer::Program(reply);
            return Outcome::Done(Served::Done(done));
        };
        done.answer = Answer::Program(Bytes::new());
        self.fetched.insert((node, relay), Fetched { reply, end: Served::Done(done), deadline });
        self.part(requester, 0)
    }

    /// The first outcome for a peer whose reply is `encoded`. If there is no memory for it, the peer repeats its request.
    pub(super) fn begin_encoded(&mut self, now: Time, node: NodeId, relay: u64, encoded: Bytes) -> Outcome {
        if self.bytes() >= self.held_bytes_max() {
            return Outcome::Unknown { code: Code::DeadlinePassed };
        }
        let end = Served::ReplyPart { offset: encoded.len() as u32, part: Bytes::new() };
        self.fetched.insert((node, relay), Fetched { reply: encoded, end, deadline: now + FETCH_TIME });
        self.part(Requester::Peer { node, relay }, 0)
    }

    /// The part from `offset` on, or the answer that ends the parts.
    pub(super) fn part(&mut self, requester: Requester, offset: u32) -> Outcome {
        let lost = Outcome::Unknown { code: Code::LeaderLost };
        let Requester::Peer { node, relay } = requester else {
            return lost;
        };

        let key = (node, relay);
        let start = offset as usize;
        match self.fetched.get(&key).map(|fetched| &fetched.reply) {
            Some(reply) if start < reply.len() => {
                let part = reply.slice(start..reply.len().min(start + PART_BYTES));
                Outcome::Done(Served::ReplyPart { offset, part })
            }
            _ => self.fetched.remove(&key).map_or(lost, |fetched| Outcome::Done(fetched.end)),
        }
    }

    /// Keeps the reply that `requester` fetches at least `until` then.
    pub(super) fn extend(&mut self, requester: Requester, until: Time) {
        if let Requester::Peer { node, relay } = requester {
            self.fetched.entry((node, relay)).and_modify(|fetched| fetched.deadline = fetched.deadline.max(until));
        }
    }

    /// Drops the replies that no client waits for any more.
    pub(super) fn drop_expired(&mut self, now: Time) {
        self.fetched.retain(|_, fetched| now < fetched.deadline);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_reply_that_this_node_would_not_have_made_displaces_another() {
        let mut replies = LargeReplies { memory_bytes: Some(256 << 20), ..LargeReplies::default() };
        for (mebibytes, held) in [(7, 7), (10, 17), (3, 13)] {
            replies.keep(Logged { client: 1, number: 1, slot: Slot::ZERO, reply: vec![0; mebibytes << 20].into() });
            assert_eq!(replies.bytes(), held << 20);
        }
    }
}
