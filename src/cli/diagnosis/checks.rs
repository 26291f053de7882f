//! The problems that one node reports of itself, in the order in which commands print them.
//!
//! Not here: the checks that compare nodes or read counters (`doctor`).

use super::Finding;
use crate::verify;
use synod_client::status::{StatusView, VoterCode};

/// Everything unusual about a node.
pub(crate) struct Problems {
    /// A few words each, for the tables of `status` and `top`.
    pub(crate) notes: Vec<String>,
    /// For `doctor`, which adds the node's id.
    pub(crate) findings: Vec<Finding>,
}

pub(crate) fn check(status: &StatusView) -> Problems {
    let mut notes = Vec::new();
    let mut findings = Vec::new();

    if !status.has_quorum {
        notes.push("no quorum".into());
    }
    if status.outdated_list {
        let text = "its --cluster lacks a voter, so it may not find the cluster after a disk loss";
        findings.push(Finding::change("members", text, "restart it with all nodes of `synod members` in --cluster"));
    }

    if !status.voter {
        notes.push(format!("does not vote: {}", status.voter_reason));
    }
    // A former member and a read replica are not meant to vote.
    if status.is_removed() {
        findings.push(Finding::hint("members", "it is not a member", ""));
    } else if !status.voter && !status.is_learner() {
        let text = format!("it does not count as a voter: {}", status.voter_reason);
        // An unconfirmed node does vote, but its directory may be an old copy. That is only worth a hint.
        findings.push(if status.voter_code == Some(VoterCode::Unconfirmed) {
            Finding::hint("votes", text, "")
        } else {
            Finding::symptom("votes", text)
        });
    }

    if status.disk_stalled {
        let text = "a sync of its log has run for an election timeout, so it cannot vote";
        findings.push(Finding::symptom("votes", text));
        notes.push("waits for its disk".into());
    }
    if status.snapshot_delays_writes {
        notes.push("writes wait for a snapshot".into());
    }

    for found in verify::damage(status) {
        findings.push(Finding::symptom("data", format!("it reports damage: {found}")));
    }
    if status.diverged.is_some() {
        let text = format!("its data differs: {}", status.diverged_reason);
        findings.push(Finding::symptom("data", text));
    }

    if !status.faults.is_empty() {
        let advice = "they expire, or you can clear them with `synod debug ID fault clear`";
        let text = format!("faults: {}", status.faults.join(","));
        findings.push(Finding::change("faults", &text, advice));
        notes.push(text);
    }

    if let Some(problem) = &status.certificate_problem {
        let advice = "correct or renew the files; the node reloads them automatically";
        findings.push(Finding::change("certificate_problem", format!("certificate problem: {problem}"), advice));
        notes.push(problem.clone());
    }
    if let Some(problem) = &status.users_problem {
        let advice = if status.config_slot.is_some() {
            "only `synod user apply` puts a users file in force; a node needs no --users"
        } else {
            "correct the file; the old one remains in effect until then"
        };
        findings.push(Finding::change("users_problem", format!("users problem: {problem}"), advice));
        notes.push(problem.clone());
    }
    for sentence in &status.changed_flags {
        findings.push(Finding::change("changed_flag", sentence, "the node will not start again with that flag"));
        notes.push(sentence.clone());
    }

    if !status.plain_ports.is_empty() {
        let text = format!("it accepts passwords and data without TLS on {}", status.plain_ports.join(" and "));
        findings.push(Finding::hint("redis_plaintext", text, "keep that traffic on a private network"));
    }
    if let Some(problem) = &status.redis_password_problem {
        findings.push(Finding::hint("redis_password", problem, ""));
    }

    if let Some(refusal) = status.redis_refusal.as_deref() {
        let advice = "if it keeps failing, split its work or raise the limit with `synod settings set`; SLOWLOG GET lists slow commands";
        findings.push(Finding::hint("redis_limits", refusal, advice));
    }

    Problems { notes, findings }
}
