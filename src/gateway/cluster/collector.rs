//! Questions to several nodes at once, for traces, the web UI and Redis clients: who has answered, and why the others
//! have not.
//!
//! Each question belongs to the connection that waits for it. It is complete when every node has answered, has been
//! given up, or has had enough time. Agreement never waits for any of this. Invariants:
//! * Every question ends: [`Collector::deadline`] wakes the event loop for it.
//! * An answer counts once, and only for the question that it names.
//!
//! Not here: how a question reaches a node ([`super`]), and what is made of the answers (the session that asked).

use crate::limits::{QUESTIONS_MAX, REDIS_QUESTIONS_MAX};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::units::format_duration;

/// The reply of a node's debug port to the command of a question, or the reason why there is none.
pub type Answer = Result<Bytes, NoAnswer>;

/// Why a node has not answered a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoAnswer {
    /// The question was not sent, for this reason.
    #[error("{0}")]
    Unreachable(&'static str),
    /// The link with the node closed while the question was open.
    #[error("the connection closed before it answered")]
    LinkLost,
    /// The node is connected, and has not answered within this time.
    #[error("no answer within {}", format_duration(*.0))]
    TimedOut(Duration),
    /// The node has been silent since an earlier question timed out, so this one did not wait for it.
    #[error("an earlier request is still unanswered")]
    Overdue,
}

/// What a question is for. Redis clients have a limit of their own, so that they cannot crowd out an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A trace, or a command of an operator.
    Debug,
    /// A trace for the web UI, which asks each second. It does not wait again for a node that has let it wait in vain:
    /// meanwhile, the answers of the others would become outdated.
    Page,
    /// A command of a Redis client.
    Redis,
}

/// A question that some nodes have not answered yet.
#[derive(Debug)]
struct Question {
    purpose: Purpose,
    connection: u64,
    /// `None`: the node has not answered yet.
    answers: BTreeMap<NodeId, Option<Answer>>,
    began: Time,
    until: Time,
}

/// A question with its answers.
#[derive(Debug)]
pub(crate) struct Answered {
    /// The connection that waits for it.
    pub(crate) connection: u64,
    /// One answer for each node, by id.
    pub(crate) answers: BTreeMap<NodeId, Answer>,
}

/// The open questions of one node.
#[derive(Debug, Default)]
pub(crate) struct Collector {
    questions: BTreeMap<u64, Question>,
    /// Number of the last question. Numbers are never used again, so that late answers are recognised.
    last: u64,
    /// The nodes that have let a question of the web UI time out, and have answered nothing since.
    overdue: BTreeSet<NodeId>,
}

impl Collector {
    /// Begins a question to these nodes, and returns its number. `None`: too many are open.
    pub(crate) fn begin(
        &mut self,
        now: Time,
        connection: u64,
        nodes: impl IntoIterator<Item = NodeId>,
        purpose: Purpose,
        patience: Duration,
    ) -> Option<u64> {
        let is_redis = |purpose| purpose == Purpose::Redis;
        let limit = if is_redis(purpose) { REDIS_QUESTIONS_MAX } else { QUESTIONS_MAX };
        if self.questions.values().filter(|open| is_redis(open.purpose) == is_redis(purpose)).count() >= limit {
            return None;
        }

        self.last += 1;
        let is_skipped = |node| purpose == Purpose::Page && self.overdue.contains(&node);
        let question = Question {
            purpose,
            connection,
            answers: nodes.into_iter().map(|node| (node, is_skipped(node).then_some(Err(NoAnswer::Overdue)))).collect(),
            began: now,
            until: now + patience,
        };
        self.questions.insert(self.last, question);
        Some(self.last)
    }

    /// The answer of a node. The first one counts.
    pub(crate) fn answer(&mut self, number: u64, node: NodeId, answer: Answer) {
        self.overdue.remove(&node);
        let question = self.questions.get_mut(&number);
        if let Some(place @ None) = question.and_then(|question| question.answers.get_mut(&node)) {
            *place = Some(answer);
        }
    }

    /// The connection with a node closed. Answers that were expected on it do not come any more.
    pub(crate) fn lose(&mut self, node: NodeId) {
        self.overdue.remove(&node);
        for question in self.questions.values_mut() {
            if let Some(place @ None) = question.answers.get_mut(&node) {
                *place = Some(Err(NoAnswer::LinkLost));
            }
        }
    }

    /// The connection that waits for a question closed.
    pub(crate) fn forget(&mut self, connection: u64) {
        self.questions.retain(|_, question| question.connection != connection);
    }

    /// Whether a question is complete, so that [`Collector::take`] has something before any time is over.
    pub(crate) fn is_ready(&self) -> bool {
        self.questions.values().any(Question::is_complete)
    }

    /// When the next question ends without all answers.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.questions.values().map(|question| question.until).min()
    }

    /// Takes the next question that is complete, or whose time is over.
    pub(crate) fn take(&mut self, now: Time) -> Option<Answered> {
        let is_over = |question: &Question| question.until <= now || question.is_complete();
        let (number, _) = self.questions.iter().find(|(_, question)| is_over(question))?;
        let number = *number;
        let question = self.questions.remove(&number)?;
        if question.purpose == Purpose::Page {
            let silent = question.answers.iter().filter(|(_, answer)| answer.is_none());
            self.overdue.extend(silent.map(|(node, _)| *node));
        }

        let timed_out = NoAnswer::TimedOut(question.until.since(question.began));
        let answers = question.answers.into_iter();
        Some(Answered {
            connection: question.connection,
            answers: answers.map(|(node, answer)| (node, answer.unwrap_or(Err(timed_out)))).collect(),
        })
    }
}

impl Question {
    fn is_complete(&self) -> bool {
        self.answers.values().all(Option::is_some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = Duration::from_secs(1);
    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn begin(collector: &mut Collector, ms: u64, connection: u64) -> u64 {
        let asker = connection;
        collector.begin(Time::from_millis(ms), asker, NODES, Purpose::Debug, PATIENCE).expect("there is room")
    }

    #[test]
    fn a_question_ends_with_the_last_answer_or_when_its_time_is_over() {
        let ms = Time::from_millis;
        let mut collector = Collector::default();
        let first = begin(&mut collector, 0, 16);
        let second = begin(&mut collector, 500, 17);
        for node in NODES {
            assert!(collector.take(ms(600)).is_none());
            collector.answer(second, node, Ok(Bytes::from_static(b"OK\n")));
        }
        let done = collector.take(ms(600)).expect("all have answered");
        assert_eq!((done.connection, done.answers.len()), (17, 3));

        collector.answer(first, NodeId(1), Ok(Bytes::new()));
        collector.lose(NodeId(2));
        collector.answer(first, NodeId(2), Ok(Bytes::from_static(b"too late")));
        collector.answer(first + 9, NodeId(3), Ok(Bytes::new()));
        assert_eq!(collector.deadline(), Some(ms(1000)));
        assert!(collector.take(ms(999)).is_none());
        let late = collector.take(ms(1000)).expect("its time is over");
        let reasons =
            Vec::from_iter(late.answers.values().map(|answer| answer.as_ref().err().map(NoAnswer::to_string)));
        let reasons = Vec::from_iter(reasons.iter().map(Option::as_deref));
        assert_eq!(reasons, [None, Some("the connection closed before it answered"), Some("no answer within 1s")]);
        assert_eq!(collector.deadline(), None);
    }

    #[test]
    fn page_waits_only_once_for_a_silent_node() {
        let mut collector = Collector::default();
        // Returns the question's number, and whether it waits for node 3.
        let ask = |collector: &mut Collector, purpose| {
            let number = collector.begin(Time::ZERO, 16, NODES, purpose, PATIENCE).expect("there is room");
            for node in &NODES[..2] {
                collector.answer(number, *node, Ok(Bytes::new()));
            }
            (number, collector.take(Time::ZERO).is_none())
        };

        let (first, waits) = ask(&mut collector, Purpose::Page);
        assert!(waits && collector.take(Time::ZERO + PATIENCE).is_some());
        assert!(!ask(&mut collector, Purpose::Page).1);
        assert!(ask(&mut collector, Purpose::Debug).1);

        collector.answer(first, NodeId(3), Ok(Bytes::from_static(b"late")));
        assert!(ask(&mut collector, Purpose::Page).1);
    }

    #[test]
    fn questions_are_few_and_end_with_their_connection() {
        let mut collector = Collector::default();
        for connection in 0..QUESTIONS_MAX as u64 {
            begin(&mut collector, 0, connection);
        }
        let one_more = collector.begin(Time::ZERO, 99, [NodeId(1)], Purpose::Debug, PATIENCE);
        assert_eq!(one_more, None);
        collector.forget(3);
        begin(&mut collector, 0, 99);
    }
}
