use super::*;
use serde_json::json;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use synod_engine::damage::UNWRITABLE;
use synod_paxos::Incarnation;
use synod_proto::wire::hello::NodeHello;
use synod_proto::wire::{Frame, Hello, HelloKind, Outcome, Reply, frame};

const OFFER: Offer = Offer { slot: Slot(7), bytes: 300, content: 1 };

fn copy() -> (tempfile::TempDir, PartialFile) {
    let place = tempfile::tempdir().expect("a temporary directory can be created");
    let target = backup_file::Target::File(place.path().join("out.snap"));
    let output = BackupFile::create(target, false).expect("it can be made");
    (place, PartialFile::new(output))
}

fn put(copy: &mut PartialFile, offset: u64, bytes: &[u8]) -> Result<(), CopyError> {
    copy.put(offset, crc32fast::hash(bytes), bytes)
}

#[test]
fn after_a_disconnect_the_same_file_continues_and_another_restarts() {
    let (_place, mut copy) = copy();
    assert!(copy.accept_offer(OFFER).is_ok() && put(&mut copy, 0, &[1; 100]).is_ok());
    assert!(copy.accept_offer(OFFER).is_ok(), "another node, the same file");
    assert_eq!(copy.length, 100);
    assert!(put(&mut copy, 200, &[3; 100]).is_ok(), "not the next piece: nothing is done with it");
    assert!(matches!(copy.put(100, 0, &[2; 100]), Err(CopyError::Source(_))), "damaged on the way");
    assert_eq!(copy.length, 100);
    assert!(put(&mut copy, 100, &[2; 100]).is_ok());
    let newer = Offer { slot: Slot(8), ..OFFER };
    assert!(copy.accept_offer(newer).is_ok());
    assert_eq!((copy.length, copy.output.file.metadata().map_or(1, |data| data.len())), (0, 0));
}

#[test]
fn copying_gives_up_when_snapshots_are_replaced_too_often() {
    let (_place, mut copy) = copy();
    let is_taken = |slot| {
        let offer = Offer { slot: Slot(slot), ..OFFER };
        copy.accept_offer(offer).is_ok() && put(&mut copy, 0, &[1; 10]).is_ok()
    };
    let taken = (1..50).map(is_taken).filter(|taken| *taken).count();
    assert_eq!(taken as u32, RESTARTS_MAX + 1);
}

/// The second in which the wait for a snapshot of slot 7 ends, with a timeout of a minute, and the reason.
fn end_of_wait(status: impl Fn(u64) -> Value) -> Option<(u64, String)> {
    let mut wait = SnapshotWait::new(Slot(7), Duration::from_secs(60));
    (0..1000).find_map(|second| {
        match wait.check(&StatusView::from_json(&status(second)), Duration::from_secs(second)) {
            Err(CopyError::Unable(why)) => Some((second, why)),
            _ => None,
        }
    })
}

#[test]
fn a_full_disk_ends_the_wait_soon_and_progress_prolongs_it() {
    const GIB: u64 = 1 << 30;
    let status =
        |applied: u64, free_bytes: u64| json!({ "applied": applied, "free_bytes": free_bytes, "data_bytes": GIB });
    let second = |status: &dyn Fn(u64) -> Value| end_of_wait(status).map(|(second, _)| second);

    let (at, why) = end_of_wait(|now| status(7 + now, GIB - now)).expect("writes are no progress");
    assert!(at == 3 && why.contains("too full"), "{at}: {why}");
    assert_eq!(second(&|now| status(7, now.min(10))), Some(13), "it removes files");
    assert_eq!(second(&|now| status(7, now)), Some(61), "but never enough");
    assert_eq!(second(&|now| status(7 + now, 9 * GIB)), Some(61), "an unknown cause");
    assert_eq!(second(&|now| status(7 + now, GIB)), Some(61), "a snapshot may use the reserve");
    assert_eq!(second(&|now| status(now / 50, 9 * GIB)), Some(411), "it catches up");
    let writing = |now: u64| json!({ "snapshot_taking": 7, "snapshot_written": now / 50, "free_bytes": 0 });
    assert_eq!(second(&writing), None);
}

#[test]
fn a_backup_is_verified_before_it_is_renamed() {
    let (place, mut copy) = copy();
    assert!(copy.accept_offer(OFFER).is_ok() && put(&mut copy, 0, &[1; 300]).is_ok());
    let refused = copy.finish(OFFER);
    assert_eq!(refused.unwrap_err().exit(), Exit::DAMAGED);
    drop(copy);
    assert_eq!(place.path().read_dir().map_or(1, Iterator::count), 0, "nothing is left");
}

fn hello_of(node: u16) -> Hello {
    let node = NodeHello { founded: true, version: 3, ..NodeHello::new(NodeId(node), Incarnation::default(), "") };
    Hello { kind: HelloKind::Node(Box::new(node)), ..Hello::of_client("synod".into(), 1) }
}

/// Node 1 has a full disk. The offer of node 2, an empty snapshot, always arrives just before its status, as that of a
/// distant node does.
fn serve(mut stream: TcpStream, node: u16) -> io::Result<()> {
    let mut inbox = bytes::BytesMut::new();
    let mut scratch = [0; 1024];
    let offer = Frame::Transfer(Transfer::Offer { slot: Slot(7), bytes: 0, content: 2 });
    while let count @ 1.. = stream.read(&mut scratch)? {
        inbox.extend_from_slice(&scratch[..count]);
        while let Some((header, body)) = frame::next_frame(&mut inbox, 1024).expect("a frame") {
            let mut send = |frame: &Frame, id| stream.write_all(&frame::encode_to_bytes(frame, id));
            match frame::decode(header, body).expect("a body") {
                Frame::Hello(_) => send(&Frame::Hello(hello_of(node)), 0)?,
                Frame::Request(_) => {
                    if node == 2 {
                        send(&offer, 0)?;
                    }
                    let status = json!({ "id": node, "applied": 7, "snapshot_bytes": 1, "free_bytes": u64::from(node - 1) << 40 });
                    let outcome = Outcome::Done(Served::Status(status.to_string()));
                    send(&Frame::Reply(Reply { outcome, leader: None }), header.request_id)?;
                }
                _ => {}
            }
        }
    }
    Ok(())
}

#[test]
fn behind_a_load_balancer_each_node_is_judged_by_its_own_status() {
    let balancer = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let line = format!("synod --timeout 60s --endpoints {} status", balancer.local_addr().expect("bound"));
    let cli = crate::args::parse(&Vec::from_iter(line.split(' ').map(Into::into))).expect("it parses");
    std::thread::spawn(move || {
        for (node, stream) in [1, 1, 1, 1, 1, 2].into_iter().zip(balancer.incoming().flatten()) {
            std::thread::spawn(move || serve(stream, node));
        }
    });
    let (_place, mut copy) = copy();
    let fetched = fetch(&cli.global, &mut copy, Wanted { slot_min: Slot(7), stranded: None });
    assert!(matches!(fetched, Ok(Ok((Offer { content: 2, .. }, _)))));
}

#[test]
fn a_stranded_node_is_the_last_copy_unless_another_has_applied_more() {
    let status = |id: u16, applied: u64, kind: &str| {
        Ok::<_, ()>(serde_json::json!({ "id": id, "applied": applied, "damage": [{ "kind": kind }] }))
    };
    let stranded = || status(2, 9, UNWRITABLE);
    assert_eq!(last_copy(&[Err(()), status(1, 8, UNWRITABLE), stranded(), status(3, 9, "missing")]), Some(NodeId(2)));
    assert_eq!(last_copy(&[stranded(), status(3, 10, "missing")]), None);
    assert_eq!(last_copy(&[Err(())]), None);
}
