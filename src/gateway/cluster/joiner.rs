//! Joins the reports of all nodes to a trace, in steps that each fit into a turn.
//!
//! A step reads one report, or joins what was read. So a trace delays no heartbeat and no write by more than one step.
//!
//! Not here: collecting the reports ([`collector`](super::collector)), joining them ([`trace`](crate::trace)).

use super::collector::Answer;
use super::trace;
use crate::cluster::trace::TraceForm;
use crate::limits::QUESTIONS_MAX;
use crate::redactor::Redactor;
use crate::trace::Report;
use std::collections::{BTreeMap, VecDeque};
use synod_paxos::NodeId;

/// Reports to join.
#[derive(Debug)]
struct Job {
    /// The connection that waits for the trace.
    connection: u64,
    /// The replies that were not read yet.
    answers: BTreeMap<NodeId, Answer>,
    reports: Vec<Report>,
    form: TraceForm,
    redactor: Option<Redactor>,
}

/// The traces that are under way, at most [`QUESTIONS_MAX`].
#[derive(Debug, Default)]
pub(crate) struct Joiner(VecDeque<Job>);

impl Joiner {
    /// Begins a trace for a connection. Returns `false` if too many are under way.
    pub(crate) fn begin(
        &mut self,
        connection: u64,
        answers: BTreeMap<NodeId, Answer>,
        form: TraceForm,
        redactor: Option<Redactor>,
    ) -> bool {
        if self.0.len() >= QUESTIONS_MAX {
            return false;
        }
        self.0.push_back(Job { connection, answers, reports: Vec::new(), form, redactor });
        true
    }

    /// Drops the trace that a closed connection was waiting for.
    pub(crate) fn forget(&mut self, connection: u64) {
        self.0.retain(|job| job.connection != connection);
    }

    /// Whether a step is left, so that the next turn must not wait.
    pub(crate) fn is_busy(&self) -> bool {
        !self.0.is_empty()
    }

    /// Does one step. Returns a trace that is complete, with the connection that waits for it. All times are on the clock
    /// of `viewpoint`.
    pub(crate) fn step(&mut self, viewpoint: NodeId) -> Option<(u64, String)> {
        let job = self.0.front_mut()?;
        if let Some((node, answer)) = job.answers.pop_first() {
            let mut report = trace::read_report(node, &answer);
            if let Some(redactor) = &job.redactor {
                redactor.report(&mut report);
            }
            job.reports.push(report);
            return None;
        }
        let job = self.0.pop_front()?;
        Some((job.connection, trace::join(&job.reports, viewpoint, &job.form)))
    }
}
