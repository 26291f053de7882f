//! Feeds a tracker from a node's data directory or from an archive, by replaying the log from a snapshot before the mistake.
//!
//! Only chosen entries of the cluster's own history are used. The replay goes on to the end of the files, because the tracker
//! must know the later changes of its keys. Its store is freed at the end, and only the old values remain.

use super::{Context, Tracker, UndoError, VersionId, version_id};
use crate::archive::{self, Catalog};
use crate::data::changes::{Change, Outline};
use crate::{CliError, CliResult, Exit, restore, salvage};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::ControlFlow;
use std::path::Path;
use synod_client::ClusterId;
use synod_command::console::ProgressLine;
use synod_engine::archive::is_misdated;
use synod_engine::kv::{ReplacedCollection, ReplayedChange, State};
use synod_engine::salvage::{Replay, RestorePoint, Target};
use synod_engine::storage::OpenError;
use synod_engine::storage::running::RunningDirectory;
use synod_engine::storage::segment::segment_of;
use synod_engine::storage::snapshot::{Header, Loading};
use synod_paxos::Slot;

/// A directory is opened again at most this often, if its node keeps adding or freeing segments.
const REOPENINGS_MAX: usize = 8;

/// The versions of collections that the decisions may need.
pub(super) type Collections = BTreeMap<VersionId, Box<ReplacedCollection>>;

/// One replay of the files.
pub(super) struct Playback<'a> {
    context: &'a Context<'a>,
    progress: ProgressLine,
}

/// What a replay leaves beside the tracks.
#[derive(Default)]
pub(super) struct Replayed {
    /// The last revision of the files.
    pub(super) end: u64,
    /// Whether a flush or prefix delete was still removing keys there.
    pub(super) ends_within_sweep: bool,
    pub(super) damage: Damage,
    /// The last change of a selected key, which the cluster must know too.
    pub(super) witness: Option<(Bytes, RestorePoint)>,
    pub(super) collections: Collections,
}

/// Why the files cannot be read further, if they do not simply end.
type Damage = Option<String>;
type Snapshot = Result<Loading<File>, OpenError>;
type Ended = Result<(Replay, Damage), UndoError>;

/// Sees the state after each entry.
type Visitor<'a> = &'a mut dyn FnMut(&State) -> io::Result<()>;

impl<'a> Playback<'a> {
    pub(super) fn new(context: &'a Context<'a>) -> Playback<'a> {
        Playback { context, progress: context.global.progress() }
    }

    /// Adds all changes in the files to the tracker.
    pub(super) fn feed(&mut self, tracker: &mut Tracker) -> Result<Replayed, UndoError> {
        let mut replayed = Replayed::default();
        let from = Target::Revision(tracker.changes.selection.mistake.after());
        let (replay, damage) = self.play(from, None, &mut |state| replayed.add_entry(state, tracker))?;
        let ends_within_sweep = replay.state.has_flushed_keys();
        Ok(Replayed { end: replay.state.revision(), ends_within_sweep, damage, ..replayed })
    }

    /// The revision that the store had at a Unix time. `now_ms` is the cluster's time.
    pub(super) fn revision_at(&mut self, unix_ms: u64, now_ms: u64) -> Result<u64, UndoError> {
        let date = Target::Date(unix_ms);
        let (replay, _) = self.play(date, Some(date), &mut |_| Ok(()))?;
        let revision = replay.state.revision();
        let why = match replay.later_ms {
            Some(unix_ms) if is_misdated(unix_ms, now_ms) => archive::misdated(revision, unix_ms),
            Some(_) => return Ok(revision),
            None => format!("{} ends at {}", self.context.args.files(), RestorePoint::of(&replay.state)),
        };
        Err(CliError::not_done(why).into())
    }

    fn begins_late(&self, from: Target, first: RestorePoint, damage: Damage) -> UndoError {
        let why = damage.unwrap_or_else(|| format!("it begins at {first}"));
        let others = "another node's directory, the archive or an older backup may have it";
        CliError::not_done(format!("{} does not reach back to {from}: {why}; {others}", self.context.args.files()))
            .into()
    }

    /// Replays from a snapshot before `from`, up to `stop` or else to the end.
    fn play(&mut self, from: Target, stop: Option<Target>, visit: Visitor<'_>) -> Ended {
        let args = self.context.args;
        let ended = match (&args.archive, &args.data_dir) {
            (Some(path), _) => self.play_archive(path, from, stop, visit),
            (None, path) => self.play_directory(path.as_ref().expect("there are files"), from, stop, visit),
        };
        self.progress.end();
        ended
    }

    fn play_directory(&mut self, path: &Path, from: Target, stop: Option<Target>, visit: Visitor<'_>) -> Ended {
        salvage::check_directory(path)?;
        let mut opened = segments(path)?;
        let directory = RunningDirectory::open(path).map_err(unreadable)?;
        let found = directory.cluster_id().map_err(unreadable)?.and_then(ClusterId::new);
        if self.context.client.cluster_id().is_some_and(|cluster| found != Some(cluster)) {
            let words = format!("{} does not belong to this cluster", self.context.args.files());
            return Err(CliError::new(Exit::Protocol, words).into());
        }

        let point_of = |(_, header): &(String, Header)| RestorePoint::of_snapshot(&header.summary);
        let earlier = directory.snapshots().iter().filter(|snapshot| !from.precedes(point_of(snapshot)));
        let (state, mut damage) = self.load_first(earlier.map(|(name, _)| directory.load(name)))?;

        // Without an earlier snapshot, the log may still begin with the first slot.
        let mut replay = begin(state.unwrap_or_default(), stop);
        damage = self.play_log(&directory, &mut replay, visit)?.or(damage);

        // Meanwhile, the node may have added segments. It may also have freed old ones, which ends their reading early.
        for _ in 0..REOPENINGS_MAX {
            let present = segments(path)?;
            if replay.is_done() || present == opened {
                break;
            }
            opened = present;
            damage = self.play_log(&RunningDirectory::open(path).map_err(unreadable)?, &mut replay, visit)?;
        }

        let has_not_begun = replay.state.applied() == Slot::ZERO;
        match directory.snapshots().iter().map(point_of).rfind(|point| from.precedes(*point)) {
            Some(first) if has_not_begun => Err(self.begins_late(from, first, damage)),
            _ => Ok((replay, damage)),
        }
    }

    /// Applies the chosen entries that follow the replay. Returns the damage that has ended them early.
    fn play_log(&mut self, log: &RunningDirectory, replay: &mut Replay, visit: Visitor<'_>) -> CliResult<Damage> {
        let mut entries = match log.entries_after(replay.state.applied()) {
            Ok(entries) => entries,
            Err(error) => return Ok(Some(error.finding().to_string())),
        };
        while !replay.is_done() {
            match entries.next_entry() {
                Ok(Some((slot, entry))) => replay.apply(slot, &entry)?,
                ended => return Ok(ended.err().map(|error| error.finding().to_string())),
            }
            self.progress.show(|| format!("replaying: {}", RestorePoint::of(&replay.state)));
            self.context.memory.check()?;
            visit(&replay.state)?;
        }
        Ok(None)
    }

    fn play_archive(&mut self, path: &Path, from: Target, stop: Option<Target>, visit: Visitor<'_>) -> Ended {
        let catalog = Catalog::read(path)?;
        let history = catalog.living_history(self.context.client.cluster_id(), from)?;
        let (state, damage) = self.load_first(history.load_backups_before(from))?;
        let Some(state) = state else {
            return Err(self.begins_late(from, history.beginning(), damage));
        };

        let mut replay = begin(state, stop);
        let mut visited = Ok(());
        let damage = history.play_to_end(&mut replay, &mut self.progress, &mut |replay, _| {
            visited = self.context.memory.check().and_then(|()| visit(&replay.state));
            if visited.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        visited?;

        if let Some(stop) = stop {
            history.check_stop(&replay, stop)?;
        }
        Ok((replay, damage))
    }

    /// Loads the first of these snapshots that is intact. Also returns the damage of the last one that was not.
    fn load_first(&mut self, snapshots: impl Iterator<Item = Snapshot>) -> io::Result<(Option<State>, Damage)> {
        let mut damage = None;
        for mut snapshot in snapshots {
            while let Ok(loading) = &mut snapshot {
                let reader = loading.reader();
                self.progress.show(|| format!("loading a snapshot: {}%", 100 * reader.at() / reader.length()));
                self.context.memory.check()?;
                match loading.step() {
                    Ok(Some(state)) => return Ok((Some(state), None)),
                    Ok(None) => {}
                    Err(error) => snapshot = Err(error),
                }
            }
            damage = snapshot.err().map(|error| error.finding().to_string());
        }
        Ok((None, damage))
    }
}

fn begin(mut state: State, stop: Option<Target>) -> Replay {
    if stop.is_none() {
        state.keep_replaced();
    }
    Replay::new(state, stop)
}

fn segments(path: &Path) -> io::Result<BTreeSet<u32>> {
    let names = std::fs::read_dir(path)?.flatten().map(|entry| entry.file_name());
    Ok(names.filter_map(|name| segment_of(name.to_str()?)).collect())
}

fn unreadable(error: OpenError) -> CliError {
    CliError::new(restore::code(&error), error.finding())
}

fn outline(change: ReplayedChange<'_>) -> Outline<'_> {
    let (revision, key) = change.position();
    Outline { revision, key, is_removal: change.is_removal, write: change.write }
}

impl Replayed {
    /// Adds the changes of the entry that `state` has applied last.
    fn add_entry(&mut self, state: &State, tracker: &mut Tracker) -> io::Result<()> {
        tracker.changes.sweeps.learn(state);

        // No write goes on in the next entry.
        tracker.split_writes.clear();
        for change in state.replayed_changes() {
            tracker.note(outline(change));
        }

        let selected = state.replayed_changes().map(ReplayedChange::position);
        if let Some((revision, key)) = selected.filter(|(_, key)| tracker.changes.selection.covers(key)).last() {
            self.witness = Some((Bytes::copy_from_slice(key), RestorePoint { revision, ..RestorePoint::of(state) }));
        }

        for change in state.replayed_changes() {
            if tracker.wants(outline(change)) {
                self.add_change(state, change, tracker)?;
            }
        }
        Ok(())
    }

    fn add_change(&mut self, state: &State, change: ReplayedChange<'_>, tracker: &mut Tracker) -> io::Result<()> {
        let (_, key) = change.position();
        let change = Change::decode(&change.transition(), change.write, true)?;
        let replaced = change.previous_version();
        tracker.add(change)?;

        if let Some(version) = replaced
            && let Some(collection) = state.replaced_collection(key, version)
            && let Some(track) = tracker.changes.tracks.get(key)
            && track.old.iter().chain(&track.left).chain(&track.refills).any(|state| state.version == version)
        {
            self.collections.insert(version_id(key, version), Box::new(collection));
        }
        Ok(())
    }
}
