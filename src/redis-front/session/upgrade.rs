//! What a connection does differently until `synod finish-upgrade` has run.
//!
//! The leader may lack newer commands, whose rows name the version that they need.
//! Below version 3, the cluster runs no programs. The port decides once per turn which kind of cluster it serves
//! ([`Node::version`](super::Node::version)).
//!
//! Not here: how commands run without programs (`run::version2`).

use super::context::ProcessorContext;
use super::item::Item;
use super::processor::CommandProcessor;
use crate::command::{Command, ConnectionCommand, TransactionCommand};
use crate::error::Error;
use crate::run::{self, CommandRef, Route};

/// Whether a cluster of this version runs every command.
pub(super) fn has_all_commands(version: u16) -> bool {
    synod_redis::table::needs_of_all().is_in(version)
}

fn gate_refusal(command: &CommandRef<'_>, version: u16) -> Option<Error> {
    let needed = command.spec.needs(command.words.len()).version();
    (version < needed).then(|| {
        Error::new(format!(
            "ERR this command needs protocol version {needed}: upgrade all nodes, then run synod finish-upgrade"
        ))
    })
}

impl CommandProcessor {
    /// The error, if a request cannot run before `synod finish-upgrade`.
    #[inline]
    pub(super) fn upgrade_refusal(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> Option<Error> {
        if self.is_upgraded { None } else { self.refusal_before_upgrade(item, context) }
    }

    fn refusal_before_upgrade(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> Option<Error> {
        if let Item::Data(command) = item
            && let Some(refusal) = gate_refusal(command, context.node.version())
        {
            return Some(refusal);
        }
        let needs_programs = match item {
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
        // A node learns the cluster's version from its peers, and may not have met any before it has had a leader.
        // Also, a new cluster raises its version before its first write.
        let is_unsure = || !context.node.facts().has_had_leader || context.node.position().revision == 0;
        match item {
            // Otherwise a subscriber could get messages from before its subscription.
            Item::Command(
                _,
                Command::Connection(ConnectionCommand::Subscribe { .. } | ConnectionCommand::ShardSubscribe { .. }),
            ) => (has_programs || is_unsure()) && self.transaction.is_none(),
            Item::Command(_, Command::Connection(command)) if self.ends_subscription(command) => has_programs,
            // Catch up before a request is refused for needing the upgrade, which may have just finished. The same goes
            // for scripts below.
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
