//! The client machine with random faults: lost, late and repeated requests, refusals, dead nodes.
//!
//! The log is the real state machine. It applies requests when they arrive, even long after their clients have given
//! up. At the end, every outcome must be true: done means exactly one effect, not done means none, unknown means at
//! most one. After the faults stop, every operation is done.

use super::store;
use crate::machine::{ClientMachine, Effect, Input};
use crate::options::Options;
use crate::outcome::End;
use bytes::Bytes;
use fastrand::Rng;
use std::collections::BTreeMap;
use std::time::Duration;
use synod_engine::kv::testing::ClientLog;
use synod_paxos::time::Time;
use synod_paxos::{LogTime, NodeId};
use synod_proto::kv::{Answer, Op};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, RequestOp, Served};

const NODES: usize = 3;
const FAULTS_END: Time = Time::from_millis(20_000);

enum Event {
    Submit(u64),
    /// An input for the client, if that connection is still open.
    Arrives(usize, u64, Box<Input>),
    /// A request reaches the log. Its reply returns on the connection, unless that is lost.
    Reaches(usize, u64, u64, Box<Request>, bool),
    Cut(usize, u64),
}

struct World {
    rng: Rng,
    client: ClientMachine,
    now: Time,
    events: BTreeMap<(Time, u64), Event>,
    sequence: u64,
    /// Number of the present connection of each endpoint; 0: none.
    lives: [u64; NODES],
    log: ClientLog,
    ends: BTreeMap<u64, End>,
}

fn key(token: u64) -> Bytes {
    Bytes::from(format!("k{token}"))
}

impl World {
    fn new(seed: u64) -> World {
        let addresses = (1..=NODES).map(|node| format!("node{node}")).collect();
        let mut options = Options::new(seed, u128::from(seed) + 1);
        options.attempt_timeout = Duration::from_millis(200);
        World {
            rng: Rng::with_seed(seed ^ 0xdead_beef),
            client: ClientMachine::new(addresses, options),
            now: Time::ZERO,
            events: BTreeMap::new(),
            sequence: 0,
            lives: [0; NODES],
            log: store::state(),
            ends: BTreeMap::new(),
        }
    }

    fn after(&mut self, ms: u64, event: Event) {
        self.sequence += 1;
        let at = self.now + Duration::from_millis(ms);
        self.events.insert((at, self.sequence), event);
    }

    fn faulty(&mut self) -> bool {
        self.now < FAULTS_END && self.rng.u8(0..100) < 30
    }

    fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.client.step(self.now, input, &mut effects);
        for effect in effects {
            self.carry_out(effect);
        }
    }

    fn carry_out(&mut self, effect: Effect) {
        match effect {
            Effect::Connect { endpoint } => {
                self.sequence += 1;
                let life = self.sequence;
                self.lives[endpoint] = life;
                if self.faulty() {
                    let detail = "refused".into();
                    let refused = Input::Refused { endpoint, detail };
                    // Half of these dials are never answered.
                    if self.rng.bool() {
                        self.after(1, Event::Arrives(endpoint, life, Box::new(refused)));
                    }
                } else {
                    self.after(1, Event::Arrives(endpoint, life, Box::new(Input::Connected { endpoint })));
                }
            }
            Effect::Close { endpoint } => self.lives[endpoint] = 0,
            Effect::Send { frame: Frame::Request(request), .. } if request.op == RequestOp::Nodes => {}
            Effect::Send { endpoint, request_id, frame: Frame::Request(request) } => {
                self.on_request(endpoint, request_id, request);
            }
            Effect::Send { endpoint, .. } => {
                let input = Input::Frame {
                    endpoint,
                    request_id: 0,
                    frame: Frame::Hello(store::hello(endpoint as u16 + 1, self.log_time())),
                };
                self.after(1, Event::Arrives(endpoint, self.lives[endpoint], Box::new(input)));
            }
            Effect::Finished { token, end } => {
                assert!(self.ends.insert(token, end).is_none(), "operation {token} ended twice");
            }
            Effect::Closed => {}
        }
    }

    /// Draws the fate of one attempt.
    fn on_request(&mut self, endpoint: usize, request_id: u64, request: Request) {
        let life = self.lives[endpoint];
        let reaches = |replies| Event::Reaches(endpoint, life, request_id, Box::new(request.clone()), replies);
        if !self.faulty() {
            let ms = self.rng.u64(1..20);
            return self.after(ms, reaches(true));
        }
        let late = self.rng.u64(1..8_000);
        match self.rng.u8(0..7) {
            0 => self.after(2, reaches(false)),
            1 => self.after(late, reaches(false)),
            2 => self.after(late, reaches(true)),
            3 => self.after(2, Event::Cut(endpoint, life)),
            4 => {
                self.after(late, reaches(false));
                self.after(2, Event::Cut(endpoint, life));
            }
            5 => {
                // A certain refusal promises that this attempt will never reach the log.
                let codes: Vec<Code> = Code::ALL.into_iter().filter(|code| !code.is_unknown()).collect();
                let codes: Vec<Code> = codes.into_iter().filter(|code| code.is_retryable()).collect();
                let code = codes[self.rng.usize(0..codes.len())];
                let outcome =
                    Outcome::NotDone { code, retry_after_ms: self.rng.u32(0..50), detail: String::new(), cause: None };
                self.reply(endpoint, life, request_id, outcome);
            }
            _ => {
                self.after(late, reaches(false));
                let code = Code::LeaderLost;
                self.reply(endpoint, life, request_id, Outcome::Unknown { code });
            }
        }
    }

    fn reply(&mut self, endpoint: usize, life: u64, request_id: u64, outcome: Outcome) {
        let hinted = self.rng.u16(1..=NODES as u16 + 1);
        let leader = self.rng.bool().then(|| (NodeId(hinted), format!("node{hinted}").into()));
        // A fourth node does not exist.
        let leader = leader.filter(|(node, _)| usize::from(node.0) <= NODES);
        let frame = Frame::Reply(Reply { outcome, leader });
        let input = Input::Frame { endpoint, request_id, frame };
        self.after(1, Event::Arrives(endpoint, life, Box::new(input)));
    }

    fn log_time(&self) -> LogTime {
        LogTime(self.now.0 / 1_000_000)
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Submit(token) => {
                let op = match token % 4 {
                    0 => RequestOp::Get { key: key(token) },
                    _ => RequestOp::Write(Op::Put {
                        key: key(token),
                        value: Bytes::from_static(b"v"),
                        if_absent: false,
                        want_previous: false,
                    }),
                };
                let deadline = self.now + Duration::from_secs(3);
                self.step(Input::Submit { token, op, deadline });
            }
            Event::Arrives(endpoint, life, input) => {
                if self.lives[endpoint] == life {
                    if matches!(*input, Input::Refused { .. }) {
                        self.lives[endpoint] = 0;
                    }
                    self.step(*input);
                }
            }
            Event::Reaches(endpoint, life, request_id, request, replies) => {
                let now = self.log_time();
                let outcome = store::answer(*request, &mut self.log, now);
                if replies {
                    self.reply(endpoint, life, request_id, outcome);
                }
            }
            Event::Cut(endpoint, life) => {
                if self.lives[endpoint] == life {
                    self.lives[endpoint] = 0;
                    let detail = "cut".into();
                    self.step(Input::Lost { endpoint, detail });
                }
            }
        }
    }

    fn run(&mut self, operations: u64) {
        for token in 1..=operations {
            let ms = self.rng.u64(0..25_000);
            self.after(ms, Event::Submit(token));
        }
        loop {
            let event = self.events.keys().next().copied();
            let deadline = self.client.deadline();
            match (event, deadline) {
                (None, None) => return,
                (Some((at, _)), Some(deadline)) if deadline < at => self.on_deadline(deadline),
                (None, Some(deadline)) => self.on_deadline(deadline),
                (Some(first), _) => {
                    self.now = self.now.max(first.0);
                    let event = self.events.remove(&first).expect("it is the first");
                    self.happen(event);
                }
            }
            assert!(self.now < Time::from_millis(120_000), "the client never comes to rest");
        }
    }

    fn on_deadline(&mut self, deadline: Time) {
        self.now = self.now.max(deadline);
        self.step(Input::Deadline);
    }

    /// Checks that every outcome is true.
    fn check(&self, operations: u64, seed: u64) {
        for token in 1..=operations {
            let end = self.ends.get(&token).unwrap_or_else(|| panic!("seed {seed}: {token} has no end"));
            let found = self.log.state.get(&key(token));
            let once = found.as_ref().is_none_or(|found| found.created == found.version);
            assert!(once, "seed {seed}: {token} took effect twice");
            match end {
                End::Done(Served::Done(done)) if matches!(done.answer, Answer::Written { .. }) => {
                    let version = found.map(|found| found.version);
                    assert_eq!(version, Some(done.revision), "seed {seed}: {token} is done");
                }
                End::Done(_) | End::Unknown(_) => {}
                End::NotDone(_) => assert!(found.is_none(), "seed {seed}: {token} is certainly not done: {end}"),
            }
            assert!(token % 4 != 0 || !matches!(end, End::Unknown(_)), "seed {seed}: a read is unknown");
        }
    }
}

#[test]
fn every_operation_keeps_its_word_whatever_happens_to_its_attempts() {
    let mut done = 0;
    let mut not_done = 0;
    let mut unknown = 0;
    for seed in 0..150 {
        let mut world = World::new(seed);
        world.run(120);
        world.check(120, seed);
        for end in world.ends.values() {
            match end {
                End::Done(_) => done += 1,
                End::NotDone(_) => not_done += 1,
                End::Unknown(_) => unknown += 1,
            }
        }
    }
    // There must be enough faults to matter, and few enough that some operations succeed.
    let counts = format!("done={done} not_done={not_done} unknown={unknown}");
    assert!(unknown > 10 && not_done > 2 && done > 150 * 60, "{counts}");
}

#[test]
fn once_the_faults_stop_everything_is_done() {
    for seed in 1_000..1_050 {
        let mut world = World::new(seed);
        world.now = FAULTS_END;
        world.run(100);
        let done = world.ends.values().filter(|end| matches!(end, End::Done(_))).count();
        assert_eq!(done, 100, "seed {seed}");
    }
}
