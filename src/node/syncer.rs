//! The thread that waits in `fdatasync` while the event loop goes on.
//!
//! It has no state and decides nothing. It is handed the open segment, and hands it back with the result, so nothing can
//! be written to the file meanwhile.
//!
//! Not here: which syncs run in the background, and what their end releases (`synod_engine::turn`).

use mio::Waker;
use std::fs::File;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, sync_channel};
use std::time::{Duration, Instant};
use synod_engine::env::Synced;

/// The two queues between the event loop and the thread. Each holds at most one sync.
#[derive(Debug)]
pub(crate) struct Syncer {
    files: SyncSender<(File, Duration)>,
    synced: Receiver<Synced<File>>,
}

/// Syncs `file` on the calling thread. `delay`: an injected fault.
#[expect(clippy::disallowed_methods, reason = "the event loop may see the end of a sync much later")]
pub(crate) fn sync(file: File, delay: Duration) -> Synced<File> {
    let began = Instant::now();
    if !delay.is_zero() {
        std::thread::sleep(delay);
    }
    file.sync_data()?;
    Ok((file, began.elapsed()))
}

impl Syncer {
    /// Starts the thread. `waker` wakes the event loop after each sync.
    pub(crate) fn start(waker: Arc<Waker>) -> io::Result<Syncer> {
        let (files, to_sync) = sync_channel(1);
        let (results, synced) = sync_channel(1);
        std::thread::Builder::new().name("syncer".into()).spawn(move || {
            for (file, delay) in to_sync {
                // An error means that the event loop has ended.
                if results.send(sync(file, delay)).is_err() || waker.wake().is_err() {
                    return;
                }
            }
        })?;
        Ok(Syncer { files, synced })
    }

    /// Begins a sync. If the thread is gone, [`Syncer::take`] reports that.
    pub(crate) fn begin(&self, file: File, delay: Duration) {
        self.files.send((file, delay)).unwrap_or_default();
    }

    /// The result of the sync; `None` while it runs. `wait`: waits for it.
    pub(crate) fn take(&self, wait: bool) -> Option<Synced<File>> {
        let taken = if wait {
            self.synced.recv().map_err(TryRecvError::from)
        } else {
            self.synced.try_recv()
        };
        match taken {
            Ok(synced) => Some(synced),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => Some(Err(io::Error::other("the sync thread has ended"))),
        }
    }
}
