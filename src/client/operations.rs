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
    /// Number of watches.
    watches: usize,
    /// Serials of operations in [`Wait::Queue`], in order.
    ready: VecDeque<u64>,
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
        self.watches -= usize::from(operation.is_watch());
        if operation.wait == Wait::Queue {
            self.ready.retain(|ready| *ready != serial);
        }
        Some(operation)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.open.len()
    }

    /// Number of watches.
    pub(super) fn watches(&self) -> usize {
        self.watches
    }

    /// Number of operations that are no watches.
    pub(super) fn calls(&self) -> usize {
        self.len() - self.watches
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

    /// The serials of all operations, in order.
    pub(super) fn serials(&self) -> Vec<u64> {
        self.find(|_| true)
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
            Wait::Queue => operation.deadline,
        });
        self.wake = moments.min();
    }

    /// The operations whose deadline has passed.
    pub(super) fn late(&self, now: Time) -> Vec<u64> {
        self.find(|operation| operation.deadline <= now)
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
    use super::*;
    use synod_proto::wire::RequestOp;

    fn operations(count: u64) -> Operations {
        let mut operations = Operations::default();
        for token in 1..=count {
            let deadline = Time::from_millis(100 * token);
            let operation = Operation::new(token, RequestOp::Status, Time::ZERO, deadline);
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
            assert_eq!(operation.token, ended);
            assert!(operations.remove(ended).is_none() && operations.get(ended).is_none());
            assert_eq!(operations.serials(), left);
            assert_eq!((operations.len(), operations.ready()), (left.len(), left.len()));
            for serial in left {
                let found = operations.get_mut(serial).map(|operation| operation.token);
                assert_eq!(found, Some(serial));
            }
        }
    }

    #[test]
    fn an_operation_waits_for_one_thing_at_a_time() {
        let mut operations = operations(3);
        assert_eq!(operations.next_ready(), Some(1));
        assert_eq!(operations.next_ready(), Some(2));
        operations.back_off(2, Time::from_millis(50));
        assert_eq!(operations.wake(), Some(Time::from_millis(50)));
        operations.end_backoffs(Time::from_millis(50));
        let order: Vec<u64> = std::iter::from_fn(|| operations.next_ready()).collect();
        assert_eq!(order, [3, 2]);
        operations.set_wake();
        assert_eq!(operations.wake(), Some(Time::from_millis(100)));
        assert_eq!(operations.late(Time::from_millis(200)), [1, 2]);
    }
}
