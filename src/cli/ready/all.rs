//! `synod ready --all`: waits until every voter is ready, so that one of them can be stopped without losing the majority.
//! With `--except`, it also waits while writes depend on the disk space of those nodes.
//!
//! No majority needs a read replica. So `--except` checks only voters, and without it a replica is awaited only if it answers.
//! `--require` names replicas that must be ready in any case.
//!
//! It uses only debug commands that the nodes of an older release also know. They are the ones that get upgraded.

use super::node::{self, obstacle};
use crate::diagnosis::is_full;
use crate::{CliError, CliResult, Exit, Global};
use std::thread;
use std::time::{Duration, Instant};
use synod_client::probe::{DebugError, PROBE_TIMEOUT, Survey};
use synod_client::status::StatusView;
use synod_command::console::{print_error, report};
use synod_paxos::NodeId;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Polls the members until they are ready or the timeout has passed, and returns the exit code.
pub(super) fn wait(global: &Global, except: &[NodeId], required: &[NodeId]) -> CliResult {
    #[expect(clippy::disallowed_methods, reason = "a tool lives in real time")]
    let began = Instant::now();
    let mut reported = String::new();
    let ready = loop {
        let mut survey = global.survey(PROBE_TIMEOUT)?;
        survey.complete()?;
        let error = match check(&survey, except, required) {
            Ok(ready) => break ready,
            Err(error) => error,
        };

        let can_pass = matches!(error.exit(), Exit::No | Exit::Unreachable);
        if !can_pass || began.elapsed() >= global.timeout {
            return Err(CliError::new(error.exit(), format!("not ready: {error}")));
        }

        let note = format!("waiting: {error}");
        if note != reported {
            print_error(&note);
            reported = note;
        }
        thread::sleep(POLL_INTERVAL);
    };

    let other = if except.is_empty() { "" } else { " other" };
    report(format!("ok: all{other} {ready} are ready\n").as_bytes());
    Ok(Exit::Done)
}

/// Checks the readiness of the members once. Returns the word for who is ready: all "members", or only all "voters".
fn check(survey: &Survey, except: &[NodeId], required: &[NodeId]) -> CliResult<&'static str> {
    let members = survey.members();
    if members.is_empty() {
        let reasons = [survey.silent_endpoints(), survey.stray_endpoints()].concat();
        return Err(CliError::new(Exit::Unreachable, format!("no member answers: {}", reasons.join("; "))));
    }
    if let Some(&node) = required.iter().find(|node| !members.contains(node)) {
        return Err(obstacle(DebugError::NoSuchNode { node, members }));
    }

    let mut ready = "members";
    for &node in members.iter().filter(|node| !except.contains(node) || required.contains(node)) {
        if !survey.learners().contains(&node) || required.contains(&node) {
            node::check(survey, node, "ready")?;
            continue;
        }

        // A read replica is asked only without `--except`, and is no obstacle if it does not answer.
        match except.is_empty().then(|| node::why_not("ready", survey.open(node)?)) {
            Some(Ok(None)) => {}
            Some(Ok(Some(reason))) => {
                let reason =
                    format!("node {0}: {reason}; it does not vote, so you may go on with --except {0}", node.0);
                return Err(CliError::new(Exit::No, reason));
            }
            Some(Err(_)) | None => ready = "voters",
        }
    }

    // With a mistyped id, the caller would go on to restart some other node.
    if let Some(&node) = except.iter().find(|node| !members.contains(node)) {
        return Err(obstacle(DebugError::NoSuchNode { node, members }));
    }
    if !except.is_empty() {
        check_space(survey, except)?;
    }
    Ok(ready)
}

/// Fails if stopping the nodes in `except` would stop all writes, because too few of the other voters have disk space.
/// A node with a full disk is ready, but does not count towards the majority that a write needs.
fn check_space(survey: &Survey, except: &[NodeId]) -> CliResult<()> {
    let members = survey.members();
    let remaining = members.iter().filter(|node| !except.contains(node) && !survey.learners().contains(node));
    let remaining = remaining.map(|node| status_of(survey, *node));
    let mut remaining = remaining.collect::<Result<Vec<_>, _>>().map_err(obstacle)?;
    let voters = remaining.first().and_then(|status| status.voters.as_ref());
    let voters = voters.map_or(members, |ids| ids.iter().copied().map(NodeId).collect());
    remaining.retain(|status| voters.contains(&NodeId(status.id)));

    let quorum = voters.len() / 2 + 1;
    let with_space = remaining.iter().filter(|status| !is_full(status)).count();
    // With too few voters, as in a cluster of two, a restart stops the writes whatever the disks hold.
    if with_space >= quorum || remaining.len() < quorum {
        return Ok(());
    }

    let has_space = |node: &&NodeId| match status_of(survey, **node) {
        Ok(status) => !is_full(&status),
        // A node that does not answer may only be slow. It counts as having space if another voter is connected to it.
        Err(_) => remaining.iter().any(|status| status.peers_up.contains(&node.0)),
    };
    let leaving = voters.iter().filter(|node| except.contains(node));
    // If the writes have stopped already, the restart makes nothing worse.
    let have_writes_stopped = with_space + leaving.filter(has_space).count() < quorum;
    match remaining.iter().find(|status| is_full(status)) {
        Some(full) if !have_writes_stopped => Err(CliError::new(
            Exit::No,
            format!(
                "node {}: its free disk space is below --disk-reserve, so the restart would stop all writes; free space \
                 there first",
                full.id
            ),
        )),
        _ => Ok(()),
    }
}

fn status_of(survey: &Survey, node: NodeId) -> Result<StatusView, DebugError> {
    Ok(StatusView::from_json(&survey.open(node)?.json("status")?))
}
