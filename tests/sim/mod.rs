//! Simulated clusters under all faults, with a few chosen seeds (`seeds`). `make sim` and `make soak` run fresh ones.

mod bulk_removals;
mod cache;
mod catch_up;
mod expiry;
mod fields;
mod flushes;
mod full_disks;
mod jobs;
mod large_strings;
mod lessons;
mod liveness;
mod maintenance;
mod members;
mod open_votes;
mod outages;
mod pacing;
mod playground;
mod pubsub;
mod read_leases;
mod receipts;
mod restarts_without_space;
mod scripts;
mod seeds;
mod sick_nodes;
mod stalls;
mod sweeps;
mod transfers;
mod wake_ups;

use crate::support::seeds::{seed, seed_or};
use std::collections::BTreeMap;
use std::time::Duration;
use synod::rules::Rules;
use synod_gateway::Port;
use synod_sim::lessons::{LESSONS, Lesson};
use synod_sim::report::Counts;
use synod_sim::scenario::Served;
use synod_sim::shrink::{Budget, shrink};
use synod_sim::{self as sim, Fault, FaultSet, Options, Report, Scenario, Transcript};

fn run(options: &Options) -> Report {
    let seed = options.seed;
    eprintln!("seed {seed}: {}", options.command());
    let report =
        sim::run(options, &Transcript::default()).unwrap_or_else(|violation| panic!("seed {seed}: {violation}"));
    eprintln!("seed {seed}: digest {:016x}", report.digest);
    report
}

/// What the seeds must reach, besides every kind of fault.
const EVENTS: &[&str] = &[
    "transactions",
    "programs",
    "costs checked",
    "chains",
    "chains discarded",
    "chains before a switch",
    "chains cut by a switch",
    "keys expired",
    "authors checked",
    "tables replaced",
    "requests forbidden",
    "growth below a limit",
    "flushes under a table",
    "old reads",
    "old reads compacted",
    "ended collections read",
    "forwards a write in parts",
    "leases renewed",
    "leases revoked with keys",
    "leases expired with keys",
    "programs on leased keys",
    "summed pages",
    "summed string from a snapshot",
    "all seats held",
    "loads continued",
    "loads overtaken",
    "settled: it ran",
    "settled: it never runs",
    "commands at the floor",
    "counts downtime",
    "needs a newer build",
    "refused by the quota",
    "evictions",
    "evictions beside leases",
    "evictions by a later leader",
    "reads after an eviction",
    "is short of memory",
    "has enough memory again",
    "refused for kept replies",
    "a user holds many replies",
    "keys expired while idle",
    "keys expired after a lull",
    "Redis rounds checked",
    "cached reads invalidated",
    "Redis transactions",
    "Redis aborts, two WATCHes",
    "Redis LOADING",
    "Redis NOTDONE after EXEC",
    "Redis UNCERTAIN",
    "Redis replies missing",
    "HTTP elements",
    "HTTP events",
    "HTTP keys reused",
    "HTTP outcomes unknown",
    "HTTP searches",
    "HTTP tickets refused",
    "HTTP tickets used",
    "HTTP writes settled by a retry",
    "channel events",
    "channel writes",
    "channel writes found out",
    "configurations",
    "removes a dead minority",
    "init requests",
    "replica of another cluster",
    "is no member",
    "dials the wrong node",
    "syncs in the background",
    "leads with a slow disk",
    "files deleted",
    "log zeroed",
    "restarts with copies",
    "truncates while behind",
    "writes a vote again",
    "over snapshot_block_bytes",
];

/// The limits that every ordinary run must reach.
const LIMITS: &[&str] = &[
    "chains",
    "costs checked",
    "refused for kept replies",
    "fills the room for replies",
    "renews a large value",
    "imports its export",
    "drains a full quota",
];

/// Those that it must reach if its cluster ends with more than one member.
const LIMITS_OF_LINKS: &[&str] =
    &["uploads on slow links", "uploads at a follower", "questions of peers", "waiters take turns"];

/// The limits that a run has not reached. A cluster that has lost its majority for good serves nothing.
fn missed_limits(counts: &Counts) -> Vec<&'static str> {
    if counts.marked("loses its majority") > 0 {
        return Vec::new();
    }

    let mut limits = LIMITS.to_vec();
    if counts.marked("serves with one member") == 0 {
        limits.extend(LIMITS_OF_LINKS);
    }

    let mut missed = Vec::from_iter(limits.into_iter().filter(|event| counts.marked(event) == 0));
    if counts.marked("slow readers at the leader") + counts.marked("slow readers at a follower") == 0 {
        missed.push("full buffers");
    }
    missed
}

/// Each run reaches the limits. The last seed runs twice, with the same result. `make soak SEEDS=2000` runs more, and checks that
/// they reach every fault and event.
#[test]
fn under_all_faults_no_rule_is_broken_and_every_request_is_served_in_the_end() {
    let soak = std::env::var("SEEDS").ok();
    let seeds = soak.as_ref().map_or(0, |seeds| seeds.parse().expect("SEEDS is a number"));
    let last = further_seed();
    let mut total = Counts::default();
    let mut digests = BTreeMap::new();
    for seed in (1..=seeds).chain([last]) {
        let report = run(&Options::new(seed));
        total += &report.counts;
        assert_eq!(missed_limits(&report.counts), [""; 0], "seed {seed} does not reach these limits");
        assert_eq!(*digests.entry(report.digest).or_insert(seed), seed, "two seeds are one run");
    }
    assert_eq!(digests.get(&run(&Options::new(last)).digest), Some(&last), "one seed is two runs");
    if soak.is_none() {
        return;
    }
    // Some faults and events are rare.
    for seed in seeds + 1..=seeds + 200 {
        if missing(&total).is_empty() {
            break;
        }
        total += &run(&Options::new(seed)).counts;
    }
    assert!(missing(&total).is_empty(), "these never happened: {:?}", missing(&total));
}

/// A node without `--read-lease` loses its log but keeps a snapshot, and takes the length from its peers.
#[test]
fn a_node_that_has_lost_only_its_log_uses_the_length_of_the_cluster_s_read_leases() {
    let options = |seed| Options {
        faults: FaultSet::NONE.with(Fault::BitRot).with(Fault::EmptyDirectory),
        fault_duration: Duration::from_secs(10),
        nodes: Some(3),
        read_lease: Some(Duration::from_millis(300)),
        service: Some(false),
        ..Options::new(seed)
    };
    let seed = (14..300).find(|seed| run(&options(*seed)).counts.marked("has a snapshot and no lease length") > 0);
    eprintln!("the search should begin at seed {}", seed.expect("no such node lost its log"));
}

/// Among all faults, a replaced leader seldom answers a recovery with its old votes.
#[test]
fn recovered_disks_hold_what_is_chosen() {
    let faults = FaultSet::NONE.with(Fault::LostVote);
    for seed in 1..=8 {
        let fault_duration = Duration::from_secs(10);
        run(&Options { faults, fault_duration, nodes: Some(3), service: Some(false), ..Options::new(seed) });
    }
}

/// `make soak` runs a tenth of its seeds.
#[test]
fn seats_stay_within_their_limit_under_all_faults() {
    let seeds = std::env::var("SEEDS").map_or(0, |seeds| seeds.parse::<u64>().expect("SEEDS is a number") / 10);
    let mut total = Counts::default();
    for seed in 1..=seeds + 50 {
        total += &run(&Options {
            fault_duration: Duration::from_secs(10),
            nodes: Some(3),
            lockers: Some(5),
            watchers: Some(0),
            service: Some(false),
            ..Options::new(seed)
        })
        .counts;
        if seed >= seeds && total.marked("all seats held") > 0 {
            return;
        }
    }
    panic!("no lock had all its seats taken");
}

/// A node has just sent its snapshot to a peer when the TTL of a large value is renewed many times. This seed gets there with
/// about every third timing of its messages.
#[test]
fn a_node_that_sends_a_snapshot_still_bounds_its_replay() {
    let options = |luck| Options { fault_duration: Duration::from_secs(8), nodes: Some(3), luck, ..Options::new(117) };
    let is_reached = (2..30).any(|luck| run(&options(luck)).counts.marked("renews just after a fetch") > 0);
    assert!(is_reached, "the seed no longer reaches its case");
}

/// A slow sync of a voter is still running when the renewals begin, so the voter must fetch them. About every fourth seed
/// gets there.
#[test]
fn voter_that_fetches_renewals_keeps_its_clients() {
    let fault_duration = Duration::from_secs(1);
    let is_reached = (1..40).any(|seed| {
        let counts = run(&Options { fault_duration, nodes: Some(3), service: Some(true), ..Options::new(seed) }).counts;
        counts.marked("uploads to slow disks") > 0 && counts.marked("fetches renewals") > 0
    });
    assert!(is_reached, "no seed reaches the case");
}

#[test]
fn only_the_loss_of_a_leader_excuses_a_null_exec() {
    const SECOND: Duration = Duration::from_secs(1);
    let mut cluster = Scenario::new(5, 1);
    cluster.run_for(2 * SECOND);
    let leader = cluster.leader().expect("there is no fault");
    let revision = cluster.machine(leader).expect("the leader runs").state().revision();

    cluster.kill(cluster.ids().into_iter().find(|node| *node != leader).expect("there are five nodes"));
    assert!(!cluster.excuses_null_exec(SECOND, revision), "a follower is down");
    cluster.kill(leader);
    assert!(cluster.excuses_null_exec(SECOND, revision), "the leader is down");
    cluster.run_for(2 * SECOND);
    assert!(!cluster.excuses_null_exec(SECOND, revision), "the leader was down before the WATCH");
}

/// `make soak` runs ten times its seeds.
#[test]
fn no_store_is_founded_without_an_init_of_its_own() {
    let seeds = std::env::var("SEEDS").map_or(150, |seeds| 10 * seeds.parse::<u64>().expect("SEEDS is a number"));
    let further = further_seed();
    let mut total = Counts::default();
    for seed in (1..=seeds.max(150)).chain(further..further + 10) {
        total += &sim::founding::run(seed, &Transcript::default()).unwrap_or_else(|violation| {
            let transcript = Transcript::whole();
            drop(sim::founding::run(seed, &transcript));
            for line in &transcript.lines() {
                eprintln!("{line}");
            }
            panic!("seed {seed}: {violation}")
        });
    }
    for event in ["stores founded", "stores lost", "stores that cannot see each other"] {
        eprintln!("{event}: {}", total.marked(event));
        assert!(total.marked(event) > 0, "this never happened: {event}");
    }
}

/// An entry is void if it is chosen after the barrier of a newer leader. Only about one random run in 200 gets there.
#[test]
fn the_writes_of_a_replaced_leader_that_a_third_one_recovers_are_void_and_break_no_rule() {
    const PATIENCE: Duration = Duration::from_secs(10);
    for seed in 0..3 {
        let mut cluster = Scenario::new(3, seed);
        cluster.use_real_limits();
        cluster.run_for(Duration::from_secs(1));
        let first = cluster.leader().expect("there is no fault");
        cluster.isolate(first);
        for key in 0..8 {
            let socket = cluster.connect(first, Port::Redis);
            cluster.send(socket, format!("SET void{key} value{key}\r\n").as_bytes());
            cluster.run_for(Duration::from_millis(20));
        }
        cluster.run_for(Duration::from_secs(2));
        let second = cluster.leader().filter(|leader| *leader != first).expect("a majority is connected");
        cluster.kill(second);
        cluster.heal();
        assert!(cluster.served(Served::ByAll, PATIENCE).is_some(), "seed {seed}");
        cluster.start(second);
        assert!(cluster.served(Served::ByAll, PATIENCE).is_some(), "seed {seed}");
        assert!(cluster.void_entries() > 0, "seed {seed}");
    }
}

/// The search begins at a seed that shows it.
#[test]
fn lost_entries_show_that_effects_need_their_base() {
    let options = |seed| Options {
        faults: FaultSet::NONE.with(Fault::Loss),
        fault_duration: Duration::from_secs(8),
        nodes: Some(3),
        clients: Some(1),
        watchers: Some(0),
        lockers: Some(0),
        redis_clients: Some(3),
        rules: Rules::KEPT.without("effects-need-their-base").expect("a rule's name"),
        ..Options::new(seed)
    };
    let violation = (1..60).find_map(|seed| Some((seed, sim::run(&options(seed), &Transcript::default()).err()?)));
    let (seed, violation) = violation.expect("no seed shows it");
    eprintln!("the search should begin at seed {seed}");
    // The checker's own state keeps the rule, so the node differs from it.
    assert_eq!(violation.rule, "same-log-same-state", "seed {seed}: {violation}");
}

#[test]
fn a_broken_switch_reaches_the_nodes() {
    let lesson = Lesson::named("highest-ballot-wins").expect("a lesson");
    let is_noticed = |seed| {
        let options = lesson.kept(seed).breaking("adoption").expect("a rule's name");
        eprintln!("{}", options.command());
        sim::attempt(&options, &Transcript::default()).is_err() && lesson.holds(seed)
    };
    assert!((1..=20).any(is_noticed));
}

fn missing(total: &Counts) -> Vec<&'static str> {
    let faults = FaultSet::ALL.iter().filter(|fault| total.of(*fault) == 0);
    let events = EVENTS.iter().copied().chain(sim::service_events());
    let events = events.filter(|event| total.marked(event) == 0);
    faults.map(Fault::name).chain(events).collect()
}

/// Few seeds have a node that must wait for an outcome, so the search goes on until all
/// pairs have occurred. It begins at seeds that have them all.
#[test]
#[ignore = "takes half a minute; make test-slow runs it"]
fn after_every_refusal_on_every_port_a_connection_is_as_good_as_new() {
    let mut total = Counts::default();
    let missing = |total: &Counts| Vec::from_iter(sim::service_events().filter(|event| total.marked(event) == 0));
    let is_covered = [1, 3, 9].into_iter().chain(10..=30).any(|seed| {
        let options = Options {
            service: Some(true),
            faults: FaultSet::NONE.with(Fault::OtherBuild),
            fault_duration: Duration::ZERO,
            nodes: Some(3),
            ..Options::new(seed)
        };
        total += &run(&options).counts;
        missing(&total).is_empty()
    });
    assert!(is_covered, "these never happened: {:?}", missing(&total));
}

/// These seeds draw such small entries that most writes are chains, and an α that is about as long as one.
#[test]
fn large_writes_stay_atomic_and_linearizable_while_the_members_change() {
    let options = |seed, luck| Options {
        members: Some(true),
        faults: FaultSet::NONE.with(Fault::Kill).with(Fault::Duel),
        fault_duration: Duration::from_secs(8),
        nodes: Some(4),
        watchers: Some(0),
        lockers: Some(0),
        redis_clients: Some(1),
        http_clients: Some(0),
        luck,
        ..Options::new(seed)
    };
    let mut total = Counts::default();
    let is_reached = (0..20).flat_map(|luck| [112, 32].map(|seed| options(seed, luck))).any(|options| {
        eprintln!("{}", options.command());
        total += &run(&options).counts;
        ["chains before a switch", "chains cut by a switch"].iter().all(|event| total.marked(event) >= 3)
    });
    assert!(is_reached, "{total:?}");
}

#[test]
fn without_faults_every_operation_is_done() {
    for seed in 1..4 {
        let report = run(&Options {
            faults: FaultSet::NONE,
            redis_clients: Some(2),
            http_clients: Some(1),
            ..Options::new(seed)
        });
        assert_eq!((report.counts.unknown, report.counts.undecided), (0, 0), "seed {seed}");
        assert!(report.counts.done > 300, "seed {seed}: {} done", report.counts.done);
        assert!(report.counts.marked("Redis replies") > 300, "seed {seed}");
        assert!(report.counts.marked("HTTP tickets used") > 0, "seed {seed}");
        assert!(report.counts.marked("HTTP answers repeated") > 0, "seed {seed}");
        assert_eq!(report.counts.marked("Redis rounds undecided"), 0, "seed {seed}");
        assert!(FaultSet::ALL.iter().all(|fault| report.counts.of(fault) == 0), "seed {seed}");
    }
}

/// The seed draws long pauses for many lanes, and the options leave two lanes.
#[test]
fn the_liveness_phase_asks_no_more_than_the_remaining_lanes_can_do() {
    let report = run(&Options {
        clients: Some(1),
        lanes: Some(2),
        watchers: Some(2),
        redis_clients: Some(0),
        http_clients: Some(0),
        members: Some(false),
        service: Some(false),
        fault_duration: Duration::from_secs(4),
        ..Options::new(1117)
    });
    assert!(report.counts.marked("asks less of few lanes") > 0, "the seed no longer reaches its case");
}

#[test]
#[ignore = "part of `make lessons`"]
fn a_failing_run_is_reduced_to_a_small_one_in_the_same_way_each_time() {
    for (name, times) in [("majority", 2), ("promise-survives-restart", 1)] {
        let rules = Rules::KEPT.without(name).expect("a rule's name");
        let worlds = (1..60).map(|seed| Options {
            rules,
            read_lease: Some(Duration::ZERO),
            redis_clients: Some(0),
            http_clients: Some(0),
            members: Some(false),
            service: Some(false),
            fault_duration: Duration::from_secs(8),
            ..Options::new(seed)
        });
        let budget = Budget { runs: 300, ..Budget::default() };
        let reduce = |failed: &Options| shrink(failed, budget, &mut |_| ()).expect("it fails again");
        let failures = worlds.filter_map(|world| Some((sim::attempt(&world, &Transcript::default()).err()?, world)));

        // Some failures depend on the timing of many operations, and stay large. So one of four must become small.
        let mut small = None;
        for (found, failed) in failures.take(4) {
            let smallest = reduce(&failed);
            eprintln!("{name}: {}", smallest.options.command());
            assert_eq!(smallest.violation.rule, found.rule, "{name}");

            let happened = smallest.transcript.summary();
            if smallest.nodes <= 4 && happened.faults.len() <= 6 && happened.ops.len() <= 6 {
                small = Some((failed, smallest));
                break;
            }
        }
        let (failed, smallest) = small.unwrap_or_else(|| panic!("{name} is broken, and no small run shows it"));

        let replayed = sim::attempt(&smallest.options, &Transcript::default()).expect_err("it fails");
        assert_eq!(replayed, smallest.violation, "{name}");
        for _ in 1..times {
            let again = reduce(&failed);
            assert_eq!((again.options.command(), again.mermaid()), (smallest.options.command(), smallest.mermaid()));
        }
    }
}

/// Each lesson records a seed that shows it. If the code has changed so that another seed does, the test says which.
#[test]
#[ignore = "part of `make lessons`"]
fn in_every_lesson_the_checker_notices_the_broken_rule() {
    for lesson in LESSONS {
        let Lesson { name, seeds, .. } = lesson;
        let found = lesson.find();
        let (seed, violation) = found.unwrap_or_else(|| panic!("{name}: no check notices within {seeds} seeds"));
        eprintln!("{name}: {}", lesson.options(seed).command());
        if seed != lesson.seed {
            eprintln!("{name}: seed {} no longer shows it; record `seed: {seed}`", lesson.seed);
        }
        assert_eq!(violation.rule, lesson.shows, "{name}, seed {seed}: {violation}");
        assert!(lesson.holds(seed), "{name}: with the rule kept, seed {seed} fails, too");
    }
}

/// The seed that a test runs after those from 1 to `SEEDS`. Only `make soak`, which sets `SEEDS`, draws a fresh one.
fn further_seed() -> u64 {
    if std::env::var_os("SEEDS").is_some() {
        seed_or(fastrand::u32(..).into())
    } else {
        seed()
    }
}
