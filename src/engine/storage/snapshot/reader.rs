//! Reads and checks a snapshot file.

use super::super::error::{DamageKind, Failure, OpenError};
use super::super::files::{File, Files};
use super::layout::{
    BLOCK_HEAD_BYTES, BLOCK_MAGIC, BlockHead, HEADER_BYTES_MAX, Header, TRAILER_BYTES, TRAILER_MAGIC, Trailer,
    check_header, check_prefix, damage_of,
};
use crate::kv::item::ItemRef;
use crate::storage::buffer::resize;
use crate::storage::state_codec::with_next_item;
use crate::storage::unreadable::{self, Retry};
use crc32fast::Hasher;
use synod_proto::wire::bytes::Reader;

/// Reads one snapshot block by block and checks everything in it, except for the order of the items and the digest of
/// the content, which only a loader can check.
#[derive(Debug)]
pub struct SnapshotReader<F> {
    file: F,
    path: String,
    retry: Retry,
    header: Header,
    length: u64,
    at: u64,
    blocks: u32,
    items: u64,
    crc: Hasher,
    block: Vec<u8>,
    is_finished: bool,
}

/// A block that was read and checked.
#[derive(Clone, Copy, Debug)]
pub struct Block<'a> {
    /// Number of the block, from 1.
    pub number: u32,
    /// Offset in the file.
    pub offset: u64,
    /// The stated number of items.
    pub items: u32,
    /// The bytes of the items.
    pub bytes: &'a [u8],
}

impl Block<'_> {
    /// Passes every item to `give`, in order.
    ///
    /// # Errors
    /// A description of the fault, from the decoder or from `give`.
    pub fn for_each(&self, mut give: impl FnMut(ItemRef<'_>) -> Result<(), String>) -> Result<(), String> {
        let mut from = Reader::copying(self.bytes);
        for _ in 0..self.items {
            with_next_item(&mut from, &mut give).map_err(|error| error.to_string())??;
        }
        from.finish().map_err(|error| error.to_string())
    }
}

impl<F: File> SnapshotReader<F> {
    /// Opens a file and reads its header.
    pub fn open<Fs: Files<File = F>>(files: &Fs, name: &str) -> Result<SnapshotReader<F>, OpenError> {
        SnapshotReader::open_with(files, name, Retry::Wait)
    }

    /// Like [`SnapshotReader::open`], with a choice about unreadable blocks.
    pub(crate) fn open_with<Fs: Files<File = F>>(
        files: &Fs,
        name: &str,
        retry: Retry,
    ) -> Result<SnapshotReader<F>, OpenError> {
        let path = files.path(name);
        let file = files.open(name).map_err(|source| Failure::new("read", &path, source))?;
        SnapshotReader::begin(file, path, retry)
    }

    /// Reads a file that is already open. Errors refer to it as `path`.
    pub fn over(file: F, path: &str) -> Result<SnapshotReader<F>, OpenError> {
        SnapshotReader::begin(file, path.to_owned(), Retry::Wait)
    }

    fn begin(file: F, path: String, retry: Retry) -> Result<SnapshotReader<F>, OpenError> {
        let failed = |source| Failure::new("read", path.clone(), source);
        let length = file.length().map_err(failed)?;
        let damage = |what: String| damage_of(&path, 0, DamageKind::SnapshotHeader, what);

        let mut bytes = vec![0; HEADER_BYTES_MAX.min(length as usize)];
        unreadable::read(&file, &path, &mut bytes, 0, retry)??;
        let header_bytes = check_prefix(&bytes, &path)?;
        bytes.truncate(header_bytes);
        let header = check_header(&bytes).map_err(damage)?;

        let mut crc = Hasher::new();
        crc.update(&bytes);
        Ok(SnapshotReader {
            file,
            path,
            retry,
            header,
            length,
            at: header_bytes as u64,
            blocks: 0,
            items: 0,
            crc,
            block: Vec::new(),
            is_finished: false,
        })
    }

    /// The header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Ends the reading, and returns the file.
    pub fn into_file(self) -> F {
        self.file
    }

    /// Bytes of the file.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// Bytes read so far.
    pub fn at(&self) -> u64 {
        self.at
    }

    /// The next block, or `None` after the last. Then the trailer was read, and the file is undamaged.
    ///
    /// # Errors
    /// [`OpenError::Damage`], [`OpenError::Failed`]. The reader must not be used after one.
    pub fn next_block(&mut self) -> Result<Option<Block<'_>>, OpenError> {
        if self.is_finished {
            return Ok(None);
        }

        let offset = self.at;
        let left = self.length - offset;
        if left < TRAILER_BYTES as u64 {
            return Err(self.damage(offset, format!("{left} bytes left where a block or the trailer was expected")));
        }

        let mut bytes = [0; TRAILER_BYTES];
        self.read(&mut bytes, offset)?;
        match Reader::copying(&bytes).u32("magic") {
            Ok(BLOCK_MAGIC) => self.read_block(&bytes[..BLOCK_HEAD_BYTES], left).map(Some),
            Ok(TRAILER_MAGIC) => {
                self.read_trailer(&bytes)?;
                Ok(None)
            }
            _ => Err(self.damage(offset, "neither a block nor the trailer".into())),
        }
    }

    fn read_block(&mut self, head_bytes: &[u8], left: u64) -> Result<Block<'_>, OpenError> {
        let offset = self.at;
        let head = BlockHead::decode(head_bytes, self.blocks + 1).map_err(|what| self.damage(offset, what))?;
        let bytes = BLOCK_HEAD_BYTES as u64 + u64::from(head.length);
        if bytes > left {
            return Err(self.damage(offset, format!("block of {bytes} bytes, {left} are left in the file")));
        }

        let mut block = std::mem::take(&mut self.block);
        resize(&mut block, head.length as usize);
        self.read(&mut block, offset + BLOCK_HEAD_BYTES as u64)?;
        self.block = block;
        let computed = crc32fast::hash(&self.block);
        if computed != head.crc {
            let what = format!("block {} has crc {computed:08x}, expected {:08x}", head.number, head.crc);
            return Err(self.damage(offset, what));
        }

        self.crc.update(head_bytes);
        self.crc.update(&self.block);
        self.at += bytes;
        self.blocks = head.number;
        self.items += u64::from(head.items);
        Ok(Block { number: head.number, offset, items: head.items, bytes: &self.block })
    }

    fn read_trailer(&mut self, bytes: &[u8; TRAILER_BYTES]) -> Result<(), OpenError> {
        let offset = self.at;
        self.crc.update(&bytes[..TRAILER_BYTES - 4]);
        let computed = self.crc.clone().finalize();
        self.check_trailer(bytes, computed)
            .map_err(|what| damage_of(&self.path, offset, DamageKind::SnapshotTrailer, what))?;

        self.at += TRAILER_BYTES as u64;
        self.is_finished = true;
        self.block = Vec::new();
        Ok(())
    }

    fn check_trailer(&self, bytes: &[u8], computed: u32) -> Result<(), String> {
        let Trailer { blocks, items, content, crc: stated } = Trailer::parse(bytes);
        if stated != computed {
            return Err(format!("the file has crc {computed:08x}, its trailer says {stated:08x}"));
        }
        if (blocks, items) != (self.blocks, self.items) {
            let has_blocks = self.blocks;
            let has_items = self.items;
            return Err(format!("{has_blocks} blocks with {has_items} items, the trailer says {blocks} with {items}"));
        }
        if content != self.header.summary.content {
            return Err("header and trailer state different digests of the content".into());
        }

        let behind = self.length - self.at - TRAILER_BYTES as u64;
        if behind > 0 {
            return Err(format!("{behind} bytes after the trailer"));
        }
        Ok(())
    }

    fn read(&self, bytes: &mut [u8], offset: u64) -> Result<(), OpenError> {
        Ok(unreadable::read(&self.file, &self.path, bytes, offset, self.retry)??)
    }

    /// Reports damage of a block at an offset of this file.
    pub fn damage(&self, offset: u64, what: String) -> OpenError {
        damage_of(&self.path, offset, DamageKind::SnapshotBlock, what)
    }
}
