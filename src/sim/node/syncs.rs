//! The syncs of a simulated log: how long they take, and the one that runs in the background.
//!
//! The end of a background sync is an event of its own. Until then the unit is in the page cache alone, turns go on, and a
//! power failure keeps any part of it.

use crate::report::Violation;
use fastrand::Rng;
use std::time::Duration;
use synod_engine::env::Synced;
use synod_engine::storage::File;
use synod_engine::storage::sim::{SimDisk, SimFile};
use synod_paxos::NodeId;
use synod_paxos::time::Time;

/// Longest sync on the event loop. Longer stops of the loop are the fault `pause`.
const BLOCKING_MAX: Duration = Duration::from_secs(1);

/// The speed of a disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSpeed {
    /// Shortest and longest duration of a sync, microseconds.
    pub sync_us: (u64, u64),
    /// No sync ends before this time.
    pub hangs_until: Time,
}

/// The syncs of one process.
pub(crate) struct Syncs {
    pub speed: DiskSpeed,
    disk: SimDisk,
    running: Option<Running>,
}

struct Running {
    file: SimFile,
    began: Time,
    ends: Time,
    /// The calls that the disk had counted when the process last got control.
    calls: u64,
}

impl DiskSpeed {
    /// A local SSD.
    pub(crate) const FAST: DiskSpeed = DiskSpeed::between(50, 300);

    pub(crate) const fn between(least_us: u64, most_us: u64) -> DiskSpeed {
        DiskSpeed { sync_us: (least_us, most_us), hangs_until: Time::ZERO }
    }

    fn end_of_sync(self, now: Time, rng: &mut Rng) -> Time {
        now.max(self.hangs_until) + Duration::from_micros(rng.u64(self.sync_us.0..=self.sync_us.1))
    }
}

impl Syncs {
    pub(crate) fn new(disk: SimDisk) -> Syncs {
        Syncs { speed: DiskSpeed::FAST, disk, running: None }
    }

    /// Whether no crash can take back anything of the log.
    pub(crate) fn is_log_synced(&self) -> bool {
        self.disk.is_synced(".log")
    }

    /// A sync on the event loop, which advances `now`.
    pub(crate) fn run(&self, mut file: SimFile, now: &mut Time, rng: &mut Rng) -> Synced<SimFile> {
        let took = self.speed.end_of_sync(*now, rng).since(*now).min(BLOCKING_MAX);
        *now = *now + took;
        file.sync()?;
        Ok((file, took))
    }

    pub(crate) fn begin(&mut self, file: SimFile, now: Time, rng: &mut Rng) {
        self.running =
            Some(Running { file, began: now, ends: self.speed.end_of_sync(now, rng), calls: self.disk.calls() });
    }

    /// When the background sync ends.
    pub(crate) fn ends_at(&self) -> Option<Time> {
        self.running.as_ref().map(|running| running.ends)
    }

    /// The result of the background sync, if it has ended by `now`.
    pub(crate) fn end(&mut self, now: Time) -> Option<Synced<SimFile>> {
        let Running { mut file, began, ends, .. } = self.running.take_if(|running| running.ends <= now)?;
        match file.sync() {
            Ok(()) => Some(Ok((file, ends.since(began)))),
            Err(error) => Some(Err(error)),
        }
    }

    /// A turn begins. Earlier calls were those of the simulator.
    pub(crate) fn begin_turn(&mut self) {
        if let Some(running) = &mut self.running {
            running.calls = self.disk.calls();
        }
    }

    /// Checks that this turn has not touched the disk during the background sync.
    pub(crate) fn check_untouched(&self, node: NodeId) -> Result<(), Violation> {
        if self.running.as_ref().is_none_or(|running| running.calls == self.disk.calls()) {
            return Ok(());
        }
        Err(Violation { rule: "files-between-syncs", text: format!("{node} uses its disk while a sync runs") })
    }
}
