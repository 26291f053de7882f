//! The requests of one client that the machine has not answered yet.

use crate::monitor::metrics::Arrival;
use std::collections::VecDeque;

/// The requests of a client that wait for a reply. Each has reserved
/// memory for it. They are sorted by id: clients count ids up and get their replies in about that order, so most
/// changes are at the two ends.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    requests: VecDeque<OpenRequest>,
    bytes: usize,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct OpenRequest {
    id: u64,
    /// The bytes that it has reserved for its reply.
    pub(crate) answer_bytes: usize,
    pub(crate) effect: RequestEffect,
    pub(crate) arrival: Arrival,
}

/// What a request does, which decides whether it can still be refused when its reply arrives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestEffect {
    Writes,
    /// It changes nothing, so a reply that finds no memory may be dropped.
    Reads,
    /// It is a read whose reply names keys that were not authorized yet.
    ListsLeaseKeys,
}

impl InFlight {
    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The bytes that all of them have reserved.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn contains(&self, id: u64) -> bool {
        self.place(id).is_ok()
    }

    pub(crate) fn insert(&mut self, id: u64, answer_bytes: usize, effect: RequestEffect, arrival: Arrival) {
        let (Ok(place) | Err(place)) = self.place(id);
        let request = OpenRequest { id, answer_bytes, effect, arrival };
        if place == self.requests.len() {
            self.requests.push_back(request);
        } else {
            self.requests.insert(place, request);
        }
        self.bytes += answer_bytes;
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<OpenRequest> {
        let removed = match self.requests.front() {
            Some(first) if first.id == id => self.requests.pop_front(),
            _ => self.requests.remove(self.place(id).ok()?),
        }?;
        self.bytes -= removed.answer_bytes;
        assert!(!self.is_empty() || self.bytes == 0, "totals-match-contents: {} bytes without a request", self.bytes);
        Some(removed)
    }

    fn place(&self, id: u64) -> Result<usize, usize> {
        if self.requests.back().is_none_or(|last| last.id < id) {
            return Err(self.requests.len());
        }
        self.requests.binary_search_by_key(&id, |request| request.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_paxos::time::Time;

    #[test]
    fn an_id_is_in_flight_once_in_whatever_order_a_client_counts() {
        let mut in_flight = InFlight::default();
        let kind = None;
        let at = Time::ZERO;
        for id in [5, 9, 7, 1] {
            assert!(!in_flight.contains(id), "{id}");
            in_flight.insert(id, 10 * id as usize, RequestEffect::Reads, Arrival { kind, at });
            assert!(in_flight.contains(id), "{id}");
        }
        assert_eq!(in_flight.remove(7).map(|request| request.answer_bytes), Some(70));
        assert!(in_flight.remove(7).is_none());
        assert_eq!((in_flight.len(), in_flight.bytes()), (3, 150));
    }
}
