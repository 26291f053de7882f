//! Writes a snapshot file.

use super::super::error::Failure;
use super::super::files::{File, Files};
use super::layout::{BLOCK_BYTES, BLOCK_HEAD_BYTES, BlockHead, Header, TRAILER_BYTES, TRAILER_MAGIC};
use crate::kv::item::ItemRef;
use crate::storage::file_names::temporary_name;
use crate::storage::state_codec::put_item;
use crc32fast::Hasher;
use std::io::IoSlice;
use synod_paxos::Slot;
use synod_proto::wire::bytes::Writer;

/// Writes one snapshot under its temporary name, block by block. The caller [adds](SnapshotWriter::add) items while
/// there is [`SnapshotWriter::room`], then calls [`SnapshotWriter::write_block`], and [`SnapshotWriter::sync`] now and
/// then. After the last item follow [`SnapshotWriter::finish`], [`SnapshotWriter::cut`], [`SnapshotWriter::sync`] and
/// [`publish`](super::publish).
#[derive(Debug)]
pub struct SnapshotWriter<F> {
    file: F,
    path: String,
    slot: Slot,
    content: u64,
    /// The items of the current block.
    block: Vec<u8>,
    block_items: u32,
    blocks: u32,
    items: u64,
    written: u64,
    /// Bytes of the file. More than were written if the file is a reused one.
    length: u64,
    unsynced: u64,
    crc: Hasher,
}

impl<F: File> SnapshotWriter<F> {
    /// Begins a new file with its header.
    pub fn begin<Fs: Files<File = F>>(files: &Fs, header: &Header) -> Result<SnapshotWriter<F>, Failure> {
        let name = temporary_name(header.summary.slot);
        let file = files.create(&name);
        SnapshotWriter::over(files, header, file, 0)
    }

    /// Begins by overwriting the withdrawn snapshot `spare`, which has `length` bytes. Most of the file is allocated
    /// already. So its syncs record only data, and the syncs of other files do not wait until the space of the old file
    /// is freed.
    pub(crate) fn begin_over<Fs: Files<File = F>>(
        files: &Fs,
        header: &Header,
        spare: Slot,
        length: u64,
    ) -> Result<SnapshotWriter<F>, Failure> {
        let name = temporary_name(header.summary.slot);
        let renamed = files.rename(&temporary_name(spare), &name);
        let file = renamed.and_then(|()| files.open(&name));
        SnapshotWriter::over(files, header, file, length)
    }

    fn over<Fs: Files<File = F>>(
        files: &Fs,
        header: &Header,
        file: std::io::Result<F>,
        length: u64,
    ) -> Result<SnapshotWriter<F>, Failure> {
        let path = files.path(&temporary_name(header.summary.slot));
        let file = file.map_err(|source| Failure::new("create", path.clone(), source))?;
        SnapshotWriter::in_file(file, path, header, length)
    }

    /// Begins in an open file of `length` bytes, which errors refer to as `path`.
    pub(crate) fn in_file(file: F, path: String, header: &Header, length: u64) -> Result<SnapshotWriter<F>, Failure> {
        let mut writer = SnapshotWriter {
            file,
            path,
            slot: header.summary.slot,
            content: header.summary.content,
            block: Vec::with_capacity(BLOCK_HEAD_BYTES + BLOCK_BYTES),
            block_items: 0,
            blocks: 0,
            items: 0,
            written: 0,
            length,
            unsynced: 0,
            crc: Hasher::new(),
        };

        writer.put(&header.encode())?;
        writer.begin_block();
        Ok(writer)
    }

    pub(crate) fn file_mut(&mut self) -> &mut F {
        &mut self.file
    }

    /// The last slot that the snapshot covers.
    pub fn slot(&self) -> Slot {
        self.slot
    }

    /// The digest of the content.
    pub fn content(&self) -> u64 {
        self.content
    }

    /// Bytes written so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Bytes written or cut off since the last sync.
    pub fn unsynced(&self) -> u64 {
        self.unsynced
    }

    /// Bytes of items that fit the current block; 0: write the block.
    pub fn room(&self) -> usize {
        self.room_within(BLOCK_BYTES)
    }

    /// [`SnapshotWriter::room`] for blocks of `block_bytes`, which is at most [`BLOCK_BYTES`].
    pub(crate) fn room_within(&self, block_bytes: usize) -> usize {
        (BLOCK_HEAD_BYTES + block_bytes).saturating_sub(self.block.len())
    }

    /// Adds an item to the current block and returns its size in bytes.
    pub fn add(&mut self, item: ItemRef<'_>) -> usize {
        self.block_items += 1;
        put_item(item, &mut self.block)
    }

    /// Writes the current block, if it has items, and begins the next.
    pub fn write_block(&mut self) -> Result<(), Failure> {
        if self.block_items == 0 {
            return Ok(());
        }

        self.blocks += 1;
        self.items += u64::from(self.block_items);
        let length = self.block.len() - BLOCK_HEAD_BYTES;
        let head = BlockHead {
            number: self.blocks,
            length: length as u32,
            items: self.block_items,
            crc: crc32fast::hash(&self.block[BLOCK_HEAD_BYTES..]),
        };
        self.block[..BLOCK_HEAD_BYTES].copy_from_slice(&head.encode());

        let block = std::mem::take(&mut self.block);
        let written = self.put(&block);
        self.block = block;
        self.begin_block();
        written
    }

    /// Writes the last block and the trailer. [`SnapshotWriter::sync`] and [`publish`](super::publish) must follow.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.write_block()?;
        let mut bytes = Vec::with_capacity(TRAILER_BYTES);
        let mut out = Writer::new(&mut bytes);
        out.u32(TRAILER_MAGIC);
        out.u32(self.blocks);
        out.u64(self.items);
        out.u64(self.content);
        let mut crc = self.crc.clone();
        crc.update(&bytes);
        Writer::new(&mut bytes).u32(crc.finalize());
        self.put(&bytes)
    }

    /// Cuts at most `bytes_max` of the reused file that follow the trailer, and returns whether none are left. Called
    /// between [`SnapshotWriter::finish`] and the last sync.
    pub fn cut(&mut self, bytes_max: u64) -> Result<bool, Failure> {
        if self.length > self.written {
            let length = self.length.saturating_sub(bytes_max).max(self.written);
            self.unsynced += self.length - length;
            self.length = length;
            let cut = self.file.truncate(length);
            cut.map_err(|source| Failure::new("cut", self.path.clone(), source))?;
        }
        Ok(self.length == self.written)
    }

    /// Makes the written bytes durable.
    ///
    /// # Errors
    /// [`Failure`]: no part of the file can be trusted after it.
    pub fn sync(&mut self) -> Result<(), Failure> {
        if self.unsynced == 0 {
            return Ok(());
        }
        self.unsynced = 0;
        let synced = self.file.sync();
        synced.map_err(|source| Failure::new("sync", self.path.clone(), source))
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.crc.update(bytes);
        let written = self.file.write_all_at(&mut [IoSlice::new(bytes)], self.written);
        written.map_err(|source| Failure::new("write to", self.path.clone(), source))?;
        self.file.begin_write_out(self.written, bytes.len() as u64);
        self.written += bytes.len() as u64;
        self.length = self.length.max(self.written);
        self.unsynced += bytes.len() as u64;
        Ok(())
    }

    fn begin_block(&mut self) {
        self.block.clear();
        self.block.resize(BLOCK_HEAD_BYTES, 0);
        self.block_items = 0;
    }
}
