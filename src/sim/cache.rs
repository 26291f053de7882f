//! Runs in which the nodes have a cache and a small quota, while a cache gets many times that quota.
//!
//! The cache includes the keys of `leases`, so evictions race with attachments, programs and loads. Older builds have no
//! cache, and the administrator changes its prefix. `checks::evictions` verifies each eviction.

use super::clients::leases;
use super::cluster::Cluster;
use super::faults::Fault;
use super::options::{OpId, Options};
use super::prng::{Prng, Stream};
use super::report::Violation;
use fastrand::Rng;
use synod_engine::machine::Quota;

/// Of the runs with leases, one in this number evicts.
const RUNS_WITH_A_CACHE: u8 = 4;
/// The number of keys that only the cache's commands use.
const KEYS: u8 = 60;
const VALUE_BYTES_MAX: usize = 3_000;

/// Whether the nodes of this run evict.
pub fn is_drawn(options: &Options) -> bool {
    let drawn = Prng::new(options.seed).stream(Stream::Cache, 0, 2).u8(0..RUNS_WITH_A_CACHE) == 0;
    drawn && options.has_leases() && options.faults.has(Fault::SmallQuota) && options.keeps_all_rules()
}

/// Gives the nodes their flags, before they start. The first table takes its cache from them.
pub(super) fn begin(cluster: &mut Cluster) {
    if !is_drawn(&cluster.options) {
        return;
    }

    let mut rng = cluster.prng.stream(Stream::Cache, 0, 1);
    let mix = &cluster.clients[0].mix;
    let bytes = mix.keys * mix.padding as u64 / 2 + rng.u64(12_000..40_000);

    let prefix = draw_prefix(&mut rng);
    for node in &mut cluster.nodes {
        node.evict = vec![prefix.parse().expect("it covers no lock")];
        node.set_quota(Quota { bytes, is_explicit: false });
        cluster.shared.checks.borrow_mut().evictions.allow(node.id, prefix.clone());
    }
}

/// Another value for the setting `evict`.
pub(super) fn draw_setting(rng: &mut Rng) -> Vec<String> {
    if rng.u8(0..6) == 0 { Vec::new() } else { vec![draw_prefix(rng)] }
}

fn draw_prefix(rng: &mut Rng) -> String {
    if rng.u8(0..4) == 0 { own_prefix() } else { leases::prefix() }
}

/// Beside operation `id`, an application writes one key of the cache, and reads another.
pub(super) fn use_cache(cluster: &mut Cluster, id: OpId) -> Result<(), Violation> {
    if !is_drawn(&cluster.options) {
        return Ok(());
    }

    let lane = u64::from(id.client + 1) << 32 | u64::from(id.lane);
    let mut rng = cluster.prng.stream(Stream::Cache, lane, id.number.into());
    let written = format!("{}{}", own_prefix(), rng.u8(0..KEYS));
    let read = format!("{}{}", own_prefix(), rng.u8(0..KEYS));
    let value = format!("cached{id}{}", "+".repeat(rng.usize(0..VALUE_BYTES_MAX)));
    let write = match rng.u8(0..4) {
        0 => format!("SET {written} {value} PX {}", rng.u32(100..10_000)),
        1 => format!("HSET {written} field {value}"),
        _ => format!("SET {written} {value}"),
    };

    for command in [write, format!("GET {read}")] {
        let node = rng.usize(..) % cluster.nodes.len();
        cluster.send_redis_command(node, format!("{command}\r\nQUIT\r\n").into())?;
    }
    Ok(())
}

fn own_prefix() -> String {
    leases::prefix() + "c"
}
