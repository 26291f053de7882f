//! What a session can do in one step: admit requests, check rights, write, and end.
//!
//! [`Context::admit`] is the only way from a client to the machine (`one-admission`). So every protocol has the same
//! authorization, memory limit, load shedding, log and metrics.

use crate::access::right::shown;
use crate::access::{Access, Denied, Identity, Right, User};
use crate::client::{Client, State};
use crate::cluster::collector::{NoAnswer, Purpose};
use crate::config_requests;
use crate::front::Front;
use crate::host::{Action, Node};
use crate::in_flight::RequestEffect;
use crate::kept_replies::RELEASE_ID;
use crate::limits::ANSWER_HEAD_BYTES;
use crate::local_client::Now;
use crate::monitor::drops::DropReason;
use crate::monitor::metrics::{Arrival, RequestKind};
use crate::monitor::readiness::Readiness;
use crate::monitor::status;
use crate::monitor::unit_limits::Refusal;
use crate::port::Port;
use crate::redactor::Redactor;
use crate::rights;
use crate::shared::Shared;
use crate::table::Table;
use crate::trace::report::micros;
use bytes::Bytes;
use std::time::Duration;
use synod_engine::connections::Channel;
use synod_engine::machine::{Input, QUEUE_WAIT_MAX, RequestId, Status, busy_for};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::kv::{Author, lock};
use synod_proto::wire::{Code, Outcome, Request, RequestOp};

/// Output up to this size is copied to the end of the queue, so that many small replies need one write.
const COPIED_BYTES_MAX: usize = 16 * 1024;

/// One client and the shared state, for the duration of one step of its session.
pub struct Context<'a> {
    /// The time of the step.
    pub now: Time,
    /// The client that is served.
    pub client: &'a mut Client,
    /// What all sessions share.
    pub shared: &'a mut Shared,
    /// What the sessions of the front share.
    pub front: &'a mut dyn Front,
    /// All other connections.
    pub others: &'a Table,
    /// Requests that were answered without the machine. The session gets these replies after its step, like any others.
    pub(crate) answered: Vec<LocalAnswer>,
}

/// The outcome of a request that did not reach the machine.
pub(crate) struct LocalAnswer {
    pub(crate) request: u64,
    pub(crate) is_watch: bool,
    pub(crate) outcome: Outcome,
}

/// What a request costs the node.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// The expected size of its reply. The request reserves this memory until the reply comes, or is refused as `busy`.
    pub reply_bytes: usize,
    /// How much of the request's deadline has already passed in the socket.
    pub waited: Duration,
    /// Whether the session has already reserved memory for this operation. If so, the request is not refused for lack
    /// of memory.
    pub has_memory: bool,
}

impl Cost {
    /// A request with a short reply, whose deadline begins now.
    pub const SMALL: Cost = Cost::reserving(ANSWER_HEAD_BYTES);

    /// A request whose reply may have this size.
    pub const fn reserving(bytes: usize) -> Cost {
        Cost { reply_bytes: bytes, waited: Duration::ZERO, has_memory: false }
    }

    /// The memory to reserve for a request itself, in addition to its reply. Only a large one needs any, because the
    /// machine's queues count only its beginning.
    #[inline]
    pub fn request_bytes(op: &RequestOp) -> usize {
        if op.is_large() { op.payload_bytes() } else { 0 }
    }
}

impl Context<'_> {
    /// Passes a request to the machine, or refuses it. Either way the session gets a reply under this id.
    pub fn admit(&mut self, request_id: u64, request: Request, mut cost: Cost) {
        cost.reply_bytes += Cost::request_bytes(&request.op);
        if self.accept(request_id, &request.op, cost) {
            self.pass_on(request_id, request);
        }
    }

    /// Passes on a local client's request to free its cached replies. It needs no memory and has no reply, so only
    /// missing rights can stop it.
    #[inline]
    pub fn release(&mut self, release: Option<Request>) {
        if let Some(request) = release.filter(|request| self.authorize_request(&request.op).is_ok()) {
            self.pass_on(RELEASE_ID, request);
        }
    }

    /// Hands a request to the machine. A write names its user, if there are users.
    #[inline]
    fn pass_on(&mut self, request_id: u64, request: Request) {
        let id = self.request_id(request_id);
        let author = if let Access::Users(users) = &self.shared.access
            && request.op.write().is_some()
            && let Some(user) = users.user(&self.client.identity)
        {
            Author::Name(user.name.as_str().into())
        } else {
            Author::NOBODY
        };
        self.shared.inputs.push(Input::Client { id, request, author }.into());
    }

    /// Admits a request that the gateway answers itself.
    pub(crate) fn admit_local(&mut self, request_id: u64, op: &RequestOp, answer: impl FnOnce(&Self) -> Outcome) {
        if self.accept(request_id, op, Cost::SMALL) {
            self.answer(request_id, op, answer(self));
        }
    }

    /// The reading of the clock by which requests time out (`pause-is-no-overload`).
    #[inline]
    pub fn service_time(&self) -> Time {
        self.shared.service_clock.read(self.now)
    }

    /// The time for a local client.
    #[inline]
    pub fn clocks(&self) -> Now {
        Now { real: self.now, clock: self.shared.service_clock }
    }

    /// The longest stall of this node through which the client's current request may have waited.
    #[inline]
    pub fn stall(&self) -> Duration {
        // The second term covers a stall within the current turn, which no poll has noticed yet.
        self.client.stalled.longest().max(self.shared.stalls.of_input(self.service_time()))
    }

    /// The time left for an operation whose request has no deadline of its own. The time that the request has `waited`
    /// to be read is taken off `timeout` for its first write only.
    ///
    /// # Errors
    /// The refusal of a write that its client may have given up (`given-up-write-runs-soon-or-never`).
    #[inline]
    pub fn time_left(&self, op: &RequestOp, timeout: Duration, waited: &mut Duration) -> Result<Duration, Outcome> {
        if !op.has_effect() || op.read_only_txn().is_some() {
            return Ok(timeout);
        }
        let late = (*waited).max(self.stall());
        if late < timeout {
            return Ok(timeout - std::mem::take(waited));
        }
        let detail = format!("this node stood still or was overloaded for {late:.1?}, and the write may be that old");
        Err(Outcome::NotDone { code: Code::Busy, retry_after_ms: 0, detail, cause: None })
    }

    /// Records a request, and decides whether it may begin. If not, it is answered.
    fn accept(&mut self, request_id: u64, op: &RequestOp, cost: Cost) -> bool {
        let id = self.request_id(request_id);
        let at = self.now - cost.waited;

        if let Err(denied) = self.authorize_request(op) {
            self.shared.monitor.event_log.recorder.request(at, id, op);
            self.log_denial(&format!("{}: {denied}", op.name()));
            let outcome =
                Outcome::NotDone { code: denied.code, retry_after_ms: 0, cause: denied.cause, detail: denied.reason };
            self.answer(request_id, op, outcome);
            return false;
        }
        self.shared.monitor.request(at, id, op);

        // A watch reserves no memory. It can have any number of replies, which wait in the machine until there is space
        // for them.
        if let RequestOp::Watch { .. } | RequestOp::Unwatch { .. } = op {
            self.client.has_watched = true;
            return true;
        }

        let has_memory = cost.has_memory || self.shared.budget.has_room_for_answer(cost.reply_bytes);
        if !has_memory {
            self.shared.budget.refused_at = Some(self.now);
        }

        // A request that has waited long is refused as busy. Its deadline is near, so the node's time is better spent
        // on the requests of other clients.
        let is_accepted = cost.waited <= QUEUE_WAIT_MAX && has_memory;
        let reserved_bytes = if is_accepted { cost.reply_bytes } else { 0 };
        self.client.note_reply(reserved_bytes, &self.shared.budget);

        let kind = RequestKind::of(op);
        let is_read = !op.has_effect() || op.read_only_txn().is_some();
        let effect = if !is_read {
            RequestEffect::Writes
        } else if rights::lists_lease_keys(op) {
            RequestEffect::ListsLeaseKeys
        } else {
            RequestEffect::Reads
        };
        self.client.in_flight.insert(request_id, reserved_bytes, effect, Arrival { kind, at });

        if !is_accepted {
            self.answer(request_id, op, busy_for(cost.waited));
        }
        is_accepted
    }

    fn answer(&mut self, request: u64, op: &RequestOp, outcome: Outcome) {
        self.answered.push(LocalAnswer { request, is_watch: matches!(op, RequestOp::Watch { .. }), outcome });
    }

    pub(crate) fn authorize_request(&self, op: &RequestOp) -> Result<(), Denied> {
        match op {
            _ if self.shared.access.is_open() => Ok(()),
            // A client that has logged out must still be able to end its watches.
            RequestOp::Unwatch { .. } if self.client.has_watched => Ok(()),
            RequestOp::ClusterConfig(request) if request.as_voter => config_requests::authorize_voter(request, self),
            // `open-only-once-current`: until the node knows its users, any certificate has the monitor's rights. Those
            // also allow requests that name no key. So the admin check refuses every request except diagnostics.
            _ if matches!(self.shared.access, Access::Unknown) && !rights::is_diagnosis(op) => {
                self.authorize(Right::Admin).or_else(|denied| self.reconsider(op, denied))
            }
            _ => rights::of_request(op, &mut |needed| self.authorize(needed))
                .or_else(|denied| self.reconsider(op, denied)),
        }
    }

    /// Admits the few requests that need no user's right, and otherwise returns the denial.
    #[cold]
    fn reconsider(&self, op: &RequestOp, denied: Denied) -> Result<(), Denied> {
        // No node is current before its cluster is founded.
        let is_founder = matches!(
            (&self.shared.access, &self.client.identity, op),
            (Access::Unknown, Identity::Certificate(_), RequestOp::Init(_))
        );
        // A command that runs as a voter must find the members, and see whether they have applied its change.
        let finds_members = self.client.node_of_certificate().is_some() && rights::is_diagnosis(op);
        if is_founder || finds_members {
            return Ok(());
        }
        Err(if denied.is_final() { self.advise(op, denied) } else { denied })
    }

    /// Adds advice to the denial of a lock, or of a new lease. A lease's id is random unless the client has chosen a
    /// prefix, so the user may have no right to write it.
    #[cold]
    fn advise(&self, op: &RequestOp, denied: Denied) -> Denied {
        let Some(user) = self.user() else { return denied };

        // The libraries offer no other prefix for the lease of a lock.
        if let Some(name) = rights::claimed_lock(op)
            && !user.may(Right::Write(&[lock::PREFIX.as_bytes(), name].concat()))
        {
            let right = |prefix: &str| shown(&[b"write=", prefix.as_bytes(), name].concat());
            let [own, queue] = [lock::PREFIX, lock::QUEUE_PREFIX].map(right);
            return Denied::new(format!(
                "{denied}: this lock needs own= with a prefix of its name, or the rights {own} and {queue}"
            ));
        }

        if rights::granted_lease(op).is_none() {
            return denied;
        }
        match user.writable_prefix() {
            Some(prefix) => Denied::new(format!(
                "{denied}, the id of the new lease: begin the id with a prefix that this user may write, such as {} \
                 (--prefix of `synod lease`, or \"prefix\" in the HTTP API)",
                shown(prefix)
            )),
            None => denied,
        }
    }

    /// Replaces a page of a lease's keys by a denial, if the user may not read all of them.
    #[cold]
    pub(crate) fn authorize_lease_keys(&self, outcome: &mut Outcome) {
        if let Err(Denied { code, .. }) = rights::of_lease_keys(outcome, &mut |needed| self.authorize(needed)) {
            // The usual denial would name the key.
            let name = self.user().map_or("this user", |user| &user.name);
            let detail = format!("{name} may not list the keys of this lease: it has a key that {name} may not read");
            *outcome = Outcome::NotDone { code, retry_after_ms: 0, detail, cause: None };
        }
    }

    pub(crate) fn request_id(&self, request: u64) -> RequestId {
        let connection = self.client.id;
        RequestId { connection, request }
    }

    /// Checks that the client's user has a right.
    pub(crate) fn authorize(&self, needed: Right<'_>) -> Result<(), Denied> {
        if self.client.remote.is_none() {
            return Ok(());
        }
        self.shared.access.judge(&self.client.identity, needed).map_err(|denied| self.qualify(denied))
    }

    /// Makes a denial transient unless it holds at every node (`only-current-node-forbids`).
    #[cold]
    pub(crate) fn qualify(&self, denied: Denied) -> Denied {
        if self.shared.access.is_denial_final(&self.client.identity, self.shared.is_current(self.now)) {
            denied
        } else {
            denied.into_transient()
        }
    }

    /// Checks that the client's connection is secured as `--tls-mode` demands.
    #[inline]
    pub(crate) fn check_channel(&self) -> Result<(), String> {
        self.shared.security().check_client(&self.client.channel)
    }

    /// Checks `--tls-mode` for a command or page of the debug port, which answers probes on loopback without TLS. With users,
    /// a secret may be sent there in plaintext, and decides. Without users, only a certificate protects the data.
    pub(crate) fn check_debug_channel(&self) -> Result<(), String> {
        let is_relayed = self.client.remote.is_none();
        if is_relayed || !self.shared.access.is_open() {
            return Ok(());
        }
        self.check_channel()
    }

    /// Checks `--tls-mode` for the Redis and Sentinel ports, where `--redis-plaintext` lets a client sign in without TLS.
    #[inline]
    pub fn check_redis_channel(&self) -> Result<(), String> {
        match self.client.channel {
            Channel::Plain if self.shared.config.redis_plaintext => self.check_plain_redis_channel(),
            _ => self.check_channel(),
        }
    }

    fn check_plain_redis_channel(&self) -> Result<(), String> {
        if self.shared.access.is_open() {
            return Err("--redis-plaintext admits nobody until `synod user add` has added a user".into());
        }
        Ok(())
    }

    /// Logs that the client lacks a right.
    #[cold]
    pub(crate) fn log_denial(&mut self, denial: &str) {
        self.log_past_denial(denial, self.authorize(Right::User).is_ok());
    }

    /// The same if the client may have signed in or out since. A client that had no user has also failed to sign in.
    /// The denials of users can name keys, so they must not appear among those failures, which every monitor sees.
    #[cold]
    pub fn log_past_denial(&mut self, denial: &str, had_user: bool) {
        if matches!(self.shared.access, Access::Unknown) {
            return; // the client has done nothing wrong
        }

        let line = format!("{}: {denial}", self.client.address());
        self.shared.monitor.warn("forbidden", self.now, &line);
        if !had_user {
            self.shared.monitor.failed_sign_ins.add(self.client, denial, self.now);
        }
    }

    /// Counts and logs a Redis command, transaction or script that was refused at a limit.
    pub fn log_refusal(&mut self, refusal: Refusal) {
        let monitor = &mut self.shared.monitor;
        monitor.warn("redis_limit", self.now, &format!("{}: {}", self.client.address(), refusal.line()));
        monitor.metrics.limit_refusals.add(refusal, self.now);
    }

    /// Queues output, and leaves `bytes` empty.
    #[inline]
    pub fn write(&mut self, bytes: &mut Vec<u8>) {
        let output = &mut self.client.buffers.output;
        if bytes.len() > COPIED_BYTES_MAX {
            output.push(std::mem::take(bytes).into());
        } else {
            output.push_copy(bytes);
            bytes.clear();
        }
    }

    /// Queues output that may share its memory with the store.
    pub(crate) fn write_shared(&mut self, bytes: Bytes) {
        let output = &mut self.client.buffers.output;
        if bytes.len() > COPIED_BYTES_MAX {
            output.push(bytes);
        } else {
            output.push_copy(&bytes);
        }
    }

    /// Records why the node is about to end the session. The end is then logged and counted.
    pub fn note_drop(&mut self, reason: DropReason, detail: &'static str) {
        if self.client.state == State::Open {
            self.client.drop_cause = Some((reason, detail));
        }
    }

    /// Queues the last bytes, and ends the session. The client gets a moment to read them.
    pub fn finish(&mut self, bytes: impl Into<Bytes>) {
        self.client.buffers.output.push(bytes.into());
        self.client.state = State::Ending;
    }

    /// Closes the connection, and drops its unsent output.
    pub fn close(&mut self) {
        self.client.state = State::Closed;
    }

    /// The Unix time in microseconds.
    #[inline]
    pub fn unix_us(&self) -> u64 {
        let (at, unix_us) = self.shared.clock;
        unix_us.saturating_add(self.now.since(at).as_micros() as u64)
    }

    /// The node's status, without the fields that this client may not see.
    pub(crate) fn status(&self, node: &Node<'_>) -> serde_json::Value {
        let Shared { monitor, faults, .. } = &*self.shared;
        let usage = node.host.usage();

        let mut view =
            status::view(node.machine, &monitor.storage, &self.shared.security_status(node), self.now, faults);
        view.recent_elections = Some(monitor.metrics.elections.recent(self.now));
        view.cpu_us = Some(micros(usage.cpu_time));
        view.resident_bytes = usage.resident_bytes;
        view.redis_refusal = monitor.metrics.limit_refusals.last(self.now);
        view.redis_redeliver.clone_from(&self.shared.settings().redis_redeliver);
        if let Some(stored) = &self.shared.cluster_config {
            view.config_slot = Some(stored.slot.0);
            view.changed_flags = self.shared.config.founding.changed(&stored.config);
            view.removed_flags = self.shared.config.founding.removed(&stored.config);
        }
        view.plain_ports = Port::plaintext(&self.shared.config);
        view.redis_password_problem = self.shared.password_problem();
        view.lease_prefix = self.lease_prefix().map(|prefix| String::from_utf8_lossy(prefix).into_owned());

        let mut status = view.to_json();
        if let Some(redactor) = self.redactor() {
            redactor.status(&mut status);
        }
        status
    }

    /// The client's user. `None`: the node has no users, or none with the client's identity.
    pub(crate) fn user(&self) -> Option<&User> {
        self.shared.access.user(&self.client.identity)
    }

    /// Where the id of a new lease begins if the client names no prefix.
    pub(crate) fn lease_prefix(&self) -> Option<&[u8]> {
        self.user()?.lease_prefix()
    }

    /// The readiness of the node, which includes that it knows whom to admit.
    pub(crate) fn readiness(&self, node: &Node<'_>, status: &Status) -> Readiness {
        Readiness::of(node.machine, status, &self.shared.access, self.now)
    }

    /// The filter for this client's diagnostic output. `None`: the client may see everything.
    pub(crate) fn redactor(&self) -> Option<Redactor> {
        self.authorize(Right::Admin).err()?;
        Some(Redactor(self.user().map(|user| user.grants.clone()).unwrap_or_default()))
    }

    /// Asks each of `nodes` to run the debug command `line`. The session gets all answers at once, within `timeout`.
    /// Returns `false` if too many questions are open.
    pub fn ask_nodes(
        &mut self,
        node: &Node<'_>,
        nodes: &[NodeId],
        line: &[u8],
        purpose: Purpose,
        timeout: Duration,
    ) -> bool {
        let users_slot = self.shared.sources.number();
        let Shared { queries, actions, config, .. } = &mut *self.shared;
        let Some(question) = queries.collector.begin(self.now, self.client.id, nodes.iter().copied(), purpose, timeout)
        else {
            return false;
        };

        let line = Bytes::copy_from_slice(line);
        for id in nodes.iter().copied() {
            if id == config.node {
                queries.own_commands.push((question, line.clone()));
                continue;
            }
            match node.host.peers().get(&id).map_or(Err("no such node"), |peer| peer.debug_link()) {
                Ok(link) => {
                    let frame = synod_proto::wire::Frame::Debug { line: line.clone(), users_slot };
                    actions.push(Action::Send(link, question, Box::new(frame)));
                }
                Err(reason) => queries.collector.answer(question, id, Err(NoAnswer::Unreachable(reason))),
            }
        }
        true
    }

    /// Asks all nodes for their reports, as [`Context::ask_nodes`] does.
    pub(crate) fn ask_for_reports(&mut self, node: &Node<'_>, events: usize, is_for_page: bool) -> bool {
        let members = node.machine.node_list(self.now).nodes;
        let mut nodes: Vec<NodeId> = members.iter().map(|member| member.node).collect();
        // A trace uses the clock of this node, even if it was removed.
        if !nodes.contains(&self.shared.config.node) {
            nodes.push(self.shared.config.node);
        }
        let line = crate::cluster::trace::report_command(events, is_for_page);
        let purpose = if is_for_page { Purpose::Page } else { Purpose::Debug };
        self.ask_nodes(node, &nodes, line.as_bytes(), purpose, crate::limits::TRACE_TIMEOUT)
    }
}
