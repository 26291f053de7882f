//! A few short runs that together take every path of storage, recovery, membership and eviction.
//!
//! A change to a node or to the simulator changes what a seed does. `make seeds` then chooses them again.
//!
//! Each run counts the rare paths that it takes. `make test` runs the seeds of `seeds.txt`, and fails if
//! they together miss a path that is listed here. `make seeds` takes about a minute.

use super::{members, open_votes, pacing, run, transfers};
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;
use synod_engine::thresholds::Thresholds;
use synod_sim::plan::{Action, Plan};
use synod_sim::prng::Prng;
use synod_sim::report::Counts;
use synod_sim::{Fault, Options, cache, has_lowered_thresholds};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/sim/seeds.txt");
/// `make seeds` tries at least the first number of seeds, so that it can choose cheap ones, and gives up after the second.
const TRIES_MIN: usize = 60;
const TRIES_MAX: usize = 600;

/// The faults that must take effect.
const FAULTS: [Fault; 10] = [
    Fault::PowerCutInOperation,
    Fault::KillInOperation,
    Fault::SyncFailure,
    Fault::WriteFailure,
    Fault::DiskFull,
    Fault::BitRot,
    Fault::EmptyDirectory,
    Fault::OldCopy,
    Fault::ForeignDirectory,
    Fault::LostVote,
];

/// The events that must occur, besides the crossing of each threshold.
const EVENTS: &[&str] = &[
    // Storage.
    "syncs in the background",
    "truncates its log",
    "truncates while behind",
    "installs a snapshot",
    "is to end while it fetches a snapshot",
    "full copy-on-write disk",
    "passing read error",
    "unreadable block",
    "files deleted",
    "repairs damage",
    "writes a vote again",
    "summed pages",
    "summed string from a snapshot",
    // Recovery.
    "acceptor is back",
    "log set aside",
    "log zeroed",
    "image restored",
    "votes again",
    "restarts with copies",
    "recovers a stale copy",
    "replica of another cluster",
    // Membership.
    "configurations",
    "is no member",
    "hands over",
    "dials the wrong node",
    "init requests",
    // Eviction, and the leases that it must spare.
    "evictions",
    "evictions beside leases",
    "evictions by a later leader",
    "reads after an eviction",
    "refused by the quota",
    "leases renewed",
    "leases revoked with keys",
    "leases expired with keys",
    "leases with a grace",
    "programs on leased keys",
];

/// The paths that no run of these counts has taken.
fn missed(counts: &Counts) -> BTreeSet<String> {
    let faults = FAULTS.into_iter().filter(|fault| counts.of(*fault) == 0).map(|fault| fault.name().into());
    let events = EVENTS.iter().map(ToString::to_string).chain(threshold_events());
    faults.chain(events.filter(|event| counts.marked(event) == 0)).collect()
}

/// The names come from the fields, so that a new threshold must be counted and reached, too. Scenarios cross those that
/// random faults hardly ever do.
fn threshold_events() -> Vec<String> {
    let text = format!("{:#?}", Thresholds::REAL);
    let fields = text.lines().filter_map(|line| line.trim().strip_suffix(',')?.split_once(": "));
    let mut events = Vec::from_iter(fields.map(|(name, _)| format!("over {name}")));
    assert!(transfers::CROSSED.iter().all(|crossed| events.iter().any(|event| event == crossed)), "{events:?}");
    let in_scenarios = [&transfers::CROSSED[..], &members::CROSSED, &pacing::CROSSED, &[open_votes::CROSSED]].concat();
    events.retain(|event| !in_scenarios.contains(&event.as_str()));
    events
}

/// A small cluster under short faults. A change of the members needs a spare machine.
fn options(seed: u64) -> Options {
    let three =
        Options { nodes: Some(3), fault_duration: Duration::from_secs(8), service: Some(false), ..Options::new(seed) };
    Options { nodes: Some(3 + usize::from(three.changes_members())), ..three }
}

/// The seeds that are worth a run, by what they draw: lowered thresholds, and many faults of disks. One in three evicts, and
/// one in three changes its members.
fn candidates() -> impl Iterator<Item = Options> {
    let is_promising = |options: &Options| {
        let planned = Plan::draw(options, Prng::new(options.seed)).faults.into_iter();
        let of_disks =
            planned.filter(|planned| matches!(planned.action, Action::Inject(kind) if FAULTS.contains(&kind)));
        has_lowered_thresholds(options) && of_disks.count() >= 10
    };
    let mut promising = (1..).map(options).filter(is_promising);
    let kinds: [fn(&Options) -> bool; 3] = [cache::is_drawn, Options::changes_members, |_| true];
    kinds.into_iter().cycle().map_while(move |is_of_kind| promising.find(is_of_kind))
}

/// Searches for seeds, and returns the text of [`FILE`].
fn choose() -> String {
    let mut reports = Vec::new();
    let mut total = Counts::default();
    for options in candidates() {
        let report = run(&options);
        total += &report.counts;
        reports.push(report);
        if reports.len() >= TRIES_MIN && missed(&total).is_empty() {
            break;
        }
        assert!(reports.len() < TRIES_MAX, "none of {TRIES_MAX} seeds reaches {:?}", missed(&total));
    }

    // Each step takes the run with the fewest events for each new path.
    let mut open = missed(&Counts::default());
    let mut chosen = Vec::new();
    while !open.is_empty() {
        let costs = reports.iter().filter_map(|report| {
            let new_paths = open.difference(&missed(&report.counts)).count() as u64;
            Some((report.counts.events.checked_div(new_paths)?, report))
        });
        let (_, best) = costs.min_by_key(|(cost, _)| *cost).expect("all runs together take every path");
        open = &open & &missed(&best.counts);
        chosen.push(best);
    }

    // Later choices may have made an earlier one redundant.
    let mut lines = Vec::new();
    for place in (0..chosen.len()).rev() {
        let report = chosen.remove(place);
        let mut others = Counts::default();
        for other in &chosen {
            others += &other.counts;
        }
        let only_here = Vec::from_iter(missed(&others));
        if !only_here.is_empty() {
            lines.push(format!("{} # {}\n", report.seed, only_here.join(", ")));
            chosen.push(report);
        }
    }
    format!(
        "# Written by `make seeds`. Each seed is followed by the paths that no other one takes.\n{}",
        lines.concat()
    )
}

#[test]
fn chosen_seeds_take_every_path() {
    if std::env::var_os("RECORD").is_some() {
        fs::write(FILE, choose()).expect("the file of seeds can be written");
    }
    let text = fs::read_to_string(FILE).expect("the file of seeds can be read");
    let mut total = Counts::default();
    let mut digests = BTreeSet::new();
    for line in text.lines().filter(|line| !line.starts_with('#')) {
        let seed = line.split(' ').next().and_then(|seed| seed.parse().ok()).expect("a line begins with a seed");
        let report = run(&options(seed));
        assert!(digests.insert(report.digest), "two seeds are one run");
        total += &report.counts;
    }
    let missed = missed(&total);
    assert!(missed.is_empty(), "the chosen seeds no longer reach {missed:?}: `make seeds` chooses them again");
}
