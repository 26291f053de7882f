//! Signals that end a command.
//!
//! A shell ends its loop on Ctrl-C only if the command died by the signal. A command that handles the signal to clean
//! up therefore ends with [`die`].
//!
//! Process 1 of a container cannot die by a signal: the kernel discards each one that has no handler. It exits with the
//! code that a shell would report instead, 128 plus the signal.
//!
//! Not here: the signals of a node (`synod_node::signals`).

use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use signal_hook::iterator::Signals;
use signal_hook::iterator::backend::SignalDelivery;
use signal_hook::iterator::exfiltrator::WithRawSiginfo;
use signal_hook::{SigId, flag, low_level};
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::thread;
use std::time::Duration;
use synod_platform::{boottime, is_signal_from_kernel, is_signal_ignored};

/// Signals within this time count as one: `timeout` sends its signal twice, and so does a person in a hurry.
const ECHO: Duration = Duration::from_secs(1);

/// The last signal received, of those that are handled; 0: none.
static CAUGHT: LazyLock<Arc<AtomicUsize>> = LazyLock::new(Arc::default);

/// The handlers that stand in for the default action in process 1, until the command handles their signal itself.
static STAND_INS: Mutex<BTreeMap<i32, SigId>> = Mutex::new(BTreeMap::new());

/// Lets the usual signals end this process even if it is process 1. A program calls this first.
pub fn end_by_default() -> io::Result<()> {
    if !is_process_1() {
        return Ok(());
    }

    let mut stand_ins = STAND_INS.lock().unwrap_or_else(PoisonError::into_inner);
    for signal in [SIGHUP, SIGINT, SIGQUIT, SIGTERM] {
        if !is_signal_ignored(signal) {
            stand_ins.insert(signal, end_if(signal, Arc::new(AtomicBool::new(true)))?);
        }
    }
    Ok(())
}

/// Takes a signal back from [`end_by_default`], because the command handles it from now on.
fn take_over(signal: i32) {
    if let Some(stand_in) = STAND_INS.lock().unwrap_or_else(PoisonError::into_inner).remove(&signal) {
        low_level::unregister(stand_in);
    }
}

fn is_process_1() -> bool {
    std::process::id() == 1
}

/// Lets `signal` end the process whenever `condition` is set.
fn end_if(signal: i32, condition: Arc<AtomicBool>) -> io::Result<SigId> {
    if is_process_1() {
        flag::register_conditional_shutdown(signal, 128 + signal, condition)
    } else {
        flag::register_conditional_default(signal, condition)
    }
}

/// Lets [`die`] end the process by `signal`, which the caller handles.
pub fn remember(signal: i32) -> io::Result<()> {
    let number = usize::try_from(signal).unwrap_or_default();
    flag::register_usize(signal, CAUGHT.clone(), number)?;
    take_over(signal);
    Ok(())
}

/// Returns a flag that the first SIGINT or SIGTERM sets. The second one ends the process immediately.
pub fn interrupt_flag() -> io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM] {
        remember(signal)?;
        // The order matters: on the first signal, the default action must still see the flag unset.
        end_if(signal, interrupted.clone())?;
        flag::register(signal, interrupted.clone())?;
    }
    Ok(interrupted)
}

/// Returns a flag that the first SIGINT, SIGTERM or SIGHUP sets, after it has run `on_first`. A later one runs `on_last`, and
/// ends the process. Signals that the process ignores since its start stay ignored.
pub fn interrupt_gently(
    on_first: impl Fn() + Send + 'static,
    on_last: impl Fn() + Send + 'static,
) -> io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    let flag = interrupted.clone();
    let mut first_at = None;

    on_each(&[SIGINT, SIGTERM, SIGHUP], move |signal| match first_at {
        None => {
            first_at = Some(boottime());
            CAUGHT.store(usize::try_from(signal).unwrap_or_default(), Ordering::SeqCst);
            on_first();
            flag.store(true, Ordering::SeqCst);
        }
        Some(first_at) if boottime() - first_at < ECHO => {}
        Some(_) => {
            on_last();
            die_by(signal);
        }
    })?;
    Ok(interrupted)
}

/// Returns a flag that each SIGINT sets. The process goes on.
pub fn interrupts() -> io::Result<Arc<AtomicBool>> {
    let interrupted = Arc::new(AtomicBool::new(false));
    flag::register(SIGINT, interrupted.clone())?;
    take_over(SIGINT);
    Ok(interrupted)
}

/// Lets SIGINT, SIGTERM and SIGHUP run `clean_up` on a thread of its own before they end the process. Under `nohup`, SIGHUP
/// stays ignored.
pub fn clean_up_with(clean_up: impl FnOnce() + Send + 'static) -> io::Result<()> {
    let (mut reader, writer) = UnixStream::pair()?;
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        if signal == SIGHUP && is_signal_ignored(signal) {
            continue;
        }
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
pub fn on_each(signals: &[i32], mut on_signal: impl FnMut(i32) + Send + 'static) -> io::Result<()> {
    let mut received = Signals::new(signals.iter().filter(|signal| !is_signal_ignored(**signal)))?;
    for signal in signals {
        take_over(*signal);
    }

    let wait = move || {
        for signal in received.forever() {
            on_signal(signal);
        }
    };
    thread::Builder::new().name("signals".into()).spawn(wait)?;
    Ok(())
}

/// Signals that a process catches while it has a child to look after, and that end it as usual at other times. Its
/// descriptor is readable when [`Catcher::take`] has something new.
#[derive(Debug)]
pub struct Catcher {
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    is_fatal: Arc<AtomicBool>,
    has_caught: Arc<AtomicBool>,
}

/// A signal that a [`Catcher`] has caught.
#[derive(Clone, Copy, Debug)]
pub struct Caught {
    /// The signal's number.
    pub signal: i32,
    /// Whether the kernel sent it, as for Ctrl-C, and not another process. `None`: the system does not say.
    pub is_from_kernel: Option<bool>,
}

impl Catcher {
    /// Installs the handlers for these signals. Until [`Catcher::catch`] is called, they still end the process.
    ///
    /// A signal that the process has ignored since its start stays ignored, also in its children. SIGCHLD is the
    /// exception: it gets a handler that does nothing, because the system would otherwise discard the children's exit
    /// statuses.
    pub fn new(signals: &[i32]) -> io::Result<Catcher> {
        let signals: Vec<i32> = signals.iter().copied().filter(|signal| !is_signal_ignored(*signal)).collect();
        let is_fatal = Arc::new(AtomicBool::new(true));
        let has_caught = Arc::<AtomicBool>::default();
        let (reader, writer) = UnixStream::pair()?;

        for signal in &signals {
            end_if(*signal, is_fatal.clone())?;
            flag::register(*signal, has_caught.clone())?;
            take_over(*signal);
        }
        flag::register(SIGCHLD, Arc::default())?;

        Ok(Catcher {
            delivery: SignalDelivery::with_pipe(reader, writer, WithRawSiginfo, signals)?,
            is_fatal,
            has_caught,
        })
    }

    /// Makes the descriptor readable also when a child ends.
    pub fn wake_for_children(&self) -> io::Result<()> {
        self.delivery.handle().add_signal(SIGCHLD)
    }

    /// Begins or stops catching. While it is off, the signals end the process.
    pub fn catch(&self, is_on: bool) {
        self.is_fatal.store(!is_on, Ordering::SeqCst);
    }

    /// A flag that the first caught signal sets.
    pub fn flag(&self) -> Arc<AtomicBool> {
        self.has_caught.clone()
    }

    /// The signals that were caught since the last call.
    pub fn take(&mut self) -> Vec<Caught> {
        let pending = self.delivery.pending().filter(|info| info.si_signo != SIGCHLD);
        let caught =
            pending.map(|info| Caught { signal: info.si_signo, is_from_kernel: is_signal_from_kernel(info.si_code) });
        caught.collect()
    }
}

impl AsFd for Catcher {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.delivery.get_read().as_fd()
    }
}

/// Ends the process by the signal that was received. Returns if there was none.
pub fn die() {
    let signal = i32::try_from(CAUGHT.load(Ordering::SeqCst)).unwrap_or_default();
    if signal != 0 {
        die_by(signal);
    }
}

/// Ends the process as this signal does without a handler.
pub fn die_by(signal: i32) {
    if is_process_1() {
        low_level::exit(128 + signal);
    }

    // This fails only for an unknown signal number.
    let _ = low_level::emulate_default_handler(signal);
}
