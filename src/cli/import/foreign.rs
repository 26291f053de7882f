//! The formats of other programs. Entries of etcd and Consul are decoded. For other files, the error says
//! what to import instead.

use super::unsupported::Unsupported;
use crate::data_file::UNPACK_FIRST;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value};
use synod_command::console::counted;
use synod_command::render::quote;
use synod_engine::storage::snapshot::SNAPSHOT_MAGIC;

const OF_ETCD: &str = "`etcdctl get '' --prefix -w json`";
const OF_CONSUL: &str = "Consul's `/v1/kv/?recurse`";
/// Synod cannot replay such a file, because Redis logs some commands as others: Redis 8 turns HINCRBYFLOAT into HSETEX.
const TO_DUMP: &str = "start `redis-server --appendonly yes` on a copy of it, fetch a dump with `redis-cli --rdb dump.rdb`, and import that";

/// The names in an entry of Consul. Other programs have `flags`, too, and their values are not base64.
const CONSUL_NAMES: [&str; 9] =
    ["key", "flags", "value", "namespace", "partition", "session", "lockindex", "createindex", "modifyindex"];

/// The flags with which Consul marks the keys of its locks and semaphores: `LockFlagValue` and `SemaphoreFlagValue`.
const CONSUL_LOCK_FLAGS: [u64; 2] = [0x2ddc_cbc0_58a5_0c18, 0xe0f6_9a2b_aa41_4de0];

/// What an object of an export is.
pub(super) enum Decoded {
    /// It does not have the field names of etcd or Consul.
    Other,
    Pair {
        key: Bytes,
        value: Bytes,
    },
    /// Synod cannot store the key, and `--skip-unsupported` leaves it out.
    Skipped,
}

/// Decodes the entries of etcd and Consul, and counts what is lost.
#[derive(Debug, Default)]
pub(super) struct Foreign {
    unsupported: Unsupported,
    /// Keys whose flags in Consul are not 0.
    flagged: u64,
    /// Whether entries came from `consul kv export`, which does not show sessions.
    hides_sessions: bool,
    /// Whether any entry of etcd had a value. `None`: there was no such entry.
    has_values: Option<bool>,
    /// The partition and namespace of the first entry of Consul.
    namespace: Option<[Option<Value>; 2]>,
}

impl Foreign {
    pub(super) fn new(skips_unsupported: bool) -> Foreign {
        Foreign { unsupported: Unsupported::new(skips_unsupported), ..Foreign::default() }
    }

    /// Decodes an object's key and value, if it has the field names of etcd or Consul.
    pub(super) fn decode(&mut self, object: &Map<String, Value>) -> Result<Decoded, String> {
        // The HTTP API of Consul capitalises the names.
        let get = |name: &str| object.iter().find(|(key, _)| key.eq_ignore_ascii_case(name));
        let get = |name: &str| get(name).map(|(_, value)| value).filter(|value| !value.is_null());

        let is_etcd = get("create_revision").or(get("mod_revision")).is_some();
        let is_known = |name: &String| CONSUL_NAMES.iter().any(|known| name.eq_ignore_ascii_case(known));
        let is_consul = get("flags").is_some() && object.keys().all(is_known);
        if !is_etcd && !is_consul {
            return Ok(Decoded::Other);
        }

        if is_etcd {
            *self.has_values.get_or_insert_default() |= get("value").is_some();
        } else {
            self.hides_sessions |= object.contains_key("flags") && !object.contains_key("lockindex");
            let namespace = [get("partition").cloned(), get("namespace").cloned()];
            if *self.namespace.get_or_insert_with(|| namespace.clone()) != namespace {
                let why = "the export has several Consul namespaces, whose keys would mix; export one at a time";
                return Err(why.into());
            }
        }

        let bytes = |name, is_encoded| match get(name).map(Value::as_str) {
            None => Ok(Bytes::new()),
            Some(None) => Err(format!("`{name}` is not a string")),
            Some(Some(text)) if is_encoded => base64(name, text),
            Some(Some(text)) => Ok(Bytes::copy_from_slice(text.as_bytes())),
        };
        // Both programs encode values in base64, and etcd also its keys.
        let key = bytes("key", is_etcd)?;
        let value = bytes("value", true)?;

        let is_set = |name| get(name).is_some_and(|value| *value != 0 && value != "0" && value != "");
        let name = || quote(&key[..key.len().min(100)]);
        let is_lock = get("flags").and_then(Value::as_u64).is_some_and(|flags| CONSUL_LOCK_FLAGS.contains(&flags));
        // An export does not say when a lease ends, and its owner would not renew it here.
        if is_set("lease") || is_set("session") || is_lock {
            self.unsupported
                .leave_out(&format!("{}: it has a lease or session, and would never expire here", name()))?;
            return Ok(Decoded::Skipped);
        }
        if is_set("flags") {
            if !self.unsupported.is_skipped() {
                return Err(format!(
                    "{}: Synod has no Consul flags; --skip-unsupported imports the key without them",
                    name()
                ));
            }
            self.flagged += 1;
        }
        Ok(Decoded::Pair { key, value })
    }

    /// Whether there were entries of etcd, and none of them had a value.
    pub(super) fn lacks_values(&self) -> bool {
        self.has_values == Some(false)
    }

    /// What the entries had that Synod does not keep.
    pub(super) fn warnings(&self) -> Vec<String> {
        let mut warnings = self.unsupported.warnings();
        if self.flagged > 0 {
            warnings.push(format!("{} had Consul flags, which are not kept", counted(self.flagged, "key")));
        }
        if self.hides_sessions {
            warnings.push(format!(
                "`consul kv export` does not show sessions, so a key that one holds, as in a leader election, never expires \
                 here; the output of {OF_CONSUL} shows them"
            ));
        }
        warnings
    }
}

/// Decodes the text of the member with this name.
pub(super) fn base64(name: &str, text: &str) -> Result<Bytes, String> {
    let bytes = STANDARD.decode(text).map(Bytes::from);
    bytes.map_err(|error| format!("`{name}` is not base64: {error}"))
}

/// What a file with these first bytes is, and what to do with it. `None`: it may be an export.
pub(super) fn binary_file(head: &[u8]) -> Option<String> {
    if head.starts_with(SNAPSHOT_MAGIC) {
        let what = "a backup, from which `synod restore` makes a new cluster; `synod export --backup FILE` writes what \
                    import reads";
        return Some(what.into());
    }
    if matches!(head, [b'*', b'0'..=b'9', b'\r', b'\n', b'$', ..]) {
        return Some(format!("a Redis append-only file; {TO_DUMP}"));
    }
    if matches!(head, [b'#', b'T', b'S', b':', b'0'..=b'9', ..]) {
        return Some(format!("a Redis append-only file with timestamps; {TO_DUMP}"));
    }
    None
}

/// What to import instead of a file that is not text.
pub(super) fn not_text() -> String {
    format!("{UNPACK_FIRST}. Instead of a snapshot of etcd or Consul, import the output of {OF_ETCD} or {OF_CONSUL}")
}

/// What to import instead of the file with this line, which is not JSON.
pub(super) fn text_file(line: &str) -> String {
    if line.contains('\t') {
        "instead of the lines of `synod list --values`, import those of `synod export`".into()
    } else {
        format!("import reads one such object per line, a Redis dump, or the output of {OF_ETCD} or {OF_CONSUL}")
    }
}
