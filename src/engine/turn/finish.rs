//! The clean end of a node: damaged files are repaired first, and nothing stays unsynced.

use super::Turn;
use crate::env::Environment;
use crate::fatal::Fatal;
use crate::storage::Files;
use std::time::Duration;

/// Longest time that a clean shutdown waits for the repair of damaged files. A process that is killed meanwhile loses
/// nothing.
const REPAIR_BEFORE_END: Duration = Duration::from_secs(30);
/// The same in turns, for environments whose clock does not advance.
const REPAIR_TURNS_MAX: u32 = 100_000;

impl<F: Files> Turn<F> {
    /// Completes the repair of damaged files, which needs this process's memory, and waits until all records so far
    /// are synced, unless the disk is full.
    ///
    /// # Errors
    /// [`Fatal`], as in a turn, and the failure that has stranded the node.
    pub fn finish(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        self.with_files(env, |turn, env| {
            turn.await_sync(env)?;
            turn.find_missing(env.now())?;
            turn.finish_repair(env)
        })?;
        if let Some(fatal) = self.stranded_by.take() {
            return Err(fatal);
        }

        let last = self.records.last();
        self.await_sync(env)?;
        while self.records.appended < last {
            self.sync(env)?;
            if self.records.retry_at().is_some() {
                break;
            }
        }
        self.pass_on_log_marks();
        self.storage.mark_end().map_err(Fatal::Storage)
    }

    fn await_sync(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        if self.syncing.is_some() && self.machine.replica().is_stalled(env.now()) {
            log::warn!("delaying shutdown until the disk finishes a sync; a second signal ends the process at once");
        }
        match self.end_sync(true, env)? {
            Some(synced) => self.step_now(synced, env),
            None => Ok(()),
        }
    }

    fn needs_repair(&self) -> bool {
        self.snapshots.is_repairing() || self.scrub.has_suspect()
    }

    /// Runs turns until no file that a start needs is damaged, the repair cannot continue, or it takes too long.
    fn finish_repair(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        if !self.needs_repair() {
            return Ok(());
        }

        log::info!("delaying shutdown until the repair finishes");
        let until = env.now() + REPAIR_BEFORE_END;
        for _ in 0..REPAIR_TURNS_MAX {
            self.run(env)?;
            if !self.needs_repair() || self.stranded_by.is_some() {
                return Ok(());
            }
            if self.snapshots.repair_waits_for().is_some() || env.now() >= until {
                break;
            }
        }

        if !self.snapshots.is_repairing() {
            log::error!("the disk still fails to read: check it before this node is started again");
            return Ok(());
        }
        let why = self.snapshots.repair_waits_for().unwrap_or("it takes too long");
        let files: Vec<&str> = self.snapshots.damage().findings().iter().map(|found| found.file.as_str()).collect();
        log::error!(
            "{} is damaged, and was not repaired before shutdown: {why}. Start this node only while a \
             majority of the others is up: it recovers from them. A node without peers needs `synod salvage` or \
             a backup (docs/troubleshooting.md, \"Damage\")",
            files.join(", ")
        );
        Ok(())
    }
}
