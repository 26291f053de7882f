//! `synod export`: keys with their values as lines of JSON, all as of one revision. `synod import` reads them.
//!
//! Not here: the state of a cluster with its revisions ([`super::backup`]).

use super::data::show_failure;
use super::data::spool::Spool;
use super::progress::Progress;
use super::{Global, exit};
use crate::command::render::{put_bytes, quote};
use crate::console::{counted, print, print_error, print_note, print_with};
use crate::kv::Range;
use crate::kv::command::KEY_BYTES_MAX;
use crate::kv::query::Entry;
use crate::text::escape;
use clap::Args;
use serde_json::{Map, Value};
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt;

/// Print keys and values as JSON Lines, from one consistent snapshot
#[derive(Args, Debug)]
pub struct ExportArgs {
    /// Export only keys with this prefix
    #[arg(value_name = "PREFIX")]
    prefix: Option<OsString>,
}

/// Runs the command and returns the exit code.
///
/// # Errors
/// The operating system failed this process, or standard output cannot be written.
pub fn run(global: &Global, args: &ExportArgs) -> io::Result<u8> {
    let prefix = args.prefix.clone().unwrap_or_default().into_vec();
    if prefix.len() > KEY_BYTES_MAX {
        print_error(&format!(
            "the prefix has {} bytes, no key has more than {KEY_BYTES_MAX}",
            prefix.len()
        ));
        return Ok(exit::USAGE);
    }
    let mut client = global.client()?;
    let mut spool = Spool::new(false);
    let (mut progress, mut keys) = (Progress::new(global), 0_u64);
    let read = spool.read(&mut client, Range::of_prefix(prefix.clone()), |entry| {
        keys += 1;
        progress.show(|| format!("read {}", counted(keys, "key")));
        line(entry)
    });
    progress.end();
    match read? {
        Ok(revision) => {
            write(spool, revision, &prefix)?;
            Ok(exit::DONE)
        }
        Err(end) => {
            print(&show_failure(global, &end))?;
            Ok(exit::of(&end))
        }
    }
}

/// Writes all lines, then a summary to standard error. Nothing more if the reader has closed the pipe.
fn write(spool: Spool, revision: u64, prefix: &[u8]) -> io::Result<()> {
    let (mut keys, mut is_complete) = (0_u64, false);
    print_with(|out| {
        spool.each(&mut |line| {
            keys += 1;
            out.write_all(line)
        })?;
        out.flush()?;
        is_complete = true;
        Ok(())
    })?;
    match keys {
        _ if !is_complete => {}
        // The prefix may be meant as the name of a file.
        0 if !prefix.is_empty() => print_error(&format!("no key begins with {}", quote(prefix))),
        keys => print_note(format_args!("{} as of revision {revision}", counted(keys, "key"))),
    }
    Ok(())
}

/// The line of a key.
fn line(entry: &Entry) -> Vec<u8> {
    let mut object = Map::new();
    put_bytes(&mut object, "key", &entry.key);
    put_bytes(&mut object, "value", &entry.value.value);
    if let Some(ttl_ms) = entry.ttl_ms {
        // A key whose time is over may still be there for a moment.
        object.insert("ttl_ms".into(), ttl_ms.max(1).into());
    }
    escape::json_line(Value::Object(object)).into_bytes()
}
