//! The liveness phase at the end of a run: faults end for a connected majority, and every request must be served.
//!
//! The other nodes stay as the faults left them: down, or cut off in one or both directions. If the members change, faults
//! end for all nodes, the change in progress must finish, and every member must serve. From any state, every new
//! request must be done within [`PATIENCE`], and all nodes of the majority must apply the same log.

use crate::administrator;
use crate::clients::Clients;
use crate::clients::lanes::{Lanes, PATIENCE};
use crate::cluster::{Cluster, LivenessPhase};
use crate::faults::Fault;
use crate::faults::disk_loss::foreign_backup::empty_foreign_directory;
use crate::network::Conditions;
use crate::node::StopCause;
use crate::node::env::Arrival;
use crate::prng::Stream;
use crate::report::Violation;
use fastrand::Rng;
use synod_engine::machine::{Input, Machine, Quota};
use synod_paxos::{Member, Slot};

/// Ends the faults.
pub(crate) fn begin(cluster: &mut Cluster, lanes: &mut Lanes) -> Result<(), Violation> {
    cluster.shared.transcript.faults_ended();
    let mut rng = cluster.prng.stream(Stream::LivenessPhase, 0, 0);

    for node in 0..cluster.nodes.len() {
        empty_foreign_directory(cluster, node);
    }
    let majority = draw_majority(cluster, &mut rng);
    cluster.log(|| {
        let names: Vec<String> = majority.iter().map(|node| format!("n{}", node + 1)).collect();
        format!("faults stop for {}", names.join(" "))
    });

    cluster.network.heal();
    cluster.network.heal_clients();
    cluster.network.conditions = Conditions::healthy(&mut rng);
    cluster.liveness_phase = Some(LivenessPhase { majority: majority.clone(), begun: cluster.now });
    cluster.down_us = 100_000;

    lanes.begin_last_requests(cluster);
    lift_quotas(cluster);
    // Restore the real size of the reply cache. The replies of clients that have gone could fill a small one for ten
    // minutes.
    cluster.limit_reply_room(u64::MAX);

    if cluster.operator_rng.is_some() && cluster.are_founders_founded() {
        for node in cluster.extend_lists() {
            cluster.stop_process(node, StopCause::Killed);
        }
    }

    for other in (0..cluster.nodes.len()).filter(|node| !majority.contains(node)) {
        leave_out(cluster, other, &majority, &mut rng);
    }
    for node in 0..cluster.nodes.len() {
        cluster.set_duel(node, false)?;
    }

    for node in majority {
        cluster.nodes[node].repair();
        let sim_node = &mut cluster.nodes[node];
        sim_node.paused_until = sim_node.paused_until.min(cluster.now);
        if sim_node.is_up() {
            cluster.arrive(node, Arrival::Input(Box::new(Input::AcceptorUp)))?;
        } else {
            cluster.start_within(node, cluster.down_us);
        }
    }

    Ok(())
}

/// Draws the nodes for which faults end: at least a majority, all with intact durable state. If none of the drawn nodes
/// knows that the cluster is founded, all intact nodes are taken. Some nodes that lost their state are added, and must
/// recover.
fn draw_majority(cluster: &Cluster, rng: &mut Rng) -> Vec<usize> {
    if cluster.operator_rng.is_some() {
        return (0..cluster.nodes.len()).collect();
    }

    let checks = cluster.shared.checks.borrow();
    let has_lost_state = |node: &usize| checks.has_lost_state(cluster.nodes[*node].id);
    let can_vote = |node: &usize| cluster.nodes[*node].has_whole_files() && !has_lost_state(node);
    let mut able: Vec<usize> = (0..cluster.nodes.len()).filter(can_vote).collect();
    rng.shuffle(&mut able);

    let quorum = cluster.nodes.len() / 2 + 1;
    let count = rng.usize(quorum.min(able.len())..=able.len());
    let founded = able[..count].iter().any(|node| checks.is_founded(cluster.nodes[*node].id));
    able.truncate(if founded { count } else { able.len() });

    able.extend((0..cluster.nodes.len()).filter(|node| has_lost_state(node) && rng.bool()));
    able.sort_unstable();
    able
}

/// Cuts a node off from the majority, in one or both directions.
fn leave_out(cluster: &mut Cluster, other: usize, majority: &[usize], rng: &mut Rng) {
    let (hears, is_heard) = [(true, false), (false, true), (false, false)][rng.usize(0..3)];
    for node in majority.iter().copied() {
        if !hears {
            cluster.network.cut_link(node, other, cluster.now);
        }
        if !is_heard {
            cluster.network.cut_link(other, node, cluster.now);
        }
    }

    let is_reached = rng.bool();
    for client in 0..cluster.clients.len() {
        cluster.network.set_client_cut(client, other, !is_reached);
    }
}

/// Whether all requests are served and all nodes of the majority have applied the same log.
pub(crate) fn is_over(cluster: &Cluster, clients: &Clients) -> Result<bool, Violation> {
    let Some(phase) = &cluster.liveness_phase else {
        return Ok(false);
    };

    let is_served = clients.are_served(cluster) && administrator::is_settled(cluster);
    let is_late = cluster.now.since(phase.begun) >= 3 * PATIENCE;
    if !is_served && !is_late {
        // Skip the costly checks below, because this function runs before each event.
        return Ok(false);
    }

    let majority = cluster.majority();
    let applied: Vec<Option<Slot>> = majority.iter().map(|node| applied(cluster, *node)).collect();
    let has_all_done = || applied[0] >= Some(cluster.shared.checks.borrow().done_upto());
    let is_even = applied.iter().all(|slot| *slot == applied[0]) && has_all_done();

    let newest = cluster.shared.checks.borrow().newest_configuration();
    let votes = |node: &usize| {
        let node = &cluster.nodes[*node];
        let is_voter = newest.member(node.id).is_some_and(Member::is_voter);
        let serves =
            |machine: &Machine| machine.replica().is_voting() == is_voter && machine.replica().leader().is_some();
        node.machine().is_some_and(serves)
    };
    let all_vote = majority.iter().all(votes) && cluster.shared.checks.borrow().is_change_complete();

    if is_served && is_even && all_vote {
        return Ok(true);
    }
    if !is_late {
        return Ok(false);
    }
    Err(Violation {
        rule: "liveness",
        text: format!(
            "{:.1?} after faults stopped, served: {is_served}, all vote: {all_vote}, applied by the majority: {applied:?}; {}",
            cluster.now.since(phase.begun),
            cluster.describe_nodes()
        ),
    })
}

fn applied(cluster: &Cluster, node: usize) -> Option<Slot> {
    cluster.nodes[node].machine().map(|machine| machine.state().applied())
}

/// Restarts all nodes without a quota, if any had one. Until it restarts, a node keeps the quota of an absent voter.
fn lift_quotas(cluster: &mut Cluster) {
    if cluster.shared.counts.borrow().of(Fault::SmallQuota) == 0 && !crate::cache::is_drawn(&cluster.options) {
        return;
    }
    for node in 0..cluster.nodes.len() {
        cluster.nodes[node].set_quota(Quota::NONE);
        cluster.nodes[node].evict.clear();
        if cluster.nodes[node].is_up() {
            cluster.stop_process(node, StopCause::Killed);
        }
    }
}
