//! `Idempotency-Key`: a write that runs once, however often and at whichever node it is sent.
//!
//! The key and the user determine a client id, and the hash of the request is the write's number. The cluster keeps that
//! client's record with the reply for a minute ([`Request::is_keyed`]). A write with a [`ticket`] gets its name from
//! that instead.

use super::request::Head;
use super::response::ApiError;
use super::ticket::{self, Ticket};
use crate::access::Identity;
use crate::context::Context;
use crate::local_client::ClusterView;
use ring::digest::{self, SHA256};
use std::time::Duration;
use synod_client::WriteId;
use synod_engine::kv::clients::ClientRecords;
use synod_proto::kv::Writer;
use synod_proto::wire::{Code, RefusalCause, Request};

/// Maximum bytes of a key.
const KEY_BYTES_MAX: usize = 255;
/// Maximum time for the node's attempts, by the service clock.
pub(super) const TIMEOUT_MAX: Duration = Duration::from_secs(10);
/// The same maximum in real time, including pauses. A write's time limit ends a second after its deadline, which is
/// still within the 15 s grace period of a client record. So if a request arrives within the minute, even its last
/// attempt finds the record.
pub(super) const PAUSED_TIMEOUT_MAX: Duration = Duration::from_secs(13);

/// What a request says about the identity of its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Idempotency {
    Key {
        id: u128,
        number: u64,
    },
    /// To the cluster, this is the write of a native client.
    Ticket(WriteId),
    /// The client of a channel has named the write itself.
    Named(WriteId),
    /// The same, but the write is to be settled instead of run.
    Settled(WriteId),
}

/// The part of an [`Idempotency`] that is known from the request's head, before its body has arrived.
#[derive(Debug)]
pub(super) enum PartialName {
    Keyed { key: String, head_hash: u128 },
    Ticketed(WriteId),
}

impl PartialName {
    /// Reads the name of a write from its `Idempotency-Key` and, if it has one, its ticket. `None`: the request has no
    /// key, or is a read.
    ///
    /// A ticket counts only with the parameter `valid_ms`.
    pub(super) fn of(head: &Head<'_>, valid_ms: Option<u64>) -> Result<Option<PartialName>, ApiError> {
        let key = head.headers.idempotency_key;
        if valid_ms.is_some() && (key.is_none() || head.headers.ticket.is_none()) {
            return Err(ApiError::bad_request("valid_ms needs the headers Idempotency-Key and Synod-Ticket"));
        }
        let Some(key) = key else { return Ok(None) };
        if matches!(head.method, "GET" | "HEAD") {
            return Ok(None);
        }

        // The IETF draft quotes the key, and most clients do not.
        let key = key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key);
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let message = format!("an Idempotency-Key must have 1 to {KEY_BYTES_MAX} bytes");
            return Err(ApiError::bad_request(message));
        }

        if let Some((ticket, valid_ms)) = head.headers.ticket.zip(valid_ms) {
            return Ok(Some(PartialName::Ticketed(Ticket::parse(ticket)?.redeem(key, valid_ms)?)));
        }

        let [if_match, if_none_match] =
            [&head.headers.if_match, &head.headers.if_none_match].map(|tags| tags.as_deref().unwrap_or_default());
        let parts = [head.method, head.path, head.query, if_match, if_none_match];
        Ok(Some(PartialName::Keyed { key: key.into(), head_hash: hash(&parts.map(str::as_bytes)) }))
    }

    /// `id_of` gives the client id of an idempotency key.
    pub(super) fn finish(
        self,
        id_of: impl FnOnce(&str) -> u128,
        body: &[u8],
        cluster: &ClusterView,
    ) -> Result<Idempotency, ApiError> {
        match self {
            PartialName::Keyed { key, head_hash } => Ok(Idempotency::Key {
                id: id_of(&key),
                // A number is positive, and far enough below 2^62 that nothing overflows.
                number: (hash(&[&head_hash.to_be_bytes(), body]) >> 67) as u64 + 1,
            }),
            PartialName::Ticketed(write) => {
                ticket::check(write, cluster)?;
                Ok(Idempotency::Ticket(write))
            }
        }
    }
}

/// The client id of this client's idempotency key.
///
/// A certificate becomes a user when users are turned on, and that closes its connection. So a key keeps the id under which
/// the cluster remembers it. A node that has applied the change has applied every write from before it.
pub(super) fn client_id(key: &str, context: &Context<'_>, records: &ClientRecords) -> u128 {
    let id_as = |user: &str| hash(&[user.as_bytes(), key.as_bytes()]).max(1);
    let user = context.user().map_or("", |user| &user.name);
    let Identity::Certificate(name) = &context.client.identity else { return id_as(user) };

    let earlier = id_as(if user.is_empty() { name } else { "" });
    if records.contains(earlier) { earlier } else { id_as(user) }
}

impl Idempotency {
    /// Gives an attempt the identity that the headers determine. Without a ticket, the attempt keeps its time limit.
    pub(super) fn apply(self, request: &mut Request) {
        let valid_until = request.writer.valid_until().expect("run-writes-once: a keyed write has no session");
        match self {
            Idempotency::Key { id, number } => {
                request.writer = Writer::Keyed { id, valid_until };
                request.number = number;
                request.low = 0; // the key's record has no earlier reply
            }
            Idempotency::Settled(_) => {} // the local client has named it
            Idempotency::Ticket(write) | Idempotency::Named(write) => {
                request.writer = write.writer();
                request.number = write.number;
                request.low = write.number; // frees the reply to the previous write
            }
        }
    }

    /// The error for a refusal that is due to this name, and that further attempts would get too.
    pub(super) fn refusal(self, code: Code, cause: Option<RefusalCause>, detail: &str) -> Option<ApiError> {
        match (self, code) {
            (Idempotency::Key { .. }, Code::NumberReused) => Some(ApiError::key_reused()),
            (Idempotency::Key { .. }, _) if cause == Some(RefusalCause::OtherReplies) => {
                Some(ApiError::too_many_keys(detail))
            }
            (Idempotency::Ticket(_), Code::TooLate) => Some(ticket::expired()),
            (Idempotency::Ticket(_), Code::NumberForgotten | Code::NumberReused) => {
                Some(ApiError::bad_ticket("was used for another request"))
            }
            (Idempotency::Named(_), Code::TooLate | Code::TooEarly | Code::NumberForgotten | Code::NumberReused) => {
                Some(ApiError::stale_name(code))
            }
            _ => None,
        }
    }

    /// The write that is to be settled.
    pub(super) fn settled(self) -> Option<WriteId> {
        let Idempotency::Settled(write) = self else { return None };
        Some(write)
    }

    /// Bits that look random, and are the same for every repeat of the request.
    pub(super) fn bits(self) -> u64 {
        let (id, number) = match self {
            Idempotency::Key { id, number } => (id, number),
            Idempotency::Ticket(write) | Idempotency::Named(write) | Idempotency::Settled(write) => {
                (write.client, write.number)
            }
        };
        hash(&[&id.to_be_bytes(), &number.to_be_bytes()]) as u64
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
