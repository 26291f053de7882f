//! What a connection waits for, and what it has learned for its next request.

use super::scripts;
use crate::count_exchange::Verdict;
use crate::keyspace::Task;
use crate::questions::Question;
use crate::run::{Failure, Watched};
use crate::subscribers::Position;
use bytes::Bytes;
use std::time::Duration;
use synod_proto::kv::Query;
use synod_proto::wire::{Code, RequestOp};

/// What a session needs in order to go on.
#[derive(Debug, PartialEq)]
pub enum Ask {
    /// The outcome of a request, for [`on_outcome`](super::CommandProcessor::on_outcome).
    Cluster {
        /// What is asked.
        op: RequestOp,
        /// The time for it.
        timeout: Duration,
    },
    /// The answers of the other members, for [`on_answers`](super::CommandProcessor::on_answers). Only
    /// [`receive`](super::CommandProcessor::receive) asks for this.
    Peers(Question),
}

/// What the session waits for.
#[derive(Debug, Default)]
pub(super) enum Work {
    #[default]
    Nothing,
    Batch,
    Watch(Box<Watching>),
    Keyspace(Box<Task>),
    /// A read that brings this node up to date, before the next request runs or a blocked command times out.
    CatchUp,
    Peers(Question),
    Pubsub(Wait),
}

/// What has been done for the next request before it runs.
#[derive(Debug, Default)]
pub(super) struct Prepared {
    /// The end of the log at some moment after the request arrived.
    pub(super) cluster_position: Option<Position>,
    pub(super) asked: scripts::Asked,
    pub(super) learned: Option<Box<Learned>>,
}

/// What a connection waits for, until a notice.
#[derive(Debug)]
pub(super) enum Wait {
    /// It waits until the peers count its change of subscriptions. The bytes are the confirmations and the messages
    /// after them, which are held back meanwhile.
    Counted(Vec<u8>),
    /// It has the messages up to here.
    Messages(Position),
    /// The node's totals of subscribers are complete.
    Totals,
}

impl Wait {
    pub(super) fn held_bytes(&self) -> usize {
        if let Wait::Counted(held) = self { held.len() } else { 0 }
    }
}

/// Keys that are to be watched, while the revision or their versions are read.
#[derive(Debug)]
pub(super) struct Watching {
    pub(super) query: Query,
    pub(super) watched: Vec<Watched>,
    /// The revision at which the first page was read.
    pub(super) revision: Option<u64>,
}

/// What the peers have said for the current request.
#[derive(Debug, Default)]
pub(super) struct Learned {
    /// Whether the node's totals of subscribers are complete; `None`: it has not found out.
    pub(super) totals: Option<Verdict>,
    /// `None`: the node had too many open questions.
    pub(super) answers: Vec<(Question, Option<Vec<Bytes>>)>,
}

impl Learned {
    pub(super) fn held_bytes(&self) -> usize {
        self.answers.iter().flat_map(|(_, answers)| answers.iter().flatten()).map(Bytes::len).sum()
    }

    pub(super) fn find(&self, question: &Question) -> Option<&Option<Vec<Bytes>>> {
        self.answers.iter().find(|(asked, _)| asked == question).map(|(_, answers)| answers)
    }
}

/// Nothing was done, and the client should try again.
pub(super) fn overload(why: &str) -> Failure {
    Failure { code: Code::Busy, detail: why.into(), is_unknown: false }
}
