//! Signals that end a command.
//!
//! A shell ends its loop on Ctrl-C only if the command died by the signal. A command that handles the signal to clean
//! up therefore ends with [`die`].
//!
//! Not here: the signals of a node (`node::signals`).

use crate::platform::is_signal_ignored;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::{flag, low_level};
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::thread;

/// The last signal received, of those that are handled; 0: none.
static CAUGHT: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// Lets [`die`] end the process by `signal`, which the caller handles.
///
/// # Errors
/// The system refuses the handler.
pub fn remember(signal: i32) -> io::Result<()> {
    let number = usize::try_from(signal).unwrap_or_default();
    flag::register_usize(signal, CAUGHT.clone(), number).map(|_| ())
}

/// Returns a flag that the first SIGINT or SIGTERM sets. The second one ends the process immediately.
///
/// # Errors
/// The system refuses the handler.
pub fn interrupt_flag() -> io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        remember(signal)?;
        // The order matters: on the first signal, the default action must still see the flag unset.
        flag::register_conditional_default(signal, interrupted.clone())?;
        flag::register(signal, interrupted.clone())?;
    }
    Ok(interrupted)
}

/// Returns a flag that each SIGINT sets. The process goes on.
///
/// # Errors
/// The system refuses the handler.
pub fn interrupts() -> io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    flag::register(SIGINT, interrupted.clone())?;
    Ok(interrupted)
}

/// Lets SIGINT and SIGTERM run `clean_up` on a thread of its own before they end the process.
///
/// # Errors
/// The system refuses the handler or the thread.
pub fn clean_up_with(clean_up: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let (mut reader, writer) = UnixStream::pair()?;
    for signal in [SIGINT, SIGTERM] {
        remember(signal)?;
        low_level::pipe::register(signal, writer.try_clone()?)?;
    }
    let wait = move || {
        if reader.read_exact(&mut [0]).is_ok() {
            clean_up();
            die();
        }
    };
    thread::Builder::new().name("signals".into()).spawn(wait)?;
    Ok(())
}

/// Calls `on_signal` for each of these signals, on a thread of its own. They no longer end the process. Signals that the
/// process ignores since its start stay ignored.
///
/// # Errors
/// The system refuses a handler or the thread.
pub fn on_each(signals: &[i32], on_signal: impl FnMut(i32) + Send + 'static) -> io::Result<()> {
    let mut received = Signals::new(signals.iter().filter(|signal| !is_signal_ignored(**signal)))?;
    let wait = move || received.forever().for_each(on_signal);
    thread::Builder::new().name("signals".into()).spawn(wait)?;
    Ok(())
}

/// Ends the process by the signal that was received. Returns if there was none.
pub fn die() {
    let signal = i32::try_from(CAUGHT.load(Ordering::SeqCst)).unwrap_or_default();
    if signal != 0 {
        // This fails only for an unknown signal number.
        let _ = low_level::emulate_default_handler(signal);
    }
}
