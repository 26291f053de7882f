//! Reduces a failing run: fewer nodes, clients, faults and operations, while it still breaks the same rule.
//!
//! The method is simple: leave something out, run again, and keep what still fails. Lists (faults of the plan,
//! operations) are cut into halves, then into smaller parts, as in delta debugging (Zeller and Hildebrandt,
//! "Simplifying and Isolating Failure-Inducing Input", 2002). It works because the rest of the run draws the same
//! random numbers as before (`prng`). Invariants:
//! * *Same rule.* The smallest run breaks the rule that the first one broke.
//! * *Deterministic.* The same options and budget give the same smallest run. The budget counts runs and events, not
//!   time.
//!
//! Not here: how a run is shown (`transcript`, `mermaid`).

use super::clients::redis_clients;
use super::faults::plan::{Action, Plan};
use super::faults::{Fault, FaultSet};
use super::options::{OpId, Options};
use super::report::narrate;
use super::report::transcript::{RunSummary, Transcript};
use super::report::{Report, Violation};
use super::{PANIC, attempt, prng::Prng};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::units::counted;

/// Limits of the search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// Number of runs.
    pub runs: u32,
    /// Events of all runs together. The run that exceeds the limit is completed.
    pub events: u64,
    /// Smallest cluster to try: a cluster of one explains little.
    pub nodes_min: usize,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget { runs: 1_000, events: 30_000_000, nodes_min: 1 }
    }
}

/// The smallest failing run.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the names say it")]
pub struct SmallestRun {
    /// Its options. [`Options::command`] repeats it.
    pub options: Options,
    pub violation: Violation,
    /// Its complete transcript.
    pub transcript: Transcript,
    /// Size of its cluster.
    pub nodes: usize,
    /// Number of runs that were needed to find it.
    pub runs: u32,
}

/// Reduces a failing run. `progress` receives a line of text now and then. `None`: the run does not fail.
pub fn shrink(options: &Options, budget: Budget, progress: &mut dyn FnMut(&str)) -> Option<SmallestRun> {
    shrink_by(options, budget, progress, &mut attempt)
}

/// [`shrink`], with another function that runs the options.
pub fn shrink_by(
    options: &Options,
    budget: Budget,
    progress: &mut dyn FnMut(&str),
    runner: &mut Runner<'_>,
) -> Option<SmallestRun> {
    let transcript = Transcript::default();
    let violation = runner(options, &transcript).err()?;

    let mut search = Search {
        best: options.clone(),
        first: violation,
        summary: transcript.summary(),
        left: budget,
        runs: 1,
        reported: String::new(),
        runner,
        progress,
    };
    search.run();

    let Search { best, runs, runner, .. } = search;
    let transcript = Transcript::whole();
    let violation = runner(&best, &transcript).err()?;
    Some(SmallestRun { nodes: best.size(), options: best, violation, transcript, runs: runs + 1 })
}

/// Attempts for a candidate that leaves out much, and for one that leaves out little.
const MANY: u32 = 12;
const FEW: u32 = 2;

/// Runs some options and reports whether they fail.
pub type Runner<'a> = dyn FnMut(&Options, &Transcript) -> Result<Report, Violation> + 'a;

struct Search<'a, 'b> {
    best: Options,
    /// The violation of the first run.
    first: Violation,
    /// What happened in the best run so far.
    summary: RunSummary,
    left: Budget,
    runs: u32,
    /// The last size that `progress` received.
    reported: String,
    runner: &'a mut Runner<'b>,
    progress: &'a mut dyn FnMut(&str),
}

impl Search<'_, '_> {
    fn run(&mut self) {
        self.name_all();
        loop {
            let before = self.best.clone();
            self.fewer_nodes();
            self.fewer_clients();
            self.fewer_kinds();
            self.fewer_faults();
            self.fewer_ops();
            self.shorter_fault_duration();
            if self.best == before || self.is_spent() {
                return;
            }
        }
    }

    fn is_spent(&self) -> bool {
        self.left.runs == 0 || self.left.events == 0
    }

    /// Runs `candidate`, and makes it the best run if it breaks the same rule. Leaving messages out changes how the
    /// remaining ones are delivered, which may hide the failure. So the candidate is tried up to `chances` times, each
    /// with another `luck`.
    fn takes(&mut self, candidate: &Options, chances: u32) -> bool {
        if *candidate == self.best {
            return false;
        }
        let luck = candidate.luck;
        (0..chances).any(|more| self.try_out(Options { luck: luck.wrapping_add(more), ..candidate.clone() }))
    }

    /// Runs `candidate` within the budget. If it fails in the same way, it becomes the best run. Returns whether it
    /// did.
    fn try_out(&mut self, candidate: Options) -> bool {
        if self.is_spent() {
            return false;
        }

        let transcript = Transcript::default();
        let ran = (self.runner)(&candidate, &transcript);
        let summary = transcript.summary();

        self.runs += 1;
        self.left.runs -= 1;
        self.left.events = self.left.events.saturating_sub(summary.events);

        let fails = ran.is_err_and(|violation| is_same_failure(&violation, &self.first));
        if fails {
            self.best = candidate;
            self.summary = summary;
        }
        fails
    }

    /// Reports the size of the best run if it has changed.
    fn report(&mut self) {
        let size = Size(&self.best, &self.summary).to_string();
        if size != self.reported {
            (self.progress)(&format!("run {}: {size}", self.runs));
            self.reported = size;
        }
    }

    /// Names the faults and operations that happened explicitly, so that they can be left out one by one.
    fn name_all(&mut self) {
        let named = Options { keep_faults: Some(self.summary.faults.iter().copied().collect()), ..self.best.clone() };
        self.takes(&named, 1);
        let named = Options { keep_ops: Some(self.summary.ops.iter().copied().collect()), ..self.best.clone() };
        self.takes(&named, 1);
        self.report();
    }

    fn fewer_nodes(&mut self) {
        let sizes = self.left.nodes_min..self.best.size();
        self.lowest(sizes, |options, nodes| options.nodes = Some(nodes));
    }

    /// Tries the run with fewer clients of each kind, and without each optional feature.
    fn fewer_clients(&mut self) {
        self.lowest(0..=2, |options, count| options.http_clients = Some(count));
        self.lowest(0..=2, |options, count| options.redis_clients = Some(count));
        let names = self.summary.ops.iter().map(|id| id.client as usize);
        let last = names.filter(|name| *name < redis_clients::FIRST_NAME).max();
        let clients = last.map_or(1, |last| last + 1);
        self.lowest(1..=clients, |options, count| options.clients = Some(count));
        self.lowest([1], |options, count| options.lanes = Some(count));
        self.lowest([0], |options, count| options.lockers = Some(count));

        if self.best.changes_members() {
            self.lowest([false], |options, is_on| options.members = Some(is_on));
        }
        if self.best.uses_join() {
            self.lowest([false], |options, is_on| options.join = Some(is_on));
        }
        if self.best.has_service_phase() {
            self.lowest([false], |options, is_on| options.service = Some(is_on));
        }
        if self.best.has_leases() {
            self.lowest([false], |options, is_on| options.leases = Some(is_on));
        }
        self.lowest([false], |options, is_on| options.users = Some(is_on));
        self.lowest(0..=1, |options, count| options.watchers = Some(count));
    }

    /// Takes the first of the ascending `values` with which the run still fails. It never passes the current value, or
    /// the search would alternate between two values until its budget is spent.
    fn lowest<T>(&mut self, values: impl IntoIterator<Item = T>, set: impl Fn(&mut Options, T)) {
        for value in values {
            let mut candidate = self.best.clone();
            set(&mut candidate, value);
            if candidate == self.best || self.takes(&candidate, MANY) {
                return self.report();
            }
        }
    }

    /// Leaves out whole kinds of faults.
    fn fewer_kinds(&mut self) {
        let plan = Plan::draw(&self.best, Prng::new(self.best.seed));
        let planned: Vec<Fault> =
            FaultSet::ALL.iter().filter(|kind| plan.kinds.has(*kind) && !self.best.mute.has(*kind)).collect();
        for kind in planned {
            let of_kind = |number: &u32| plan.faults[*number as usize].action == Action::Inject(kind);
            let is_struck = self.summary.faults.iter().any(of_kind);
            let is_network_wide =
                kind.is_network_wide() && self.summary.faults.iter().any(|number| is_network_wide(&plan, *number));
            if !is_struck && !is_network_wide {
                continue;
            }

            let candidate = Options { mute: self.best.mute.with(kind), ..self.best.clone() };
            self.takes(&candidate, FEW);
        }
        self.report();
    }

    fn fewer_faults(&mut self) {
        self.fewer(
            |summary| summary.faults.iter().copied().collect(),
            |options, left| Options { keep_faults: Some(left), ..options.clone() },
        );

        // A kind without a fault in the plan need not be muted.
        let plan = Plan::draw(&self.best, Prng::new(self.best.seed));
        let kept = self.best.keep_faults.clone().unwrap_or_default();
        if self.best.keep_faults.is_some() && !kept.iter().any(|number| is_network_wide(&plan, *number)) {
            let candidate = Options { mute: FaultSet::NONE, ..self.best.clone() };
            self.takes(&candidate, 1);
        }
        self.report();
    }

    fn fewer_ops(&mut self) {
        self.fewer(
            |summary| summary.ops.iter().copied().collect(),
            |options, left: BTreeSet<OpId>| Options { keep_ops: Some(left), ..options.clone() },
        );
        self.report();
    }

    /// Leaves out parts of a list. `there` extracts the list from a run, and `with` makes options with a shorter list.
    fn fewer<T: Copy + Ord>(
        &mut self,
        there: impl Fn(&RunSummary) -> BTreeSet<T>,
        with: impl Fn(&Options, BTreeSet<T>) -> Options,
    ) {
        if self.takes(&with(&self.best, BTreeSet::new()), MANY) {
            return;
        }

        // First list exactly the items that occur in the best run. Those that no longer occur need not be listed.
        let named = with(&self.best, there(&self.summary));
        self.takes(&named, 1);

        let mut part = there(&self.summary).len().div_ceil(2);
        while part > 0 && !self.is_spent() {
            let mut from = 0;
            let mut has_shrunk = false;
            loop {
                let items: Vec<T> = there(&self.summary).into_iter().collect();
                if from >= items.len() {
                    break;
                }

                let left = items[..from].iter().chain(items.iter().skip(from + part));
                let candidate = with(&self.best, left.copied().collect());
                // Leaving items out also changes how messages are delivered, so a candidate gets several tries. The
                // larger the part, the more likely it is that other deliveries bring the failure back.
                let chances = (MANY * part as u32).div_ceil(items.len() as u32).max(FEW);
                if self.takes(&candidate, chances) {
                    has_shrunk = true;
                } else {
                    from += part;
                }
            }
            // Single items are tried again and again, until none can be left out.
            if !has_shrunk || part > 1 {
                part /= 2;
            }
        }
    }

    /// Shortens the time in which faults are injected.
    fn shorter_fault_duration(&mut self) {
        if !self.summary.faults_ended {
            let until = self.summary.until.since(Time::ZERO);
            let whole = Duration::from_secs(until.as_secs() + 1);
            let candidate = Options { fault_duration: whole.min(self.best.fault_duration), ..self.best.clone() };
            self.takes(&candidate, 1);
            return;
        }

        for parts in [8, 4, 2] {
            let fault_duration = Duration::from_millis((self.best.fault_duration.as_millis() as u64).div_ceil(parts));
            let candidate = Options { fault_duration, ..self.best.clone() };
            if self.takes(&candidate, 1) {
                return self.report();
            }
        }
    }
}

/// Whether two runs break the same rule. A panic names its invariant before the first colon.
fn is_same_failure(one: &Violation, other: &Violation) -> bool {
    let named = |violation: &Violation| violation.text.split(':').next().map(str::to_string);
    one.rule == other.rule && (one.rule != PANIC || named(one) == named(other))
}

fn is_network_wide(plan: &Plan, number: u32) -> bool {
    match plan.faults.get(number as usize).map(|planned| planned.action) {
        Some(Action::Inject(kind)) => kind.is_network_wide(),
        _ => false,
    }
}

/// The size of a run, as text.
struct Size<'a>(&'a Options, &'a RunSummary);

impl fmt::Display for Size<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Size(options, summary) = self;
        let ops = summary.ops.iter().chain(&summary.last_ops);
        let clients: BTreeSet<u32> = ops.clone().map(|id| id.client).collect();
        write!(
            f,
            "{}, {}, {}, {}, {} events, {:.1} s simulated",
            counted(options.size() as u64, "node"),
            counted(clients.len() as u64, "client"),
            counted(summary.faults.len() as u64, "fault"),
            counted(ops.count() as u64, "operation"),
            summary.events,
            summary.until.since(Time::ZERO).as_secs_f64()
        )
    }
}

impl SmallestRun {
    /// Its size as text.
    pub fn size(&self) -> String {
        Size(&self.options, &self.transcript.summary()).to_string()
    }

    /// The smallest run as text: its events, one per line, and the reason for the broken rule.
    pub fn story(&self) -> String {
        let lines: Vec<String> = self.transcript.lines().iter().map(ToString::to_string).collect();
        format!("{}\n{}\nwhy it is wrong: {}", self.size(), lines.join("\n"), narrate::why(self.violation.rule))
    }
}

#[cfg(test)]
mod tests;
