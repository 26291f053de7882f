//! A backup from a node that cannot write a snapshot, and whose memory may be the last copy of the data.
//!
//! The client sees the same offer and pieces as for a file. The state is encoded twice: once to learn the length of the
//! file, and again while the client asks for the pieces. So no more than a piece and a block are in memory at a time.
//! The node accepts no entries meanwhile. If its state changes all the same, the client gets a new offer.

use super::TurnContext;
use super::transfer::Remote;
use crate::fatal::Fatal;
use crate::limits::CHUNKS_WAITING_MAX;
use crate::storage::snapshot::SnapshotWriter;
use crate::storage::{File, Files};
use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::time::Duration;
use synod_paxos::Slot;
use synod_paxos::time::Time;
use synod_proto::wire::Transfer;
use synod_proto::wire::transfer::Piece;

/// A backup ends when no client has asked for this long.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// Maximum number of waiting requests of all clients. Further ones are dropped, and their clients time out.
const REQUESTS_MAX: usize = 4 * CHUNKS_WAITING_MAX;

/// The backups that are served from memory. They share the one snapshot that the state can have under way.
#[derive(Debug, Default)]
pub(super) struct MemoryBackup {
    requests: VecDeque<Request>,
    image: Option<Image>,
    served_at: Time,
}

/// A client's request for a piece, or for an offer of `slot` or a later one.
#[derive(Clone, Copy, Debug)]
pub(super) struct Request {
    pub(super) from: Remote,
    pub(super) slot: Slot,
    /// `None`: it asks for an offer.
    pub(super) piece: Option<Piece>,
}

/// One pass over the state.
#[derive(Debug)]
struct Image {
    writer: SnapshotWriter<Window>,
    /// The length of the file, once a pass has reached its end.
    bytes: Option<u64>,
}

/// A file that is written in order, and keeps only the bytes from `begin` on.
#[derive(Debug, Default)]
struct Window {
    begin: u64,
    bytes: Vec<u8>,
}

impl MemoryBackup {
    pub(super) fn push(&mut self, request: Request) {
        if self.requests.len() < REQUESTS_MAX {
            self.requests.push_back(request);
        }
    }

    /// Whether requests wait.
    pub(super) fn is_busy(&self) -> bool {
        !self.requests.is_empty()
    }

    /// The slot of the backup, and the bytes that its pass has encoded.
    pub(super) fn progress(&self) -> Option<(Slot, u64)> {
        self.image.as_ref().map(|image| (image.writer.slot(), image.writer.written()))
    }

    /// When the backup ends unless a request arrives. `None`: there is none.
    pub(super) fn ends_at(&self) -> Option<Time> {
        (self.is_busy() || self.image.is_some()).then_some(self.served_at + IDLE_MAX)
    }

    /// Answers the oldest request, or encodes one more block for it.
    ///
    /// # Errors
    /// [`Fatal::Halt`]: the state does not match its digest.
    pub(super) fn step<Fs: Files>(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        let Some(&request) = self.requests.front() else {
            if self.ends_at().is_some_and(|at| at <= context.now) {
                self.image = None;
                context.machine.snapshot_access().end();
            }
            return Ok(());
        };

        self.served_at = context.now;
        let machine = &context.machine;
        let may_serve = machine.consensus().is_sound() && machine.identity().check_belongs().is_ok();
        if !may_serve || machine.state().snapshot_slot() < request.slot.max(Slot(1)) {
            // This node's state is unfit for a backup, or too old for this request. The request is dropped without an
            // answer.
            self.requests.pop_front();
        } else if let Some(answer) = self.advance(request, context)? {
            self.requests.pop_front();
            context.outgoing.push((request.from, answer));
        }
        Ok(())
    }

    fn advance<Fs: Files>(
        &mut self,
        Request { slot, piece, .. }: Request,
        context: &mut TurnContext<'_, Fs>,
    ) -> Result<Option<Transfer>, Fatal> {
        let Some(image) = self.image.as_mut().filter(|image| image.writer.slot() >= slot) else {
            self.image = Some(Image::begin(context));
            return Ok(None);
        };
        let Some(bytes) = image.bytes else {
            image.writer.file_mut().forget_before(u64::MAX);
            image.encode_block(context)?;
            return Ok(None);
        };
        let Some(piece @ Piece { offset, length }) =
            piece.filter(|piece| slot == image.writer.slot() && piece.end() <= bytes)
        else {
            return Ok(Some(Transfer::Offer { slot: image.writer.slot(), bytes, content: image.writer.content() }));
        };

        let window = image.writer.file_mut();
        window.forget_before(offset);
        if offset < window.begin {
            *image = Image::begin(context);
            image.bytes = (image.writer.slot() == slot).then_some(bytes);
        } else if piece.end() > window.end() {
            image.encode_block(context)?;
        } else {
            return Ok(Some(Transfer::chunk(slot, offset, window.bytes[..length as usize].to_vec().into())));
        }
        Ok(None)
    }
}

impl Image {
    fn begin<Fs: Files>(context: &mut TurnContext<'_, Fs>) -> Image {
        context.machine.snapshot_access().end();
        let header = context.begin_snapshot();
        let writer = SnapshotWriter::in_file(Window::default(), String::new(), &header, 0);
        Image { writer: writer.expect("a window takes every write"), bytes: None }
    }

    fn encode_block<Fs: Files>(&mut self, context: &mut TurnContext<'_, Fs>) -> Result<(), Fatal> {
        let writer = &mut self.writer;
        let more = context.machine.snapshot_access().next_items(writer.room(), &mut |item| writer.add(item));
        if !more.map_err(super::broken_state)? {
            writer.finish().expect("a window takes every write");
            self.bytes = Some(writer.written());
        } else if writer.room() == 0 {
            writer.write_block().expect("a window takes every write");
        }
        Ok(())
    }
}

impl Window {
    fn end(&self) -> u64 {
        self.begin + self.bytes.len() as u64
    }

    fn forget_before(&mut self, offset: u64) {
        let count = offset.min(self.end()).saturating_sub(self.begin);
        self.bytes.drain(..count as usize);
        self.begin += count;
    }
}

impl File for Window {
    fn write_at(&mut self, buffers: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        assert!(offset == self.end(), "a snapshot is written in order");
        for buffer in buffers {
            self.bytes.extend_from_slice(buffer);
        }
        Ok((self.end() - offset) as usize)
    }

    fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn truncate(&mut self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync(&mut self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.end())
    }

    fn begin_write_out(&self, _: u64, _: u64) {}

    fn forget_cached(&self, _: u64, _: u64) {}
}
