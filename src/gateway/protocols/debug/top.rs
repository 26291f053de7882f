//! `top`: the busiest clients and keys of this node, in the window of [`traffic`](crate::traffic).
//! It also shows slow commands, clients that do not read, and hosts that fail to sign in.
//!
//! `TopView` documents the fields. These rules decide what the lists contain:
//! * `clients` has the 20 clients with the most requests in the last 5 to 10 s, and of the others the 20 with the most
//!   bytes. A row is an open connection, or a host with its closed connections. A host's row includes HTTP connections
//!   that now serve another user. `name` has up to 64 characters. The last request is preferably one with a key.
//! * `client_sums` adds the 20 sums with the most connections.
//! * `keys` and `slow_commands` have up to 20 rows, and `slow_readers` up to 20 connected and 20 dropped clients.

use crate::context::Context;
use crate::trace::recorder::REQUESTS_MAX;
use crate::trace::report::{Request, at_us, is_read};
use crate::traffic::{Row, Source, Tally, backlog};
use crate::views::top::{Backlog, ClientLoad, KeyLoad, SlowCommand, TopView};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of keys, and of clients for each measure.
const ROWS: usize = 20;
/// What clients are ranked by, in this order.
const MEASURES: [Measure; 3] = [|row| row.tally.requests, |row| row.tally.bytes(), |row| row.open];
/// How long a slow command is shown.
const SLOW_COMMAND_MS: u64 = 60_000;
/// How long a dropped client is shown.
const DROPPED_FOR: Duration = Duration::from_secs(3600);
/// A client with this much unread output is shown as a slow reader.
const UNREAD_BYTES_MIN: usize = 1 << 20;

type Measure = fn(&Row) -> u64;

pub(super) fn view(context: &Context<'_>) -> TopView {
    let now_us = at_us(context.now);
    let start_us = at_us(context.shared.traffic.window_start());
    let mut sample = context.shared.monitor.event_log.recorder.requests();
    sample.retain(|request| answered_us(request) >= start_us);
    // A full sample may have lost older requests, so it covers only the time since its first one.
    let sample_start_us = if sample.len() == REQUESTS_MAX { answered_us(&sample[0]) } else { start_us };

    let mut connections = connections(context);
    let sums = sum_by_source(&connections);
    connections.retain(|row| row.tally != Tally::default());

    let mut view = TopView {
        window_us: now_us.saturating_sub(start_us),
        clients: busiest(connections, &MEASURES[..2], &sample),
        client_sums: busiest(sums, &MEASURES, &sample),
        sample_us: now_us.saturating_sub(sample_start_us),
        sampled_requests: sample.iter().filter_map(key_of).count() as u64,
        keys: busiest_keys(&sample),
        slow_commands: slow_commands(context),
        slow_readers: slow_readers(context),
        failed_sign_ins: context.shared.monitor.failed_sign_ins.recent(context.now),
    };

    if let Some(redactor) = context.redactor() {
        redactor.top(&mut view);
    }
    view
}

fn answered_us(request: &Request) -> u64 {
    request.at_us + request.took_us
}

/// Whether a request names only a lease, whose id then takes the place of the key.
fn is_for_lease(request: &Request) -> bool {
    request.keys == 0 && request.key.is_some()
}

fn key_of(request: &Request) -> Option<&[u8]> {
    if is_for_lease(request) { None } else { request.key.as_deref() }
}

/// All open connections and the sums of the closed ones, in descending order of requests.
fn connections(context: &Context<'_>) -> Vec<Row> {
    let access = &context.shared.access;
    let open = context.others.sorted().into_iter().filter_map(|other| Row::of(&other.client, &*other.session, access));
    let mut rows = Vec::from_iter(open.chain(context.shared.traffic.closed_rows()));
    rows.sort_by_key(|row| Reverse(row.tally.requests));
    rows
}

/// Each sum keeps the address and the connection of its first row.
fn sum_by_source(rows: &[Row]) -> Vec<Row> {
    let mut sums: BTreeMap<&Source, Row> = BTreeMap::new();
    for row in rows {
        sums.entry(&row.source).and_modify(|sum| sum.add(row)).or_insert_with(|| row.clone());
    }
    sums.into_values().collect()
}

/// The leading rows by the first measure, followed by the leading ones of the rest by the next measure, and so on.
fn busiest(mut rows: Vec<Row>, measures: &[Measure], sample: &[Request]) -> Vec<ClientLoad> {
    for (rank, measure) in measures.iter().enumerate() {
        if let Some(rest) = rows.get_mut(rank * ROWS..) {
            rest.sort_by_key(|row| Reverse(measure(row)));
        }
    }
    rows.into_iter().take(measures.len() * ROWS).map(|row| client(row, sample)).collect()
}

/// Converts a row to what `top` shows, and adds the client's last request from `sample`.
fn client(row: Row, sample: &[Request]) -> ClientLoad {
    // The time of an answer is the sum of two rounded figures, so it can be one microsecond early.
    let period = at_us(row.period.start).saturating_sub(1)..at_us(row.period.end).saturating_sub(1);
    let own =
        sample.iter().filter(|request| request.connection == row.connection && period.contains(&answered_us(request)));
    // A client's very last request may only clean up. Prefer the last one with a key, which says more about its work.
    let last = own.max_by_key(|request| (key_of(request).is_some(), is_for_lease(request)));

    ClientLoad {
        address: row.address,
        connections: row.open,
        closed: row.tally.closed,
        port: row.source.port.protocol(),
        user: row.source.user,
        name: row.source.name,
        requests: row.tally.requests,
        bytes_in: row.tally.bytes_in,
        bytes_out: row.tally.bytes_out,
        last_op: last.map(|request| if is_for_lease(request) { "lease".into() } else { request.op.to_string() }),
        last_key: last.and_then(|request| request.key.clone()),
    }
}

fn busiest_keys(sample: &[Request]) -> Vec<KeyLoad> {
    let mut counts: BTreeMap<&[u8], (u64, u64)> = BTreeMap::new();
    for request in sample {
        let Some(key) = key_of(request) else { continue };
        let (reads, writes) = counts.entry(key).or_default();
        if is_read(&request.op) {
            *reads += 1;
        } else {
            *writes += 1;
        }
    }

    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, (reads, writes))| Reverse(reads + writes));
    counts.into_iter().take(ROWS).map(|(key, (reads, writes))| KeyLoad { key: key.into(), reads, writes }).collect()
}

/// Sums up the recent entries of the Redis slow log by host, user, command and script. The largest total time comes
/// first.
fn slow_commands(context: &Context<'_>) -> Vec<SlowCommand> {
    let since_ms = (context.unix_us() / 1000).saturating_sub(SLOW_COMMAND_MS);
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let mut rows = BTreeMap::new();
    for entry in context.front.slow_log().into_iter().filter(|entry| entry.unix_ms >= since_ms) {
        let Some(name) = entry.words.first() else { continue };
        let command = text(name).to_uppercase();
        let is_call = command.starts_with("EVALSHA") || command.starts_with("FCALL");
        let script = if is_call { entry.words.get(1).map(|name| text(name)) } else { None };
        let keys = synod_redis::table::by_name(name).map(|spec| spec.keys(&entry.words)).unwrap_or_default();

        // The connections of a pool share one row, which shows the address of the newest run.
        let host = entry.client.map(|address| address.ip());
        let row =
            rows.entry((host, entry.user.clone(), command.clone(), script.clone())).or_insert_with(|| SlowCommand {
                address: entry.client.map(|address| address.to_string()),
                user: Some(text(&entry.user)).filter(|user| !user.is_empty()),
                command,
                script,
                key: keys.first().map(|named| named.key.to_vec()),
                runs: 0,
                took_us: 0,
            });
        row.runs += 1;
        row.took_us += entry.took_us;
    }

    let mut rows = Vec::from_iter(rows.into_values());
    rows.sort_by_key(|row| Reverse(row.took_us));
    rows.truncate(ROWS);
    rows
}

fn slow_readers(context: &Context<'_>) -> Vec<Backlog> {
    let access = &context.shared.access;
    let open = context.others.sorted().into_iter().filter(|other| other.client.unsent_bytes() >= UNREAD_BYTES_MIN);
    let mut rows = Vec::from_iter(open.map(|other| backlog(&other.client, &*other.session, access)));
    rows.sort_by_key(|row| Reverse(row.unread_bytes));
    rows.truncate(ROWS);

    // Clients that were recently dropped for not reading follow the open connections.
    for (at, row) in &context.shared.monitor.slow_readers {
        let age = context.now.since(*at);
        if age < DROPPED_FOR {
            rows.push(Backlog { dropped_ms_ago: Some(age.as_millis() as u64), ..row.clone() });
        }
    }
    rows
}
