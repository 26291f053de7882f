//! What follows when the files fail for good. Invariant:
//! * `exit-keeps-data`: A failure of the files ends the process only if a start can read back what it has stored.
//!   Otherwise its memory may be the last copy, and the node is *stranded*: it touches no file again and never votes or
//!   leads, but it serves stale reads and backups until it is told to end.
//!
//! To the machine, a stranded node's disk is one that hangs: no sync ends, so no claim about it leaves.

use super::Turn;
use crate::env::Environment;
use crate::fatal::Fatal;
use crate::storage::{Files, StorageError};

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

    fn could_start_after(&self, error: &StorageError) -> bool {
        let is_damaged = matches!(error, StorageError::Damage(_)) || !self.damage.is_empty() || self.needs_repair();
        !is_damaged && self.storage.could_start(&self.snapshots.kept_slots())
    }

    fn strand(&mut self, error: StorageError, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let cause = match &error {
            StorageError::Damage(damage) => damage.to_string(),
            other => other.to_string(),
        };
        let reason = format!(
            "its files are incomplete and cannot be written again ({cause}). Its memory may be the last copy of the \
             data: unless the other nodes serve, run `synod backup` before you stop it (docs/troubleshooting.md, \
             \"Damage\")"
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
