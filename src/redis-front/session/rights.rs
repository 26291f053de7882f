//! Who the client is, and which requests its user may run.
//!
//! The keys that a command names are checked here, so that a transaction fails before it runs. Programs carry the user's
//! grants, and check every access again.

use super::context::ProcessorContext;
use super::failure::Pipeline;
use super::item::Item;
use crate::channels::Channel;
use crate::command::{Command, ConnectionCommand, Login, TransactionCommand};
use crate::error::{self, Error};
use crate::keyspace;
use crate::questions::Question;
use crate::run::{CommandRef, Failure, Route};
use crate::slow_log::SlowLogCommand;
use std::borrow::Cow;
use synod_gateway::access::password::DEFAULT_USER;
use synod_gateway::access::policy::NOT_CAUGHT_UP;
use synod_gateway::access::{Access, Grant, Identity, Right};
use synod_proto::kv::Range;
use synod_proto::wire::Code;
use synod_redis::database;
use synod_redis::rights::User;

const NO_PASSWORD: Error = error::fixed(
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is \
     correct?",
);
const WRONG_PASSWORD: Error = error::fixed("WRONGPASS invalid username-password pair or user is disabled.");

/// Checks the rights for a request that runs in the database `db`.
pub(super) fn judge(item: &Item<'_>, db: u8, context: &ProcessorContext<'_>) -> Result<(), String> {
    let judge = |needed: Right<'_>| context.judge(needed);
    judge(Right::User)?;

    match item {
        Item::Data(command) => judge_data(command, db, context),
        Item::Command(_, Command::Transaction(TransactionCommand::Watch { keys })) => {
            keys.iter().try_for_each(|key| judge(Right::Read(&database::stored_key(db, key))))
        }
        Item::Command(_, Command::Connection(ConnectionCommand::Subscribe { channels })) => {
            channels.iter().try_for_each(|channel| channel.judge(judge))
        }
        Item::Command(_, Command::Connection(ConnectionCommand::ShardSubscribe { names })) => {
            names.iter().try_for_each(|name| Channel { is_pattern: false, name: name.clone() }.judge(judge))
        }
        Item::Command(
            _,
            Command::Connection(ConnectionCommand::Pubsub(
                Question::Subscribers(channels) | Question::ShardSubscribers(channels),
            )),
        ) => channels.iter().try_for_each(|channel| judge(Right::Read(channel))),
        Item::Command(_, Command::Connection(ConnectionCommand::SlowLog(SlowLogCommand::Reset))) => judge(Right::Admin),
        // The slow log shows the commands of all users.
        Item::Command(_, Command::Connection(ConnectionCommand::SlowLog(_))) => judge(Right::Monitor),
        _ => Ok(()),
    }
}

fn judge_data(command: &CommandRef<'_>, db: u8, context: &ProcessorContext<'_>) -> Result<(), String> {
    if command.route == Route::Paged {
        return keyspace::judge(&command.keep(), db, |needed| context.judge(needed));
    }

    for named in command.spec.keys(command.words) {
        let key = if db == 0 {
            Cow::Borrowed(*named.key)
        } else {
            [database::prefix(db), named.key].concat().into()
        };
        context.judge(if named.is_written { Right::Write(&key) } else { Right::Read(&key) })?;
    }

    // A write needs the right to write some key even if it names none, because it takes space in the log.
    if command.spec.is_write() {
        context.judge(Right::WriteSome)?;
    }
    Ok(())
}

impl ProcessorContext<'_> {
    /// Runs AUTH, or the login of HELLO. On a node without users, only the default user exists, and it needs no
    /// password.
    pub(super) fn log_in(&mut self, login: &Login, pipeline: &mut Pipeline) -> Result<(), Error> {
        let is_open = self.node.access().is_open();
        if is_open && !std::mem::replace(&mut self.shared.has_warned_of_password, true) {
            log::warn!(
                "a Redis client has sent a password, but this node checks none, because there are no users: whoever can \
                 connect may read and write all keys (docs/security.md, \"A Redis password without TLS\")"
            );
        }

        if let Some(identity) = self.identity_of(login) {
            *self.identity = identity;
            return Ok(());
        }
        if is_open {
            return Err(if login.user.is_none() { NO_PASSWORD } else { WRONG_PASSWORD });
        }

        self.note_denial("auth", "no user of this node has this name and secret");
        Err(if self.node.is_current() { WRONG_PASSWORD } else { self.postpone(pipeline) })
    }

    /// Whether HELLO would accept a client that gives this login.
    pub(super) fn accepts(&self, login: Option<&Login>) -> bool {
        login.map_or(!self.needs_login(), |login| self.identity_of(login).is_some())
    }

    /// Who the client is after a login; `None`: the login is refused. The password is a user's secret or the node's Redis
    /// password, and the name must be that user's own or the default.
    fn identity_of(&self, login: &Login) -> Option<Identity> {
        let users = match self.node.access() {
            Access::Users(users) => users,
            Access::Unknown => return None,
            Access::Open => {
                let is_default = login.user.as_ref().is_some_and(|name| name == DEFAULT_USER);
                return is_default.then(|| self.identity.clone());
            }
        };
        let identity = users.identity_of_password(&login.password)?;
        let user = users.user(&identity)?;
        login.user.as_ref().is_none_or(|name| name == DEFAULT_USER || *name == user.name).then_some(identity)
    }

    /// Checks a right. Without users, everybody has all.
    pub(super) fn judge(&self, needed: Right<'_>) -> Result<(), String> {
        match self.node.access() {
            // A program would carry this lack of rights into the time when the node knows its users.
            Access::Unknown => Err(NOT_CAUGHT_UP.into()),
            access => access.judge(self.identity, needed).map_err(|denied| denied.reason),
        }
    }

    pub(super) fn is_admin(&self) -> bool {
        self.judge(Right::Admin).is_ok()
    }

    pub(super) fn reads_all_keys(&self) -> bool {
        self.judge(Right::ReadRange(&Range::default())).is_ok()
    }

    /// The name of the connection's user.
    pub(super) fn user(&self) -> &str {
        self.node.access().user(self.identity).map_or(DEFAULT_USER, |user| &user.name)
    }

    /// The name of the connection's user, unless that is an admin.
    pub(super) fn restricted_user(&self) -> Option<String> {
        (!self.is_admin()).then(|| self.user().into())
    }

    /// The rights that a program carries. `None`: all.
    pub(super) fn grants(&self) -> Option<User> {
        let access = self.node.access();
        if access.is_open() {
            return None;
        }

        let found = access.user(self.identity);
        let mut user = User { name: self.user().into(), ..User::default() };
        for grant in found.iter().flat_map(|user| &user.grants) {
            match grant {
                Grant::Admin => return None,
                Grant::Monitor => {}
                Grant::Read(keys) => user.readable.push(keys.start.clone()),
                Grant::Write(_) | Grant::Own(_) => {
                    user.writable.extend(grant.writable().iter().map(|keys| keys.start.clone()));
                }
            }
        }
        Some(user)
    }

    /// Notes for the log that a command was denied, and returns the error for the client.
    pub(super) fn deny(&mut self, command: &str, why: &str, pipeline: &mut Pipeline) -> Error {
        self.note_denial(command, why);
        if !self.node.access().is_denial_final(self.identity, self.node.is_current()) {
            self.postpone(pipeline)
        } else if self.needs_login() {
            // The login of this pipeline may have got a transient error.
            pipeline.refusal().unwrap_or_else(|| Error::new("NOAUTH Authentication required."))
        } else {
            Error::new(format!("NOPERM {why}"))
        }
    }

    /// The transient error that replaces a denial at a node which may be out of date (`only-current-node-forbids`).
    fn postpone(&self, pipeline: &mut Pipeline) -> Error {
        let failure = Failure { code: Code::NoQuorum, cause: None, detail: String::new(), is_unknown: false };
        pipeline.refusal().unwrap_or_else(|| pipeline.fail(&failure, self.now).0)
    }

    pub(super) fn note_denial(&mut self, command: &str, why: &str) {
        if self.shared.denial.is_none() {
            self.shared.denial = Some(format!("Redis {}: {why}", command.to_uppercase().replace('|', " ")));
            self.shared.denied_a_user = !self.needs_login();
        }
    }

    /// Whether the client has yet to show that it is one of the node's users.
    pub(crate) fn needs_login(&self) -> bool {
        match self.node.access() {
            Access::Open => false,
            Access::Unknown => !matches!(self.identity, Identity::Certificate(_)),
            Access::Users(users) => users.user(self.identity).is_none(),
        }
    }
}
