//! An operator who keeps changing the members: any set of voters may follow any other.
//!
//! The first nodes found the cluster, and the others are spare machines. All of them keep running, removed or not, and an
//! id that is added again comes with whatever its disk holds. The operator reads no replies, so requests also meet a
//! change in progress, arrive twice, or name an old configuration.

use super::cluster::Cluster;
use super::node::StopCause;
use super::prng::Stream;
use super::queue::Event;
use super::report::Violation;
use fastrand::Rng;
use synod_paxos::{Configuration, Member, MemberRole, NodeId};
use synod_proto::wire::members::NewMember;
use synod_proto::wire::{Frame, MembersOp, MembersRequest, Request, RequestOp, frame};

/// Maximum number of voters that the operator requests.
const VOTERS_MAX: usize = 5;
/// Longest pause between two requests, microseconds.
const PAUSE_US: u64 = 1_200_000;
/// Faults that follow a proposed configuration have numbers from here on, above those of any plan.
const FIRST_FAULT: u32 = 1_000_000;

/// The state of the operator.
#[derive(Debug)]
pub(super) struct Operator {
    /// Number of configurations that were proposed.
    proposals: u32,
}

impl Operator {
    /// The operator of a cluster, if its members change.
    pub(super) fn begin(cluster: &mut Cluster) -> Option<Operator> {
        cluster.options.changes_members().then(|| {
            cluster.operator_rng = Some(cluster.prng.stream(Stream::Operator, 0, 3));
            cluster.queue.push(cluster.now, Event::Operator);
            Operator { proposals: 0 }
        })
    }

    /// Schedules extra faults if a new configuration has just been proposed. The switch to it takes only a few
    /// milliseconds, so planned faults and writes would rarely hit it. In runs with chains, it also makes the ordinary
    /// clients send their next operations at once.
    pub(super) fn follow_proposal(&mut self, cluster: &mut Cluster) {
        if !cluster.shared.checks.borrow_mut().take_proposed_configuration() {
            return;
        }

        if cluster.nodes[0].entry_bytes < usize::MAX {
            let ordinary = 0..cluster.watchers.start;
            let is_operation =
                |event: &Event| matches!(event, Event::Submit { client, .. } if ordinary.contains(client));
            cluster.queue.hasten(cluster.now, is_operation);
        }

        self.proposals += 1;
        let first = FIRST_FAULT + 10 * self.proposals;
        let mut rng = cluster.prng.stream(Stream::Operator, first.into(), 0);
        for number in first..first + rng.u32(0..=3) {
            let at = cluster.time_within(1 << rng.u32(8..15), &mut rng);
            if cluster.options.keeps_fault(number) {
                cluster.queue.push(at, Event::FaultInChange(number));
            }
        }
    }
}

/// Takes the operator's next step: it asks for a random change of members.
pub(super) fn operate(cluster: &mut Cluster) -> Result<(), Violation> {
    if cluster.liveness_phase.is_some() {
        return Ok(());
    }
    let Some(rng) = &mut cluster.operator_rng else {
        return Ok(());
    };

    let mut rng = rng.fork();
    cluster.queue.push(cluster.time_within(PAUSE_US, &mut rng), Event::Operator);
    if !cluster.are_founders_founded() {
        return Ok(());
    }

    // `list-has-majority` makes a change wait for this rolling restart.
    if let Some(node) = cluster.extend_lists().first()
        && rng.bool()
    {
        cluster.stop_process_for(*node, StopCause::Killed, 50_000);
    }

    let newest = cluster.shared.checks.borrow().newest_configuration();
    let op = RequestOp::Members(Box::new(MembersRequest {
        // One request in ten names an outdated configuration.
        config: newest.number - u64::from(rng.u8(0..10) == 0),
        op: draw_op(&newest, cluster.nodes.len(), &mut rng),
    }));
    let bytes = frame::encode_to_bytes(&Frame::Request(Request::without_session(op)), 1);

    for _ in 0..rng.u8(1..=2) {
        let member = usize::from(newest.members[rng.usize(0..newest.members.len())].node.0) - 1;
        let node = match cluster.leader() {
            Some(leader) if rng.bool() => leader,
            _ => member,
        };
        cluster.send_as_operator(node, "the operator's request", bytes.clone())?;
    }
    Ok(())
}

/// Whether some configuration has too few intact voters to recover the others. Each disk was lost while a majority
/// was intact, but a later configuration may have fewer voters, or name an incarnation that is gone.
pub(super) fn has_lost_majority(cluster: &Cluster) -> bool {
    let is_lost =
        |(voters, intact): &(Vec<NodeId>, Vec<NodeId>)| cluster.with_whole_files(intact) < voters.len().div_ceil(2);
    (cluster.operator_rng.is_some() || cluster.options.uses_join())
        && cluster.shared.checks.borrow().intact_voters().iter().any(is_lost)
}

fn draw_op(newest: &Configuration, machines: usize, rng: &mut Rng) -> MembersOp {
    let voters = newest.ids(MemberRole::Voter);
    match rng.u8(0..10) {
        0..=2 if newest.members.iter().any(Member::is_changing) => MembersOp::Cancel,
        3 => MembersOp::Prefer(voters.into_iter().filter(|_| rng.u8(0..3) == 0).collect()),
        4 | 5 => MembersOp::Leader(voters[rng.usize(0..voters.len())]),
        _ => draw_change(newest, machines, rng),
    }
}

/// Draws a change to a random set of voters. Some of the other machines become read replicas, and the rest are removed.
fn draw_change(newest: &Configuration, machines: usize, rng: &mut Rng) -> MembersOp {
    let mut nodes: Vec<NodeId> = (1..=machines as u16).map(NodeId).collect();
    rng.shuffle(&mut nodes);
    let voters = [1, 2, 3, 3, 3, 4, VOTERS_MAX][rng.usize(0..7)];

    let mut add = Vec::new();
    let mut remove = Vec::new();
    for (place, node) in nodes.into_iter().enumerate() {
        let role = if place < voters {
            Some(MemberRole::Voter)
        } else {
            (rng.u8(0..4) == 0).then_some(MemberRole::Learner)
        };
        if role == newest.member(node).map(|member| member.role) {
            continue;
        }

        let address = format!("{node}:7001");
        match role {
            Some(role) => add.push(NewMember { node, address, role }),
            None => remove.push(node),
        }
    }
    MembersOp::Change { add, remove }
}
