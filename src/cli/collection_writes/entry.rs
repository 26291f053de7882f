//! A key with its value and its TTL, as `import` and `undo` write it.

use bytes::Bytes;
use std::time::{SystemTime, UNIX_EPOCH};
use synod_proto::kv::Ttl;
use synod_proto::kv::command::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use synod_redis::dump::Content;

/// A key to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) key: Bytes,
    pub(crate) content: Content,
    pub(crate) ttl: Ttl,
}

impl Entry {
    pub(crate) fn has_field_ttls(&self) -> bool {
        matches!(self.content, Content::ExpiringHash(_))
    }

    /// The length of the value, or of all elements.
    pub(crate) fn value_bytes(&self) -> usize {
        match &self.content {
            Content::String(value) => value.len(),
            Content::Collection(_, elements) => elements.bytes() as usize,
            Content::ExpiringHash(hash) => hash.fields.bytes() as usize,
        }
    }

    /// Checks the limits of the store. The builder of a collection has checked its elements.
    pub(crate) fn check(&self) -> Result<(), String> {
        match (self.key.len(), self.value_bytes()) {
            (0, _) => Err("the key is empty".into()),
            (bytes, _) if bytes > KEY_BYTES_MAX => Err(format!("the key has {bytes} bytes, at most {KEY_BYTES_MAX}")),
            (_, bytes) if bytes > VALUE_BYTES_MAX && matches!(self.content, Content::String(_)) => {
                Err(format!("the value has {bytes} bytes, at most {VALUE_BYTES_MAX}"))
            }
            _ => Ok(()),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "keys expire at dates")]
pub(crate) fn unix_ms() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.map_or(0, |time| time.as_millis() as u64)
}
