//! A session without a socket, which makes the writes of [`deliveries`](crate::deliveries) and the [sweeps](crate::sweeper). They are all
//! safe to repeat.

use crate::client_group::ClientGroup;
use crate::deliveries::Write;
use crate::port::RedisFront;
use bytes::Bytes;
use std::time::Duration;
use synod_gateway::Node;
use synod_gateway::config::QueuePrefix;
use synod_gateway::front::{Client, Context, Cost, Pressure, ProtocolSession, Step};
use synod_paxos::time::Time;
use synod_proto::kv::{Answer, Done, Op};
use synod_proto::wire::message::ErrorCode;
use synod_proto::wire::{Outcome, Reply, RequestOp, Served};
use synod_redis::encoded::{OutcomeRef, Outcomes};
use synod_redis::program::Program;
use synod_redis::rights::User;
use synod_redis::{database, receipts};

/// Maximum number of writes in one request.
const WRITES_MAX: usize = 1_024;
/// The pause after a request has failed.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// The front's own session. It gets a notice in each turn in which writes are due.
#[derive(Debug)]
pub(crate) struct BackgroundWriter {
    /// One client for each part of a sweep. The first one also writes the receipts.
    clients: ClientGroup,
    retry_at: Time,
    /// Whether the open requests, or else the last ones, are a sweep.
    is_sweep: bool,
    /// For each unit of the last request for receipts, the number of writes that it makes.
    unit_writes: Vec<usize>,
}

impl BackgroundWriter {
    pub(crate) fn new() -> BackgroundWriter {
        let clients = ClientGroup::new(Cost { has_memory: true, ..Cost::SMALL });
        BackgroundWriter { clients, retry_at: Time::ZERO, is_sweep: false, unit_writes: Vec::new() }
    }

    /// Goes on if the open requests have ended with these `outcomes`.
    fn follow(&mut self, context: &mut Context<'_>, outcomes: Option<Vec<Outcome>>) {
        let Some(outcomes) = outcomes else { return };
        if self.is_sweep {
            context.front.downcast::<RedisFront>().sweeper.end(outcomes.iter().all(is_committed), context.now);
        } else if let [Outcome::Done(Served::Done(Done { answer: Answer::Program(reply), .. }))] = &outcomes[..] {
            note_outcomes(context, reply, &self.unit_writes);
        } else {
            self.retry_at = context.now + RETRY_AFTER;
            return;
        }
        self.on_notice(context);
    }
}

impl ProtocolSession for BackgroundWriter {
    /// Sends the next request if none is in flight: a sweep, or else a batch of the writes that confirm or return jobs.
    fn on_notice(&mut self, context: &mut Context<'_>) {
        let RedisFront { shared, sweeper, .. } = context.front.downcast();
        if self.clients.is_busy() {
            return;
        }

        let has_receipts = context.now >= self.retry_at && !shared.deliveries.writes.is_empty();
        // Sweeps and receipts alternate, so that neither can starve the other.
        let sweep = if self.is_sweep && has_receipts { None } else { sweeper.begin() };
        self.is_sweep = sweep.is_some();
        let programs: Vec<Program> = match sweep {
            Some(parts) => parts.into_iter().map(|units| Program { units, ..Program::default() }).collect(),
            None if has_receipts => {
                let deliveries = &mut shared.deliveries;
                let (units, unit_writes) = deliveries.units(WRITES_MAX).into_iter().unzip();
                self.unit_writes = unit_writes;
                // A return follows the contents of a receipt, which a client may have forged. So a batch with a return
                // runs with rights for the queues only, and stays within the receipt's database as a client would.
                let has_return = deliveries.writes.iter().take(WRITES_MAX).any(Write::is_return);
                let user = has_return.then(|| user_of(&deliveries.queues));
                vec![Program { units, user, client: Some(Bytes::new()), ..Program::default() }]
            }
            None => return,
        };

        let timeout = shared.timeout();
        let ops = programs.iter().map(|program| RequestOp::Write(Op::Program(program.encode())));
        let outcomes = self.clients.begin(context, ops.collect(), timeout);
        self.follow(context, outcomes);
    }

    fn on_reply(&mut self, context: &mut Context<'_>, request: u64, reply: Reply) {
        let outcomes = self.clients.on_reply(context, request, reply);
        self.follow(context, outcomes);
    }

    fn deadline(&self) -> Option<Time> {
        self.clients.deadline()
    }

    fn on_deadline(&mut self, context: &mut Context<'_>, _: &Node<'_>) {
        let outcomes = self.clients.on_deadline(context);
        self.follow(context, outcomes);
    }

    fn on_input(&mut self, _: &mut Context<'_>, _: &Node<'_>) -> Step {
        Step::NeedsInput
    }

    fn must_pause(&self, _: &Client, _: Pressure) -> bool {
        false
    }

    fn is_waiting(&self, _: &Client) -> bool {
        self.clients.is_busy()
    }

    fn refusal(&self, _: ErrorCode, _: &str) -> Bytes {
        Bytes::new()
    }
}

/// Whether a program has committed all the transactions that it has run.
fn is_committed(outcome: &Outcome) -> bool {
    let Outcome::Done(Served::Done(Done { answer: Answer::Program(reply), .. })) = outcome else { return false };
    Outcomes::of(reply).into_iter().flatten().all(|unit| matches!(unit, Ok(OutcomeRef::Committed(_))))
}

/// Handles the reply to a batch of confirmations and returns: takes the writes that have run off the queue, and counts
/// the jobs that have returned. A receipt whose write has failed stays in the store, where a later sweep finds it.
fn note_outcomes(context: &mut Context<'_>, reply: &[u8], unit_writes: &[usize]) {
    let shared = &mut context.front.downcast::<RedisFront>().shared;
    let mut returned = 0;
    for (outcome, writes) in Outcomes::of(reply).into_iter().flatten().flatten().zip(unit_writes) {
        shared.deliveries.writes.drain(..*writes);
        let reply = match outcome {
            // Only a return is a transaction. Its first reply is 1 if the job went back to its queue.
            OutcomeRef::Committed(mut replies) => {
                let first = replies.next();
                if let Some(reply) = first {
                    returned += u64::from(reply == b":1\r\n");
                }
                first
            }
            OutcomeRef::Reply(reply) => Some(reply),
            _ => None,
        };

        if let Some([b'-', error @ ..]) = reply {
            let line = format!("a job stays in __popped__ for now: {}", error.trim_ascii().escape_ascii());
            context.shared.monitor.warn("receipt", context.now, &line);
            shared.deliveries.back_off(context.now);
        }
    }

    if returned > 0 {
        context.shared.monitor.metrics.returned_jobs += returned;
        log::warn!("jobs that may not have reached a worker have returned to their queues: {returned}");
    }
}

/// Receipts are data that a client may have written, so jobs return with rights for the queues only. A named queue of Celery
/// can be any list.
fn user_of(queues: &[QueuePrefix]) -> User {
    let mut writable = Vec::new();
    for db in 0..database::COUNT {
        if queues.iter().any(QueuePrefix::is_celery) {
            writable.push(Bytes::from_static(database::prefix(db)));
        }
        writable.push(database::stored_key(db, &receipts::KEY));
        let prefixes = queues.iter().filter_map(|queue| queue.within(db));
        writable.extend(prefixes.map(|prefix| Bytes::from([database::prefix(db), prefix].concat())));
    }
    User { name: "--redis-redeliver".into(), readable: Vec::new(), writable }
}
