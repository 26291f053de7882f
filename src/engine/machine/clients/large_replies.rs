//! Replies of programs that are too large for the log. The leader holds them in memory until the program is applied.
//!
//! A frame cannot hold one either, so a node that forwarded the program fetches the reply part by part. It asks for each
//! part after the last has arrived, which keeps heartbeats on the same connection from waiting for long.

use super::reply::Requester;
use crate::kv::effect::PROGRAM_REPLY_BYTES_MAX;
use crate::kv::{Answer, Done};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome, Served};

/// Bytes of one part.
const PART_BYTES: usize = 1 << 20;
/// No further program runs while the replies in memory take this many bytes.
pub(super) const HELD_BYTES_MAX: usize = PROGRAM_REPLY_BYTES_MAX;

/// The replies that peers are fetching, by peer and relay number.
#[derive(Debug, Default)]
pub(in crate::machine) struct LargeReplies {
    fetched: BTreeMap<(NodeId, u64), Fetched>,
}

#[derive(Debug)]
struct Fetched {
    reply: Bytes,
    /// The last answer, which follows the parts.
    done: Done,
    deadline: Time,
}

impl LargeReplies {
    pub(super) fn is_empty(&self) -> bool {
        self.fetched.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.fetched.values().map(|fetched| fetched.reply.len()).sum()
    }

    /// The first outcome for the requester of a program that was applied as `done`.
    pub(super) fn begin(&mut self, requester: Requester, mut done: Done, reply: Bytes, deadline: Time) -> Outcome {
        let Requester::Peer { node, relay } = requester else {
            done.answer = Answer::Program(reply);
            return Outcome::Done(Served::Done(done));
        };
        done.answer = Answer::Program(Bytes::new());
        self.fetched.insert((node, relay), Fetched { reply, done, deadline });
        self.part(requester, 0)
    }

    /// The part from `offset` on, or the answer that ends the parts.
    pub(super) fn part(&mut self, requester: Requester, offset: u32) -> Outcome {
        let lost = Outcome::Unknown { code: Code::LeaderLost };
        let Requester::Peer { node, relay } = requester else {
            return lost;
        };
        let (key, start) = ((node, relay), offset as usize);
        match self.fetched.get(&key).map(|fetched| &fetched.reply) {
            Some(reply) if start < reply.len() => {
                let part = reply.slice(start..reply.len().min(start + PART_BYTES));
                Outcome::Done(Served::ReplyPart { offset, part })
            }
            _ => self.fetched.remove(&key).map_or(lost, |fetched| Outcome::Done(Served::Done(fetched.done))),
        }
    }

    /// Drops the replies that no client waits for any more.
    pub(super) fn drop_expired(&mut self, now: Time) {
        self.fetched.retain(|_, fetched| now < fetched.deadline);
    }
}
