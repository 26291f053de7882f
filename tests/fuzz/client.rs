//! Arbitrary frames from nodes: the client must end every operation, exactly once and in time.

use super::driver::{Target, fuzz};
use super::wire::{frames, repair_frames};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::time::Duration;
use synod::client::{ClientMachine, Effect, End, Input, Options};
use synod::kv::{Action, Op, Query, Range, Txn};
use synod::time::Time;
use synod::wire::frame::{self, FRAME_BYTES_MAX};
use synod::wire::{Frame, RequestOp};

/// Timeout of each operation.
const DEADLINE: Duration = Duration::from_secs(5);
const OPERATIONS: u64 = 6;

/// One client and three nodes, which send only the frames of one byte stream.
struct Scene {
    client: ClientMachine,
    now: Time,
    /// Endpoints that are being dialled or are connected.
    open: Vec<usize>,
    /// Sent requests: the endpoint and the request id.
    asked: Vec<(usize, u64)>,
    ends: BTreeMap<u64, End>,
    is_closed: bool,
}

impl Scene {
    fn new() -> Scene {
        let addresses = (1..=3).map(|node| format!("node{node}")).collect();
        Scene {
            client: ClientMachine::new(addresses, Options::new(1, 7)),
            now: Time::from_millis(1),
            open: Vec::new(),
            asked: Vec::new(),
            ends: BTreeMap::new(),
            is_closed: false,
        }
    }

    fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.client.step(self.now, input, &mut effects);
        assert!(effects.len() < 100, "{} effects of one input", effects.len());
        for effect in effects {
            match effect {
                Effect::Connect { endpoint } => self.open.push(endpoint),
                Effect::Close { endpoint } => self.open.retain(|open| *open != endpoint),
                Effect::Send { endpoint, request_id, frame } => {
                    assert!(self.open.contains(&endpoint), "a frame for a connection that is closed");
                    if matches!(frame, Frame::Request(_)) {
                        self.asked.push((endpoint, request_id));
                    }
                }
                Effect::Finished { token, end } => {
                    assert!(self.ends.insert(token, end).is_none(), "operation {token} ended twice");
                }
                Effect::Closed => self.is_closed = true,
            }
        }
    }

    /// Advances time to the client's next deadline, unless that is after `until`.
    fn wait(&mut self, until: Time) -> bool {
        let due = self.client.deadline().filter(|due| *due <= until);
        if let Some(due) = due {
            self.now = self.now.max(due);
            self.step(Input::Deadline);
        }
        due.is_some()
    }

    /// Delivers a frame from one of the nodes. Small request ids are replaced by one that was sent.
    fn arrive(&mut self, number: usize, request_id: u64, frame: Frame) {
        let Some(endpoint) = self.open.get(number % self.open.len().max(1)).copied() else {
            return;
        };
        let asked: Vec<u64> =
            self.asked.iter().filter(|(of, _)| *of == endpoint).map(|(_, request_id)| *request_id).collect();
        let fitting = asked.get(request_id as usize % asked.len().max(1)).copied();
        let request_id = if request_id < 1000 { fitting.unwrap_or(request_id) } else { request_id };
        self.step(Input::Frame { endpoint, request_id, frame });
    }
}

fn operation(token: u64) -> RequestOp {
    let key = Bytes::from_static(b"key");
    match token {
        0 => RequestOp::Get { key },
        1 => RequestOp::Status,
        2 => RequestOp::Query(Query::Range(Range::default())),
        3 => RequestOp::Write(Op::Txn(Box::new(Txn::of(Action::Add { key, by: 1 })))),
        _ => RequestOp::Write(Op::Del { key, want_previous: true }),
    }
}

#[test]
fn client_operations_end_with_fuzzed_replies() {
    let frames = frames();
    // The seeds: each example of a node's HELLO, followed by all frames that the protocol document shows.
    let of_type = |byte| frames.iter().filter(move |frame| frame[8] == byte);
    let hellos: Vec<&Vec<u8>> = of_type(1).filter(|hello| hello.len() > 100).collect();
    assert_eq!(hellos.len(), 2, "the HELLOs of a node in the document");
    let mut seeds: Vec<Vec<u8>> = Vec::new();
    for hello in hellos {
        seeds.extend(of_type(0x31).map(|reply| [&hello[..], reply, &hello[..], reply, reply].concat()));
        seeds.push([&hello[..], &frames.concat()].concat());
    }
    let target = Target { mend: repair_frames, ..Target::new("client", seeds, 10_000) };
    fuzz(&target, |stream| {
        let mut scene = Scene::new();
        let deadline = scene.now + DEADLINE;
        for token in 0..OPERATIONS {
            scene.step(Input::Submit { token, op: operation(token), deadline });
        }
        for endpoint in scene.open.clone() {
            scene.step(Input::Connected { endpoint });
        }
        play(&mut scene, stream, deadline);
        while scene.wait(deadline + Duration::from_secs(1)) {}
        assert_eq!(scene.ends.len() as u64, OPERATIONS, "operations that never ended");
        scene.step(Input::Close { deadline: scene.now + DEADLINE });
        while !scene.is_closed && scene.wait(scene.now + DEADLINE * 2) {}
        assert!(scene.is_closed, "the client never closes");
        scene.ends.values().map(|end| format!("{end:?} ")).collect()
    });
}

/// Delivers the frames of the stream, from each node in turn. Connections opened meanwhile succeed.
fn play(scene: &mut Scene, stream: &[u8], deadline: Time) {
    let mut buffer = BytesMut::from(stream);
    for number in 0.. {
        let endpoint = scene.open.get(number % scene.open.len().max(1)).copied();
        match frame::next_frame(&mut buffer, FRAME_BYTES_MAX) {
            Ok(None) => return,
            Ok(Some((header, body))) => match frame::decode(header, body) {
                Ok(frame) => scene.arrive(number, header.request_id, frame),
                Err(error) => {
                    let detail = error.to_string();
                    if let Some(endpoint) = endpoint {
                        scene.step(Input::Garbled { endpoint, detail: detail.clone() });
                    }
                }
            },
            Err(error) => {
                if let Some(endpoint) = endpoint {
                    scene.step(Input::Lost { endpoint, detail: error.to_string() });
                }
                return;
            }
        }
        let before = scene.open.clone();
        if number % 3 == 2 && scene.now < deadline {
            scene.wait(deadline);
        }
        for endpoint in scene.open.clone().into_iter().filter(|open| !before.contains(open)) {
            scene.step(Input::Connected { endpoint });
        }
    }
}
