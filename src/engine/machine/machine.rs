//! The components of one node, and the views through which the event loop and the gateway read them.
//!
//! Not here: which component gets an input (`routing`).

use super::admission::availability::Availability;
use super::admission::capacity::{Capacity, DiskLimits, Limits};
use super::applying::Applier;
use super::batcher::Batcher;
use super::bounds::Bounded;
use super::clients::Clients;
use super::cluster_config::ConfigInForce;
use super::consensus::Consensus;
use super::eviction::Evictor;
use super::health::evidence::Evidence;
use super::health::peer_delays::PeerDelays;
use super::health::reports::{Reports, own_progress};
use super::health::standing::{Standing, voter_reason};
use super::identity::Identity;
use super::init::Init;
use super::io::{RequestId, Settings};
use super::leadership::Leadership;
use super::members::Planner;
use super::node_list::node_list;
use super::notices::Notices;
use super::read_path::ReadPath;
use super::resignation::Resignation;
use super::shutdown::Shutdown;
use super::snapshot::SnapshotAccess;
use super::status::{Status, StatusSources};
use super::upgrade::Upgrade;
use super::views::SlotView;
use super::watches::Watches;
use super::{bounds, views};
use crate::kv::{Overlay, Range, Run, State};
use crate::program::Executor;
use synod_paxos::replica::Thresholds;
use synod_paxos::time::{Time, earliest};
use synod_paxos::{EntryKind, LogTime, Replica, Slot};
use synod_proto::voter_code::VoterCode;
use synod_proto::wire::nodes::NodeList;
use synod_proto::wire::{Code, Outcome, Progress};

/// One node without its sockets, files and clock.
#[derive(Debug)]
pub struct Machine {
    pub(super) settings: Settings,
    pub(super) consensus: Consensus,
    pub(super) state: State,
    pub(super) config: ConfigInForce,
    pub(super) applier: Applier,
    pub(super) clients: Clients,
    pub(super) batcher: Batcher,
    pub(super) watches: Watches,
    pub(super) capacity: Capacity,
    pub(crate) disk: DiskLimits,
    pub(super) reports: Reports,
    pub(super) delays: PeerDelays,
    pub(super) leadership: Leadership,
    pub(super) standing: Standing,
    pub(super) init: Init,
    pub(super) notices: Notices,
    pub(super) resignation: Option<Resignation>,
    pub(super) shutdown: Option<Shutdown>,
}

impl Machine {
    /// A machine with an empty log. Hand it the records of its disk, then start it.
    pub fn new(settings: Settings) -> Machine {
        let mut machine = Machine {
            consensus: Consensus::new(&settings),
            state: settings.empty_state(),
            config: ConfigInForce::default(),
            applier: Applier::new(settings.version),
            clients: Clients::new(&settings),
            batcher: Batcher::new(&settings),
            watches: Watches::new(settings.page_bytes, settings.election_timeout),
            capacity: Capacity::new(&settings),
            disk: DiskLimits::unmeasured(settings.disk_reserve),
            reports: Reports::new(&settings),
            delays: PeerDelays::new(&settings),
            leadership: Leadership::new(&settings),
            standing: Standing::new(settings.election_timeout),
            init: Init::default(),
            notices: Notices::default(),
            resignation: None,
            shutdown: None,
            settings,
        };
        machine.set_limits();

        if !machine.settings.has_housekeeping {
            machine.state.raise_version(machine.settings.version);
            machine.consensus.time.omit_barriers();
        }
        if !machine.settings.has_early_heartbeats {
            machine.consensus.replica.omit_early_heartbeats();
        }
        if !machine.settings.has_safeguards {
            machine.leadership.complaints.disable();
            machine.consensus.replica.fix_election_timeout();
            machine.clients.forward_window.disable();
        }
        machine
    }

    /// Passes the limits of the settings on to the components that enforce them.
    fn set_limits(&mut self) {
        let settings = &self.settings;
        self.capacity.history_limit = settings.history_bytes;
        self.capacity.reply_room_limit = settings.reply_room_bytes;
        self.capacity.set_entry_bytes(settings.entry_bytes);
        self.clients.fit_entries(self.capacity.entry_bytes(), settings.batch_bytes);
        self.applier.work.set_byte_scale(settings.byte_scale);
        self.apply_settings(&settings.founding.clone());
        self.fit_memory();
    }

    /// Changes limits of a running machine. Only those that `set_limits` passes on take effect.
    #[cfg(test)]
    pub(crate) fn change_limits(&mut self, change: impl FnOnce(&mut Settings)) {
        change(&mut self.settings);
        self.set_limits();
    }

    /// Changes [`Settings::reply_room_bytes`] of a running machine.
    pub(crate) fn limit_reply_room(&mut self, bytes: u64) {
        self.settings.reply_room_bytes = bytes;
        self.capacity.reply_room_limit = bytes;
    }

    /// Sets what runs programs. Without it, this node refuses them, but still applies their effects.
    pub fn set_executor(&mut self, executor: Box<dyn Executor>) {
        self.clients.runner.set_executor(executor);
        let settings = self.state.cluster_config().map_or(&self.settings.founding, |stored| &stored.config.settings);
        self.clients.runner.apply_settings(settings);
    }

    /// See [`Replica::set_thresholds`].
    pub(crate) fn set_thresholds(&mut self, thresholds: Thresholds) {
        self.consensus.replica.set_thresholds(thresholds);
    }

    // Components.

    /// What it was built with.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The replicated state.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The date of this turn in Unix milliseconds: by a majority of the wall clocks at a leader, and otherwise by this
    /// node's.
    pub fn unix_ms(&self) -> u64 {
        self.clients.reads.unix_ms()
    }

    /// This node as a party to the agreement.
    pub fn consensus(&self) -> &Consensus {
        &self.consensus
    }

    /// Its promises, votes and chosen entries.
    pub fn replica(&self) -> &Replica {
        &self.consensus.replica
    }

    /// Who this node is, and what it knows of its peers' identities.
    pub fn identity(&self) -> &Identity {
        &self.consensus.identity
    }

    /// The requests that wait.
    pub fn clients(&self) -> &Clients {
        &self.clients
    }

    /// What applies chosen entries.
    pub fn applier(&self) -> &Applier {
        &self.applier
    }

    /// How well this node follows the log.
    pub fn standing(&self) -> &Standing {
        &self.standing
    }

    /// How late the other voters answer this node.
    pub fn peer_delays(&self) -> &PeerDelays {
        &self.delays
    }

    /// Whether this node has recently handed over because of complaints.
    pub fn has_stepped_aside(&self, now: Time) -> bool {
        self.leadership.announces_trial(now)
    }

    // Views of several components.

    /// The quota and the other limits in force.
    pub fn limits(&self) -> Limits<'_> {
        self.capacity.limits(&self.state, &self.consensus, &self.reports)
    }

    /// The protocol version in force, and what prevents an upgrade to a newer one.
    pub fn upgrade_view(&self) -> Upgrade<'_> {
        Upgrade::of(&self.settings, &self.consensus, &self.state, &self.clients.writes)
    }

    /// The planner of membership changes, which also shows the members as this node sees them now.
    pub fn member_planner(&self, now: Time) -> Planner<'_> {
        let evidence = Evidence {
            now,
            settings: &self.settings,
            identity: &self.consensus.identity,
            replica: &self.consensus.replica,
            reports: &self.reports,
            delays: &self.delays,
            own: self.own_progress(now),
            started: self.standing.started,
            quota: self.limits().quota(),
            reserve_bytes: self.disk.reserve_bytes,
        };
        // An open table may remove the admin who asks for a change (`admit-by-current-users`).
        let has_open_change =
            self.clients.writes.awaits(EntryKind::Config) || self.clients.writes.awaits_version_or_table();
        let is_occupied = has_open_change || self.leadership.holds_writes() || self.is_ending();
        Planner { consensus: &self.consensus, state: &self.state, evidence, upgrade: self.upgrade_view(), is_occupied }
    }

    /// Lets the leadership decide with the planner's view, which borrows all other components.
    pub(super) fn with_planner<T>(&mut self, now: Time, decide: impl FnOnce(&mut Leadership, &Planner<'_>) -> T) -> T {
        let mut leadership = std::mem::replace(&mut self.leadership, Leadership::new(&self.settings));
        let decided = decide(&mut leadership, &self.member_planner(now));
        self.leadership = leadership;
        decided
    }

    /// The state and the log, to write their files.
    pub fn snapshot_access(&mut self) -> SnapshotAccess<'_> {
        let Machine { consensus, state, reports, settings, .. } = self;
        SnapshotAccess { consensus, state, reports, rules: &settings.rules }
    }

    #[inline]
    pub(super) fn read_path(&mut self) -> ReadPath<'_> {
        let Machine { settings, consensus, state, clients, shutdown, .. } = self;
        ReadPath { settings, consensus, state, clients, is_ending: shutdown.is_some() }
    }

    pub(super) fn own_progress(&self, now: Time) -> Progress {
        let quota = self.limits().own_quota();
        let sync_median = self.batcher.sync_times.median();
        let is_stopping = self.resignation.is_some() || self.is_ending();
        own_progress(now, &self.consensus, self.state.applied(), quota, sync_median, is_stopping)
    }

    /// The state of this node now.
    pub fn status(&self, now: Time) -> Status {
        let Machine { settings, standing, state, consensus, clients, .. } = self;
        let quota = self.limits().quota();
        let sources = StatusSources { settings, standing, state, consensus, clients };
        let status = Status::gather(now, sources, quota, self.watches.len());
        Status { free_bytes: status.free_bytes.saturating_add(self.disk.withheld_bytes), ..status }
    }

    /// The code for [`Status::voter_reason`].
    pub fn voter_code(&self) -> VoterCode {
        voter_reason(&self.consensus).0
    }

    /// The members of the configuration that this node has applied.
    pub fn node_list(&self, now: Time) -> NodeList {
        node_list(now, &self.state, &self.consensus)
    }

    /// The sizes of all queues and caches between two steps.
    pub fn bounded(&self) -> [Bounded; 11] {
        bounds::sizes(&self.settings, &self.state, &self.consensus, &self.clients)
    }

    /// At most `count` slots from `from` on, up to [`Consensus::last_slot`].
    pub fn slots(&self, from: Slot, count: usize) -> Vec<SlotView> {
        views::slots(from, count, self.state.applied(), &self.consensus)
    }

    /// Why a write at this node would be refused now, whatever its size.
    pub fn write_obstacle(&self, now: Time) -> Option<Code> {
        let availability = Availability::of(&self.consensus, &self.state, self.is_ending());
        views::write_obstacle(now, self.data_reserve(), &availability, &self.clients, &self.reports)
    }

    /// Whether clients may be shown this node's own state, which may be outdated.
    ///
    /// # Errors
    /// The refusal of a node that is shutting down, has diverged, or does not have its cluster's data.
    pub fn check_own_state(&self) -> Result<(), Outcome> {
        Availability::of(&self.consensus, &self.state, self.is_ending()).check_own_state()
    }

    /// How often this node, as the leader, has refused a write at the quota since its start.
    pub fn quota_refusals(&self) -> u64 {
        self.batcher.quota_refusals
    }

    /// What this node evicts while it leads.
    #[inline]
    pub fn evictor(&self) -> &Evictor {
        &self.clients.writes.evictor
    }

    /// The disk space that new data must leave. Beyond `--disk-reserve`, a store needs no more than its own size to be emptied.
    #[inline]
    pub(super) fn data_reserve(&self) -> u64 {
        let least = self.settings.disk_reserve;
        if self.disk.reserve_bytes <= least {
            return least;
        }
        self.state.snapshot_bytes_max().clamp(least, self.disk.reserve_bytes)
    }

    /// What this node's disk can hold.
    pub fn disk(&self) -> DiskLimits {
        self.disk
    }

    /// An empty state to load a fetched snapshot into. It counts the cache as it grows, which spares a long pause later.
    pub(crate) fn empty_state(&self) -> State {
        let mut state = self.settings.empty_state();
        state.set_cache(self.state.cache().prefixes.clone());
        state
    }

    /// This node's estimate of the leader's log clock.
    pub fn log_time(&self, now: Time) -> LogTime {
        self.consensus.time.estimate(now, &self.state)
    }

    /// A view of the applied state whose effects go nowhere, to try whether a program would succeed.
    pub fn scratch(&self, now: Time) -> Run<'_> {
        let terms = self.clients.runner.terms(&self.state, self.log_time(now));
        Run::new(&self.state, Overlay::new(self.settings.seed, crate::limits::OVERLAY_BYTES), terms)
    }

    /// The watches of this node's clients, with their ranges.
    pub fn watched(&self) -> impl Iterator<Item = (RequestId, &Range)> {
        self.watches.iter()
    }

    // What the event loop waits for.

    /// When [`Input::Deadline`](super::Input::Deadline) is due, if nothing comes before.
    pub fn deadline(&self) -> Option<Time> {
        earliest([
            self.consensus.replica.deadline(),
            self.clients.deadline(),
            self.batcher.next_batch_at(&self.clients),
            self.consensus.time.next_expiry_entries_at(),
            self.watches.deadline(),
            self.reports.deadline(),
            self.consensus.identity.members.deadline(),
            self.leadership.deadline(),
            self.resignation.as_ref().and_then(Resignation::deadline),
            self.shutdown.as_ref().and_then(Shutdown::deadline),
        ])
    }

    /// The timers of this node, each with the time at which it is due.
    pub fn timers(&self) -> Vec<(&'static str, Time)> {
        let mut timers = self.replica().timers();
        timers.extend(self.consensus.time.idle_entry_at(&self.state).map(|due| ("idle_entry", due)));
        timers.extend(self.consensus.time.next_expiry_entries_at().map(|due| ("expiry_entries", due)));
        timers.extend(self.batcher.next_batch_at(&self.clients).map(|due| ("next_batch", due)));
        timers.extend(self.clients.deadline().map(|due| ("request_deadlines", due)));
        timers.extend(self.reports.deadline().map(|due| ("progress", due)));
        timers.extend(self.consensus.identity.members.deadline().map(|due| ("close_links", due)));
        timers.extend(self.leadership.deadline().map(|due| ("transfer", due)));
        timers
    }

    /// Whether chosen entries must still be applied in this turn, so that [`Machine::apply`] must be called before it
    /// ends. Entries that are left to the next turn do not count.
    pub fn has_to_apply(&self) -> bool {
        self.applier.has_to_apply(&self.consensus.replica)
    }

    /// Whether queued writes or evictions can be proposed without further input, as when the window has opened since the
    /// last turn proposed.
    pub(crate) fn has_writes_to_propose(&self) -> bool {
        self.batcher.next_stamps(&self.state, &self.consensus, &self.clients, &self.leadership).is_some()
            || self.evictor().is_due(&self.state) && self.replica().leads_since().is_some()
    }

    /// Whether work is left to the next turn, which should follow at once: entries to apply, pages to answer, programs to
    /// run, or changes to report.
    pub(crate) fn is_pausing(&self) -> bool {
        // Entries that wait for a snapshot need no turn of their own. The snapshot asks for one, unless a sync is running.
        let has_entries = self.applier.is_pausing() && !self.state.is_snapshot_behind();
        has_entries || self.clients.is_pausing() || self.watches.has_more()
    }

    /// Whether [`Input::Resign`](super::Input::Resign) is complete, so that Redis clients may be sent away.
    pub fn has_resigned(&self) -> bool {
        matches!(self.resignation, Some(Resignation::Done))
    }

    /// Whether a clean end was asked for.
    pub fn is_ending(&self) -> bool {
        self.shutdown.is_some()
    }

    /// Whether the last syncs were so short that the event loop may wait for the next one.
    pub(crate) fn is_disk_fast(&self) -> bool {
        self.batcher.is_disk_fast()
    }

    /// The steps that programs and entries have taken at this node since its start.
    pub(crate) fn steps(&self) -> u64 {
        self.clients.runner.total_steps() + self.applier.work.steps()
    }
}
