//! Whether a peer's HELLO may pass: its node id, its cluster, its security, and the durable state that it shows.
//!
//! Reads the identity, and changes nothing.

use super::Identity;
use super::founding::ids;
use super::members::config_of;
use std::collections::BTreeSet;
use synod_proto::wire::Hello;
use synod_proto::wire::hello::{HelloKind, NodeHello};
use synod_proto::wire::message::ErrorCode;

impl Identity {
    /// Checks the node id, the cluster and the durable state in the HELLO of a peer.
    ///
    /// # Errors
    /// The code and text with which the connection is refused.
    pub(crate) fn check_hello(&self, hello: &Hello) -> Result<(), (ErrorCode, String)> {
        check(self, hello)
    }
}

/// Lists, in order, the reasons to refuse a peer's HELLO.
fn check(identity: &Identity, hello: &Hello) -> Result<(), (ErrorCode, String)> {
    let refuse = |code, words: String| Err((code, words));
    let HelloKind::Node(peer) = &hello.kind else {
        return Ok(());
    };

    let node = peer.node;
    if hello.cluster_name != identity.info.cluster_name {
        let own = &identity.info.cluster_name;
        return refuse(ErrorCode::WrongCluster, format!("cluster \"{}\", this is \"{own}\"", hello.cluster_name));
    }
    if node == identity.info.node {
        return refuse(ErrorCode::OwnId, format!("node id {} is this node's own", node.0));
    }

    if !identity.is_stranger(hello, peer) {
        // This node must not take what is remembered of another one as proof that it has lost its own state.
        if let Some(meant) = peer.receiver.filter(|meant| *meant != identity.info.node) {
            let words = format!("{} answers at the address that {node} has for {meant}", identity.info.node);
            return refuse(ErrorCode::UnknownNode, words);
        }
        let admitted = identity.members.admit(node, &config_of(peer));
        admitted.map_err(|words| (ErrorCode::UnknownNode, words))?;
        let protected = identity.check_protection(hello, peer);
        protected.map_err(|words| (ErrorCode::NotAllowed, words))?;
    }

    let is_founded = identity.founding.has_founded();
    if let Err(words) = identity.info.lease.check(peer.lease_ms, peer.founded, is_founded) {
        return refuse(ErrorCode::WrongRoster, words);
    }
    if is_founded {
        check_founded(identity, hello, peer)?;
        identity.info.check_version(node, hello.version_max)
    } else {
        check_unfounded(identity, peer)
    }
}

/// The reasons for which a founded node refuses a peer: it has another cluster or an unexpected
/// incarnation.
fn check_founded(identity: &Identity, hello: &Hello, peer: &NodeHello) -> Result<(), (ErrorCode, String)> {
    if identity.is_stranger(hello, peer) {
        let own = identity.cluster_id();
        let words = format!(
            "the data directory of {} belongs to cluster {:016x}, that of {} to cluster {own:016x}: one of them was put into \
             the wrong place, or is left from a cluster that has been replaced",
            peer.node, hello.cluster_id, identity.info.node
        );
        return Err((ErrorCode::WrongCluster, words));
    }

    match identity.incarnation_of(peer.node) {
        // The peer votes in a later configuration, which may name another incarnation of it. This node must fetch the
        // log to find out. Until then, the peer's votes belong to another configuration.
        _ if identity.members.is_later_voter(peer) => Ok(()),
        // A peer with a newer generation has lost its memory and says so, which is allowed. Any other change of the
        // incarnation is a loss that the peer has not noticed.
        Some(known) if peer.incarnation != known && peer.incarnation.generation <= known.generation => {
            let words = format!(
                "n{} has incarnation {}, expected {known}: its data directory was lost or replaced, \
                 and it must not vote before it has recovered",
                peer.node.0, peer.incarnation
            );
            Err((ErrorCode::WrongIncarnation, words))
        }
        _ => Ok(()),
    }
}

/// The reasons for which a node that is not founded refuses a peer: the two cannot found or share a cluster.
fn check_unfounded(identity: &Identity, peer: &NodeHello) -> Result<(), (ErrorCode, String)> {
    let refuse = |words| Err((ErrorCode::WrongRoster, words));
    if peer.founded {
        // This node will adopt the peer's roster, or learn from it that it has lost its memory. So only its data must
        // fit.
        return identity.check_origin(&peer.roster).or_else(refuse);
    }

    if peer.listed.iter().copied().collect::<BTreeSet<_>>() != *identity.founding.listed() {
        let words =
            format!("its --cluster lists {:?}, this node's {:?}", ids(&peer.listed), ids(identity.founding.listed()));
        return refuse(words);
    }
    if peer.base != identity.info.base {
        let theirs = peer.base;
        let own = identity.info.base;
        return refuse(format!(
            "n{}'s log begins after slot {} (digest {:016x}), this node's after slot {} (digest {:016x}): restored from \
             different backups; restore all nodes from one",
            peer.node.0, theirs.slot, theirs.digest, own.slot, own.digest
        ));
    }

    let own = (identity.info.incarnation, identity.info.base);
    let with_it = identity.founding.roster_with(own, peer.node, (peer.incarnation, peer.base));
    // If this peer would bring back a roster that was replaced before, two data directories take turns under its id.
    // With `--join` that is not checked, because the operator chooses the roster.
    if identity.join.is_none() && with_it.is_some_and(|roster| identity.founding.was_replaced(&roster)) {
        let words = format!("n{}: two data directories have this id; keep one of them running", peer.node.0);
        return Err((ErrorCode::WrongIncarnation, words));
    }
    Ok(())
}
