//! The search for harm that safeguards do to a healthy cluster. Invariant:
//! * `safeguards-do-no-harm`: Under ordinary conditions, the adaptive rules depose no leader, cost no lock, fail no more
//!   requests, and do not make a failover much longer. Those rules are the complaints, the growing election timeout and the
//!   forward window.
//!
//! A seed runs with these rules and without them. Once a rule has acted, the two runs also differ by chance. So a seed
//! that looks worse is repeated with other message delays, and the sums are compared.
//!
//! `docs/guarantees.md` states one limit: data that needs half the election timeout or more on a link can depose a healthy leader.
//! Once such data has raised a timeout or jammed a connection, a run counts no leader that steps aside. Its failover waits until
//! the timeouts have shrunk again. Failed requests and lost locks still count.
//!
//! `shape`: what a seed draws. `run`: one run of it. `clients`: its requests.

mod clients;
mod run;
mod shape;

use crate::report::Violation;
use shape::Shape;
use std::ops::AddAssign;
use std::time::Duration;

/// A seed fails if its sums are still worse after this many pairs of runs. A rare event, such as a lost lock, needs many.
const PAIRS_MAX: u32 = 64;
/// The failed requests of a run may exceed those of its control by a quarter, and by this number.
const FAILURES_TOLERATED: u32 = 2;

/// What the clients of one or more runs have seen.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Experience {
    /// The number of runs.
    pub runs: u32,
    /// The requests that succeeded.
    pub done: u32,
    /// The requests that got an error, or lost their connection.
    pub failed: u32,
    /// The locks that their holders could not renew in time.
    pub lost_locks: u32,
    /// The healthy leaders that stepped aside as sick.
    pub deposed: u32,
    /// The time until the successor of a silent leader served.
    pub failover: Duration,
}

/// Runs one seed, and returns what the clients have seen with the safeguards. A violation of safety panics, as in every
/// [`Scenario`](crate::Scenario).
pub fn run(seed: u64) -> Result<Experience, Violation> {
    let shape = Shape::of(seed);
    let mut guarded = Experience::default();
    let mut control = Experience::default();

    loop {
        guarded += run::run(&shape, guarded.runs, true);
        control += run::run(&shape, control.runs, false);
        let Some(harm) = guarded.harm(&control, shape.election_timeout) else { return Ok(guarded) };
        if guarded.deposed > 0 || guarded.runs == PAIRS_MAX {
            let text = format!("{harm}\nwith safeguards: {guarded:?}\nwithout them: {control:?}\n{shape}");
            return Err(Violation { rule: "safeguards-do-no-harm", text });
        }
    }
}

impl Experience {
    /// How these runs were noticeably worse than as many runs without safeguards.
    fn harm(&self, control: &Experience, election_timeout: Duration) -> Option<&'static str> {
        if self.deposed > 0 {
            Some("a healthy leader is deposed")
        } else if self.lost_locks > control.lost_locks {
            Some("a lock is lost")
        } else if self.failed > control.failed + control.failed / 4 + FAILURES_TOLERATED * self.runs {
            Some("more requests fail")
        } else if self.failover > control.failover * 3 / 2 + election_timeout * self.runs {
            Some("a failover takes much longer")
        } else {
            None
        }
    }
}

impl AddAssign for Experience {
    fn add_assign(&mut self, other: Experience) {
        self.runs += other.runs;
        self.done += other.done;
        self.failed += other.failed;
        self.lost_locks += other.lost_locks;
        self.deposed += other.deposed;
        self.failover += other.failover;
    }
}
