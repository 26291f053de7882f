//! The settings that a seed draws for its cluster.

use fastrand::Rng;
use std::fmt;
use std::time::Duration;
use synod_paxos::election::Timing;
use synod_paxos::replica::Config;
use synod_paxos::rules::Rules;
use synod_paxos::{Entry, EntryKind, Incarnation, LogTime, Membership, NodeId, Slot};

pub(crate) const FIRST_GENERATION: u32 = 1;

#[derive(Clone)]
pub(crate) struct Setup {
    /// The settings of n1. The other nodes differ only in their ids and seeds.
    pub(crate) config: Config,
    /// The founders, and one more node if the members change.
    pub(crate) ids: Vec<NodeId>,
    pub(crate) changes_members: bool,
    /// Zero: there are no read leases.
    pub(crate) read_lease: Duration,
    /// The nodes whose records wait for a step that syncs them. The others sync at the end of each step.
    pub(crate) slow_disks: Vec<NodeId>,
    /// Whether links keep the order of the messages that they do not lose, and end with the receiver's process.
    pub(crate) has_ordered_links: bool,
}

impl Setup {
    pub(crate) fn draw(random: &mut Rng, rules: Rules) -> Setup {
        let ms = Duration::from_millis;
        let founders = pick(random, &[3, 3, 4, 5, 5]);
        let changes_members = one_in(random, 3);
        let read_lease = ms(pick(random, &[0, 0, 0, 0, 100, 1000]));
        // Small limits, so that short runs fill the α window, read the log from disk and split promises.
        let config = Config {
            node: NodeId(1),
            membership: Membership::founding((1..=founders).map(NodeId)).under(rules),
            alpha: random.u64(1..4),
            incarnation: incarnation(FIRST_GENERATION),
            base: Slot::ZERO,
            timing: Timing { heartbeat: ms(50), election_timeout: ms(300), backoff_base: ms(30), backoff_max: ms(300) },
            rules,
            read_lease_ppm: (!read_lease.is_zero()).then_some(0),
            cache_bytes: pick(random, &[0, 4, 1000]),
            part_bytes: pick(random, &[4, 1000, 1000]),
            backlog_bytes: pick(random, &[600, 1 << 20, 1 << 20]),
            seed: 0,
            noop: || entry(EntryKind::Noop, 0),
        };
        let ids: Vec<NodeId> = (1..=founders + u16::from(changes_members)).map(NodeId).collect();
        let mut slow_disks = Vec::new();
        if random.bool() {
            slow_disks = random.choose_multiple(ids.iter().copied(), ids.len() / 2 + 1);
        }
        Setup { config, ids, changes_members, read_lease, slow_disks, has_ordered_links: random.bool() }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Setup { config, read_lease, slow_disks, has_ordered_links, .. } = self;
        write!(f, "{}, α {}, read lease {read_lease:?}, ", config.membership, config.alpha)?;
        write!(f, "slow disks {slow_disks:?}, ordered links: {has_ordered_links}")
    }
}

pub(crate) fn pick<T: Copy>(random: &mut Rng, items: &[T]) -> T {
    items[random.usize(..items.len())]
}

pub(crate) fn one_in(random: &mut Rng, count: u32) -> bool {
    random.u32(..count) == 0
}

pub(crate) fn incarnation(generation: u32) -> Incarnation {
    Incarnation { generation, token: 0 }
}

/// An entry of four bytes. Its number is also its checksum, which traces show.
pub(crate) fn entry(kind: EntryKind, number: u32) -> Entry {
    Entry { kind, stamp: LogTime(0), body: number.to_be_bytes().to_vec().into(), crc: number }
}
