//! A change with a new voter takes two configurations, and a voter may fail between them.

use std::time::Duration;
use synod_engine::thresholds::Thresholds;
use synod_paxos::{Member, MemberRole, NodeId};
use synod_sim::Scenario;
use synod_sim::scenario::Served;

/// The thresholds that the no-ops before a switch cross.
pub(super) const CROSSED: [&str; 2] = ["over reach_slots", "over ahead_slots"];
/// The small backlog that a seed may draw would drop no-ops too.
const BACKLOG_BYTES: usize = 64 << 20;
const SECOND: Duration = Duration::from_secs(1);
const PATIENCE: Duration = Duration::from_secs(20);
/// Longer than a new voter needs to catch up, and to stay current for the three seconds before its promotion.
const PROMOTED_WITHIN: Duration = Duration::from_secs(8);

#[derive(Clone, Copy, Debug)]
enum Failure {
    Kill,
    Partition,
    HangingDisk,
}

/// The three old voters, by their place after the leader of the first step.
const LEADER: usize = 0;
const ONE: usize = 1;
const OTHER: usize = 2;

/// Requests a change, and lets its first configuration take effect.
fn request(cluster: &mut Scenario, add: (NodeId, MemberRole), remove: &[NodeId]) {
    request_until_chosen(cluster, add, remove);
    cluster.run_for(SECOND / 2);
}

/// Repeats a change until it is chosen: the leader refuses it until the voters have reported their progress. Returns the
/// number of the new configuration.
fn request_until_chosen(cluster: &mut Scenario, add: (NodeId, MemberRole), remove: &[NodeId]) -> u64 {
    let before = cluster.configuration().number;
    let is_chosen = (0..20).any(|_| {
        cluster.change_members(add, remove);
        cluster.run_until(SECOND / 2, |cluster| cluster.configuration().number > before).is_some()
    });
    assert!(is_chosen, "the leader refuses to add {add:?} and to remove {remove:?}");
    cluster.configuration().number
}

fn is_complete(cluster: &Scenario) -> bool {
    !cluster.configuration().members.iter().any(Member::is_changing)
}

/// Three voters begin to add a fourth, and to remove some of themselves. The new node is down, so the change waits. One old
/// voter then fails, and the new node starts.
fn fail_between_the_steps(seed: u64, removed: &[usize], failing: usize, failure: Failure) {
    let name = format!("seed {seed}, removed {removed:?}, {failure:?} of {failing}");
    eprintln!("{name}");
    let mut cluster = Scenario::new(4, seed);
    cluster.run_for(SECOND);
    assert!(cluster.served(Served::ByAll, PATIENCE).is_some(), "{name}");
    let leader = cluster.leader().expect("there is no fault");
    let [old @ .., new] = [0, 1, 2, 3].map(|next| NodeId((leader.0 - 1 + next) % 4 + 1));
    request(&mut cluster, (new, MemberRole::Learner), &[]);
    cluster.kill(new);
    request(&mut cluster, (new, MemberRole::Voter), &Vec::from_iter(removed.iter().map(|place| old[*place])));
    assert!(!is_complete(&cluster), "{name}: a node that is down has become a voter");

    let hangs_for = SECOND + PROMOTED_WITHIN + SECOND;
    match failure {
        Failure::Kill => cluster.kill(old[failing]),
        Failure::Partition => cluster.isolate(old[failing]),
        Failure::HangingDisk => cluster.hang_disk(old[failing], hangs_for),
    }
    assert!(cluster.served(Served::ByAny, PATIENCE).is_some(), "{name}");
    cluster.run_for(SECOND);
    cluster.start(new);
    let future_voters = 4 - removed.len();
    let healthy = future_voters - usize::from(!removed.contains(&failing));
    let is_finished = cluster.run_until(PROMOTED_WITHIN, is_complete).is_some();
    assert_eq!(is_finished, 2 * healthy > future_voters, "{name}: change-needs-current-majority");
    assert!(cluster.served(Served::ByAny, 3 * SECOND).is_some(), "{name}: the cluster has stopped");

    cluster.heal();
    cluster.start(old[failing]);
    assert!(cluster.run_until(PATIENCE, is_complete).is_some(), "{name}: the change never finishes");
    assert!(cluster.served(Served::ByAny, PATIENCE).is_some(), "{name}");
}

/// The future voters are the new node and the failing one, so they would have no quorum.
#[test]
fn change_waits_while_a_needed_voter_is_unhealthy() {
    for (seed, failure) in (1..).zip([Failure::Kill, Failure::Partition, Failure::HangingDisk]) {
        fail_between_the_steps(seed, &[LEADER, OTHER], ONE, failure);
    }
    fail_between_the_steps(4, &[ONE, OTHER], LEADER, Failure::Kill);
}

#[test]
fn change_finishes_without_a_voter_that_it_does_not_need() {
    fail_between_the_steps(5, &[ONE], ONE, Failure::Kill);
    fail_between_the_steps(6, &[ONE], OTHER, Failure::Partition);
    fail_between_the_steps(7, &[ONE], LEADER, Failure::Kill);
    fail_between_the_steps(8, &[LEADER, ONE], ONE, Failure::HangingDisk);
}

/// Moves a cluster of one node to three new ones, which have met each other before. Returns their generations.
fn move_to_new_nodes(seed: u64, restarted: &[NodeId]) -> [u32; 3] {
    eprintln!("seed {seed}, restarted {restarted:?}");
    let new = [2, 3, 4].map(NodeId);
    let mut cluster = Scenario::with_spares(1, 4, seed);
    cluster.change_settings(|settings| settings.progress_every = SECOND / 10);
    cluster.run_for(2 * SECOND);
    for node in restarted {
        cluster.kill(*node);
        cluster.start(*node);
    }
    cluster.run_for(SECOND);

    // Only a founded node compares incarnations, so the new ones must connect again before they are promoted.
    cluster.replace_voters(&[NodeId(1)], &new);
    cluster.run_for(SECOND);
    for node in new {
        cluster.kill(node);
        cluster.start(node);
    }

    let has_moved = |cluster: &Scenario| cluster.configuration().ids(MemberRole::Voter) == new;
    assert!(cluster.run_until(PROMOTED_WITHIN, has_moved).is_some(), "seed {seed}: the new nodes never vote");
    assert!(cluster.served(Served::ByAny, PATIENCE).is_some(), "seed {seed}");
    new.map(|node| cluster.machine(node).expect("the node runs").identity().incarnation().generation)
}

/// A node without a roster takes a new incarnation at every start, so each of them remembers outdated ones of the others.
#[test]
fn new_nodes_that_have_restarted_become_voters() {
    for seed in 0..3 {
        move_to_new_nodes(seed, &[2, 3, 4].map(NodeId));
    }
}

#[test]
fn new_nodes_keep_their_incarnation_if_a_peer_has_restarted() {
    assert_eq!(move_to_new_nodes(0, &[NodeId(4)]), [1, 1, 2]);
}

/// Makes a follower of a new cluster a read replica. Returns how long the leader takes from the chosen configuration to its
/// switch.
fn time_of_switch(cluster: &mut Scenario) -> Duration {
    cluster.change_settings(|settings| settings.progress_every = SECOND / 10);
    cluster.run_for(2 * SECOND);
    let leader = cluster.leader().expect("there is no fault");

    let next = request_until_chosen(cluster, (NodeId(leader.0 % 3 + 1), MemberRole::Learner), &[]);
    let has_switched = |cluster: &Scenario| {
        cluster.machine(leader).is_some_and(|machine| machine.replica().membership().number >= next)
    };
    cluster.run_until(PATIENCE, has_switched).expect("the leader switches")
}

/// Neither writes nor expiry get a slot until the no-ops after a configuration are chosen. If acceptors had no space for
/// them, each few would wait for a retry.
#[test]
fn lowered_thresholds_do_not_delay_a_switch() {
    for seed in 0..8 {
        eprintln!("seed {seed}");
        let mut cluster = Scenario::new(3, seed);
        cluster.change_settings(|settings| settings.backlog_bytes = BACKLOG_BYTES);
        cluster.lower_thresholds();
        let took = time_of_switch(&mut cluster);
        assert!(took < SECOND / 4, "seed {seed}: the switch takes {took:?}");
    }
}

#[test]
fn switch_finishes_although_its_no_ops_are_dropped() {
    let mut thresholds = Thresholds::REAL;
    thresholds.paxos.reach_slots = 32;
    thresholds.paxos.ahead_slots = 16;
    let mut cluster = Scenario::new(3, 1);
    cluster.change_settings(|settings| settings.backlog_bytes = BACKLOG_BYTES);
    cluster.set_thresholds(thresholds);

    time_of_switch(&mut cluster);
    for event in CROSSED {
        assert!(cluster.count(event) > 0, "no ACCEPT was {event}");
    }
}

/// Two wrong clocks are a minority of five voters, but would be a majority of the three that may remain.
#[test]
fn last_phase_keeps_a_right_wall_clock_in_every_majority() {
    const HOUR_MS: i64 = 3_600_000;
    let wrong = [1, 2].map(NodeId);
    let both_remain = |seed: u64| {
        eprintln!("seed {seed}");
        let mut cluster = Scenario::new(5, seed);
        cluster.use_real_limits();
        cluster.change_settings(|settings| settings.progress_every = SECOND / 10);
        for node in wrong {
            cluster.set_wall_clock_error(node, HOUR_MS);
        }
        cluster.run_for(2 * SECOND);

        cluster.remove_dead_minority();
        assert!(cluster.served(Served::ByAny, PATIENCE).is_some(), "seed {seed}");
        wrong.iter().all(|node| cluster.configuration().member(*node).is_some())
    };
    assert!((0..20).any(both_remain), "every seed removes a node with a wrong clock");
}
