//! Nodes that are sick but not dead, and the choice of a successor.

use super::cluster::{Cluster, NEWEST, others};
use crate::kv::testing::put_of;
use crate::machine::Input;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::{Code, MembersOp, MembersRequest, Outcome, RequestOp};

/// A PONG, and the leader at its time.
#[derive(Clone, Copy)]
struct Pong {
    from: NodeId,
    to: NodeId,
    leader: NodeId,
}

fn start() -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&[NEWEST; 3]);
    let leader = cluster.leader();
    cluster.run(Duration::from_secs(1));
    (cluster, leader)
}

/// Delays some PONGs by up to 200 ms. Returns the leaders in their order.
fn delay(cluster: &mut Cluster, seconds: u32, is_late: impl Fn(Pong) -> bool + Copy + 'static) -> Vec<NodeId> {
    let mut leaders = Vec::new();
    for _ in 0..5 * seconds {
        let leader = cluster.leader();
        leaders.push(leader);
        cluster.holds = Some(Box::new(
            move |to, input| matches!(*input, Input::Pong { from, .. } if is_late(Pong { from, to, leader })),
        ));
        cluster.run(Duration::from_millis(200));
        cluster.release();
    }
    leaders.dedup();
    leaders
}

fn operate(cluster: &mut Cluster, op: MembersOp) {
    let leader = cluster.leader();
    let config = cluster.machine(leader).replica().membership().number;
    cluster.request(leader, RequestOp::Members(Box::new(MembersRequest { config, op })));
    cluster.run(Duration::from_millis(200));
}

#[test]
fn late_leader_steps_aside() {
    let (mut cluster, sick) = start();
    assert_eq!(delay(&mut cluster, 1, move |pong| pong.from == sick), [sick]);
    assert_eq!(delay(&mut cluster, 3, move |pong| pong.from == sick).len(), 2);
}

#[test]
fn leader_that_gets_much_chosen_stays() {
    let (mut cluster, busy) = start();
    for _ in 0..4 {
        for _ in 0..8 {
            cluster.write(busy, put_of("k", vec![0; 1_000_000]));
        }
        assert_eq!(delay(&mut cluster, 1, move |pong| pong.from == busy), [busy]);
    }
    assert_eq!(delay(&mut cluster, 3, move |pong| pong.from == busy).len(), 2, "it is late without the load too");
}

#[test]
fn reelected_sick_leader_steps_aside_again() {
    let (mut cluster, sick) = start();
    for _ in 0..3 {
        let leaders = delay(&mut cluster, 5, move |pong| pong.from == sick);
        assert!(matches!(leaders[..], [first, _] if first == sick), "{leaders:?}");
        operate(&mut cluster, MembersOp::Leader(sick));
    }
}

#[test]
fn leader_stays_if_a_follower_or_every_node_is_late() {
    let (mut cluster, leader) = start();
    let sick = others(leader)[0];
    assert_eq!(delay(&mut cluster, 5, move |pong| pong.from == sick || pong.to == sick), [leader]);
    assert_eq!(delay(&mut cluster, 5, |_| true), [leader]);
}

/// The lone critic never leads.
#[test]
fn complaint_about_every_leader_causes_rare_trials() {
    let (mut cluster, first) = start();
    let [critic, other] = others(first);
    let is_late = move |pong: Pong| pong.from == pong.leader && pong.to == critic;
    assert_eq!(delay(&mut cluster, 115, is_late), [first, other]);
    assert_eq!(delay(&mut cluster, 15, is_late), [other, first]);
}

#[test]
fn sick_preferred_voter_does_not_flap() {
    let (mut cluster, sick) = start();
    operate(&mut cluster, MembersOp::Prefer(vec![sick]));
    let while_it_leads = move |pong: Pong| pong.from == sick && pong.leader == sick;
    assert_eq!(delay(&mut cluster, 115, while_it_leads).len(), 2);
    assert_eq!(delay(&mut cluster, 15, move |pong| pong.from == sick).len(), 1, "it is slow as a follower too");
    assert_eq!(delay(&mut cluster, 15, |_| false).last(), Some(&sick), "it has recovered");
}

#[test]
fn stuck_connection_is_a_complaint() {
    for is_other_dead in [false, true] {
        let (mut cluster, leader) = start();
        let [stuck, other] = others(leader);
        cluster.cut_off.extend(is_other_dead.then_some(other));
        cluster.holds = Some(Box::new(move |to, input| {
            to == leader && matches!(input, Input::Progress { from, .. } if *from == stuck)
        }));
        cluster.run(Duration::from_secs(3));
        assert_eq!(cluster.leader(), if is_other_dead { leader } else { other });
    }
}

/// The critic's own connection moves only twice a second. A leader that drops inbound packets loses a PONG now and then,
/// whereas a poor link of the critic stalls both connections alike.
#[test]
fn jammed_critic_counts_only_if_it_mostly_answers_promptly() {
    for (stalls_apart, is_replaced) in [(6, true), (2, false)] {
        let (mut cluster, leader) = start();
        let critic = others(leader)[0];
        for round in 0..if is_replaced { 12 } else { 60 } {
            cluster.holds = Some(Box::new(move |to, input| match *input {
                Input::Progress { from, .. } => from == critic && to == leader,
                Input::Pong { from, .. } if to == critic => from == leader,
                Input::Pong { from, .. } => from == critic && to == leader && round % stalls_apart == 0,
                _ => false,
            }));
            cluster.run(Duration::from_millis(500));
            cluster.release();
        }
        assert_eq!(cluster.leader() != leader, is_replaced, "a late answer in one of {stalls_apart} rounds");
    }
}

/// The critic complains, and its own connection then stands still. Half of its answers are prompt.
#[test]
fn silent_critic_on_a_poor_link_deposes_no_leader() {
    let (mut cluster, leader) = start();
    let critic = others(leader)[0];
    for round in 0..14 {
        cluster.holds = Some(Box::new(move |to, input| match *input {
            Input::Progress { from, .. } => from == critic && to == leader && round >= 4,
            Input::Pong { from, .. } if to == critic => from == leader,
            Input::Pong { from, .. } => from == critic && to == leader && round % 2 == 0,
            _ => false,
        }));
        cluster.run(Duration::from_millis(500));
        cluster.held.retain(|(_, input)| !matches!(input, Input::Progress { .. }));
        cluster.release();
    }
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn critic_whose_other_link_stalls_too_deposes_no_leader() {
    let (mut cluster, leader) = start();
    let critic = others(leader)[0];
    for _ in 0..3 {
        assert_eq!(delay(&mut cluster, 1, move |pong| pong.to == critic), [leader]);
        assert_eq!(delay(&mut cluster, 5, move |pong| pong.to == critic && pong.from == leader), [leader]);
    }
    assert_eq!(delay(&mut cluster, 5, move |pong| pong.to == critic && pong.from == leader).len(), 2);
}

#[test]
fn two_brief_stalls_depose_no_leader() {
    let (mut cluster, leader) = start();
    for _ in 0..2 {
        cluster.holds = Some(Box::new(move |_, input| matches!(input, Input::Pong { from, .. } if *from == leader)));
        cluster.run(Duration::from_millis(290));
        cluster.release();
        cluster.run(Duration::from_secs(1));
    }
    assert_eq!(delay(&mut cluster, 2, |_| false), [leader]);
}

#[test]
fn stop_overrides_a_requested_transfer() {
    let (mut cluster, leader) = start();
    let [named, other] = others(leader);
    cluster.paused.insert(named);
    cluster.write(leader, put_of("k", vec![0]));
    cluster.run(Duration::from_millis(10));
    let op = RequestOp::Members(Box::new(MembersRequest { config: 1, op: MembersOp::Leader(named) }));
    let request = cluster.request(leader, op);
    cluster.run(Duration::from_millis(200));
    assert!(cluster.reply(request).is_none(), "the transfer waits");
    cluster.send(other, leader, Input::Shutdown);
    cluster.run(Duration::from_millis(50));
    assert!(matches!(cluster.reply(request).unwrap().outcome, Outcome::NotDone { code: Code::NotLeader, .. }));
    assert!(cluster.machine(other).replica().leads_since().is_some());
}

/// Each follower has each ailment once, so that the order of the ids cannot decide.
#[test]
fn successor_is_the_voter_without_an_ailment() {
    type Step = fn(&mut Cluster, NodeId);
    let ailments: [(&str, Step, bool); 4] = [
        ("slow", |cluster, sick| _ = delay(cluster, 2, move |pong| pong.from == sick), true),
        ("full", |cluster, sick| cluster.set_free_bytes(sick, 1 << 20), false),
        ("silent", |cluster, sick| _ = cluster.paused.insert(sick), false),
        ("not preferred", |cluster, sick| operate(cluster, MembersOp::Prefer(others(sick).into())), false),
    ];
    for (ailment, sicken, may_be_named) in ailments {
        for (cause, place) in
            ["shutdown", "full disk", "operator"].into_iter().flat_map(|cause| [(cause, 0), (cause, 1)])
        {
            let (mut cluster, leader) = start();
            let sick = others(leader)[place];
            let mut expected = others(leader)[1 - place];
            sicken(&mut cluster, sick);
            cluster.run(Duration::from_millis(400));
            match cause {
                "shutdown" => cluster.send(expected, leader, Input::Shutdown),
                "full disk" => cluster.set_free_bytes(leader, 1 << 10),
                _ => {
                    operate(&mut cluster, MembersOp::Leader(sick));
                    expected = if may_be_named { sick } else { leader };
                }
            }
            cluster.run(Duration::from_millis(50));
            assert!(cluster.machine(expected).replica().leads_since().is_some(), "{cause}, and {sick} is {ailment}");
        }
    }
}
