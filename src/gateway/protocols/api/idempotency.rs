//! `Idempotency-Key`: a write that runs once, however often and at whichever node it is sent.
//!
//! The key and the user determine a client id, and the hash of the request is the write's number. The cluster keeps that
//! client's record with the reply for a minute ([`Request::is_keyed`]).

use super::request::Head;
use super::response::ApiError;
use ring::digest::{self, SHA256};
use std::time::Duration;
use synod_proto::wire::{Request, RequestOp};

/// Maximum bytes of a key.
const KEY_BYTES_MAX: usize = 255;
/// Maximum time for the node's attempts, by the service clock.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// The same maximum in real time, including pauses. A write's time limit ends a second after its deadline, which is
/// still within the 15 s grace period of a client record. So if a request arrives within the minute, even its last
/// attempt finds the record.
pub(super) const PAUSED_TIMEOUT_MAX: Duration = Duration::from_secs(13);

/// The name under which the cluster knows a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WriteName {
    id: u128,
    number: u64,
}

/// The part of a [`WriteName`] that is known from the request's head, before its body has arrived.
#[derive(Debug)]
pub(super) struct PartialName {
    key: String,
    head_hash: u128,
}

impl PartialName {
    /// `None`: the request has no key, or is a read.
    pub(super) fn of(head: &Head<'_>) -> Result<Option<PartialName>, ApiError> {
        let key = head.headers.idempotency_key;
        let Some(key) = key.filter(|_| !matches!(head.method, "GET" | "HEAD")) else {
            return Ok(None);
        };
        // The IETF draft quotes the key, and most clients do not.
        let key = key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key);
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let message = format!("an Idempotency-Key has 1 to {KEY_BYTES_MAX} bytes");
            return Err(ApiError::bad_request(message));
        }
        let [if_match, if_none_match] =
            [&head.headers.if_match, &head.headers.if_none_match].map(|tags| tags.as_deref().unwrap_or_default());
        let parts = [head.method, head.path, head.query, if_match, if_none_match];
        Ok(Some(PartialName { key: key.into(), head_hash: hash(&parts.map(str::as_bytes)) }))
    }

    pub(super) fn finish(self, user: &str, body: &[u8]) -> WriteName {
        WriteName {
            id: hash(&[user.as_bytes(), self.key.as_bytes()]).max(1),
            // A number is positive, and far enough below 2^62 that nothing overflows.
            number: (hash(&[&self.head_hash.to_be_bytes(), body]) >> 67) as u64 + 1,
        }
    }
}

impl WriteName {
    /// Replaces the name that the local client has given an attempt. The attempt keeps its own time limit.
    pub(super) fn apply(self, request: &mut Request) {
        assert!(matches!(request.op, RequestOp::WriteOnce { .. }), "run-writes-once: a keyed write has no session");
        (request.session.id, request.number, request.low) = (self.id, self.number, 0);
    }

    /// Bits that look random, and are the same for every repeat of the request.
    pub(super) fn bits(self) -> u64 {
        hash(&[&self.id.to_be_bytes(), &self.number.to_be_bytes()]) as u64
    }
}

/// 128 bits of the SHA-256 of some parts with their lengths.
pub(super) fn hash(parts: &[&[u8]]) -> u128 {
    let mut context = digest::Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    let digest = context.finish();
    u128::from_be_bytes(*digest.as_ref().first_chunk().expect("it has 32 bytes"))
}
