//! What follows from the reply to an attempt: the end of the operation, or another attempt.

use super::{ClientMachine, Effect, TRY_BITS};
use crate::links::Trouble;
use crate::operation::Operation;
use crate::outcome::{Cause, End, Failure, Reason};
use crate::write_id::WriteId;
use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::kv::{Action, ActionAnswer, Answer, Done, Op};
use synod_proto::wire::{Code, Outcome, RefusalCause, Reply, RequestOp, Served};

/// Attempts that may follow a leader hint without backoff.
const HINTED_TRIES_MAX: u32 = 3;

/// The refusal of one attempt by a node.
struct Refusal {
    endpoint: usize,
    code: Code,
    retry_after: Duration,
    /// Whether attempts can go to another endpoint, thanks to a leader hint.
    other_way: bool,
}

/// Whether one of several actions has failed to write, but the answer shows no rollback. A node of the last release
/// accepts this client even if its cluster is below the floor, and callers must not be told that nothing has changed.
fn lacks_rollback(op: &RequestOp, served: &Served) -> bool {
    let (RequestOp::Write(Op::Txn(txn)), Served::Done(Done { answer: Answer::Txn(answer), .. })) = (op, served) else {
        return false;
    };

    let branch = if answer.held { &txn.then } else { &txn.otherwise };
    let is_failed_write =
        |(action, answer): (&Action, &ActionAnswer)| answer.own_error().is_some() && action.writes_key();
    answer.answers.len() > 1 && branch.iter().zip(&answer.answers).any(is_failed_write) && answer.rollback().is_none()
}

impl ClientMachine {
    /// Handles the reply to one attempt.
    pub(super) fn on_reply(
        &mut self,
        now: Time,
        endpoint: usize,
        request_id: u64,
        reply: Reply,
        effects: &mut Vec<Effect>,
    ) {
        // The first answer with data binds the client to that node's cluster. Connections to other clusters are closed.
        if self.binds(endpoint, &reply.outcome) {
            for (other, trouble) in self.links.bind(endpoint) {
                self.drop_link(now, other, trouble, effects);
            }
            if !self.links.is_up(endpoint) {
                return;
            }
        }

        // Ignore the leader hint of a `Compacted` reply. The leader need not have more history than the others, and
        // following the hint would keep the client from asking them.
        let is_compacted = matches!(reply.outcome, Outcome::Done(Served::Compacted { .. }));
        let has_other_endpoint = match &reply.leader {
            Some((node, address)) if !is_compacted => {
                self.links.follow(endpoint, *node, address, now, &self.options, effects)
            }
            _ => false,
        };

        let serial = request_id >> TRY_BITS;
        let Some(operation) = self.operations.get_mut(serial) else {
            return; // its deadline has passed, or another attempt was answered
        };
        let awaited = operation.attempt().filter(|it| (it.endpoint, it.request_id) == (endpoint, request_id));
        let is_awaited = awaited.is_some();
        let is_watch = operation.is_watch();
        let needs_history = is_watch || operation.op.is_old_read();
        if !is_watch && let Some(attempt) = awaited {
            self.links.on_reply(endpoint, attempt.sent, now);
        }

        match reply.outcome {
            // A watch goes on from its own position with each attempt, so replies to earlier ones do not count.
            Outcome::Done(Served::Changes(_) | Served::Compacted { .. }) if needs_history && !is_awaited => {}
            Outcome::Done(Served::Changes(changes)) if is_watch => {
                self.links.served(endpoint);
                let token = operation.token;
                let changes = operation.take_changes(now, changes);
                let end = End::Done(Served::Changes(changes));
                effects.push(Effect::Finished { token, end });
            }
            Outcome::Done(Served::Compacted { after }) if needs_history => {
                // Each node's history begins at its own start, so another node may go back further. Try them all, and
                // remember the oldest revision that any of them offers.
                let after = operation.compacted.map_or(after, |lowest| lowest.min(after));
                operation.passed_over += 1;
                if operation.passed_over >= self.links.all().count() {
                    self.links.served(endpoint);
                    return self.on_done(serial, Served::Compacted { after }, effects);
                }

                operation.compacted = Some(after);
                operation.refuse_attempt(Failure::new(Cause::Compacted, ""));
                self.links.answered(endpoint);
                self.links.cannot_serve(endpoint);
                self.retry(now, serial, Duration::ZERO);
            }
            // This node knows no leader. Return its answer, but send the next request to another node, which may know
            // one.
            Outcome::Done(Served::Members(view)) if view.leader.is_none() => {
                self.links.cannot_serve(endpoint);
                self.on_done(serial, Served::Members(view), effects);
            }
            // A result belongs to the operation, whichever attempt it answers.
            Outcome::Done(served) => {
                self.links.served(endpoint);
                self.on_done(serial, served, effects);
            }
            // Any other outcome belongs to its attempt. An attempt that is no longer awaited was counted as lost.
            Outcome::NotDone { .. } | Outcome::Unknown { .. } if !is_awaited => {}
            Outcome::NotDone { code, cause, retry_after_ms, detail } => {
                self.links.answered(endpoint);
                // The cluster caches every reply from the low mark on, and this client has reached its limit. A write
                // with an unknown outcome holds the low mark back, and would block all later writes unless it is
                // released.
                if cause == Some(RefusalCause::OwnReplies) {
                    self.writes.release_unknown();
                }
                operation.refuse_attempt(Failure {
                    reason: cause.map(Reason::Refused),
                    ..Failure::new(Cause::Code(code), detail)
                });

                // This node may have an outdated users file, so the refusal is final only after all nodes were tried.
                if matches!(cause, Some(RefusalCause::UnknownSecret | RefusalCause::UnknownCertificate)) {
                    operation.passed_over += 1;
                    if operation.passed_over < self.links.all().count() {
                        self.links.cannot_serve(endpoint);
                        return self.retry(now, serial, Duration::ZERO);
                    }
                }

                // `NoSpace` is normally retried, because keys may be deleted meanwhile. This client does not wait for
                // that.
                if code == Code::NoSpace && !self.waits_for_quota {
                    return self.give_up(serial, effects);
                }
                let refusal = Refusal {
                    endpoint,
                    code,
                    retry_after: Duration::from_millis(retry_after_ms.into()),
                    other_way: has_other_endpoint,
                };
                self.on_refused(now, serial, refusal, effects);
            }
            Outcome::Unknown { code } => {
                self.links.answered(endpoint);
                operation.lose_attempt(Failure::new(Cause::Code(code), ""));
                self.retry(now, serial, Duration::ZERO);
            }
        }
    }

    /// Whether this answer ties the client to a cluster. Such an answer is used only if it comes from the client's
    /// cluster, and the first one decides which cluster that is. This applies to every answer that shows data to the
    /// caller. It does not apply if a node only reports on itself, or is cut off and has no data to show, because that
    /// node may have been started on another cluster's data directory.
    fn binds(&self, endpoint: usize, outcome: &Outcome) -> bool {
        let is_founded = self.links.cluster_of(endpoint) != 0;
        match outcome {
            Outcome::Done(Served::Done(_) | Served::ClusterConfig(_)) => true,
            Outcome::Done(Served::Changes(list)) => list.age_ms != u32::MAX || !list.changes.is_empty(),
            Outcome::Done(Served::Stale { .. } | Served::StaleDone { .. }) => is_founded,
            Outcome::Done(Served::Members(view)) => is_founded && view.leader.is_some(),
            _ => false,
        }
    }

    /// Ends an operation that a node has answered.
    fn on_done(&mut self, serial: u64, served: Served, effects: &mut Vec<Effect>) {
        let Some(operation) = self.operations.get(serial) else {
            return;
        };

        // The last attempt of a write may have been a `settle`. The answer `Never` then means that the write was not
        // done.
        let is_never = matches!(&served, Served::Done(done) if done.answer == Answer::Never);
        let end = if is_never && !operation.is_settle() {
            operation.never()
        } else if lacks_rollback(&operation.op, &served) {
            let detail = "a write has failed, and the cluster has not undone the others: run synod finish-upgrade";
            End::Unknown(Failure::new(Cause::Code(Code::NotSupported), detail))
        } else {
            End::Done(served)
        };

        self.finish(serial, end, effects);
    }

    /// Handles an attempt that a node has refused: gives up, or decides where and when the operation is retried.
    fn on_refused(&mut self, now: Time, serial: u64, refusal: Refusal, effects: &mut Vec<Effect>) {
        let Some(&Operation { tries, name, .. }) = self.operations.get(serial) else {
            return;
        };

        let code = refusal.code;
        if let Some(name) = name
            && matches!(code, Code::TooLate | Code::TooEarly | Code::NumberReused)
        {
            return self.on_refused_name(now, serial, name, &refusal, effects);
        }

        // These refusals mean that another node should be tried. `Other` is a code from a newer version, which says
        // only that this node did nothing.
        let elsewhere = matches!(
            code,
            Code::NotLeader
                | Code::NoLeader
                | Code::NoQuorum
                | Code::NotFounded
                | Code::ShuttingDown
                | Code::NotCaughtUp
                | Code::Diverged
                | Code::Other
        );
        if elsewhere {
            self.links.cannot_serve(refusal.endpoint);
        }
        if code == Code::ShuttingDown {
            self.ask_leaving_node(now, refusal.endpoint, effects);
        }

        let mut operation = self.operations.get_mut(serial);
        if let Some(watch) = operation.as_mut().filter(|operation| operation.compacted.is_some()) {
            // The client is looking for a node with enough history. A node that has not joined yet or is leaving will
            // not supply it, so count that node as tried.
            watch.passed_over += usize::from(matches!(code, Code::NotFounded | Code::ShuttingDown));
        }

        let is_handover = operation.is_some_and(|operation| operation.meets_handover(now, code));
        if !code.is_retryable() {
            self.give_up(serial, effects);
        } else if code == Code::NotLeader && refusal.other_way && tries <= HINTED_TRIES_MAX {
            // Follow the leader hint at once, without a backoff.
            self.operations.make_ready(serial);
        } else if is_handover {
            // The leader is handing over, so a new one is expected soon.
            self.retry(now, serial, self.options.backoff_base / 2);
        } else if code == Code::NotFounded && (tries as usize) < self.links.all().count() {
            // The node may just be waiting to be added to the cluster. Try the other endpoints without the delay that
            // it asks for.
            self.retry(now, serial, Duration::ZERO);
        } else {
            self.retry(now, serial, refusal.retry_after);
        }
    }

    /// Handles the refusal of a write's name: its number was used before, or its time limit has
    /// passed or is too far from the leader's clock.
    fn on_refused_name(&mut self, now: Time, serial: u64, name: WriteId, refusal: &Refusal, effects: &mut Vec<Effect>) {
        let Some(operation) = self.operations.get_mut(serial) else {
            return;
        };
        match refusal.code {
            Code::NumberReused => {
                // Another process, perhaps a fork, writes with this client's id. Later writes get a new id.
                if self.writes.is_own(&name) {
                    self.writes.change_id();
                }
                self.give_up(serial, effects);
            }
            // The time limit has passed, and the cluster has no reply for the write. So it never ran, and never will.
            Code::TooLate if operation.is_settle() => self.finish(serial, never(), effects),
            // The write may have run, so it must keep its name. Retry it: the node's log clock may catch up before the
            // deadline.
            Code::TooEarly if operation.is_settle() || operation.is_in_doubt() => {
                self.retry(now, serial, refusal.retry_after);
            }
            // The write has not run and never will. This client's reading of log time is wrong, and the next HELLO has a
            // new one.
            _ => {
                operation.forget_name();
                self.links.clock().doubt();
                self.writes.end(&name, None);
                self.retry(now, serial, refusal.retry_after);
                let trouble = Trouble::passing("the client must read the log time again");
                self.drop_link(now, refusal.endpoint, trouble, effects);
            }
        }
    }
}

/// The result of a `settle` that was refused as too late. That refusal proves that the write never ran and never will.
fn never() -> End {
    End::Done(Served::Done(Done { slot: Slot::ZERO, revision: 0, answer: Answer::Never }))
}
