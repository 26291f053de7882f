//! An undo often runs beside a node: in its container, and on its volume. These checks refuse before that node is in danger.

use super::write::Write;
use crate::cli::collection_writes::space::Fit;
use crate::cli::collection_writes::usage::overheads_of;
use crate::cli::{CliError, CliResult};
use std::cell::Cell;
use std::io;
use std::path::Path;
use std::time::Duration;
use synod_client::status::StatusView;
use synod_engine::storage::{Disk, Files};
use synod_platform::{MemoryGauge, MemoryLimits, boottime, free_memory};
use synod_proto::units::round_size;

/// Time between two looks at the memory. The process takes at most about 10 MB meanwhile.
const CHECK_EVERY: Duration = Duration::from_millis(10);
/// This fraction of the memory limit stays free, within [`RESERVE_BYTES`].
const LIMIT_PER_RESERVE: u64 = 8;
const RESERVE_BYTES: [u64; 2] = [32 << 20, 256 << 20];
/// A process that has grown less than this is never refused. It needs no more than any other command.
const GROWTH_BYTES_MIN: u64 = 16 << 20;
/// A node writes the restored keys into its log, and then into a snapshot.
const NODE_COPIES: u64 = 2;

/// Watches the memory that this process leaves to others.
pub(super) struct Memory {
    gauge: Option<MemoryGauge>,
    limits: MemoryLimits,
    resident_at_start: u64,
    checked_at: Cell<Duration>,
}

impl Memory {
    pub(super) fn new() -> Memory {
        let gauge = MemoryGauge::open();
        let resident_at_start = gauge.as_ref().and_then(MemoryGauge::read).map_or(0, |used| used.resident);
        Memory { gauge, limits: MemoryLimits::read(), resident_at_start, checked_at: Cell::new(boottime()) }
    }

    /// Fails if this process must take no more memory. It is cheap enough to call for each key.
    pub(super) fn check(&self) -> io::Result<()> {
        let now = boottime();
        if now < self.checked_at.get() + CHECK_EVERY {
            return Ok(());
        }
        self.checked_at.set(now);

        let Some(used) = self.gauge.as_ref().and_then(MemoryGauge::read) else { return Ok(()) };
        if used.resident < self.resident_at_start + used.resident_files + GROWTH_BYTES_MIN {
            return Ok(());
        }

        let MemoryLimits { resident, data, mapped } = self.limits;
        let own = [(data, used.data), (mapped, used.mapped)];
        let own = own.into_iter().filter_map(|(limit, used)| Some((limit?, limit?.saturating_sub(used))));
        for (limit, free) in own.chain(resident.zip(free_memory())) {
            if free < (limit / LIMIT_PER_RESERVE).clamp(RESERVE_BYTES[0], RESERVE_BYTES[1]) {
                let [taken, free, limit] = [used.resident, free, limit].map(round_size);
                let words = format!(
                    "this undo has taken {taken} of memory, and only {free} of {limit} are left here; run it in a \
                     container of its own, or on a larger machine with a copy of the files"
                );
                return Err(io::Error::new(io::ErrorKind::OutOfMemory, words));
            }
        }
        Ok(())
    }
}

/// Checks that `folder` has space for a file of `bytes`, and also for what a node on the same disk needs to take them back.
pub(super) fn check_disk(folder: &Path, bytes: u64, status: &StatusView) -> io::Result<()> {
    let of_node = NODE_COPIES * bytes + status.disk_reserve_bytes.unwrap_or(0) + status.disk_withheld_bytes;
    let free = Disk::read_only(folder).free_bytes()?;
    if free >= bytes + of_node {
        return Ok(());
    }

    let [bytes, of_node, free] = [bytes, of_node, free].map(round_size);
    Err(io::Error::other(format!("it has {free} free, the file takes {bytes}, and a node there would need {of_node}")))
}

/// Checks that the quota has space for the keys that `writes` create.
pub(super) fn check_quota(writes: &[Write], status: &StatusView) -> CliResult<()> {
    let created = writes.iter().filter(|write| write.version == 0);
    let bytes = created.map(|write| write.usage(overheads_of(status))).sum();
    match Fit::of(status, 0, bytes) {
        Fit::Exceeds(quota) if status.evict.is_empty() && bytes > 0 => {
            let [bytes, quota] = [bytes, quota].map(round_size);
            Err(CliError::not_done(format!(
                "nothing was changed, because the old keys need {bytes}, which the quota of {quota} does not have free; \
                 delete keys, raise --quota, or restore fewer with --prefix"
            )))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_saved_file_leaves_a_node_its_reserve() {
        let folder = tempfile::tempdir().unwrap();
        let free = Disk::read_only(folder.path()).free_bytes().unwrap();
        let mut status = StatusView::default();
        assert!(check_disk(folder.path(), free / 8, &status).is_ok());
        assert!(check_disk(folder.path(), free / 2, &status).is_err());

        status.disk_reserve_bytes = Some(free);
        assert!(check_disk(folder.path(), free / 8, &status).is_err());
    }
}
