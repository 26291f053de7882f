//! Sending attempts: choosing the endpoint for an operation, and giving a write its name, which identifies it across
//! retries.

use super::{ClientMachine, Effect, TRY_BITS};
use crate::links::Links;
use crate::operation::{Attempt, Operation, Wait};
use crate::outcome::{Cause, End, Failure};
use crate::write_id::WriteId;
use crate::writes::Writes;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_proto::versions::Capability;
use synod_proto::wire::{Code, Frame, Request, RequestOp, Served};

/// Whether an operation can be sent to a connected endpoint.
pub(super) enum Readiness {
    Ready,
    /// Too many writes are outstanding.
    Later,
    /// This endpoint cannot serve it.
    Unfit(Failure),
}

impl ClientMachine {
    /// Sends queued operations if an endpoint is connected.
    pub(super) fn send_ready(&mut self, now: Time, effects: &mut Vec<Effect>) {
        // This runs after every input, so it must not scan a queue that grows while the client is disconnected.
        if self.links.is_blocked(now, &self.options) {
            return;
        }

        for _ in 0..self.operations.ready() {
            let Some(serial) = self.operations.next_ready() else {
                return;
            };
            let Some(operation) = self.operations.get_mut(serial) else {
                continue;
            };

            let up = if operation.is_for_any_node() {
                self.links.up_for_reads(now, &self.options, effects)
            } else {
                self.links.up()
            };
            let Some(endpoint) = up else {
                self.operations.make_ready(serial);
                continue;
            };

            match prepare(now, operation, endpoint, &mut self.links, &mut self.writes) {
                Readiness::Ready => self.send(now, serial, endpoint, effects),
                Readiness::Later => self.operations.make_ready(serial),
                Readiness::Unfit(failure) => self.pass_over(now, serial, endpoint, failure, effects),
            }
        }
    }

    /// Moves an operation on from a connected endpoint that cannot serve it. Once every endpoint has been tried, the
    /// operation ends, unless it is a write whose outcome is in doubt.
    fn pass_over(&mut self, now: Time, serial: u64, endpoint: usize, failure: Failure, effects: &mut Vec<Effect>) {
        let Some(operation) = self.operations.get_mut(serial) else {
            return;
        };
        operation.refuse_attempt(failure);
        operation.passed_over += 1;

        // Close the idle connection, so that the next HELLO shows whether the node has been upgraded. An idle
        // connection may not reveal that the node has restarted.
        self.links.close_idle(endpoint, now, effects);

        if operation.passed_over >= self.links.all().count() && !operation.is_in_doubt() {
            return match operation.compacted {
                Some(after) => self.finish(serial, End::Done(Served::Compacted { after }), effects),
                None => self.give_up(serial, effects),
            };
        }
        self.links.cannot_serve(endpoint);
        self.retry(now, serial, Duration::ZERO);
    }

    fn send(&mut self, now: Time, serial: u64, endpoint: usize, effects: &mut Vec<Effect>) {
        let operation = self.operations.get_mut(serial).expect("taken from the queue, still there");
        let timeout = self.options.attempt_timeout;
        let (attempt, mut request) = begin_attempt(now, serial, operation, endpoint, timeout, &self.writes);
        if let RequestOp::Watch { range, .. } = &mut request.op {
            // A node of version 8 does not know the request, and sends a delete for each key instead.
            range.reports_emptied &= Capability::ContinuedRevisions.is_in(self.links.version_of(endpoint));
            self.links.start_keepalive(endpoint, now);
        }
        effects.push(Effect::Send { endpoint, request_id: attempt.request_id, frame: Frame::Request(request) });
        self.operations.wake_at(attempt.until);
        self.links.sent(endpoint, now);
    }
}

/// Begins the next attempt of an operation, and returns it with its request. `timeout` is that of a first attempt.
pub(super) fn begin_attempt(
    now: Time,
    serial: u64,
    operation: &mut Operation,
    endpoint: usize,
    timeout: Duration,
    writes: &Writes,
) -> (Attempt, Request) {
    let low = operation.name.map_or(0, |name| writes.low(&name));
    let until = operation.attempt_until(now, timeout);

    operation.tries += 1;
    operation.attempts += 1;
    let attempt = Attempt {
        request_id: (serial << TRY_BITS) | (operation.attempts & ((1 << TRY_BITS) - 1)),
        endpoint,
        sent: now,
        until,
    };

    operation.wait = Wait::Answer(attempt);
    (attempt, operation.request(now, low))
}

/// Checks whether an operation can be sent to this endpoint. A write gets its name only now, because a number that is
/// assigned but never sent would keep the cluster from dropping the cached replies to later writes.
pub(super) fn prepare(
    now: Time,
    operation: &mut Operation,
    endpoint: usize,
    links: &mut Links,
    writes: &mut Writes,
) -> Readiness {
    if links.version_of(endpoint) < operation.op.version() {
        // The node would close the connection if it got a request that it does not know.
        let address = &links.get(endpoint).address;
        let detail = format!("{address} runs an older build, which does not know this request");
        return Readiness::Unfit(Failure::new(Cause::Code(Code::NotSupported), detail));
    }
    if !operation.needs_name() {
        return Readiness::Ready;
    }

    let must_keep_name = operation.is_in_doubt() || operation.is_settle();
    let clock = links.clock();
    // The write's time limit may come from a node with a wrong log clock, such as one that is waiting to be added. If
    // the limit is outdated and the write cannot have run, give it a new name.
    if !must_keep_name
        && let Some(name) = operation.name
        && clock.is_outdated(name.valid_until, now, operation.runs_until())
    {
        operation.forget_name();
        writes.end(&name, None);
    }

    if operation.name.is_none() {
        operation.name = writes.name(clock.valid_until(now, operation.runs_until()));
    }

    match &mut operation.name {
        None => Readiness::Later, // no write number is free yet
        Some(name) => check_cluster(name, must_keep_name, endpoint, links),
    }
}

/// A write that may have reached a cluster goes to no other one (`write-stays-in-cluster`).
fn check_cluster(name: &mut WriteId, is_bound: bool, endpoint: usize, links: &Links) -> Readiness {
    let cluster = match links.cluster_of(endpoint) {
        0 => name.cluster, // the node does not know its cluster yet
        cluster => cluster,
    };

    if is_bound && name.cluster != 0 && name.cluster != cluster {
        let id = name.cluster;
        let address = &links.get(endpoint).address;
        let detail = format!("the write belongs to cluster {id:016x}, {address} to {cluster:016x}");
        return Readiness::Unfit(Failure::new(Cause::Protocol, detail));
    }
    name.cluster = cluster;
    Readiness::Ready
}
