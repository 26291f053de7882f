//! Turns that go on while a sync runs in the background.

use super::*;
use crate::storage::snapshot::snapshot_of;

/// One turn with these inputs, in which the running sync ends or not. Returns what the turn did.
fn run(turn: &mut Turn<SimDisk>, env: &mut RecordingEnvironment, inputs: Vec<Input>, ends_sync: bool) -> Vec<String> {
    // With an input, no time passes.
    env.arrivals.push_back([inputs, vec![Input::Gathered]].concat());
    env.ends_sync = ends_sync;
    turn.run(env).unwrap();
    std::mem::take(&mut env.lines)
}

/// A cluster of one node whose syncs run in the background.
fn slow_leader(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    let (mut turn, env) = one_leader(disk);
    turn.never_block();
    (turn, env)
}

fn from(node: u16, message: Message) -> Input {
    let from = NodeId(node);
    Input::Paxos { from, message }
}

fn accept(leader: u16, slot: u64, entry: Entry) -> Input {
    let ballot = Ballot { round: 1, node: NodeId(leader) };
    let config = 1;
    let slot = Slot(slot);
    let chosen_upto = Slot::ZERO;
    from(leader, Message::Accept { ballot, config, slot, chosen_upto, entry })
}

/// Node 2 of three.
fn slow_follower(disk: &SimDisk) -> (Turn<SimDisk>, RecordingEnvironment) {
    let (mut turn, env) = node(disk, NodeId(2), (1..=3).map(NodeId).collect(), Some(Record::Founded));
    turn.never_block();
    (turn, env)
}

#[test]
fn a_long_sync_moves_the_next_ones_off_the_loop() {
    let (mut turn, mut env) = one_leader(&SimDisk::new(1));
    env.sync_time = Duration::from_millis(50);
    assert_eq!(run(&mut turn, &mut env, vec![small_write(1)], false), ["sync", "synced", "reply 1 done"]);
    assert_eq!(run(&mut turn, &mut env, vec![small_write(2)], false), ["sync"]);
    assert_eq!(run(&mut turn, &mut env, vec![], true), ["synced", "reply 2 done"]);
}

#[test]
fn a_lone_node_answers_a_write_after_its_own_sync_and_reads_meanwhile() {
    let disk = SimDisk::new(2);
    let (mut turn, mut env) = slow_leader(&disk);
    assert_eq!(run(&mut turn, &mut env, vec![small_write(1)], false), ["sync"]);
    let calls = disk.calls();
    env.requests = vec![TurnInput::TakeSnapshot, TurnInput::Scrub];
    let inputs = vec![small_write(2), stale_read(3, Slot::ZERO)];
    assert_eq!(run(&mut turn, &mut env, inputs, false), ["reply 3 done"]);
    assert_eq!(disk.calls(), calls, "files-between-syncs");
    assert_ne!(turn.wait(env.now), Some(Duration::ZERO), "the poll sleeps");
    assert_eq!(run(&mut turn, &mut env, vec![], true), ["synced", "reply 1 done", "sync"]);
    assert_eq!(run(&mut turn, &mut env, vec![], true), ["synced", "reply 2 done"]);
}

#[test]
fn a_failed_background_sync_ends_the_loop_before_any_vote_leaves() {
    let disk = SimDisk::new(3);
    let (mut turn, mut env) = slow_follower(&disk);
    run(&mut turn, &mut env, vec![accept(1, 1, body::noop(LogTime(1)))], false);
    disk.fail(DiskOp::Sync, 1, Fault::Io);
    env.ends_sync = true;
    assert!(matches!(turn.run(&mut env), Err(Fatal::Storage(_))));
    assert!(env.lines.is_empty(), "{:?}", env.lines);
}

#[test]
fn a_clean_end_waits_for_all_records() {
    let disk = SimDisk::new(4);
    let (mut turn, mut env) = slow_leader(&disk);
    run(&mut turn, &mut env, vec![small_write(1)], false);
    run(&mut turn, &mut env, vec![small_write(2)], false);
    turn.finish(&mut env).unwrap();
    assert!(turn.records.is_empty() && disk.is_synced(".log"));
}

#[test]
fn an_acceptor_that_fails_during_a_sync_rereads_the_votes_that_were_waiting() {
    let (mut turn, mut env) = slow_follower(&SimDisk::new(5));
    for slot in 1..=2 {
        run(&mut turn, &mut env, vec![accept(1, slot, body::noop(LogTime(1)))], false);
    }
    run(&mut turn, &mut env, vec![Input::AcceptorDown, Input::AcceptorUp], false);
    let lines: Vec<String> = (0..4).flat_map(|_| run(&mut turn, &mut env, vec![], true)).collect();
    assert_eq!(
        lines,
        ["synced", "sync", "synced", "note acceptor restarted, promised=1.1 accepted=2"],
        "its votes are kept, and never sent"
    );
}

#[test]
fn the_log_is_read_for_a_peer_after_the_chosen_entry_is_in_it() {
    let (mut turn, mut env) = slow_follower(&SimDisk::new(6));
    let lost = body::noop(LogTime(1));
    let chosen = body::noop(LogTime(2));
    run(&mut turn, &mut env, vec![accept(1, 1, lost)], false);
    let first = Slot(1);
    let entries = vec![chosen.clone()];
    let chosen_upto = Slot(1);
    run(&mut turn, &mut env, vec![from(3, Message::Chosen { first, entries, chosen_upto })], false);
    // The directive of a FETCH, once the entry has left the cache.
    let to = NodeId(1);
    let last = first;
    let bytes_max = 1000;
    turn.directives.push(Directive::ReadChosen { to, first, last, bytes_max });
    run(&mut turn, &mut env, vec![], true);
    assert_eq!(turn.inputs, [], "the log still ends with the vote that lost");
    run(&mut turn, &mut env, vec![], true);
    let entries = vec![chosen];
    assert_eq!(turn.inputs, [Input::ChosenRead { to, first, entries }.into()]);
}

#[test]
fn a_snapshot_gets_its_name_after_its_watermark_is_synced() {
    let disk = SimDisk::new(7);
    let (mut turn, mut env) = slow_leader(&disk);
    run(&mut turn, &mut env, vec![small_write(1)], false);
    run(&mut turn, &mut env, vec![], true);
    let is_named = || disk.list().unwrap().iter().any(|name| snapshot_of(name).is_some());
    // Steps without a sync between them, as behind a backlog of many units.
    turn.snapshots.request();
    for _ in 0..10 {
        turn.work_on_files(env.now, &mut env).unwrap();
    }
    assert!(!is_named() && !turn.records.is_empty());
    run(&mut turn, &mut env, vec![], false);
    run(&mut turn, &mut env, vec![], true);
    assert!(is_named());
}

#[test]
fn a_node_whose_sync_hangs_takes_a_bounded_backlog_and_does_not_campaign() {
    let (mut turn, mut env) = slow_follower(&SimDisk::new(8));
    let large = Entry { body: vec![0; 1 << 20].into(), ..body::noop(LogTime(1)) };
    for slot in 1..=20 {
        run(&mut turn, &mut env, vec![accept(1, slot, large.clone())], false);
    }
    let replica = turn.machine().replica();
    assert_eq!(replica.backlog_bytes() >> 20, 8);
    assert!(replica.free_bytes() > 1 << 30, "a slow disk is not a full one");
    while env.now < Time::from_millis(3_000) {
        turn.run(&mut env).unwrap();
    }
    assert!(turn.machine().status(env.now).disk_stalled);
    assert_eq!(env.lines.iter().filter(|line| line.contains("for the disk")).count(), 1);
    assert!(!env.lines.iter().any(|line| line.contains("PREVOTE")), "{:?}", env.lines);
}
