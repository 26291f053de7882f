use super::*;
use crate::report::Violation;

const BUDGET: Budget = Budget { runs: 600, events: 8_000_000, nodes_min: 1 };

fn short(seed: u64) -> Options {
    Options { fault_duration: Duration::from_secs(5), ..Options::new(seed) }
}

#[test]
fn a_run_with_another_failure_is_not_kept() {
    // Clusters of fewer than three nodes fail, too, but by another rule.
    let mut judge = |options: &Options, _: &Transcript| {
        let rule = if options.size() < 3 { "small" } else { "large" };
        let text = String::new();
        Err(Violation { rule, text })
    };
    let options = Options { nodes: Some(5), ..short(1) };
    let smallest = shrink_by(&options, BUDGET, &mut |_| (), &mut judge).expect("it fails");
    assert_eq!((smallest.nodes, smallest.violation.rule), (3, "large"));
}

#[test]
fn the_search_ends_when_nothing_more_can_be_left_out() {
    let mut judge = |_: &Options, _: &Transcript| {
        let rule = "always";
        let text = String::new();
        Err(Violation { rule, text })
    };
    let mut lines = 0;
    let smallest = shrink_by(&short(1), BUDGET, &mut |_| lines += 1, &mut judge).expect("it fails");
    assert!(smallest.runs < 20 && lines < 5, "{} runs, {lines} lines", smallest.runs);
    assert_eq!(smallest.options.watchers, Some(0));
}

#[test]
fn a_run_that_succeeds_cannot_be_reduced() {
    assert!(shrink(&short(1), BUDGET, &mut |_| ()).is_none());
}

#[test]
fn leaving_out_a_fault_does_not_change_the_others() {
    let whole = short(4);
    let transcript = Transcript::default();
    attempt(&whole, &transcript).expect("it holds");
    let struck = transcript.summary().faults;
    let (left_out, kept) = struck.split_last().expect("there were faults");
    let transcript = Transcript::default();
    let options = Options { keep_faults: Some(kept.iter().copied().collect()), ..whole };
    attempt(&options, &transcript).expect("it holds without fault {left_out}, too");
    assert_eq!(transcript.summary().faults, kept, "without {left_out}");
}
