//! CLIENT LIST, KILL and UNBLOCK. They concern the connections of this node, and for a user who is no admin only that
//! user's own.

use super::transaction::Transaction;
use super::{ClientInfo, Context, Session};
use crate::redis::command::KillFilter;
use crate::redis::error::Error;
use crate::redis::resp::reply::{OK, Reply};
use crate::redis::shared::Signal;
use synod_paxos::time::Time;
use synod_redis::subscribers::Kind;

impl Session {
    /// The connections that the user may see.
    fn visible_clients(&self, context: &Context<'_>) -> Vec<ClientInfo> {
        let mut clients = context.node.other_connections();
        clients.retain(|client| context.is_admin() || client.user == context.user());
        clients.push(self.client_info(context.now, context.user()));
        clients
    }

    /// Whether a connection is open at this node, and the user may see it.
    pub(super) fn sees(&self, id: u64, context: &Context<'_>) -> bool {
        self.visible_clients(context).iter().any(|other| other.id == id)
    }

    pub(super) fn list_clients(&self, ids: Option<&[u64]>, flag: Option<&str>, context: &Context<'_>) -> Reply {
        let mut clients = self.visible_clients(context);
        clients.retain(|client| ids.is_none_or(|ids| ids.contains(&client.id)));
        clients.retain(|client| flag.is_none_or(|flag| flag == if client.is_subscriber { "P" } else { "N" }));
        Reply::Text(clients.into_iter().map(|client| client.line + "\n").collect())
    }

    pub(super) fn kill_clients(&mut self, filter: &KillFilter, context: &mut Context<'_>) -> Reply {
        let has = |client: &ClientInfo, field: &str| match field.split_once('=') {
            Some(("id", id)) => id.parse() == Ok(client.id),
            Some(("addr", address)) => address == client.address,
            Some(("laddr", address)) => client.local_address.is_some_and(|local| address.parse() == Ok(local)),
            Some(("user", user)) => user == client.user,
            _ => false, // no connection is of the type master or replica
        };
        let mut clients = self.visible_clients(context);
        clients.retain(|client| {
            (filter.includes_caller || client.id != self.id)
                && filter.fields.iter().all(|field| has(client, field))
                && filter.is_subscriber.is_none_or(|wanted| wanted == client.is_subscriber)
        });
        for ClientInfo { id, .. } in &clients {
            match *id == self.id {
                true => self.has_ended = true, // after this reply
                false => context.shared.killed.push(*id),
            }
        }
        match filter.is_old_form {
            true if clients.is_empty() => Error::new("ERR No such client").into(),
            true => OK,
            false => Reply::count(clients.len()),
        }
    }

    pub(super) fn unblock_client(&self, id: u64, is_error: bool, context: &mut Context<'_>) -> Reply {
        let is_blocked = context.shared.blocked.contains(&id) && (context.is_admin() || self.sees(id, context));
        if is_blocked {
            let error = is_error.then(|| Error::new("UNBLOCKED client unblocked via CLIENT UNBLOCK"));
            context.shared.signal(id, Signal::Unblock(error));
        }
        Reply::yes(is_blocked)
    }

    pub(crate) fn client_info(&self, now: Time, user: &str) -> ClientInfo {
        let (address, is_subscriber) = (self.address.clone(), !self.subscriptions.is_empty());
        let Session { id, local_address, .. } = *self;
        ClientInfo { id, address, local_address, user: user.into(), is_subscriber, line: self.describe(now, user) }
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
        let [channels, patterns, shards] =
            [Kind::Channel, Kind::Pattern, Kind::Shard].map(|kind| self.subscriptions.count(kind));
        let (Session { id, address, db, .. }, (command, active)) = (self, self.last);
        let local = self.local_address.map(|local| local.to_string()).unwrap_or_default();
        format!(
            "id={id} addr={address} laddr={local} name={name} age={} idle={} flags={flags} db={db} sub={channels} \
             psub={patterns} ssub={shards} multi={queued} watch={} cmd={command} resp={} user={user} lib-name={library} \
             lib-ver={version}",
            now.since(self.begun).as_secs(),
            now.since(active).as_secs(),
            self.watched.len(),
            self.protocol.number(),
        )
    }
}
