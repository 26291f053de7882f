//! What the node answers without the cluster, so also without a leader.

use super::context::ProcessorContext;
use super::processor::CommandProcessor;
use super::rights::DEFAULT_USER;
use super::{info, peers, scripts};
use crate::command::table::ENCODING_SETTINGS;
use crate::command::{Command, ConnectionCommand, Login, ReplyMode, catalog};
use crate::error::Error;
use crate::glob;
use crate::notifications::Flags;
use crate::questions::{self, Question};
use crate::resp::Protocol;
use crate::resp::reply::{OK, Reply};
use bytes::Bytes;
use synod_gateway::access::{Identity, SecretHash, Users};
use synod_redis::info::REDIS_VERSION;

/// The settings that clients ask for.
const SETTINGS: [(&str, &str); 11] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "16"),
    ("maxmemory-policy", "noeviction"),
    ("proto-max-bulk-len", "16777216"),
    ("replica-read-only", "no"),
    ("save", ""),
    ("slave-read-only", "no"),
    ("slowlog-log-slower-than", "10000"),
    ("slowlog-max-len", "128"),
    ("timeout", "0"),
];

/// Whether a command runs at once also between MULTI and EXEC.
pub(super) fn is_immediate(command: &Command) -> bool {
    matches!(
        command,
        Command::Connection(ConnectionCommand::Quit | ConnectionCommand::Reset | ConnectionCommand::ClientReply(_))
    )
}

pub(super) fn notifications(context: &ProcessorContext<'_>) -> Flags {
    context.shared.subscribers.flags.unwrap_or(Flags::DEFAULT)
}

impl CommandProcessor {
    pub(super) fn answer(&mut self, command: ConnectionCommand, context: &mut ProcessorContext<'_>) -> Reply {
        match command {
            ConnectionCommand::Hello { protocol, login, name } => self.hello(protocol, login, name, context),
            ConnectionCommand::Auth(login) => self.log_in(&login, context).map_or_else(Reply::Error, |()| OK),
            ConnectionCommand::Ping { message } => self.pong(message),
            ConnectionCommand::Echo { message } => Reply::Bulk(message),
            ConnectionCommand::Accepted => OK,
            ConnectionCommand::Select(db) => {
                self.db = db;
                OK
            }
            ConnectionCommand::Quit => {
                self.has_ended = true;
                OK
            }
            ConnectionCommand::Reset => {
                self.reset();
                self.subscriptions.clear(self.id, context.shared);
                self.end_tracking(context.shared);
                // A certificate stays valid.
                if matches!(context.identity, Identity::Secret(_)) {
                    *context.identity = Identity::Nobody;
                }
                self.reader.is_stranger = context.needs_login();
                Reply::Status("RESET")
            }
            ConnectionCommand::Role => {
                Reply::Array(vec![Reply::text("master"), Reply::Number(0), Reply::Array(vec![])])
            }
            ConnectionCommand::Time => {
                let now = context.node.unix_us();
                let parts = [now / 1_000_000, now % 1_000_000];
                Reply::Array(parts.map(|part| Reply::text(part.to_string())).into())
            }
            // Every write is on the disks of a majority before its reply.
            ConnectionCommand::Wait => Reply::count(context.node.facts().nodes / 2),
            ConnectionCommand::WaitAof => {
                Reply::Array(vec![Reply::Number(1), Reply::count(context.node.facts().nodes / 2)])
            }
            ConnectionCommand::Info { sections } => info::reply(&sections, context),
            ConnectionCommand::CommandCount => catalog::count(),
            ConnectionCommand::CommandList => catalog::list(b"*"),
            ConnectionCommand::CommandListLike { pattern } => catalog::list(&pattern),
            ConnectionCommand::CommandInfo { names } => catalog::info(&names),
            ConnectionCommand::CommandDocs { names } => catalog::docs(&names),
            ConnectionCommand::CommandGetKeys { words, with_flags } => {
                catalog::keys(&words, with_flags).unwrap_or_else(Reply::Error)
            }
            ConnectionCommand::ConfigGet { patterns } => settings(&patterns, context),
            ConnectionCommand::Pubsub(question) => {
                self.describe_subscribers(&question, context).unwrap_or_else(Reply::Error)
            }
            ConnectionCommand::ScriptFlush | ConnectionCommand::SetNotifications(_) => {
                let Some(question) = peers::question_of(&command, context) else { return OK };
                self.answers_to(&question, context).map_or_else(Reply::Error, |_| {
                    context.shared.answer(&question);
                    OK
                })
            }
            ConnectionCommand::SlowLog(command) => match self.answers_to(&Question::SlowLog(command), context) {
                Ok(answers) => command.reply(&context.shared.slow_log, questions::contents(&answers)),
                Err(error) => error.into(),
            },
            ConnectionCommand::ClientKill(filter) => self.kill_clients(&filter, context).unwrap_or_else(Reply::Error),
            ConnectionCommand::ClientUnblock { id, is_error } => {
                self.unblock_client(id, is_error, context).unwrap_or_else(Reply::Error)
            }
            ConnectionCommand::Tracking(command) => self.track(command, context).unwrap_or_else(Reply::Error),
            ConnectionCommand::Help { container } => help(container),
            ConnectionCommand::ClientId => Reply::Number(i64::try_from(self.client_id()).unwrap_or(i64::MAX)),
            ConnectionCommand::ClientInfo => Reply::Text(self.describe(context.now, context.user()) + "\n"),
            ConnectionCommand::ClientList { ids, flag } => {
                self.list_clients(ids.as_deref(), flag, context).unwrap_or_else(Reply::Error)
            }
            ConnectionCommand::ClientGetName => match self.name.is_empty() {
                true => Reply::Null,
                false => Reply::Bulk(self.name.clone()),
            },
            ConnectionCommand::ClientSetName { name } => {
                self.name = Bytes::copy_from_slice(&name);
                OK
            }
            ConnectionCommand::ClientSetInfo { is_version, value } => {
                let value = Bytes::copy_from_slice(&value);
                match is_version {
                    true => self.library.1 = value,
                    false => self.library.0 = value,
                }
                OK
            }
            ConnectionCommand::ClientReply(_) => OK, // it runs at once
            // They have replies of their own.
            ConnectionCommand::Subscribe { .. }
            | ConnectionCommand::Unsubscribe { .. }
            | ConnectionCommand::ShardSubscribe { .. }
            | ConnectionCommand::ShardUnsubscribe { .. } => OK,
            ConnectionCommand::ScriptLoad { text } => {
                scripts::load(&text, context).map_or_else(Reply::Error, Reply::Bulk)
            }
            ConnectionCommand::ScriptExists { names } => scripts::exist(&names, context.shared),
            ConnectionCommand::Invalid(error) => error.into(),
        }
    }

    fn hello(
        &mut self,
        protocol: Option<Protocol>,
        login: Option<Login>,
        name: Option<Bytes>,
        context: &mut ProcessorContext<'_>,
    ) -> Reply {
        if let Some(login) = &login
            && let Err(error) = self.log_in(login, context)
        {
            return error.into();
        }
        if context.needs_login() {
            return Error::new(
                "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
                 <user> <pass> option can be used to authenticate the client and select the RESP protocol version at \
                 the same time",
            )
            .into();
        }
        self.protocol = protocol.unwrap_or(self.protocol);
        if let Some(name) = name {
            self.name = Bytes::copy_from_slice(&name);
        }
        let mut facts = vec![
            ("server", Reply::text("redis")),
            ("version", Reply::text(REDIS_VERSION)),
            ("proto", Reply::Number(self.protocol.number())),
            ("id", Reply::Number(i64::try_from(self.client_id()).unwrap_or(i64::MAX))),
            ("mode", Reply::text(if self.is_sentinel { "sentinel" } else { "standalone" })),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(vec![])),
        ];
        facts.retain(|(name, _)| !self.is_sentinel || *name != "role");
        Reply::Map(facts.into_iter().map(|(name, value)| (Reply::text(name), value)).collect())
    }

    /// Without users, only the default user exists, and it needs no password.
    fn log_in(&mut self, login: &Login, context: &mut ProcessorContext<'_>) -> Result<(), Error> {
        let wrong = || Error::new("WRONGPASS invalid username-password pair or user is disabled.");
        match (context.node.users(), &login.user) {
            (Some(users), _) => {
                let Some(identity) = identity(users, login) else {
                    context.note_denial("auth", "no user of this node has this name and secret");
                    return Err(wrong());
                };
                *context.identity = identity;
                self.reader.is_stranger = false;
                Ok(())
            }
            (None, Some(user)) if user == DEFAULT_USER => Ok(()),
            (None, Some(_)) => Err(wrong()),
            (None, None) => Err(Error::new(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?",
            )),
        }
    }

    fn reset(&mut self) {
        self.protocol = Protocol::default();
        self.reply_mode = ReplyMode::default();
        self.name = Bytes::new();
        self.db = 0;
        self.transaction = None;
        self.unwatch();
    }
}

/// Whether HELLO would accept a client that gives this login.
pub(super) fn is_accepted(login: Option<&Login>, context: &ProcessorContext<'_>) -> bool {
    match (login, context.node.users()) {
        (None, _) => !context.needs_login(),
        (Some(login), Some(users)) => identity(users, login).is_some(),
        (Some(login), None) => login.user.as_ref().is_some_and(|user| user == DEFAULT_USER),
    }
}

/// The user with this secret as the password. Another name than that user's own is refused.
fn identity(users: &Users, login: &Login) -> Option<Identity> {
    let secret = std::str::from_utf8(&login.password).ok()?.parse().ok()?;
    let identity = Identity::Secret(SecretHash::of(&secret));
    let user = users.user(&identity)?;
    let is_named = |name: &Bytes| name == DEFAULT_USER || *name == user.name;
    login.user.as_ref().is_none_or(is_named).then_some(identity)
}

/// The subcommands of a command, as lines of text.
fn help(container: &str) -> Reply {
    let title = format!("{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:", container.to_uppercase());
    let mut lines = vec![title];
    for command in catalog::subcommands(container) {
        lines.extend([command.name[container.len() + 1..].to_uppercase(), format!("    {}.", command.summary)]);
    }
    lines.extend(["HELP".into(), "    Print this help.".into()]);
    Reply::Array(lines.into_iter().map(Reply::Line).collect())
}

fn settings(patterns: &[Bytes], context: &ProcessorContext<'_>) -> Reply {
    let is_wanted = |name: &str| {
        let matches = |pattern: &Bytes| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes());
        patterns.iter().any(matches)
    };
    let facts = context.node.facts();
    let variable = [
        ("maxclients", facts.clients.1.to_string()),
        ("maxmemory", facts.quota_bytes.to_string()),
        ("notify-keyspace-events", notifications(context).to_string()),
    ];
    let fixed = SETTINGS.into_iter().chain(ENCODING_SETTINGS).map(|(name, value)| (name, value.to_string()));
    let settings = fixed.chain(variable).filter(|(name, _)| is_wanted(name));
    Reply::Map(settings.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect())
}
