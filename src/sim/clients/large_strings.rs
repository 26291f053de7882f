//! Redis commands on a string that is just large enough to be paged. They arrive beside the ordinary operations.
//!
//! A node that loads a snapshot holds that string in one piece, while its peers hold pages. The checker compares their
//! digests after each slot, and runs each program again on a plain vector (`checks::programs`).

use crate::cache;
use crate::cluster::Cluster;
use crate::faults::FaultSet;
use crate::options::{OpId, Options};
use crate::prng::{Prng, Stream};
use crate::report::Violation;
use fastrand::Rng;
use synod_engine::kv::State;
use synod_engine::kv::inspection::{LargeString, large_string};
use synod_proto::versions::Capability;

/// It is among the keys of the Redis clients, which the history leaves out.
const KEY: &str = "zbitmap";
/// One run in this number has no large string, so that its history can include reads of all keys.
const RUNS_WITHOUT: u8 = 16;
/// One operation in this number has a command beside it.
const OPERATIONS_PER_COMMAND: u8 = 6;
/// A string of eight such pages is paged.
const PAGE_BYTES: usize = 2048;

/// Whether this run has the string. The small quota of a cache has no space for it.
pub(super) fn is_drawn(options: &Options) -> bool {
    let drawn = Prng::new(options.seed).stream(Stream::LargeStrings, u64::MAX, 0).u8(..RUNS_WITHOUT) > 0;
    drawn && options.faults == FaultSet::ALL && options.keeps_all_rules() && !cache::is_drawn(options)
}

/// Sends a command beside operation `id`, if the seed draws one.
pub(super) fn use_large_string(cluster: &mut Cluster, id: OpId) -> Result<(), Violation> {
    if !is_drawn(&cluster.options) {
        return Ok(());
    }

    let lane = u64::from(id.client) << 32 | u64::from(id.lane);
    let mut rng = cluster.prng.stream(Stream::LargeStrings, lane, id.number.into());
    if rng.u8(..OPERATIONS_PER_COMMAND) > 0 {
        return Ok(());
    }
    let node = rng.usize(..) % cluster.nodes.len();
    cluster.send_redis_command(node, format!("{}\r\nQUIT\r\n", command(id, &mut rng)).into())
}

/// Edits the string at `node` if it is still there. After an upgrade, that write changes its digest to the sum.
pub(crate) fn edit_in_place(cluster: &mut Cluster, node: usize) -> Result<(), Violation> {
    if cluster.nodes[node].machine().is_none_or(|machine| event(machine.state()).is_none()) {
        return Ok(());
    }
    cluster.send_redis_command(node, format!("SETRANGE {KEY} {} edit\r\nQUIT\r\n", PAGE_BYTES - 2).into())
}

/// Draws a command near the edge of a page. None sets a whole value, so a large string in one piece is from a snapshot.
fn command(id: OpId, rng: &mut Rng) -> String {
    let page = if rng.bool() { rng.usize(8..10) } else { rng.usize(1..8) };
    let offset = page * PAGE_BYTES + rng.usize(..8) - 6;
    match rng.u8(..16) {
        0..=5 => format!("SETRANGE {KEY} {offset} {id}"),
        6..=8 => format!("SETBIT {KEY} {} 1", 8 * offset),
        9 | 10 => format!("APPEND {KEY} {id}"),
        11 if rng.u8(..4) == 0 => format!("PEXPIRE {KEY} {}", rng.u32(500..20_000)),
        // Most TTLs are removed again, so that the string lives to see an upgrade.
        11 | 12 => format!("PEXPIRE {KEY} 5000\r\nPERSIST {KEY}"),
        _ => format!(
            "MULTI\r\nBITFIELD {KEY} INCRBY u32 {} 7\r\nGETRANGE {KEY} {offset} {}\r\nBITCOUNT {KEY}\r\nEXEC",
            8 * offset,
            offset + 9
        ),
    }
}

/// The name under which a run counts the form of the string in `state`; `None`: it is not large.
pub(crate) fn event(state: &State) -> Option<&'static str> {
    let has_sums = Capability::PageDigests.is_in(state.version());
    Some(match large_string(state, KEY.as_bytes())? {
        LargeString { is_paged: true, is_summed: true } => "summed pages",
        LargeString { is_paged: false, is_summed: true } => "summed string from a snapshot",
        LargeString { is_summed: false, .. } if has_sums => "large string across an upgrade",
        LargeString { is_summed: false, .. } => "large string before version 7",
    })
}
