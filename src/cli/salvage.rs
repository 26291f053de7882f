//! `synod salvage`: writes a backup from the data directories that are left of a cluster.
//!
//! Not here: which entries are taken ([`synod_engine::salvage`]), and the output file (`backup_file`).

use super::backup_file::{self, BackupFile, FileError, Target, Written};
use super::progress::Progress;
use super::{Global, Output, exit, restore};
use clap::{Args, ValueEnum};
use serde_json::{Value, json};
use std::io;
use std::path::{Path, PathBuf};
use synod_command::console::{counted, print_error, print_note};
use synod_command::text::escape;
use synod_engine::salvage::{
    AfterGap, Coverage, OnDamage, Options, SalvageError, Salvaged, Source, describe_gaps, salvage_with,
};
use synod_engine::storage::identity::IDENTITY_NAME;
use synod_engine::storage::{Disk, Failure, OpenError};
use synod_paxos::{NodeId, Slot};

/// Number of damaged places that are listed.
const DAMAGE_SHOWN_MAX: usize = 5;

/// Save the data after a majority is lost: write a backup from the surviving data directories
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub struct SalvageArgs {
    /// The backup to write; - means standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// A data directory of the cluster, or a copy of one. Repeat it for all that survive, including those of
    /// non-voting members
    #[arg(long = "data-dir", required = true, value_name = "DIR")]
    data_dirs: Vec<PathBuf>,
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
Keep the old nodes off. See docs/troubleshooting.md, \"A lost majority\".";

/// Runs the command and returns the exit code.
///
/// # Errors
/// The operating system failed this process, or the backup cannot be written to standard output.
pub fn run(global: &Global, args: &SalvageArgs) -> io::Result<u8> {
    if let Some(why) = args.data_dirs.iter().find_map(|directory| check_directory(directory).err()) {
        print_error(&why);
        return Ok(exit::USAGE);
    }
    let mut output = match create_output(args) {
        Ok(output) => output,
        Err(error) => return Ok(error.report()),
    };
    output.remove_on_signal()?;
    let mut salvaged = match read(global, args) {
        Ok(salvaged) => salvaged,
        Err(error) => {
            print_error(&error.to_string());
            return Ok(code(&error));
        }
    };
    let written = match write(&mut salvaged, &mut output)? {
        Ok(written) => written,
        Err(error) => return Ok(error.report()),
    };
    let words = match global.output {
        Output::Json => escape::json_line(as_json(args, &salvaged, &written)),
        Output::Text => as_text(args, &salvaged, &written),
    };
    backup_file::report_on(&args.file, &words);
    for warning in warnings(args, &salvaged) {
        print_note(format_args!("warning: {warning}"));
    }
    Ok(exit::DONE)
}

/// Refuses a path that is no data directory, and suggests one inside it.
fn check_directory(path: &Path) -> Result<(), String> {
    let name = path.display();
    let entries = std::fs::read_dir(path).map_err(|error| format!("cannot read the directory {name}: {error}"))?;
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
    Err(format!("{name} is not a data directory: it has no file {IDENTITY_NAME}{hint}"))
}

fn create_output(args: &SalvageArgs) -> Result<BackupFile, FileError> {
    let target = backup_file::target(&args.file, args.force, "salvage")?;
    if let Target::File(path) = &target {
        let parent = std::path::absolute(path).ok().and_then(|path| path.parent()?.canonicalize().ok());
        let is_parent = |directory: &&PathBuf| parent.is_some() && directory.canonicalize().ok() == parent;
        if let Some(directory) = args.data_dirs.iter().find(is_parent) {
            let why = format!("{} must not change: write the backup to another directory", directory.display());
            return Err(FileError::Taken(why));
        }
    }
    BackupFile::create(target, args.force)
}

fn read(global: &Global, args: &SalvageArgs) -> Result<Salvaged, SalvageError> {
    let directories: Vec<Disk> = args.data_dirs.iter().map(Disk::read_only).collect();
    let options = Options {
        after_gap: args.after_gap.map(|action| match action {
            GapAction::Keep => AfterGap::Keep,
            GapAction::Drop => AfterGap::Drop,
        }),
        skip: args.skip.iter().copied().map(Slot).collect(),
    };
    let on_damage = if args.past_damage { OnDamage::ReadPast } else { OnDamage::Refuse };
    let mut progress = Progress::new(global);
    let salvaged = salvage_with(&directories, &options, on_damage, &mut |_, state| {
        progress.show(|| format!("applied slot {}", state.applied()));
    });
    progress.end();
    salvaged
}

fn write(salvaged: &mut Salvaged, output: &mut BackupFile) -> io::Result<Result<Written, FileError>> {
    let path = output.path();
    let file = output.file.try_clone().map_err(|source| Failure::new("write to", path.clone(), source));
    match file.and_then(|file| salvaged.write(file, &path)) {
        Ok(()) => output.finish(salvaged.state.snapshot_slot(), salvaged.state.content()),
        Err(failure) => Ok(Err(failure.into())),
    }
}

fn code(error: &SalvageError) -> u8 {
    match error {
        SalvageError::Directory(OpenError::NoSnapshot { .. } | OpenError::Missing { .. })
        | SalvageError::MixedClusters { .. }
        | SalvageError::UnknownCluster { .. }
        | SalvageError::Conflict { .. }
        | SalvageError::CannotDecode { .. }
        | SalvageError::Panic(_) => exit::DAMAGED,
        SalvageError::Directory(error) => restore::code(error),
        SalvageError::CannotSkip { .. } => exit::USAGE,
        SalvageError::Changed(_)
        | SalvageError::NeverJoined(_)
        | SalvageError::Gap { .. }
        | SalvageError::GapTooLong(_)
        | SalvageError::NoData => exit::NOT_DONE,
    }
}

fn as_text(args: &SalvageArgs, salvaged: &Salvaged, written: &Written) -> String {
    let line = |source: &Source| {
        let (node, config, upto, more) = (source.node, source.config, source.chosen_upto, source.later_entries);
        let entries = if more == 1 { "entry" } else { "entries" };
        let role = if source.is_voter || salvaged.coverage.voters.is_empty() { "" } else { "; not a voter" };
        format!("{node}: configuration {config}, chosen up to slot {upto}, {more} more accepted {entries}{role}\n")
    };
    let mut text: String = salvaged.sources.iter().map(line).collect();
    text += &written.as_line(&args.file);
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
    salvaged.coverage.is_complete() && args.skip.is_empty()
}

fn voters_read(coverage: &Coverage) -> String {
    let voters = coverage.voters.len();
    let of_config = match coverage.config {
        ..=1 => String::new(),
        config => format!(" of configuration {config}"),
    };
    format!("read {} of {}{of_config}", voters - coverage.missing.len(), counted(voters as u64, "voter"))
}

fn warnings(args: &SalvageArgs, salvaged: &Salvaged) -> Vec<String> {
    let mut warnings = Vec::new();
    for source in &salvaged.sources {
        if let Some(why) = source.lost_state {
            warnings.push(format!("{} does not count as a voter: {why}", source.directory));
        }
        if let Some(torn) = &source.torn_tail {
            let (file, offset) = (&torn.file, torn.offset);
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
    let effect = if is_replaced { "; other files have this data, so nothing is lost" } else { "" };
    let damage = salvaged.harmless_damage.iter().take(DAMAGE_SHOWN_MAX);
    warnings.extend(damage.map(|damage| format!("{damage}{effect}")));
    if !salvaged.gaps.is_empty() {
        let action = match args.after_gap {
            Some(GapAction::Keep) => "kept, so the result may be a state that never existed",
            Some(GapAction::Drop) | None => "dropped",
        };
        let (gaps, entries) = (describe_gaps(&salvaged.gaps), salvaged.entries_after_gap);
        warnings.push(format!("no directory has {gaps}; the later entries ({entries}) were {action}"));
    }
    for slot in &args.skip {
        warnings
            .push(format!("slot {slot} was skipped: its writes are missing, and later ones may have other results"));
    }
    let Coverage { voters, missing, .. } = &salvaged.coverage;
    if voters == missing && (voters.is_empty() || !salvaged.damaged_logs.is_empty()) {
        warnings.push("read no voter with an intact log. The latest writes may be missing".into());
    } else if !salvaged.coverage.is_complete() {
        let mut missing: Vec<String> = salvaged.coverage.missing.iter().map(NodeId::to_string).collect();
        let last = missing.pop().unwrap_or_default();
        let missing = if missing.is_empty() { last } else { format!("{} and {last}", missing.join(", ")) };
        let read = voters_read(&salvaged.coverage);
        warnings.push(format!("{read}. Writes that only {missing} stored are missing"));
    }
    warnings
}
