//! `synod backup`: writes the state of a running cluster to one file.
//!
//! 1. A linearizable read returns a slot. Every write that was acknowledged before the backup began is in the log up to
//!    that slot.
//! 2. A node, preferably a follower, is asked for a snapshot of that slot or a later one. It takes one if it has none.
//! 3. The file arrives in pieces and is stored under a temporary name. If the connection breaks, the copy continues
//!    from any node that offers the same file: snapshots of the same slot have the same bytes on all nodes.
//! 4. The file is verified against the digest that was offered, and only then gets its name (`backup_file`).
//! 5. The node gets a receipt, so that its metric for the last backup counts only those that were stored.

use super::backup_file::{self, BackupFile, FileError, Written};
use super::{Global, Output, exit};
use crate::client::blocking::Client;
use crate::client::source::Source;
use crate::client::{Cause, End};
use crate::console::print_error;
use crate::kv::{Expect, Op};
use crate::paxos::Slot;
use crate::storage::{Failure, File};
use crate::text::escape;
use crate::units::round_size;
use crate::wire::transfer::{CHUNK_BYTES, OFFSET_OF_NO_BYTE, OFFSET_OF_RECEIPT};
use crate::wire::{Code, RequestOp, Served, Transfer};
use bytes::Bytes;
use clap::Args;
use serde_json::Value;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// Number of pieces that are requested ahead.
const PIECES_AHEAD: u64 = 4;
/// Pause before a node that is still taking its snapshot is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Number of times that all endpoints are tried without receiving another piece.
const ROUNDS_MAX: u32 = 3;
/// Number of restarts because the snapshot being copied was replaced by a newer one.
const RESTARTS_MAX: u32 = 10;

/// How long a node that has too little free space for a snapshot gets to make room. It reads its free space every second.
const PATIENCE_WHEN_FULL: Duration = Duration::from_secs(2);
/// The default of `--disk-reserve`, which a node keeps free beside a new snapshot.
const DISK_RESERVE_BYTES: u64 = 16 << 20;
/// The next step if the nodes cannot provide a backup.
const SALVAGE: &str = "`synod salvage FILE --data-dir DIR` writes a backup from the nodes' data directories; it needs \
    neither a majority nor free space on their disks";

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

/// A snapshot that a node offers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Offer {
    slot: Slot,
    bytes: u64,
    content: u64,
}

/// The file while it is incomplete.
struct PartialFile {
    output: BackupFile,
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
    let target = match backup_file::target(&args.file, args.force, "backup") {
        Ok(target) => target,
        Err(error) => return Ok(error.report()),
    };
    let mut client = global.client()?;
    let end = last_slot(&mut client)?;
    client.close()?;
    let End::Done(Served::Done(done)) = &end else {
        print_error(&match end.failure().map(|failure| failure.cause) {
            Some(Cause::Code(Code::Forbidden)) => {
                format!("a backup contains all keys, so it requires the admin right: {end}")
            }
            Some(Cause::Protocol) => end.to_string(),
            _ => format!("the cluster is unavailable: {end}; if that lasts, {SALVAGE}"),
        });
        return Ok(exit::of(&end));
    };
    let mut copy = match BackupFile::create(target, args.force) {
        Ok(output) => PartialFile::new(output),
        Err(error) => return Ok(error.report()),
    };
    copy.output.remove_on_signal()?;
    let (offer, endpoint) = match fetch(global, &mut copy, done.slot)? {
        Ok(fetched) => fetched,
        Err(CopyError::Failed(failure)) => return Ok(FileError::from(failure).report()),
        Err(CopyError::Source(reasons) | CopyError::Unable(reasons)) => {
            reasons.lines().for_each(print_error);
            print_error(&format!("no node could provide a backup; {SALVAGE}"));
            return Ok(exit::UNREACHABLE);
        }
    };
    let written = match copy.finish(offer)? {
        Ok(written) => written,
        Err(error) => return Ok(error.report()),
    };
    if let Err(error) = send_receipt(global, &endpoint, offer.slot) {
        print_error(&format!(
            "warning: the backup is complete, but the metrics of {endpoint} may not show it: {error}"
        ));
    }
    let words = match global.output {
        Output::Json => escape::json_line(written.as_json(&args.file)),
        Output::Text => written.as_line(&args.file),
    };
    backup_file::report_on(&args.file, &words);
    Ok(exit::DONE)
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

/// Tells the node that its snapshot is stored as a backup, and waits until it has read that.
fn send_receipt(global: &Global, endpoint: &str, slot: Slot) -> io::Result<()> {
    let mut source = Source::connect_with(endpoint, global.timeout, global.security()?)?;
    source.ask(slot, OFFSET_OF_RECEIPT, 1)?;
    let answer = source.receive(global.timeout)?;
    answer.map(|_| ()).ok_or_else(|| io::ErrorKind::TimedOut.into())
}

/// Copies the file from any node that has it; returns the offer, and the endpoint of the last node.
fn fetch(global: &Global, copy: &mut PartialFile, floor: Slot) -> io::Result<Result<(Offer, String), CopyError>> {
    let (mut reasons, mut unable) = (BTreeMap::new(), Vec::new());
    let mut rounds = 0;
    while rounds < ROUNDS_MAX {
        let before = copy.length;
        for endpoint in sources(global)? {
            if unable.contains(&endpoint) {
                continue;
            }
            let why = match copy_from(global, &endpoint, copy, floor) {
                Ok(offer) => return Ok(Ok((offer, endpoint))),
                Err(failed @ CopyError::Failed(_)) => return Ok(Err(failed)),
                Err(CopyError::Source(why)) => why,
                Err(CopyError::Unable(why)) => {
                    unable.push(endpoint.clone());
                    why
                }
            };
            reasons.insert(endpoint, why);
        }
        rounds = if copy.length > before { 0 } else { rounds + 1 };
        std::thread::sleep(ASK_AGAIN);
    }
    let lines = reasons.iter().map(|(endpoint, why)| format!("{endpoint}: {why}\n"));
    Ok(Err(CopyError::Source(lines.collect())))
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

/// Why copying stopped.
enum CopyError {
    /// The file cannot be written.
    Failed(Failure),
    /// Nodes or the connections to them failed: one line for each.
    Source(String),
    /// The node cannot take a snapshot, and is not asked again.
    Unable(String),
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
    let (mut wait, began) = (SnapshotWait::new(floor, global.timeout), now());
    loop {
        source.ask(floor, OFFSET_OF_NO_BYTE, 1)?;
        if let Some(Transfer::Offer { slot, bytes, content }) = source.receive(ASK_AGAIN)? {
            return Ok(Offer { slot, bytes, content });
        }
        let answers = global.statuses(&[endpoint.to_owned()], global.timeout)?;
        let Some(Ok(status)) = answers.into_iter().next() else {
            return Err(CopyError::Source("it no longer answers".into()));
        };
        wait.check(&status, began.elapsed())?;
    }
}

/// Decides from a node's statuses whether its snapshot is still worth waiting for.
struct SnapshotWait {
    floor: Slot,
    timeout: Duration,
    progress: [u64; 4],
    /// The most free space so far. It rises while the node removes files to make room.
    free_bytes_max: u64,
    /// When `progress` last changed, and when `free_bytes_max` did.
    progress_at: Duration,
    freed_at: Duration,
}

impl SnapshotWait {
    fn new(floor: Slot, timeout: Duration) -> SnapshotWait {
        SnapshotWait {
            floor,
            timeout,
            progress: [0; 4],
            free_bytes_max: 0,
            progress_at: Duration::ZERO,
            freed_at: Duration::ZERO,
        }
    }

    /// `now`: the time since the wait began.
    fn check(&mut self, status: &Value, now: Duration) -> Result<(), CopyError> {
        let number = |name: &str| status[name].as_u64().unwrap_or_default();
        // Entries after the floor bring the snapshot no nearer. A node without room for one may apply them for ever.
        let applied = number("applied").min(self.floor.0);
        let [taking, written, newest] = ["snapshot_taking", "snapshot_written", "snapshot_slot"].map(number);
        if self.progress != [applied, taking, written, newest] {
            (self.progress, self.progress_at) = ([applied, taking, written, newest], now);
        }
        let free_bytes = number("free_bytes");
        if free_bytes > self.free_bytes_max {
            (self.free_bytes_max, self.freed_at) = (free_bytes, now);
        }
        let snapshot_bytes = number("snapshot_bytes").max(number("data_bytes"));
        let is_full = taking == 0 && free_bytes < snapshot_bytes.saturating_add(DISK_RESERVE_BYTES);
        let is_overdue = now - self.progress_at > self.timeout;
        if is_full && (is_overdue || now - self.progress_at.max(self.freed_at) > PATIENCE_WHEN_FULL) {
            let free = round_size(free_bytes);
            return Err(CopyError::Unable(format!(
                "its disk is too full for a snapshot ({free} free)"
            )));
        }
        if !is_overdue {
            return Ok(());
        }
        Err(if !status["diverged"].is_null() {
            CopyError::Unable("its state differs from that of the other nodes".into())
        } else if taking == 0 && applied == self.floor.0 {
            CopyError::Unable("it cannot take a snapshot (is its disk full?)".into())
        } else {
            CopyError::Source("it makes no progress towards a snapshot".into())
        })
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
    fn new(output: BackupFile) -> PartialFile {
        PartialFile {
            output,
            offer: None,
            length: 0,
            restarts: 0,
        }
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
        self.output
            .file
            .truncate(0)
            .map_err(|source| self.failed("cut", source))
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
        let written = self.output.file.write_all_at(&mut [IoSlice::new(bytes)], offset);
        written.map_err(|source| self.failed("write to", source))?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    fn failed(&self, op: &'static str, source: io::Error) -> CopyError {
        CopyError::Failed(Failure::new(op, self.output.path(), source))
    }

    /// Gives the file its name if it is the snapshot that was offered.
    fn finish(&mut self, offer: Offer) -> io::Result<Result<Written, FileError>> {
        self.output.finish(offer.slot, offer.content)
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
    use crate::storage::OpenError;
    use serde_json::json;

    const OFFER: Offer = Offer {
        slot: Slot(7),
        bytes: 300,
        content: 1,
    };

    fn copy() -> (tempfile::TempDir, PartialFile) {
        let place = tempfile::tempdir().expect("a temporary directory can be created");
        let target = backup_file::Target::File(place.path().join("out.snap"));
        let output = BackupFile::create(target, false).expect("it can be made");
        (place, PartialFile::new(output))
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
        assert_eq!(
            (copy.length, copy.output.file.metadata().map_or(1, |data| data.len())),
            (0, 0)
        );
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

    /// The second in which the wait for a snapshot of slot 7 ends, with a timeout of a minute, and the reason.
    fn end_of_wait(status: impl Fn(u64) -> Value) -> Option<(u64, String)> {
        let mut wait = SnapshotWait::new(Slot(7), Duration::from_secs(60));
        (0..1000).find_map(
            |second| match wait.check(&status(second), Duration::from_secs(second)) {
                Err(CopyError::Unable(why)) => Some((second, why)),
                _ => None,
            },
        )
    }

    #[test]
    fn a_full_disk_ends_the_wait_soon_and_progress_prolongs_it() {
        const GIB: u64 = 1 << 30;
        let status =
            |applied: u64, free_bytes: u64| json!({ "applied": applied, "free_bytes": free_bytes, "data_bytes": GIB });
        let second = |status: &dyn Fn(u64) -> Value| end_of_wait(status).map(|(second, _)| second);

        let (at, why) = end_of_wait(|now| status(7 + now, GIB - now)).expect("writes are no progress");
        assert!(at == 3 && why.contains("too full"), "{at}: {why}");
        assert_eq!(second(&|now| status(7, now.min(10))), Some(13), "it removes files");
        assert_eq!(second(&|now| status(7, now)), Some(61), "but never enough");
        assert_eq!(second(&|now| status(7 + now, 9 * GIB)), Some(61), "an unknown cause");
        assert_eq!(second(&|now| status(now / 50, 9 * GIB)), Some(411), "it catches up");
        let writing = |now: u64| json!({ "snapshot_taking": 7, "snapshot_written": now / 50, "free_bytes": 0 });
        assert_eq!(second(&writing), None);
    }

    #[test]
    fn a_backup_is_verified_before_it_is_renamed() {
        let (place, mut copy) = copy();
        assert!(copy.accept_offer(OFFER).is_ok() && put(&mut copy, 0, &[1; 300]).is_ok());
        let refused = copy.finish(OFFER);
        assert!(matches!(refused, Ok(Err(FileError::File(OpenError::Damage(_))))));
        drop(copy);
        assert_eq!(place.path().read_dir().map_or(1, Iterator::count), 0, "nothing is left");
    }
}
