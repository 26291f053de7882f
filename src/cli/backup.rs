//! `synod backup`: writes the state of a running cluster to one file.
//!
//! 1. A linearizable read returns a slot. Every write that was acknowledged before the backup began is in the log up to
//!    that slot.
//! 2. A node, preferably a follower, is asked for a snapshot of that slot or a later one. It takes one if it has none.
//! 3. The file arrives in pieces and is stored under a temporary name. If the connection breaks, the copy continues
//!    from any node that offers the same file: snapshots of the same slot have the same bytes on all nodes.
//! 4. The file is synced and read back, and its digest is compared with the one that was offered
//!    ([`crate::storage::backup`]). Only then does it get its name, or go to standard output.

use super::restore::{as_json, as_words, code};
use super::{Global, Output, exit};
use crate::client::blocking::Client;
use crate::client::source::Source;
use crate::client::{Cause, End};
use crate::console::{print_all, print_error, print_note, report, signals};
use crate::kv::item::Summary;
use crate::kv::{Expect, Op};
use crate::paxos::Slot;
use crate::storage::{Disk, Failure, File, Files, OpenError, backup};
use crate::text::escape;
use crate::wire::transfer::{CHUNK_BYTES, OFFSET_OF_NO_BYTE};
use crate::wire::{Code, RequestOp, Served, Transfer};
use bytes::Bytes;
use clap::Args;
use serde_json::{Value, json};
use std::fs::{self, OpenOptions};
use std::io::{self, IoSlice, IsTerminal};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Number of pieces that are requested ahead.
const PIECES_AHEAD: u64 = 4;
/// The file name that means standard output.
const STDOUT: &str = "-";
/// Pause before a node that is still taking its snapshot is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Number of times that all endpoints are tried without receiving another piece.
const ROUNDS_MAX: u32 = 3;
/// Number of restarts because the snapshot being copied was replaced by a newer one.
const RESTARTS_MAX: u32 = 10;

/// Write a consistent, verified backup of the running cluster to a file
#[derive(Args, Debug)]
pub struct BackupArgs {
    /// The file to write; - means standard output
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Replace an existing file. For a symbolic link, replace its target
    #[arg(long)]
    force: bool,
}

/// Why there is no backup.
enum BackupError {
    /// The file cannot be written, or its contents are not what was offered.
    File(OpenError),
    /// The name is in use by something that must not be replaced; the reason.
    Taken(String),
    /// No node could be copied from; the reason of each.
    NoSource(Vec<String>),
}

/// A snapshot that a node offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Offer {
    slot: Slot,
    bytes: u64,
    content: u64,
}

/// Destination of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    Stdout,
    File(PathBuf),
}

/// The file while it is incomplete.
struct PartialFile {
    target: Target,
    /// The directory of the file.
    disk: Disk,
    temporary: String,
    file: fs::File,
    offer: Option<Offer>,
    /// Bytes received so far.
    length: u64,
    restarts: u32,
}

/// Runs the command and returns the exit code.
///
/// # Errors
/// The operating system failed this process, or the backup cannot be written to standard output.
pub fn run(global: &Global, args: &BackupArgs) -> io::Result<u8> {
    let made = match target(&args.file, args.force) {
        Ok(target) => {
            let mut client = global.client()?;
            let end = last_slot(&mut client)?;
            client.close()?;
            let End::Done(Served::Done(done)) = &end else {
                let what = match end.failure().map(|failure| failure.cause) {
                    Some(Cause::Code(Code::Forbidden)) => "a backup contains all keys, so it requires the admin right",
                    _ => "the cluster is unavailable",
                };
                print_error(&format!("{what}: {end}"));
                return Ok(exit::of(&end));
            };
            make(global, target, args.force, done.slot)?
        }
        Err(refused) => Err(refused),
    };
    match made {
        Ok((summary, bytes)) => {
            let words = words(global.output, &args.file, &summary, bytes);
            match args.file == Path::new(STDOUT) {
                true => print_note(words.trim_end()),
                false => report(words.as_bytes()),
            }
            Ok(exit::DONE)
        }
        Err(BackupError::Taken(why)) => {
            print_error(&why);
            Ok(exit::NOT_DONE)
        }
        Err(BackupError::File(error)) => {
            print_error(&error.finding().to_string());
            Ok(code(&error))
        }
        Err(BackupError::NoSource(reasons)) => {
            reasons.iter().for_each(|reason| print_error(reason));
            Ok(exit::UNREACHABLE)
        }
    }
}

/// A slot that is not below any acknowledged write, found by a conditional write that never matches.
///
/// Nodes take no snapshot of an empty log, so in an empty cluster this also adds an entry, which changes nothing.
fn last_slot(client: &mut Client) -> io::Result<End> {
    let key = Bytes::from_static(b"any"); // the key does not matter, only the slot of the reply
    let end = client.run(RequestOp::Get { key: key.clone() })?;
    match &end {
        End::Done(Served::Done(done)) if done.slot == Slot::ZERO => client.run(RequestOp::Write(Op::Cas {
            key,
            expect: Expect::Version(u64::MAX), // matches no key
            value: Bytes::new(),
            want_previous: false,
        })),
        _ => Ok(end),
    }
}

/// Determines the destination. Only a regular file is replaced, and only with `--force`.
fn target(file: &Path, force: bool) -> Result<Target, BackupError> {
    let name = file.display();
    if file == Path::new(STDOUT) {
        return match io::stdout().is_terminal() {
            true => Err(BackupError::Taken(
                "a backup is binary: redirect the output to a file or a pipe".into(),
            )),
            false => Ok(Target::Stdout),
        };
    }
    let Ok(found) = fs::symlink_metadata(file) else {
        return Ok(Target::File(file.to_owned())); // it does not exist, or opening it will report the error
    };
    if found.is_symlink() {
        return match fs::canonicalize(file) {
            Ok(path) => target(&path, force),
            Err(error) => Err(BackupError::Taken(format!(
                "{name} is a dangling symbolic link: {error}"
            ))),
        };
    }
    if !found.is_file() {
        let why = format!("{name} is not a regular file and is not replaced; `synod backup - >{name}` writes into it");
        return Err(BackupError::Taken(why));
    }
    match force {
        true => Ok(Target::File(file.to_owned())),
        false => Err(BackupError::Taken(format!("{name} exists; --force replaces it"))),
    }
}

fn words(output: Output, file: &Path, summary: &Summary, bytes: u64) -> String {
    match output {
        Output::Json => {
            let mut object = as_json(summary);
            object["file"] = json!(file.display().to_string());
            object["file_bytes"] = json!(bytes);
            escape::json_line(object)
        }
        Output::Text => format!("{}: {} ({bytes} in the file)\n", file.display(), as_words(summary)),
    }
}

/// Writes the file; returns the summary of its contents and its length.
fn make(global: &Global, target: Target, force: bool, floor: Slot) -> io::Result<Result<(Summary, u64), BackupError>> {
    let mut copy = match PartialFile::create(target) {
        Ok(copy) => copy,
        Err(failure) => return Ok(Err(BackupError::File(failure.into()))),
    };
    let temporary = copy.disk.path(&copy.temporary);
    signals::clean_up_with(move || {
        let _ = fs::remove_file(temporary); // it may just have been renamed
    })?;
    let made = match fetch(global, &mut copy, floor)? {
        Ok(offer) => copy.verify(offer),
        Err(refused) => Err(refused),
    };
    if made.is_ok() && copy.target == Target::Stdout {
        copy.print()?;
    }
    let made = made.and_then(|summary| copy.publish(force).map(|()| (summary, copy.length)));
    if made.is_err() {
        copy.abandon();
    }
    Ok(made)
}

/// Copies the file from any node that has it; returns the offer.
fn fetch(global: &Global, copy: &mut PartialFile, floor: Slot) -> io::Result<Result<Offer, BackupError>> {
    let mut reasons = Vec::new();
    let mut rounds = 0;
    while rounds < ROUNDS_MAX {
        let before = copy.length;
        reasons.clear();
        for endpoint in sources(global)? {
            match copy_from(global, &endpoint, copy, floor) {
                Ok(offer) => return Ok(Ok(offer)),
                Err(CopyError::Failed(failure)) => return Ok(Err(BackupError::File(failure.into()))),
                Err(CopyError::Source(why)) => reasons.push(format!("{endpoint}: {why}")),
            }
        }
        rounds = if copy.length > before { 0 } else { rounds + 1 };
        std::thread::sleep(ASK_AGAIN);
    }
    Ok(Err(BackupError::NoSource(reasons)))
}

/// The endpoints in the order in which they are tried: followers first, to spare the leader.
fn sources(global: &Global) -> io::Result<Vec<String>> {
    let answers = global.statuses(&global.endpoints, global.timeout)?;
    let leads = |answer: &Result<Value, _>| answer.as_ref().is_ok_and(|status| status["role"] == "leader");
    let mut endpoints: Vec<(bool, String)> = answers
        .iter()
        .zip(&global.endpoints)
        .map(|(answer, endpoint)| (leads(answer), endpoint.clone()))
        .collect();
    endpoints.sort_by_key(|(leads, _)| *leads);
    Ok(endpoints.into_iter().map(|(_, endpoint)| endpoint).collect())
}

/// Why copying from one node stopped.
enum CopyError {
    /// The file cannot be written.
    Failed(Failure),
    /// The node or the connection to it failed.
    Source(String),
}

/// Copies the missing part from one node.
fn copy_from(global: &Global, endpoint: &str, copy: &mut PartialFile, floor: Slot) -> Result<Offer, CopyError> {
    let mut source = Source::connect_with(endpoint, global.timeout, global.security()?)?;
    let mut offer = wait_for_offer(global, endpoint, &mut source, floor)?;
    copy.accept_offer(offer)?;
    let mut asked = copy.length;
    while copy.length < offer.bytes {
        while asked < offer.bytes && asked < copy.length + PIECES_AHEAD * CHUNK_BYTES as u64 {
            let length = (offer.bytes - asked).min(CHUNK_BYTES as u64);
            source.ask(offer.slot, asked, length as u32)?;
            asked += length;
        }
        match source.receive(global.timeout)? {
            None => return Err(CopyError::Source("it stopped sending".into())),
            Some(Transfer::Offer { slot, bytes, content }) => {
                // A newer snapshot replaced the requested one: the node answers each request for a piece with the new
                // offer.
                let newer = Offer { slot, bytes, content };
                if newer != offer {
                    offer = newer;
                    copy.accept_offer(offer)?;
                    asked = copy.length;
                }
            }
            Some(Transfer::Chunk {
                slot,
                offset,
                crc,
                bytes,
            }) if slot == offer.slot => copy.put(offset, crc, &bytes)?,
            Some(_) => {}
        }
    }
    Ok(offer)
}

/// Waits until the node has a snapshot of `floor` or a later slot, as long as the node makes progress.
fn wait_for_offer(global: &Global, endpoint: &str, source: &mut Source, floor: Slot) -> Result<Offer, CopyError> {
    let (mut seen, mut since) = (Value::Null, now());
    loop {
        source.ask(floor, OFFSET_OF_NO_BYTE, 1)?;
        if let Some(Transfer::Offer { slot, bytes, content }) = source.receive(ASK_AGAIN)? {
            return Ok(Offer { slot, bytes, content });
        }
        let answers = global.statuses(&[endpoint.to_owned()], global.timeout)?;
        let Some(Ok(status)) = answers.into_iter().next() else {
            return Err(CopyError::Source("it no longer answers".into()));
        };
        let progress = ["applied", "snapshot_taking", "snapshot_written", "snapshot_slot"];
        let progress: Value = progress.iter().map(|name| status[*name].clone()).collect();
        if progress != seen {
            (seen, since) = (progress, now());
        } else if since.elapsed() > global.timeout {
            let reason = match &status["diverged"] {
                Value::Null => "it cannot take a snapshot (is its disk full?)",
                _ => "its state differs from that of the other nodes",
            };
            return Err(CopyError::Source(reason.into()));
        }
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "a tool that waits for a node lives in real time"
)]
fn now() -> Instant {
    Instant::now()
}

impl PartialFile {
    fn create(target: Target) -> Result<PartialFile, Failure> {
        let (directory, temporary) = match &target {
            Target::File(path) => {
                let name = path.file_name().unwrap_or_default().to_string_lossy();
                (path.parent().map(Path::to_owned), format!("{name}.tmp"))
            }
            Target::Stdout => {
                let random = fastrand::u64(..);
                (Some(std::env::temp_dir()), format!("synod-backup-{random:016x}"))
            }
        };
        let directory = directory.filter(|directory| !directory.as_os_str().is_empty());
        let disk = Disk::new(directory.as_deref().unwrap_or(Path::new(".")));
        let path = disk.path(&temporary);
        let file = match target {
            Target::File(_) => disk.create(&temporary),
            // Other users share this directory, so an existing file must not be opened. Without a name, the file
            // disappears with this process.
            Target::Stdout => {
                let mut options = OpenOptions::new();
                options.read(true).write(true).create_new(true).mode(0o600);
                options
                    .open(&path)
                    .and_then(|file| fs::remove_file(&path).map(|()| file))
            }
        };
        Ok(PartialFile {
            file: file.map_err(|source| Failure::new("create", path, source))?,
            target,
            disk,
            temporary,
            offer: None,
            length: 0,
            restarts: 0,
        })
    }

    /// Keeps the bytes received so far if the offer is of the same file, and starts again if not.
    fn accept_offer(&mut self, offer: Offer) -> Result<(), CopyError> {
        if self.offer == Some(offer) {
            return Ok(());
        }
        if self.length > 0 {
            self.restarts += 1;
            if self.restarts > RESTARTS_MAX {
                let why = "its snapshots are replaced faster than they can be copied";
                return Err(CopyError::Source(why.into()));
            }
        }
        (self.offer, self.length) = (Some(offer), 0);
        self.file.truncate(0).map_err(|source| self.failed("cut", source))
    }

    fn put(&mut self, offset: u64, crc: u32, bytes: &[u8]) -> Result<(), CopyError> {
        if offset != self.length {
            return Ok(()); // requested before the copy was restarted
        }
        if crc32fast::hash(bytes) != crc {
            return Err(CopyError::Source(format!(
                "the piece at offset {offset} arrived damaged"
            )));
        }
        let written = self.file.write_all_at(&mut [IoSlice::new(bytes)], offset);
        written.map_err(|source| self.failed("write to", source))?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    fn failed(&self, op: &'static str, source: io::Error) -> CopyError {
        CopyError::Failed(Failure::new(op, self.disk.path(&self.temporary), source))
    }

    /// Syncs the file and reads all of it back.
    fn verify(&mut self, offer: Offer) -> Result<Summary, BackupError> {
        let path = self.disk.path(&self.temporary);
        let op = |op, source| BackupError::File(Failure::new(op, path.clone(), source).into());
        self.file.sync().map_err(|source| op("sync", source))?;
        let file = self.file.try_clone().map_err(|source| op("read", source))?;
        let proven = backup::prove(file, &path).map_err(BackupError::File)?;
        let summary = proven.header.summary;
        if (summary.slot, summary.content) != (offer.slot, offer.content) {
            let (slot, content) = (offer.slot, offer.content);
            let what = format!("it is not the snapshot of slot {slot} with digest {content:016x} that was offered");
            return Err(BackupError::File(backup::not_what_it_says(&path, what)));
        }
        Ok(summary)
    }

    /// Writes the file to standard output.
    fn print(&self) -> io::Result<()> {
        let mut piece = vec![0; CHUNK_BYTES];
        let mut offset = 0;
        while offset < self.length {
            let length = (self.length - offset).min(CHUNK_BYTES as u64);
            let piece = &mut piece[..length as usize];
            self.file.read_exact_at(piece, offset)?;
            print_all(piece)?;
            offset += length;
        }
        Ok(())
    }

    /// Renames the file to its final name, unless that name was taken in the meantime.
    fn publish(&self, force: bool) -> Result<(), BackupError> {
        let Target::File(path) = &self.target else {
            return Ok(());
        };
        target(path, force)?;
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        self.disk
            .rename(&self.temporary, &name)
            .and_then(|()| self.disk.sync_directory())
            .map_err(|source| BackupError::File(Failure::new("rename", path.display().to_string(), source).into()))
    }

    fn abandon(&self) {
        if self.target != Target::Stdout
            && let Err(error) = self.disk.remove(&self.temporary)
        {
            print_error(&format!("{} is left: {error}", self.disk.path(&self.temporary)));
        }
    }
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> CopyError {
        CopyError::Source(error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OFFER: Offer = Offer {
        slot: Slot(7),
        bytes: 300,
        content: 1,
    };

    fn copy() -> (tempfile::TempDir, PartialFile) {
        let place = tempfile::tempdir().expect("a temporary directory can be created");
        let copy = PartialFile::create(Target::File(place.path().join("out.snap"))).expect("it can be made");
        (place, copy)
    }

    fn put(copy: &mut PartialFile, offset: u64, bytes: &[u8]) -> Result<(), CopyError> {
        copy.put(offset, crc32fast::hash(bytes), bytes)
    }

    #[test]
    fn after_a_disconnect_the_same_file_continues_and_another_restarts() {
        let (_place, mut copy) = copy();
        assert!(copy.accept_offer(OFFER).is_ok() && put(&mut copy, 0, &[1; 100]).is_ok());
        assert!(copy.accept_offer(OFFER).is_ok(), "another node, the same file");
        assert_eq!(copy.length, 100);
        assert!(
            put(&mut copy, 200, &[3; 100]).is_ok(),
            "not the next piece: nothing is done with it"
        );
        assert!(
            matches!(copy.put(100, 0, &[2; 100]), Err(CopyError::Source(_))),
            "damaged on the way"
        );
        assert_eq!(copy.length, 100);
        assert!(put(&mut copy, 100, &[2; 100]).is_ok());
        let newer = Offer { slot: Slot(8), ..OFFER };
        assert!(copy.accept_offer(newer).is_ok());
        assert_eq!((copy.length, copy.file.metadata().map_or(1, |data| data.len())), (0, 0));
    }

    #[test]
    fn copying_gives_up_when_snapshots_are_replaced_too_often() {
        let (_place, mut copy) = copy();
        let is_taken = |slot| {
            let offer = Offer {
                slot: Slot(slot),
                ..OFFER
            };
            copy.accept_offer(offer).is_ok() && put(&mut copy, 0, &[1; 10]).is_ok()
        };
        let taken = (1..50).map(is_taken).filter(|taken| *taken).count();
        assert_eq!(taken as u32, RESTARTS_MAX + 1);
    }

    #[test]
    fn a_backup_is_verified_before_it_is_renamed() {
        let (place, mut copy) = copy();
        assert!(copy.accept_offer(OFFER).is_ok() && put(&mut copy, 0, &[1; 300]).is_ok());
        let refused = copy.verify(OFFER);
        assert!(matches!(refused, Err(BackupError::File(OpenError::Damage(_)))));
        copy.abandon();
        assert_eq!(place.path().read_dir().map_or(1, Iterator::count), 0, "nothing is left");
    }

    #[test]
    fn only_a_regular_file_is_replaced_and_a_link_is_kept() {
        let place = tempfile::tempdir().expect("a temporary directory can be created");
        let path = |name: &str| place.path().join(name);
        let file = path("file").canonicalize().unwrap_or_else(|_| path("file"));
        assert!(
            matches!(target(&file, false), Ok(Target::File(found)) if found == file),
            "a new one"
        );
        fs::write(&file, "").expect("written");
        assert!(matches!(target(&file, false), Err(BackupError::Taken(_))));
        std::os::unix::fs::symlink(&file, path("link")).expect("a link");
        std::os::unix::fs::symlink(path("nothing"), path("lost")).expect("a link");
        let real = file.canonicalize().expect("it is there");
        assert!(matches!(target(&path("link"), true), Ok(Target::File(found)) if found == real));
        let _socket = std::os::unix::net::UnixListener::bind(path("socket")).expect("a socket");
        for other in [path("lost"), path("socket"), place.path().to_owned()] {
            assert!(matches!(target(&other, true), Err(BackupError::Taken(_))), "{other:?}");
        }
    }
}
