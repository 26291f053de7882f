//! Data fills the disks, and deleting it frees them: on every node, without a restart.

use std::time::Duration;
use synod::paxos::NodeId;
use synod_gateway::Port;
use synod_sim::Scenario;
use synod_sim::scenario::full_disks::{self, Flood, Reached};
use synod_sim::scenario::{Served, Socket};

const SECOND: Duration = Duration::from_secs(1);
const SERVED_WITHIN: Duration = Duration::from_secs(10);
const SEGMENT_BYTES: u64 = 64 << 10;
const VALUE_BYTES: usize = 11_000;
/// The free space of a disk before it is filled, bytes.
const SMALL: u64 = 560 << 10;
const LARGE: u64 = 1_100 << 10;
const UNLIMITED: u64 = 1 << 40;
const REPLAY: &str = "synod sim --search full-disks --seed";

/// Whether a command of the debug port succeeds.
fn is_done(cluster: &mut Scenario, socket: Socket, line: &str) -> bool {
    cluster.send(socket, format!("{line}\n").as_bytes());
    for _ in 0..20_000 {
        cluster.run_for(Duration::from_millis(1));
        let reply = String::from_utf8(cluster.receive(socket)).expect("text");
        if !reply.is_empty() {
            return !reply.contains("ERR");
        }
    }
    panic!("no reply to {line:.20}");
}

/// Lets a postponed snapshot be tried again, and the space of removed files return.
fn wait(cluster: &mut Scenario) {
    cluster.sync_directories();
    cluster.run_for(SECOND);
}

/// Writes until that is refused, or the only small disk is full and its node is behind. Then deletes all but a small key.
fn fill_and_delete(seed: u64, free_bytes: [u64; 3]) {
    let case = format!("seed {seed}, disks of {free_bytes:?}");
    let mut cluster = Scenario::new(3, seed);
    cluster.set_segment_bytes(SEGMENT_BYTES as u32);
    cluster.run_for(2 * SECOND);
    assert!(cluster.leader().is_some(), "{case}");
    let nodes = cluster.ids();
    for (node, bytes) in nodes.iter().zip(free_bytes) {
        cluster.set_free_bytes(*node, bytes);
    }
    let socket = cluster.connect(NodeId(3), Port::Debug);
    let mut keys = Vec::new();
    let mut refusals = 0;
    let is_full = |cluster: &Scenario| cluster.status(NodeId(1)).free_bytes < SEGMENT_BYTES;
    let lag =
        |cluster: &Scenario| cluster.status(NodeId(3)).applied.0.saturating_sub(cluster.status(NodeId(1)).applied.0);
    let is_left_behind = |cluster: &Scenario| free_bytes[1] == UNLIMITED && is_full(cluster) && lag(cluster) >= 10;
    while refusals < 2 && !is_left_behind(&cluster) {
        let key = format!("data{}", keys.len());
        let put = format!("put {key} {key}{}", "x".repeat(if keys.is_empty() { 3 } else { VALUE_BYTES }));
        keys.push(key); // a put that times out may still take effect
        if is_done(&mut cluster, socket, &put) {
            refusals = 0;
        } else {
            refusals += 1;
            wait(&mut cluster);
        }
    }
    assert!(keys.len() > 10, "{case}: only {} keys fit", keys.len());

    let deletes = Vec::from_iter(keys[1..].iter().map(|key| format!("del {key}"))).join("; ");
    assert!(is_done(&mut cluster, socket, &format!("txn {deletes}")), "{case}: the deletes fail");
    let is_freed = (0..15).any(|_| {
        wait(&mut cluster);
        let mut statuses = nodes.iter().map(|node| cluster.status(*node));
        statuses.all(|status| status.free_bytes > 2 * SEGMENT_BYTES && status.bytes < SEGMENT_BYTES)
    });
    assert!(is_freed, "{case}: a disk stays full");
    assert!(cluster.served(Served::ByAll, SERVED_WITHIN).is_some(), "{case}: writes do not return");

    // The checker compares what each node reads back with what it has promised.
    for node in &nodes {
        cluster.kill(*node);
        cluster.start(*node);
    }
    assert!(cluster.served(Served::ByAll, SERVED_WITHIN).is_some(), "{case}: not served after a restart");
    assert!(cluster.command(NodeId(1), "get data0", SECOND).contains("data0xxx"), "{case}");
}

/// `SEEDS=50` runs so many.
fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("SEEDS").map_or(1, |seeds| seeds.parse().expect("SEEDS is a number"))
}

#[test]
fn deletes_free_equal_disks() {
    for seed in seeds() {
        fill_and_delete(seed, [SMALL; 3]);
    }
}

#[test]
fn deletes_free_a_node_that_cannot_log_them() {
    for seed in seeds() {
        fill_and_delete(seed, [SMALL, LARGE, LARGE]);
    }
}

#[test]
fn deletes_free_the_only_full_disk() {
    for seed in seeds() {
        fill_and_delete(seed, [SMALL, UNLIMITED, UNLIMITED]);
    }
}

fn passes(seed: u64) -> Reached {
    eprintln!("{REPLAY} {seed}"); // the checker reports its rules by a panic
    full_disks::run(seed).unwrap_or_else(|violation| panic!("{violation}\nto repeat it: {REPLAY} {seed}"))
}

fn search(seeds: impl IntoIterator<Item = u64>) {
    let reached = Vec::from_iter(seeds.into_iter().map(passes));
    assert!(reached.iter().any(|run| run.evicted_keys > 0), "no cache was full");
    assert!(reached.iter().any(|run| run.fallbacks > 0), "no snapshot was damaged");
}

#[test]
fn drawn_disks_keep_their_promises() {
    search([4, 8, 13, 15, 18, 19, 29, 47]);
}

/// Runs seeds until one reaches the case. The later ones have similar shapes, and stand in when the timing of the nodes changes.
fn passes_case(seeds: &[u64], is_reached: fn(&Reached) -> bool) {
    let is_found = seeds.iter().any(|seed| is_reached(&passes(*seed)));
    assert!(is_found, "none of the seeds {seeds:?} reaches the case any more: {REPLAY} {}", seeds[0]);
}

#[test]
fn producers_that_delete_leave_space_for_blmove() {
    passes_case(&[417, 937, 1433], |run| run.reserve_writes > 0 && run.moved_jobs > 0);
}

#[test]
fn data_that_outgrows_its_log_stays_within_the_limit() {
    passes_case(&[27, 30, 46], |run| run.sparse_refusals > 0);
}

#[test]
fn silent_voter_does_not_stand_in_for_a_full_one() {
    passes_case(&[58, 75, 185], |run| run.refusals_beside_unheard_voter > 0);
}

#[test]
fn dead_voter_lends_no_space() {
    passes_case(&[56, 0, 170], |run| run.refusals_beside_dead_voter > 0);
}

#[test]
fn paused_voter_lends_no_space() {
    passes_case(&[272, 435, 489], |run| run.refusals_beside_paused_voter > 0);
}

#[test]
fn pops_leave_space_for_deletes_beside_another_file() {
    passes_case(&[832, 624, 872], |run| run.popped_jobs > 0 && run.has_followed_advice);
}

#[test]
fn renewals_leave_space_for_deletes_beside_another_file() {
    passes_case(&[1632, 944, 528], |run| run.popped_jobs == 0 && run.has_followed_advice);
}

#[test]
fn native_writes_leave_space_for_a_delete() {
    passes_case(&[30, 43, 59], |run| run.refused_flood == Some(Flood::LeaseRenewals));
    passes_case(&[37], |run| run.refused_flood == Some(Flood::TtlRenewals));
    passes_case(&[4, 41], |run| run.refused_flood == Some(Flood::MissingDeletes));
    passes_case(&[9, 13, 46], |run| run.refused_flood == Some(Flood::FailingDeletes));
}

#[test]
fn snapshot_does_not_cause_a_hand_over_within_a_chain() {
    passes_case(&[505, 460, 462, 786], |run| run.shortages_in_chain > 0);
}

#[test]
fn passing_shortage_causes_no_hand_over_with_open_entries() {
    passes_case(&[1971, 1798, 72, 304], |run| run.shortages_between_snapshots > 0);
}

mod slow {
    #[test]
    #[ignore = "takes a minute: make test-slow"]
    fn many_drawn_disks_keep_their_promises() {
        super::search(0..super::seeds().end.max(100));
    }
}
