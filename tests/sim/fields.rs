//! TTLs of hash fields under faults.

use synod_sim::scenario::fields;
use synod_sim::searches::Search;

#[test]
fn field_ttls_keep_their_promises() {
    let count = std::env::var("SEEDS").map_or(24, |seeds| seeds.parse().expect("SEEDS is a number"));
    let reached = Vec::from_iter((0..count).map(|seed| {
        eprintln!("{}", Search::Fields.command(seed));
        fields::run(seed).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"))
    }));
    assert!(reached.iter().map(|run| run.expiries).sum::<usize>() > 100, "{reached:?}");
    assert!(reached.iter().any(|run| run.has_swept_unattended), "{reached:?}");
}
