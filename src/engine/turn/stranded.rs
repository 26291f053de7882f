//! What follows when the files fail for good. Invariant:
//! * `exit-keeps-data`: A failure of the files ends the process only if a start can read back what it has stored.
//!   Otherwise its memory may be the last copy, and the node is *stranded*: it changes no file again and never votes or
//!   leads, but it serves stale reads and backups. It ends as soon as a start could read its files, so that its service
//!   manager restarts it.
//!
//! To the machine, a stranded node's disk is one that hangs: no sync ends, so no claim about it leaves.
//!
//! A node whose state does not match its own digest exits instead, because its memory is not worth keeping.

use super::Turn;
use super::file_work::PRESENCE_EVERY;
use crate::env::Environment;
use crate::fatal::Fatal;
use crate::storage::{Files, StorageError};

/// A failing disk may take long to answer. After each look at it, a stranded node serves for this many times as long.
const REST_PER_LOOK: u32 = 10;

impl<F: Files> Turn<F> {
    /// The failure of the files that has stranded this node. Its turns go on, and [`Turn::finish`] returns the failure.
    pub fn stranded_by(&self) -> Option<&Fatal> {
        self.stranded_by.as_ref()
    }

    /// Does work that uses files, unless the node is stranded.
    pub(super) fn with_files<E: Environment<F::File>>(
        &mut self,
        env: &mut E,
        work: impl FnOnce(&mut Self, &mut E) -> Result<(), Fatal>,
    ) -> Result<(), Fatal> {
        if self.stranded_by.is_some() {
            return Ok(());
        }
        match work(self, env) {
            Err(Fatal::Storage(error)) if !self.could_start_after(&error) => self.strand(error, env),
            result => result,
        }
    }

    /// Ends a stranded node whose files are back, unless it is serving a backup.
    pub(super) fn end_if_files_are_back(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let now = self.ended;
        let Some(Fatal::Storage(error)) = &self.stranded_by else { return Ok(()) };
        if now < self.presence_at {
            return Ok(());
        }

        let is_back = self.snapshots.serves_from_memory_at(now).is_none() && self.could_start_after(error);
        let ended = env.now();
        // A failing disk may take long to answer, so the pause until the next look grows with the time that this one
        // took.
        self.presence_at = ended + PRESENCE_EVERY + ended.since(now) * REST_PER_LOOK;
        if !is_back {
            return Ok(());
        }

        let Some(fatal) = self.stranded_by.take() else { return Ok(()) };
        log::warn!("the files of this node are back, so it exits: it votes again after a restart");
        Err(fatal)
    }

    fn could_start_after(&self, error: &StorageError) -> bool {
        let is_damaged =
            matches!(error, StorageError::Damage(_)) || !self.damage.is_empty() || self.snapshots.is_repairing();
        !is_damaged && self.storage.could_start(&self.snapshots.kept_slots()) && !self.scrub.still_fails(&self.storage)
    }

    /// Strands this node after `error`: it stops voting and changes no file again, but keeps its memory for a backup.
    fn strand(&mut self, error: StorageError, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let cause = match &error {
            StorageError::Damage(damage) => damage.to_string(),
            other => other.to_string(),
        };
        let reason = format!(
            "its files cannot be used ({cause}). It exits for a restart if they come back intact. Until then its memory \
             may be the last copy of the data: unless the other nodes serve, run `synod backup` before you stop it \
             (docs/troubleshooting.md, \"Damage\")"
        );
        log::error!("this node no longer votes: {reason}");

        self.stranded_by = Some(Fatal::Storage(error));
        let now = env.now();
        let (snapshots, mut context) = self.snapshots_at(now);
        snapshots.strand(cause, &mut context);
        self.machine.strand(now, reason, &mut self.directives);
        self.carry_out(now, env)
    }
}
