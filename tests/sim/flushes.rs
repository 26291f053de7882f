//! Flushes, prefix deletes and large writes under faults.

use synod_sim::scenario::flushes::{self, Reached};
use synod_sim::searches::Search;

#[test]
fn flushes_are_atomic_under_faults() {
    let count = std::env::var("SEEDS").map_or(7, |seeds| seeds.parse().expect("SEEDS is a number"));
    let reached = Vec::from_iter((0..count).map(|seed| {
        eprintln!("{}", Search::Flushes.command(seed));
        flushes::run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"))
    }));
    eprintln!("{reached:#?}");

    let events: [fn(&Reached) -> u64; 12] = [
        |run| run.flushes,
        |run| run.leaders,
        |run| run.writes,
        |run| run.large_deletes,
        |run| run.small_deletes,
        |run| run.inner_flushes,
        |run| run.large_writes,
        |run| run.watched_writes,
        |run| run.watched_ranges,
        |run| run.crashes,
        |run| run.snapshots - run.snapshots_with_deletes,
        |run| run.snapshots_with_deletes,
    ];
    for event in events {
        assert!(reached.iter().any(|run| event(run) > 0), "an event has met no removal");
    }
}
