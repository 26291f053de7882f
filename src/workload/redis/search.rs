//! Searches for an order of all steps in which the model gives the replies that the clients got.
//!
//! The order must keep each client's own order, and must not put a step before one that was answered before it was sent.
//! Uncertain writes and expiries may be inserted anywhere. The search is depth-first and skips states that it has seen.

use super::CLIENTS_MAX;
use super::command::KEYS;
use super::evidence::{Action, Step, UncertainWrite};
use super::model::Model;
use std::collections::BTreeSet;
use synod_paxos::time::Time;

/// Most states of one search.
const STATES_MAX: usize = 200_000;

/// The evidence of all clients about one round.
#[derive(Debug, Default)]
pub(super) struct Problem {
    pub(super) steps: [Vec<Step>; CLIENTS_MAX],
    pub(super) uncertain: Vec<UncertainWrite>,
}

#[derive(Debug)]
pub(super) enum Verdict {
    Linearizable,
    Undecided,
    /// No order gets past the reply that arrived at this time. The model is that of the longest order.
    Stuck(Time, Box<Model>),
}

/// The beginning of an order.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct State {
    /// Number of steps of each client.
    taken: [usize; CLIENTS_MAX],
    /// One bit for each uncertain write that has run.
    applied: u128,
    model: Model,
}

impl Problem {
    /// Searches depth-first for an order that explains all replies. If there is none, the verdict shows how far the
    /// search got.
    pub(super) fn solve(&self) -> Verdict {
        // `State::applied` has only one bit for each uncertain write.
        if self.uncertain.len() > u128::BITS as usize {
            return Verdict::Undecided;
        }

        let mut seen = BTreeSet::new();
        let mut stack = vec![State::default()];
        let mut furthest = (Time::ZERO, Model::default());
        while let Some(state) = stack.pop() {
            // `horizon` is the earliest reply among the steps that could be next. If there is no such step, all are
            // explained.
            let Some(horizon) = self.next_steps(&state).map(|(_, step)| step.answered).min() else {
                return Verdict::Linearizable;
            };
            if seen.contains(&state) {
                continue;
            }
            if seen.len() == STATES_MAX {
                return Verdict::Undecided;
            }

            if horizon > furthest.0 {
                furthest = (horizon, state.model.clone());
            }
            stack.extend(self.successors(&state, horizon).into_iter().rev());
            seen.insert(state);
        }
        Verdict::Stuck(furthest.0, Box::new(furthest.1))
    }

    fn next_steps(&self, state: &State) -> impl Iterator<Item = (usize, &Step)> {
        let clients = self.steps.iter().zip(state.taken).enumerate();
        clients.filter_map(|(client, (steps, taken))| Some((client, steps.get(taken)?)))
    }

    /// The states that can follow, the most likely first. Nothing that was sent after `horizon` can be next.
    fn successors(&self, state: &State, horizon: Time) -> Vec<State> {
        let mut steps: Vec<_> = self.next_steps(state).filter(|(_, step)| step.sent <= horizon).collect();
        steps.sort_by_key(|(_, step)| step.answered);

        let mut successors = Vec::new();
        for (client, step) in steps {
            let mut next = state.clone();
            next.taken[client] += 1;
            if !take(&mut next.model, client, &step.action) {
                continue;
            }
            // A read that fits here need not be tried anywhere else.
            if is_read(&step.action) && next.model == state.model {
                return vec![next];
            }
            successors.push(next);
        }

        let expiries = (0..KEYS).filter_map(|key| state.model.expired(key));
        successors.extend(expiries.map(|model| State { model, ..*state }));

        // An uncertain write may take effect once, at any time after it was sent.
        for (index, write) in self.uncertain.iter().enumerate() {
            let is_applied = state.applied & (1 << index) != 0;
            if write.sent <= horizon && !is_applied {
                let mut next = state.clone();
                next.applied |= 1 << index;
                for command in &write.commands {
                    next.model.run(command);
                }
                successors.push(next);
            }
        }

        successors
    }
}

/// Applies a step to the model. Returns whether the model agrees with it.
fn take(model: &mut Model, client: usize, action: &Action) -> bool {
    match action {
        Action::Watch(keys) => model.watch(client, keys),
        Action::Unwatch => model.unwatch(client),
        Action::Run(command, reply) => return model.run_and_compare(client, command, reply),
        Action::Commit(commands) => {
            let mut commands = commands.iter();
            return model.may_commit(client)
                && commands.all(|(command, reply)| model.run_and_compare(client, command, reply));
        }
        Action::Abort { may_have_forgotten } => {
            return model.may_abort(client) || (*may_have_forgotten && model.watches_absent_key(client));
        }
    }
    true
}

fn is_read(action: &Action) -> bool {
    match action {
        Action::Run(command, _) => !command.may_write(),
        Action::Commit(commands) => commands.iter().all(|(command, _)| !command.may_write()),
        Action::Abort { .. } => true,
        Action::Watch(_) | Action::Unwatch => false,
    }
}
