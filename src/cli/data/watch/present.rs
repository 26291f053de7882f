//! The present keys of a range for `--initial`, in the order of their last changes, so that revisions ascend in all of the
//! output.
//!
//! Pages arrive in key order and may be corrected later, so all are read first. Keys and values go to a temporary file.
//! Memory holds 16 bytes per key, and the names of the keys that changed during the scan.

use crate::temp_dir::temp_dir;
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, BufWriter, Read, Seek, SeekFrom, Write};
use synod_client::blocking::{Client, Error, Update};
use synod_proto::kv::query::Entry;
use synod_proto::kv::{KeyChange, Range};
use tempfile::SpooledTempFile;

/// Bytes of keys and values that are kept in memory. More than that go to a file.
const MEMORY_BYTES: usize = 4 << 20;

/// The keys that are left to show.
pub(super) struct Present {
    /// For each entry: the lengths of key and value, four bytes each, then both.
    file: BufWriter<SpooledTempFile>,
    length: u64,
    /// Revision and offset of each entry. After the scan, the next one is last.
    index: Vec<(u64, u64)>,
    /// For each key that changed during the scan: its entries before this offset are void.
    void_before: BTreeMap<Bytes, u64>,
}

impl Present {
    /// No keys.
    pub(super) fn new() -> Present {
        Present {
            file: BufWriter::new(SpooledTempFile::new_in(MEMORY_BYTES, temp_dir())),
            length: 0,
            index: Vec::new(),
            void_before: BTreeMap::new(),
        }
    }

    /// Reads a range. Also returns the revision at which the keys are exact.
    pub(super) fn read(client: &mut Client, range: Range) -> Result<(Present, u64), Error> {
        let mut present = Present::new();
        let mut updates = client.updates(range);
        for update in &mut updates {
            present.apply(update?).map_err(|error| Error::Io(explain(&error)))?;
        }
        present.finish().map_err(|error| Error::Io(explain(&error)))?;
        Ok((present, updates.revision().expect("the scan has ended without an error")))
    }

    fn apply(&mut self, update: Update) -> io::Result<()> {
        let page = match update {
            Update::Read(page) => page,
            Update::Changed(page) => {
                for key in page.removed.iter().chain(page.entries.iter().map(|entry| &entry.key)) {
                    // A slice of the page would keep all of it in memory.
                    self.void_before.insert(Bytes::copy_from_slice(key), self.length);
                }
                page
            }
            Update::Restart => {
                *self = Present::new();
                return Ok(());
            }
        };
        page.entries.iter().try_for_each(|entry| self.push(entry))
    }

    fn push(&mut self, entry: &Entry) -> io::Result<()> {
        let key = &entry.key[..];
        let value = &entry.value.value[..];
        let lengths = [key, value].map(|bytes| (bytes.len() as u32).to_le_bytes());
        self.index.push((entry.value.version, self.length));
        for part in [lengths.as_flattened(), key, value] {
            self.file.write_all(part)?;
            self.length += part.len() as u64;
        }
        Ok(())
    }

    fn finish(&mut self) -> io::Result<()> {
        self.index.sort_unstable_by_key(|place| Reverse(*place));
        self.file.flush()
    }

    /// The next key, as the change that set it.
    pub(super) fn next(&mut self) -> io::Result<Option<KeyChange>> {
        while let Some((revision, offset)) = self.index.pop() {
            let (key, value) = self.entry_at(offset).map_err(|error| explain(&error))?;
            if self.void_before.get(&key).is_none_or(|before| offset >= *before) {
                let value = Some(value);
                return Ok(Some(KeyChange { revision, key, value }));
            }
        }
        Ok(None)
    }

    fn entry_at(&mut self, offset: u64) -> io::Result<(Bytes, Bytes)> {
        let file = self.file.get_mut();
        let mut lengths = [[0; 4]; 2];
        file.seek(SeekFrom::Start(offset))?;
        file.read_exact(lengths.as_flattened_mut())?;
        let [key_bytes, value_bytes] = lengths.map(|length| u32::from_le_bytes(length) as usize);
        let mut both = vec![0; key_bytes + value_bytes];
        file.read_exact(&mut both)?;
        let mut value = Bytes::from(both);
        Ok((value.split_to(key_bytes), value))
    }
}

fn explain(error: &io::Error) -> io::Error {
    let directory = temp_dir();
    let message = format!("--initial needs a temporary file in {}: {error}", directory.display());
    io::Error::new(error.kind(), message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use synod_proto::kv::{Page, Versioned};

    fn page(entries: &[(&'static str, u64)], removed: &[&'static str], value_bytes: usize) -> Page {
        let entry = |&(key, version): &(&'static str, u64)| Entry {
            key: key.into(),
            value: Versioned { version, created: 1, value: vec![version as u8; value_bytes].into() },
            ttl_ms: None,
        };
        Page {
            entries: entries.iter().map(entry).collect(),
            removed: removed.iter().map(|key| Bytes::from(*key)).collect(),
            ..Page::default()
        }
    }

    #[test]
    fn corrected_keys_come_once_in_the_order_of_their_revisions() {
        for value_bytes in [0, MEMORY_BYTES / 4] {
            let mut present = Present::new();
            for update in [
                Update::Read(page(&[("void", 1)], &[], value_bytes)),
                Update::Restart,
                Update::Read(page(&[("a", 5), ("b", 2), ("c", 3), ("d", 4)], &[], value_bytes)),
                Update::Changed(page(&[("b", 7), ("d", 4)], &["c"], value_bytes)),
                Update::Read(page(&[("e", 1)], &[], value_bytes)),
                Update::Changed(page(&[("c", 9)], &["a"], value_bytes)),
            ] {
                present.apply(update).unwrap();
            }
            present.finish().unwrap();
            assert_eq!(present.file.get_ref().is_rolled(), value_bytes > 0);
            for (key, revision) in [("e", 1), ("d", 4), ("b", 7), ("c", 9)] {
                let change = present.next().unwrap().unwrap();
                assert_eq!((&change.key[..], change.revision), (key.as_bytes(), revision));
                assert!(change.value.unwrap() == vec![revision as u8; value_bytes]);
            }
            assert_eq!(present.next().unwrap(), None);
        }
    }
}
