//! The id of a cluster, and what a client says of a node that has another one.

use std::fmt;
use std::num::NonZeroU64;
use std::str::FromStr;

/// Identifies a cluster from its founding on, whatever its members are. A restored cluster has a new id.
///
/// Its text is 16 hexadecimal digits, as `synod status` prints them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClusterId(NonZeroU64);

/// The text is not that of a [`ClusterId`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAClusterId;

/// A node does not belong to the cluster of a client. Tools return it inside an [`std::io::Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WrongCluster {
    /// The node's cluster. `None`: it has none yet.
    pub found: Option<ClusterId>,
    /// The client's cluster.
    pub expected: ClusterId,
    /// Whether the user has named `expected`. Otherwise the client has found it at its endpoints.
    pub is_pinned: bool,
}

impl ClusterId {
    /// The id in a HELLO. `None` for 0, which stands for no cluster.
    pub fn new(id: u64) -> Option<ClusterId> {
        NonZeroU64::new(id).map(ClusterId)
    }

    /// The number in a HELLO.
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl FromStr for ClusterId {
    type Err = NotAClusterId;

    fn from_str(text: &str) -> Result<ClusterId, NotAClusterId> {
        let is_hex = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        if !is_hex {
            return Err(NotAClusterId);
        }
        u64::from_str_radix(text, 16).ok().and_then(ClusterId::new).ok_or(NotAClusterId)
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Display for NotAClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a cluster id is 16 hexadecimal digits, not all 0; `synod status` prints it")
    }
}

impl std::error::Error for NotAClusterId {}

impl WrongCluster {
    /// The next step if a node belongs to another cluster.
    pub(super) fn advice(is_pinned: bool) -> &'static str {
        if is_pinned {
            "check the endpoints; if the cluster was restored, it has a new id, so pin that one"
        } else {
            "check the endpoints; if the cluster was restored, it has a new id, so restart this client"
        }
    }
}

impl fmt::Display for WrongCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_pinned { "is pinned to" } else { "uses" };
        let expected = self.expected;
        let advice = WrongCluster::advice(self.is_pinned);
        match self.found {
            Some(found) => {
                write!(f, "the node belongs to cluster {found}, but this client {verb} {expected}: {advice}")
            }
            None => write!(
                f,
                "the node belongs to no cluster yet, but this client {verb} {expected}: `synod status` without a cluster \
                 id shows what the node waits for"
            ),
        }
    }
}

impl std::error::Error for WrongCluster {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_exactly_16_hexadecimal_digits() {
        let id: ClusterId = "00000000000000C1".parse().expect("an id");
        assert_eq!((id.get(), id.to_string().as_str()), (0xc1, "00000000000000c1"));
        for wrong in ["", "c1", "+0000000000000c1", "0x000000000000c1", "0000000000000000"] {
            assert_eq!(wrong.parse::<ClusterId>(), Err(NotAClusterId), "{wrong}");
        }
    }
}
