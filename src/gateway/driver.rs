//! One step of one session, with the rules that are the same for every protocol: pauses, deadlines, memory accounting,
//! and the end of a connection.

use crate::access::Right;
use crate::budget::{Held, Pressure};
use crate::client::{Client, Limits, State};
use crate::context::Context;
use crate::host::{Action, Node};
use crate::in_flight::RequestEffect;
use crate::limits::{READ_BUDGET_BYTES, SLOW_READER_CHECK_EVERY, USER_TIMEOUT};
use crate::monitor::drops::DropReason;
use crate::port::Port;
use crate::reply_size::answer_bytes;
use crate::session::{ProtocolSession, Step};
use crate::stalls::forget_stalls;
use crate::traffic;
use bytes::Bytes;
use std::time::Duration;
use synod_engine::machine::{Input, Machine, busy_for};
use synod_paxos::time::{Time, earliest};
use synod_proto::kv::{Answer, Done};
use synod_proto::wire::body::BODY_BYTES_MAX;
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Code, Outcome, Reply, Served};

/// The longest time that output waits for further replies.
const DEFERRED_WRITE_MAX: Duration = Duration::from_millis(5);

/// A session with its context.
pub(crate) struct Driver<'a> {
    pub(crate) session: &'a mut Box<dyn ProtocolSession>,
    pub(crate) context: Context<'a>,
}

impl Driver<'_> {
    /// Takes requests from the input until no complete one is left. Returns `false` if the client is paused. It is then
    /// served again when the pause ends (`no-readiness-is-lost`).
    pub(crate) fn process(&mut self, node: &Node<'_>) -> bool {
        let mut taken = 0;
        while self.context.client.state == State::Open && !self.session.has_quit() {
            // The pressure depends on the counted memory. The previous step has counted it for the first request, and
            // the end of this step counts it again, so it needs counting here only between requests.
            if taken > 0 && !self.session.must_pause(self.context.client, Pressure::Low) {
                self.count_memory();
            }

            let Context { client, shared, now, .. } = &mut self.context;
            let pressure = shared.budget.pressure();
            client.is_paused = self.session.must_pause(client, pressure);
            if client.is_paused {
                if pressure == Pressure::Full {
                    shared.budget.stall(client.id);
                    client.buffers.suspend(*now);
                }
                return false;
            }

            // A client that has used up its share of this turn is read again later, so that others are served too.
            if taken >= client.limits.requests_per_turn {
                client.is_paused = true;
                shared.actions.push(Action::Read(client.id));
                return false;
            }

            taken += 1;
            let step = self.session.on_input(&mut self.context, node);
            self.deliver_local_answers(Some(node.machine));
            match step {
                Step::Taken => {}
                Step::NeedsInput if self.context.client.state == State::Open => return true,
                Step::NeedsInput => {}
                Step::Refuse(code, detail) => self.refuse(code, &detail),
                Step::Become(port, session) => {
                    *self.session = session;
                    self.enter(Some(port));
                }
            }
        }

        self.context.client.is_paused = false;
        self.context.client.buffers.discard_input();
        true
    }

    /// Applies the session's limits, and counts the connection towards the limit of `port` instead of its last one.
    pub(crate) fn enter(&mut self, port: Option<Port>) {
        let Context { client, shared, .. } = &mut self.context;
        client.limits = self.session.limits();
        if let Some(left) = std::mem::replace(&mut client.port, port) {
            shared.connections_mut(left).remove(&client.id);
        }
        if let Some(port) = port {
            shared.connections_mut(port).insert(client.id);
        }
    }

    /// Passes the reply to a request to the session, and counts it. If there is no memory for the reply and the request
    /// has changed nothing, the client gets `Busy` instead.
    pub(crate) fn reply(&mut self, request: u64, mut reply: Reply) {
        let id = self.context.request_id(request);
        let now = self.context.now;

        // Some denials come only with the reply. The others were logged on arrival, and were never in flight.
        let open = self.context.client.in_flight.remove(request);
        if let Some(open) = &open {
            if open.effect == RequestEffect::ListsLeaseKeys {
                self.context.authorize_lease_keys(&mut reply.outcome);
            }
            if let Outcome::NotDone { code: Code::Forbidden, detail, .. } = &reply.outcome {
                self.context.log_denial(detail);
            }
        }
        let Context { client, shared, .. } = &mut self.context;

        // `client.requests` counts reads, writes and denied requests. A Redis session counts its commands itself.
        let mut is_counted = matches!(reply.outcome, Outcome::NotDone { code: Code::Forbidden, .. });
        if let Some(open) = open {
            is_counted |= open.arrival.kind.is_some();
            // `write-that-ran-is-answered`: only a request that has changed nothing can still be refused.
            let bytes = answer_bytes(&reply);
            let budget = &shared.budget;
            let fits = budget.has_room_for_answer(bytes.saturating_sub(open.answer_bytes));
            if !fits && (open.effect != RequestEffect::Writes || has_large_value(&reply)) {
                reply.outcome = busy_for(Duration::ZERO);
                shared.budget.refused_at = Some(now);
                self.session.on_reply_dropped(bytes);
            } else {
                client.note_reply(bytes, budget);
            }

            shared.monitor.metrics.answered(open.arrival, now);
            if matches!(reply.outcome, Outcome::NotDone { code: Code::Busy, .. }) && open.arrival.kind.is_some() {
                shared.monitor.metrics.reads_writes_busy += 1;
            }
        }

        client.requests += u64::from(is_counted && client.port != Some(Port::Redis));
        shared.monitor.reply(now, id, &reply);
        self.session.on_reply(&mut self.context, request, reply);
    }

    #[inline]
    fn deliver_local_answers(&mut self, machine: Option<&Machine>) {
        if !self.context.answered.is_empty() {
            self.deliver_each(machine);
        }
    }

    /// Passes the answers that the gateway has given itself, such as refusals, to the session. With a `machine`, they
    /// name the leader, except to a client that was denied.
    #[cold]
    fn deliver_each(&mut self, machine: Option<&Machine>) {
        while !self.context.answered.is_empty() {
            let answer = self.context.answered.remove(0);
            let is_denied = matches!(answer.outcome, Outcome::NotDone { code: Code::Forbidden | Code::NoQuorum, .. });
            let leader = match machine {
                Some(machine) if !is_denied => machine.consensus().leader_hint(),
                _ => None,
            };
            // A node without a cluster cannot know the users either, but what it waits for is the better advice.
            let outcome = match (&answer.outcome, machine) {
                (Outcome::NotDone { code: Code::NoQuorum, .. }, Some(machine)) if !machine.identity().is_founded() => {
                    machine.check_own_state().err().unwrap_or(answer.outcome)
                }
                _ => answer.outcome,
            };
            let reply = Reply { outcome, leader };

            if answer.is_watch {
                let id = self.context.request_id(answer.request);
                let now = self.context.now;
                self.context.shared.monitor.reply(now, id, &reply);
                self.session.on_changes(&mut self.context, answer.request, reply);
            } else {
                self.reply(answer.request, reply);
            }
        }
    }

    /// Counts and logs what the client did wrong, tells it why, and ends its session.
    pub(crate) fn refuse(&mut self, code: ErrorCode, detail: &str) {
        let Context { client, shared, now, .. } = &mut self.context;
        if client.state == State::Open {
            shared.monitor.connection_error(&client.address(), code, detail, *now);
            self.context.finish(self.session.refusal(code, detail));
        }
    }

    /// Ends a pause whose reason is gone.
    pub(crate) fn resume(&mut self) {
        self.deliver_local_answers(None);
        if !self.context.client.is_paused {
            return;
        }

        // The pause goes on if the session still needs it. `Pressure::Full` is left out of the question on purpose: a
        // client that is paused only by the memory limit must be served once more, because `process` then adds it to
        // the clients that wait for memory.
        if self.session.must_pause(self.context.client, Pressure::High) {
            self.count_memory();
            let is_crowded = self.context.shared.budget.pressure() != Pressure::Low;
            if is_crowded || self.session.must_pause(self.context.client, Pressure::Low) {
                return;
            }
        }

        let Context { client, shared, now, .. } = &mut self.context;
        // Most clients send their next request only after the reply. Serving them in between would cost a turn.
        if client.is_silent() && !client.has_input_ended && self.session.on_idle() {
            client.buffers.end_read(*now, 0);
            client.is_paused = false;
        } else {
            // The next request has waited for the client's own earlier ones, so its time begins now.
            if !client.has_deadlines() {
                client.unread_since = client.unread_since.map(|_| shared.service_clock.read(*now));
            }
            shared.actions.push(Action::Read(client.id));
        }
    }

    /// Some output was written.
    pub(crate) fn on_written(&mut self) {
        self.session.on_written(&mut self.context);
        self.resume();
        let client = &self.context.client;
        if self.is_over() || (matches!(client.state, State::Lingering(_)) && client.buffers.is_flushed()) {
            self.context.shared.actions.push(Action::ShutWrite(client.id));
        }
    }

    /// Whether the client has ended the connection, and all replies are written.
    fn is_over(&self) -> bool {
        let client = &*self.context.client;
        let is_done = (client.has_input_ended && !client.is_paused) || self.session.has_quit();
        is_done && client.buffers.is_flushed() && !self.session.is_waiting(client)
    }

    /// The deadlines of the connection: that of its session, of authentication, of unread output, and of an unfinished
    /// request.
    #[inline(always)]
    fn deadlines(&self) -> [Option<Time>; 4] {
        let client = &self.context.client;
        if let State::Lingering(until) = client.state {
            // Only HTTP connections keep their port here. Their last response can be large, and gets as much time as any other.
            let output = if client.port.is_some() { self.output_deadline() } else { None };
            return [output.or(Some(until)), None, None, None];
        }

        let request = client.buffers.frame_deadline();
        let is_request_timed = request.is_some() && !client.is_paused && self.is_request_timed();
        let request = if is_request_timed { request } else { None };
        [self.session.deadline(), client.authenticate_by, self.output_deadline(), request]
    }

    /// When the socket must have accepted more output. The node sees a client read only when its TCP window opens, which
    /// can take a slow reader minutes. So the deadline keeps moving unless others need the memory.
    #[inline(always)]
    fn output_deadline(&self) -> Option<Time> {
        let Context { client, shared, now, .. } = &self.context;
        let deadline = client.buffers.output_deadline()? + self.session.reader_patience()?;
        Some(if shared.budget.is_short(*now) {
            deadline
        } else {
            deadline.max(*now + SLOW_READER_CHECK_EVERY)
        })
    }

    /// A client may pause in a short line or between two words of a Redis command, unless others need its memory.
    #[cold]
    fn is_request_timed(&self) -> bool {
        let Context { client, shared, .. } = &self.context;
        client.buffers.input.len() > client.limits.typed_bytes
            || (self.is_receiving() && (shared.budget.is_nearly_full() || shared.budget.waits_for(client.id)))
    }

    /// Whether the session waits for the rest of a request.
    fn is_receiving(&self) -> bool {
        let client = &self.context.client;
        client.buffers.held_bytes() > 0 && !client.is_paused && !self.session.holds_request()
    }

    /// Handles the first of the connection's deadlines that has passed, when its timer fires.
    pub(crate) fn on_timer(&mut self, node: &Node<'_>) {
        let Context { client, shared, .. } = &mut self.context;
        shared.timers.disarm(client.id, &mut client.timer);

        let now = self.context.now;
        // The deadlines are, in order, those of the session, of authentication, of unread output and of an unfinished
        // request.
        match self.deadlines().map(|deadline| deadline.is_some_and(|at| at <= now)) {
            [true, ..] => {
                self.session.on_deadline(&mut self.context, node);
                self.resume();
            }
            [_, true, ..] => self.check_authentication(),
            [_, _, true, _] => {
                let detail = "did not read its replies";
                self.context.note_drop(DropReason::SlowReader, detail);
                self.context.finish(self.session.refusal(ErrorCode::SlowReader, detail));
            }
            [_, _, _, true] => self.refuse(ErrorCode::TooSlow, "a frame not finished in time"),
            [false, false, false, false] => {}
        }
    }

    /// Closes a connection without a user, so that strangers cannot hold one for ever. A Redis client can log out again,
    /// so the check is repeated.
    fn check_authentication(&mut self) {
        let Context { client, shared, now, .. } = &mut self.context;
        let has_user = shared.access.judge(&client.identity, Right::User).is_ok();
        if has_user || client.buffers.is_suspended() {
            client.authenticate_by = Some(*now + USER_TIMEOUT);
        } else {
            self.refuse(ErrorCode::TooSlow, "did not authenticate in time");
        }
    }

    /// Updates this connection's share of the memory budget.
    fn count_memory(&mut self) {
        let Context { client, shared, .. } = &mut self.context;

        // A value may be larger than the whole budget, and its reply would then stop all other clients. So one reply
        // counts at most `counted_max`, and `uncounted_bytes` holds its excess. The excess shrinks as the reply is sent.
        let output = client.unsent_bytes();
        let answers = client.in_flight.bytes() + self.session.held_bytes();
        let counted_max = shared.budget.counted_bytes_max();
        client.uncounted_bytes = client.uncounted_bytes.min((output + answers).saturating_sub(counted_max));

        // The excess is taken off the output first, and the rest of it off the expected replies.
        let of_output = client.uncounted_bytes.min(output);
        let held = Held {
            input: client.buffers.held_bytes(),
            unused: client.buffers.unused_bytes(),
            output: output - of_output,
            answers: answers - (client.uncounted_bytes - of_output),
            tls: 0, // the owner of the socket counts that
            requests: client.in_flight.len(),
        };
        shared.budget.update(&mut client.counted, held);
    }

    /// Completes a step. `had_output`: whether output was queued before it. Returns `false` if the connection has closed.
    pub(crate) fn finish_step(&mut self, had_output: bool) -> bool {
        self.deliver_local_answers(None);
        if self.context.client.state == State::Ending {
            self.end_session();
        }

        if self.context.client.state == State::Closed || self.is_over() {
            self.end_session();
            self.enter(None);
            let Context { client, shared, .. } = &mut self.context;
            shared.budget.forget(client.id, &mut client.counted);
            shared.timers.disarm(client.id, &mut client.timer);
            shared.actions.extend(client.remote.map(|_| Action::Close(client.id)));
            return false;
        }

        self.context.client.buffers.free_spent_input(); // `end_read` does this too, but is not called for a paused client
        self.count_memory();
        let mut deadline = earliest(self.deadlines());

        // Near the memory limit, clients take turns to complete their requests. This client's turn is over.
        if self.context.shared.budget.waits_for(self.context.client.id) && !self.is_receiving() {
            self.context.shared.budget.end_favour();
        }
        let Context { client, shared, now, .. } = &mut self.context;
        forget_stalls(client, &**self.session, || shared.service_clock.read(*now));

        // Ask for a write if this step has queued the first output, or if an earlier step has deferred the write. With
        // any other earlier output, the write is pending already, or the socket reports when it accepts more. The write
        // is deferred briefly if another reply is about to come, so that one system call sends both.
        if (!had_output || client.deferred_until.is_some()) && client.unsent_bytes() > 0 {
            let until = client.deferred_until.take();
            let may_defer = self.session.expects_reply_soon(client)
                && until.is_none_or(|until| *now < until)
                && shared.budget.pressure() == Pressure::Low;
            if may_defer {
                client.deferred_until = until.or(Some(*now + DEFERRED_WRITE_MAX));
                deadline = earliest([deadline, client.deferred_until]);
            } else {
                shared.actions.push(Action::Write(client.id));
            }
        }

        shared.timers.arm(client.id, &mut client.timer, deadline);
        true
    }

    /// Lets the session clean up, and replaces it by one that only lingers.
    #[cold]
    fn end_session(&mut self) {
        let mut ended = std::mem::replace(self.session, Box::new(Lingering));
        ended.on_close(&mut self.context);

        let Context { client, shared, now, .. } = &mut self.context;
        if let Some(cause) = ended.drop_cause().or(client.drop_cause.take()) {
            let backlog = traffic::backlog(client, &*ended, &shared.access);
            shared.monitor.drop_client(backlog, cause, shared.is_ending, *now);
        }
        shared.traffic.on_close(client, &*ended, &shared.access);

        let connection = client.id;
        if std::mem::take(&mut client.has_watched) {
            shared.inputs.push(Input::ClientGone { connection }.into());
        }
        shared.followers.remove(&connection);
        shared.queries.collector.forget(connection);
        shared.queries.joiner.forget(connection);

        // A lingering connection must be read, so that its input is discarded. Reading had stopped for the pause.
        if std::mem::take(&mut client.is_paused) {
            shared.actions.push(Action::Read(connection));
        }
        client.state = State::Lingering(*now + client.limits.linger);
        client.in_flight = Default::default();
        client.buffers.discard_input();
        let port = if client.limits.counts_while_lingering { client.port } else { None };
        self.context.answered.clear();
        self.enter(port);
    }
}

/// Whether the reply to a native write has a large value. Its condition has failed then, and it has changed nothing.
fn has_large_value(reply: &Reply) -> bool {
    matches!(&reply.outcome, Outcome::Done(Served::Done(Done { answer, .. }))
        if !matches!(answer, Answer::Program(_)) && answer.payload_bytes() > BODY_BYTES_MAX)
}

/// The session of a connection whose last bytes are queued. Closing a socket with unread input would reset it, and the
/// client might lose those bytes. So input is read and discarded for a moment.
#[derive(Debug)]
pub(crate) struct Lingering;

impl ProtocolSession for Lingering {
    fn on_input(&mut self, _: &mut Context<'_>, _: &Node<'_>) -> Step {
        Step::NeedsInput
    }

    fn must_pause(&self, _: &Client, _: Pressure) -> bool {
        false
    }

    fn is_waiting(&self, _: &Client) -> bool {
        false
    }

    fn refusal(&self, _: ErrorCode, _: &str) -> Bytes {
        Bytes::new()
    }

    fn on_reply(&mut self, context: &mut Context<'_>, _: u64, _: Reply) {
        context.shared.monitor.metrics.replies_dropped += 1;
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, _: &Node<'_>) {
        context.close();
    }

    fn limits(&self) -> Limits {
        Limits { reserved_read_bytes: Some(READ_BUDGET_BYTES), ..Limits::TEXT }
    }
}
