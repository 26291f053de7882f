//! The Sentinel port, which answers like a Redis Sentinel. Clients ask it for the address of a node that serves them.
//!
//! Every node serves every command, so there are no replicas and no votes here. `view`: which node clients are sent to.
//! `switches`: when subscribers are told to move.
//!
//! Not here: commands on the connection itself, which are those of `session`.
//!
//! `docs/reference/redis.md` has the rules that users see.

mod answers;
mod switches;
#[cfg(test)]
mod tests;
mod view;

pub use switches::{Switch, Switches};
pub use view::{Place, View};

use super::channels::Channel;
use super::error::Error;
use super::resp::{Protocol, Reply};
use super::session::{CommandProcessor, ProcessorContext, Profile, pong_message, subscriber_refusal};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeSet;
use synod_paxos::time::Time;
use view::host_and_port;

/// The channel with the messages about another address.
const SWITCH_CHANNEL: &str = "+switch-master";
/// Maximum number of channels and patterns of one connection.
const SUBSCRIPTIONS_MAX: usize = 100;
/// Longest name of a channel, bytes.
const CHANNEL_BYTES_MAX: usize = 256;

/// One connection.
#[derive(Debug)]
pub struct Sentinel {
    session: CommandProcessor,
    channels: BTreeSet<Channel>,
}

impl Sentinel {
    /// A new connection, with its number and the address of the client.
    pub fn new(id: u64, address: String, now: Time) -> Sentinel {
        Sentinel::of(Profile::new(id, address, now))
    }

    pub(crate) fn of(profile: Profile) -> Sentinel {
        Sentinel { session: CommandProcessor::of(profile.of_sentinel()), channels: BTreeSet::new() }
    }

    /// The settings of the connection.
    pub fn session(&self) -> &CommandProcessor {
        &self.session
    }

    pub(crate) fn dismiss(&mut self) {
        self.session.dismiss();
    }

    /// Answers all whole requests in the input.
    pub fn receive(&mut self, input: &mut BytesMut, view: &View, context: &mut ProcessorContext<'_>) {
        while let Some(words) = self.session.next_words(input, context) {
            self.run(&words, view, context);
        }
    }

    /// The `+switch-master` messages that send the client to another address. They are empty unless it has subscribed.
    pub fn announce(&self, service: &str, from: &str, to: &str) -> Vec<u8> {
        let (old_host, old_port) = host_and_port(from);
        let (host, port) = host_and_port(to);
        let text = format!("{service} {old_host} {old_port} {host} {port}");

        let mut out = Vec::new();
        for channel in self.channels.iter().filter(|channel| channel.matches(SWITCH_CHANNEL.as_bytes())) {
            let head = if channel.is_pattern {
                vec!["pmessage".into(), channel.name.clone()]
            } else {
                vec!["message".into()]
            };
            let words = head.into_iter().chain([SWITCH_CHANNEL.into(), text.clone().into()]);
            Reply::Push(words.map(Reply::Bulk).collect()).write(self.session.protocol(), &mut out);
        }
        out
    }

    /// Runs a command of the Sentinel port, and writes its reply.
    fn run(&mut self, words: &[Bytes], view: &View, context: &mut ProcessorContext<'_>) {
        let name = words[0].to_ascii_lowercase();

        // In RESP2, a subscriber could not tell a reply from a message, so it may use only a few commands.
        let is_limited = !self.channels.is_empty() && self.session.protocol() == Protocol::Resp2;
        match &name[..] {
            b"ping" if is_limited => return self.session.reply(&pong_message(words.get(1).cloned()), context),
            b"subscribe" | b"psubscribe" | b"unsubscribe" | b"punsubscribe" | b"quit" | b"reset" | b"ping" => {}
            _ if is_limited => {
                let error = subscriber_refusal(&String::from_utf8_lossy(&name[..name.len().min(CHANNEL_BYTES_MAX)]));
                return self.session.reply(&error.into(), context);
            }
            _ => {}
        }

        // These commands need a login. PING is among them, because the Redisson client sends its password to a Sentinel
        // only after a PING was refused.
        let is_for_users = matches!(
            &name[..],
            b"sentinel" | b"info" | b"role" | b"ping" | b"subscribe" | b"psubscribe" | b"unsubscribe" | b"punsubscribe"
        );
        if is_for_users && context.needs_login() {
            let error = self.session.deny_stranger(&String::from_utf8_lossy(&name), context);
            return self.session.reply(&error.into(), context);
        }

        let arguments = &words[1..];
        let reply = match &name[..] {
            b"sentinel" => {
                context.shared.has_named_master |= answers::names_master(arguments);
                answers::sentinel(arguments, view, &context.node.facts())
            }
            b"info" => answers::info(view, &context.node.facts(), arguments),
            b"role" => {
                Reply::Array(vec![Reply::text("sentinel"), Reply::Array(vec![Reply::text(view.service.clone())])])
            }
            b"subscribe" | b"psubscribe" if arguments.is_empty() => {
                Error::arity(&String::from_utf8_lossy(&name)).into()
            }
            b"subscribe" | b"psubscribe" | b"unsubscribe" | b"punsubscribe" => {
                return self.subscribe(&name, arguments, context);
            }
            b"reset" => {
                self.channels.clear();
                return self.session.run_own(words, context);
            }
            b"auth" | b"client" | b"echo" | b"hello" | b"ping" | b"quit" | b"select" | b"time" => {
                return self.session.run_own(words, context);
            }
            _ => Error::unknown_command(words).into(),
        };

        self.session.reply(&reply, context);
    }

    /// Runs SUBSCRIBE, UNSUBSCRIBE or one of their pattern forms. Each channel gets a reply of its own, with the number
    /// of subscriptions that the connection has afterwards.
    fn subscribe(&mut self, command: &[u8], names: &[Bytes], context: &mut ProcessorContext<'_>) {
        let is_pattern = command.starts_with(b"p");
        let is_new = !command.ends_with(b"unsubscribe");
        let of_kind = self.channels.iter().filter(|channel| channel.is_pattern == is_pattern);
        let names = if names.is_empty() {
            of_kind.map(|channel| channel.name.clone()).collect()
        } else {
            names.to_vec()
        };
        let confirmation =
            |name, count| Reply::Push(vec![Reply::Bulk(Bytes::copy_from_slice(command)), name, Reply::count(count)]);

        // UNSUBSCRIBE alone ends all subscriptions, and has a reply even if there is none.
        if names.is_empty() {
            self.session.reply(&confirmation(Reply::Null, self.channels.len()), context);
        }

        for name in names {
            if is_new && (name.len() > CHANNEL_BYTES_MAX || self.channels.len() >= SUBSCRIPTIONS_MAX) {
                let error = Error::new("ERR too many channels, or the name of one is too long");
                self.session.reply(&error.into(), context);
                continue;
            }

            // The name is copied, because a slice would keep the rest of the request in memory.
            let channel = Channel { is_pattern, name: Bytes::copy_from_slice(&name) };
            if is_new {
                self.channels.insert(channel);
            } else {
                self.channels.remove(&channel);
            }
            self.session.reply(&confirmation(Reply::Bulk(name), self.channels.len()), context);
        }
    }
}
