//! The load phase: a healthy cluster on slow links takes large writes, at the leader and at followers.
//!
//! The size limits of consensus are the real ones divided by [`SCALE`], so a value of 64 KiB acts like one of 16 MiB. Checks:
//! * `progress-is-no-timeout`: Every large write succeeds, and the leader stays.
//! * `resend-after-arrival`: No link carries the large values more than twice.
//! * `ordinary-requests-succeed`: Small writes at every member succeed meanwhile.
//! * `quick-work-goes-first`: They wait for at most one large write, however many there are.
//! * `copying-counts-as-work`: After many renewals of a large value's TTL, a start replays less than a second of copying.

use super::dialect::{Dialect, resp};
use super::{MOMENT, STEADY, await_health, connect, disconnect, replace_clients};
use crate::network::Host;
use crate::node::StopCause;
use crate::operations::KEY_PREFIX;
use crate::prng::Stream;
use crate::report::Violation;
use crate::syncs::DiskSpeed;
use crate::world::World;
use fastrand::Rng;
use std::time::Duration;
use synod_engine::machine::{Machine, Quota, Settings};
use synod_paxos::time::Time;
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;

/// A byte of this phase stands for this many real ones.
const SCALE: usize = 256;
const VALUE_BYTES: usize = 16_000_000 / SCALE;
/// The slowest links stand for 48 Mbit/s.
const BYTES_PER_SECOND_MIN: u64 = 6_000_000 / SCALE as u64;
/// A window of entries does not fit a smaller segment of the log, which would look like a full disk.
const SEGMENT_BYTES_MIN: u32 = 64 << 10;
/// The nodes' `--redis-timeout`. It outlasts all large writes that wait together.
const TIMEOUT: Duration = Duration::from_secs(40);
/// Pause between two small writes of one connection.
const SMALL_WRITE_EVERY: Duration = Duration::from_millis(300);
/// The most large writes at once.
const UPLOADERS: usize = 4;
/// Longest time from the end of a chain until a write that it has held up is repeated and applied.
const RETRY_TIME: Duration = Duration::from_millis(750);
/// Duration of a sync on a slow disk, microseconds.
const SLOW_SYNC_US: u64 = 300_000;
/// This many connections renew the TTL of a large value at once, which is 1.5 s of copying.
const RENEWALS: usize = 150;
/// What a node copies in a second.
const REPLAYED_BYTES_MAX: usize = 1_600_000_000 / SCALE;

struct Load<'a> {
    world: &'a mut World,
    /// The host of the small writers. That of the large ones is the next.
    host: usize,
    leader: usize,
    /// Number of values so far. The checker requires each to be unique.
    values: u64,
    /// The longest wait of a small write.
    wait_max: Duration,
    rng: Rng,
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

/// Runs the phase, if the seed has drawn segments that are large enough. All other clients have been served, and stay silent.
pub(crate) fn check(world: &mut World) -> Result<(), Violation> {
    if world.cluster.nodes[0].segment_bytes < SEGMENT_BYTES_MIN {
        return Ok(());
    }
    world.cluster.log(|| "the load phase begins".into());
    let checked = Load::begin(world).and_then(|mut load| load.run());
    world.cluster.shared.checks.borrow().unless_ignored(checked)
}

fn require(is_so: bool, rule: &'static str, text: impl FnOnce() -> String) -> Result<(), Violation> {
    if is_so { Ok(()) } else { Err(Violation { rule, text: text() }) }
}

impl Load<'_> {
    /// Ends the remaining faults, and restarts every node with the newest build and the scaled limits.
    fn begin(world: &mut World) -> Result<Load<'_>, Violation> {
        let mut rng = world.cluster.prng.stream(Stream::LivenessPhase, 1, 0);
        let host = replace_clients(world, &mut rng)?;
        for index in 0..world.cluster.nodes.len() {
            let node = &mut world.cluster.nodes[index];
            node.repair();
            node.upgrade();
            node.set_quota(Quota::NONE);
            let (real, settings) = (Settings::new(node.id, vec![node.id]), &mut node.settings);
            (settings.batch_bytes, settings.part_bytes) = (real.batch_bytes / SCALE, real.part_bytes / SCALE);
            (settings.window_bytes, settings.backlog_bytes) = (real.window_bytes / SCALE, real.backlog_bytes / SCALE);
            (settings.window_slots, settings.queue_requests) = (real.window_slots, real.queue_requests);
            (node.entry_bytes, node.redis_timeout) = (BODY_BYTES_MAX / SCALE, TIMEOUT);
            node.byte_scale = SCALE as u64;
            node.snapshot_bytes = (64 << 20) / SCALE as u64;
            world.cluster.stop_process(index, StopCause::Killed);
        }
        world.cluster.permit_all_but(None)?;
        await_health(world, PROTOCOL_VERSION_MAX)?;
        let leader = world.cluster.leader().expect("the cluster is healthy");
        Ok(Load { world, host, leader, values: 0, wait_max: TIMEOUT, rng })
    }

    fn run(&mut self) -> Result<(), Violation> {
        let bytes_per_second = BYTES_PER_SECOND_MIN * [1, 1, 2, 4][self.rng.usize(..4)];
        self.world.cluster.network.bytes_per_second = Some(bytes_per_second);
        let members = self.world.cluster.majority();
        let nodes = [(); UPLOADERS].map(|()| members[self.rng.usize(..members.len())]);
        if self.rng.u8(..4) == 0 {
            self.slow_down_followers();
            return self.upload(&nodes[..1]);
        }
        // The reply to a follower may also wait behind the first parts of the next chain.
        let chain = Duration::from_millis(1_000 * VALUE_BYTES as u64 / bytes_per_second);
        self.wait_max = chain + chain / 2 + RETRY_TIME;
        let uploaders = self.rng.usize(1..=UPLOADERS);
        self.upload(&nodes[..uploaders])?;
        let bytes = self.world.cluster.network.bulk_bytes.values().max().copied().unwrap_or(0);
        require(bytes <= 2 * uploaders * VALUE_BYTES, "resend-after-arrival", || {
            format!("a link has carried {bytes} B for {uploaders} values of {VALUE_BYTES} B")
        })?;
        self.wait_max = TIMEOUT;
        if self.rng.bool() { self.renew(nodes[0]) } else { Ok(()) }
    }

    /// Renews the TTL of the large value many times at once, and restarts `node`.
    fn renew(&mut self, node: usize) -> Result<(), Violation> {
        self.world.cluster.shared.counts.borrow_mut().mark("renews a large value");
        let (dialect, command) = match self.rng.bool() {
            true => (Dialect::Redis, resp(&["EXPIRE", &format!("{KEY_PREFIX}-load/large"), "600"])),
            false => (Dialect::Debug, format!("expire {KEY_PREFIX}-load/large 600s\n")),
        };
        self.beside_small_writes(dialect, vec![(node, command); RENEWALS])?;
        self.world.cluster.end_process(node, StopCause::Killed);
        self.world.cluster.start(node)?;
        self.world.run_for(STEADY)?; // its log may not show that the last entries are chosen
        let bytes = self.world.cluster.nodes[node].machine().map_or(0, Machine::copied_bytes);
        require(bytes <= REPLAYED_BYTES_MAX as u64, "copying-counts-as-work", || {
            format!("the start of {} has copied {bytes} B, each of which stands for {SCALE}", Host::Node(node))
        })
    }

    /// A slow disk looks like a lost message, so entries may be sent more often from now on.
    fn slow_down_followers(&mut self) {
        self.world.cluster.shared.counts.borrow_mut().mark("uploads to slow disks");
        for (_, node) in self.world.cluster.nodes.iter_mut().enumerate().filter(|(index, _)| *index != self.leader) {
            node.speed = DiskSpeed::between(SLOW_SYNC_US, SLOW_SYNC_US);
            node.process.iter_mut().for_each(|process| process.turn.never_block());
        }
    }

    /// Stores a large value through each of these nodes at once.
    fn upload(&mut self, nodes: &[usize]) -> Result<(), Violation> {
        let followers = nodes.iter().filter(|node| **node != self.leader).count();
        self.world.cluster.shared.counts.borrow_mut().marks("uploads at a follower", followers as u64);
        let set = |node: &usize| (*node, self.set("large", VALUE_BYTES));
        let commands = nodes.iter().map(set).collect();
        self.beside_small_writes(Dialect::Redis, commands)
    }

    fn set(&mut self, key: &str, bytes: usize) -> String {
        self.values += 1;
        let value = format!("load-{}-{}", self.values, "x".repeat(bytes));
        resp(&["SET", &format!("{KEY_PREFIX}-load/{key}"), &value])
    }

    /// Sends each command to its node. Until all are answered, a client of each member makes small writes.
    fn beside_small_writes(&mut self, dialect: Dialect, commands: Vec<(usize, String)>) -> Result<(), Violation> {
        let elections = self.elections();
        let mut large = Vec::from_iter(commands.iter().map(|(node, _)| self.connect(self.host + 1, *node, dialect)));
        let mut small = Vec::from_iter(
            self.world.cluster.majority().iter().map(|node| self.connect(self.host, *node, Dialect::Redis)),
        );
        self.world.run_for(MOMENT)?;
        large.iter_mut().zip(commands).for_each(|(writer, (_, command))| self.send(self.host + 1, writer, command));
        while large.iter().chain(&small).any(Writer::is_waiting) {
            self.world.run_for(MOMENT)?;
            require(self.elections() == elections, "progress-is-no-timeout", || {
                format!("large writes have cost {} its leadership", Host::Node(self.leader))
            })?;
            large.iter_mut().try_for_each(|writer| self.receive(writer, "progress-is-no-timeout"))?;
            for writer in &mut small {
                self.receive(writer, "ordinary-requests-succeed")?;
                let waited = writer.sent_at.map_or(Duration::ZERO, |sent_at| self.world.cluster.now.since(sent_at));
                require(waited <= self.wait_max, "quick-work-goes-first", || {
                    format!("a small write at {} has waited for {waited:?}", Host::Node(writer.node))
                })?;
                let is_due = !writer.is_waiting() && self.world.cluster.now >= writer.answered_at + SMALL_WRITE_EVERY;
                if is_due && large.iter().any(Writer::is_waiting) {
                    let command = match self.rng.bool() {
                        true => self.set("small", 0),
                        false => resp(&["INCR", &format!("{KEY_PREFIX}-load/count")]),
                    };
                    self.send(self.host, writer, command);
                }
            }
        }
        for (host, writers) in [(self.host, small), (self.host + 1, large)] {
            writers.iter().for_each(|writer| disconnect(&mut self.world.cluster, host, writer.connection));
        }
        Ok(())
    }

    fn elections(&self) -> u64 {
        self.world.cluster.shared.counts.borrow().marked("leads")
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
        let (cluster, node) = (&mut self.world.cluster, Host::Node(writer.node));
        let waited = cluster.now.since(sent_at);
        let Some(reply) =
            cluster.sockets.get_mut(&writer.connection).and_then(|input| writer.dialect.take_reply(input))
        else {
            return require(waited < 2 * TIMEOUT, rule, || format!("a write at {node} has no reply after {waited:?}"));
        };
        (writer.sent_at, writer.answered_at) = (None, cluster.now);
        require(!reply.is_error, rule, || format!("after {waited:?}, a write at {node} gets {:?}", reply.text))
    }
}

impl Writer {
    fn is_waiting(&self) -> bool {
        self.sent_at.is_some()
    }
}
