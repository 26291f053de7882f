//! The sizes of a run of adjacent keys: of one page, or of all pages so far. Only the largest rows are kept.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use std::cmp::Reverse;
use synod_command::render::put_bytes;

#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) total: Sum,
    /// The keys that are in no folder.
    pub(super) direct: Sum,
    /// While there is a `next` page, the last folder is the one that may continue there.
    pub(super) folders: Vec<Folder>,
    pub(super) keys: Vec<Key>,
    /// The first key that is not measured yet.
    pub(super) next: Option<Vec<u8>>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sum {
    pub(super) keys: u64,
    pub(super) bytes: u64,
    pub(super) bytes_without_ttl: u64,
}

#[derive(Debug)]
pub(super) struct Folder {
    pub(super) prefix: Vec<u8>,
    pub(super) sum: Sum,
}

/// One of the largest keys.
#[derive(Debug)]
pub(in crate::cli) struct Key {
    pub(super) name: Vec<u8>,
    /// As the quota counts them.
    pub(in crate::cli) bytes: u64,
    /// The row as the node has sent it.
    pub(super) json: Value,
}

impl Summary {
    pub(super) fn from_json(page: &Value) -> Option<Summary> {
        let folder = |row: &Value| Some(Folder { prefix: bytes_of(row, "prefix")?, sum: Sum::from_json(row)? });
        let key =
            |row: &Value| Some(Key { name: bytes_of(row, "key")?, bytes: row["bytes"].as_u64()?, json: row.clone() });
        Some(Summary {
            total: Sum::from_json(&page["total"])?,
            direct: Sum::from_json(&page["direct"])?,
            folders: page["folders"].as_array()?.iter().map(folder).collect::<Option<_>>()?,
            keys: page["keys"].as_array()?.iter().map(key).collect::<Option<_>>()?,
            next: bytes_of(page, "next"),
        })
    }

    /// Adds the next page, and keeps the `limit` largest folders and keys.
    pub(super) fn add(&mut self, page: Summary, limit: usize) {
        self.total = self.total.combine(page.total, u64::saturating_add);
        self.direct = self.direct.combine(page.direct, u64::saturating_add);
        self.next = page.next;
        for folder in page.folders {
            match self.folders.last_mut() {
                Some(last) if last.prefix == folder.prefix => {
                    last.sum = last.sum.combine(folder.sum, u64::saturating_add)
                }
                _ => self.folders.push(folder),
            }
        }
        let unfinished = self.folders.pop_if(|_| self.next.is_some());
        self.folders.sort_by_key(|folder| Reverse(folder.sum.bytes));
        self.folders.truncate(limit);
        self.folders.extend(unfinished);
        self.keys.extend(page.keys);
        self.keys.sort_by_key(|key| Reverse(key.bytes));
        self.keys.truncate(limit);
    }

    /// The sum of the folders that were not kept.
    pub(super) fn other_folders(&self) -> Sum {
        let kept = self.folders.iter().map(|folder| folder.sum).chain([self.direct]);
        kept.fold(self.total, |rest, sum| rest.combine(sum, u64::saturating_sub))
    }
}

impl Sum {
    fn from_json(row: &Value) -> Option<Sum> {
        Some(Sum {
            keys: row["keys"].as_u64()?,
            bytes: row["bytes"].as_u64()?,
            bytes_without_ttl: row["bytes_without_ttl"].as_u64()?,
        })
    }

    pub(super) fn to_json(self) -> Map<String, Value> {
        let fields = [("keys", self.keys), ("bytes", self.bytes), ("bytes_without_ttl", self.bytes_without_ttl)];
        fields.into_iter().map(|(name, number)| (name.into(), number.into())).collect()
    }

    fn combine(self, other: Sum, operation: fn(u64, u64) -> u64) -> Sum {
        Sum {
            keys: operation(self.keys, other.keys),
            bytes: operation(self.bytes, other.bytes),
            bytes_without_ttl: operation(self.bytes_without_ttl, other.bytes_without_ttl),
        }
    }
}

impl Folder {
    pub(super) fn to_json(&self) -> Value {
        let mut object = Map::new();
        put_bytes(&mut object, "prefix", &self.prefix);
        object.extend(self.sum.to_json());
        object.into()
    }
}

impl Key {
    /// The number of a collection's elements. `None` for a string.
    pub(in crate::cli) fn length(&self) -> Option<u64> {
        self.json["length"].as_u64()
    }
}

/// The reverse of [`put_bytes`].
fn bytes_of(object: &Value, name: &str) -> Option<Vec<u8>> {
    match object[name].as_str() {
        Some(text) => Some(text.into()),
        None => STANDARD.decode(object[format!("{name}_base64")].as_str()?).ok(),
    }
}
