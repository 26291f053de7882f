//! What a connection does differently until `synod finish-upgrade` has run.
//!
//! Below version 4, the leader may lack some commands. Below version 3, the cluster runs no programs. The port decides once
//! per turn which kind of cluster it serves ([`Node::version`](super::Node::version)).
//!
//! Not here: how commands run without programs (`run::version2`).

use super::context::ProcessorContext;
use super::item::Item;
use super::processor::CommandProcessor;
use crate::redis::command::{Command, ConnectionCommand, TransactionCommand};
use crate::redis::error::{self, Error};
use crate::redis::run::{self, CommandRef, Route};

const NEEDS_VERSION_4: Error =
    error::fixed("ERR this command needs protocol version 4: upgrade all nodes, then run synod finish-upgrade");

/// Whether a leader of version 3 lacks the command. It would run the rest of a transaction without it.
fn is_of_version_4(command: &CommandRef<'_>) -> bool {
    match command.spec.name {
        "pfadd" | "pfcount" | "pfmerge" | "spublish" => true,
        "zrank" | "zrevrank" => command.words.len() > 3,
        _ => false,
    }
}

impl CommandProcessor {
    /// The error, if a request cannot run before `synod finish-upgrade`.
    #[inline]
    pub(super) fn upgrade_refusal(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> Option<Error> {
        if self.is_upgraded { None } else { self.refusal_before_upgrade(item, context) }
    }

    fn refusal_before_upgrade(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> Option<Error> {
        let needs_programs = match item {
            Item::Data(command) if is_of_version_4(command) => return Some(NEEDS_VERSION_4),
            _ if context.node.has_programs() => false,
            Item::Data(command) => {
                !run::has_support(command.spec) || self.transaction.is_some() && command.route == Route::Paged
            }
            Item::Command(_, Command::Connection(ConnectionCommand::Select(db))) => *db > 0,
            _ => false,
        };
        needs_programs.then_some(run::UPGRADE_NEEDED)
    }

    /// Whether this node must first apply all that is chosen, for a subscription or to learn the cluster's version.
    #[inline]
    pub(super) fn must_catch_up(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> bool {
        let has_programs = self.is_upgraded || context.node.has_programs();
        // A node learns the cluster's version from its peers. Until its first leader, it may not have met any. A new
        // cluster changes its version before the first write.
        let is_unsure = || !context.node.facts().has_had_leader || context.node.position().revision == 0;
        match item {
            // Otherwise a subscriber could get messages from before its subscription.
            Item::Command(
                _,
                Command::Connection(ConnectionCommand::Subscribe { .. } | ConnectionCommand::ShardSubscribe { .. }),
            ) => (has_programs || is_unsure()) && self.transaction.is_none(),
            Item::Command(_, Command::Connection(command)) if self.ends_subscription(command) => has_programs,
            // These and scripts always ask, because the upgrade may have ended just now.
            _ if self.upgrade_refusal(item, context).is_some() => true,
            _ if has_programs => false,
            // The replies to GET and SET do not depend on the version.
            Item::Data(command) => match command.route {
                Route::Get | Route::Set => false,
                route => route == Route::Script || is_unsure(),
            },
            Item::Command(_, Command::Transaction(TransactionCommand::Watch { .. })) => is_unsure(),
            _ => false,
        }
    }

    /// Whether the leader finds the changes of watched keys. Without programs, this node compares their versions.
    pub(super) fn watches_by_revision(&self, context: &ProcessorContext<'_>) -> bool {
        context.node.has_programs() || self.has_met_collection
    }
}
