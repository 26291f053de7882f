//! The values that the hex blocks of `protocol.md` encode, by the names of the blocks.

use super::version_2;
use bytes::Bytes;
use synod::kv::{Answer, Command, Done, Expect, Op, Previous, SessionRef, Versioned, Writer};
use synod::paxos::message::{AcceptedEntry, Heartbeat, HeartbeatAck, Promise, ReadPositionId, RecoverAnswer};
use synod::paxos::{Ballot, Entry, Incarnation, LogTime, Message, NodeId, PeerIdentity, Slot, Start, Voter};
use synod::wire::hello::{self, Base, NodeHello, RedisAddresses};
use synod::wire::message::ErrorCode;
use synod::wire::{
    Code, Frame, Hello, HelloKind, Outcome, Record, Reply, Request, RequestOp, RosterEntry, Secret, Served, Transfer,
    body,
};

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

pub(super) fn ballot(round: u64, node: u16) -> Ballot {
    Ballot { round, node: NodeId(node) }
}

pub(super) fn incarnation(node: u16) -> Incarnation {
    Incarnation { generation: 1, token: 0x1111_1111_1111_1111 * u64::from(node) }
}

const NONCE: u64 = 0x9999_9999_9999_9999;

fn second_incarnation() -> Incarnation {
    Incarnation { generation: 2, token: 0x7777_7777_7777_7777 }
}

pub(super) fn start_of_2() -> Start {
    Start { counter: 5, token: 0x5555_5555_5555_5555 }
}

fn read_index_request() -> ReadPositionId {
    ReadPositionId { start: start_of_2().token, number: 12 }
}

fn voter() -> Voter {
    Voter { incarnation: incarnation(2), generations: (1..=3).map(|node| (NodeId(node), 1)).collect() }
}

pub(super) fn roster() -> Vec<RosterEntry> {
    let entry = |node| RosterEntry { node: NodeId(node), incarnation: incarnation(node), base: Base::default() };
    (1..=3).map(entry).collect()
}

pub(super) const SESSION_ID: u128 = 0x0123_4567_89ab_cdef_fedc_ba98_7654_3210;

fn session(opened: u64) -> SessionRef {
    SessionRef { id: SESSION_ID, opened: Slot(opened) }
}

fn put(if_absent: bool) -> Op {
    Op::Put { key: Bytes::from_static(b"color"), value: Bytes::from_static(b"blue"), if_absent, want_previous: false }
}

fn del() -> Op {
    Op::Del { key: Bytes::from_static(b"color"), want_previous: true }
}

fn cas(expect: Expect, value: &'static str, want_previous: bool) -> Op {
    Op::Cas { key: Bytes::from_static(b"color"), expect, value: Bytes::from_static(value.as_bytes()), want_previous }
}

fn cas_by_value() -> Op {
    cas(Expect::Value(Bytes::from_static(b"blue")), "red", false)
}

fn cas_by_version() -> Op {
    cas(Expect::Version(12), "green", true)
}

fn command(opened: u64, number: u64, low: u64, op: Op) -> Command {
    Command { writer: session(opened).into(), number, low, op }
}

fn batch() -> Entry {
    body::batch(LogTime(60_250), &[command(7, 4, 3, put(false))])
}

fn batch_of_every_op() -> Entry {
    let commands = [
        command(0, 0, 0, Op::Open),
        command(7, 3, 3, put(true)),
        command(7, 4, 3, del()),
        command(7, 5, 3, cas_by_value()),
        command(7, 6, 3, cas_by_version()),
        command(7, 0, 0, Op::Close),
    ];
    body::batch(LogTime(60_250), &commands)
}

pub(super) fn noop() -> Entry {
    body::noop(LogTime(61_000))
}

fn messages() -> Vec<(&'static str, Message)> {
    let promise = Promise {
        ballot: ballot(2, 3),
        attempt: 1,
        first: Slot(8),
        last: Slot(9),
        is_last: true,
        chosen_upto: Slot(7),
        log_time: LogTime(61_000),
        voter: voter(),
        accepted: vec![AcceptedEntry { slot: Slot(9), ballot: ballot(1, 1), chosen: false, entry: noop() }],
    };
    let remembered =
        PeerIdentity { incarnation: incarnation(1), start: Start { counter: 3, token: 0x4444_4444_4444_4444 } };
    let recover_answer = RecoverAnswer {
        nonce: NONCE,
        highest: ballot(4, 1),
        lives: vec![(NodeId(1), remembered)],
        promise: promise.clone(),
    };
    vec![
        ("prepare", Message::Prepare { ballot: ballot(2, 3), attempt: 1, config: 1, from_slot: Slot(8) }),
        ("promise", Message::Promise(promise)),
        (
            "accept",
            Message::Accept { ballot: ballot(1, 1), config: 1, slot: Slot(8), chosen_upto: Slot(7), entry: batch() },
        ),
        ("accepted", Message::Accepted { ballot: ballot(1, 1), first: Slot(8), last: Slot(9), voter: voter() }),
        ("nack", Message::Nack { ballot: ballot(1, 1), promised: ballot(2, 3) }),
        ("prevote", Message::PreVote { attempt: 4, highest: ballot(2, 3) }),
        ("prevote-answer", Message::PreVoteAnswer { attempt: 4, granted: true, highest: ballot(2, 3), voter: voter() }),
        ("heartbeat", Message::Heartbeat(heartbeat())),
        ("heartbeat-ack", Message::HeartbeatAck(heartbeat_ack())),
        ("fetch", Message::Fetch { from: Slot(8), to: Slot(20) }),
        ("chosen", Message::Chosen { first: Slot(8), entries: vec![batch(), noop()], chosen_upto: Slot(20) }),
        ("hand-over", Message::HandOver { ballot: ballot(1, 1) }),
        ("release", Message::Release { ballot: ballot(1, 1) }),
        ("pause", Message::Pause { ms: 2_000 }),
        ("read-position", Message::ReadPosition { ask: read_index_request(), confirmation: None }),
        (
            "read-position-answer",
            Message::ReadPositionAnswer {
                log_time: None,
                ask: read_index_request(),
                ballot: ballot(1, 1),
                chosen_upto: Slot(9),
            },
        ),
        (
            "recover",
            Message::Recover {
                config: 1,
                incarnation: second_incarnation(),
                nonce: NONCE,
                attempt: 1,
                from_slot: Slot(8),
            },
        ),
        ("recover-answer", Message::RecoverAnswer(recover_answer)),
        ("forgotten", Message::Forgotten { incarnation: incarnation(2), ballot: ballot(1, 1), slot: Slot(9) }),
    ]
}

fn heartbeat() -> Heartbeat {
    Heartbeat {
        ballot: ballot(1, 1),
        round: 512,
        chosen_upto: Slot(9),
        confirmed_ms: 52,
        echo_ms: 86_400_000,
        applied: Slot(9),
        digest: 0x0123_4567_89ab_cdef,
        agreed: Slot(7),
        agreed_digest: 0xfedc_ba98_7654_3210,
        log_time: Some(LogTime(14_400_000)),
    }
}

fn heartbeat_ack() -> HeartbeatAck {
    HeartbeatAck {
        unix_ms: None,
        ballot: ballot(1, 1),
        round: 512,
        chosen_upto: Slot(9),
        clock_ms: 86_400_051,
        free_bytes: 10 << 30,
        applied: Slot(9),
        digest: 0x0123_4567_89ab_cdef,
        voter: voter(),
    }
}

fn hello_of(node: NodeHello) -> Frame {
    Frame::Hello(Hello {
        version_min: 8,
        version_max: 9,
        features: hello::FEATURES,
        kind: HelloKind::Node(Box::new(node)),
        cluster_name: "synod".into(),
        cluster_id: hello::cluster_id("synod", &roster()),
    })
}

fn node_hello() -> NodeHello {
    NodeHello {
        config: None,
        receiver: Some(NodeId(1)),
        log_mark: Some(hello::LogMark {
            incarnation: incarnation(1),
            start: Start { counter: 3, token: 0x4444_4444_4444_4444 },
            position: 0x1_0000_1a40,
        }),
        node: NodeId(2),
        incarnation: incarnation(2),
        start: start_of_2(),
        remembered: Some((incarnation(1), Start { counter: 3, token: 0x4444_4444_4444_4444 })),
        founded: true,
        advertise: "127.0.0.1:7002".into(),
        debug: "127.0.0.1:7102".into(),
        listed: (1..=3).map(NodeId).collect(),
        base: Base::default(),
        roster: roster(),
        lease_ms: 0,
        version: 8,
        log_time: LogTime(61_250),
        redis: RedisAddresses { store: "127.0.0.1:7202".into(), sentinel: String::new() },
    }
}

fn handshake() -> Vec<(&'static str, u64, Frame)> {
    let client = Hello { version_min: 8, version_max: 9, features: 0, ..Hello::of_client("synod".into(), 0) };
    let secret = Secret::of_bits(*b"twenty random bytes!");
    vec![
        ("hello-client", 0, Frame::Hello(client.clone())),
        ("hello-secret", 0, Frame::Hello(client.with_secret(Some(secret)))),
        ("hello-node", 0, hello_of(NodeHello { remembered: None, receiver: None, log_mark: None, ..node_hello() })),
        ("hello-peer", 0, hello_of(node_hello())),
    ]
}

fn between_nodes() -> Vec<(&'static str, u64, Frame)> {
    let slot = Slot(40);
    let offer = Transfer::Offer { slot, bytes: 1_400_347, content: 0x4d4d_5f0a_b6d9_bbd6 };
    let ask = Transfer::Ask { slot, offset: 262_144, length: 262_144 };
    let chunk = Transfer::chunk(slot, 0, Bytes::from_static(b"SYNODSNP"));
    let forwarded = Request { deadline_ms: 4900, ..write(4, 3, put(false)) };
    vec![
        ("ping", 0, Frame::Ping { nonce: 7 }),
        ("pong", 0, Frame::Pong { nonce: 7 }),
        (
            "error",
            0,
            Frame::Error { code: ErrorCode::WrongCluster, detail: "this node belongs to cluster \"synod\"".into() },
        ),
        ("roster", 0, Frame::Roster { founded: false, roster: roster() }),
        (
            "forward",
            77,
            Frame::Forward { heartbeat: None, principal: Vec::new(), request: forwarded, users_slot: Slot::ZERO },
        ),
        ("forward-reply", 77, Frame::ForwardReply(done(8, 13, written(Previous::NotAsked)))),
        (
            "progress-tagged",
            0,
            Frame::Progress(synod::wire::Progress {
                applied: Slot(9),
                free_bytes: 10 << 30,
                clock_ms: 61_000,
                quota: synod::wire::QuotaLimit::lowered(1 << 30),
                sync_median_us: 800,
                connected: vec![NodeId(1), NodeId(3)],
                late: vec![NodeId(3)],
                announces_trial: true,
                ..Default::default()
            }),
        ),
        (
            "progress",
            0,
            Frame::Progress(synod::wire::Progress {
                config: None,
                applied: Slot(9),
                free_bytes: 10 << 30,
                clock_ms: 61_000,
                quota: synod::wire::QuotaLimit::configured(1 << 30),
                sync_median_us: 800,
                connected: vec![NodeId(1), NodeId(3)],
                log_mark: Some(hello::LogMark {
                    incarnation: incarnation(2),
                    start: start_of_2(),
                    position: 0x1_0000_1b08,
                }),
                ..Default::default()
            }),
        ),
        ("free-memory", 0, Frame::FreeMemory { bytes: 384 << 20, usage: 64 << 20 }),
        (
            "subscribers",
            0,
            Frame::Subscribers(Box::new(synod::wire::SubscriberReport {
                run: 7,
                stamp: 4096,
                wants_answer: true,
                lease_ms: 10_000,
                version: 1,
                counts: vec![synod::wire::SubscriberCount { kind: 0, name: Bytes::from_static(b"news"), count: 1 }],
                ..Default::default()
            })),
        ),
        ("debug", 12, Frame::Debug { line: Bytes::from_static(b"json slots 9 1"), users_slot: Slot::ZERO }),
        ("debug-reply", 12, Frame::DebugReply { text: Bytes::from_static(b"{\"last\":8,\"slots\":[]}\nOK\n") }),
        ("snapshot-offer", 0, Frame::Transfer(offer)),
        ("snapshot-ask", 0, Frame::Transfer(ask)),
        ("snapshot-chunk", 0, Frame::Transfer(chunk)),
    ]
}

fn write(number: u64, low: u64, op: Op) -> Request {
    let writer = Writer::Client { id: SESSION_ID, valid_until: version_2::VALID_UNTIL };
    Request { deadline_ms: 5000, writer, number, low, op: RequestOp::Write(op) }
}

pub(super) fn read(op: RequestOp) -> Request {
    Request { deadline_ms: 5000, ..Request::without_session(op) }
}

fn requests() -> Vec<(&'static str, u64, Frame)> {
    let key = Bytes::from_static(b"color");
    let stale = RequestOp::GetStale { key: key.clone(), at_least: Slot(8) };
    let requests = vec![
        ("request-del", 3, write(5, 4, del())),
        ("request-cas", 4, write(6, 4, cas_by_value())),
        ("request-cas-version", 5, write(7, 4, cas_by_version())),
        ("request-get", 7, read(RequestOp::Get { key })),
        ("request-get-stale", 8, read(stale)),
        ("request-status", 9, read(RequestOp::Status)),
    ];
    for (name, _, request) in &requests {
        assert_eq!(request.check(), Ok(()), "{name} is an example of what a node takes");
    }
    requests.into_iter().map(|(name, id, request)| (name, id, Frame::Request(request))).collect()
}

pub(super) fn versioned(value: &'static str, created: u64, version: u64) -> Versioned {
    Versioned { value: Bytes::from_static(value.as_bytes()), created, version }
}

fn written(previous: Previous) -> Answer {
    Answer::Written { previous }
}

pub(super) fn from_leader(outcome: Outcome) -> Reply {
    Reply { outcome, leader: Some((NodeId(1), "127.0.0.1:7001".into())) }
}

fn done(slot: u64, revision: u64, answer: Answer) -> Reply {
    from_leader(Outcome::Done(Served::Done(Done { slot: Slot(slot), revision, answer })))
}

fn replies() -> Vec<(&'static str, u64, Frame)> {
    let blue = || versioned("blue", 13, 13);
    let red = || versioned("red", 13, 14);
    let stale = Served::Stale { slot: Slot(10), revision: 14, age_ms: 75, found: Some(red()) };
    let cause = Some(synod::wire::RefusalCause::OverQuota);
    let full = Outcome::NotDone { code: Code::NoSpace, cause, retry_after_ms: 500, detail: "full".into() };
    let busy =
        Outcome::NotDone { code: Code::Busy, retry_after_ms: 40, detail: "2 MB wait already".into(), cause: None };
    let lost = Reply { outcome: Outcome::Unknown { code: Code::LeaderLost }, leader: None };
    let status = Served::Status(r#"{"id":1,"role":"leader"}"#.into());
    let replies = vec![
        ("reply-written", 2, done(8, 13, written(Previous::NotAsked))),
        ("reply-written-previous", 3, done(9, 14, written(Previous::Was(blue())))),
        ("reply-written-absent", 10, done(9, 14, written(Previous::Absent))),
        ("reply-exists", 11, done(10, 14, Answer::Exists { current: blue() })),
        ("reply-not-found", 12, done(10, 14, Answer::NotFound)),
        ("reply-cas-failed", 4, done(10, 14, Answer::CasFailed { current: Some(red()) })),
        ("reply-found", 7, done(10, 14, Answer::Found(red()))),
        ("reply-stale", 8, from_leader(Outcome::Done(stale))),
        ("reply-status", 9, from_leader(Outcome::Done(status))),
        ("reply-not-done", 13, from_leader(busy)),
        ("reply-cause", 15, from_leader(full)),
        ("reply-unknown", 14, lost),
    ];
    let frame = |(name, id, reply)| (name, id, Frame::Reply(reply));
    replies.into_iter().map(frame).collect()
}

/// Every frame of the document, with its request id.
pub(super) fn frames() -> Vec<(&'static str, u64, Frame)> {
    let agreement = messages().into_iter().map(|(name, message)| (name, 0, Frame::Paxos(message)));
    let mut frames: Vec<_> = agreement.collect();
    frames.extend(between_nodes());
    frames.extend(requests());
    frames.extend(replies());
    frames.extend(handshake());
    frames.extend(version_2::frames());
    frames.extend(super::version_3::frames(&frames));
    frames.extend(super::version_9::frames());
    frames
}

pub(super) fn bodies() -> Vec<(&'static str, Entry)> {
    let mut bodies = vec![("body-noop", noop()), ("body-batch", batch()), ("body-all", batch_of_every_op())];
    bodies.extend(version_2::bodies());
    bodies.extend(super::version_3::bodies());
    bodies.extend(super::version_9::bodies());
    bodies
}

pub(super) fn records() -> Vec<(&'static str, Record)> {
    vec![
        ("record-promised", Record::Promised(ballot(2, 3))),
        ("record-used", Record::Used(ballot(2, 3))),
        ("record-accepted", Record::Accepted { slot: Slot(9), ballot: ballot(1, 1), entry: noop() }),
        ("record-learned", Record::Learned { slot: Slot(9), entry: noop() }),
        ("record-chosen-upto", Record::ChosenUpto(Slot(9))),
        ("record-roster", Record::Roster(roster())),
        ("record-founded", Record::Founded),
        ("record-lease", Record::Lease(500)),
        ("record-peer", Record::Peer { node: NodeId(2), incarnation: incarnation(2), start: start_of_2() }),
        ("record-life", Record::Life(second_incarnation())),
        ("record-copied", Record::Copied { slot: Slot(9), ballot: ballot(1, 1), entry: noop() }),
        ("record-recovered", Record::Recovered { config: 1 }),
        (
            "record-checkpoint",
            Record::Checkpoint {
                segment: 3,
                slot: Slot(40),
                promised: ballot(2, 3),
                used: ballot(1, 1),
                chosen_upto: Slot(42),
            },
        ),
        ("record-installed", Record::Installed { slot: Slot(40) }),
    ]
}
