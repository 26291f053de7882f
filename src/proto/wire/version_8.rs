//! How version 8 spells what later versions send as tagged fields. Nodes and clients of 0.14.0 need this during an upgrade.
//!
//! They refuse a tagged field. So a sender moves each meaning into the field in which they look for it, and a receiver moves
//! it back. No other code knows these spellings.

use super::{Code, Outcome, Progress, QuotaLimit, RefusalCause, RequestOp, Served};
use crate::kv::txn::tolerates_failures;
use crate::kv::{Action, Answer, Done, Op, Txn};
use std::collections::BTreeMap;
use synod_paxos::NodeId;

/// The lowest byte of a quota that was lowered.
const LOWERED_MARK: u64 = 0x4d;

/// The open transactions of one client that a `get` or an action on a lease can roll back. A client of 0.14.0 would take that
/// rollback for a success, because it looks only for a failed write of a key. So it gets a refusal instead.
#[derive(Debug, Default)]
pub struct Rollbacks {
    /// By the id of the request.
    open: BTreeMap<u64, Box<Txn>>,
}

impl Rollbacks {
    /// The client sends a request.
    pub fn on_request(&mut self, id: u64, op: &RequestOp) {
        let is_affected = |branch: &[Action]| {
            branch.len() > 1 && !branch.iter().all(Action::writes_key) && !tolerates_failures(branch)
        };
        if let Some(Op::Txn(txn)) = op.write()
            && txn.may_write()
            && (is_affected(&txn.then) || is_affected(&txn.otherwise))
        {
            self.open.insert(id, txn.clone());
        }
    }

    /// The request is answered.
    pub fn on_reply(&mut self, id: u64, outcome: &mut Outcome) {
        let Some(txn) = self.open.remove(&id) else { return };
        let Outcome::Done(Served::Done(Done { answer: Answer::Txn(answer), .. })) = &*outcome else { return };
        let Some((index, error)) = answer.rollback() else { return };

        let branch = if answer.held { &txn.then } else { &txn.otherwise };
        if branch.get(index).is_some_and(|action| !action.writes_key()) {
            let name = if answer.held { "then" } else { "else" };
            let detail = format!("{name}[{index}] failed: {error}; the transaction changed nothing");
            *outcome = Outcome::NotDone { code: Code::Refused, cause: None, retry_after_ms: 0, detail };
        }
    }
}

/// Moves the cause of a refusal into its detail. The changes of a watch lose their writes, which version 8 cannot name.
pub fn write_outcome(outcome: &mut Outcome) {
    if let Outcome::Done(Served::Changes(list)) = outcome {
        list.writes = Box::default();
    }
    if let Outcome::NotDone { cause, detail, .. } = outcome
        && let Some(cause) = cause.take()
        && !has_words(detail, cause)
    {
        *detail = format!("{}: {detail}", words(cause));
    }
}

/// Finds the cause of a refusal in its detail.
pub fn read_outcome(outcome: &mut Outcome) {
    if let Outcome::NotDone { code, cause: cause @ None, detail, .. } = outcome {
        *cause = RefusalCause::ALL.into_iter().find(|cause| cause.code() == *code && has_words(detail, *cause));
    }
}

fn words(cause: RefusalCause) -> &'static str {
    match cause {
        RefusalCause::OverQuota => "memory quota",
        RefusalCause::OwnReplies => "too many replies are kept for this client",
        RefusalCause::OtherReplies => "too many replies are kept for clients",
        RefusalCause::UpgradeUnfinished => "synod finish-upgrade",
        RefusalCause::UnknownSecret => "no user of this node has",
        RefusalCause::UnknownCertificate => "the client's certificate names",
        RefusalCause::ConfigChanged => "the users or settings have changed",
    }
}

fn has_words(detail: &str, cause: RefusalCause) -> bool {
    match cause {
        RefusalCause::UpgradeUnfinished => detail.contains(words(cause)),
        _ => detail.starts_with(words(cause)),
    }
}

/// The report of `sender` without tagged fields. It omits the peers that are late, lists itself to announce a trial, and
/// marks a lowered quota in its lowest byte.
pub fn write_progress(progress: &Progress, sender: NodeId) -> Progress {
    let mut connected: Vec<NodeId> =
        progress.connected.iter().copied().filter(|peer| progress.is_prompt(*peer)).collect();
    if progress.announces_trial {
        connected.push(sender);
        connected.sort_unstable();
    }

    // Neither rounding raises the quota.
    let bytes = progress.quota.bytes;
    let bytes = if progress.quota.is_lowered {
        bytes.saturating_sub(0xff) & !0xff | LOWERED_MARK
    } else {
        bytes - u64::from(has_mark(bytes))
    };

    Progress {
        applied: progress.applied,
        free_bytes: progress.free_bytes,
        is_recovering: progress.is_recovering,
        is_diverged: progress.is_diverged,
        is_stopping: progress.is_stopping,
        is_stalled: progress.is_stalled,
        clock_ms: progress.clock_ms,
        quota: QuotaLimit::configured(bytes),
        sync_median_us: progress.sync_median_us,
        connected,
        log_mark: progress.log_mark,
        config: progress.config.clone(),
        ..Progress::default()
    }
}

/// The inverse of [`write_progress`], except that a late peer looks like one that is not connected.
pub fn read_progress(progress: &mut Progress, sender: NodeId) {
    progress.quota.is_lowered |= has_mark(progress.quota.bytes);
    progress.announces_trial |= progress.connected.contains(&sender);
    progress.connected.retain(|node| *node != sender);
}

fn has_mark(quota_bytes: u64) -> bool {
    quota_bytes & 0xff == LOWERED_MARK
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rollback_is_a_refusal_unless_a_write_has_caused_it() {
        use crate::kv::{ActionAnswer, ActionError, TxnAnswer};

        let is_refused = |errors: [ActionError; 2]| {
            let txn = Txn::default().then([Action::keep_alive("l"), Action::attach("k", "m")]);
            let mut rollbacks = Rollbacks::default();
            rollbacks.on_request(7, &RequestOp::Write(Op::Txn(Box::new(txn))));

            let answer = Answer::Txn(TxnAnswer { held: true, answers: errors.map(ActionAnswer::Failed).into() });
            let mut outcome = Outcome::Done(Served::Done(Done { slot: Default::default(), revision: 1, answer }));
            rollbacks.on_reply(7, &mut outcome);
            assert!(rollbacks.open.is_empty());
            matches!(outcome, Outcome::NotDone { code: Code::Refused, .. })
        };
        assert!(is_refused([ActionError::NoLease, ActionError::RolledBack]));
        assert!(!is_refused([ActionError::RolledBack, ActionError::NoLease]));
    }

    #[test]
    fn cause_survives_any_detail() {
        for cause in RefusalCause::ALL {
            for detail in RefusalCause::ALL.map(words).into_iter().chain(["", "why"]) {
                let code = cause.code();
                let mut outcome =
                    Outcome::NotDone { code, cause: Some(cause), retry_after_ms: 0, detail: detail.into() };
                write_outcome(&mut outcome);
                assert!(matches!(outcome, Outcome::NotDone { cause: None, .. }));

                read_outcome(&mut outcome);
                assert!(matches!(outcome, Outcome::NotDone { cause: Some(read), .. } if read == cause), "{outcome:?}");
            }
        }
    }

    #[test]
    fn report_keeps_its_meaning() {
        let [first, sender, late] = [1, 2, 3].map(NodeId);
        let quota = QuotaLimit::lowered(0x10_0000);
        let report = Progress {
            quota,
            connected: vec![first, late],
            late: vec![late],
            announces_trial: true,
            ..Progress::default()
        };

        let mut sent = write_progress(&report, sender);
        let quota = QuotaLimit::configured(0x0f_ff4d);
        assert_eq!(sent, Progress { quota, connected: vec![first, sender], ..Progress::default() });

        read_progress(&mut sent, sender);
        assert!(sent.quota.is_lowered && sent.announces_trial && sent.connected == [first]);
    }

    #[test]
    fn configured_quota_never_looks_lowered() {
        let report = Progress { quota: QuotaLimit::configured(0x14d), ..Progress::default() };
        let mut sent = write_progress(&report, NodeId(1));
        read_progress(&mut sent, NodeId(1));
        assert_eq!(sent.quota, QuotaLimit::configured(0x14c));
    }
}
