//! CLIENT LIST, KILL and UNBLOCK. They concern the connections of this node, and for a user who is no admin only that
//! user's own.
//!
//! Connections are selected by the fields of their lines. Names have no spaces, so none can pass for another field.

use super::transaction::Transaction;
use super::{Context, Session};
use crate::redis::command::KillFilter;
use crate::redis::error::Error;
use crate::redis::resp::reply::{OK, Reply};
use crate::redis::shared::Signal;
use synod_paxos::time::Time;

fn has_field(line: &str, field: &str) -> bool {
    line.split(' ').any(|present| present == field)
}

fn is_subscriber(line: &str) -> bool {
    has_field(line, "flags=P")
}

impl Session {
    /// The connections that the user may see, with their lines.
    fn visible_clients(&self, context: &Context<'_>) -> Vec<(u64, String)> {
        let mut lines = context.node.other_clients();
        if !context.is_admin() {
            let own_user = format!("user={}", context.user());
            lines.retain(|(_, line)| has_field(line, &own_user));
        }
        lines.push((self.id, self.describe(context.now, context.user())));
        lines
    }

    pub(super) fn list_clients(&self, ids: Option<&[u64]>, flag: Option<&str>, context: &Context<'_>) -> Reply {
        let mut lines = self.visible_clients(context);
        lines.retain(|(id, _)| ids.is_none_or(|ids| ids.contains(id)));
        lines.retain(|(_, line)| flag.is_none_or(|flag| flag == if is_subscriber(line) { "P" } else { "N" }));
        Reply::Text(lines.into_iter().map(|(_, line)| line + "\n").collect())
    }

    pub(super) fn kill_clients(&mut self, filter: &KillFilter, context: &mut Context<'_>) -> Reply {
        // A node has one Redis port, so only the port of a local address matters.
        let own_port = format!(":{}", context.node.facts().port);
        let has = |line: &str, field: &str| {
            has_field(line, field) || field.starts_with("laddr=") && field.ends_with(&own_port)
        };
        let mut lines = self.visible_clients(context);
        lines.retain(|(id, line)| {
            (filter.includes_caller || *id != self.id)
                && filter.fields.iter().all(|field| has(line, field))
                && filter.is_subscriber.is_none_or(|wanted| wanted == is_subscriber(line))
        });
        for (id, _) in &lines {
            match *id == self.id {
                true => self.has_ended = true, // after this reply
                false => context.shared.killed.push(*id),
            }
        }
        match filter.is_old_form {
            true if lines.is_empty() => Error::new("ERR No such client").into(),
            true => OK,
            false => Reply::count(lines.len()),
        }
    }

    pub(super) fn unblock_client(&self, id: u64, is_error: bool, context: &mut Context<'_>) -> Reply {
        let is_visible = || context.is_admin() || self.visible_clients(context).iter().any(|(other, _)| *other == id);
        let is_blocked = context.shared.blocked.contains(&id) && is_visible();
        if is_blocked {
            let error = is_error.then(|| Error::new("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
            context.shared.signal(id, Signal::Unblock(error));
        }
        Reply::yes(is_blocked)
    }

    /// The line of this connection in CLIENT LIST. `user`: the name of its user.
    pub fn describe(&self, now: Time, user: &str) -> String {
        let name = String::from_utf8_lossy(&self.name);
        let library = String::from_utf8_lossy(&self.library.0);
        let version = String::from_utf8_lossy(&self.library.1);
        let queued = self.transaction.as_ref().map_or(-1, Transaction::len);
        let flags = match (self.subscriptions.is_empty(), self.is_blocked(), &self.transaction) {
            (false, ..) => "P",
            (_, true, _) => "b",
            (.., Some(_)) => "x",
            _ => "N",
        };
        let [channels, patterns] = [false, true].map(|is_pattern| self.subscriptions.count(is_pattern));
        let (Session { id, address, db, .. }, (command, active)) = (self, self.last);
        format!(
            "id={id} addr={address} name={name} age={} idle={} flags={flags} db={db} sub={channels} psub={patterns} \
             multi={queued} watch={} cmd={command} resp={} user={user} lib-name={library} lib-ver={version}",
            now.since(self.begun).as_secs(),
            now.since(active).as_secs(),
            self.watched.len(),
            self.protocol.number(),
        )
    }
}
