//! Properties of all codecs: every value round-trips, and invalid bytes cause errors, never panics.

mod cluster_config;
mod members;
mod programs;
mod requests;
mod values;

use super::bytes::COUNT_MAX;
use super::frame::{self, FRAME_BYTES_MAX, FrameType, HELLO_BYTES_MAX, Header};
use super::hello::{self, Base, HelloKind, NodeHello};
use super::message::ErrorCode;
use super::record::{self, RecordKind};
use super::{Frame, Hello, Outcome, Record, Reply, Request, RosterEntry, Served, body};
use crate::kv::command::{KEY_BYTES_MAX, SMALL_VALUE_BYTES_MAX};
use crate::kv::{Answer, Command, Done, EntryContent, Expect, Op, Previous, SessionRef, Versioned};
use bytes::{Bytes, BytesMut};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;
use requests::{command, command_of_client};
use synod_paxos::membership::MEMBERS_MAX;
use synod_paxos::message::{AcceptedEntry, Promise};
use synod_paxos::{Ballot, Incarnation, LogTime, Message, NodeId, Slot, Start, Voter};
use values::{any_frame, any_record, count, entry, promise};

/// Splits and decodes one frame of any type.
fn read(bytes: &[u8]) -> Option<Frame> {
    let mut buffer = BytesMut::from(bytes);
    let (header, body) = frame::next_frame(&mut buffer, FRAME_BYTES_MAX).ok()??;
    let frame = frame::decode(header, body).ok()?;
    Some(frame)
}

/// Whether a frame that decodes encodes to the same bytes. A few kinds may contain fields or codes of a later version,
/// which are lost. What is known of them must survive.
fn encodes_again(decoded: &Frame, header: Header, body: &[u8]) -> bool {
    let again = frame::encode_to_bytes(decoded, 0);
    if again[frame::HEADER_BYTES..] == *body {
        return true;
    }
    let may_have_more = match decoded {
        // Unknown tagged fields are dropped, and so is the length in a request for an offer.
        Frame::Hello(_) | Frame::Progress(_) => true,
        Frame::Transfer(transfer) => transfer.is_request() && transfer.piece().is_none(),
        // Decoding clamps a date above `COUNT_MAX`, so its bytes change.
        Frame::Request(_) | Frame::Forward { .. } => again.windows(8).any(|word| word == COUNT_MAX.to_be_bytes()),
        Frame::Reply(reply) | Frame::ForwardReply(reply) => {
            matches!(reply.outcome, Outcome::Done(Served::Nodes(_)) | Outcome::NotDone { .. })
        }
        _ => false,
    };
    may_have_more
        && frame::decode(header, Bytes::copy_from_slice(&again[frame::HEADER_BYTES..])).as_ref() == Ok(decoded)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 1024,
        // Every run tests the same cases; a failure prints the smallest one.
        rng_seed: RngSeed::Fixed(7281),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn every_frame_comes_back_as_it_was(sent in any_frame(), id in any::<u64>()) {
        let bytes = frame::encode_to_bytes(&sent, id);
        let mut buffer = BytesMut::from(&bytes[..]);
        let (header, body) = frame::next_frame(&mut buffer, FRAME_BYTES_MAX)
            .expect("the frame is good")
            .expect("the frame is whole");
        prop_assert!(buffer.is_empty());
        prop_assert_eq!(header, Header { frame_type: FrameType::of(&sent), more: false, request_id: id });
        let got = frame::decode(header, body).expect("it decodes");
        prop_assert_eq!(&got, &sent);
        prop_assert_eq!(frame::encode_to_bytes(&got, id), bytes);
    }

    #[test]
    fn every_record_round_trips(record in any_record()) {
        let mut head = Vec::new();
        record.encode_head(&mut head);
        prop_assert!(head.len() <= record::HEAD_BYTES_MAX);
        let body_ref = record::body_of_head(record.kind(), &head).expect("the head is whole");
        prop_assert_eq!(body_ref.map(|body| body.length), record.body().map(Bytes::len));
        prop_assert_eq!(Record::decode(record.kind(), &head, record.body().cloned()), Ok(record));
    }

    #[test]
    fn every_batch_gives_its_commands_back(stamp in count(), commands in vec(command(), 0..20)) {
        let entry = body::batch(LogTime(stamp), &commands);
        let bytes: usize = commands.iter().map(body::command_bytes).sum();
        prop_assert_eq!(entry.body.len(), body::BATCH_HEAD_BYTES + bytes);
        prop_assert_eq!(body::commands(&entry), Ok(commands));
    }

    #[test]
    fn every_batch_of_versions_2_and_3_gives_stamp_time_and_commands_back(
        stamp in prop_oneof![Just(LogTime(1).into()), values::stamp()],
        unix_ms in count(),
        commands in vec(prop_oneof![command(), command_of_client()], 0..20),
    ) {
        let mut batch = body::Batch::new(stamp, Some(unix_ms), 0);
        for command in &commands {
batch.push(command);
}
        let entry = batch.seal();
        let bytes: usize = commands.iter().map(body::command_bytes).sum();
        let origin = if stamp.ballot == Ballot::ZERO { 8 } else { 10 + 8 + 8 };
        prop_assert_eq!(entry.body.len(), body::BATCH_HEAD_BYTES + origin + bytes);
        prop_assert_eq!(body::command_count(&entry) as usize, commands.len());
        let unix_ms = Some(unix_ms);
        prop_assert_eq!(body::decode(&entry), Ok((stamp, EntryContent::Commands { unix_ms, commands })));
    }

    #[test]
    fn the_sizes_that_messages_are_split_by_are_exact(promised in promise(), entries in vec(entry(), 0..5)) {
        let bytes = |message: Message| frame::encode_to_bytes(&Frame::Paxos(message), 0).len();
        let empty = Promise { accepted: Vec::new(), ..promised.clone() };
        let listed: usize = promised.accepted.iter().map(frame::accepted_entry_bytes).sum();
        prop_assert_eq!(bytes(Message::Promise(promised)), bytes(Message::Promise(empty)) + listed);
        let handed_out: usize = entries.iter().map(frame::chosen_entry_bytes).sum();
        let chosen = |entries| Message::Chosen { first: Slot(1), entries, chosen_upto: Slot(9) };
        prop_assert_eq!(bytes(chosen(entries)), bytes(chosen(Vec::new())) + handed_out);
    }

    #[test]
    fn bytes_of_any_kind_do_no_harm(frame_type in select(FrameType::ALL.to_vec()), bytes in vec(any::<u8>(), 0..300)) {
        let _ = read(&bytes);
        let header = Header { frame_type, more: false, request_id: 0 };
        if let Ok(decoded) = frame::decode(header, Bytes::from(bytes.clone())) {
            prop_assert!(encodes_again(&decoded, header, &bytes));
        }
        for kind in RecordKind::ALL {
            let _ = record::body_of_head(kind, &bytes);
            let _ = Record::decode(kind, &bytes, None);
        }
        let crc = crc32fast::hash(&bytes);
        if let Ok(entry) = body::parse(bytes.into(), crc) {
            let _ = body::commands(&entry);
        }
    }

    #[test]
    fn a_damaged_body_under_a_good_crc_does_no_harm(
        sent in any_frame(),
        changes in vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        cut in option::of(any::<prop::sample::Index>()),
    ) {
        let bytes = frame::encode_to_bytes(&sent, 0);
        let mut body = bytes[frame::HEADER_BYTES..].to_vec();
        if !body.is_empty() {
            for (at, byte) in changes {
                let at = at.index(body.len());
                body[at] = byte;
            }
            if let Some(cut) = cut {
                body.truncate(cut.index(body.len()));
            }
        }

        let header = Header { frame_type: FrameType::of(&sent), more: false, request_id: 0 };
        if let Ok(decoded) = frame::decode(header, body.clone().into()) {
            prop_assert!(encodes_again(&decoded, header, &body), "{decoded:?}");
        }
    }
}

fn largest_cas() -> Op {
    let value = Bytes::from(vec![b'v'; SMALL_VALUE_BYTES_MAX]);
    Op::Cas {
        key: Bytes::from(vec![b'k'; KEY_BYTES_MAX]),
        expect: Expect::Value(value.clone()),
        value,
        want_previous: true,
    }
}

fn largest_voter() -> Voter {
    Voter {
        incarnation: Incarnation::default(),
        generations: (1..=MEMBERS_MAX as u16).map(|node| (NodeId(node), 1)).collect(),
    }
}

#[test]
fn the_largest_legal_command_fits_every_message() {
    let session = SessionRef { id: 1, opened: Slot::ZERO };
    let request = Request::write(crate::kv::Writer::Client { id: 1, valid_until: LogTime(1) }, 1, largest_cas());
    assert_eq!(request.check(), Ok(()));
    let entry = body::batch(LogTime(1), &[Command { writer: session.into(), number: 1, low: 1, op: largest_cas() }]);
    let ballot = Ballot { round: 1, node: NodeId(1) };
    let value = Bytes::from(vec![b'v'; SMALL_VALUE_BYTES_MAX]);
    let previous = Versioned { value, created: 1, version: 1 };
    let frames = [
        Frame::Request(request.clone()),
        Frame::Forward {
            principal: vec![0; frame::PRINCIPAL_BYTES_MAX],
            request,
            heartbeat: Some(Default::default()),
            users_slot: Slot(1),
        },
        Frame::Reply(Reply {
            outcome: Outcome::Done(Served::Done(Done {
                slot: Slot(1),
                revision: 1,
                answer: Answer::Written { previous: Previous::Was(previous) },
            })),
            leader: Some((NodeId(1), "a".repeat(hello::ADDRESS_BYTES_MAX).into())),
        }),
        Frame::Paxos(Message::Accept { ballot, config: 1, slot: Slot(1), chosen_upto: Slot(0), entry: entry.clone() }),
        Frame::Paxos(Message::Chosen { first: Slot(1), entries: vec![entry.clone()], chosen_upto: Slot(1) }),
        Frame::Paxos(Message::Promise(Promise {
            ballot,
            attempt: 1,
            first: Slot(1),
            last: Slot(1),
            is_last: true,
            chosen_upto: Slot(0),
            log_time: LogTime(1),
            voter: largest_voter(),
            accepted: vec![AcceptedEntry { slot: Slot(1), ballot, chosen: false, entry }],
        })),
    ];
    for sent in frames {
        let bytes = frame::encode_to_bytes(&sent, 1);
        assert_eq!(read(&bytes), Some(sent));
    }
}

#[test]
fn a_decoded_entry_does_not_keep_the_input_buffer_alive() {
    let chosen = Message::Chosen { first: Slot(1), entries: vec![body::noop(LogTime(1))], chosen_upto: Slot(1) };
    let mut input = BytesMut::from(&frame::encode_to_bytes(&Frame::Paxos(chosen), 0)[..]);
    let (header, body) = frame::next_frame(&mut input, FRAME_BYTES_MAX).unwrap().unwrap();
    drop(input);
    let _kept = frame::decode(header, body.clone()).unwrap();
    assert!(body.is_unique(), "entries-own-their-memory");
}

fn largest_hello() -> Hello {
    let nodes = 1..=MEMBERS_MAX as u16;
    let incarnation = Incarnation { generation: 1, token: u64::MAX };
    let entry = |node| RosterEntry { node: NodeId(node), incarnation, base: Base::default() };
    Hello {
        version_min: hello::PROTOCOL_VERSION_MIN,
        version_max: hello::PROTOCOL_VERSION_MAX,
        features: u64::MAX,
        kind: HelloKind::Node(Box::new(NodeHello {
            node: NodeId(1),
            incarnation,
            start: Start::default(),
            remembered: Some((incarnation, Start::default())),
            founded: true,
            advertise: "a".repeat(hello::ADDRESS_BYTES_MAX),
            debug: "d".repeat(hello::ADDRESS_BYTES_MAX),
            listed: nodes.clone().map(NodeId).collect(),
            base: Base::default(),
            config: Some(synod_paxos::Announcement {
                number: 2,
                ..synod_paxos::Announcement::founding(nodes.clone().map(NodeId).collect())
            }),
            receiver: Some(NodeId(2)),
            log_mark: Some(hello::LogMark { incarnation, start: Start::default(), position: u64::MAX }),
            roster: nodes.map(entry).collect(),
            lease_ms: hello::LEASE_MS_MAX,
            version: 1,
            log_time: LogTime(0),
            redis: hello::RedisAddresses {
                store: "r".repeat(hello::ADDRESS_BYTES_MAX),
                sentinel: "s".repeat(hello::ADDRESS_BYTES_MAX),
            },
        })),
        cluster_name: "n".repeat(hello::CLUSTER_NAME_BYTES_MAX),
        cluster_id: 1,
    }
}

#[test]
fn the_hello_of_the_largest_cluster_fits_the_initial_limit() {
    let sent = Frame::Hello(largest_hello());
    let mut buffer = BytesMut::from(&frame::encode_to_bytes(&sent, 0)[..]);
    let (header, body) =
        frame::next_frame(&mut buffer, HELLO_BYTES_MAX).expect("it is within the limit").expect("it is whole");
    assert_eq!(frame::decode(header, body), Ok(sent));
}

#[test]
fn long_explanations_are_shortened_and_never_refused() {
    let sent = Frame::Error { code: ErrorCode::TooSlow, detail: "ä".repeat(4000) };
    let Some(Frame::Error { detail, .. }) = read(&frame::encode_to_bytes(&sent, 0)) else {
        panic!("an ERROR comes back");
    };
    assert_eq!(detail, "ä".repeat(512));
}
