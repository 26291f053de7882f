//! The pace of the scrub: small parts of a pass between turns, within a limit of bytes per second.
//!
//! `passing-error-costs-no-file`: An unreadable block, whoever met it, is only a suspect at first. The pass rests, and
//! the block is read again until the error has passed or has lasted long enough.
//!
//! Not here: reading and checking files ([`crate::storage::scrub`]), the repair of damage (`snapshots`).

use super::fatal::Fatal;
use crate::storage::scrub::{Finding, Pace, Place, SLICE_BYTES, Scrub};
use crate::storage::unreadable::{self, Probe, RETRIES, RETRY_AFTER};
use crate::storage::{Damage, DamageKind, Files, Storage};
use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;

/// The progress of the scrub.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScrubView {
    /// Most bytes that it reads per second; 0 if it is off.
    pub bytes_per_second: u64,
    /// The pass under way: when it began, and the bytes that it has read.
    pub under_way: Option<(Time, u64)>,
    /// Complete passes since the start.
    pub passes: u64,
    /// The last complete pass: when it ended, how long it took, and the bytes that it read.
    pub last: Option<(Time, Duration, u64)>,
}

/// The scrub of one directory.
#[derive(Debug)]
pub(super) struct Scrubber<Fs: Files> {
    pace: Pace,
    pass: Option<Pass<Fs>>,
    /// When the next part of a pass is due. `None`: the scrub is off, or the node has not started.
    next_at: Option<Time>,
    suspect: Option<Suspect>,
    view: ScrubView,
}

/// An unreadable block whose error may still pass.
#[derive(Debug)]
struct Suspect {
    finding: Finding,
    /// Whether the pass has skipped the rest of the file for it.
    is_from_pass: bool,
    /// Probes in a row at which it failed while the disk returned other blocks.
    failures: u32,
    probe_at: Time,
}

#[derive(Debug)]
struct Pass<Fs: Files> {
    scrub: Scrub<Fs>,
    began: Time,
    bytes: u64,
}

impl<Fs: Files> Scrubber<Fs> {
    /// A scrub at this pace.
    pub(super) fn new(pace: Pace) -> Scrubber<Fs> {
        let view = ScrubView { bytes_per_second: pace.bytes_per_second, ..ScrubView::default() };
        Scrubber {
            pace,
            pass: None,
            // The first pass comes after a rest: the start has just read almost everything.
            next_at: None,
            suspect: None,
            view,
        }
    }

    /// The node starts.
    pub(super) fn start(&mut self, now: Time) {
        self.next_at = (self.pace.bytes_per_second > 0).then_some(now + self.pace.rest);
    }

    /// Begins a pass now, unless one is under way.
    pub(super) fn begin_pass(&mut self, now: Time) {
        if self.pass.is_none() && self.pace.bytes_per_second > 0 {
            self.next_at = Some(now);
        }
    }

    /// When the next part is due.
    pub(super) fn next_at(&self) -> Option<Time> {
        self.suspect.as_ref().map(|suspect| suspect.probe_at).or(self.next_at)
    }

    /// Examines a block that a read for a peer or a client could not return. While another one is examined, it is
    /// ignored: their requests are repeated.
    pub(super) fn examine(&mut self, now: Time, damage: Damage) {
        if self.suspect.is_none() {
            self.suspect = Finding::of(damage).map(|finding| Suspect::new(now, finding, false));
        }
    }

    /// Whether an unreadable block is being examined.
    pub(super) fn has_suspect(&self) -> bool {
        self.suspect.is_some()
    }

    /// Whether the block that is being examined is unreadable now.
    pub(super) fn still_fails(&self, storage: &Storage<Fs>) -> bool {
        let fails = |suspect: &Suspect| unreadable::probe(storage.files(), &suspect.finding.damage) != Probe::Readable;
        self.suspect.as_ref().is_some_and(fails)
    }

    /// The progress of the scrub.
    pub(super) fn view(&self) -> ScrubView {
        self.view
    }

    /// Whether the next part is due.
    pub(super) fn is_due(&self, now: Time) -> bool {
        self.next_at().is_some_and(|at| at <= now)
    }

    /// Does the next part, if it is due. Returns damage that it found.
    ///
    /// # Errors
    /// [`Fatal`]: the loop must end.
    pub(super) fn step(
        &mut self,
        now: Time,
        storage: &Storage<Fs>,
        snapshots: &[Slot],
    ) -> Result<Option<Finding>, Fatal> {
        if !self.is_due(now) {
            return Ok(None);
        }
        if let Some(suspect) = self.suspect.take() {
            return Ok(self.probe(now, suspect, storage, snapshots));
        }

        let pass = self.pass.get_or_insert_with(|| Pass { scrub: Scrub::begin(), began: now, bytes: 0 });
        let step = storage.scrub(&mut pass.scrub, snapshots, SLICE_BYTES);
        let step = step.map_err(Fatal::Storage)?;
        pass.bytes += step.bytes;
        self.view.under_way = Some((pass.began, pass.bytes));
        self.next_at = Some(now + time_of(step.bytes, self.pace.bytes_per_second));
        if step.is_done {
            self.view.passes += 1;
            self.view.last = Some((now, now.since(pass.began), pass.bytes));
            self.view.under_way = None;
            self.pass = None;
            self.next_at = Some(now + self.pace.rest);
        }

        match step.found {
            // The read error may be transient, so the block is read again before it counts as damage
            // (`passing-error-costs-no-file`).
            Some(finding) if finding.damage.kind == DamageKind::Unreadable => {
                self.suspect = Some(Suspect::new(now, finding, true));
                Ok(None)
            }
            found => Ok(found),
        }
    }

    /// Reads a suspect again. Returns it once it counts as damage.
    fn probe(&mut self, now: Time, mut suspect: Suspect, storage: &Storage<Fs>, snapshots: &[Slot]) -> Option<Finding> {
        let Finding { place, damage } = &suspect.finding;
        let is_in_use = match place {
            Place::Segment(segment) => *segment >= storage.wal().first_segment(),
            Place::Snapshot(slot) => snapshots.contains(slot),
            Place::Identity => true,
        };
        if !is_in_use {
            return None;
        }

        match unreadable::probe(storage.files(), damage) {
            Probe::Readable => {
                let Damage { file, offset, .. } = damage;
                log::warn!("a read of {file} at offset {offset} failed with a transient error: check the disk");
                // The pass has skipped the rest of this file because of the error, so it goes back to it.
                if suspect.is_from_pass
                    && let Some(pass) = &mut self.pass
                {
                    pass.scrub.return_to(*place);
                }
                return None;
            }
            Probe::Broken => return Some(suspect.finding),
            Probe::Unreadable if suspect.failures + 1 == RETRIES => return Some(suspect.finding),
            Probe::Unreadable => suspect.failures += 1,
            // The disk returns no block at all, which says nothing about this one. So the count starts again.
            Probe::DiskDown => suspect.failures = 0,
        }

        suspect.probe_at = now + RETRY_AFTER;
        self.suspect = Some(suspect);
        None
    }
}

impl Suspect {
    fn new(now: Time, finding: Finding, is_from_pass: bool) -> Suspect {
        Suspect { finding, is_from_pass, failures: 0, probe_at: now + RETRY_AFTER }
    }
}

/// The time for `bytes` at this rate. A part that read nothing takes no time.
fn time_of(bytes: u64, bytes_per_second: u64) -> Duration {
    Duration::from_micros(bytes.saturating_mul(1_000_000) / bytes_per_second.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Options;
    use crate::storage::sim::SimDisk;
    use synod_paxos::NodeId;

    #[test]
    fn a_pass_keeps_to_its_rate_and_the_next_one_follows_after_a_rest() {
        let disk = SimDisk::new(1);
        let (mut storage, _) = Storage::open(disk, &Options::new(NodeId(1), "test", 5)).unwrap();
        storage.recover(|_| {}).unwrap();
        let record = synod_proto::wire::Record::Peer {
            node: NodeId(2),
            incarnation: synod_paxos::Incarnation { generation: 1, token: 1 },
            start: synod_paxos::Start { counter: 1, token: 1 },
        };
        storage.wal_mut().append(&vec![record; 20_000]).unwrap();
        storage.wal_mut().sync().unwrap();
        let pace = Pace::default();
        let mut scrubber = Scrubber::new(pace);
        assert_eq!(scrubber.next_at(), None);
        scrubber.start(Time::ZERO);
        let mut now = Time::ZERO;
        let mut last_step = Time::ZERO;
        while scrubber.view().passes == 0 {
            assert_eq!(scrubber.step(now, &storage, &[]).unwrap(), None);
            last_step = now;
            now = scrubber.next_at().unwrap().max(now);
            assert!(now < Time::ZERO + pace.rest * 3, "it ends");
        }
        let (ended, took, bytes) = scrubber.view().last.unwrap();
        assert_eq!((ended, now), (last_step, last_step + pace.rest));
        let least = Duration::from_micros(bytes * 1_000_000 / (1 << 20)) - Duration::from_millis(1);
        assert!(bytes > 1 << 19 && took >= least, "{bytes} bytes in {took:?}");
        scrubber.begin_pass(last_step);
        assert_eq!(scrubber.next_at(), Some(last_step), "a requested pass begins at once");
        let mut off = Scrubber::<SimDisk>::new(Pace { bytes_per_second: 0, ..pace });
        off.start(now);
        off.begin_pass(now);
        assert_eq!(off.next_at(), None);
    }
}
