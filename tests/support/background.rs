//! Clients that work while a test does something to their cluster.

use super::TestCluster;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::{self, JoinHandle};

/// A thread that repeats a step until this is finished or dropped.
pub struct Background {
    /// The steps that have made progress. The thread ends once it has the only reference.
    steps: Arc<AtomicU64>,
    thread: JoinHandle<u64>,
}

impl Background {
    /// `step` returns whether it has made progress.
    pub fn start(mut step: impl FnMut() -> bool + Send + 'static) -> Background {
        let steps = Arc::<AtomicU64>::default();
        let own = steps.clone();
        let thread = thread::spawn(move || {
            while Arc::strong_count(&own) > 1 {
                own.fetch_add(step().into(), Ordering::Relaxed);
            }
            own.load(Ordering::Relaxed)
        });
        Background { steps, thread }
    }

    /// Waits until `more` further steps have made progress.
    #[track_caller]
    pub fn wait_for_more(&self, cluster: &mut TestCluster, more: u64) {
        let goal = self.steps.load(Ordering::Relaxed) + more;
        cluster.wait_for("the client goes on", |_| {
            assert!(!self.thread.is_finished(), "the client has failed");
            self.steps.load(Ordering::Relaxed) >= goal
        });
    }

    /// Ends it after its present step. Returns the number of steps that have made progress.
    pub fn finish(self) -> u64 {
        drop(self.steps);
        self.thread.join().expect("the client ends well")
    }
}
