//! The blocked commands of all connections of a node: which of them should try again, and when.
//!
//! Waiting is local, and writes at most the record that a stream's consumer is alive. When a key changes, the node runs the commands that wait for it on a scratch
//! copy of its state, oldest first. Each command that succeeds there makes an *attempt*: its connection sends it to the
//! leader, which decides. Attempts that this node has not applied yet run on the scratch copy first, so that one
//! element wakes one waiter.
//!
//! Not here: the attempt and the timeout (`session::blocking`), and the order between nodes (`claims`).

use super::claims::{Queue, WaiterClaims};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use synod_engine::kv::State;
use synod_engine::program::{Value, View};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_redis::Executor;
use synod_redis::layout::Kind;
use synod_redis::program::{Outcome, Program};

/// A blocking command.
#[derive(Clone, Debug)]
pub(super) struct Command {
    /// Its one unit, without a user.
    pub(super) program: Program,
    /// The stored keys that it names.
    pub(super) keys: Vec<Bytes>,
    /// Only a key of this kind can end its wait. `None`: any change can, as deleting a stream ends XREADGROUP.
    pub(super) kind: Option<Kind>,
    /// The consumer group, if it is XREADGROUP.
    pub(super) group: Option<Bytes>,
    /// The queues of the first keys: those from which it takes something away from other waiters.
    pub(super) queues: Vec<Queue>,
    /// When it arrived.
    pub(super) since: Time,
}

/// What a waiter must do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Send its command.
    Attempt,
    /// The trial that it asked for has found nothing.
    Empty,
}

/// A trial that runs even if no key changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trial {
    /// The first one, which also finds errors in the command.
    First,
    /// Once this node has applied a revision at which an attempt found nothing.
    After(u64),
    /// The last one, once this node has applied the revision at the timeout. It ignores other attempts, which may never
    /// be chosen.
    Last(u64),
}

#[derive(Debug)]
struct Waiter {
    connection: u64,
    command: Command,
}

#[derive(Debug)]
struct Attempt {
    command: Command,
    /// It has ended, and counts until this node has applied this revision.
    ends_at: Option<u64>,
}

/// All waiters. Each has a *ticket*, and older ones have lower tickets.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    waiting: BTreeMap<u64, Waiter>,
    /// The tickets in `waiting`, by their keys and consumer groups.
    by_key: BTreeMap<Bytes, BTreeMap<Option<Bytes>, BTreeSet<u64>>>,
    trials: BTreeMap<u64, Trial>,
    attempts: BTreeMap<u64, Attempt>,
    /// By connection, until it takes its verdict.
    verdicts: BTreeMap<u64, Verdict>,
    /// Keys whose waiters must be tried.
    changed: BTreeSet<Bytes>,
    /// The changes up to this revision were seen.
    revision: u64,
    tickets: u64,
    pub(super) claims: WaiterClaims,
    /// The keys of waiters that have left an element to a claim.
    held: BTreeSet<Bytes>,
}

/// The trials of one turn.
struct Scratch<'a> {
    view: &'a mut dyn View,
    executor: &'a mut Executor,
    /// The attempts that have run on `view`.
    replayed: BTreeSet<u64>,
    /// The waiters that were tried. One trial covers all keys of a waiter.
    tried: BTreeSet<u64>,
    /// The claims for which an element was taken from `view`.
    served: Vec<(NodeId, Queue)>,
}

impl Waiters {
    pub(super) fn next_ticket(&mut self) -> u64 {
        self.tickets += 1;
        self.tickets
    }

    /// Sets the time. Waiters that have left an element to a claim are tried again once that has ended.
    pub(super) fn on_time(&mut self, now: Time) {
        self.claims.on_time(now);
        if self.claims.take_released() {
            self.changed.append(&mut self.held);
        }
        if self.changed.is_empty() {
            self.claims.on_waiters_tried();
        }
    }

    /// Lets a command wait under its ticket.
    pub(super) fn wait(&mut self, ticket: u64, connection: u64, command: Command, trial: Trial) {
        self.end_attempt(ticket, 0);
        for key in &command.keys {
            self.by_key.entry(key.clone()).or_default().entry(command.group.clone()).or_default().insert(ticket);
        }
        self.waiting.insert(ticket, Waiter { connection, command });
        self.trials.insert(ticket, trial);
    }

    /// Stops trying a command, and returns it. Returns `None` if it is not waiting, as while it has an attempt in
    /// flight.
    pub(super) fn remove(&mut self, ticket: u64) -> Option<Command> {
        let Waiter { connection, command } = self.waiting.remove(&ticket)?;
        self.trials.remove(&ticket);
        self.verdicts.remove(&connection);

        for key in &command.keys {
            let Some(groups) = self.by_key.get_mut(key) else { continue };
            if groups.get_mut(&command.group).is_some_and(|tickets| tickets.remove(&ticket) && tickets.is_empty()) {
                groups.remove(&command.group);
            }
            if groups.is_empty() {
                self.by_key.remove(key);
            }
        }

        let left = self.by_key.len();
        assert!(!self.waiting.is_empty() || left == 0, "totals-match-contents: {left} keys without a waiter");
        Some(command)
    }

    /// An attempt has ended. `revision`: that of its effects, or 0.
    pub(super) fn end_attempt(&mut self, ticket: u64, revision: u64) {
        if let Some(attempt) = self.attempts.get_mut(&ticket) {
            attempt.ends_at = Some(revision);
        }
    }

    pub(super) fn has_attempts(&self) -> bool {
        !self.attempts.is_empty()
    }

    pub(super) fn take_verdict(&mut self, connection: u64) -> Option<Verdict> {
        self.verdicts.remove(&connection)
    }

    /// Whether [`Waiters::advance`] has something to do.
    pub(super) fn is_due(&self, state: &State) -> bool {
        let revision = state.revision();
        let has_ended = |attempt: &Attempt| attempt.ends_at.is_some_and(|end| end <= revision);
        !self.changed.is_empty()
            || !self.waiting.is_empty() && self.revision != revision
            || self.trials.values().any(|trial| trial.is_due(revision))
            || self.attempts.values().any(has_ended)
    }

    /// Tries the waiters that may succeed now. `view` is a scratch copy of `state`. Returns the connections that have a
    /// verdict.
    pub(super) fn advance(&mut self, state: &State, view: &mut dyn View, executor: &mut Executor) -> Vec<u64> {
        self.note_changes(state);
        let mut scratch =
            Scratch { view, executor, replayed: BTreeSet::new(), tried: BTreeSet::new(), served: Vec::new() };

        let due = self.trials.iter().filter(|(_, trial)| trial.is_due(state.revision()));
        let (last, others): (Vec<_>, Vec<_>) =
            due.map(|(ticket, trial)| (*ticket, *trial)).partition(|(_, trial)| matches!(trial, Trial::Last(_)));
        // The last trials, of commands at their timeout, come first. They must see the data before any attempt is
        // replayed on it, because that attempt may never be chosen.
        for (ticket, trial) in last {
            self.try_waiter(ticket, Some(trial), &mut scratch);
        }

        while let Some(key) = self.changed.pop_first() {
            if !self.try_key(&key, &mut scratch) {
                // The turn has no time left, so the key stays for the next one.
                self.changed.insert(key);
                break;
            }
            self.claim(&key);
        }

        for (ticket, trial) in others {
            self.try_waiter(ticket, Some(trial), &mut scratch);
        }

        self.verdicts.keys().copied().collect()
    }

    /// Notes the awaited keys that have changed since the last call, and those of the attempts that have ended.
    fn note_changes(&mut self, state: &State) {
        let seen = std::mem::replace(&mut self.revision, state.revision());
        let revision = state.revision();
        let by_key = &self.by_key;
        let changed = &mut self.changed;
        let awaited = |key: &[u8]| by_key.get_key_value(key).map(|(key, _)| key.clone());

        self.attempts.retain(|_, attempt| {
            let has_ended = attempt.ends_at.is_some_and(|end| end <= revision);
            if has_ended {
                changed.extend(attempt.command.keys.iter().filter_map(|key| awaited(key)));
            }
            !has_ended
        });

        // A waiter with a pending trial is tried anyway. So the changes matter only if some waiter has none.
        if self.waiting.len() > self.trials.len() {
            match state.changes_after(seen) {
                Some(changes) => changed.extend(changes.filter_map(|change| awaited(change.key()))),
                // The node has forgotten these changes, so any awaited key may have changed.
                None => changed.extend(by_key.keys().cloned()),
            }
        }
    }

    /// The key has changed, and its remaining waiters have got nothing. The oldest claims the next element.
    fn claim(&mut self, key: &Bytes) {
        let claim_of = |ticket: &u64| {
            let command = &self.waiting.get(ticket)?.command;
            let (queue, _) = command.queues.iter().zip(&command.keys).find(|(_, named)| *named == key)?;
            Some((*ticket, *queue, command.since))
        };
        let groups = self.by_key.get(key).into_iter().flat_map(BTreeMap::values);
        if let Some((ticket, queue, since)) = groups.filter_map(|tickets| tickets.iter().find_map(claim_of)).min() {
            self.claims.add(queue, ticket, since);
        }
    }

    /// Returns `false` if the turn has no time left.
    fn try_key(&mut self, key: &Bytes, scratch: &mut Scratch<'_>) -> bool {
        let groups = Vec::from_iter(self.by_key.get(key).into_iter().flat_map(BTreeMap::keys).cloned());
        groups.iter().all(|group| self.try_group(key, group, scratch))
    }

    /// Tries the waiters of a key that are in one consumer group, or in none. Returns `false` if the turn has no time
    /// left.
    fn try_group(&mut self, key: &Bytes, group: &Option<Bytes>, scratch: &mut Scratch<'_>) -> bool {
        let mut after = 0;
        while let Some(tickets) = self.by_key.get(key).and_then(|groups| groups.get(group))
            && let Some(&ticket) = tickets.range(after..).next()
        {
            after = ticket + 1;
            let is_due = !self.trials.contains_key(&ticket) && scratch.tried.insert(ticket);
            if is_due && !self.try_waiter(ticket, None, scratch) {
                return false;
            }

            // A consumer group or an absent key that had nothing for one waiter has nothing for the others either.
            // Only XREADGROUP has no kind. XREAD takes nothing away, and each reader waits for its own id, so all are
            // tried. `Some(None)` means that the key is absent.
            let is_exhausted = self.waiting.get(&ticket).is_some_and(|waiter| match waiter.command.kind {
                None => is_due,
                Some(Kind::Stream) => false,
                Some(_) => scratch.kind_of(key) == Some(None),
            });
            if is_exhausted {
                break;
            }
        }
        true
    }

    /// Runs a waiter's command on the scratch view, and gives it an attempt if it succeeds there. Returns `false` if
    /// the turn has no time left. `trial` is `None` if the reason for the run is a changed key.
    fn try_waiter(&mut self, ticket: u64, trial: Option<Trial>, scratch: &mut Scratch<'_>) -> bool {
        let Some(Waiter { connection, command }) = self.waiting.get(&ticket) else {
            return true;
        };
        let connection = *connection;

        // The attempts in flight run first, so that an element which one of them will take wakes no second waiter. The
        // last trial ignores them, because they may never be chosen.
        if !matches!(trial, Some(Trial::Last(_))) {
            scratch.replay(&self.attempts);
        }

        let succeeds = loop {
            let queues = scratch.sources(command);
            let Some(succeeds) = scratch.succeeds(command, trial == Some(Trial::First)) else {
                return false;
            };
            // `waiters-take-turns`: if a waiter at another node has waited longer and claims this queue, the element
            // that this run has just taken from the scratch view counts as that waiter's. The command then runs again,
            // to see whether another element is left for it. At its timeout, a command gives way to nobody.
            let may_give_way = succeeds && !matches!(trial, Some(Trial::Last(_)));
            if !may_give_way || !self.claims.leave_element(queues, command.since, &mut scratch.served) {
                break succeeds;
            }
            self.held.extend(command.keys.iter().cloned());
        };

        self.trials.remove(&ticket);
        if succeeds && let Some(command) = self.remove(ticket) {
            // The command has just run on the scratch view, so its attempt must not be replayed there.
            scratch.replayed.insert(ticket);
            self.attempts.insert(ticket, Attempt { command, ends_at: None });
            self.verdicts.insert(connection, Verdict::Attempt);
        } else if trial.is_some() {
            self.verdicts.insert(connection, Verdict::Empty);
        }
        true
    }
}

impl Trial {
    fn is_due(self, revision: u64) -> bool {
        !matches!(self, Trial::After(needed) | Trial::Last(needed) if needed > revision)
    }
}

impl Scratch<'_> {
    fn replay(&mut self, attempts: &BTreeMap<u64, Attempt>) {
        if self.replayed.len() == attempts.len() {
            return;
        }
        for (ticket, attempt) in attempts {
            if self.replayed.insert(*ticket) {
                self.executor.run_program(&attempt.command.program, self.view);
            }
        }
    }

    /// The tag of a key, which is 0 for a string. The outer `None`: the turn has no time left.
    fn kind_of(&mut self, key: &[u8]) -> Option<Option<u8>> {
        self.view.begin_unit().ok()?;
        let kind = self.view.get(key).ok().map(|found| {
            found.map(|found| match found.value {
                Value::String(_) | Value::Paged(_) => 0,
                Value::Collection { kind, .. } => kind,
            })
        });
        self.view.undo_unit();
        kind
    }

    /// The queues from which a command would take now. A pop takes only from its first key that has an element.
    fn sources<'c>(&mut self, command: &'c Command) -> &'c [Queue] {
        let wanted = match command.kind {
            Some(kind) if command.queues.len() > 1 => kind,
            _ => return &command.queues,
        };

        let first = command.keys.iter().position(|key| self.kind_of(key) == Some(Some(wanted as u8)));
        first.and_then(|first| command.queues.get(first..=first)).unwrap_or_default()
    }

    /// Whether a command is worth an attempt. `None`: the turn has no time left.
    fn succeeds(&mut self, command: &Command, is_first: bool) -> Option<bool> {
        if !is_first && let Some(wanted) = command.kind {
            let kinds: Option<Vec<_>> = command.keys.iter().map(|key| self.kind_of(key)).collect();
            if !kinds?.contains(&Some(wanted as u8)) {
                return Some(false);
            }
        }

        let outcome = self.executor.run_program(&command.program, self.view).pop()?;
        // A consumer that begins to wait must not look dead. XREADGROUP records it at most once a second.
        let must_record = is_first && self.executor.has_effects();
        Some(must_record || !matches!(outcome, Outcome::Blocked(_)))
    }
}
