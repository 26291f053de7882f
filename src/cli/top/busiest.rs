//! Who causes the load: the busiest clients and keys, merged from the answers of all nodes to the debug command `top`.

use crate::cli::Global;
use crate::cli::observe::Observation;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use synod_client::probe::{DebugError, PROBE_TIMEOUT};
use synod_command::console::counted;
use synod_command::render::{put_bytes, quote};
use synod_proto::units::{round_duration, round_size};

/// The text shows this many keys, clients by requests, and further clients by bytes.
const ROWS: usize = 4;
/// Each table begins with this many columns of numbers.
const NUMBER_COLUMNS: usize = 3;

/// The busiest clients and keys of a cluster.
#[derive(Debug, Default)]
pub(super) struct Busiest {
    /// The clients as the JSON output has them, most requests first.
    clients: Vec<Value>,
    keys: BTreeMap<Vec<u8>, KeyLoad>,
    /// The longest time that a node's answer covers.
    window: Duration,
    sampled_requests: u64,
    /// The sum of [`KeyLoad::per_s`] over all keys, including those that the nodes have left out.
    sampled_per_s: f64,
    /// Why nodes are missing.
    problems: Vec<String>,
}

/// The sampled requests for one key.
#[derive(Debug, Default)]
struct KeyLoad {
    reads: u64,
    writes: u64,
    /// The sample of a busy node covers less time, so only rates can be added up.
    per_s: f64,
}

impl Busiest {
    /// Asks the nodes that have just answered. `None`: they gave no reports, as for a user who is no admin.
    pub(super) fn ask(global: &Global, observation: &Observation) -> io::Result<Option<Busiest>> {
        if observation.reports.is_none() {
            return Ok(None);
        }
        let mut survey = global.survey(PROBE_TIMEOUT)?;
        let relays = survey.first_nodes();
        let mut busiest = Busiest::default();
        for node in observation.nodes.iter().flat_map(|node| &node.answer).map(|facts| facts.status.id) {
            let relay = relays.iter().find(|relay| relay.0 == node).or(relays.first());
            let Some(relay) = relay else { return Ok(None) };
            let command = if relay.0 == node { "top".into() } else { format!("on {node} top") };
            let answer = survey.open(*relay).and_then(|mut port| {
                port.set_timeout(global.timeout)?;
                port.json(&command)
            });
            match answer {
                Ok(answer) => busiest.add(node, &answer),
                Err(error) => busiest.problems.push(format!("node {node}: no clients and keys: {}", cause(error))),
            }
        }
        Ok(Some(busiest))
    }

    fn add(&mut self, node: u16, answer: &Value) {
        let count = |value: &Value| value.as_u64().unwrap_or(0);
        let span = |name: &str| Duration::from_micros(count(&answer[name]).max(1));
        let rows = |name: &str| answer[name].as_array().into_iter().flatten();
        self.window = self.window.max(span("window_us"));
        for mut client in rows("clients").filter_map(Value::as_object).cloned() {
            client.insert("node".into(), node.into());
            for name in ["requests", "bytes_in", "bytes_out"] {
                let total = client.shift_remove(name).unwrap_or_default();
                client.insert(format!("{name}_per_s"), (number(&total) / span("window_us").as_secs_f64()).into());
            }
            self.clients.push(client.into());
        }
        sort_descending(&mut self.clients, |client| number(&client["requests_per_s"]));

        let sample_s = span("sample_us").as_secs_f64();
        self.sampled_requests += count(&answer["sampled_requests"]);
        self.sampled_per_s += number(&answer["sampled_requests"]) / sample_s;
        for row in rows("keys") {
            let load = self.keys.entry(bytes(row, "key").unwrap_or_default()).or_default();
            load.reads += count(&row["reads"]);
            load.writes += count(&row["writes"]);
            load.per_s += (number(&row["reads"]) + number(&row["writes"])) / sample_s;
        }
    }

    fn sorted_keys(&self) -> Vec<(&Vec<u8>, &KeyLoad)> {
        let mut keys = Vec::from_iter(&self.keys);
        sort_descending(&mut keys, |(_, load)| load.per_s);
        keys
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let mut lines = self.problems.clone();
        if !self.clients.is_empty() {
            let window = round_duration(self.window);
            lines.extend([String::new(), format!("busiest clients of the last {window}, by requests and by bytes")]);
            let mut clients = Vec::from_iter(&self.clients);
            if let Some(rest) = clients.get_mut(ROWS..) {
                sort_descending(rest, |client| number(&client["bytes_in_per_s"]) + number(&client["bytes_out_per_s"]));
            }
            let heads = ["requests/s", "in/s", "out/s", "address", "user", "name", "port", "node", "last request"];
            lines.extend(align(heads, clients.into_iter().take(2 * ROWS).map(client_cells)));
        }
        if !self.keys.is_empty() {
            let sample = counted(self.sampled_requests, "request");
            lines.extend([String::new(), format!("busiest keys, in a sample of {sample}")]);
            let rows = self.sorted_keys().into_iter().take(ROWS).map(|(key, load)| {
                let share = format!("{}%", figure(100.0 * load.per_s / self.sampled_per_s));
                [share, load.reads.to_string(), load.writes.to_string(), quote(key)]
            });
            lines.extend(align(["share", "reads", "writes", "key"], rows));
        }
        lines
    }

    /// Adds its fields to the JSON output.
    pub(super) fn add_to(&self, output: &mut Value) {
        let keys = self.sorted_keys().into_iter().map(|(key, load)| {
            let mut fields = Map::new();
            put_bytes(&mut fields, "key", key);
            fields.insert("share".into(), (load.per_s / self.sampled_per_s).into());
            fields.insert("reads".into(), load.reads.into());
            fields.insert("writes".into(), load.writes.into());
            fields
        });
        output["clients"] = self.clients.clone().into();
        output["keys"] = keys.collect();
        output["sampled_requests"] = self.sampled_requests.into();
        output["problems"] = self.problems.clone().into();
    }
}

fn cause(error: DebugError) -> String {
    match error {
        DebugError::Refused { reason, .. } if reason.starts_with("unknown_command") => "its version is too old".into(),
        error => error.into_cause().to_string(),
    }
}

fn client_cells(client: &Value) -> [String; 9] {
    let word = |name: &str| client[name].as_str().unwrap_or("-").escape_debug().to_string();
    let size = |name: &str| round_size(number(&client[name]).ceil() as u64);
    let closed = client["closed"].as_u64().filter(|count| *count > 0);
    let last_key = bytes(client, "last_key").map(|key| format!(" {}", quote(&key)));
    [
        figure(number(&client["requests_per_s"])),
        size("bytes_in_per_s"),
        size("bytes_out_per_s"),
        word("address") + &closed.map(|count| format!(" ({count} closed)")).unwrap_or_default(),
        word("user"),
        bytes(client, "name").map_or("-".into(), |name| quote(&name)),
        word("port"),
        client["node"].to_string(),
        word("last_op") + &last_key.unwrap_or_default(),
    ]
}

/// A table whose columns are as wide as their cells.
fn align<const N: usize>(heads: [&str; N], rows: impl Iterator<Item = [String; N]>) -> Vec<String> {
    let rows = Vec::from_iter([heads.map(String::from)].into_iter().chain(rows));
    let pad = |(column, cell): (usize, &String)| {
        let width = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        if column < NUMBER_COLUMNS { format!("{cell:>width$}  ") } else { format!("{cell:<width$}  ") }
    };
    rows.iter().map(|row| String::from_iter(row.iter().enumerate().map(pad)).trim_end().into()).collect()
}

/// A small figure keeps a decimal place, so that it does not read as zero.
fn figure(value: f64) -> String {
    if value < 9.95 { format!("{value:.1}") } else { format!("{value:.0}") }
}

fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or(0.0)
}

/// Reads what [`put_bytes`] wrote.
fn bytes(object: &Value, name: &str) -> Option<Vec<u8>> {
    let text = object[name].as_str().map(Vec::from);
    text.or_else(|| STANDARD.decode(object[format!("{name}_base64")].as_str()?).ok())
}

fn sort_descending<T>(rows: &mut [T], measure: impl Fn(&T) -> f64) {
    rows.sort_by(|one, other| measure(other).total_cmp(&measure(one)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn busy_node_weighs_more() {
        let mut busiest = Busiest::default();
        let quiet = json!([{ "key": "quiet\u{1b}[2J", "reads": 1000, "writes": 0 }]);
        let hot = json!([{ "key_base64": "/w==", "reads": 100, "writes": 400 }]);
        busiest.add(1, &json!({ "sample_us": 9_000_000, "sampled_requests": 1000, "keys": quiet }));
        busiest.add(2, &json!({ "sample_us": 1_000_000, "sampled_requests": 1000, "keys": hot }));
        let expected = r#"
busiest keys, in a sample of 2000 requests
share  reads  writes  key
  45%    100     400  "\xff"
  10%   1000       0  "quiet\x1b[2J""#;
        assert_eq!(busiest.lines().join("\n"), expected);
    }

    #[test]
    fn rare_large_reader_is_listed() {
        let mut clients = vec![json!({ "requests": 500, "bytes_out": 5000 }); 3 * ROWS];
        clients.push(json!({ "requests": 1, "bytes_out": 60 << 20, "address": "10.0.0.9", "closed": 1 }));
        let mut busiest = Busiest::default();
        busiest.add(1, &json!({ "window_us": 5_000_000, "clients": clients }));
        let text = busiest.lines().join("\n");
        assert!(text.contains("0.2   0 B  12 MiB  10.0.0.9 (1 closed)"), "{text}");
    }
}
