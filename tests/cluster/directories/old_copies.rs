//! Old copies that have every start of their node, as disk images do: only the peers' log marks reveal them.
//!
//! This tests docs/reference/guarantees.md, "Old copies".

use super::{FIRST, SETTLES, debug, get, put, start_all, voter};
use synod::kv::Range;
use synod::paxos::NodeId;
use synod::wire::{Frame, Hello, Outcome, Request, RequestOp, Served, frame};
use synod_engine::salvage::{self, SalvageError};
use synod_engine::storage::sim::SimDisk;
use synod_gateway::Port;
use synod_sim::Scenario;

const SECOND: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);

/// A cluster in which `key` is `old`, and an image of each directory.
fn imaged(nodes: usize) -> (Scenario, Vec<SimDisk>) {
    let mut cluster = Scenario::unchecked(nodes, 1);
    start_all(&mut cluster);
    put(&mut cluster, "old");
    cluster.run_for(SETTLES);
    let images = directories(&cluster);
    (cluster, images)
}

fn directories(cluster: &Scenario) -> Vec<SimDisk> {
    cluster.ids().into_iter().map(|id| cluster.cached_directory(id).named(&id.to_string())).collect()
}

fn start(cluster: &mut Scenario, ids: &[NodeId]) {
    for id in ids {
        cluster.start(*id);
    }
    cluster.run_for(SETTLES);
}

/// Writes several segments of log at the first node.
fn fill(cluster: &mut Scenario) {
    for _ in 0..70 {
        assert!(debug(cluster, FIRST, &format!("put filler {}", "x".repeat(1000))).ends_with("OK\n"));
    }
}

/// The first two nodes have gone back to their images, and serve without the third, which alone has the value `new`.
fn forked() -> Scenario {
    let (mut cluster, images) = imaged(3);
    put(&mut cluster, "new");
    cluster.run_for(SETTLES);
    cluster.kill(THIRD);
    cluster.set_directory(FIRST, images[0].fork());
    cluster.set_directory(SECOND, images[1].fork());
    start(&mut cluster, &[FIRST, SECOND]);
    assert_eq!(get(&mut cluster, FIRST, "").as_deref(), Some("old"), "neither knows better");
    fill(&mut cluster);
    cluster
}

#[test]
fn image_recovers_before_it_votes() {
    let (mut cluster, images) = imaged(3);
    debug(&mut cluster, FIRST, "put other 1");
    cluster.run_for(SETTLES);
    cluster.kill(THIRD);
    cluster.run_for(SETTLES);
    put(&mut cluster, "new");
    cluster.kill(FIRST);

    cluster.set_directory(SECOND, images[1].fork());
    start(&mut cluster, &[SECOND, THIRD]);
    let (is_voter, reason) = voter(&cluster, SECOND);
    assert!(!is_voter && reason.contains("n3 remembers a longer log"), "{reason}");
    assert_eq!(get(&mut cluster, THIRD, ""), None);

    // The finding outlasts the node that had the evidence.
    cluster.kill(THIRD);
    cluster.cut_power(SECOND);
    assert!(voter(&cluster, SECOND).1.contains("an earlier start detected"));

    start(&mut cluster, &[FIRST, THIRD]);
    cluster.run_for(SETTLES);
    assert_eq!((cluster.status(SECOND).generation, voter(&cluster, SECOND).0), (2, true));
    assert_eq!(get(&mut cluster, SECOND, "").as_deref(), Some("new"));
}

#[test]
fn power_cuts_accuse_nobody() {
    let (mut cluster, _) = imaged(3);
    for cut in [&[FIRST][..], &[SECOND, THIRD], &[FIRST, SECOND, THIRD]] {
        fill(&mut cluster);
        for id in cut {
            cluster.cut_power(*id);
        }
        cluster.run_for(SETTLES);
        assert!(cluster.ids().into_iter().all(|id| voter(&cluster, id).0 && cluster.status(id).generation == 1));
    }
}

#[test]
fn copy_that_has_outgrown_its_mark_is_found_after_a_restart() {
    let mut cluster = forked();
    cluster.kill(FIRST);
    cluster.kill(SECOND);
    start(&mut cluster, &[FIRST, SECOND]);
    start(&mut cluster, &[THIRD]);

    assert_eq!(cluster.ids().into_iter().map(|id| voter(&cluster, id).0).collect::<Vec<_>>(), [false, false, true]);
    assert_eq!(get(&mut cluster, FIRST, ""), None);
}

#[test]
fn salvage_refuses_forked_logs() {
    for snapshots in 0..=2 {
        let mut cluster = forked();
        for _ in 0..snapshots {
            fill(&mut cluster);
            debug(&mut cluster, FIRST, "snapshot");
            debug(&mut cluster, SECOND, "snapshot");
            cluster.run_for(SETTLES);
        }
        let unnoticed = directories(&cluster);
        start(&mut cluster, &[THIRD]);

        for disks in [unnoticed, directories(&cluster)] {
            let salvage = |disks: &[SimDisk]| salvage::salvage(disks, &salvage::Options::default(), &mut |_, _| {});
            let refusal = salvage(&disks).map(|salvaged| salvaged.sources);
            assert!(matches!(refusal, Err(SalvageError::Forked { .. })), "{snapshots} snapshots: {refusal:?}");

            for (side, value) in [(&disks[..2], "old"), (&disks[2..], "new")] {
                let state = salvage(side).expect("each side is whole").state;
                assert_eq!(&state.get(b"key").expect("it has the key").value[..], value.as_bytes());
            }
        }
    }
}

#[test]
fn watch_ends_if_the_store_has_gone_back() {
    for nodes in [1, 3] {
        let (mut cluster, images) = imaged(nodes);
        for (id, image) in cluster.ids().into_iter().zip(images) {
            cluster.set_directory(id, image);
        }
        start_all(&mut cluster);

        for (id, after) in cluster.ids().into_iter().flat_map(|id| [(id, 1), (id, 2)]) {
            let watch = Request::without_session(RequestOp::Watch { range: Range::of_key("key"), after });
            let frames = [Frame::Hello(Hello::of_client(String::new(), 0)), Frame::Request(watch)];
            let socket = cluster.connect(id, Port::Binary);
            cluster.send(socket, &frames.map(|frame| frame::encode_to_bytes(&frame, 0)).concat());
            cluster.run_for(SETTLES);

            let Some(Frame::Reply(last)) = crate::support::frames_in(&cluster.receive(socket)).pop() else {
                panic!("the watch is confirmed");
            };
            let has_ended = matches!(last.outcome, Outcome::Done(Served::Compacted { .. }));
            assert_eq!(has_ended, after == 2, "{id} of {nodes}, after revision {after}: {last:?}");
        }
    }
}
