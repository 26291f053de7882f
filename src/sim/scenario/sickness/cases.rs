//! The seeds of the [leadership search](crate::scenario::leadership) that have one site and one client. They need no control,
//! because every healthy cluster serves such a client at once.
//!
//! A minority of the voters stays sick, and the client uses a healthy node. The cluster has 10 s to react. Then
//! these hold for another 10 s, and in every eighth run for a minute:
//! * `service-despite-sickness`: In each 10 s, 90% of its requests succeed within 100 ms.
//! * `ballots-are-few`: At most four ballots begin.
//!
//! A second sick voter may show no symptom until it has succeeded the first. The cluster then has two more minutes.
//!
//! These hold from the start:
//! * `sick-follower-stays-follower`: Sick followers cause at most one hand-over, and do not lead.
//! * `catch-up-without-copies`: A node behind a slow link catches up, and receives at most twice what it lacked.
//!
//! The cluster has three or five voters. A sick one loses packets or connections, has a thin link, runs in slices or has a
//! full disk.

use super::{Illness, LOAD_BYTES_PER_SECOND, LinkIllness, SEGMENT_BYTES, SickCluster};
use crate::network::Host;
use crate::prng::{Prng, Stream};
use crate::report::Violation;
use fastrand::Rng;
use std::time::Duration;
use synod_paxos::NodeId;

const WINDOW: Duration = Duration::from_secs(10);
const BALLOTS_MAX: u64 = 4;
/// What a lagging node has missed.
const MISSED_BYTES: usize = 800_000;
/// A peer keeps only so much log for a node that fetches its snapshot (`snapshot-in-transfer-stays`). On a slower link, the
/// client writes more than that during the transfer, and the node needs a second snapshot.
const SNAPSHOT_BYTES_PER_SECOND_MIN: u64 = 45_000;
/// `trials-are-rare`: how long the successor of a sick leader stays.
const TRIAL_WAIT: Duration = Duration::from_secs(120);
/// A node has caught up if it lacks at most this many slots, which are the writes of about a second.
const LAG_MAX: u64 = 10;

/// The kind of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Case {
    /// The leader falls sick.
    Leader,
    /// It also wins an election after five seconds.
    ReelectedLeader,
    /// Only followers fall sick.
    Followers,
    /// A node that is behind because its disk is full wins an election.
    FullDisk,
    /// A node that has missed entries returns behind a slow link.
    SlowCatchUp,
}

impl Case {
    /// Any six consecutive seeds have every case.
    pub fn of(seed: u64) -> Case {
        use Case::{Followers, FullDisk, Leader, ReelectedLeader, SlowCatchUp};
        [Leader, ReelectedLeader, Followers, FullDisk, SlowCatchUp, Leader][(seed % 6) as usize]
    }
}

/// What a run has reached, so that a test can tell whether its seed still has the same subject.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Reached {
    /// The kind of the run.
    pub case: Case,
    /// The size of the cluster.
    pub voters: usize,
    /// Whether a second sick voter has succeeded the sick leader.
    pub has_sick_successor: bool,
    /// The longest time that a frame has needed on a sick link.
    pub longest_wait: Duration,
}

/// Runs one seed. A violation of safety panics, as in every [`Scenario`](crate::Scenario).
pub fn run(seed: u64) -> Result<Reached, Violation> {
    let mut rng = Prng::new(seed).stream(Stream::Sickness, 0, 0);
    let size = if rng.u8(..5) == 0 { 5 } else { 3 };
    let read_lease = Duration::from_millis(if rng.u8(..3) == 0 { rng.u64(150..1_000) } else { 0 });
    let mut cluster = SickCluster::new(size, seed, read_lease);

    // With a short log, a node that is behind needs a snapshot.
    let segment_bytes = SEGMENT_BYTES / 4;
    let has_short_log = rng.bool();
    let snapshot_bytes = if has_short_log { segment_bytes.into() } else { 1 << 30 };
    for node in cluster.scenario.ids() {
        cluster.scenario.set_log_sizes(node, segment_bytes, snapshot_bytes);
    }

    let case = Case::of(seed);
    let mut healthy = cluster.await_service();
    rng.shuffle(&mut healthy[1..]);
    if !matches!(case, Case::Leader | Case::ReelectedLeader) {
        healthy.reverse();
    }
    let sick = Vec::from_iter(healthy.drain(..rng.usize(1..=size / 2)));
    let client = healthy[rng.usize(..healthy.len())];

    let story = format!("{case:?} with {size} voters, read leases of {read_lease:?} and a client at {client}");
    let mut run = Run { cluster, rng, sick, healthy, client, story, has_sick_successor: false };
    match case {
        Case::Leader | Case::ReelectedLeader => run.sick_leader(case == Case::ReelectedLeader),
        Case::Followers => run.sick_followers(),
        Case::FullDisk => run.full_disk(),
        Case::SlowCatchUp => run.slow_catch_up(has_short_log),
    }?;

    let links = run.cluster.scenario.world.cluster.network.sick_links.values();
    let longest_wait = links.map(|link| link.longest_wait).max().unwrap_or_default();
    Ok(Reached { case, voters: size, has_sick_successor: run.has_sick_successor, longest_wait })
}

struct Run {
    cluster: SickCluster,
    rng: Rng,
    sick: Vec<NodeId>,
    healthy: Vec<NodeId>,
    client: NodeId,
    /// What was drawn, for the text of a violation.
    story: String,
    has_sick_successor: bool,
}

impl Run {
    fn sick_leader(&mut self, is_reelected: bool) -> Result<(), Violation> {
        self.sicken_minority();
        if is_reelected {
            self.cluster.serve(&[self.client], WINDOW / 2);
            self.cluster.elect(self.sick[0]);
        }

        self.cluster.serve(&[self.client], WINDOW);
        let leader = self.cluster.scenario.leader();
        self.has_sick_successor = self.sick[1..].iter().any(|node| leader == Some(*node));
        if self.has_sick_successor {
            self.cluster.serve(&[self.client], TRIAL_WAIT);
        }
        self.check_service()
    }

    fn sick_followers(&mut self) -> Result<(), Violation> {
        let ballots = |run: &Run| Vec::from_iter(run.sick.iter().map(|node| run.cluster.scenario.status(*node).used));
        let before = ballots(self);
        self.sicken_minority();
        self.cluster.serve(&[self.client], WINDOW);
        // Poor service only falls short, so it must not hide a violation of the exact rule.
        let service = self.check_service();
        let hand_overs = self.cluster.scenario.count("hands over");
        let after = ballots(self);
        self.require("sick-follower-stays-follower", hand_overs <= 1 && after == before, || {
            format!("{hand_overs} hand-overs, and the sick nodes' ballots went from {before:?} to {after:?}")
        })?;
        service
    }

    /// Fills the disks of the sick nodes, makes one of them the leader, and checks the service. In most runs, the other
    /// disks are below their reserve too, and have space only for deletes.
    fn full_disk(&mut self) -> Result<(), Violation> {
        for node in &self.sick {
            self.cluster.scenario.set_free_bytes(*node, 0);
        }
        self.cluster.fill(self.client, MISSED_BYTES);

        self.cluster.deletes = self.rng.u8(..4) > 0;
        if self.cluster.deletes {
            for node in &self.healthy {
                self.cluster.scenario.set_free_bytes(*node, 12 << 20);
            }
        }

        self.cluster.serve(&[self.client], WINDOW / 5);
        self.cluster.elect(self.sick[0]);
        let before = self.cluster.scenario.campaigns();
        self.cluster.serve(&[self.client], WINDOW);
        self.check_ballots(before)?;
        self.check_service()
    }

    /// A node misses some writes, and must catch up over a thin link while the service continues.
    fn slow_catch_up(&mut self, needs_snapshot: bool) -> Result<(), Violation> {
        let node = self.sick[0];
        self.cluster.scenario.kill(node);
        self.cluster.fill(self.client, MISSED_BYTES);

        let least = if needs_snapshot { SNAPSHOT_BYTES_PER_SECOND_MIN } else { 0 };
        let bytes_per_second = self.rng.u64(30_000..100_000).max(least);
        self.sicken(node, Illness::Link(LinkIllness::Thin(bytes_per_second)));
        self.cluster.scenario.start(node);

        // In this time, the link carries the new writes and twice what the node has missed.
        let spare_bytes_per_second = bytes_per_second - LOAD_BYTES_PER_SECOND;
        let until = self.cluster.now() + Duration::from_secs(2 * MISSED_BYTES as u64 / spare_bytes_per_second);
        let service = self.check_service();
        while self.lag_of(node) > LAG_MAX && self.cluster.now() < until {
            self.cluster.serve(&[self.client], WINDOW / 10);
        }

        let received = self.cluster.scenario.world.cluster.network.sick_links[&Host::of(node)].inbound_bytes;
        let lag = self.lag_of(node);
        let written = self.cluster.sent_bytes;
        self.require("catch-up-without-copies", lag <= LAG_MAX && received <= written + MISSED_BYTES, || {
            format!("{node} is {lag} slots behind, and was sent {received} bytes for {written} that were written")
        })?;
        service
    }

    fn lag_of(&self, node: NodeId) -> u64 {
        let applied = |node| self.cluster.scenario.status(node).applied.0;
        applied(self.client).saturating_sub(applied(node))
    }

    fn sicken_minority(&mut self) {
        for node in self.sick.clone() {
            let illness = Illness::draw(&mut self.rng);
            self.sicken(node, illness);
        }
    }

    fn sicken(&mut self, node: NodeId, illness: Illness) {
        self.story += &format!(", {node}: {illness:?}");
        self.cluster.sicken(node, illness);
    }

    fn check_service(&mut self) -> Result<(), Violation> {
        let before = self.cluster.scenario.campaigns();
        let windows = if self.rng.u8(..8) == 0 { 6 } else { 1 };
        for window in 0..windows {
            let tally = self.cluster.serve(&[self.client], WINDOW);
            self.check_ballots(before)?;
            self.require("service-despite-sickness", 10 * tally.prompt >= 9 * tally.offered, || {
                let error = tally.errors.first();
                format!(
                    "in window {window}, {} of {} requests were prompt; error: {error:?}",
                    tally.prompt, tally.offered
                )
            })?;
        }
        Ok(())
    }

    fn check_ballots(&self, before: u64) -> Result<(), Violation> {
        let ballots = self.cluster.scenario.campaigns() - before;
        self.require("ballots-are-few", ballots <= BALLOTS_MAX, || format!("{ballots} ballots have begun"))
    }

    fn require(&self, rule: &'static str, holds: bool, text: impl FnOnce() -> String) -> Result<(), Violation> {
        if holds {
            return Ok(());
        }
        let leader = self.cluster.scenario.leader();
        Err(Violation { rule, text: format!("{}. {}; the leader is {leader:?}", text(), self.story) })
    }
}
