//! The client as a pure state machine: one client of a cluster. Inputs in, effects out.
//!
//! The caller passes each event to [`ClientMachine::step`], with the time, and carries out the effects in order and at
//! once. At [`ClientMachine::deadline`] it passes [`Input::Deadline`]. After [`Effect::Close`] of an endpoint, it must
//! not pass any event of that connection.
//!
//! Each write has a *name* ([`WriteId`]), by which the cluster recognizes a retry: the client's id, a number, and the log
//! time until which it may run. Each write request also carries the *low mark*: the cluster may drop its cached replies
//! to writes with lower numbers.
//!
//! Invariants:
//! * `operation-keeps-name`: A write keeps the name of its first attempt, unless the cluster said that it has not run and
//!   never will.
//! * `operation-ends-once`: An operation ends exactly once. It ends as "not done" only if every attempt was answered or
//!   never sent (`operation`).
//! * `low-mark-below-open-operations`: The low mark of a request is never above the number of an open operation.
//! * `write-stays-in-cluster`: A write whose outcome is in doubt is never sent to another cluster.
//! * `watch-stays-in-cluster`: A watch never resumes in another cluster, whose revisions name other changes.
//!
//! `sending`: attempts, and what must be true before one. `replies`: what follows from the answers.
//! `cluster`: staying with one cluster. `members`: the member list.
//! `transfers`: long requests and replies. `watches`: what only watches need. `within_node`: the client inside a node.
//!
//! Not here: sockets and clocks (`pool`), the choice of an endpoint (`links`), the names of writes (`writes`), and what
//! operations wait for (`operations`).

mod cluster;
mod members;
mod replies;
mod sending;
mod transfers;
mod watches;
mod within_node;

pub use crate::io::{Effect, Input};
#[doc(hidden)]
pub use within_node::FirstAttempt;

use crate::backoff::{RetryBudget, full_jitter};
use crate::discovery::Discovery;
use crate::links::{Links, Trouble};
use crate::operation::Operation;
use crate::operations::Operations;
use crate::options::{OPERATIONS_MAX, Options};
use crate::outcome::{Cause, End, Failure};
use crate::write_id::WriteId;
use crate::writes::Writes;
use std::time::Duration;
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::Op;
use synod_proto::versions::Capability;
use synod_proto::wire::{Code, Frame, Hello, RequestOp, version_8};
use watches::end_watch;

/// Low bits of a request id, which count the attempts of one operation.
const TRY_BITS: u32 = 8;

/// One client of a cluster.
#[derive(Debug)]
pub struct ClientMachine {
    options: Options,
    links: Links,
    discovery: Discovery,
    budget: RetryBudget,
    /// Watches have a budget of their own, so that those of many locks cannot delay a renewal.
    watch_budget: RetryBudget,
    writes: Writes,
    /// Operations by serial. A request id consists of the serial and, in its low bits, the number of the attempt.
    operations: Operations,
    closing: Option<Time>,
    closed: bool,
    /// Whether a write that exceeds the memory quota or the disks is retried, in case that keys are deleted meanwhile.
    pub(crate) waits_for_quota: bool,
    /// Whether the timeout of an operation counts from the last progress of its request or reply.
    pub(crate) waits_for_transfers: bool,
}

impl ClientMachine {
    /// A client of the cluster whose nodes answer at `endpoints`. At least one is needed.
    pub fn new(endpoints: Vec<String>, options: Options) -> ClientMachine {
        ClientMachine {
            links: Links::new(endpoints, options.seed),
            discovery: Discovery::default(),
            budget: RetryBudget::new(options.retry_burst, options.retry_rate),
            watch_budget: RetryBudget::new(options.retry_burst, options.retry_rate),
            writes: Writes::new(options.session_id),
            operations: Operations::default(),
            closing: None,
            closed: false,
            waits_for_quota: true,
            waits_for_transfers: false,
            options,
        }
    }

    /// The id of the write that the operation `token` left with an unknown outcome, to pass to [`Input::Settle`].
    /// `None` if it cannot be settled, or is too old: only the most recent ids are kept.
    pub fn unknown_write(&self, token: u64) -> Option<WriteId> {
        self.writes.unknown(token)
    }

    /// The address of an endpoint in an effect.
    pub fn address(&self, endpoint: usize) -> &str {
        &self.links.get(endpoint).address
    }

    #[cfg(test)]
    pub(super) fn endpoints(&self) -> usize {
        self.links.places()
    }

    /// Gives each handshake the time that TLS may take.
    pub(super) fn allow_for_tls(&mut self) {
        self.links.allow_for_tls();
    }

    /// The name of the cluster in the options; empty matches any.
    pub(super) fn cluster_name(&self) -> &str {
        &self.options.cluster_name
    }

    /// The version of the protocol in force, as far as the client knows.
    pub fn protocol_version(&self) -> u16 {
        self.links.version_in_force()
    }

    /// The nodes that the client has met, with the addresses of their debug ports (empty if off).
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &str)> {
        let met = self.links.all().filter_map(|endpoint| endpoint.node.as_ref());
        met.map(|(node, debug)| (*node, debug.as_str()))
    }

    /// Number of operations that have not ended.
    pub fn open_operations(&self) -> usize {
        self.operations.len()
    }

    /// When [`Input::Deadline`] must be passed to the machine. `None`: only another input can change anything.
    pub fn deadline(&self) -> Option<Time> {
        let unreachable = match (self.options.give_up_unreachable, self.links.unreachable_since()) {
            (Some(grace), Some(since)) if !self.operations.is_empty() => Some(since + grace),
            _ => None,
        };
        let closing = if self.closed { None } else { self.closing };
        let links = self.links.deadline(!self.operations.is_empty());
        [self.operations.wake(), links, unreachable, closing, self.members_due()].into_iter().flatten().min()
    }

    /// Handles one input and appends the effects. Never blocks or fails. The same seed and inputs give the same
    /// effects.
    pub fn step(&mut self, now: Time, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Submit { token, op, deadline } => match self.refusal(&op) {
                None => self.begin(Operation::new(token, op, now, deadline)),
                Some(failure) => refuse(token, failure, effects),
            },
            Input::Settle { token, write, deadline } => match self.refusal_now(self.operations.calls()) {
                None => {
                    self.writes.on_settle(write);
                    self.begin(Operation::settle(token, write, now, deadline));
                }
                Some(failure) => refuse(token, failure, effects),
            },
            Input::Unwatch { token } => self.unwatch(token, effects),
            Input::Connected { endpoint } => self.links.connected(endpoint, &self.options, effects),
            Input::Refused { endpoint, detail } | Input::Lost { endpoint, detail } => {
                self.on_down(now, endpoint, Trouble::passing(detail));
            }
            Input::Garbled { endpoint, detail } => {
                self.drop_link(now, endpoint, Trouble::lasting(detail), effects);
            }
            Input::Frame { endpoint, request_id, frame } => self.on_frame(now, endpoint, request_id, frame, effects),
            Input::Deadline => self.on_deadline(now, effects),
            Input::Close { deadline } => self.closing = Some(deadline),
        }

        self.proceed(now, effects);
    }

    /// Begins an operation of the caller.
    fn begin(&mut self, mut operation: Operation) {
        if self.operations.is_empty() {
            self.links.forget_unreachable();
        }
        if self.waits_for_transfers {
            operation.allow_for_upload();
        }
        self.operations.push(operation);
    }

    /// Why an operation is refused without an attempt.
    fn refusal(&self, op: &RequestOp) -> Option<Failure> {
        let open = match op {
            RequestOp::Watch { .. } => self.operations.watches(),
            _ => self.operations.calls(),
        };
        if let Some(failure) = self.refusal_now(open) {
            return Some(failure);
        }

        let reason = match op {
            RequestOp::Write(Op::Open | Op::Close) => "the protocol has no sessions",
            RequestOp::Write(Op::Settle | Op::Release) => "the client assigns write ids itself",
            RequestOp::Unwatch { .. } => "watches are ended by the client itself",
            _ => {
                let (code, words) = op.check().err()?;
                return Some(Failure::new(Cause::Code(code), words));
            }
        };
        Some(Failure::new(Cause::Code(Code::BadRequest), reason))
    }

    /// Why the client currently refuses a new operation: it is closing, or too many of that kind are `open`.
    fn refusal_now(&self, open: usize) -> Option<Failure> {
        if self.closing.is_some() {
            return Some(Failure::new(Cause::Closed, ""));
        }
        let is_full = open >= OPERATIONS_MAX;
        is_full.then(|| Failure::new(Cause::TooManyOperations, ""))
    }

    /// Dispatches a frame from a node. A frame that no client expects closes the connection.
    fn on_frame(&mut self, now: Time, endpoint: usize, request_id: u64, frame: Frame, effects: &mut Vec<Effect>) {
        if !self.links.is_open(endpoint) {
            return; // an earlier effect has closed this connection
        }

        let frame = match frame {
            Frame::Reply(reply) if Discovery::is_reply(request_id) && self.links.is_up(endpoint) => {
                return self.on_members(endpoint, reply.outcome);
            }
            other => other,
        };

        self.links.heard(endpoint, now);
        match frame {
            Frame::Hello(hello) => self.on_hello(now, endpoint, &hello, effects),
            Frame::Error { code, detail } => {
                let trouble = self.links.said(endpoint, code, &detail);
                self.drop_link(now, endpoint, trouble, effects);
            }
            Frame::Reply(mut reply) if self.links.is_up(endpoint) => {
                if !Capability::TaggedFields.is_in(self.links.version_of(endpoint)) {
                    version_8::read_outcome(&mut reply.outcome);
                }
                self.on_reply(now, endpoint, request_id, reply, effects);
            }
            Frame::Ping { nonce } => effects.push(Effect::Send { endpoint, request_id, frame: Frame::Pong { nonce } }),
            Frame::Pong { .. } => {}
            Frame::Reply(_)
            | Frame::Request(_)
            | Frame::Paxos(_)
            | Frame::Roster { .. }
            | Frame::Progress(_)
            | Frame::FreeMemory { .. }
            | Frame::Subscribers(_)
            | Frame::Transfer(_)
            | Frame::Forward { .. }
            | Frame::ForwardReply(_)
            | Frame::Debug { .. }
            | Frame::DebugReply { .. } => {
                let detail = format!("unexpected {} from the node", frame.name());
                self.drop_link(now, endpoint, Trouble::lasting(detail), effects);
            }
        }
    }

    /// Handles a node's HELLO. Operations are sent only at the end of the next [`ClientMachine::step`].
    pub(crate) fn on_hello(&mut self, now: Time, endpoint: usize, hello: &Hello, effects: &mut Vec<Effect>) {
        match self.links.greeted(endpoint, hello, now) {
            Ok(()) => self.ask_for_members(now, endpoint, effects),
            Err(trouble) => self.drop_link(now, endpoint, trouble, effects),
        }
    }

    /// Schedules the next attempt after a backoff. The deadline of the operation may come first.
    fn retry(&mut self, now: Time, serial: u64, at_least: Duration) {
        let Some(operation) = self.operations.get_mut(serial) else {
            return;
        };
        operation.unserved_since.get_or_insert(now);
        let base = self.options.backoff_base;
        let max = self.options.backoff_max;
        let jitter = full_jitter(self.links.rng(), base, max, operation.slow_tries().saturating_sub(1));
        let budget = if operation.is_watch() { &mut self.watch_budget } else { &mut self.budget };
        let until = now + jitter.max(at_least) + budget.spend(now);
        self.operations.back_off(serial, until);
    }

    /// Closes an open connection.
    fn drop_link(&mut self, now: Time, endpoint: usize, trouble: Trouble, effects: &mut Vec<Effect>) {
        effects.push(Effect::Close { endpoint });
        self.on_down(now, endpoint, trouble);
    }

    /// Handles the end of a connection: its attempts are lost and will be repeated elsewhere.
    fn on_down(&mut self, now: Time, endpoint: usize, trouble: Trouble) {
        if !self.links.is_open(endpoint) {
            return;
        }
        let detail = format!("{}: {}", self.links.get(endpoint).address, trouble.detail);
        self.links.down(endpoint, trouble, now, &self.options);

        let is_in_flight_there =
            |operation: &Operation| operation.attempt().is_some_and(|attempt| attempt.endpoint == endpoint);
        for serial in self.operations.find(is_in_flight_there) {
            if let Some(operation) = self.operations.get_mut(serial) {
                operation.lose_attempt(Failure::new(Cause::ConnectionLost, detail.clone()));
                self.retry(now, serial, Duration::ZERO);
            }
        }
    }

    /// Handles every timer that is due: of dials, keepalives, operations and their attempts, and of closing.
    fn on_deadline(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.links.pass_over_slow(now);
        for endpoint in self.links.overdue(now) {
            self.links.note_overdue(endpoint, &self.options);
            self.drop_link(now, endpoint, Trouble::passing("the connection attempt timed out"), effects);
        }

        self.check_keepalives(now, effects);

        if self.operations.wake().is_some_and(|wake| wake <= now) {
            self.postpone_deadlines();
            for serial in self.operations.late(now) {
                self.time_out(now, serial, effects);
            }
            self.time_out_attempts(now, effects);
            self.operations.end_backoffs(now);
            self.operations.set_wake();
        }

        if self.closing.is_some_and(|deadline| deadline <= now) {
            self.give_up_all(effects);
        }
    }

    /// Ends attempts that have waited too long without progress. If the endpoint has sent nothing since, its connection is
    /// closed.
    fn time_out_attempts(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for (serial, attempt) in self.operations.timed_out(now) {
            let progressed = self.progress_of(serial);
            let Some(operation) = self.operations.get_mut(serial) else {
                continue;
            };
            if operation.attempt() != Some(&attempt) {
                // An earlier iteration closed this attempt's connection, which already ended the attempt.
                continue;
            }

            if progressed.is_some_and(|at| operation.extend_attempt(now, at, self.options.attempt_timeout)) {
                continue;
            }

            let waited = now.since(progressed.unwrap_or(attempt.sent));
            let is_moving = progressed.is_some() && waited < self.options.attempt_timeout;
            let failure = if is_moving {
                Failure::still_transferring()
            } else {
                Failure::new(Cause::Deadline, format!("no answer for {} ms", waited.as_millis()))
            };

            let heard = self.links.get(attempt.endpoint).heard;
            let is_silent = match progressed {
                Some(progressed) => !is_moving && heard <= progressed,
                // For a watch, `sent` is the time of its last reply, so an equal time also means silence.
                None => heard < attempt.sent || (operation.is_watch() && heard == attempt.sent),
            };
            if is_silent && waited >= self.options.attempt_timeout {
                self.drop_link(now, attempt.endpoint, Trouble::passing(failure.detail), effects);
                continue;
            }

            // The connection stays open, and only this attempt is lost.
            operation.lose_attempt(failure);
            self.links.answered(attempt.endpoint);
            if operation.is_watch() {
                effects.push(end_watch(&attempt));
            }
            if is_silent || operation.is_watch() {
                self.links.cannot_serve(attempt.endpoint);
            }
            self.retry(now, serial, Duration::ZERO);
        }
    }

    /// Ends an operation whose time is over, and says so if the link was too slow for it.
    fn time_out(&mut self, now: Time, serial: u64, effects: &mut Vec<Effect>) {
        let reason = if self.is_moving(now, serial) {
            Failure::still_transferring()
        } else {
            self.reason()
        };
        self.give_up_because(serial, reason, effects);
    }

    /// Ends all operations, as their deadlines would.
    pub(crate) fn time_out_all(&mut self, now: Time, effects: &mut Vec<Effect>) {
        for serial in self.operations.serials() {
            self.time_out(now, serial, effects);
        }
    }

    /// Ends an operation without an answer. Its attempts determine the outcome.
    fn give_up(&mut self, serial: u64, effects: &mut Vec<Effect>) {
        self.give_up_because(serial, self.reason(), effects);
    }

    /// `otherwise`: the failure to report if the operation has none of its own.
    fn give_up_because(&mut self, serial: u64, otherwise: Failure, effects: &mut Vec<Effect>) {
        let Some(operation) = self.operations.get(serial) else {
            return;
        };

        if operation.is_watch()
            && let Some(attempt) = operation.attempt()
        {
            effects.push(end_watch(attempt));
        }

        let end = operation.give_up(otherwise);
        self.finish(serial, end, effects);
    }

    /// The failure to report for an operation that is given up without a failure of its own. It comes from the
    /// connections, or the deadline.
    fn reason(&self) -> Failure {
        match self.links.trouble() {
            Some(trouble) if trouble.lasting => Failure::new(Cause::Protocol, trouble.detail),
            Some(trouble) if !trouble.detail.is_empty() => Failure::new(Cause::NoEndpoint, trouble.detail),
            Some(_) | None => Operation::out_of_time(),
        }
    }

    /// Ends all operations without another attempt.
    #[doc(hidden)]
    pub fn give_up_all(&mut self, effects: &mut Vec<Effect>) {
        for serial in self.operations.serials() {
            self.give_up(serial, effects);
        }
    }

    /// Removes an operation and reports its outcome.
    fn finish(&mut self, serial: u64, end: End, effects: &mut Vec<Effect>) {
        let Some(operation) = self.operations.remove(serial) else {
            return;
        };
        if let Some(attempt) = operation.attempt() {
            self.links.answered(attempt.endpoint);
        }

        // For an unknown outcome, `writes` remembers the write's name under the caller's token, so that the caller can
        // settle it later.
        let token = operation.token;
        if let Some(name) = &operation.name {
            self.writes.end(name, matches!(end, End::Unknown(_)).then_some(token));
        }

        effects.push(Effect::Finished { token, end });
    }

    /// Continues after any input: connects an endpoint, and sends operations.
    fn proceed(&mut self, now: Time, effects: &mut Vec<Effect>) {
        self.end_replaced_watches(now, effects);
        self.give_up_unreachable(now, effects);
        self.refresh_members(now, effects);
        self.send_ready(now, effects);

        if self.closing.is_some() && !self.closed && self.operations.is_empty() {
            self.links.close(effects);
            self.closed = true;
            effects.push(Effect::Closed);
        }

        if !self.operations.is_empty() {
            self.links.ensure(now, &self.options, effects);
            // The chosen endpoint may be connected already. Then no later event would send these operations.
            self.send_ready(now, effects);
        }

        self.links.tidy(now, effects);
    }

    fn give_up_unreachable(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let grace_over = self
            .options
            .give_up_unreachable
            .zip(self.links.unreachable_since())
            .is_some_and(|(grace, since)| now >= since + grace);
        if !self.operations.is_empty() && (grace_over || self.links.trouble().is_some_and(|trouble| trouble.lasting)) {
            self.give_up_all(effects);
        }
    }
}

fn refuse(token: u64, failure: Failure, effects: &mut Vec<Effect>) {
    let end = End::NotDone(failure);
    effects.push(Effect::Finished { token, end });
}
