//! The commands that wait for EXEC.
//!
//! Not here: running them (`transaction`).

use super::pending::Slot;
use crate::command::ConnectionCommand;
use crate::error::Error;
use crate::resp::reply::Reply;
use crate::run::{CommandRef, Queued, Route};

/// The commands since MULTI.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// Those that the cluster runs.
    pub(super) commands: Queued,
    /// All of them.
    pub(super) slots: Vec<Slot>,
    pub(super) bytes: usize,
    /// The database of the last SELECT among them.
    pub(super) db: Option<u8>,
    /// Whether one of them changes or reads the state of the connection or node.
    pub(super) has_local_commands: bool,
    /// A command was refused, so EXEC will be, too.
    pub(super) is_broken: bool,
}

impl Transaction {
    /// Keeps a command of `bytes` for EXEC. Returns the reply to it.
    pub(super) fn queue(&mut self, slot: Slot, command: Option<&CommandRef<'_>>, bytes: usize) -> Reply {
        if !self.is_broken {
            self.bytes += bytes;
            self.has_local_commands |= matches!(slot, Slot::Both(_) | Slot::Local(_));
            self.slots.push(slot);
            command.into_iter().for_each(|command| self.commands.push(command));
        }
        Reply::Status("QUEUED")
    }

    /// Queues SELECT or HELLO, which affects both the connection and the later commands of the transaction. The unit
    /// gets only its name and one argument.
    pub(super) fn queue_both(
        &mut self,
        command: ConnectionCommand,
        (name, argument): (&'static str, i64),
        bytes: usize,
    ) -> Reply {
        self.queue_words(Slot::Both(Box::new(command)), name, &[argument.to_string().as_bytes()], bytes)
    }

    /// Queues a connection command as `name` and `arguments`, to run within the transaction's unit.
    pub(super) fn queue_words(&mut self, slot: Slot, name: &str, arguments: &[&[u8]], bytes: usize) -> Reply {
        let spec = synod_redis::table::by_name(name.as_bytes()).expect("programs know this command");
        let words = [&[name.as_bytes()], arguments].concat();
        self.queue(slot, Some(&CommandRef::new(spec, Route::Plain, &words)), bytes)
    }

    /// The commands that the node answers itself.
    pub(super) fn local_commands(&self) -> impl Iterator<Item = &ConnectionCommand> {
        let slots = if self.has_local_commands { &self.slots[..] } else { &[] };
        slots.iter().filter_map(|slot| if let Slot::Local(command) = slot { Some(&**command) } else { None })
    }

    /// Number of commands.
    pub(super) fn len(&self) -> i64 {
        i64::try_from(self.slots.len()).unwrap_or(i64::MAX)
    }

    /// Memory of the commands.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn refuse(&mut self, error: Error) -> Reply {
        self.break_off();
        error.into()
    }

    pub(super) fn break_off(&mut self) {
        *self = Transaction { is_broken: true, ..Transaction::default() };
    }
}
