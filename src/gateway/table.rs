//! The gateway's connections by id.

use crate::client::Client;
use crate::context::{Context, OtherClients};
use crate::driver::Driver;
use crate::session::Session;
use crate::shared::Shared;
use foldhash::fast::FixedState;
use synod_paxos::time::Time;

/// A client with the session of its protocol.
#[derive(Debug)]
pub(crate) struct Connection {
    pub(crate) client: Client,
    pub(crate) session: Box<dyn Session>,
}

/// All connections. An entry is `None` while its session takes a step, in which it may look at the others.
#[derive(Debug, Default)]
#[expect(clippy::disallowed_types, reason = "`Table::sorted` is the only iteration")]
pub(crate) struct Table(hashbrown::HashMap<u64, Option<Box<Connection>>, FixedState>);

impl Table {
    pub(crate) fn insert(&mut self, client: Client, session: Box<dyn Session>) {
        self.0.insert(client.id, Some(Box::new(Connection { client, session })));
    }

    pub(crate) fn client(&self, id: u64) -> Option<&Client> {
        Some(&self.0.get(&id)?.as_ref()?.client)
    }

    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Connection> {
        self.0.get_mut(&id)?.as_deref_mut()
    }

    /// All connections, oldest first.
    pub(crate) fn sorted(&self) -> Vec<&Connection> {
        let mut all: Vec<&Connection> = self.0.values().filter_map(Option::as_deref).collect();
        all.sort_unstable_by_key(|connection| connection.client.id);
        all
    }

    /// Runs one step of a session, and removes the connection if it closes. `None`: there is no such connection.
    pub(crate) fn step<T>(
        &mut self,
        shared: &mut Shared,
        id: u64,
        now: Time,
        step: impl FnOnce(&mut Driver<'_>) -> T,
    ) -> Option<T> {
        let mut connection = self.0.get_mut(&id)?.take()?;
        let Connection { client, session } = &mut *connection;
        let had_output = client.unsent_bytes() > 0;
        let context = Context {
            now,
            client,
            shared,
            others: self,
            answered: Vec::new(),
        };
        let mut driver = Driver { session, context };
        let result = step(&mut driver);
        match driver.finish_step(had_output) {
            true => self.0.insert(id, Some(connection)),
            false => self.0.remove(&id),
        };
        Some(result)
    }
}

impl OtherClients for Table {
    fn describe(&self, now: Time, user: &dyn Fn(&Client) -> String) -> Vec<(u64, String)> {
        let line = |other: &Connection| Some((other.client.id, other.session.describe(now, &user(&other.client))?));
        self.sorted().into_iter().filter_map(line).collect()
    }
}
