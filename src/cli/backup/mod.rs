//! `synod backup`: writes the state of a running cluster to one file.
//!
//! 1. A linearizable read returns a slot. Every write that was acknowledged before the backup began is in the log up to
//!    that slot.
//! 2. A node, preferably a follower, is asked for a snapshot of that slot or a later one. It takes one if it has none.
//! 3. The file arrives in pieces and is stored under a temporary name. If the connection breaks, the copy continues
//!    from any node that offers the same file: snapshots of the same slot have the same bytes on all nodes.
//! 4. The file is verified against the digest that was offered, and only then gets its name (`backup_file`).
//! 5. The node gets a receipt, so that its metric for the last backup counts only those that were stored.
//!
//! If the cluster is unavailable and a node is stranded, its memory may be the last copy of the data. The backup then has
//! what that node has applied, and a warning says so.

use super::backup_file::{self, BackupFile, Written, file_error};
use super::diagnosis::is_stranded;
use super::{CliError, CliResult, Exit, Global, Output, exit};
use bytes::Bytes;
use clap::Args;
use serde_json::Value;
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::{Duration, Instant};
use synod_client::blocking::{Client, Window};
use synod_client::probe::look_up;
use synod_client::source::Source;
use synod_client::status::StatusView;
use synod_client::{Cause, End};
use synod_command::console::print_error;
use synod_command::text::escape;
use synod_engine::storage::{Failure, File};
use synod_paxos::{NodeId, Slot};
use synod_proto::kv::{Expect, Op, Query};
use synod_proto::units::round_size;
use synod_proto::wire::transfer::CHUNK_BYTES;
use synod_proto::wire::{Code, RequestOp, Served, Transfer};

/// Pause before a node that is still taking its snapshot is asked again.
const ASK_AGAIN: Duration = Duration::from_millis(100);
/// Number of times that all endpoints are tried without receiving another piece.
const ROUNDS_MAX: u32 = 3;
/// Number of connections to one address in a round, while they reach nodes that cannot take a snapshot.
const DIALS_MAX: u32 = 8;
/// Number of restarts because the snapshot being copied was replaced by a newer one.
const RESTARTS_MAX: u32 = 10;
/// Number of pieces that are requested ahead. A node drops the requests of a client beyond 16. When a snapshot is
/// replaced, the requests for the old one still count, beside the first four for the new one.
const WINDOW_PIECES: RangeInclusive<usize> = 4..=12;

/// How long a node that has too little free space for a snapshot gets to free some. It reads its free space every
/// second.
const PATIENCE_WHEN_FULL: Duration = Duration::from_secs(2);
/// The next step if the nodes cannot provide a backup.
const SALVAGE: &str = "`synod salvage FILE --data-dir DIR` writes a backup from the nodes' data directories; it needs \
    neither a majority nor free space on their disks";

/// Write a consistent, verified backup of the running cluster to a file
///
/// The file appears only after it has been synced, read back and verified. A backup for standard output is verified in
/// $TMPDIR first. The exit code is 3 if the file exists or cannot be written, 5 if no node could provide a backup, and
/// 6 if the data is damaged.
#[derive(Args, Debug)]
pub(super) struct BackupArgs {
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

/// The snapshots that will do.
#[derive(Clone, Copy)]
struct Wanted {
    /// The lowest slot that an acceptable snapshot may have.
    slot_min: Slot,
    /// If set, only a snapshot from this stranded node will do.
    stranded: Option<NodeId>,
}

/// The file while it is incomplete.
struct PartialFile {
    output: BackupFile,
    offer: Option<Offer>,
    /// Bytes received so far.
    length: u64,
    restarts: u32,
    check_space: SpaceCheck,
}

/// Fails if this number of bytes may not be added to the disk of the file.
type SpaceCheck = fn(&std::fs::File, u64) -> io::Result<()>;

/// Takes a backup that has every write acknowledged so far, or else the memory of a stranded node.
pub(super) fn execute(global: &Global, args: &BackupArgs) -> CliResult {
    let target = backup_file::target(&args.file, args.force, "backup")?;
    let mut client = global.client()?;
    let end = last_slot(&mut client)?;
    client.close()?;

    let refuse = |words: String| Err(CliError::new(Exit::of(&end), words));
    let wanted = match (&end, end.failure().map(|failure| failure.cause)) {
        (End::Done(Served::Done(done)), _) => Wanted { slot_min: done.slot, stranded: None },
        (_, Some(Cause::Code(Code::Forbidden))) => {
            return refuse(format!("a backup contains all keys, so it requires the admin right: {end}"));
        }
        (_, Some(Cause::Protocol)) => return refuse(end.to_string()),
        // The cluster is unavailable. A stranded node may still have the last copy of the data in its memory.
        (_, cause) => {
            let statuses = global.statuses(&global.endpoints, global.timeout).unwrap_or_default();
            let is_refused = statuses.iter().any(|status| status.as_ref().is_err_and(|why| why.refusal().is_some()));
            match last_copy(&statuses) {
                Some(node) => Wanted { slot_min: Slot::ZERO, stranded: Some(node) },
                // A node runs, and the fault is this client's TLS. The other endpoints may be defaults that nobody uses.
                None if cause == Some(Cause::NoEndpoint) && is_refused => return refuse(end.to_string()),
                None if cause == Some(Cause::NoEndpoint) => {
                    print_error(&end.to_string());
                    print_error(exit::CHECK_ENDPOINTS);
                    return refuse(format!("if the nodes cannot start, {SALVAGE}"));
                }
                None => return refuse(format!("the cluster is unavailable: {end}; if that lasts, {SALVAGE}")),
            }
        }
    };

    let mut copy = PartialFile::new(BackupFile::create(target, args.force)?);
    copy.output.remove_on_signal()?;
    let (offer, endpoint) = match fetch(global, &mut copy, wanted)? {
        Ok(fetched) => fetched,
        Err(CopyError::Failed(failure)) => return Err(file_error(failure)),
        Err(CopyError::Source(reasons) | CopyError::Unable(reasons)) => {
            for reason in reasons.lines() {
                print_error(reason);
            }
            return Err(CliError::new(Exit::Unreachable, format!("no node could provide a backup; {SALVAGE}")));
        }
    };
    let written = copy.finish(offer)?;

    if let Some(NodeId(id)) = wanted.stranded {
        print_error(&format!(
            "warning: the cluster is unavailable, so this is the memory of node {id}, which cannot write its files. \
             Writes that only other nodes have applied are missing"
        ));
    } else if let Err(error) = send_receipt(global, &endpoint, offer.slot) {
        print_error(&format!(
            "warning: the backup is complete, but the metrics of {endpoint} may not show it: {error}"
        ));
    }

    let words = match global.output {
        Output::Json => escape::json_line(written.as_json(&args.file)),
        Output::Text => written.as_line(&args.file),
    };
    backup_file::report_on(&args.file, &words);
    Ok(Exit::Done)
}

/// Stores a backup of `slot_min` or a later slot at `path`, and prints nothing.
pub(super) fn store(global: &Global, slot_min: Slot, path: PathBuf, check_space: SpaceCheck) -> io::Result<Written> {
    let failed = |error: CliError| io::Error::other(error.to_string());
    let output = BackupFile::create(backup_file::Target::File(path), true).map_err(failed)?;
    let mut copy = PartialFile { check_space, ..PartialFile::new(output) };

    let (offer, endpoint) = fetch_quietly(global, &mut copy, slot_min)?;
    let written = copy.finish(offer).map_err(failed)?;
    let _ = send_receipt(global, &endpoint, offer.slot); // only a metric depends on it
    Ok(written)
}

/// Copies a snapshot with every write acknowledged so far into a file without a name, which is not verified yet. The node
/// gets no receipt, because nothing is stored.
pub(super) fn take_temporary(global: &Global) -> CliResult<std::fs::File> {
    let mut client = global.client()?;
    let end = last_slot(&mut client)?;
    client.close()?;
    let End::Done(Served::Done(done)) = end else { return Err(CliError::not_done(end)) };

    let mut copy = PartialFile::new(BackupFile::create(backup_file::Target::Stdout, false)?);
    fetch_quietly(global, &mut copy, done.slot)?;
    Ok(copy.output.file.try_clone()?)
}

/// Like [`fetch`], with all reasons for a failure in one line.
fn fetch_quietly(global: &Global, copy: &mut PartialFile, slot_min: Slot) -> io::Result<(Offer, String)> {
    fetch(global, copy, Wanted { slot_min, stranded: None })?.map_err(|error| match error {
        CopyError::Failed(failure) => io::Error::other(file_error(failure).to_string()),
        CopyError::Source(reasons) | CopyError::Unable(reasons) => {
            io::Error::other(reasons.trim_end().replace('\n', "; "))
        }
    })
}

/// A slot that is not below any acknowledged write, found by a conditional write that never matches.
///
/// Nodes take no snapshot of an empty log, so in an empty cluster this also adds an entry, which changes nothing.
fn last_slot(client: &mut Client) -> io::Result<End> {
    // Only the slot of the reply matters. A read of no key needs no right, so a refusal later names the one that is missing.
    let end = client.run(RequestOp::Query(Query::Keys(Vec::new())))?;
    match &end {
        End::Done(Served::Done(done)) if done.slot == Slot::ZERO => client.run(RequestOp::Write(Op::Cas {
            key: Bytes::from_static(b"any"),
            expect: Expect::Version(u64::MAX), // matches no key
            value: Bytes::new(),
            want_previous: false,
        })),
        _ => Ok(end),
    }
}

/// The stranded node to back up from. `None`: there is none, or another node has applied more, in which case `synod
/// salvage` gets more from that node's directory.
fn last_copy<E>(statuses: &[Result<Value, E>]) -> Option<NodeId> {
    let statuses = statuses.iter().flatten().map(StatusView::from_json);
    let best = statuses.max_by_key(|status| (status.applied, is_stranded(status)))?;
    is_stranded(&best).then_some(NodeId(best.id))
}

/// Tells the node that its snapshot is stored as a backup, and waits until it has read that.
fn send_receipt(global: &Global, endpoint: &str, slot: Slot) -> io::Result<()> {
    let mut source = Source::connect_with(endpoint, global.timeout, global.security()?)?;
    source.send(Transfer::Stored { slot })?;
    let answer = source.receive(global.timeout)?;
    answer.map(|_| ()).ok_or_else(|| io::ErrorKind::TimedOut.into())
}

/// Copies the file from any node that has it; returns the offer, and the address of the last node.
fn fetch(global: &Global, copy: &mut PartialFile, wanted: Wanted) -> io::Result<Result<(Offer, String), CopyError>> {
    let mut reasons = BTreeMap::new();
    let mut unable = BTreeMap::new();
    let mut rounds = 0;
    while rounds < ROUNDS_MAX {
        let length_before = copy.length;
        let unable_before = unable.len();
        let endpoints = sources(global)?;
        for address in endpoints.iter().flat_map(|endpoint| addresses(global, endpoint)) {
            let is_able = |node| !unable.contains_key(&node) && wanted.stranded.is_none_or(|only| only == node);
            let mut source = match connect(global, &address, is_able) {
                Ok(Some(source)) => source,
                Ok(None) => continue,
                Err(error) => {
                    reasons.insert(address, error.to_string());
                    continue;
                }
            };

            match copy_from(global, &mut source, copy, wanted.slot_min) {
                Ok(offer) => return Ok(Ok((offer, address))),
                Err(failed @ CopyError::Failed(_)) => return Ok(Err(failed)),
                Err(CopyError::Source(why)) => reasons.insert(address, why),
                Err(CopyError::Unable(why)) => {
                    let node = source.node_id();
                    unable.insert(node, format!("node {} at {address}: {why}\n", node.0))
                }
            };
        }

        // Only consecutive rounds without progress count towards the limit.
        let has_progress = copy.length > length_before || unable.len() > unable_before;
        rounds = if has_progress { 0 } else { rounds + 1 };
        std::thread::sleep(ASK_AGAIN);
    }

    let lines = reasons.iter().map(|(address, why)| format!("{address}: {why}\n"));
    Ok(Err(CopyError::Source(lines.chain(unable.into_values()).collect())))
}

/// One name may stand for all nodes. If its lookup fails, the dial reports that.
fn addresses(global: &Global, endpoint: &str) -> Vec<String> {
    match look_up(endpoint, global.timeout) {
        Ok(addresses) if addresses.len() > 1 => addresses.iter().map(ToString::to_string).collect(),
        _ => vec![endpoint.into()],
    }
}

/// Connects to a node that `is_able`. Behind a load balancer, the next connection may reach one.
fn connect(global: &Global, address: &str, is_able: impl Fn(NodeId) -> bool) -> io::Result<Option<Source>> {
    for _ in 0..DIALS_MAX {
        let source = Source::connect_with(address, global.timeout, global.security()?)?;
        if is_able(source.node_id()) {
            return Ok(Some(source));
        }
    }
    Ok(None)
}

/// The endpoints in the order in which they are tried: followers first, to spare the leader.
fn sources(global: &Global) -> io::Result<Vec<String>> {
    let answers = global.statuses(&global.endpoints, global.timeout)?;
    let leads =
        |answer: &Result<Value, _>| answer.as_ref().is_ok_and(|status| StatusView::from_json(status).is_leader());
    let mut endpoints: Vec<(bool, String)> =
        answers.iter().zip(&global.endpoints).map(|(answer, endpoint)| (leads(answer), endpoint.clone())).collect();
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
fn copy_from(global: &Global, source: &mut Source, copy: &mut PartialFile, slot_min: Slot) -> Result<Offer, CopyError> {
    let mut offer = wait_for_offer(global, source, slot_min)?;
    copy.accept_offer(offer)?;

    let mut asked = copy.length;
    let mut window = Window::new(WINDOW_PIECES, global.timeout);
    // For each open request, when it was sent and how many were open with it. A node answers them in order.
    let mut open = VecDeque::new();
    while copy.length < offer.bytes {
        while asked < offer.bytes && open.len() < window.size() {
            let length = (offer.bytes - asked).min(CHUNK_BYTES as u64);
            source.ask(offer.slot, asked, length as u32)?;
            open.push_back((now(), open.len() + 1));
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
                    window = Window::new(WINDOW_PIECES, global.timeout);
                    open.clear();
                }
            }
            Some(Transfer::Chunk { slot, offset, crc, bytes }) if slot == offer.slot => {
                if let Some((sent, pieces)) = open.pop_front() {
                    window.on_answer(pieces, now() - sent);
                }
                copy.put(offset, crc, &bytes)?;
            }
            Some(_) => {}
        }
    }
    Ok(offer)
}

/// Waits until the node has a snapshot of `slot_min` or a later slot, as long as the node makes progress.
fn wait_for_offer(global: &Global, source: &mut Source, slot_min: Slot) -> Result<Offer, CopyError> {
    let mut wait = SnapshotWait::new(slot_min, global.timeout);
    let began = now();
    loop {
        source.send(Transfer::Inquiry { slot: slot_min })?;
        if let Some(Transfer::Offer { slot, bytes, content }) = source.receive(ASK_AGAIN)? {
            return Ok(Offer { slot, bytes, content });
        }

        // Another connection to the same endpoint could reach another node.
        let silent = |error: io::Error| CopyError::Source(format!("it no longer answers: {error}"));
        let (status, transfer) = source.status_after_transfer(global.timeout).map_err(silent)?;

        // The offer of a distant node arrives only now.
        if let Some(Transfer::Offer { slot, bytes, content }) = transfer {
            return Ok(Offer { slot, bytes, content });
        }
        let status = serde_json::from_str(&status).map_err(|error| silent(error.into()))?;
        wait.check(&StatusView::from_json(&status), began.elapsed())?;
    }
}

/// Decides from a node's statuses whether its snapshot is still worth waiting for.
struct SnapshotWait {
    slot_min: Slot,
    timeout: Duration,
    progress: [u64; 4],
    /// The most free space so far. It rises while the node removes files to make space.
    free_bytes_max: u64,
    /// When `progress` last changed, and when `free_bytes_max` did.
    progress_at: Duration,
    freed_at: Duration,
}

impl SnapshotWait {
    fn new(slot_min: Slot, timeout: Duration) -> SnapshotWait {
        SnapshotWait {
            slot_min,
            timeout,
            progress: [0; 4],
            free_bytes_max: 0,
            progress_at: Duration::ZERO,
            freed_at: Duration::ZERO,
        }
    }

    /// Fails if the snapshot is no longer worth waiting for. `now`: the time since the wait began.
    fn check(&mut self, status: &StatusView, now: Duration) -> Result<(), CopyError> {
        // Applying entries after `slot_min` does not count as progress. A node without space for a snapshot could keep
        // applying them forever.
        let applied = status.applied.min(self.slot_min.0);
        let [taking, written, newest] =
            [status.snapshot_taking, status.snapshot_written, status.snapshot_slot].map(Option::unwrap_or_default);
        let progress = [applied, taking, written, newest];
        if self.progress != progress {
            self.progress = progress;
            self.progress_at = now;
        }

        let free_bytes = status.free_bytes;
        if free_bytes > self.free_bytes_max {
            self.free_bytes_max = free_bytes;
            self.freed_at = now;
        }

        let snapshot_bytes = status.snapshot_bytes.max(status.data_bytes).unwrap_or(0);
        let is_full = taking == 0 && free_bytes < snapshot_bytes;
        let is_overdue = now - self.progress_at > self.timeout;
        if is_full && (is_overdue || now - self.progress_at.max(self.freed_at) > PATIENCE_WHEN_FULL) {
            let free = round_size(free_bytes);
            return Err(CopyError::Unable(format!("its disk is too full for a snapshot ({free} free)")));
        }

        if !is_overdue {
            return Ok(());
        }
        Err(if status.diverged.is_some() {
            CopyError::Unable("its state differs from that of the other nodes".into())
        } else if taking == 0 && applied == self.slot_min.0 {
            CopyError::Unable("it cannot take a snapshot (is its disk full?)".into())
        } else {
            CopyError::Source("it makes no progress towards a snapshot".into())
        })
    }
}

#[expect(clippy::disallowed_methods, reason = "a tool that waits for a node lives in real time")]
fn now() -> Instant {
    Instant::now()
}

impl PartialFile {
    fn new(output: BackupFile) -> PartialFile {
        PartialFile { output, offer: None, length: 0, restarts: 0, check_space: |_, _| Ok(()) }
    }

    /// Keeps the bytes received so far if the offer is of the same file, and starts again if not.
    fn accept_offer(&mut self, offer: Offer) -> Result<(), CopyError> {
        if self.offer == Some(offer) {
            return Ok(());
        }
        if self.length > 0 {
            self.restarts += 1;
            if self.restarts > RESTARTS_MAX {
                let why = "its snapshots are replaced faster than they can be copied: run the backup nearer to the nodes, \
                           or raise their --snapshot-bytes";
                return Err(CopyError::Source(why.into()));
            }
        }

        self.offer = Some(offer);
        self.length = 0;
        self.output.file.truncate(0).map_err(|source| self.failed("cut", source))
    }

    fn put(&mut self, offset: u64, crc: u32, bytes: &[u8]) -> Result<(), CopyError> {
        if offset != self.length {
            return Ok(()); // requested before the copy was restarted
        }
        if crc32fast::hash(bytes) != crc {
            return Err(CopyError::Source(format!("the piece at offset {offset} arrived damaged")));
        }

        let missing = self.offer.map_or(0, |offer| offer.bytes.saturating_sub(offset));
        (self.check_space)(&self.output.file, missing).map_err(|source| self.failed("write to", source))?;
        let written = self.output.file.write_all_at(&mut [IoSlice::new(bytes)], offset);
        written.map_err(|source| self.failed("write to", source))?;
        self.length += bytes.len() as u64;
        Ok(())
    }

    fn failed(&self, op: &'static str, source: io::Error) -> CopyError {
        CopyError::Failed(Failure::new(op, self.output.path(), source))
    }

    /// Gives the file its name if it is the snapshot that was offered.
    fn finish(&mut self, offer: Offer) -> CliResult<Written> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        self.output.finish(offer.slot, offer.content, now.as_millis() as u64)
    }
}

impl From<io::Error> for CopyError {
    fn from(error: io::Error) -> CopyError {
        CopyError::Source(error.to_string())
    }
}

#[cfg(test)]
mod tests;
