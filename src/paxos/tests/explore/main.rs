//! The explorer: a random search that checks the lemmas of the safety proof after each durable record.
//!
//! It stands between the model checker (all paths, few kinds of faults) and the simulator (whole nodes, few contested
//! slots). Three to six real replicas crash, lose their disks, recover, take snapshots and change their members. A
//! lemma is asked of the states that a restart would produce, so it fails without the crash and the election that
//! would turn the fault into a lost write.
//!
//! * [`setup`]: the settings of a run. [`schedule`]: its random steps. [`healing`]: its end without faults.
//! * [`world`]: what each [`step`] does to the [`network`], to a [`node`] and to its [`disk`].
//! * The checks are in [`history`], [`lemmas`], [`claims`] and [`reads`]. [`coverage`]: what a search must have reached.
//! * [`run`]: plays, shrinks and prints a run.
//!
//! `SEEDS=N` sets the number of runs. `SEED=N` prints one run, and first shrinks it if it fails.
//!
//! The schedules also have failing acceptors, full disks and reads, and every loss of state is detected. `make test`
//! runs 3,000 seeds, and `make model` 300,000. `make test-model` checks that the search notices fourteen broken rules.
//!
//! Not here: how a loss is detected, how an incarnation is chosen, files, clients and clock drift (the simulator).

mod claims;
mod coverage;
mod disk;
mod healing;
mod history;
mod lemmas;
mod network;
mod node;
mod reads;
mod run;
mod schedule;
mod setup;
mod step;
mod world;

use coverage::Coverage;
use run::Run;
use synod_paxos::rules::Rules;

const DEFAULT_SEEDS: u64 = 3000;

fn setting(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name} must be a number, not {text:?}")))
}

#[test]
fn lemmas_hold_on_random_schedules() {
    if let Some(seed) = setting("SEED") {
        return explain(seed);
    }
    let seeds = setting("SEEDS").unwrap_or(DEFAULT_SEEDS);
    let mut coverage = Coverage::default();
    for seed in 0..seeds {
        match Run::play(seed, Rules::KEPT).1 {
            Ok(reached) => coverage.merge(&reached),
            Err(violation) => panic!("{violation}\nThe steps: SEED={seed} cargo test --test explore lemmas"),
        }
    }
    println!("{seeds} seeds: {coverage}");
    if seeds >= DEFAULT_SEEDS {
        assert_eq!(coverage.missing(), [], "the schedules never reach these events");
    }
}

fn explain(seed: u64) {
    let (mut run, outcome) = Run::play(seed, Rules::KEPT);
    if let Err(violation) = outcome {
        run.shrink(&violation);
    }
    if let Err(violation) = run.print() {
        panic!("{violation}");
    }
}

/// Shows that the checks can fail, and that the schedules are hard enough for them.
#[test]
#[ignore = "part of `make test-model`"]
fn broken_rules_are_found() {
    let rules = [
        "sync-before-promise",
        "sync-before-own-vote",
        "promise-survives-restart",
        "use-ballots-once",
        "count-votes-once",
        "majority",
        "highest-ballot-wins",
        "compare-ballots",
        "alpha-window",
        "recover-before-votes",
        "recover-from-the-whole",
        "drop-forgotten-votes",
        "lease-from-sending",
        "wait-for-leases",
    ];
    let mut missed = Vec::new();
    for rule in rules {
        let broken = Rules::KEPT.without(rule).expect("there is such a rule");
        let found = (0..DEFAULT_SEEDS).find_map(|seed| Some((seed, Run::play(seed, broken).1.err()?)));
        match found {
            Some((seed, violation)) => println!("without {rule}, seed {seed} breaks {}", violation.invariant()),
            None => missed.push(rule),
        }
    }
    assert!(missed.is_empty(), "no check notices that these rules are broken: {missed:?}");
}
