//! What the node answers without the cluster, so also without a leader.

use super::CommandProcessor;
use crate::clients::ClientInfo;
use crate::command::table::ENCODING_SETTINGS;
use crate::command::{ConnectionCommand, Login, TrackingCommand, catalog};
use crate::error::{self, Error};
use crate::glob;
use crate::questions::{self, Question};
use crate::resp::reply::{OK, Reply};
use crate::session::clients::Clients;
use crate::session::context::ProcessorContext;
use crate::session::failure::UncertainExec;
use crate::session::peers::{self, Prepared};
use crate::session::pubsub::pong_message;
use crate::session::{info, scripts};
use bytes::Bytes;
use synod_gateway::access::Identity;
use synod_gateway::front::DropReason;
use synod_paxos::time::Time;
use synod_redis::subscribers::Kind;

const HELLO_NEEDS_LOGIN: Error = error::fixed(
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> \
     option can be used to authenticate the client and select the RESP protocol version at the same time",
);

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

impl CommandProcessor {
    /// Runs a command that has one reply, and returns that.
    pub(super) fn answer(&mut self, command: ConnectionCommand, context: &mut ProcessorContext<'_>) -> Reply {
        let reply = self.try_answer(command, context).unwrap_or_else(Reply::Error);
        self.reader.is_stranger = context.needs_login(); // AUTH, HELLO and RESET change that
        reply
    }

    /// Runs AUTH, or the login of HELLO. A change of the users looks only at a connection's present user, so nothing of
    /// an earlier one may stay open that this one could not open.
    fn log_in(&mut self, login: &Login, context: &mut ProcessorContext<'_>) -> Result<(), Error> {
        let earlier = self.gets_pushes().then(|| context.user().to_owned());
        context.log_in(login, &mut self.pipeline)?;
        self.pipeline.note_login();

        if earlier.is_some_and(|earlier| earlier != context.user())
            && (self.pubsub.is_denied(context) || self.tracking.is_on() && !context.reads_all_keys())
        {
            let why = "it has signed in as a user who may not read what it follows";
            self.end_subscriptions(DropReason::Forbidden, why, context.shared);
        }
        Ok(())
    }

    /// Runs a connection command, and returns its reply. If the command needs answers from the peers, they have been
    /// fetched beforehand and are in `prepared`.
    fn try_answer(&mut self, command: ConnectionCommand, context: &mut ProcessorContext<'_>) -> Result<Reply, Error> {
        Ok(match command {
            ConnectionCommand::Hello { protocol, login, name } => {
                if let Some(login) = &login {
                    self.log_in(login, context)?;
                }
                if context.needs_login() {
                    return Err(HELLO_NEEDS_LOGIN);
                }

                self.replies.set_protocol(protocol.unwrap_or(self.protocol()));
                if let Some(name) = &name {
                    self.profile.set_name(name);
                }
                self.profile.hello(self.protocol())
            }
            ConnectionCommand::Auth(login) => {
                self.log_in(&login, context)?;
                OK
            }
            ConnectionCommand::Ping { message } if self.expects_only_messages() => pong_message(message),
            ConnectionCommand::Ping { message } => message.map_or(Reply::Status("PONG"), Reply::Bulk),
            ConnectionCommand::Echo { message } => Reply::Bulk(message),
            ConnectionCommand::Select(db) => {
                self.db = db;
                OK
            }
            ConnectionCommand::Quit => {
                self.replies.end();
                OK
            }
            ConnectionCommand::Reset => self.reset(context),
            // Every node takes writes, so it presents itself as a master, with replication offset 0 and no replicas.
            ConnectionCommand::Role => {
                Reply::Array(vec![Reply::text("master"), Reply::Number(0), Reply::Array(vec![])])
            }
            ConnectionCommand::Time => {
                let now = context.node.unix_us();
                Reply::Array([now / 1_000_000, now % 1_000_000].map(|part| Reply::text(part.to_string())).into())
            }
            // Every write is on the disks of a majority before its reply, so there is nothing to wait for. The count is
            // that majority without one node, which plays the master.
            ConnectionCommand::Wait => Reply::count(context.node.facts().nodes / 2),
            ConnectionCommand::WaitAof => {
                Reply::Array(vec![Reply::Number(1), Reply::count(context.node.facts().nodes / 2)])
            }
            ConnectionCommand::Info { sections } => info::reply(&sections, context),
            ConnectionCommand::Help { container } => help(container),
            ConnectionCommand::CommandCount => catalog::count(),
            ConnectionCommand::CommandList => catalog::list(b"*"),
            ConnectionCommand::CommandListLike { pattern } => catalog::list(&pattern),
            ConnectionCommand::CommandInfo { names } => catalog::info(&names),
            ConnectionCommand::CommandDocs { names } => catalog::docs(&names),
            ConnectionCommand::CommandGetKeys { words, with_flags } => catalog::keys(&words, with_flags)?,
            ConnectionCommand::ConfigGet { patterns } => settings(&patterns, context),
            ConnectionCommand::Pubsub(question) => {
                self.prepared.describe_subscribers(&question, &mut self.pipeline, context)?
            }
            ConnectionCommand::ScriptLoad { text } => Reply::Bulk(scripts::load(&text, context)?),
            ConnectionCommand::ScriptExists { names } => scripts::exist(&names, context.shared),
            ConnectionCommand::ScriptFlush | ConnectionCommand::SetNotifications(_) => {
                // The peers have already done this. Fail if that did not work, and otherwise do the same at this node.
                // A SCRIPT FLUSH of a user who is no admin has no question, and does nothing.
                if let Some(question) = peers::question_of(&command, context) {
                    self.prepared.answers(&question, &mut self.pipeline, context)?;
                    context.shared.answer(&question);
                }
                OK
            }
            ConnectionCommand::SlowLog(command) => {
                let answers = self.prepared.answers(&Question::SlowLog(command), &mut self.pipeline, context)?;
                command.reply(&context.shared.slow_log, questions::contents(answers), context.reads_all_keys())
            }
            ConnectionCommand::ClientId => Reply::Number(i64::try_from(self.profile.id()).unwrap_or(i64::MAX)),
            ConnectionCommand::ClientInfo => {
                Reply::Text(self.client_info(context.now, context.user(), context.unread_bytes()).line + "\n")
            }
            ConnectionCommand::ClientGetName => self.profile.name(),
            ConnectionCommand::ClientSetName { name } => {
                self.profile.set_name(&name);
                OK
            }
            ConnectionCommand::ClientSetInfo { is_version, value } => {
                self.profile.set_library(is_version, &value);
                if !is_version {
                    self.replies.uncertain_exec = UncertainExec::for_library(&value);
                }
                OK
            }
            ConnectionCommand::ClientList { ids, flag } => {
                self.clients(&self.prepared, context).list(ids.as_deref(), flag, &mut self.pipeline, context)?
            }
            ConnectionCommand::ClientKill(filter) => {
                self.clients(&self.prepared, context).kill(&filter, &mut self.pipeline, &mut self.replies, context)?
            }
            ConnectionCommand::ClientUnblock { id, is_error } => {
                self.clients(&self.prepared, context).unblock(id, is_error, &mut self.pipeline, context)?
            }
            ConnectionCommand::Tracking(command) => self.track(command, context)?,
            ConnectionCommand::Invalid(error) => return Err(error),
            // `Accepted` has nothing to do but reply OK. The others write their own replies, and `run` does not pass
            // them here.
            ConnectionCommand::Accepted
            | ConnectionCommand::ClientReply(_)
            | ConnectionCommand::Subscribe { .. }
            | ConnectionCommand::Unsubscribe { .. }
            | ConnectionCommand::ShardSubscribe { .. }
            | ConnectionCommand::ShardUnsubscribe { .. } => OK,
        })
    }

    fn reset(&mut self, context: &mut ProcessorContext<'_>) -> Reply {
        self.db = 0;
        self.replies.reset();
        self.profile.set_name(b"");
        self.transaction.close();
        self.unwatch();
        self.pubsub.clear(context.shared);
        self.tracking.turn_off(context.shared);

        // A certificate stays valid.
        if matches!(context.identity, Identity::Secret(_)) {
            *context.identity = Identity::Nobody;
            self.pipeline.note_login();
        }
        Reply::Status("RESET")
    }

    fn track(&mut self, command: TrackingCommand, context: &mut ProcessorContext<'_>) -> Result<Reply, Error> {
        match command {
            TrackingCommand::On(options) => {
                let target = options.redirect.map(|id| self.clients(&self.prepared, context).target(id, context));
                self.tracking.turn_on(self.profile.connection(), target.transpose()?, options, context)?;
            }
            TrackingCommand::Off => self.tracking.turn_off(context.shared),
            TrackingCommand::Caching(is_yes) => self.tracking.set_caching(is_yes)?,
            TrackingCommand::GetRedirect => return Ok(Reply::Number(self.tracking.redirect_id())),
            TrackingCommand::Info => return Ok(self.tracking.describe(context.shared)),
        }
        Ok(OK)
    }

    /// The clients as this one sees them. `prepared` is an argument, so that the result borrows no other field.
    pub(super) fn clients<'a>(&self, prepared: &'a Prepared, context: &ProcessorContext<'_>) -> Clients<'a> {
        Clients {
            own: self.client_info(context.now, context.user(), context.unread_bytes()),
            asks_peers: !self.profile.is_sentinel(),
            prepared,
        }
    }

    /// The line of this connection in CLIENT LIST. `user`: the name of its user.
    pub fn describe(&self, now: Time, user: &str) -> String {
        self.client_info(now, user, 0).line
    }

    pub(crate) fn client_info(&self, now: Time, user: &str, unread_bytes: usize) -> ClientInfo {
        let flags = [
            ('P', self.pubsub.is_subscriber()),
            ('x', self.transaction.is_open()),
            ('b', self.is_blocked()),
            ('t', self.tracking.is_on()),
            ('B', self.tracking.is_broadcast()),
        ];
        let flags: String = flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)).collect();

        let [channels, patterns, shards] =
            [Kind::Channel, Kind::Pattern, Kind::Shard].map(|kind| self.pubsub.count(kind));
        let state = format!(
            "flags={} db={} sub={channels} psub={patterns} ssub={shards} multi={} watch={} omem={unread_bytes} \
             cmd={} resp={} user={user} redir={}",
            if flags.is_empty() { "N" } else { &flags },
            self.db,
            self.transaction.len(),
            self.watches.keys().len(),
            self.replies.last_command(),
            self.protocol().number(),
            self.tracking.redirect_id(),
        );

        self.profile.info(now, user, self.pubsub.is_subscriber(), &state)
    }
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
        ("notify-keyspace-events", context.notifications().to_string()),
    ];

    let fixed = SETTINGS.into_iter().chain(ENCODING_SETTINGS).map(|(name, value)| (name, value.to_string()));
    let settings = fixed.chain(variable).filter(|(name, _)| is_wanted(name));
    Reply::Map(settings.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect())
}
