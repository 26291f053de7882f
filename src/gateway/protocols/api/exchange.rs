//! One call at a time, from its first operation to its response. An HTTP connection has one exchange, and a channel has one
//! for each open call.
//!
//! The operations of a call run through the exchange's local client, which later calls use again: each new one that writes
//! takes a client record in the cluster.

use super::call::{Call, CallStep, Facts};
use super::idempotency::{self, Idempotency};
use super::outlet::Outlet;
use super::response::{ApiError, Response};
use super::stream::Stream;
use crate::audit;
use crate::budget::Pressure;
use crate::client::State;
use crate::context::{Context, Cost};
use crate::host::Node;
use crate::kept_replies::Occasion;
use crate::limits::{CLIENT_OUTPUT_LOW_BYTES, SMALL_ANSWER_BYTES};
use crate::local_client::{ClusterView, LocalClient, LocalStep, Task};
use crate::reply_size::expected_bytes;
use bytes::Bytes;
use std::time::Duration;
use synod_client::ClusterId;
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, KeyChange, Query, Range, RangeContent};
use synod_proto::wire::{Code, Outcome, Reply, Request, RequestOp, Served};

/// An exchange chooses this many low bits of its request ids, and its owner the others.
pub(super) const ID_BITS: u32 = 16;
/// The id of the request that ends a watch. Its reply is ignored. The attempts of operations have the ids below it.
const UNWATCH_ID: u64 = (1 << ID_BITS) - 3;
/// The id of the watch for a call that waits. It differs from [`WATCH_ID`], so that its late replies cannot reach the
/// watch of a later request.
const WAIT_ID: u64 = UNWATCH_ID + 1;
/// The id of a stream's watch.
const WATCH_ID: u64 = UNWATCH_ID + 2;

#[derive(Debug)]
pub(super) struct Exchange {
    local_client: LocalClient,
    phase: Phase,
    outlet: Outlet,
    /// The high bits of the ids of the current call's requests.
    id_base: u64,
    /// The id of the last attempt, without those bits, and the id under which the local client knows it.
    attempt: (u64, u64),
    /// The end of a wait, or of the wait for the first reply to a watch.
    until: Time,
    /// How long the current request has waited to be read.
    waited: Duration,
    /// Memory that each attempt of the current operation reserves for its reply.
    reply_bytes: usize,
    /// Whether the current operation reads a page, whose size is not known.
    reads_page: bool,
    /// Whether a stream may read its initial values now.
    may_scan: bool,
    /// Whether the stream has ended with an error that another node may not have.
    is_unserved: bool,
}

#[derive(Debug)]
enum Phase {
    Idle,
    /// An operation of a call is under way.
    Running(Running),
    /// A call waits for a change of some keys.
    Waiting(Running),
    Watching(Stream),
    /// The call was cancelled, and its last operation has yet to end.
    Abandoned,
}

#[derive(Debug)]
struct Running {
    call: Box<dyn Call>,
    /// The name of the call's first write, until that has ended.
    name: Option<Idempotency>,
    is_write: bool,
}

/// A complete request.
pub(super) struct Beginning {
    pub(super) call: Box<dyn Call>,
    pub(super) body: Bytes,
    pub(super) name: Option<Idempotency>,
    pub(super) cluster: ClusterView,
    pub(super) outlet: Outlet,
    /// A multiple of 2 to the power of [`ID_BITS`], which tells the call's requests from those of other open calls.
    pub(super) id_base: u64,
}

/// What an exchange is doing, as far as a channel must know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) is_working: bool,
    pub(super) reads_page: bool,
    /// It is a stream that has yet to read initial values.
    pub(super) needs_scan: bool,
    /// It waits for a lock, and renews the client's lease meanwhile.
    pub(super) keeps_place: bool,
    pub(super) deadline: Option<Time>,
}

impl Exchange {
    pub(super) fn new(outlet: Outlet) -> Exchange {
        Exchange {
            local_client: LocalClient::default(),
            phase: Phase::Idle,
            outlet,
            id_base: 0,
            attempt: (0, 0),
            until: Time::ZERO,
            waited: Duration::ZERO,
            reply_bytes: 0,
            reads_page: false,
            may_scan: true,
            is_unserved: false,
        }
    }

    /// Whether the last call has ended, so that another may begin.
    pub(super) fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub(super) fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running(_))
    }

    pub(super) fn is_waiting(&self) -> bool {
        matches!(self.phase, Phase::Waiting(_))
    }

    pub(super) fn is_watching(&self) -> bool {
        matches!(self.phase, Phase::Watching(_))
    }

    pub(super) fn is_unserved(&self) -> bool {
        self.is_unserved
    }

    pub(super) fn activity(&self) -> Activity {
        let is_working = self.local_client.is_busy();
        Activity {
            is_working,
            reads_page: is_working && self.reads_page,
            needs_scan: matches!(&self.phase, Phase::Watching(stream) if stream.is_scanning()),
            keeps_place: matches!(&self.phase, Phase::Waiting(running) if running.call.keeps_place()),
            deadline: self.deadline(),
        }
    }

    /// Begins a call. The exchange must be idle.
    pub(super) fn begin(&mut self, context: &mut Context<'_>, node: &Node<'_>, beginning: Beginning) {
        let Beginning { mut call, body, name, cluster, outlet, id_base } = beginning;
        self.outlet = outlet;
        self.id_base = id_base;
        self.waited = context.client.waited(context.service_time());
        self.may_scan = !outlet.is_channel();
        self.is_unserved = false;

        let facts = &mut Facts { version: cluster.version, name, cluster, machine: node.machine, context };
        let progress = call.begin(body, facts);
        // The call may have dropped the name, as a request for a lock does. It must not run in place of a settle.
        if facts.name.is_none() && name.and_then(Idempotency::settled).is_some() {
            return self
                .respond(context, ApiError::bad_request("this call is safe to repeat, and cannot be settled").into());
        }
        let name = facts.name;

        self.local_client.set_cluster(cluster);
        let state = node.machine.state();
        self.reply_bytes = match &progress {
            Ok(CallStep::Ask(op)) => expected_bytes(op, Some(state)),
            _ => 0,
        };
        // A channel has many gets open, so it must know what they will take.
        if outlet.is_channel()
            && let Ok(CallStep::Ask(
                RequestOp::Query(Query::Keys(keys)) | RequestOp::QueryStale { query: Query::Keys(keys), .. },
            )) = &progress
        {
            self.reply_bytes += keys.iter().map(|key| state.value_bytes(key)).sum::<usize>();
        }

        self.advance(context, Running { call, name, is_write: false }, progress);
    }

    pub(super) fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        let (attempt_id, local_id) = self.attempt;
        if request != self.id_base + attempt_id {
            return;
        }

        let is_final = match (&self.phase, &reply.outcome) {
            (Phase::Running(running), Outcome::NotDone { code, cause, detail, .. }) => {
                running.name.is_some_and(|name| name.refusal(*code, *cause, detail).is_some())
            }
            (Phase::Abandoned, _) => true,
            _ => false,
        };
        let next = match self.local_client.on_reply(context.clocks(), local_id, reply) {
            LocalStep::Wait if is_final => self.local_client.accept_refusal(),
            next => next,
        };
        self.follow(context, next);
    }

    /// A reply of this size did not fit into memory, so the next attempt reserves that much.
    pub(super) fn on_reply_dropped(&mut self, bytes: usize) {
        self.reply_bytes = bytes;
    }

    pub(super) fn on_changes(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        match (&self.phase, request.wrapping_sub(self.id_base), reply.outcome) {
            (Phase::Watching(_), WATCH_ID, outcome) => self.feed_stream(context, outcome),
            (Phase::Waiting(running), WAIT_ID, Outcome::Done(Served::Changes(report))) => {
                if let Some(change) = report.changes.iter().find(|change| running.call.is_woken_by(change)) {
                    self.wake(context, Ok(Some(change)));
                }
            }
            (Phase::Waiting(_), WAIT_ID, Outcome::NotDone { code, detail, .. }) => {
                self.wake(context, Err(ApiError::of_code(code, detail)));
            }
            (Phase::Waiting(_), WAIT_ID, _) => self.wake(context, Ok(None)), // the history was compacted
            _ => {}
        }
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match &self.phase {
            Phase::Idle => None,
            Phase::Waiting(_) => Some(self.until),
            Phase::Running(_) | Phase::Abandoned => self.local_client.deadline(),
            Phase::Watching(stream) if stream.is_scanning() => self.local_client.deadline(),
            // The first reply waits for the output of the channel's other watches, however long that takes.
            Phase::Watching(_) if self.outlet.is_channel() => None,
            Phase::Watching(stream) => (!stream.has_begun()).then_some(self.until),
        }
    }

    pub(super) fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>, cluster: Option<ClusterId>) {
        // The request may have waited for this node to get its cluster.
        if let Outlet::Http { delivery, .. } = &mut self.outlet {
            delivery.cluster = cluster;
        }

        if self.local_client.is_busy() {
            self.local_client.set_cluster(ClusterView::of(node.machine, context.now));
            let next = self.local_client.on_deadline(context.clocks());
            self.follow(context, next);
        } else if self.is_waiting() {
            self.wake(context, Ok(None));
        } else {
            self.end_stream(context, ApiError::of_code(Code::Busy, String::new()));
        }
    }

    /// Ends the call without a response. An attempt that the machine has keeps the exchange busy until it is answered.
    pub(super) fn cancel(&mut self, context: &mut Context<'_>) {
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Waiting(_) => self.unwatch(context, WAIT_ID),
            Phase::Watching(stream) if !stream.is_scanning() => self.unwatch(context, WATCH_ID),
            Phase::Idle | Phase::Running(_) | Phase::Watching(_) | Phase::Abandoned => {}
        }

        if self.local_client.is_busy() {
            self.phase = Phase::Abandoned;
            let next = self.local_client.accept_refusal();
            self.follow(context, next);
        }
    }

    /// Ends a wait or a stream with this error.
    pub(super) fn fail(&mut self, context: &mut Context<'_>, error: ApiError) {
        self.cancel(context);
        self.respond(context, error.into());
    }

    pub(super) fn close(&mut self, context: &mut Context<'_>) {
        context.release(self.local_client.release(Occasion::ShortConnectionCloses));
    }

    /// Does what a call asks for.
    fn advance(&mut self, context: &mut Context<'_>, mut running: Running, progress: Result<CallStep, ApiError>) {
        match progress {
            Ok(CallStep::Ask(op)) => {
                running.is_write = op.has_effect();
                let limit = running.name.map_or(Duration::MAX, |_| idempotency::TIMEOUT_MAX);
                let settled = running.name.and_then(Idempotency::settled).filter(|_| running.is_write);
                self.phase = Phase::Running(running);

                if let Some(write) = settled {
                    let timeout = context.shared.config.request_timeout;
                    return self.start(context, Task::Settle(write), timeout);
                }
                audit::deletion(context, &op);
                self.run(context, op, limit);
            }
            Ok(CallStep::AwaitChange { range, after, until }) => {
                self.phase = Phase::Waiting(running);
                self.until = until;
                self.waited = Duration::ZERO;
                let watch = RequestOp::Watch { range: Range { content: RangeContent::Keys, ..range }, after };
                context.admit(self.id_base + WAIT_ID, Request::without_session(watch), Cost::SMALL);
            }
            Ok(CallStep::Watch { range, after }) => {
                if let Outlet::Http { delivery, .. } = &mut self.outlet {
                    delivery.is_last = true;
                }
                self.phase = Phase::Watching(Stream::new(range, after));
                self.until = context.now + context.shared.config.request_timeout;
                self.continue_stream(context);
            }
            // JSON escaping may have made the response larger than the memory that was reserved. Only a read is refused
            // for that, because a write must get its answer.
            Ok(CallStep::Respond(response))
                if !running.is_write
                    && response.body_bytes() > SMALL_ANSWER_BYTES
                    && context.shared.budget.pressure() == Pressure::Full =>
            {
                self.respond(context, ApiError::of_code(Code::Busy, String::new()).into());
            }
            Ok(CallStep::Respond(response)) => self.respond(context, response),
            Ok(CallStep::Item(numbers, value)) => self.answer(context, &numbers, value),
            Ok(CallStep::Revision(revision)) => self.answer(context, &[revision], Bytes::new()),
            Err(error) => self.respond(context, error.into()),
        }
    }

    /// Begins an operation, which ends within `limit` and within `--request-timeout`.
    fn run(&mut self, context: &mut Context<'_>, op: RequestOp, limit: Duration) {
        let mut timeout = context.shared.config.request_timeout.min(limit);
        // On a channel, the name of a write has its time limit.
        if !self.outlet.is_channel() {
            match context.time_left(&op, timeout, &mut self.waited) {
                Ok(left) => timeout = left,
                Err(refusal) => return self.on_outcome(context, refusal),
            }
        }
        self.start(context, Task::Request(op), timeout);
    }

    fn start(&mut self, context: &mut Context<'_>, task: Task, timeout: Duration) {
        self.reads_page = match &task {
            Task::Request(RequestOp::Query(query) | RequestOp::QueryStale { query, .. }) => is_page(query),
            Task::Request(_) | Task::Settle(_) => false,
        };

        let next = self.local_client.begin(context.clocks(), task, timeout, || context.shared.random_id());
        if matches!(&self.phase, Phase::Running(running) if running.name.is_some()) {
            self.local_client.mark_as_named(context.now + idempotency::PAUSED_TIMEOUT_MAX);
        }
        self.follow(context, next);
    }

    /// Does what the local client asks for.
    fn follow(&mut self, context: &mut Context<'_>, next: LocalStep) {
        match (next, &self.phase) {
            (LocalStep::Ask(id, mut request), Phase::Running(running)) => {
                if let Some(name) = running.name
                    && running.is_write
                {
                    name.apply(&mut request);
                    if self.outlet.is_channel() {
                        self.local_client.keep_reply();
                    }
                }
                self.admit(context, id, request);
            }
            (LocalStep::Ask(id, request), Phase::Watching(_) | Phase::Abandoned) => self.admit(context, id, request),
            (LocalStep::End(outcome), Phase::Running(_)) => {
                context.release(self.local_client.release(Occasion::Answered));
                self.on_outcome(context, outcome);
            }
            (LocalStep::End(outcome), Phase::Watching(_)) => {
                self.feed_stream(context, outcome);
                self.continue_stream(context);
            }
            (LocalStep::End(_), Phase::Abandoned) => self.phase = Phase::Idle,
            _ => {}
        }
    }

    fn admit(&mut self, context: &mut Context<'_>, local_id: u64, request: Request) {
        let attempt_id = self.attempt.0 % (UNWATCH_ID - 1) + 1;
        self.attempt = (attempt_id, local_id);
        let id = self.id_base + attempt_id;

        // The key browser refreshes its lists every few seconds. In a trace, those reads would displace the requests of users.
        let is_refresh = matches!(self.outlet, Outlet::Http { is_on_debug_port: true, .. })
            && (!request.op.has_effect() || request.op.read_only_txn().is_some());
        context.admit(id, request, Cost::reserving(self.reply_bytes));
        if is_refresh {
            let id = context.request_id(id);
            context.shared.monitor.event_log.recorder.omit(id);
        }
    }

    fn on_outcome(&mut self, context: &mut Context<'_>, outcome: Outcome) {
        let Phase::Running(mut running) = std::mem::replace(&mut self.phase, Phase::Idle) else {
            return;
        };

        let progress = match outcome {
            Outcome::Done(Served::Done(done)) if matches!(done.answer, Answer::Never) => Err(ApiError::never_ran()),
            Outcome::Done(served) => running.call.on_served(served, context.now),
            Outcome::NotDone { code, cause, detail, .. } => {
                match running.name.and_then(|name| name.refusal(code, cause, &detail)) {
                    Some(error) => Err(error),
                    None => running.call.on_refused(code, detail),
                }
            }
            Outcome::Unknown { code } => running.call.on_unknown(code),
        };
        if running.is_write {
            running.name = None;
        }
        self.resume(context, running, progress);
    }

    /// Ends the wait of a call: by a change, by its time, or because its watch has ended.
    fn wake(&mut self, context: &mut Context<'_>, change: Result<Option<&KeyChange>, ApiError>) {
        let Phase::Waiting(mut running) = std::mem::replace(&mut self.phase, Phase::Idle) else {
            return;
        };
        self.unwatch(context, WAIT_ID);
        let progress = change.and_then(|change| running.call.on_wake(change, context.now));
        self.resume(context, running, progress);
    }

    fn unwatch(&self, context: &mut Context<'_>, id: u64) {
        let op = RequestOp::Unwatch { request_id: self.id_base + id };
        context.admit(self.id_base + UNWATCH_ID, Request::without_session(op), Cost::SMALL);
    }

    fn resume(&mut self, context: &mut Context<'_>, running: Running, progress: Result<CallStep, ApiError>) {
        if let Ok(CallStep::Ask(op)) = &progress {
            self.reply_bytes = expected_bytes(op, None);
        }
        self.advance(context, running, progress);
    }

    fn feed_stream(&mut self, context: &mut Context<'_>, outcome: Outcome) {
        if let Phase::Watching(stream) = &mut self.phase
            && let Err(error) = stream.on_reply(context, &self.outlet, outcome)
        {
            self.end_stream(context, error);
        }
    }

    fn end_stream(&mut self, context: &mut Context<'_>, error: ApiError) {
        match (&self.phase, self.outlet) {
            (Phase::Watching(stream), Outlet::Http { delivery, .. }) => stream.close(context, delivery, error),
            (Phase::Watching(_), Outlet::Channel(_)) => {
                self.is_unserved = error.is_unavailable();
                self.fail(context, error);
            }
            _ => {}
        }
    }

    /// Reads the stream's next values, or else begins its watch.
    fn continue_stream(&mut self, context: &mut Context<'_>) {
        match &self.phase {
            Phase::Watching(stream) if !stream.is_scanning() && context.client.state == State::Open => {
                context.admit(self.id_base + WATCH_ID, Request::without_session(stream.watch()), Cost::SMALL);
            }
            _ => self.read_values(context),
        }
    }

    /// Tells the client that its watch has begun, although it must wait for its turn to read the initial values.
    pub(super) fn defer_scan(&mut self, context: &mut Context<'_>) {
        if let Phase::Watching(stream) = &mut self.phase {
            stream.report_values(context, &self.outlet, Default::default());
        }
    }

    /// Lets a stream of a channel read its initial values.
    pub(super) fn allow_scan(&mut self, context: &mut Context<'_>) {
        self.may_scan = true;
        self.read_values(context);
    }

    /// A page is read only when the client has taken the last one, so a stream holds about one page.
    pub(super) fn read_values(&mut self, context: &mut Context<'_>) {
        if let Phase::Watching(stream) = &self.phase
            && self.may_scan
            && context.client.state == State::Open
            && !self.local_client.is_busy()
            && (!stream.has_begun() || context.client.unsent_bytes() <= CLIENT_OUTPUT_LOW_BYTES)
            && let Some(op) = stream.next_read()
        {
            self.reply_bytes = expected_bytes(&op, None);
            self.run(context, op, Duration::MAX);
        }
    }

    fn respond(&mut self, context: &mut Context<'_>, response: Response) {
        self.outlet.respond(context, response);
    }

    fn answer(&mut self, context: &mut Context<'_>, numbers: &[u64], value: Bytes) {
        match &self.outlet {
            Outlet::Channel(caller) => caller.answer(context, numbers, value),
            Outlet::Http { .. } => self.respond(context, ApiError::unexpected().into()),
        }
    }
}

/// Whether the answer to a query may have many keys.
fn is_page(query: &Query) -> bool {
    match query {
        Query::Keys(_) | Query::RevisionAt(_) => false,
        Query::Range(range) => range.content != RangeContent::Count,
        Query::At { query, .. } => is_page(query),
        Query::Changes { .. } | Query::Leases(_) => true,
    }
}
