//! The cluster that a client belongs to, and which nodes it accepts.
//!
//! A pin binds a client from the start. Otherwise it is bound by its first answer, and never again. Before that, a
//! `census` of its endpoints chooses the cluster that gets its requests. That choice is not final, because the only node
//! that answered may have been one with a misplaced directory, which will never serve.
//!
//! Invariant:
//! * `client-stays-in-cluster`: A bound client sends requests only to founded nodes of its cluster.

use super::cluster_id::{ClusterId, WrongCluster};
use super::options::FAULT_RETRY;
use synod_paxos::time::Time;
use synod_proto::wire::{Hello, HelloKind};

/// How far a client has come in finding its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Binding {
    /// Any node will do: whoever runs this client takes no census.
    Free,
    /// No request is sent before the end of a census.
    Undecided,
    /// A census has found this cluster. `None`: any will do. From `until` on, a node of another cluster leads to a new
    /// census.
    Chosen { cluster: Option<ClusterId>, until: Time },
    /// For good.
    Bound { cluster: ClusterId, is_pinned: bool },
}

impl Binding {
    /// The result of a census that has just ended.
    pub(super) fn chosen(cluster: Option<ClusterId>, now: Time) -> Binding {
        let until = now + FAULT_RETRY;
        Binding::Chosen { cluster, until }
    }

    /// The cluster, once it cannot change.
    pub(super) fn bound(self) -> Option<ClusterId> {
        match self {
            Binding::Bound { cluster, .. } => Some(cluster),
            Binding::Free | Binding::Undecided | Binding::Chosen { .. } => None,
        }
    }

    /// The only cluster that gets requests at present.
    pub(super) fn expected(self) -> Option<ClusterId> {
        match self {
            Binding::Chosen { cluster, .. } => cluster,
            other => other.bound(),
        }
    }

    pub(super) fn is_pinned(self) -> bool {
        matches!(self, Binding::Bound { is_pinned: true, .. })
    }

    /// A node of this cluster has sent its HELLO. If that casts doubt on an old census, another one is due.
    pub(super) fn reconsider(&mut self, found: Option<ClusterId>, now: Time) {
        if let Binding::Chosen { cluster, until } = *self
            && found.is_some()
            && found != cluster
            && now >= until
        {
            *self = Binding::Undecided;
        }
    }

    /// Whether a node of this cluster may get requests. One without a cluster may not: it could become a member of
    /// another while the connection is open.
    pub(super) fn check(self, found: Option<ClusterId>) -> Result<(), WrongCluster> {
        match self.expected() {
            Some(expected) if found != Some(expected) => {
                Err(WrongCluster { found, expected, is_pinned: self.is_pinned() })
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The cluster of the node that has sent `hello`. `None`: it is not founded, and its id may still change.
pub(super) fn cluster_of(hello: &Hello) -> Option<ClusterId> {
    match &hello.kind {
        HelloKind::Node(node) if node.founded => ClusterId::new(hello.cluster_id),
        HelloKind::Node(_) | HelloKind::Client { .. } => None,
    }
}
