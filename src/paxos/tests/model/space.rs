//! The state space of a world, searched breadth-first.
//!
//! Two facts make the search fast. All messages that a node ever sent are part of the node, so a state of the world is
//! three numbers: one for the state of each node. And the result of a step depends only on one node and one message, so
//! the replica's code runs once for each such pair, and the search itself only follows numbers.

use super::checks::{Broken, Check, Facts, Votes, check_node};
use super::coverage::{self, Coverage};
use super::node::{Envelope, Node, Step};
use super::receiver::Receiver;
use super::table::{State, Table};
use super::world::World;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use synod_paxos::{NodeId, Slot};

/// The result of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Not tried yet.
    Unknown,
    /// The node is in this state.
    To(u32),
    /// A violation, by index.
    Broken(u32),
}

/// One state of a node, with the steps that were tried from it.
struct Local {
    node: Node,
    facts: Facts,
    /// Number of its receiver.
    receiver: u16,
    /// Envelopes it sent, by receiver.
    sent_to: [Vec<u16>; 3],
    own: Option<Vec<(Step, Next)>>,
    /// The results of announcements.
    announced: Vec<(Step, Next)>,
    /// By number of the envelope.
    delivered: Vec<Next>,
    /// For each receiver, by number: the same state without the messages that it ignores.
    cleaned: Vec<(u16, u32)>,
}

/// The search.
pub(crate) struct Space {
    pub(crate) world: World,
    watched: Vec<Check>,
    pub(crate) envelopes: Vec<Envelope>,
    locals: [Vec<Local>; 3],
    by_print: [BTreeMap<u128, u32>; 3],
    receivers: Vec<Receiver>,
    broken: Vec<Broken>,
    votes: Votes,
    /// What was met.
    pub(crate) coverage: Coverage,
    states: Vec<State>,
    parents: Vec<u32>,
    table: Table,
}

/// The result of a search.
pub(crate) struct Found {
    /// Distinct states.
    pub(crate) states: usize,
    /// Length of the longest shortest path.
    pub(crate) depth: usize,
    /// The first violation, if any.
    pub(crate) violation: Option<Violation>,
}

/// A violation with a shortest path to it.
pub(crate) struct Violation {
    /// All states before the last step.
    pub(crate) path: Vec<State>,
    /// The last step, with the index of its node.
    pub(crate) last: (usize, Step),
    pub(crate) broken: Broken,
}

impl Space {
    /// The initial state of `world`. The search ends at a violation of one of the `watched` checks, and ignores others.
    pub(crate) fn new(world: World, watched: &[Check]) -> Space {
        let mut space = Space {
            world,
            watched: watched.to_vec(),
            envelopes: Vec::new(),
            locals: [Vec::new(), Vec::new(), Vec::new()],
            by_print: [BTreeMap::new(), BTreeMap::new(), BTreeMap::new()],
            receivers: Vec::new(),
            broken: Vec::new(),
            votes: Votes::default(),
            coverage: Coverage::new(),
            states: Vec::new(),
            parents: Vec::new(),
            table: Table::new(),
        };
        for id in [1, 2, 3] {
            let node = Node::new(NodeId(id), &space.world);
            space.intern(node);
        }
        let begin = if space.world.leads { space.first_leads() } else { [0; 3] };
        space.visit(begin, 0);
        space
    }

    /// Visits all states, or stops at the first violation.
    pub(crate) fn search(&mut self) -> Found {
        let mut depth = 0;
        let mut level_ends = self.states.len();
        let mut at = 0;
        let mut steps = Vec::new();
        while at < self.states.len() {
            if at == level_ends {
                depth += 1;
                level_ends = self.states.len();
            }
            let state = self.states[at];
            self.steps(state, &mut steps);
            for (n, step, next) in &steps {
                if let Some(broken) = self.follow(at, *n, *next) {
                    let path = self.path(at);
                    let last = (*n, *step);
                    let violation = Some(Violation { path, last, broken });
                    return self.found(depth + 1, violation);
                }
            }
            at += 1;
        }
        self.found(depth, None)
    }

    fn found(&self, depth: usize, violation: Option<Violation>) -> Found {
        let states = self.states.len();
        Found { states, depth, violation }
    }

    /// A state of a node.
    pub(crate) fn node(&self, n: usize, local: u32) -> &Node {
        &self.locals[n][local as usize].node
    }

    /// The votes and the values considered chosen, in all states. Two searches of one world must agree on them.
    pub(crate) fn outcomes(&self) -> BTreeSet<String> {
        let who = |state: &State| {
            let facts = [0, 1, 2].map(|n| &self.locals[n][state[n] as usize].facts);
            let slots: Vec<String> = (1..=self.world.slots).map(|slot| self.votes.who(Slot(slot), facts)).collect();
            slots.join("; ")
        };
        self.states.iter().map(who).collect()
    }

    /// All possible next steps: the index of the node, the step, and its result.
    fn steps(&mut self, state: State, steps: &mut Vec<(usize, Step, Next)>) {
        steps.clear();
        let crashes: u8 = (0..3).map(|n| self.node(n, state[n]).crashes).sum();
        let may_crash = crashes < self.world.crashes_all;
        for n in 0..3 {
            for (step, next) in self.own_steps(n, state[n]) {
                if *step != Step::Crash || may_crash {
                    steps.push((n, *step, *next));
                }
            }
            let node = self.node(n, state[n]);
            if node.is_turn_full(&self.world) || self.world.is_bystander(node.id) {
                continue;
            }
            for sender in (0..3).filter(|sender| *sender != n) {
                let peer = self.node(sender, state[sender]);
                if let Some(step) = peer.announced.map(|first| Step::Announced(peer.id, first)) {
                    steps.push((n, step, self.announce(n, state[n], step)));
                }
                for i in 0..self.locals[sender][state[sender] as usize].sent_to[n].len() {
                    let number = self.locals[sender][state[sender] as usize].sent_to[n][i];
                    steps.push((n, Step::Deliver(number), self.deliver(n, state[n], number)));
                }
            }
        }
    }

    /// Visits the state after a step of node `n`. Returns its violation, if any.
    fn follow(&mut self, at: usize, n: usize, next: Next) -> Option<Broken> {
        let mut state = self.states[at];
        match next {
            Next::Unknown => unreachable!("a step is tried before it is followed"),
            Next::Broken(number) => return Some(self.broken[number as usize].clone()),
            Next::To(to) if to == state[n] => return None,
            Next::To(to) => state[n] = to,
        }
        let state = self.clean(state);
        if !self.visit(state, at) {
            return None;
        }
        let facts = [0, 1, 2].map(|n| &self.locals[n][state[n] as usize].facts);
        let broken = self.votes.check(facts, &self.world, &mut self.coverage);
        broken.into_iter().find(|broken| self.watched.contains(&broken.check))
    }

    /// False if the state was known.
    fn visit(&mut self, state: State, parent: usize) -> bool {
        let is_new = self.table.insert(state, &self.states);
        if is_new {
            self.states.push(state);
            self.parents.push(parent as u32);
        }
        is_new
    }

    /// The states on the path to the one of index `at`.
    fn path(&self, mut at: usize) -> Vec<State> {
        let mut path = vec![self.states[at]];
        while at != 0 {
            at = self.parents[at] as usize;
            path.push(self.states[at]);
        }
        path.reverse();
        path
    }

    /// The step that leads from one state to the next of a path.
    pub(crate) fn step_between(&mut self, before: State, after: State) -> (usize, Step) {
        let mut steps = Vec::new();
        self.steps(before, &mut steps);
        let step = steps.into_iter().find(|(n, _, next)| {
            let Next::To(to) = next else { return false };
            let mut state = before;
            state[*n] = *to;
            *to != before[*n] && self.clean(state) == after
        });
        let (n, step, _) = step.expect("two states that follow each other are one step apart");
        (n, step)
    }

    /// The steps of node `n` without a message, with their results.
    fn own_steps(&mut self, n: usize, at: u32) -> &[(Step, Next)] {
        if self.locals[n][at as usize].own.is_none() {
            let steps = self.node(n, at).own_steps(&self.world).into_iter();
            let own = steps.map(|step| (step, self.take(n, at, step))).collect();
            self.locals[n][at as usize].own = Some(own);
        }
        self.locals[n][at as usize].own.as_deref().expect("it was just put there")
    }

    fn announce(&mut self, n: usize, at: u32, step: Step) -> Next {
        let mut tried = self.locals[n][at as usize].announced.iter();
        if let Some((_, next)) = tried.find(|(tried, _)| *tried == step) {
            return *next;
        }
        let next = self.take(n, at, step);
        self.locals[n][at as usize].announced.push((step, next));
        next
    }

    fn deliver(&mut self, n: usize, at: u32, number: u16) -> Next {
        let known = self.locals[n][at as usize].delivered.get(usize::from(number));
        if let Some(next @ (Next::To(_) | Next::Broken(_))) = known {
            return *next;
        }
        let next = self.take(n, at, Step::Deliver(number));
        let delivered = &mut self.locals[n][at as usize].delivered;
        if delivered.len() <= usize::from(number) {
            delivered.resize(usize::from(number) + 1, Next::Unknown);
        }
        delivered[usize::from(number)] = next;
        next
    }

    /// Runs one step of one node through the replica's own code.
    fn take(&mut self, n: usize, at: u32, step: Step) -> Next {
        let before = &self.locals[n][at as usize].node;
        let envelope = match step {
            Step::Deliver(number) => Some(&self.envelopes[usize::from(number)]),
            _ => None,
        };
        let mut node = before.clone();
        let said = match catch_unwind(AssertUnwindSafe(|| node.take(&self.world, step, envelope))) {
            Ok(said) => said,
            // A node that panicked takes no more steps, even if this check is not watched.
            Err(panic) => {
                return self.break_with(vec![Broken::assertion(&*panic)]).unwrap_or(Next::To(at));
            }
        };
        coverage::observe(before, step, envelope.map(|envelope| &envelope.message), &node, &said, &mut self.coverage);
        for envelope in said.into_iter().filter(|envelope| !self.world.loses(envelope.to, &envelope.message)) {
            let number = number(&mut self.envelopes, envelope);
            node.sent.insert(number);
        }
        let sent = node.sent.iter().map(|number| &self.envelopes[usize::from(*number)]);
        let broken = check_node(&node, sent);
        self.break_with(broken).unwrap_or_else(|| Next::To(self.intern(node)))
    }

    /// The first violation of a watched check.
    fn break_with(&mut self, broken: Vec<Broken>) -> Option<Next> {
        let watched = broken.into_iter().find(|broken| self.watched.contains(&broken.check))?;
        self.broken.push(watched);
        Some(Next::Broken(self.broken.len() as u32 - 1))
    }

    /// The number of a state of a node.
    fn intern(&mut self, node: Node) -> u32 {
        let n = node.index();
        let next = self.locals[n].len() as u32;
        let number = *self.by_print[n].entry(node.print()).or_insert(next);
        if number == next {
            let mut sent_to = [Vec::new(), Vec::new(), Vec::new()];
            for number in &node.sent {
                let to = self.envelopes[usize::from(*number)].to;
                sent_to[usize::from(to.0) - 1].push(*number);
            }
            self.locals[n].push(Local {
                facts: self.votes.facts(&node),
                receiver: self::number(&mut self.receivers, Receiver::of(&node, &self.world)),
                sent_to,
                own: None,
                announced: Vec::new(),
                delivered: Vec::new(),
                cleaned: Vec::new(),
                node,
            });
        }
        number
    }

    /// Removes from a state the messages that have no effect.
    fn clean(&mut self, mut state: State) -> State {
        if !self.world.forgets {
            return state;
        }
        let receivers = [0, 1, 2].map(|n| self.locals[n][state[n] as usize].receiver);
        for (sender, local) in state.iter_mut().enumerate() {
            for receiver in (0..3).filter(|receiver| *receiver != sender).map(|receiver| receivers[receiver]) {
                *local = self.clean_for(sender, *local, receiver);
            }
        }
        state
    }

    fn clean_for(&mut self, sender: usize, at: u32, receiver: u16) -> u32 {
        let local = &self.locals[sender][at as usize];
        if let Some((_, to)) = local.cleaned.iter().find(|(known, _)| *known == receiver) {
            return *to;
        }
        let listener = &self.receivers[usize::from(receiver)];
        let mut node = local.node.clone();
        node.sent.retain(|number| {
            let Envelope { to, message, .. } = &self.envelopes[usize::from(*number)];
            *to != listener.id || !listener.ignores(message)
        });
        let is_clean = node.sent.len() == local.node.sent.len();
        let to = if is_clean { at } else { self.intern(node) };
        self.locals[sender][at as usize].cleaned.push((receiver, to));
        to
    }

    /// n1 leads at its first ballot, with the promises of all nodes.
    fn first_leads(&mut self) -> State {
        let mut state = [0; 3];
        self.take_first(&mut state, 0, Step::Campaign);
        for (to, from) in [(1, 0), (2, 0), (0, 1), (0, 2)] {
            for number in self.locals[from][state[from] as usize].sent_to[to].clone() {
                self.take_first(&mut state, to, Step::Deliver(number));
            }
        }
        self.clean(state)
    }

    /// One step before the search begins, and its sync.
    fn take_first(&mut self, state: &mut State, n: usize, step: Step) {
        for step in [step, Step::Sync] {
            match self.take(n, state[n], step) {
                Next::To(to) => state[n] = to,
                Next::Unknown | Next::Broken(_) => unreachable!("the beginning breaks no rule"),
            }
        }
    }
}

/// The index of `item` in `list`. A new item is appended.
fn number<T: PartialEq>(list: &mut Vec<T>, item: T) -> u16 {
    let known = list.iter().position(|known| *known == item);
    let number = known.unwrap_or_else(|| {
        list.push(item);
        list.len() - 1
    });
    u16::try_from(number).expect("a small world has few messages")
}
