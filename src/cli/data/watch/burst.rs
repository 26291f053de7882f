//! Several changes for which the command runs once: `--debounce`.

use super::backlog::{Backlog, Received};
use std::time::Duration;
use synod_client::blocking::Error;
use synod_platform::boottime;
use synod_proto::kv::{KeyChange, WriteSpan};

/// A burst ends after this number of quiet times at the latest, or steady changes would keep the command from running.
const QUIET_TIMES_MAX: u32 = 10;

/// Consecutive changes, of which only the last is kept.
pub(super) struct Burst {
    pub(super) last: KeyChange,
    /// The write that has made `last`.
    pub(super) write: WriteSpan,
    pub(super) count: u64,
    pub(super) first_revision: u64,
}

impl Burst {
    pub(super) fn of((change, write): Received) -> Burst {
        Burst { first_revision: change.revision, last: change, write, count: 1 }
    }

    pub(super) fn add(&mut self, (change, write): Received) {
        self.last = change;
        self.write = write;
        self.count += 1;
    }

    /// Adds changes until there was none for the time `quiet`. `wait` is the longest time between two calls of `is_stopped`.
    ///
    /// # Errors
    /// The watch has ended after the changes that were added.
    pub(super) fn gather(
        &mut self,
        backlog: &Backlog,
        quiet: Duration,
        wait: Duration,
        is_stopped: impl Fn() -> bool,
    ) -> Result<(), Error> {
        let latest = boottime().saturating_add(quiet.saturating_mul(QUIET_TIMES_MAX));
        let mut until = boottime().saturating_add(quiet);
        while boottime() < latest && !is_stopped() {
            // After a pause of this process, changes that came in time are still waiting.
            let left = until.saturating_sub(boottime());
            match backlog.next(left.min(wait)) {
                Some(change) => self.add(change?),
                None if left <= wait => break,
                None => continue,
            }
            until = latest.min(boottime().saturating_add(quiet));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn steady_changes_do_not_prolong_a_burst_forever() {
        let change = |revision| (KeyChange { revision, key: "k".into(), value: None }, WriteSpan::single(revision));
        let mut revisions = 2..;
        let backlog = Backlog::of(move |_| {
            thread::sleep(Duration::from_millis(1));
            Ok(revisions.next().map(change))
        });
        let backlog = backlog.unwrap();
        let mut burst = Burst::of(change(1));
        let quiet = Duration::from_millis(20);
        let begun = boottime();
        let is_late = || boottime() - begun > Duration::from_secs(120);
        burst.gather(&backlog, quiet, quiet, is_late).unwrap();
        assert!(!is_late());
        assert_eq!((burst.first_revision, burst.count), (1, burst.last.revision));
    }
}
