//! A key at one point of the history, and the write that brings that state back.

use super::versions::Versions;
use crate::cli::collection_writes::entry::Entry;
use bytes::Bytes;
use synod_command::render::quote;
use synod_proto::kv::details::format_date;
use synod_proto::kv::{Action, Details, Expires, Ttl, TypedValue, query};
use synod_redis::database::LIBRARIES;
use synod_redis::dump::Content;

/// Two dates of expiry count as the same within this time, in milliseconds. A leader change moves them a little.
const SAME_EXPIRY_MS: u64 = 5_000;
/// A longer value is shown by its size.
const SHOWN_BYTES_MAX: usize = 60;

/// A key that exists.
#[derive(Clone)]
pub(super) struct State {
    pub(super) value: TypedValue,
    pub(super) version: u64,
    /// `None`: the node runs a release whose history has no TTLs.
    pub(super) expires: Option<Expires>,
}

/// What gives a key another state.
pub(super) enum Operation {
    /// It runs in a transaction, together with those of other keys.
    Action(Action),
    /// A collection is written on its own.
    Load(Entry),
}

/// Why a key does not get its old state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Obstacle {
    /// The write would destroy or duplicate something. `--force` accepts that.
    Risk,
    /// The only risk is that the key may be one side of a move or transfer. `--alone` accepts that too.
    OtherSide,
    /// Another source may have the old value.
    NotInSource,
    Unwritable,
}

impl State {
    pub(super) fn of(details: &Details, entry: &query::Entry) -> State {
        State { value: entry.typed_value(), version: entry.value.version, expires: details.expires.clone() }
    }

    pub(super) fn is_collection(&self) -> bool {
        matches!(self.value, TypedValue::Collection(_))
    }

    /// The id of its lease, unless that is known to have ended.
    pub(super) fn lease(&self) -> Option<&Bytes> {
        match &self.expires {
            Some(Expires::WithLease(id)) => Some(id),
            _ => None,
        }
    }

    /// Why the key would be gone by now, if it had kept this state.
    pub(super) fn why_gone(&self, key: &Bytes, now_ms: u64, versions: &Versions) -> Option<String> {
        match &self.expires {
            Some(Expires::At(unix_ms)) if *unix_ms <= now_ms => {
                Some(format!("its TTL ended at {}", format_date(*unix_ms)))
            }
            Some(Expires::WithEndedLease(id)) => Some(format!("its lease {} has ended", quote(id))),
            _ if versions.has_expired(key, self.version) => Some("the TTLs of all its fields have ended".into()),
            _ => None,
        }
    }

    /// Why an undo does not write this collection, even if the node has its elements. Libraries need the checks of an import,
    /// and no write creates a collection together with its lease.
    pub(super) fn obstacle(&self, key: &[u8]) -> Option<&'static str> {
        if key == LIBRARIES {
            return Some("it held the libraries of Redis functions");
        }
        self.lease().is_some().then_some("it had a lease")
    }

    /// The operation that gives `target` this state of `key`, and its description; or why there is none.
    pub(super) fn restoration(
        &self,
        key: &Bytes,
        target: &Bytes,
        may_be_edited: bool,
        versions: &Versions,
    ) -> Result<(Operation, String), (Obstacle, String)> {
        let (ttl, lease, until) = match &self.expires {
            Some(Expires::Never) => (Ttl::Never, None, String::new()),
            Some(Expires::At(unix_ms)) => (Ttl::At(*unix_ms), None, format!(", until {}", format_date(*unix_ms))),
            Some(Expires::WithLease(id) | Expires::WithEndedLease(id)) => {
                (Ttl::Never, Some(id.clone()), format!(", with the lease {}", quote(id)))
            }
            None => return Err((Obstacle::NotInSource, "the history does not say when it expires".into())),
        };

        let (operation, shown) = match (&self.value, lease) {
            (TypedValue::String(value), None) => {
                (Operation::Action(Action::put_with_ttl(target.clone(), value.clone(), ttl)), shown_value(value))
            }
            (TypedValue::String(value), Some(lease)) => {
                (Operation::Action(Action::put_with_lease(target.clone(), value.clone(), lease)), shown_value(value))
            }
            (TypedValue::Collection(name), _) => {
                if let Some(why) = self.obstacle(key) {
                    return Err((Obstacle::Unwritable, format!("this {name} cannot be written again, because {why}")));
                }
                let Some(content) = versions.content(key, self.version).cloned() else {
                    // A replacement by another collection looks like an edit, if no node has kept the old one.
                    let why = if may_be_edited {
                        format!("the {name} was edited, and the history keeps no single edits")
                    } else {
                        format!("the nodes have not kept this {name}")
                    };
                    return Err((Obstacle::NotInSource, why));
                };
                (Operation::Load(Entry { key: target.clone(), content, ttl }), format!("the {name}"))
            }
        };
        Ok((operation, format!("{shown} of version {}{until}", self.version)))
    }
}

fn shown_value(value: &[u8]) -> String {
    if value.len() <= SHOWN_BYTES_MAX {
        quote(value)
    } else {
        format!("{} bytes", value.len())
    }
}

/// Whether a key holds the same in both states. `None` is an absent key. Two versions of a collection count as different
/// unless `versions` has both.
pub(super) fn is_same(key: &Bytes, one: Option<&State>, other: Option<&State>, versions: &Versions) -> bool {
    let Some((one, other)) = one.zip(other) else { return one.is_none() && other.is_none() };
    let expires_alike = match (&one.expires, &other.expires) {
        (Some(Expires::At(one)), Some(Expires::At(other))) => one.abs_diff(*other) <= SAME_EXPIRY_MS,
        (one, other) => one.is_some() && one == other,
    };
    if !expires_alike || one.value != other.value {
        return false;
    }
    if !one.is_collection() {
        return true;
    }

    let contents = versions.content(key, one.version).zip(versions.content(key, other.version));
    contents.is_some_and(|(one, other)| is_same_content(one, other))
}

pub(super) fn is_same_content(one: &Content, other: &Content) -> bool {
    match (one, other) {
        (Content::ExpiringHash(one), Content::ExpiringHash(other)) => {
            one.fields == other.fields && one.fields.iter().all(|(field, _)| is_alike(one.ttl(field), other.ttl(field)))
        }
        _ => one == other,
    }
}

fn is_alike(one: Ttl, other: Ttl) -> bool {
    match (one, other) {
        (Ttl::At(one), Ttl::At(other)) => one.abs_diff(other) <= SAME_EXPIRY_MS,
        _ => one == other,
    }
}
