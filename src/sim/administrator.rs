//! An operator who keeps changing the cluster's users and settings, with the requests that `synod` sends.
//!
//! Each change starts from the table of any node, which may be outdated, and often races with another. Clients' requests
//! and faults follow at once, because the change takes only milliseconds. After the faults, a last change gives all rights
//! back and ends all limits.
//!
//! Not here: changes of members (`operator`), and the checks (`checks::tables`, `checks::permissions`).

use super::clients::Clients;
use super::clients::operations::KEY_PREFIX;
use super::clients::users::{self, Permission, Permissions};
use super::cluster::Cluster;
use super::network::Host;
use super::prng::Stream;
use super::queue::Event;
use super::report::Violation;
use fastrand::Rng;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::cluster_config::{
    ClusterConfig, ClusterSettings, ConfigRequest, Limit, Replacement, Scope, StoredConfig,
};
use synod_proto::wire::{Frame, Request, RequestOp, frame};

/// One world in this number has users.
const WORLDS_WITH_USERS: u8 = 4;
/// The hosts that the service phase adds are users from the start.
const LATER_CLIENTS: usize = 3;
/// Longest pause between two changes, microseconds.
const PAUSE_US: u64 = 2_000_000;
/// The pause between two attempts of the last change.
const RETRY: Duration = Duration::from_millis(200);
/// By this time after a change, a node that lacks it no longer takes itself for current.
const SETTLING: Duration = Duration::from_millis(1_500);
/// Faults that follow a change have numbers from here on, above those of a plan and of changes of members.
const FIRST_FAULT: u32 = 2_000_000;
/// The size of a value below the limited prefix, and the number of such keys that may exist.
const VALUE_BYTES: usize = 400;
const LIMITED_KEYS: u32 = 12;
/// So many of the users who were changed last try every node.
const PROBED_CLIENTS: usize = 3;
/// Ends the note in a table that was sent after the faults.
const AFTER_FAULTS: &str = " after the faults";

/// The state of the administrator.
#[derive(Debug)]
pub(crate) struct Administrator {
    /// Whether all nodes have a users file, which becomes the first table. Otherwise the cluster begins without users.
    has_users_file: bool,
    changes_users: bool,
    /// The number of changes that it has begun, and of the limited keys that it has written.
    changes: u32,
    limited_keys: u32,
    /// The clients whose rights it has changed last, at most [`PROBED_CLIENTS`].
    recent: VecDeque<usize>,
    ending: Ending,
    rng: Rng,
}

/// How far the last change has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    NotApplied,
    /// The nodes without faults had applied it at this time.
    Applied(Time),
    /// No node refuses a client for the sake of an earlier table.
    Settled,
}

impl Administrator {
    /// Gives the cluster an administrator, if its seed has users or a cache.
    pub(super) fn begin(cluster: &mut Cluster, clients: &mut Clients) {
        let is_drawn = cluster.prng.stream(Stream::Shape, 0, 6).u8(0..WORLDS_WITH_USERS) == 0;
        let changes_users = cluster.options.users.unwrap_or(is_drawn);
        if !changes_users && !crate::cache::is_drawn(&cluster.options) {
            return;
        }

        let mut rng = cluster.prng.stream(Stream::Shape, 0, 7);
        let users_file = (changes_users && rng.bool()).then(|| unrestricted(cluster).text());
        for node in &mut cluster.nodes {
            node.users_file.clone_from(&users_file);
        }
        let has_users_file = users_file.is_some();
        cluster.shared.checks.borrow_mut().tables.has_users_file = has_users_file;
        clients.library.has_other_writers = true;

        let ending = Ending::NotApplied;
        cluster.administrator = Some(Administrator {
            has_users_file,
            changes_users,
            changes: 0,
            limited_keys: 0,
            recent: VecDeque::new(),
            ending,
            rng,
        });
        cluster.queue.push(cluster.now, Event::Administrator);
    }

    /// Draws the next table from `base`.
    fn draw_table(&mut self, cluster: &Cluster, clients: &Clients, base: &ClusterConfig) -> ClusterConfig {
        let mut next = base.clone();
        if self.changes_users && self.rng.u8(0..3) > 0 {
            next.users = self.draw_users(cluster, clients, &base.users);
        } else {
            self.draw_setting(cluster, &mut next.settings);
        }
        next
    }

    fn draw_users(&mut self, cluster: &Cluster, clients: &Clients, text: &str) -> String {
        if !self.has_users_file && self.rng.u8(0..16) == 0 {
            return String::new();
        }

        let mut permissions = Permissions::parse(text).unwrap_or_else(|| unrestricted(cluster));
        let client = self.rng.usize(..cluster.clients.len());
        let less = [Permission::Gone, Permission::Nothing, Permission::Read, Permission::Write][self.rng.usize(0..4)];
        let is_script_user = clients.redis.contains(client) && self.rng.bool();

        // A user who lacks any right gets all rights back, so that most requests are served.
        let permission = match (permissions.of(client), less) {
            (Permission::Everything, Permission::Nothing | Permission::Read) if is_script_user => {
                Permission::WriteElsewhere
            }
            (Permission::Everything, less) => less,
            _ => Permission::Everything,
        };
        cluster.log_at(Host::Client(client), || format!("is to have the permission {permission:?}"));
        self.recent.push_front(client);
        self.recent.truncate(PROBED_CLIENTS);
        permissions.set(client, permission);
        permissions.text()
    }

    fn draw_setting(&mut self, cluster: &Cluster, settings: &mut ClusterSettings) {
        match self.rng.u8(0..4) {
            0 => settings.redis_flush = !settings.redis_flush,
            1 | 2 if crate::cache::is_drawn(&cluster.options) => {
                settings.evict = crate::cache::draw_setting(&mut self.rng)
            }
            _ => {
                let limit = Limit { scope: Scope::Prefix(limited_prefix().into()), bytes: self.rng.u64(1..=5) << 10 };
                settings.limits = if self.rng.u8(0..4) == 0 { Vec::new() } else { vec![limit] };
            }
        }
    }

    /// Draws Redis commands that the settings may refuse. No key is written twice, so a limit cannot be overshot.
    fn draw_commands(&mut self) -> String {
        if self.rng.u8(0..4) == 0 {
            return "SELECT 9\r\nFLUSHDB\r\nQUIT\r\n".into();
        }

        self.limited_keys += 1;
        let prefix = limited_prefix();
        let key = self.limited_keys;
        let oldest = key.saturating_sub(LIMITED_KEYS);
        let command = if self.rng.bool() { "SET" } else { "RPUSH" };
        format!("{command} {prefix}{key} limited{key}{}\r\nDEL {prefix}{oldest}\r\nQUIT\r\n", "+".repeat(VALUE_BYTES))
    }

    /// Sends one change, or two that race, and makes requests and faults meet them.
    fn change(&mut self, cluster: &mut Cluster, clients: &Clients) -> Result<(), Violation> {
        let nodes = cluster.nodes.len();
        let read =
            cluster.nodes[self.rng.usize(..nodes)].machine().and_then(|machine| machine.state().cluster_config());
        let Some(base) = read.cloned() else { return Ok(()) };
        self.changes += 1;

        // The requests come after the change, so that nodes admit them by the old users while it is under way.
        let ordinary = 0..cluster.watchers.start;
        let is_request = |event: &Event| matches!(event, Event::Submit { client, .. } if ordinary.contains(client));
        if self.rng.bool() {
            let at = cluster.time_within(1_000, &mut self.rng);
            cluster.queue.hasten(at, is_request);
        }
        let number = FIRST_FAULT + self.changes;
        let at = cluster.time_within(1 << self.rng.u32(8..15), &mut self.rng);
        if self.rng.u8(0..4) == 0 && cluster.options.keeps_fault(number) {
            cluster.queue.push(at, Event::FaultInChange(number));
        }

        for _ in 0..self.rng.u8(1..=2) {
            let next = self.draw_table(cluster, clients, &base.config);
            let node = cluster.leader().filter(|_| self.rng.bool()).unwrap_or(self.rng.usize(..nodes));
            replace(cluster, node, &base, next)?;
        }
        for _ in 0..self.rng.u8(0..=4) {
            cluster.send_redis_command(self.rng.usize(..nodes), self.draw_commands().into())?;
        }
        Ok(())
    }

    /// Sends a stale read to every node, as a user who was changed lately. Clients avoid the nodes that lag, and those are
    /// the ones that may judge by old users.
    fn probe(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let Some(client) = self.rng.choice(&self.recent) else { return Ok(()) };
        let read = RequestOp::GetStale { key: "k0".into(), at_least: Slot::ZERO };
        let bytes = frame::encode_to_bytes(&Frame::Request(Request::without_session(read)), 1);
        for node in 0..cluster.nodes.len() {
            cluster.send_as(users::name_of(*client), node, "a changed user's request", bytes.clone())?;
        }
        Ok(())
    }

    /// Takes a step towards the last change. It names the newest table, so no earlier request can follow it.
    fn end(&mut self, cluster: &mut Cluster) -> Result<(), Violation> {
        let newest = cluster.shared.checks.borrow().tables.newest();
        let Some(newest) = newest else {
            self.ending = Ending::Settled;
            return Ok(());
        };

        let users = if newest.config.users.is_empty() {
            String::new()
        } else {
            unrestricted(cluster).text()
        };
        match self.ending {
            Ending::NotApplied if pursue(cluster, &users, &mut self.rng)? => self.ending = Ending::Applied(cluster.now),
            Ending::Applied(at) if cluster.now.since(at) >= SETTLING => self.ending = Ending::Settled,
            _ => {}
        }
        Ok(())
    }
}

/// Takes the administrator's next step.
pub(super) fn step(cluster: &mut Cluster, clients: &Clients) -> Result<(), Violation> {
    let Some(mut acting) = cluster.administrator.take() else { return Ok(()) };
    if cluster.liveness_phase.is_none() {
        cluster.queue.push(cluster.time_within(PAUSE_US, &mut acting.rng), Event::Administrator);
        acting.probe(cluster)?;
        acting.change(cluster, clients)?;
    } else if acting.ending != Ending::Settled {
        cluster.queue.push(cluster.now + RETRY, Event::Administrator);
        acting.end(cluster)?;
    }
    cluster.administrator = Some(acting);
    Ok(())
}

/// Whether the faults have ended, and no node refuses a client for the sake of the administrator's changes.
pub(crate) fn is_settled(cluster: &Cluster) -> bool {
    cluster.administrator.as_ref().is_none_or(|administrator| administrator.ending == Ending::Settled)
}

/// Asks a node without faults for a table with these users and the default settings, unless that is the newest one.
/// Returns whether all those nodes have applied it.
pub(crate) fn pursue(cluster: &mut Cluster, users: &str, rng: &mut Rng) -> Result<bool, Violation> {
    let Some(newest) = cluster.shared.checks.borrow().tables.newest() else { return Ok(false) };
    let members = cluster.majority();

    // A table from the time of the faults does not do, because a request that names it may still be under way.
    let is_marked = newest.config.applied_settings.ends_with(AFTER_FAULTS);
    if is_marked && newest.config.users == users {
        let has_applied = |node: &usize| {
            cluster.nodes[*node].machine().is_some_and(|machine| machine.state().applied() >= newest.slot)
        };
        return Ok(members.iter().all(has_applied));
    }

    let next = ClusterConfig { users: users.into(), settings: ClusterSettings::default(), ..newest.config.clone() };
    replace(cluster, members[rng.usize(..members.len())], &newest, next)?;
    Ok(false)
}

/// Asks `node` to replace `base` with `next`. The new table notes which one it comes from, in a text that no node reads.
fn replace(cluster: &mut Cluster, node: usize, base: &StoredConfig, next: ClusterConfig) -> Result<(), Violation> {
    let phase = if cluster.liveness_phase.is_some() { AFTER_FAULTS } else { "" };
    let config = Arc::new(ClusterConfig { applied_settings: format!("{}{phase}", base.slot.0), ..next });
    let request =
        ConfigRequest { as_voter: false, voter: None, replacement: Some(Replacement { slot: base.slot, config }) };
    let request = Frame::Request(Request::without_session(RequestOp::ClusterConfig(Box::new(request))));
    cluster.send_as_operator(node, "the administrator's request", frame::encode_to_bytes(&request, 1))
}

/// All clients, as users who may do everything.
fn unrestricted(cluster: &Cluster) -> Permissions {
    Permissions::unrestricted(cluster.clients.len() + LATER_CLIENTS)
}

/// Only the administrator writes below this prefix.
fn limited_prefix() -> String {
    format!("{KEY_PREFIX}-limited/")
}
