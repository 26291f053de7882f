//! Reading and replacing the cluster's users and settings, for `synod user` and `synod settings`.

use super::{Client, Error, protocol_error};
use std::sync::Arc;
use synod_paxos::Slot;
use synod_proto::cluster_config::{ClusterConfig, ConfigRequest, Replacement, StoredConfig};
use synod_proto::wire::{RequestOp, Served};

impl Client {
    /// Reads the table linearizably. `as_voter`: see [`ConfigRequest::as_voter`].
    #[doc(hidden)]
    pub fn cluster_config(&mut self, as_voter: bool) -> Result<Arc<StoredConfig>, Error> {
        self.request_config(ConfigRequest { as_voter, voter: None, replacement: None })
    }

    /// Replaces the table if it is still that of `slot`, and returns the new one.
    ///
    /// # Errors
    /// A refusal with the cause `ConfigChanged`, if the table is another one. If an earlier attempt was lost, the outcome
    /// is unknown instead.
    #[doc(hidden)]
    pub fn replace_cluster_config(
        &mut self,
        slot: Slot,
        config: ClusterConfig,
        as_voter: bool,
    ) -> Result<Arc<StoredConfig>, Error> {
        let replacement = Some(Replacement { slot, config: config.into() });
        self.request_config(ConfigRequest { as_voter, voter: None, replacement })
    }

    fn request_config(&mut self, request: ConfigRequest) -> Result<Arc<StoredConfig>, Error> {
        match self.call(RequestOp::ClusterConfig(Box::new(request)))? {
            Served::ClusterConfig(stored) => Ok(stored),
            _ => Err(Error::Unknown(protocol_error())),
        }
    }
}
