//! A bounded queue of lines for standard error, and the thread that writes them.
//!
//! The reader of a node's log may hang, and Ctrl-S stops a terminal. A write then blocks until the reader continues. So
//! the event loop never writes: it appends to the queue. A line that does not fit is dropped and counted. The count is
//! reported once the queue has space again.
//!
//! Not here: the format of the lines, and the filter (`super::logging`).

use rustix::event::{PollFd, PollFlags, poll};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::limits::LOG_QUEUE_BYTES;

/// The queue between the threads that log and the thread that writes.
#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    /// Bytes of `lines` and of the line that is being written.
    bytes: usize,
    /// Lines that did not fit since the last report.
    dropped: u64,
}

impl LogQueue {
    /// Starts the thread that writes to `out`. The thread calls `report` with the number of dropped lines.
    pub(crate) fn start(mut out: impl Write + Send + 'static, report: fn(u64)) -> io::Result<Arc<LogQueue>> {
        let queue = Arc::new(LogQueue::default());
        let lines = Arc::clone(&queue);

        let thread = std::thread::Builder::new().name("log".into());
        thread.spawn(move || {
            loop {
                let line = lines.next();
                // After an error, the log has no reader anymore. The node continues without it.
                let _ = out.write_all(&line);
                let dropped = lines.written(line.len());
                if dropped > 0 {
                    report(dropped);
                }
            }
        })?;
        Ok(queue)
    }

    /// Appends a line, with its newline. Urgent lines may fill the queue to twice its size, so a flood of other lines
    /// cannot keep them out.
    pub(crate) fn push(&self, line: &[u8], is_urgent: bool) {
        let mut state = self.lock();
        let bytes_max = if is_urgent { 2 * LOG_QUEUE_BYTES } else { LOG_QUEUE_BYTES };
        if state.bytes + line.len() > bytes_max {
            state.dropped += 1;
            return;
        }
        state.bytes += line.len();
        state.lines.push_back(line.to_vec());
        drop(state);
        self.changed.notify_all();
    }

    /// Waits until everything is written, for `timeout` at most. Returns whether everything is written.
    pub(crate) fn flush(&self, timeout: Duration) -> bool {
        let waited = self.changed.wait_timeout_while(self.lock(), timeout, |state| state.bytes > 0);
        waited.unwrap_or_else(PoisonError::into_inner).0.bytes == 0
    }

    /// Drops the lines that the thread has not begun to write, and counts them.
    pub(crate) fn clear(&self) {
        let mut state = self.lock();
        let lines = std::mem::take(&mut state.lines);
        state.bytes -= lines.iter().map(Vec::len).sum::<usize>();
        state.dropped += lines.len() as u64;
    }

    fn next(&self) -> Vec<u8> {
        let mut state = self.lock();
        loop {
            if let Some(line) = state.lines.pop_front() {
                return line;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Notes that a line of `bytes` bytes was written. Returns the number of dropped lines to report now.
    fn written(&self, bytes: usize) -> u64 {
        let mut state = self.lock();
        state.bytes -= bytes;
        let has_room = state.bytes <= LOG_QUEUE_BYTES / 2;
        let dropped = if has_room { std::mem::take(&mut state.dropped) } else { 0 };
        drop(state);
        self.changed.notify_all();
        dropped
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No panic can leave a change of the state half done.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A file that another process can make non-blocking because both share it, such as a terminal or a pipe. A write waits
/// instead of failing with `WouldBlock`.
#[derive(Debug)]
pub(crate) struct Blocking(pub File);

impl Write for Blocking {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        loop {
            match self.0.write(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    poll(&mut [PollFd::new(&self.0, PollFlags::OUT)], None)?;
                }
                written => return written,
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::os::unix::net::UnixStream;
    use std::sync::atomic::{AtomicU64, Ordering};

    const SOON: Duration = Duration::from_secs(120);

    /// Waits until the thread has taken the first line. Its write then blocks, because nothing reads.
    fn wait_until_stuck(queue: &LogQueue) {
        while !queue.lock().lines.is_empty() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn a_reader_that_hangs_blocks_nobody_and_learns_how_many_lines_it_missed() {
        static DROPPED: AtomicU64 = AtomicU64::new(0);
        let (near, mut far) = UnixStream::pair().unwrap();
        let queue = LogQueue::start(near, |dropped| {
            DROPPED.fetch_add(dropped, Ordering::Relaxed);
        })
        .unwrap();
        // The line is larger than the system's buffer, so the first write blocks.
        let first = vec![b'f'; LOG_QUEUE_BYTES];
        queue.push(&first, false);
        wait_until_stuck(&queue);
        for _ in 0..7 {
            queue.push(b"debug\n", false);
        }
        queue.push(b"error\n", true);
        assert!(!queue.flush(Duration::from_millis(1)), "nobody has read anything");
        assert_eq!(DROPPED.load(Ordering::Relaxed), 0);

        let mut read = vec![0; first.len() + 6];
        far.read_exact(&mut read).unwrap();
        assert_eq!(&read[first.len()..], b"error\n", "urgent lines have room of their own");
        assert!(queue.flush(SOON));
        while DROPPED.load(Ordering::Relaxed) < 7 {
            std::thread::yield_now();
        }
        assert_eq!(DROPPED.load(Ordering::Relaxed), 7);
    }

    #[test]
    fn the_last_line_goes_before_a_backlog_that_takes_too_long() {
        let (near, mut far) = UnixStream::pair().unwrap();
        let queue = LogQueue::start(near, |_| ()).unwrap();
        let first = vec![b'f'; LOG_QUEUE_BYTES];
        queue.push(&first, false);
        wait_until_stuck(&queue);
        queue.push(b"waits\n", true);
        queue.clear();
        queue.push(b"last\n", true);
        let mut read = vec![0; first.len() + 5];
        far.read_exact(&mut read).unwrap();
        assert_eq!(&read[first.len()..], b"last\n");
    }

    #[test]
    fn a_pipe_that_was_made_non_blocking_gets_every_byte() {
        let (near, mut far) = UnixStream::pair().unwrap();
        near.set_nonblocking(true).unwrap();
        let out = Blocking(File::from(std::os::fd::OwnedFd::from(near)));
        let queue = LogQueue::start(out, |_| ()).unwrap();
        let line = vec![b'x'; LOG_QUEUE_BYTES];
        queue.push(&line, false);
        let mut read = vec![0; line.len()];
        far.read_exact(&mut read).unwrap();
        assert!(queue.flush(SOON) && read == line);
    }
}
