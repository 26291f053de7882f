//! `Synod-Ticket`: lets an HTTP client reuse one client record for write after write, as a native client does.
//!
//! `ticket-names-one-write`: The client id, number and time limit of a write with a ticket depend only on the ticket, the
//! idempotency key and `valid_ms`. So all copies of it have the same name at every node, and `run-writes-once` applies.
//! Every release must therefore read a ticket and derive that name in the same way.
//!
//! A ticket needs no signature: a forged one names a write that its user could also send to the binary port.
//!
//! # Why a write with a ticket runs once
//!
//! A ticket holds a cluster id, a random client id, a number and a log time. A node turns a request with a ticket into
//! an ordinary write of that client. Its number is the ticket's, plus 1, plus the CRC-32 of the idempotency key. Its
//! low mark equals its number, which frees the previous reply. Its time limit is the ticket's time plus `valid_ms`.
//!
//! None of these depends on the node or on the time of arrival. Two processes that share a ticket have different random
//! keys, so their numbers differ, except with a chance of one in 2³², which nothing checks. If the higher number runs
//! first, the lower one is refused as forgotten.
//!
//! After status 400, a client may send the write under its key alone. That gives it a new name, so the client must know
//! that no copy under the old name has run or will run: each of its attempts was answered with *not done*. A repeat
//! that the client does not know of breaks this argument. To make that harmless in most cases, a node that is behind,
//! or has lost its data, never refuses a good ticket (`lagging_node_accepts_good_ticket`).
//!
//! `docs/reference/http.md` has the rules that users see.

use super::call::Facts;
use super::idempotency::Idempotency;
use super::response::ApiError;
use crate::local_client::ClusterView;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut};
use synod_client::WriteId;
use synod_engine::kv::clients::VALID_MS_REFUSED;
use synod_paxos::LogTime;

/// The number in a client's first ticket. A connection's own writes count from 1, so a log tells the two kinds apart.
pub const FIRST_TICKET_NUMBER: u64 = 1 << 32;
/// The size of a ticket before it is encoded as base64.
const TICKET_BYTES: usize = 40;

/// What a client must know of its last write to name the next one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ticket {
    cluster: u64,
    client: u128,
    number: u64,
    /// The log time at which the request arrived that got this ticket.
    issued: LogTime,
}

impl Ticket {
    /// The ticket of a new client. The cluster keeps nothing for it until it is used.
    pub(super) fn first(client: u128, cluster: &ClusterView) -> Ticket {
        Ticket { cluster: cluster.id, client, number: FIRST_TICKET_NUMBER, issued: cluster.log_time }
    }

    /// The ticket for the write that follows `write`.
    pub(super) fn after(write: WriteId, cluster: &ClusterView) -> Ticket {
        Ticket { cluster: write.cluster, client: write.client, number: write.number, issued: cluster.log_time }
    }

    /// The ticket for the response to a call. `None`: its request has no idempotency key.
    pub(super) fn next(facts: &mut Facts<'_, '_>) -> Option<Ticket> {
        match facts.name? {
            Idempotency::Key { .. } => Some(Ticket::first(facts.context.shared.random_id(), &facts.cluster)),
            Idempotency::Ticket(write) => Some(Ticket::after(write, &facts.cluster)),
            Idempotency::Named(_) | Idempotency::Settled(_) => None,
        }
    }

    pub(super) fn parse(text: &str) -> Result<Ticket, ApiError> {
        let mut bytes = [0; TICKET_BYTES];
        if URL_SAFE_NO_PAD.decode_slice(text, &mut bytes) != Ok(TICKET_BYTES) {
            return Err(ApiError::bad_ticket("is malformed"));
        }
        let mut rest = &bytes[..];
        Ok(Ticket {
            cluster: rest.get_u64(),
            client: rest.get_u128(),
            number: rest.get_u64(),
            issued: LogTime(rest.get_u64()),
        })
    }

    /// The header of a response, with its line end.
    pub(super) fn header(self) -> String {
        let mut bytes = [0; TICKET_BYTES];
        let mut rest = &mut bytes[..];
        rest.put_u64(self.cluster);
        rest.put_u128(self.client);
        rest.put_u64(self.number);
        rest.put_u64(self.issued.0);

        let mut encoded = [0; 2 * TICKET_BYTES];
        let length = URL_SAFE_NO_PAD.encode_slice(bytes, &mut encoded).expect("base64 adds only a third");
        ["Synod-Ticket: ", str::from_utf8(&encoded[..length]).expect("base64 is ASCII"), "\r\n"].concat()
    }

    /// The name of the write that uses this ticket. Its ranges are checked like those of any other write.
    pub(super) fn redeem(self, key: &str, valid_ms: u64) -> Result<WriteId, ApiError> {
        if valid_ms > VALID_MS_REFUSED {
            return Err(ApiError::bad_request(format!("valid_ms must be at most {VALID_MS_REFUSED}")));
        }
        // The key decides the step, so two processes that share a ticket after a fork get different numbers.
        let step = 1 + u64::from(crc32fast::hash(key.as_bytes()));
        Ok(WriteId {
            cluster: self.cluster,
            client: self.client,
            number: self.number.saturating_add(step),
            valid_until: LogTime(self.issued.0.saturating_add(valid_ms)),
        })
    }
}

/// Refuses a write whose ticket no node would take. After a refusal, a client may send the write again under another name.
/// So a node that is behind, or does not know its cluster yet, must not refuse a good ticket. Only the leader judges
/// whether a time limit is too far ahead.
pub(super) fn check(write: WriteId, cluster: &ClusterView) -> Result<(), ApiError> {
    if cluster.id != 0 && write.cluster != cluster.id {
        return Err(ApiError::bad_ticket("is not from this cluster"));
    }
    if cluster.log_time > write.valid_until {
        return Err(expired());
    }
    Ok(())
}

pub(super) fn expired() -> ApiError {
    ApiError::bad_ticket("is older than valid_ms")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "AAAAAAAAAAEAAAAAAAAAAAAAAAAAAAACAAAAAQAAAAAAAAAAAAAD6A";

    fn view(id: u64, log_ms: u64) -> ClusterView {
        ClusterView { id, log_time: LogTime(log_ms), ..ClusterView::default() }
    }

    #[test]
    fn ticket_format_is_fixed() {
        assert_eq!(Ticket::first(2, &view(1, 1000)).header(), format!("Synod-Ticket: {TEXT}\r\n"));
        let write = Ticket::parse(TEXT).unwrap().redeem("123456789", 500).unwrap();
        assert_eq!(write, WriteId { cluster: 1, client: 2, number: 0x1_cbf4_3927, valid_until: LogTime(1500) });
        for wrong in ["", &TEXT[2..], &TEXT.repeat(2), &TEXT.replace('Q', "é")] {
            assert!(Ticket::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn lagging_node_accepts_good_ticket() {
        let write = Ticket::first(2, &view(1, 900_000)).redeem("key", 500).unwrap();
        let is_accepted = |(id, log_ms)| check(write, &view(id, log_ms)).is_ok();
        assert_eq!([(0, 0), (1, 0), (1, 900_500)].map(is_accepted), [true; 3]);
        assert_eq!([(7, 900_000), (1, 900_501)].map(is_accepted), [false; 2]);
    }
}
