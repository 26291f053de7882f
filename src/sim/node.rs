//! One node of a simulated cluster. Its disk and clocks outlive its process.
//!
//! Not here: its build (`builds`), damage to its files (`damage`), why its process ends (`exits`), and restarts on a
//! copy of its directory (`trial_restart`).

mod builds;
pub(super) mod clock;
mod damage;
pub(super) mod env;
mod exits;
mod gateway;
mod heap;
mod shortages;
pub(super) mod sockets;
pub(super) mod syncs;
#[cfg(test)]
mod tests;
mod trial_restart;

pub(super) use damage::{DirectoryCopy, FlippedBit};
pub(super) use exits::{Exit, StopCause};
pub(super) use trial_restart::LogChanges;

use super::checks::KnownQuotas;
use super::network::Host;
use super::report::Violation;
use super::report::narrate;
use super::shared::Shared;
use super::thresholds::Crossings;
use clock::Clock;
use env::SimEnvironment;
use heap::Heap;
use sockets::address_of;
use std::time::Duration;
use syncs::DiskSpeed;
use synod_engine::machine::{CachePrefix, Machine, Quota, Settings};
use synod_engine::recover::{self, RecoveryEvent};
use synod_engine::storage::identity::IDENTITY_NAME;
use synod_engine::storage::scrub::Pace;
use synod_engine::storage::sim::{Op as DiskOp, SimDisk};
use synod_engine::storage::{DamageKind, Options};
use synod_engine::thresholds::Thresholds;
use synod_engine::turn::{Flow, Turn};
use synod_gateway::config::QueuePrefix;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Role, Start};

/// One start in this number runs without `--read-lease`.
const LIVES_WITHOUT_THE_OPTION: u64 = 8;

/// The longest that a turn may work without an announced pause. It is less than the election timeout.
const UNANNOUNCED_WORK_MAX: Duration = Duration::from_millis(250);

/// One node.
pub(super) struct SimNode {
    /// Its id: its index plus one.
    pub id: NodeId,
    /// Its disk.
    pub disk: SimDisk,
    /// Its monotonic clock.
    pub clock: Clock,
    /// Its clock that includes suspended time.
    pub boottime: Clock,
    /// How far its wall clock is ahead of the true date.
    pub wall_clock_error_ms: i64,
    /// The time of the last turn in which it was a leader; `None`: it has never led.
    pub led_at: Option<Time>,
    /// Whether an earlier process knew that the cluster is founded.
    pub was_founded: bool,
    /// The speed of its disk now, and without faults.
    pub speed: DiskSpeed,
    pub usual_speed: DiskSpeed,
    /// Whether even a fast disk syncs in the background.
    pub never_blocks: bool,
    /// Its `--redis-timeout`.
    pub redis_timeout: Duration,
    /// Its `--evict`, which only the newest build has.
    pub evict: Vec<CachePrefix>,
    /// Its `--redis-redeliver`.
    pub queues: Vec<QueuePrefix>,
    /// The text of its users file, if it has one.
    pub users_file: Option<String>,
    /// As a leader, it cuts a longer batch into a chain.
    pub entry_bytes: usize,
    /// As a leader, it sends a heartbeat soon after a chosen entry.
    pub has_early_heartbeats: bool,
    /// See [`Settings::has_safeguards`].
    pub has_safeguards: bool,
    /// The real memory of its next processes; `None`: they do not measure it.
    pub(super) memory_bytes: Option<u64>,
    /// The scale of its data: copying one byte takes it as long as copying this many bytes takes a real node.
    pub byte_scale: u64,
    /// Whether a pause was announced and not over when its last turn began.
    may_pause: bool,
    /// Its process; `None`: it is down.
    pub process: Option<Process>,
    /// Whether its machine has power. Without power, dials are not even refused.
    pub has_power: bool,
    /// Whether its disk is full.
    pub is_full: bool,
    /// The most that its files have taken after a turn while its disk was full, since a test has reset it; bytes.
    pub used_bytes_max: u64,
    pub shortages: shortages::Shortages,
    /// Its current or last start.
    pub start: Start,
    /// The number of nodes in the `--cluster` of that start; [`usize::MAX`]: it has `--join`.
    pub started_with: usize,
    /// The nodes in its `--join`. It gets this flag instead of `--cluster` if `may_join` is set and its build knows the
    /// flag.
    join: Vec<NodeId>,
    pub may_join: bool,
    /// An old copy of its directory.
    pub copy: Option<DirectoryCopy>,
    /// A flipped bit in one of its files.
    pub flipped_bit: Option<FlippedBit>,
    /// Set while deleted files may still be missing. It holds the number of checks for missing files that the process
    /// had made at the time of the deletion.
    pub deleted_after: Option<u64>,
    /// Whether a block of its disk has ever become unreadable for good.
    pub has_lost_block: bool,
    /// The offset of the last such block in its file.
    pub lost_offset: Option<usize>,
    /// Its directory holds the data of another cluster.
    pub has_foreign_data: bool,
    /// The process is to be killed during a file operation. `false`: the power is to fail during it.
    pub is_killed_in_operation: bool,
    /// Stop during the file operation of this number, counted from the next snapshot fetch.
    pub ends_in_install: Option<u64>,
    /// End of the current turn.
    pub busy_until: Time,
    /// End of the current pause.
    pub paused_until: Time,
    /// Time of the next scheduled turn.
    pub wake_at: Option<Time>,
    pub(super) settings: Settings,
    /// Size of a log segment.
    pub segment_bytes: u32,
    /// Log growth between two snapshots, bytes.
    pub snapshot_bytes: u64,
    /// The thresholds of its next processes.
    pub thresholds: Thresholds,
    /// The pace of the scrub in its next processes.
    pub pace: Pace,
    /// Failed syncs and writes of the disk before this start.
    failed_before: (u64, u64),
}

/// A running process.
pub(super) struct Process {
    /// The event loop with its machine.
    pub turn: Turn<SimDisk>,
    /// Its simulated environment.
    pub env: SimEnvironment,
    /// When it last sent a piece of a snapshot to a peer.
    pub sent_snapshot_at: Option<Time>,
}

impl SimNode {
    /// A node that was never started. The tuple holds the segment size, the log growth between two snapshots, and the
    /// pace of the scrub.
    pub(super) fn new(
        settings: Settings,
        segment_bytes: u32,
        snapshot_bytes: u64,
        pace: Pace,
        clock: Clock,
        boottime: Clock,
        disk: SimDisk,
    ) -> SimNode {
        SimNode {
            id: settings.node,
            disk,
            clock,
            boottime,
            wall_clock_error_ms: 0,
            led_at: None,
            was_founded: false,
            speed: DiskSpeed::FAST,
            usual_speed: DiskSpeed::FAST,
            never_blocks: false,
            entry_bytes: usize::MAX,
            has_early_heartbeats: true,
            has_safeguards: true,
            memory_bytes: None,
            byte_scale: 1,
            may_pause: false,
            redis_timeout: synod_redis_front::session::TIMEOUT,
            evict: Vec::new(),
            queues: Vec::new(),
            users_file: None,
            process: None,
            has_power: true,
            is_full: false,
            used_bytes_max: 0,
            shortages: shortages::Shortages::default(),
            start: Start::default(),
            started_with: 0,
            join: Vec::new(),
            may_join: false,
            copy: None,
            flipped_bit: None,
            deleted_after: None,
            has_lost_block: false,
            lost_offset: None,
            has_foreign_data: false,
            is_killed_in_operation: false,
            ends_in_install: None,
            busy_until: Time::ZERO,
            paused_until: Time::ZERO,
            wake_at: None,
            settings,
            segment_bytes,
            snapshot_bytes,
            thresholds: Thresholds::REAL,
            pace,
            failed_before: (0, 0),
        }
    }

    /// Whether it reads by a lease while it leads.
    pub(crate) fn has_leases(&self) -> bool {
        !self.settings.read_lease.is_zero()
    }

    /// Whether its process runs.
    pub(super) fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// The machine, while the node runs.
    pub(super) fn machine(&self) -> Option<&Machine> {
        self.process.as_ref().map(|process| process.turn.machine())
    }

    /// Whether it lacks some changes after `revision`, or is down and cannot show which it had.
    pub(super) fn may_have_forgotten(&self, revision: u64) -> bool {
        self.machine().is_none_or(|machine| machine.state().changes_after(revision).is_none())
    }

    /// Sets `--cluster` for the next starts, to the first `count` nodes.
    pub(super) fn set_list(&mut self, count: usize) {
        self.settings.nodes = (1..=count as u16).map(NodeId).collect();
        self.settings.addresses = self.settings.nodes.iter().map(|id| (*id, id.to_string())).collect();
    }

    /// Sets `--join`.
    pub(super) fn set_join(&mut self, nodes: Vec<NodeId>) {
        self.join = nodes;
        self.settings.advertise = address_of(self.id);
    }

    /// Whether it runs with `--join`.
    pub(super) fn has_join(&self) -> bool {
        self.is_up() && self.started_with == usize::MAX
    }

    /// Sets the memory quota for the next starts.
    pub(crate) fn set_quota(&mut self, quota: Quota) {
        self.settings.quota = quota;
    }

    /// Limits the real memory of the running process.
    pub(super) fn limit_memory(&mut self, bytes: u64, until: Time) {
        if let Some(process) = &mut self.process {
            process.env.heap = Some(Heap::limited(bytes, until));
        }
    }

    pub(super) fn free_disk(&mut self) {
        self.is_full = false;
        self.disk.set_copy_on_write(false);
        self.disk.set_capacity(u64::MAX);
    }

    /// Ends all its faults.
    pub(super) fn repair(&mut self) {
        self.free_disk();
        self.speed = self.usual_speed;
        self.disk.spare();
        self.ends_in_install = None;
    }

    fn storage_options(&self, seed: u64) -> Options {
        Options {
            segment_bytes: self.segment_bytes,
            snapshot_bytes: self.snapshot_bytes,
            scrub: self.pace,
            ..Options::new(self.id, self.settings.cluster_name.clone(), seed)
        }
    }

    /// Starts the process from its disk.
    ///
    /// # Errors
    /// Durable state is missing, or the node refuses an intact disk.
    pub(super) fn start(&mut self, now: Time, seed: u64, shared: &Shared) -> Result<Option<Exit>, Violation> {
        let options = self.storage_options(seed);
        let mut settings = Settings {
            seed,
            read_lease: self.read_lease(seed),
            history_bytes: [0, 1 << 10, 1 << 14, 1 << 20, 1 << 20][(seed % 5) as usize],
            entry_bytes: self.entry_bytes,
            reply_room_bytes: shared.checks.borrow().reply_room.bytes,
            byte_scale: self.byte_scale,
            has_early_heartbeats: self.has_early_heartbeats,
            has_safeguards: self.has_safeguards,
            has_users_file: self.users_file.is_some(),
            ..self.settings.clone()
        };
        if self.has_newest_build() {
            settings.founding.evict = self.evict.iter().map(ToString::to_string).collect();
        }
        settings.founding.redis_redeliver = self.queues.iter().map(ToString::to_string).collect();
        // With `--join`, a node has no list of members in its settings.
        let joins = self.may_join && self.has_newest_build();
        if joins {
            (settings.nodes, settings.addresses) = Default::default();
        }

        self.failed_before = (self.failures(DiskOp::Sync), self.failures(DiskOp::Write));
        if self.deleted_after.is_some() && self.disk.contents(IDENTITY_NAME).is_none() {
            // The node would refuse what is left, so its operator empties the directory.
            self.disk.wipe();
            shared.checks.borrow_mut().on_disk_loss(self.id);
        }

        let is_reused = self.find_reused_block();
        let mut records = Vec::new();
        let mut has_lost_log = false;
        let opened = recover::recover(self.disk.clone(), &options, settings, |reading| match reading {
            RecoveryEvent::Record(record) => records.push(record.clone()),
            RecoveryEvent::LogLost => {
                records.clear();
                has_lost_log = true;
            }
        });
        let turn = match opened {
            Ok((turn, identity)) => {
                self.start = identity.start();
                self.started_with = if joins { usize::MAX } else { self.settings.nodes.len() };
                shared.checks.borrow_mut().on_directory(self.id, identity.incarnation);
                self.check_new_log(&records, shared)?;
                if is_reused {
                    self.flipped_bit = None;
                }
                self.deleted_after = None;
                self.forget_repaired_bit();
                if let Some(flipped_bit) = &mut self.flipped_bit {
                    // The new process counts scrub passes from zero. It has started despite the damage, and must still
                    // find it.
                    flipped_bit.passes = 0;
                }
                turn
            }
            Err(why) => return self.check_refused_start(&why, shared).map(Some),
        };

        let found = || narrate::recovered(&records);
        if records.is_empty() && !shared.checks.borrow().has_lost_state(self.id) {
            shared.transcript.detail(now, Host::of(self.id), || Some(found()));
        } else {
            shared.transcript.event(now, Host::of(self.id), found);
        }

        let base = turn.machine().consensus().restored();
        if has_lost_log && base.0 > 0 && self.read_lease(seed) != self.settings.read_lease {
            shared.counts.borrow_mut().mark("has a snapshot and no lease length");
        }
        if !self.has_foreign_data {
            let checks = shared.checks.borrow();
            checks.unless_ignored(checks.check_snapshot_slot(self.id, base))?;
        }
        let checked = shared.checks.borrow_mut().on_restart(self.id, base, &records);
        shared.checks.borrow().unless_ignored(checked)?;

        let others: Vec<NodeId> = self.settings.nodes.iter().copied().filter(|id| *id != self.id).collect();
        let clock = self.clock;
        let disk = self.disk.clone();
        let env = SimEnvironment::new(self.id, &others, now, clock, disk, seed, shared.clone());
        let mut process = Process { turn, env, sent_snapshot_at: None };
        process.env.boottime = self.boottime;
        process.env.quotas = KnownQuotas::new(self.settings.quota);
        process.env.heap = self.memory_bytes.map(Heap::of);
        process.env.set_join(self.join.clone());
        process.env.set_redis_timeout(self.redis_timeout);
        shared.checks.borrow_mut().on_start(self.id, self.settings.version, now);

        // In one turn a node reads much less than a segment from a connection.
        process.env.read_bytes = self.segment_bytes as usize / 4;
        process.turn.set_thresholds(self.thresholds);
        if self.thresholds != Thresholds::REAL {
            process.env.crossings = Some(Crossings::new(self.thresholds, &self.disk));
        }

        process.turn.gather_again_after(1);
        if self.never_blocks {
            process.turn.never_block();
        }
        process.turn.set_executor(process.env.executor());
        let founding = process.turn.machine().settings().founding.clone();
        process.env.gateway().configure(|config| config.founding.values = founding);
        process.env.gateway().set_rules(self.settings.rules);
        if let Some(text) = &self.users_file {
            let file = text.parse().expect("each line has a name, no secret and a right");
            process.env.gateway().set_users_file(file, clock.at(now));
        }

        let started = process.turn.start(&mut process.env);
        self.process = Some(process);
        self.busy_until = now;
        self.paused_until = now;
        self.wake_at = None;

        match started {
            Ok(()) if self.is_outdated() => Ok(Some(Exit::Outdated)),
            Ok(()) => Ok(None),
            Err(fatal) => self.exit_of(&fatal).map(Some),
        }
    }

    /// Runs one turn at `now`.
    ///
    /// # Errors
    /// The process ended without a fault that explains it.
    pub(crate) fn run_turn(&mut self, now: Time) -> Result<Option<Exit>, Violation> {
        let Some(process) = &mut self.process else {
            return Ok(None);
        };

        process.env.now = now;
        process.env.clock = self.clock;
        process.env.boottime = self.boottime;
        process.env.wall_clock_error_ms = self.wall_clock_error_ms;
        process.env.syncs.speed = self.speed;
        process.env.is_fetching = process.env.heap.is_some() && process.turn.storage_status().fetch.is_some();

        let leads = |machine: &Machine| matches!(machine.replica().role(), Role::Leader(_));
        let has_led = leads(process.turn.machine());
        let ran = process.turn.run(&mut process.env);
        if has_led || leads(process.turn.machine()) {
            self.led_at = Some(now);
        }

        process.env.syncs.check_untouched(self.id)?;
        if self.is_full {
            self.used_bytes_max = self.used_bytes_max.max(self.disk.used_bytes());
            self.shortages.count(&process.turn, self.segment_bytes, self.entry_bytes);
        }
        process.env.count_crossings(&process.turn, &self.disk);

        let worked = std::mem::take(&mut process.env.worked);
        let clock = process.turn.machine().clients().service_clock();
        let is_announced = clock.paused(Time(u64::MAX)) > clock.paused(self.clock.at(now));
        let was_announced = std::mem::replace(&mut self.may_pause, is_announced);
        if !was_announced && worked > UNANNOUNCED_WORK_MAX {
            let text = format!("{} works for {worked:?} in one turn, and has announced no pause", self.id);
            return Err(Violation { rule: "pause-is-announced", text });
        }

        let damaged_files = std::mem::take(&mut process.env.told_of);
        if !damaged_files.is_empty() && !self.has_lost_block {
            let damage = process.turn.storage_status().damage;
            if let Some(found) = damage.findings().iter().find(|found| found.kind == DamageKind::Unreadable.name()) {
                return Err(Violation {
                    rule: "passing-error-costs-no-file",
                    text: format!("{} gives up {} for a read error that passes", self.id, found.file),
                });
            }
        }

        // The node has reported the damaged file. It now gets as many scrub passes to repair it as it had to find it.
        if let Some(flipped_bit) = &mut self.flipped_bit
            && damaged_files.iter().any(|file| file.ends_with(&flipped_bit.name))
        {
            flipped_bit.passes = process.turn.storage_status().scrub.passes;
        }
        // The node has looked for missing files since the deletion, and reports no damage. So the deletion explains no
        // later failure.
        if self.deleted_after.is_some_and(|checks| process.turn.presence_checks() > checks)
            && process.turn.storage_status().damage.findings().is_empty()
        {
            self.deleted_after = None;
        }

        let ended = match ran {
            Ok(Flow::Go) => None,
            Ok(Flow::Finished) => match process.turn.finish(&mut process.env) {
                Ok(()) => Some(Ok(Exit::Finished)),
                Err(fatal) => Some(Err(fatal)),
            },
            Err(fatal) => Some(Err(fatal)),
        };
        self.busy_until = process.env.now;
        self.was_founded |= process.turn.machine().identity().is_founded();

        let stranded_by = self.process.as_ref().and_then(|process| process.turn.stranded_by());
        if let Some(fatal) = stranded_by {
            // The node can no longer use its files, so its operator restarts it at once.
            return self.exit_of(fatal).map(Some);
        }
        match ended {
            None if self.is_outdated() => Ok(Some(Exit::Outdated)),
            None => Ok(None),
            Some(Ok(ending)) => Ok(Some(ending)),
            Some(Err(fatal)) => self.exit_of(&fatal).map(Some),
        }
    }

    /// Some later starts omit the option: the node must keep the lease length that the cluster was founded with.
    fn read_lease(&self, seed: u64) -> Duration {
        if self.was_founded && seed.is_multiple_of(LIVES_WITHOUT_THE_OPTION) {
            return Duration::ZERO;
        }
        self.settings.read_lease
    }

    /// When the next turn is due without further input.
    pub(crate) fn next_turn(&self) -> Option<Time> {
        let process = self.process.as_ref()?;
        let end = self.busy_until;
        let machine = process.turn.machine();
        if process.env.has_arrivals() || process.env.must_follow(machine) || process.env.has_news(machine) {
            return Some(end);
        }

        let local = self.clock.at(end);
        let own = process.turn.wait(local).map(|wait| match wait.as_nanos() {
            0 => end,
            _ => self.clock.when(local + wait),
        });
        let next = [own, process.env.deadline()].into_iter().flatten().min();
        next.map(|at| at.max(end).max(self.paused_until))
    }

    /// Ends the process. The caller handles its connections.
    pub(super) fn stop(&mut self, death: StopCause) {
        self.process = None;
        self.wake_at = None;
        self.is_killed_in_operation = false;
        match death {
            StopCause::Killed => self.disk.kill(),
            StopCause::PowerLost => {
                self.disk.crash();
                self.has_power = false;
            }
        }
    }
}
