//! A request that was read, either borrowed from the input or owned.

use crate::command::table::{self, Spec};
use crate::command::{Command, ConnectionCommand, TransactionCommand};
use crate::error::{self, Error};
use crate::resp::ProtocolError;
use crate::run::{CommandRef, RedisCommand, Route};
use bytes::Bytes;
use synod_proto::kv::command::SMALL_VALUE_BYTES_MAX;

/// A request that was read.
#[derive(Debug)]
pub(super) enum Item<'a> {
    Command(&'static Spec, Command),
    Data(&'a CommandRef<'a>),
    /// It is answered with this error.
    Refused(Error),
    /// The connection ends.
    Broken(ProtocolError),
}

/// An [`Item`] that does not depend on the input.
#[derive(Debug)]
pub(super) enum OwnedItem {
    Data(RedisCommand),
    Other(Item<'static>),
}

impl Item<'_> {
    /// The hashes that EVALSHA or SCRIPT EXISTS names.
    pub(super) fn script_hashes(&self) -> impl Iterator<Item = &[u8]> {
        let (called, asked): (_, &[Bytes]) = match self {
            Item::Data(command) if command.spec.name.starts_with("evalsha") => (Some(command.words[1]), &[]),
            Item::Command(_, Command::Connection(ConnectionCommand::ScriptExists { names })) => (None, names),
            _ => (None, &[]),
        };
        called.into_iter().chain(asked.iter().map(|name| &name[..]))
    }

    /// Whether it is a data command that needs no script.
    #[inline]
    pub(super) fn is_plain_data(&self) -> bool {
        matches!(self, Item::Data(command) if command.route != Route::Script)
    }

    /// Whether it waits for EXEC if a transaction is open.
    #[inline]
    pub(super) fn is_queued(&self) -> bool {
        match self {
            Item::Data(_) | Item::Command(_, Command::Transaction(TransactionCommand::Unwatch)) => true,
            Item::Command(_, Command::Connection(command)) => !matches!(
                command,
                ConnectionCommand::Quit | ConnectionCommand::Reset | ConnectionCommand::ClientReply(_)
            ),
            Item::Command(_, Command::Transaction(_)) | Item::Refused(_) | Item::Broken(_) => false,
        }
    }

    /// Whether its effect depends on the [scope](super::failure::Scope) of the connection. The commands that only set the
    /// scope up, such as SELECT, can be repeated in any scope.
    pub(super) fn needs_scope(&self) -> bool {
        use TransactionCommand::{Multi, Watch};
        matches!(self, Item::Data(_) | Item::Command(_, Command::Transaction(Multi | Watch { .. })))
    }

    /// Whether it is UNSUBSCRIBE or one of its family.
    pub(super) fn unsubscribes(&self) -> bool {
        use ConnectionCommand::{ShardUnsubscribe, Unsubscribe};
        matches!(self, Item::Command(_, Command::Connection(Unsubscribe { .. } | ShardUnsubscribe { .. })))
    }

    /// Whether it is SUBSCRIBE or one of its family.
    #[inline]
    pub(super) fn subscribes(&self) -> bool {
        use ConnectionCommand::{ShardSubscribe, Subscribe};
        matches!(self, Item::Command(_, Command::Connection(Subscribe { .. } | ShardSubscribe { .. })))
    }

    pub(super) fn changes_subscriptions(&self) -> bool {
        self.subscribes() || self.unsubscribes()
    }

    #[inline]
    pub(super) fn name(&self) -> &'static str {
        match self {
            Item::Command(spec, _) if !spec.name.is_empty() => spec.name,
            Item::Data(command) => command.spec.name,
            _ => "NULL",
        }
    }

    pub(super) fn keep(self) -> OwnedItem {
        OwnedItem::Other(match self {
            Item::Data(command) => return OwnedItem::Data(command.keep()),
            Item::Command(spec, command) => Item::Command(spec, command),
            Item::Refused(error) => Item::Refused(error),
            Item::Broken(error) => Item::Broken(error),
        })
    }
}

impl OwnedItem {
    pub(super) fn of(words: Vec<Bytes>) -> OwnedItem {
        let has_large_word = words.iter().any(|word| word.len() > SMALL_VALUE_BYTES_MAX);
        OwnedItem::Other(match table::parse(words) {
            Ok(table::ParsedCommand::Data(command)) => return OwnedItem::Data(command),
            // Refuse large words, because the connection or the node may keep them, as it does a client's name, without
            // counting their memory.
            Ok(table::ParsedCommand::Own(..)) if has_large_word => Item::Refused(error::OWN_WORD_TOO_LONG),
            Ok(table::ParsedCommand::Own(spec, command)) => Item::Command(spec, command),
            Err(error) => Item::Refused(error),
        })
    }

    pub(super) fn name(&self) -> &'static str {
        match self {
            OwnedItem::Data(command) => command.spec.name,
            OwnedItem::Other(item) => item.name(),
        }
    }

    pub(super) fn lend<T>(self, borrower: impl FnOnce(Item<'_>) -> T) -> T {
        match self {
            OwnedItem::Data(command) => command.lend(|command| borrower(Item::Data(&command))),
            OwnedItem::Other(item) => borrower(item),
        }
    }
}
