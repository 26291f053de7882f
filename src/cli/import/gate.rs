//! Refuses hashes with field TTLs while the input is read, if the cluster's protocol version is too old for them.

use crate::cli::Global;
use crate::cli::collection_writes::entry::Entry;
use crate::cli::collection_writes::requests::{Requests, needs_upgrade};
use synod_proto::kv::Query;
use synod_proto::versions::Capability;
use synod_proto::wire::RequestOp;

/// The default admits every entry.
#[derive(Default)]
pub(super) struct Gate {
    /// The cluster, until the first such hash makes it necessary to ask for its version.
    unasked: Option<Global>,
    is_too_old: bool,
}

impl Gate {
    pub(super) fn new(global: &Global) -> Gate {
        Gate { unasked: Some(global.clone()), is_too_old: false }
    }

    pub(super) fn admit(&mut self, entry: Entry) -> Result<Entry, String> {
        if !entry.has_field_ttls() {
            return Ok(entry);
        }
        if let Some(global) = self.unasked.take() {
            self.is_too_old = version(&global).is_some_and(|version| !Capability::Redis8.is_in(version));
        }
        if self.is_too_old { Err(needs_upgrade()) } else { Ok(entry) }
    }
}

/// `None`: the cluster does not answer. The first write then reports why.
fn version(global: &Global) -> Option<u16> {
    let mut requests = Requests::new(global).ok()?;
    requests.run(RequestOp::Query(Query::Keys(Vec::new()))).ok()?; // a node that answers a read is up to date
    requests.status().protocol_version
}
