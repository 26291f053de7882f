//! Applies the log files of a history to one of its backups, with one frame in memory.
//!
//! `replay-matches-digest`: At the end of each file, the state has the digest and the revision that a node had there.

use super::catalog::{Backup, Finding, History, Kind, LogFile};
use std::fs::File;
use std::ops::ControlFlow;
use synod_command::console::ProgressLine;
use synod_engine::archive::BACKUP_NAME;
use synod_engine::kv::State;
use synod_engine::salvage::{Replay, RestorePoint, SalvageError, Target};
use synod_engine::storage::snapshot::Loading;
use synod_engine::storage::{Disk, OpenError};
use synod_paxos::Slot;

/// Sees the state after each entry, and may end the replay.
pub(crate) type Visitor<'a> = &'a mut dyn FnMut(&Replay, &mut ProgressLine) -> ControlFlow<()>;

/// Why a replay has ended before its target, and before the end of the log.
pub(super) enum Halt {
    /// A file cannot be used. The point is the last good one.
    Damage(Finding, RestorePoint),
    /// One step of the log passes over the target.
    Passed(SalvageError),
    Cancelled,
}

/// Loads the newest intact backup that has no change from after `target`.
pub(super) fn load_before<'a>(
    history: &'a History,
    target: Option<Target>,
    findings: &mut Vec<Finding>,
    progress: &mut ProgressLine,
) -> Option<(&'a Backup, State)> {
    let is_later = |point| target.is_some_and(|target| target.precedes(point));
    for (index, backup) in history.backups.iter().enumerate().rev() {
        // A header's time is only an upper bound for the last change, so the oldest backup gets a closer look.
        if index > 0 && is_later(backup.point) {
            continue;
        }
        match load(backup, progress) {
            Ok(state) if is_later(RestorePoint::of(&state)) => {}
            Ok(state) => return Some((backup, state)),
            Err(finding) => finding.add_to(findings),
        }
    }
    None
}

/// Loads the oldest intact backup of a slot after `reached`.
fn load_after<'a>(
    history: &'a History,
    reached: Option<Slot>,
    findings: &mut Vec<Finding>,
    progress: &mut ProgressLine,
) -> Option<(&'a Backup, State)> {
    let mut later = history.backups.iter().filter(|backup| Some(backup.slot()) > reached);
    later.find_map(|backup| Some((backup, load(backup, progress).map_err(|finding| finding.add_to(findings)).ok()?)))
}

pub(super) fn begin_loading(backup: &Backup) -> Result<Loading<File>, OpenError> {
    let folder = Disk::read_only(backup.path.parent().expect("it is in a folder"));
    Loading::begin(&folder, BACKUP_NAME, State::new())
}

fn load(backup: &Backup, progress: &mut ProgressLine) -> Result<State, Finding> {
    let mut loading = begin_loading(backup)?;
    loop {
        if let Some(state) = loading.step()? {
            return Ok(state);
        }
        progress.show(|| format!("loading a backup: {}%", 100 * loading.reader().at() / loading.reader().length()));
    }
}

/// Applies the log until the replay is done, or the log ends.
pub(super) fn play(
    history: &History,
    replay: &mut Replay,
    progress: &mut ProgressLine,
    visit: Visitor<'_>,
) -> Result<(), Halt> {
    let last = history.end().revision;
    let visit: Visitor<'_> = &mut |replay, progress| {
        progress.show(|| format!("replaying: {} of {last}", RestorePoint::of(&replay.state)));
        visit(replay, progress)
    };

    for log in &history.logs {
        let verified = RestorePoint::of(&replay.state);
        let end = log.name.end;
        if !replay.is_done() && end.slot > replay.state.applied() {
            log.check_follows(replay.state.applied()).map_err(|finding| Halt::Damage(finding, verified))?;
            play_file(log, replay, progress, visit)?;
        }
        if replay.is_done() {
            break;
        }

        // `replay-matches-digest`: the file's name has the digest and revision that a node had at its end.
        let state = &replay.state;
        if end.slot == state.applied() && (end.digest, end.revision) != (state.digest(), state.revision()) {
            let words = format!("{} does not lead to the digest and revision in its name", log.path.display());
            return Err(Halt::Damage(Finding { kind: Kind::Damaged, words }, verified));
        }
    }
    Ok(())
}

/// Applies the entries of one log file that the state does not have yet.
fn play_file(log: &LogFile, replay: &mut Replay, progress: &mut ProgressLine, visit: Visitor<'_>) -> Result<(), Halt> {
    let damage =
        |error, replay: &Replay| Halt::Damage(Finding::of_file(&log.path, &error), RestorePoint::of(&replay.state));
    let mut reader = log.open().map_err(|error| damage(error, replay))?;
    let known = replay.state.applied();

    while let Some(entries) = reader.next_frame().map_err(|error| damage(error, replay))? {
        for (slot, entry) in entries.filter(|(slot, _)| *slot > known) {
            let before = RestorePoint::of(&replay.state);
            replay.apply(slot, &entry).map_err(|error| match error {
                SalvageError::CannotDecode { reason, .. } | SalvageError::Panic(reason) => {
                    let words = format!("{}: {reason}", log.path.display());
                    Halt::Damage(Finding { kind: Kind::Damaged, words }, before)
                }
                error => Halt::Passed(error),
            })?;

            if replay.is_done() {
                return Ok(());
            }
            if visit(replay, progress).is_break() {
                return Err(Halt::Cancelled);
            }
        }
    }
    Ok(())
}

/// Replays a history from a backup before `from`, or else from the first one. After damage, it goes on with the next
/// backup. Returns the first and the last point of each stretch that can be restored.
pub(crate) fn walk(
    history: &History,
    from: Option<Target>,
    findings: &mut Vec<Finding>,
    progress: &mut ProgressLine,
    visit: Visitor<'_>,
) -> Vec<[RestorePoint; 2]> {
    let mut first = from.and_then(|from| load_before(history, Some(from), findings, progress));
    let mut stretches = Vec::new();
    let mut reached = None;
    while let Some((backup, state)) = first.take().or_else(|| load_after(history, reached, findings, progress)) {
        let mut replay = Replay::new(state, None);
        let end = match play(history, &mut replay, progress, visit) {
            Ok(()) => history.end_from(backup),
            Err(Halt::Damage(finding, good)) => {
                finding.add_to(findings);
                RestorePoint { unix_ms: good.unix_ms.max(backup.point.unix_ms), ..good }
            }
            Err(Halt::Passed(_) | Halt::Cancelled) => break,
        };
        stretches.push([backup.point, end]);
        reached = Some(replay.state.applied());
    }
    stretches
}
