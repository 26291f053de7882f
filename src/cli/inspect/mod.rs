//! `synod inspect`: prints the parts of data files, backups or bytes in hex.
//!
//! Files are only read, one part at a time, so memory is bounded by the largest part. The segments of a directory are
//! read as one log; this distinguishes a torn tail from damage. Each part is one line.
//!
//! * `show`: each part as a JSON object. `printer`: the output. `hex`: bytes in hex. `count`: the keys of a backup.
//!   `users`: the users of a backup or of directories. The parser: [`synod_engine::storage::inspect`].

mod count;
mod hex;
mod printer;
mod show;
mod text;
mod users;

use super::data_file::{self, DataFile};
use super::{CliError, CliResult, Exit, Global};
use clap::Args;
use printer::Printer;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use synod_command::text::TextFault;
use synod_engine::storage::inspect::log::LogWalk;
use synod_engine::storage::inspect::{self, Kind};
use synod_engine::storage::restore::MARKER_NAME;

/// Size limit for hex on standard input, which is read into memory.
const HEX_BYTES_MAX: u64 = 256 << 20;
/// Suffixes of files whose contents are not shown, with the reason.
const LEFTOVERS: [(&str, &str); 4] = [
    (
        "SYNCED",
        "how far the log was synced. A start refuses a log that ends earlier, which this command does not check",
    ),
    (".spare", "disk space reserved for the next start"),
    (".tmp", "incomplete; the next start removes it"),
    (".damaged", "set aside as damaged by an earlier start"),
];

/// Decode data files, data directories, backups or hex; exits with 6 if they are damaged
#[derive(Args, Debug)]
pub(super) struct InspectArgs {
    /// Data directories, files or pipes (backups, log segments, snapshots, IDENTITY); `-` reads such a file, or hex,
    /// from standard input
    #[arg(required_unless_present = "hex", value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Decode a frame, record, body or file given in hex. Spaces are ignored, and two spaces start a comment that ends
    /// with the line
    #[arg(long, value_name = "HEX", conflicts_with = "files")]
    hex: Option<String>,
    /// Verify every byte, but print only a summary and any damage: no keys and no values
    #[arg(long, conflicts_with = "hex")]
    check: bool,
    /// Print only the number of keys in a backup that have not expired since, as `synod list --count` does for a cluster.
    /// With --output json, print its header, which counts all keys. Exits with 1 if the file is not a backup
    #[arg(long, conflicts_with = "hex")]
    count: bool,
    /// Print only the users of one backup, or the newest users in the data directories of one cluster, as a file for
    /// `synod restore --users`. Exits with 1 if there are none
    #[arg(long, conflicts_with_all = ["hex", "check", "count"])]
    users: bool,
}

pub(super) fn execute(global: &Global, args: &InspectArgs) -> CliResult {
    if args.users {
        return users::run(global, &args.files);
    }
    if args.count {
        return count::run(&args.files, args.check, global.output);
    }

    let mut printer = Printer::new(global.output, args.check);
    let mut shown = match &args.hex {
        Some(hex) => hex::show_hex(hex, &mut printer),
        None => args.files.iter().try_for_each(|path| show_path(path, &mut printer)),
    };
    if shown.is_ok() {
        shown = printer.finish().map_err(CliError::Io);
    }

    match shown {
        Ok(()) if printer.damage > 0 => Ok(Exit::DAMAGED),
        Ok(()) => Ok(Exit::Done),
        Err(CliError::Io(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Exit::Done),
        Err(error) => Err(error),
    }
}

/// Prints a data directory, a file, or standard input, which may also hold hex.
fn show_path(path: &Path, printer: &mut Printer) -> CliResult<()> {
    if !data_file::is_stdin(path) && path.is_dir() {
        return show_directory(path, printer);
    }

    let input = match DataFile::open(path) {
        Ok(input) => input,
        // The file's first block may be unreadable, while its name still gives its kind.
        Err(words) => {
            return match path.is_file().then(|| open(path)) {
                Some(Ok((file, Some(kind), name))) => show_file(&file, &name, kind, printer),
                _ => Err(CliError::usage(words)),
            };
        }
    };

    let name = input.name.clone();
    let unknown = CliError::usage(if input.is_empty() {
        format!("{name} is empty")
    } else {
        format!("{name} is not a backup, a snapshot, a log segment or an IDENTITY file; {}", data_file::UNPACK_FIRST)
    });
    if !input.is_own() {
        if data_file::is_stdin(path) && !input.is_empty() {
            return hex::show_hex(&read_text(input)?, printer);
        }
        // A regular file with a damaged beginning may still be recognised by its name.
        if !input.is_seekable() {
            return Err(unknown);
        }
    }

    let damaged_backup = input.is_backup().then_some(Kind::Snapshot);
    let file = input.into_file().map_err(CliError::usage)?;
    let kind = Kind::of(&file, &name).map_err(CliError::usage)?;
    show_file(&file, &name, kind.or(damaged_backup).ok_or(unknown)?, printer)
}

fn read_text(input: DataFile) -> CliResult<String> {
    let name = input.name.clone();
    let mut bytes = Vec::new();
    let text = match input.into_reader().take(HEX_BYTES_MAX + 1).read_to_end(&mut bytes) {
        Err(error) => Err(TextFault::Io(error)),
        Ok(length) if length as u64 > HEX_BYTES_MAX => Err(TextFault::TooLong { bytes_max: HEX_BYTES_MAX }),
        Ok(_) => synod_command::text::decode(bytes),
    };
    text.map_err(|cause| {
        CliError::usage(format!("{name} is neither a backup nor hex: {cause}; {}", data_file::UNPACK_FIRST))
    })
}

/// Opens a file read-only and determines its kind.
fn open(path: &Path) -> CliResult<(File, Option<Kind>, String)> {
    let name = path.display().to_string();
    let file = File::open(path).map_err(|error| CliError::usage(format!("{name}: {error}")))?;
    let kind = Kind::of(&file, &name).map_err(CliError::usage)?;
    Ok((file, kind, name))
}

/// Prints one file. For a segment, it is not known whether it is the last of its log, so an invalid end counts as
/// damage.
fn show_file(file: &File, name: &str, kind: Kind, printer: &mut Printer) -> CliResult<()> {
    printer.begin_file(name, kind.name())?;
    let give = &mut |path: &str, offset, part| printer.part(path, offset, part);
    match kind {
        Kind::Identity => inspect::identity(file, name, give)?,
        Kind::Snapshot => inspect::snapshot(file, name, give)?,
        Kind::Segment | Kind::Units => {
            let mut walk = LogWalk::default();
            walk.segment(file, name, give)?;
            walk.finish(false, give)?;
        }
    }
    Ok(())
}

/// Prints a data directory: its files by name, its segments as one log.
fn show_directory(path: &Path, printer: &mut Printer) -> CliResult<()> {
    let failed = |error: io::Error| CliError::usage(format!("{}: {error}", path.display()));
    let mut names = Vec::new();
    for entry in fs::read_dir(path).map_err(failed)? {
        names.push(entry.map_err(failed)?.file_name());
    }
    names.sort();

    let mut log = LogWalk::default();
    for name in names {
        let path = path.join(&name);
        let name = name.to_string_lossy();
        if let Some((_, words)) = LEFTOVERS.iter().find(|(suffix, _)| name.ends_with(suffix)) {
            printer.note(&path.display().to_string(), words)?;
            continue;
        }
        if name == MARKER_NAME {
            printer.note(&path.display().to_string(), "a restore did not finish; repeat it")?;
            continue;
        }

        let (file, kind, name) = open(&path)?;
        match kind {
            None => printer.note(&name, "neither a log file nor a snapshot")?,
            Some(Kind::Segment) => {
                printer.begin_file(&name, Kind::Segment.name())?;
                log.segment(&file, &name, &mut |path, offset, part| printer.part(path, offset, part))?;
            }
            Some(kind) => show_file(&file, &name, kind, printer)?,
        }
    }

    log.finish(true, &mut |path, offset, part| printer.part(path, offset, part))?;
    Ok(())
}
