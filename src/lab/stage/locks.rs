//! Processes that compete for one lock, with the client library's [`Claim`]. Each asks once and never renews. It reads its
//! answer only when the script wakes it, and goes by the clock of the node that it has asked.

use super::journal::OUTSIDE;
use super::records::Tone;
use super::{Stage, StageResult};
use std::time::Duration;
use synod_client::End;
use synod_client::lock::claim::{Claim, Step};
use synod_paxos::NodeId;
use synod_paxos::time::Time;
use synod_proto::wire::{Outcome, Reply, Served};

/// The lock's key.
pub(super) const KEY: &str = "job";
const CONTENDERS_MAX: usize = 9;

pub(super) struct Contender {
    claim: Claim,
    node: NodeId,
    /// The index of its request.
    request: usize,
    sent: Time,
    /// The answer, until it is read.
    answer: Option<Served>,
}

impl Stage {
    pub(super) fn ask_for_lock(&mut self, id: NodeId, name: &str, ttl: Duration) -> StageResult {
        if ttl < Duration::from_millis(1) {
            return Err("a lock's TTL is at least 1ms".into());
        }
        if self.contenders.len() == CONTENDERS_MAX {
            return Err(format!("at most {CONTENDERS_MAX} processes ask for the lock"));
        }

        let node = &self.nodes[&id];
        let request = self.requests.len();
        // A key with a TTL is easier to read than one with a lease, and works in a plain cluster.
        let mut claim = Claim::new(KEY.into(), name, request as u64, ttl).without_lease().under(node.settings.rules);

        let Step::Run(op) = claim.next(node.now) else { unreachable!("a claim begins with a request") };
        self.contenders.insert(name.into(), Contender { claim, node: id, request, sent: node.now, answer: None });
        self.send_request(id, op);
        Ok(())
    }

    pub(super) fn keep_for_contender(&mut self, request: usize, reply: &Reply) {
        let contender = self.contenders.values_mut().find(|contender| contender.request == request);
        if let (Some(contender), Outcome::Done(served)) = (contender, &reply.outcome) {
            contender.answer = Some(served.clone());
        }
    }

    /// A process reads its answer. Reports all who are now sure that they hold the lock.
    pub(super) fn wake(&mut self, name: &str) -> StageResult {
        let contender = self.contenders.get_mut(name).ok_or(format!("{name} has not asked for the lock"))?;
        let answer = contender.answer.take().ok_or(format!("{name} has no answer to read"))?;
        let received = contender.claim.receive(contender.sent, self.nodes[&contender.node].now, End::Done(answer));
        received.map_err(|_| format!("the cluster has rejected the request of {name}"))?;

        let holders = self.contenders.iter_mut().filter_map(|(name, contender)| {
            let now = self.nodes[&contender.node].now;
            let holds = matches!(contender.claim.next(now), Step::Done(hold) if !hold.time_left(now).is_zero());
            holds.then(|| name.clone())
        });
        let holders = Vec::from_iter(holders);
        self.check_holders(&holders);

        let holders = holders.join(" and ");
        let line =
            format!("{name} wakes: the lock is held by {}", if holders.is_empty() { "nobody" } else { &holders });
        self.journal_event(OUTSIDE, &line, Tone::Plain);
        self.report(line);
        Ok(())
    }
}
