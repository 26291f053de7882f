//! Signals for the processes that tests start.

use signal_hook::consts::{SIGHUP, SIGINT, SIGQUIT};
use std::sync::Arc;
use synod_platform::is_signal_ignored;

/// Lets children start with the default action for all signals that tests send.
///
/// Under `nohup` or `&`, this process ignores some, and children would inherit that. They do not inherit a handler, and
/// this one does nothing.
pub fn restore_defaults_for_children() {
    for signal in [SIGHUP, SIGINT, SIGQUIT] {
        if is_signal_ignored(signal) {
            signal_hook::flag::register(signal, Arc::default()).expect("the system takes a handler");
        }
    }
}
