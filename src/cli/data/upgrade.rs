//! `finish-upgrade`: checks the leader's answer against what the members report.
//!
//! A leader takes the newest protocol version of its own build for the newest of all. So a node that an operator has
//! overlooked answers with a success while it leads, although the version of the other nodes is not in use.

use crate::Global;
use crate::diagnosis::STATUS_TIMEOUT;
use synod_client::probe::{NodeStatus, Survey};
use synod_client::status::StatusView;
use synod_client::{Cause, End, Failure};
use synod_command::console::{print_error, print_note};
use synod_proto::kv::{Answer, Done};
use synod_proto::versions::Capability;
use synod_proto::wire::hello::PROTOCOL_VERSION_MIN;
use synod_proto::wire::{Code, Served};

/// What changes for the operator with the version that brings the table.
const TABLE_NOTE: &str = "\
The cluster now keeps its own users and settings, and has taken them from the nodes' users file and flags.
Change them with `synod user` and `synod settings set`. An edited users file needs `synod user apply`.
Removing --evict no longer ends eviction, and a node does not start if such a flag has another value.";

/// The statuses of the members before the request.
pub(super) struct Members(Vec<StatusView>);

impl Members {
    pub(super) fn ask(global: &Global) -> Members {
        // The request itself reports why nodes cannot be asked.
        let rows = global.survey(STATUS_TIMEOUT).and_then(Survey::statuses).unwrap_or_default();
        let statuses = rows.iter().filter(|row| row.stray.is_none()).flat_map(NodeStatus::view);
        Members(statuses.filter(|status| status.founded && !status.is_removed()).collect())
    }

    /// Turns a success into a refusal if a member knows a newer version than the one in the answer.
    pub(super) fn check(&self, end: End) -> End {
        let End::Done(Served::Done(Done { answer: Answer::Version(version), .. })) = end else { return end };
        let before = self.0.iter().filter_map(|status| status.protocol_version).max();
        let has_table = |version| Capability::ClusterConfig.is_in(version);
        if has_table(version) && !before.is_some_and(has_table) {
            print_note(TABLE_NOTE);
        }
        let Some(obstacle) = self.obstacle_above(version) else { return end };

        // New nodes cannot serve below their oldest version, so this run has made their rollout possible.
        if before.is_some_and(|before| before < PROTOCOL_VERSION_MIN) && version >= PROTOCOL_VERSION_MIN {
            print_error("upgrade the remaining nodes now, and then run `synod finish-upgrade` a second time");
            return end;
        }

        let detail = format!("the cluster uses version {version} of the protocol, and {obstacle}");
        End::NotDone(Failure { cause: Cause::Code(Code::NotSupported), tries: 1, detail, reason: None })
    }

    /// Why a newer version than this one is not in use. `None`: no member knows one.
    fn obstacle_above(&self, version: u16) -> Option<String> {
        let newest = self.0.iter().max_by_key(|status| status.protocol_version_max)?;
        let newest_version = newest.protocol_version_max.filter(|newest| *newest > version)?;
        let obstacle = newest.upgrade_obstacle.as_deref().unwrap_or("the leader runs an older build");
        Some(format!("version {newest_version} is not in use yet: {obstacle}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use synod_paxos::Slot;

    /// The cluster uses `version`, and its members know these newest versions.
    fn members(version: u16, newest: [u16; 3]) -> Members {
        let status = |newest: u16| {
            let obstacle = (newest > 8).then_some("older builds run on: n3");
            json!({ "protocol_version": version, "protocol_version_max": newest, "upgrade_obstacle": obstacle })
        };
        Members(Vec::from(newest.map(|newest| StatusView::from_json(&status(newest)))))
    }

    fn answer(version: u16) -> End {
        End::Done(Served::Done(Done { slot: Slot(1), revision: 1, answer: Answer::Version(version) }))
    }

    #[test]
    fn success_of_an_old_leader_is_refused() {
        let End::NotDone(failure) = members(8, [9, 9, 8]).check(answer(8)) else { panic!("it succeeds") };
        assert!(failure.detail.ends_with("version 9 is not in use yet: older builds run on: n3"), "{failure:?}");
    }

    #[test]
    fn newest_version_is_a_success() {
        assert_eq!(members(8, [9, 9, 9]).check(answer(9)), answer(9));
        assert_eq!(members(8, [8, 8, 8]).check(answer(8)), answer(8));
    }

    #[test]
    fn rise_from_below_the_oldest_version_is_a_success() {
        assert_eq!(members(PROTOCOL_VERSION_MIN - 1, [9, 8, 8]).check(answer(8)), answer(8));
    }
}
