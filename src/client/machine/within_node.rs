//! A client that runs inside a node and sends requests only to that node. It serves the debug, Redis and HTTP ports.

use super::ClientMachine;
use super::sending::{Readiness, begin_attempt, prepare};
use crate::operation::Operation;
use crate::options::Options;
use synod_paxos::LogTime;
use synod_paxos::time::Time;
use synod_proto::wire::{Request, RequestOp};

/// The node itself.
const ENDPOINT: usize = 0;

/// An operation during its first attempt. Nearly all end with it, and never need the queues and timers of the client.
/// The client must get no input until [`ClientMachine::end_first`] or [`ClientMachine::take_over`].
#[derive(Debug)]
pub struct FirstAttempt {
    serial: u64,
    operation: Operation,
    /// The id of its request.
    pub request_id: u64,
    /// When the client must take over, if there is no reply.
    pub deadline: Time,
}

#[doc(hidden)]
impl ClientMachine {
    /// A client inside the node that answers it. Its one connection is always open, and it dials no leader: the node
    /// forwards requests.
    pub fn within_node(options: Options) -> ClientMachine {
        let options = Options { follow_leader: false, ..options };
        let mut client = ClientMachine::new(vec!["this node".into()], options);
        client.links.connect_within_node();
        client
    }

    /// Sets what the node of this process knows of the cluster, in place of a HELLO.
    pub fn set_cluster_clock(&mut self, version: u16, log_time: LogTime, now: Time) {
        self.links.clock().set(version, log_time, now);
    }

    /// Begins an operation on the fast path, which bypasses the client's queues and timers. Returns the same request
    /// that [`Input::Submit`](super::Input::Submit) would send.
    ///
    /// # Errors
    /// Returns the operation if it cannot be sent at once, or is a watch. The caller must then submit it normally.
    pub fn begin_first(
        &mut self,
        now: Time,
        token: u64,
        op: RequestOp,
        deadline: Time,
    ) -> Result<(FirstAttempt, Request), RequestOp> {
        if !self.operations.is_empty() || matches!(op, RequestOp::Watch { .. }) || self.refusal(&op).is_some() {
            return Err(op);
        }

        let mut operation = Operation::new(token, op, now, deadline);
        let Readiness::Ready = prepare(now, &mut operation, ENDPOINT, &mut self.links, &mut self.writes) else {
            return Err(operation.op);
        };

        let serial = self.operations.next_serial();
        let timeout = self.options.attempt_timeout;
        let (attempt, request) = begin_attempt(now, serial, &mut operation, ENDPOINT, timeout, &self.writes);
        let first =
            FirstAttempt { serial, operation, request_id: attempt.request_id, deadline: attempt.until.min(deadline) };
        Ok((first, request))
    }

    /// The first attempt was carried out, which ends its operation.
    pub fn end_first(&mut self, first: &FirstAttempt) {
        if let Some(name) = &first.operation.name {
            self.writes.end(name, None);
        }
    }

    /// Continues as if the operation had been submitted: its attempt is awaited.
    pub fn take_over(&mut self, now: Time, first: FirstAttempt) {
        self.operations.insert(first.serial, first.operation);
        self.operations.wake_at(first.deadline);
        self.links.sent(ENDPOINT, now);
    }

    /// Stops repeating a write that is in doubt, and settles it. Returns `false` if there is none.
    pub fn settle_doubtful_write(&mut self, now: Time) -> bool {
        let serial = self.operations.serials().pop();
        let operation = serial.and_then(|serial| self.operations.get_mut(serial));
        operation.is_some_and(|operation| operation.settle_from(now))
    }

    /// Stops repeating a write that is in doubt, and settles it by `deadline`. Returns `false` if there is none.
    pub fn settle_doubtful_write_by(&mut self, now: Time, deadline: Time) -> bool {
        let serial = self.operations.serials().pop();
        let operation = serial.and_then(|serial| self.operations.get_mut(serial));
        let Some(operation) = operation.filter(|operation| operation.settles_at().is_some()) else { return false };
        operation.deadline = deadline;
        operation.settle_from(now)
    }

    /// Lets the current write be repeated until its deadline, and end as unknown if it is still in doubt then.
    pub fn never_settle(&mut self) {
        let serial = self.operations.serials().pop();
        if let Some(operation) = serial.and_then(|serial| self.operations.get_mut(serial)) {
            operation.never_settle();
        }
    }

    /// From when a write that is in doubt is settled instead of repeated. `None`: there is no such write.
    pub fn settles_at(&self) -> Option<Time> {
        let serial = self.operations.serials().pop()?;
        self.operations.get(serial)?.settles_at()
    }

    /// Declares that the caller will not settle any write whose outcome is unknown. The next write then lets the
    /// cluster drop the cached replies to those writes.
    pub fn release_unknown_writes(&mut self) {
        self.writes.release_unknown();
    }
}
