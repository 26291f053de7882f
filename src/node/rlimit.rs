//! The limit of open files: raised as far as possible, and converted to a number of connections.

use super::limits::{KEPT_DESCRIPTORS, OTHER_DESCRIPTORS, RESERVED_CONNECTIONS};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use synod_gateway::Port;
use synod_gateway::limits::DEBUG_CONNECTIONS_MAX;

/// Descriptors that the node needs in addition to the connections of its clients.
const RESERVED: usize = DEBUG_CONNECTIONS_MAX + RESERVED_CONNECTIONS + OTHER_DESCRIPTORS;
/// Binary, Redis and HTTP API clients may each have `--max-connections`.
const KINDS_OF_CLIENTS: usize = 3;
/// A node cannot work with fewer connections. If the limit is lower, the node may run out of descriptors.
const SOCKETS_MIN: usize = 8;

/// The numbers of connections that the limit of open files permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Client connections of one kind: the wanted number, or fewer.
    pub clients: usize,
    /// Connections of all kinds. The other descriptors are for files, because a log that cannot open one ends the node.
    pub sockets: usize,
}

/// Raises the soft limit of descriptors for `wanted` client connections of each kind, at most to the hard limit. Returns what the
/// new limit permits.
pub fn raise(wanted: usize) -> Room {
    let limit = getrlimit(Resource::Nofile);
    let needed = (KINDS_OF_CLIENTS * wanted + RESERVED + KEPT_DESCRIPTORS) as u64;
    let hard = limit.maximum.unwrap_or(u64::MAX);
    if limit.current.is_some_and(|soft| soft < needed) {
        let raised = Rlimit { current: Some(needed.min(hard)), maximum: limit.maximum };
        if let Err(error) = setrlimit(Resource::Nofile, raised) {
            log::warn!("cannot raise the open file limit: {error}");
        }
    }
    fitting(wanted, getrlimit(Resource::Nofile).current)
}

/// What the hard limit of this process permits for `wanted` client connections. A node raises its soft limit to it.
pub fn permitted(wanted: usize) -> Room {
    fitting(wanted, getrlimit(Resource::Nofile).maximum)
}

/// What a soft limit of descriptors permits.
fn fitting(wanted: usize, soft: Option<u64>) -> Room {
    let soft = soft.map_or(usize::MAX, |soft| usize::try_from(soft).unwrap_or(usize::MAX));
    let sockets = soft.saturating_sub(OTHER_DESCRIPTORS).max(SOCKETS_MIN);
    let beside = (DEBUG_CONNECTIONS_MAX + RESERVED_CONNECTIONS).min(sockets / 2);
    Room { clients: wanted.min(sockets - beside), sockets }
}

/// The number of connections of all kinds at which a port takes no more clients. As descriptors run out, applications
/// are refused first, then the operator's tools, and last the probes and peers that keep the node in its cluster.
pub(crate) fn sockets_max_for(port: Port, sockets_max: usize) -> usize {
    let kept = KEPT_DESCRIPTORS.min(sockets_max / 4);
    match port {
        Port::Redis | Port::Sentinel | Port::Api => sockets_max - kept,
        Port::Binary => sockets_max - kept * 3 / 4,
        Port::Debug => sockets_max - kept / 2,
        Port::Http => sockets_max,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_are_cut_to_what_the_limit_allows() {
        // wanted, soft limit, clients, sockets
        for (wanted, soft, clients, sockets) in [
            (10_000, None, 10_000, usize::MAX - OTHER_DESCRIPTORS),
            (10_000, Some(1 << 20), 10_000, (1 << 20) - OTHER_DESCRIPTORS),
            (10_000, Some(2048), 2048 - RESERVED, 2048 - OTHER_DESCRIPTORS),
            (100, Some(1024), 100, 1024 - OTHER_DESCRIPTORS),
            (100, Some(OTHER_DESCRIPTORS as u64 + 40), 20, 40),
            (100, Some(8), 4, SOCKETS_MIN),
        ] {
            assert_eq!(fitting(wanted, soft), Room { clients, sockets }, "{wanted} under {soft:?}");
        }
    }
}
