//! Requests that one session runs together. A [`LocalClient`] runs one request at a time, so each request gets its own.

use crate::port::RedisFront;
use std::time::Duration;
use synod_gateway::front::{Context, Cost, LocalClient, LocalStep, Task};
use synod_paxos::time::Time;
use synod_proto::wire::{Outcome, Reply, RequestOp};

/// Each client numbers its own requests, so the group puts the client's number into an id's bits from this one on. These
/// numbers begin at 1, which leaves the lower ids to the session.
const CLIENT_SHIFT: u32 = 48;

/// The clients of such requests. The methods that take a step return the outcomes once all requests have ended, in any order.
#[derive(Debug)]
pub(crate) struct ClientGroup {
    /// Bound: the most requests that the session has begun together.
    clients: Vec<LocalClient>,
    /// How many of the clients run the current requests, or have run the last ones.
    used: usize,
    outcomes: Vec<Outcome>,
    /// What each attempt costs the gateway.
    cost: Cost,
}

impl ClientGroup {
    pub(crate) fn new(cost: Cost) -> ClientGroup {
        ClientGroup { clients: Vec::new(), used: 0, outcomes: Vec::new(), cost }
    }

    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        self.clients.iter().any(LocalClient::is_busy)
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.clients.iter().filter_map(LocalClient::deadline).min()
    }

    /// Begins at least one request. The group must not be busy.
    pub(crate) fn begin(
        &mut self,
        context: &mut Context<'_>,
        ops: Vec<RequestOp>,
        timeout: Duration,
    ) -> Option<Vec<Outcome>> {
        self.used = ops.len();
        self.clients.resize_with(self.clients.len().max(self.used), LocalClient::default);

        for (index, op) in ops.into_iter().enumerate() {
            let client = &mut self.clients[index];
            client.set_cluster(context.front.downcast::<RedisFront>().cluster);
            let next = client.begin(context.clocks(), Task::Request(op), timeout, || context.shared.random_id());
            self.follow(context, index, next);
        }
        self.take_outcomes()
    }

    pub(crate) fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) -> Option<Vec<Outcome>> {
        let index = ((request >> CLIENT_SHIFT) as usize).checked_sub(1)?;
        let next = self.clients.get_mut(index)?.on_reply(context.clocks(), request % (1 << CLIENT_SHIFT), reply);
        self.follow(context, index, next);
        self.take_outcomes()
    }

    pub(crate) fn on_deadline(&mut self, context: &mut Context<'_>) -> Option<Vec<Outcome>> {
        for index in 0..self.used {
            let client = &mut self.clients[index];
            if client.deadline().is_some_and(|deadline| deadline <= context.now) {
                client.set_cluster(context.front.downcast::<RedisFront>().cluster);
                client.settle_late(context.clocks(), Duration::ZERO);
                let next = client.on_deadline(context.clocks());
                self.follow(context, index, next);
            }
        }
        self.take_outcomes()
    }

    /// Takes the next step of the client at `index`.
    fn follow(&mut self, context: &mut Context<'_>, index: usize, next: LocalStep) {
        match next {
            LocalStep::Ask(id, request) => context.admit(first_id(index) | id, request, self.cost),
            LocalStep::Wait => {}
            LocalStep::End(outcome) => self.outcomes.push(outcome),
        }
    }

    fn take_outcomes(&mut self) -> Option<Vec<Outcome>> {
        if self.outcomes.is_empty() || self.is_busy() {
            return None;
        }
        Some(std::mem::take(&mut self.outcomes))
    }
}

fn first_id(index: usize) -> u64 {
    (index as u64 + 1) << CLIENT_SHIFT
}
