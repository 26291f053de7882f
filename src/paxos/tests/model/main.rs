//! A model checker for small worlds: it visits every state that three acceptors, two proposers and one or two slots can
//! reach.
//!
//! The simulator tries a few paths through large worlds. This search tries all paths through small ones. Three nodes
//! run the real replica (`synod_paxos::Replica`). In each state it tries everything that could happen next: a write of
//! a client, a campaign, a watermark, a sync, a crash, and the arrival of any message that was ever sent. Messages stay
//! in transit forever, so a lost message is a step that is not taken, and a duplicate is a step that is taken twice.
//! The search is breadth-first, so it finds a shortest path to each violation.
//!
//! * [`node`]: one node as a value, and its steps. [`world`]: the bounds. [`receiver`]: messages without effect.
//! * [`members`]: worlds whose voters change.
//! * [`space`]: the search. [`table`]: the known states. [`trace`]: a path as text.
//! * [`checks`]: what must hold in each state. [`coverage`]: events that a search must have seen.
//!
//! `make model` visits larger worlds, and prints the path to each broken rule. `MODEL=WORDS` visits only the worlds with
//! these words in their names. Not here: bytes, files, clients, reads,
//! timeouts, and more than three nodes (the simulator, `synod_sim`).
//!
//! Each world combines only a few kinds of faults:
//!
//! | world | also has |
//! |---|---|
//! | three voters, one slot | a crash of each node; or fetched entries, with one crash or a leader that returns |
//! | three voters, two slots | a crash of each node |
//! | a change of the voters, with one or two before and after | one crash, or one lost disk |
//!
//! The model never tries a crash together with a lost disk, a second lost disk, or a lost disk among three voters. It
//! has no snapshots, failing acceptors, full disks, reads, leases, pre-votes or clients, and a sync stores all of its
//! records or none.
//!
//! It checks agreement in every state, and fails if it never reaches an important situation, such as a crash that loses
//! a promise. It then breaks nine rules, one at a time, and must find the shortest path to the damage.
//! `make test-model` visits the small worlds, and `make model` needs minutes and about a gigabyte for all of them.

mod checks;
mod coverage;
mod members;
mod node;
mod receiver;
mod space;
mod table;
mod trace;
mod world;

use checks::Check;
use coverage::{Coverage, Event};
use space::{Found, Space};
use std::time::Instant;
use synod_paxos::rules::Rules;
use world::World;

/// Visits all states of `world`, without a violation. Returns their number and the events that occurred.
fn visit(world: World) -> (usize, Coverage) {
    let begun = now();
    let name = world.name;
    let mut space = Space::new(world, &Check::ALL);
    let Found { states, depth, violation } = space.search();
    if let Some(violation) = violation {
        panic!("{name}:\n{}", trace::describe(&mut space, &violation));
    }
    let seconds = begun.elapsed().as_secs_f64();
    eprintln!("{states:>10} states, {depth} steps deep, {seconds:.1} s: {name}");
    (states, space.coverage)
}

#[expect(clippy::disallowed_methods, reason = "the duration of a search is only printed")]
fn now() -> Instant {
    Instant::now()
}

/// Worlds for `make test-model`: seconds.
fn small_worlds() -> Vec<World> {
    vec![
        World { leads: true, ..World::new("two slots, a leader from the beginning", 2) },
        World::new("a slot, a crash of each node", 1).with_crashes([1; 3], 3),
        World { catch_up: true, ..World::new("a slot, missed entries are fetched", 1) },
        // The leader loses its own vote, which was not synced, after the vote of another node arrived.
        World {
            leads: true,
            turn: 2,
            forgets: false,
            ..World::new("a slot, two inputs a turn, a crash of the leader, all messages kept", 1)
                .with_crashes([1, 0, 0], 1)
        },
        World {
            leads: true,
            nacks: true,
            forgets: false,
            ..World::new("a slot, a crash of the acceptor, all messages kept", 1).with_crashes([0, 0, 1], 1)
        },
        World::of_change("n1 becomes n2, α is 1, a crash", &[1], &[2], 1).with_crashes([1, 1, 0], 1),
        World {
            erases: Some(2),
            ballots: [1, 0, 0],
            ..World::of_change("n1 n2 become n2 n3, α is 1, n2 loses its disk, one proposer", &[1, 2], &[2, 3], 1)
        },
    ]
}

#[test]
fn invariants_hold_in_every_reachable_state() {
    let mut worlds = small_worlds();
    let mut least = 1_000_000;
    match std::env::var("MODEL").as_deref() {
        Err(_) => {}
        Ok("all") => {
            worlds.extend(larger_worlds());
            least = 20_000_000;
        }
        Ok(words) => {
            for world in worlds.into_iter().chain(larger_worlds()) {
                if world.name.contains(words) {
                    visit(world);
                }
            }
            return;
        }
    }

    let mut all = 0;
    let mut met = Coverage::new();
    for world in worlds {
        let (states, coverage) = visit(world);
        all += states;
        met.extend(coverage);
    }

    assert!(all >= least, "only {all} states: the worlds have become too small");
    let unmet: Vec<_> = Event::ALL.into_iter().filter(|event| !met.contains(event)).collect();
    assert!(unmet.is_empty(), "these events never occurred: {unmet:?}");
}

/// Worlds for `make model`: minutes, and a gigabyte of memory.
fn larger_worlds() -> Vec<World> {
    vec![
        World::new("two slots", 2),
        // A turn is long enough for a whole leadership, and a crash loses everything that it wrote.
        World {
            ballots: [2, 0, 0],
            turn: 4,
            forgets: false,
            ..World::new("a slot, four inputs a turn, one proposer that crashes", 1).with_crashes([1, 0, 0], 1)
        },
        // Keeps messages that should have no effect, such as a vote for a ballot that its leader left.
        World {
            leads: true,
            ballots: [2, 1, 0],
            forgets: false,
            ..World::new("a slot, a leader that returns, all messages kept", 1)
        },
        World { leads: true, ..World::new("two slots, a crash of each node", 2).with_crashes([1; 3], 3) },
        World {
            catch_up: true,
            ..World::new("a slot, missed entries are fetched, a crash of any node", 1).with_crashes([1; 3], 1)
        },
        World {
            catch_up: true,
            leads: true,
            ballots: [2, 1, 0],
            ..World::new("a slot, missed entries are fetched, a leader that returns", 1)
        },
        World {
            leads: true,
            turn: 2,
            ..World::new("two slots, two inputs a turn, a crash of the acceptor", 2).with_crashes([0, 0, 1], 1)
        },
        World::of_change("n1 becomes n2, α is 2, a crash", &[1], &[2], 2).with_crashes([1, 1, 0], 1),
        World::of_change("n1 n2 become n2 n3, α is 1, two proposers", &[1, 2], &[2, 3], 1),
        World::of_change("n1 n2 become n2 n3, α is 1, a crash", &[1, 2], &[2, 3], 1).with_crashes([1; 3], 1),
        World::of_change("n1 n2 become n2 n3, α is 2", &[1, 2], &[2, 3], 2),
        World {
            erases: Some(3),
            ..World::of_change("n1 n2 become n2 n3, α is 1, n3 loses its disk", &[1, 2], &[2, 3], 1)
        },
    ]
}

#[test]
fn messages_without_effect_change_no_outcome() {
    let outcomes = |forgets| {
        let world = World {
            leads: true,
            forgets,
            ..World::new("a slot, a crash of the acceptor", 1).with_crashes([0, 0, 1], 1)
        };
        let mut space = Space::new(world, &Check::ALL);
        let found = space.search();
        assert!(found.violation.is_none());
        (found.states, space.outcomes())
    };
    let (few, without) = outcomes(true);
    let (many, with) = outcomes(false);
    assert_eq!(without, with, "votes, and entries considered chosen");
    assert!(few * 10 < many, "{few} states without these messages, {many} with them");
}

/// A broken rule, the world that shows it, the check that fails, and the length of the shortest path.
struct Lesson {
    world: World,
    check: Check,
    steps: usize,
    /// Most states that the search may need.
    states_max: usize,
}

/// n1 leads at 1.1, n2 may campaign, and no message is dropped.
fn lesson(rule: &'static str, steps: usize, states_max: usize, make: impl FnOnce(World) -> World) -> Lesson {
    let world = World {
        leads: true,
        forgets: false,
        rules: Rules::KEPT.without(rule).expect("there is such a rule"),
        ..World::new(rule, 1)
    };
    Lesson { world: make(world), check: Check::Agreement, steps, states_max }
}

#[test]
fn broken_rules_yield_shortest_counterexamples() {
    let comes_back = |world| World { ballots: [2, 1, 0], ..world };
    let acceptor_crashes = |world: World| world.with_crashes([0, 0, 1], 1);
    let leader_crashes = |world: World| world.with_crashes([1, 0, 0], 1);
    let lessons = [
        lesson("sync-before-promise", 8, 2_000, acceptor_crashes),
        lesson("promise-survives-restart", 9, 3_000, acceptor_crashes),
        lesson("use-ballots-once", 8, 2_000, |world| World { ballots: [2, 0, 0], ..leader_crashes(world) }),
        lesson("highest-ballot-wins", 11, 40_000, comes_back),
        // n1 receives the vote of n3 twice, and then loses its own, which was not synced.
        lesson("count-votes-once", 10, 100_000, |world| World { turn: 3, ..leader_crashes(world) }),
        lesson("majority", 3, 100, |world| world),
        lesson("compare-ballots", 9, 10_000, |world| world),
        lesson("alpha-window", 11, 5_000, |world| World {
            rules: world.rules,
            ballots: [1, 0, 1],
            ..World::of_change(world.name, &[1, 2], &[3], 1)
        }),
        Lesson { check: Check::Order, ..lesson("apply-without-holes", 4, 100, |world| World { slots: 2, ..world }) },
    ];
    for Lesson { world, check, steps, states_max } in lessons {
        let rule = world.name;
        let mut space = Space::new(world, &[check]);
        let found = space.search();
        let Some(violation) = found.violation else {
            panic!("{rule} is broken, and {} states do not show it", found.states);
        };
        eprintln!("{rule} is broken; {} states show it:", found.states);
        eprintln!("{}", trace::describe(&mut space, &violation));
        assert_eq!(found.depth, steps, "{rule}: the shortest path has another length");
        assert!(found.states <= states_max, "{rule}: {} states", found.states);
    }
}
