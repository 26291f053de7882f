//! The gateway's connections by id.

use crate::client::Client;
use crate::context::Context;
use crate::driver::Driver;
use crate::front::Front;
use crate::limits::{READING_GAP_MAX, SMALL_ANSWER_BYTES};
use crate::session::ProtocolSession;
use crate::shared::Shared;
use crate::stalls::forget_stalls;
use foldhash::fast::FixedState;
use std::cell::Cell;
use std::time::Duration;
use synod_paxos::time::Time;

/// A client with the session of its protocol.
#[derive(Debug)]
pub struct Connection {
    /// What the gateway keeps for it.
    pub client: Client,
    /// What its protocol keeps.
    pub session: Box<dyn ProtocolSession>,
}

/// A subscriber whose socket takes no more output.
#[derive(Debug)]
pub(crate) struct SlowSubscriber {
    pub(crate) id: u64,
    /// The subscriber's output that counts towards the memory limit.
    pub(crate) bytes: usize,
    /// For how long its socket has accepted nothing.
    pub(crate) stuck: Duration,
}

/// All connections.
#[derive(Debug, Default)]
pub struct Table {
    /// `None`: the place is unused, or its session takes a step, in which it may look at the others.
    connections: Vec<Option<Box<Connection>>>,
    #[expect(clippy::disallowed_types, reason = "it is never iterated")]
    places: hashbrown::HashMap<u64, usize, FixedState>,
    unused: Vec<usize>,
    /// The last id that was looked up, and its place. A read or write looks up the same connection several times.
    last: Cell<(u64, Option<usize>)>,
}

impl Table {
    pub(crate) fn insert(&mut self, client: Client, session: Box<dyn ProtocolSession>) {
        let place = self.unused.pop().unwrap_or_else(|| {
            self.connections.push(None);
            self.connections.len() - 1
        });
        let before = self.places.insert(client.id, place);
        assert!(before.is_none(), "numbers-never-repeat: two connections have the number {}", client.id);
        self.last.set((client.id, Some(place)));
        self.connections[place] = Some(Box::new(Connection { client, session }));
    }

    #[inline]
    fn place(&self, id: u64) -> Option<usize> {
        match self.last.get() {
            (last, place) if last == id => place,
            _ => self.look_up(id),
        }
    }

    #[inline(never)]
    fn look_up(&self, id: u64) -> Option<usize> {
        let place = self.places.get(&id).copied();
        self.last.set((id, place));
        place
    }

    #[inline]
    pub(crate) fn client(&self, id: u64) -> Option<&Client> {
        Some(&self.connections[self.place(id)?].as_ref()?.client)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: u64) -> Option<&mut Connection> {
        let place = self.place(id)?;
        self.connections[place].as_deref_mut()
    }

    /// All connections, oldest first.
    pub fn sorted(&self) -> Vec<&Connection> {
        let mut all: Vec<&Connection> = self.connections.iter().filter_map(Option::as_deref).collect();
        all.sort_unstable_by_key(|connection| connection.client.id);
        all
    }

    pub(crate) fn clients_mut(&mut self) -> impl Iterator<Item = &mut Client> {
        self.connections.iter_mut().flatten().map(|connection| &mut connection.client)
    }

    /// The subscribers with a backlog. The last one is most to blame: by size alone, that could be a reader that has just got
    /// a burst, and by time alone a paused one that holds almost nothing.
    pub(crate) fn slow_subscribers(&self, now: Time) -> Vec<SlowSubscriber> {
        let mut all = Vec::new();
        for Connection { client, session } in self.connections.iter().filter_map(Option::as_deref) {
            if let Some(since) = client.buffers.stuck_since
                && client.counted.output > SMALL_ANSWER_BYTES
                && session.gets_pushes()
            {
                all.push(SlowSubscriber { id: client.id, bytes: client.counted.output, stuck: now.since(since) });
            }
        }
        all.sort_by_key(|slow| (slow.stuck + READING_GAP_MAX).as_millis() * slow.bytes as u128);
        all
    }

    /// The node has stood still for this long.
    pub(crate) fn on_stall(&mut self, stall: Duration, service_time: Time) {
        for connection in self.connections.iter_mut().flatten() {
            let Connection { client, session } = &mut **connection;
            client.stalled.note(stall, client.buffers.received(), service_time);
            forget_stalls(client, &**session, || service_time);
        }
    }

    /// Runs one step of a session, and removes the connection if it closes. `None`: there is no such connection.
    pub(crate) fn step<T>(
        &mut self,
        shared: &mut Shared,
        front: &mut dyn Front,
        id: u64,
        now: Time,
        step: impl FnOnce(&mut Driver<'_>) -> T,
    ) -> Option<T> {
        let place = self.place(id)?;
        // The connection leaves the table during its step, so that the session can look at the other connections.
        let mut connection = self.connections[place].take()?;
        let Connection { client, session } = &mut *connection;
        let had_output = client.unsent_bytes() > 0;

        let context = Context { now, client, shared, front, others: self, answered: Vec::new() };
        let mut driver = Driver { session, context };
        let result = step(&mut driver);

        if driver.finish_step(had_output) {
            self.connections[place] = Some(connection);
        } else {
            self.places.remove(&id);
            self.last.set((id, None));
            self.unused.push(place);
        }
        Some(result)
    }
}
