//! Buffers the output for a range of keys of any size, until it is consistent as of one revision.
//!
//! The pages of a range are read one after another, and then the changes that were made to earlier pages meanwhile. So
//! nothing can be printed before all is read. The text is kept in memory up to [`MEMORY_BYTES`], then in a temporary
//! file. The changes always stay in memory.

use super::requests::run_all;
use crate::temp_dir::temp_dir;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use synod_client::End;
use synod_client::blocking::Client;
use synod_client::tasks::scan::{Scan, Update};
use synod_proto::kv::Range;
use synod_proto::kv::query::Entry;
use tempfile::SpooledTempFile;

/// Bytes of text that are kept in memory. Further ones go to a file.
const MEMORY_BYTES: usize = 64 << 20;

/// Sees a key and its text.
type KeyVisitor<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> io::Result<()>;

/// The text for each key, in the order of the range, and later changes of it.
pub(crate) struct Spool {
    is_reverse: bool,
    /// For each key: the length of the key and of its text, then both.
    file: BufWriter<SpooledTempFile>,
    /// The text for keys that changed after they were read; `None`: the key is gone.
    changed: BTreeMap<Bytes, Option<Vec<u8>>>,
}

impl Spool {
    /// `is_reverse`: the last key comes first.
    pub(crate) fn new(is_reverse: bool) -> Spool {
        let file = BufWriter::new(SpooledTempFile::new_in(MEMORY_BYTES, temp_dir()));
        Spool { is_reverse, file, changed: BTreeMap::new() }
    }

    /// Reads a range without a limit, now or `at` a revision. `render` makes the text for a key.
    /// Returns the revision at which the whole output is consistent.
    ///
    /// # Errors
    /// The operating system failed this process, or there is no space for a temporary file.
    pub(crate) fn read(
        &mut self,
        client: &mut Client,
        range: Range,
        at: Option<u64>,
        mut render: impl FnMut(&Entry) -> Vec<u8>,
    ) -> io::Result<Result<u64, End>> {
        let mut scan = Scan::new(range);
        let read = run_all(
            client,
            &mut scan,
            |scan| Some(scan.next_op()?.at(at)),
            |scan, served| {
                match scan.receive(served) {
                    Ok(Update::Read(page)) => {
                        for entry in &page.entries {
                            self.push(&entry.key, &render(entry))?;
                        }
                    }
                    Ok(Update::Changed(page)) => {
                        for key in page.removed {
                            self.change(key, None);
                        }
                        for entry in &page.entries {
                            self.change(entry.key.clone(), Some(render(entry)));
                        }
                    }
                    Ok(Update::Restart) => *self = Spool::new(self.is_reverse),
                    Err(failure) => return Ok(Err(failure)),
                }
                Ok(Ok(()))
            },
        )?;

        if let Err(end) = read {
            return Ok(Err(end));
        }
        Ok(Ok(scan.revision().unwrap_or_default()))
    }

    /// Adds the next key.
    ///
    /// # Errors
    /// There is no space for a temporary file.
    pub(crate) fn push(&mut self, key: &[u8], text: &[u8]) -> io::Result<()> {
        let lengths = [key.len(), text.len()].map(|length| (length as u64).to_le_bytes());
        let mut parts = [&lengths[0][..], &lengths[1], key, text].into_iter();
        parts.try_for_each(|part| self.file.write_all(part)).map_err(|error| {
            let folder = temp_dir();
            let words = format!("this many keys need a temporary file in {}: {error}", folder.display());
            io::Error::new(error.kind(), words)
        })
    }

    /// Replaces, adds or removes a key.
    pub(crate) fn change(&mut self, key: Bytes, text: Option<Vec<u8>>) {
        self.changed.insert(key, text);
    }

    /// Passes on the text for each key, with the changes in their places.
    ///
    /// # Errors
    /// Those of `pass`, or the temporary file cannot be read.
    pub(crate) fn each(self, pass: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        self.each_with_key(&mut |_, text| pass(text))
    }

    /// As [`Spool::each`], with the key before its text.
    pub(crate) fn each_with_key(self, pass: KeyVisitor<'_>) -> io::Result<()> {
        let mut file = self.file.into_inner().map_err(io::IntoInnerError::into_error)?;
        let end = file.stream_position()?;
        file.rewind()?;
        let mut file = BufReader::new(file.take(end));

        // The file and the changes are both in the order of the output, so they are merged in one pass.
        let mut changed: Box<dyn Iterator<Item = (Bytes, Option<Vec<u8>>)>> = if self.is_reverse {
            Box::new(self.changed.into_iter().rev())
        } else {
            Box::new(self.changed.into_iter())
        };
        let mut next_change = changed.next();
        while let Some((key, text)) = next_text(&mut file)? {
            let is_before = |change: &Bytes| if self.is_reverse { *change > key } else { *change < key };
            while let Some((new_key, added)) = next_change.take_if(|(change, _)| is_before(change)) {
                if let Some(text) = added {
                    pass(&new_key, &text)?;
                }
                next_change = changed.next();
            }

            match next_change.take_if(|(change, _)| *change == key) {
                Some((_, replaced)) => {
                    if let Some(text) = replaced {
                        pass(&key, &text)?;
                    }
                    next_change = changed.next();
                }
                None => pass(&key, &text)?,
            }
        }

        // The remaining changes come after the last key of the file.
        for (key, added) in next_change.into_iter().chain(changed) {
            if let Some(text) = added {
                pass(&key, &text)?;
            }
        }
        Ok(())
    }
}

/// The next key and its text; `None` at the end of the file.
fn next_text(file: &mut impl io::BufRead) -> io::Result<Option<(Vec<u8>, Vec<u8>)>> {
    if file.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut lengths = [[0; 8]; 2];
    for length in &mut lengths {
        file.read_exact(length)?;
    }
    let [mut key, mut text] = lengths.map(|length| vec![0; u64::from_le_bytes(length) as usize]);
    file.read_exact(&mut key)?;
    file.read_exact(&mut text)?;
    Ok(Some((key, text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_take_their_places_among_the_keys() {
        for is_reverse in [false, true] {
            let mut spool = Spool::new(is_reverse);
            let mut read = ["b", "d", "f", "h"];
            if is_reverse {
                read.reverse();
            }
            for key in read {
                spool.push(key.as_bytes(), format!("{key} old\n").as_bytes()).unwrap();
            }
            for key in ["a", "c", "f", "i", "j"] {
                spool.change(key.into(), Some(format!("{key} new\n").into_bytes()));
            }
            for key in ["d", "e", "j"] {
                spool.change(key.into(), None);
            }
            let mut expected = ["a new\n", "b old\n", "c new\n", "f new\n", "h old\n", "i new\n"];
            if is_reverse {
                expected.reverse();
            }
            let mut text = Vec::new();
            spool.each(&mut |part| text.write_all(part)).unwrap();
            assert_eq!(String::from_utf8(text).unwrap(), expected.concat());
        }
    }
}
