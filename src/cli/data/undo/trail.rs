//! The revisions that `del --prefix` or `sync` has made. The command reports them however it ends, also after a signal.
//!
//! It never suggests `undo --to`, which would also take back the writes of other clients.

use super::offer::{Affected, print_command, with_scope};
use super::revisions::Revisions;
use crate::Global;
use crate::data::show::show_unknown_writes;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use synod_client::blocking::{Client, Ended};
use synod_client::{End, WriteId};
use synod_command::console::{print_error, signals};

/// What a command has written below a prefix.
pub(crate) struct Trail<'a> {
    global: &'a Global,
    prefix: &'a [u8],
    /// `None`: no write has begun.
    begun: Option<Begun>,
    /// In ascending order.
    revisions: Vec<u64>,
    /// Whether further transactions may have run.
    is_incomplete: bool,
    /// Those of them that `synod settle` can decide.
    unknown: Vec<WriteId>,
}

struct Begun {
    /// A revision before all writes of the command.
    after: u64,
    is_interrupted: Arc<AtomicBool>,
}

impl<'a> Trail<'a> {
    pub(crate) fn new(global: &'a Global, prefix: &'a [u8]) -> Trail<'a> {
        Trail { global, prefix, begun: None, revisions: Vec::new(), is_incomplete: false, unknown: Vec::new() }
    }

    /// Must precede the first write, with a revision that the command has read. From then on, a signal does not end the
    /// process at once: see [`Trail::is_interrupted`].
    pub(crate) fn begin_after(&mut self, after: u64) -> io::Result<()> {
        if self.begun.is_some() {
            return Ok(());
        }

        let search = how_to_search(self.global, self.prefix, after);
        let is_interrupted = signals::interrupt_gently(
            || print_error("interrupted; waiting for the open transactions, to say what they have done"),
            move || print_error(&format!("keys may have changed after revision {after}; {search}")),
        )?;
        self.begun = Some(Begun { after, is_interrupted });
        Ok(())
    }

    /// Whether a signal has arrived. The command must then begin no further write, and wait for the open ones.
    pub(crate) fn is_interrupted(&self) -> bool {
        self.begun.as_ref().is_some_and(|begun| begun.is_interrupted.load(Ordering::SeqCst))
    }

    pub(crate) fn revisions(&self) -> &[u64] {
        &self.revisions
    }

    pub(crate) fn add_revision(&mut self, revision: u64) {
        self.revisions.insert(self.revisions.partition_point(|known| *known < revision), revision);
    }

    /// Notes a request that has ended, if it is a write whose outcome is unknown.
    pub(crate) fn add_if_unknown<T>(&mut self, ended: &Ended<T>) {
        self.is_incomplete |= matches!(ended.end, End::Unknown(_));
        self.unknown.extend(ended.write);
    }

    /// Notes that writes may have run whose revisions are not known.
    pub(crate) fn mark_incomplete(&mut self) {
        self.is_incomplete = true;
    }

    /// Prints the command that takes back all writes, or else how to find them.
    pub(crate) fn report(self, client: &mut Client, affected: Affected) {
        let Some(Begun { after, .. }) = self.begun else { return };
        if !self.is_incomplete {
            print_command(self.global, client, self.prefix, self.revisions, affected);
            return;
        }

        show_unknown_writes(&self.unknown);
        let known = if self.revisions.is_empty() {
            format!("the first revision of this command is {} or a later one", after + 1)
        } else {
            format!("this command has made revision {}, and perhaps others", Revisions::list(&self.revisions))
        };
        print_error(&format!("{known}; {}", how_to_search(self.global, self.prefix, after)));
    }
}

fn how_to_search(global: &Global, prefix: &[u8], after: u64) -> String {
    let history = with_scope(&format!("synod history --long --from {after}"), global, prefix);
    format!(
        "to take it back, pass its revisions to `synod undo`, but none of another client. This lists them: {history}"
    )
}
