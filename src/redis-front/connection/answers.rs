//! The answers of the peers to a connection's question, and what stands in for those that are missing.

use crate::count_exchange::Exchange;
use crate::questions::{self, Question};
use bytes::Bytes;
use std::collections::BTreeMap;
use synod_gateway::Node;
use synod_gateway::front::{Answer, NoAnswer};
use synod_paxos::NodeId;

/// Collects the peers' answers to a question, and fills in for the peers that gave none. Subscriber counts come from
/// this node's copy of the peer's table. A [`questions::silence`] marks each peer without whose answer the reply would
/// be wrong.
pub(super) fn complete(
    question: &Question,
    answers: BTreeMap<NodeId, Answer>,
    exchange: &Exchange,
    node: &Node<'_>,
) -> Vec<Bytes> {
    let copies =
        exchange.copies().filter(|(id, _)| question.counts_subscribers() && !matches!(answers.get(id), Some(Ok(_))));
    let mut completed: Vec<Bytes> = copies.map(|(_, copy)| question.answer_from(copy)).collect();

    let is_cut_off = |id: NodeId| node.host.peers().get(&id).is_some_and(|peer| !peer.is_up() && !peer.is_absent());
    let is_voter = |id: NodeId| node.machine.replica().membership().contains(id);

    // Whether the reply needs the answer of a peer that gave none. `reason` says why there is no answer.
    let is_missed = |id: NodeId, reason: NoAnswer| match question {
        // A silent read replica is left out like one without a connection, so that it cannot fail everybody's commands.
        Question::SlowLog(_) if !is_voter(id) => false,
        Question::Clients(question) if !is_voter(id) && !question.names(id.0) => false,
        _ if matches!(reason, NoAnswer::TimedOut(_)) => true,
        Question::Clients(question) => reason == NoAnswer::LinkLost || question.names(id.0) && is_cut_off(id),
        _ => question.counts_subscribers() && exchange.is_partial(id),
    };

    completed.extend(answers.into_iter().filter_map(|(id, answer)| match answer {
        Ok(answer) => Some(answer),
        Err(reason) => is_missed(id, reason).then(|| questions::silence(id)),
    }));
    completed
}
