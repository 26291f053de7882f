//! Flushes under faults.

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

    let events: [fn(&Reached) -> u64; 5] =
        [|run| run.flushes, |run| run.leaders, |run| run.writes, |run| run.crashes, |run| run.snapshots];
    for event in events {
        assert!(reached.iter().any(|run| event(run) > 0), "an event has met no removal");
    }
}
