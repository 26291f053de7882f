//! MULTI, EXEC and WATCH.

use super::{Ask, Context, OUTPUT_BYTES_MAX, Session, TIMEOUT, Work, served};
use crate::redis::command::{Command, ConnectionCommand, KeyCommand, TransactionCommand};
use crate::redis::error::{self, Error};
use crate::redis::resp::reply::{OK, Reply};
use crate::redis::run::{Failure, Group, Next, Watched};
use bytes::Bytes;
use synod_proto::kv::query::KEYS_MAX;
use synod_proto::kv::{Answer, Done, Query};
use synod_proto::wire::{Code, Outcome, RequestOp, Served};

/// Most memory of the commands that wait for EXEC.
const BYTES_MAX: usize = 4 << 20;

/// The commands since MULTI.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    commands: Vec<Command>,
    bytes: usize,
    /// A command was refused, so EXEC will be, too.
    is_broken: bool,
}

/// Keys that are to be watched, while their versions are read.
#[derive(Debug)]
pub(super) struct Watching {
    query: Query,
    watched: Vec<Watched>,
}

impl Transaction {
    /// Keeps a command of `bytes` for EXEC. Returns the reply to it.
    pub(super) fn queue(&mut self, command: Command, bytes: usize) -> Reply {
        let is_forbidden = match &command {
            Command::Keyspace(_) | Command::Transaction(_) => true,
            Command::Connection(command) => matches!(
                command,
                ConnectionCommand::Subscribe { .. } | ConnectionCommand::Unsubscribe { .. }
            ),
            Command::Keys(_) => false,
        };
        if is_forbidden {
            return self.refuse("ERR Command not allowed inside a transaction");
        }
        // It cannot succeed, so the others must not run without it.
        if let Command::Keys(KeyCommand::OtherType { unknown, .. }) = command {
            self.break_off();
            return unknown.into();
        }
        self.bytes += bytes;
        if self.bytes > BYTES_MAX {
            return self.refuse("ERR a transaction has at most 4 MiB");
        }
        if !self.is_broken {
            self.commands.push(command);
        }
        Reply::Status("QUEUED")
    }

    /// Number of commands.
    pub(super) fn len(&self) -> i64 {
        i64::try_from(self.commands.len()).unwrap_or(i64::MAX)
    }

    /// Memory of the commands.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    fn refuse(&mut self, words: &'static str) -> Reply {
        self.break_off();
        Error::new(words).into()
    }

    fn break_off(&mut self) {
        self.is_broken = true;
        self.commands = Vec::new();
        self.bytes = 0;
    }
}

impl Session {
    /// A request was refused. If it belongs to a transaction, that will not run.
    pub(super) fn break_transaction(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.break_off();
        }
    }

    pub(super) fn run_transaction(&mut self, command: TransactionCommand, context: &mut Context<'_>) -> Option<Ask> {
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
            TransactionCommand::Watch { keys } => return self.watch(keys, context),
            TransactionCommand::Unwatch => match &mut self.transaction {
                // EXEC forgets the keys anyway.
                Some(transaction) => transaction.queue(ConnectionCommand::Accepted.into(), 0),
                None => {
                    self.unwatch();
                    OK
                }
            },
        };
        self.reply(&reply, context);
        None
    }

    pub(super) fn unwatch(&mut self) {
        self.watched.clear();
        self.is_watch_broken = false;
        self.has_failed_watch = false;
    }

    fn watch(&mut self, keys: Vec<Bytes>, context: &mut Context<'_>) -> Option<Ask> {
        let is_new = |key: &Bytes| !self.watched.iter().any(|watched| watched.key == key);
        // They must not keep the memory of all input that came with them.
        let copy = |key: Bytes| Bytes::copy_from_slice(&key);
        let mut keys: Vec<Bytes> = keys.into_iter().filter(is_new).map(copy).collect();
        keys.sort_unstable();
        keys.dedup();
        if self.watched.len() + keys.len() > KEYS_MAX {
            let error = Error::new("ERR too many watched keys: at most 1024");
            self.has_failed_watch = true;
            self.reply(&error.into(), context);
            return None;
        }
        if keys.is_empty() {
            self.reply(&OK, context);
            return None;
        }
        let query = Query::Keys(keys.clone());
        let absent = |key| Watched { key, version: None };
        let watched = keys.into_iter().map(absent).collect();
        Some(self.ask_versions(Watching { query, watched }))
    }

    fn ask_versions(&mut self, watching: Watching) -> Ask {
        let op = RequestOp::Query(watching.query.clone());
        self.work = Work::Watch(watching);
        Ask { op, timeout: TIMEOUT }
    }

    /// Handles the versions of keys that are to be watched.
    pub(super) fn on_watched(
        &mut self,
        mut watching: Watching,
        outcome: Outcome,
        context: &mut Context<'_>,
    ) -> Option<Ask> {
        let page = served(outcome).and_then(|served| match served {
            Served::Done(Done {
                answer: Answer::Page(page),
                ..
            }) => Ok(page),
            _ => Err(Failure::unexpected(Code::Other)),
        });
        let reply = match page {
            Ok(page) => {
                for entry in &page.entries {
                    let place = watching.watched.binary_search_by(|watched| watched.key.cmp(&entry.key));
                    if let Ok(place) = place {
                        watching.watched[place].version = Some(entry.value.version);
                    }
                }
                if let Some(query) = watching.query.after(&page) {
                    return Some(self.ask_versions(Watching { query, ..watching }));
                }
                self.watched.append(&mut watching.watched);
                OK
            }
            Err(failure) => {
                self.has_failed_watch = true;
                self.fail(&failure, context.now).0.into()
            }
        };
        self.reply(&reply, context);
        None
    }

    fn exec(&mut self, context: &mut Context<'_>) -> Option<Ask> {
        let Some(transaction) = self.transaction.take() else {
            self.reply(&Error::new("ERR EXEC without MULTI").into(), context);
            return None;
        };
        let watched = std::mem::take(&mut self.watched);
        let is_watch_broken = std::mem::take(&mut self.is_watch_broken);
        let has_failed_watch = std::mem::take(&mut self.has_failed_watch);
        if transaction.is_broken || is_watch_broken || has_failed_watch {
            // A client that watches keys expects a null reply and starts over. Any other might overlook it.
            let reply = match transaction.is_broken || (has_failed_watch && watched.is_empty()) {
                true => Error::new("EXECABORT Transaction discarded because of previous errors.").into(),
                false => Reply::NullArray,
            };
            self.reply(&reply, context);
            return None;
        }
        let (mut commands, mut local) = (Vec::<KeyCommand>::new(), Vec::new());
        for command in transaction.commands {
            match command {
                Command::Keys(command) => {
                    commands.push(command);
                    local.push(None);
                }
                Command::Connection(command) => local.push(Some(command)),
                Command::Keyspace(_) | Command::Transaction(_) => {} // never queued
            }
        }
        let mut group = Group::transaction(commands, watched);
        self.deadline = context.now + TIMEOUT;
        let next = group.begin(context.node.unix_us() / 1000);
        self.go_on_transaction(group, local, next, context)
    }

    pub(super) fn go_on_transaction(
        &mut self,
        group: Group,
        local: Vec<Option<ConnectionCommand>>,
        next: Next,
        context: &mut Context<'_>,
    ) -> Option<Ask> {
        self.pipeline.has_changed_keys |= group.has_changed_keys();
        let failure = match next {
            Next::Ask(op) => match self.ask(op, context.now) {
                Ok(ask) => {
                    self.work = Work::Transaction(group, local);
                    return Some(ask);
                }
                Err(failure) => failure,
            },
            Next::Done(replies) => {
                let (count, mut written) = (local.len(), Vec::new());
                let mut replies = replies.into_iter();
                for command in local {
                    let reply = match command {
                        Some(_) if written.len() > OUTPUT_BYTES_MAX => Reply::Error(error::REPLY_TOO_LONG),
                        Some(command) => self.answer(command, context),
                        None => replies.next().unwrap_or(Reply::Null),
                    };
                    // HELLO changes the form of those after it.
                    reply.write(self.protocol, &mut written);
                }
                self.reply(&Reply::Written { count, items: written }, context);
                return None;
            }
            Next::Changed => {
                self.reply(&Reply::NullArray, context);
                return None;
            }
            Next::Failed(failure) => failure,
        };
        let (error, _) = self.fail(&failure, context.now);
        self.reply(&error.into(), context);
        None
    }
}
