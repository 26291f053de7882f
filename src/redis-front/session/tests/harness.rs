//! A store in memory, and clients whose sessions use it.

use super::super::{Ask, ClientInfo, CommandProcessor, Facts, Node, ProcessorContext, Shared};
use crate::subscribers::Position;
use bytes::BytesMut;
use std::collections::VecDeque;
use synod_engine::kv::testing::{ClientLog, not_done};
use synod_gateway::access::{Access, Identity};
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, Done};
use synod_proto::wire::hello::PROTOCOL_VERSION_MAX;
use synod_proto::wire::{Outcome, RequestOp, Served};
use synod_redis::Executor;

#[derive(Default)]
pub(super) struct TestNode {
    pub(super) access: Access,
    pub(super) other_clients: Vec<ClientInfo>,
    unix_ms: u64,
    position: Position,
    version: u16,
    /// The node has just started. It finds a leader with its first request.
    pub(super) is_starting: bool,
    /// `None`: its buffers are empty.
    pub(super) spare_reply_bytes: Option<usize>,
}

impl Node for TestNode {
    fn unix_us(&self) -> u64 {
        self.unix_ms * 1000
    }

    fn access(&self) -> &Access {
        &self.access
    }

    fn position(&self) -> Position {
        self.position
    }

    fn version(&self) -> u16 {
        self.version
    }

    fn free_large_bytes(&self) -> usize {
        self.spare_reply_bytes()
    }

    fn spare_reply_bytes(&self) -> usize {
        self.spare_reply_bytes.unwrap_or(usize::MAX)
    }

    fn facts(&self) -> Facts {
        Facts { nodes: 3, has_leader: !self.is_starting, has_had_leader: !self.is_starting, ..Facts::default() }
    }

    fn other_connections(&self) -> Vec<ClientInfo> {
        self.other_clients.clone()
    }
}

/// A store, and what comes between it and its clients.
pub(super) struct Store {
    pub(super) log: ClientLog,
    pub(super) shared: Shared,
    /// The shared state of another node, which answers questions.
    pub(super) peer: Shared,
    /// The leader's executor.
    pub(super) executor: Executor,
    pub(super) requests: usize,
    pub(super) writes: usize,
    /// The number of keys in all pages that were read.
    pub(super) paged_keys: usize,
    /// Maximum bytes that a session held while it waited.
    pub(super) held_most: usize,
    /// Outcomes of the next requests, in place of the store's; `None`: the request is served.
    pub(super) plan: VecDeque<Option<Outcome>>,
    /// A command of another client, which runs before the next write.
    pub(super) intruder: Option<&'static str>,
}

impl Store {
    pub(super) fn new() -> Store {
        let mut shared = Shared::default();
        let mut log = ClientLog::new();
        log.upgrade(PROTOCOL_VERSION_MAX);
        Store {
            log,
            executor: shared.executor(None),
            shared,
            peer: Shared::default(),
            requests: 0,
            writes: 0,
            paged_keys: 0,
            held_most: 0,
            plan: VecDeque::new(),
            intruder: None,
        }
    }

    pub(super) fn serve(&mut self, op: RequestOp) -> Outcome {
        self.requests += 1;
        if let Some(Some(failure)) = self.plan.pop_front() {
            return failure;
        }
        if let Err((code, detail)) = op.check() {
            return not_done(code, &detail);
        }
        if matches!(op, RequestOp::Write(_)) {
            self.writes += 1;
            if let Some(line) = self.intruder.take() {
                Client::numbered(99).talk(self, line);
            }
        }
        self.log.run_program(&op, &mut self.executor).unwrap_or_else(|| {
            let request = self.log.numbered(op);
            let outcome = self.log.answer(&request);
            if let Outcome::Done(Served::Done(Done { answer: Answer::Page(page), .. })) = &outcome {
                self.paged_keys += page.entries.len();
            }
            outcome
        })
    }

    /// The answer of a leader that is one entry and this many revisions ahead.
    pub(super) fn forwarded_read(&self, revisions: u64) -> Outcome {
        let slot = self.log.state.applied().next();
        let revision = self.log.state.revision() + revisions;
        let answer = Answer::Page(Box::default());
        Outcome::Done(Served::Done(Done { slot, revision, answer }))
    }

    pub(super) fn sleep(&mut self, ms: u64) {
        self.log.now = LogTime(self.log.now.0 + ms);
        self.log.unix_ms += ms;
        self.log.entry(&[]);
    }

    /// What the gateway does in each turn. The sessions get their notices when their clients next call [`Client::send`].
    pub(super) fn advance(&mut self) {
        self.shared.advance(&self.log.state, || self.log.view());
    }
}

pub(super) struct Client {
    pub(super) session: CommandProcessor,
    pub(super) node: TestNode,
    pub(super) identity: Identity,
    pub(super) now: Time,
    pub(super) unsent_bytes: usize,
    pub(super) is_memory_full: bool,
    pub(super) input: BytesMut,
    pub(super) out: Vec<u8>,
}

impl Client {
    pub(super) fn new() -> Client {
        Client::numbered(1)
    }

    pub(super) fn numbered(id: u64) -> Client {
        Client {
            session: CommandProcessor::new(id, "127.0.0.1:9".into(), Time::ZERO),
            node: TestNode::default(),
            identity: Identity::Nobody,
            now: Time::ZERO,
            unsent_bytes: 0,
            is_memory_full: false,
            input: BytesMut::new(),
            out: Vec::new(),
        }
    }

    /// Runs one step of the session.
    pub(super) fn step<T>(
        &mut self,
        store: &mut Store,
        step: impl FnOnce(&mut CommandProcessor, &mut BytesMut, &mut ProcessorContext<'_>) -> T,
    ) -> T {
        self.node.unix_ms = store.log.unix_ms;
        self.node.version = store.log.state.version();
        if !self.node.is_starting {
            self.node.position = Position::of(&store.log.state);
        }
        store.shared.key_counts = *store.log.state.key_counts();
        let mut context = ProcessorContext {
            now: self.now,
            node: &self.node,
            identity: &mut self.identity,
            shared: &mut store.shared,
            unsent_bytes: self.unsent_bytes,
            is_memory_full: self.is_memory_full,
            out: &mut self.out,
        };
        step(&mut self.session, &mut self.input, &mut context)
    }

    /// Gives the session what it has asked for, until it asks no more.
    pub(super) fn serve(&mut self, store: &mut Store, mut ask: Option<Ask>) {
        while let Some(asked) = ask.take() {
            assert!(self.session.is_waiting());
            store.held_most = store.held_most.max(self.session.held_bytes());
            match asked {
                Ask::Cluster { op, timeout } => {
                    assert_eq!(timeout, store.shared.timeout() + op.transfer_time(), "no time passes during a request");
                    let outcome = store.serve(op);
                    self.node.is_starting = false;
                    ask = self.step(store, |session, _, context| session.on_outcome(outcome, context));
                }
                Ask::Peers(question) => {
                    let answers = [store.peer.answer(&question), "ERR an earlier build".into()];
                    self.step(store, |session, _, context| session.on_answers(Some(&answers), context));
                }
            }
        }
    }

    /// Sends these bytes at once. Returns all output since the last call.
    pub(super) fn send(&mut self, store: &mut Store, bytes: &[u8]) -> Vec<u8> {
        self.input.extend_from_slice(bytes);
        loop {
            store.advance();
            let ask = self.step(store, |session, input, context| {
                let is_over = |session: &CommandProcessor| session.timeout().is_some_and(|at| at <= context.now);
                let ask = if is_over(session) { session.on_timeout(context) } else { None };
                ask.or_else(|| session.on_notice(context)).or_else(|| session.receive(input, context))
            });
            if ask.is_none() && (!self.session.is_waiting() || self.session.is_parked()) {
                break;
            }
            self.serve(store, ask);
        }
        self.session.on_pause();
        std::mem::take(&mut self.out)
    }

    /// Sends lines at once, and returns the replies in one line.
    pub(super) fn talk(&mut self, store: &mut Store, lines: &str) -> String {
        let out = self.send(store, (lines.replace(" | ", "\n") + "\n").as_bytes());
        let words: Vec<&str> = std::str::from_utf8(&out).unwrap().split_ascii_whitespace().collect();
        words.join(" ")
    }

    /// What has arrived without a request.
    pub(super) fn listen(&mut self, store: &mut Store) -> String {
        self.talk(store, "")
    }
}
