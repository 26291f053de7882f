//! What the node answers without the cluster, so also without a leader.

use super::transaction::Transaction;
use super::{Context, Facts, Session, scripts};
use crate::access::{Identity, Right, SecretHash, Users};
use crate::redis::command::table::{self, Spec};
use crate::redis::command::{Command, ConnectionCommand, Login, ReplyMode};
use crate::redis::error::Error;
use crate::redis::glob;
use crate::redis::resp::Protocol;
use crate::redis::resp::reply::{OK, Reply};
use bytes::Bytes;
use synod_paxos::time::Time;

/// The version of Redis that clients see. They use the features of that version, and no later ones.
pub(in crate::redis) const REDIS_VERSION: &str = "7.2.4";

/// The user that Redis has without any configuration.
const DEFAULT_USER: &str = "default";

/// The settings that clients ask for.
const SETTINGS: [(&str, &str); 11] = [
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("databases", "1"),
    ("maxmemory", "0"),
    ("maxmemory-policy", "noeviction"),
    ("notify-keyspace-events", "g$xKE"),
    ("proto-max-bulk-len", "1048576"),
    ("replica-read-only", "no"),
    ("save", ""),
    ("slave-read-only", "no"),
    ("timeout", "0"),
];

/// Whether a command runs at once also between MULTI and EXEC.
pub(super) fn is_immediate(command: &Command) -> bool {
    matches!(
        command,
        Command::Connection(ConnectionCommand::Quit | ConnectionCommand::Reset | ConnectionCommand::ClientReply(_))
    )
}

impl Session {
    pub(super) fn answer(&mut self, command: ConnectionCommand, context: &mut Context<'_>) -> Reply {
        match command {
            ConnectionCommand::Hello { protocol, login, name } => self.hello(protocol, login, name, context),
            ConnectionCommand::Auth(login) => self.log_in(&login, context).map_or_else(Reply::Error, |()| OK),
            ConnectionCommand::Ping { message } => self.pong(message),
            ConnectionCommand::Echo { message } => Reply::Bulk(message),
            ConnectionCommand::Select | ConnectionCommand::Accepted => OK,
            ConnectionCommand::Quit => {
                self.has_ended = true;
                OK
            }
            ConnectionCommand::Reset => {
                self.reset();
                self.end_subscriptions(|_| true, context);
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
            ConnectionCommand::Info { sections } => {
                Reply::Text(info(&context.node.facts(), &sections, context.is_admin()))
            }
            ConnectionCommand::CommandCount => Reply::count(table::TABLE.len()),
            ConnectionCommand::CommandList => {
                Reply::Array(table::TABLE.iter().map(|spec| Reply::text(spec.full_name())).collect())
            }
            ConnectionCommand::CommandInfo { names } => {
                let described = specs(&names).map(|spec| spec.map_or(Reply::NullArray, Spec::describe));
                Reply::Array(described.collect())
            }
            ConnectionCommand::CommandDocs { names } => {
                Reply::Map(specs(&names).flatten().map(Spec::explain).collect())
            }
            ConnectionCommand::ConfigGet { patterns } => settings(&patterns),
            ConnectionCommand::Help { container } => help(container),
            ConnectionCommand::ClientId => Reply::Number(i64::try_from(self.id).unwrap_or(i64::MAX)),
            ConnectionCommand::ClientInfo => Reply::Text(self.describe(context.now, context.user()) + "\n"),
            ConnectionCommand::ClientList { ids, flag } => self.list_clients(ids.as_deref(), flag, context),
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
            ConnectionCommand::Subscribe { .. } | ConnectionCommand::Unsubscribe { .. } => OK,
            ConnectionCommand::ScriptLoad { text } => scripts::load(&text, &mut context.shared.scripts),
            ConnectionCommand::ScriptExists { names } => scripts::exist(&names, &context.shared.scripts),
            ConnectionCommand::ScriptFlush => {
                context.shared.scripts.flush();
                OK
            }
            ConnectionCommand::Eval(_) | ConnectionCommand::EvalSha(_) => OK, // replaced by what they mean
            ConnectionCommand::Invalid(error) => error.into(),
        }
    }

    fn hello(
        &mut self,
        protocol: Option<Protocol>,
        login: Option<Login>,
        name: Option<Bytes>,
        context: &mut Context<'_>,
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
            ("id", Reply::Number(i64::try_from(self.id).unwrap_or(i64::MAX))),
            (
                "mode",
                Reply::text(if self.is_sentinel { "sentinel" } else { "standalone" }),
            ),
            ("role", Reply::text("master")),
            ("modules", Reply::Array(vec![])),
        ];
        facts.retain(|(name, _)| !self.is_sentinel || *name != "role");
        Reply::Map(
            facts
                .into_iter()
                .map(|(name, value)| (Reply::text(name), value))
                .collect(),
        )
    }

    /// Without users, only the default user exists, and it needs no password.
    fn log_in(&mut self, login: &Login, context: &mut Context<'_>) -> Result<(), Error> {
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
        self.transaction = None;
        self.unwatch();
    }

    /// The reply to CLIENT LIST. Names have no spaces, so none can pass for another field.
    fn list_clients(&self, ids: Option<&[u64]>, flag: Option<&str>, context: &Context<'_>) -> Reply {
        let mut lines = context.node.other_clients();
        if !context.is_admin() {
            let own_user = format!(" user={} ", context.user());
            lines.retain(|(_, line)| line.contains(&own_user));
        }
        lines.push((self.id, self.describe(context.now, context.user())));
        if let Some(ids) = ids {
            lines.retain(|(id, _)| ids.contains(id));
        }
        if let Some(field) = flag.map(|flag| format!(" flags={flag} ")) {
            lines.retain(|(_, line)| line.contains(&field));
        }
        Reply::Text(lines.into_iter().map(|(_, line)| line + "\n").collect())
    }

    /// The line of this connection in CLIENT LIST. `user`: the name of its user.
    pub fn describe(&self, now: Time, user: &str) -> String {
        let name = String::from_utf8_lossy(&self.name);
        let library = String::from_utf8_lossy(&self.library.0);
        let version = String::from_utf8_lossy(&self.library.1);
        let queued = self.transaction.as_ref().map_or(-1, Transaction::len);
        let protocol = self.protocol.number();
        let flags = if self.subscriptions.is_empty() { "N" } else { "P" };
        let [channels, patterns] = [false, true].map(|is_pattern| self.subscriptions.count(is_pattern));
        format!(
            "id={} addr={} name={name} age={} flags={flags} db=0 sub={channels} psub={patterns} multi={queued} watch={} resp={protocol} \
             user={user} lib-name={library} lib-ver={version}",
            self.id,
            self.address,
            now.since(self.begun).as_secs(),
            self.watched.len(),
        )
    }
}

impl Context<'_> {
    /// Without users, everybody is.
    fn is_admin(&self) -> bool {
        let users = self.node.users();
        users.is_none_or(|users| users.judge(self.identity, Right::Admin).is_ok())
    }

    /// The name of the connection's user.
    fn user(&self) -> &str {
        let user = self.node.users().and_then(|users| users.user(self.identity));
        user.map_or(DEFAULT_USER, |user| &user.name)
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

/// The rows with these names, or all rows.
fn specs(names: &[Bytes]) -> Box<dyn Iterator<Item = Option<&'static Spec>> + '_> {
    match names.is_empty() {
        true => Box::new(table::TABLE.iter().map(Some)),
        false => Box::new(names.iter().map(|name| table::by_name(name))),
    }
}

/// The subcommands of a command, as lines of text.
fn help(container: &str) -> Reply {
    let title = format!(
        "{} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        container.to_uppercase()
    );
    let mut lines = vec![title];
    for spec in table::TABLE {
        if let Some((first, subcommand)) = spec.name.split_once(' ')
            && first == container
        {
            lines.push(subcommand.to_uppercase());
            lines.push(format!("    {}.", spec.summary));
        }
    }
    lines.extend(["HELP".into(), "    Print this help.".into()]);
    Reply::Array(lines.into_iter().map(Reply::Line).collect())
}

fn settings(patterns: &[Bytes]) -> Reply {
    let is_wanted = |name: &str| {
        let matches = |pattern: &Bytes| glob::matches(&pattern.to_ascii_lowercase(), name.as_bytes());
        patterns.iter().any(matches)
    };
    let settings = SETTINGS.into_iter().filter(|(name, _)| is_wanted(name));
    Reply::Map(
        settings
            .map(|(name, value)| (Reply::text(name), Reply::text(value)))
            .collect(),
    )
}

/// The text of INFO: its sections, or those with these names. As in the status, only admins see the number of keys.
fn info(facts: &Facts, wanted: &[Bytes], is_admin: bool) -> String {
    let seconds = facts.uptime.as_secs();
    let sections: [(&str, String); 6] = [
        (
            "Server",
            format!(
                "redis_version:{REDIS_VERSION}\nserver_name:synod\nsynod_version:{}\nredis_mode:standalone\n\
                 arch_bits:64\nrun_id:{:040x}\ntcp_port:{}\nuptime_in_seconds:{seconds}\nuptime_in_days:{}\n\
                 synod_node:{}\n",
                env!("CARGO_PKG_VERSION"),
                facts.run_id,
                facts.port,
                seconds / 86_400,
                facts.node,
            ),
        ),
        ("Clients", format!("connected_clients:{}\n", facts.clients)),
        // Clients that see `loading` wait, and ask again after this number of seconds.
        (
            "Persistence",
            match facts.has_leader {
                true => "loading:0\n".into(),
                false => "loading:1\nloading_eta_seconds:1\n".into(),
            },
        ),
        ("Replication", "role:master\nconnected_slaves:0\n".into()),
        ("Cluster", "cluster_enabled:0\n".into()),
        (
            "Keyspace",
            match facts.keys {
                keys @ 1.. if is_admin => format!("db0:keys={keys},expires={},avg_ttl=0\n", facts.expiring_keys),
                _ => String::new(),
            },
        ),
    ];
    chosen_sections(&sections, wanted)
}

/// The text of these sections of INFO, or of those with the wanted names.
pub(in crate::redis) fn chosen_sections(sections: &[(&str, String)], wanted: &[Bytes]) -> String {
    let is_wanted = |name: &str| {
        let is_it = |section: &Bytes| {
            let all = ["all", "default", "everything"]
                .iter()
                .any(|all| section.eq_ignore_ascii_case(all.as_bytes()));
            all || section.eq_ignore_ascii_case(name.as_bytes())
        };
        wanted.is_empty() || wanted.iter().any(is_it)
    };
    let shown = sections.iter().filter(|(name, _)| is_wanted(name));
    let shown: Vec<String> = shown.map(|(name, lines)| format!("# {name}\n{lines}")).collect();
    shown.join("\n").replace('\n', "\r\n")
}
