//! Recovers the data of a cluster that has lost its majority, from the directories that are left.
//!
//! This is phase 1 of Paxos with disks in place of acceptors. It starts from the newest snapshot, and takes for each
//! later slot the entry that any directory knows as chosen, or else the vote with the highest ballot. Votes matter,
//! because a node records lazily what is chosen: the last acknowledged write is usually only a vote on disk.
//!
//! `salvage-keeps-acknowledged`: If n − q + 1 voters are read with their durable state, the result has every
//! acknowledged write. Each quorum includes one of them, and no higher ballot proposes another entry for a chosen slot.
//! The count must hold in every configuration with a slot that no directory knows as chosen, and in the last one.
//! With fewer voters, writes may be missing, and an entry that was never chosen may take the place of one that was.
//!
//! A damaged log adds the entries that can still be read. They are true votes, so they cannot spoil the result.
//!
//! A node that has voted on an old copy breaks that argument, because it may have helped to choose a slot twice. Logs that
//! show such a fork are refused.
//!
//! No directory is changed or locked. The result is a backup, from which a new cluster is restored.
//!
//! * `directory`: what one directory holds. `damaged_log`: what is left of a damaged log. `error`: the refusals.
//! * `replay`: applies the entries, and can stop at a revision or a date.
//!
//! An acknowledged write is in a chosen slot, and so are all earlier slots. Further directories, even outdated ones,
//! cannot change what n − q + 1 voters show for these slots. The last configuration is the one after the last entry
//! (`voters_are_counted_in_the_last_configuration_and_in_any_with_undecided_slots`).
//!
//! Not here: the output file and the report (`cli::salvage`), and the new cluster ([`crate::storage::backup`]).

mod damaged_log;
mod directory;
mod error;
mod replay;
#[cfg(test)]
mod tests;

pub use error::{SalvageError, describe_gaps};
pub use replay::{Nearest, Replay, RestorePoint, Target};

use crate::kv::State;
use crate::storage::read_only::fingerprint;
use crate::storage::snapshot::{Header, Loading, SnapshotWriter};
use crate::storage::unreadable::confirmed;
use crate::storage::{Damage, Failure, File, Files, OpenError};
use directory::{Directory, Sighting};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use synod_paxos::{Entry, Incarnation, LogTime, NodeId, Slot};
use synod_proto::wire::body;

/// Maximum number of missing slots that [`AfterGap::Keep`] fills. No node votes this far ahead of its log.
const GAP_SLOTS_MAX: u64 = 1 << 24;

/// What to do with the entries after a slot that no directory has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AfterGap {
    /// Apply them, with no-ops in the gap. The result may be a state that never existed.
    Keep,
    /// End before the gap.
    Drop,
}

/// What to do with a damaged log that its node has not set aside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnDamage {
    /// Refuse the directory. The operator may have a better copy of it.
    Refuse,
    /// Read it like a log that was set aside.
    ReadPast,
}

/// The part of the log that is applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Span {
    /// From the newest snapshot to the end.
    Newest,
    /// From a snapshot before the target, up to the target.
    UpTo(Target),
    /// From a snapshot before the target, to the end.
    Since(Target),
}

/// The operator's decisions.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// `None`: a gap is refused.
    pub after_gap: Option<AfterGap>,
    /// Slots whose entries are replaced by no-ops.
    pub skip: BTreeSet<Slot>,
}

/// What was found in one directory.
#[derive(Clone, Debug)]
pub struct Source {
    /// The name of the directory.
    pub directory: String,
    /// Its owner.
    pub node: NodeId,
    /// The number of the newest configuration that it knows.
    pub config: u64,
    /// The end of the prefix that it knows as chosen.
    pub chosen_upto: Slot,
    /// Number of later slots for which it has an entry.
    pub later_entries: u64,
    /// Whether its node is a voter of the configuration in [`Salvaged::coverage`].
    pub is_voter: bool,
    /// Why it may lack votes that this voter has cast. It then does not count.
    pub lost_state: Option<&'static str>,
    /// An incomplete last write, which is ignored.
    pub torn_tail: Option<Damage>,
}

/// How many voters of a configuration were read with their durable state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Coverage {
    /// The number of the configuration.
    pub config: u64,
    /// Its voters, ascending. Empty if the record that listed them is damaged.
    pub voters: Vec<NodeId>,
    /// Those of them that were not read.
    pub missing: Vec<NodeId>,
}

/// The recovered state, and what is known about it.
#[derive(Debug)]
pub struct Salvaged {
    /// The state after the last entry.
    pub state: State,
    /// The directories, in the given order.
    pub sources: Vec<Source>,
    /// The coverage of the last configuration, or of the first one in which too few voters were read and a slot is not
    /// known to be chosen.
    pub coverage: Coverage,
    /// The slots that no directory has, although one has a later slot.
    pub gaps: Vec<RangeInclusive<Slot>>,
    /// Number of entries after the first gap.
    pub entries_after_gap: u64,
    /// Damage to data that another file provides.
    pub harmless_damage: Vec<Damage>,
    /// The directories in which a damaged log was read.
    pub damaged_logs: Vec<String>,
    /// 0 if the id was lost to damage.
    cluster_id: u64,
    /// The last configuration.
    last: Voters,
}

/// The voters of a configuration.
#[derive(Clone, Debug)]
struct Voters {
    config: u64,
    /// The incarnation that the configuration names for each. `None`: it is not known.
    incarnations: BTreeMap<NodeId, Option<Incarnation>>,
}

/// The snapshot that the entries are applied to.
struct Base {
    state: State,
    /// Its path and its header. `None`: there is no snapshot.
    origin: Option<(String, Header)>,
    /// Newer snapshots, which are damaged.
    damaged: Vec<Damage>,
    /// Newer snapshots, which have changes from after the target.
    later: BTreeMap<Slot, RestorePoint>,
}

/// For each slot, the best sighting and the index of the directory that has it.
type Picks = BTreeMap<Slot, (Sighting, usize)>;

/// Recovers the state from the directories of one cluster. `on_applied` sees each entry, and the state after it.
///
/// # Errors
/// [`SalvageError`].
///
/// # Panics
/// If there is no directory.
pub fn salvage<Fs: Files>(
    directories: &[Fs],
    options: &Options,
    on_applied: &mut dyn FnMut(&Entry, &State),
) -> Result<Salvaged, SalvageError> {
    salvage_with(directories, options, OnDamage::Refuse, on_applied)
}

/// Like [`salvage`], with a choice about damaged logs.
pub(crate) fn salvage_with<Fs: Files>(
    directories: &[Fs],
    options: &Options,
    on_damage: OnDamage,
    on_applied: &mut dyn FnMut(&Entry, &State),
) -> Result<Salvaged, SalvageError> {
    salvage_span(directories, options, on_damage, Span::Newest, &mut |entry, replay| on_applied(entry, &replay.state))
}

/// Like `salvage_with`, for a part of the log.
pub fn salvage_span<Fs: Files>(
    directories: &[Fs],
    options: &Options,
    on_damage: OnDamage,
    span: Span,
    on_applied: &mut dyn FnMut(&Entry, &Replay),
) -> Result<Salvaged, SalvageError> {
    assert!(!directories.is_empty(), "salvage needs a directory");

    let before = directories.iter().map(fingerprint);
    let before = before.collect::<Result<Vec<u32>, Failure>>().map_err(OpenError::from)?;
    let salvaged = read_and_apply(directories, options, on_damage, span, on_applied);

    // Check for changes even if the salvage failed, because a log that is being written can look damaged.
    for (files, before) in directories.iter().zip(before) {
        match fingerprint(files).map_err(OpenError::from) {
            Ok(after) if after == before => {}
            Err(error) if error.is_read_outage() => return Err(error.into()),
            _ => return Err(SalvageError::Changed(files.directory())),
        }
    }
    salvaged
}

/// Picks an entry for each slot after the newest usable snapshot, applies them in order, and reports how complete the
/// result is.
fn read_and_apply<Fs: Files>(
    disks: &[Fs],
    options: &Options,
    on_damage: OnDamage,
    span: Span,
    on_applied: &mut dyn FnMut(&Entry, &Replay),
) -> Result<Salvaged, SalvageError> {
    let (target, stop) = match span {
        Span::Newest => (None, None),
        Span::UpTo(target) => (Some(target), Some(target)),
        Span::Since(target) => (Some(target), None),
    };

    let base = newest_snapshot(disks, target)?;
    let covered = base.state.applied();
    let directories = disks.iter().map(|files| Directory::read(files, covered, on_damage));
    let mut directories = directories.collect::<Result<Vec<_>, _>>()?;
    let cluster_id = check_cluster(&directories, &base)?;
    check_reach(&directories, &base)?;
    let picks = pick(&directories, covered)?;
    let mut gaps = gaps(&picks, covered);
    let last = last_slot(&picks, &gaps, covered, options)?;

    let mut voters = Voters::of(&base.state).unwrap_or_else(|| founders(&directories, &base));
    let Base { state, damaged, later, .. } = base;
    let mut replay = Replay::new(state, stop);
    replay.may_lack_entries = true;

    // `configs` has the number of the configuration after each switch. `short` is the first configuration in which too
    // few voters were read and a slot is undecided.
    let mut configs = BTreeMap::from([(covered, voters.config)]);
    let mut short = None;
    for slot in (covered.0 + 1..=last.0).map(Slot) {
        if replay.is_done() {
            break;
        }

        let pick = picks.get(&slot);
        let is_undecided = !pick.is_some_and(|(sighting, _)| sighting.is_chosen());
        if short.is_none() && is_undecided && !voters.coverage(&directories).is_complete() {
            short = Some(voters.clone());
        }

        let entry = match pick {
            Some((sighting, index)) if !options.skip.contains(&slot) => directories[*index].entry(slot, *sighting)?,
            // A slot without any entry, or one that the user skips, becomes a no-op.
            _ => body::noop(LogTime(0)),
        };
        replay.apply(slot, &entry)?;
        on_applied(&entry, &replay);

        if replay.state.configurations().number() != voters.config
            && let Some(next) = Voters::of(&replay.state)
        {
            configs.insert(slot, next.config);
            voters = next;
        }
    }

    directory::check_forks(&directories, covered, &voters)?;
    if replay.is_done() {
        gaps.retain(|gap| *gap.start() <= replay.state.applied());
    } else if let Some(target) = target {
        check_end(&replay, target, stop.is_some(), &later)?;
    }

    let state = replay.state;
    let counted = short.as_ref().unwrap_or(&voters);
    let coverage = counted.coverage(&directories);
    let entries_after_gap = gaps.first().map_or(0, |gap| picks.range(*gap.end()..).count() as u64);
    if !gaps.is_empty() && options.after_gap.is_none() {
        return Err(SalvageError::Gap { gaps, later_entries: entries_after_gap, is_complete: coverage.is_complete() });
    }
    if state.applied() == Slot::ZERO {
        return Err(SalvageError::NoData);
    }

    let mut sources: Vec<Source> = directories.iter().map(|one| one.source(counted, &directories)).collect();
    for source in &mut sources {
        let at_its_slot = configs.range(..=source.chosen_upto).next_back();
        source.config = source.config.max(at_its_slot.map_or(0, |(_, config)| *config));
    }

    let damaged_logs = directories.iter().filter(|one| one.has_damaged_log()).map(|one| one.name.clone()).collect();
    let outlived = directories.into_iter().flat_map(|directory| directory.outlived);
    Ok(Salvaged {
        state,
        sources,
        coverage,
        gaps,
        entries_after_gap,
        harmless_damage: damaged.into_iter().chain(outlived).collect(),
        damaged_logs,
        cluster_id,
        last: voters,
    })
}

/// The slot, name and directory of each snapshot, newest first.
fn all_snapshots<Fs: Files>(disks: &[Fs]) -> Result<Vec<(Slot, String, &Fs)>, OpenError> {
    let mut all = Vec::new();
    for files in disks {
        all.extend(directory::snapshots(files)?.into_iter().map(|(slot, name)| (slot, name, files)));
    }
    all.sort_by_key(|(slot, ..)| std::cmp::Reverse(*slot));
    Ok(all)
}

/// Loads the newest undamaged snapshot of any directory that has no change from after `target`.
fn newest_snapshot<Fs: Files>(disks: &[Fs], target: Option<Target>) -> Result<Base, OpenError> {
    let mut damaged = Vec::new();
    let mut later = BTreeMap::new();
    for (slot, name, files) in all_snapshots(disks)? {
        if later.contains_key(&slot) {
            continue;
        }
        let loaded = Loading::begin(files, &name, State::new()).and_then(Loading::finish);
        match confirmed(files, loaded) {
            Ok((_, state)) if target.is_some_and(|target| target.precedes(RestorePoint::of(&state))) => {
                later.insert(slot, RestorePoint::of(&state));
            }
            Ok((header, state)) => {
                let origin = Some((files.path(&name), header));
                return Ok(Base { state, origin, damaged, later });
            }
            Err(OpenError::Damage(damage)) => damaged.push(damage),
            Err(error) => return Err(error),
        }
    }
    Ok(Base { state: State::new(), origin: None, damaged, later })
}

/// Checks that the directories and the snapshot belong to one cluster, and returns its id.
fn check_cluster<Fs: Files>(directories: &[Directory<Fs>], base: &Base) -> Result<u64, SalvageError> {
    let mut others = Vec::from_iter(directories.iter().filter(|directory| !directory.is_blank()));
    let first = others.iter().find(|directory| directory.cluster_id != 0).or(others.first());
    let first = first.copied().unwrap_or(&directories[0]);
    let mixed = |other: &String| SalvageError::MixedClusters { first: first.name.clone(), other: other.clone() };

    if let Some(other) = others.iter().find(|other| ![0, first.cluster_id].contains(&other.cluster_id)) {
        return Err(mixed(&other.name));
    }

    // A directory belongs to the cluster if a chain of directories that belong together links it to the first.
    let mut proven = vec![first];
    while let Some(index) = others.iter().position(|other| proven.iter().any(|known| known.belongs_with(other))) {
        proven.push(others.remove(index));
    }
    if let Some(other) = others.first() {
        return Err(SalvageError::UnknownCluster { first: first.name.clone(), other: other.name.clone() });
    }

    if let Some((path, header)) = &base.origin {
        let is_own = match header.cluster_id {
            0 => proven.iter().all(|directory| directory.may_begin_with(header)),
            id => id == first.cluster_id,
        };
        if !is_own {
            return Err(mixed(path));
        }
    }
    Ok(first.cluster_id)
}

/// Checks that a replay which has run out of entries is at its target, or else at the end of all that is known.
fn check_end(
    replay: &Replay,
    target: Target,
    stops: bool,
    later: &BTreeMap<Slot, RestorePoint>,
) -> Result<(), SalvageError> {
    let applied = replay.state.applied();
    let after = later.range(applied.next()..).next().map(|(_, point)| *point);
    if replay.has_reached_target() && (stops || after.is_none()) {
        return Ok(());
    }
    let before = (applied > Slot::ZERO).then(|| RestorePoint::of(&replay.state));
    Err(SalvageError::OutOfReach { target, nearest: Nearest { before, after } })
}

/// Checks that the newest snapshot reaches the beginning of every log.
fn check_reach<Fs: Files>(directories: &[Directory<Fs>], base: &Base) -> Result<(), OpenError> {
    let newest = base.later.last_key_value().map_or(base.state.applied(), |(slot, _)| *slot);
    match directories.iter().find(|directory| directory.needs() > newest) {
        None => Ok(()),
        Some(directory) => Err(OpenError::NoSnapshot {
            directory: directory.name.clone(),
            needs: directory.needs(),
            newest: (newest > Slot::ZERO).then_some(newest),
            damaged: base.damaged.clone(),
        }),
    }
}

/// Picks an entry for each slot after `covered` from all directories. A chosen entry wins, and otherwise the vote with
/// the highest ballot (`salvage-keeps-acknowledged`).
fn pick<Fs: Files>(directories: &[Directory<Fs>], covered: Slot) -> Result<Picks, SalvageError> {
    let mut picks = Picks::new();
    for (index, directory) in directories.iter().enumerate() {
        for (slot, sighting) in directory.sightings_after(covered.max(directory.needs())) {
            let (best, holder) = picks.entry(slot).or_insert((sighting, index));
            if best.is_chosen() && sighting.is_chosen() && best.crc != sighting.crc {
                let first = directories[*holder].name.clone();
                let other = directory.name.clone();
                return Err(SalvageError::Forked { slot, first, other });
            }
            if sighting.rank > best.rank {
                *best = sighting;
                *holder = index;
            }
        }
    }

    // Where one log is truncated, the vote in another may have lost against an entry that is gone. So the picks end
    // before the first such slot that is not known to be chosen.
    let truncated = directories.iter().map(Directory::needs).max().unwrap_or_default();
    let is_chosen = |slot: &Slot| picks.get(slot).is_some_and(|(sighting, _)| sighting.is_chosen());
    if let Some(unknown) = (covered.0 + 1..=truncated.0).map(Slot).find(|slot| !is_chosen(slot)) {
        picks.split_off(&unknown);
    }
    Ok(picks)
}

fn gaps(picks: &Picks, covered: Slot) -> Vec<RangeInclusive<Slot>> {
    let before = std::iter::once(&covered).chain(picks.keys());
    let apart = before.zip(picks.keys()).filter(|(before, slot)| before.next() < **slot);
    apart.map(|(before, slot)| before.next()..=Slot(slot.0 - 1)).collect()
}

/// The last slot to apply. A gap that will be refused ends the log too: the entries before it show which voters count.
fn last_slot(
    picks: &Picks,
    gaps: &[RangeInclusive<Slot>],
    covered: Slot,
    options: &Options,
) -> Result<Slot, SalvageError> {
    let highest = picks.last_key_value().map_or(covered, |(slot, _)| *slot);
    let missing = highest.0 - covered.0 - picks.len() as u64;
    let last = match (gaps.first(), options.after_gap) {
        (None, _) => highest,
        (Some(_), Some(AfterGap::Keep)) if missing <= GAP_SLOTS_MAX => highest,
        (Some(_), Some(AfterGap::Keep)) => return Err(SalvageError::GapTooLong(missing)),
        (Some(gap), Some(AfterGap::Drop) | None) => Slot(gap.start().0 - 1),
    };

    let is_decided = gaps.is_empty() || options.after_gap.is_some();
    match options.skip.iter().find(|slot| **slot <= covered || **slot > last) {
        Some(&slot) if is_decided => Err(SalvageError::CannotSkip { slot, covered, last }),
        _ => Ok(last),
    }
}

/// The voters of the first configuration.
fn founders<Fs: Files>(directories: &[Directory<Fs>], base: &Base) -> Voters {
    let in_snapshot = base.origin.iter().flat_map(|(_, header)| &header.members);
    let in_rosters = directories.iter().flat_map(|directory| &directory.roster);
    let named = in_rosters.map(|entry| (entry.node, Some(entry.incarnation)));
    Voters { config: 1, incarnations: in_snapshot.map(|node| (*node, None)).chain(named).collect() }
}

impl Voters {
    /// The voters of the next slot, unless they are the founders.
    fn of(state: &State) -> Option<Voters> {
        let current = state.configurations().current()?;
        let voters = current.members.iter().filter(|member| member.is_voter());
        Some(Voters {
            config: current.number,
            incarnations: voters.map(|member| (member.node, member.incarnation)).collect(),
        })
    }

    fn coverage<Fs: Files>(&self, directories: &[Directory<Fs>]) -> Coverage {
        let is_read = |node: &NodeId| {
            let mut own = directories.iter().filter(|directory| directory.node() == *node);
            own.any(|directory| directory.lost_state(self, directories).is_none())
        };
        let voters = self.incarnations.keys().copied();
        Coverage {
            config: self.config,
            voters: voters.clone().collect(),
            missing: voters.filter(|node| !is_read(node)).collect(),
        }
    }
}

impl Coverage {
    /// Whether the missing voters are too few to have chosen an entry on their own (`salvage-keeps-acknowledged`).
    pub fn is_complete(&self) -> bool {
        !self.voters.is_empty() && self.missing.len() <= self.voters.len() / 2
    }
}

impl Salvaged {
    /// Writes the state as a backup into an empty file, which errors refer to as `path`. The file is not synced.
    pub fn write<F: File>(&mut self, file: F, path: &str) -> Result<(), Failure> {
        write_state(&mut self.state, self.cluster_id, &self.last, file, path)
    }
}

/// As [`Salvaged::write`], for a state that was replayed from the snapshot with the header `origin`.
pub fn write_backup<F: File>(state: &mut State, origin: &Header, file: F, path: &str) -> Result<(), Failure> {
    let incarnations = origin.members.iter().map(|node| (*node, None)).collect();
    let voters = Voters::of(state).unwrap_or(Voters { config: origin.config, incarnations });
    write_state(state, origin.cluster_id, &voters, file, path)
}

/// Writes `state` into `file` as one complete snapshot.
fn write_state<F: File>(
    state: &mut State,
    cluster_id: u64,
    voters: &Voters,
    file: F,
    path: &str,
) -> Result<(), Failure> {
    let header = Header {
        cluster_id,
        summary: state.begin_snapshot(),
        config: voters.config,
        members: voters.incarnations.keys().copied().collect(),
        taken_unix_ms: 0,
    };

    let mut writer = SnapshotWriter::in_file(file, path.into(), &header, 0)?;
    loop {
        let has_more = state.next_of_snapshot(writer.room(), &mut |item| writer.add(item));
        let has_more =
            has_more.map_err(|mismatch| Failure::new("write", path, std::io::Error::other(mismatch.to_string())))?;
        if !has_more {
            return writer.finish();
        }
        if writer.room() == 0 {
            writer.write_block()?;
        }
    }
}
