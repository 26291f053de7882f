//! MULTI, EXEC and WATCH.

use super::answers;
use super::context::ProcessorContext;
use super::data;
use super::pending::{Pending, Slot};
use super::processor::{CommandProcessor, OUTPUT_BYTES_MAX};
use super::queue::Transaction;
use super::tracking::Tracking;
use super::work::{Ask, Watching, Work};
use crate::command::{ConnectionCommand, TrackingCommand, TransactionCommand};
use crate::error::{self, Error};
use crate::resp::reply::{OK, Reply};
use crate::run::{CommandRef, Failure, Watched};
use bytes::Bytes;
use synod_proto::kv::command::KEY_BYTES_MAX;
use synod_proto::kv::query::KEYS_MAX;
use synod_proto::kv::{Answer, Query};
use synod_proto::wire::{Code, Outcome, RequestOp};
use synod_redis::database;
use synod_redis::encoded::Strings;

/// Maximum bytes of the watched keys, if there are more than [`KEYS_MAX`]. They are part of the transaction's program.
const WATCHED_BYTES_MAX: usize = 1 << 20;

impl CommandProcessor {
    /// A request was refused. If it belongs to a transaction, that will not run.
    pub(super) fn break_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.break_off();
        }
    }

    /// Whether the last request fits into the transaction's memory. If not, it is refused.
    fn reserve_in_transaction(&mut self, context: &mut ProcessorContext<'_>) -> bool {
        let bytes = self.transaction.as_ref().map_or(0, Transaction::bytes) + self.request_bytes;
        let fits = bytes <= self.available_bytes(context.shared);
        if !fits {
            self.break_transaction();
            self.reply(&context.shared.requests.refusal(bytes, context.shared.unit_bytes()).into(), context);
        }
        fits
    }

    pub(super) fn queue_data(&mut self, command: &CommandRef<'_>, context: &mut ProcessorContext<'_>) {
        if self.reserve_in_transaction(context)
            && let Some(transaction) = &mut self.transaction
        {
            let slot = data::published(command).map_or(Slot::Data, Slot::Publish);
            let reply = transaction.queue(slot, Some(command), self.request_bytes);
            self.reply(&reply, context);
        }
    }

    pub(super) fn queue_local(&mut self, command: ConnectionCommand, context: &mut ProcessorContext<'_>) {
        let (true, Some(transaction)) = (self.reserve_in_transaction(context), &mut self.transaction) else {
            return;
        };
        let reply = match command {
            ConnectionCommand::Subscribe { .. }
            | ConnectionCommand::Unsubscribe { .. }
            | ConnectionCommand::ShardUnsubscribe { .. }
            | ConnectionCommand::Tracking(TrackingCommand::On(_)) => {
                transaction.refuse(Error::new("ERR Command not allowed inside a transaction"))
            }
            ConnectionCommand::ShardSubscribe { .. } => {
                let error = Error::new("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client");
                transaction.queue(Slot::Local(Box::new(ConnectionCommand::Invalid(error))), None, self.request_bytes)
            }
            ConnectionCommand::Select(db) if context.node.has_programs() => {
                transaction.db = Some(db);
                transaction.queue_both(command, ("select", db.into()), self.request_bytes)
            }
            ConnectionCommand::Hello { protocol: Some(protocol), ref login, .. }
                if answers::is_accepted(login.as_ref(), context) =>
            {
                transaction.queue_both(command, ("hello", protocol.number()), self.request_bytes)
            }
            // TIME runs within the unit, so that it agrees with the time that the transaction's scripts see.
            ConnectionCommand::Time if context.node.has_programs() => {
                transaction.queue_words(Slot::Data, "time", &[], self.request_bytes)
            }
            // Tracking too much is safe: YES counts for the whole transaction, and NO for none of it.
            ConnectionCommand::Tracking(TrackingCommand::Caching(is_yes)) => {
                let checked = Tracking::check_caching(self.tracking.as_deref(), is_yes);
                if let Some(tracking) = &mut self.tracking {
                    tracking.is_exception |= is_yes && checked.is_ok();
                }
                let answered = checked.map_or_else(ConnectionCommand::Invalid, |()| ConnectionCommand::Accepted);
                transaction.queue(Slot::Local(Box::new(answered)), None, self.request_bytes)
            }
            // Later commands of the transaction may call the script.
            ConnectionCommand::ScriptLoad { ref text } => {
                let _ = super::scripts::load(text, context); // EXEC reports the error
                transaction.queue(Slot::Local(Box::new(command)), None, self.request_bytes)
            }
            command => transaction.queue(Slot::Local(Box::new(command)), None, self.request_bytes),
        };
        self.reply(&reply, context);
    }

    /// A transaction joins the commands before it, unless it watches keys or concerns the connection.
    pub(super) fn transaction_joins_batch(&self, command: &TransactionCommand) -> bool {
        let is_plain =
            |transaction: &Transaction| !transaction.has_local_commands && self.batch.has_room(transaction.bytes);
        match command {
            TransactionCommand::Multi => true,
            TransactionCommand::Exec => self.watched.is_empty() && self.transaction.as_ref().is_none_or(is_plain),
            TransactionCommand::Discard | TransactionCommand::Watch { .. } | TransactionCommand::Unwatch => false,
        }
    }

    pub(super) fn run_transaction(
        &mut self,
        command: TransactionCommand,
        context: &mut ProcessorContext<'_>,
    ) -> Option<Ask> {
        let is_open = self.transaction.is_some();
        let reply = match command {
            TransactionCommand::Multi if is_open => Error::new("ERR MULTI calls can not be nested").into(),
            TransactionCommand::Multi => {
                self.transaction = Some(Transaction::default());
                OK
            }
            TransactionCommand::Exec => return self.exec(context),
            TransactionCommand::Discard if !is_open => Error::new("ERR DISCARD without MULTI").into(),
            TransactionCommand::Discard => {
                self.transaction = None;
                self.unwatch();
                OK
            }
            TransactionCommand::Watch { .. } if is_open => Error::new("ERR WATCH inside MULTI is not allowed").into(),
            TransactionCommand::Watch { keys } => match self.watch(&keys, context) {
                Ok(Some(ask)) => return Some(ask),
                Ok(None) => OK,
                Err(error) => {
                    self.has_failed_watch = true;
                    error.into()
                }
            },
            // EXEC forgets the keys anyway.
            TransactionCommand::Unwatch if is_open => {
                self.queue_local(ConnectionCommand::Accepted, context);
                return None;
            }
            TransactionCommand::Unwatch => {
                self.unwatch();
                OK
            }
        };
        self.reply(&reply, context);
        None
    }

    pub(super) fn unwatch(&mut self) {
        self.watched = Vec::new();
        self.is_watch_broken = false;
        self.has_failed_watch = false;
    }

    /// `None`: all keys are watched already. `self.watched` is sorted by key.
    fn watch(&mut self, names: &[Bytes], context: &ProcessorContext<'_>) -> Result<Option<Ask>, Error> {
        let by_revision = self.watches_by_revision(context);
        let prefix = database::prefix(self.db);
        // A key that cannot exist never changes.
        let names = names.iter().filter(|name| !name.is_empty() && prefix.len() + name.len() <= KEY_BYTES_MAX);
        // These are copies, which do not keep the input in memory.
        let mut keys: Vec<Bytes> = names.map(|name| [prefix, name].concat().into()).collect();
        keys.retain(|key| self.watched.binary_search_by(|watched| watched.key.cmp(key)).is_err());
        keys.sort_unstable();
        keys.dedup();
        let all = || keys.iter().chain(self.watched.iter().map(|watched| &watched.key));
        if all().count() > KEYS_MAX {
            if !by_revision {
                return Err(Error::new("ERR too many watched keys: at most 1024 until synod finish-upgrade has run"));
            }
            if all().map(|key| size_of::<Watched>() + key.len()).sum::<usize>() > WATCHED_BYTES_MAX {
                return Err(Error::new("ERR too many watched keys: at most 1 MiB, with 56 bytes of overhead for each"));
            }
        }
        if keys.is_empty() {
            return Ok(None);
        }
        let query = Query::Keys(if by_revision { Vec::new() } else { keys.clone() });
        let watched = keys.into_iter().map(|key| Watched { key, revision: 0, version: None }).collect();
        Ok(Some(self.ask_versions(Box::new(Watching { query, watched, revision: None }), context)))
    }

    fn ask_versions(&mut self, watching: Box<Watching>, context: &ProcessorContext<'_>) -> Ask {
        let op = RequestOp::Query(watching.query.clone());
        self.work = Work::Watch(watching);
        let timeout = context.shared.timeout();
        Ask::Cluster { op, timeout }
    }

    /// Handles the revision and the versions of keys that are to be watched.
    pub(super) fn on_watched(
        &mut self,
        mut watching: Box<Watching>,
        outcome: Outcome,
        context: &mut ProcessorContext<'_>,
    ) -> Option<Ask> {
        let page = Failure::check(outcome).and_then(|done| match done.answer {
            Answer::Page(page) => Ok((done.revision, page)),
            _ => Err(Failure::unexpected(Code::Other)),
        });
        let reply = match page {
            Ok((revision, page)) => {
                let revision = *watching.revision.get_or_insert(revision);
                for entry in &page.entries {
                    if let Ok(place) = watching.watched.binary_search_by(|watched| watched.key.cmp(&entry.key)) {
                        watching.watched[place].version = Some(entry.value.version);
                    }
                }
                if let Some(query) = watching.query.after(&page) {
                    watching.query = query;
                    return Some(self.ask_versions(watching, context));
                }
                self.watched.extend(watching.watched.into_iter().map(|watched| Watched { revision, ..watched }));
                self.watched.sort_by(|one, other| one.key.cmp(&other.key));
                OK
            }
            Err(failure) if failure.code == Code::WrongType && !self.has_met_collection => {
                (self.has_met_collection, watching.query) = (true, Query::Keys(Vec::new()));
                return Some(self.ask_versions(watching, context));
            }
            Err(failure) => {
                self.has_failed_watch = true;
                self.fail(&failure, context.now).0.into()
            }
        };
        self.reply(&reply, context);
        None
    }

    fn exec(&mut self, context: &mut ProcessorContext<'_>) -> Option<Ask> {
        let Some(transaction) = self.transaction.take() else {
            self.reply(&Error::new("ERR EXEC without MULTI").into(), context);
            return None;
        };
        let Transaction { commands, slots, is_broken, has_local_commands, .. } = transaction;
        let is_watching = !self.watched.is_empty();
        let mut ask = None;
        if is_broken || (self.has_failed_watch && !is_watching) {
            let error = Error::new("EXECABORT Transaction discarded because of previous errors.");
            self.reply(&error.into(), context);
        } else if self.is_watch_broken || self.has_failed_watch {
            // A client that watches keys expects a null reply, and retries. Any other client might overlook that, and
            // so gets the error above.
            self.reply(&Reply::NullArray, context);
        } else if !is_watching && slots.iter().all(|slot| matches!(slot, Slot::Both(_) | Slot::Local(_))) {
            let reply = self.committed(slots, Strings::default(), context);
            self.reply(&reply, context);
        } else {
            if self.tracking.is_some() && self.track_transaction(&commands.to_commands(), context) {
                self.push_observed(commands, Some(slots));
            } else {
                self.batch.add_transaction(self.db, commands, &self.watched);
                self.pending.push_back(Pending::Transaction(slots));
            }
            if is_watching || has_local_commands {
                ask = self.begin_batch(context);
            }
        }
        self.unwatch();
        ask
    }

    /// The reply to EXEC, from those of the commands that the cluster has run.
    pub(super) fn committed<'a>(
        &mut self,
        slots: Vec<Slot>,
        mut replies: impl Iterator<Item = &'a [u8]> + Clone,
        context: &mut ProcessorContext<'_>,
    ) -> Reply {
        let (count, mut items) = (slots.len(), Vec::with_capacity(replies.clone().map(<[u8]>::len).sum()));
        for slot in slots {
            let encoded = if let Slot::Local(_) = slot { None } else { replies.next() };
            let local = match slot {
                Slot::Data => None,
                Slot::Publish(channel) => encoded.and_then(|reply| data::receivers(&channel, reply, context)),
                Slot::Local(_) if items.len() > OUTPUT_BYTES_MAX => Some(error::REPLY_TOO_LONG.into()),
                Slot::Both(command) | Slot::Local(command) => Some(self.answer(*command, context)),
            };
            match (local, encoded) {
                (None, Some(encoded)) => items.extend_from_slice(encoded),
                (local, _) => local.unwrap_or(Reply::Null).write(self.protocol, &mut items),
            }
        }
        Reply::Written { count, items }
    }
}
