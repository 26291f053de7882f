//! The table of users and settings: when a leader replaces it, and which requests its users have outdated.
//!
//! Invariants:
//! * `table-loses-no-change`: A leader proposes a table only if the request names the slot of the applied one, and no other
//!   is open. Applying is unconditional, so a salvage can cross a gap.
//! * `writes-obey-their-table`: No batch forms while an entry for the table is open. So the users and settings by which a
//!   leader admits a write are those of the write's slot.
//! * `admit-by-current-users`: A request never meets a state with newer users than those that admitted it. It is refused as
//!   `busy` if the state has them when it arrives, or gets them while it waits. The gateway then judges the retry.
//!
//! Not here: the first table (`founding_values`), and what the users may do (`synod_gateway`).

use super::admission::availability::not_yet;
use super::refusals::{refuse, refuse_for};
use crate::kv::State;
use std::sync::Arc;
use std::time::Duration;
use synod_paxos::time::Time;
use synod_paxos::{Member, NodeId, Slot};
use synod_proto::cluster_config::{ClusterConfig, Replacement, StoredConfig};
use synod_proto::versions::Capability;
use synod_proto::wire::{Code, Outcome, RefusalCause, Served};

/// A healthy node applies new users within this time.
const CATCH_UP_TIME: Duration = Duration::from_secs(1);

/// The table that the machine's components follow, and how far the gateway has followed it.
#[derive(Debug, Default)]
pub(super) struct ConfigInForce {
    stored: Option<Arc<StoredConfig>>,
    /// The slot of the table's users; 0 without a table.
    users_slot: Slot,
    /// When this node has put those users in force.
    users_since: Time,
    /// The slot of the users by which the gateway admits requests.
    gateway_users_slot: Slot,
}

impl ConfigInForce {
    /// The state's table, if it is not the one in force.
    #[inline]
    pub(super) fn newer<'a>(&self, state: &'a State) -> Option<&'a Arc<StoredConfig>> {
        let stored = state.cluster_config()?;
        (self.stored.as_ref().map(|own| own.slot) != Some(stored.slot)).then_some(stored)
    }

    /// Puts a table in force, and returns the one before it.
    pub(super) fn replace(&mut self, now: Time, stored: Arc<StoredConfig>) -> Option<Arc<StoredConfig>> {
        if self.users_slot != stored.users_slot {
            self.users_slot = stored.users_slot;
            self.users_since = now;
        }
        self.stored.replace(stored)
    }

    pub(super) fn on_gateway_users(&mut self, users_slot: Slot) {
        self.gateway_users_slot = users_slot;
    }

    /// The slot of the users that have admitted the next request of this node's clients.
    #[inline]
    pub(super) fn gateway_users_slot(&self) -> Slot {
        self.gateway_users_slot
    }

    #[inline]
    pub(super) fn users_slot(&self) -> Slot {
        self.users_slot
    }

    /// Whether a request that the users of `admitted_by` have admitted must be judged again.
    #[inline]
    pub(super) fn outdates(&self, admitted_by: Slot) -> bool {
        admitted_by < self.users_slot
    }

    /// The refusal of such a request. If its node stays behind, as with a disk that hangs, the client must try another one.
    #[cold]
    pub(super) fn refuse_outdated(&self, now: Time) -> Outcome {
        if now.since(self.users_since) < CATCH_UP_TIME {
            return outdated();
        }
        refuse(Code::NoQuorum, "this node is behind, and has yet to apply a change of the users".into())
    }
}

/// The refusal of a request that older users have admitted.
pub(super) fn outdated() -> Outcome {
    refuse(Code::Busy, "the users have changed".into())
}

/// Checks that the node whose certificate has sent a request is still a voter. The sender's node may not know the newest
/// members. While the state has no configuration, they are the founders, which it does know.
pub(super) fn check_voter(node: Option<NodeId>, state: &State) -> Result<(), Outcome> {
    let (Some(node), Some(current)) = (node, state.configurations().current()) else { return Ok(()) };
    if !current.member(node).is_some_and(Member::is_voter) {
        return Err(refuse(Code::Forbidden, format!("the certificate is that of {node}, which is no voter")));
    }
    Ok(())
}

/// The answer to a read of the table.
pub(super) fn read(state: &State) -> Outcome {
    match state.cluster_config() {
        Some(stored) => Outcome::Done(Served::ClusterConfig(Arc::clone(stored))),
        None => no_table(),
    }
}

fn no_table() -> Outcome {
    let words = format!(
        "the cluster keeps its own users and settings from protocol version {} on: run `synod finish-upgrade` once all \
         nodes run the new build",
        Capability::ClusterConfig.version()
    );
    refuse_for(RefusalCause::UpgradeUnfinished, words)
}

/// The table to propose, at a leader that has applied all earlier ones.
///
/// # Errors
/// The outcome, if it is known at once. It is a success if an earlier attempt has stored this table.
pub(super) fn decide(replacement: &Replacement, state: &State) -> Result<ClusterConfig, Outcome> {
    let stored = state.cluster_config().ok_or_else(no_table)?;
    let next = ClusterConfig { founding: stored.config.founding.clone(), ..(*replacement.config).clone() };

    if replacement.slot > stored.slot {
        return Err(not_yet("")); // the sender has read from a newer leader
    }
    if replacement.slot < stored.slot {
        if next == stored.config {
            return Err(read(state));
        }
        return Err(refuse_for(RefusalCause::ConfigChanged, "the users or settings have changed meanwhile".into()));
    }

    next.check().map_err(|reason| refuse(Code::TooLarge, reason))?;
    Ok(next)
}
