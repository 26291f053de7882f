//! Loads the state from a snapshot file, one block at a time, so that a node can do so between its turns.

use super::super::error::OpenError;
use super::super::files::{File, Files};
use super::layout::Header;
use super::reader::SnapshotReader;
use crate::kv::snapshot::Loader;
use crate::kv::{State, item_usage};
use crate::start_memory::{MemoryShortage, Meter};
use crate::storage::state_codec::KEY_ITEM_BYTES_MIN;

/// A snapshot that is being loaded.
#[derive(Debug)]
pub struct Loading<F> {
    reader: SnapshotReader<F>,
    loader: Loader,
}

impl<F: File> Loading<F> {
    /// Opens the file `name`. Its content is added to `empty` ([`Loader::new`]).
    pub fn begin<Fs: Files<File = F>>(files: &Fs, name: &str, empty: State) -> Result<Loading<F>, OpenError> {
        Ok(Loading::of(SnapshotReader::open(files, name)?, empty))
    }

    /// Like [`Loading::begin`], for a reader that has read only the header.
    pub(crate) fn of(reader: SnapshotReader<F>, empty: State) -> Loading<F> {
        let summary = reader.header().summary;
        // The header may be wrong, but the file cannot contain more keys than this.
        let keys = summary.keys.min(reader.length() / KEY_ITEM_BYTES_MIN as u64);
        let loader = Loader::new(summary, empty).expecting(keys as usize);
        Loading { reader, loader }
    }

    /// The reader of the file.
    pub fn reader(&self) -> &SnapshotReader<F> {
        &self.reader
    }

    /// Loads the next block. Returns the state after the last one, if the whole file is undamaged. Must not be called
    /// after that.
    ///
    /// # Errors
    /// [`OpenError::Damage`], [`OpenError::Failed`]: the state must not be used.
    pub fn step(&mut self) -> Result<Option<State>, OpenError> {
        let begin = self.reader.at();
        let loader = &mut self.loader;
        let Some(block) = self.reader.next_block()? else {
            // Finishing consumes the loader, so an empty one takes its place.
            let placeholder = Loader::new(*loader.summary(), State::new());
            let finished = std::mem::replace(loader, placeholder).finish();
            let state = finished.map_err(|error| self.reader.damage(begin, error.to_string()))?;
            return Ok(Some(state));
        };

        let added = block.for_each(|item| loader.add(item).map_err(|error| error.to_string()));
        added.map_err(|what| self.reader.damage(begin, what))?;
        Ok(None)
    }

    /// Loads the rest for as long as the memory lasts. From then on, it only counts what is left.
    pub(crate) fn finish_within(
        mut self,
        meter: &mut Meter<'_>,
    ) -> Result<(Header, Result<State, MemoryShortage>), OpenError> {
        let header = self.reader.header().clone();
        // The keys and values take at least their own bytes. That check comes first, since one large value may not fit.
        let mut next_bytes = header.summary.bytes.min(self.reader.length());
        let mut shortage = loop {
            if let Some(shortage) = meter().and_then(|memory| MemoryShortage::of(memory, next_bytes)) {
                break shortage;
            }
            next_bytes = 0;
            if let Some(state) = self.step()? {
                return Ok((header, Ok(state)));
            }
        };

        let Loading { mut reader, loader } = self;
        drop(loader);
        loop {
            let begin = reader.at();
            let Some(block) = reader.next_block()? else { return Ok((header, Err(shortage))) };
            let counted = block.for_each(|item| {
                shortage.unloaded_bytes += item_usage(item);
                Ok(())
            });
            counted.map_err(|what| reader.damage(begin, what))?;
        }
    }

    /// Loads the rest.
    pub fn finish(mut self) -> Result<(Header, State), OpenError> {
        loop {
            if let Some(state) = self.step()? {
                return Ok((self.reader.header().clone(), state));
            }
        }
    }
}
