//! Notices to the operator: each once, when what it reports begins.

use super::identity::Identity;
use super::io::{Directive, Note};
use super::refusals::names;
use std::time::Duration;
use synod_paxos::recovery::Stage;
use synod_paxos::time::Time;
use synod_paxos::{NodeId, Replica};
use synod_proto::voter_code::VoterCode;

/// A recovery that makes no progress for this long may need an operator. A notice then explains what to do.
const STUCK_AFTER: Duration = Duration::from_secs(5);

/// A stalled sync is logged after this further time, so that a disk that is merely very slow does not fill the log.
const HANGS_AFTER: Duration = Duration::from_secs(1);

/// A new cluster passes the versions below the floor in less time than this.
const BELOW_FLOOR_AFTER: Duration = Duration::from_secs(1);

/// What was last reported.
#[derive(Debug, Default)]
pub(super) struct Notices {
    is_founded: bool,
    is_removed: bool,
    disk_hangs: bool,
    /// Nodes that this one waited for to be founded.
    waits_for: Vec<NodeId>,
    /// Why this node had no cluster, with `--join`.
    no_cluster: Option<String>,
    recovery: Option<RecoveryWait>,
    /// Since when an older leader keeps the cluster below the floor.
    below_floor_since: Option<Time>,
    is_below_floor_reported: bool,
}

/// A recovery from lost durable state that needs peers.
#[derive(Debug)]
struct RecoveryWait {
    /// How many peers have helped.
    peers: usize,
    /// Since when.
    since: Time,
    is_reported: bool,
}

impl Notices {
    /// Called after each step.
    pub(super) fn update(
        &mut self,
        now: Time,
        replica: &Replica,
        identity: &Identity,
        directives: &mut Vec<Directive>,
    ) {
        self.report_founding(identity, directives);
        self.report_recovery(now, replica, identity, directives);
        if !std::mem::replace(&mut self.disk_hangs, replica.is_stalled(now - HANGS_AFTER)) && self.disk_hangs {
            directives.push(Directive::Note(Note::DiskHangs));
        }
        if !std::mem::replace(&mut self.is_removed, !identity.is_member()) && self.is_removed {
            let config = identity.members.newest().number;
            directives.push(Directive::Note(Note::Removed { config }));
        }
    }

    /// Tells the operator once that a rollout must stop here. `obstacle` has the reason for as long as it lasts.
    pub(super) fn report_floor(&mut self, now: Time, obstacle: Option<String>, directives: &mut Vec<Directive>) {
        let Some(words) = obstacle else {
            self.below_floor_since = None;
            return;
        };

        let since = *self.below_floor_since.get_or_insert(now);
        if !self.is_below_floor_reported && now.since(since) >= BELOW_FLOOR_AFTER {
            self.is_below_floor_reported = true;
            directives.push(Directive::Note(Note::BelowFloor { words }));
        }
    }

    /// Tells the operator once when the cluster is founded, and until then each change in what this node waits for.
    fn report_founding(&mut self, identity: &Identity, directives: &mut Vec<Directive>) {
        if identity.is_founded() && !std::mem::replace(&mut self.is_founded, true) {
            let cluster_id = identity.cluster_id();
            directives.push(Directive::Note(Note::Founded { cluster_id }));
        }
        if self.is_founded && self.waits_for.is_empty() {
            return; // nothing changes any more
        }

        let is_worth_reporting = identity.has_surveyed() && identity.lost_state().is_none();
        let no_cluster = if is_worth_reporting { identity.why_waiting() } else { None };
        if no_cluster != self.no_cluster {
            self.no_cluster.clone_from(&no_cluster);
            directives.extend(no_cluster.map(|words| Directive::Note(Note::HasNoCluster { words })));
        }

        // A node that has lost its state waits for no founding.
        let nodes = match identity.lost_state() {
            Some(_) => Vec::new(),
            None => identity.waits_for(),
        };
        if nodes != self.waits_for {
            self.waits_for.clone_from(&nodes);
            if !nodes.is_empty() {
                directives.push(Directive::Note(Note::WaitsFor { nodes }));
            }
        }
    }

    /// Tells the operator once if a recovery has waited for `STUCK_AFTER` without any change in the number of peers
    /// heard.
    fn report_recovery(&mut self, now: Time, replica: &Replica, identity: &Identity, directives: &mut Vec<Directive>) {
        let is_newest = replica.membership().number >= identity.members.newest().number;
        let peers = match (identity.witnesses(), replica.recovery()) {
            (Some((met, _)), _) => met.len(),
            (None, Some(view)) if view.stage == Stage::Asking && is_newest => view.answered.len(),
            (None, _) => {
                self.recovery = None;
                return;
            }
        };

        match &mut self.recovery {
            Some(progress) if progress.peers == peers => {
                if !progress.is_reported && now >= progress.since + STUCK_AFTER {
                    progress.is_reported = true;
                    let words = format!(
                        "{}: start them with their data directories. If those are gone, `synod status` names the ones \
                         for `synod salvage`",
                        durable_state(replica, identity).1
                    );
                    directives.push(Directive::Note(Note::WaitsForMemory { words }));
                }
            }
            _ => {
                self.recovery = Some(RecoveryWait { peers, since: now, is_reported: false });
            }
        }
    }
}

/// Whether this node's durable state allows it to vote, and if not, what it waits for.
pub(super) fn durable_state(replica: &Replica, identity: &Identity) -> (VoterCode, String) {
    if let Some(reason) = identity.lost_state() {
        let advice = identity
            .witnesses()
            .map_or(String::new(), |(met, needed)| format!("; {}", needs_peers("remembered by", &met, needed)));
        return (identity.state_loss.code(), format!("lost its memory: {reason}{advice}"));
    }

    if let Some(view) = replica.recovery() {
        let chosen = replica.learner().chosen_upto();
        let words = match view.stage {
            Stage::Asking => needs_peers("recovers, answered by", &view.answered, view.needed),
            Stage::Learning { upto } => format!("recovers: learns what is chosen up to slot {upto}, knows {chosen}"),
            Stage::Closing => "recovers: has all entries, and is recording that on disk".into(),
        };
        return (VoterCode::Recovering, words);
    }

    match identity.unconfirmed_by() {
        0 => (VoterCode::Confirmed, "founded, and remembers its promises".into()),
        missing => (
            VoterCode::Unconfirmed,
            format!(
                "not confirmed yet: {missing} more peers must show that they know this data directory; until then it \
                 may be an old copy"
            ),
        ),
    }
}

fn needs_peers(what: &str, has: &[NodeId], needed: usize) -> String {
    let names = if has.is_empty() { "nobody".into() } else { names(has) };
    format!("{what} {names}, needs {needed} peers with intact data")
}
