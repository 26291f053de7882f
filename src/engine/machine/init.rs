//! The request to found a cluster: it waits for a survey, and then gets its reply.
//!
//! Not here: whether the node accepts it (`identity::join`).

use super::admission::availability::not_yet;
use super::admission::check;
use super::agreement::Agreement;
use super::clients::{Requester, reply};
use super::identity::InitRefusal;
use super::io::Directive;
use super::machine::Machine;
use super::refusals::{not_done, refuse};
use super::survey::Survey;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, Outcome, Request, RequestOp, Served};

impl Machine {
    pub(super) fn on_init(
        &mut self,
        now: Time,
        requester: Requester,
        request: Request,
        directives: &mut Vec<Directive>,
    ) {
        let outcome = match (check(&request), requester, request.op) {
            (Err(invalid), ..) => invalid,
            _ if self.shutdown.is_some() => not_done(Code::ShuttingDown),
            (_, Requester::Client(_), RequestOp::Init(init)) => match self.identity.begin_init(&init) {
                Ok(true) => return self.waiting_init = Some((requester, init)),
                decided => self.init_outcome(now, decided.map(drop)),
            },
            _ => not_done(Code::BadRequest), // nodes do not forward it
        };
        let agreement = Agreement::of(&self.replica, &self.identity);
        reply(requester, outcome, &agreement, directives);
    }

    /// Every survey ends within the timeouts of its probes, so the waiting request needs no deadline.
    pub(super) fn on_survey(&mut self, now: Time, survey: &Survey, directives: &mut Vec<Directive>) {
        self.identity.on_survey(survey);
        let is_awaited = self.identity.is_survey_for_init(survey);
        let Some((requester, init)) = self.waiting_init.take_if(|_| is_awaited) else {
            return;
        };
        let decided = self.identity.end_init(&init, survey, self.out.written());
        let decided = decided.map(|records| self.append(records, directives));
        let outcome = self.init_outcome(now, decided);
        let agreement = Agreement::of(&self.replica, &self.identity);
        reply(requester, outcome, &agreement, directives);
    }

    /// Success promises nothing durable: the client asks again until it sees the node founded.
    fn init_outcome(&self, now: Time, decided: Result<(), InitRefusal>) -> Outcome {
        match decided {
            Ok(()) => Outcome::Done(Served::Nodes(self.node_list(now))),
            Err(InitRefusal::NotYet(reason)) => not_yet(reason),
            Err(InitRefusal::Final(reason)) => refuse(Code::Refused, reason),
        }
    }
}
