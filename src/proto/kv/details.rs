//! The details of a key or change: when it happened, which user made it, and how the key expires.
//!
//! A list or watch of [`Range::with_details`] has them before each value. [`Entry::split_details`] and
//! [`KeyChange::split_details`] separate the two.
//!
//! Not here: how a node keeps them (`synod_engine::kv`).

use super::author::USER_NAME_BYTES_MAX;
use super::history::Transition;
use super::query::{Entry, KeyChange, Range, RangeContent};
use super::value::{KEY_BYTES_MAX, Versioned};
use bytes::{Buf, BufMut, Bytes};
use std::time::{Duration, SystemTime};

/// Bytes of encoded details, at most.
pub const DETAILS_BYTES_MAX: usize = 1 + 8 + 1 + USER_NAME_BYTES_MAX + 1 + 2 + KEY_BYTES_MAX;
/// The last millisecond that RFC 3339 can write.
const UNIX_MS_MAX: u64 = 253_402_300_799_999;

const UNKNOWN: u8 = 0;
const CAUSE_WRITE: u8 = 1;
const CAUSE_EXPIRY: u8 = 2;
const CAUSE_LEASE_END: u8 = 3;
const EXPIRES_NEVER: u8 = 1;
const EXPIRES_AT: u8 = 2;
const EXPIRES_WITH_LEASE: u8 = 3;
const EXPIRES_WITH_ENDED_LEASE: u8 = 4;

/// What a node knows of a key beside its value and revisions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Details {
    /// When and why the key was last changed. `None`: the change was made before version 5 of the protocol was in
    /// force, or an older node has answered.
    pub provenance: Option<Provenance>,
    /// How the key expires. `None`: this is the new value in a watch, or an older node has answered.
    pub expires: Option<Expires>,
}

/// When and why a change happened.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Provenance {
    /// The Unix time in milliseconds, by the clock of the log. No later revision has an earlier one.
    pub unix_ms: u64,
    /// The user who sent the write. `None`: its node has no users, or time has run out for a key or lease.
    pub user: Option<String>,
    /// What made the change.
    pub cause: ChangeCause,
}

/// What made a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeCause {
    /// A client has written or deleted the key.
    Write,
    /// The key's TTL has passed.
    Expiry,
    /// The key's lease has expired, or was revoked.
    LeaseEnd,
}

/// How a key expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expires {
    /// It does not.
    Never,
    /// At this Unix time in milliseconds, which may have passed for an old value.
    At(u64),
    /// With the lease that has this id.
    WithLease(Bytes),
    /// An old value had this lease, which has ended since. A later lease may have the same id.
    WithEndedLease(Bytes),
}

/// A change in a watch with both previous values and details: [`KeyChange::detailed_transition`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct DetailedTransition {
    /// The key before and after the change.
    pub transition: Transition,
    /// Those of the change, and of the new value.
    pub details: Details,
    /// Those of the previous value.
    pub previous: Details,
}

impl Provenance {
    /// A provenance with these fields.
    pub fn new(unix_ms: u64, user: Option<&str>, cause: ChangeCause) -> Provenance {
        Provenance { unix_ms, user: user.map(str::to_owned), cause }
    }

    /// The time in RFC 3339, such as `2026-01-31T12:00:00.000Z`.
    pub fn time(&self) -> String {
        format_date(self.unix_ms)
    }
}

/// A Unix time in milliseconds as RFC 3339 writes it, in UTC.
pub fn format_date(unix_ms: u64) -> String {
    let time = SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms.min(UNIX_MS_MAX));
    humantime::format_rfc3339_millis(time).to_string()
}

impl ChangeCause {
    /// Its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            ChangeCause::Write => "write",
            ChangeCause::Expiry => "expiry",
            ChangeCause::LeaseEnd => "lease_end",
        }
    }
}

impl Details {
    /// Details with these fields.
    pub fn new(provenance: Option<Provenance>, expires: Option<Expires>) -> Details {
        Details { provenance, expires }
    }

    /// The id of the key's lease, even if that has ended.
    pub fn lease(&self) -> Option<&Bytes> {
        match self.expires.as_ref()? {
            Expires::WithLease(id) | Expires::WithEndedLease(id) => Some(id),
            Expires::Never | Expires::At(_) => None,
        }
    }

    /// Appends the encoded details to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        match &self.provenance {
            None => out.put_u8(UNKNOWN),
            Some(Provenance { unix_ms, user, cause }) => {
                out.put_u8(match cause {
                    ChangeCause::Write => CAUSE_WRITE,
                    ChangeCause::Expiry => CAUSE_EXPIRY,
                    ChangeCause::LeaseEnd => CAUSE_LEASE_END,
                });
                out.put_u64(*unix_ms);
                let user = user.as_deref().unwrap_or_default();
                out.put_u8(user.len() as u8);
                out.put_slice(user.as_bytes());
            }
        }

        out.put_u8(match self.expires {
            None => UNKNOWN,
            Some(Expires::Never) => EXPIRES_NEVER,
            Some(Expires::At(_)) => EXPIRES_AT,
            Some(Expires::WithLease(_)) => EXPIRES_WITH_LEASE,
            Some(Expires::WithEndedLease(_)) => EXPIRES_WITH_ENDED_LEASE,
        });
        if let Some(Expires::At(unix_ms)) = self.expires {
            out.put_u64(unix_ms);
        } else if let Some(id) = self.lease() {
            out.put_u16(id.len() as u16);
            out.put_slice(id);
        }
    }

    /// Removes the details from the beginning of `from`; `None`: they are malformed.
    fn take(from: &mut Bytes) -> Option<Details> {
        let cause = match from.try_get_u8().ok()? {
            UNKNOWN => None,
            CAUSE_WRITE => Some(ChangeCause::Write),
            CAUSE_EXPIRY => Some(ChangeCause::Expiry),
            CAUSE_LEASE_END => Some(ChangeCause::LeaseEnd),
            _ => return None,
        };
        let mut provenance = None;
        if let Some(cause) = cause {
            let unix_ms = from.try_get_u64().ok()?;
            let length = from.try_get_u8().ok()?;
            let name = take_bytes(from, length.into())?;
            let user = Some(std::str::from_utf8(&name).ok()?).filter(|user| !user.is_empty());
            provenance = Some(Provenance::new(unix_ms, user, cause));
        }

        let take_id = |from: &mut Bytes| from.try_get_u16().ok().and_then(|length| take_bytes(from, length.into()));
        let expires = match from.try_get_u8().ok()? {
            UNKNOWN => None,
            EXPIRES_NEVER => Some(Expires::Never),
            EXPIRES_AT => Some(Expires::At(from.try_get_u64().ok()?)),
            EXPIRES_WITH_LEASE => Some(Expires::WithLease(take_id(from)?)),
            EXPIRES_WITH_ENDED_LEASE => Some(Expires::WithEndedLease(take_id(from)?)),
            _ => return None,
        };
        Some(Details { provenance, expires })
    }
}

fn take_bytes(from: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= from.len()).then(|| from.split_to(length))
}

impl Range {
    /// Asks for the [`Details`] of each key or change, in addition to its type. Read them with `split_details`. If the
    /// range also has [`Range::with_previous`], read them with [`KeyChange::detailed_transition`]. A range without
    /// values is returned unchanged.
    #[must_use]
    pub fn with_details(self) -> Range {
        let content = match self.content {
            RangeContent::Values | RangeContent::Tagged => RangeContent::Details,
            RangeContent::Transitions => RangeContent::DetailedTransitions,
            other => other,
        };
        Range { content, ..self }
    }
}

impl Entry {
    /// The details in an entry of [`Range::with_details`], and the entry as [`Range::with_types`] has it. `None`: it is
    /// malformed.
    pub fn split_details(&self) -> Option<(Details, Entry)> {
        let mut value = self.value.value.clone();
        let details = Details::take(&mut value)?;
        Some((details, Entry { key: self.key.clone(), value: Versioned { value, ..self.value }, ttl_ms: self.ttl_ms }))
    }

    /// As [`Entry::split_details`], but leaves the rest in this entry, which is cheaper than a second one.
    pub fn take_details(&mut self) -> Option<Details> {
        Details::take(&mut self.value.value)
    }
}

impl KeyChange {
    /// As [`Entry::split_details`], for a change in a watch.
    pub fn split_details(&self) -> Option<(Details, KeyChange)> {
        let mut rest = self.value.clone()?;
        let details = Details::take(&mut rest)?;
        let value = Some(rest).filter(|rest| !rest.is_empty());
        Some((details, KeyChange { revision: self.revision, key: self.key.clone(), value }))
    }

    /// Decodes a change of a watch with both previous values and details; `None`: it is malformed.
    pub fn detailed_transition(&self) -> Option<DetailedTransition> {
        let (details, rest) = self.split_details()?;
        let (previous, rest) = rest.split_details()?;
        Some(DetailedTransition { transition: rest.transition()?, details, previous })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_round_trip_and_truncated_ones_are_refused() {
        let user = "u".repeat(USER_NAME_BYTES_MAX);
        let id = Bytes::from(vec![7; KEY_BYTES_MAX]);
        let by = |user, cause| Some(Provenance::new(u64::MAX, user, cause));
        for details in [
            Details::default(),
            Details::new(by(None, ChangeCause::Expiry), Some(Expires::Never)),
            Details::new(by(Some("ann"), ChangeCause::Write), Some(Expires::At(5))),
            Details::new(by(Some(&user), ChangeCause::LeaseEnd), Some(Expires::WithLease(id.clone()))),
            Details::new(None, Some(Expires::WithEndedLease(id))),
        ] {
            let mut bytes = Vec::new();
            details.encode(&mut bytes);
            assert!(bytes.len() <= DETAILS_BYTES_MAX);
            let taken = |end| Details::take(&mut Bytes::copy_from_slice(&bytes[..end]));
            assert!((0..bytes.len()).all(|end| taken(end).is_none()), "{details:?}");
            assert_eq!(taken(bytes.len()), Some(details));
        }
        assert_eq!(format_date(u64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
