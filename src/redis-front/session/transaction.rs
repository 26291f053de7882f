//! The commands between MULTI and EXEC.
//!
//! Not here: WATCH (`watches`), and running the commands (`processor`).

use super::context::ProcessorContext;
use super::scripts;
use super::tracking::Tracking;
use crate::command::{ConnectionCommand, TrackingCommand};
use crate::error::Error;
use crate::resp::Reply;
use crate::run::{Batch, CommandRef, Queued, Route};

/// Where the reply to one command of a transaction comes from.
#[derive(Debug)]
pub(super) enum Slot {
    Data,
    /// SELECT or HELLO, which runs both in the unit and in the session.
    Both(Box<ConnectionCommand>),
    /// The node answers it after the unit has run.
    Local(Box<ConnectionCommand>),
}

impl Slot {
    /// Whether its command changes or reads the state of the connection or node.
    pub(super) fn is_local(&self) -> bool {
        matches!(self, Slot::Both(_) | Slot::Local(_))
    }

    /// The database, if its command is a SELECT that runs in the unit.
    pub(super) fn selected_db(&self) -> Option<u8> {
        let Slot::Both(command) = self else { return None };
        if let ConnectionCommand::Select(db) = **command { Some(db) } else { None }
    }

    /// Whether its command must run between the units before the transaction and those after it.
    pub(super) fn ends_batch(&self) -> bool {
        self.is_local() && self.selected_db().is_none()
    }
}

/// The transaction of a connection. It is empty unless it is open.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    is_open: bool,
    /// The commands that the cluster runs.
    commands: Queued,
    /// All commands.
    slots: Vec<Slot>,
    bytes: usize,
    /// The database of the last SELECT among them.
    db: Option<u8>,
    /// Whether one of the slots [ends a batch](Slot::ends_batch).
    has_local_commands: bool,
    /// A command was refused, so EXEC will be, too.
    is_broken: bool,
}

impl Transaction {
    /// MULTI.
    pub(super) fn open(&mut self) {
        self.is_open = true;
    }

    /// EXEC or DISCARD. Returns the commands for the cluster and the sources of all replies, unless a command was refused.
    pub(super) fn close(&mut self) -> Option<(Queued, Vec<Slot>)> {
        let Transaction { commands, slots, is_broken, .. } = std::mem::take(self);
        (!is_broken).then_some((commands, slots))
    }

    /// A request was refused. If it belongs to a transaction, that will not run.
    pub(super) fn break_off(&mut self) {
        *self = Transaction { is_open: self.is_open, is_broken: self.is_open, ..Transaction::default() };
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    /// The number of commands, or -1 if it is not open.
    pub(super) fn len(&self) -> i64 {
        if self.is_open { self.slots.len() as i64 } else { -1 }
    }

    /// Memory of the commands.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The database of the next command, if a queued SELECT has changed it.
    pub(super) fn db(&self) -> Option<u8> {
        self.db
    }

    /// Whether it can run in one request with the commands before it.
    pub(super) fn joins(&self, batch: &Batch) -> bool {
        !self.is_open || !self.has_local_commands && batch.has_room(self.bytes)
    }

    /// The commands that the node answers itself.
    pub(super) fn local_commands(&self) -> impl Iterator<Item = &ConnectionCommand> {
        let slots = if self.has_local_commands { &self.slots[..] } else { &[] };
        slots.iter().filter_map(|slot| if let Slot::Local(command) = slot { Some(&**command) } else { None })
    }

    /// Keeps a data command of `bytes` for EXEC. Returns the reply to it.
    pub(super) fn queue_data(&mut self, command: &CommandRef<'_>, bytes: usize) -> Reply {
        self.queue(Slot::Data, Some(command), bytes)
    }

    /// Queues a command that concerns the connection or the node, and returns the reply that the client gets now.
    pub(super) fn queue_local(
        &mut self,
        command: ConnectionCommand,
        bytes: usize,
        tracking: &mut Tracking,
        context: &mut ProcessorContext<'_>,
    ) -> Reply {
        let local = match command {
            ConnectionCommand::Subscribe { .. }
            | ConnectionCommand::Unsubscribe { .. }
            | ConnectionCommand::ShardUnsubscribe { .. }
            | ConnectionCommand::Tracking(TrackingCommand::On(_)) => {
                self.break_off();
                return Error::new("ERR Command not allowed inside a transaction").into();
            }
            // SELECT and HELLO affect both the connection and the later commands of the transaction.
            ConnectionCommand::Select(db) => {
                self.db = Some(db);
                return self.queue_words(Slot::Both(Box::new(command)), &["select", &db.to_string()], bytes);
            }
            ConnectionCommand::Hello { protocol: Some(protocol), ref login, .. } if context.accepts(login.as_ref()) => {
                let words = ["hello", &protocol.number().to_string()];
                return self.queue_words(Slot::Both(Box::new(command)), &words, bytes);
            }
            // TIME runs within the unit, so that it agrees with the time that the transaction's scripts see.
            ConnectionCommand::Time => {
                return self.queue_words(Slot::Data, &["time"], bytes);
            }
            ConnectionCommand::ShardSubscribe { .. } => {
                // As in Redis, this is queued, and fails only in the reply to EXEC.
                ConnectionCommand::Invalid(Error::new("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"))
            }
            ConnectionCommand::Tracking(TrackingCommand::Caching(is_yes)) => match tracking.queue_caching(is_yes) {
                Ok(()) => ConnectionCommand::Accepted,
                Err(error) => ConnectionCommand::Invalid(error),
            },
            // The script is loaded now, and not only at EXEC, because later commands of the transaction may call it.
            ConnectionCommand::ScriptLoad { ref text } => {
                let _ = scripts::load(text, context); // EXEC reports the error
                command
            }
            command => command,
        };

        self.queue(Slot::Local(Box::new(local)), None, bytes)
    }

    /// Queues a connection command that runs within the transaction's unit, as these words.
    fn queue_words(&mut self, slot: Slot, words: &[&str], bytes: usize) -> Reply {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let spec = synod_redis::table::by_name(words[0]).expect("programs know this command");
        self.queue(slot, Some(&CommandRef::new(spec, Route::Plain, &words)), bytes)
    }

    fn queue(&mut self, slot: Slot, command: Option<&CommandRef<'_>>, bytes: usize) -> Reply {
        if !self.is_broken {
            self.bytes += bytes;
            self.has_local_commands |= slot.ends_batch();
            self.slots.push(slot);
            if let Some(command) = command {
                self.commands.push(command);
            }
        }
        Reply::Status("QUEUED")
    }
}
