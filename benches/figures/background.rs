//! Clients that run in the background while a table does something else to the cluster.

use crate::figure::{Latencies, millis};
use crate::now;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use synod::client::{Completion, End, Pool};
use synod::kv::Op;
use synod::paxos::time::Time;
use synod::wire::RequestOp;

/// Time limit for the last write of a load.
const OUTAGE_MAX: Duration = Duration::from_secs(15);

/// Tells the background when the work is over.
pub(crate) struct Work(AtomicBool);

impl Work {
    pub(crate) fn lasts(&self) -> bool {
        !self.0.load(Ordering::Relaxed)
    }
}

/// Runs `background` in a thread of its own during `work`, and returns both results.
pub(crate) fn beside<B: Send, W>(background: impl FnOnce(&Work) -> B + Send, work: impl FnOnce() -> W) -> (B, W) {
    let state = Work(AtomicBool::new(false));
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| background(&state));
        let worked = catch_unwind(AssertUnwindSafe(work));
        state.0.store(true, Ordering::Relaxed);
        let worked = worked.unwrap_or_else(|panic| resume_unwind(panic));
        (thread.join().expect("the background client succeeds"), worked)
    })
}

/// Spreads requests over the clients, and waits until each has its first answer.
pub(crate) fn answer_all(pool: &mut Pool, requests: impl ExactSizeIterator<Item = RequestOp>, timeout: Duration) {
    let count = requests.len();
    let mut completions = Vec::<Completion>::new();
    for (number, request) in requests.enumerate() {
        pool.submit(pool.now(), number % pool.clients(), number as u64, request, timeout);
    }
    while completions.len() < count {
        pool.turn(None, &mut completions).expect("the poll works");
    }
    for Completion { end, .. } in &completions {
        assert!(matches!(end, End::Done(_)), "{end}");
    }
}

/// The history of a write load that tolerates failures.
#[derive(Default)]
pub(crate) struct Writes {
    /// Start and end of each acknowledged write, in the order of their ends.
    done: Vec<(Instant, Instant)>,
    /// Writes that were not done, or whose outcome is unknown.
    pub(crate) failed: u32,
}

impl Writes {
    /// The prefix of the keys.
    pub(crate) const PREFIX: &str = "k";

    /// Has each client of the pool put random keys, one at a time, while the work lasts. It goes on until a write
    /// that began after the work is acknowledged, so that every outage has an end.
    pub(crate) fn run(mut pool: Pool, keys: usize, value_bytes: usize, work: &Work) -> Writes {
        let origin = now() - Duration::from_nanos(pool.now().0);
        let instant = |time: Time| origin + Duration::from_nanos(time.0);
        let mut writes = Writes::default();
        let mut completions = Vec::new();
        let mut idle: Vec<usize> = (0..pool.clients()).collect();
        let mut worked = now();
        while work.lasts() || writes.done.last().is_none_or(|(begun, _)| *begun < worked) {
            worked = if work.lasts() { now() } else { worked };
            assert!(worked.elapsed() < OUTAGE_MAX, "no write is acknowledged");
            for client in idle.drain(..) {
                let key = format!("{}{:015}", Writes::PREFIX, fastrand::usize(..keys)).into();
                let op = Op::Put { key, value: vec![b'v'; value_bytes].into(), if_absent: false, want_previous: false };
                // The token is the time of the start.
                let at = pool.now();
                pool.submit(at, client, at.0, RequestOp::Write(op), Duration::from_secs(5));
            }
            pool.turn(Some(pool.now() + Duration::from_millis(50)), &mut completions).expect("the poll works");
            for completion in completions.drain(..) {
                match completion.end {
                    End::Done(_) => writes.done.push((instant(Time(completion.token)), instant(completion.ended))),
                    End::NotDone(_) | End::Unknown(_) => writes.failed += 1,
                }
                idle.push(completion.client);
            }
        }
        pool.close(Duration::from_secs(1), &mut completions).expect("the poll works");
        writes
    }

    fn ended(&self, from: Instant, to: Instant) -> impl Iterator<Item = &(Instant, Instant)> {
        self.done.iter().filter(move |(_, ended)| (from..to).contains(ended))
    }

    /// Latencies of the writes that ended within a window.
    pub(crate) fn latencies(&self, from: Instant, to: Instant) -> Latencies {
        self.ended(from, to).map(|(begun, ended)| *ended - *begun).collect()
    }

    /// The longest time within a window without an acknowledged write.
    pub(crate) fn silence_ms(&self, from: Instant, to: Instant) -> f64 {
        let ends = self.ended(from, to).map(|(_, ended)| *ended);
        let moments: Vec<Instant> = std::iter::once(from).chain(ends).chain([to]).collect();
        moments.windows(2).map(|pair| millis(pair[1] - pair[0])).fold(0.0, f64::max)
    }

    /// The first end of a write that began after `moment`.
    pub(crate) fn first_end_after(&self, moment: Instant) -> Instant {
        self.done.iter().find(|(begun, _)| *begun >= moment).expect("a write was acknowledged").1
    }
}
