//! `synod salvage`: writes a backup from the data directories that are left of a cluster, or from an archive.
//!
//! `docs/reference/recovery.md` has the rules that users see.
//!
//! Not here: which entries are taken ([`synod_engine::salvage`], `archive`), and the output file (`backup_file`).

use super::archive::{self, Catalog, Finding, Restored};
use super::backup_file::{self, BackupFile, Written, file_error};
use super::{CliError, CliResult, Exit, Global, Output, restore};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;
use synod_command::console::{ProgressLine, counted, print_note};
use synod_command::text::escape;
use synod_engine::archive::is_misdated;
use synod_engine::kv::State;
use synod_engine::kv::item::Summary;
use synod_engine::salvage::{
    AfterGap, Coverage, OnDamage, Options, RestorePoint, SalvageError, Salvaged, Source, Span, Target, describe_gaps,
    salvage_span, write_backup,
};
use synod_engine::storage::identity::IDENTITY_NAME;
use synod_engine::storage::{Disk, Failure, OpenError};
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::details::format_date;
use synod_proto::kv::{Moment, Point};

/// Number of damaged places that are listed.
const DAMAGE_SHOWN_MAX: usize = 5;

/// Write a backup of any moment from data directories or an archive: after a mistake, or after a majority is lost
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub(super) struct SalvageArgs {
    /// The backup to write; - means standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// A data directory of the cluster, or a copy of one. Repeat it for all that survive, including those of
    /// non-voting members. An outdated copy counts as an intact voter, unless another directory knows better
    #[arg(long = "data-dir", required_unless_present = "archive", value_name = "DIR")]
    data_dirs: Vec<PathBuf>,
    /// Read the folder of `synod archive` instead of data directories
    #[arg(long, value_name = "FOLDER", conflicts_with_all = ["data_dirs", "after_gap", "past_damage", "skip"])]
    archive: Option<PathBuf>,
    /// Stop at this revision or time instead of the end: 1041, 10m (ago) or 2026-01-31T12:00:00Z
    #[arg(long, value_name = "REV|TIME")]
    at: Option<Point>,
    /// What to do with entries after a slot that no directory has
    #[arg(long, value_enum, value_name = "ACTION")]
    after_gap: Option<GapAction>,
    /// Use what can still be read of a damaged log. One that its node has set aside is always read that way
    #[arg(long)]
    past_damage: bool,
    /// Leave out the entry in this slot, because applying it stops every node. May be repeated
    #[arg(long, value_name = "SLOT")]
    skip: Vec<u64>,
    /// Replace an existing file. For a symbolic link, replace its target
    #[arg(long)]
    force: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum GapAction {
    /// Apply them, which can produce a state that never existed
    Keep,
    /// End before the gap
    Drop,
}

const HELP: &str = "\
The directories are only read, and no cluster is contacted. No acknowledged write is lost if the directories of
2 of 3 voters, or 3 of 5, are given; with fewer, the latest writes may be missing. Then initialize a new cluster:
  synod salvage saved.snap --data-dir /data/2
  synod restore saved.snap --data-dir /data/new    # on each new node; start it with --join
  synod init --restored 1=db1:7001 2=db2:7001 3=db3:7001
Keep the old nodes off. See docs/site-loss.md. For --at and --archive, see docs/archive.md.";

pub(super) fn execute(global: &Global, args: &SalvageArgs) -> CliResult {
    args.data_dirs.iter().try_for_each(|directory| check_directory(directory))?;
    let mut output = create_output(args)?;
    output.remove_on_signal()?;

    let mut progress = global.progress();
    let target = args.at.map(target_of);
    let Report { text, mut json, reached, warnings } = match &args.archive {
        Some(folder) => from_archive(args, folder, target, &mut output, &mut progress)?,
        None => from_directories(args, target, &mut output, &mut progress)?,
    };

    json["time"] = (reached.unix_ms > 0).then(|| format_date(reached.unix_ms)).into();
    let words = match global.output {
        Output::Json => escape::json_line(json),
        Output::Text => text,
    };
    backup_file::report_on(&args.file, &words);
    warn(&warnings);
    Ok(Exit::Done)
}

/// What the command prints about a backup that it has written.
struct Report {
    text: String,
    json: Value,
    reached: RestorePoint,
    warnings: Vec<String>,
}

fn from_directories(
    args: &SalvageArgs,
    target: Option<Target>,
    output: &mut BackupFile,
    progress: &mut ProgressLine,
) -> CliResult<Report> {
    let (mut salvaged, later_ms) = read(args, target, progress)?;
    // The replay has stopped before an entry that is dated after `--at`. If that date is even later than the last
    // change of the files, a clock was ahead, and the result may lack writes.
    if let Some((entry_ms, file_ms)) = later_ms.zip(last_modified_ms(&args.data_dirs))
        && is_misdated(entry_ms, file_ms)
    {
        return Err(CliError::not_done(archive::misdated(salvaged.state.revision(), entry_ms)));
    }

    let summary = salvaged.state.summary();
    let reached = RestorePoint::of(&salvaged.state);
    let written = write(output, &summary, reached, progress, |file, path| salvaged.write(file, path))?;
    Ok(Report {
        text: as_text(args, &salvaged, &written),
        json: as_json(args, &salvaged, &written),
        reached,
        warnings: warnings(args, &salvaged),
    })
}

fn from_archive(
    args: &SalvageArgs,
    folder: &Path,
    target: Option<Target>,
    output: &mut BackupFile,
    progress: &mut ProgressLine,
) -> CliResult<Report> {
    let catalog = Catalog::read(folder)?;
    let mut findings = catalog.findings();
    let restored = archive::restore(&catalog, target, &mut findings, progress);
    progress.end();
    let mut warnings = Vec::from_iter(findings.iter().map(|finding| finding.words.clone()));
    let Restored { mut state, origin, complete_unix_ms } = restored.inspect_err(|_| warn(&warnings))?;

    warnings.extend(flush_warning(args, &state));
    let reached = RestorePoint::of(&state);
    let written =
        write(output, &state.summary(), reached, progress, |file, path| write_backup(&mut state, &origin, file, path))?;

    let complete = complete_unix_ms.map(format_date);
    let mut text = format!("{}reached {reached}\n", written.as_line(&args.file));
    text.extend(complete.iter().map(|time| format!("the archive ends at {time}: any later writes are missing\n")));

    let mut json = written.as_json(&args.file);
    json["archive_end"] = complete.into();
    json["findings"] = findings.iter().map(Finding::as_json).collect();
    Ok(Report { text, json, reached, warnings })
}

/// The history shows the delete of a flushed key at a later revision than the flush. So the revision before that delete
/// looks like a good one, and is not.
fn flush_warning(args: &SalvageArgs, state: &State) -> Option<String> {
    let before = args.at.and(state.revision_before_unfinished_flushes())?;
    let revision = state.revision();
    Some(format!(
        "revision {revision} is within a flush or prefix delete, so the backup has none of its keys. For them, use --at {before}"
    ))
}

fn warn(warnings: &[String]) {
    for warning in warnings {
        print_note(format_args!("warning: {warning}"));
    }
}

/// Without a cluster to ask, a time ago counts from this machine's clock.
pub(super) fn target_of(point: Point) -> Target {
    match point {
        Point::Revision(revision) => Target::Revision(revision),
        Point::Time(Moment::Date(unix_ms)) => Target::Date(unix_ms),
        Point::Time(Moment::Ago(ms)) => {
            Target::Date((UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64).saturating_sub(ms))
        }
    }
}

/// Refuses a path that is no data directory, and suggests one inside it.
pub(super) fn check_directory(path: &Path) -> CliResult<()> {
    let name = path.display();
    let entries = std::fs::read_dir(path)
        .map_err(|error| CliError::usage(format!("cannot read the directory {name}: {error}")))?;
    let mut inside: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    if inside.iter().any(|path| path.ends_with(IDENTITY_NAME)) {
        return Ok(());
    }

    inside.sort();
    let hint = match inside.iter().find(|path| path.join(IDENTITY_NAME).exists()) {
        Some(found) => format!("; did you mean {}?", found.display()),
        None if inside.iter().any(|path| path.extension().is_some_and(|end| end == "snap")) => {
            "; `synod restore` accepts a snapshot in it as a backup".into()
        }
        None => String::new(),
    };
    Err(CliError::usage(format!("{name} is not a data directory: it has no file {IDENTITY_NAME}{hint}")))
}

fn create_output(args: &SalvageArgs) -> CliResult<BackupFile> {
    let target = backup_file::target(&args.file, args.force, "salvage")?;
    if let backup_file::Target::File(path) = &target {
        let parent = std::path::absolute(path).ok().and_then(|path| path.parent()?.canonicalize().ok());
        let is_parent = |directory: &&PathBuf| parent.is_some() && directory.canonicalize().ok() == parent;
        let is_above = |folder: &&PathBuf| {
            folder.canonicalize().is_ok_and(|folder| parent.as_ref().is_some_and(|parent| parent.starts_with(folder)))
        };
        if let Some(directory) = args.data_dirs.iter().find(is_parent).or(args.archive.iter().find(is_above)) {
            let why = format!("{} must not change: write the backup to another directory", directory.display());
            return Err(CliError::not_done(why));
        }
    }
    BackupFile::create(target, args.force)
}

/// The Unix time at which a file in these directories was last written.
fn last_modified_ms(directories: &[PathBuf]) -> Option<u64> {
    let files = directories.iter().filter_map(|directory| directory.read_dir().ok()).flatten().flatten();
    let last = files.filter_map(|file| file.metadata().ok()?.modified().ok()).max()?;
    Some(last.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64)
}

/// Reads the data directories and replays them up to `target`. If a time in `--at` has stopped the replay, also returns
/// the Unix time of the first entry that was not applied.
fn read(
    args: &SalvageArgs,
    target: Option<Target>,
    progress: &mut ProgressLine,
) -> Result<(Salvaged, Option<u64>), SalvageError> {
    let directories: Vec<Disk> = args.data_dirs.iter().map(Disk::read_only).collect();
    let options = Options {
        after_gap: args.after_gap.map(|action| match action {
            GapAction::Keep => AfterGap::Keep,
            GapAction::Drop => AfterGap::Drop,
        }),
        skip: args.skip.iter().copied().map(Slot).collect(),
    };
    let on_damage = if args.past_damage { OnDamage::ReadPast } else { OnDamage::Refuse };
    let span = target.map_or(Span::Newest, Span::UpTo);

    progress.show_now("reading the data directories");
    let mut later_ms = None;
    let salvaged = salvage_span(&directories, &options, on_damage, span, &mut |_, replay| {
        later_ms = replay.later_ms;
        progress.show(|| format!("applied slot {}", replay.state.applied()));
    });
    progress.end();
    Ok((salvaged?, later_ms))
}

/// Has `fill` write the state with this summary, and completes the backup.
fn write(
    output: &mut BackupFile,
    summary: &Summary,
    reached: RestorePoint,
    progress: &mut ProgressLine,
    fill: impl FnOnce(File, &str) -> Result<(), Failure>,
) -> CliResult<Written> {
    progress.show_now(&format!("writing and verifying {}", counted(summary.keys, "key")));
    let path = output.path();
    let file = output.file.try_clone().map_err(|source| Failure::new("write to", path.clone(), source));
    let written = match file.and_then(|file| fill(file, &path)) {
        Ok(()) => output.finish(summary.slot, summary.content, reached.unix_ms),
        Err(failure) => Err(file_error(failure)),
    };
    progress.end();
    written
}

impl From<SalvageError> for CliError {
    fn from(error: SalvageError) -> CliError {
        let exit = match &error {
            SalvageError::Directory(OpenError::NoSnapshot { .. } | OpenError::Missing { .. })
            | SalvageError::MixedClusters { .. }
            | SalvageError::UnknownCluster { .. }
            | SalvageError::Forked { .. }
            | SalvageError::CannotDecode { .. }
            | SalvageError::Panic(_) => Exit::DAMAGED,
            SalvageError::Directory(error) => restore::code(error),
            SalvageError::CannotSkip { .. } => Exit::Usage,
            SalvageError::Changed(_)
            | SalvageError::NeverJoined(_)
            | SalvageError::Gap { .. }
            | SalvageError::GapTooLong(_)
            | SalvageError::OutOfReach { .. }
            | SalvageError::NoData => Exit::NotDone,
        };
        CliError::new(exit, error)
    }
}

fn as_text(args: &SalvageArgs, salvaged: &Salvaged, written: &Written) -> String {
    let line = |source: &Source| {
        let node = source.node;
        let config = source.config;
        let upto = source.chosen_upto;
        let more = source.later_entries;
        let entries = if more == 1 { "entry" } else { "entries" };
        let role = if source.is_voter || salvaged.coverage.voters.is_empty() {
            ""
        } else {
            "; not a voter"
        };
        format!("{node}: configuration {config}, chosen up to slot {upto}, {more} more accepted {entries}{role}\n")
    };

    let mut text: String = salvaged.sources.iter().map(line).collect();
    text += &written.as_line(&args.file);
    if args.at.is_some() {
        text += &format!("reached {}\n", RestorePoint::of(&salvaged.state));
    }
    if is_complete(args, salvaged) {
        text += &format!("{}: no acknowledged write is missing\n", voters_read(&salvaged.coverage));
    }
    text
}

fn as_json(args: &SalvageArgs, salvaged: &Salvaged, written: &Written) -> Value {
    let source = |source: &Source| {
        json!({
            "directory": source.directory,
            "node": source.node.0,
            "configuration": source.config,
            "chosen_upto": source.chosen_upto.0,
            "later_entries": source.later_entries,
            "counts_as_voter": source.is_voter && source.lost_state.is_none(),
        })
    };
    let ids = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect::<Value>();

    let mut object = written.as_json(&args.file);
    object["directories"] = salvaged.sources.iter().map(source).collect();
    object["configuration"] = salvaged.coverage.config.into();
    object["voters"] = ids(&salvaged.coverage.voters);
    object["missing_voters"] = ids(&salvaged.coverage.missing);
    object["gaps"] = salvaged.gaps.iter().map(|gap| json!([gap.start().0, gap.end().0])).collect();
    object["damaged_logs"] = json!(salvaged.damaged_logs);
    object["skipped"] = json!(args.skip);
    object["complete"] = is_complete(args, salvaged).into();
    object
}

/// Whether the backup has every acknowledged write.
fn is_complete(args: &SalvageArgs, salvaged: &Salvaged) -> bool {
    salvaged.coverage.is_complete() && args.skip.is_empty() && args.at.is_none()
}

fn voters_read(coverage: &Coverage) -> String {
    let voters = coverage.voters.len();
    let of_config = match coverage.config {
        ..=1 => String::new(),
        config => format!(" of configuration {config}"),
    };
    format!("read {} of {}{of_config}", voters - coverage.missing.len(), counted(voters as u64, "voter"))
}

/// Lists the damage that was found, and every reason why the backup may lack writes.
fn warnings(args: &SalvageArgs, salvaged: &Salvaged) -> Vec<String> {
    let mut warnings = Vec::from_iter(flush_warning(args, &salvaged.state));
    for source in &salvaged.sources {
        if let Some(why) = source.lost_state {
            warnings.push(format!("{} does not count as a voter: {why}", source.directory));
        }
        if let Some(torn) = &source.torn_tail {
            let file = &torn.file;
            let offset = torn.offset;
            warnings.push(format!(
                "{file} ends with an incomplete write at offset {offset}, which is ignored. This is normal after a crash; \
                 if the disk is failing, that write may have been acknowledged"
            ));
        }
    }

    let logs = salvaged.damaged_logs.iter();
    warnings.extend(logs.map(|directory| format!("{directory} has a damaged log, whose readable entries were used")));

    // Say that nothing is lost only if the coverage is complete. Otherwise a damaged or missing log may lack what a
    // damaged snapshot held.
    let is_replaced = salvaged.coverage.is_complete();
    let effect = if is_replaced {
        "; other files have this data, so nothing is lost"
    } else {
        ""
    };
    let damage = salvaged.harmless_damage.iter().take(DAMAGE_SHOWN_MAX);
    warnings.extend(damage.map(|damage| format!("{damage}{effect}")));

    if !salvaged.gaps.is_empty() {
        let action = match args.after_gap {
            Some(GapAction::Keep) => "kept, so the result may be a state that never existed",
            Some(GapAction::Drop) | None => "dropped",
        };
        let gaps = describe_gaps(&salvaged.gaps);
        let entries = salvaged.entries_after_gap;
        warnings.push(format!("no directory has {gaps}; the later entries ({entries}) were {action}"));
    }

    for slot in &args.skip {
        warnings
            .push(format!("slot {slot} was skipped: its writes are missing, and later ones may have other results"));
    }

    let is_chosen = |source: &Source| source.chosen_upto >= salvaged.state.applied();
    if args.at.is_some() && salvaged.damaged_logs.is_empty() && salvaged.sources.iter().any(is_chosen) {
        return warnings; // the other voters could add only later writes
    }

    let Coverage { voters, missing, .. } = &salvaged.coverage;
    if voters == missing && (voters.is_empty() || !salvaged.damaged_logs.is_empty()) {
        warnings.push("read no voter with an intact log. The latest writes may be missing".into());
    } else if !salvaged.coverage.is_complete() {
        let mut missing: Vec<String> = salvaged.coverage.missing.iter().map(NodeId::to_string).collect();
        let last = missing.pop().unwrap_or_default();
        let missing = if missing.is_empty() {
            last
        } else {
            format!("{} and {last}", missing.join(", "))
        };
        let read = voters_read(&salvaged.coverage);
        warnings.push(format!("{read}. Writes that only {missing} stored are missing"));
    }
    warnings
}
