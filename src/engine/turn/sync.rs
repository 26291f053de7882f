//! Gets records onto the disk: checks that there is space, appends one unit at a time, and syncs it.
//!
//! A fast disk syncs on the loop, within the turn. Otherwise the environment syncs in the background, and turns go on.
//! Either way the machine learns of it by [`Input::Synced`]. Invariants:
//! * `sync-covers-its-unit`: `Synced` names the last record of the unit that was synced, not the newest record.
//! * `failed-sync-is-final`: A failed write or sync ends the loop or strands the node, and nothing is retried. If the
//!   disk is full, however, the records wait, and with them everything that depends on them. They are written again
//!   later; meanwhile, new entries are refused.
//!
//! A disk is *fast* if the median of its last nine syncs is below 0.5 ms, and none of them took a heartbeat interval. A
//! sync on the loop saves two thread switches.

use super::Turn;
use super::arrivals::entry_bytes;
use super::unsynced::Unit;
use crate::env::{Environment, Synced};
use crate::event::Event;
use crate::fatal::Fatal;
use crate::input::TurnInput;
use crate::limits::FREE_SPACE_EVERY;
use crate::machine::Input;
use crate::storage::Files;
use std::time::Duration;
use synod_paxos::Message;
use synod_paxos::time::Time;

impl<F: Files> Turn<F> {
    /// Writes the next unit, if records wait, and syncs it within this turn.
    pub(super) fn sync(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        let Some((unit, file)) = self.write_unit(env)? else {
            return Ok(());
        };
        let synced = env.sync(file);
        let input = self.on_synced(unit, synced, env)?;
        self.step_now(input, env)
    }

    /// Writes the next unit, if records wait, and leaves its sync to the environment.
    pub(super) fn begin_sync(&mut self, env: &mut impl Environment<F::File>) -> Result<(), Fatal> {
        if let Some((unit, file)) = self.write_unit(env)? {
            self.syncing = Some(unit);
            env.begin_sync(file);
        }
        Ok(())
    }

    /// The input that reports the end of a background sync, if it has ended. With `wait`, this blocks until it has.
    pub(super) fn end_sync(&mut self, wait: bool, env: &mut impl Environment<F::File>) -> Result<Option<Input>, Fatal> {
        let Some(unit) = self.syncing else { return Ok(None) };
        let Some(synced) = env.end_sync(wait) else {
            return Ok(None);
        };
        self.syncing = None;
        self.on_synced(unit, synced, env).map(Some)
    }

    /// Appends the next unit to the log, and returns it with the file to sync. `None`: no record waits, or the disk is
    /// full.
    fn write_unit(&mut self, env: &mut impl Environment<F::File>) -> Result<Option<(Unit, F::File)>, Fatal> {
        if self.records.is_empty() {
            return Ok(None);
        }
        let began = env.now();
        if self.records.retry_at().is_some_and(|at| began < at) {
            return Ok(None);
        }

        self.raise_format()?;
        let wal = self.storage.wal_mut();
        let records = self.records.write(began, wal, |records| env.appended(records))?;
        if records == 0 {
            return Ok(None);
        }

        let up_to = self.records.appended;
        let took = env.now().since(began);
        let file = wal.begin_sync().map_err(Fatal::Storage)?;
        Ok(Some((Unit { records, up_to, took }, file)))
    }

    /// Completes the sync of `unit`, and returns the input that tells the machine which records are durable.
    fn on_synced(
        &mut self,
        unit: Unit,
        synced: Synced<F::File>,
        env: &mut impl Environment<F::File>,
    ) -> Result<Input, Fatal> {
        let Unit { records, up_to, took } = unit;
        let appended = self.records.appended;
        assert!(up_to == appended, "sync-covers-its-unit: records up to {up_to} synced, up to {appended} written");

        let took = took + synced.as_ref().map_or(Duration::ZERO, |(_, took)| *took);
        let file = synced.map(|(file, _)| file);
        self.storage.wal_mut().end_sync(file).map_err(Fatal::Storage)?;

        let now = env.now();
        env.event(now, Event::Synced { records, up_to, took });
        self.machine.note_sync_time(took);
        if let Some(synced) = self.storage.synced() {
            self.machine.note_log_synced(synced.into());
        }

        // With the rule turned off, as in a lesson, records that arrived during the sync wrongly count as durable.
        let up_to = if self.machine.settings().rules.sync_covers_its_unit {
            up_to
        } else {
            self.records.last()
        };
        Ok(Input::Synced { up_to })
    }

    /// `format-follows-version`: raises the format of the files to the state's version, which may have changed through
    /// an entry, through a snapshot, or at the start.
    pub(super) fn raise_format(&mut self) -> Result<(), Fatal> {
        let version = self.machine.state().version();
        self.storage.raise_format(version).map_err(Fatal::Storage)
    }

    /// Reports the free space to the machine from time to time, and in every turn while it is low, because a leader
    /// must stop proposing before its proposals no longer fit into the log. The extra measurements are skipped while
    /// the log's existing segments can hold everything that this turn may propose.
    ///
    /// Between two reports, the replica only counts the space down, although the node reuses its files. So the next
    /// report is also due when a fifth of the space above the reserve is counted as used, or none is left.
    pub(super) fn report_free_space(&mut self, now: Time) -> Result<(), Fatal> {
        let inputs = self.inputs.iter().filter_map(TurnInput::as_machine);
        let needed = self.machine.clients().proposable_bytes(inputs) as u64 + self.records.bytes();
        let is_well = !self.is_short && !self.storage.wal().is_refused();
        let replica = self.machine.replica();
        let reserve = self.machine.disk.reserve_bytes;
        let used = replica.free_bytes() - replica.left_bytes();
        let is_due = now >= self.free_space_at || used >= replica.left_bytes().saturating_sub(reserve) / 4;
        if !is_due && is_well && 2 * needed <= self.storage.wal().sure_bytes() {
            return Ok(());
        }

        let bytes = self.storage.wal().free_bytes().map_err(Fatal::Storage)?;
        // The log cannot use the space that the current snapshot still needs, or that the waiting records will take.
        let claimed = self.snapshots.claimed_bytes().min(bytes.saturating_sub(self.storage.wal().sure_bytes()));
        let waiting = self.records.bytes();
        let bytes = bytes.saturating_sub(claimed + waiting);
        let is_short = bytes < 2 * self.proposal_bytes || self.storage.wal().is_refused();

        let was_short = std::mem::replace(&mut self.is_short, is_short);
        if is_due || was_short || self.is_short {
            self.free_space_at = now + FREE_SPACE_EVERY;
            let (snapshots, mut context) = self.snapshots_at(now);
            let bytes = snapshots.offer_space(bytes, waiting, &mut context)?;
            self.inputs.insert(0, Input::FreeSpace { bytes }.into());
        }
        Ok(())
    }

    /// If the log has no space for this turn's entries, drops the messages with entries, as if the network had lost
    /// them. The remaining space is kept for promises and used ballots. A log that a restart could not read back counts
    /// as full.
    pub(super) fn drop_entries_without_room(
        &mut self,
        now: Time,
        env: &mut impl Environment<F::File>,
    ) -> Result<(), Fatal> {
        let waiting = self.records.bytes();
        let needed = self.inputs.iter().map(entry_bytes).sum::<usize>() + waiting as usize;
        let is_stuck = self.records.retry_at().is_some() || self.has_only_memory(now);
        let mut has_room = false;
        if !is_stuck {
            self.with_files(env, |turn, _| {
                has_room = turn.has_room_for(needed)?;
                Ok(())
            })?;
        }
        if has_room {
            return Ok(());
        }

        let wal = self.storage.wal();
        if !is_stuck && (wal.is_refused() || self.snapshots.forbids_segment(true, &self.machine, wal)) {
            self.ask_for_snapshot(now);
        }
        self.inputs.retain(|input| entry_bytes(input) == 0);
        // The disk may not be full: more may have arrived at once than a segment holds. The next turn measures the
        // free space.
        self.is_short = true;

        // Entries that the machine writes by itself, as a leader or after promises, must fit as well.
        let sure = if is_stuck { 0 } else { self.storage.wal().sure_bytes() };
        let bytes = sure.saturating_sub(waiting);
        self.machine.disk.withheld_bytes = 0;
        // If this turn begins with a report of the free space, the new one goes right after it, and so overrides it.
        let is_reported = matches!(self.inputs.first(), Some(TurnInput::Machine(Input::FreeSpace { .. })));
        self.inputs.insert(is_reported.into(), Input::FreeSpace { bytes }.into());
        Ok(())
    }

    /// `deletes-free-the-disk`: if the full log must drop entries that this node has requested, a snapshot may still fit.
    #[cold]
    fn ask_for_snapshot(&mut self, now: Time) {
        let sender = self.inputs.iter().find_map(|input| match input.as_machine()? {
            Input::Paxos { from, message: Message::Chosen { .. } } => Some(*from),
            _ => None,
        });
        if let Some(peer) = sender {
            let (snapshots, mut context) = self.snapshots_at(now);
            snapshots.ask_for_offer(peer, &mut context);
        }
    }

    /// Whether the log can take `bytes` more. With a slow disk, more records may be waiting than the existing segments
    /// hold. Then the last measurement of the free space decides, so that a slow disk does not look full.
    fn has_room_for(&mut self, bytes: usize) -> Result<bool, Fatal> {
        if self.snapshots.forbids_segment(true, &self.machine, self.storage.wal()) {
            return Ok(bytes as u64 <= self.storage.wal().sure_bytes());
        }

        let is_slow = self.syncing.is_some() || !self.syncs_on_loop();
        let wal = self.storage.wal_mut();
        let fits = match self.syncing {
            Some(_) => bytes as u64 <= wal.sure_bytes(),
            None => wal.room_for(bytes).map_err(Fatal::Storage)?,
        };
        Ok(fits || (is_slow && !self.is_short && !wal.is_refused()))
    }
}
