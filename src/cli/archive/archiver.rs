//! The archiver's loop. In each *round*, it copies all that one node has applied since the last round.
//!
//! `archive-names-every-break`: A folder's log continues only with entries of the same history. In every other case, a new
//! folder begins, whose name says why.

use super::backups::Backups;
use super::catalog::Finding;
use super::feed::{Feed, now};
use super::files;
use super::frames::Frames;
use super::retention::Retention;
use super::writer::{self, Writer};
use crate::{CliError, CliResult, Exit, Global, Output};
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use synod_client::ClusterId;
use synod_command::console::{ProgressLine, print_note, report};
use synod_command::text::escape;
use synod_engine::archive::{Head, Link, has_recent_gap};
use synod_paxos::Slot;

/// Time between the beginnings of two rounds. The nodes' caches must hold the entries of this time.
const ROUND_EVERY: Duration = Duration::from_millis(200);
/// Pause after a round that has failed.
const RETRY_AFTER: Duration = Duration::from_millis(500);
/// How long a gap is put off while a member that may have the entries does not answer.
const GAP_PATIENCE: Duration = Duration::from_secs(3);
/// Time between two warnings during one stall.
const WARN_EVERY: Duration = Duration::from_secs(60);
/// A clock that is further behind gets a warning. From twice this lag on, `salvage` refuses times.
const CLOCK_LAG_MAX: Duration = Duration::from_secs(30);
const WARN_OF_CLOCK_EVERY: Duration = Duration::from_secs(3600);

struct Archiver<'a> {
    global: &'a Global,
    root: &'a Path,
    backup_every: Duration,
    /// `None`: the archive is empty, or must be read again after an error.
    writer: Option<Writer>,
    /// The node of the last round, if that has succeeded.
    feed: Option<Feed>,
    /// The members' addresses in the last round. They lead to the cluster after all endpoints have been replaced.
    members: Vec<String>,
    backups: Backups,
    /// `None`: nothing is deleted.
    retention: Option<Retention>,
    /// Since when the nodes that answer have been unable to continue the log.
    gap_since: Option<Instant>,
    /// The last warning of the current stall. `None`: there is no stall.
    warned_at: Option<Instant>,
    warned_of_clock_at: Option<Instant>,
    progress: ProgressLine,
}

/// Why a node has not brought the archive up to date.
enum RoundError {
    Node(io::Error),
    Disk(io::Error),
    /// The node's log does not continue the archive.
    Break(Link),
}

/// Copies the log until `is_stopped` is set, and returns the exit code.
pub(super) fn run(
    global: &Global,
    root: &Path,
    keep: Option<Duration>,
    backup_every: Duration,
    is_stopped: &AtomicBool,
) -> CliResult {
    let _locks = writer::lock(root)?;
    let writer = Writer::resume(root)?;
    let end_ms = writer.as_ref().map_or(0, |writer| writer.stored.unix_ms);
    let retention = Retention::start(root, keep, end_ms)?;
    let mut archiver = Archiver {
        global,
        root,
        backup_every,
        writer,
        feed: None,
        members: Vec::new(),
        backups: Backups::new(root),
        retention,
        gap_since: None,
        warned_at: None,
        warned_of_clock_at: None,
        progress: global.progress(),
    };

    loop {
        let began = now();
        // One more round follows the signal, so that the archive has every write from before it.
        let is_last = is_stopped.load(Ordering::Relaxed);
        let stepped = archiver.step(is_last);
        let pause = if stepped.is_ok() {
            ROUND_EVERY.saturating_sub(began.elapsed())
        } else {
            RETRY_AFTER
        };

        if is_last {
            return archiver.end(stepped);
        }
        archiver.show(stepped);
        std::thread::sleep(pause);
    }
}

impl Archiver<'_> {
    /// Does a round, and then stores the log file, begins or finishes a backup, and begins a new folder as each is due.
    fn step(&mut self, is_last: bool) -> io::Result<()> {
        // A backup that has ended gets its final name only after a round that began later has succeeded and is stored.
        // The stored log then reaches the backup's slot.
        let has_new_backup = self.backups.has_ended();
        let is_urgent = is_last || has_new_backup || self.feed.is_none();

        self.catch_up()?;
        self.check_clock();
        let has_new_file = self.finish_file_if(|writer| is_urgent || writer.is_file_due())?;
        if has_new_backup {
            self.finish_backup();
        }

        let Some(writer) = &self.writer else { return Ok(()) };
        if !writer.has_backup() && !is_last {
            self.backups.begin(self.known_cluster(writer)?, writer)?;
        }

        let age = Duration::from_millis(writer.end.unix_ms.abs_diff(writer.began_unix_ms));
        // The node's metric counts the archive as up to date only after the confirmation below. That is withheld, so
        // that the alert fires, if no backup leads to the log's end, if backups keep failing, and for a while after a
        // gap.
        let is_protected = writer.is_restorable && (writer.has_backup() || age < self.backup_every);
        let is_up_to_date =
            has_new_file && is_protected && !has_recent_gap(&files::folders(self.root)?, writer.end.unix_ms);
        if is_up_to_date
            && let Some(feed) = &mut self.feed
            && feed.confirm().is_err()
        {
            self.feed = None;
        }

        // Each folder has one backup, so the next backup needs a new folder.
        let is_broken = !writer.is_restorable;
        let is_backup_due = age >= self.backup_every || is_broken;
        if is_backup_due && writer.has_backup() && !is_last {
            self.finish_file_if(|_| true)?;
            self.writer = self.writer.take().map(|old| old.continue_in_new_folder(self.root)).transpose()?;
            if is_broken {
                self.note("warning: a file is missing or damaged, so a new backup is taken; --check names the file");
            }
        }
        Ok(())
    }

    /// Files are dated by the earlier clock. A restore cannot tell a slow clock here from a fast one at the leader.
    fn check_clock(&mut self) {
        let lag = self.feed.as_ref().map_or(Duration::ZERO, |feed| feed.clock_lag);
        if lag > CLOCK_LAG_MAX && self.warned_of_clock_at.is_none_or(|at| at.elapsed() >= WARN_OF_CLOCK_EVERY) {
            self.warned_of_clock_at = Some(now());
            self.note(&format!(
                "warning: this machine's clock is {:.0} s behind a node's, so `salvage --at` may need a revision instead of a \
                 time for the current writes; correct the wrong clock",
                lag.as_secs_f64()
            ));
        }
    }

    /// Does a round with the node of the last one, or else with any other.
    fn catch_up(&mut self) -> io::Result<()> {
        if let Some(mut feed) = self.feed.take()
            && self.writer.is_some()
        {
            match self.round(&mut feed, Link::Continued) {
                Ok(()) => {
                    self.feed = Some(feed);
                    return Ok(());
                }
                Err(RoundError::Disk(error)) => return Err(error),
                // Store what was copied so far, because the search for another node takes time, and all may be gone.
                Err(RoundError::Node(_) | RoundError::Break(_)) => self.finish_file_if(|_| true)?,
            };
        }

        if self.writer.is_none() {
            self.writer = Writer::resume(self.root)?;
        }

        // If the given endpoints fail, a member that is not among them may still answer.
        let feed = self.search(self.global).or_else(|error| match &self.writer {
            Some(writer) if self.members.iter().any(|member| !self.global.endpoints.contains(member)) => {
                self.search(&self.known_cluster(writer)?).map_err(|_| error)
            }
            _ => Err(error),
        })?;

        self.feed = Some(feed);
        self.gap_since = None;
        Ok(())
    }

    /// Does a round with the first member that can continue the log. If none can, begins a new folder.
    fn search(&mut self, global: &Global) -> io::Result<Feed> {
        let mut reasons = Vec::new();
        let mut breaks = Vec::new();
        for feed in Feed::open_all(global)? {
            let Ok(mut feed) = feed.map_err(|error| reasons.push(error.to_string())) else { continue };
            match self.round(&mut feed, Link::Gap) {
                Ok(()) => return Ok(feed),
                Err(RoundError::Disk(error)) => return Err(error),
                Err(RoundError::Node(error)) => reasons.push(error.to_string()),
                Err(RoundError::Break(link)) => breaks.push((link, feed)),
            }
        }

        // A node that proves another kind of break is preferred to one that only lacks the entries.
        let Some((link, mut feed)) = breaks.into_iter().min_by_key(|(link, _)| *link == Link::Gap) else {
            return Err(io::Error::other(reasons.join("; ")));
        };

        // A member that has not answered may still have the entries.
        if link == Link::Gap && !reasons.is_empty() {
            let since = *self.gap_since.get_or_insert_with(now);
            if since.elapsed() < GAP_PATIENCE {
                return Err(io::Error::other(reasons.join("; ")));
            }
        }

        self.begin_history(link, feed.head(Slot::ZERO)?)?;
        Ok(feed)
    }

    /// Copies all that the node has applied. `unproven`: what to assume about the node's history if it no longer knows
    /// the archive's last slot. That is `Continued` on the connection of the last round, because the history cannot
    /// change on one connection.
    fn round(&mut self, feed: &mut Feed, unproven: Link) -> Result<(), RoundError> {
        let known = self.writer.as_ref().map_or(Slot::ZERO, |writer| writer.end.slot);
        let head = feed.head(known).map_err(RoundError::Node)?;

        // The age of folders counts from this answer and not from the last file, or a full disk would stop the time.
        if let Some(retention) = &mut self.retention {
            retention.advance(head.applied.unix_ms);
        }

        let writer = self.writer.as_mut().ok_or(RoundError::Break(Link::New))?;
        match head.link_to(writer.name.cluster_id, &writer.end).unwrap_or(unproven) {
            Link::Continued => self.members = head.members,
            link => return Err(RoundError::Break(link)),
        }

        let mut frames = Frames::new(known.next(), head.applied.slot);
        let mut bytes = 0;
        while !frames.is_complete() {
            let frame = feed.next_frame(&mut frames).map_err(RoundError::Node)?;
            let frame = frame.ok_or(RoundError::Break(Link::Gap))?;
            if let Err(error) = writer.write(bytes, &frame) {
                let _ = writer.finish_file(); // it saves the earlier rounds if it can, and the first error says more
                self.writer = None;
                return Err(RoundError::Disk(error));
            }
            bytes += frame.len() as u64;
        }

        writer.advance(bytes, head.applied);
        Ok(())
    }

    fn begin_history(&mut self, link: Link, head: Head) -> io::Result<()> {
        let old = self.writer.take();
        let new = Writer::begin(self.root, head.cluster_id, link, head.applied)?;
        if let Some(old) = old {
            let finding = Finding::of_break(&old.name, old.stored.point(), &new.name, new.stored.point());
            self.note(&format!("warning: {}", finding.words));
        }
        self.writer = Some(new);
        self.members = head.members;
        Ok(())
    }

    /// Returns whether the file was due.
    fn finish_file_if(&mut self, is_due: impl Fn(&Writer) -> bool) -> io::Result<bool> {
        let Some(mut writer) = self.writer.take_if(|writer| is_due(writer)) else { return Ok(false) };
        writer.finish_file()?;
        self.writer = Some(writer);
        Ok(true)
    }

    fn finish_backup(&mut self) {
        self.progress.end();
        let finished = self.backups.finish(self.writer.as_ref());
        if let Some(writer) = &mut self.writer {
            writer.is_restorable |= finished.is_ok();
        }
        match (finished, self.global.output) {
            (Ok((written, path)), Output::Text) => report(written.as_line(&path).as_bytes()),
            (Ok((written, path)), Output::Json) => report(escape::json_line(written.as_json(&path)).as_bytes()),
            (Err(error), _) => self.note(&format!("warning: the backup has failed, and will be tried again: {error}")),
        }
    }

    /// Flags that lead to all known members of the writer's cluster, and to no other cluster.
    fn known_cluster(&self, writer: &Writer) -> io::Result<Global> {
        let mut global = self.global.clone();
        global.endpoints.extend(self.members.iter().filter(|it| !self.global.endpoints.contains(it)).cloned());
        if let Some(id) = ClusterId::new(writer.name.cluster_id) {
            global.tls = self.global.security()?.clone().with_inherited_cluster(id).into();
        }
        Ok(global)
    }

    fn show(&mut self, stepped: io::Result<()>) {
        match stepped {
            Err(error) if self.warned_at.is_none_or(|at| at.elapsed() >= WARN_EVERY) => {
                self.warned_at = Some(now());
                self.note(&format!("warning: the archiver has stalled, and keeps trying: {error}"));
            }
            Err(_) => {}
            Ok(()) if self.warned_at.take().is_some() => self.note("the archiver is copying again"),
            Ok(()) => {
                if let Some(writer) = &self.writer {
                    let backup = || if writer.has_backup() { "" } else { "; taking a backup" };
                    self.progress.show(|| format!("stored {}{}", writer.stored.point(), backup()));
                }
            }
        }
    }

    /// Says where the archive ends. Fails unless it restores every write from before the last round.
    fn end(&mut self, stepped: io::Result<()>) -> CliResult {
        self.progress.end();
        let writer = Writer::resume(self.root)?.filter(|writer| writer.is_restorable);
        match &writer {
            Some(writer) => print_note(format_args!("the archive ends at {}", writer.stored.point())),
            None => print_note("the archive has no backup that leads to the latest writes"),
        }
        stepped.map_err(|error| CliError::not_done(format!("the latest writes may not be archived: {error}")))?;
        Ok(if writer.is_some() { Exit::Done } else { Exit::NotDone })
    }

    fn note(&mut self, words: &str) {
        self.progress.end();
        print_note(words);
    }
}

#[cfg(test)]
mod tests {
    use super::super::feed::REPLY_TIMEOUT;
    use super::*;
    use synod_engine::archive::Position;

    #[test]
    fn a_write_is_stored_within_15_seconds_despite_a_silent_node() {
        let root = tempfile::tempdir().unwrap();
        let at = Position { slot: Slot(1), unix_ms: 0, revision: 0, digest: 0, crc: 0 };
        let mut writer = Writer::begin(root.path(), 1, Link::New, at).unwrap();
        writer.advance(1, Position { unix_ms: 1000, ..at });
        assert!(!writer.is_file_due());
        writer.advance(0, Position { unix_ms: 15_000 - (REPLY_TIMEOUT + ROUND_EVERY).as_millis() as u64, ..at });
        assert!(writer.is_file_due());
    }
}
