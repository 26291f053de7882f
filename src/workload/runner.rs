//! Runs a script against a cluster, with all clients in one event loop and one thread.
//!
//! The loop carries out the actions of a [`Plan`] with a [`Pool`] of clients, and reports the results to the plan. The
//! history records each operation's times just before its sending and just after its reply. Figures measure latency
//! from the intended start.

use super::faults::{FaultRequests, Reply};
use super::generator::seeded;
use super::history::History;
use super::meter::{Costs, Meter};
use super::plan::{Action, Ended, Kind, Plan, Stop, Submission};
use super::record::{RecordError, Recorder};
use super::script::Program;
use super::script::program::LEADER;
use super::summary::Summary;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use synod_client::pool::{Completion, Pool};
use synod_client::{ClientMachine, End, Options, Security};
use synod_command::FaultCommand;
use synod_command::console::{ProgressLine, print_note};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::KeyChanges;
use synod_proto::wire::Served;

/// Time between two updates of the progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// Interval of the periodic work: Ctrl-C, the progress line, the nodes' processes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The polling interval while a fault command is in progress, because the script waits for its reply.
const REPLY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Time limit at the end of a run for open operations and for closing sessions.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Number of letters in a run's key prefix.
const KEY_PREFIX_LETTERS: usize = 6;

/// Controls the processes of the nodes.
pub trait NodeControl {
    /// Kills a node immediately.
    fn kill(&mut self, node: NodeId) -> Result<(), String>;

    /// Starts a node that was killed.
    fn start(&mut self, node: NodeId) -> Result<(), String>;

    /// Called periodically, to read the nodes' logs and to notice processes that have ended.
    fn poll(&mut self) -> Result<(), String>;
}

/// The settings of a run.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Settings {
    pub endpoints: Vec<String>,
    /// Options of the clients. Each client derives its own seed and session from them.
    pub options: Options,
    /// How the clients protect their connections.
    pub security: Security,
    /// The same seed repeats the same operations.
    pub seed: u64,
    /// File to which the history is written.
    pub history: Option<PathBuf>,
    /// Keep the history in memory for the checker.
    pub is_checked: bool,
    pub is_progress_shown: bool,
}

/// The result of a run.
#[derive(Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Report {
    pub summary: Summary,
    /// `None`: no operation was counted, or the measurement failed.
    pub costs: Option<Costs>,
    /// Why the script ended early, if it did.
    pub stop: Option<Stop>,
    pub is_interrupted: bool,
    /// Prefix of every key, or empty.
    pub run: String,
    /// The history for the checker, if requested.
    pub history: Option<History>,
    /// Why the history file is incomplete, if it is.
    pub history_file_error: Option<io::Error>,
}

/// Why a run could not start or continue. Errors from the cluster are not among them; they are in the [`Report`].
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// An I/O error before any operation was sent.
    #[error("{0}")]
    Io(io::Error),
    /// An I/O error during the run. Some operations may have taken effect.
    #[error("the run was aborted, and some operations may have taken effect: {0}")]
    Broken(io::Error),
    /// The history could not be recorded.
    #[error("{0}")]
    Record(RecordError),
    /// The nodes' processes failed.
    #[error("{0}")]
    Nodes(String),
}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> RunError {
        RunError::Io(error)
    }
}

impl From<RecordError> for RunError {
    fn from(error: RecordError) -> RunError {
        RunError::Record(error)
    }
}

/// A run in progress.
struct Runner<'s, 'n> {
    settings: &'s Settings,
    pool: Pool,
    plan: Plan,
    summary: Summary,
    meter: Meter,
    recorder: Option<Recorder>,
    fault_requests: FaultRequests,
    nodes: Option<&'n mut (dyn NodeControl + 'n)>,
    /// The nodes that were killed as `leader` and are still down, the latest last.
    killed_leaders: Vec<NodeId>,
    progress: ProgressLine,
    /// When the progress line was last updated, and how many operations were done then.
    last_progress: (Time, u64),
    /// The open operation of each worker.
    open: Vec<Option<InFlight>>,
    next_poll: Time,
}

/// An operation in flight.
#[derive(Clone, Copy, Debug)]
struct InFlight {
    intended: Time,
    /// The actual start. It is later than `intended` if the pipeline was full or this process was busy.
    begun: Time,
    counted: Option<Kind>,
}

/// Runs `program` until it ends or `interrupt` is set. `nodes`: controls the nodes' processes, if this process owns
/// them.
///
/// # Errors
/// [`RunError`]. Errors from the cluster are in the [`Report`].
pub fn run<'n>(
    program: Program,
    settings: &Settings,
    nodes: Option<&'n mut (dyn NodeControl + 'n)>,
    interrupt: &AtomicBool,
) -> Result<Report, RunError> {
    let is_recorded = settings.history.is_some() || settings.is_checked;
    // A recorded run gets its own key prefix, because the checker assumes that every key begins absent.
    let run = if is_recorded { random_key_prefix(&settings.options) } else { String::new() };

    let mut pool = Pool::with_security(settings.security.clone())?;
    for client in 0..program.clients() {
        pool.add(new_client(settings, client));
    }
    let mut runner = Runner {
        settings,
        pool,
        plan: Plan::new(program, settings.seed, &run),
        summary: Summary::default(),
        meter: Meter::new(&settings.endpoints, &settings.options, &settings.security),
        recorder: if is_recorded {
            Some(Recorder::new(settings.history.as_deref(), settings.is_checked).map_err(RecordError::Io)?)
        } else {
            None
        },
        fault_requests: FaultRequests::new(settings.security.clone()),
        nodes,
        killed_leaders: Vec::new(),
        progress: ProgressLine::new(settings.is_progress_shown, PROGRESS_INTERVAL),
        last_progress: (Time::ZERO, 0),
        open: Vec::new(),
        next_poll: Time::ZERO,
    };

    let result = runner.run_loop(interrupt);
    let costs = runner.meter.end(runner.pool.now());
    let closed = runner.close();
    runner.progress.end();

    // The clients are closed even after an error of the loop, and that error takes precedence.
    result.and(closed).map_err(|error| match error {
        RunError::Io(error) => RunError::Broken(error),
        other => other,
    })?;

    let history_file_error = runner.recorder.as_mut().and_then(Recorder::close_file);
    let history = runner.recorder.map(Recorder::finish).transpose()?.flatten();
    Ok(Report {
        summary: runner.summary,
        costs: costs.ok().flatten(),
        stop: runner.plan.stopped().cloned(),
        is_interrupted: interrupt.load(Ordering::Relaxed),
        run,
        history,
        history_file_error,
    })
}

impl Runner<'_, '_> {
    /// The event loop: carries out the plan's actions, waits for I/O, and reports completed operations to the plan.
    fn run_loop(&mut self, interrupt: &AtomicBool) -> Result<(), RunError> {
        let mut completions = Vec::new();
        while !interrupt.load(Ordering::Relaxed) {
            let mut now = self.pool.now();
            if now >= self.next_poll {
                self.poll(now)?;
                now = self.pool.now();
            }

            while let Some(action) = self.plan.next(now) {
                // All operations that begin in this round share one reading of the clock, because their bytes are sent
                // together after it. Other actions may take long, so each gets a fresh one.
                if !matches!(action, Action::Submit(_)) {
                    now = self.pool.now();
                }
                self.act(action, now)?;
            }

            // After a stop, open operations end when the clients are closed.
            if self.plan.is_over() || self.plan.stopped().is_some() {
                return Ok(());
            }

            let until = self.plan.deadline().map_or(self.next_poll, |due| due.min(self.next_poll));
            self.pool.turn(Some(until), &mut completions)?;
            for completion in completions.drain(..) {
                self.finish(completion)?;
            }
        }
        Ok(())
    }

    /// Carries out one action of the plan.
    fn act(&mut self, mut action: Action, now: Time) -> Result<(), RunError> {
        let names_leader = action.nodes_mut().iter().any(|node| **node == LEADER);
        match action {
            Action::Submit(submission) => self.submit(submission, now)?,
            Action::Fault { worker, .. } | Action::Kill { worker, .. } if names_leader => {
                self.fault_requests.find_leader(worker, action, &self.settings.endpoints)?;
                self.next_poll = now + REPLY_POLL_INTERVAL;
            }
            Action::Start { worker, .. } if names_leader => match self.killed_leaders.pop() {
                Some(node) => self.act(Action::Start { worker, node }, now)?,
                None => self.plan.on_action_done(worker, Err("`start leader` needs an earlier `kill leader`".into())),
            },
            Action::Fault { worker, node, command } => {
                let endpoints = &self.settings.endpoints;
                self.fault_requests.begin(worker, node, command, endpoints)?;
                self.next_poll = now + REPLY_POLL_INTERVAL;
            }
            Action::Kill { worker, node } => {
                let outcome = self.nodes.as_mut().map_or_else(not_owned, |nodes| nodes.kill(node));
                self.plan.on_action_done(worker, outcome);
            }
            Action::Start { worker, node } => {
                self.killed_leaders.retain(|killed| *killed != node);
                let outcome = self.nodes.as_mut().map_or_else(not_owned, |nodes| nodes.start(node));
                self.plan.on_action_done(worker, outcome);
            }
            Action::Print(words) => self.print(&words),
        }
        Ok(())
    }

    /// Carries out an action that names the leader, which is now known.
    fn act_on_leader(&mut self, worker: usize, leader: NodeId, mut action: Action, now: Time) -> Result<(), RunError> {
        let mut nodes = action.nodes_mut();
        for node in nodes.iter_mut().filter(|node| ***node == LEADER) {
            **node = leader;
        }

        // The fault is on the link from a node to itself. A script cannot know who wins an election, so this is no
        // error.
        if matches!(&nodes[..], [node, peer] if node == peer) {
            self.print(&format!("node {} is the leader itself, so the fault on its link is skipped", leader.0));
            self.plan.on_action_done(worker, Ok(()));
            return Ok(());
        }

        if matches!(action, Action::Kill { .. } | Action::Fault { command: FaultCommand::Crash, .. }) {
            self.killed_leaders.push(leader);
        }
        let what = if let Action::Kill { .. } = action { "kill" } else { "fault" };
        self.print(&format!("{what}: the leader is node {}", leader.0));
        self.act(action, now)
    }

    /// Queues an operation. Its bytes are sent in the pool's next turn, so `now` is before the first byte.
    fn submit(&mut self, submission: Submission, now: Time) -> Result<(), RunError> {
        let Submission { worker, client, op, intended, counted } = submission;
        if counted.is_some() {
            self.meter.begin(now)?;
        }
        if let Some(recorder) = &mut self.recorder {
            recorder.invoke(worker, &op, now)?;
        }

        let timeout = self.settings.options.timeout;
        self.pool.submit(now, client, worker as u64, op, timeout);
        if self.open.len() <= worker {
            self.open.resize(worker + 1, None);
        }
        self.open[worker] = Some(InFlight { intended, begun: now, counted });
        Ok(())
    }

    /// Reports a completed operation to the history, the summary and the plan. A watch ends with its first change.
    fn finish(&mut self, completion: Completion) -> Result<(), RunError> {
        let Completion { client, token, ended: now, mut end } = completion;
        let worker = usize::try_from(token).expect("a token is the number of a worker");

        if let End::Done(Served::Changes(changes)) = &mut end {
            if changes.changes.is_empty() || self.open[worker].is_none() {
                return Ok(()); // the watch goes on, or has ended with an earlier change
            }
            keep_first_revision(changes);
            self.pool.unwatch(client, token);
        }

        let ended = to_ended(end);
        if let Some(recorder) = &mut self.recorder {
            recorder.note_protocol(self.pool.protocol_version(client));
            recorder.end(worker, &ended, now)?;
        }

        let in_flight = self.open.get_mut(worker).and_then(Option::take);
        if let Some(InFlight { intended, begun, counted: Some(kind) }) = in_flight {
            self.summary.add_late(begun.since(intended));
            self.summary.add(kind, intended, now, &ended);
        }

        self.plan.on_operation_done(worker, now, ended);
        Ok(())
    }

    /// Prints a line above the progress line.
    fn print(&mut self, words: &str) {
        self.progress.end();
        print_note(words);
    }

    fn show_progress(&mut self, now: Time) {
        self.progress.show(|| {
            let all = self.summary.all();
            let (then, done_then) = std::mem::replace(&mut self.last_progress, (now, all.done));
            let rate = (all.done - done_then) as f64 / now.since(then).as_secs_f64();
            let seconds = now.since(Time::ZERO).as_secs_f64();
            format!(
                "{seconds:>6.1}s  {} done, {rate:.0}/s  {} not done  {} unknown",
                all.done, all.not_done, all.unknown
            )
        });
    }

    /// Periodic work: replies of debug ports, the nodes' processes, the progress line.
    fn poll(&mut self, now: Time) -> Result<(), RunError> {
        while let Some(reply) = self.fault_requests.next() {
            match reply {
                Reply::Ended { worker, outcome } => self.plan.on_action_done(worker, outcome),
                Reply::Leader { worker, leader, action } => self.act_on_leader(worker, leader, *action, now)?,
            }
        }

        if let Some(nodes) = &mut self.nodes {
            nodes.poll().map_err(RunError::Nodes)?;
        }

        self.show_progress(now);
        let span = if self.fault_requests.is_open() { REPLY_POLL_INTERVAL } else { POLL_INTERVAL };
        self.next_poll = now + span;
        Ok(())
    }

    /// Closes the sessions, after a short wait for open operations.
    fn close(&mut self) -> Result<(), RunError> {
        let mut completions = Vec::new();
        self.pool.close(CLOSE_TIMEOUT, &mut completions)?;
        for completion in completions {
            self.finish(completion)?;
        }
        Ok(())
    }
}

/// A `watch` of a script ends with the first change. The next one begins after its revision.
fn keep_first_revision(changes: &mut KeyChanges) {
    if let Some(first) = changes.changes.first() {
        changes.revision = first.revision;
        changes.changes.retain(|change| change.revision == changes.revision);
    }
}

fn not_owned() -> Result<(), String> {
    Err("this run does not own the nodes' processes".to_owned())
}

/// Creates a client. The seed determines its jitter and first endpoint; its session id is random.
fn new_client(settings: &Settings, client: usize) -> ClientMachine {
    let mut options = settings.options.clone();
    options.seed = seeded(settings.seed, client as u64).u64(..);
    // Session ids must differ within a process and between processes. The id in the options is random, and a client
    // uses consecutive ids from its first one, so the clients' ranges start 2^64 apart.
    options.session_id = options.session_id.wrapping_add((client as u128) << 64);
    ClientMachine::new(settings.endpoints.clone(), options)
}

fn to_ended(end: End) -> Ended {
    match end {
        End::Done(served) => Ended::Done(served),
        End::NotDone(failure) => Ended::NotDone { cause: failure.cause, why: failure.to_string() },
        End::Unknown(failure) => Ended::Unknown { cause: failure.cause, why: failure.to_string() },
    }
}

/// A new random key prefix for this run, so that the history begins with an empty store.
fn random_key_prefix(options: &Options) -> String {
    // The session id is random for every process, whereas the user may repeat the seed.
    let folded = (options.session_id >> 64) ^ options.session_id;
    let mut rng = fastrand::Rng::with_seed((folded & u128::from(u64::MAX)) as u64);
    let mut name: String = std::iter::repeat_with(|| rng.lowercase()).take(KEY_PREFIX_LETTERS).collect();
    name.push('.');
    name
}
