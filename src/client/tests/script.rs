//! A client machine, and its effects as text.
//!
//! Endpoints are `a`, `b`, `c` with nodes 1, 2, 3. `a< put!1 low=1` is a write to `a` with its number and low mark;
//! `7: done` is the end of operation 7.

use crate::machine::{ClientMachine, Effect, Input};
use crate::options::Options;
use crate::outcome::End;
use bytes::Bytes;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Incarnation, NodeId, Slot};
use synod_proto::kv::{Answer, Done, Op, Previous};
use synod_proto::wire::hello::{NodeHello, PROTOCOL_VERSION_MAX, PROTOCOL_VERSION_MIN};
use synod_proto::wire::{Code, Frame, Hello, HelloKind, Outcome, Reply, RequestOp, Served};

pub(super) const CLUSTER: u64 = 0xc1;
pub(super) const DEADLINE_MS: u64 = 5_000;
/// The log clock of every node in its HELLO.
pub(super) const LOG_TIME: u64 = 70_000;

/// A client, its clock, and its effects since the last call of [`Script::did`].
pub(super) struct Script {
    pub(super) client: ClientMachine,
    pub(super) now: Time,
    pub(super) trace: Vec<String>,
    /// The last request to each endpoint, with its id.
    pub(super) requests: Vec<(usize, u64, synod_proto::wire::Request)>,
    pub(super) ends: Vec<(u64, End)>,
    /// Whether the trace has the requests for the member list, and the id of the last one.
    pub(super) shows_nodes: bool,
    pub(super) nodes_id: u64,
}

impl Script {
    pub(super) fn new(endpoints: &[&str]) -> Script {
        Script::with(endpoints, |_| {})
    }

    pub(super) fn with(endpoints: &[&str], change: impl FnOnce(&mut Options)) -> Script {
        // This seed begins with the first endpoint, which makes scripts easier to read.
        let seed = (0..).find(|seed| fastrand::Rng::with_seed(*seed).usize(0..endpoints.len()) == 0);
        let mut options = Options::new(seed.expect("one in three"), 0x5e55);
        change(&mut options);
        Script {
            client: ClientMachine::new(endpoints.iter().map(|name| name.to_string()).collect(), options),
            now: Time::from_millis(1_000),
            trace: Vec::new(),
            requests: Vec::new(),
            ends: Vec::new(),
            shows_nodes: false,
            nodes_id: 0,
        }
    }

    pub(super) fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.client.step(self.now, input, &mut effects);
        for effect in effects {
            self.note(effect);
        }
    }

    pub(super) fn note(&mut self, effect: Effect) {
        let line = match effect {
            Effect::Connect { endpoint } => format!("connect {}", self.client.address(endpoint)),
            Effect::Close { endpoint } => format!("close {}", self.client.address(endpoint)),
            Effect::Closed => "closed".into(),
            Effect::Finished { token, end } => {
                let cause = end.failure().map_or("", |failure| failure.cause.name());
                let line = format!("{token}: {} {cause}", end.class()).trim_end().to_string();
                self.ends.push((token, end));
                line
            }
            Effect::Send { endpoint, request_id, frame } => {
                let address = self.client.address(endpoint).to_string();
                match frame {
                    Frame::Request(request) if request.op == RequestOp::Nodes => {
                        self.nodes_id = request_id;
                        return self.trace.extend(self.shows_nodes.then(|| format!("{address}< nodes")));
                    }
                    Frame::Request(request) => {
                        let text = match &request.op {
                            RequestOp::Get { .. } => "get".into(),
                            RequestOp::GetStale { .. } => "get-stale".into(),
                            RequestOp::Status => "status".into(),
                            RequestOp::Write(op) => {
                                format!("{}!{} low={}", op.name(), request.number, request.low)
                            }
                            other => other.name().into(),
                        };
                        self.requests.push((endpoint, request_id, request));
                        format!("{address}< {text}")
                    }
                    frame => format!("{address}< {}", frame.name()),
                }
            }
        };
        self.trace.push(line);
    }

    /// The effects since the last call.
    pub(super) fn did(&mut self) -> String {
        std::mem::take(&mut self.trace).join("; ")
    }

    /// Lets time pass from deadline to deadline.
    pub(super) fn wait(&mut self, ms: u64) {
        let end = self.now + Duration::from_millis(ms);
        let mut rounds = 0;
        while let Some(deadline) = self.client.deadline().filter(|deadline| *deadline <= end) {
            self.now = self.now.max(deadline);
            self.step(Input::Deadline);
            rounds += 1;
            assert!(rounds < 10_000, "the machine asks for the same moment again and again");
        }
        self.now = end;
    }

    /// Lets time pass while the node of `name` answers every PING. Those are left out of the trace.
    pub(super) fn wait_with_pongs(&mut self, name: &str, ms: u64) {
        let ping = format!("{name}< PING");
        for _ in 0..ms {
            self.wait(1);
            if self.trace.last() == Some(&ping) {
                self.trace.pop();
                self.frame(name, 0, Frame::Pong { nonce: 0 });
            }
        }
    }

    /// Lets time pass until there is an effect, for at most a second.
    pub(super) fn wait_until_it_acts(&mut self) {
        for _ in 0..1_000 {
            if !self.trace.is_empty() {
                return;
            }
            self.wait(1);
        }
    }

    pub(super) fn endpoint(&self, name: &str) -> usize {
        (0..self.client.endpoints())
            .find(|endpoint| self.client.address(*endpoint) == name)
            .unwrap_or_else(|| panic!("no endpoint {name}"))
    }

    pub(super) fn submit(&mut self, token: u64, op: RequestOp) {
        let deadline = self.now + Duration::from_millis(DEADLINE_MS);
        self.step(Input::Submit { token, op, deadline });
    }

    pub(super) fn put(&mut self, token: u64) {
        self.submit(token, put());
    }

    pub(super) fn connected(&mut self, name: &str) {
        let endpoint = self.endpoint(name);
        self.step(Input::Connected { endpoint });
    }

    pub(super) fn refused(&mut self, name: &str) {
        let endpoint = self.endpoint(name);
        let detail = "refused".into();
        self.step(Input::Refused { endpoint, detail });
    }

    pub(super) fn lost(&mut self, name: &str) {
        let endpoint = self.endpoint(name);
        let detail = "reset".into();
        self.step(Input::Lost { endpoint, detail });
    }

    pub(super) fn frame(&mut self, name: &str, request_id: u64, frame: Frame) {
        let endpoint = self.endpoint(name);
        self.step(Input::Frame { endpoint, request_id, frame });
    }

    pub(super) fn hello(&mut self, name: &str, node: u16) {
        self.frame(name, 0, Frame::Hello(node_hello(node)));
    }

    /// The dial and the handshake succeed.
    pub(super) fn up(&mut self, name: &str, node: u16) {
        self.connected(name);
        self.hello(name, node);
    }

    /// Answers the last request to this endpoint.
    pub(super) fn answer(&mut self, name: &str, outcome: Outcome) {
        self.answer_with_hint(name, outcome, None);
    }

    pub(super) fn answer_with_hint(&mut self, name: &str, outcome: Outcome, leader: Option<(u16, &str)>) {
        let endpoint = self.endpoint(name);
        let sent = self.requests.iter().rev().find(|(to, ..)| *to == endpoint);
        let request_id = sent.expect("a request was sent there").1;
        let leader = leader.map(|(node, address)| (NodeId(node), address.into()));
        self.frame(name, request_id, Frame::Reply(Reply { outcome, leader }));
    }

    /// A client that is connected to `a`, and has written once.
    pub(super) fn after_a_write() -> Script {
        let mut script = Script::new(&["a", "b", "c"]);
        script.put(1);
        script.up("a", 1);
        script.answer("a", written(8));
        assert!(script.did().ends_with("1: done"));
        script
    }
}

pub(super) fn put() -> RequestOp {
    RequestOp::Write(Op::Put {
        key: Bytes::from_static(b"k"),
        value: Bytes::from_static(b"v"),
        if_absent: false,
        want_previous: false,
    })
}

pub(super) fn get() -> RequestOp {
    RequestOp::Get { key: Bytes::from_static(b"k") }
}

pub(super) fn node_hello(node: u16) -> Hello {
    hello_of(node, CLUSTER)
}

pub(super) fn hello_of(node: u16, cluster_id: u64) -> Hello {
    Hello {
        version_min: PROTOCOL_VERSION_MIN,
        version_max: PROTOCOL_VERSION_MAX,
        features: 0,
        kind: HelloKind::Node(Box::new(NodeHello {
            founded: true,
            version: PROTOCOL_VERSION_MAX,
            log_time: synod_paxos::LogTime(LOG_TIME),
            ..NodeHello::new(NodeId(node), Incarnation::default(), "")
        })),
        cluster_name: "synod".into(),
        cluster_id,
    }
}

pub(super) fn done(slot: u64, answer: Answer) -> Outcome {
    Outcome::Done(Served::Done(Done { slot: Slot(slot), revision: slot, answer }))
}

pub(super) fn written(slot: u64) -> Outcome {
    let previous = Previous::NotAsked;
    done(slot, Answer::Written { previous })
}

pub(super) fn not_done(code: Code) -> Outcome {
    Outcome::NotDone { code, retry_after_ms: 0, detail: String::new(), cause: None }
}
