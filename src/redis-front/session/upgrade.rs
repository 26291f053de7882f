//! What a connection does differently until `synod finish-upgrade` has run.
//!
//! The leader may lack newer commands, whose rows name the version that they need.
//! Below version 3, the cluster runs no programs. The port decides once per turn which kind of cluster it serves
//! ([`Node::version`](super::Node::version)).
//!
//! Not here: how commands run without programs (`run::version2`).

use super::context::ProcessorContext;
use super::item::Item;
use crate::command::{Command, ConnectionCommand, TransactionCommand};
use crate::error::Error;
use crate::run::{self, Route};
use synod_proto::versions::Capability;

/// Whether a cluster of this version runs every command.
pub(super) fn has_all_commands(version: u16) -> bool {
    synod_redis::table::needs_of_all().is_in(version)
}

/// Whether the node may not know the cluster's version. It learns that from its peers, and may not have met any before it
/// has had a leader. Also, a new cluster raises its version before its first write.
pub(super) fn is_unsure(context: &ProcessorContext<'_>) -> bool {
    !context.node.facts().has_had_leader || context.node.position().revision == 0
}

fn needs(item: &Item<'_>) -> Option<Capability> {
    match item {
        Item::Data(command) => Some(command.spec.needs(command.words.len())),
        // An older peer would answer that none of its connections matches.
        Item::Command(_, Command::Connection(ConnectionCommand::ClientKill(filter))) => {
            filter.fields.iter().any(|field| field.starts_with("maxage=")).then_some(Capability::Redis8)
        }
        _ => None,
    }
}

/// The error, if a request cannot run before `synod finish-upgrade`.
pub(super) fn refusal(item: &Item<'_>, is_in_transaction: bool, context: &ProcessorContext<'_>) -> Option<Error> {
    if let Some(needed) = needs(item).map(Capability::version)
        && context.node.version() < needed
    {
        return Some(Error::needs_version(needed));
    }
    if context.node.has_programs() {
        return None;
    }

    let needs_programs = match item {
        Item::Data(command) => !run::has_support(command.spec) || is_in_transaction && command.route == Route::Paged,
        Item::Command(_, Command::Connection(ConnectionCommand::Select(db))) => *db > 0,
        _ => false,
    };
    needs_programs.then_some(run::UPGRADE_NEEDED)
}

/// Whether this node must first apply all that is chosen, to learn the cluster's version.
pub(super) fn must_catch_up(item: &Item<'_>, is_in_transaction: bool, context: &ProcessorContext<'_>) -> bool {
    // The upgrade may have just finished without this node knowing. So it catches up before it refuses a request for
    // needing the upgrade. Scripts always catch up (below), because the commands that they call may need it.
    if refusal(item, is_in_transaction, context).is_some() {
        return true;
    }
    if context.node.has_programs() {
        return false;
    }

    match item {
        // The replies to GET and SET do not depend on the version.
        Item::Data(command) => match command.route {
            Route::Get | Route::Set => false,
            route => route == Route::Script || is_unsure(context),
        },
        Item::Command(_, Command::Transaction(TransactionCommand::Watch { .. })) => is_unsure(context),
        _ => false,
    }
}
