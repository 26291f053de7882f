//! Simulated runs that evict. One ordinary run in eight is of this kind, too.

mod slow {
    use crate::sim::{EVENTS, run};
    use std::time::Duration;
    use synod_sim::report::Counts;
    use synod_sim::{Fault, FaultSet, Options, cache};

    /// `SEEDS=500` runs at least so many.
    #[test]
    #[ignore = "takes several seconds; make test-slow runs it"]
    fn only_cache_keys_vanish_under_faults_and_mixed_builds() {
        let faults = [Fault::SmallQuota, Fault::OtherBuild, Fault::Kill, Fault::PowerCut, Fault::Duel, Fault::Loss];
        let options = |seed| Options {
            faults: faults.into_iter().fold(FaultSet::NONE, FaultSet::with),
            fault_duration: Duration::from_secs(8),
            leases: Some(true),
            nodes: Some(3),
            ..Options::new(seed)
        };
        let runs = std::env::var("SEEDS").map_or(10, |seeds| seeds.parse().expect("SEEDS is a number"));
        let events = EVENTS.iter().chain(&["evictions before an upgrade"]).filter(|event| event.contains("eviction"));
        let mut total = Counts::default();
        let is_reached = (1..runs + 200).zip((1..).map(options).filter(cache::is_drawn)).any(|(count, options)| {
            eprintln!("{}", options.command());
            total += &run(&options).counts;
            count >= runs && events.clone().all(|event| total.marked(event) > 0)
        });
        for event in events {
            eprintln!("{event}: {}", total.marked(event));
        }
        assert!(is_reached);
    }
}
