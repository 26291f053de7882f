//! The client that a connection of the debug, Redis or HTTP API port uses: one operation at a time, through consensus.
//!
//! The client library names each write, repeats attempts and decides what is certain about the outcome. Its one endpoint
//! is this node, whose machine serves or forwards each request. Time is an argument; nothing here waits.
//!
//! Operations time out by the service clock (`pause-is-no-overload`). The machine ends every attempt, because only it sees a
//! transfer advance (`progress-is-no-timeout`). If an earlier attempt of a write may have run, its retry gets a shorter
//! deadline, which leaves time to find out the outcome (to *settle* the write).
//!
//! `number-names-one-write`: No client id is used with the same number for two requests, or the second would get the reply
//! of the first without running. So a client and its id are made together, and last as long as the connection. No
//! outcome leaves anything behind that could fail the next operation (`ordinary-requests-succeed`).

use crate::kept_replies::{KeptReplies, Occasion};
use std::time::Duration;
use synod_client::machine::FirstAttempt;
use synod_client::{Cause, ClientMachine, Effect, End, Input, Options, WriteId};
use synod_engine::machine::{Machine, ServiceClock};
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, Op};
use synod_proto::wire::{Code, Frame, Outcome, Reply, Request, RequestOp, Served};

/// During a pause, the timer of an operation fires at most this often.
const PAUSED_TIMER_EVERY: Duration = Duration::from_millis(20);
/// No attempt of a write starts later than this after its timeout, in real time, however long the cluster pauses. So a
/// client whose connection has broken knows how long to wait.
const PAUSED_WRITE_MAX: Duration = Duration::from_secs(5);

/// The current real time, and the service clock with which to convert it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    pub(crate) real: Time,
    pub(crate) clock: ServiceClock,
}

impl Now {
    fn service_time(&self) -> Time {
        self.clock.read(self.real)
    }
}

/// What this node knows of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClusterView {
    pub(crate) id: u64,
    /// The version of the protocol in force.
    pub(crate) version: u16,
    pub(crate) log_time: LogTime,
    /// See [`synod_engine::machine::Limits::are_replies_crowded`].
    pub(crate) are_replies_crowded: bool,
    /// When this was so, by the service clock.
    pub(crate) at: Time,
}

impl ClusterView {
    /// What `machine` knows at `now`.
    pub fn of(machine: &Machine, now: Time) -> ClusterView {
        ClusterView {
            id: machine.identity().cluster_id(),
            version: machine.upgrade_view().cluster_version(),
            log_time: machine.log_time(now),
            are_replies_crowded: machine.limits().are_replies_crowded(),
            at: machine.clients().service_clock().read(now),
        }
    }
}

/// An operation to run.
#[derive(Debug)]
pub enum Task {
    /// A read or a write.
    Request(RequestOp),
    /// Decides a write whose outcome is unknown.
    Settle(WriteId),
}

/// The client of one connection, and the operation that is under way.
#[derive(Debug, Default)]
pub struct LocalClient {
    /// The last view of the cluster.
    cluster: ClusterView,
    /// Made for the first operation.
    client: Option<ClientMachine>,
    /// Whether a write with an unknown outcome can still be settled after further writes. This is needed if the user is
    /// given its token.
    keeps_unknown_writes: bool,
    /// The first attempt of the operation, which bypasses `client`. Only if it does not succeed does `client` take
    /// over.
    first: Option<FirstAttempt>,
    /// Number of operations so far.
    operations: u64,
    /// Id of the last request.
    request_id: u64,
    /// The machine has that request, and will answer it.
    is_asking: bool,
    /// When the operation's time is up, by the service clock.
    ends_at: Time,
    /// See [`PAUSED_WRITE_MAX`].
    attempts_until: Time,
    /// Set only for a write that its sender has named: see [`LocalClient::mark_as_named`].
    latest_end: Option<Time>,
    /// The total time of pauses, which is added to a deadline of the service clock to get real time. If another pause
    /// follows, the timer fires early and is set again.
    paused: Duration,
    /// The last reply to the operation, if it was a refusal.
    refusal: Option<Outcome>,
    /// Why the fate of an attempt is unknown, from the first such reply.
    lost: Option<Code>,
    /// Whether an attempt has lost its leader, or found none.
    has_lost_leader: bool,
    /// Whether [`LocalClient::settle_late`] has moved `ends_at`.
    is_extended: bool,
    kept: KeptReplies,
}

/// What an input leads to.
#[derive(Debug)]
pub enum LocalStep {
    /// A request to this node, under its id.
    Ask(u64, Request),
    /// Nothing yet.
    Wait,
    /// The end of the operation.
    End(Outcome),
}

impl LocalClient {
    /// Keeps the outcome of unknown writes available to [`Task::Settle`] beyond the next write.
    pub(crate) fn keep_unknown_writes(&mut self) {
        self.keeps_unknown_writes = true;
    }

    /// Whether an operation is under way.
    #[inline]
    pub fn is_busy(&self) -> bool {
        self.first.is_some() || self.client.as_ref().is_some_and(|client| client.open_operations() > 0)
    }

    /// Sets the current view of the cluster. Call it before [`LocalClient::begin`] and [`LocalClient::on_deadline`],
    /// because both may put the log time into a write. Without a view, writes use version 1 of the protocol.
    #[inline]
    pub fn set_cluster(&mut self, cluster: ClusterView) {
        self.cluster = cluster;
    }

    /// The last write, if its outcome is unknown and can be decided with [`Task::Settle`].
    pub(crate) fn unknown_write(&self) -> Option<WriteId> {
        let write = self.client.as_ref()?.unknown_write(self.operations)?;
        let cluster = self.cluster.id; // the local client does not know the cluster's id
        Some(WriteId { cluster, ..write })
    }

    /// Begins an operation that ends within `timeout`. `new_id` gives an id that has never been used. No other operation
    /// may be under way.
    pub fn begin(&mut self, now: Now, task: Task, timeout: Duration, new_id: impl FnOnce() -> u128) -> LocalStep {
        let client = self.client.get_or_insert_with(|| {
            let client_id = new_id();
            ClientMachine::within_node(Options {
                attempt_timeout: timeout, // the machine answers every request, if only that its time is up
                ..Options::new(client_id as u64, client_id)
            })
        });
        client.set_cluster_clock(self.cluster.version, self.cluster.log_time, self.cluster.at);
        if !self.keeps_unknown_writes {
            client.release_unknown_writes();
        }

        self.refusal = None;
        self.lost = None;
        self.latest_end = None;
        self.has_lost_leader = false;
        self.is_extended = false;

        self.operations += 1;
        let token = self.operations;
        let deadline = now.service_time() + timeout;
        self.is_asking = false;
        self.ends_at = deadline;
        self.attempts_until = now.real + timeout + PAUSED_WRITE_MAX;
        self.paused = now.clock.paused(now.real);

        // If it can, the first attempt of a request bypasses `client`, which takes over only if that attempt fails.
        let input = match task {
            Task::Request(op) => match client.begin_first(now.service_time(), token, op, deadline) {
                Ok((first, request)) => {
                    self.request_id = first.request_id;
                    self.is_asking = true;
                    self.first = Some(first);
                    self.kept.on_request(&request);
                    return LocalStep::Ask(self.request_id, request);
                }
                Err(op) => Input::Submit { token, op, deadline },
            },
            Task::Settle(write) => Input::Settle { token, write, deadline },
        };
        self.step(now, input)
    }

    /// Declares that the sender of the write that has just begun may repeat it under the same name. Such a write is never
    /// settled, because the cluster would answer every repeat with "never".
    ///
    /// Its retries stop once pauses have moved its deadline past `latest_end`, in real time. This also bounds how long
    /// the write stays valid, which depends on its deadline.
    pub(crate) fn mark_as_named(&mut self, latest_end: Time) {
        self.latest_end = Some(latest_end);
    }

    /// Frees no reply to the last write, because that has gone out under its sender's name.
    pub(crate) fn keep_reply(&mut self) {
        self.kept.retain();
    }

    /// Makes no further attempt of the current write. If an earlier one is in doubt, the write is settled.
    pub fn stop_attempts(&mut self) {
        self.attempts_until = Time::ZERO;
    }

    /// Whether an attempt of the last operation has lost its leader, or found none.
    pub fn has_lost_leader(&self) -> bool {
        self.has_lost_leader
    }

    /// Gives a write that is in doubt at its deadline the time that a `stall` of this node took from it, once. The write
    /// is only settled then, because its client may have given up (`given-up-write-runs-soon-or-never`).
    pub fn settle_late(&mut self, now: Now, stall: Duration) {
        let now = now.service_time();
        if now >= self.ends_at
            && !(stall.is_zero() || self.is_extended)
            && self.client.as_mut().is_some_and(|client| client.settle_doubtful_write_by(now, now + stall))
        {
            self.ends_at = now + stall;
            self.attempts_until = Time::ZERO;
            self.is_extended = true;
        }
    }

    /// When [`LocalClient::on_deadline`] is due, in real time.
    #[inline]
    pub fn deadline(&self) -> Option<Time> {
        let client = self.client.as_ref()?;
        if !self.is_busy() || self.is_asking {
            return None;
        }
        Some(client.deadline()? + self.paused)
    }

    /// A backoff is over, or the operation's time is up.
    pub fn on_deadline(&mut self, now: Now) -> LocalStep {
        if self.deadline().is_none() {
            return LocalStep::Wait;
        }
        if let Some(client) = &mut self.client {
            client.set_cluster_clock(self.cluster.version, self.cluster.log_time, self.cluster.at);
        }
        self.step(now, Input::Deadline)
    }

    /// Handles the node's reply to one attempt, and returns what follows: another attempt, a wait, or the end.
    pub fn on_reply(&mut self, now: Now, request_id: u64, reply: Reply) -> LocalStep {
        if request_id != self.request_id || !self.is_busy() {
            return LocalStep::Wait; // the operation that it belongs to has ended
        }

        self.is_asking = false;
        if let Outcome::Done(_) = reply.outcome {
            self.kept.on_done(&reply);
        }

        // The first attempt has bypassed the client library. It has succeeded, so the library need not take over.
        if let (Some(client), Some(first)) = (&mut self.client, &self.first)
            && is_carried_out(&reply.outcome)
        {
            client.end_first(first);
            self.first = None;
            return LocalStep::End(reply.outcome);
        }

        self.refusal = None;
        let mut final_code = None;
        match &reply.outcome {
            Outcome::Done(_) => self.lost = None,
            Outcome::NotDone { code, .. } => {
                final_code = Some(*code).filter(|code| is_final_here(*code));
                self.refusal = Some(reply.outcome.clone());
                self.has_lost_leader |= matches!(code, Code::NotLeader | Code::NoLeader | Code::NoQuorum);
            }
            Outcome::Unknown { code } => {
                self.lost.get_or_insert(*code);
                self.has_lost_leader |= *code == Code::LeaderLost;
            }
        }

        let next = self.step(now, Input::Frame { endpoint: 0, request_id, frame: Frame::Reply(reply) });
        match final_code {
            // The refusal is final, but an earlier attempt of the write may have run, and may itself have used up the
            // space. So settle that attempt instead of giving up. Settling needs no space, and gets its own deadline.
            Some(Code::NoSpace | Code::Expired) if self.settle_doubtful_write(now) => next,
            Some(_) => self.give_up().unwrap_or(next),
            None => next,
        }
    }

    /// Takes back the attempt of a write that [`LocalStep::Ask`] has asked for, and makes no further one. If an earlier
    /// attempt is in doubt, the write is settled.
    fn withhold(&mut self, now: Now, request_id: u64) -> LocalStep {
        let outcome = not_done(Code::Busy, "slow commands, a stall or an outage have delayed this write".into());
        let next = self.on_reply(now, request_id, Reply { outcome, leader: None });
        if self.settle_doubtful_write(now) {
            next
        } else {
            self.give_up().unwrap_or(next)
        }
    }

    fn settle_doubtful_write(&mut self, now: Now) -> bool {
        self.client.as_mut().is_some_and(|client| client.settle_doubtful_write(now.service_time()))
    }

    /// The request that frees the replies which the cluster keeps for this client, if that is worth it now.
    pub fn release(&mut self, occasion: Occasion) -> Option<Request> {
        self.kept.release(occasion, self.cluster.are_replies_crowded)
    }

    /// Passes an input to the client library, and returns what that leads to. A write that is too late is withheld.
    fn step(&mut self, now: Now, input: Input) -> LocalStep {
        self.paused = now.clock.paused(now.real + PAUSED_TIMER_EVERY);

        let mut effects = Vec::new();
        if let Some(client) = &mut self.client {
            if let Some(first) = self.first.take() {
                client.take_over(now.service_time(), first);
            }
            // The sender may repeat this write under the same name. Once settled, every repeat would be answered with
            // "never".
            if self.latest_end.is_some() {
                client.never_settle();
            }
            client.step(now.service_time(), input, &mut effects);
        }

        let is_late = now.real > self.attempts_until
            || self.latest_end.is_some_and(|latest| self.ends_at + now.clock.paused(now.real) > latest);
        match self.next(effects) {
            Some(LocalStep::Ask(id, request)) if is_late && may_change_keys(&request.op) => self.withhold(now, id),
            Some(LocalStep::Ask(id, request)) => LocalStep::Ask(id, self.leaving_time_to_settle(now, request)),
            next => next.unwrap_or(LocalStep::Wait),
        }
    }

    /// Shortens the deadline of a retried write, to leave time to settle an earlier attempt that may have run.
    fn leaving_time_to_settle(&self, now: Now, mut request: Request) -> Request {
        let settles_at = self.client.as_ref().and_then(ClientMachine::settles_at);
        if let Some(settles_at) = settles_at
            && may_change_keys(&request.op)
        {
            let ms = settles_at.since(now.service_time()).as_millis() + 1;
            request.deadline_ms = request.deadline_ms.min(u32::try_from(ms).unwrap_or(u32::MAX));
        }
        request
    }

    /// Ends the operation with the refusal that it has just got.
    pub(crate) fn accept_refusal(&mut self) -> LocalStep {
        if self.is_asking {
            return LocalStep::Wait;
        }
        self.give_up().unwrap_or(LocalStep::Wait)
    }

    /// Ends the operation without another attempt.
    pub fn give_up(&mut self) -> Option<LocalStep> {
        let mut effects = Vec::new();
        self.client.as_mut()?.give_up_all(&mut effects);
        self.next(effects)
    }

    fn next(&mut self, effects: Vec<Effect>) -> Option<LocalStep> {
        effects.into_iter().find_map(|effect| match effect {
            Effect::Send { request_id, frame: Frame::Request(request), .. } => {
                self.request_id = request_id;
                self.is_asking = true;
                self.kept.on_request(&request);
                Some(LocalStep::Ask(request_id, request))
            }
            Effect::Finished { end, .. } => Some(LocalStep::End(self.outcome(end))),
            Effect::Send { .. } | Effect::Connect { .. } | Effect::Close { .. } | Effect::Closed => None,
        })
    }

    /// Converts the client library's result to an outcome. It prefers the node's own refusal, because the library's
    /// messages name only the last failure and talk about connections, which do not exist here.
    fn outcome(&mut self, end: End) -> Outcome {
        if self.keeps_unknown_writes && matches!(end, End::Unknown(_)) {
            self.kept.retain();
        }
        match end {
            End::Done(served) => Outcome::Done(served),
            End::NotDone(failure) => self.refusal.take().unwrap_or_else(|| match failure.cause {
                Cause::Code(code) if !code.is_unknown() => not_done(code, failure.detail),
                _ => not_done(Code::Expired, String::new()),
            }),
            End::Unknown(_) => Outcome::Unknown { code: self.lost.unwrap_or(Code::DeadlinePassed) },
        }
    }
}

fn may_change_keys(op: &RequestOp) -> bool {
    op.write().is_some_and(|op| *op != Op::Settle)
}

/// Whether the outcome shows that the operation has run. A write that another client has settled as never run has not.
fn is_carried_out(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Done(Served::Done(done)) => !matches!(done.answer, Answer::Never),
        Outcome::Done(_) => true,
        Outcome::NotDone { .. } | Outcome::Unknown { .. } => false,
    }
}

/// Whether a refusal stays the same for as long as an operation lasts, though another node might answer otherwise.
fn is_final_here(code: Code) -> bool {
    matches!(code, Code::Expired | Code::ShuttingDown | Code::NotCaughtUp | Code::NoSpace)
}

fn not_done(code: Code, detail: String) -> Outcome {
    Outcome::NotDone { code, retry_after_ms: 0, detail, cause: None }
}

#[cfg(test)]
mod tests;
