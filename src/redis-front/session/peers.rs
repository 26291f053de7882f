//! What a connection has found out from the cluster and from its peers for its next request.
//!
//! The peers are asked while a command, or the EXEC of its transaction, is prepared. The command then runs without a wait.
//!
//! `no-partial-answer`: If a connected voter does not answer in time, a command whose reply would lack its part fails.
//!
//! Not here: the questions (`crate::questions`), and how a missing script is found and kept (`scripts`).

use super::context::ProcessorContext;
use super::failure::{Pipeline, overload};
use super::item::Item;
use super::scripts;
use crate::clients::{Action, ClientQuestion};
use crate::command::ConnectionCommand;
use crate::count_exchange::Verdict;
use crate::error::Error;
use crate::questions::{self, Question};
use crate::resp::Reply;
use crate::shared::Shared;
use crate::subscribers::Position;
use bytes::Bytes;
use synod_gateway::access::Right;

/// Maximum number of questions for one command or transaction.
const QUESTIONS_MAX: usize = 64;

/// What has been done for the next request before it runs.
#[derive(Debug, Default)]
pub(super) struct Prepared {
    /// The end of the log at some moment after the request arrived.
    cluster_position: Option<Position>,
    /// The input behind the request that had also arrived before that moment.
    pub(super) arrived_bytes: usize,
    /// Whether the node's totals of subscribers are complete; `None`: it has not found out.
    totals: Option<Verdict>,
    /// `None`: the node had too many open questions, or the answer was a script, which the node keeps.
    answers: Vec<(Question, Option<Vec<Bytes>>)>,
}

impl Prepared {
    pub(super) fn cluster_position(&self) -> Option<Position> {
        self.cluster_position
    }

    pub(super) fn note_position(&mut self, position: Position) {
        self.cluster_position = Some(position);
    }

    pub(super) fn totals(&self) -> Option<Verdict> {
        self.totals
    }

    pub(super) fn note_totals(&mut self, verdict: Verdict) {
        self.totals = Some(verdict);
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.answers.iter().flat_map(|(_, answers)| answers.iter().flatten()).map(Bytes::len).sum()
    }

    /// Frees the answers, after their request has ended.
    #[inline]
    pub(super) fn drop_answers(&mut self) {
        if !self.answers.is_empty() {
            self.answers = Vec::new();
        }
    }

    /// The question for the next script that a request needs and this node lacks.
    pub(super) fn script_question(&self, item: &Item<'_>, shared: &mut Shared) -> Option<Question> {
        scripts::missing(item.script_hashes(), shared).find(|question| self.must_ask(question))
    }

    /// Whether a question is new, and within the limit.
    pub(super) fn must_ask(&self, question: &Question) -> bool {
        self.answers.len() < QUESTIONS_MAX && self.find(question).is_none()
    }

    /// Keeps the answers of the peers that could be reached. `None`: the node has too many open questions.
    pub(super) fn on_answers(&mut self, question: Question, mut answers: Option<&[Bytes]>, shared: &mut Shared) {
        if let Question::Script(hash) = &question {
            scripts::on_answers(hash, answers.take().unwrap_or_default(), shared);
        }
        self.answers.push((question, answers.map(<[Bytes]>::to_vec)));
    }

    /// The answers to a question so far, whether or not they are complete.
    pub(super) fn partial_answers(&self, question: &Question) -> &[Bytes] {
        self.find(question).and_then(Option::as_deref).unwrap_or_default()
    }

    /// The answers to a question, or the error for the command that needs them.
    pub(super) fn answers(
        &self,
        question: &Question,
        pipeline: &mut Pipeline,
        context: &ProcessorContext<'_>,
    ) -> Result<&[Bytes], Error> {
        match self.find(question) {
            Some(Some(answers)) => match questions::silent_node(answers) {
                Some(node) if question.needs_all_answers() => Err(pipeline.unreachable(node, context.now)),
                _ => Ok(answers),
            },
            Some(None) => Err(pipeline.fail(&overload("too many questions to other nodes"), context.now).0),
            None if self.answers.len() >= QUESTIONS_MAX => Err(Error::new(format!(
                "ERR a transaction can ask the other nodes {QUESTIONS_MAX} questions: send this command on its own"
            ))),
            None if context.node.facts().nodes <= 1 => Ok(&[]),
            None => Err(Error::new(
                "ERR this command changes other nodes, which it cannot do after WATCH: send it on its own",
            )),
        }
    }

    /// The reply to PUBSUB.
    pub(super) fn describe_subscribers(
        &self,
        question: &Question,
        pipeline: &mut Pipeline,
        context: &ProcessorContext<'_>,
    ) -> Result<Reply, Error> {
        let subscribers = &context.shared.subscribers;
        let counts = match self.totals {
            Some(Verdict::Unreachable(node)) => return Err(pipeline.unreachable(node, context.now)),
            Some(Verdict::AskPeers) => question.counts(subscribers, self.answers(question, pipeline, context)?)?,
            Some(Verdict::Done) | None => question.totals(subscribers)?,
        };

        Ok(match question {
            Question::Channels(_) | Question::ShardChannels(_) => {
                let is_shown = |name: &Bytes| context.judge(Right::Read(name)).is_ok();
                Reply::Array(counts.into_keys().filter(is_shown).map(Reply::Bulk).collect())
            }
            Question::Subscribers(names) | Question::ShardSubscribers(names) => {
                let pair =
                    |name: &Bytes| [Reply::Bulk(name.clone()), Reply::count(counts.get(name).copied().unwrap_or(0))];
                Reply::Array(names.iter().flat_map(pair).collect())
            }
            // PUBSUB NUMPAT: the number of distinct patterns.
            _ => Reply::count(counts.len()),
        })
    }

    fn find(&self, question: &Question) -> Option<&Option<Vec<Bytes>>> {
        self.answers.iter().find(|(asked, _)| asked == question).map(|(_, answers)| answers)
    }
}

/// The question of a command on the slow log, the scripts or a setting.
pub(super) fn question_of(command: &ConnectionCommand, context: &ProcessorContext<'_>) -> Option<Question> {
    match command {
        ConnectionCommand::SlowLog(command) => Some(Question::SlowLog(*command)),
        // Only admins may flush the scripts: all users share them, and not every client loads one again after NOSCRIPT.
        ConnectionCommand::ScriptFlush if context.is_admin() => Some(Question::FlushScripts),
        ConnectionCommand::SetNotifications(flags) if context.is_admin() => Some(Question::Notify(*flags)),
        ConnectionCommand::SetNotifications(flags) => {
            Some(Question::Clients(ClientQuestion { user: context.restricted_user(), action: Action::Notify(*flags) }))
        }
        _ => None,
    }
}
