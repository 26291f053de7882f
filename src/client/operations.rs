//! The open operations of a client: by serial, and by what they wait for.
//!
//! Serials ascend, and operations end in about the order in which they began. So a sorted queue is enough: it is
//! searched by bisection, loses its first element without moving the others, and keeps its memory while no operation is
//! open.
//!
//! Not here: the state of an operation (`operation`), and its progress ([`super::machine`]).

use super::operation::{Attempt, Operation, Wait};
use std::collections::VecDeque;
use synod_paxos::time::Time;

/// All open operations. Invariant: serials ascend.
#[derive(Debug, Default)]
pub(super) struct Operations {
    /// Boxed, so that closing a gap moves few bytes.
    open: VecDeque<(u64, Box<Operation>)>,
    /// The last serial.
    serial: u64,
    /// Number of operations of the caller. The others open and close the session.
    callers: usize,
    /// Number of watches, which are among those of the caller.
    watches: usize,
    /// Serials of operations in [`Wait::Queue`], in order.
    ready: VecDeque<u64>,
    /// Serials of operations in [`Wait::Session`], in order.
    waiting: VecDeque<u64>,
    /// No operation has anything to do before this time.
    wake: Option<Time>,
}

impl Operations {
    /// Adds an operation to the queue, and returns its serial, which is above all earlier ones.
    pub(super) fn push(&mut self, operation: Operation) -> u64 {
        let serial = self.next_serial();
        self.insert(serial, operation);
        self.ready.push_back(serial);
        serial
    }

    /// Takes a serial above all earlier ones.
    pub(super) fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Adds the operation with the last serial, but not to the queue.
    pub(super) fn insert(&mut self, serial: u64, operation: Operation) {
        assert_eq!(serial, self.serial, "serials ascend");
        self.callers += usize::from(operation.is_caller());
        self.watches += usize::from(operation.is_watch());
        self.wake_at(operation.deadline);
        self.open.push_back((serial, Box::new(operation)));
    }

    fn place(&self, serial: u64) -> Option<usize> {
        self.open.binary_search_by_key(&serial, |(serial, _)| *serial).ok()
    }

    pub(super) fn get(&self, serial: u64) -> Option<&Operation> {
        self.place(serial).map(|place| &*self.open[place].1)
    }

    pub(super) fn get_mut(&mut self, serial: u64) -> Option<&mut Operation> {
        self.place(serial).map(|place| &mut *self.open[place].1)
    }

    pub(super) fn remove(&mut self, serial: u64) -> Option<Box<Operation>> {
        let place = self.place(serial)?;
        let (_, operation) = self.open.remove(place)?;
        self.callers -= usize::from(operation.is_caller());
        self.watches -= usize::from(operation.is_watch());
        match operation.wait {
            Wait::Queue => self.ready.retain(|ready| *ready != serial),
            Wait::Session => self.waiting.retain(|waiting| *waiting != serial),
            Wait::Backoff(_) | Wait::Answer(_) => {}
        }
        Some(operation)
    }

    /// Removes all operations.
    pub(super) fn clear(&mut self) {
        *self = Operations { serial: self.serial, ..Operations::default() };
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Number of operations of the caller.
    pub(super) fn callers(&self) -> usize {
        self.callers
    }

    /// Number of the caller's watches.
    pub(super) fn watches(&self) -> usize {
        self.watches
    }

    /// Number of the caller's operations that are no watches.
    pub(super) fn calls(&self) -> usize {
        self.callers - self.watches
    }

    /// The earliest deadline of an operation.
    pub(super) fn first_deadline(&self) -> Option<Time> {
        self.iter().map(|(_, operation)| operation.deadline).min()
    }

    fn iter(&self) -> impl Iterator<Item = (u64, &Operation)> {
        self.open.iter().map(|(serial, operation)| (*serial, &**operation))
    }

    /// The serials of the operations that match, in order.
    pub(super) fn find(&self, matches: impl Fn(&Operation) -> bool) -> Vec<u64> {
        let found = self.iter().filter(|(_, operation)| matches(operation));
        found.map(|(serial, _)| serial).collect()
    }

    /// Number of operations in the queue.
    pub(super) fn ready(&self) -> usize {
        self.ready.len()
    }

    /// Takes the first operation from the queue. It must go somewhere.
    pub(super) fn next_ready(&mut self) -> Option<u64> {
        self.ready.pop_front()
    }

    /// Puts an operation at the end of the queue.
    pub(super) fn make_ready(&mut self, serial: u64) {
        if let Some(operation) = self.get_mut(serial) {
            operation.wait = Wait::Queue;
            self.ready.push_back(serial);
        }
    }

    /// The operation waits until this time before its next attempt.
    pub(super) fn back_off(&mut self, serial: u64, until: Time) {
        if let Some(operation) = self.get_mut(serial) {
            operation.wait = Wait::Backoff(until);
            self.wake_at(until);
        }
    }

    /// The operation waits for the session.
    pub(super) fn await_session(&mut self, serial: u64) {
        if let Some(operation) = self.get_mut(serial) {
            operation.wait = Wait::Session;
            self.waiting.push_back(serial);
        }
    }

    /// The latest deadline of the operations that wait for the session; `None`: there are none.
    pub(super) fn session_deadline(&self) -> Option<Time> {
        let waiting = self.waiting.iter().filter_map(|serial| self.get(*serial));
        waiting.map(|operation| operation.deadline).max()
    }

    /// The session is open: the operations that wait for it join the queue.
    pub(super) fn on_session_opened(&mut self) {
        while let Some(serial) = self.waiting.pop_front() {
            self.make_ready(serial);
        }
    }

    /// When an operation next has something to do.
    pub(super) fn wake(&self) -> Option<Time> {
        self.wake
    }

    /// An operation has something to do at this time.
    pub(super) fn wake_at(&mut self, moment: Time) {
        self.wake = Some(self.wake.map_or(moment, |wake| wake.min(moment)));
    }

    /// Computes [`Operations::wake`] again, after everything that was due is done.
    pub(super) fn set_wake(&mut self) {
        let moments = self.iter().map(|(_, operation)| match operation.wait {
            Wait::Backoff(until) => until.min(operation.deadline),
            Wait::Answer(attempt) => attempt.until.min(operation.deadline),
            Wait::Session | Wait::Queue => operation.deadline,
        });
        self.wake = moments.min();
    }

    /// The operations whose deadline has passed. Those of the caller come first, as the session's own have the reason.
    pub(super) fn late(&self, now: Time) -> Vec<u64> {
        let is_late = |operation: &Operation| operation.deadline <= now;
        let mut late = self.find(|operation| operation.is_caller() && is_late(operation));
        late.extend(self.find(|operation| !operation.is_caller() && is_late(operation)));
        late
    }

    /// The attempts that have waited too long.
    pub(super) fn timed_out(&self, now: Time) -> Vec<(u64, Attempt)> {
        let attempts = self.iter().filter_map(|(serial, operation)| Some((serial, *operation.attempt()?)));
        attempts.filter(|(_, attempt)| attempt.until <= now).collect()
    }

    /// The operations whose backoff has ended join the queue.
    pub(super) fn end_backoffs(&mut self, now: Time) {
        let over = self.find(|operation| matches!(operation.wait, Wait::Backoff(until) if until <= now));
        for serial in over {
            self.make_ready(serial);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::operation::Purpose;
    use super::*;
    use synod_proto::wire::RequestOp;

    fn operations(count: u64) -> Operations {
        let mut operations = Operations::default();
        for token in 1..=count {
            let deadline = Time::from_millis(100 * token);
            let operation = Operation::new(Purpose::Caller(token), RequestOp::Status, Time::ZERO, deadline);
            assert_eq!(operations.push(operation), token);
        }
        operations
    }

    #[test]
    fn operations_are_found_by_serial_whatever_ended_before() {
        let mut operations = operations(9);
        for serial in [3, 4, 7, 8] {
            operations.remove(serial).expect("it is open");
        }
        for (ended, left) in [(5, vec![1, 2, 6, 9]), (1, vec![2, 6, 9]), (9, vec![2, 6])] {
            let operation = operations.remove(ended).expect("it is open");
            assert_eq!(operation.purpose, Purpose::Caller(ended));
            assert!(operations.remove(ended).is_none() && operations.get(ended).is_none());
            assert_eq!(operations.find(|_| true), left);
            assert_eq!((operations.callers(), operations.ready()), (left.len(), left.len()));
            for serial in left {
                let found = operations.get_mut(serial).map(|operation| operation.purpose);
                assert_eq!(found, Some(Purpose::Caller(serial)));
            }
        }
    }

    #[test]
    fn an_operation_waits_for_one_thing_at_a_time() {
        let mut operations = operations(3);
        assert_eq!(operations.next_ready(), Some(1));
        operations.await_session(1);
        assert_eq!(operations.session_deadline(), Some(Time::from_millis(100)));
        assert_eq!(operations.next_ready(), Some(2));
        operations.back_off(2, Time::from_millis(50));
        assert_eq!(operations.wake(), Some(Time::from_millis(50)));
        operations.end_backoffs(Time::from_millis(50));
        operations.on_session_opened();
        let order: Vec<u64> = std::iter::from_fn(|| operations.next_ready()).collect();
        assert_eq!(order, [3, 2, 1]);
        operations.set_wake();
        assert_eq!(operations.wake(), Some(Time::from_millis(100)));
        assert_eq!(operations.late(Time::from_millis(200)), [1, 2]);
    }
}
