//! Checks `given-up-write-runs-soon-or-never`, with the bound of the manual: a Redis or HTTP write may run until its port's
//! timeout plus 1.5 s after it has reached a node, however long that node stands still. Announced pauses are added to that.
//!
//! Not here: that the store refuses a write after its time limit (`checks`).

use crate::report::Violation;
use std::time::Duration;
use synod_engine::machine::Machine;
use synod_gateway::FIRST_TICKET_NUMBER;
use synod_gateway::Port;
use synod_paxos::time::Time;
use synod_proto::kv::{Op, Writer};
use synod_proto::wire::Request;
use synod_redis_front::session::TIMEOUT;

const ALLOWANCE: Duration = Duration::from_millis(1_500);
/// The writes of channels count from here, so that the check can tell them apart. Their names have their time limits.
pub(crate) const FIRST_CHANNEL_NUMBER: u64 = 1 << 56;

/// What the check knows of one process.
pub(crate) struct LateWrites {
    pub(crate) redis_timeout: Duration,
    request_timeout: Duration,
    /// The length of all announced pauses when the node had last read all of its input.
    paused: Duration,
}

impl LateWrites {
    pub(crate) fn new(request_timeout: Duration) -> LateWrites {
        LateWrites { redis_timeout: TIMEOUT, request_timeout, paused: Duration::ZERO }
    }

    /// The node has read all input. `local`: its clock.
    pub(crate) fn on_all_read(&mut self, machine: &Machine, local: Time) {
        self.paused = machine.clients().service_clock().paused(local);
    }

    /// Checks that a Redis or HTTP write cannot run too long after it has reached the node. The gateway has just made
    /// this request of bytes that arrived `age` ago.
    pub(crate) fn check(
        &self,
        port: Port,
        request: &Request,
        age: Duration,
        machine: &Machine,
        local: Time,
    ) -> Result<(), Violation> {
        let timeout = match (port, request.op.write()) {
            (_, None | Some(Op::Settle | Op::Release | Op::Close)) => return Ok(()),
            _ if request.op.read_only_txn().is_some() => return Ok(()),
            (Port::Redis, _) => self.redis_timeout + request.op.transfer_time(),
            (Port::Api, _) if !request.is_keyed() && request.number >= FIRST_CHANNEL_NUMBER => return Ok(()),
            (Port::Api, _) => self.request_timeout,
            _ => return Ok(()),
        };

        let limit = Duration::from_millis(match request.writer {
            // The limit of a write with an idempotency key is the time for which the key is kept. With a ticket,
            // the client chooses the limit.
            Writer::Client { valid_until, .. } if request.number < FIRST_TICKET_NUMBER => {
                valid_until.0.saturating_sub(machine.log_time(local).0)
            }
            _ => request.deadline_ms.into(),
        });

        let paused = machine.clients().service_clock().paused(local).saturating_sub(self.paused);
        // The node's clock may run slow by an eighth.
        let waited = (age - age / 8).saturating_sub(paused);
        if waited + limit <= timeout + ALLOWANCE {
            return Ok(());
        }

        let text = format!("a write of the {port:?} port arrived {age:?} ago, and may run for another {limit:?}");
        Err(Violation { rule: "given-up-write-runs-soon-or-never", text })
    }
}
