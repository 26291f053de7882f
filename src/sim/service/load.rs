//! Large writes on slow links, at the leader and at followers.
//! * `progress-is-no-timeout`: Every large write succeeds, and the leader stays.
//! * `resend-after-arrival`: No link carries the large values more than twice, except that a follower may upload a
//!   write again after each one before it.
//! * `ordinary-requests-succeed`: Small writes at every member succeed meanwhile.
//! * `quick-work-goes-first`: They wait for at most one large write, however many there are, except at the read replicas of
//!   a single voter.
//! * `copying-counts-as-work`: After many renewals of a large value's TTL, a start replays less than a second of copying.
//!
//! A single voter does not wait for its read replicas, so it can send them a backlog that outlasts [`PING_TIMEOUT`]. If it then
//! replaces its connection to one, that replica is *behind*: it gets entries more often, its writes wait for them, and it may
//! close its Redis connections. Every write that it has taken must still succeed before its timeout, and it must catch up.

use super::connections::{MOMENT, connect, disconnect};
use super::dialect::{Dialect, resp};
use super::limits::LARGE_BYTES;
use super::phase::{ORDINARY, PATIENCE, Service, await_health, key, require};
use crate::network::Host;
use crate::node::syncs::DiskSpeed;
use crate::report::Violation;
use crate::world::World;
use fastrand::Rng;
use std::collections::BTreeSet;
use std::time::Duration;
use synod_engine::limits::{PING_TIMEOUT, SEND_TIMEOUT};
use synod_paxos::MemberRole;
use synod_paxos::time::Time;

/// The events that are counted for uploads and renewals.
pub(super) const EVENTS: [&str; 4] =
    ["uploads on slow links", "uploads at a follower", "uploads to slow disks", "renews a large value"];
/// The slowest links stand for 48 Mbit/s.
const BYTES_PER_SECOND_MIN: usize = 6_000_000;
/// The nodes' `--redis-timeout`. It outlasts all large writes that wait together.
const TIMEOUT: Duration = Duration::from_secs(40);
/// The longest wait of a small write at a replica that is behind. One whose answer is lost would wait until its timeout.
const BEHIND_WAIT_MAX: Duration = Duration::from_secs(39);
/// Pause between two small writes of one connection.
const SMALL_WRITE_EVERY: Duration = Duration::from_millis(300);
/// A run draws one of these numbers of large writes at once.
const UPLOADERS: [usize; 4] = [1, 2, 2, 4];
/// Longest time from the end of a chain until a write that it has held up is repeated and applied.
const RETRY_TIME: Duration = Duration::from_millis(750);
/// Duration of a sync on a slow disk, microseconds.
const SLOW_SYNC_US: u64 = 300_000;
/// This many connections renew the TTL of a large value at once, which is 1.5 s of copying.
const RENEWALS: usize = 150;
/// What a real node copies in a second.
const REPLAYED_BYTES_MAX: usize = 1_600_000_000;

struct Load<'a> {
    world: &'a mut World,
    /// The host of the small writers. That of the large ones is the next.
    host: usize,
    leader: usize,
    large_bytes: usize,
    /// Number of values so far. The checker requires each to be unique.
    values: u64,
    /// The longest wait of a small write.
    wait_max: Duration,
    /// How much longer than `wait_max` a small write may wait at a node other than the leader.
    replica_lag: Duration,
    /// While the leader may replace its connections: the number of the last connection before the large writes.
    replaces_after: Option<u64>,
    /// The read replicas that are behind.
    behind: BTreeSet<usize>,
    rng: &'a mut Rng,
}

/// A connection that sends one command at a time.
struct Writer {
    dialect: Dialect,
    connection: u64,
    node: usize,
    /// When it sent its open command; `None`: it has none.
    sent_at: Option<Time>,
    answered_at: Time,
}

impl Service<'_> {
    /// Draws the nodes that take large writes and the speed of the links, and runs the checks of this module on them.
    pub(super) fn check_load(&mut self) -> Result<(), Violation> {
        let mut nodes = vec![self.any_follower().unwrap_or_else(|| self.any_member())];
        nodes.extend((1..UPLOADERS[self.rng.usize(..UPLOADERS.len())]).map(|_| self.any_member()));
        let has_slow_disks = self.is_rare(2);

        for node in &mut self.world.cluster.nodes {
            node.redis_timeout = TIMEOUT;
            if let Some(process) = &mut node.process {
                process.env.set_redis_timeout(TIMEOUT);
            }
        }

        let leader = self.world.cluster.leader().expect("the cluster is healthy");
        let bytes_per_second = self.scale.bytes(BYTES_PER_SECOND_MIN) * [1, 1, 2, 4][self.rng.usize(..4)];
        let world = &mut *self.world;
        let rng = &mut self.rng;
        let large_bytes = self.scale.bytes(LARGE_BYTES);
        let mut load = Load {
            world,
            host: self.host,
            leader,
            large_bytes,
            values: 0,
            wait_max: TIMEOUT,
            replica_lag: Duration::ZERO,
            replaces_after: None,
            behind: BTreeSet::new(),
            rng,
        };
        load.run(&nodes, bytes_per_second as u64, has_slow_disks)
    }

    /// Checks how much each node has copied since its start. All nodes must have restarted after the renewals. They
    /// must also have caught up, because a log may not show that its last entries are chosen.
    pub(super) fn check_replays(&self) -> Result<(), Violation> {
        let most = self.scale.bytes(REPLAYED_BYTES_MAX) as u64;
        self.world.cluster.nodes.iter().try_for_each(|node| {
            let bytes = node.machine().map_or(0, |machine| machine.applier().copied_bytes());
            require(bytes <= most, "copying-counts-as-work", || {
                format!("the start of {} has copied {bytes} B, and {most} B take a second", node.id)
            })
        })
    }
}

impl Load<'_> {
    /// Uploads a large value through each of `nodes` over links of this speed, and then renews its TTL.
    fn run(&mut self, nodes: &[usize], bytes_per_second: u64, has_slow_disks: bool) -> Result<(), Violation> {
        let large_bytes = self.large_bytes;
        // The longest wait allows for these large writes, but not for earlier ones that a member has yet to fetch.
        self.await_members()?;

        self.world.cluster.network.bytes_per_second = Some(bytes_per_second);
        // The reply to a follower may also wait behind the first parts of the next chain.
        let chain = Duration::from_millis(1_000 * large_bytes as u64 / bytes_per_second);
        self.wait_max = chain + chain / 2 + RETRY_TIME;
        // Only voters slow the leader down. If it is the only voter, a write at a read replica waits for all earlier
        // chains.
        let members = self.world.cluster.shared.checks.borrow().newest_configuration();
        if members.ids(MemberRole::Voter).len() == 1 {
            self.replica_lag = chain * (nodes.len() as u32 - 1);
            let is_long = self.replica_lag + chain > PING_TIMEOUT;
            self.replaces_after = is_long.then(|| self.world.cluster.shared.numbers.get());
        }

        self.upload(nodes)?;
        self.check_copies(nodes.len())?;
        self.await_catch_up()?;
        self.wait_max = TIMEOUT;
        self.replica_lag = Duration::ZERO;

        if has_slow_disks {
            self.slow_down_followers();
            self.upload(&nodes[..1])?;
            for node in &mut self.world.cluster.nodes {
                node.repair();
            }
        }

        // The links were slowed down in proportion to the large values, but a renewal's entry has its real size. A node
        // that fetched the renewals over such a link would lag for seconds, where a real one needs milliseconds.
        self.world.cluster.network.bytes_per_second = None;
        self.renew(nodes[nodes.len() - 1])?;
        // Let all members catch up now. What a node fetched after the coming restart would be counted as part of its
        // replay.
        self.await_members()
    }

    /// Checks how often each link has carried this number of large values.
    fn check_copies(&self, values: usize) -> Result<(), Violation> {
        let cluster = &self.world.cluster;
        let large_bytes = self.large_bytes;
        let is_slow = cluster.network.bulk_bytes.values().any(|bytes| *bytes >= large_bytes / 2);
        cluster.shared.counts.borrow_mut().marks(EVENTS[0], u64::from(is_slow));

        for ((from, to), bytes) in &cluster.network.bulk_bytes {
            let is_behind = self.behind.iter().any(|node| [*from, *to].contains(&Host::Node(*node)));
            // A write that a long chain has held up gets a new number, under which its follower uploads it again.
            let uploads = if *to == Host::Node(self.leader) { values * (values + 1) / 2 } else { 0 };
            require(is_behind || *bytes <= uploads.max(2 * values) * large_bytes, "resend-after-arrival", || {
                format!("{from} has sent {to} {bytes} B for {values} values of {large_bytes} B")
            })?;
        }
        Ok(())
    }

    /// Notes the members to which the leader has a new connection.
    fn note_replaced_connections(&mut self) {
        let Some(last) = self.replaces_after else { return };
        let cluster = &self.world.cluster;
        let leader = Host::Node(self.leader);
        let new = cluster.connections.range(last + 1..).filter(|(_, link)| link.dialler == leader);
        let members = cluster.majority();
        self.behind.extend(new.map(|(_, link)| link.acceptor).filter(|node| members.contains(node)));
    }

    /// Lets time pass until no replica is behind.
    fn await_catch_up(&mut self) -> Result<(), Violation> {
        self.replaces_after = None;
        for node in std::mem::take(&mut self.behind) {
            self.world.cluster.shared.counts.borrow_mut().mark("a replica falls behind");
            self.await_applied(node)?;
            await_health(self.world, 1)?;
        }
        Ok(())
    }

    fn await_members(&mut self) -> Result<(), Violation> {
        let configuration = self.world.cluster.shared.checks.borrow().newest_configuration();
        configuration.members.iter().try_for_each(|member| self.await_applied(usize::from(member.node.0) - 1))
    }

    /// Waits until a node has applied all that the leader has.
    fn await_applied(&mut self, node: usize) -> Result<(), Violation> {
        let begun = self.world.cluster.now;
        let applied = |world: &World, node: usize| world.cluster.nodes[node].machine().map(|it| it.state().applied());
        while applied(self.world, node) < applied(self.world, self.leader) {
            require(self.world.cluster.now.since(begun) < PATIENCE, "liveness", || {
                format!("{} is still behind after {PATIENCE:?}", Host::Node(node))
            })?;
            self.world.run_for(MOMENT)?;
        }
        Ok(())
    }

    /// Renews the TTL of the large value many times at once, through `node`.
    fn renew(&mut self, node: usize) -> Result<(), Violation> {
        self.world.cluster.shared.counts.borrow_mut().mark(EVENTS[3]);
        let (dialect, command) = if self.rng.bool() {
            (Dialect::Redis, resp(&["EXPIRE", &key("large"), "600"]))
        } else {
            (Dialect::Debug, format!("expire {} 600s\n", key("large")))
        };

        let begun = self.world.cluster.now;
        let catch_ups = self.marked("catches up");
        self.beside_small_writes(dialect, vec![(node, command); RENEWALS])?;
        let catch_ups = self.marked("catches up") - catch_ups;
        self.world.cluster.shared.counts.borrow_mut().marks("fetches renewals", catch_ups);

        // Count the case in which a node has just sent its snapshot, because such a node puts off its next one.
        let cluster = &self.world.cluster;
        let processes = cluster.majority().into_iter().filter_map(|node| cluster.nodes[node].process.as_ref());
        let mut sent = processes.filter_map(|process| process.sent_snapshot_at);
        if sent.any(|at| at <= begun && cluster.now.since(at) < SEND_TIMEOUT) {
            cluster.shared.counts.borrow_mut().mark("renews just after a fetch");
        }
        Ok(())
    }

    /// A slow disk looks like a lost message, so entries may be sent more often from now on.
    fn slow_down_followers(&mut self) {
        self.world.cluster.shared.counts.borrow_mut().mark(EVENTS[2]);
        for (_, node) in self.world.cluster.nodes.iter_mut().enumerate().filter(|(index, _)| *index != self.leader) {
            node.speed = DiskSpeed::between(SLOW_SYNC_US, SLOW_SYNC_US);
            if let Some(process) = &mut node.process {
                process.turn.never_block();
            }
        }
    }

    /// Stores a large value through each of these nodes at once.
    fn upload(&mut self, nodes: &[usize]) -> Result<(), Violation> {
        let followers = nodes.iter().filter(|node| **node != self.leader).count();
        self.world.cluster.shared.counts.borrow_mut().marks(EVENTS[1], followers as u64);
        let set = |node: &usize| (*node, self.set("large", self.large_bytes));
        let commands = nodes.iter().map(set).collect();
        self.beside_small_writes(Dialect::Redis, commands)
    }

    fn set(&mut self, name: &str, bytes: usize) -> String {
        self.values += 1;
        let value = format!("load-{}-{}", self.values, "x".repeat(bytes));
        resp(&["SET", &key(name), &value])
    }

    /// Sends each command to its node. Until all are answered, a client of each member makes small writes.
    fn beside_small_writes(&mut self, dialect: Dialect, commands: Vec<(usize, String)>) -> Result<(), Violation> {
        let elections = self.marked("leads");
        let mut large = Vec::from_iter(commands.iter().map(|(node, _)| self.connect(self.host + 1, *node, dialect)));
        let mut small = Vec::from_iter(
            self.world.cluster.majority().iter().map(|node| self.connect(self.host, *node, Dialect::Redis)),
        );
        self.world.run_for(MOMENT)?;

        for (writer, (_, command)) in large.iter_mut().zip(commands) {
            self.send(self.host + 1, writer, command);
        }

        while large.iter().chain(&small).any(Writer::is_waiting) {
            self.world.run_for(MOMENT)?;
            require(self.marked("leads") == elections, "progress-is-no-timeout", || {
                format!("large writes have cost {} its leadership", Host::Node(self.leader))
            })?;
            self.note_replaced_connections();
            for writer in &mut large {
                self.receive(writer, "progress-is-no-timeout")?;
            }

            for writer in &mut small {
                self.receive(writer, ORDINARY)?;
                let is_behind = self.behind.contains(&writer.node);
                // Only a node that is behind may close its Redis connections. A command that was on its way then has
                // not been taken.
                if self.world.cluster.clients[self.host].endpoint_of(writer.connection).is_none() {
                    require(is_behind, ORDINARY, || {
                        format!("{} has closed the connection of a small writer", Host::Node(writer.node))
                    })?;
                    writer.sent_at = None;
                    continue;
                }

                let waited = writer.sent_at.map_or(Duration::ZERO, |sent_at| self.world.cluster.now.since(sent_at));
                let lag = if writer.node == self.leader { Duration::ZERO } else { self.replica_lag };
                let wait_max = if is_behind { BEHIND_WAIT_MAX } else { self.wait_max + lag };
                require(waited <= wait_max, "quick-work-goes-first", || {
                    format!("a small write at {} has waited for {waited:?}", Host::Node(writer.node))
                })?;

                let is_due = !writer.is_waiting() && self.world.cluster.now >= writer.answered_at + SMALL_WRITE_EVERY;
                if is_due && large.iter().any(Writer::is_waiting) {
                    let command = if self.rng.bool() {
                        self.set("small", 0)
                    } else {
                        resp(&["INCR", &key("count")])
                    };
                    self.send(self.host, writer, command);
                }
            }
        }

        for (host, writers) in [(self.host, small), (self.host + 1, large)] {
            for writer in &writers {
                disconnect(&mut self.world.cluster, host, writer.connection);
            }
        }
        Ok(())
    }

    fn marked(&self, event: &str) -> u64 {
        self.world.cluster.shared.counts.borrow().marked(event)
    }

    fn connect(&mut self, host: usize, node: usize, dialect: Dialect) -> Writer {
        let connection = connect(&mut self.world.cluster, host, node, dialect.port());
        Writer { dialect, connection, node, sent_at: None, answered_at: Time::ZERO }
    }

    fn send(&mut self, host: usize, writer: &mut Writer, command: String) {
        let cluster = &mut self.world.cluster;
        writer.sent_at = Some(cluster.now);
        cluster.send(writer.connection, Host::Client(host), command.into(), cluster.now);
    }

    /// Takes the reply to the open command, if it has arrived. An error or a missing reply breaks `rule`.
    fn receive(&mut self, writer: &mut Writer, rule: &'static str) -> Result<(), Violation> {
        let Some(sent_at) = writer.sent_at else { return Ok(()) };
        let cluster = &mut self.world.cluster;
        let node = Host::Node(writer.node);
        let waited = cluster.now.since(sent_at);
        let Some(reply) =
            cluster.sockets.get_mut(&writer.connection).and_then(|input| writer.dialect.take_reply(input))
        else {
            return require(waited < 2 * TIMEOUT, rule, || format!("a write at {node} has no reply after {waited:?}"));
        };

        writer.sent_at = None;
        writer.answered_at = cluster.now;
        require(!reply.is_error, rule, || format!("after {waited:?}, a write at {node} gets {:?}", reply.text))
    }
}

impl Writer {
    fn is_waiting(&self) -> bool {
        self.sent_at.is_some()
    }
}
