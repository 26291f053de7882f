//! Connections of the Redis port. [`crate::session`] understands the commands, and a [`LocalClient`] runs the requests that they
//! lead to, one at a time.
//!
//! Not here: the Sentinel port (`sentinel`), and what both ports share (`step`).

mod answers;
mod node_view;
mod sentinel;
mod step;

pub(crate) use node_view::describe_clients;
pub(crate) use sentinel::SentinelSession;

use crate::deliveries::{PROMPT_POP, Receipt};
use crate::limits::{REDIS_QUESTION_TIMEOUT_DIVISOR, REDIS_READER_PATIENCE};
use crate::port::RedisFront;
use crate::questions::Question;
use crate::session::{Ask, CommandProcessor, Profile};
use answers::complete;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::time::Duration;
use step::{await_input, front, is_hoarding, prepare, refusal, run};
use synod_gateway::Node;
use synod_gateway::config::REDIS_TIMEOUT;
use synod_gateway::front::{
    Answer, Client, Context, Cost, DropCause, DropReason, LocalClient, LocalStep, Occasion, Pressure, ProtocolSession,
    Purpose, Step, Task, audit_flush,
};
use synod_gateway::limits::{FRAME_TIMEOUT, SMALL_ANSWER_BYTES, TYPED_BYTES_MAX};
use synod_paxos::NodeId;
use synod_paxos::time::{Time, earliest};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Reply, Request};

/// A connection of the Redis port.
#[derive(Debug)]
pub(crate) struct RedisSession {
    commands: CommandProcessor,
    local_client: LocalClient,
    /// When input last arrived, or a wait ended.
    active_at: Time,
    /// When the commands in progress arrived at this node.
    arrived_at: Time,
    /// How long the commands in progress have waited to be read.
    waited: Duration,
    /// The bytes that the current operation has reserved for its reply. It is `None` until a reservation succeeds, and
    /// until then no attempt has reached the machine.
    reserved_bytes: Option<usize>,
    /// When half of the current operation's time is over.
    half_time: Time,
    /// When the current operation would end under the default `--redis-timeout`.
    default_end: Time,
    /// How many bytes the client had sent when it got its last unconfirmed job. It has read the job if it sends more.
    job_position: Option<u64>,
    /// Whether a job with a receipt is still in the output.
    has_unsent_job: bool,
}

impl RedisSession {
    pub(crate) fn new(profile: Profile, now: Time) -> RedisSession {
        RedisSession {
            commands: CommandProcessor::of(profile),
            local_client: LocalClient::default(),
            active_at: now,
            arrived_at: now,
            waited: Duration::ZERO,
            reserved_bytes: None,
            half_time: now,
            default_end: now,
            job_position: None,
            has_unsent_job: false,
        }
    }

    /// When a client that holds memory for a large request must have sent more of it.
    fn silence_deadline(&self) -> Option<Time> {
        self.commands.awaits_large_request().then(|| self.active_at + FRAME_TIMEOUT)
    }

    /// Sends the request in `ask` to the cluster, and then any that follow from its outcome. Returns when a request is
    /// in flight, or when the commands that were begun have their replies or are blocked.
    fn go_on(&mut self, context: &mut Context<'_>, mut ask: Option<Ask>) {
        while let Some(Ask::Cluster { op, timeout }) = ask {
            self.default_end = context.now + REDIS_TIMEOUT - self.waited;
            // The time that a write has waited to be read counts against its timeout, and a write that is too old is
            // refused. A blocked command is exempt, because it waits for as long as its connection is open.
            let timeout = match context.time_left(&op, timeout, &mut self.waited) {
                _ if self.commands.has_waited() => timeout,
                Ok(left) => left,
                Err(refusal) => {
                    self.commands.set_outage(true);
                    ask = run(context, |_, _, inner| self.commands.on_outcome(refusal, inner));
                    continue;
                }
            };

            if let Some(databases) = self.commands.unlogged_flush.take() {
                audit_flush(context, &databases);
            }

            self.half_time = context.now + timeout / 2;
            self.local_client.set_cluster(front(context).cluster);
            let next =
                self.local_client.begin(context.clocks(), Task::Request(op), timeout, || context.shared.random_id());
            ask = self.follow(context, next);
        }
    }

    /// Carries out what the local client wants. Returns the session's next request if the last one has ended.
    fn follow(&mut self, context: &mut Context<'_>, next: LocalStep) -> Option<Ask> {
        match next {
            LocalStep::Ask(id, request) => self.admit(context, id, request),
            LocalStep::Wait => {}
            LocalStep::End(outcome) => {
                self.reserved_bytes = None;
                context.release(self.local_client.release(Occasion::Answered));

                self.commands.set_outage(has_stalled(context) || self.local_client.has_lost_leader());

                let is_abandoned = self.is_abandoned(context.client);
                let ask = run(context, |_, _, inner| self.commands.on_outcome(outcome, inner));
                if let Some(receipt) = self.commands.delivered.take()
                    && !is_abandoned
                {
                    self.on_job(context, receipt);
                }
                return ask;
            }
        }
        None
    }

    /// A job was written to the output. If the client has already gone, nothing confirms its receipt.
    #[cold]
    fn on_job(&mut self, context: &mut Context<'_>, receipt: Receipt) {
        let Context { client, front, now, .. } = context;
        // A client that has closed during a slow pop has timed out. After a prompt one, it may still read, as `nc -N` does.
        let is_slow = now.since(self.arrived_at) >= PROMPT_POP;
        if is_slow && (client.hung_up_after.is_some() || client.has_input_ended) {
            return;
        }

        front.downcast::<RedisFront>().shared.deliveries.on_reply(client.id, receipt, *now);
        self.has_unsent_job = true;
        self.job_position = Some(client.buffers.received());
    }

    /// Reserves memory for the reply, and admits the request. A read reserves none: it is checked against the size of
    /// its real reply.
    ///
    /// `write-that-ran-is-answered`: a reservation lasts until the operation ends. An earlier attempt may have run, so
    /// a retry must not have to compete for the memory again.
    fn admit(&mut self, context: &mut Context<'_>, id: u64, request: Request) {
        if self.is_abandoned(context.client) {
            return context.close();
        }

        if self.reserved_bytes.is_none() {
            let budget = &context.shared.budget;
            // The commands and their reply share one limit, so that a large command never uses up the memory for its
            // own reply.
            let counted_max = budget.counted_bytes_max().saturating_sub(self.commands.held_bytes());
            let bytes = self.commands.reply_bytes_max().min(counted_max);
            if !budget.has_room_for_answer(bytes.max(Cost::request_bytes(&request.op))) {
                self.commands.note_lack_of_space();
                return context.admit(id, request, Cost::reserving(bytes)); // it gets `busy`, and the local client tries again
            }
            // A small reply needs no reservation, because the budget always has space for it.
            self.reserved_bytes = Some(if bytes > SMALL_ANSWER_BYTES { bytes } else { 0 });
        }

        context.admit(id, request, Cost { has_memory: true, ..Cost::SMALL });
    }

    /// Whether the client of a blocked command is gone. No further attempt may take an element for it.
    fn is_abandoned(&self, client: &Client) -> bool {
        (client.hung_up_after.is_some() || client.has_input_ended) && self.commands.has_waited()
    }

    /// A client that closes after a long wait has timed out, and may send its write again on another connection. One that
    /// closes early may have closed only its own direction, as `nc -N` does, and still expects the write to run.
    fn stop_if_given_up(&mut self, client: &Client) {
        if client.hung_up_after >= Some(self.default_end) {
            self.local_client.stop_attempts();
        }
    }

    /// When a blocked command stops waiting for memory. None of its attempts is in doubt, so it can end at any time.
    /// At half time it begins a new operation, because an attempt with almost no time left would end as unknown.
    fn space_deadline(&self) -> Option<Time> {
        if self.reserved_bytes.is_some() || !self.commands.is_blocked() || !self.local_client.is_busy() {
            return None;
        }
        earliest([self.commands.end_of_wait(), Some(self.half_time)])
    }

    /// Runs a step that was caused by something other than input. If it ends a wait, the input that was read meanwhile
    /// is processed next.
    fn wake(&mut self, context: &mut Context<'_>, step: impl FnOnce(&mut Self, &mut Context<'_>) -> Option<Ask>) {
        let was_waiting = self.commands.is_waiting();
        let ask = step(self, context);
        self.go_on(context, ask);
        if was_waiting && !self.commands.is_waiting() {
            context.client.is_paused = true;
            context.client.buffers.parsed_bytes = self.commands.parsed_bytes();
            // Restart the time limit for the next request. The client could not finish sending it while the node was
            // not reading.
            context.client.buffers.frame_taken();
            self.active_at = context.now;
        }
    }

    fn ask_peers(&mut self, context: &mut Context<'_>, node: &Node<'_>, question: &Question) {
        let members = node.machine.node_list(context.now).nodes.into_iter().map(|member| member.node);
        let own = context.shared.config.node;
        let shared = &front(context).shared;
        let is_asked = |id: &NodeId| !question.counts_subscribers() || shared.subscribers.exchange.is_partial(*id);
        let peers: Vec<NodeId> = members.filter(|id| *id != own).filter(is_asked).collect();
        let line = question.line();
        let divisor = if question.needs_all_answers() { 1 } else { REDIS_QUESTION_TIMEOUT_DIVISOR };
        let timeout = shared.timeout() / divisor;
        if !context.ask_nodes(node, &peers, line.as_bytes(), Purpose::Redis, timeout) {
            run(context, |_, _, inner| self.commands.on_answers(None, inner));
        }
    }
}

impl ProtocolSession for RedisSession {
    /// Runs the commands that have arrived. While an earlier command still waits, it only checks what the new input
    /// says about the client: that it has got its last job, or that it is gone.
    fn on_input(&mut self, context: &mut Context<'_>, node: &Node<'_>) -> Step {
        self.active_at = context.now;
        if self.commands.is_waiting() {
            // A worker confirms its last job by blocking for the next one. Other commands confirm nothing, because the
            // job queue RQ sends several of them before it starts the job.
            let received = context.client.buffers.received();
            let asks_for_next_job = |at: &mut u64| received > *at && self.commands.is_blocked();
            if self.job_position.take_if(asks_for_next_job).is_some() {
                context.front.downcast::<RedisFront>().shared.deliveries.confirm(context.client.id);
            }
            if self.is_abandoned(context.client) {
                context.close();
            }
        } else if prepare(&self.commands, context, node) {
            self.waited = context.client.waited(context.service_time());
            self.arrived_at = context.now - self.waited;
            let ask = run(context, |input, _, inner| self.commands.receive(input, inner));

            context.client.buffers.parsed_bytes = self.commands.parsed_bytes();
            let is_taken = ask.is_some() || self.commands.is_waiting();
            match ask {
                Some(Ask::Peers(question)) => self.ask_peers(context, node, &question),
                ask => self.go_on(context, ask),
            }
            if is_taken {
                return Step::Taken;
            }
        }

        await_input(&self.commands, context)
    }

    fn needs_input(&self) -> bool {
        self.commands.needs_input() && !self.commands.awaits_large_request()
    }

    /// While a command waits, the rest of a pipeline is read ahead, so that the next batch is full. A blocked client is
    /// read so that the node notices when it closes.
    fn must_pause(&self, client: &Client, pressure: Pressure) -> bool {
        let wants_input = !client.buffers.input.is_empty() || self.commands.is_blocked();
        let reads_ahead = wants_input && client.buffers.held_bytes() < TYPED_BYTES_MAX;
        (self.commands.is_waiting() && !reads_ahead) || is_hoarding(client, pressure)
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.commands.is_waiting() && !self.commands.is_parked()
    }

    fn holds_request(&self) -> bool {
        !self.commands.needs_input()
    }

    fn refusal(&self, _: ErrorCode, detail: &str) -> Bytes {
        refusal(detail)
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        self.stop_if_given_up(context.client);
        let next = self.local_client.on_reply(context.clocks(), request, reply);
        self.wake(context, |session, context| session.follow(context, next));
    }

    fn on_answers(&mut self, context: &mut Context<'_>, node: &Node<'_>, answers: BTreeMap<NodeId, Answer>) {
        let Some(question) = self.commands.open_question() else { return };
        let answers = complete(question, answers, &front(context).shared.subscribers.exchange, node);
        self.wake(context, |session, context| {
            run(context, |_, _, inner| session.commands.on_answers(Some(&answers), inner));
            None
        });
    }

    fn on_notice(&mut self, context: &mut Context<'_>) {
        self.wake(context, |session, context| run(context, |_, _, inner| session.commands.on_notice(inner)));
    }

    fn follows_output(&self) -> bool {
        self.commands.has_ended() || self.has_unsent_job
    }

    fn expects_reply_soon(&self, client: &Client) -> bool {
        let has_next = self.local_client.is_busy() || client.is_paused && !client.buffers.input.is_empty();
        has_next && self.commands.reads_keyspace() && !self.gets_pushes() && !self.has_unsent_job
    }

    fn on_written(&mut self, context: &mut Context<'_>) {
        let Context { client, front, now, .. } = context;
        if self.has_unsent_job && client.unsent_bytes() == 0 {
            self.has_unsent_job = false;
            front.downcast::<RedisFront>().shared.deliveries.on_sent(client.id, *now);
        }
    }

    fn on_idle(&mut self) -> bool {
        self.commands.on_pause()
    }

    fn deadline(&self) -> Option<Time> {
        let of_command = self.local_client.deadline().or(self.commands.timeout());
        earliest([of_command, self.space_deadline(), self.silence_deadline(), self.commands.dismissal_deadline()])
    }

    /// Handles whichever deadline has passed: that of an incomplete large request, of a failed pipeline, of a blocked
    /// command, or of the request in flight.
    fn on_deadline(&mut self, context: &mut Context<'_>, node: &Node<'_>) {
        if self.silence_deadline().is_some_and(|deadline| deadline <= context.now) {
            if context.client.buffers.is_suspended() {
                // The node has stopped reading for lack of memory, so the silence is not the client's fault.
                self.active_at = context.now;
                return;
            }
            let detail = "a large request or transaction was not continued in time, and others need its memory";
            context.shared.monitor.connection_error(&context.client.address(), ErrorCode::TooSlow, detail, context.now);
            return context.finish(refusal(detail));
        }

        if self.commands.dismissal_deadline().is_some_and(|deadline| deadline <= context.now) {
            return self.commands.dismiss();
        }

        context.front.downcast::<RedisFront>().observe(context.shared, node.machine, context.now);
        self.wake(context, |session, context| {
            session.stop_if_given_up(context.client);
            // If this node has stalled, a write in doubt gets the lost time back, to find out whether it has run.
            let stall = context.stall().min(front(context).shared.timeout());

            if !session.local_client.is_busy() {
                // No request is in flight, so the deadline is the timeout of a blocked command.
                return run(context, |_, _, inner| session.commands.on_timeout(inner));
            }

            session.local_client.set_cluster(front(context).cluster);
            session.local_client.settle_late(context.clocks(), stall);

            let next = if session.space_deadline().is_some_and(|deadline| deadline <= context.now) {
                session.local_client.give_up()?
            } else {
                session.local_client.on_deadline(context.clocks())
            };
            session.follow(context, next)
        });
    }

    fn on_close(&mut self, context: &mut Context<'_>) {
        let deliveries = &mut context.front.downcast::<RedisFront>().shared.deliveries;
        if matches!(self.commands.drop_cause(), Some((DropReason::Unavailable, _))) {
            deliveries.abandon(context.client.id);
        } else {
            deliveries.on_close(context.client.id, context.now);
        }
        self.commands.close(&mut front(context).shared);
        context.release(self.local_client.release(Occasion::ConnectionCloses));
    }

    fn dismiss(&mut self) {
        self.commands.dismiss();
    }

    fn has_quit(&self) -> bool {
        self.commands.has_ended() && (!self.commands.is_waiting() || self.commands.is_parked())
    }

    fn reader_patience(&self) -> Option<Duration> {
        Some(REDIS_READER_PATIENCE)
    }

    fn drop_cause(&self) -> Option<DropCause> {
        self.commands.drop_cause()
    }

    fn gets_pushes(&self) -> bool {
        self.commands.gets_pushes()
    }

    fn client_name(&self) -> Option<&str> {
        self.commands.client_name()
    }

    fn held_bytes(&self) -> usize {
        self.commands.held_bytes() + self.reserved_bytes.unwrap_or(0)
    }
}

/// After an outage, a refusal says LOADING instead of TRYAGAIN (`hiccup-ends-no-worker`). A stall of less than half the
/// timeout does not count as one, because it has left the request most of its time.
#[inline]
fn has_stalled(context: &mut Context<'_>) -> bool {
    context.stall() >= front(context).shared.timeout() / 2
}
