//! What the peers must say or do before a command that concerns all nodes can be answered.
//!
//! The peers are asked while the command, or the EXEC of its transaction, is prepared. The command then runs without a wait.
//!
//! `no-partial-answer`: If a connected voter does not answer in time, a command whose reply would lack its part fails.
//!
//! Not here: the questions (`crate::questions`), and scripts that a node lacks (`scripts`).

use super::context::ProcessorContext;
use super::item::Item;
use super::processor::CommandProcessor;
use super::work::{Learned, Wait, Work, overload};
use crate::command::{Command, ConnectionCommand, TransactionCommand};
use crate::count_exchange::Verdict;
use crate::error::Error;
use crate::questions::{self, Question};
use bytes::Bytes;
use synod_paxos::NodeId;

/// Maximum number of questions for one command or transaction.
const QUESTIONS_MAX: usize = 64;

impl CommandProcessor {
    /// What the next request still needs from the peers.
    pub(super) fn peer_work(&self, item: &Item, context: &ProcessorContext<'_>) -> Option<Work> {
        match (item, &self.transaction) {
            (Item::Command(_, Command::Connection(command)), None) if !self.is_sentinel => {
                self.work_for(command, context)
            }
            (Item::Command(_, Command::Transaction(TransactionCommand::Exec)), Some(transaction)) => {
                // A transaction with watched keys may be aborted, so it must not change anything at the peers
                // beforehand. A broken transaction needs no check, because it has dropped its commands.
                let is_conditional = !self.watched.is_empty() || self.has_failed_watch;
                let mut works = transaction.local_commands().filter_map(|command| self.work_for(command, context));
                works.find(|work| !(is_conditional && matches!(work, Work::Peers(question) if question.has_effect())))
            }
            _ => None,
        }
    }

    fn work_for(&self, command: &ConnectionCommand, context: &ProcessorContext<'_>) -> Option<Work> {
        let learned = self.prepared.learned.as_deref();
        let question = match command {
            ConnectionCommand::Pubsub(question) => match learned.and_then(|learned| learned.totals) {
                None => return Some(Work::Pubsub(Wait::Totals)),
                Some(Verdict::AskPeers) => question.clone(),
                Some(Verdict::Done | Verdict::Unreachable(_)) => return None,
            },
            command => question_of(command, context).or_else(|| self.client_question(command, context))?,
        };
        let is_new = |learned: &Learned| learned.answers.len() < QUESTIONS_MAX && learned.find(&question).is_none();
        learned.is_none_or(is_new).then_some(Work::Peers(question))
    }

    /// The question whose answers the session waits for.
    pub(crate) fn open_question(&self) -> Option<&Question> {
        if let Work::Peers(question) = &self.work { Some(question) } else { None }
    }

    pub(super) fn learn(&mut self, question: Question, answers: Option<&[Bytes]>) {
        self.prepared.learned.get_or_insert_default().answers.push((question, answers.map(<[Bytes]>::to_vec)));
    }

    /// The answers to a question so far, whether or not they are complete.
    pub(super) fn learned_answers(&self, question: &Question) -> &[Bytes] {
        self.prepared.learned.as_ref().and_then(|learned| learned.find(question)?.as_deref()).unwrap_or_default()
    }

    /// The answers that the peers have given while the current request was prepared.
    pub(super) fn answers_to(
        &mut self,
        question: &Question,
        context: &ProcessorContext<'_>,
    ) -> Result<Vec<Bytes>, Error> {
        let learned = self.prepared.learned.as_deref();
        match learned.and_then(|learned| learned.find(question)).cloned() {
            Some(Some(answers)) => match questions::silent_node(&answers).filter(|_| question.needs_all_answers()) {
                Some(node) => Err(self.unreachable(node)),
                None => Ok(answers),
            },
            Some(None) => Err(self.fail(&overload("too many questions to other nodes"), context.now).0),
            None if learned.is_some_and(|learned| learned.answers.len() >= QUESTIONS_MAX) => Err(Error::new(format!(
                "ERR a transaction can ask the other nodes {QUESTIONS_MAX} questions: send this command on its own"
            ))),
            None if context.node.facts().nodes <= 1 => Ok(Vec::new()),
            None => Err(Error::new(
                "ERR this command changes other nodes, which it cannot do after WATCH: send it on its own",
            )),
        }
    }

    /// The error for a reply that would be incomplete because the peer `node` does not answer.
    pub(super) fn unreachable(&self, node: NodeId) -> Error {
        // `no-blind-repeat`
        let code = if self.pipeline.has_changed_keys { "NOTDONE" } else { "TRYAGAIN" };
        Error::new(format!("{code} node {} does not answer, so the reply would be incomplete", node.0))
    }
}

/// The question of a command on the slow log, the scripts or a setting.
pub(super) fn question_of(command: &ConnectionCommand, context: &ProcessorContext<'_>) -> Option<Question> {
    match command {
        ConnectionCommand::SlowLog(command) => Some(Question::SlowLog(*command)),
        // Only admins may flush the scripts: all users share them, and not every client loads one again after NOSCRIPT.
        ConnectionCommand::ScriptFlush if context.is_admin() => Some(Question::FlushScripts),
        ConnectionCommand::SetNotifications(flags) if context.is_admin() => Some(Question::Notify(*flags)),
        _ => None,
    }
}
