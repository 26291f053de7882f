//! Ports that no other test uses, also while a test's nodes are down, and also in other test programs.

use synod_cluster::temporary::Reservation;

/// The ports of a cluster with up to ten nodes.
pub struct Ports {
    /// The client port of node 1.
    pub base: u16,
    _reservation: Reservation,
}

impl Ports {
    /// Reserves a block until the result is dropped. Programs other than tests may still use its ports.
    pub fn reserve() -> Ports {
        let reservation = Reservation::candidates(10).next().expect("a block of ports is free");
        Ports { base: reservation.base_port, _reservation: reservation }
    }

    /// The client address of node `id`.
    pub fn address(&self, id: u16) -> String {
        format!("127.0.0.1:{}", self.base + id - 1)
    }

    /// The value of `--cluster` for this number of nodes.
    pub fn members(&self, nodes: u16) -> String {
        Vec::from_iter((1..=nodes).map(|id| format!("{id}={}", self.address(id)))).join(",")
    }
}
