//! The commands that wait for `synod finish-upgrade`, because the leader may lack them. Their rows name what they need.
//!
//! The port reads the cluster's version once per turn ([`Node::version`](super::Node::version)).

use super::context::ProcessorContext;
use super::item::Item;
use crate::error::Error;

/// Whether a cluster of this version runs every command.
pub(super) fn has_all_commands(version: u16) -> bool {
    synod_redis::table::needs_of_all().is_in(version)
}

/// The error, if a request cannot run before `synod finish-upgrade`.
pub(super) fn refusal(item: &Item<'_>, context: &ProcessorContext<'_>) -> Option<Error> {
    let Item::Data(command) = item else { return None };
    let needed = command.spec.needs(command.words.len()).version();
    (context.node.version() < needed).then(|| Error::needs_version(needed))
}
