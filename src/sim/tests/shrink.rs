//! The shrinker finds exactly what a failure needs. This takes hundreds of runs, so it uses the optimized simulator.

use std::collections::BTreeSet;
use std::time::Duration;
use synod_sim::plan::Plan;
use synod_sim::prng::Prng;
use synod_sim::shrink::{Budget, shrink_by};
use synod_sim::{Options, Report, Transcript, Violation, attempt};

const BUDGET: Budget = Budget { runs: 600, events: 8_000_000, nodes_min: 1 };

/// Reports a harmless run as a failure if it has faults 2 and 5, and an operation with the number 3.
fn strict(options: &Options, transcript: &Transcript) -> Result<Report, Violation> {
    let report = attempt(options, transcript)?;
    let summary = transcript.summary();
    let has = |number| summary.faults.contains(&number);
    if has(2) && has(5) && summary.ops.iter().any(|id| id.number == 3) {
        Err(Violation { rule: "two", text: "as the test has it".into() })
    } else {
        Ok(report)
    }
}

#[test]
#[ignore = "part of `make lessons`"]
fn a_failure_of_two_faults_and_one_operation_keeps_only_these() {
    let mut short = (1..50).map(|seed| Options { fault_duration: Duration::from_secs(5), ..Options::new(seed) });
    let options = short.find(|options| Plan::draw(options, Prng::new(options.seed)).faults.len() > 20);
    let options = options.expect("a seed with many faults");
    eprintln!("{}", options.command());
    let shrunk = || shrink_by(&options, BUDGET, &mut |_| (), &mut strict).expect("it fails");
    let smallest = shrunk();
    assert_eq!(smallest.options.keep_faults, Some(BTreeSet::from([2, 5])));
    assert_eq!(smallest.transcript.summary().ops.len(), 1);
    assert_eq!((smallest.nodes, smallest.violation.rule), (1, "two"));

    let again = shrunk();
    assert_eq!(again.options, smallest.options);
    assert_eq!(again.story(), smallest.story());
}
