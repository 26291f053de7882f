//! The request to found a cluster: it waits for a survey, and then gets its reply.
//!
//! Not here: whether the node accepts it (`identity::join`).

use super::admission::availability::not_yet;
use super::admission::check;
use super::clients::{Requester, reply};
use super::consensus::Consensus;
use super::identity::InitRefusal;
use super::io::Directive;
use super::node_list::node_list;
use super::refusals::{not_done, refuse};
use super::survey::Survey;
use crate::kv::State;
use synod_paxos::time::Time;
use synod_proto::wire::{Code, InitRequest, Outcome, Request, RequestOp, Served};

/// The request to found a cluster that waits for a survey.
#[derive(Debug, Default)]
pub(super) struct Init {
    waiting: Option<(Requester, Box<InitRequest>)>,
}

impl Init {
    /// Returns the outcome of the request, or `None` if it waits for a survey. `is_ending`: whether a shutdown has begun.
    pub(super) fn on_request(
        &mut self,
        now: Time,
        requester: Requester,
        request: Request,
        is_ending: bool,
        state: &State,
        consensus: &mut Consensus,
    ) -> Option<Outcome> {
        let answer = match (check(&request), requester, request.op) {
            (Err(invalid), ..) => invalid,
            _ if is_ending => not_done(Code::ShuttingDown),
            (_, Requester::Client(_), RequestOp::Init(init)) => match consensus.identity.begin_init(&init) {
                Ok(true) => {
                    self.waiting = Some((requester, init));
                    return None;
                }
                decided => outcome(now, state, consensus, decided.map(drop)),
            },
            _ => not_done(Code::BadRequest), // nodes do not forward it
        };
        Some(answer)
    }

    /// Every survey ends within the timeouts of its probes, so the waiting request needs no deadline.
    pub(super) fn on_survey(
        &mut self,
        now: Time,
        survey: &Survey,
        state: &State,
        consensus: &mut Consensus,
        directives: &mut Vec<Directive>,
    ) {
        consensus.identity.on_survey(survey);
        let is_awaited = consensus.identity.is_survey_for_init(survey);
        let Some((requester, init)) = self.waiting.take_if(|_| is_awaited) else {
            return;
        };
        let decided = consensus.identity.end_init(&init, survey, consensus.out.written());
        let decided = decided.map(|records| consensus.append(records, state, directives));
        let answer = outcome(now, state, consensus, decided);
        let agreement = consensus.agreement();
        reply(requester, answer, &agreement, directives);
    }
}

/// Success promises nothing durable: the client asks again until it sees the node founded.
fn outcome(now: Time, state: &State, consensus: &Consensus, decided: Result<(), InitRefusal>) -> Outcome {
    match decided {
        Ok(()) => Outcome::Done(Served::Nodes(node_list(now, state, consensus))),
        Err(InitRefusal::NotYet(reason)) => not_yet(reason),
        Err(InitRefusal::Final(reason)) => refuse(Code::Refused, reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::io::Settings;
    use crate::machine::testing::{CLIENT, OWN, Parts};
    use synod_proto::wire::RosterEntry;

    #[test]
    fn a_request_is_answered_after_its_survey_and_a_second_one_at_once() {
        let mut parts = Parts::of(1);
        let mut init = Init::default();
        parts.consensus = Consensus::new(&Settings::new(OWN, Vec::new()));
        parts.start();
        let own =
            RosterEntry { node: OWN, incarnation: parts.consensus.identity.incarnation(), base: Default::default() };
        let asked = InitRequest { is_trial: false, founders: vec![(own, "a:7001".into())] };
        let request = Request::without_session(RequestOp::Init(Box::new(asked)));
        let mut ask = || init.on_request(parts.now, CLIENT, request.clone(), false, &parts.state, &mut parts.consensus);
        assert!(ask().is_none());
        assert!(matches!(ask(), Some(Outcome::NotDone { code: Code::Busy, .. })));
        let survey = Survey { demand: parts.consensus.identity.survey_demand().unwrap(), probes: Vec::new() };
        init.on_survey(parts.now, &survey, &parts.state, &mut parts.consensus, &mut parts.directives);
        assert!(parts.outcomes().len() == 1 && init.waiting.is_none());
    }
}
