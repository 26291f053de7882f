//! Interprets a workload script. The interpreter is pure: the same seed and replies give the same actions.
//!
//! A *worker* runs the body of one client. A client with a pipeline of four has four workers, each with its own
//! variables and random draws, and each with at most one open operation. To drive a plan, call [`Plan::next`] until it
//! returns `None`, and carry out each action. Report results with `Plan::on_operation_done` or
//! `Plan::on_action_done`, and wait until [`Plan::deadline`] at most. The run is over when [`Plan::is_over`] returns
//! true.
//!
//! Invariants:
//! * A worker is in exactly one of these states: not begun, ready, at a timer, at a barrier, at a `wait`, with one open
//!   action, ended.
//! * The random draws of a worker depend on the seed, the worker and its earlier draws, never on time. So a seed
//!   repeats the script. (The key sets `latest` and `in-order` are shared by all workers, so their draws also depend on
//!   the order of replies.)
//!
//! Not here: sockets and clocks (`runner`), figures (`summary`).

mod action;
#[cfg(test)]
mod tests;
mod timers;
mod worker;

pub use action::{Action, Stop, Submission};
pub use synod_command::Verb as Kind;
use worker::Datum;
pub use worker::Ended;

use super::generator::{KeySpace, Values, seeded};
use super::script::expect::Expectation;
use super::script::expect::is_measured;
use super::script::program::{CommandTemplate, MAIN, Program, Step};
use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;
use synod_command::{DataCommand, Form};
use synod_paxos::time::Time;
use synod_proto::wire::RequestOp;
use timers::Timers;
use worker::{Flow, Frame, Generators, Loop, Worker};

/// Steps of one worker before the others have their turn, so that a loop without commands cannot block the run.
const STEPS_PER_TURN: usize = 1_000;
/// Pause of a worker after a command that was not done, so that a cluster that refuses requests is not overloaded.
const NOT_DONE_PAUSE: Duration = Duration::from_millis(20);

/// The progress of a group of clients.
#[derive(Clone, Debug)]
struct GroupState {
    first_worker: usize,
    begun: Option<Time>,
    alive: usize,
    /// Operations that have received an intended start.
    issued: u64,
}

/// A running script.
#[derive(Debug)]
pub struct Plan {
    program: Rc<Program>,
    generators: Generators,
    workers: Vec<Worker>,
    groups: Vec<GroupState>,
    ready: VecDeque<usize>,
    timers: Timers,
    /// For each barrier, the workers that wait at it.
    at_barrier: Vec<Vec<usize>>,
    /// Places at a `wait`, each with the group that it waits for; `None`: all groups.
    waiting: Vec<(usize, Option<usize>)>,
    /// The action of the current step.
    action: Option<Action>,
    /// Actions whose result has not been reported yet.
    open: usize,
    count_from: Time,
    stop: Option<Stop>,
}

impl Plan {
    /// Creates the workers, of which only the main one is ready to run. `run`: the prefix of every key, or empty.
    pub fn new(program: Program, seed: u64, run: &str) -> Plan {
        let mut rng = seeded(seed, u64::MAX);
        let mut workers = Vec::new();
        let mut groups = Vec::new();
        let mut clients = 0;
        for (number, group) in program.groups.iter().enumerate() {
            groups.push(GroupState { first_worker: workers.len(), begun: None, alive: group.workers(), issued: 0 });
            for worker in 0..group.workers() {
                let copy = worker / group.pipeline;
                let rng = seeded(seed, workers.len() as u64);
                workers.push(Worker::new(workers.len(), number, clients + copy, copy, rng));
            }
            clients += group.copies;
        }

        let main = &mut workers[MAIN];
        main.variables = vec![Datum::Unset; program.variables.len()];
        groups[MAIN].begun = Some(Time::ZERO);

        Plan {
            generators: Generators {
                run: run.to_owned(),
                keys: program.keys.iter().map(|spec| KeySpace::new(spec, run.len())).collect(),
                values: program.values.iter().map(|spec| Values::new(*spec, &mut rng)).collect(),
            },
            at_barrier: vec![Vec::new(); program.barriers.len()],
            program: Rc::new(program),
            workers,
            groups,
            ready: VecDeque::from([0]),
            timers: Timers::default(),
            waiting: Vec::new(),
            action: None,
            open: 0,
            count_from: Time::ZERO,
            stop: None,
        }
    }

    /// Returns the next action. `None`: nothing to do before the deadline or the next result.
    pub fn next(&mut self, now: Time) -> Option<Action> {
        while let Some(worker) = self.timers.pop_due(now) {
            self.ready.push_back(worker);
        }

        let program = Rc::clone(&self.program);
        // Bounded, so that a script of loops without commands does not delay the sockets.
        for _ in 0..=self.workers.len() {
            let Some(worker) = self.ready.pop_front() else { break };
            self.run_worker(&program, worker, now);
            if self.action.is_some() {
                return self.action.take();
            }
        }

        if self.ready.is_empty() && self.timers.is_empty() && self.open == 0 && !self.is_over() {
            self.stop(Stop::Stuck { waits: self.waiting_clients() });
        }
        None
    }

    /// When [`Plan::next`] has more to do, unless a result arrives earlier.
    pub fn deadline(&self) -> Option<Time> {
        if !self.ready.is_empty() {
            return Some(Time::ZERO);
        }
        self.timers.next()
    }

    /// Whether there is nothing left to do or to wait for.
    pub fn is_over(&self) -> bool {
        self.open == 0 && (self.stop.is_some() || self.groups.iter().all(|group| group.alive == 0))
    }

    /// Why the run ended early.
    pub fn stopped(&self) -> Option<&Stop> {
        self.stop.as_ref()
    }

    /// Ends the run. No further operation begins.
    pub fn stop(&mut self, why: Stop) {
        self.stop.get_or_insert(why);
        self.ready.clear();
        self.timers.clear();
    }

    /// The name of the client to which a worker belongs.
    pub(crate) fn client_name(&self, worker: usize) -> String {
        let worker = &self.workers[worker];
        worker.client_name(&self.program.groups[worker.group])
    }

    /// Reports the end of a worker's operation.
    pub(crate) fn on_operation_done(&mut self, worker: usize, now: Time, ended: Ended) {
        self.open -= 1;
        let program = Rc::clone(&self.program);
        let state = &mut self.workers[worker];
        for (keys, number) in state.new_keys.drain(..) {
            self.generators.keys[keys].acknowledge(number);
        }

        let is_done = matches!(ended, Ended::Done(_));
        let needs_pause = matches!(ended, Ended::NotDone { .. });
        state.set_result(ended);
        if self.stop.is_some() {
            return;
        }

        // Only a worker that is loading can be at a `Load` step; all others have moved on to the next step.
        if let Step::Load { .. } = program.code[state.pc] {
            if let Err(stop) = state.after_load(program.groups[state.group].workers()) {
                return self.stop(stop);
            }
        } else if !is_done && !matches!(program.code[state.pc], Step::Expect(_)) {
            // The command was not done, and no `expect` looks at that. This ends a `do` block of a `mix`.
            state.leave_arm();
        }

        if needs_pause {
            self.timers.push(now + NOT_DONE_PAUSE, worker);
        } else {
            self.ready.push_back(worker);
        }
    }

    /// Reports the result of a fault, kill or start.
    pub(crate) fn on_action_done(&mut self, worker: usize, outcome: Result<(), String>) {
        self.open -= 1;
        if let Err(why) = outcome {
            let at = self.program.positions[self.workers[worker].pc - 1];
            self.stop(Stop::Action { at, why });
        }
        if self.stop.is_none() {
            self.ready.push_back(worker);
        }
    }

    /// Runs a worker until it has to wait or returns an action.
    fn run_worker(&mut self, program: &Program, id: usize, now: Time) {
        for _ in 0..STEPS_PER_TURN {
            let pc = self.workers[id].pc;
            let flow = match self.step(program, id, &program.code[pc], now) {
                Ok(flow) => flow,
                Err(stop) => return self.stop(stop),
            };

            let worker = &mut self.workers[id];
            match flow {
                Flow::Next => worker.pc += 1,
                Flow::To(pc) => worker.pc = pc,
                Flow::Act => {
                    // A load repeats its step until all keys are written.
                    worker.pc += usize::from(!matches!(program.code[pc], Step::Load { .. }));
                    self.open += 1;
                    return;
                }
                Flow::Emit => {
                    worker.pc += 1;
                    self.ready.push_front(id);
                    return;
                }
                Flow::WaitThenRetry => return,
                Flow::WaitThenNext => {
                    worker.pc += 1;
                    // This worker may be the last one that a barrier waits for.
                    return self.release(program);
                }
                Flow::End => {
                    self.groups[worker.group].alive -= 1;
                    return self.release(program);
                }
            }
        }

        self.ready.push_back(id);
    }

    /// Executes one step of one worker.
    fn step(&mut self, program: &Program, id: usize, step: &Step, now: Time) -> Result<Flow, Stop> {
        let worker = &mut self.workers[id];
        Ok(match step {
            Step::Command(template) => return self.command(program, id, template, now),
            Step::Load { keys, values } => return self.load(program, id, *keys, *values, now),
            Step::Let { variable, expression } => {
                match worker.evaluate(&mut self.generators, program, expression) {
                    Ok(datum) => worker.variables[*variable] = datum,
                    Err(why) => return Err(self.script_error(program, id, why)),
                }
                Flow::Next
            }
            Step::Expect(expectation) => return self.expect(program, id, expectation),
            Step::Sleep(duration) => {
                self.timers.push(now + *duration, id);
                Flow::WaitThenNext
            }
            Step::Print(words) => {
                let words: Result<Vec<_>, _> =
                    words.iter().map(|word| worker.printed(&mut self.generators, program, word)).collect();
                let words = words.map_err(|why| self.script_error(program, id, why))?;
                self.action = Some(Action::Print(words.join(" ")));
                Flow::Emit
            }
            Step::Repeat { times: 0, end } => Flow::To(*end),
            Step::Repeat { times, end } => worker.enter(Loop::Times { left: *times }, *end),
            Step::For { duration, end } => {
                // A `for` that is the first statement of a body counts from the start of the group, so it ends at the
                // same time for all its clients.
                let is_first = worker.pc == program.groups[worker.group].entry;
                let begun = if is_first { self.groups[worker.group].begun } else { None };
                worker.enter(Loop::Until(begun.unwrap_or(now) + *duration), *end)
            }
            Step::Attempt { end } => worker.enter(Loop::Attempt, *end),
            Step::EndRound => worker.end_round(now),
            Step::Mix { arms, end } => {
                worker.frames.push(Frame { kind: Loop::Arm, start: worker.pc, end: *end, round: 1 });
                let total = arms.last().map_or(1, |(sum, _)| *sum);
                let drawn = worker.rng.u64(0..total);
                let arm = arms.partition_point(|(sum, _)| *sum <= drawn);
                Flow::To(arms[arm].1)
            }
            Step::EndArm => worker.frames.pop().map_or(Flow::Next, |frame| Flow::To(frame.end)),
            Step::Spawn { group, end } => {
                self.spawn(program, *group, now);
                Flow::To(*end)
            }
            Step::Wait { group } => {
                self.waiting.push((id, *group));
                Flow::WaitThenNext
            }
            Step::Barrier(barrier) => {
                self.at_barrier[*barrier].push(id);
                Flow::WaitThenNext
            }
            Step::Warmup(duration) => {
                self.count_from = now + *duration;
                Flow::Next
            }
            Step::Fault { node, command } => {
                self.act(Action::Fault { worker: id, node: *node, command: command.clone() })
            }
            Step::Kill(node) => self.act(Action::Kill { worker: id, node: *node }),
            Step::Start(node) => self.act(Action::Start { worker: id, node: *node }),
            Step::End => Flow::End,
        })
    }

    fn act(&mut self, action: Action) -> Flow {
        self.action = Some(action);
        Flow::Act
    }

    fn spawn(&mut self, program: &Program, group: usize, now: Time) {
        let variables = self.workers[MAIN].variables.clone();
        let progress = &mut self.groups[group];
        progress.begun = Some(now);
        for id in progress.first_worker..progress.first_worker + program.groups[group].workers() {
            let worker = &mut self.workers[id];
            worker.pc = program.groups[group].entry;
            worker.variables.clone_from(&variables);
            worker.load = (id - progress.first_worker) as u64;
            self.ready.push_back(id);
        }
    }

    /// Executes a data command. With a rate, the worker first waits for the command's intended start.
    fn command(&mut self, program: &Program, id: usize, template: &CommandTemplate, now: Time) -> Result<Flow, Stop> {
        let group = self.workers[id].group;
        let mut intended = now;
        if let Some(rate) = program.groups[group].rate {
            let progress = &mut self.groups[group];
            intended = match self.workers[id].intended_start.take() {
                Some(intended_start) => intended_start,
                None => {
                    progress.issued += 1;
                    intended_start_of(progress.begun.unwrap_or(now), progress.issued - 1, rate)
                }
            };
            if intended > now {
                return Ok(self.wait_for_start(id, intended));
            }
        }

        let worker = &mut self.workers[id];
        let client = worker.client;
        let op = match worker.fill_in(&mut self.generators, program, template) {
            Ok(command) => self.request(program, id, command)?,
            Err(why) => return Err(self.script_error(program, id, why)),
        };

        let verb = template.pattern.verb();
        let is_counted = is_measured(verb) && program.groups[group].counted && intended >= self.count_from;
        let counted = is_counted.then_some(verb);
        Ok(self.act(Action::Submit(Submission { worker: id, client, op, intended, counted })))
    }

    /// The request of a command. The worker notes how to read its answer.
    fn request(&mut self, program: &Program, id: usize, command: DataCommand) -> Result<RequestOp, Stop> {
        match command.into_request() {
            Ok((op, mut form)) => {
                // The script gets the id without the run's prefix, which every command adds again.
                if let Form::Grant { id } = &mut form {
                    *id = id.slice(self.generators.run.len()..);
                }
                self.workers[id].form = form;
                Ok(op)
            }
            Err(error) => Err(self.script_error(program, id, error.to_string())),
        }
    }

    /// Waits for the intended start. If the enclosing loop's time ends earlier, leaves the loop instead.
    fn wait_for_start(&mut self, id: usize, intended: Time) -> Flow {
        let worker = &mut self.workers[id];
        if let Some(after_loop) = worker.leave_loop_over_by(intended) {
            return Flow::To(after_loop);
        }
        worker.intended_start = Some(intended);
        self.timers.push(intended, id);
        Flow::WaitThenRetry
    }

    /// Writes the worker's next key of a `load`, or moves on if it has written all of its keys.
    fn load(&mut self, program: &Program, id: usize, keys: usize, values: usize, now: Time) -> Result<Flow, Stop> {
        let worker = &mut self.workers[id];
        if worker.load >= program.keys[keys].count {
            return Ok(Flow::Next);
        }

        let key = self.generators.keys[keys].key(worker.load);
        let command = DataCommand::Put {
            key: self.generators.with_run_prefix(key),
            value: worker.value(&mut self.generators.values[values]),
            if_absent: false,
            prev: false,
            ttl: None,
            lease: None,
            keep_ttl: false,
        };
        let client = worker.client;
        let op = self.request(program, id, command)?;
        Ok(self.act(Action::Submit(Submission { worker: id, client, op, intended: now, counted: None })))
    }

    fn expect(&mut self, program: &Program, id: usize, expectation: &Expectation) -> Result<Flow, Stop> {
        let worker = &mut self.workers[id];
        let at = program.positions[worker.pc];
        match worker.check_expectation(&mut self.generators, program, expectation) {
            Ok(None) => Ok(Flow::Next),
            Ok(Some((expected, found))) => Err(Stop::Unexpected { at, client: self.client_name(id), expected, found }),
            Err(why) => Err(self.script_error(program, id, why)),
        }
    }

    /// Resumes the workers whose barrier is complete or whose awaited clients have ended.
    fn release(&mut self, program: &Program) {
        for (barrier, at_barrier) in program.barriers.iter().zip(&mut self.at_barrier) {
            let parties: usize = barrier.groups.iter().map(|group| self.groups[*group].alive).sum();
            if !at_barrier.is_empty() && at_barrier.len() >= parties {
                self.ready.extend(at_barrier.drain(..));
            }
        }

        let groups = &self.groups;
        let has_ended = |group: Option<usize>| match group {
            Some(group) => groups[group].alive == 0,
            // A `wait` without a name waits for all groups that have begun, except the first, which is the main one.
            None => groups.iter().skip(1).all(|group| group.alive == 0 || group.begun.is_none()),
        };
        let ready = &mut self.ready;
        self.waiting.retain(|(worker, group)| {
            let ended = has_ended(*group);
            if ended {
                ready.push_back(*worker);
            }
            !ended
        });
    }

    fn script_error(&self, program: &Program, id: usize, why: String) -> Stop {
        Stop::Script { at: program.positions[self.workers[id].pc], client: self.client_name(id), why }
    }

    fn waiting_clients(&self) -> Vec<String> {
        let at_barriers = self.program.barriers.iter().zip(&self.at_barrier);
        let at_barriers = at_barriers.filter(|(_, at_barrier)| !at_barrier.is_empty());
        let at_barriers =
            at_barriers.map(|(barrier, at_barrier)| format!("{} at barrier {}", at_barrier.len(), barrier.name));
        let waiting = (!self.waiting.is_empty()).then(|| format!("{} at wait", self.waiting.len()));
        at_barriers.chain(waiting).collect()
    }
}

/// The intended start of an operation in a group with a rate.
fn intended_start_of(begun: Time, issued: u64, rate: u64) -> Time {
    let nanos = u128::from(issued) * 1_000_000_000 / u128::from(rate);
    begun + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}
