//! The message that a command has been waiting for its lock for a long time. Shorter waits are silent, because cron mails
//! all output.

use super::owner;
use crate::Global;
use std::sync::mpsc::{self, RecvTimeoutError, Sender, TryRecvError};
use std::time::Duration;
use std::{io, thread};
use synod_command::console::print_error;
use synod_proto::units::format_duration;

/// How long a command waits in silence.
pub(super) const DELAY: Duration = Duration::from_secs(60);

/// A thread that says once who has the lock, unless this is dropped within [`DELAY`].
///
/// Nothing waits for that thread, because a slow read or a blocked standard error must not delay the lock's renewals.
pub(super) struct Reminder {
    /// Nothing is sent. The thread notices when the channel is closed.
    _waiting: Sender<()>,
}

impl Reminder {
    pub(super) fn start(global: &Global, lock: &[u8], holders: u32) -> io::Result<Reminder> {
        let mut client = global.client()?; // it connects only at its first call
        let lock = lock.to_vec();
        let (waiting, ended) = mpsc::channel();

        let remind = move || {
            if ended.recv_timeout(DELAY) != Err(RecvTimeoutError::Timeout) {
                return;
            }

            let owner = owner::of(&mut client, &lock, holders).words;
            if ended.try_recv() == Err(TryRecvError::Empty) {
                print_error(&format!("still waiting after {}: {owner}", format_duration(DELAY)));
            }
        };
        thread::Builder::new().name("reminder".into()).spawn(remind)?;
        Ok(Reminder { _waiting: waiting })
    }
}
