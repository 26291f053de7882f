//! `synod import`: writes an export of Synod, etcd or Consul, or a Redis dump, to a cluster.
//!
//! A regular file is read twice: it is checked whole before the first write. A stream is written as it arrives, up to its
//! first bad line. To write a line again does no harm, so an import that ended early continues with any line before the
//! first one that is not written.
//!
//! In Redis dumps and the JSON documents of etcd and Consul, the number of a key takes the place of a line number.
//!
//! * `input`: the entries of a file or stream. `document`: those of a JSON document. `entry`: one of them.
//! * `foreign`: the formats of other programs. `rdb`: Redis dumps. `writer`: writes in flight.

mod document;
mod entry;
mod foreign;
mod input;
mod rdb;
mod writer;

use super::global::cluster_flags;
use super::progress::Progress;
use super::{Global, Output, exit};
use crate::cli::data::show::show_failure;
use crate::cli::data::undo;
use clap::Args;
use input::Input;
use serde_json::json;
use std::fs::File;
use std::io::{self, Seek};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use synod_client::End;
use synod_command::console::{counted, print_error, report, signals};
use synod_command::render::quote;
use synod_command::text;
use writer::{Changes, Skipped, Writer};

/// Import a Synod, etcd or Consul export, or a Redis dump; existing keys are overwritten, and others are kept
#[derive(Args, Debug)]
#[command(after_help = HELP)]
pub struct ImportArgs {
    /// The export file, or an append-only directory of Redis; `-` reads standard input
    #[arg(value_name = "FILE|-")]
    file: PathBuf,
    /// Do not overwrite existing keys
    #[arg(long)]
    if_absent: bool,
    /// Leave out the keys of a Redis dump that Synod cannot store, such as values above 16 MiB, and name them
    #[arg(long)]
    skip_unsupported: bool,
    /// Resume an interrupted import at this line (for Redis, etcd and Consul, at this key number)
    #[arg(long, value_name = "N", default_value_t = 1, hide_default_value = true, value_parser = clap::value_parser!(u64).range(1..))]
    from_line: u64,
}

const HELP: &str = r#"Each line is an object with a key, a value, and an optional TTL in milliseconds:
  {"key":"color","value":"blue"}
  {"key":"session/7","value":"ann","ttl_ms":60000}
  {"key_base64":"/wA=","value_base64":"AAEC"}
  {"key":"jobs","type":"list","elements":["a","b"]}

Redis dumps, and etcd and Consul exports, are detected automatically:
  redis-cli --rdb dump.rdb && synod import dump.rdb
  etcdctl get '' --prefix -w json | synod import -
  consul kv export | synod import -"#;

/// Runs the command and returns the exit code.
pub fn run(global: &Global, args: &ImportArgs) -> io::Result<u8> {
    let refuse = |why: &dyn std::fmt::Display| {
        print_error(&format!("{}: {why}; nothing was written", text::name(&args.file)));
        Ok(exit::USAGE)
    };
    let mut progress = Progress::new(global);
    let mut file = match open(&args.file) {
        Ok(file) => file,
        Err(error) => return refuse(&error),
    };
    let mut total = None;
    if args.file != Path::new("-") && file.metadata()?.is_file() {
        let checked = check(file.try_clone()?, args, &mut progress);
        progress.end();
        match checked {
            Ok(entries) => total = Some(entries),
            Err(why) => return refuse(&why),
        }
        file.rewind()?;
    }
    let mut input = match Input::new(file, args.skip_unsupported) {
        Ok(input) => input,
        Err(why) => return refuse(&why),
    };
    let unit = input.unit();
    let mut writer = Writer::new(global, args.if_absent)?;
    let open_line = on_interrupt(Continuation::new(global, args), args.from_line, progress.eraser())?;
    let written = write(&mut input, args.from_line, &mut writer, |writer, line| {
        open_line.store(line, Ordering::SeqCst);
        let done = writer.written() + writer.kept();
        progress.show(|| match total {
            Some(total) => format!("{done} of {total} {unit}s"),
            None => format!("{done} {unit}s"),
        });
    });
    progress.end();
    let stopped = match written {
        Ok(stopped) => stopped,
        Err(error) => {
            print_error(&format!("unknown, further lines may be written: {error}"));
            return Ok(exit::UNKNOWN);
        }
    };
    if writer.written() > 0 || stopped.is_none() {
        input.warnings(args.file.is_dir()).iter().for_each(|warning| print_error(warning));
    }
    let code = conclude(global, args, &writer, unit, stopped);
    let Changes { revisions, prefix, collections } = writer.close();
    if let (Some(prefix), Ok(mut client)) = (prefix, global.client())
        && undo::offer(global, &mut client, &prefix, revisions)
        && collections > 0
    {
        print_error(&format!("that takes back only the strings, and not the {}", counted(collections, "collection")));
    }
    Ok(code)
}

fn open(path: &Path) -> io::Result<File> {
    match path == Path::new("-") {
        // Without the buffer of `io::stdin`, `Input` can tell whether more is there.
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false if path.is_dir() => File::open(rdb::whole_base(path).map_err(io::Error::other)?),
        false => File::open(path),
    }
}

/// Reads a whole file. Returns the number of entries that are to be written.
fn check(file: File, args: &ImportArgs, progress: &mut Progress) -> Result<u64, String> {
    let mut input = Input::new(file, args.skip_unsupported)?;
    let mut entries = 0;
    while let Some((number, _)) = input.next(1)? {
        entries += u64::from(number >= args.from_line);
        progress.show(|| format!("checked {}", counted(number, input.unit())));
    }
    Ok(entries)
}

/// Why an import ended before the end of its input: the first line that is not written, and the cause if it is that line.
struct Stopped {
    /// `None`: all are written, and the input turned out to be wrong as a whole.
    line: Option<u64>,
    why: Option<String>,
}

/// Makes a signal print the command that resumes the import. The caller keeps the returned number at the first line
/// that may not have been written.
fn on_interrupt(
    continuation: Continuation,
    from_line: u64,
    erase_progress: impl FnOnce() + Send + 'static,
) -> io::Result<Arc<AtomicU64>> {
    let open_line = Arc::new(AtomicU64::new(from_line));
    let line = open_line.clone();
    signals::clean_up_with(move || {
        erase_progress();
        print_error(&format!("interrupted; {}", continuation.at(line.load(Ordering::SeqCst))));
    })?;
    Ok(open_line)
}

/// Writes the entries. Returns once all of them are written, or none can follow. `show` receives the first line that may
/// not be written.
fn write(
    input: &mut Input,
    from_line: u64,
    writer: &mut Writer,
    mut show: impl FnMut(&Writer, u64),
) -> io::Result<Option<Stopped>> {
    let mut next = from_line;
    let mut bad = None;
    while writer.failure().is_none() {
        if input.would_wait() {
            writer.finish()?;
        }
        show(writer, writer.first_open_line().unwrap_or(next));
        match input.next(from_line) {
            Ok(None) => break,
            Ok(Some((number, entry))) => {
                writer.add(number, entry)?;
                next = number + 1;
            }
            Err(why) => {
                bad = Some(why);
                break;
            }
        }
    }
    writer.finish()?;
    let is_complete = bad.is_none() && writer.failure().is_none();
    let line = writer.first_open_line().or((writer.failure().is_some() || !input.is_past_last_key()).then_some(next));
    Ok((!is_complete).then_some(Stopped { line, why: bad }))
}

/// Reports what was written, and how to continue. Returns the exit code.
fn conclude(global: &Global, args: &ImportArgs, writer: &Writer, unit: &str, stopped: Option<Stopped>) -> u8 {
    let (written, kept) = (writer.written(), writer.kept());
    let words = match kept {
        0 => format!("imported {}", counted(written, unit)),
        _ => format!("imported {}, kept {}", counted(written, unit), counted(kept, "existing key")),
    };
    warn_of(writer.skipped());
    let Some(Stopped { line, why }) = stopped else {
        let output = match global.output {
            Output::Json => {
                let object = json!({ "outcome": "done", "answer": "imported", "count": written, "kept": kept });
                format!("{object}\n")
            }
            Output::Text => format!("{words}\n"),
        };
        if written + kept == 0 {
            // An export that failed leaves an empty file, too.
            print_error(&format!("{}: no {unit} to import", text::name(&args.file)));
        }
        report(output.as_bytes());
        return exit::DONE;
    };
    let code = match writer.failure() {
        Some(end) => {
            report(&show_failure(global, end));
            exit::of(end)
        }
        None => {
            print_error(&format!("{}: {}", text::name(&args.file), why.unwrap_or_default()));
            exit::USAGE
        }
    };
    for key in writer.incomplete() {
        let advice = if args.if_absent { "; delete it before you continue" } else { "" };
        print_error(&format!("the collection {} is incomplete{advice}", quote(key)));
    }
    let is_changed = written + kept > 0 || !writer.incomplete().is_empty();
    match (writer.failure().is_some_and(End::is_maybe_done) || is_changed, line) {
        (true, Some(line)) => print_error(&format!("{words}; {}", Continuation::new(global, args).at(line))),
        (true, None) => print_error(&format!("{words} from it; delete what was imported before you import a new dump")),
        (false, _) => print_error("nothing was written"),
    }
    code
}

fn warn_of(skipped: &Skipped) {
    for key in &skipped.keys {
        print_error(&format!("the elements of {} were not imported, because that key exists", quote(key)));
    }
    if skipped.unnamed > 0 {
        print_error(&format!("the same holds for {}", counted(skipped.unnamed, "further collection")));
    }
    if !skipped.keys.is_empty() {
        print_error("to recover those elements, import them under another key: see docs/history.md#a-mistaken-delete");
    }
}

/// The command that continues an import, around its `--from-line`.
struct Continuation {
    flags: String,
    file: String,
}

impl Continuation {
    fn new(global: &Global, args: &ImportArgs) -> Continuation {
        let if_absent = args.if_absent.then(|| "--if-absent".to_owned());
        let skips = args.skip_unsupported.then(|| "--skip-unsupported".to_owned());
        let flags = cluster_flags(global).into_iter().chain(if_absent).chain(skips);
        let name = args.file.to_string_lossy();
        Continuation {
            flags: flags.map(|flag| flag + " ").collect(),
            file: shlex::try_quote(&name).map_or_else(|_| "FILE".into(), String::from),
        }
    }

    fn at(&self, line: u64) -> String {
        format!("to continue: synod import {}--from-line {line} {}", self.flags, self.file)
    }
}
