//! Finds the state at a target in an archive, or the nearest points if the archive does not have it.
//!
//! `docs/reference/archive.md` has the rules that users see.

use super::catalog::{Catalog, Finding, History, Kind};
use super::replay::{Halt, load_before, play};
use crate::{CliError, CliResult, Exit};
use std::ops::ControlFlow;
use std::slice;
use synod_command::console::ProgressLine;
use synod_engine::archive::choose_history;
use synod_engine::kv::State;
use synod_engine::salvage::{Nearest, Replay, RestorePoint, Target};
use synod_engine::storage::snapshot::Header;
use synod_paxos::Slot;
use synod_proto::kv::details::format_date;

pub(crate) struct Restored {
    pub(crate) state: State,
    /// The header of the backup that the replay began with.
    pub(crate) origin: Header,
    /// Without a target: the state has every write that was acknowledged before this Unix time.
    pub(crate) complete_unix_ms: Option<u64>,
}

/// The state at `target`, or at the end of the archive. Damaged backups are passed over, and added to `findings`.
pub(crate) fn restore(
    catalog: &Catalog,
    target: Option<Target>,
    findings: &mut Vec<Finding>,
    progress: &mut ProgressLine,
) -> CliResult<Restored> {
    let restored = restore_from(&catalog.histories, target, findings, progress)?;
    if target.is_none() && restored.state.summary().keys == 0 {
        check_earlier_clusters(&catalog.histories, progress)?;
    }
    Ok(restored)
}

/// Called if the newest cluster in the archive is empty. Fails if an earlier one has keys, and asks the user to choose:
/// the empty one was probably initialized after those keys were lost.
fn check_earlier_clusters(histories: &[History], progress: &mut ProgressLine) -> CliResult<()> {
    let newest = histories.last().expect("a catalog has a history");
    let has_keys = |history: &&History| match restore_from(slice::from_ref(history), None, &mut Vec::new(), progress) {
        Ok(restored) => restored.state.summary().keys > 0,
        Err(_) => !history.backups.is_empty(), // it cannot be restored, but its backups may hold keys
    };
    let mut others = histories.iter().filter(|history| history.name.cluster_id != newest.name.cluster_id);
    let Some(earlier) = others.rfind(has_keys) else { return Ok(()) };

    let words = format!(
        "the newest cluster is empty, but an earlier one has keys; choose one:\n  --archive {}   (the earlier one, up to {})\n  \
         --archive {}   (the empty one)",
        earlier.path.display(),
        earlier.end(),
        newest.path.display()
    );
    Err(CliError::not_done(words))
}

/// Loads the newest usable backup before `target`, and replays the log up to the target, or without one to the end of
/// the archive. If the target is out of reach, the error names the nearest points that can be restored.
fn restore_from(
    histories: &[History],
    target: Option<Target>,
    findings: &mut Vec<Finding>,
    progress: &mut ProgressLine,
) -> CliResult<Restored> {
    let index = choose(histories, target)?;
    let history = &histories[index];
    let loaded = load_before(history, target, findings, progress);

    // The first backup after the target and after `slot`, or else that of a later history.
    let next_backup = |slot: Slot| {
        let is_later = |point: &RestorePoint| target.is_some_and(|target| target.precedes(*point));
        let own = history.backups.iter().filter(|backup| backup.slot() > slot).map(|backup| backup.point);
        let others = histories[index + 1..].iter().flat_map(|history| &history.backups).map(|backup| backup.point);
        own.filter(is_later).chain(others).next()
    };
    let wanted = target.map_or("the end of the archive".into(), |target| target.to_string());
    let out_of_reach =
        |before, slot| format!("{wanted} is out of reach: {}", Nearest { before, after: next_backup(slot) });

    let Some((backup, state)) = loaded else {
        let before = histories[..index].iter().rfind(|history| !history.backups.is_empty()).map(History::end);
        let is_damaged = history.backups.is_empty() || findings.iter().any(|finding| finding.kind == Kind::Damaged);
        let exit = if is_damaged { Exit::DAMAGED } else { Exit::NotDone };
        return Err(CliError::new(exit, out_of_reach(before, Slot::ZERO)));
    };

    let mut replay = Replay::new(state, target);
    match play(history, &mut replay, progress, &mut |_, _| ControlFlow::Continue(())) {
        Ok(()) | Err(Halt::Cancelled) => {}
        Err(Halt::Passed(error)) => return Err(CliError::not_done(error)),
        Err(Halt::Damage(finding, good)) => {
            findings.retain(|other| *other != finding); // the error reports it
            return Err(CliError::new(
                Exit::DAMAGED,
                format!("{}; {}", finding.words, out_of_reach(Some(good), backup.slot())),
            ));
        }
    }

    if let Some(target) = target {
        history.check_stop(&replay, target)?;
    }

    let end = history.end_from(backup);
    let is_date_covered = matches!(target, Some(Target::Date(unix_ms)) if unix_ms <= end.unix_ms);
    if !replay.has_reached_target() && !is_date_covered {
        return Err(CliError::not_done(out_of_reach(Some(end), replay.state.applied())));
    }

    let complete_unix_ms = target.is_none().then_some(end.unix_ms);
    Ok(Restored { state: replay.state, origin: backup.header.clone(), complete_unix_ms })
}

/// The index of the history that has the target, or else of the one before the target.
fn choose(histories: &[History], target: Option<Target>) -> CliResult<usize> {
    let Some(target) = target else { return Ok(histories.len() - 1) };
    let spans = Vec::from_iter(histories.iter().map(|history| [history.beginning(), history.end()]));
    choose_history(&spans, target).map_err(|several| {
        let flags = several.iter().map(|index| format!("\n  --archive {}", histories[*index].path.display()));
        let words = format!("several histories have a {target}; give --at a time, or choose one:");
        CliError::not_done(words + &String::from_iter(flags))
    })
}

/// Why a time is refused, if the entry after `revision` is dated well after its file.
pub(crate) fn misdated(revision: u64, entry_ms: u64) -> String {
    format!(
        "a clock was wrong, so later writes may belong to that time: the entry after revision {revision} is dated {}, well \
         after its file was written; find the revision with `synod history`, and give that to --at",
        format_date(entry_ms)
    )
}
