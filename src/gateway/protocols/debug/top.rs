//! `top`: the busiest clients and keys of this node, in the window of [`traffic`](crate::traffic).

use crate::context::Context;
use crate::port::Port;
use crate::trace::recorder::REQUESTS_MAX;
use crate::trace::report::{Request, at_us, is_read};
use crate::traffic::Row;
use serde_json::{Map, Value, json};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use synod_command::render::put_bytes;

/// The number of keys, of clients by requests, and of further clients by bytes.
const ROWS: usize = 20;

pub(super) fn view(context: &Context<'_>) -> Value {
    let now_us = at_us(context.now);
    let start_us = at_us(context.shared.traffic.window_start());
    let answered_us = |request: &Request| request.at_us + request.took_us;
    let mut sample = context.shared.monitor.event_log.recorder.requests();
    sample.retain(|request| answered_us(request) >= start_us);
    let sample_start_us = if sample.len() == REQUESTS_MAX { answered_us(&sample[0]) } else { start_us };
    json!({
        "window_us": now_us.saturating_sub(start_us),
        "clients": Vec::from_iter(busiest_clients(context).iter().map(|row| client(row, &sample))),
        "sample_us": now_us.saturating_sub(sample_start_us),
        "sampled_requests": sample.iter().filter(|request| request.key.is_some()).count(),
        "keys": busiest_keys(&sample),
    })
}

fn busiest_clients(context: &Context<'_>) -> Vec<Row> {
    let users = context.shared.users.as_ref();
    let open = context.others.sorted().into_iter().filter_map(|other| Row::of(&other.client, &*other.session, users));
    let mut rows = Vec::from_iter(open.chain(context.shared.traffic.closed_rows()));
    rows.sort_by_key(|row| Reverse(row.tally.requests));
    if let Some(rest) = rows.get_mut(ROWS..) {
        rest.sort_by_key(|row| Reverse(row.tally.bytes()));
    }
    rows.truncate(2 * ROWS);
    rows
}

fn client(row: &Row, sample: &[Request]) -> Value {
    let port = match row.source.port {
        Port::Api => "http".into(),
        port => port.to_string().to_lowercase(),
    };
    // A client may end with a request that only cleans up, so one with a key says more.
    let own = sample.iter().filter(|request| request.connection == row.connection);
    let last = own.max_by_key(|request| request.key.is_some());
    let mut view = json!({
        "address": row.address,
        "closed": row.tally.closed,
        "port": port,
        "user": row.source.user,
        "name": row.source.name,
        "requests": row.tally.requests,
        "bytes_in": row.tally.bytes_in,
        "bytes_out": row.tally.bytes_out,
        "last_op": last.map(|request| &request.op),
    });
    if let (Value::Object(fields), Some(key)) = (&mut view, last.and_then(|request| request.key.as_ref())) {
        put_bytes(fields, "last_key", key);
    }
    view
}

fn busiest_keys(sample: &[Request]) -> Vec<Value> {
    let mut counts: BTreeMap<&[u8], (u64, u64)> = BTreeMap::new();
    for request in sample {
        let Some(key) = &request.key else { continue };
        let (reads, writes) = counts.entry(key).or_default();
        match is_read(&request.op) {
            true => *reads += 1,
            false => *writes += 1,
        }
    }
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, (reads, writes))| Reverse(reads + writes));
    let rows = counts.into_iter().take(ROWS).map(|(key, (reads, writes))| {
        let mut fields = Map::new();
        put_bytes(&mut fields, "key", key);
        fields.insert("reads".into(), reads.into());
        fields.insert("writes".into(), writes.into());
        Value::Object(fields)
    });
    rows.collect()
}
