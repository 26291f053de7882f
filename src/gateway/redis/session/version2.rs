//! What a connection does differently in a cluster whose protocol version is below 3, and which runs no programs.
//!
//! Only clusters founded by release 0.1.0 or 0.2.0 need this file, until `synod finish-upgrade` has run. The port decides
//! once per turn which kind of cluster it serves ([`Node::has_programs`](super::Node::has_programs)).
//!
//! Not here: how commands run without programs (`run::version2`).

use super::{Context, Item, Session, scripts};
use crate::redis::command::{Command, ConnectionCommand, TransactionCommand};
use crate::redis::{keyspace, run};

impl Session {
    /// Whether a request cannot run before `synod finish-upgrade`.
    pub(super) fn needs_upgrade(&self, item: &Item, context: &Context<'_>) -> bool {
        !context.node.has_programs()
            && match item {
                Item::Data(command) => {
                    !run::is_supported(command) || self.transaction.is_some() && keyspace::is_paged(command)
                }
                Item::Command(_, Command::Connection(ConnectionCommand::Select(db))) => *db > 0,
                _ => false,
            }
    }

    /// Whether this node must first apply all that is chosen, for a subscription or to learn the cluster's version.
    pub(super) fn must_catch_up(&self, item: &Item, context: &Context<'_>) -> bool {
        let has_programs = context.node.has_programs();
        // A node learns the cluster's version from its peers. Until its first leader, it may not have met any. A new
        // cluster changes its version before the first write.
        let is_unsure = || !context.node.facts().has_had_leader || context.node.position().revision == 0;
        match item {
            // Otherwise a subscriber could get messages from before its subscription.
            Item::Command(_, Command::Connection(ConnectionCommand::Subscribe { .. })) => {
                (has_programs || is_unsure()) && self.transaction.is_none()
            }
            _ if has_programs => false,
            // These and scripts always ask, because the upgrade may have ended just now.
            _ if self.needs_upgrade(item, context) => true,
            // The replies to GET and SET do not depend on the version.
            Item::Data(command) => {
                scripts::is_call(command) || !matches!(command.spec.name, "get" | "set") && is_unsure()
            }
            Item::Command(_, Command::Transaction(TransactionCommand::Watch { .. })) => is_unsure(),
            _ => false,
        }
    }

    /// Whether the leader finds the changes of watched keys. Without programs, this node compares their versions.
    pub(super) fn watches_by_revision(&self, context: &Context<'_>) -> bool {
        context.node.has_programs() || self.has_met_collection
    }
}
