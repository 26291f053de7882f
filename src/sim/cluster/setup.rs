//! The nodes and clients that a seed draws.

use crate::checks::ClockErrors;
use crate::clients::client::{Mix, SimClient};
use crate::faults::{Fault, FaultSet};
use crate::node::SimNode;
use crate::node::clock::{Clock, WALL_CLOCK_ERROR_MS, clock_off_by};
use crate::node::syncs::DiskSpeed;
use crate::options::Options;
use crate::prng::{Prng, Stream};
use std::time::Duration;
use synod_engine::limits::OVERLAY_BYTES;
use synod_engine::machine::Settings;
use synod_engine::machine::io::CLOCK_RATE_BOUND_PPM;
use synod_engine::storage::scrub::Pace;
use synod_engine::storage::sim::SimDisk;
use synod_paxos::NodeId;
use synod_paxos::replica::BACKLOG_BYTES;
use synod_paxos::time::Time;

/// Of the clusters with several builds, one in this number begins with an older version of the protocol.
const CLUSTERS_OF_OLDER_VERSIONS: u8 = 2;
/// One cluster in this number has leases.
const CLUSTERS_WITH_LEASES: u8 = 3;
/// One cluster in this number has a `--redis-timeout` of 10 s.
const CLUSTERS_WITH_PATIENT_REDIS: u8 = 4;

/// The clients that the seed draws, up to the limits in the options. What a client does is independent of their number.
pub(crate) fn clients(options: &Options, nodes: usize, prng: Prng) -> Vec<SimClient> {
    let mut rng = prng.stream(Stream::Shape, 0, 1);
    let count = rng.usize(1..=5);
    let lanes: Vec<usize> = (0..count).map(|_| rng.usize(1..=3)).collect();
    let mix = Mix::draw(lanes.iter().sum(), &mut rng);
    let left = options.clients.unwrap_or(usize::MAX).max(1);
    let most = options.lanes.unwrap_or(usize::MAX).max(1);
    let lanes = lanes.into_iter().take(left).enumerate();
    lanes.map(|(name, lanes)| SimClient::new(name, lanes.min(most), nodes, mix.clone(), prng)).collect()
}

/// The nodes of a new cluster, with small limits that are often reached, and its α. `kinds`: the faults of its run.
pub(crate) fn nodes(options: &Options, kinds: FaultSet, prng: Prng) -> (Vec<SimNode>, u64) {
    let size = options.size();
    let pace = pace(kinds, prng);
    let mut rng = prng.stream(Stream::Settings, 0, 0);
    let ids: Vec<NodeId> = (1..=size as u16).map(NodeId).collect();

    let batch_bytes = 1 << rng.u32(8..14);
    let window_slots = 1 << rng.u32(0..8);
    let cache_bytes = 1 << rng.u32(8..20);
    let queue_requests = if rng.u8(0..4) == 0 { rng.usize(1..10) } else { 1_000 };
    let segment_bytes = 1 << rng.u32(14..18);
    let snapshot_bytes = 1 << rng.u32(11..17);
    let part_bytes = (1 << rng.u32(8..20)).min(segment_bytes as usize / 8);

    let mut rng = prng.stream(Stream::Settings, 2, 0);
    let has_leases = rng.u8(0..CLUSTERS_WITH_LEASES) == 0;
    let drawn = if has_leases { rng.u64(150..1_000) } else { 0 };
    let read_lease = options.read_lease.unwrap_or(Duration::from_millis(drawn));
    let piece_bytes = 1 << rng.u32(10..=18);
    let page_bytes = 1 << rng.u32(6..=20);
    // At the real interval, the reports between all pairs of nodes would take most of a run's time.
    let progress_every = Duration::from_millis(if rng.u8(0..16) == 0 { 50 } else { rng.u64(500..2_000) });
    let backlog_bytes = if rng.bool() { 8 * batch_bytes } else { BACKLOG_BYTES };
    // Half of the clusters have fast disks that sync on the loop, until a fault slows one down.
    let (never_blocks, usual_speed) = match rng.u8(0..4) {
        0 if options.faults.has(Fault::SlowDisk) => (false, DiskSpeed::between(400, rng.u64(1_000..10_000))),
        0 | 1 => (true, DiskSpeed::FAST),
        _ => (false, DiskSpeed::FAST),
    };
    let overlay_bytes = if rng.u8(0..4) == 0 { 8 * rng.usize(..40_000) } else { OVERLAY_BYTES };

    let founders = founders(options);
    let mut alpha = 0;
    let is_older =
        kinds.has(Fault::OtherBuild) && prng.stream(Stream::Settings, 3, 0).u8(0..CLUSTERS_OF_OLDER_VERSIONS) == 0;
    let has_patient_redis = prng.stream(Stream::Settings, 4, 0).u8(0..CLUSTERS_WITH_PATIENT_REDIS) == 0;

    let nodes = ids
        .iter()
        .map(|id| {
            let mut settings = Settings {
                advertise: id.to_string(),
                batch_bytes,
                window_slots,
                window_bytes: 4 * batch_bytes,
                cache_bytes,
                part_bytes,
                backlog_bytes,
                page_bytes,
                overlay_bytes,
                piece_bytes,
                progress_every,
                queue_requests,
                disk_reserve: 16 << 10,
                read_lease,
                rules: options.rules,
                ..Settings::new(*id, ids.clone())
            };
            if options.changes_members() {
                adjust(&mut settings, entry_bytes(options, 0, prng) < usize::MAX, prng);
            }
            alpha = settings.alpha;

            let mut rng = prng.stream(Stream::Node, id.0.into(), 0);
            let clock = Clock::new(Time::ZERO, Time(rng.u64(0..1 << 40)), 0);
            let disk = SimDisk::new(rng.u64(..)).named(&id.to_string());
            let boottime = Clock::new(Time::ZERO, Time(rng.u64(0..1 << 40)), 0);
            let mut node = SimNode::new(settings, segment_bytes, snapshot_bytes, pace, clock, boottime, disk);
            node.never_blocks = never_blocks;
            node.usual_speed = usual_speed;
            node.speed = usual_speed;
            node.set_list(if usize::from(id.0) <= founders { founders } else { size });
            // Many broken rules do damage only while the followers have not learned of a chosen entry.
            node.has_early_heartbeats = options.keeps_all_rules();

            if is_older {
                node.downgrade(&mut prng.stream(Stream::Settings, 3, 1));
            }
            if has_patient_redis {
                node.redis_timeout = Duration::from_secs(10);
            }
            node
        })
        .collect();
    (nodes, alpha)
}

/// Gives each node a wall clock that is nearly right. Clock rates are exact unless a fault or leases need errors, so that
/// most worlds check expiry to the millisecond.
pub(crate) fn set_clock_errors(nodes: &mut [SimNode], kinds: FaultSet, prng: Prng) -> ClockErrors {
    let has_rate_errors = kinds.has(Fault::ClockRate) || nodes.iter().any(SimNode::has_leases);
    for node in nodes {
        let mut rng = prng.stream(Stream::Node, node.id.0.into(), 1);
        let most = WALL_CLOCK_ERROR_MS.cast_signed();
        node.wall_clock_error_ms = rng.i64(-most..=most);
        if has_rate_errors {
            node.boottime.set_rate(Time::ZERO, clock_off_by(&mut rng));
        }
    }

    ClockErrors {
        rate_ppm: if has_rate_errors { CLOCK_RATE_BOUND_PPM } else { 0 },
        has_jumps: kinds.has(Fault::WallClockJump),
    }
}

/// The scrub pace of all nodes. The scrub is off unless bits may flip.
fn pace(kinds: FaultSet, prng: Prng) -> Pace {
    let mut rng = prng.stream(Stream::Settings, 1, 0);
    let may_rot = kinds.has(Fault::BitRot);
    Pace { bytes_per_second: u64::from(may_rot) << rng.u32(17..22), rest: Duration::from_millis(rng.u64(200..3_000)) }
}

/// The number of nodes that found the cluster.
pub(crate) fn founders(options: &Options) -> usize {
    let mut rng = Prng::new(options.seed).stream(Stream::Operator, 0, 1);
    if options.changes_members() {
        [1, 2, 3, 3, 3, 4][rng.usize(0..6)].min(options.size())
    } else {
        options.size()
    }
}

/// The settings of a cluster whose members change. A small α makes the window matter under little load. Most chains
/// have four or five parts, so with such an α they may end in the last slot of a configuration.
fn adjust(settings: &mut Settings, has_chains: bool, prng: Prng) {
    let mut rng = prng.stream(Stream::Operator, 0, 2);
    let alphas = if has_chains { [1, 4, 5, 8] } else { [1, 2, 3, 8] };
    settings.alpha = alphas[rng.usize(0..4)];
    settings.progress_every = Duration::from_millis(rng.u64(50..=150));
    settings.promote_after = Duration::from_millis(rng.u64(0..400));
    settings.prefer_after = Duration::from_millis(rng.u64(100..2_000));
}

/// The size above which a batch becomes a chain. It grows with the `padding` of values, so that a write has only a few parts.
/// Lessons, which have no Redis clients, show single entries.
pub(crate) fn entry_bytes(options: &Options, padding: usize, prng: Prng) -> usize {
    match prng.stream(Stream::Settings, 9, 0).u8(0..6) {
        tiny @ 0..3 if options.redis_clients != Some(0) => (96 << tiny) + padding / 2,
        _ => usize::MAX,
    }
}

/// The size of the reply cache while faults are injected. In a third of all runs, a few dozen replies fill it. Lessons
/// and runs without small quotas keep the real size, because a full cache makes requests fail.
pub(crate) fn reply_room_bytes(options: &Options, prng: Prng) -> u64 {
    match prng.stream(Stream::Settings, 10, 0).u8(0..9) {
        tiny @ 0..3 if options.redis_clients != Some(0) && options.faults.has(Fault::SmallQuota) => 4096 << tiny,
        _ => u64::MAX,
    }
}
