//! The messages that a busy leader saves, and what happens then if a follower is silent.

use super::cluster::{Cluster, NEWEST};
use crate::kv::testing::del;
use crate::machine::batch_wait::WRITES_MIN;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_proto::wire::{Outcome, RequestOp};

const MS: fn(u64) -> Duration = Duration::from_millis;
/// Duration of the leader's sync.
const SYNC: Duration = Duration::from_millis(3);

/// A quiet cluster, between two heartbeats.
fn cluster_of(nodes: usize) -> (Cluster, NodeId) {
    let mut cluster = Cluster::start(&vec![NEWEST; nodes]);
    let leader = cluster.leader();
    for _ in 0..2 {
        read(&mut cluster, leader);
        cluster.run(MS(10));
    }
    (cluster, leader)
}

/// Begins a read. Returns its number, and the peers that are asked.
fn read(cluster: &mut Cluster, leader: NodeId) -> (u64, Vec<NodeId>) {
    cluster.deliver();
    let request = cluster.request(leader, RequestOp::Get { key: "k".into() });
    cluster.turn_with_all(leader, Duration::ZERO);
    (request, cluster.receivers())
}

/// Writes arrive together. Returns the number of open slots after that turn.
fn write(cluster: &mut Cluster, leader: NodeId, writes: usize, sync: Duration) -> usize {
    for _ in 0..writes {
        cluster.write(leader, del("absent"));
    }
    cluster.turn_with_all(leader, sync);
    open_slots(cluster, leader)
}

fn open_slots(cluster: &Cluster, leader: NodeId) -> usize {
    cluster.machine(leader).clients.waiting().proposed_batches
}

fn is_done(cluster: &Cluster, request: u64) -> bool {
    cluster.reply(request).is_some_and(|reply| matches!(reply.outcome, Outcome::Done(_)))
}

#[test]
fn reads_that_follow_each_other_ask_only_a_quorum() {
    for nodes in [3, 5] {
        let (mut cluster, leader) = cluster_of(nodes);
        for millisecond in 0..12 {
            let (request, asked) = read(&mut cluster, leader);
            let expected = if millisecond % 5 == 0 { nodes - 1 } else { nodes / 2 };
            assert_eq!(asked.len(), expected, "{nodes} nodes, at {millisecond} ms");
            assert!(!is_done(&cluster, request));
            cluster.deliver();
            assert!(is_done(&cluster, request));
            cluster.run(MS(1));
        }
        write(&mut cluster, leader, 1, Duration::ZERO);
        assert_eq!(read(&mut cluster, leader).1.len(), nodes - 1, "beside writes");
    }
}

#[test]
fn a_silent_member_of_that_quorum_delays_reads_once_by_five_milliseconds() {
    let (mut cluster, leader) = cluster_of(3);
    read(&mut cluster, leader);
    let (request, asked) = read(&mut cluster, leader);
    cluster.cut_off.extend(asked);
    cluster.run(MS(4));
    assert!(!is_done(&cluster, request), "no quorum has confirmed it");
    cluster.run(MS(1));
    assert!(is_done(&cluster, request));
    let (request, _) = read(&mut cluster, leader);
    cluster.deliver();
    assert!(is_done(&cluster, request));
}

/// A cluster whose votes have just arrived in time.
fn cluster_with_quick_votes(sync: Duration) -> (Cluster, NodeId) {
    let (mut cluster, leader) = cluster_of(3);
    cluster.machine_mut(leader).note_sync_time(sync);
    write(&mut cluster, leader, WRITES_MIN, Duration::ZERO);
    cluster.deliver();
    (cluster, leader)
}

#[test]
fn the_next_batch_waits_for_the_votes_on_the_last_one_unless_that_is_small_and_the_disk_fast() {
    let fast = Duration::from_micros(100);
    for (sync, writes, open) in [(fast, WRITES_MIN, 1), (fast, WRITES_MIN - 1, 2), (SYNC, 1, 1)] {
        let (mut cluster, leader) = cluster_with_quick_votes(sync);
        write(&mut cluster, leader, writes, Duration::ZERO);
        assert_eq!(write(&mut cluster, leader, 1, Duration::ZERO), open);
        cluster.deliver();
        assert!(cluster.machine(leader).clients.is_idle(), "the votes end the wait");
    }
}

#[test]
fn late_votes_are_awaited_once_for_the_time_of_two_syncs() {
    let (mut cluster, leader) = cluster_with_quick_votes(SYNC);
    cluster.cut_off.insert(leader);
    write(&mut cluster, leader, 1, Duration::ZERO);
    write(&mut cluster, leader, 1, Duration::ZERO);
    cluster.run(2 * SYNC);
    assert_eq!(open_slots(&cluster, leader), 1);
    let machine = cluster.machine(leader);
    assert_eq!(machine.deadline(), machine.batcher.next_batch_at(&machine.clients));
    cluster.run(MS(1));
    assert_eq!(open_slots(&cluster, leader), 2);
    for open in 3..6 {
        assert_eq!(write(&mut cluster, leader, 1, Duration::ZERO), open);
    }
}
