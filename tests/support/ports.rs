//! Ports that no other test uses, also while a test's nodes are down, and also in other test programs.

use std::net::{Ipv4Addr, UdpSocket};

/// On Linux, the ephemeral ports of outgoing connections begin at 32768.
const PORT_MIN: u16 = 10_000;
/// A node has six ports, 100 apart, and ten blocks share these 600 ports.
const GROUPS: u16 = 37;
const BLOCKS: u16 = GROUPS * 10;

/// The ports of a cluster with up to ten nodes.
pub struct Ports {
    /// The client port of node 1.
    pub base: u16,
    /// Nodes use only TCP, so the UDP port with the same number serves as a lock.
    _lock: UdpSocket,
}

impl Ports {
    /// Reserves a block until the result is dropped. Programs other than tests may still use its ports.
    pub fn reserve() -> Ports {
        let reserve = |block: u16| {
            let base = PORT_MIN + block / 10 * 600 + block % 10 * 10;
            let _lock = UdpSocket::bind((Ipv4Addr::LOCALHOST, base)).ok()?;
            Some(Ports { base, _lock })
        };
        let first = fastrand::u16(..BLOCKS);
        let reserved = (first..BLOCKS).chain(0..first).find_map(reserve);
        reserved.expect("a block of ports is free")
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
