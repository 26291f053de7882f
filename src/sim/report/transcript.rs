//! The transcript of a run: messages and events as text, and the faults and operations that happened.
//!
//! It outlives the run, so that it is still there after a panic of the code under test. Text is made only if lines are
//! kept. A message has one line, when it arrives or is lost. Uninteresting messages have none
//! ([`narrate`](super::narrate)).
//!
//! Not here: diagrams ([`mermaid`](super::mermaid)).

use crate::network::Host;
use crate::options::OpId;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::rc::Rc;
use synod_paxos::time::Time;

/// The transcript of one run. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct Transcript {
    inner: Rc<RefCell<Inner>>,
    /// Largest number of lines.
    most: usize,
}

#[derive(Debug, Default)]
struct Inner {
    lines: VecDeque<Line>,
    summary: RunSummary,
    /// The last heartbeat of each direction.
    beats: BTreeMap<(Host, Host), String>,
}

/// What happened up to the end or the failure.
#[derive(Clone, Debug, Default)]
pub struct RunSummary {
    /// Numbers of the injected faults.
    pub faults: Vec<u32>,
    /// Operations that began while faults were injected.
    pub ops: Vec<OpId>,
    /// Operations that began afterwards.
    pub last_ops: Vec<OpId>,
    /// Number of events.
    pub events: u64,
    /// Simulated time of the last event.
    pub until: Time,
    /// Whether all faults had ended.
    pub faults_ended: bool,
}

/// One line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The simulated time.
    pub at: Time,
    /// What happened.
    pub scene: LineKind,
}

/// What a line shows.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names of the fields say it")]
pub enum LineKind {
    /// A message that arrives or is lost.
    Message { from: Host, to: Host, text: String, way: Transit },
    /// An important event: a crash, an election, a chosen slot, a reply.
    Event {
        /// `None`: an event of the whole cluster.
        host: Option<Host>,
        text: String,
    },
    /// A less important event that explains others: a sync, an applied slot.
    Detail { host: Host, text: String },
    /// The violation that ends the run.
    Violation { text: String },
}

/// What happened to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transit {
    /// It arrived; the time is when it was sent.
    Arrived(Time),
    /// It was lost, for this reason.
    Lost(&'static str),
}

impl Transcript {
    /// A transcript that keeps the last `most` lines.
    pub fn of_last(most: usize) -> Transcript {
        Transcript { inner: Rc::default(), most }
    }

    /// A transcript that keeps all lines.
    pub fn whole() -> Transcript {
        Transcript::of_last(usize::MAX)
    }

    /// Whether lines are kept.
    pub(crate) fn is_on(&self) -> bool {
        self.most > 0
    }

    /// Adds a line.
    pub fn push(&self, at: Time, scene: impl FnOnce() -> LineKind) {
        if !self.is_on() {
            return;
        }
        let line = Line { at, scene: scene() };
        let lines = &mut self.inner.borrow_mut().lines;
        if lines.len() == self.most {
            lines.pop_front();
        }
        lines.push_back(line);
    }

    /// Adds an event of a host.
    pub fn event(&self, at: Time, host: Host, text: impl FnOnce() -> String) {
        self.push(at, || LineKind::Event { host: Some(host), text: text() });
    }

    /// Adds a detail of a host, if there is one.
    pub fn detail(&self, at: Time, host: Host, text: impl FnOnce() -> Option<String>) {
        if self.is_on()
            && let Some(text) = text()
        {
            self.push(at, || LineKind::Detail { host, text });
        }
    }

    /// Adds a message that arrives or is lost. A heartbeat that repeats the last one is left out.
    pub fn message(&self, at: Time, (from, to): (Host, Host), way: Transit, text: impl FnOnce() -> Option<String>) {
        if !self.is_on() {
            return;
        }
        let Some(text) = text() else { return };

        if text.starts_with(super::narrate::HEARTBEAT) {
            let beats = &mut self.inner.borrow_mut().beats;
            if matches!(way, Transit::Lost(_)) || beats.get(&(from, to)) == Some(&text) {
                return;
            }
            beats.insert((from, to), text.clone());
        }

        self.push(at, || LineKind::Message { from, to, text, way });
    }

    /// Notes the time of an event.
    pub(crate) fn advance(&self, now: Time) {
        let summary = &mut self.inner.borrow_mut().summary;
        summary.events += 1;
        summary.until = now;
    }

    pub(crate) fn fault_injected(&self, number: u32) {
        self.inner.borrow_mut().summary.faults.push(number);
    }

    pub(crate) fn operation_begun(&self, id: OpId) {
        let summary = &mut self.inner.borrow_mut().summary;
        if summary.faults_ended {
            summary.last_ops.push(id);
        } else {
            summary.ops.push(id);
        }
    }

    pub(crate) fn faults_ended(&self) {
        self.inner.borrow_mut().summary.faults_ended = true;
    }

    pub(crate) fn have_faults_ended(&self) -> bool {
        self.inner.borrow().summary.faults_ended
    }

    /// What happened so far.
    pub fn summary(&self) -> RunSummary {
        self.inner.borrow().summary.clone()
    }

    /// The lines in the order of time. A node writes the lines of a whole turn at once, including those after its sync.
    pub fn lines(&self) -> Vec<Line> {
        let mut lines: Vec<Line> = self.inner.borrow().lines.iter().cloned().collect();
        lines.sort_by_key(|line| (matches!(line.scene, LineKind::Violation { .. }), line.at));
        lines
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.at.0 / 1_000_000;
        let us = self.at.0 / 1_000 % 1_000;
        write!(f, "{:>3}.{:03} {us:03} s  ", ms / 1_000, ms % 1_000)?;

        match &self.scene {
            LineKind::Message { from, to, text, way } => {
                let arrow = if matches!(way, Transit::Lost(_)) { "-x" } else { "->" };
                write!(f, "{from} {arrow} {to}  {text}")?;
                match way {
                    Transit::Arrived(sent) => {
                        let under_way = self.at.since(*sent).as_micros();
                        write!(f, "  ({}.{:03} ms)", under_way / 1_000, under_way % 1_000)
                    }
                    Transit::Lost(why) => write!(f, "  ({why})"),
                }
            }
            LineKind::Event { host: Some(host), text } | LineKind::Detail { host, text } => {
                write!(f, "{host}        {text}")
            }
            LineKind::Event { host: None, text } => write!(f, "--        {text}"),
            LineKind::Violation { text } => write!(f, "VIOLATION {text}"),
        }
    }
}
