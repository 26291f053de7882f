//! Fuzz tests of network input: frames, bodies, records. Decoded input must encode to the same bytes.

use super::driver::{Target, fuzz};
use crate::support::examples::examples;
use byteorder::{BigEndian, ByteOrder};
use bytes::{Bytes, BytesMut};
use synod::kv::{Action, EntryContent, Op, Ttl};
use synod::paxos::{Ballot, Entry, EntryKind, Incarnation, Message, NodeId, Slot, Start};
use synod::wire::bytes::COUNT_MAX;
use synod::wire::frame::{self, FRAME_BYTES_MAX, FrameType, HEADER_BYTES, HELLO_BYTES_MAX, Header};
use synod::wire::hello::Base;
use synod::wire::record::{self, RecordKind};
use synod::wire::{Frame, Outcome, Record, Reply, Request, RosterEntry, Served, Transfer, body};
use synod_proto::kv::Part;
use synod_proto::wire::request::WriteBody;

/// Length and checksum.
const PREFIX_BYTES: usize = 8;

/// All frames that `protocol.md` shows.
pub(crate) fn frames() -> Vec<Vec<u8>> {
    let is_frame = |bytes: &Vec<u8>| {
        let mut buffer = BytesMut::from(&bytes[..]);
        matches!(frame::next_frame(&mut buffer, FRAME_BYTES_MAX), Ok(Some(_))) && buffer.is_empty()
    };
    let frames: Vec<Vec<u8>> = examples().into_values().map(|example| example.bytes).filter(is_frame).collect();
    assert!(frames.len() >= FrameType::ALL.len(), "protocol.md shows every type");
    frames
}

/// Repairs invalid lengths and all checksums.
pub(crate) fn repair_frames(stream: &mut [u8]) {
    let mut at = 0;
    while stream.len() - at >= HEADER_BYTES {
        let rest = stream.len() - at - PREFIX_BYTES;
        let stated = BigEndian::read_u32(&stream[at..at + 4]) as usize;
        let length = if (HEADER_BYTES - PREFIX_BYTES..=rest).contains(&stated) {
            stated
        } else {
            rest
        };
        let (prefix, content) = stream[at..at + PREFIX_BYTES + length].split_at_mut(PREFIX_BYTES);
        BigEndian::write_u32(&mut prefix[..4], length as u32);
        let mut crc = crc32fast::Hasher::new();
        crc.update(&prefix[..4]);
        crc.update(content);
        BigEndian::write_u32(&mut prefix[4..], crc.finalize());
        at += PREFIX_BYTES + length;
    }
}

/// Describes what a receiver decodes from a stream that arrives in `pieces`. Checks that each frame encodes to the same
/// bytes.
fn receive(pieces: &[&[u8]]) -> Vec<String> {
    let mut buffer = BytesMut::new();
    let mut words = Vec::new();
    let mut limit = HELLO_BYTES_MAX;
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            let before = buffer.clone();
            match frame::next_frame(&mut buffer, limit) {
                Ok(None) => {
                    assert!(frame::bytes_missing(&buffer) <= limit + PREFIX_BYTES, "more is waited for than may come");
                    break;
                }
                Ok(Some((header, body))) => {
                    let taken = &before[..before.len() - buffer.len()];
                    words.push(describe_frame(header, body, taken));
                    limit = FRAME_BYTES_MAX;
                }
                Err(error) => {
                    words.push(format!("{:?} {error}", error.code()));
                    return words;
                }
            }
        }
    }
    words
}

/// Decodes one frame and describes it. `taken`: its bytes.
fn describe_frame(header: Header, body: Bytes, taken: &[u8]) -> String {
    match frame::decode(header, body) {
        Ok(decoded) => {
            assert_eq!(FrameType::of(&decoded), header.frame_type);
            let again = frame::encode_to_bytes(&decoded, header.request_id);
            assert!(
                again == taken || may_have_more(&decoded) && is_same(&decoded, &again),
                "{decoded:?} says other bytes:\n{again:02x?}\n{taken:02x?}"
            );
            if let Frame::Reply(Reply { outcome: Outcome::Done(Served::Changes(list)), .. }) = &decoded {
                for change in &list.changes {
                    _ = change.transition();
                    _ = change.detailed_transition();
                }
            }
            decoded.name().into()
        }
        Err(error) => format!("{:?}: {:?} {error}", header.frame_type, error.code()),
    }
}

fn has_latest_date(request: &Request) -> bool {
    let Some(Op::Txn(txn)) = request.op.write() else {
        return false;
    };
    txn.actions().any(|action| match action {
        Action::Put { ttl, .. } | Action::Expire { ttl, .. } => *ttl == Ttl::At(COUNT_MAX),
        _ => false,
    })
}

/// Whether a frame of this kind may contain fields or codes of a later version, which this version does not keep, or
/// a date that was clamped.
fn may_have_more(decoded: &Frame) -> bool {
    match decoded {
        Frame::Hello(_) | Frame::Progress(_) => true,
        Frame::Transfer(Transfer::Inquiry { .. } | Transfer::Stored { .. }) => true,
        Frame::Request(request) | Frame::Forward { request, .. } => has_latest_date(request),
        Frame::Reply(reply) | Frame::ForwardReply(reply) => {
            matches!(reply.outcome, Outcome::Done(Served::Nodes(_)) | Outcome::NotDone { .. })
        }
        _ => false,
    }
}

/// Whether these bytes decode to this frame.
fn is_same(decoded: &Frame, bytes: &[u8]) -> bool {
    let mut buffer = BytesMut::from(bytes);
    let next = frame::next_frame(&mut buffer, FRAME_BYTES_MAX);
    next.is_ok_and(|next| next.is_some_and(|(header, body)| frame::decode(header, body).as_ref() == Ok(decoded)))
}

#[test]
fn fuzzed_bodies_of_writes_and_replies_in_parts_are_decoded_or_refused() {
    // After the deadline and the fields of the writer, a REQUEST has the body of its write.
    let skipped = |frame: &Vec<u8>| match FrameType::from_byte(frame[PREFIX_BYTES]) {
        Ok(FrameType::Request) => Some(frame[HEADER_BYTES + 44..].to_vec()),
        Ok(FrameType::Reply) => Some(frame[HEADER_BYTES..].to_vec()),
        _ => None,
    };
    fuzz(&Target::new("parts", frames().iter().filter_map(skipped).collect(), 5_000), |input| {
        let bytes = Bytes::copy_from_slice(input);
        let named = WriteBody { is_program: false, length: 0, crc: 0 };
        let write = named.decode(&bytes);
        // Open and Close are skipped, because they exist only in sessions.
        if let Some(write) = write.as_ref().ok().filter(|write| !matches!(write.write(), Some(Op::Open | Op::Close))) {
            let (body, again) = WriteBody::of(write).expect("it is a write");
            assert_eq!(body.decode(&again).as_ref(), Ok(write));
        }
        let reply = Reply::decode(&bytes).map(drop);
        format!("{:?} {reply:?}", write.map(|write| write.name()))
    });
}

#[test]
fn fuzzed_frames_are_decoded_or_refused() {
    let target = Target { mend: repair_frames, ..Target::new("frame", frames(), 20_000) };
    fuzz(&target, |stream| {
        let whole = receive(&[stream]);
        // The position of the cut depends on the input, so that a replayed case is the same.
        let cut = stream.iter().fold(1, |sum: usize, byte| sum + usize::from(*byte)) % (stream.len() + 1);
        let (first, second) = stream.split_at(cut);
        assert_eq!(receive(&[first, second]), whole, "cut at {cut}");
        let bytes: Vec<&[u8]> = stream.chunks(7).collect();
        assert_eq!(receive(&bytes), whole, "in pieces of seven");
        whole.join(" ")
    });
}

#[test]
fn fuzzed_bodies_are_decoded_or_refused() {
    let seeds =
        frames().into_iter().map(|frame| [&frame[PREFIX_BYTES..=PREFIX_BYTES], &frame[HEADER_BYTES..]].concat());
    fuzz(&Target::new("message", seeds.collect(), 40_000), |input| {
        let Some((byte, body)) = input.split_first() else {
            return String::new();
        };
        let frame_type = FrameType::ALL[usize::from(*byte) % FrameType::ALL.len()];
        let frame_type = FrameType::from_byte(*byte).unwrap_or(frame_type);
        let header = Header { frame_type, more: false, request_id: 7 };
        let mut taken = Vec::new();
        if body.len() <= FRAME_BYTES_MAX - HEADER_BYTES {
            taken = vec![0; HEADER_BYTES];
            taken[..4].copy_from_slice(&((HEADER_BYTES - PREFIX_BYTES + body.len()) as u32).to_be_bytes());
            taken[PREFIX_BYTES] = frame_type.byte();
            taken[HEADER_BYTES - 8..].copy_from_slice(&7_u64.to_be_bytes());
            taken.extend_from_slice(body);
            repair_frames(&mut taken);
        }
        describe_frame(header, Bytes::copy_from_slice(body), &taken)
    });
}

#[test]
fn fuzzed_records_are_decoded_or_refused() {
    // An input is the kind, the length of the head, head and body. If no record has the kind, the rest is an entry.
    let record = |record: &Record| {
        let mut head = Vec::new();
        record.encode_head(&mut head);
        let body = record.body().cloned().unwrap_or_default();
        [&[record.kind().byte(), head.len() as u8], &head[..], &body[..]].concat()
    };
    let mut seeds: Vec<Vec<u8>> = records().iter().map(record).collect();
    seeds.extend(entries().into_iter().map(|entry| [&[0, 0], &entry.body[..]].concat()));
    fuzz(&Target::new("record", seeds, 40_000), |input| {
        let [kind, head_bytes, rest @ ..] = input else {
            return String::new();
        };
        let Ok(kind) = RecordKind::from_byte(*kind) else {
            return describe_entry(rest);
        };
        let (head, body) = rest.split_at(rest.len().min(usize::from(*head_bytes)));
        describe_record(kind, head, body)
    });
}

/// Decodes a record as recovery does: the head describes the body, and both together are the record.
fn describe_record(kind: RecordKind, head: &[u8], body: &[u8]) -> String {
    let body = match record::body_of_head(kind, head) {
        // The reader verifies the checksum; here it counts as valid.
        Ok(stated) => stated.map(|stated| Bytes::copy_from_slice(&body[..body.len().min(stated.length)])),
        Err(error) => return format!("{kind:?}: {error}"),
    };
    match Record::decode(kind, head, body) {
        Ok(record) => {
            let mut again = Vec::new();
            let before = record.clone();
            record.encode_head(&mut again);
            assert!(record.body().is_some() || again == head, "{before:?} says other bytes");
            record.name().into()
        }
        Err(error) => format!("{kind:?}: {error}"),
    }
}

/// A record of every kind.
pub(crate) fn records() -> Vec<Record> {
    let ballot = Ballot { round: 7, node: NodeId(2) };
    let node = NodeId(3);
    let slot = Slot(9);
    let incarnation = Incarnation { generation: 1, token: 0x1111 };
    let mut records = vec![
        Record::Promised(ballot),
        Record::Used(ballot),
        Record::ChosenUpto(slot),
        Record::Founded,
        Record::Lease(500),
        Record::Peer { node, incarnation, start: Start { counter: 5, token: 0x5555 } },
        Record::Roster(vec![RosterEntry { node, incarnation, base: Base::default() }]),
    ];
    for entry in entries() {
        records.push(Record::Learned { slot, entry: entry.clone() });
        records.push(Record::Accepted { slot, ballot, entry });
    }
    records
}

/// The entries of the examples, alone and in frames.
fn entries() -> Vec<Entry> {
    let bodies = examples().into_iter().filter(|(name, _)| name.starts_with("body-"));
    let mut entries: Vec<Entry> = bodies
        .map(|(name, example)| {
            let crc = crc32fast::hash(&example.bytes);
            body::parse(example.bytes.into(), crc).unwrap_or_else(|error| panic!("{name}: {error}"))
        })
        .collect();
    for frame in frames() {
        let mut buffer = BytesMut::from(&frame[..]);
        let Ok(Some((header, content))) = frame::next_frame(&mut buffer, FRAME_BYTES_MAX) else {
            continue;
        };
        if let Ok(Frame::Paxos(Message::Accept { entry, .. })) = frame::decode(header, content) {
            entries.push(entry);
        }
    }
    entries
}

/// Whether `again` equals `bytes`, except where a number above [`COUNT_MAX`] was clamped.
fn is_same_but_clamped(again: &[u8], bytes: &[u8]) -> bool {
    if again.len() != bytes.len() {
        return false;
    }
    let mut clamped = bytes.to_vec();
    for (at, word) in again.windows(8).enumerate() {
        if BigEndian::read_u64(word) == COUNT_MAX && BigEndian::read_u64(&bytes[at..]) > COUNT_MAX {
            clamped[at..at + 8].copy_from_slice(word);
        }
    }
    clamped == again
}

fn describe_entry(bytes: &[u8]) -> String {
    let crc = crc32fast::hash(bytes);
    let entry = match body::parse(Bytes::copy_from_slice(bytes), crc) {
        Ok(entry) => entry,
        Err(error) => return format!("entry: {error}"),
    };
    match body::decode::<Bytes>(&entry) {
        Ok((stamp, EntryContent::Version(version, config))) => {
            let again = body::stamped_version(stamp, 0, version, config.as_deref());
            assert_eq!(body::decode::<Bytes>(&again), Ok((stamp, EntryContent::Version(version, config))));
            "a version".into()
        }
        Ok((stamp, EntryContent::ClusterConfig(next))) => {
            let again = body::cluster_config(stamp.ballot, &next);
            assert_eq!(body::content::<Bytes>(&again), Ok(EntryContent::ClusterConfig(next)));
            "users and settings".into()
        }
        Ok((stamp, EntryContent::Config(next))) => {
            let again = body::config(stamp.ballot, &next);
            assert_eq!(body::content::<Bytes>(&again), Ok(EntryContent::Config(next)));
            "a configuration".into()
        }
        Ok((stamp, EntryContent::Grace(grace))) => {
            assert_eq!(body::content::<Bytes>(&body::grace(stamp.ballot, grace)), Ok(EntryContent::Grace(grace)));
            "a grace".into()
        }
        Ok((stamp, EntryContent::Part(Part { first, last, bytes }))) => {
            let again = body::part(stamp.ballot, &Part { first, last, bytes: &bytes });
            let joined = body::join(bytes.to_vec()).and_then(|batch| body::commands(&batch));
            assert_eq!(body::content::<Bytes>(&again), Ok(EntryContent::Part(Part { first, last, bytes })));
            format!("a part{}", if joined.is_ok() { " with a whole batch" } else { "" })
        }
        Ok((stamp, content @ (EntryContent::Commands { .. } | EntryContent::Authored { .. }))) => {
            let is_batch = entry.kind == EntryKind::Batch;
            let commands = content.commands();
            let mut again = body::Batch::new(stamp, content.unix_ms(), 0);
            for (index, command) in commands.iter().enumerate() {
                again.push(command);
                if let Some(author) = content.authors().get(index) {
                    again.set_author(author);
                }
            }
            assert!(!is_batch || is_same_but_clamped(&again.seal().body, bytes), "{commands:?} say other bytes");
            format!("{:?} of {}", entry.kind, commands.len())
        }
        Err(error) => format!("{:?}: {error}", entry.kind),
    }
}
