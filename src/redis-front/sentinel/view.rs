//! What a node knows of the places where clients of Redis are served.

use synod_proto::wire::hello::RedisAddresses;

/// The nodes of a cluster, as one of them sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct View {
    /// The name by which clients ask for the service.
    pub service: String,
    /// Whether this node is a voter. Clients are never sent to a learner, which may be far away.
    pub is_voter: bool,
    /// Whether this node serves clients.
    pub is_serving: bool,
    /// Whether this node hears a leader.
    pub has_leader: bool,
    /// The leader that it heard last. It stays during an election, so that clients move only once.
    pub leader: Option<u16>,
    /// The voters, beginning with this node if it is one.
    pub places: Vec<Place>,
}

/// A node, and its addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Place {
    /// The id of the node.
    pub node: u16,
    /// Whether this node can reach it.
    pub is_connected: bool,
    /// Its addresses.
    pub addresses: RedisAddresses,
}

impl View {
    /// The node for clients. All nodes must choose the same one, because some clients ask them in turn and move whenever
    /// the answer differs. So it is the leader, or else the usable node with the lowest id.
    ///
    /// `None`: this node cannot tell which one serves, and the client should ask another.
    pub fn chosen(&self) -> Option<&Place> {
        let expects_leader = self.is_serving && self.connected() >= self.majority();
        if !self.has_leader && !expects_leader {
            return None;
        }

        self.usable().min_by_key(|place| (Some(place.node) != self.leader, place.node))
    }

    /// The nodes with a Redis port that serve, as far as this node knows.
    pub(super) fn usable(&self) -> impl Iterator<Item = &Place> {
        let places = self.places.iter().skip(usize::from(self.is_voter && !self.is_serving));
        places.filter(|place| place.is_connected && !place.addresses.store.is_empty())
    }

    pub(super) fn majority(&self) -> usize {
        self.places.len() / 2 + 1
    }

    /// The other nodes with a port like that of a Sentinel.
    pub(super) fn other_sentinels(&self) -> impl Iterator<Item = &Place> {
        let others = self.places.iter().skip(usize::from(self.is_voter));
        others.filter(|place| !place.addresses.sentinel.is_empty())
    }

    /// Number of voters that this node can reach, itself included.
    pub(super) fn connected(&self) -> usize {
        self.places.iter().filter(|place| place.is_connected).count()
    }
}

/// The host without brackets, and the port.
pub(super) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, "0"));
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    (bare.unwrap_or(host), port)
}
