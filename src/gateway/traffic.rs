//! The recent requests and bytes of each client, for `synod top`.
//!
//! A request only raises a counter of its connection. Every [`PERIOD`], the node notes the counters of all connections.
//! The *window* is the last whole period and the current one, so any number of observers can ask without keeping state.
//!
//! Many clients open a connection for each request. Closed connections are therefore summed by [`Source`].

use crate::access::Users;
use crate::client::Client;
use crate::port::Port;
use crate::session::ProtocolSession;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;
use synod_paxos::time::Time;

const PERIOD: Duration = Duration::from_secs(5);
/// The sources of closed connections that are told apart. Further ones share one sum for each port and user.
const SOURCES_MAX: usize = 1024;
/// A client's name is cut to this many characters.
const NAME_CHARS_MAX: usize = 64;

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

/// The traffic of an open connection in the window, or that of all closed ones of a source.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) source: Source,
    pub(crate) address: String,
    /// The connection, or the last one that has closed.
    pub(crate) connection: u64,
    pub(crate) tally: Tally,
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
}

impl Tally {
    /// What a connection has done since its counters were at `mark`.
    fn since(mark: Tally, client: &Client) -> Tally {
        Tally {
            requests: client.requests.saturating_sub(mark.requests),
            bytes_in: client.buffers.received().saturating_sub(mark.bytes_in),
            bytes_out: client.buffers.output.total().saturating_sub(mark.bytes_out),
            closed: 0,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes_in + self.bytes_out
    }
}

impl Source {
    /// `None`: the connection has never asked for data, like those of probes and of `synod top` itself.
    fn of(client: &Client, session: &dyn ProtocolSession, users: Option<&Users>) -> Option<Source> {
        Some(Source {
            port: client.port.filter(|_| client.requests > 0 || client.has_watched)?,
            host: Some(client.remote?.ip()),
            user: users.and_then(|users| users.user(&client.identity)).map(|user| user.name.clone()),
            name: session.client_name().map(|name| name.chars().take(NAME_CHARS_MAX).collect()),
        })
    }
}

impl Row {
    /// The row of an open connection, unless it was idle throughout the window.
    pub(crate) fn of(client: &Client, session: &dyn ProtocolSession, users: Option<&Users>) -> Option<Row> {
        let tally = Some(Tally::since(client.traffic_marks[0], client)).filter(|tally| *tally != Tally::default())?;
        let source = Source::of(client, session, users)?;
        Some(Row { source, address: client.address(), connection: client.id, tally })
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
            client.traffic_marks = [client.traffic_marks[1], Tally::since(Tally::default(), client)];
        }
        self.closed.retain(|_, closed| {
            closed.tallies = [closed.tallies[1], Tally::default()];
            closed.tallies[0].closed > 0
        });
    }

    /// Moves the counts of a connection whose session ends to its source.
    pub(crate) fn on_close(&mut self, client: &mut Client, session: &dyn ProtocolSession, users: Option<&Users>) {
        let Some(mut source) = Source::of(client, session, users) else { return };
        if self.closed.len() >= SOURCES_MAX && !self.closed.contains_key(&source) {
            source = Source { host: None, name: None, ..source };
        }
        let closed = self.closed.entry(source).or_default();
        closed.last_connection = client.id;
        for (sum, mark) in closed.tallies.iter_mut().zip(client.traffic_marks) {
            let tally = Tally::since(mark, client);
            sum.requests += tally.requests;
            sum.bytes_in += tally.bytes_in;
            sum.bytes_out += tally.bytes_out;
            sum.closed += 1;
        }
        client.requests = 0; // a lingering connection is not counted again
    }

    pub(crate) fn closed_rows(&self) -> impl Iterator<Item = Row> {
        self.closed.iter().map(|(source, closed)| Row {
            source: source.clone(),
            address: source.host.map_or("others".into(), |host| host.to_string()),
            connection: closed.last_connection,
            tally: closed.tallies[0],
        })
    }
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
            traffic.on_close(&mut client(2, 1), &Lingering, None);
            let now = Time::from_millis(now_s * 1000);
            while traffic.is_period_over(now) {
                traffic.next_period([&mut open].into_iter(), now);
            }
            assert_eq!(traffic.window_start(), Time::from_millis(start_s * 1000));
            for row in [Row::of(&open, &Lingering, None), traffic.closed_rows().next()] {
                assert_eq!(row.map_or(0, |row| row.tally.requests), requests, "at {now_s} s");
            }
        }
    }

    #[test]
    fn sources_are_bounded() {
        let mut traffic = Traffic::default();
        (0..3000).for_each(|host| traffic.on_close(&mut client(host, 1), &Lingering, None));
        assert_eq!(traffic.closed_rows().count(), SOURCES_MAX + 1);
        assert_eq!(traffic.closed_rows().map(|row| row.tally.requests).sum::<u64>(), 3000);
    }
}
