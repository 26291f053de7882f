//! Layout of the cluster's users and settings: the same in a request, a reply, an entry and a snapshot.

use super::bytes::{DecodeError, Field, Reader, Writer};
use super::key_value::{put_key, take_key};
use crate::cluster_config::{
    CONFIG_BYTES_MAX, ClusterConfig, ClusterSettings, ConfigRequest, LIST_VALUES_MAX, Limit, REDIS_BYTES_MAX,
    REDIS_STEPS_MAX, Replacement, Scope, StoredConfig,
};
use std::sync::Arc;
use synod_paxos::{NodeId, Slot};

const SCOPE_PREFIX: u8 = 1;
const SCOPE_DATABASE: u8 = 2;
/// Number of Redis databases.
const DATABASES: u8 = 16;

impl ClusterConfig {
    /// Its bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.put(&mut Writer::new(&mut bytes));
        bytes
    }

    /// Checks that every node can decode it (`entries-decode`).
    ///
    /// # Errors
    /// An explanation for a person.
    pub fn check(&self) -> Result<(), String> {
        let bytes = self.encode();
        if bytes.len() > CONFIG_BYTES_MAX {
            return Err(format!("the users and settings would take {} bytes, at most {CONFIG_BYTES_MAX}", bytes.len()));
        }

        ClusterConfig::take(&mut Reader::copying(&bytes), "table").map_err(|error| error.to_string())?;
        Ok(())
    }
}

impl Field for ClusterConfig {
    fn put(&self, out: &mut Writer<'_>) {
        put_text(&self.users, out);
        put_text(&self.users_history, out);
        self.settings.put(out);
        self.founding.put(out);
        put_text(&self.applied_settings, out);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<ClusterConfig, DecodeError> {
        let left = from.left();
        let config = ClusterConfig {
            users: take_text(from, "users")?,
            users_history: take_text(from, "users history")?,
            settings: ClusterSettings::take(from, "settings")?,
            founding: ClusterSettings::take(from, "founding settings")?,
            applied_settings: take_text(from, "applied settings")?,
        };

        let bytes = left - from.left();
        if bytes > CONFIG_BYTES_MAX {
            return Err(DecodeError::OutOfRange { field, value: bytes as u64 });
        }
        Ok(config)
    }
}

impl Field for ClusterSettings {
    fn put(&self, out: &mut Writer<'_>) {
        put_list(&self.evict, out, |text, out| put_text(text, out));
        put_list(&self.limits, out, Limit::put);
        out.flag(self.count_downtime);
        put_list(&self.redis_redeliver, out, |text, out| put_text(text, out));
        out.flag(self.redis_flush);
        out.flag(self.redis_scripts);
        out.u64(self.redis_steps);
        out.u64(self.redis_bytes as u64);
        out.flag(self.redis_keyspace_events.is_some());
        if let Some(letters) = &self.redis_keyspace_events {
            put_text(letters, out);
        }
    }

    fn take(from: &mut Reader<'_>, _: &'static str) -> Result<ClusterSettings, DecodeError> {
        Ok(ClusterSettings {
            evict: take_list(from, "evict", take_text)?,
            limits: take_list(from, "limit", Limit::take)?,
            count_downtime: from.flag("count-downtime")?,
            redis_redeliver: take_list(from, "redis-redeliver", take_text)?,
            redis_flush: from.flag("redis-flush")?,
            redis_scripts: from.flag("redis-scripts")?,
            redis_steps: take_up_to(REDIS_STEPS_MAX, from, "redis-steps")?,
            redis_bytes: take_up_to(REDIS_BYTES_MAX as u64, from, "redis-bytes")? as usize,
            redis_keyspace_events: if from.flag("has keyspace events")? {
                Some(take_text(from, "redis-keyspace-events")?)
            } else {
                None
            },
        })
    }
}

impl Field for Limit {
    fn put(&self, out: &mut Writer<'_>) {
        match &self.scope {
            Scope::Prefix(prefix) => {
                out.u8(SCOPE_PREFIX);
                put_key(prefix, out);
            }
            Scope::Database(db) => {
                out.u8(SCOPE_DATABASE);
                out.u8(*db);
            }
        }
        out.u64(self.bytes);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<Limit, DecodeError> {
        let scope = match from.u8(field)? {
            // A slice would keep the whole frame or entry alive.
            SCOPE_PREFIX => Scope::Prefix(take_key::<&[u8]>(from)?.to_vec().into()),
            SCOPE_DATABASE => match from.u8("database")? {
                db @ ..DATABASES => Scope::Database(db),
                db => return Err(DecodeError::OutOfRange { field: "database", value: db.into() }),
            },
            byte => return Err(DecodeError::Unknown { field, byte }),
        };
        Ok(Limit { scope, bytes: from.count("limit bytes")? })
    }
}

impl Field for StoredConfig {
    fn put(&self, out: &mut Writer<'_>) {
        self.slot.put(out);
        self.users_slot.put(out);
        self.config.put(out);
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<StoredConfig, DecodeError> {
        Ok(StoredConfig {
            slot: Slot::take(from, "table slot")?,
            users_slot: Slot::take(from, "users slot")?,
            config: ClusterConfig::take(from, field)?,
        })
    }
}

impl Field for ConfigRequest {
    fn put(&self, out: &mut Writer<'_>) {
        out.flag(self.as_voter);
        self.voter.unwrap_or(NodeId(0)).put(out); // ids start at 1
        out.flag(self.replacement.is_some());
        if let Some(Replacement { slot, config }) = &self.replacement {
            slot.put(out);
            config.put(out);
        }
    }

    fn take(from: &mut Reader<'_>, field: &'static str) -> Result<ConfigRequest, DecodeError> {
        let as_voter = from.flag("as voter")?;
        let voter = Some(NodeId::take(from, "voter")?).filter(|node| *node != NodeId(0));
        if !from.flag("has replacement")? {
            return Ok(ConfigRequest { as_voter, voter, replacement: None });
        }

        let slot = Slot::take(from, "table slot")?;
        let config = Arc::new(ClusterConfig::take(from, field)?);
        Ok(ConfigRequest { as_voter, voter, replacement: Some(Replacement { slot, config }) })
    }
}

fn put_text(text: &str, out: &mut Writer<'_>) {
    out.length32(text.len());
    out.slice(text.as_bytes());
}

fn take_text(from: &mut Reader<'_>, field: &'static str) -> Result<String, DecodeError> {
    let length = from.u32(field)? as usize;
    from.text(length, CONFIG_BYTES_MAX, field)
}

fn put_list<T>(values: &[T], out: &mut Writer<'_>, put: impl Fn(&T, &mut Writer<'_>)) {
    out.length32(values.len());
    for value in values {
        put(value, out);
    }
}

fn take_list<T>(
    from: &mut Reader<'_>,
    field: &'static str,
    take: impl Fn(&mut Reader<'_>, &'static str) -> Result<T, DecodeError>,
) -> Result<Vec<T>, DecodeError> {
    let count = from.u32(field)?;
    if count as usize > LIST_VALUES_MAX {
        return Err(DecodeError::OutOfRange { field, value: count.into() });
    }
    (0..count).map(|_| take(from, field)).collect()
}

/// A number from 1 to `max`.
fn take_up_to(max: u64, from: &mut Reader<'_>, field: &'static str) -> Result<u64, DecodeError> {
    match from.u64(field)? {
        value if (1..=max).contains(&value) => Ok(value),
        value => Err(DecodeError::OutOfRange { field, value }),
    }
}
