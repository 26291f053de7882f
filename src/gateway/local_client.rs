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
            version: machine.state().version(),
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
    /// See [`LocalClient::limit_delay`].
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
        (self.refusal, self.lost, self.latest_end) = (None, None, None);
        (self.has_lost_leader, self.is_extended) = (false, false);
        self.operations += 1;
        let (token, deadline) = (self.operations, now.service_time() + timeout);
        (self.is_asking, self.ends_at, self.attempts_until) = (false, deadline, now.real + timeout + PAUSED_WRITE_MAX);
        self.paused = now.clock.paused(now.real);
        let input = match task {
            Task::Request(op) => match client.begin_first(now.service_time(), token, op, deadline) {
                Ok((first, request)) => {
                    (self.request_id, self.is_asking) = (first.request_id, true);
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

    /// Stops the retries of the write that has just begun once pauses have moved its deadline past `latest_end`, in
    /// real time. This also bounds how long the write stays valid, which depends on its deadline.
    pub(crate) fn limit_delay(&mut self, latest_end: Time) {
        self.latest_end = Some(latest_end);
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
            (self.ends_at, self.attempts_until, self.is_extended) = (now + stall, Time::ZERO, true);
        }
    }

    /// When [`LocalClient::on_deadline`] is due, in real time.
    #[inline]
    pub fn deadline(&self) -> Option<Time> {
        let client = self.client.as_ref().filter(|_| self.is_busy() && !self.is_asking)?;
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

    /// The answer to one request.
    pub fn on_reply(&mut self, now: Now, request_id: u64, reply: Reply) -> LocalStep {
        if request_id != self.request_id || !self.is_busy() {
            return LocalStep::Wait; // the operation that it belongs to has ended
        }
        self.is_asking = false;
        if let Outcome::Done(_) = reply.outcome {
            self.kept.on_done(&reply);
        }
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
            Outcome::Done(_) => self.lost = None, // the session is open now, or the operation is over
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
            // An earlier attempt may have taken the last of the space. Settling it needs none, and has time of its own.
            Some(Code::NoSpace | Code::Expired) if self.settle_doubtful_write(now) => next,
            Some(_) => self.give_up().unwrap_or(next),
            None => next,
        }
    }

    /// Takes back the attempt of a write that [`LocalStep::Ask`] has asked for, and makes no further one. If an earlier
    /// attempt is in doubt, the write is settled.
    fn withhold(&mut self, now: Now, request_id: u64) -> LocalStep {
        let outcome = not_done(Code::Busy, "slow commands or a stall have held up this node for too long".into());
        let next = self.on_reply(now, request_id, Reply { outcome, leader: None });
        match self.settle_doubtful_write(now) {
            true => next,
            false => self.give_up().unwrap_or(next),
        }
    }

    fn settle_doubtful_write(&mut self, now: Now) -> bool {
        self.client.as_mut().is_some_and(|client| client.settle_doubtful_write(now.service_time()))
    }

    /// The request that frees the replies which the cluster keeps for this client, if that is worth it now.
    pub fn release(&mut self, occasion: Occasion) -> Option<Request> {
        self.kept.release(occasion, self.cluster.are_replies_crowded)
    }

    /// The request that closes the session when the connection ends. Its answer is ignored.
    pub fn close(&mut self, timeout: Duration) -> Option<(u64, Request)> {
        self.first = None;
        let session = self.client.take()?.session()?;
        let request = Request {
            deadline_ms: u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX),
            session,
            number: 0,
            low: 0,
            op: RequestOp::Write(Op::Close),
        };
        Some((self.request_id + 1, request))
    }

    fn step(&mut self, now: Now, input: Input) -> LocalStep {
        self.paused = now.clock.paused(now.real + PAUSED_TIMER_EVERY);
        let mut effects = Vec::new();
        if let Some(client) = &mut self.client {
            if let Some(first) = self.first.take() {
                client.take_over(now.service_time(), first);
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

    fn leaving_time_to_settle(&self, now: Now, mut request: Request) -> Request {
        let settles_at = self.client.as_ref().and_then(ClientMachine::settles_at);
        if let Some(settles_at) = settles_at.filter(|_| may_change_keys(&request.op)) {
            let ms = settles_at.since(now.service_time()).as_millis() + 1;
            request.deadline_ms = request.deadline_ms.min(u32::try_from(ms).unwrap_or(u32::MAX));
        }
        request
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
                (self.request_id, self.is_asking) = (request_id, true);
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
    Outcome::NotDone { code, retry_after_ms: 0, detail }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use synod_paxos::{NodeId, Slot};
    use synod_proto::kv::{Done, Previous};
    use synod_proto::wire::RefusalCause;

    const TIMEOUT: Duration = Duration::from_secs(5);
    const ID: u128 = 77;

    fn at(ms: u64) -> Time {
        Time::from_millis(ms)
    }

    fn unpaused(real: Time) -> Now {
        Now { real, ..Now::default() }
    }

    fn del() -> Task {
        Task::Request(RequestOp::Write(Op::Del { key: Bytes::from_static(b"k"), want_previous: false }))
    }

    fn get() -> Task {
        Task::Request(RequestOp::Get { key: Bytes::from_static(b"k") })
    }

    fn reply(outcome: Outcome) -> Reply {
        Reply { outcome, leader: None }
    }

    fn done(answer: Answer) -> Reply {
        reply(Outcome::Done(Served::Done(Done { slot: Slot(9), revision: 1, answer })))
    }

    fn opened() -> Reply {
        done(Answer::Opened { opened: Slot(7) })
    }

    fn written() -> Reply {
        done(Answer::Written { previous: Previous::NotAsked })
    }

    fn refused(code: Code) -> Reply {
        reply(not_done(code, "words of the node".into()))
    }

    fn lost() -> Reply {
        reply(Outcome::Unknown { code: Code::LeaderLost })
    }

    fn asked(next: LocalStep) -> (u64, Request) {
        match next {
            LocalStep::Ask(id, request) => (id, request),
            other => panic!("{other:?}"),
        }
    }

    fn ended(next: LocalStep) -> Outcome {
        match next {
            LocalStep::End(outcome) => outcome,
            other => panic!("{other:?}"),
        }
    }

    /// A client whose session is open, with a write on its way under the returned id.
    fn writing() -> (LocalClient, u64, Request) {
        let mut client = LocalClient::default();
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        let (id, request) = asked(client.on_reply(unpaused(at(1)), id, opened()));
        (client, id, request)
    }

    /// Answers every attempt with `reply` until the operation ends. Returns the time and the outcome of that end.
    fn end_of(client: &mut LocalClient, mut id: u64, reply: &Reply) -> (Time, Outcome) {
        let mut now = at(1);
        let mut next = client.on_reply(unpaused(now), id, reply.clone());
        loop {
            match next {
                LocalStep::End(outcome) => return (now, outcome),
                LocalStep::Ask(asked, _) => {
                    id = asked;
                    next = client.on_reply(unpaused(now), id, reply.clone());
                }
                LocalStep::Wait => {
                    now = client.deadline().expect("an operation is under way");
                    next = client.on_deadline(unpaused(now));
                }
            }
        }
    }

    /// The outcome of an operation that gets a reply when its time is up.
    fn end_after(client: &mut LocalClient, now: Time, id: u64, reply: Reply) -> Outcome {
        match client.on_reply(unpaused(now), id, reply) {
            LocalStep::Wait if client.deadline().is_some_and(|due| due <= now) => {
                ended(client.on_deadline(unpaused(now)))
            }
            next => ended(next),
        }
    }

    #[test]
    fn the_first_write_opens_the_session_and_the_end_closes_it() {
        let mut client = LocalClient::default();
        assert!(client.close(TIMEOUT).is_none());
        let (id, open) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        assert_eq!((open.op, open.session.id, open.number), (RequestOp::Write(Op::Open), ID, 0));
        let (id, write) = asked(client.on_reply(unpaused(at(1)), id, opened()));
        assert_eq!((write.session.opened, write.number, write.low), (Slot(7), 1, 1));
        assert!(matches!(ended(client.on_reply(unpaused(at(2)), id, written())), Outcome::Done(_)));
        let (_, second) = asked(client.begin(unpaused(at(3)), del(), TIMEOUT, || 1));
        assert_eq!((second.session.id, second.number, second.low), (ID, 2, 2));
        let (_, close) = client.close(TIMEOUT).unwrap();
        assert_eq!((close.op, close.session.id), (RequestOp::Write(Op::Close), ID));
        assert!(!client.is_busy());
    }

    #[test]
    fn an_attempt_is_repeated_under_the_same_number_while_the_node_finds_a_leader() {
        let (mut client, id, first) = writing();
        assert!(matches!(client.on_reply(unpaused(at(2)), id, refused(Code::NoLeader)), LocalStep::Wait));
        let (id, second) = asked(client.on_deadline(unpaused(client.deadline().unwrap())));
        assert_eq!((second.session, second.number, second.op), (first.session, 1, first.op));
        assert!(matches!(ended(client.on_reply(unpaused(at(60)), id, written())), Outcome::Done(_)));
    }

    #[test]
    fn without_a_leader_until_the_deadline_nothing_was_done_and_the_node_says_why() {
        let refusal = refused(Code::NoLeader);
        let (mut client, id, _) = writing();
        assert_eq!(end_of(&mut client, id, &refusal), (at(5000), refusal.outcome.clone()));
        let mut client = LocalClient::default();
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        assert_eq!(end_of(&mut client, id, &refusal), (at(5000), refusal.outcome));
    }

    #[test]
    fn a_refusal_after_a_lost_attempt_leaves_the_outcome_unknown() {
        let (mut client, id, _) = writing();
        assert!(matches!(client.on_reply(unpaused(at(2)), id, lost()), LocalStep::Wait));
        let (id, _) = asked(client.on_deadline(unpaused(client.deadline().unwrap())));
        let end = ended(client.on_reply(unpaused(at(20)), id, refused(Code::SessionExpired)));
        assert_eq!(end, Outcome::Unknown { code: Code::LeaderLost });
    }

    #[test]
    fn a_refusal_that_only_another_node_could_lift_ends_the_operation_at_once() {
        for code in [Code::ShuttingDown, Code::NoSpace] {
            let refusal = refused(code);
            let (mut client, id, _) = writing();
            assert_eq!(ended(client.on_reply(unpaused(at(2)), id, refusal.clone())), refusal.outcome);
            assert!(client.close(TIMEOUT).is_some(), "the session is still open");
            let mut client = LocalClient::default();
            let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            assert_eq!(ended(client.on_reply(unpaused(at(2)), id, refusal.clone())), refusal.outcome);
            assert_eq!(client.deadline(), None, "no session is opened for nobody");
            let (id, _) = asked(client.begin(unpaused(at(3)), del(), TIMEOUT, || ID));
            let (_, write) = asked(client.on_reply(unpaused(at(4)), id, opened()));
            assert_eq!((write.session.opened, write.number), (Slot(7), 1));
        }
    }

    #[test]
    fn only_the_machine_ends_the_last_attempt_and_its_late_reply_counts() {
        let code = Code::DeadlinePassed;
        for late in [written(), reply(Outcome::Unknown { code }), refused(Code::Expired)] {
            let (mut client, id, _) = writing();
            assert_eq!(client.deadline(), None);
            assert!(matches!(client.on_deadline(unpaused(at(5000))), LocalStep::Wait));
            assert_eq!(end_after(&mut client, at(9000), id, late.clone()), late.outcome);
        }
    }

    /// A cluster of version 2, as seen at `now`.
    fn cluster(log_time: u64, now: Time) -> ClusterView {
        ClusterView { id: 5, version: 2, log_time: LogTime(log_time), are_replies_crowded: false, at: now }
    }

    #[test]
    fn after_any_outcome_the_next_write_is_sent_at_once_under_a_new_name() {
        let unknown = |code| reply(Outcome::Unknown { code });
        for code in Code::ALL {
            let failure = if code.is_unknown() { unknown(code) } else { refused(code) };
            let mut client = LocalClient::default();
            client.set_cluster(cluster(70_000, at(0)));
            let (id, first) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            ended(client.on_reply(unpaused(at(0)), id, written()));
            let (id, second) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            let (now, _) = end_of(&mut client, id, &failure);
            let (id, third) = asked(client.begin(unpaused(now), del(), TIMEOUT, || ID));
            let name = |request: &Request| (request.session.id, request.number);
            assert!(name(&third) > name(&second) && name(&second) > name(&first), "{code:?}");
            assert_eq!(third.low, third.number, "{code:?}: no earlier reply is kept");
            assert_eq!(ended(client.on_reply(unpaused(now), id, written())), written().outcome);
        }
    }

    #[test]
    fn an_unknown_write_can_be_settled_until_the_replies_behind_it_leave_no_space() {
        let mut client = LocalClient::default();
        client.keep_unknown_writes();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        let (now, _) = end_of(&mut client, id, &lost());
        let (mut id, _) = asked(client.begin(unpaused(now), del(), TIMEOUT, || ID));
        for (cause, low) in [(RefusalCause::OtherReplies, 1), (RefusalCause::OwnReplies, 2)] {
            client.on_reply(unpaused(now), id, reply(not_done(Code::Busy, cause.explain(""))));
            let again;
            (id, again) = asked(client.on_deadline(unpaused(client.deadline().unwrap())));
            assert_eq!((again.number, again.low), (2, low));
        }
    }

    #[test]
    fn a_write_in_doubt_that_finds_no_space_is_settled() {
        let refusal = refused(Code::NoSpace);
        for (settled, end) in [(written(), written()), (done(Answer::Never), refusal.clone())] {
            let mut client = LocalClient::default();
            client.set_cluster(cluster(70_000, at(0)));
            let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            client.on_reply(unpaused(at(1)), id, lost());
            let (id, _) = asked(client.on_deadline(unpaused(at(100))));
            assert!(matches!(client.on_reply(unpaused(at(101)), id, refusal.clone()), LocalStep::Wait));
            let (id, settle) = asked(client.on_deadline(unpaused(at(300))));
            assert_eq!(settle.op.write(), Some(&Op::Settle));
            assert_eq!(ended(client.on_reply(unpaused(at(301)), id, settled)), end.outcome);
        }
    }

    #[test]
    fn the_machine_ends_a_repeat_in_doubt_in_time_to_settle_it_unless_its_transfer_advances() {
        let repeating = || {
            let mut client = LocalClient::default();
            client.set_cluster(cluster(70_000, at(0)));
            let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            client.on_reply(unpaused(at(1)), id, lost());
            let (id, repeat) = asked(client.on_deadline(unpaused(at(750))));
            assert_eq!((repeat.deadline_ms, client.deadline()), (3_001, None));
            (client, id)
        };
        let (mut client, id) = repeating();
        assert!(matches!(client.on_deadline(unpaused(at(6_000))), LocalStep::Wait));
        assert_eq!(ended(client.on_reply(unpaused(at(9_000)), id, written())), written().outcome);

        for ending in [reply(Outcome::Unknown { code: Code::DeadlinePassed }), refused(Code::Expired)] {
            let (mut client, id) = repeating();
            assert!(matches!(client.on_reply(unpaused(at(3_751)), id, ending), LocalStep::Wait));
            let (id, settle) = asked(client.on_deadline(unpaused(at(4_800))));
            assert_eq!(settle.op.write(), Some(&Op::Settle));
            assert_eq!(ended(client.on_reply(unpaused(at(4_900)), id, written())), written().outcome);
        }
    }

    #[test]
    fn a_write_whose_repeat_is_withheld_ends_or_is_settled() {
        for is_in_doubt in [false, true] {
            let mut client = LocalClient::default();
            client.set_cluster(cluster(70_000, at(0)));
            let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            client.on_reply(unpaused(at(1)), id, if is_in_doubt { lost() } else { refused(Code::Busy) });
            let (id, _) = asked(client.on_deadline(unpaused(at(500))));
            let mut next = client.withhold(unpaused(at(500)), id);
            if is_in_doubt {
                let (id, settle) = asked(client.on_deadline(unpaused(at(1_500))));
                assert_eq!(settle.op.write(), Some(&Op::Settle));
                next = client.on_reply(unpaused(at(1_501)), id, done(Answer::Never));
            }
            assert!(matches!(ended(next), Outcome::NotDone { code: Code::Busy, .. }));
        }
    }

    #[test]
    fn after_a_stall_a_write_in_doubt_is_settled_once_and_never_repeated() {
        let stall = Duration::from_secs(1);
        let settling = || {
            let mut client = LocalClient::default();
            client.set_cluster(cluster(70_000, at(0)));
            let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            client.on_reply(unpaused(at(1)), id, lost());
            client.settle_late(unpaused(at(7_000)), stall);
            let (id, settle) = asked(client.on_deadline(unpaused(at(7_000))));
            assert_eq!(settle.op.write(), Some(&Op::Settle));
            (client, id)
        };
        let (mut client, id) = settling();
        assert_eq!(ended(client.on_reply(unpaused(at(7_001)), id, written())), written().outcome);

        let (mut client, id) = settling();
        client.on_reply(unpaused(at(7_001)), id, refused(Code::TooLate));
        assert!(matches!(ended(client.on_deadline(unpaused(at(7_900)))), Outcome::NotDone { .. }));

        let (mut client, id) = settling();
        client.on_reply(unpaused(at(7_001)), id, lost());
        client.settle_late(unpaused(at(8_000)), stall);
        assert!(matches!(ended(client.on_deadline(unpaused(at(8_000)))), Outcome::Unknown { .. }));
    }

    #[test]
    fn a_write_is_not_repeated_once_its_deadline_is_past_its_latest_end() {
        for (latest_end, is_repeated) in [(5_000, true), (4_999, false)] {
            let mut client = LocalClient::default();
            client.set_cluster(cluster(70_000, at(0)));
            let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            client.limit_delay(at(latest_end));
            client.on_reply(unpaused(at(1)), id, refused(Code::Busy));
            match client.on_deadline(unpaused(at(500))) {
                LocalStep::Ask(..) => assert!(is_repeated),
                next => assert!(!is_repeated && matches!(ended(next), Outcome::NotDone { code: Code::Busy, .. })),
            }
        }
    }

    #[test]
    fn the_address_of_a_leader_does_not_delay_the_next_attempt() {
        let (mut client, id, _) = writing();
        let refusal = Reply { leader: Some((NodeId(2), "db2:7001".into())), ..refused(Code::NoLeader) };
        assert!(matches!(client.on_reply(unpaused(at(2)), id, refusal), LocalStep::Wait));
        let again = client.deadline().unwrap();
        assert!(again < at(100), "{again}");
        asked(client.on_deadline(unpaused(again)));
    }

    #[test]
    fn a_write_that_names_a_wrong_log_time_is_repeated_with_the_present_one() {
        for (code, log_time) in [(Code::TooLate, 210_000), (Code::TooEarly, 1_000)] {
            let mut client = LocalClient::default();
            client.set_cluster(cluster(200_000, at(0)));
            let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
            assert!(matches!(client.on_reply(unpaused(at(1)), id, refused(code)), LocalStep::Wait));
            client.set_cluster(cluster(log_time, at(1000)));
            let (id, second) = asked(client.on_deadline(unpaused(at(1000))));
            let RequestOp::WriteOnce { valid_until, .. } = second.op else {
                panic!("{second:?}");
            };
            assert_eq!((second.number, valid_until), (2, LogTime(log_time + 5_000)));
            assert_eq!(ended(client.on_reply(unpaused(at(1001)), id, written())), written().outcome);
            asked(client.begin(unpaused(at(1002)), get(), TIMEOUT, || ID));
        }
    }

    #[test]
    fn a_first_attempt_keeps_its_name_and_its_doubt_when_the_client_takes_over() {
        let mut client = LocalClient::default();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        assert_eq!(ended(client.on_reply(unpaused(at(1)), id, written())), written().outcome);
        assert_eq!(client.deadline(), None);

        let (lost_id, first) = asked(client.begin(unpaused(at(2)), del(), TIMEOUT, || ID));
        assert_eq!((first.number, first.low), (2, 2));
        assert!(matches!(client.on_reply(unpaused(at(3)), id, written()), LocalStep::Wait), "an old reply");
        assert!(matches!(client.on_reply(unpaused(at(3)), lost_id, lost()), LocalStep::Wait));
        client.set_cluster(cluster(71_000, at(100)));
        let (id, second) = asked(client.on_deadline(unpaused(at(100))));
        assert_eq!((second.session, second.number, second.op), (first.session, 2, first.op));
        assert_eq!(ended(client.on_reply(unpaused(at(101)), id, written())), written().outcome);

        let (id, _) = asked(client.begin(unpaused(at(102)), del(), TIMEOUT, || ID));
        let settled = ended(client.on_reply(unpaused(at(103)), id, done(Answer::Never)));
        assert!(matches!(settled, Outcome::NotDone { .. }), "{settled:?}");

        let (id, _) = asked(client.begin(unpaused(at(200)), del(), TIMEOUT, || ID));
        assert_eq!(client.deadline(), None);
        assert!(matches!(end_after(&mut client, at(5200), id, lost()), Outcome::Unknown { .. }));
        assert_eq!(client.unknown_write().map(|write| write.number), Some(4));
    }

    #[test]
    fn an_open_that_is_lost_never_leaves_the_write_in_doubt() {
        let mut client = LocalClient::default();
        let (id, _) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        assert_eq!(end_of(&mut client, id, &lost()), (at(5000), not_done(Code::Expired, String::new())));
    }

    #[test]
    fn in_a_cluster_of_version_2_a_write_needs_no_session_and_can_be_settled() {
        let mut client = LocalClient::default();
        client.keep_unknown_writes();
        client.set_cluster(cluster(70_000, at(0)));
        let (id, write) = asked(client.begin(unpaused(at(0)), del(), TIMEOUT, || ID));
        let valid_until = LogTime(76_000);
        assert!(
            matches!(write.op, RequestOp::WriteOnce { valid_until: until, .. } if until == valid_until),
            "{write:?}"
        );
        assert_eq!(client.unknown_write(), None);
        let (_, end) = end_of(&mut client, id, &lost());
        assert_eq!(end, Outcome::Unknown { code: Code::LeaderLost });
        let unknown = client.unknown_write().expect("it has a name");
        let expected = WriteId { cluster: 5, client: ID, number: 1, valid_until };
        assert_eq!(unknown, expected);

        let mut another = LocalClient::default();
        let (_, settle) = asked(another.begin(unpaused(at(0)), Task::Settle(unknown), TIMEOUT, || 1));
        assert_eq!((settle.session.id, settle.number), (ID, 1));
        assert_eq!(settle.op, RequestOp::WriteOnce { valid_until, op: Op::Settle });
        assert!(another.close(TIMEOUT).is_none(), "there is no session to close");
    }
}
