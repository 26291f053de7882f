//! Feeds a plan from a node's data directory or from an archive, by replaying the log from a snapshot before the mistake.
//!
//! Only chosen entries of the cluster's own history are used. The replay goes on to the end of the files, because the plan must
//! know the later changes of its keys. Its store is freed at the end, and only the old values remain.

use super::plan::Plan;
use super::room::Memory;
use crate::cli::archive::{self, Catalog};
use crate::cli::data::changes::{Change, Outline};
use crate::cli::{CliError, CliResult, Exit, restore, salvage};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::{fmt, io};
use synod_client::ClusterId;
use synod_command::console::ProgressLine;
use synod_engine::archive::is_misdated;
use synod_engine::kv::{ReplacedCollection, ReplayedChange, State};
use synod_engine::salvage::{Replay, RestorePoint, Target};
use synod_engine::storage::OpenError;
use synod_engine::storage::running::RunningDirectory;
use synod_engine::storage::segment::segment_of;
use synod_engine::storage::snapshot::Loading;
use synod_gateway::monitor::status::last_flushes;
use synod_paxos::Slot;

/// A directory is opened again at most this often, if its node keeps freeing segments.
const REOPENINGS_MAX: usize = 8;

/// The source that `--data-dir` or `--archive` names.
pub(super) enum Files {
    Directory(PathBuf),
    Archive(PathBuf),
}

/// One replay of the files.
pub(super) struct Playback<'a> {
    pub(super) files: &'a Files,
    /// The cluster to which they must belong; `None`: it has no id yet.
    pub(super) cluster: Option<ClusterId>,
    pub(super) memory: &'a Memory,
    pub(super) progress: ProgressLine,
}

/// What a replay leaves beside the plan.
#[derive(Default)]
pub(super) struct Replayed {
    /// The last revision of the files.
    pub(super) end: u64,
    /// Whether a flush was still removing keys there.
    pub(super) ends_within_flush: bool,
    /// Why the files cannot be read further, if they do not simply end.
    pub(super) damage: Option<String>,
    /// The last change of a selected key, which the cluster must know too.
    pub(super) witness: Option<Witness>,
    /// By key and version.
    pub(super) collections: BTreeMap<(Bytes, u64), ReplacedCollection>,
}

pub(super) struct Witness {
    pub(super) key: Bytes,
    pub(super) point: RestorePoint,
}

/// The state at which a replay has ended, and the damage that has ended it.
type Ended = (Replay, Option<String>);

/// Sees the state after each entry.
type Visitor<'a> = &'a mut dyn FnMut(&State) -> io::Result<()>;

impl Playback<'_> {
    /// Adds all changes in the files to the plan.
    pub(super) fn feed(&mut self, plan: &mut Plan) -> CliResult<Replayed> {
        let mut replayed = Replayed::default();
        let from = Target::Revision(plan.selection.mistake.after());
        let (replay, damage) = self.play(from, None, &mut |state| replayed.add_entry(state, plan))?;
        Ok(Replayed {
            end: replay.state.revision(),
            ends_within_flush: replay.state.has_flushed_keys(),
            damage,
            ..replayed
        })
    }

    /// The revision that the store had at a Unix time. `now_ms` is the cluster's time.
    pub(super) fn revision_at(&mut self, unix_ms: u64, now_ms: u64) -> CliResult<u64> {
        let date = Target::Date(unix_ms);
        let (replay, _) = self.play(date, Some(date), &mut |_| Ok(()))?;
        let revision = replay.state.revision();
        match replay.later_ms {
            Some(entry_ms) if is_misdated(entry_ms, now_ms) => {
                Err(CliError::not_done(archive::misdated(revision, entry_ms)))
            }
            Some(_) => Ok(revision),
            None => Err(CliError::not_done(format!("{} ends at {}", self.files, RestorePoint::of(&replay.state)))),
        }
    }

    /// Replays from a snapshot before `from`, up to `stop` or else to the end.
    fn play(&mut self, from: Target, stop: Option<Target>, visit: Visitor<'_>) -> CliResult<Ended> {
        let ended = match self.files {
            Files::Directory(path) => self.play_directory(path, from, stop, visit),
            Files::Archive(path) => self.play_archive(path, from, stop, visit),
        };
        self.progress.end();
        ended
    }

    fn play_directory(
        &mut self,
        path: &Path,
        from: Target,
        stop: Option<Target>,
        visit: Visitor<'_>,
    ) -> CliResult<Ended> {
        salvage::check_directory(path)?;
        let mut opened_from = first_segment(path)?;
        let directory = RunningDirectory::open(path).map_err(unreadable)?;
        let found = directory.cluster_id().map_err(unreadable)?.and_then(ClusterId::new);
        if self.cluster.is_some() && found != self.cluster {
            return Err(CliError::new(Exit::Protocol, format!("{} does not belong to this cluster", self.files)));
        }

        let points =
            directory.snapshots().iter().map(|(name, header)| (name, RestorePoint::of_snapshot(&header.summary)));
        let earlier = points.clone().filter(|(_, point)| !from.precedes(*point)).map(|(name, _)| directory.load(name));
        let (state, mut damage) = self.load_first(earlier)?;

        // Without an earlier snapshot, the log may still begin with the first slot.
        let mut replay = begin(state.unwrap_or_default(), stop);
        damage = self.play_log(&directory, &mut replay, visit)?.or(damage);

        // A new snapshot lets the node free its oldest segments, which ends their reading early. The rest is still in the log.
        for _ in 0..REOPENINGS_MAX {
            let first = first_segment(path)?;
            if replay.is_done() || first == opened_from {
                break;
            }
            opened_from = first;
            damage = self.play_log(&RunningDirectory::open(path).map_err(unreadable)?, &mut replay, visit)?;
        }

        match points.clone().rfind(|(_, point)| from.precedes(*point)) {
            Some((_, first)) if replay.state.applied() == Slot::ZERO => Err(self.out_of_reach(from, first, damage)),
            _ => Ok((replay, damage)),
        }
    }

    /// Applies the chosen entries that follow the replay. Returns the damage that has ended them early.
    fn play_log(
        &mut self,
        directory: &RunningDirectory,
        replay: &mut Replay,
        visit: Visitor<'_>,
    ) -> CliResult<Option<String>> {
        let mut entries = match directory.entries_after(replay.state.applied()) {
            Ok(entries) => entries,
            Err(error) => return Ok(Some(error.finding().to_string())),
        };

        while !replay.is_done() {
            match entries.next_entry() {
                Ok(Some((slot, entry))) => replay.apply(slot, &entry)?,
                Ok(None) => break,
                Err(error) => return Ok(Some(error.finding().to_string())),
            }
            self.progress.show(|| format!("replaying: {}", RestorePoint::of(&replay.state)));
            self.memory.check()?;
            visit(&replay.state)?;
        }
        Ok(None)
    }

    fn play_archive(
        &mut self,
        path: &Path,
        from: Target,
        stop: Option<Target>,
        visit: Visitor<'_>,
    ) -> CliResult<Ended> {
        let catalog = Catalog::read(path)?;
        let history = catalog.living_history(self.cluster, from)?;
        let (state, damage) = self.load_first(history.load_backups_before(from))?;
        let Some(state) = state else { return Err(self.out_of_reach(from, history.beginning(), damage)) };

        let mut replay = begin(state, stop);
        let mut check_and_visit = |state: &State| {
            self.memory.check()?;
            visit(state)
        };
        let mut visited = Ok(());
        let damage = history.play_to_end(&mut replay, &mut self.progress, &mut |replay, _| {
            visited = check_and_visit(&replay.state);
            if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        visited?;

        if let Some(stop) = stop {
            history.check_stop(&replay, stop)?;
        }
        Ok((replay, damage))
    }

    /// Loads the first of these snapshots that is intact. Also returns the damage of the last one that was not.
    fn load_first(
        &mut self,
        snapshots: impl Iterator<Item = Result<Loading<File>, OpenError>>,
    ) -> io::Result<(Option<State>, Option<String>)> {
        let mut damage = None;
        for begun in snapshots {
            let loaded = match begun {
                Ok(loading) => self.load(loading)?,
                Err(error) => Err(error),
            };
            match loaded {
                Ok(state) => return Ok((Some(state), None)),
                Err(error) => damage = Some(error.finding().to_string()),
            }
        }
        Ok((None, damage))
    }

    fn load(&mut self, mut loading: Loading<File>) -> io::Result<Result<State, OpenError>> {
        loop {
            if let Some(ended) = loading.step().transpose() {
                return Ok(ended);
            }
            let reader = loading.reader();
            self.progress.show(|| format!("loading a snapshot: {}%", 100 * reader.at() / reader.length()));
            self.memory.check()?;
        }
    }

    fn out_of_reach(&self, from: Target, first: RestorePoint, damage: Option<String>) -> CliError {
        let others = match self.files {
            Files::Directory(_) => "another node's directory, or --archive, may reach further",
            Files::Archive(_) => "--data-dir or an older backup may have it",
        };
        let why = damage.unwrap_or_else(|| format!("it begins at {first}"));
        CliError::not_done(format!("{} does not reach back to {from}: {why}; {others}", self.files))
    }
}

fn begin(mut state: State, stop: Option<Target>) -> Replay {
    if stop.is_none() {
        state.keep_replaced();
    }
    Replay::new(state, stop)
}

fn first_segment(path: &Path) -> io::Result<Option<u32>> {
    let names = std::fs::read_dir(path)?.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| segment_of(name.to_str()?)).min())
}

fn unreadable(error: OpenError) -> CliError {
    CliError::new(restore::code(&error), error.finding())
}

fn outline(change: ReplayedChange<'_>) -> Outline<'_> {
    let (revision, key) = change.position();
    Outline { revision, key, is_removal: change.is_removal }
}

impl Replayed {
    /// Adds the changes of the entry that `state` has applied last.
    fn add_entry(&mut self, state: &State, plan: &mut Plan) -> io::Result<()> {
        if state.last_flushes().any(|flush| !plan.flushes.has_record(flush.db, flush.revision)) {
            plan.flushes.learn(last_flushes(state));
        }

        for change in state.replayed_changes() {
            if !plan.wants(outline(change)) {
                continue;
            }
            let change = Change::decode(&change.transition(), true)?;
            let key = change.change.key.clone();
            let replaced = change.previous_version();
            plan.add(change);

            if let Some(version) = replaced
                && let Some(collection) = state.replaced_collection(&key, version)
                && plan.may_need(&key, version)
            {
                self.collections.insert((key, version), collection);
            }
        }

        let mut last = None;
        for change in state.replayed_changes().map(outline) {
            plan.note(change);
            if plan.selection.covers(change.key) {
                last = Some(change);
            }
        }
        if let Some(Outline { revision, key, .. }) = last {
            let point = RestorePoint { revision, ..RestorePoint::of(state) };
            self.witness = Some(Witness { key: Bytes::copy_from_slice(key), point });
        }
        Ok(())
    }
}

impl fmt::Display for Files {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Files::Directory(path) => write!(f, "the directory {}", path.display()),
            Files::Archive(path) => write!(f, "the archive {}", path.display()),
        }
    }
}
