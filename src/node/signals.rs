//! Requests from outside: SIGTERM, SIGINT and the end of the launcher's pipe end the process; SIGHUP makes it read its
//! files again. Without such files and without `--ignore-sighup`, it ends the process too. Each is a source of the event
//! loop's poll, so no thread is needed.

use mio::net::UnixStream;
use mio::unix::SourceFd;
use mio::{Interest, Registry, Token};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::flag;
use signal_hook::low_level::pipe;
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use synod_platform as platform;

/// Exit code of a process that a signal ends before it serves.
const EXIT_DURING_START: i32 = 0;
/// Exit code of a process that the second signal ends.
pub(crate) const EXIT_SECOND_SIGNAL: i32 = 130;

/// The read end of the socket pair to which the signal handlers write.
#[derive(Debug)]
pub struct Signals {
    stream: UnixStream,
    is_starting: Arc<AtomicBool>,
    is_ending: Arc<AtomicBool>,
    must_reload: Arc<AtomicBool>,
}

/// What signals ask for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Asked {
    /// To end the process.
    pub end: bool,
    /// To read its files again.
    pub reload: bool,
}

impl Signals {
    /// Installs the signal handlers. A process calls this first, because process 1 of a container ignores signals
    /// without a handler.
    ///
    /// Until [`Signals::register`], a signal ends the process at once. A start may take minutes, and an interrupted
    /// start is no worse than a crash. After that, the first signal is counted. The second one ends the process with
    /// `EXIT_SECOND_SIGNAL`. The handler does that itself, so it works even while a disk blocks the loop.
    ///
    /// With `reloads`, SIGHUP never ends the process.
    pub fn install(reloads: bool) -> io::Result<Signals> {
        let (near, far) = std::os::unix::net::UnixStream::pair()?;
        near.set_nonblocking(true)?;
        let is_starting = Arc::new(AtomicBool::new(true));
        let is_ending = Arc::new(AtomicBool::new(false));
        let must_reload = Arc::new(AtomicBool::new(false));

        if reloads {
            flag::register(SIGHUP, Arc::clone(&must_reload))?;
            pipe::register(SIGHUP, far.try_clone()?)?;
        }

        // `nohup` starts a process with SIGHUP ignored, and it must not end the process then.
        let hangup = (!reloads && !platform::is_signal_ignored(SIGHUP)).then_some(SIGHUP);
        for signal in [SIGTERM, SIGINT].into_iter().chain(hangup) {
            flag::register_conditional_shutdown(signal, EXIT_DURING_START, Arc::clone(&is_starting))?;
            // The order matters: the first signal must find the flag unset, and sets it for the second.
            flag::register_conditional_shutdown(signal, EXIT_SECOND_SIGNAL, Arc::clone(&is_ending))?;
            flag::register(signal, Arc::clone(&is_ending))?;
            pipe::register(signal, far.try_clone()?)?;
        }

        let stream = UnixStream::from_std(near);
        Ok(Signals { stream, is_starting, is_ending, must_reload })
    }

    /// Delivers signals to the event loop under `token` from now on. They no longer end the process at once.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        registry.register(&mut self.stream, token, Interest::READABLE)?;
        self.is_starting.store(false, Ordering::SeqCst);
        Ok(())
    }

    /// What the signals since the last call ask for.
    pub fn take(&mut self) -> Asked {
        // Each signal sets its flag, then writes one byte. The handlers never close their end, so the loop ends with
        // `WouldBlock`.
        while let Ok(1..) = self.stream.read(&mut [0; 64]) {}
        Asked { end: self.is_ending.load(Ordering::SeqCst), reload: self.must_reload.swap(false, Ordering::SeqCst) }
    }
}

/// Registers standard input under `token`. Its other end closes when the launcher dies.
///
/// A stopped process would not notice that, and would stay forever. So Linux sends it SIGCONT when the thread that
/// started it ends. SIGCONT has no effect on a running process.
///
/// # Errors
/// Standard input cannot be polled, for example because it is a file or `/dev/null`.
pub(crate) fn watch_parent(registry: &Registry, token: Token) -> io::Result<()> {
    platform::signal_when_parent_dies(rustix::process::Signal::CONT)?;
    let stdin = io::stdin().as_raw_fd();
    registry.register(&mut SourceFd(&stdin), token, Interest::READABLE)
}

#[cfg(test)]
mod tests {
    use super::*;
    use mio::{Events, Poll};
    use std::time::Duration;

    #[test]
    fn a_signal_wakes_the_poll_and_is_taken() {
        let mut poll = Poll::new().unwrap();
        let mut signals = Signals::install(true).unwrap();
        signals.register(poll.registry(), Token(3)).unwrap();
        let asked = |end, reload| Asked { end, reload };
        assert_eq!(signals.take(), asked(false, false));
        let mut events = Events::with_capacity(4);
        for (signal, expected) in [(SIGHUP, asked(false, true)), (SIGTERM, asked(true, false))] {
            signal_hook::low_level::raise(signal).unwrap();
            poll.poll(&mut events, Some(Duration::from_secs(5))).unwrap();
            assert!(events.iter().any(|event| event.token() == Token(3)));
            assert_eq!(signals.take(), expected);
        }
    }
}
