//! Why a request may not run: its user lacks a right, or the connection is in no state for it.
//!
//! The keys that a command names are checked here, so that a transaction fails before it runs. Programs carry the user's
//! grants, and check every access again.

use super::context::ProcessorContext;
use super::item::Item;
use super::processor::{CommandProcessor, OUTPUT_BYTES_MAX};
use crate::channels::Channel;
use crate::command::table::Needs;
use crate::command::{Command, ConnectionCommand, TransactionCommand};
use crate::error::{self, Error};
use crate::keyspace;
use crate::questions::Question;
use crate::run::{CommandRef, Route};
use std::borrow::Cow;
use synod_gateway::access::{Denied, Grant, Right};
use synod_redis::database;
use synod_redis::rights::User;

/// The user that Redis has without any configuration.
pub(super) const DEFAULT_USER: &str = "default";

impl CommandProcessor {
    #[inline]
    pub(super) fn refusal(&self, item: &Item<'_>, context: &mut ProcessorContext<'_>) -> Option<Error> {
        let needs = match item {
            Item::Refused(error) => return Some(error.clone()),
            Item::Broken(_) => return None,
            Item::Command(spec, _) => spec.needs,
            Item::Data(_) => Needs::Read,
        };
        if let Some(error) = self.subscriber_refusal(item.name()) {
            return Some(error);
        }
        if needs != Needs::Nothing
            && context.node.users().is_some()
            && let Err(why) = self.judge(item, context)
        {
            return Some(context.deny(item.name(), &why));
        }
        match needs {
            // These have short replies, or must always run, such as EXEC and QUIT.
            Needs::Nothing => None,
            _ if context.unread_bytes() > OUTPUT_BYTES_MAX => Some(error::UNREAD),
            // These need no cluster, so the failure of an earlier command does not concern them.
            Needs::User => None,
            Needs::Read | Needs::Channels => self.pipeline.refusal(),
        }
    }

    fn judge(&self, item: &Item<'_>, context: &ProcessorContext<'_>) -> Result<(), String> {
        let judge = |needed: Right<'_>| context.judge(needed);
        judge(Right::User)?;
        let db = self.transaction.as_ref().and_then(|transaction| transaction.db).unwrap_or(self.db);
        match item {
            Item::Data(command) => judge_data(command, db, context),
            Item::Command(_, Command::Transaction(TransactionCommand::Watch { keys })) => {
                keys.iter().try_for_each(|key| judge(Right::Read(&database::stored_key(db, key))))
            }
            Item::Command(_, Command::Connection(ConnectionCommand::Subscribe { channels })) => {
                channels.iter().try_for_each(|channel| channel.judge(context.node.has_programs(), judge))
            }
            Item::Command(_, Command::Connection(ConnectionCommand::ShardSubscribe { names })) => {
                names.iter().try_for_each(|name| Channel { is_pattern: false, name: name.clone() }.judge(true, judge))
            }
            Item::Command(
                _,
                Command::Connection(ConnectionCommand::Pubsub(
                    Question::Subscribers(channels) | Question::ShardSubscribers(channels),
                )),
            ) => channels.iter().try_for_each(|channel| judge(Right::Read(channel))),
            // It shows the commands of all users.
            Item::Command(_, Command::Connection(ConnectionCommand::SlowLog(_))) => judge(Right::Admin),
            // The setting concerns all users. Libraries set it when they start, so asking for what is on already succeeds.
            Item::Command(_, Command::Connection(ConnectionCommand::SetNotifications(flags)))
                if !super::answers::notifications(context).covers(*flags) =>
            {
                judge(Right::Admin)
            }
            _ => Ok(()),
        }
    }
}

fn judge_data(command: &CommandRef<'_>, db: u8, context: &ProcessorContext<'_>) -> Result<(), String> {
    if command.route == Route::Paged {
        return keyspace::judge(&command.keep(), db, |needed| context.judge(needed));
    }
    for named in command.spec.keys(command.words) {
        let key = if db == 0 { Cow::Borrowed(*named.key) } else { [database::prefix(db), named.key].concat().into() };
        context.judge(if named.is_written { Right::Write(&key) } else { Right::Read(&key) })?;
    }
    // Even a command without keys takes space in the log.
    if command.spec.is_write() { context.judge(Right::WriteSome) } else { Ok(()) }
}

impl ProcessorContext<'_> {
    /// Checks a right. Without users, everybody has all.
    pub(super) fn judge(&self, needed: Right<'_>) -> Result<(), String> {
        let judged = self.node.users().map(|users| users.judge(self.identity, needed));
        judged.unwrap_or(Ok(())).map_err(|Denied(why)| why)
    }

    pub(super) fn is_admin(&self) -> bool {
        self.judge(Right::Admin).is_ok()
    }

    /// The name of the connection's user.
    pub(super) fn user(&self) -> &str {
        let user = self.node.users().and_then(|users| users.user(self.identity));
        user.map_or(DEFAULT_USER, |user| &user.name)
    }

    /// The rights that a program carries. `None`: all.
    pub(super) fn grants(&self) -> Option<User> {
        let found = self.node.users()?.user(self.identity);
        let mut user = User { name: self.user().into(), ..User::default() };
        for grant in found.iter().flat_map(|user| &user.grants) {
            match grant {
                Grant::Admin => return None,
                Grant::Read(keys) => user.readable.push(keys.start.clone()),
                Grant::Write(keys) => user.writable.push(keys.start.clone()),
            }
        }
        Some(user)
    }

    /// Notes for the log that a command was denied, and returns the error for the client.
    pub(crate) fn deny(&mut self, command: &str, why: &str) -> Error {
        self.note_denial(command, why);
        match self.needs_login() {
            true => Error::new("NOAUTH Authentication required."),
            false => Error::new(format!("NOPERM {why}")),
        }
    }

    pub(super) fn note_denial(&mut self, command: &str, why: &str) {
        let line = || format!("Redis {}: {why}", command.to_uppercase().replace('|', " "));
        self.shared.denial.get_or_insert_with(line);
    }

    /// Whether the client has yet to show that it is one of the node's users.
    pub(crate) fn needs_login(&self) -> bool {
        let users = self.node.users();
        users.is_some_and(|users| users.user(self.identity).is_none())
    }
}
