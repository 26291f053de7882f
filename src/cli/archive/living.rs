//! The part of an archive that leads to the present of a running cluster, from which `undo` reads old values.

use super::catalog::{Catalog, History};
use super::point::misdated;
use super::replay::{Halt, Visitor, begin_loading, play};
use crate::{CliError, CliResult, Exit};
use std::fs::File;
use synod_client::ClusterId;
use synod_command::console::ProgressLine;
use synod_engine::archive::{Link, may_stop_too_early};
use synod_engine::salvage::{Replay, Target};
use synod_engine::storage::OpenError;
use synod_engine::storage::snapshot::Loading;

impl Catalog {
    /// The history of `cluster` that has `target`, or else its first one. Fails if the cluster has lost a part of it.
    pub(crate) fn living_history(&self, cluster: Option<ClusterId>, target: Target) -> CliResult<&History> {
        let is_own = |history: &&History| cluster.is_none_or(|cluster| cluster.get() == history.name.cluster_id);
        let own = Vec::from_iter(self.histories.iter().filter(is_own));
        if own.is_empty() {
            return Err(CliError::new(Exit::Protocol, "the archive does not belong to this cluster"));
        }

        let index = own.iter().rposition(|history| !target.precedes(history.beginning())).unwrap_or(0);
        if let Some(rewound) = own[index + 1..].iter().find(|history| history.name.link == Link::Rewound) {
            return Err(CliError::not_done(format!(
                "the nodes have restarted from old copies after {target}, so the archive may have writes that the cluster \
                 has lost; an undo can use it from {} on",
                rewound.beginning()
            )));
        }
        Ok(own[index])
    }
}

impl History {
    /// Begins to load each backup that has no change from after `target`, newest first.
    pub(crate) fn load_backups_before(&self, target: Target) -> impl Iterator<Item = Result<Loading<File>, OpenError>> {
        self.backups.iter().rev().filter(move |backup| !target.precedes(backup.point)).map(begin_loading)
    }

    /// Applies the log until the replay is done, or the log ends. Returns the damage that has ended it early.
    pub(crate) fn play_to_end(
        &self,
        replay: &mut Replay,
        progress: &mut ProgressLine,
        visit: Visitor<'_>,
    ) -> CliResult<Option<String>> {
        match play(self, replay, progress, visit) {
            Ok(()) | Err(Halt::Cancelled) => Ok(None),
            Err(Halt::Passed(error)) => Err(error.into()),
            Err(Halt::Damage(finding, good)) if good.revision == replay.state.revision() => Ok(Some(finding.words)),
            // Changes after the last good point were applied, and may be wrong.
            Err(Halt::Damage(finding, _)) => Err(CliError::new(Exit::DAMAGED, finding.words)),
        }
    }

    /// Fails if a replay has stopped before an entry that is dated after `target` only because a clock was ahead.
    pub(crate) fn check_stop(&self, replay: &Replay, target: Target) -> CliResult<()> {
        let (Target::Date(target_ms), Some(entry_ms)) = (target, replay.later_ms) else { return Ok(()) };
        let logs = Vec::from_iter(self.logs.iter().map(|log| log.name));
        if may_stop_too_early(&logs, replay.state.applied(), target_ms, entry_ms) {
            return Err(CliError::not_done(misdated(replay.state.revision(), entry_ms)));
        }
        Ok(())
    }
}
