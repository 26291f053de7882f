//! The load of each client, summed over its connections to all nodes.
//!
//! A *client* is a host, a user, a name and a protocol. A node cannot send a row for each of its thousands of connections,
//! so it sends its own sums, and only its busiest connections.

use super::cells::{align, client_name, figure, key_suffix, node_list, sort_descending, word};
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;
use synod_command::render::put_bytes;
use synod_gateway::views::top::ClientLoad;
use synod_proto::units::round_size;

/// The text shows this many clients by requests, and as many others by bytes.
const BUSIEST_ROWS: usize = 4;
/// The number of further clients that the text shows because they have the most connections.
const CONNECTED_ROWS: usize = 2;
/// An idle client is shown only if it has at least this many connections.
const IDLE_CONNECTIONS_MIN: u64 = 10;
/// A connection gets its own row if it has more than this part of its client's requests or bytes.
const DOMINANT_SHARE: f64 = 0.75;

/// The clients of a cluster.
#[derive(Debug, Default)]
pub(super) struct Clients {
    /// The busiest connections of all nodes, in descending order of request rate.
    connections: Vec<NodeRow>,
    sums: BTreeMap<ClientId, Sum>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ClientId {
    host: String,
    user: Option<String>,
    name: Option<String>,
    port: String,
}

/// Amounts per second. The nodes' windows differ in length, so only rates can be added up.
#[derive(Clone, Copy, Debug, Default)]
struct Rates {
    requests: f64,
    bytes_in: f64,
    bytes_out: f64,
}

/// A row of one node's answer.
#[derive(Clone, Debug)]
struct NodeRow {
    node: u16,
    rates: Rates,
    load: ClientLoad,
}

/// All connections of a client.
#[derive(Debug)]
struct Sum {
    rates: Rates,
    connections: u64,
    closed: u64,
    nodes: BTreeSet<u16>,
    /// The row with the most requests, which supplies the last request.
    busiest: NodeRow,
}

impl Clients {
    /// Adds the answer of a node.
    pub(super) fn add(&mut self, node: u16, window: Duration, mut connections: Vec<ClientLoad>, sums: Vec<ClientLoad>) {
        for load in &mut connections {
            load.connections = is_open(load).into();
        }
        for load in sums {
            let row = NodeRow::new(node, window, load);
            self.sums.entry(ClientId::of(&row.load)).or_insert_with(|| Sum::empty(row.clone())).add(row);
        }
        self.connections.extend(connections.into_iter().map(|load| NodeRow::new(node, window, load)));
        sort_descending(&mut self.connections, |row| row.rates.requests);
    }

    /// The table of the busiest clients. It is empty if there are none.
    pub(super) fn lines(&self) -> Vec<String> {
        let mut rows = Vec::new();
        for (id, sum) in self.shown() {
            if sum.connections == 1 && sum.closed == 0 {
                rows.push(sum.cells(&sum.busiest.load.address));
            } else {
                rows.push(sum.cells(&id.host));
                rows.extend(self.dominant_connections(id, sum).map(NodeRow::indented_cells));
            }
        }

        if rows.is_empty() {
            return Vec::new();
        }
        let heads = ["requests/s", "in/s", "out/s", "conns", "address", "user", "name", "port", "node", "last request"];
        align(heads, 4, rows)
    }

    /// Adds its fields to the JSON output.
    pub(super) fn add_to(&self, output: &mut Value) {
        output["clients"] = self.connections.iter().map(NodeRow::to_json).collect();
        output["client_sums"] = self.by_requests().into_iter().map(|(id, sum)| sum.to_json(id)).collect();
    }

    fn by_requests(&self) -> Vec<(&ClientId, &Sum)> {
        let mut sums = Vec::from_iter(&self.sums);
        sort_descending(&mut sums, |(_, sum)| sum.rates.requests);
        sums
    }

    /// The clients with the most requests, then those with the most bytes, and then those with the most connections.
    fn shown(&self) -> Vec<(&ClientId, &Sum)> {
        let (mut shown, mut others): (Vec<_>, Vec<_>) =
            self.by_requests().into_iter().partition(|(_, sum)| sum.is_active());
        if let Some(rest) = shown.get_mut(BUSIEST_ROWS..) {
            sort_descending(rest, |(_, sum)| sum.rates.bytes());
        }
        others.extend(shown.split_off(shown.len().min(2 * BUSIEST_ROWS)));
        others.retain(|(_, sum)| sum.connections >= IDLE_CONNECTIONS_MIN);
        sort_descending(&mut others, |(_, sum)| sum.connections as f64);
        shown.extend(others.into_iter().take(CONNECTED_ROWS));
        shown
    }

    /// Programs without names share a sum if they share a host, so the sum alone could hide the culprit.
    fn dominant_connections<'a>(&'a self, id: &'a ClientId, sum: &'a Sum) -> impl Iterator<Item = &'a NodeRow> {
        self.connections.iter().filter(move |row| {
            let is_dominant = row.rates.requests > DOMINANT_SHARE * sum.rates.requests
                || row.rates.bytes() > DOMINANT_SHARE * sum.rates.bytes();
            is_dominant && is_open(&row.load) && ClientId::of(&row.load) == *id
        })
    }
}

/// Only the address of an open connection has a port number.
fn is_open(load: &ClientLoad) -> bool {
    load.address.parse::<SocketAddr>().is_ok()
}

impl ClientId {
    fn of(load: &ClientLoad) -> ClientId {
        let address = load.address.parse::<SocketAddr>();
        ClientId {
            host: address.map_or_else(|_| load.address.clone(), |address| address.ip().to_string()),
            user: load.user.clone(),
            name: load.name.clone(),
            port: load.port.clone(),
        }
    }
}

impl Rates {
    fn bytes(&self) -> f64 {
        self.bytes_in + self.bytes_out
    }

    fn put(&self, fields: &mut Map<String, Value>) {
        fields.insert("requests_per_s".into(), self.requests.into());
        fields.insert("bytes_in_per_s".into(), self.bytes_in.into());
        fields.insert("bytes_out_per_s".into(), self.bytes_out.into());
    }
}

impl NodeRow {
    fn new(node: u16, window: Duration, load: ClientLoad) -> NodeRow {
        let per_s = |total: u64| total as f64 / window.as_secs_f64();
        let rates =
            Rates { requests: per_s(load.requests), bytes_in: per_s(load.bytes_in), bytes_out: per_s(load.bytes_out) };
        NodeRow { node, rates, load }
    }

    /// The cells of a connection below the row of its client.
    fn indented_cells(&self) -> [String; 10] {
        let mut alone = Sum::empty(self.clone());
        alone.add(self.clone());
        alone.cells(&format!("  {}", self.load.address))
    }

    /// The node's row, with rates in place of its totals.
    fn to_json(&self) -> Value {
        let mut row = json!(self.load);
        row["node"] = self.node.into();
        if let Value::Object(fields) = &mut row {
            fields.retain(|name, _| !matches!(name.as_str(), "requests" | "bytes_in" | "bytes_out"));
            self.rates.put(fields);
        }
        row
    }
}

impl Sum {
    fn empty(busiest: NodeRow) -> Sum {
        Sum { rates: Rates::default(), connections: 0, closed: 0, nodes: BTreeSet::new(), busiest }
    }

    fn add(&mut self, row: NodeRow) {
        self.rates.requests += row.rates.requests;
        self.rates.bytes_in += row.rates.bytes_in;
        self.rates.bytes_out += row.rates.bytes_out;
        self.connections = self.connections.saturating_add(row.load.connections);
        self.closed = self.closed.saturating_add(row.load.closed);
        self.nodes.insert(row.node);
        if row.rates.requests > self.busiest.rates.requests {
            self.busiest = row;
        }
    }

    fn is_active(&self) -> bool {
        self.rates.requests > 0.0 || self.rates.bytes() > 0.0
    }

    fn cells(&self, address: &str) -> [String; 10] {
        let load = &self.busiest.load;
        let size = |per_s: f64| round_size(per_s.ceil() as u64);
        let closed = if self.closed > 0 {
            format!(" ({} closed)", self.closed)
        } else {
            String::new()
        };

        [
            figure(self.rates.requests),
            size(self.rates.bytes_in),
            size(self.rates.bytes_out),
            self.connections.to_string(),
            word(Some(address)) + &closed,
            word(load.user.as_deref()),
            client_name(load.name.as_deref()),
            word(Some(&load.port)),
            node_list(&self.nodes),
            word(load.last_op.as_deref()) + &key_suffix(load.last_key.as_deref()),
        ]
    }

    fn to_json(&self, id: &ClientId) -> Value {
        let load = &self.busiest.load;
        let mut row = json!({
            "host": id.host, "user": id.user, "name": id.name, "port": id.port, "nodes": self.nodes,
            "connections": self.connections, "closed": self.closed, "last_op": load.last_op,
        });

        if let Value::Object(fields) = &mut row {
            if let Some(key) = &load.last_key {
                put_bytes(fields, "last_key", key);
            }
            self.rates.put(fields);
        }
        row
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn load(address: &str, connections: u64, requests: u64, bytes_out: u64) -> ClientLoad {
        let row = json!({
            "address": address, "connections": connections, "closed": 0, "port": "redis",
            "requests": requests, "bytes_in": 0, "bytes_out": bytes_out,
        });
        serde_json::from_value(row).unwrap()
    }

    #[test]
    fn client_is_summed_over_nodes() {
        let mut clients = Clients::default();
        clients.add(1, 5 * SECOND, vec![], vec![load("[::1]:1", 30, 500, 0), load("10.0.0.2:7", 1, 600, 0)]);
        clients.add(2, 10 * SECOND, vec![], vec![load("[::1]:2", 2, 400, 0)]);
        let expected = "\
requests/s  in/s  out/s  conns  address     user  name  port   node  last request
       140   0 B    0 B     32  ::1         -     -     redis  1,2   -
       120   0 B    0 B      1  10.0.0.2:7  -     -     redis  1     -";
        assert_eq!(clients.lines().join("\n"), expected);
    }

    #[test]
    fn each_measure_has_its_rows() {
        let mut sums = Vec::from_iter((0..20).map(|host| load(&format!("10.0.1.{host}:1"), 1, 500, 5000)));
        sums.extend([load("10.0.0.7:1", 1, 1, 60 << 20), load("10.0.0.8:1", 900, 0, 0), load("10.0.0.9:1", 2, 0, 0)]);
        let mut clients = Clients::default();
        clients.add(1, 5 * SECOND, vec![], sums);
        let text = clients.lines().join("\n");
        assert!(text.contains("0.2   0 B  12 MiB      1  10.0.0.7:1 "), "{text}");
        assert!(text.contains(" 900  10.0.0.8 ") && !text.contains("10.0.0.9"), "{text}");
    }

    #[test]
    fn dominant_connection_has_its_own_row() {
        let connections = [("10.0.0.1:1", 90, 10), ("10.0.0.1:2", 5, 10), ("10.0.0.1:3", 5, 980)];
        let connections = connections.map(|(address, requests, bytes)| load(address, 1, requests, bytes));
        let mut clients = Clients::default();
        clients.add(1, SECOND, connections.into(), vec![load("10.0.0.1:1", 3, 100, 1000)]);
        let lines = clients.lines();
        let addresses = lines[1..].iter().filter_map(|line| line.split(' ').find(|word| word.starts_with("10.")));
        assert_eq!(Vec::from_iter(addresses), ["10.0.0.1", "10.0.0.1:1", "10.0.0.1:3"]);
    }
}
