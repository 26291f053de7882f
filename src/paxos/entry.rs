//! Log entries: an immutable body with a kind, a log time and a checksum (`entry-body-never-changes`).

pub use crate::ids::LogTime;

use bytes::Bytes;
use std::fmt;

/// What the body of an entry holds. Unknown kinds are stored and sent on, but a node that must apply one stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// Client commands, in order.
    Batch,
    /// No commands: a barrier, the filler of a gap, or a step of log time.
    Noop,
    /// The next configuration of members.
    Config,
    /// A change of the version of the protocol in force.
    Version,
    /// A kind that this version does not know.
    Unknown(u8),
    /// A part of a batch that is too large for one entry.
    Part,
    /// More time for leases after an outage.
    Grace,
    /// The next users and settings of the cluster.
    ClusterConfig,
}

/// One entry of the log. The leader that first proposes it encodes the body once, and the same bytes go to every peer
/// and disk. Clones share the bytes.
///
/// Paxos never looks into the body. `synod_proto::wire::embedding` makes entries of any bytes, which its frames can
/// carry. With a codec of your own, use the kinds `Batch` and `Noop`, a stamp of zero, and any checksum of the body.
#[derive(Clone, Eq)]
pub struct Entry {
    /// Read from the body.
    pub kind: EntryKind,
    /// Read from the body.
    pub stamp: LogTime,
    /// The encoded body: kind, format, stamp, commands (`wire::body`).
    pub body: Bytes,
    /// CRC-32 of `body`.
    pub crc: u32,
}

impl Entry {
    /// Whether it has no stamp: a new leader's barrier, the filler of a gap, a configuration, a grace, or the cluster's
    /// users and settings.
    pub fn is_unstamped(&self) -> bool {
        matches!(self.kind, EntryKind::Noop | EntryKind::Config | EntryKind::Grace | EntryKind::ClusterConfig)
            && self.stamp == LogTime(0)
    }
}

impl PartialEq for Entry {
    /// The body holds all of an entry. Clones share their bytes, which then need no comparison.
    fn eq(&self, other: &Entry) -> bool {
        let is_shared = self.body.as_ptr() == other.body.as_ptr() && self.body.len() == other.body.len();
        self.crc == other.crc && (is_shared || self.body == other.body)
    }
}

impl fmt::Debug for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}({} B, crc {:08x})", self.kind, self.body.len(), self.crc)
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            EntryKind::Noop => write!(f, "noop"),
            EntryKind::Batch => write!(f, "batch({} B crc={:08x})", self.body.len(), self.crc),
            EntryKind::Config => write!(f, "config({} B)", self.body.len()),
            EntryKind::Version => write!(f, "version"),
            EntryKind::Grace => write!(f, "grace"),
            EntryKind::ClusterConfig => write!(f, "users-and-settings"),
            EntryKind::Part => write!(f, "part({} B crc={:08x})", self.body.len(), self.crc),
            EntryKind::Unknown(kind) => write!(f, "kind-{kind}({} B)", self.body.len()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_checksums_do_not_make_entries_equal() {
        let entry = crate::testing::entry(b"abc");
        let with_body = |body| Entry { body, ..entry.clone() };
        assert_eq!(entry, with_body(Bytes::copy_from_slice(b"abc")));
        assert_ne!(entry, with_body(Bytes::copy_from_slice(b"abd")));
        assert_ne!(entry, with_body(entry.body.slice(..2)), "a prefix at the same address");
    }
}
