//! The recent requests and bytes of each client, for `synod top`.
//!
//! A request only raises a counter of its connection. Every [`PERIOD`], the node notes the counters of all connections.
//! The *window* is the last whole period and the current one, so any number of observers can ask without keeping state.
//!
//! Many clients open a connection for each request. Closed connections are therefore summed by [`Source`].
//! So is the traffic of a connection's earlier users, because an HTTP proxy shares its connections among them.

use crate::access::{Access, Identity};
use crate::client::{Client, State};
use crate::port::Port;
use crate::session::ProtocolSession;
use crate::views::top::Backlog;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::Range;
use std::time::Duration;
use synod_paxos::time::Time;

const PERIOD: Duration = Duration::from_secs(5);
/// The sources of closed connections that are told apart. Further ones share one sum for each port and user.
const SOURCES_MAX: usize = 1024;
/// A client's name is cut to this many characters.
const NAME_CHARS_MAX: usize = 64;
const FOREVER: Time = Time(u64::MAX);

/// What one or several connections have done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    pub(crate) requests: u64,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    /// The number of connections that have closed.
    pub(crate) closed: u64,
}

/// Who is behind a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub(crate) port: Port,
    /// `None`: any host beyond [`SOURCES_MAX`].
    pub(crate) host: Option<IpAddr>,
    pub(crate) user: Option<String>,
    pub(crate) name: Option<String>,
}

/// The traffic of an open connection in the window, or that of several connections of a source.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) source: Source,
    pub(crate) address: String,
    /// The connection, or the last one that has closed.
    pub(crate) connection: u64,
    /// When that connection belonged to the source.
    pub(crate) period: Range<Time>,
    pub(crate) tally: Tally,
    /// The number of open connections.
    pub(crate) open: u64,
}

/// The window, and the connections that have closed in it.
#[derive(Debug, Default)]
pub(crate) struct Traffic {
    /// When the window began, and when the current period did.
    since: [Time; 2],
    closed: BTreeMap<Source, Closed>,
}

#[derive(Debug, Default)]
struct Closed {
    /// The sums since each of [`Traffic::since`].
    tallies: [Tally; 2],
    last_connection: u64,
    period: Range<Time>,
}

impl Tally {
    /// What a connection has done since it was opened.
    fn total(client: &Client) -> Tally {
        Tally {
            requests: client.requests,
            bytes_in: client.buffers.received(),
            bytes_out: client.buffers.output.total(),
            closed: 0,
        }
    }

    fn combine(self, other: Tally, operation: impl Fn(u64, u64) -> u64) -> Tally {
        Tally {
            requests: operation(self.requests, other.requests),
            bytes_in: operation(self.bytes_in, other.bytes_in),
            bytes_out: operation(self.bytes_out, other.bytes_out),
            closed: operation(self.closed, other.closed),
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes_in + self.bytes_out
    }
}

impl Source {
    /// `None`: there is no socket, because another node has sent the command.
    fn of(client: &Client, user: Option<String>, name: Option<String>) -> Option<Source> {
        Some(Source { port: client.port?, host: Some(client.remote?.ip()), user, name })
    }
}

impl Row {
    /// The row of a connection, unless its session has ended.
    pub(crate) fn of(client: &Client, session: &dyn ProtocolSession, access: &Access) -> Option<Row> {
        if client.state != State::Open {
            return None;
        }

        let tally = Tally::total(client).combine(client.traffic_marks[0], u64::saturating_sub);
        Some(Row {
            source: Source::of(client, user_name(&client.identity, access), client_name(session))?,
            address: client.address(),
            connection: client.id,
            period: client.user_since..FOREVER,
            tally: if has_asked_for_data(client) { tally } else { Tally::default() },
            open: 1,
        })
    }

    /// Adds the counts of another row of the same source.
    pub(crate) fn add(&mut self, other: &Row) {
        self.tally = self.tally.combine(other.tally, u64::saturating_add);
        self.open += other.open;
    }
}

impl Traffic {
    pub(crate) fn window_start(&self) -> Time {
        self.since[0]
    }

    #[inline]
    pub(crate) fn is_period_over(&self, now: Time) -> bool {
        now >= self.since[1] + PERIOD
    }

    /// Begins the next period. After a long sleep of the node, two calls bring the window up to date, so it needs no timer.
    #[cold]
    pub(crate) fn next_period<'a>(&mut self, clients: impl Iterator<Item = &'a mut Client>, now: Time) {
        self.since = [self.since[1], (self.since[1] + PERIOD).max(now - PERIOD)];
        for client in clients {
            client.traffic_marks = [client.traffic_marks[1], Tally::total(client)];
        }
        self.closed.retain(|_, closed| {
            closed.tallies = [closed.tallies[1], Tally::default()];
            closed.tallies[0] != Tally::default()
        });
    }

    /// Moves the counts of a connection whose session ends to its source.
    pub(crate) fn on_close(&mut self, client: &mut Client, session: &dyn ProtocolSession, access: &Access) {
        if !has_asked_for_data(client) {
            return;
        }
        let Some(source) = Source::of(client, user_name(&client.identity, access), client_name(session)) else {
            return;
        };
        self.add_to_source(source, client, Tally { closed: 1, ..Tally::total(client) }, FOREVER);
        client.requests = 0; // a lingering connection is not counted again
    }

    /// Moves the counts of a connection to its `previous` user. The last `new_bytes` of input are from the next one.
    #[cold]
    pub(crate) fn on_user_change(
        &mut self,
        client: &mut Client,
        previous: &Identity,
        access: &Access,
        new_bytes: usize,
        now: Time,
    ) {
        if !has_asked_for_data(client) {
            return;
        }
        let Some(source) = Source::of(client, user_name(previous, access), None) else { return };
        let mut total = Tally::total(client);
        total.bytes_in = total.bytes_in.saturating_sub(new_bytes as u64);
        self.add_to_source(source, client, total, now);
        client.traffic_marks = [total; 2];
        client.user_since = now;
    }

    /// Adds to a source what a connection has done until its counters reached `total`.
    fn add_to_source(&mut self, mut source: Source, client: &Client, total: Tally, until: Time) {
        if self.closed.len() >= SOURCES_MAX && !self.closed.contains_key(&source) {
            source = Source { host: None, name: None, ..source };
        }
        let closed = self.closed.entry(source).or_default();
        closed.last_connection = client.id;
        closed.period = client.user_since..until;
        for (sum, mark) in closed.tallies.iter_mut().zip(client.traffic_marks) {
            *sum = sum.combine(total.combine(mark, u64::saturating_sub), u64::saturating_add);
        }
    }

    pub(crate) fn closed_rows(&self) -> impl Iterator<Item = Row> {
        self.closed.iter().map(|(source, closed)| Row {
            source: source.clone(),
            address: source.host.map_or("others".into(), |host| host.to_string()),
            connection: closed.last_connection,
            period: closed.period.clone(),
            tally: closed.tallies[0],
            open: 0,
        })
    }
}

/// Other connections cause no load worth showing. Those of probes and of `synod top` itself are examples.
fn has_asked_for_data(client: &Client) -> bool {
    client.requests > 0 || client.has_watched
}

/// Who a client is, and how much output waits for it.
pub(crate) fn backlog(client: &Client, session: &dyn ProtocolSession, access: &Access) -> Backlog {
    Backlog {
        address: client.address(),
        user: user_name(&client.identity, access),
        name: client_name(session),
        unread_bytes: client.unsent_bytes() as u64,
        dropped_ms_ago: None,
    }
}

fn user_name(identity: &Identity, access: &Access) -> Option<String> {
    Some(access.user(identity)?.name.clone())
}

fn client_name(session: &dyn ProtocolSession) -> Option<String> {
    Some(session.client_name()?.chars().take(NAME_CHARS_MAX).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buffers::Buffers;
    use crate::driver::Lingering;

    fn client(host: u32, requests: u64) -> Client {
        let remote = (host.to_be_bytes(), 4000).into();
        Client { port: Some(Port::Redis), requests, ..Client::new(1, Some(remote), Buffers::default()) }
    }

    #[test]
    fn window_forgets_old_traffic() {
        let mut traffic = Traffic::default();
        let mut open = client(1, 0);
        // Each step adds one request of each kind, and then lets time pass.
        for (now_s, start_s, requests) in [(4, 0, 1), (6, 0, 2), (11, 5, 1), (3600, 3595, 0), (3601, 3595, 1)] {
            open.requests += 1;
            traffic.on_close(&mut client(2, 1), &Lingering, &Access::Open);
            let now = Time::from_millis(now_s * 1000);
            while traffic.is_period_over(now) {
                traffic.next_period([&mut open].into_iter(), now);
            }
            assert_eq!(traffic.window_start(), Time::from_millis(start_s * 1000));
            for row in [Row::of(&open, &Lingering, &Access::Open), traffic.closed_rows().next()] {
                assert_eq!(row.map_or(0, |row| row.tally.requests), requests, "at {now_s} s");
            }
        }
    }

    #[test]
    fn silent_connection_counts_only_while_open() {
        let mut silent = client(1, 0);
        let row = Row::of(&silent, &Lingering, &Access::Open).unwrap();
        assert_eq!((row.open, row.tally), (1, Tally::default()));
        let mut traffic = Traffic::default();
        traffic.on_close(&mut silent, &Lingering, &Access::Open);
        silent.state = State::Lingering(FOREVER);
        assert!(Row::of(&silent, &Lingering, &Access::Open).is_none() && traffic.closed_rows().next().is_none());
    }

    #[test]
    fn sources_are_bounded() {
        let mut traffic = Traffic::default();
        for host in 0..3000 {
            traffic.on_close(&mut client(host, 1), &Lingering, &Access::Open);
        }
        assert_eq!(traffic.closed_rows().count(), SOURCES_MAX + 1);
        assert_eq!(traffic.closed_rows().map(|row| row.tally.requests).sum::<u64>(), 3000);
    }
}
